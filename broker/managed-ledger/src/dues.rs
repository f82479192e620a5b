//! Delayed messages and their due times. A message's age counts from its due time, not from its publish time; until then it is not
//! consumer lag. Pure.
//!
//! Offsets are tracked exactly. Due times are tracked per span of neighbouring messages, and a span is due when its last message is
//! due, so the estimate errs on the late side.
//!
//! The same inspection of a batch finds whether it is addressed to one subscription ([`Addressed`]). After its abort marker, the batches
//! of a transaction are addressed to nobody, and not delayed.

use std::{collections::BTreeMap, ops::Range};

use geminga_proto::{
    due_index::DueIndex,
    ids::{Offset, SubscriptionId},
    offset_set::OffsetSet,
    storage::v1::{EntryHeader, dedup_snapshot::DelayedSpan, entry_header::control::Kind},
    txn::{TxnId, TxnOutcome},
};
use prost::Message as _;

use crate::{
    addressed::{Addressed, NOBODY, Run},
    delayed_spans::DelayedSpans,
    due_blocks::near_ranges,
    run_map::RunMap,
};

/// The range of a segment's limit on spans. Beyond half of the limit a whole batch is one span; beyond all of it neighbouring spans
/// are merged.
const SPANS_MAX: usize = 100_000;
const SPANS_MIN: usize = 256;
/// The estimated memory of a span.
const SPAN_BYTES: u64 = 48;
/// The times within a span differ by so much at most, as long as there are few spans.
const SPAN_MS: u64 = 60_000;
/// Beyond so many runs of delayed offsets, the messages between them count as delayed too.
const RUNS_MAX: usize = 16_000_000;

/// A look-up in a set of offsets costs about as much as a visit of this many runs.
const LOOKUP_RUNS: usize = 8;

/// Beyond so many runs of open transactions, further batches count as backlog even after an abort.
const UNDECIDED_MAX: usize = 100_000;

/// See the module's text.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dues {
    delayed: OffsetSet,
    /// First offset -> end (exclusive), and when all delayed messages between them are due, ms.
    spans: BTreeMap<u64, (u64, u64)>,
    /// None: `SPANS_MAX`.
    spans_max: Option<usize>,
    /// Offsets of batches that have not been inspected since the segment was loaded.
    unseen: RunMap<()>,
    /// It tells which of those are not due.
    pub(crate) index: DueIndex,
    /// The batches of open transactions, by transaction and first offset.
    undecided: BTreeMap<(TxnId, u64), Run>,
    /// Unlike `spans`, these also cover what has not been inspected.
    pub(crate) stored_spans: DelayedSpans,
    pub(crate) addressed: Addressed,
    /// Inspected offsets of which no copy is left, in ledgers that are not lost as a whole.
    pub(crate) lost: OffsetSet,
}

/// The times of a batch that has delayed messages, an addressee or a transaction; a marker; or lost messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct Due {
    first: u64,
    published_ms: u64,
    times_ms: Vec<u64>,
    /// In a transaction, this applies only after an abort.
    addressed: Option<Run>,
    txn: Option<TxnId>,
    /// Set for a marker.
    outcome: Option<TxnOutcome>,
    /// Set for messages of which no copy is left: their end.
    lost_end: Option<u64>,
}

/// The messages in `first..end`, of which no copy is left. Their due times are unknown.
pub(crate) fn lost(first: Offset, end: Offset) -> Due {
    Due { first: first.0, lost_end: Some(end.0), ..Due::default() }
}

/// The times of a batch, if it has delayed messages, an addressee or a transaction; the outcome in a marker; or a loss.
pub(crate) fn of(header: &EntryHeader, payload_bytes: usize) -> Option<Due> {
    if let Some(Kind::Marker(marker)) = header.control.as_ref().and_then(|one| one.kind.as_ref()) {
        let outcome = Some(TxnOutcome::from_flag(marker.committed));
        return Some(Due { txn: TxnId::from_bytes(&marker.txn).ok(), outcome, ..Due::default() });
    }
    let (first, published_ms) = (header.base_offset, header.publish_time_ms);
    // A batch with no record kept stands for entries that are lost or unreadable.
    if header.kept_runs == [header.count] {
        return Some(lost(Offset(first), Offset(first + u64::from(header.count))));
    }
    let times_ms = header.index.as_ref().map_or(&[][..], |index| &index.deliver_at_ms[..]);
    let txn = TxnId::from_bytes(&header.txn).ok();
    let addressed = ((header.addressee != 0 || txn.is_some()) && header.count > 0).then(|| Run {
        first,
        end: first + u64::from(header.count),
        addressee: if txn.is_some() { NOBODY } else { SubscriptionId(header.addressee) },
        bytes: (payload_bytes + header.encoded_len()) as u64,
    });
    let matters = addressed.is_some() || times_ms.iter().any(|time| *time > published_ms);
    matters.then(|| {
        let times_ms = times_ms.to_vec();
        Due { first, published_ms, times_ms, addressed, txn, ..Due::default() }
    })
}

impl Dues {
    /// Creates the state in which nothing below `seen_from` has been inspected.
    pub(crate) fn unseen_below(seen_from: Offset, stored: &[DelayedSpan]) -> Self {
        let mut dues = Self { stored_spans: DelayedSpans::restore(stored), ..Self::default() };
        dues.unseen.insert(0, seen_from.0, ());
        dues
    }

    /// Whether no message is delayed, and all were inspected.
    pub(crate) fn is_empty(&self) -> bool {
        self.spans.is_empty() && self.unseen.len() == 0
    }

    pub(crate) fn note(&mut self, due: Due) {
        let Due { first, published_ms, times_ms, addressed, txn, outcome, lost_end } = due;
        if let Some(end) = lost_end {
            return self.lost.insert(first, end);
        }
        match (txn, outcome, addressed) {
            (Some(txn), Some(outcome), _) => return self.end_transaction(txn, outcome),
            (Some(txn), None, Some(run)) => self.note_undecided(txn, run),
            (None, _, Some(run)) => self.addressed.note(run),
            (_, _, None) => {}
        }
        let width_ms = if self.spans.len() < self.spans_max() / 2 { SPAN_MS } else { u64::MAX };
        let mut runs: Vec<(u64, u64)> = Vec::new();
        // First offset, end, earliest and latest time.
        let mut spans: Vec<(u64, u64, u64, u64)> = Vec::new();
        for (offset, time) in (first..).zip(times_ms).filter(|(_, time)| *time > published_ms) {
            push_joined(&mut runs, (offset, offset + 1));
            match spans.last_mut() {
                Some(span) if span.3.max(time) - span.2.min(time) <= width_ms => {
                    *span = (span.0, offset + 1, span.2.min(time), span.3.max(time));
                }
                _ => spans.push((offset, offset + 1, time, time)),
            }
        }
        match (self.delayed.last(), runs.last()) {
            (Some(before), Some(last)) if self.delayed.runs() >= RUNS_MAX => {
                self.delayed.insert(before.1.min(first), last.1);
            }
            _ => self.delayed.extend(runs),
        }
        for (first_offset, end_offset, _, due_ms) in spans {
            self.add_span(first_offset, end_offset, due_ms);
            self.stored_spans.add(DelayedSpan { first_offset, end_offset, due_ms }, published_ms);
        }
    }

    fn note_undecided(&mut self, txn: TxnId, run: Run) {
        let is_full = self.undecided.len() >= UNDECIDED_MAX;
        match self.undecided.range_mut((txn, 0)..(txn, run.first)).next_back() {
            Some((_, before)) if before.end == run.first => {
                (before.end, before.bytes) = (run.end, before.bytes + run.bytes);
            }
            _ if is_full => {}
            _ => _ = self.undecided.insert((txn, run.first), run),
        }
    }

    fn end_transaction(&mut self, txn: TxnId, outcome: TxnOutcome) {
        while let Some((&key, &run)) = self.undecided.range((txn, 0)..(txn, u64::MAX)).next() {
            self.undecided.remove(&key);
            if !outcome.is_commit() {
                self.delayed.remove(run.first, run.end);
                self.addressed.note(run);
            }
        }
    }

    fn add_span(&mut self, first: u64, end: u64, due_ms: u64) {
        match self.spans.range_mut(..=first).next_back() {
            // The span is seen again, or is between spans that were merged.
            Some((_, span)) if span.0 > first => *span = (span.0.max(end), span.1.max(due_ms)),
            _ => drop(self.spans.insert(first, (end, due_ms))),
        }
        self.merge_spans();
    }

    fn spans_max(&self) -> usize {
        self.spans_max.unwrap_or(SPANS_MAX)
    }

    /// Whether a limit on the memory of spans can make a difference.
    pub(crate) fn has_many_spans(&self) -> bool {
        self.spans.len() >= SPANS_MIN / 2
    }

    /// Limits the memory of spans.
    pub(crate) fn limit_spans(&mut self, bytes: u64) {
        let spans = usize::try_from(bytes / SPAN_BYTES).unwrap_or(usize::MAX);
        self.spans_max = Some(spans.clamp(SPANS_MIN, SPANS_MAX));
        self.merge_spans();
    }

    fn merge_spans(&mut self) {
        while self.spans.len() > self.spans_max() {
            let mut spans = std::mem::take(&mut self.spans).into_iter();
            while let Some((first, one)) = spans.next() {
                let other = spans.next().map_or(one, |(_, other)| other);
                self.spans.insert(first, (one.0.max(other.0), one.1.max(other.1)));
            }
        }
    }

    /// Records that `first..end` was inspected, and that these were found.
    pub(crate) fn seen(&mut self, first: u64, end: u64, found: impl IntoIterator<Item = Due>) {
        self.unseen.remove(first, end);
        found.into_iter().for_each(|due| self.note(due));
    }

    /// Everything below `first` was trimmed.
    pub(crate) fn forget_below(&mut self, first: Offset) {
        self.unseen.remove(0, first.0);
        self.delayed.remove(0, first.0);
        self.lost.remove(0, first.0);
        self.addressed.forget_below(first.0);
        while let Some(entry) = self.spans.first_entry()
            && entry.get().0 <= first.0
        {
            entry.remove();
        }
    }

    /// The half-open runs that open transactions have published.
    pub(crate) fn undecided_runs(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.undecided.values().map(|run| (run.first, run.end))
    }

    /// The first part of these runs that has not been inspected.
    pub(crate) fn first_unseen(&self, runs: &[(u64, u64)]) -> Option<(u64, u64)> {
        runs.iter().find_map(|(first, end)| {
            self.unseen.within(*first, *end).next().map(|(first, end, ())| (first, end))
        })
    }

    /// The first run of these offsets that has not been inspected, from its first unsettled message on.
    pub(crate) fn first_unseen_of(
        &self,
        settled: &OffsetSet,
        offsets: Range<u64>,
    ) -> Option<(u64, u64)> {
        let unseen = self.unseen.within(offsets.start, offsets.end);
        unseen.map(|(first, end, ())| (settled.next_outside(first), end)).find(|run| run.0 < run.1)
    }

    /// The unsettled runs of these offsets, for questions about the messages that are due at this time. Messages that come due in
    /// random order leave millions of runs. If it is cheaper, those that are known not to be due are left out. Those that
    /// only the index knows are always left out.
    pub(crate) fn maybe_due<'a>(
        &self,
        settled: &'a OffsetSet,
        offsets: Range<u64>,
        now_ms: u64,
    ) -> impl Iterator<Item = (u64, u64)> + use<'a> {
        let later = self.later_if_fewer(settled, &offsets, now_ms).unwrap_or_default();
        let later = later.into_iter().chain([(offsets.end, offsets.end)]);
        let between =
            later.scan(offsets.start, |at, run| Some((std::mem::replace(at, run.1), run.0)));
        // Each range, and whether it is unseen.
        let mut ranges: Vec<(u64, u64, bool)> = Vec::new();
        let has_index = self.has_unseen_in_index(&offsets);
        for (mut at, end) in between.filter(|range| range.0 < range.1) {
            for (first, until, ()) in self.unseen.within(at, end).take_while(|_| has_index) {
                ranges.extend([(at, first, false), (first, until, true)]);
                at = until;
            }
            ranges.push((at, end, false));
        }
        let index = self.index.clone();
        let ranges = ranges.into_iter().flat_map(move |(first, end, is_unseen)| {
            let near = is_unseen.then(|| near_ranges(index.clone(), settled, (first, end), now_ms));
            near.into_iter().flatten().chain((!is_unseen).then_some((first, end)))
        });
        ranges.flat_map(|(first, end)| settled.gaps(first, end))
    }

    /// Whether the index may know any of these offsets that were not inspected.
    fn has_unseen_in_index(&self, offsets: &Range<u64>) -> bool {
        let first = self.index.next_in_page(offsets.start).filter(|first| *first < offsets.end);
        first.is_some_and(|first| self.first_unseen(&[(first, offsets.end)]).is_some())
    }

    /// As [`Self::not_due`], for the unsettled messages of these offsets.
    pub(crate) fn not_due_of(&self, settled: &OffsetSet, offsets: Range<u64>, now_ms: u64) -> u64 {
        if self.has_unseen_in_index(&offsets) {
            let unsettled = offsets.end - offsets.start - settled.count(offsets.start, offsets.end);
            let parts = self.parts(self.maybe_due(settled, offsets, now_ms));
            let due = parts.filter(|part| part.2.is_none_or(|due_ms| due_ms <= now_ms));
            return unsettled - due.map(|part| part.1 - part.0).sum::<u64>();
        }
        match self.later_if_fewer(settled, &offsets, now_ms) {
            Some(later) => {
                later.iter().map(|run| run.1 - run.0 - settled.count(run.0, run.1)).sum()
            }
            None => self.not_due(settled.gaps(offsets.start, offsets.end), now_ms),
        }
    }

    /// The runs of these offsets that are known not to be due, if they are far fewer than the settled runs.
    fn later_if_fewer(
        &self,
        settled: &OffsetSet,
        offsets: &Range<u64>,
        now_ms: u64,
    ) -> Option<Vec<(u64, u64)>> {
        if offsets.is_empty()
            || settled.runs() <= LOOKUP_RUNS * self.delayed.runs() + self.spans.len()
        {
            return None;
        }
        let mut later = Vec::new();
        let parts = self.parts([(offsets.start, offsets.end)].into_iter());
        for (first, end, _) in parts.filter(|part| part.2.is_some_and(|due_ms| due_ms > now_ms)) {
            push_joined(&mut later, (first, end));
        }
        Some(later)
    }

    /// The number of messages in these runs that have not been inspected.
    pub(crate) fn unseen_in(&self, runs: impl Iterator<Item = (u64, u64)>) -> u64 {
        let runs = runs.take_while(|_| self.unseen.len() > 0);
        runs.flat_map(|(first, end)| self.unseen.within(first, end)).map(|run| run.1 - run.0).sum()
    }

    /// Splits ascending runs into parts as (first, end, due time); a part without a time is not known to be delayed.
    fn parts(
        &self,
        runs: impl Iterator<Item = (u64, u64)>,
    ) -> impl Iterator<Item = (u64, u64, Option<u64>)> {
        let mut runs = runs.peekable();
        let mut at = runs.peek().map_or(u64::MAX, |run| run.0);
        let mut delayed = self.delayed.within(at, u64::MAX).peekable();
        let first_span = self.spans.range(..=at).next_back().map_or(at, |(first, _)| *first);
        let mut spans = self.spans.range(first_span..).peekable();
        std::iter::from_fn(move || {
            while runs.next_if(|run| run.1 <= at).is_some() {}
            let (first, end) = runs.peek().map(|run| (run.0.max(at), run.1))?;
            while delayed.next_if(|run| run.1 <= first).is_some() {}
            while spans.next_if(|(_, span)| span.0 <= first).is_some() {}
            let (until, due_ms) = match (delayed.peek().copied(), spans.peek().copied()) {
                (Some(run), Some((begins, span))) => match run.0.max(*begins) {
                    begins if begins > first => (begins, None),
                    _ => (run.1.min(span.0), Some(span.1)),
                },
                _ => (end, None),
            };
            at = until.min(end);
            Some((first, at, due_ms))
        })
    }

    /// The unsettled runs of these offsets, without what is due at or after `from_ms`.
    pub(crate) fn without_later(
        &self,
        settled: &OffsetSet,
        offsets: Range<u64>,
        from_ms: u64,
    ) -> impl Iterator<Item = (u64, u64)> {
        let parts = self.parts(self.maybe_due(settled, offsets, from_ms));
        let mut parts =
            parts.filter(move |part| part.2.is_none_or(|due_ms| due_ms < from_ms)).peekable();
        std::iter::from_fn(move || {
            let (first, mut end, _) = parts.next()?;
            while let Some(part) = parts.next_if(|part| part.0 == end) {
                end = part.1;
            }
            Some((first, end))
        })
    }

    /// The ascending runs of `first..end` outside of which every message is due. After `runs_max` runs they are whole stored spans.
    pub(crate) fn maybe_not_due(
        &self,
        (first, end): (u64, u64),
        now_ms: u64,
        runs_max: usize,
    ) -> OffsetSet {
        let covered = self.stored_spans.offsets(now_ms);
        let mut runs = OffsetSet::default();
        for (first, end) in covered.within(first, end) {
            self.unseen.within(first, end).for_each(|(first, end, ())| runs.insert(first, end));
        }
        let parts = self.parts(covered.within(first, end));
        for (first, part_end, _) in
            parts.filter(|part| part.2.is_some_and(|due_ms| due_ms > now_ms))
        {
            if runs.runs() >= runs_max {
                runs.extend(covered.within(first, end));
                break;
            }
            runs.insert(first, part_end);
        }
        runs
    }

    /// The number of messages in these runs that are known not to be due.
    pub(crate) fn not_due(&self, runs: impl Iterator<Item = (u64, u64)>, now_ms: u64) -> u64 {
        let end = self.spans.last_key_value().map_or(0, |(_, span)| span.0);
        let parts = self.parts(runs).take_while(|part| part.0 < end);
        let later = parts.filter(|part| part.2.is_some_and(|due_ms| due_ms > now_ms));
        later.map(|part| part.1 - part.0).sum()
    }

    /// The time since which the oldest message of these runs has been waiting: its publish time, which `published_ms` returns for
    /// an offset, or its due time. None if none of them is due.
    ///
    /// # Errors
    /// The run that must be inspected first.
    pub(crate) fn oldest_ms(
        &self,
        runs: impl Iterator<Item = (u64, u64)>,
        now_ms: u64,
        published_ms: impl Fn(Offset) -> Option<u64>,
    ) -> Result<Option<u64>, (u64, u64)> {
        let mut oldest: Option<u64> = None;
        for (first, _, due_ms) in self.parts(runs) {
            let Some(due_ms) = due_ms else {
                if let Some(unseen) = self.first_unseen(&[(first, u64::MAX)])
                    && unseen.0 == first
                {
                    return Err(unseen);
                }
                // Later messages were published later.
                return Ok(oldest.into_iter().chain(published_ms(Offset(first))).min());
            };
            oldest = oldest.into_iter().chain((due_ms <= now_ms).then_some(due_ms)).min();
        }
        Ok(oldest)
    }
}

fn push_joined(runs: &mut Vec<(u64, u64)>, run: (u64, u64)) {
    match runs.last_mut() {
        Some(last) if last.1 == run.0 => last.1 = run.1,
        _ => runs.push(run),
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::v1::RecordIndex;
    use proptest::prelude::*;

    use super::*;

    fn batch(first: u64, published_ms: u64, times_ms: &[u64]) -> Option<Due> {
        of(
            &EntryHeader {
                base_offset: first,
                count: times_ms.len() as u32,
                publish_time_ms: published_ms,
                index: Some(RecordIndex { deliver_at_ms: times_ms.to_vec(), ..Default::default() }),
                ..EntryHeader::default()
            },
            0,
        )
    }

    #[test]
    fn near_times_of_a_batch_are_due_together_and_a_time_in_the_past_is_no_delay() {
        let mut dues = Dues::default();
        dues.note(batch(10, 500, &[0, 900, 0, 700, 900_000]).expect("it has delays"));
        let parts: Vec<_> = dues.parts([(10, 15)].into_iter()).map(|part| part.2).collect();
        assert_eq!(parts, [None, Some(900), None, Some(900), Some(900_000)]);
        assert!(batch(10, 500, &[]).is_none() && batch(10, 500, &[0, 500, 3]).is_none());
    }

    #[test]
    fn merged_spans_are_due_late_and_hide_no_message_without_a_delay() {
        let mut dues = Dues::default();
        let batches = 3 * SPANS_MAX as u64;
        for n in 0..batches {
            dues.note(batch(n * 10, 0, &[n + 1]).expect("it has a delay"));
        }
        assert!(dues.spans.len() <= SPANS_MAX);
        let parts: Vec<_> = dues.parts([(50, 52)].into_iter()).collect();
        assert!(matches!(parts[..], [(50, 51, Some(6..=40)), (51, 52, None)]), "{parts:?}");
        assert_eq!(dues.not_due([(0, batches * 10)].into_iter(), 0), batches);
    }

    #[test]
    fn a_lower_limit_on_their_memory_merges_spans_and_makes_no_message_due_early() {
        let mut dues = Dues::default();
        for n in 0..5_000 {
            dues.note(batch(n, 0, &[n + 1]).expect("it has a delay"));
        }
        dues.limit_spans(1_000 * SPAN_BYTES);
        assert_eq!((dues.spans.len(), dues.has_many_spans()), (625, true));
        assert_eq!(dues.not_due([(0, 5_000)].into_iter(), 2_001), 3_000);
    }

    #[test]
    fn what_may_not_be_due_is_exact_where_it_was_inspected_and_has_a_limited_number_of_runs() {
        let before_load = DelayedSpan { first_offset: 2, end_offset: 6, due_ms: 900 };
        let mut dues = Dues::unseen_below(Offset(10), &[before_load]);
        for (first, due_ms) in [(10, 900), (12, 100), (14, 900), (16, 900), (18, 900)] {
            dues.note(batch(first, 0, &[due_ms, 0]).expect("it has a delay"));
        }
        let runs = |range, now_ms, runs_max| {
            dues.maybe_not_due(range, now_ms, runs_max).iter().collect::<Vec<_>>()
        };
        assert_eq!(runs((3, 18), 500, 9), [(3, 6), (10, 11), (14, 15), (16, 17)]);
        assert_eq!(runs((0, 20), 900, 9), []);
        dues.note(batch(20, 0, &[900, 0, 900, 0, 900, 0]).expect("it has delays"));
        assert!(dues.maybe_not_due((20, 26), 500, 1).iter().eq([(20, 21), (22, 25)]));
    }

    #[test]
    fn the_ack_holes_between_messages_that_are_not_due_are_not_visited() {
        let (mut dues, mut acked) = (Dues::default(), OffsetSet::default());
        for n in 0..100 {
            dues.note(batch(n * 1_000, 0, &[400, 900].repeat(500)).expect("it has delays"));
        }
        acked.extend((0..50_000).map(|n| (2 * n, 2 * n + 1)));
        assert!(dues.maybe_due(&acked, 0..100_010, 500).eq([(100_000, 100_010)]));
        assert_eq!(dues.not_due_of(&acked, 0..100_010, 500), 50_000);
    }

    proptest! {
        #[test]
        fn ages_count_from_when_messages_are_due(
            batches in prop::collection::vec(prop::collection::vec(0u64..60, 1..4), 1..20),
            settled in prop::collection::vec(any::<bool>(), 60),
            now in 0u64..80,
            from in 0u64..60,
            other_holes in 0u64..200,
        ) {
            // Batch n is published at n. A unit of time is wider than a span, so all times are exact.
            let ms = |time: u64| time * 2 * SPAN_MS;
            let (mut dues, mut offsets) = (Dues::default(), Vec::new());
            for (published, times) in (0..).map(ms).zip(&batches) {
                let times: Vec<u64> = times.iter().copied().map(ms).collect();
                batch(offsets.len() as u64, published, &times).into_iter().for_each(|due| dues.note(due));
                offsets.extend(times.iter().map(|time| (published, Some(*time).filter(|time| *time > published))));
            }
            let open: Vec<u64> = (0..offsets.len() as u64).filter(|at| !settled[*at as usize]).collect();
            let mut runs = Vec::new();
            open.iter().for_each(|at| push_joined(&mut runs, (*at, at + 1)));
            let times = open.iter().map(|at| offsets[*at as usize]);
            let due: Vec<u64> = times.filter(|(_, due)| due.is_none_or(|due| due <= ms(now)))
                .map(|(published, due)| due.unwrap_or(published)).collect();
            let published = |at: Offset| Some(offsets[at.0 as usize].0);
            let oldest = dues.oldest_ms(runs.iter().copied(), ms(now), published);
            prop_assert_eq!(oldest, Ok(due.iter().copied().min()));
            prop_assert_eq!(dues.not_due(runs.iter().copied(), ms(now)), (open.len() - due.len()) as u64);
            let (mut acked, all) = (OffsetSet::default(), || 0..offsets.len() as u64);
            acked.extend(all().filter(|at| settled[*at as usize]).map(|at| (at, at + 1)));
            acked.extend((0..other_holes).map(|n| (100 + 2 * n, 101 + 2 * n)));
            prop_assert_eq!(dues.not_due_of(&acked, all(), ms(now)), (open.len() - due.len()) as u64);
            prop_assert_eq!(dues.oldest_ms(dues.maybe_due(&acked, all(), ms(now)), ms(now), published), oldest);
            let left: Vec<u64> = dues.without_later(&acked, all(), ms(from)).flat_map(|(a, b)| a..b).collect();
            let expected: Vec<u64> = open.iter().copied()
                .filter(|at| offsets[*at as usize].1.is_none_or(|due| due < ms(from))).collect();
            prop_assert_eq!(left, expected);
            let later = dues.maybe_not_due((0, offsets.len() as u64), ms(now + 20), usize::MAX);
            let is_later = |at: &u64| offsets[*at as usize].1.is_some_and(|due| due > ms(now + 20));
            prop_assert!(later.iter().flat_map(|(a, b)| a..b).eq((0..offsets.len() as u64).filter(is_later)));
            dues.forget_below(Offset(offsets.len() as u64));
            prop_assert!(dues.is_empty() && dues.delayed.is_empty());
        }
    }
}
