//! Re-replicates one listed ledger (A2-A4).
//!
//! ```text
//! read ledger + listing -> LIST every holder -> plan -> per slot: copy, all durable -> CAS of the one slot
//!      ^                                                                                    |
//!      +------------------------------------------------------------------------------------+
//! complete -> unlist, if neither ledger nor listing changed since they were read
//! ```

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use geminga_ledger::{
    bookie_rpc::{EntryRange, EntrySet, ListAnswer, SharedBookies},
    ensemble::{Available, LedgerAge, replacements},
    metadata::{LedgerMetadata, LedgerState, Versioned},
};
use geminga_metadata::{
    Committed, Compare, Key, KeyValue, Op, Revision, StoreError, Txn, TxnOutcome, commit, keys,
};
use geminga_proto::ids::{EntryId, Incarnation, LedgerId};
use tokio::time::Instant;

use super::{
    AutoRecoveryParts,
    copy::{Copied, Copy, copy},
    plan::{self, Lists, Part, Task},
};
use crate::throttle::Throttle;

/// Surveys per call: one finds the missing entries, one verifies the copies, and one more allows for a concurrent change.
const ROUNDS: usize = 3;
/// The maximum number of attempts at one slot's CAS while other parts of the ledger change.
const SWAPS_MAX: usize = 10;

/// The outcome of [`repair`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Repaired {
    /// Every copy is there, and the listing is removed.
    Whole,
    /// The ledger is not listed, or deleted.
    Gone,
    /// All final fragments are complete. The last fragment waits for the ledger to be closed (A3).
    Open(LedgerMetadata),
    /// The ledger is closed and nothing can be copied, but these holders gave no usable answer to LIST.
    Unanswered(Vec<Incarnation>),
    /// Copies are still missing, and the ledger stays listed. No peer could return `lost` of its entries (A4).
    Short { lost: u64 },
}

/// A listed ledger as it was read.
struct Listed {
    ledger: Versioned<LedgerMetadata>,
    /// Creation and last change of the listing.
    listing: (Revision, Revision),
}

/// The caller's view of the cluster: incarnations whose slots need other holders, and bookies that may take those slots.
pub(crate) struct Bookies {
    pub(crate) condemned: BTreeSet<Incarnation>,
    pub(crate) candidates: Vec<Available>,
}

impl Bookies {
    /// Whether the holder is read-only for lack of space (D10).
    fn is_full(&self, holder: Option<Incarnation>) -> bool {
        let found = self.candidates.iter().find(|found| Some(found.incarnation) == holder);
        found.is_some_and(|found| !found.writable && !found.is_stalled())
    }
}

/// Repairs a ledger as far as possible. Copies are made only while it is listed (A2).
///
/// # Errors
/// [`StoreError`]; the ledger stays listed.
pub(crate) async fn repair(
    parts: &AutoRecoveryParts,
    throttle: &mut Throttle,
    id: LedgerId,
    bookies: &Bookies,
) -> Result<Repaired, StoreError> {
    let mut short = Repaired::Short { lost: 0 };
    for _ in 0..ROUNDS {
        let Some(mut listed) = read(parts, id).await? else { return Ok(Repaired::Gone) };
        let metadata = listed.ledger.value.clone();
        let finals = plan::parts(&metadata);
        let lists = survey(&parts.bookies, parts.config.rpc_timeout, id, &finals, |_| true).await;
        let plan = plan::plan(metadata.quorum, &finals, &lists, &bookies.condemned);
        if plan.is_complete() {
            if !metadata.is_closed() {
                return Ok(Repaired::Open(metadata));
            }
            // This survey came after the last CAS, so it proves the copies that the metadata names (A2).
            if unlist(parts, &listed).await? {
                parts.metrics.ledgers.inc();
                return Ok(Repaired::Whole);
            }
            continue; // ledger or listing changed: survey again
        }
        if plan.tasks.is_empty() && metadata.is_closed() {
            let silent = lists.iter().filter(|(_, list)| list.is_none());
            let holders = silent.filter_map(|((part, slot), _)| finals[*part].slots[*slot]);
            return Ok(Repaired::Unanswered(holders.collect()));
        }
        let (mut lost, mut progress) = (0, false);
        for task in plan.tasks {
            let part = &finals[task.part];
            match carry_out(parts, throttle, &mut listed, (part, &lists), task, bookies).await? {
                Done::Yes => progress = true,
                Done::Not => {}
                Done::Without(entries) => lost += entries,
            }
        }
        short = Repaired::Short { lost };
        if !progress {
            break;
        }
    }
    Ok(short)
}

/// Whether a copy in a final fragment is incomplete, for the periodic check (A1). A holder that does not answer is not considered
/// incomplete.
pub(crate) async fn lacks_copies(parts: &AutoRecoveryParts, found: &KeyValue) -> bool {
    let Ok(ledger) = LedgerMetadata::from_key_value(found) else { return false };
    let finals = plan::parts(&ledger.value);
    let lists =
        survey(&parts.bookies, parts.config.rpc_timeout, ledger.value.id, &finals, |_| true).await;
    let plan = plan::plan(ledger.value.quorum, &finals, &lists, &BTreeSet::new());
    !plan.tasks.is_empty()
}

/// The ledger and its listing at one revision. None if it is not listed. The listing of a deleted ledger is removed.
async fn read(parts: &AutoRecoveryParts, id: LedgerId) -> Result<Option<Listed>, StoreError> {
    let (key, listing_key) = (keys::ledger(id), keys::under_replicated(id));
    let (_, found) = parts.store.get_many(&[key.clone(), listing_key.clone()]).await?;
    let [ledger, Some(listing)] = &found[..] else { return Ok(None) };
    let unchanged = match ledger {
        None => Compare::Absent(key),
        Some(found) => match LedgerMetadata::from_key_value(found) {
            Ok(ledger) if matches!(ledger.value.state, LedgerState::Deleted { .. }) => {
                Compare::ModRevision(key, found.mod_revision)
            }
            Ok(ledger) => {
                let listing = (listing.create_revision, listing.mod_revision);
                return Ok(Some(Listed { ledger, listing }));
            }
            Err(error) => return Err(StoreError::Refused(error.to_string())),
        },
    };
    let listed = Compare::ModRevision(listing_key.clone(), listing.mod_revision);
    let txn = Txn::new().when(unchanged).when(listed).then(Op::Delete(listing_key));
    parts.store.txn(txn).await?; // a late removal of a listing does no harm (MD3)
    Ok(None)
}

/// Removes the listing, if neither it nor the ledger changed since they were read (A2). False if one did.
async fn unlist(parts: &AutoRecoveryParts, listed: &Listed) -> Result<bool, StoreError> {
    let id = listed.ledger.value.id;
    let listing = keys::under_replicated(id);
    let txn = Txn::new()
        .when(Compare::ModRevision(keys::ledger(id), listed.ledger.mod_revision))
        .when(Compare::ModRevision(listing.clone(), listed.listing.1))
        .then(Op::Delete(listing));
    Ok(matches!(parts.store.txn(txn).await?, TxnOutcome::Done(_))) // a late removal does no harm (MD3)
}

/// Asks the holders of every final fragment for LIST, if `is_asked` selects them.
pub(super) async fn survey(
    bookies: &SharedBookies,
    timeout: Duration,
    ledger: LedgerId,
    finals: &[Part],
    is_asked: impl Fn(Incarnation) -> bool,
) -> Lists {
    let mut lists = Lists::new();
    for (at, part) in finals.iter().enumerate() {
        let holders = part.slots.iter().enumerate().filter_map(|(slot, h)| Some((slot, (*h)?)));
        let asked =
            holders.filter(|(_, holder)| is_asked(*holder)).map(|(slot, holder)| async move {
                if part.first >= part.end {
                    return ((at, slot), Some(EntrySet::default())); // nothing to list
                }
                let range = EntryRange { first: part.first, last: EntryId(part.end.0 - 1) };
                let (bookie, deadline) = (bookies.bookie(holder), Instant::now() + timeout);
                match bookie.list(holder, ledger, range, deadline).await {
                    ListAnswer::Held(held) => ((at, slot), Some(held)),
                    ListAnswer::Unknown(_) => ((at, slot), None),
                }
            });
        lists.extend(join_all(asked).await);
    }
    lists
}

/// The outcome of repairing one slot.
pub(super) enum Done {
    Yes,
    /// Not repaired: no bookie can take the copy, the target refused it, or another replicator was faster.
    Not,
    /// No peer could return this many of the slot's entries (A4).
    Without(u64),
}

async fn carry_out(
    parts: &AutoRecoveryParts,
    throttle: &mut Throttle,
    listed: &mut Listed,
    (part, lists): (&Part, &Lists),
    task: Task,
    bookies: &Bookies,
) -> Result<Done, StoreError> {
    let metadata = listed.ledger.value.clone();
    let source = (task.part, part);
    let lost = || plan::without_source(metadata.quorum, source, lists, task.slot).count() as u64;
    // A full bookie cannot be refilled, so another takes its slot if one can.
    let moves = task.replace || (bookies.is_full(task.holder) && lost() == 0);
    let other = if moves { choose(parts, listed, part, task, bookies) } else { None };
    if task.replace && other.is_some() {
        // An absent holder may come back with an entry that no peer has, so it keeps its slot (A4).
        let lost = lost();
        if lost > 0 {
            return Ok(Done::Without(lost));
        }
    }
    let task = Task { replace: task.replace || other.is_some(), ..task };
    let target = if task.replace { other } else { task.holder };
    let Some(to) = target else {
        tracing::info!(
            ledger_id = metadata.id.0,
            slot = task.slot.0,
            "no bookie is available for the new copy"
        );
        return Ok(Done::Not);
    };
    let none = EntrySet::default();
    let held = match lists.get(&(task.part, task.slot.0)) {
        Some(Some(shown)) if !task.replace => shown,
        _ => &none,
    };
    let work = Copy { metadata: &metadata, part: source, slot: task.slot, lists, held, to };
    match copy(parts, throttle, work).await {
        Copied::All if task.replace => {
            let guard = (keys::under_replicated(metadata.id), listed.listing.0);
            swap(parts, &mut listed.ledger, &guard, part, task, to).await
        }
        Copied::All => Ok(Done::Yes),
        Copied::Without { entries, first } => {
            tracing::debug!(
                ledger_id = metadata.id.0,
                entry_id = first.0,
                "no peer can return an entry"
            );
            Ok(Done::Without(entries))
        }
        Copied::Refused(answer) => {
            tracing::info!(
                ledger_id = metadata.id.0,
                incarnation = to.0,
                ?answer,
                "the target bookie refused a copy"
            );
            Ok(Done::Not)
        }
    }
}

/// Chooses a new holder for the slot, given the current fragment (EC6).
fn choose(
    parts: &AutoRecoveryParts,
    listed: &Listed,
    part: &Part,
    task: Task,
    bookies: &Bookies,
) -> Option<Incarnation> {
    let ledger = &listed.ledger;
    let now = ledger.value.fragments.iter().find(|fragment| fragment.first_entry == part.first)?;
    let age = LedgerAge::new(ledger.value.id, Some(ledger.create_revision));
    let slot = task.slot.0;
    let quorum = ledger.value.quorum;
    let found = replacements(quorum, &now.slots, &[slot], &bookies.candidates, age, &parts.random);
    found.into_iter().find(|found| found.0 == slot).map(|found| found.1)
}

/// Assigns the slot to its new holder by one CAS, after all copies are durable (A2). The CAS also compares the creation of the
/// listing or lock under which the copies were made, because the target's GC keeps them while that key exists (G1, T51).
pub(super) async fn swap(
    parts: &AutoRecoveryParts,
    ledger: &mut Versioned<LedgerMetadata>,
    (guard, guard_created): &(Key, Revision),
    part: &Part,
    task: Task,
    to: Incarnation,
) -> Result<Done, StoreError> {
    let id = ledger.value.id;
    let key = keys::ledger(id);
    let token = parts.tasks.token();
    for _ in 0..SWAPS_MAX {
        let Some(next) = plan::swapped(&ledger.value, part, task, to) else {
            return Ok(Done::Not);
        };
        let txn = Txn::new()
            .when(Compare::ModRevision(key.clone(), ledger.mod_revision))
            .when(Compare::CreateRevision(guard.clone(), *guard_created))
            .then(Op::put(key.clone(), next.encode()));
        match commit(&parts.store, &txn, &token).await {
            Committed::Done(revision) => {
                tracing::info!(
                    ledger_id = id.0,
                    slot = task.slot.0,
                    incarnation = to.0,
                    "slot was assigned to another bookie"
                );
                *ledger = ledger.changed(next, revision);
                parts.metrics.slots.inc();
                return Ok(Done::Yes);
            }
            Committed::Conflict { found, .. } => {
                // An earlier attempt committed (MD3), or another part of the ledger changed. Decide based on the current ledger.
                let [Some(now), Some(guard_now)] = &found[..] else { return Ok(Done::Not) };
                let Ok(now) = LedgerMetadata::from_key_value(now) else {
                    return Ok(Done::Not);
                };
                *ledger = now;
                if ledger.value == next {
                    return Ok(Done::Yes);
                }
                if guard_now.create_revision != *guard_created {
                    return Ok(Done::Not);
                }
            }
            Committed::Refused(error) | Committed::Doubtful(error) => return Err(error),
            Committed::Undecided => return Ok(Done::Not), // the process stops; a late CAS does no harm
        }
    }
    Ok(Done::Not)
}
