//! Plans a ledger's repair (A2-A4): finds the slots that need another holder, and the holders that lack entries. Pure.

use std::collections::{BTreeMap, BTreeSet};

use geminga_ledger::{
    Quorum,
    bookie_rpc::EntrySet,
    metadata::{Holder, LedgerMetadata, LedgerState, Nonce},
};
use geminga_proto::ids::{EntryId, Incarnation, Slot};

/// A final fragment: only the replicator changes it (A3).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) first: EntryId,
    /// The entry after its last one.
    pub(crate) end: EntryId,
    pub(crate) nonce: Nonce,
    pub(crate) slots: Vec<Holder>,
}

/// The final fragments: all of a Closed ledger, all but the last of one that is not (A3).
pub(crate) fn parts(metadata: &LedgerMetadata) -> Vec<Part> {
    let count = metadata.fragments.len();
    let finals = match metadata.state {
        LedgerState::Closed { .. } => count,
        LedgerState::Open | LedgerState::InRecovery(_) => count.saturating_sub(1),
        LedgerState::Deleted { .. } => 0,
    };
    let end = metadata.last().map_or(EntryId(0), EntryId::next);
    let part = |at: usize| {
        let fragment = &metadata.fragments[at];
        let end = metadata.fragments.get(at + 1).map_or(end, |next| next.first_entry);
        Part {
            first: fragment.first_entry,
            end: end.max(fragment.first_entry),
            nonce: fragment.nonce,
            slots: fragment.slots.clone(),
        }
    };
    (0..finals).map(part).collect()
}

impl Part {
    /// The entries that belong to a slot, ascending.
    pub(crate) fn assigned(&self, quorum: Quorum, slot: Slot) -> impl Iterator<Item = EntryId> {
        (self.first.0..self.end.0).map(EntryId).filter(move |e| quorum.position(*e, slot).is_some())
    }
}

/// Whether the ledger has this entry, or may still get it, and the incarnation is in its write set.
pub(crate) fn assigns(metadata: &LedgerMetadata, entry: EntryId, to: Incarnation) -> bool {
    let exists = match metadata.state {
        LedgerState::Closed { last, .. } => Some(entry) <= last,
        LedgerState::Open | LedgerState::InRecovery(_) => true,
        LedgerState::Deleted { .. } => false,
    };
    let holds = |slot: Slot| metadata.fragment_of(entry).holder(slot) == Some(to);
    exists && metadata.quorum.write_set(entry).any(holds)
}

/// The LIST answers, by part and slot. None if the holder gave no usable answer.
pub(crate) type Lists = BTreeMap<(usize, usize), Option<EntrySet>>;

/// Holders in an entry's write set whose LIST showed it. A draining holder counts, for its own slot too: it may have the only
/// copy (DC1).
pub(crate) fn sources(
    quorum: Quorum,
    part: (usize, &Part),
    lists: &Lists,
    entry: EntryId,
) -> Vec<Incarnation> {
    let (at, part) = part;
    let shows = |slot: &Slot| {
        lists.get(&(at, slot.0)).and_then(Option::as_ref).is_some_and(|l| l.contains(entry))
    };
    let holder = |slot: Slot| part.slots.get(slot.0).copied().flatten();
    quorum.write_set(entry).filter(shows).filter_map(holder).collect()
}

/// The entries of a slot that no holder's LIST showed, ascending.
pub(crate) fn without_source(
    quorum: Quorum,
    part: (usize, &Part),
    lists: &Lists,
    slot: Slot,
) -> impl Iterator<Item = EntryId> {
    part.1
        .assigned(quorum, slot)
        .filter(move |entry| sources(quorum, part, lists, *entry).is_empty())
}

/// One slot to be repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Task {
    /// Index of the part.
    pub(crate) part: usize,
    pub(crate) slot: Slot,
    pub(crate) holder: Holder,
    /// True: the slot gets another holder. False: its holder gets the entries that it lacks.
    pub(crate) replace: bool,
}

/// The repair work for a ledger's final fragments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) tasks: Vec<Task>,
    /// Slots whose holder is not condemned and gave no usable answer to LIST.
    pub(crate) unknown: usize,
}

impl Plan {
    /// Every slot of every final fragment is held, and was shown complete (A2).
    pub(crate) fn is_complete(&self) -> bool {
        self.tasks.is_empty() && self.unknown == 0
    }
}

/// Compares the final fragments with the entries that their holders reported.
pub(crate) fn plan(
    quorum: Quorum,
    parts: &[Part],
    lists: &Lists,
    condemned: &BTreeSet<Incarnation>,
) -> Plan {
    let mut plan = Plan::default();
    for (at, part) in parts.iter().enumerate() {
        for (slot, holder) in part.slots.iter().enumerate() {
            let task = |replace| Task { part: at, slot: Slot(slot), holder: *holder, replace };
            if holder.is_none_or(|holder| condemned.contains(&holder)) {
                plan.tasks.push(task(true));
                continue;
            }
            match lists.get(&(at, slot)).and_then(Option::as_ref) {
                None => plan.unknown += 1,
                Some(shown) => {
                    if part.assigned(quorum, Slot(slot)).any(|entry| !shown.contains(entry)) {
                        plan.tasks.push(task(false));
                    }
                }
            }
        }
    }
    plan
}

/// The ledger with another holder in one slot (A2). None if the slot or its fragment changed since they were read, if the new
/// holder is in the fragment already, or if the step would not be legal (I9, MD4).
pub(crate) fn swapped(
    now: &LedgerMetadata,
    part: &Part,
    task: Task,
    to: Incarnation,
) -> Option<LedgerMetadata> {
    let finals = parts(now);
    let at = finals.iter().position(|f| f.first == part.first && f.nonce == part.nonce)?;
    let fragment = &now.fragments[at];
    if fragment.holder(task.slot) != task.holder || finals[at].end != part.end || fragment.names(to)
    {
        return None;
    }
    let mut next = now.clone();
    *next.fragments[at].slots.get_mut(task.slot.0)? = Some(to);
    (next.validate().is_ok() && now.may_become(&next)).then_some(next)
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
