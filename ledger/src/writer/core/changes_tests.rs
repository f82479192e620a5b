//! Ensemble changes, step by step: what triggers one, and what waits for it.

use super::*;

/// Registered and writable.
fn available(bookie: &u32) -> Available {
    Available {
        incarnation: Incarnation(*bookie),
        takes_urgent: false,
        health: crate::ensemble::BookieHealth::Healthy,
        writable: true,
        draining: false,
        limbo: None,
        disk_free: 1,
        zone: String::new(),
        node: String::new(),
    }
}

/// A core over bookies 1 to 3, driven by a test. Time stands still unless the test moves it.
struct Bench {
    core: WriterCore,
    now: Instant,
    random: Random,
}

impl Bench {
    fn new(ack: usize) -> Self {
        let sim = Sim::new(1, Quorum::new(3, 3, ack).expect("valid"), 5).expect("enough");
        let mut metadata = sim.stored;
        metadata.value.fragments[0].slots = (1..=3).map(|i| Some(Incarnation(i))).collect();
        let now = Instant::now();
        let config = Arc::new(LedgerClientConfig::default());
        let core = WriterCore::new(metadata, config, now);
        Self { core, now, random: Random::from_seed(1) }
    }

    /// Pushes one entry; returns its id.
    fn push(&mut self) -> EntryId {
        let pushed = self.core.push(Payload::from(Bytes::from_static(b"x")), self.now);
        pushed.expect("open")
    }

    fn answer(&mut self, id: EntryId, slot: usize, from: u32, answer: AddAnswer) {
        self.core.on_answered(id, Slot(slot), Incarnation(from), answer, self.now);
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        while self.core.next_timer().is_some_and(|at| at <= self.now) {
            self.core.on_timer(self.now);
            let waits = |action: &Action| matches!(action, Action::Look { .. });
            if self.core.actions.iter().any(waits) {
                return;
            }
        }
    }

    /// Answers a look: these are registered and writable.
    fn candidates(&mut self, writable: &[u32]) {
        let all: Vec<Available> = writable.iter().map(available).collect();
        self.core.on_candidates(Ok(&all), false, &self.random, self.now);
    }

    /// The change that was asked for lands.
    fn land(&mut self) {
        let plan = self.core.take_actions().into_iter().find_map(|action| match action {
            Action::Commit(plan) => Some(plan),
            _ => None,
        });
        let plan = plan.expect("a change was asked for");
        let mut next = self.core.metadata().value.clone();
        if next.last_fragment().first_entry == plan.fragment.first_entry {
            next.fragments.pop();
        }
        next.fragments.push(plan.fragment);
        let landed = self.core.metadata().changed(next, Revision(9));
        self.core.on_change(ChangeOutcome::Landed(landed), self.now);
    }

    fn confirmed(&mut self) -> Vec<EntryId> {
        let confirmed = |action| match action {
            Action::Confirm { entry } => Some(entry),
            _ => None,
        };
        self.core.take_actions().into_iter().filter_map(confirmed).collect()
    }

    fn looks(&mut self) -> Vec<bool> {
        let look = |action| match action {
            Action::Look { hint } => Some(hint),
            _ => None,
        };
        self.core.take_actions().into_iter().filter_map(look).collect()
    }
}

/// When a replaced bookie acknowledges an entry late, its successor still owes that entry (EC5).
#[test]
fn a_late_ok_of_a_replaced_bookie_does_not_spare_its_successor_the_entry() {
    let mut bench = Bench::new(3);
    let (first, second) = (bench.push(), bench.push());
    for id in [first, second] {
        bench.answer(id, 0, 1, AddAnswer::Ok);
        bench.answer(id, 1, 2, AddAnswer::Ok);
    }
    bench.answer(second, 2, 3, AddAnswer::ReadOnly);
    bench.candidates(&[1, 2, 4]);
    bench.land();
    for id in [first, second] {
        bench.answer(id, 2, 4, AddAnswer::Unknown(Unknown::Busy));
    }
    bench.answer(first, 2, 3, AddAnswer::Ok); // late, and counts for nothing (W4)
    assert_eq!(bench.confirmed(), []);
    bench.pass(Duration::from_millis(60));
    let sent = |bench: &mut Bench| -> Vec<EntryId> {
        let sent = |action| match action {
            Action::Send { entry, slot: Slot(2), to: Incarnation(4) } => Some(entry.id),
            _ => None,
        };
        bench.core.take_actions().into_iter().filter_map(sent).collect()
    };
    let probe = sent(&mut bench)[0];
    bench.answer(probe, 2, 4, AddAnswer::Ok);
    let rest = sent(&mut bench);
    assert_eq!([vec![probe], rest.clone()].concat(), [first, second], "both are sent again");
    for id in rest {
        bench.answer(id, 2, 4, AddAnswer::Ok);
    }
    assert_eq!(bench.core.lac(), Some(second));
    assert_eq!(bench.core.held_bytes(), 0);
}

/// While every pending write set can reach Qa, a timeout, BUSY or reset triggers nothing for 30 s (EC1).
#[test]
fn a_soft_failure_alone_triggers_nothing_for_30_s_and_then_a_change() {
    for soft in [Unknown::Timeout, Unknown::Busy, Unknown::Disconnected] {
        let mut bench = Bench::new(2);
        let id = bench.push();
        bench.answer(id, 0, 1, AddAnswer::Ok);
        bench.answer(id, 1, 2, AddAnswer::Ok);
        drop(bench.core.take_actions());
        bench.answer(id, 2, 3, AddAnswer::Unknown(soft.clone()));
        let failed_at = bench.now;
        let mut resent = 0;
        loop {
            bench.pass(Duration::from_millis(500));
            let mut looked = None;
            for action in bench.core.take_actions() {
                match action {
                    Action::Send { entry, slot, to } => {
                        assert_eq!((entry.id, slot, to), (id, Slot(2), Incarnation(3)));
                        resent += 1;
                        bench.answer(id, 2, 3, AddAnswer::Unknown(soft.clone()));
                    }
                    Action::Look { hint } => looked = Some(hint),
                    Action::Commit(_) | Action::List => panic!("nothing is triggered"),
                    _ => {}
                }
            }
            match looked {
                Some(false) => break,
                // A look that finds no bookie changes nothing (T43).
                Some(true) => {
                    bench.core.on_candidates(Ok(&[]), true, &bench.random, bench.now);
                }
                None => {}
            }
        }
        assert!(resent > 10, "sent again to the same incarnation, {resent} times");
        let waited = bench.now - failed_at;
        assert!((30..=31).contains(&waited.as_secs()), "{soft:?}: {waited:?}");
    }
}

/// A bookie much slower than its peers is replaced when another is there; while none is, nothing of it is given up (EC1).
#[test]
fn a_slow_bookie_is_replaced_once_another_can_take_its_place() {
    for spare in [&[][..], &[4]] {
        let mut bench = Bench::new(2);
        let mut owed: Vec<EntryId> = Vec::new();
        let mut hints = 0;
        for _ in 0..50 * 20 {
            let id = bench.push();
            owed.push(id);
            bench.now += Duration::from_millis(2);
            bench.answer(id, 0, 1, AddAnswer::Ok);
            bench.answer(id, 1, 2, AddAnswer::Ok);
            bench.now += Duration::from_millis(18);
            if owed.len() > 10 {
                bench.answer(owed.remove(0), 2, 3, AddAnswer::Ok); // 200 ms late
            }
            bench.pass(Duration::ZERO);
            let actions = bench.core.take_actions();
            assert!(!actions.iter().any(|action| matches!(action, Action::List)));
            if actions.iter().any(|action| matches!(action, Action::Look { hint: true })) {
                hints += 1;
                let available: Vec<Available> = spare.iter().map(available).collect();
                bench.core.on_candidates(Ok(&available), true, &bench.random, bench.now);
            }
            if bench.looks() == [false] {
                break;
            }
        }
        if spare.is_empty() {
            assert!(hints > 3, "it is looked for again and again");
            continue;
        }
        bench.candidates(spare);
        bench.land();
        let last = bench.core.metadata().value.last_fragment().clone();
        assert_eq!(last.slots, [1, 2, 4].map(|i| Some(Incarnation(i))));
    }
}

/// The same failures lead to a look at once if a pending write set cannot reach Qa, and so does a bookie that refuses (EC1).
#[test]
fn a_write_set_short_of_qa_or_a_bookie_that_takes_nothing_is_acted_on_at_once() {
    let mut bench = Bench::new(2);
    let id = bench.push();
    bench.answer(id, 1, 2, AddAnswer::Unknown(Unknown::Timeout));
    assert!(bench.looks().is_empty(), "two slots can still acknowledge");
    bench.answer(id, 2, 3, AddAnswer::Unknown(Unknown::Timeout));
    assert_eq!(bench.looks(), [false]);
    for hard in [
        AddAnswer::ReadOnly,
        AddAnswer::NoSpace,
        AddAnswer::Unknown(Unknown::WrongIncarnation),
        AddAnswer::Unknown(Unknown::Limbo),
    ] {
        let mut bench = Bench::new(2);
        let id = bench.push();
        bench.answer(id, 2, 3, hard.clone());
        assert_eq!(bench.looks(), [false], "{hard:?}");
    }
}

/// A change that did not come to stand poisons the handle; nothing recorded meanwhile is ever acknowledged (EC4, MD3).
#[test]
fn a_change_that_is_lost_or_unsettled_or_refused_acknowledges_nothing() {
    for (outcome, poison) in [
        (ChangeOutcome::Lost, Poison::Fenced),
        (ChangeOutcome::Undecided, Poison::Stopped),
        (ChangeOutcome::Refused, Poison::WriteFailure),
    ] {
        let mut bench = Bench::new(2);
        let id = bench.push();
        bench.answer(id, 2, 3, AddAnswer::ReadOnly);
        bench.candidates(&[1, 2, 4]);
        bench.answer(id, 0, 1, AddAnswer::Ok);
        bench.answer(id, 1, 2, AddAnswer::Ok);
        bench.core.on_change(outcome, bench.now);
        assert_eq!(bench.core.poison(), Some(poison));
        assert_eq!(bench.confirmed(), [], "W6");
        assert_eq!(bench.core.lac(), None);
        assert_eq!(bench.core.push(Payload::default(), bench.now), None);
    }
}

/// While a change is undecided the ledger does not close, however long that takes (MD3).
#[test]
fn no_close_while_a_change_is_unsettled() {
    let mut bench = Bench::new(2);
    let id = bench.push();
    bench.answer(id, 0, 1, AddAnswer::Ok);
    bench.answer(id, 1, 2, AddAnswer::Ok);
    bench.answer(id, 2, 3, AddAnswer::ReadOnly);
    bench.candidates(&[1, 2, 4]);
    bench.core.seal(bench.now);
    bench.pass(Duration::from_secs(3_600));
    let sealed =
        |actions: &[Action]| actions.iter().any(|action| matches!(action, Action::Sealed { .. }));
    assert!(!sealed(&bench.core.actions), "all is acknowledged, and the change is still out");
    bench.land();
    bench.pass(Duration::from_secs(1));
    let actions = bench.core.take_actions();
    let end = actions.iter().find_map(|action| match action {
        Action::Sealed { last, short, .. } => Some((*last, *short)),
        _ => None,
    });
    assert_eq!(end, Some((Some(id), true)), "the ended fragment lacks a copy");
}

/// A provisional claim counts as no replacement. What can reach Qa goes on, what is overdue is given up, and the listing
/// follows; then changes go on (O3, EC7).
#[test]
fn on_a_provisional_claim_nothing_is_started_and_the_listing_follows() {
    let mut bench = Bench::new(2);
    bench.core.on_lease_status(false, bench.now);
    let id = bench.push();
    bench.answer(id, 0, 1, AddAnswer::Ok);
    bench.answer(id, 2, 3, AddAnswer::NoSpace); // calls for a replacement at once (EC1)
    assert!(bench.core.listing_owed());
    bench.answer(id, 1, 2, AddAnswer::Ok);
    let actions = bench.core.take_actions();
    assert!(!actions.iter().any(|a| matches!(a, Action::Look { .. } | Action::List)));
    assert_eq!(bench.core.lac(), Some(id), "goes on");
    assert_eq!(bench.core.held_bytes(), 0, "given up");
    for _ in 0..100 {
        bench.pass(Duration::from_secs(5));
        let id = bench.push();
        bench.answer(id, 0, 1, AddAnswer::Ok);
        bench.answer(id, 1, 2, AddAnswer::Ok);
    }
    let actions = bench.core.take_actions();
    assert!(!actions.iter().any(|a| matches!(a, Action::Look { .. } | Action::List)));
    bench.core.on_lease_status(true, bench.now);
    let actions = bench.core.take_actions();
    assert!(actions.iter().any(|a| matches!(a, Action::List)), "{actions:?}");
    assert!(actions.iter().any(|a| matches!(a, Action::Look { .. })), "{actions:?}");
    bench.candidates(&[1, 2, 4]);
    bench.land();
    let last = bench.core.metadata().value.last_fragment().clone();
    assert_eq!(last.slots, [1, 2, 4].map(|i| Some(Incarnation(i))));
}

/// Entries that cannot reach Qa wait for the store indefinitely, and their timeout restarts when the store is back (O3).
#[test]
fn on_a_provisional_claim_what_cannot_reach_qa_waits() {
    let mut bench = Bench::new(2);
    bench.core.on_lease_status(false, bench.now);
    let id = bench.push();
    drop(bench.core.take_actions());
    for (slot, from) in [(1, 2), (2, 3)] {
        bench.answer(id, slot, from, AddAnswer::Unknown(Unknown::Disconnected));
    }
    for _ in 0..100 {
        bench.pass(Duration::from_secs(60));
        let resent: Vec<(Slot, Incarnation)> = bench
            .core
            .take_actions()
            .into_iter()
            .filter_map(|action| match action {
                Action::Send { slot, to, .. } => Some((slot, to)),
                Action::Look { .. } | Action::List | Action::Poisoned(_) => panic!("{action:?}"),
                _ => None,
            })
            .collect();
        for (slot, to) in resent {
            bench.answer(id, slot.0, to.0, AddAnswer::Unknown(Unknown::Disconnected));
        }
    }
    assert_eq!(bench.core.poison(), None);
    bench.core.on_lease_status(true, bench.now);
    assert_eq!(bench.looks(), [false]);
    bench.candidates(&[]);
    assert_eq!(bench.core.poison(), None, "the bookies get their full timeout too");
    bench.candidates(&[]);
    bench.pass(Duration::from_secs(1));
    assert_eq!(bench.looks(), [false]);
    bench.candidates(&[1, 4, 5]);
    bench.land();
    assert_eq!(bench.core.metadata().value.last_fragment().slots[0], Some(Incarnation(1)));
}

/// A change that is in flight when the claim becomes provisional is brought to its end; a look is not acted on (O3, MD3).
#[test]
fn a_change_in_flight_lands_on_a_provisional_claim_and_a_look_does_not_become_one() {
    let mut bench = Bench::new(2);
    let id = bench.push();
    bench.answer(id, 2, 3, AddAnswer::ReadOnly);
    bench.candidates(&[1, 2, 4]);
    bench.core.on_lease_status(false, bench.now);
    bench.answer(id, 0, 1, AddAnswer::Ok);
    bench.land();
    bench.answer(id, 2, 4, AddAnswer::Ok);
    assert_eq!(bench.confirmed(), [id]);
    let mut bench = Bench::new(2);
    let id = bench.push();
    bench.answer(id, 2, 3, AddAnswer::ReadOnly);
    assert_eq!(bench.looks(), [false]);
    bench.core.on_lease_status(false, bench.now);
    bench.candidates(&[1, 2, 4]);
    let actions = bench.core.take_actions();
    assert!(!actions.iter().any(|a| matches!(a, Action::Commit(_) | Action::List)), "{actions:?}");
    assert!(bench.core.listing_owed());
}

#[test]
fn a_slow_bookie_is_not_left_for_a_second_copy_in_one_zone_or_on_one_node() {
    let mut bench = Bench::new(2);
    bench.core.slots[2].slow = true;
    let wanted = |spare: (&str, &str)| {
        let located = |(bookie, (zone, node)): (u32, (&str, &str))| Available {
            zone: zone.to_owned(),
            node: node.to_owned(),
            ..available(&bookie)
        };
        let all: Vec<_> =
            (1..).zip([("a", "1"), ("a", "2"), ("b", "3"), spare]).map(located).collect();
        bench.core.wanted(false, &all, bench.now)
    };
    assert_eq!(wanted(("b", "3")), [2]);
    assert!(wanted(("a", "4")).is_empty());
    assert!(wanted(("b", "1")).is_empty());
}
