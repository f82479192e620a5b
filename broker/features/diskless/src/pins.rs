//! The stored state of staging objects, and the decisions about pins and the lower bound (DL2 to DL4). Pure.
//!
//! ```text
//! generations   ... 4   5 | 6   7   8   9
//!               deleted   | ^ lower bound: the oldest pin
//!                                   ^ a new pin
//!                                       ^ new objects
//! ```

use geminga_managed_ledger::list::{List, Listed, ListedState};
use geminga_metadata::{Compare, KeyValue, Op, Revision, StoreError, Txn, keys, newest_backup};
use geminga_proto::ids::LedgerId;

/// The value of `staging/state`: the fields in their order, big-endian.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StagingState {
    pub(crate) generation: u64,
    /// Objects of lower generations may be deleted. No pin is below it, and it never decreases.
    pub(crate) lower_bound: u64,
    /// The base of the last restore whose ledgers all have their pins (DL4).
    pub(crate) pinned_base: u64,
}

impl StagingState {
    pub(crate) fn decode(found: &KeyValue) -> Result<Self, StoreError> {
        let ([generation, lower_bound, pinned_base], []) = found.value.as_chunks::<8>() else {
            return Err(damaged(found));
        };
        let [generation, lower_bound, pinned_base] =
            [*generation, *lower_bound, *pinned_base].map(u64::from_be_bytes);
        match lower_bound < generation {
            true => Ok(Self { generation, lower_bound, pinned_base }),
            false => Err(damaged(found)),
        }
    }

    fn encode(self) -> Vec<u8> {
        [self.generation, self.lower_bound, self.pinned_base].map(u64::to_be_bytes).concat()
    }

    /// The state for a cluster whose ids begin at `base`. Its generation and its new pins exceed all from before the restore (DL4).
    pub(crate) fn since_restore(self, base: u64) -> Self {
        Self { generation: self.generation.max(base + 1), ..self }
    }

    /// The value of a new pin. It includes the previous generation, whose references may still be in flight.
    pub(crate) fn oldest_accepted(self) -> u64 {
        self.generation - 1
    }

    /// The state after a round that read this state first, and then all pins. A pin that the round missed was written later, on this
    /// state or a newer one, so it is not below [`Self::oldest_accepted`] (DL3).
    pub(crate) fn next(self, oldest_pin: Option<u64>, newest_object: Option<u64>) -> Self {
        let limit = oldest_pin.unwrap_or(u64::MAX).min(self.oldest_accepted());
        let lower_bound = self.lower_bound.max(limit);
        let is_in_use = oldest_pin.is_some() || newest_object >= Some(lower_bound);
        Self { generation: self.generation + u64::from(is_in_use), lower_bound, ..self }
    }
}

/// The state as it was read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredState {
    pub(crate) state: StagingState,
    /// None if the key does not exist.
    revision: Option<Revision>,
}

impl StoredState {
    pub(crate) fn read(found: Option<&KeyValue>, base: u64) -> Result<Self, StoreError> {
        let state = found.map(StagingState::decode).transpose()?.unwrap_or_default();
        let revision = found.map(|found| found.mod_revision);
        Ok(Self { state: state.since_restore(base), revision })
    }

    /// A transaction that commits only while the state is as it was read.
    pub(crate) fn unchanged(&self) -> Txn {
        Txn::new().when(match self.revision {
            Some(revision) => Compare::ModRevision(keys::staging_state(), revision),
            None => Compare::Absent(keys::staging_state()),
        })
    }

    pub(crate) fn replace(&self, next: StagingState) -> Txn {
        self.unchanged().then(Op::put(keys::staging_state(), next.encode()))
    }

    /// The transaction that gives an existing ledger its only pin (DL2).
    pub(crate) fn pin(&self, ledger: LedgerId, generation: u64) -> Txn {
        self.unchanged()
            .when(Compare::Absent(keys::staging_pin(ledger)))
            .when(Compare::Present(keys::ledger(ledger)))
            .then(put_pin(ledger, generation))
    }
}

pub(crate) fn put_pin(ledger: LedgerId, generation: u64) -> Op {
    Op::put(keys::staging_pin(ledger), generation.to_be_bytes().to_vec())
}

pub(crate) fn decode_pin(found: &KeyValue) -> Result<u64, StoreError> {
    <[u8; 8]>::try_from(&found.value[..]).map(u64::from_be_bytes).map_err(|_| damaged(found))
}

fn damaged(found: &KeyValue) -> StoreError {
    StoreError::Refused(format!("the value of {} is damaged", found.key))
}

/// The revision up to which deletions survive a restore from the newest backup, given the key `backup`.
pub(crate) fn backed_up_to(found: Option<&KeyValue>) -> Revision {
    let Some(found) = found else { return Revision(i64::MAX) }; // no broker writes backups
    // A restore leaves a record without a name, whose revision is that of the lost store.
    let written = newest_backup(found).filter(|backup| !backup.name.is_empty());
    Revision(written.map_or(0, |backup| backup.revision))
}

/// Whether its segment's list shows that this existing ledger was closed without a reference. One without a row is in an index ledger.
pub(crate) fn has_no_references(ledger: LedgerId, list: &List) -> bool {
    let has_none = |row: &Listed| row.state == ListedState::Closed && row.counts.staged.bytes == 0;
    let mut indexes = list.data.iter().filter(|row| row.chapter.is_some()).peekable();
    match list.data.iter().find(|row| row.id == ledger) {
        Some(row) => has_none(row),
        None => indexes.peek().is_some() && indexes.all(has_none),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// One request to the store, by one of a few owners and collectors.
    #[derive(Clone, Copy, Debug)]
    enum Step {
        OwnerReads(u8),
        OwnerPins(u8),
        LedgerEnds(u8),
        CollectorReadsState(u8),
        CollectorReadsPins(u8),
        CollectorWrites(u8, Option<u64>),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            (0..3u8).prop_map(Step::OwnerReads),
            (0..3u8).prop_map(Step::OwnerPins),
            (0..3u8).prop_map(Step::LedgerEnds),
            (0..2u8).prop_map(Step::CollectorReadsState),
            (0..2u8).prop_map(Step::CollectorReadsPins),
            (0..2u8, prop::option::of(0..40u64))
                .prop_map(|(collector, object)| Step::CollectorWrites(collector, object)),
        ]
    }

    proptest! {
        #[test]
        fn no_order_of_requests_takes_the_lower_bound_past_a_pin(
            steps in prop::collection::vec(step(), 0..300),
        ) {
            // No state returns, so comparing states is comparing revisions.
            let mut state = StagingState::default().since_restore(0);
            let (mut pins, mut owners) = (BTreeMap::<u8, u64>::new(), BTreeMap::new());
            let (mut began, mut scanned) = (BTreeMap::new(), BTreeMap::new());
            for step in steps {
                let before = state;
                match step {
                    Step::OwnerReads(owner) => drop(owners.insert(owner, state)),
                    Step::OwnerPins(owner) if owners.get(&owner) == Some(&state) => {
                        pins.entry(owner).or_insert(state.oldest_accepted());
                    }
                    Step::OwnerPins(_) => {}
                    Step::LedgerEnds(owner) => drop(pins.remove(&owner)),
                    Step::CollectorReadsState(collector) => drop(began.insert(collector, state)),
                    Step::CollectorReadsPins(collector) => {
                        let oldest = pins.values().min().copied();
                        scanned.extend(began.remove(&collector).map(|read| (collector, (read, oldest))));
                    }
                    Step::CollectorWrites(collector, object) => {
                        if let Some((read, oldest)) = scanned.remove(&collector) && read == state {
                            state = read.next(oldest, object);
                        }
                    }
                }
                prop_assert!(pins.values().all(|pin| *pin >= state.lower_bound));
                prop_assert!(before.lower_bound <= state.lower_bound);
                prop_assert!(state.lower_bound < state.generation);
            }
        }

        #[test]
        fn an_object_without_pins_is_passed_in_three_rounds_and_then_the_state_rests(
            lower_bound in 0..1_000u64, lead in 1..9u64, age in 0..20u64,
        ) {
            let mut state = StagingState { generation: lower_bound + lead, lower_bound, pinned_base: 0 };
            let object = state.generation.saturating_sub(age);
            for _ in 0..3 {
                state = state.next(None, Some(object));
            }
            prop_assert!(object < state.lower_bound);
            state = state.next(None, None);
            prop_assert_eq!(state.next(None, None), state);
        }

        #[test]
        fn no_state_from_before_a_restore_reaches_a_later_pin(restore in 1..=255u8, [lost, saved]: [u32; 2]) {
            let [before, base] = [restore - 1, restore].map(geminga_proto::ids::generation_base_64);
            let at = |rounds: u32| StagingState { generation: before + u64::from(rounds) + 1, ..StagingState::default() };
            let stale = at(lost).next(None, None);
            prop_assert!(stale.lower_bound < at(saved).since_restore(base).oldest_accepted());
        }
    }
}
