//! REST/JSON and CloudEvents over HTTP, for curl, scripts and webhooks, on the same port as gRPC.
//!
//! ```text
//! request ─► guard.rs  origin, size, time ─► json.rs  path + query + body = one request message ─► a method of Session
//!            answer.rs ◄─ JSON, or an error with reason, advice and HTTP status ◄───────────────────┘
//! ```
//! `resources.rs` is a table of paths, each mapped to one unary call. Messages have modules of their own (`messages.rs`,
//! `record.rs`, `events/`), since JSON cannot express a batch, and users' values are kept as they were written (`written.rs`). The
//! gateway gives exactly the guarantees of those calls. It knows only the API, and no topic, segment or owner.
//!
//! `bodies.rs` bounds the memory of request bodies. `console.rs` serves the console's files, `pulsar/` Pulsar's admin API,
//! `rabbitmq/` RabbitMQ's management API, and `registry/` Confluent's API for schemas.

/// The items of all pages of a native listing.
macro_rules! all_pages {
    ($owner:expr, $call:ident($request:expr).$items:ident) => {{
        let (mut all, mut request) = (Vec::new(), $request);
        loop {
            let page = $owner.$call(request.clone()).await?;
            all.extend(page.$items);
            if page.next_page_token.is_empty() {
                break all;
            }
            request.page_token = page.next_page_token;
        }
    }};
}

mod advertise;
mod answer;
mod bodies;
mod console;
mod events;
mod fields;
mod guard;
mod json;
mod messages;
mod origin;
mod percent;
mod pulsar;
mod rabbitmq;
mod record;
mod registry;
mod resources;
mod written;

use geminga_core::{CoreHandle, Refusal, config::IssuerConfig};
use geminga_exchanges::Exchanges;
use geminga_mirror::Mirrors;

use crate::{console::ConsoleConfig, origin::Hosts};
pub use crate::{
    console::is_console,
    rabbitmq::{management_refused, management_router},
};

/// The state that all requests share.
#[derive(Clone, Debug)]
struct Gateway {
    core: CoreHandle,
    exchanges: Exchanges,
    mirrors: Mirrors,
    /// Names under which browsers may reach this server.
    hosts: Hosts,
}

impl Gateway {
    fn new(core: &CoreHandle, exchanges: &Exchanges, mirrors: &Mirrors) -> Self {
        let config = core.config();
        let names = config.grpc().advertise.iter().chain(&config.http_hosts).map(String::as_str);
        Self {
            core: core.clone(),
            exchanges: exchanges.clone(),
            mirrors: mirrors.clone(),
            hosts: Hosts::new(names),
        }
    }
}

/// Adds the paths of REST and the console to the gRPC services of the same port, and closes those services to pages in a browser.
pub fn router(
    core: &CoreHandle,
    exchanges: &Exchanges,
    mirrors: &Mirrors,
    services: axum::Router,
) -> axum::Router {
    let config = core.config();
    let gateway = Gateway::new(core, exchanges, mirrors);
    let rest = resources::routes(&gateway)
        .merge(messages::routes(&gateway))
        .merge(advertise::routes(&gateway))
        .method_not_allowed_fallback(answer::not_allowed);
    let issuers = config.auth.issuers.iter().filter_map(IssuerConfig::login).collect();
    let console = ConsoleConfig { mode: config.auth.mode.to_string(), issuers };
    let call_bytes_max = config.limits.frame_bytes_max();
    services
        .route_layer(axum::middleware::from_fn_with_state(call_bytes_max, fields::bounded))
        .route_layer(axum::middleware::from_fn(origin::only_grpc))
        .merge(rest)
        .merge(pulsar::routes(&gateway))
        .merge(registry::routes(&gateway))
        .merge(console::console(console, gateway.hosts))
        .fallback(async |request: axum::extract::Request| answer::unknown(&request))
}

/// Converts a refusal to a REST response.
#[must_use]
pub fn refused(refusal: Refusal) -> axum::response::Response {
    axum::response::IntoResponse::into_response(answer::Refused::from(refusal))
}

/// As [`refused`], in the form that the clients of this path read.
#[must_use]
pub fn refused_at(path: &str, refusal: Refusal) -> axum::response::Response {
    use axum::response::IntoResponse;
    if path.starts_with("/ws/") {
        return pulsar::websocket();
    }
    if registry::has_path(path) {
        return registry::Failure::from(refusal).into_response();
    }
    if path.starts_with("/admin/") || path.starts_with("/lookup/") {
        let body = |message: &str| serde_json::json!({"reason": message});
        return answer::Refused::from(refusal).with_body(body).into_response();
    }
    refused(refusal)
}

/// The documentation's table of paths, generated from the code.
#[must_use]
pub fn markdown() -> String {
    resources::markdown()
}
