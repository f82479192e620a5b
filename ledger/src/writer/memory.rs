//! The memory that all writers of a client share (W5). Decides which writer may take more, which must wait, and which must give up
//! copies. Pure.
//!
//! ```text
//! |------------------------------- limit -------------------------------|
//! | held by writers        | reserved for waiting writers        | free |
//!              ^ half: a writer at or above its fair share gives up the copies that slow bookies owe (EC1)
//! ```
//! A writer that already holds memory must leave as much free as it then holds, and at least an eighth of the limit. So however
//! much memory stuck writers hold, the others get their entries through. The more writers there are, the less each may hold.
//! No lock is taken unless a writer waits.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

use geminga_runtime::counts::GlobalMutex;
use parking_lot::MutexGuard;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::Notify;

/// This fraction of the limit is kept free by writers that already hold memory, for the first entries of other writers.
const FIRST_ENTRIES: usize = 8;

/// The memory that all writers of a client hold together. Each writer has a [`Share`].
#[derive(Debug)]
pub(crate) struct ClientMemory {
    limit: usize,
    gauge: Gauge,
    /// Bytes held or set aside.
    taken: AtomicUsize,
    /// Writers that hold something.
    holders: AtomicUsize,
    /// The length of the line. A writer sets it before it reads `taken`, and reads it after it lowers `taken`, so no grant is missed.
    in_line: AtomicUsize,
    state: GlobalMutex<State>,
}

#[derive(Debug, Default)]
struct State {
    set_aside: usize,
    /// Waiting writers, in arrival order.
    line: BTreeMap<u64, Waiting>,
    next_place: u64,
}

/// A writer that waits for memory.
#[derive(Debug)]
struct Waiting {
    /// The bytes that it already holds.
    own: usize,
    bytes: usize,
    /// The bytes were granted, and are reserved for this writer.
    set_aside: bool,
    capacity: Arc<Notify>,
}

impl ClientMemory {
    pub(crate) fn new(limit: usize, gauge: Gauge) -> Self {
        let [taken, holders, in_line] = [0; 3].map(AtomicUsize::new);
        Self { limit, gauge, taken, holders, in_line, state: GlobalMutex::new(State::default()) }
    }

    /// None while nobody is in the line.
    fn line(&self) -> Option<MutexGuard<'_, State>> {
        (self.in_line.load(SeqCst) > 0).then(|| self.state.lock())
    }

    /// Takes `bytes` in place of those that were `set_aside` for a writer that holds `own`, if they fit.
    fn claim(&self, own: usize, bytes: usize, set_aside: usize) -> bool {
        let claim = |taken: usize| {
            let others = taken - set_aside;
            (bytes <= set_aside || self.fits(others, own, bytes)).then_some(others + bytes)
        };
        self.taken.try_update(SeqCst, SeqCst, claim).is_ok()
    }

    /// Whether a writer that holds `own` may take `bytes` while `taken` are in use in total. If nothing is in use, any size fits:
    /// an entry larger than the limit must not wait for ever.
    fn fits(&self, taken: usize, own: usize, bytes: usize) -> bool {
        let Some(free) = self.limit.checked_sub(taken + bytes) else { return taken == 0 };
        own == 0 || free >= (own + bytes).max(self.limit / FIRST_ENTRIES)
    }

    /// Grants freed memory to the waiting writers whose entries fit, in arrival order. A writer that needs more than is free does
    /// not block those behind it.
    fn serve(&self, state: &mut State) {
        let State { set_aside, line, .. } = state;
        self.in_line.store(line.len(), SeqCst);
        for waiting in line.values_mut().filter(|waiting| !waiting.set_aside) {
            if self.claim(waiting.own, waiting.bytes, 0) {
                *set_aside += waiting.bytes;
                waiting.set_aside = true;
                waiting.capacity.notify_waiters();
            }
        }
    }
}

/// The memory that one writer holds. Dropping it releases everything.
#[derive(Debug)]
pub(super) struct Share {
    memory: Arc<ClientMemory>,
    held: usize,
    place: Option<u64>,
    /// Notified when the writer is granted memory.
    capacity: Arc<Notify>,
}

impl Share {
    pub(super) fn new(memory: Arc<ClientMemory>, capacity: Arc<Notify>) -> Self {
        Self { memory, held: 0, place: None, capacity }
    }

    /// Bytes this writer holds.
    pub(super) fn held(&self) -> usize {
        self.held
    }

    /// Takes bytes for an entry, if enough memory is free.
    pub(super) fn take(&mut self, bytes: usize) -> bool {
        let mut state = self.memory.line();
        if let Some(state) = &mut state {
            self.memory.serve(state); // memory that another thread has just freed goes to them first
        }
        let set_aside = state.as_ref().map_or(0, |state| self.set_aside(state));
        if !self.memory.claim(self.held, bytes, set_aside) {
            return false;
        }
        if self.held == 0 && bytes > 0 {
            self.memory.holders.fetch_add(1, SeqCst);
        }
        self.held += bytes;
        self.memory.gauge.inc_by(bytes as i64);
        if let (Some(state), Some(place)) = (&mut state, self.place.take()) {
            state.set_aside -= set_aside;
            state.line.remove(&place);
            self.capacity.notify_waiters(); // another caller of this writer may still wait: it takes a new place
            self.memory.serve(state);
        }
        true
    }

    /// Whether `bytes` are available, in which case they stay reserved until this writer takes them. Otherwise the writer joins the
    /// queue.
    pub(super) fn reserve(&mut self, bytes: usize) -> bool {
        let mut state = self.memory.state.lock();
        let set_aside = self.set_aside(&state);
        if set_aside >= bytes {
            return true;
        }
        state.set_aside -= set_aside;
        self.memory.taken.fetch_sub(set_aside, SeqCst);
        let fits = self.memory.claim(self.held, bytes, 0);
        state.set_aside += if fits { bytes } else { 0 };
        let place = *self.place.get_or_insert(state.next_place);
        state.next_place = state.next_place.max(place + 1);
        let capacity = Arc::clone(&self.capacity);
        state.line.insert(place, Waiting { own: self.held, bytes, set_aside: fits, capacity });
        self.note_held(&mut state);
        fits
    }

    /// Gives back what this writer took.
    pub(super) fn give_back(&mut self, bytes: usize) {
        self.held -= bytes;
        self.memory.taken.fetch_sub(bytes, SeqCst);
        if self.held == 0 && bytes > 0 {
            self.memory.holders.fetch_sub(1, SeqCst);
        }
        self.memory.gauge.dec_by(bytes as i64);
        if let Some(mut state) = self.memory.line() {
            self.note_held(&mut state);
        }
    }

    /// This writer takes no more.
    pub(super) fn leave(&mut self) {
        let Some(mut state) = self.memory.line() else { return };
        let set_aside = self.set_aside(&state);
        state.set_aside -= set_aside;
        self.memory.taken.fetch_sub(set_aside, SeqCst);
        self.place.take().map(|place| state.line.remove(&place));
        self.memory.serve(&mut state);
    }

    /// Whether this writer must give up copies. From half of the limit on, this applies to writers that hold at least their fair
    /// share, so that few ledgers lose a copy. Near the limit it applies to every writer, and it always applies to a writer that
    /// waits for memory.
    pub(super) fn is_pressed(&self) -> bool {
        let (state, limit) = (self.memory.line(), self.memory.limit);
        let taken = self.memory.taken.load(SeqCst);
        let held = taken - state.as_ref().map_or(0, |state| state.set_aside);
        let leads = taken >= limit / 2 && self.held * self.memory.holders.load(SeqCst) >= held;
        let waits = self.place.is_some() && state.is_some_and(|state| self.set_aside(&state) == 0);
        self.held > 0 && (leads || waits || taken >= limit - limit / FIRST_ENTRIES)
    }

    fn set_aside(&self, state: &State) -> usize {
        let waiting = self.place.and_then(|place| state.line.get(&place));
        waiting.filter(|waiting| waiting.set_aside).map_or(0, |waiting| waiting.bytes)
    }

    /// Records this writer's held bytes in the queue, and grants memory to other writers.
    fn note_held(&self, state: &mut State) {
        if let Some(waiting) = self.place.and_then(|place| state.line.get_mut(&place)) {
            waiting.own = self.held;
        }
        self.memory.serve(state);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.leave();
        self.give_back(self.held);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LIMIT: usize = 8_000;

    fn shares(count: usize) -> (Arc<ClientMemory>, Vec<Share>) {
        let memory = Arc::new(ClientMemory::new(LIMIT, Gauge::default()));
        let share = |_| Share::new(Arc::clone(&memory), Arc::default());
        let shares = (0..count).map(share).collect();
        (memory, shares)
    }

    proptest! {
        /// For any order of operations, the writers together stay below the limit, and once all have released their memory, every
        /// waiter has been served.
        #[test]
        fn the_limit_holds_and_nobody_waits_for_ever(
            steps in prop::collection::vec((0usize..6, 0usize..5, 1usize..1_500), 1..200)
        ) {
            let (memory, mut shares) = shares(6);
            let mut wanted = [None; 6];
            for (at, step, bytes) in steps {
                let share = &mut shares[at];
                match step {
                    0 | 1 => {
                        if share.take(wanted[at].unwrap_or(bytes)) {
                            wanted[at] = None;
                        }
                    }
                    2 => {
                        share.reserve(bytes);
                        wanted[at] = Some(bytes);
                    }
                    3 => share.give_back(bytes.min(share.held())),
                    _ => {
                        share.leave();
                        wanted[at] = None;
                    }
                }
                let state = memory.state.lock();
                prop_assert!(memory.taken.load(SeqCst) <= LIMIT);
                prop_assert_eq!(memory.taken.load(SeqCst) - state.set_aside, shares.iter().map(Share::held).sum::<usize>());
                prop_assert_eq!(memory.holders.load(SeqCst), shares.iter().filter(|s| s.held() > 0).count());
                let set_aside = state.line.values().filter(|w| w.set_aside).map(|w| w.bytes);
                prop_assert_eq!(state.set_aside, set_aside.sum::<usize>());
            }
            for share in &mut shares {
                share.give_back(share.held());
            }
            for _ in 0..shares.len() {
                for (share, wanted) in shares.iter_mut().zip(&mut wanted) {
                    if let Some(bytes) = *wanted && share.take(bytes) {
                        share.give_back(bytes);
                        *wanted = None;
                    }
                }
            }
            prop_assert_eq!(wanted, [None; 6]);
            drop(shares);
            let state = memory.state.lock();
            prop_assert_eq!((memory.taken.load(SeqCst), state.set_aside, memory.holders.load(SeqCst), state.line.len()), (0, 0, 0, 0));
            prop_assert_eq!(memory.gauge.get(), 0);
        }

        /// Writers that take all they get and never give anything back do not keep another from getting its entries through.
        #[test]
        fn a_writer_that_holds_nothing_gets_memory_beside_stuck_writers(stuck in 1usize..12, bytes in 1usize..300) {
            let (_, mut shares) = shares(stuck + 1);
            let mut good = shares.pop().expect("one more");
            let mut taken = true;
            while taken {
                taken = shares.iter_mut().map(|share| share.take(bytes)).filter(|taken| *taken).count() > 0;
            }
            for _ in 0..10 {
                prop_assert!(good.take(LIMIT / FIRST_ENTRIES), "of {} stuck ones", stuck);
                good.give_back(LIMIT / FIRST_ENTRIES);
            }
        }

        /// From half of the limit on some writer has to give up copies; near the limit every one that holds something.
        #[test]
        fn while_memory_is_short_somebody_is_pressed(held in prop::collection::vec(0usize..2_000, 1..12)) {
            let (memory, mut shares) = shares(held.len());
            for (share, bytes) in shares.iter_mut().zip(held) {
                share.take(bytes);
            }
            let taken = memory.taken.load(SeqCst);
            let pressed = shares.iter().filter(|share| share.is_pressed()).count();
            prop_assert_eq!(pressed > 0, taken >= LIMIT / 2);
            if taken >= LIMIT - LIMIT / FIRST_ENTRIES {
                prop_assert_eq!(pressed, shares.iter().filter(|share| share.held() > 0).count());
            }
        }
    }

    #[test]
    fn no_lock_is_taken_while_no_writer_waits() {
        let (memory, mut shares) = shares(1);
        assert!(shares[0].reserve(10) && shares[0].take(10));
        let _held_throughout = memory.state.lock();
        assert!(shares[0].take(10) && !shares[0].is_pressed());
        shares[0].give_back(20);
    }

    #[test]
    fn an_entry_larger_than_the_limit_passes_alone() {
        let (_, mut shares) = shares(2);
        assert!(shares[0].take(1));
        assert!(!shares[1].reserve(LIMIT + 1));
        shares[0].give_back(1);
        assert!(!shares[0].take(1), "the other's turn came");
        assert!(shares[1].take(LIMIT + 1));
    }
}
