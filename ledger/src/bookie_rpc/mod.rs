//! The bookie RPC interface: the requests that a ledger client can send to a bookie, and the three classes of answer ("Messages and
//! answers").
//!
//! Every implementation (in-process loopback, remote over TCP, scripted, faulty) passes the same conformance suite,
//! and follows these rules:
//! - A method enqueues before it returns, and its future only waits for the answer. Dropping the future abandons the answer, not
//!   the request.
//! - A ledger's plain adds, FENCE and READ_LAC are *sent* in the order of the calls to one handle, and behind earlier WRITE_LACs
//!   unless they are adds. Other requests are ordered only behind those that were answered.
//! - Every future ends by the request's deadline, with `Unknown` at the latest. Nothing waits for ever.
//! - Only `Absent` and `Fenced` are definite answers; `Unknown` is never turned into either.

mod adds;
pub mod conformance;
pub mod directory;
pub mod faulty;
pub mod frame;
pub mod handshake;
pub mod loopback;
pub mod memory;
pub mod remote;
mod run;
pub mod scripted;
pub mod serve;
mod transfer;
mod verified;
mod wire;
mod wire_batches;
mod wire_values;

use std::{fmt, sync::Arc};

use futures::future::BoxFuture;
use geminga_proto::ids::{EntryId, Incarnation, LedgerId, generation_base_64};
use tokio::time::Instant;

pub(crate) use self::verified::read_run_verified;
pub use self::{
    adds::{AddReply, Adds},
    run::{EntryRun, RunAnswer},
    verified::read_verified,
};
use crate::entry::Entry;

/// A pending answer.
pub type Answer<T> = BoxFuture<'static, T>;

/// Entries `first..=last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryRange {
    pub first: EntryId,
    pub last: EntryId,
}

/// The reason for an unknown outcome. It may decide whether a writer replaces the bookie (EC1), but never whether an entry exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unknown {
    /// No answer within the deadline.
    Timeout,
    /// The bookie is not there, or went away before it answered.
    Disconnected,
    /// Another incarnation is running at the address.
    WrongIncarnation,
    /// The bookie is overloaded (D12).
    Busy,
    /// The ledger is in limbo there (D8).
    Limbo,
    /// The ledger was dropped there (D13).
    Dropped,
    /// The stored bytes fail their checksum.
    Damaged,
    /// The disk answered with an error.
    Io(String),
    /// The entry was refused: same id with other bytes, or bytes that fail their digest.
    Refused(String),
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Timeout => f.write_str("no answer in time"),
            Self::Disconnected => f.write_str("not connected"),
            Self::WrongIncarnation => f.write_str("another incarnation"),
            Self::Busy => f.write_str("busy"),
            Self::Limbo => f.write_str("the ledger is in limbo"),
            Self::Dropped => f.write_str("the ledger was dropped"),
            Self::Damaged => f.write_str("damaged on disk"),
            Self::Io(error) => write!(f, "disk error: {error}"),
            Self::Refused(why) => write!(f, "refused: {why}"),
        }
    }
}

/// An ADD request.
#[derive(Clone, Debug)]
pub struct AddRequest {
    /// The incarnation it is meant for.
    pub to: Incarnation,
    pub entry: Entry,
    /// A recovery add is accepted despite a fence (R4).
    pub recovery: bool,
    /// The add helps to free disk space, and is accepted on a disk that refuses other plain adds (D10).
    pub urgent: bool,
    pub deadline: Instant,
}

/// Answers to ADD.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddAnswer {
    /// Synced (D1).
    Ok,
    /// The ledger is fenced; a plain add will never be accepted again.
    Fenced,
    /// The bookie takes no plain adds now (disk, limbo).
    ReadOnly,
    /// The disk is full, and the entry was not stored.
    NoSpace,
    /// Anything else, `Busy` and `WrongIncarnation` included.
    Unknown(Unknown),
}

/// A FENCE request.
#[derive(Clone, Debug)]
pub struct FenceRequest {
    pub to: Incarnation,
    pub ledger: LedgerId,
    /// Also answer LIST of this range, evaluated after the fence is synced (D2).
    pub list: Option<EntryRange>,
    pub deadline: Instant,
}

/// Answers to FENCE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FenceAnswer {
    /// The flag is synced.
    Fenced {
        /// The highest LAC that this bookie received with any accepted entry or WRITE_LAC.
        lac: Option<EntryId>,
        /// Present if a list was asked for.
        held: Option<EntrySet>,
    },
    Unknown(Unknown),
}

/// READ of a range. The answer may be shorter than the range, but holds at least one verdict.
#[derive(Clone, Debug)]
pub struct ReadRequest {
    pub to: Incarnation,
    pub ledger: LedgerId,
    pub range: EntryRange,
    /// Fence first (R3); the verdicts are evaluated after the flag is synced.
    pub fence: bool,
    /// The bookie checks each entry's digest before it answers. If false, it may leave that to the receiver ([`read_verified`]).
    pub verify: bool,
    /// Payload bytes after which the answer ends early.
    pub bytes_max: usize,
    pub deadline: Instant,
}

/// A bookie's answer for one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryAnswer {
    /// The bookie has the entry (a positive). The receiver checks the digest.
    Held(Entry),
    /// Explicit no: the bookie is certain that it never acknowledged this entry.
    Absent,
    Unknown(Unknown),
}

/// Verdicts for `range.first`, `range.first + 1`, ...
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadAnswer {
    pub entries: Vec<EntryAnswer>,
}

impl ReadAnswer {
    /// One `Unknown` for the first entry asked for.
    #[must_use]
    pub fn unknown(why: Unknown) -> Self {
        Self { entries: vec![EntryAnswer::Unknown(why)] }
    }
}

/// Answers to READ_LAC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LacAnswer {
    Known(Option<EntryId>),
    Unknown(Unknown),
}

/// Answers to LIST.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListAnswer {
    Held(EntrySet),
    Unknown(Unknown),
}

/// Answers to LEDGERS: the ledgers of one generation, as their ids without the generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LedgersAnswer {
    Known {
        /// Ledgers of which this bookie holds something.
        held: EntrySet,
        /// They were deleted, here or elsewhere.
        deleted: EntrySet,
        /// The highest metadata store revision that the bookie has seen.
        revision: i64,
        /// The highest change count that the bookie has seen in that generation's metadata store (G6); 0 if it knows none.
        changes: u64,
    },
    Unknown(Unknown),
}

/// Numbers as sorted, disjoint, inclusive runs: entries of one ledger, or ledgers of one generation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntrySet {
    runs: Vec<(u64, u64)>,
}

impl EntrySet {
    /// Adds one entry; cheap when entries come in order.
    pub fn insert(&mut self, entry: EntryId) {
        let id = entry.0;
        let at = self.runs.partition_point(|run| run.1 < id);
        if self.runs.get(at).is_some_and(|run| run.0 <= id) {
            return;
        }
        let joins_left = at > 0 && self.runs[at - 1].1 + 1 == id;
        let joins_right = self.runs.get(at).is_some_and(|run| id + 1 == run.0);
        match (joins_left, joins_right) {
            (true, true) => {
                self.runs[at - 1].1 = self.runs[at].1;
                self.runs.remove(at);
            }
            (true, false) => self.runs[at - 1].1 = id,
            (false, true) => self.runs[at].0 = id,
            (false, false) => self.runs.insert(at, (id, id)),
        }
    }

    /// Appends the run `first..=last`. Returns false and changes nothing unless the run comes after all others, with a gap.
    #[must_use]
    pub fn push_run(&mut self, first: EntryId, last: EntryId) -> bool {
        let behind = self.runs.last().is_none_or(|run| run.1.saturating_add(1) < first.0);
        if behind && first <= last {
            self.runs.push((first.0, last.0));
        }
        behind && first <= last
    }

    /// Whether the entry is in it.
    #[must_use]
    pub fn contains(&self, entry: EntryId) -> bool {
        let at = self.runs.partition_point(|run| run.1 < entry.0);
        self.runs.get(at).is_some_and(|run| run.0 <= entry.0)
    }

    /// The inclusive runs, ascending.
    pub fn runs(&self) -> impl Iterator<Item = (EntryId, EntryId)> + '_ {
        self.runs.iter().map(|&(first, last)| (EntryId(first), EntryId(last)))
    }
}

/// Ledgers of one generation, in the form that [`LedgersAnswer`] uses.
#[must_use]
pub fn of_generation(
    ledgers: impl Iterator<Item = LedgerId>,
    generation: u8,
    range: EntryRange,
) -> EntrySet {
    let counter = |ledger: LedgerId| ledger.0.checked_sub(generation_base_64(generation));
    let ours =
        |counter: &u64| (range.first.0..=range.last.0).contains(counter) && counter >> 56 == 0;
    ledgers.filter_map(|ledger| counter(ledger).filter(ours).map(EntryId)).collect()
}

impl FromIterator<EntryId> for EntrySet {
    fn from_iter<I: IntoIterator<Item = EntryId>>(entries: I) -> Self {
        let mut set = Self::default();
        for entry in entries {
            set.insert(entry);
        }
        set
    }
}

/// The requests to one bookie, over any transport.
pub trait BookieRpc: Send + Sync + fmt::Debug + 'static {
    /// ADD: store one entry, durably, before `Ok`.
    fn add(&self, request: AddRequest) -> Answer<AddAnswer>;
    /// ADD of an entry that the caller sealed or verified, for [`Adds`], which also enforces the deadline. The answer goes to
    /// `reply`. If that takes a future, it is returned, and the caller polls it.
    #[must_use]
    fn submit(&self, request: AddRequest, reply: AddReply) -> Option<Answer<()>> {
        let answer = self.add(request);
        Some(Box::pin(async move { reply.send(answer.await) }))
    }
    /// [`Self::submit`] for each of `adds`, in order. Leaves the list empty.
    #[must_use]
    fn submit_all(&self, adds: &mut Vec<(AddRequest, AddReply)>) -> Vec<Answer<()>> {
        adds.drain(..).filter_map(|(request, reply)| self.submit(request, reply)).collect()
    }
    /// WRITE_LAC: remember in memory that entries up to `lac` are acknowledged. Best effort; refused after a fence.
    fn write_lac(&self, to: Incarnation, ledger: LedgerId, lac: EntryId) -> Answer<()>;
    /// FENCE: no plain add to this ledger is accepted any more.
    fn fence(&self, request: FenceRequest) -> Answer<FenceAnswer>;
    /// READ: entries, explicit noes, or unknown.
    fn read(&self, request: ReadRequest) -> Answer<ReadAnswer>;
    /// READ whose entries may stay in one buffer.
    fn read_run(&self, request: ReadRequest) -> Answer<RunAnswer> {
        let answer = self.read(request);
        Box::pin(async move { RunAnswer::Entries(answer.await) })
    }
    /// READ_LAC: the highest LAC received so far.
    fn read_lac(&self, to: Incarnation, ledger: LedgerId, deadline: Instant) -> Answer<LacAnswer>;
    /// A number that grows when answers to any request arrive; 0 if they are not counted.
    fn answers(&self) -> u64 {
        0
    }
    /// LIST: which entries of the range are held and synced.
    fn list(
        &self,
        to: Incarnation,
        ledger: LedgerId,
        range: EntryRange,
        deadline: Instant,
    ) -> Answer<ListAnswer>;
    /// LEDGERS: what the bookie knows of ledgers of a generation, for a metadata store that was restored. `Refused` if an answer cannot
    /// hold so many.
    fn ledgers(
        &self,
        _to: Incarnation,
        _generation: u8,
        _range: EntryRange,
        _deadline: Instant,
    ) -> Answer<LedgersAnswer> {
        let why = "this bookie does not tell what it holds".to_owned();
        Box::pin(std::future::ready(LedgersAnswer::Unknown(Unknown::Refused(why))))
    }
}

/// Finds bookies by incarnation. Requests to a bookie that cannot be reached are answered with `Unknown`.
pub trait Bookies: Send + Sync + fmt::Debug + 'static {
    /// The handle to send to this incarnation.
    fn bookie(&self, incarnation: Incarnation) -> Arc<dyn BookieRpc>;
    /// The bookies that are registered, as far as is known without a call.
    fn registered(&self) -> Vec<Incarnation> {
        Vec::new()
    }
}

/// Shared handle to the bookies.
pub type SharedBookies = Arc<dyn Bookies>;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_entry_set_holds_exactly_what_was_inserted(ids in prop::collection::vec(0u64..60, 0..60)) {
            let expected: BTreeSet<u64> = ids.iter().copied().collect();
            let set: EntrySet = ids.into_iter().map(EntryId).collect();
            for id in 0..61 {
                prop_assert_eq!(set.contains(EntryId(id)), expected.contains(&id));
            }
            for pair in set.runs.windows(2) {
                prop_assert!(pair[0].1 + 1 < pair[1].0);
            }
        }
    }
}
