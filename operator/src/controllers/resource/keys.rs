//! Plans for a topic whose keys Kafka or Pulsar producers have placed by a hash of their own. Pure.
//!
//! The server then refuses the keys of other protocols. Only the user knows when the producers have changed. If the refusal ended
//! earlier, the first native key would lock those producers out. So no resync and no unrelated edit ends it.

use super::plan::{Action, Observed};
use crate::{
    crd::{Partitioner, Reason, StatusReport},
    server_resource::{Found, ServerResource},
};

const PRODUCERS: &str = "give every Kafka producer the Java client's partitioner (librdkafka: partitioner=murmur2_random)";

/// The step that ends the refusal, or else the report that names it. `is_edit`: the object owned the topic before its spec named
/// Kafka's partitioner. An adoption says nothing about the producers.
pub(super) fn plan(
    resource: &ServerResource,
    observed: &Observed,
    is_edit: bool,
) -> (Option<Action>, Option<StatusReport>) {
    let (
        ServerResource::Topic { name, partitioner: wanted, .. },
        Some(Found::Topic { partitioner, strict_publish, .. }),
    ) = (resource, &observed.found)
    else {
        return (None, None);
    };
    let is_promised = *wanted == Some(Partitioner::Kafka);
    let advice = match partitioner {
        Partitioner::Kafka if is_promised && is_edit => {
            return (Some(Action::UseKafkaPartitioner(name.clone())), None);
        }
        // The update switches it.
        Partitioner::Ranges if is_promised => None,
        _ if !observed.custom_key_placement => None,
        Partitioner::Kafka if is_promised => Some(format!(
            "If those must publish keys, {PRODUCERS}, then run geminga topic update {name} --partitioner kafka. Or remove spec.partitioner, and add it again once they have changed"
        )),
        Partitioner::Kafka => Some(format!(
            "If those must publish keys, {PRODUCERS}, then set spec.partitioner to Kafka. For Pulsar producers, set spec.strictPublish to false instead"
        )),
        _ => strict_publish
            .then(|| "If those must publish keys, set spec.strictPublish to false".to_owned()),
    };
    let report = advice.map(|advice| {
        let message = format!(
            "Kafka or Pulsar producers have placed its keys by a hash of their own, so keyed publishes of other protocols are refused. {advice}"
        );
        // A topic that only those producers write works.
        StatusReport { reason: Reason::OrderAtRisk, message, ..StatusReport::ready() }
    });
    (None, report)
}
