//! Chooses the broker that the clients in a zone use for a segment of a diskless topic. Pure.
//!
//! The broker at the same rank in the client's zone stands in for the owner. So the cluster falls into groups of one broker for each
//! zone, and only the group of its uploader fetches a staging object.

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
        if zone.is_empty() {
            return None;
        }
        let serves = |it: &ClusterMember| protocol == GRPC || it.addresses.contains_key(protocol);
        let is_eligible = |id: &str, it: &ClusterMember| serves(it) && !self.drains(id);
        let found = self.brokers.iter().find(|(_, it)| it.address == owner);
        // The owner has a rank even if it is not eligible. Brokers without a zone count as one zone.
        let (rank, ranks) = match found {
            Some((_, it)) if it.zone == zone && serves(it) => return found,
            Some((owner_id, home)) => {
                let others = self.brokers.iter().filter(|&(id, it)| {
                    id != owner_id && it.zone == home.zone && is_eligible(id, it)
                });
                (others.clone().filter(|&(id, _)| id < owner_id).count(), others.count() + 1)
            }
            None => (0, 1),
        };
        let mut near =
            self.brokers.iter().filter(|&(id, it)| it.zone == zone && is_eligible(id, it));
        let count = near.clone().count();
        // The point is (rank + step / count) / ranks. A score for no broker's id is independent of the choice of the owner.
        let step = score(bundle, "").checked_rem(count as u64)? as usize;
        near.nth((rank * count + step) / ranks)
    }

    /// As [`Self::follower`], for a diskless topic: the broker of [`Self::in_zone`], if it may follow the owner.
    pub fn follower_by_rank(
        &self,
        protocol: &str,
        bundle: Bundle,
        owner: &str,
        zone: &str,
    ) -> Option<&String> {
        let (id, _) = self.in_zone(protocol, bundle, owner, zone)?;
        self.may_follow(id, protocol, owner, zone).then_some(id)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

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

    /// Zones of these sizes, with the brokers `a0`, `a1`, `b0` and so on.
    fn sized(sizes: [usize; 2]) -> PlacementView {
        let mut view = PlacementView::default();
        for (zone, size) in ["a", "b"].into_iter().zip(sizes) {
            for address in (0..size).map(|rank| format!("{zone}{rank}")) {
                let member = ClusterMember { address, zone: zone.to_owned(), ..Default::default() };
                view.brokers.insert(member.address.clone(), member);
            }
        }
        view
    }

    fn stand_in(view: &PlacementView, bundle: u32, owner: &str, zone: &str) -> String {
        view.in_zone(GRPC, Bundle(bundle), owner, zone).expect("the zone has brokers").0.clone()
    }

    #[test]
    fn an_owner_that_drains_or_has_no_zone_keeps_its_rank_and_an_unknown_one_uses_all() {
        let used = |view: &PlacementView, owner: &str| {
            let all = (0..256).map(|bundle| stand_in(view, bundle, owner, "b"));
            Vec::from_iter(all.collect::<BTreeSet<_>>())
        };
        let mut view = sized([3, 3]);
        view.wishes.insert("a1".to_owned());
        assert_eq!(used(&view, "a1"), ["b1"]);
        assert_eq!(used(&view, "a0"), ["b0", "b1"]);
        view.brokers.values_mut().filter(|it| it.zone == "a").for_each(|it| it.zone.clear());
        assert_eq!(used(&view, "a1"), ["b1"]);
        assert_eq!(used(&view, "gone"), ["b0", "b1", "b2"]);
    }

    proptest! {
        #[test]
        fn a_diskless_topic_has_a_follower_where_an_ordinary_one_has_and_it_is_the_broker_of_the_zone(
            view in views(), zone in zones(), bundle in 0..1_024u32,
        ) {
            let ordinary = view.follower(KAFKA, Bundle(bundle), "0", zone);
            let expected = ordinary.map(|_| chosen(&view, KAFKA, bundle, zone).expect("it has one"));
            prop_assert_eq!(view.follower_by_rank(KAFKA, Bundle(bundle), "0", zone).cloned(), expected);
        }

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
        fn with_equal_zones_an_owner_and_its_one_stand_in_stand_in_for_each_other(
            size in 1..12usize, bundles in any::<[u32; 2]>(),
        ) {
            let view = sized([size, size]);
            for rank in 0..size {
                let (a, b) = (format!("a{rank}"), format!("b{rank}"));
                prop_assert_eq!(stand_in(&view, bundles[0], &a, "b"), b.clone());
                prop_assert_eq!(stand_in(&view, bundles[1], &b, "a"), a);
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn the_load_is_even_for_zones_of_any_sizes(owners in 1..7usize, near in 1..7usize) {
            let (view, mut loads) = (sized([owners, near]), BTreeMap::<String, usize>::new());
            for bundle in 0..4_096 {
                let (owner, _) = view.hashed(Bundle(bundle), None).expect("there are brokers");
                *loads.entry(stand_in(&view, bundle, owner, "b")).or_default() += 1;
            }
            let is_even = loads.values().all(|load| (load * near).abs_diff(4_096) < 4_096 / 5);
            prop_assert!(loads.len() == near && is_even, "{:?}", loads);
        }
    }
}
