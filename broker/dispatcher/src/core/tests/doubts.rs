//! At a new key-shared owner, a failed message costs only the later messages of its own key (L4). Messages 0 and 5 share a key.

use super::*;

/// An attempt, and the run that has it.
type Leased = (u32, (u64, u64));

const RETRY: Redelivery =
    Redelivery { start: 0, end: 1, attempt: 2, due_ms: 0, suspected_poison: None };

/// A new owner of ten messages, which has read the keys of the run `read`.
fn next_owner(pending: Vec<Redelivery>, held: &[Leased], read: (u64, u64)) -> Dispatcher<Stored> {
    let leases = held.iter().map(|&(attempt, run)| MessageLease {
        consumer: 7,
        name: "a".to_owned(),
        runs: vec![run],
        attempt,
        left_ms: 0,
    });
    let restored = RestoredSubscription {
        pending,
        leases: leases.collect(),
        ..RestoredSubscription::default()
    };
    let policy = DeliveryPolicy { kind: DispatchKind::KeyShared, ..with_one(0).1 };
    let mut core: Dispatcher<Stored> =
        Dispatcher::new(policy, LIMITS, OWNER, restored, DispatcherStart { end: 10, now_ms: 1 });
    assert_eq!(core.backlog().inherited().iter().collect::<Vec<_>>(), [(0, 10)]);
    let count = (read.1 - read.0) as u32;
    core.on_inherited(&Stored { base: read.0, count, bytes: 1, delays: Vec::new() });
    core
}

fn earlier(attempt: u32) -> PresentedHandle {
    PresentedHandle { consumer: 7, attempt, earlier: true }
}

fn granted(core: &mut Dispatcher<Stored>, held: &[Leased]) -> Vec<(u64, u64)> {
    let claims: Vec<ClaimedMessages> = held
        .iter()
        .map(|&(attempt, run)| ClaimedMessages { presented: earlier(attempt), runs: vec![run] })
        .collect();
    let attached = core.resume(7, "a", &claims, ConsumerPolicy::default()).expect("free");
    attached.granted.into_iter().flat_map(|claim| claim.1).collect()
}

#[test]
fn a_waiting_retry_voids_only_the_claims_that_may_have_its_key() {
    let held = [(1, (1, 10))];
    let kept = |read| granted(&mut next_owner(vec![RETRY], &held, read), &held);
    assert_eq!(kept((0, 10)), [(1, 5), (6, 10)]);
    assert_eq!(kept((0, 3)), [(1, 3)]);
    assert!(kept((1, 10)).is_empty());
}

#[test]
fn a_running_retry_keeps_its_followers_only_if_it_is_claimed() {
    let held = [(1, (1, 10)), (2, (0, 1))];
    let owner = || next_owner(vec![RETRY], &held, (0, 10));
    assert_eq!(granted(&mut owner(), &held), [(1, 10), (0, 1)]);
    assert_eq!(granted(&mut owner(), &held[..1]), [(1, 5), (6, 10)]);
}

#[test]
fn a_crash_that_loses_leases_voids_only_the_claims_with_the_key_of_a_retry() {
    let held = [(1, (1, 10))];
    for logged in [&[][..], &[(1, (1, 4))][..]] {
        let mut core = next_owner(vec![RETRY], logged, (0, 10));
        assert_eq!(granted(&mut core, &held), [(1, 5), (6, 10)], "{logged:?}");
    }
}

#[test]
fn a_running_retry_whose_lease_was_lost_costs_only_its_own_key() {
    let mut core = next_owner(vec![RETRY], &[], (0, 10));
    assert_eq!(granted(&mut core, &[(1, (1, 10)), (2, (0, 1))]), [(1, 5), (6, 10)]);
}

#[test]
fn keys_without_a_lease_are_read_only_after_a_crash_behind_a_retry_and_up_to_a_limit() {
    let inherited = |pending: Vec<Redelivery>, are_leases_exact: bool| {
        let restored =
            RestoredSubscription { pending, are_leases_exact, ..RestoredSubscription::default() };
        let policy = DeliveryPolicy { kind: DispatchKind::KeyShared, ..with_one(0).1 };
        let start = DispatcherStart { end: 1_000_000, now_ms: 1 };
        let core: Dispatcher<Stored> = Dispatcher::new(policy, LIMITS, OWNER, restored, start);
        Vec::from_iter(core.backlog().inherited().iter())
    };
    assert_eq!(inherited(Vec::new(), false), []);
    assert_eq!(inherited(vec![RETRY], true), []);
    assert_eq!(inherited(vec![RETRY], false), [(0, 4_096)]);
}

#[test]
fn a_failure_before_the_scan_revokes_only_its_own_key() {
    fail_the_first(0);
}

#[test]
fn a_failure_after_the_scan_voids_the_earlier_handles_of_its_followers() {
    fail_the_first(10);
}

fn fail_the_first(scanned: u64) {
    let held = [(1, (0, 10))];
    let mut core = next_owner(Vec::new(), &held, (0, 10));
    assert_eq!(granted(&mut core, &held), [(0, 10)]);
    for offset in 0..scanned {
        core.tracker.keys.learn(offset, key_of(offset), core.tracker.offsets.state(offset), false);
    }
    let (runs, reason) = (vec![(0, 1)], String::new());
    let release =
        SettleVerb::Release { runs, delay_ms: None, counts: true, reason, backs_off: false };
    core.settle(earlier(1), release).expect("held");
    for offset in 1..10 {
        assert_eq!(
            core.tracker.offsets.state(offset).is_some_and(MessageState::is_held),
            offset != 5
        );
        let accepted =
            core.settle(earlier(1), SettleVerb::Accept { runs: vec![(offset, offset + 1)] });
        assert_eq!(accepted.is_ok(), offset != 5, "{offset}");
    }
}
