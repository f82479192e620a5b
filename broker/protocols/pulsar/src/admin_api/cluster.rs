//! The cluster, its brokers, and the lookup of a topic's broker.

use axum::{http::StatusCode, response::IntoResponse};
use geminga_proto::{
    admin::v1::{DescribeClusterRequest, ListBrokersRequest},
    reason::Reason,
};
use serde_json::json;

use super::{Answer, Asked, CLUSTER, found, left_out, refusal};
use crate::names::{PulsarTopic, service_urls};

pub(super) async fn serve(asked: &Asked<'_>, path: &[&str]) -> Answer {
    match (asked.method, path) {
        ("GET", ["clusters"]) => found([CLUSTER]),
        ("GET", ["clusters", CLUSTER]) => {
            let (plain, tls) = service_urls(asked.core, asked.session, None).unzip();
            found(json!({"brokerServiceUrl": plain, "brokerServiceUrlTls": tls}))
        }
        ("GET", ["brokers", "health" | "ready"]) => {
            asked.services.admin.describe_cluster(asked.session, DescribeClusterRequest {}).await?;
            Ok("ok".into_response())
        }
        ("GET", ["brokers", "version"]) => Ok(env!("CARGO_PKG_VERSION").into_response()),
        ("GET", ["brokers"] | ["brokers", CLUSTER]) => {
            let brokers = asked
                .services
                .admin
                .list_brokers(asked.session, ListBrokersRequest {})
                .await?
                .brokers;
            found(brokers.into_iter().map(|broker| broker.address).collect::<Vec<_>>())
        }
        _ => Err(left_out::refusal(path)),
    }
}

/// A missing topic is looked up too, because a producer or consumer may create it.
pub(super) async fn lookup(asked: &Asked<'_>, name: &PulsarTopic) -> Answer {
    let topic = match asked.session.lookup(&name.topic, name.segment()).await {
        _ if name.is_coordinator() => None,
        Ok(topic) => Some(topic),
        Err(refusal) if refusal.reason == Reason::TopicNotFound => None,
        Err(refusal) => return Err(refusal.into()),
    };
    let listener = asked.parameter("listenerName").unwrap_or_default();
    let urls = service_urls(
        asked.core,
        asked.session,
        topic.as_ref().map(|topic| (topic, name.segment(), listener)),
    );
    let (plain, tls) = urls.ok_or_else(|| {
        let message = "this broker has no listener for Pulsar clients: set pulsar.listen";
        refusal(StatusCode::PRECONDITION_FAILED, message)
    })?;
    // The C++ client fails on an answer without the TLS address.
    found(json!({"brokerUrl": plain, "nativeUrl": plain, "brokerUrlTls": tls}))
}
