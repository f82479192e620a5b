//! Copies the entries of one slot: reads them from peers, verifies them, and sends the same bytes with recovery adds (A2, T14).

use futures::future::join_all;
use geminga_ledger::{
    bookie_rpc::{
        AddAnswer, AddRequest, EntryAnswer, EntryRange, EntrySet, ReadRequest, read_verified,
    },
    entry::Entry,
    metadata::LedgerMetadata,
};
use geminga_proto::ids::{EntryId, Incarnation, Slot};
use tokio::time::Instant;

use super::{
    AutoRecoveryParts,
    plan::{Lists, Part, sources},
};
use crate::throttle::Throttle;

/// Entries of one READ.
const ENTRIES_PER_READ: u64 = 256;

/// The source and target of one copy.
pub(crate) struct Copy<'a> {
    pub(crate) metadata: &'a LedgerMetadata,
    pub(crate) part: (usize, &'a Part),
    pub(crate) slot: Slot,
    pub(crate) lists: &'a Lists,
    /// Entries that the target already has, as LIST showed.
    pub(crate) held: &'a EntrySet,
    pub(crate) to: Incarnation,
}

/// The outcome of a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Copied {
    /// Every entry of the slot is durable at the target.
    All,
    /// All entries were copied except these, which no peer could return (A4).
    Without { entries: u64, first: EntryId },
    /// The target refused an entry.
    Refused(AddAnswer),
}

/// Copies the entries that the target lacks. At most a chunk and one entry are in flight; `throttle` bounds the bytes per second.
/// After a cancelled call the copied entries stay, and the next call may copy them again.
pub(crate) async fn copy(
    parts: &AutoRecoveryParts,
    throttle: &mut Throttle,
    copy: Copy<'_>,
) -> Copied {
    let quorum = copy.metadata.quorum;
    let (_, part) = copy.part;
    let wanted = |id: EntryId| quorum.position(id, copy.slot).is_some() && !copy.held.contains(id);
    let mut missing: Option<(u64, EntryId)> = None;
    let mut at = part.first;
    while at < part.end {
        if !wanted(at) {
            at = at.next();
            continue;
        }
        let most = part.end.0.min(at.0 + ENTRIES_PER_READ);
        let end = (at.0 + 1..most).find(|id| !wanted(EntryId(*id))).unwrap_or(most);
        let range = EntryRange { first: at, last: EntryId(end - 1) };
        let entries = fetch(parts, &copy, range).await;
        if entries.is_empty() {
            let (count, first) = missing.unwrap_or((0, at));
            missing = Some((count + 1, first));
            at = at.next();
            continue;
        }
        at = EntryId(at.0 + entries.len() as u64);
        let bytes: usize = entries.iter().map(Entry::encoded_len).sum();
        if let Err(refused) = send(parts, copy.to, entries).await {
            return Copied::Refused(refused);
        }
        parts.metrics.bytes.inc_by(bytes as u64);
        throttle.spend(bytes as u64).await;
    }
    match missing {
        None => Copied::All,
        Some((entries, first)) => Copied::Without { entries, first },
    }
}

/// Reads entries from the start of the range, from the first peer that returns a verified one. Empty if no peer does.
async fn fetch(parts: &AutoRecoveryParts, copy: &Copy<'_>, range: EntryRange) -> Vec<Entry> {
    let metadata = copy.metadata;
    let mut peers = sources(metadata.quorum, copy.part, copy.lists, range.first);
    parts.random.shuffle(&mut peers);
    for peer in peers {
        let request = ReadRequest {
            to: peer,
            ledger: metadata.id,
            range,
            fence: false,
            verify: false,
            bytes_max: parts.config.chunk_bytes,
            deadline: Instant::now() + parts.config.rpc_timeout,
        };
        let answer = read_verified(parts.bookies.bookie(peer), request).await;
        let held =
            |verdict| if let EntryAnswer::Held(entry) = verdict { Some(entry) } else { None };
        let good: Vec<Entry> = answer.entries.into_iter().map_while(held).collect();
        if !good.is_empty() {
            return good;
        }
    }
    Vec::new()
}

async fn send(
    parts: &AutoRecoveryParts,
    to: Incarnation,
    entries: Vec<Entry>,
) -> Result<(), AddAnswer> {
    let bookie = parts.bookies.bookie(to);
    let deadline = Instant::now() + parts.config.rpc_timeout;
    let adds = entries
        .into_iter()
        .map(|entry| bookie.add(AddRequest { to, entry, recovery: true, urgent: false, deadline }));
    let answers = join_all(adds).await;
    answers.into_iter().find(|answer| *answer != AddAnswer::Ok).map_or(Ok(()), Err)
}
