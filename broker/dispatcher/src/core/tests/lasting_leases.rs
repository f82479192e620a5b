//! The leases of pulls last at the next owner (L4).

use super::*;

const KINDS: [Kind; 2] = [Kind::Shared, Kind::KeyShared];
/// The handle of the caller, as the next owner sees it.
const EARLIER: Presented = Presented { consumer: 7, attempt: 1, earlier: true };

/// An owner of two messages at this time.
fn owner(kind: Kind, leases: Vec<Lease>, now_ms: u64) -> Core<Stored> {
    let restored = Restored { leases, ..Restored::default() };
    Core::new(Policy { kind, ..with_one(0).1 }, LIMITS, OWNER, restored, (2, now_ms))
}

/// Caller 7 has pulled both messages, with a lease until 3,200.
fn pulled(kind: Kind, is_lasting: bool) -> Core<Stored> {
    let mut core = owner(kind, Vec::new(), 1);
    core.attach_pull(7, "caller", (3_199, 100, true)).expect("free");
    if is_lasting {
        core.on_lasting_leases(7);
    }
    core.set_credit(7, 2, 1_000);
    assert_eq!(deliveries(&mut core).len(), 2);
    core.on_call_over(7);
    core
}

/// The offsets that a stream gets at this time.
fn others_get(core: &mut Core<Stored>, now_ms: u64) -> Vec<u64> {
    core.on_time(now_ms);
    if core.named("other").is_none() {
        core.attach(1, "other", &[]).expect("free");
        core.on_credit(1, 100, 1_000_000);
    }
    deliveries(core).into_iter().map(|given| given.0).collect()
}

#[test]
fn a_lease_lasts_for_its_remaining_time_and_its_handle_settles() {
    for kind in KINDS {
        let mut former = pulled(kind, true);
        former.on_time(1_200);
        // The owner in between moves on at once.
        let mut core = owner(kind, owner(kind, former.stop(), 1_200).stop(), 1_200);
        assert!(others_get(&mut core, 3_199).is_empty(), "{kind:?}");
        core.settle(EARLIER, Verb::Accept { runs: vec![(0, 1)] }).expect("held");
        assert_eq!(others_get(&mut core, 3_200), [1], "{kind:?}");
    }
}

#[test]
fn any_other_lease_ends_with_the_grace() {
    let mut core = owner(Kind::Shared, pulled(Kind::Shared, false).stop(), 1);
    assert_eq!(others_get(&mut core, 1 + LIMITS.grace_ms), [0, 1]);
}

#[test]
fn an_extension_counts_at_the_next_owner_even_if_the_lease_was_not_logged() {
    for kind in KINDS {
        for leases in [pulled(kind, true).stop(), Vec::new()] {
            let mut core = owner(kind, leases, 1);
            let extend = Verb::Extend { runs: vec![(0, 2)], lease_ms: 9_000 };
            core.restore_extended(EARLIER, &extend);
            core.settle(EARLIER, extend).expect("valid");
            assert!(others_get(&mut core, 9_000).is_empty(), "{kind:?}");
            assert_eq!(others_get(&mut core, 9_200).len(), 2, "{kind:?}");
        }
    }
}

#[test]
fn a_message_that_was_given_back_does_not_wait_for_its_lease_after_a_crash() {
    let mut leases = pulled(Kind::Shared, true).stop();
    let mut former = pulled(Kind::Shared, true);
    let (runs, reason) = (vec![(0, 1)], String::new());
    let release = Verb::Release { runs, delay_ms: None, counts: false, reason, backs_off: false };
    former.settle(Presented { earlier: false, ..EARLIER }, release).expect("held");
    while let Some(action) = former.step() {
        if let Action::LogLeases(logged) = action {
            leases.extend(logged);
        }
    }
    let mut core = owner(Kind::Shared, leases, 1);
    assert_eq!(others_get(&mut core, 1 + LIMITS.grace_ms), [0]);
}

#[test]
fn a_restored_lease_does_not_settle_past_a_redelivery_whose_key_is_unknown() {
    for (held, is_valid) in [((1, 2), false), ((0, 2), true)] {
        let lease = Lease { runs: vec![held], ..pulled(Kind::KeyShared, true).stop().remove(0) };
        let pending = vec![Redelivery { start: 0, end: 1, attempt: 1, due_ms: 0, suspect: None }];
        let restored = Restored { leases: vec![lease], pending, ..Restored::default() };
        let policy = Policy { kind: Kind::KeyShared, ..with_one(0).1 };
        let mut core = Core::<Stored>::new(policy, LIMITS, OWNER, restored, (2, 1));
        assert_eq!(core.settle(EARLIER, Verb::Accept { runs: vec![(1, 2)] }).is_ok(), is_valid);
    }
}

#[test]
fn an_expiry_that_counts_also_counts_at_the_next_owner() {
    for (counts, attempt) in [(false, 1), (true, 2)] {
        let mut former = pulled(Kind::Shared, true);
        former.on_expiry_counts(7, counts);
        let restored = Restored { leases: former.stop(), ..Restored::default() };
        let policy = Policy { kind: Kind::Shared, attempts_max: 5, ..with_one(0).1 };
        let mut core: Core<Stored> = Core::new(policy, LIMITS, OWNER, restored, (2, 1));
        core.on_time(3_200);
        assert!(matches!(core.step(), Some(Action::Revoke { .. })));
        let Some(Action::Record { change: Change::Redeliver(items), .. }) = core.step() else {
            panic!("the leases end")
        };
        assert!(items.iter().all(|item| item.attempt == attempt), "{items:?}");
    }
}
