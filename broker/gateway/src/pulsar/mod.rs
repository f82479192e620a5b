//! Pulsar's admin REST API and HTTP lookup, for `pulsar-admin`, `pulsarctl`, `pulsar-perf` and clients with an `http://` service URL.
//!
//! Each module matches the method and the rest of the path, and calls the session, so grants, limits and the audit log are those of
//! the native calls. A path that no module knows gets 501 and the native command (`left_out.rs`).

mod cluster;
mod entries;
mod left_out;
mod namespaces;
mod permissions;
mod policies;
mod properties;
mod schemas;
mod stats;
mod subscriptions;
mod topics;

use std::collections::BTreeMap;

use axum::{
    Json, Router,
    extract::Request,
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::any,
};
use geminga_core::{CoreHandle, ScopeChange, Session};
use geminga_proto::access::Scope;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::{Gateway, answer::Refused, guard, percent, resources};

/// The name under which tools know this cluster. There is no other.
const CLUSTER: &str = "geminga";
/// The largest body that is not a schema.
const BODY_BYTES_MAX: usize = 64 << 10;

type Answer = Result<Response, Refused>;
type Annotations = BTreeMap<String, String>;
/// A name, and its new text if it is to have one.
type Annotation = (String, Option<String>);

/// A request, without its path.
struct Asked<'a> {
    core: &'a CoreHandle,
    session: &'a Session,
    method: &'a str,
    query: Vec<(String, String)>,
    body: &'a [u8],
}

pub(crate) fn routes(gateway: &Gateway) -> Router {
    let gateway = gateway.clone();
    let handler = any(async move |request: Request| {
        let answer = Box::pin(serve(&gateway, request)).await;
        answer.map_err(|refused| refused.with_body(|message| json!({"reason": message})))
    });
    Router::new()
        .route("/admin/{*rest}", handler.clone())
        .route("/lookup/{*rest}", handler)
        .route("/ws/{*rest}", any(async || websocket()))
}

/// The answer to Pulsar's WebSocket API, with or without credentials.
pub(crate) fn websocket() -> Response {
    let reason = "Geminga does not implement Pulsar's WebSocket API: use its REST API under /v1/topics (docs/clients/rest.md), or a Pulsar client";
    (StatusCode::NOT_IMPLEMENTED, Json(json!({"reason": reason}))).into_response()
}

async fn serve(gateway: &Gateway, request: Request) -> Answer {
    gateway.core.metrics().count_http_request("pulsar_admin");
    let taken = guard::take(gateway, request).await?;
    let mut parts = Vec::new();
    for part in taken.parts.uri.path().split('/').filter(|part| !part.is_empty()) {
        // Pulsar's names are encoded like a form's fields.
        parts.push(percent::decode(part.replace('+', " ").as_bytes())?);
    }
    let path: Vec<&str> = parts.iter().map(String::as_str).collect();
    let asked = &Asked {
        core: &gateway.core,
        session: &taken.session,
        method: taken.parts.method.as_str(),
        query: resources::query(taken.parts.uri.query().unwrap_or_default())?,
        body: &taken.body,
    };
    match path.as_slice() {
        ["admin", "v2", "tenants", rest @ ..] => Box::pin(namespaces::tenants(asked, rest)).await,
        ["admin", "v2", "namespaces", rest @ ..] => Box::pin(namespaces::serve(asked, rest)).await,
        ["admin", "v2", "clusters" | "brokers", ..] => {
            Box::pin(cluster::serve(asked, &path[2..])).await
        }
        ["admin", "v2", "persistent" | "non-persistent", ..] => {
            Box::pin(topics::serve(asked, &path[2..])).await
        }
        ["admin", "v2", "schemas", tenant, namespace, topic, rest @ ..] => {
            let name = topics::name_of(asked, ["persistent", *tenant, *namespace, *topic]).await?;
            Box::pin(schemas::serve(asked, &name.topic, rest)).await
        }
        ["lookup", "v2", "topic", domain, tenant, namespace, topic] if asked.method == "GET" => {
            let name = topics::name_of(asked, [*domain, *tenant, *namespace, *topic]).await?;
            Box::pin(cluster::lookup(asked, &name)).await
        }
        ["admin", "v2" | "v3", rest @ ..] => Err(left_out::refusal(rest)),
        _ => Err(left_out::refusal(&[])),
    }
}

impl Asked<'_> {
    fn parameter(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(given, _)| given == name).map(|(_, value)| value.as_str())
    }

    fn is_set(&self, flag: &str) -> bool {
        self.parameter(flag).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The body as JSON. An empty one is null.
    fn json(&self) -> Result<Value, Refused> {
        match self.body.len() {
            0 => Ok(Value::Null),
            1..=BODY_BYTES_MAX => self.parse(),
            _ => Err(Refused::request(format!("the body has more than {BODY_BYTES_MAX} bytes"))),
        }
    }

    /// Keeps the form in which something was sent. During an upgrade it is left out, and the request has its effect all the same.
    async fn annotate(&self, scope: &Scope, annotations: Vec<Annotation>) -> Result<(), Refused> {
        if !annotations.is_empty() && self.session.stores_annotations() {
            let change = ScopeChange { annotations, ..ScopeChange::default() };
            self.session.change_scope_settings(scope.to_string(), change).await?;
        }
        Ok(())
    }

    fn parse<T: DeserializeOwned>(&self) -> Result<T, Refused> {
        serde_json::from_slice(self.body)
            .map_err(|error| Refused::request(format!("the body cannot be read: {error}")))
    }
}

/// A number in the path.
fn number<T: std::str::FromStr>(text: &str) -> Result<T, Refused> {
    text.parse().map_err(|_| Refused::request(format!("{text:?} is not a valid number here")))
}

/// A time as Pulsar's tools parse it.
fn date(ms: u64) -> Option<String> {
    Some(jiff::Timestamp::from_millisecond(ms.try_into().ok()?).ok()?.to_string())
}

fn found(body: impl Serialize) -> Answer {
    Ok(Json(body).into_response())
}

fn done() -> Answer {
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Pulsar answers a value that is not set without content.
fn found_if_set(value: Option<Value>) -> Answer {
    value.map_or_else(done, found)
}

fn refusal(status: StatusCode, message: impl Into<String>) -> Refused {
    Refused::request(message).with_status(status)
}

/// Native creation is idempotent, but Pulsar's tools learn from this answer that their parameters were not applied.
fn exists(what: impl std::fmt::Display) -> Refused {
    refusal(StatusCode::CONFLICT, format!("{what} already exists"))
}
