//! A READ whose entries are checksummed once, by the receiver (RD4).

use std::sync::Arc;

use futures::FutureExt;
use geminga_proto::ids::{EntryId, LedgerId};

use super::{
    Answer, BookieRpc, EntryAnswer, EntryRange, ReadAnswer, ReadRequest, RunAnswer, Unknown,
};
use crate::entry::Entry;

/// Sends a READ. Every `Held` in the answer is verified and in its own place, and the answer ends at the first other verdict.
///
/// An entry that fails the check is requested again, and this time the bookie verifies it. The bookie thereby learns of damage on
/// its disk, so that repair replaces the copy. Damage in transit costs only the second request.
pub fn read_verified(bookie: Arc<dyn BookieRpc>, request: ReadRequest) -> Answer<ReadAnswer> {
    read_run_verified(bookie, request).map(RunAnswer::into_answer).boxed()
}

/// As [`read_verified`]. A run stays one if all its entries pass.
pub(crate) fn read_run_verified(
    bookie: Arc<dyn BookieRpc>,
    request: ReadRequest,
) -> Answer<RunAnswer> {
    let answer = bookie.read_run(request.clone());
    async move {
        let (ledger, EntryRange { first, last }) = (request.ledger, request.range);
        let mut entries = match answer.await {
            RunAnswer::Run(run) if run.is_good(ledger, request.range) => {
                return RunAnswer::Run(run);
            }
            other => other.into_answer().entries,
        };
        let good = (first.0..=last.0).zip(&entries).take_while(|(id, verdict)| {
            matches!(verdict, EntryAnswer::Held(entry) if is_good(entry, ledger, EntryId(*id)))
        });
        let good = good.count();
        let id = EntryId(first.0 + good as u64);
        entries.truncate(good + usize::from(id <= last));
        if let Some(verdict @ EntryAnswer::Held(_)) = entries.get_mut(good) {
            let range = EntryRange { first: id, last: id };
            let again = bookie.read(ReadRequest { range, verify: true, ..request }).await;
            *verdict = match again.entries.into_iter().next() {
                Some(EntryAnswer::Held(entry)) if is_good(&entry, ledger, id) => {
                    EntryAnswer::Held(entry)
                }
                Some(unknown @ EntryAnswer::Unknown(_)) => unknown,
                _ => EntryAnswer::Unknown(Unknown::Damaged),
            };
        }
        RunAnswer::Entries(ReadAnswer { entries })
    }
    .boxed()
}

/// Misplaced bytes count as damaged ones ("Frozen bytes").
fn is_good(entry: &Entry, ledger: LedgerId, id: EntryId) -> bool {
    (entry.ledger, entry.id) == (ledger, id) && entry.verify().is_ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use geminga_proto::ids::Incarnation;
    use tokio::time::Instant;

    use super::*;
    use crate::bookie_rpc::{
        Bookies,
        scripted::{Call, ScriptedBookies},
    };

    fn entry(ledger: u64, id: u64) -> Entry {
        Entry::seal(LedgerId(ledger), EntryId(id), None, 1, Bytes::from_static(b"x").into())
    }

    /// Reads entries 3 and 4 of ledger 1 from a bookie that gives these answers in turn.
    async fn read(answers: Vec<Vec<Entry>>) -> Vec<EntryAnswer> {
        let (bookies, mut calls) = ScriptedBookies::new();
        let request = ReadRequest {
            to: Incarnation(1),
            ledger: LedgerId(1),
            range: EntryRange { first: EntryId(3), last: EntryId(4) },
            fence: false,
            verify: false,
            bytes_max: 100,
            deadline: Instant::now() + Duration::from_secs(1),
        };
        let bookie = async {
            for (turn, entries) in answers.into_iter().enumerate() {
                let Some(Call::Read(request, reply)) = calls.recv().await else {
                    panic!("no read")
                };
                assert_eq!(request.verify, turn > 0);
                reply.send(ReadAnswer {
                    entries: entries.into_iter().map(EntryAnswer::Held).collect(),
                });
            }
        };
        tokio::join!(read_verified(bookies.bookie(request.to), request), bookie).0.entries
    }

    #[tokio::test(start_paused = true)]
    async fn only_verified_entries_in_their_own_place_are_passed_on() {
        let both = [entry(1, 3), entry(1, 4)].map(EntryAnswer::Held);
        let damaged = [both[0].clone(), EntryAnswer::Unknown(Unknown::Damaged)];
        assert_eq!(read(vec![vec![entry(1, 3), entry(1, 4), entry(1, 5)]]).await, both);
        for bad in [entry(1, 5), entry(2, 4), Entry { acc_length: 2, ..entry(1, 4) }] {
            let first = vec![entry(1, 3), bad.clone()];
            assert_eq!(read(vec![first.clone(), vec![entry(1, 4)]]).await, both, "in transit");
            assert_eq!(read(vec![first, vec![bad]]).await, damaged);
        }
    }
}
