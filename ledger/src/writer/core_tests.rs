//! The writer's core on a seeded scheduler: bookies that fail, answers in any order, registrations that come and go,
//! ensemble changes that land late. Every acknowledgement is checked against what bookies really hold and what the store
//! really says.

#[path = "core/changes_tests.rs"]
mod ensemble_changes;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::{
    metadata::{Holder, LedgerOwner, LedgerState, Nonce},
    quorum::Quorum,
    verdict::listing_op,
};
use geminga_metadata::Revision;
use geminga_proto::ids::{Epoch, LedgerId, SegmentId, TopicId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Good,
    ReadOnly,
    /// Does the work, its answer is lost.
    Mute,
    Dead,
}

struct Bookie {
    mode: Mode,
    held: BTreeSet<EntryId>,
}

struct Sim {
    random: Random,
    now: Instant,
    core: WriterCore,
    bookies: BTreeMap<u32, Bookie>,
    stored: Versioned<LedgerMetadata>,
    in_flight: Vec<(EntryId, Slot, Incarnation)>,
    look: Option<bool>,
    /// A change that is not yet in the store, and then one whose outcome is not yet reported.
    commit: Option<ChangePlan>,
    landed: bool,
    digests: BTreeMap<EntryId, u32>,
    confirmed: u64,
    failed: Option<AppendError>,
    poisoned: bool,
    listed: bool,
    sealed: Option<(Option<EntryId>, bool)>,
    /// OKs that the writer received.
    reported: BTreeSet<(EntryId, usize, Incarnation)>,
    /// Bytes of entries that are not released.
    unreleased: BTreeMap<EntryId, usize>,
    /// Entries released while nothing was given up, hence after all their answers.
    released_whole: u64,
    /// The claim is provisional; and how often a listing had to wait for that to end.
    provisional: bool,
    listings_owed: u64,
}

impl Sim {
    fn new(seed: u64, quorum: Quorum, bookies: u32) -> Option<Self> {
        let random = Random::from_seed(seed);
        let now = Instant::now();
        let free = |i| Available {
            incarnation: Incarnation(i),
            writable: true,
            takes_urgent: false,
            health: crate::ensemble::BookieHealth::Healthy,
            draining: false,
            limbo: None,
            disk_free: 1,
            zone: String::new(),
            node: String::new(),
        };
        let first = 1 + random.below(2) as u32; // perhaps one is not there yet: a slot may stay vacant
        let all: Vec<Available> = (first..=bookies).map(free).collect();
        let id = LedgerId(1);
        let slots = ensemble::choose(quorum, &all, LedgerAge::new(id, None), &random).ok()?;
        let fragment = Fragment { first_entry: EntryId(0), nonce: Nonce([0; 16]), slots };
        let segment = SegmentId { topic: TopicId(1), segment: 0 };
        let metadata = LedgerMetadata {
            id,
            state: LedgerState::Open,
            quorum,
            fragments: vec![fragment],
            owner: LedgerOwner { segment, epoch: Epoch(1) },
            leaves_at_ms: 0,
        };
        let stored = Versioned::created(metadata, Revision(1));
        let config =
            LedgerClientConfig { writer_bytes_max: 2_000, ..LedgerClientConfig::default() };
        let bookie = |i| (i, Bookie { mode: Mode::Good, held: BTreeSet::new() });
        Some(Self {
            core: WriterCore::new(stored.clone(), Arc::new(config), now),
            bookies: (1..=bookies).map(bookie).collect(),
            random,
            now,
            stored,
            in_flight: Vec::new(),
            look: None,
            commit: None,
            landed: false,
            digests: BTreeMap::new(),
            confirmed: 0,
            failed: None,
            poisoned: false,
            listed: false,
            sealed: None,
            reported: BTreeSet::new(),
            unreleased: BTreeMap::new(),
            released_whole: 0,
            provisional: false,
            listings_owed: 0,
        })
    }

    fn step(&mut self) {
        match self.random.below(13) {
            0 | 1 => {
                if self.core.held_bytes() < 2_000 {
                    let body =
                        Payload::from(Bytes::from(vec![7u8; self.random.below(100) as usize]));
                    let bytes = body.len() + crate::entry::ENTRY_HEADER_BYTES;
                    if let Some(id) = self.core.push(body, self.now) {
                        self.unreleased.insert(id, bytes);
                    }
                }
            }
            2..=7 => self.deliver(),
            8 => {
                let which = 1 + self.random.below(self.bookies.len() as u64) as u32;
                let modes =
                    [Mode::Good, Mode::Good, Mode::Good, Mode::ReadOnly, Mode::Mute, Mode::Dead];
                let mode = modes[self.random.below(modes.len() as u64) as usize];
                self.bookies.get_mut(&which).expect("there").mode = mode;
            }
            9 => {
                self.now += Duration::from_millis(
                    [1, 30, 500, 3_000, 20_000][self.random.below(5) as usize],
                );
                self.tick();
            }
            10 => self.answer_look(),
            11 => self.move_commit(),
            _ => {
                if self.random.chance(0.1) {
                    self.stand(self.provisional);
                }
            }
        }
        self.take_actions();
    }

    fn tick(&mut self) {
        if self.core.next_timer().is_some_and(|at| at <= self.now) {
            self.core.on_timer(self.now);
            let next = self.core.next_timer();
            assert!(next.is_none_or(|at| at > self.now), "its owner would turn without end");
        }
    }

    fn stand(&mut self, confirmed: bool) {
        let owed = self.core.listing_owed();
        assert!(self.provisional || !owed, "a listing waits for nothing else");
        self.listings_owed += u64::from(owed && confirmed);
        self.provisional = !confirmed;
        self.core.on_lease_status(confirmed, self.now);
        let lists = |action: &Action| matches!(action, Action::List);
        if owed && confirmed && !self.poisoned {
            assert!(self.core.actions.iter().any(lists), "the listing follows (EC7)");
        }
    }

    fn deliver(&mut self) {
        if self.in_flight.is_empty() {
            return;
        }
        let at = self.random.below(self.in_flight.len() as u64) as usize;
        let (entry, slot, to) = self.in_flight.swap_remove(at);
        let bookie = self.bookies.get_mut(&to.0).expect("sent to one that exists");
        if matches!(bookie.mode, Mode::Good | Mode::Mute) {
            bookie.held.insert(entry);
        }
        let answer = match bookie.mode {
            Mode::Good => {
                self.reported.insert((entry, slot.0, to));
                AddAnswer::Ok
            }
            Mode::ReadOnly => AddAnswer::ReadOnly,
            Mode::Mute | Mode::Dead => AddAnswer::Unknown(Unknown::Timeout),
        };
        self.core.on_answered(entry, slot, to, answer, self.now);
    }

    fn answer_look(&mut self) {
        let Some(hint) = self.look.take() else { return };
        let writable = |(i, bookie): (&u32, &Bookie)| Available {
            incarnation: Incarnation(*i),
            writable: bookie.mode == Mode::Good,
            takes_urgent: false,
            health: crate::ensemble::BookieHealth::Healthy,
            draining: false,
            limbo: None,
            disk_free: 1,
            zone: String::new(),
            node: String::new(),
        };
        let all: Vec<Available> = self.bookies.iter().map(writable).collect();
        let answer = if self.random.chance(0.1) { Err(()) } else { Ok(&all[..]) };
        self.core.on_candidates(answer, hint, &self.random, self.now);
    }

    /// A change lands in the store at one step, its caller hears of it at another.
    fn move_commit(&mut self) {
        let Some(plan) = &self.commit else { return };
        if !self.landed {
            let ended = self.stored.value.last_fragment().clone();
            let mut next = self.stored.value.clone();
            if ended.first_entry == plan.fragment.first_entry {
                next.fragments.pop();
            } else if !plan.list {
                self.assert_complete(
                    ended.first_entry,
                    plan.fragment.first_entry,
                    "EC3: not listed",
                );
            }
            next.fragments.push(plan.fragment.clone());
            assert_eq!(next.validate(), Ok(()), "I9");
            self.listed |= plan.list;
            let revision = Revision(self.stored.mod_revision.0 + 1);
            self.stored = self.stored.changed(next, revision);
            self.landed = true;
        } else {
            self.commit = None;
            self.landed = false;
            self.core.on_change(ChangeOutcome::Landed(self.stored.clone()), self.now);
        }
    }

    fn holders(&self, entry: EntryId) -> (usize, usize) {
        let fragment = self.stored.value.fragment_of(entry);
        let slots = self.stored.value.write_set(entry);
        let holds =
            |holder: Holder| holder.is_some_and(|i| self.bookies[&i.0].held.contains(&entry));
        (slots.iter().filter(|slot| holds(fragment.holder(**slot))).count(), slots.len())
    }

    fn assert_complete(&self, first: EntryId, end: EntryId, rule: &str) {
        for entry in (first.0..end.0).map(EntryId) {
            let (held, all) = self.holders(entry);
            assert_eq!(held, all, "{rule}: entry {entry}");
        }
    }

    /// Memory is given back once, and only when every slot that is not vacant answered, or was given up and listed (W5).
    fn assert_released(&mut self, entry: EntryId) {
        assert!(self.unreleased.remove(&entry).is_some(), "released once");
        if self.failed.is_some() {
            return; // its caller was notified of the failure
        }
        assert!(entry.0 < self.confirmed, "an entry that is not acknowledged is kept");
        if self.listed || self.core.listing_owed() {
            return;
        }
        let fragment = self.core.metadata().value.fragment_of(entry).clone();
        for slot in self.core.metadata().value.write_set(entry) {
            let Some(holder) = fragment.holder(slot) else { continue };
            assert!(self.reported.contains(&(entry, slot.0, holder)), "W5: entry {entry} {slot:?}");
        }
        self.released_whole += 1;
    }

    fn take_actions(&mut self) {
        self.take_each_action();
        if self.sealed.is_none() {
            let held: usize = self.unreleased.values().sum();
            assert_eq!(self.core.held_bytes(), held, "W5");
        }
    }

    fn take_each_action(&mut self) {
        for action in self.core.take_actions() {
            match action {
                Action::Send { entry, slot, to } => {
                    let first = *self.digests.entry(entry.id).or_insert(entry.digest);
                    assert_eq!(first, entry.digest, "bytes are frozen at the first send (T44)");
                    assert!(
                        entry.lac.is_none_or(|lac| lac.0 < self.confirmed),
                        "its lac was acknowledged"
                    );
                    let holder = self.core.metadata().value.last_fragment().holder(slot);
                    assert_eq!(holder, Some(to));
                    self.in_flight.push((entry.id, slot, to));
                }
                Action::Confirm { entry } => {
                    assert_eq!(entry, EntryId(self.confirmed), "in order, no hole (W2)");
                    assert!(self.commit.is_none(), "nothing is acknowledged during a change (EC2)");
                    assert!(!self.poisoned && self.sealed.is_none(), "W6");
                    let (held, _) = self.holders(entry);
                    assert!(
                        held >= self.stored.value.quorum.ack(),
                        "I4 by the store's metadata: entry {entry}"
                    );
                    self.confirmed += 1;
                }
                Action::FailPending(error) => self.failed = Some(error),
                Action::Look { hint } => {
                    assert!(!self.provisional, "O3: nothing is looked for");
                    self.look = Some(hint);
                }
                Action::Commit(plan) => {
                    assert!(!self.provisional, "O3: no change is started");
                    assert!(self.commit.is_none(), "one at a time (EC2)");
                    assert_eq!(plan.fragment.first_entry, EntryId(self.confirmed), "LAC+1 (EC3)");
                    self.commit = Some(plan);
                }
                Action::List => {
                    assert!(!self.provisional, "O3: the listing follows later");
                    drop(listing_op(&self.stored.value, "test"));
                    self.listed = true;
                }
                Action::Avoid(_) => {}
                Action::WriteLac { lac, .. } => assert!(lac.0 < self.confirmed),
                Action::Poisoned(_) => self.poisoned = true,
                Action::Release { entry } => self.assert_released(entry),
                Action::Sealed { last, short, .. } => {
                    assert!(self.commit.is_none(), "never while a change is undecided (MD3)");
                    self.sealed = Some((last, short));
                }
            }
        }
    }

    fn heal(&mut self) {
        self.stand(true);
        for bookie in self.bookies.values_mut() {
            bookie.mode = Mode::Good;
        }
    }

    /// Every answer that is due comes, and a moment passes.
    fn turn(&mut self) {
        for turn in [Self::deliver, Self::answer_look, Self::move_commit] {
            turn(self);
            self.take_actions();
        }
        self.now += Duration::from_millis(100);
        self.tick();
        self.take_actions();
    }

    /// All faults heal and no new request arrives, so the writer completes every entry that it accepted.
    fn settle(&mut self) {
        self.heal();
        for _ in 0..10_000 {
            if self.poisoned
                || (self.core.is_idle() && self.confirmed == self.core.entries_pushed())
            {
                break;
            }
            self.turn();
        }
        if !self.poisoned {
            assert_eq!(self.confirmed, self.core.entries_pushed(), "acknowledged after healing");
            assert_eq!(self.core.held_bytes(), 0, "and its memory is free (W5)");
        }
    }

    /// Everything heals; the writer seals.
    fn finish(&mut self) {
        self.heal();
        self.core.seal(self.now);
        self.take_actions();
        for _ in 0..10_000 {
            if self.sealed.is_some() {
                break;
            }
            self.turn();
        }
        let (last, short) = self.sealed.expect("a close ends in bounded time");
        assert_eq!(last.map_or(0, |last| last.0 + 1), self.confirmed, "last = LAC");
        for entry in (0..self.confirmed).map(EntryId) {
            let (held, _) = self.holders(entry);
            assert!(held >= self.stored.value.quorum.ack(), "I4: entry {entry}");
        }
        let closed = self.stored.value.closed(last, 0);
        if !short && !closed.has_vacancy() && !self.listed {
            self.assert_complete(
                EntryId(0),
                EntryId(self.confirmed),
                "I5: short, and nowhere listed",
            );
        }
        // Adds that are still in flight no longer change anything.
        while !self.in_flight.is_empty() {
            self.deliver();
            self.take_actions();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(600))]
    #[test]
    fn an_acknowledged_entry_is_on_qa_bookies_that_the_store_names(
        seed: u64,
        shape in prop::sample::select(vec![(3, 3, 2), (3, 3, 3), (3, 2, 2), (4, 3, 2), (5, 3, 2), (1, 1, 1), (2, 2, 1)]),
        more in 0u32..3,
        steps in 1usize..600,
    ) {
        let quorum = Quorum::new(shape.0, shape.1, shape.2).expect("valid");
        if let Some(mut sim) = Sim::new(seed, quorum, shape.0 as u32 + more) {
            for _ in 0..steps {
                sim.step();
            }
            sim.finish();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]
    #[test]
    fn once_all_bookies_answer_every_entry_is_acknowledged_and_released(
        seed: u64,
        shape in prop::sample::select(vec![(3, 3, 2), (3, 3, 3), (4, 3, 2), (5, 5, 4), (2, 2, 1)]),
        more in 0u32..3,
        steps in 1usize..400,
    ) {
        let quorum = Quorum::new(shape.0, shape.1, shape.2).expect("valid");
        if let Some(mut sim) = Sim::new(seed, quorum, shape.0 as u32 + more) {
            for _ in 0..steps {
                sim.step();
            }
            sim.settle();
        }
    }
}

/// Guards against a simulation that proves nothing because nothing happens.
#[test]
fn the_simulation_reaches_changes_confirmations_and_failures() {
    let (mut changes, mut confirmed, mut failures, mut listings) = (0, 0, 0, 0);
    let (mut released, mut owed) = (0, 0);
    for seed in 0..200 {
        let mut sim = Sim::new(seed, Quorum::default(), 5).expect("enough");
        for _ in 0..500 {
            sim.step();
        }
        changes += sim.stored.value.fragments.len() - 1;
        confirmed += sim.confirmed;
        released += sim.released_whole;
        failures += usize::from(sim.failed == Some(AppendError::NotAcknowledged));
        listings += usize::from(sim.listed);
        owed += sim.listings_owed;
    }
    assert!(owed > 10, "{owed}");
    assert!(released > 500, "{released}");
    assert!(changes > 50, "{changes}");
    assert!(confirmed > 2_000, "{confirmed}");
    assert!(failures > 5, "{failures}");
    assert!(listings > 20, "{listings}");
}
