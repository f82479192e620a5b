//! The offsets at which the external consumers of a loaded segment began. Their fetches name no group, so each is known by a hash of its host
//! and its client id. Consumers that have both in common count as one, which began at the lowest of their offsets.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// A client that runs fetches far more often.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// Further clients are not known to have begun anywhere.
const CLIENTS_MAX: usize = 1_024;

/// A step of a client that reads a segment by itself.
#[derive(Clone, Copy, Debug)]
pub enum ExternalRead {
    /// It has asked for the end of the log, and got this offset.
    EndAt(u64),
    FetchFrom(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FetchStart {
    pub lowest: u64,
    /// It asked for the end around the time of its join and before its first fetch, and has read nothing below. Any other client may have
    /// read the earlier messages at the segment's previous owner, or before it was forgotten here.
    pub is_at_end: bool,
}

#[derive(Debug)]
struct Reads {
    first_end: Option<(u64, Instant)>,
    lowest: Option<u64>,
    seen_at: Instant,
}

impl Reads {
    fn is_recent(&self) -> bool {
        self.seen_at.elapsed() < KEPT_FOR
    }
}

#[derive(Debug, Default)]
pub(crate) struct FetchStarts(Mutex<BTreeMap<u32, Reads>>);

impl FetchStarts {
    pub(crate) fn note(&self, client: u32, read: ExternalRead) {
        let mut all = self.0.lock();
        if !all.get(&client).is_some_and(Reads::is_recent) {
            all.retain(|_, reads| reads.is_recent());
            if all.len() >= CLIENTS_MAX {
                return;
            }
        }
        let seen_at = Instant::now();
        let reads = all.entry(client).or_insert(Reads { first_end: None, lowest: None, seen_at });
        reads.seen_at = seen_at;
        match (read, reads.lowest) {
            (ExternalRead::EndAt(end), None) => {
                reads.first_end = reads.first_end.or(Some((end, seen_at)))
            }
            (ExternalRead::EndAt(_), Some(_)) => {}
            (ExternalRead::FetchFrom(offset), lowest) => {
                reads.lowest = Some(lowest.map_or(offset, |lowest| lowest.min(offset)));
            }
        }
    }

    /// None if the client has not fetched lately. `age` is the time since it joined its group.
    pub(crate) fn of(&self, client: u32, age: Option<Duration>) -> Option<FetchStart> {
        let all = self.0.lock();
        let reads = all.get(&client).filter(|reads| reads.is_recent())?;
        let lowest = reads.lowest?;
        let is_at_end = reads.first_end.zip(age).is_some_and(|((end, asked_at), age)| {
            end <= lowest && age.abs_diff(asked_at.elapsed()) < KEPT_FOR
        });
        Some(FetchStart { lowest, is_at_end })
    }
}

#[cfg(test)]
mod tests {
    use super::{ExternalRead::*, *};

    #[tokio::test(start_paused = true)]
    async fn a_question_about_the_lag_is_no_start_and_a_silent_client_is_forgotten() {
        let starts = FetchStarts::default();
        let start = |age| starts.of(1, age).map(|start| (start.lowest, start.is_at_end));
        let note = |reads: [ExternalRead; 3]| reads.map(|read| starts.note(1, read));
        note([FetchFrom(5), EndAt(5), FetchFrom(5)]);
        assert_eq!(start(Some(Duration::ZERO)), Some((5, false)));
        tokio::time::advance(KEPT_FOR).await;
        assert_eq!(start(Some(KEPT_FOR)), None);
        note([EndAt(7), EndAt(9), FetchFrom(7)]);
        assert_eq!(start(Some(Duration::ZERO)), Some((7, true)), "a new member");
        assert_eq!(start(Some(KEPT_FOR)), Some((7, false)), "the one that was forgotten");
        assert_eq!(start(None), Some((7, false)));
        for _ in 0..4 {
            tokio::time::advance(KEPT_FOR / 2).await;
            starts.note(1, FetchFrom(9));
        }
        assert_eq!(start(Some(KEPT_FOR * 2)), Some((7, true)), "the new member, later");
        assert_eq!(start(Some(Duration::ZERO)), Some((7, false)), "another with its client id");
    }
}
