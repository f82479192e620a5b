//! Reading entries (RD1..RD6).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use geminga_proto::ids::{EntryId, Incarnation, LedgerId, Slot};
use geminga_runtime::boxed;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::{
    bookie_rpc::{EntryAnswer, EntryRange, ReadRequest, RunAnswer, Unknown, read_run_verified},
    client::LedgerClient,
    entries::Entries,
    entry::Entry,
    metadata::{LedgerMetadata, LedgerState},
    read_times::{ReadKind, ReadSize},
};

/// Reads one ledger. Opening it writes nothing (RD6).
#[derive(Clone, Debug)]
pub struct LedgerReader {
    pub(crate) client: LedgerClient,
    pub(crate) id: LedgerId,
}

/// Why entries could not be read. None of these ever means "end of ledger" (RD4).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No bookie of the write set could return the entry now, and at least one did not answer. Try again later.
    #[error("ledger {ledger} entry {entry} cannot be read now: {why}")]
    Unavailable { ledger: LedgerId, entry: EntryId, why: String },
    /// Every bookie of the write set answered, and none has a good copy: damage, for repair (RD4).
    #[error("ledger {ledger} entry {entry} has no readable copy")]
    Damaged { ledger: LedgerId, entry: EntryId },
    /// The range reaches beyond the end of a Closed ledger (RD1): a defect of the caller.
    #[error("ledger {ledger} ends before entry {entry}")]
    BeyondEnd { ledger: LedgerId, entry: EntryId },
    /// The ledger is deleted (RD3).
    #[error("ledger {ledger} was trimmed")]
    Trimmed { ledger: LedgerId },
}

/// Bookies that lately did not answer: for a while readers ask them last, and recoveries do not wait for them.
#[derive(Debug, Default)]
pub(crate) struct Silent(Mutex<BTreeMap<Incarnation, Instant>>);

/// The time for which a bookie that did not answer is asked last.
const SILENT_FOR: Duration = Duration::from_secs(5);
/// A bookie counts as frozen if it answers no earlier read for its p95 and this many times `speculative_after`.
const FROZEN_AFTER: u32 = 5;

impl Silent {
    pub(crate) fn note(&self, bookie: Incarnation) {
        self.0.lock().insert(bookie, Instant::now() + SILENT_FOR);
    }

    pub(crate) fn is_silent(&self, bookie: Incarnation) -> bool {
        self.0.lock().get(&bookie).is_some_and(|until| *until > Instant::now())
    }
}

/// One bookie's answer to one read.
type Answered = (Incarnation, RunAnswer);

impl LedgerReader {
    /// Reads entries from `range.first` on: at least one, in order, at most up to `range.last`, about `bytes_max` payload
    /// bytes. One verified positive is enough (RD4); a second bookie is asked when the first is slow (RD5) or does not have
    /// it. Of a Closed ledger nothing beyond `last` is ever returned, whatever bookies hold (RD1); of an Open one, or one
    /// in recovery, the caller asks only up to a LAC it has learned (RD2, RD3).
    ///
    /// # Errors
    /// [`ReadError`]. Cancel-safe.
    #[boxed]
    pub async fn read(
        &self,
        metadata: &LedgerMetadata,
        range: EntryRange,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, ReadError> {
        self.read_run(metadata, range, bytes_max).await.map(Entries::into_vec)
    }

    /// As [`Self::read`]. Entries that came in one buffer stay there.
    ///
    /// # Errors
    /// [`ReadError`]. Cancel-safe.
    #[boxed]
    pub async fn read_run(
        &self,
        metadata: &LedgerMetadata,
        range: EntryRange,
        bytes_max: usize,
    ) -> Result<Entries, ReadError> {
        let (ledger, entry) = (self.id, range.last);
        match metadata.state {
            LedgerState::Deleted { .. } => return Err(ReadError::Trimmed { ledger }),
            LedgerState::Closed { last, .. } if last.is_none_or(|last| range.last > last) => {
                return Err(ReadError::BeyondEnd { ledger, entry });
            }
            _ => {}
        }
        let mut wait: FuturesUnordered<BoxFuture<'static, Answered>> = FuturesUnordered::new();
        let mut rest = self.order(metadata, range.first);
        rest.reverse();
        let mut unknown = None;
        let mut damaged = Vec::new();
        // In the fragment that is still being written, a copy may be in flight (because Qa < Qw). In other fragments it must exist.
        let is_final =
            |entry: EntryId| metadata.is_closed() || entry < metadata.last_fragment().first_entry;
        let mut asked: Vec<(Incarnation, Instant)> = Vec::new();
        let (mut next_ask, size) = (Instant::now(), ReadSize::of(bytes_max));
        loop {
            // The next bookie is asked when no answer is awaited, or the last one takes longer than it usually does (RD5).
            let mut is_due = wait.is_empty();
            if let Some(&(slow, since)) = asked.last()
                && Instant::now() >= next_ask
                && !rest.is_empty()
            {
                match self.speculate((slow, size), since) {
                    Ok(()) => is_due = true,
                    Err(later) => next_ask = later,
                }
            }
            if is_due {
                let Some((slot, to)) = rest.pop() else { break };
                let now = Instant::now();
                asked.push((to, now));
                next_ask = now + self.timeout((to, size));
                wait.push(self.ask(metadata, range, bytes_max, slot, to));
            }
            let (from, answer) = tokio::select! {
                biased;
                Some(answered) = wait.next() => answered,
                () = sleep_until(next_ask), if !rest.is_empty() => continue,
            };
            self.note_time(&mut asked, (from, size), &answer);
            let (entries, trouble) = good_part(answer);
            let at = EntryId(range.first.0 + entries.len() as u64);
            match trouble {
                Some(Trouble::Absent) if !is_final(at) => {}
                Some(Trouble::Absent | Trouble::Unknown(Unknown::Damaged)) => {
                    if entries.is_empty() {
                        damaged.push(from);
                    } else {
                        self.report(metadata, at, &[from]); // the next read may ask another bookie and never see it
                    }
                }
                Some(Trouble::Unknown(why)) if entries.is_empty() => {
                    if matches!(why, Unknown::Timeout | Unknown::Disconnected) {
                        self.client.silent.note(from);
                    }
                    unknown = Some(why);
                }
                Some(Trouble::Unknown(_)) | None => {}
            }
            if !entries.is_empty() {
                for (slower, since) in asked {
                    let quiet = self.client.read_times.quiet_since(slower, since).elapsed();
                    if quiet >= self.client.parts.config.speculative_after {
                        self.client.silent.note(slower);
                    } else {
                        self.client.read_times.note_unanswered((slower, size), since.elapsed());
                    }
                }
                self.report(metadata, range.first, &damaged);
                return Ok(entries);
            }
        }
        self.report(metadata, range.first, &damaged);
        let entry = range.first;
        match unknown {
            Some(why) => Err(ReadError::Unavailable { ledger, entry, why: why.to_string() }),
            None => Err(ReadError::Damaged { ledger, entry }),
        }
    }

    /// Allows a speculative read for one that was sent at `since`, or returns the time to try again. A busy bookie is slow for all
    /// its reads, and repeating them all would make the others as busy. So only the reads of a frozen bookie are repeated without
    /// a limit (RD5).
    fn speculate(&self, kind @ (bookie, _): ReadKind, since: Instant) -> Result<(), Instant> {
        let (parts, times) = (&self.client.parts, &self.client.read_times);
        let quiet_max = self.timeout(kind) + parts.config.speculative_after * FROZEN_AFTER;
        let frozen_at = times.quiet_since(bookie, since) + quiet_max;
        if Instant::now() < frozen_at && !times.try_speculate(kind) {
            return Err(frozen_at);
        }
        parts.metrics.speculative_reads.inc();
        Ok(())
    }

    fn timeout(&self, kind: ReadKind) -> Duration {
        let config = &self.client.parts.config;
        let (floor, unknown) = (config.speculative_min, config.speculative_after);
        self.client.read_times.timeout(kind, floor, unknown)
    }

    /// Takes a bookie that answered out of `asked`, and notes its time. A refusal says nothing of how long reads take.
    fn note_time(
        &self,
        asked: &mut Vec<(Incarnation, Instant)>,
        kind @ (from, _): ReadKind,
        answer: &RunAnswer,
    ) {
        let Some(at) = asked.iter().position(|(to, _)| *to == from) else { return };
        let (_, since) = asked.remove(at);
        let is_refused = match answer {
            RunAnswer::Run(_) => false,
            RunAnswer::Entries(answer) => {
                matches!(answer.entries.first(), None | Some(EntryAnswer::Unknown(_)))
            }
        };
        if !is_refused {
            self.client.read_times.note(kind, since.elapsed());
        }
    }

    /// The highest LAC that the bookies of the last fragment report (RD2). A hint: a higher entry may be acknowledged.
    #[boxed]
    pub async fn read_lac(&self, metadata: &LedgerMetadata) -> Option<EntryId> {
        let parts = &self.client.parts;
        let deadline = Instant::now() + parts.config.read_timeout;
        let asked = metadata.last_fragment().holders();
        let answers = asked.map(|(_, to)| parts.bookies.bookie(to).read_lac(to, self.id, deadline));
        let answers = futures::future::join_all(answers).await;
        let reported = answers.into_iter().filter_map(|answer| match answer {
            crate::bookie_rpc::LacAnswer::Known(lac) => lac,
            crate::bookie_rpc::LacAnswer::Unknown(_) => None,
        });
        reported.max()
    }

    /// The bookies to ask, in order: spread over the write set by the entry, the client's own zone first, silent ones last.
    fn order(&self, metadata: &LedgerMetadata, first: EntryId) -> Vec<(Slot, Incarnation)> {
        let fragment = metadata.fragment_of(first);
        let slots = metadata.write_set(first);
        let turn = (self.id.0 as usize).wrapping_add(first.0 as usize / 64) % slots.len();
        let turned = slots[turn..].iter().chain(&slots[..turn]);
        let mut order: Vec<_> =
            turned.filter_map(|slot| Some((*slot, fragment.holder(*slot)?))).collect();
        let near = self.client.near.lock();
        order.sort_by_key(|(_, to)| (self.client.silent.is_silent(*to), !near.contains(to)));
        order
    }

    /// Asks one bookie for as many entries of the range as it should hold, from the first on.
    fn ask(
        &self,
        metadata: &LedgerMetadata,
        range: EntryRange,
        bytes_max: usize,
        slot: Slot,
        to: Incarnation,
    ) -> BoxFuture<'static, Answered> {
        let next = metadata.fragments.iter().find(|f| f.first_entry > range.first);
        let fragment_end = next.map_or(range.last.0, |next| next.first_entry.0 - 1);
        let end = fragment_end.min(range.last.0);
        let holds = |id: &u64| metadata.quorum.position(EntryId(*id), slot).is_some();
        let last = if metadata.quorum.write() == metadata.quorum.ensemble() {
            end
        } else {
            (range.first.0..=end).take_while(holds).last().unwrap_or(range.first.0)
        };
        let parts = &self.client.parts;
        let request = ReadRequest {
            to,
            ledger: self.id,
            range: EntryRange { first: range.first, last: EntryId(last) },
            fence: false,
            verify: false,
            bytes_max: bytes_max.max(1),
            deadline: Instant::now() + parts.config.read_timeout,
        };
        read_run_verified(parts.bookies.bookie(to), request).map(move |answer| (to, answer)).boxed()
    }

    /// Reports copies for repair that are bad, or missing where they should be (RD4).
    fn report(&self, metadata: &LedgerMetadata, entry: EntryId, damaged: &[Incarnation]) {
        if damaged.is_empty() {
            return;
        }
        for bookie in damaged {
            self.client.parts.metrics.read_damage.inc();
            tracing::warn!(
                ledger = self.id.0,
                entry = entry.0,
                bookie = bookie.0,
                "bookie has no good copy of an entry"
            );
        }
        self.client.list_for_repair(metadata);
    }
}

/// The entries at the start of a verified answer, and the problem with the next entry, if any.
fn good_part(answer: RunAnswer) -> (Entries, Option<Trouble>) {
    let answer = match answer {
        RunAnswer::Run(run) => return (Entries::of_verified(run), None),
        RunAnswer::Entries(answer) => answer,
    };
    let mut good: Vec<Entry> = Vec::with_capacity(answer.entries.len());
    for answer in answer.entries {
        match answer {
            EntryAnswer::Held(entry) => good.push(entry),
            // Limbo only means that it is unknown whether the bookie ever had the entry. That matters to a recovery (R3), but not
            // below a known end.
            EntryAnswer::Absent | EntryAnswer::Unknown(Unknown::Limbo) => {
                return (good.into(), Some(Trouble::Absent));
            }
            EntryAnswer::Unknown(why) => return (good.into(), Some(Trouble::Unknown(why))),
        }
    }
    let none = good.is_empty();
    (good.into(), none.then_some(Trouble::Unknown(Unknown::Disconnected)))
}

enum Trouble {
    /// The bookie does not hold the entry.
    Absent,
    Unknown(Unknown),
}

/// Shared by all readers of a client.
pub(crate) type SharedSilent = Arc<Silent>;

#[cfg(test)]
#[path = "reader_tests.rs"]
mod tests;
