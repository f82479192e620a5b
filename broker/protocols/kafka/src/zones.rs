//! The zone of a client, and the nodes that serve a diskless topic there.
//!
//! Brokers may name different leaders for such a topic. That is safe, since every broker relays for it, and since no leader has an
//! epoch by which a client could refuse the answer.

use std::sync::{OnceLock, atomic::AtomicBool};

use geminga_core::{Topic, ZONE_BYTES_MAX};
use geminga_kafka_protocol::RequestHeader;
use geminga_proto::ids::SegmentId;

use super::client::Client;

/// The facts that a connection's requests have revealed.
#[derive(Default)]
pub(super) struct ConnectionFacts {
    /// It has listed the groups, as monitors and admin tools do.
    pub(super) lists_groups: AtomicBool,
    /// Its `client.rack`, which only a Fetch carries.
    rack: OnceLock<String>,
}

impl Client {
    pub(super) fn note_rack(&self, rack: &str) {
        if (1..=ZONE_BYTES_MAX).contains(&rack.len()) && !self.session.is_relayed() {
            self.facts.rack.get_or_init(|| rack.to_owned());
        }
    }

    /// The zone that the client names; empty if it names none.
    pub(super) fn named_zone<'a>(&'a self, header: &'a RequestHeader) -> &'a str {
        let rack = || self.facts.rack.get().map(String::as_str);
        zone_in(&header.client_id).or_else(rack).unwrap_or_default()
    }

    /// The node to which this broker sends a consumer of a diskless topic, if the consumer's rack is another zone that has one.
    pub(super) fn nearer_node(&self, topic: &Topic, id: SegmentId, rack: &str) -> Option<i32> {
        if rack.is_empty() || self.kafka.brokers.is_own_zone(rack) {
            return None;
        }
        self.kafka.in_zone(id, self.kafka.brokers.zone_for(topic, rack)?)
    }
}

/// The zone in a client id such as `billing,zone=eu-1a`. A comma ends it, since Kafka Streams appends to the id.
fn zone_in(client_id: &str) -> Option<&str> {
    let zone = client_id.split(',').find_map(|part| part.strip_prefix("zone="))?;
    Some(zone).filter(|zone| !zone.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_id_names_a_zone_in_a_part_of_its_own() {
        for (id, zone) in [
            ("billing,zone=eu-1a", Some("eu-1a")),
            ("billing,zone=eu-1a,-StreamThread-1-producer", Some("eu-1a")),
            ("zone=eu-1a", Some("eu-1a")),
            ("billing,zone=", None),
            ("timezone=utc", None),
            ("", None),
        ] {
            assert_eq!(zone_in(id), zone, "{id}");
        }
    }
}
