//! Decides which segments are unavailable, when each is loaded again, and when the registration says so. Pure.
//!
//! A segment is unavailable once its owner has been trying to load it for [`UNAVAILABLE_AFTER`]. A failover ends sooner.

use std::{collections::BTreeMap, time::Duration};

use geminga_proto::{ids::SegmentId, names::TopicName};
use geminga_runtime::backoff::Backoff;
use tokio::time::Instant;

const UNAVAILABLE_AFTER: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::from_millis(1_000, 8_000);
/// Every broker watches all registrations, so a report is replaced by another at most this often. It begins and ends at once.
const REPORT_PAUSE: Duration = Duration::from_secs(30);
const ERROR_BYTES_MAX: usize = 400;
/// A recovery waits long for its bookies before it fails.
const NOT_ENDED: &str = "its load has not ended, and may be waiting for bookies";

/// The retries of one round. While memory is short only the first runs, so that a report still ends once its cause is gone.
pub(crate) fn admitted(
    due: Vec<SegmentId>,
    has_spare_memory: impl Fn() -> bool,
) -> impl Iterator<Item = SegmentId> {
    due.into_iter()
        .enumerate()
        .map_while(move |(n, id)| (n == 0 || has_spare_memory()).then_some(id))
}

/// A broker's unavailable segments, as in its registration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnavailableSegments {
    pub count: u64,
    /// The one that has been failing for longest, with its last error.
    pub cause: String,
}

/// This broker's segments that it has begun to load, without success so far.
#[derive(Debug, Default)]
pub(crate) struct PendingLoads {
    segments: BTreeMap<SegmentId, PendingLoad>,
    reported: Option<(UnavailableSegments, Instant)>,
}

#[derive(Debug)]
struct PendingLoad {
    topic: TopicName,
    /// That of the last load which has failed.
    error: Option<String>,
    since: Instant,
    retries: u32,
    retry_at: Option<Instant>,
}

impl PendingLoads {
    pub(crate) fn note_begun(&mut self, id: SegmentId, topic: &TopicName, now: Instant) {
        self.segments.entry(id).or_insert_with(|| PendingLoad {
            topic: topic.clone(),
            error: None,
            since: now,
            retries: 0,
            retry_at: None,
        });
    }

    pub(crate) fn note_failed(&mut self, id: SegmentId, error: &str, now: Instant) {
        let Some(load) = self.segments.get_mut(&id) else { return };
        load.error = Some(error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned());
        load.retry_at.get_or_insert(now + BACKOFF.nth_pause(0));
    }

    /// The segment was loaded, or is no longer this broker's.
    pub(crate) fn forget(&mut self, id: SegmentId) {
        self.segments.remove(&id);
    }

    pub(crate) fn ids(&self) -> Vec<SegmentId> {
        self.segments.keys().copied().collect()
    }

    /// Those to load again, the longest overdue first.
    pub(crate) fn due(&self, now: Instant) -> Vec<SegmentId> {
        let is_due = |load: &PendingLoad| load.retry_at.is_some_and(|at| at <= now);
        let mut due: Vec<_> = self.segments.iter().filter(|(_, load)| is_due(load)).collect();
        due.sort_by_key(|(_, it)| it.retry_at);
        due.into_iter().map(|(id, _)| *id).collect()
    }

    /// Schedules the retry after this one. False if the segment needs none any more.
    pub(crate) fn begin_retry(&mut self, id: SegmentId, now: Instant) -> bool {
        let Some(load) = self.segments.get_mut(&id) else { return false };
        load.retries = load.retries.saturating_add(1);
        load.retry_at = Some(now + BACKOFF.nth_pause(load.retries));
        true
    }

    pub(crate) fn unavailable(&self, now: Instant) -> UnavailableSegments {
        let lasting = || self.segments.iter().filter(|(_, it)| it.since + UNAVAILABLE_AFTER <= now);
        let cause = lasting().min_by_key(|(_, it)| it.since).map(|(id, it)| {
            let error = it.error.as_deref().unwrap_or(NOT_ENDED);
            format!("segment {} of {}: {error}", id.segment, it.topic)
        });
        UnavailableSegments { count: lasting().count() as u64, cause: cause.unwrap_or_default() }
    }

    /// The report for the registration, if it changes.
    pub(crate) fn next_report(
        &mut self,
        current: UnavailableSegments,
        now: Instant,
    ) -> Option<UnavailableSegments> {
        if current.count == 0 {
            return self.reported.take().map(|_| current);
        }
        let stays = |(last, at): &(_, Instant)| *last == current || now < *at + REPORT_PAUSE;
        if self.reported.as_ref().is_some_and(stays) {
            return None;
        }
        self.reported = Some((current.clone(), now));
        Some(current)
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::ids::TopicId;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn id(segment: u32) -> SegmentId {
        SegmentId { topic: TopicId(1), segment }
    }

    fn fail(loads: &mut PendingLoads, segment: u32, error: &str, at: Instant) {
        begin(loads, segment, at);
        loads.note_failed(id(segment), error, at);
    }

    fn begin(loads: &mut PendingLoads, segment: u32, at: Instant) {
        loads.note_begun(id(segment), &TopicName::parse("a/n/t").expect("a name"), at);
    }

    #[test]
    fn a_load_that_does_not_end_counts_too_and_is_not_repeated_meanwhile() {
        let (mut loads, start) = (PendingLoads::default(), Instant::now());
        begin(&mut loads, 0, start);
        let late = start + UNAVAILABLE_AFTER;
        assert_eq!(loads.unavailable(late).cause, format!("segment 0 of a/n/t: {NOT_ENDED}"));
        assert!(loads.due(late).is_empty());
    }

    #[test]
    fn only_a_failure_that_lasts_makes_a_segment_unavailable() {
        let (mut loads, start) = (PendingLoads::default(), Instant::now());
        fail(&mut loads, 0, "a failover", start);
        fail(&mut loads, 7, "first", start);
        fail(&mut loads, 1, "later", start + SECOND);
        loads.forget(id(0));
        fail(&mut loads, 0, "another failover", start + 9 * SECOND);
        fail(&mut loads, 7, "last", start + 9 * SECOND);
        assert_eq!(loads.unavailable(start + 9 * SECOND), UnavailableSegments::default());
        let cause = "segment 7 of a/n/t: last".to_owned();
        assert_eq!(loads.unavailable(start + 11 * SECOND), UnavailableSegments { count: 2, cause });
    }

    #[test]
    fn a_long_error_is_cut_between_characters() {
        let (mut loads, start) = (PendingLoads::default(), Instant::now());
        fail(&mut loads, 0, &"€".repeat(1_000), start);
        let cause = loads.unavailable(start + UNAVAILABLE_AFTER).cause;
        assert_eq!(cause, format!("segment 0 of a/n/t: {}", "€".repeat(ERROR_BYTES_MAX / 3)));
    }

    #[test]
    fn retries_slow_down_and_never_end_and_each_segment_gets_its_turn() {
        let (mut loads, start) = (PendingLoads::default(), Instant::now());
        fail(&mut loads, 0, "down", start);
        let is_retried = |second: &u32| {
            let now = start + *second * SECOND;
            !loads.due(now).is_empty() && loads.begin_retry(id(0), now)
        };
        assert_eq!((0..32).filter(is_retried).collect::<Vec<_>>(), [1, 3, 7, 15, 23, 31]);
        fail(&mut loads, 1, "down", start + 32 * SECOND);
        assert_eq!(loads.due(start + 60 * SECOND), [id(1), id(0)]);
        loads.forget(id(0));
        assert!(!loads.begin_retry(id(0), start));
    }

    #[test]
    fn a_report_begins_and_ends_at_once_and_changes_rarely() {
        let (mut loads, start) = (PendingLoads::default(), Instant::now());
        let counts = [(0, 0), (1, 1), (2, 5), (30, 6), (31, 7), (90, 7), (91, 0), (92, 0)];
        let reports = counts.into_iter().filter_map(|(second, count)| {
            let current = UnavailableSegments { count, cause: String::new() };
            Some((second, loads.next_report(current, start + second * SECOND)?.count))
        });
        assert_eq!(reports.collect::<Vec<_>>(), [(1, 1), (31, 7), (91, 0)]);
    }

    #[test]
    fn while_memory_is_short_a_round_loads_one_segment() {
        let due = || vec![id(0), id(1), id(2)];
        assert_eq!(admitted(due(), || false).collect::<Vec<_>>(), [id(0)]);
        let has_spare = std::cell::Cell::new(true);
        let mut round = admitted(due(), || has_spare.get());
        assert_eq!((round.next(), round.next()), (Some(id(0)), Some(id(1))));
        has_spare.set(false);
        assert_eq!(round.next(), None);
    }
}
