//! The offsets at which the external consumers of a loaded segment began. Their fetches name no group, so each is known by a hash of its host
//! and its client id. A member began at the lowest offset that was fetched under its hash since shortly before it joined.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// A client that runs fetches far more often.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// A member is older than its report says, by the time that the report took.
const REPORT_TIME: Duration = Duration::from_secs(5);
/// Further clients are not known to have begun anywhere.
const CLIENTS_MAX: usize = 1_024;
const FETCHES_MAX: usize = 4;

/// A step of a client that reads a segment by itself.
#[derive(Clone, Copy, Debug)]
pub enum ExternalRead {
    /// It has asked for the end of the log, and got this offset.
    EndAt(u64),
    FetchFrom(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchStart {
    /// The lowest offset that the client is known to have fetched.
    pub lowest: u64,
    /// It has asked for the end, and has fetched nothing lower. Otherwise it may have, at the segment's previous owner or before it was
    /// forgotten here.
    pub is_known: bool,
}

#[derive(Debug)]
struct Reads {
    first_at: Instant,
    last_at: Instant,
    /// The end of the log, if the first read asked for it and no fetch was below it.
    first_end: Option<u64>,
    end_asked_at: Option<Instant>,
    /// Rising offsets, each with the time until which it counts as fetched.
    fetches: Vec<(u64, Instant)>,
}

impl Reads {
    fn is_recent(&self) -> bool {
        self.last_at.elapsed() < KEPT_FOR
    }

    fn fetch(&mut self, offset: u64) {
        self.first_end.take_if(|end| offset < *end);
        self.fetches.retain(|(earlier, _)| *earlier < offset);
        self.fetches.push((offset, self.last_at));
        if self.fetches.len() > FETCHES_MAX {
            let pause = |index: &usize| self.fetches[*index].1 - self.fetches[index - 1].1;
            let nearest = (1..=FETCHES_MAX).min_by_key(pause).unwrap_or(1);
            self.fetches[nearest - 1].1 = self.fetches.remove(nearest).1;
        }
    }
}

#[derive(Debug, Default)]
pub struct FetchStarts(Mutex<BTreeMap<u32, Reads>>);

impl FetchStarts {
    pub fn note(&self, client: u32, read: ExternalRead) {
        let mut all = self.0.lock();
        if !all.get(&client).is_some_and(Reads::is_recent) {
            all.retain(|_, reads| reads.is_recent());
            if all.len() >= CLIENTS_MAX {
                return;
            }
        }
        let now = Instant::now();
        let reads = all.entry(client).or_insert_with(|| Reads {
            first_at: now,
            last_at: now,
            first_end: if let ExternalRead::EndAt(end) = read { Some(end) } else { None },
            end_asked_at: None,
            fetches: Vec::new(),
        });
        reads.last_at = now;
        match read {
            ExternalRead::EndAt(_) => reads.end_asked_at = Some(now),
            ExternalRead::FetchFrom(offset) => reads.fetch(offset),
        }
    }

    /// None if the member has not fetched lately. `age` is the time since it joined its group, if that is known.
    pub fn of(&self, client: u32, age: Option<Duration>) -> Option<FetchStart> {
        let all = self.0.lock();
        let reads = all.get(&client).filter(|reads| reads.is_recent())?;
        let Some(age) = age.map(|age| age.saturating_add(REPORT_TIME)) else {
            let (lowest, _) = *reads.fetches.first()?;
            return Some(FetchStart { lowest, is_known: false });
        };
        let is_since_join = |at: Instant| at.elapsed() <= age;
        let (lowest, _) = *reads.fetches.iter().find(|(_, at)| is_since_join(*at))?;
        let is_known = match age.checked_sub(reads.first_at.elapsed()) {
            // A later question, or one after a fetch, may be a lag check.
            Some(unseen) => unseen < KEPT_FOR && reads.first_end.is_some(),
            // All its fetches were seen, but among another client's. So it needs time to make its first one.
            None => age >= KEPT_FOR && reads.end_asked_at.is_some_and(is_since_join),
        };
        Some(FetchStart { lowest, is_known })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::{ExternalRead::*, *};

    const NEW: Option<Duration> = Some(Duration::ZERO);

    fn known(lowest: u64) -> FetchStart {
        FetchStart { lowest, is_known: true }
    }

    fn at_most(lowest: u64) -> FetchStart {
        FetchStart { lowest, is_known: false }
    }

    fn note(starts: &FetchStarts, reads: impl IntoIterator<Item = ExternalRead>) {
        reads.into_iter().for_each(|read| starts.note(1, read));
    }

    #[tokio::test(start_paused = true)]
    async fn a_question_about_the_lag_is_no_start_and_a_silent_client_is_forgotten() {
        let starts = FetchStarts::default();
        note(&starts, [FetchFrom(5), EndAt(5), FetchFrom(5)]);
        assert_eq!(starts.of(1, NEW), Some(at_most(5)));
        advance(KEPT_FOR).await;
        assert_eq!(starts.of(1, Some(KEPT_FOR)), None);
        note(&starts, [EndAt(7), EndAt(9), FetchFrom(7)]);
        assert_eq!(starts.of(1, NEW), Some(known(7)));
        assert_eq!(starts.of(1, Some(KEPT_FOR)), Some(at_most(7)), "the one that was forgotten");
        assert_eq!(starts.of(1, None), Some(at_most(7)));
        for offset in 8..16 {
            advance(KEPT_FOR / 2).await;
            note(&starts, [FetchFrom(offset)]);
        }
        assert_eq!(starts.of(1, Some(KEPT_FOR * 4)), Some(known(7)), "the new one, later");
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_does_not_begin_where_an_earlier_client_with_its_id_has_read() {
        let starts = FetchStarts::default();
        note(&starts, [EndAt(30)].into_iter().chain((0..=30).map(FetchFrom)));
        advance(REPORT_TIME * 2).await;
        assert_eq!(starts.of(1, NEW), None);
        note(&starts, [EndAt(30), FetchFrom(30)]);
        assert_eq!(starts.of(1, NEW), Some(at_most(30)), "it may not have fetched yet");
        note(&starts, (31..=42).map(FetchFrom));
        for _ in 0..2 {
            advance(KEPT_FOR / 2).await;
            note(&starts, [FetchFrom(42)]);
        }
        assert_eq!(starts.of(1, Some(KEPT_FOR)), Some(known(30)));
        note(&starts, [FetchFrom(3), FetchFrom(42)]);
        assert_eq!(starts.of(1, Some(KEPT_FOR)), Some(known(3)));
    }
}
