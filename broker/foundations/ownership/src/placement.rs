//! Decides the preferred owner of a bundle, and when an unclaimed bundle may be claimed. Pure.
//!
//! Every bundle has a preferred owner: the broker with the highest score for it (rendezvous hashing). All brokers that see the same
//! registrations agree without communicating, and a broker that joins or leaves moves only its own share. Brokers with different
//! views may disagree briefly: each redirects the client to the other, or both try to claim the bundle and one succeeds (O1).
//! A pin of the load balancer overrides the scores (O7).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use geminga_proto::ids::Bundle;
use tokio::time::Instant;

use crate::{BundlePins, presence::Addresses};

/// The time for which an expired claim is reserved for its last owner (O3).
pub(crate) const LEFT_TO_LAST_OWNER: Duration = Duration::from_millis(500);

/// A registered broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterMember {
    pub instance: Bytes,
    /// `host:port` for clients and brokers.
    pub address: String,
    /// `host:port` of its other listeners.
    pub addresses: Addresses,
    /// Empty if it is unknown.
    pub zone: String,
    /// Whether the broker takes no bundle and gives its own away.
    pub draining: bool,
}

/// The registered brokers, the operator's drain requests, and the load balancer's pins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementView {
    pub brokers: BTreeMap<String, ClusterMember>,
    /// Brokers that the operator has asked to drain.
    pub wishes: BTreeSet<String>,
    pub pins: Arc<BundlePins>,
}

/// The end of a claim after which nobody has claimed the bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Vacated {
    /// The broker that held it.
    pub by: String,
    pub at: Instant,
    /// Whether the holder gave the claim away: it was draining, or had announced the move.
    pub given: bool,
}

/// The decision about an unclaimed bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Claim it.
    Take,
    /// Ask again after this long.
    Wait(Duration),
    /// Send the client to this broker, which should claim it.
    Elsewhere(String, ClusterMember),
}

impl PlacementView {
    /// Whether a registered broker gives its bundles away.
    pub fn drains(&self, broker: &str) -> bool {
        self.wishes.contains(broker) || self.brokers.get(broker).is_some_and(|m| m.draining)
    }

    /// The preferred owner of a bundle among the registered brokers that do not drain, except `without`: the one that it is pinned
    /// to, or else the one with the highest score.
    pub fn preferred(
        &self,
        bundle: Bundle,
        without: Option<&str>,
    ) -> Option<(&String, &ClusterMember)> {
        let pin = self.pins.by_bundle.get(&bundle);
        pin.and_then(|pin| self.brokers.get_key_value(&pin.broker))
            .filter(|(id, _)| !self.drains(id) && Some(id.as_str()) != without)
            .or_else(|| self.hashed(bundle, without))
    }

    /// The broker that balances the load: the owner of a bundle number that no cluster has.
    pub fn balancer(&self) -> Option<(&String, &ClusterMember)> {
        self.hashed(Bundle(u32::MAX), None)
    }

    /// As [`Self::preferred`], without pins.
    pub fn hashed(
        &self,
        bundle: Bundle,
        without: Option<&str>,
    ) -> Option<(&String, &ClusterMember)> {
        let takes = |id: &str| !self.drains(id) && Some(id) != without;
        let candidates = self.brokers.iter().filter(|(id, _)| takes(id));
        candidates.max_by_key(|(id, _)| (score(bundle, id), *id))
    }

    /// The broker that answers a protocol's clients for a bundle: as [`Self::hashed`] among the brokers with such a listener. It is
    /// a draining broker only if all of them drain. It ignores pins, so that load balancing moves no group's coordinator.
    pub fn preferred_for(
        &self,
        protocol: &str,
        bundle: Bundle,
    ) -> Option<(&String, &ClusterMember)> {
        let candidates =
            self.brokers.iter().filter(|(_, member)| member.addresses.contains_key(protocol));
        candidates.max_by_key(|(id, _)| (!self.drains(id), score(bundle, id), *id))
    }

    /// The broker that serves a protocol's readers in `zone` for the bundle's owner at this address. None if the owner serves them.
    pub fn follower(
        &self,
        protocol: &str,
        bundle: Bundle,
        owner: &str,
        zone: &str,
    ) -> Option<&String> {
        self.brokers.values().find(|it| it.address == owner && it.zone != zone)?;
        let candidates = self
            .brokers
            .keys()
            .filter(|id| !self.drains(id) && self.may_follow(id, protocol, owner, zone));
        candidates.max_by_key(|id| (score(bundle, id), *id))
    }

    /// Whether this broker serves the readers in `zone` that come to it for the owner at this address. Every broker of the zone does:
    /// kafkajs stays with a follower for minutes, even if that refuses it.
    pub fn may_follow(&self, id: &str, protocol: &str, owner: &str, zone: &str) -> bool {
        let serves =
            |it: &ClusterMember| !it.zone.is_empty() && it.addresses.contains_key(protocol);
        self.brokers.get(id).is_some_and(|it| it.zone == zone && it.address != owner && serves(it))
            && self.brokers.values().any(|it| it.address == owner && serves(it))
    }

    /// The decision of `me` about an unclaimed bundle. If all brokers are draining, the broker that is asked serves it.
    pub(crate) fn unclaimed(
        &self,
        me: &str,
        bundle: Bundle,
        vacated: Option<&Vacated>,
        now: Instant,
    ) -> Verdict {
        match self.preferred(bundle, None) {
            Some((id, member)) if id != me => Verdict::Elsewhere(id.clone(), member.clone()),
            _ => may_take(me, vacated, now),
        }
    }
}

/// The only function that decides when a bundle may be claimed after its claim ended. An expired claim is reserved for its last
/// owner for 500 ms; a released one is not (O3).
fn may_take(me: &str, vacated: Option<&Vacated>, now: Instant) -> Verdict {
    match vacated {
        Some(vacated) if vacated.by != me && !vacated.given => {
            let left = (vacated.at + LEFT_TO_LAST_OWNER).saturating_duration_since(now);
            if left.is_zero() { Verdict::Take } else { Verdict::Wait(left) }
        }
        _ => Verdict::Take,
    }
}

/// The score of a broker for a bundle. All versions must agree, so the function is spelled out: FNV-1a over the id, then the
/// finalizer of splitmix64 with the bundle mixed in.
pub(crate) fn score(bundle: Bundle, broker: &str) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325u64;
    for byte in broker.bytes() {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
    let mut mixed = hash ^ u64::from(bundle.0).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::BundlePin;

    fn view(ids: impl IntoIterator<Item = impl Into<String>>) -> PlacementView {
        let brokers = ids.into_iter().map(|id| (id.into(), ClusterMember::default())).collect();
        PlacementView { brokers, ..PlacementView::default() }
    }

    fn owner(view: &PlacementView, bundle: u32) -> Option<String> {
        view.preferred(Bundle(bundle), None).map(|(id, _)| id.clone())
    }

    #[test]
    fn the_scores_are_those_of_every_version() {
        let scores = [(0, "broker-0"), (1, "broker-0"), (1_023, "broker-1"), (7, "")];
        let scores = scores.map(|(bundle, id)| score(Bundle(bundle), id));
        assert_eq!(scores, VECTORS);
    }

    const VECTORS: [u64; 4] = [
        4_917_806_466_637_866_488,
        13_030_579_217_379_762_605,
        915_032_109_514_789_367,
        5_459_338_262_970_964_051,
    ];

    #[test]
    fn a_follower_is_in_the_readers_zone_and_only_if_the_owner_is_known_to_be_elsewhere() {
        let mut view = view(["a1", "a2", "b1", "b2", "0"]);
        for (id, member) in &mut view.brokers {
            (member.address, member.zone) = (id.clone(), id[..id.len() - 1].to_owned());
            member.addresses.insert("kafka".to_owned(), String::new());
        }
        view.wishes.insert("b1".to_owned());
        for bundle in (0..16).map(Bundle) {
            let found = [("a1", "b"), ("a1", "a"), ("a1", "c"), ("a1", ""), ("0", "b")].map(
                |(owner, zone)| view.follower("kafka", bundle, owner, zone).map(String::as_str),
            );
            assert_eq!(found, [Some("b2"), None, None, None, None]);
        }
        let found = [("a1", "b2"), ("a2", "b2"), ("a2", "a1"), ("a1", "a1"), ("b2", "a1")]
            .map(|(id, owner)| view.may_follow(id, "kafka", owner, "a"));
        assert_eq!(found, [true, true, true, false, false]);
        assert!(view.may_follow("b1", "kafka", "a1", "b"), "also while it drains");
    }

    #[test]
    fn each_of_three_gets_about_a_third() {
        let view = view(["broker-0", "broker-1", "broker-2"]);
        for id in view.brokers.keys() {
            let share = (0..1_024).filter(|b| owner(&view, *b).as_ref() == Some(id)).count();
            assert!((270..=410).contains(&share), "{id} has {share}");
        }
    }

    #[test]
    fn a_pin_holds_while_its_broker_takes_bundles_and_moves_no_coordinator() {
        let mut view = view(["a", "b"]);
        for member in view.brokers.values_mut() {
            member.addresses.insert("kafka".to_owned(), String::new());
        }
        let of_a =
            (0..).find(|bundle| owner(&view, *bundle).as_deref() == Some("a")).expect("some");
        let by_bundle =
            BTreeMap::from([(Bundle(of_a), BundlePin { broker: "b".into(), at_ms: 0 })]);
        view.pins = Arc::new(BundlePins { by_bundle, revision: None });
        assert_eq!(owner(&view, of_a).as_deref(), Some("b"));
        assert_eq!(view.preferred_for("kafka", Bundle(of_a)).expect("some").0, "a");
        assert_eq!(view.preferred(Bundle(of_a), Some("b")).expect("some").0, "a", "b stops");
        view.wishes.insert("b".into());
        assert_eq!(owner(&view, of_a).as_deref(), Some("a"), "b drains");
        view.wishes.clear();
        view.brokers.remove("b");
        assert_eq!(owner(&view, of_a).as_deref(), Some("a"), "b is gone");
    }

    proptest! {
        #[test]
        fn a_member_that_goes_moves_its_own_share_only(ids in prop::collection::btree_set("[a-z]{1,8}", 2..8), gone in any::<prop::sample::Index>()) {
            let before = view(ids.clone());
            let gone = gone.get(&ids.iter().cloned().collect::<Vec<_>>()).clone();
            let mut after = before.clone();
            after.wishes.insert(gone.clone());
            for bundle in 0..256 {
                let (was, is) = (owner(&before, bundle), owner(&after, bundle));
                prop_assert!(is.as_ref() != Some(&gone));
                prop_assert!(was == is || was.as_ref() == Some(&gone));
                let without = before.preferred(Bundle(bundle), Some(&gone)).map(|(id, _)| id.clone());
                prop_assert_eq!(is, without);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_claim_that_ran_out_is_left_to_its_last_owner_for_a_moment() {
        let (view, now) = (view(["a"]), Instant::now());
        let vacated = |by: &str, given| Vacated { by: by.into(), at: now, given };
        let ask = |vacated: &Vacated, after: u64| {
            let now = now + Duration::from_millis(after);
            view.unclaimed("a", Bundle(1), Some(vacated), now)
        };
        assert_eq!(ask(&vacated("b", false), 100), Verdict::Wait(Duration::from_millis(400)));
        assert_eq!(ask(&vacated("b", false), 500), Verdict::Take);
        assert_eq!(ask(&vacated("b", true), 0), Verdict::Take, "it was given away");
        assert_eq!(ask(&vacated("a", false), 0), Verdict::Take, "it was ours");
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_takes_what_belongs_to_a_registered_broker_and_anybody_what_all_give_away() {
        let mut view = view(["a", "b"]);
        let now = Instant::now();
        let of_b = (0..).map(Bundle).find(|b| view.preferred(*b, None).expect("some").0 == "b");
        let of_b = of_b.expect("b has a share");
        let elsewhere = Verdict::Elsewhere("b".into(), ClusterMember::default());
        assert_eq!(view.unclaimed("a", of_b, None, now), elsewhere);
        view.wishes.insert("b".into());
        assert_eq!(view.unclaimed("a", of_b, None, now), Verdict::Take);
        assert_eq!(view.unclaimed("b", of_b, None, now), {
            Verdict::Elsewhere("a".into(), ClusterMember::default())
        });
        view.brokers.get_mut("a").expect("there").draining = true;
        assert_eq!(view.unclaimed("b", of_b, None, now), Verdict::Take);
    }
}
