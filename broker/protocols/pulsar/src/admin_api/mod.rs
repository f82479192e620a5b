//! Pulsar's admin REST API and HTTP lookup, for `pulsar-admin`, `pulsarctl`, `pulsar-perf` and clients with an `http://` service URL.
//!
//! Each module matches the method and the rest of the path, and makes native calls, so grants, limits and the audit log are those of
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
mod termination;
mod topics;

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Json, Router,
    extract::Request,
    http::{StatusCode, header::USER_AGENT, request::Parts},
    response::{IntoResponse, Response},
    routing::any,
};
use geminga_core::{CoreHandle, Refusal, ScopeChange, Session};
use geminga_http::{BodyLimit, HttpError, RequestGuard, percent, query};
use geminga_proto::{Feature, access::Scope};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::{Pulsar, PulsarServices, client::is_cpp};

/// The name under which tools know this cluster. There is no other.
const CLUSTER: &str = "geminga";
/// The largest body that is not a schema.
const BODY_BYTES_MAX: usize = 64 << 10;

type Answer = Result<Response, HttpError>;
type Annotations = BTreeMap<String, String>;
/// A name, and its new text if it is to have one.
type Annotation = (String, Option<String>);

/// A request, without its path.
struct Asked<'a> {
    core: &'a CoreHandle,
    services: &'a PulsarServices,
    session: &'a Session,
    method: &'a str,
    query: Vec<(String, String)>,
    body: &'a [u8],
    /// The path is of the older API, whose namespaces have a cluster in their names.
    has_cluster: bool,
    /// The caller is Java's admin library, which `pulsar-admin` uses too.
    is_java: bool,
}

/// The paths of Pulsar's HTTP APIs, for the port of gRPC and REST.
pub fn admin_router(pulsar: &Arc<Pulsar>) -> Router {
    let (pulsar, guard) = (Arc::clone(pulsar), RequestGuard::new(&pulsar.core));
    let handler = any(async move |request: Request| {
        let answer = Box::pin(serve(&pulsar, &guard, request)).await;
        answer.map_err(in_pulsar_form)
    });
    Router::new()
        .route("/admin/{*rest}", handler.clone())
        .route("/lookup/{*rest}", handler)
        .route("/ws/{*rest}", any(async || websocket()))
}

/// Whether [`admin_router`] serves this path.
#[must_use]
pub fn is_admin_path(path: &str) -> bool {
    ["/admin/", "/lookup/", "/ws/"].iter().any(|root| path.starts_with(root))
}

/// Converts a refusal on one of those paths to the response that Pulsar's clients read.
#[must_use]
pub fn admin_refused(path: &str, refusal: Refusal) -> Response {
    if path.starts_with("/ws/") {
        return websocket();
    }
    in_pulsar_form(refusal.into()).into_response()
}

fn in_pulsar_form(error: HttpError) -> HttpError {
    error.with_body(|message| json!({"reason": message}))
}

/// The answer to Pulsar's WebSocket API, with or without credentials.
fn websocket() -> Response {
    let reason = "Geminga does not implement Pulsar's WebSocket API: use its REST API under /v1/topics (docs/clients/rest.md), or a Pulsar client";
    (StatusCode::NOT_IMPLEMENTED, Json(json!({"reason": reason}))).into_response()
}

/// Whether a pattern consumer lists a namespace's topics. Tools use the same path, but the C++ library has no admin client.
fn is_poll(request: &Parts, path_in_namespaces: &[&str]) -> bool {
    matches!(path_in_namespaces, [_, _, "topics"]) && is_cpp(agent(request))
}

fn agent(request: &Parts) -> &str {
    request.headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default()
}

/// Turns a path of the older API into the current one, with `CLUSTER/NAMESPACE` as one part. False: it is another path.
fn join_cluster(parts: &mut Vec<String>) -> bool {
    let path: Vec<&str> = parts.iter().map(String::as_str).collect();
    let at = match path[..] {
        ["admin", "namespaces" | "persistent" | "non-persistent" | "schemas", _, _, _, ..] => {
            parts.insert(1, "v2".to_owned());
            4
        }
        ["lookup", "v2", "destination", _, _, _, _, _] => {
            "topic".clone_into(&mut parts[2]);
            5
        }
        _ => return false,
    };
    let namespace = parts.remove(at + 1);
    parts[at] = format!("{}/{namespace}", parts[at]);
    true
}

async fn serve(pulsar: &Pulsar, guard: &RequestGuard, request: Request) -> Answer {
    pulsar.core.metrics().count_http_request("pulsar_admin");
    let mut parts = Vec::new();
    for part in request.uri().path().split('/').filter(|part| !part.is_empty()) {
        // Pulsar's names are encoded like a form's fields.
        parts.push(percent::decode(part.replace('+', " ").as_bytes())?);
    }
    let has_cluster = join_cluster(&mut parts);
    let path: Vec<&str> = parts.iter().map(String::as_str).collect();
    let is_schema = path.starts_with(&["admin", "v2", "schemas"]);
    let bytes_max = if is_schema { schemas::UPLOAD_BYTES_MAX } else { BODY_BYTES_MAX };
    let taken = match (guard.take_json(request, &BodyLimit::of_bytes(bytes_max)).await, &path[..]) {
        // Functions and packages are uploaded there.
        (Err(error), ["admin", "v3", rest @ ..]) if error.is_too_large() => {
            return Err(left_out::refusal(rest));
        }
        (taken, _) => taken?,
    };
    let asked = &Asked {
        core: &pulsar.core,
        services: &pulsar.services,
        session: &taken.session,
        method: taken.parts.method.as_str(),
        query: query(taken.parts.uri.query().unwrap_or_default())?,
        body: &taken.body,
        has_cluster,
        is_java: agent(&taken.parts).starts_with("Pulsar-Java"),
    };
    match path.as_slice() {
        ["admin", "v2", "namespaces", rest @ ..] if is_poll(&taken.parts, rest) => {
            let answer = Box::pin(namespaces::serve(asked, rest)).await?;
            let namespace = namespaces::name_of(asked, rest[0], rest[1])?;
            let topics = asked.session.visible_topics(&namespace);
            let topics = Vec::from_iter(topics.map(|topic| (topic.id, topic.created_at_ms)));
            let (host, now_ms) = (asked.session.client_address(), pulsar.core.now_ms());
            pulsar.discovered.note_poll(host, namespace, &topics, now_ms);
            Ok(answer)
        }
        ["admin", "v2", "tenants", rest @ ..] => Box::pin(namespaces::tenants(asked, rest)).await,
        ["admin", "v2", "namespaces", rest @ ..] => Box::pin(namespaces::serve(asked, rest)).await,
        ["admin", "v2", "clusters" | "brokers", ..] => {
            Box::pin(cluster::serve(asked, &path[2..])).await
        }
        ["admin", "v2", "persistent" | "non-persistent", ..] => {
            Box::pin(topics::serve(asked, &path[2..])).await
        }
        ["admin", "v2", "schemas", tenant, namespace, topic, rest @ ..] => {
            let name = Box::pin(schemas::topic_of(asked, [*tenant, *namespace, *topic])).await?;
            Box::pin(schemas::serve(asked, &name, rest)).await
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

    /// Whether every node knows the roles and policies that give Pulsar's their exact meaning.
    fn has_pulsar_settings(&self) -> bool {
        self.core.feature_level() >= Feature::PulsarSettings.level()
    }

    /// The body as JSON. An empty one is null.
    fn json(&self) -> Result<Value, HttpError> {
        if self.body.is_empty() { Ok(Value::Null) } else { self.parse() }
    }

    /// Keeps the form in which something was sent. During an upgrade it is left out, and the request has its effect all the same.
    async fn annotate(&self, scope: &Scope, annotations: Vec<Annotation>) -> Result<(), HttpError> {
        if !annotations.is_empty() && self.services.admin.stores_annotations() {
            let change = ScopeChange { annotations, ..ScopeChange::default() };
            self.services
                .admin
                .change_scope_settings(self.session, scope.to_string(), change)
                .await?;
        }
        Ok(())
    }

    fn parse<T: DeserializeOwned>(&self) -> Result<T, HttpError> {
        serde_json::from_slice(self.body)
            .map_err(|error| HttpError::request(format!("the body cannot be read: {error}")))
    }
}

/// A number in the path.
fn number<T: std::str::FromStr>(text: &str) -> Result<T, HttpError> {
    text.parse().map_err(|_| HttpError::request(format!("{text:?} is not a valid number here")))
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

fn refusal(status: StatusCode, message: impl Into<String>) -> HttpError {
    HttpError::request(message).with_status(status)
}

/// Native creation is idempotent, but Pulsar's tools learn from this answer that their parameters were not applied.
fn exists(what: impl std::fmt::Display) -> HttpError {
    refusal(StatusCode::CONFLICT, format!("{what} already exists"))
}
