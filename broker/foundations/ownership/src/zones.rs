//! Chooses the broker that the clients in a zone use for a segment of a diskless topic. Pure.

use geminga_base::config::GRPC;
use geminga_proto::ids::Bundle;

use crate::{ClusterMember, PlacementView, placement::score};

impl PlacementView {
    /// The broker of `zone` that serves a protocol's clients there: the bundle's owner at this address if it can, else one that relays
    /// to it. None if the zone has no such broker; its clients then use the owner.
    pub fn in_zone(
        &self,
        protocol: &str,
        bundle: Bundle,
        owner: &str,
        zone: &str,
    ) -> Option<(&String, &ClusterMember)> {
        let candidates = self.brokers.iter().filter(|(id, member)| {
            !zone.is_empty()
                && member.zone == zone
                && (protocol == GRPC || member.addresses.contains_key(protocol))
                && (member.address == owner || !self.drains(id))
        });
        candidates.max_by_key(|(id, member)| (member.address == owner, score(bundle, id), *id))
    }
}

#[cfg(test)]
mod tests {
    use geminga_base::config::KAFKA;
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;

    fn zones() -> impl Strategy<Value = &'static str> {
        select(&["", "a", "b", "c"][..])
    }

    /// Each broker's address is its id. The owner is `0`.
    fn views() -> impl Strategy<Value = PlacementView> {
        vec((zones(), any::<bool>(), any::<bool>()), 1..12).prop_map(|all| {
            let mut view = PlacementView::default();
            for (number, (zone, listens, draining)) in all.into_iter().enumerate() {
                let (address, zone) = (number.to_string(), zone.to_owned());
                let mut member = ClusterMember { address, zone, draining, ..Default::default() };
                member.addresses.extend(listens.then(|| (KAFKA.to_owned(), String::new())));
                view.brokers.insert(number.to_string(), member);
            }
            view
        })
    }

    fn chosen(view: &PlacementView, protocol: &str, bundle: u32, zone: &str) -> Option<String> {
        view.in_zone(protocol, Bundle(bundle), "0", zone).map(|(id, _)| id.clone())
    }

    proptest! {
        #[test]
        fn a_client_leaves_its_zone_only_if_no_broker_there_can_serve_it(
            view in views(), zone in zones(), protocol in select(&[GRPC, KAFKA][..]), bundle in 0..1_024u32,
        ) {
            let serves = |it: &ClusterMember| {
                !zone.is_empty() && it.zone == zone && (protocol == GRPC || !it.addresses.is_empty())
            };
            let is_fit = |it: &ClusterMember| serves(it) && !it.draining;
            match chosen(&view, protocol, bundle, zone) {
                found if serves(&view.brokers["0"]) => prop_assert_eq!(found.as_deref(), Some("0")),
                Some(id) => prop_assert!(is_fit(&view.brokers[&id])),
                None => prop_assert!(!view.brokers.values().any(is_fit)),
            }
        }

        #[test]
        fn a_broker_that_leaves_moves_only_its_own_clients(
            view in views(), zone in zones(), gone in 0..12u32, bundle in 0..1_024u32,
        ) {
            let (mut after, gone) = (view.clone(), gone.to_string());
            after.brokers.remove(&gone);
            let before = chosen(&view, KAFKA, bundle, zone);
            prop_assert!(before == Some(gone) || before == chosen(&after, KAFKA, bundle, zone));
        }
    }
}
