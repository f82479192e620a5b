//! The zone that a client names. Its leaders for a diskless topic are brokers there, which relay to the owners.
//!
//! A client that names none gets the owners, and not the zone of the broker that it asks: its leaders would change with that broker,
//! and the batches of a producer without idempotence would overtake each other. A consumer's `client.rack` leads to followers (RD7).

/// The zone in a client id such as `billing,zone=eu-1a`. A comma ends it, since Kafka Streams appends to the id.
pub(super) fn zone_in(client_id: &str) -> Option<&str> {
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
