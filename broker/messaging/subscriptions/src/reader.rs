//! Reads without a subscription: a stream from a given position. It moves no cursor, settles nothing and delays no consumer.

use std::sync::Arc;

use futures::StreamExt;
use geminga_base::{errors::Refusal, storage_errors};
use geminga_connections::listener::StreamOutbox;
use geminga_managed_ledger::{CompactedReadError, StoredBatch};
use geminga_ownership::{Segment, dispatchers::ConsumeFrames};
use geminga_proto::{
    ids::Offset,
    reason::Reason,
    v1::{
        ConsumeFrame, ConsumeOpened, ConsumeReply, Credit, Delivery, OffsetRange, OpenConsume,
        PayloadFormat, QueueSettings, ReadFrom, ReaderAt, SettleRefused, SubscriptionStart,
        consume_frame::Frame, consume_reply::Reply, read_from::From as Place, settle::Verb,
    },
};
use geminga_runtime::waits::PollOnWake;
use tokio::{
    task::coop::consume_budget,
    time::{Duration, sleep},
};

use crate::{
    Subscriptions,
    handle::invalid,
    parts::{header_of, single_part},
    read_budget,
    reader_filter::ReaderFilter,
    reader_throttle::ReaderThrottle,
    segment_reader::{
        BatchFilter, MissingOffsets, ReadMemory, ReadSource, SegmentRead, SegmentReadLimits,
        SegmentReader,
    },
};

/// Name of the fact in a refusal that says where the segment ends.
pub(super) const NEXT_OFFSET: &str = "next_offset";
/// Bytes that a reader's stream asks for in one read, at most.
const READ_BYTES: u64 = 256 * 1024;
/// Pause after a failed read.
const RETRY: Duration = Duration::from_millis(250);

/// A stored batch as a delivery without handle and attempt: of all its messages, or of those that a compacted view kept.
pub(super) fn as_stored(stored: &StoredBatch) -> Delivery {
    let kept = stored.kept().into_iter();
    delivery_of(
        stored,
        kept.map(|(first, last)| OffsetRange { first: first.0, last: last.0 }).collect(),
    )
}

/// A delivery of these messages of a stored batch, without handle and attempt.
pub(super) fn delivery_of(stored: &StoredBatch, deliver: Vec<OffsetRange>) -> Delivery {
    let index = stored.header.index.as_ref();
    Delivery {
        payload: stored.payload.clone(),
        deliver_at_ms: index.map(|index| index.deliver_at_ms.clone()).unwrap_or_default(),
        priority: index.map(|index| index.priority.clone()).unwrap_or_default(),
        ttl_ms: index.map(|index| index.ttl_ms.clone()).unwrap_or_default(),
        ..header_of(stored, deliver)
    }
}

/// Resolves a position to an offset: the first retained one for a trimmed position, and the end for one beyond it. So a reader of
/// many segments can start at the same number in all of them. A message that only the compacted view has is retained. The end is the
/// last stable offset, or the reader would miss messages that are committed later.
///
/// # Errors
/// INVALID_REQUEST for a missing or unknown position; a read error.
pub async fn offset_of(segment: &Segment, from: Option<ReadFrom>) -> Result<u64, Refusal> {
    let ledger = segment.ledger();
    let (first, end) = (ledger.first_offset_with_view().0, ledger.stable_offset().0);
    match from.and_then(|from| from.from) {
        None => Err(Refusal::request("the position to read from is missing")),
        Some(Place::Offset(offset)) if offset > ledger.next_offset().0 => Ok(end),
        Some(Place::Offset(offset)) => Ok(offset.max(first)),
        Some(Place::At(at)) => match SubscriptionStart::try_from(at) {
            Ok(SubscriptionStart::Earliest) => Ok(first),
            Ok(SubscriptionStart::Latest | SubscriptionStart::Unspecified) => Ok(end),
            Err(_) => Err(Refusal::request(format!("start {at} is unknown"))),
        },
        Some(Place::TimeMs(time)) => {
            let found = ledger.offset_at_time_with_view(time).await;
            Ok(found.map_err(|error| storage_errors::of_read(&error))?.0.max(first))
        }
    }
}

/// As [`offset_of`], for a seek. Everything below counts as settled afterwards, so an offset beyond the end is refused: it may be
/// a time, given by mistake.
///
/// # Errors
/// The same, and INVALID_REQUEST with [`NEXT_OFFSET`] for an offset beyond the end.
pub(super) async fn sought(segment: &Segment, to: Option<ReadFrom>) -> Result<u64, Refusal> {
    let end = segment.ledger().next_offset().0;
    if let Some(Place::Offset(offset)) = to.and_then(|to| to.from)
        && offset > end
    {
        let message = format!(
            "offset {offset} is beyond the end of segment {}, whose next offset is {end}; to seek to a time, use time_ms",
            segment.id().segment
        );
        return Err(Refusal::request(message).with(NEXT_OFFSET, end));
    }
    offset_of(segment, to).await
}

/// The start of a compacted reader, and the compaction horizon at that time.
/// A reader that starts at an offset has no horizon, since it may continue an earlier stream.
pub(super) async fn compacted_from(
    segment: &Segment,
    from: Option<ReadFrom>,
) -> Result<(u64, Option<Offset>), Refusal> {
    let ledger = segment.ledger();
    let since = ledger.compaction().compacted_to;
    let end = ledger.next_offset().0;
    match from.and_then(|from| from.from) {
        Some(Place::Offset(0)) => Ok((0, Some(since))),
        Some(Place::Offset(offset)) if offset > end => Ok((ledger.stable_offset().0, None)),
        Some(Place::Offset(offset)) => Ok((offset, None)),
        Some(Place::At(at)) if at == i32::from(SubscriptionStart::Earliest) => Ok((0, Some(since))),
        _ => Ok((offset_of(segment, from).await?, Some(since))),
    }
}

/// The part of a delivery at or after `from`, with at most `limit` messages.
pub(super) fn cut(mut delivery: Delivery, from: u64, limit: u64) -> Delivery {
    let mut left = limit;
    delivery.deliver.retain_mut(|range| {
        range.first = range.first.max(from);
        if range.first > range.last || left == 0 {
            return false;
        }
        range.last = range.last.min(range.first + left - 1);
        left -= range.last + 1 - range.first;
        true
    });
    delivery
}

/// A reader's stream.
pub(super) struct Reader {
    pub(super) shared: Arc<Subscriptions>,
    pub(super) segment: Arc<Segment>,
    pub(super) layout_epoch: u64,
    pub(super) next: u64,
    /// Set if the reader reads the compacted view below its horizon.
    pub(super) compacted: Option<Compacted>,
    /// The format whose batches come as stored, and whole: `used` may then exceed `granted`.
    pub(super) whole_batches: PayloadFormat,
    pub(super) granted: (u64, u64),
    pub(super) used: (u64, u64),
    /// The offsets that the last read passed, if it found nothing to deliver. The next read asks for more, so that a long run of
    /// aborted or unwanted messages takes few reads however small the credit is.
    pub(super) skipped: u64,
    pub(super) filter: Option<ReaderFilter>,
    pub(super) reader_throttle: ReaderThrottle,
}

/// For a compacted reader: the horizon when it began; none for one that may continue an earlier stream.
#[derive(Clone, Copy)]
pub(super) struct Compacted {
    pub(super) since: Option<Offset>,
}

/// Determines the start and the mode of a reader.
///
/// # Errors
/// As [`offset_of`]; STANDBY for an offset that a copy has not reached, since a start at its end would repeat messages.
pub(super) async fn begin(
    segment: &Segment,
    open: &OpenConsume,
) -> Result<(u64, Option<Compacted>), Refusal> {
    if let Some(Place::Offset(offset)) = open.reader.and_then(|from| from.from)
        && segment.is_standby()
        && offset > segment.ledger().next_offset().0
    {
        let message = format!(
            "this standby has not copied offset {offset}: use the other cluster, or try again"
        );
        return Err(Refusal::new(Reason::Standby, message));
    }
    if open.compacted {
        let (next, since) = compacted_from(segment, open.reader).await?;
        return Ok((next, Some(Compacted { since })));
    }
    Ok((offset_of(segment, open.reader).await?, None))
}

pub(super) fn superseded() -> Refusal {
    Refusal::request(
        "the compacted view that this reader began with was replaced too long ago: start reading again",
    )
}

#[expect(clippy::large_enum_variant, reason = "one at a time, on the stack")]
enum Event {
    Woken,
    ReaderThrottle,
    Frame(Option<Result<ConsumeFrame, Refusal>>),
}

impl Reader {
    /// Runs until the client leaves, the segment ends, or the broker stops.
    ///
    /// # Errors
    /// The reason why the stream ended.
    pub(super) async fn run(
        mut self,
        frames: ConsumeFrames,
        outbox: &StreamOutbox<ConsumeReply>,
    ) -> Result<(), Refusal> {
        let served = self.serve(frames, outbox).await;
        let Some(go_away) = self.segment.moved() else { return served };
        outbox.reply(Reply::GoAway(self.shared.core.keeping_zone(self.segment.id(), go_away)));
        Ok(())
    }

    async fn serve(
        &mut self,
        mut frames: ConsumeFrames,
        outbox: &StreamOutbox<ConsumeReply>,
    ) -> Result<(), Refusal> {
        let (shared, segment) = (Arc::clone(&self.shared), Arc::clone(&self.segment));
        let mut end = segment.ledger().stable();
        let mut ended = PollOnWake::new(segment.ended());
        let mut stop_notice = PollOnWake::new(shared.core.stop_notice(&segment));
        outbox.push(self.opened(), 0);
        loop {
            let last = end.borrow_and_update().0;
            if self.goes_on(last, outbox) {
                let pause = tokio::select! {
                    biased;
                    why = &mut ended => return Err(why),
                    read = self.read(outbox) => read?,
                };
                if pause {
                    sleep(RETRY).await;
                }
                if outbox.is_gone() {
                    return Ok(());
                }
            }
            consume_budget().await; // skipping cached batches never waits
            let more = self.goes_on(last, outbox);
            let event = tokio::select! {
                biased;
                why = &mut ended => return Err(why),
                go_away = &mut stop_notice => {
                    outbox.reply(Reply::GoAway(go_away));
                    return Ok(());
                }
                () = outbox.changed() => Event::Woken,
                () = self.reader_throttle.changed() => Event::ReaderThrottle,
                frame = frames.next(), if outbox.is_open() => Event::Frame(frame),
                changed = end.changed() => match changed {
                    Ok(()) => Event::Woken,
                    Err(_) => return Err(segment.ended().await),
                },
                () = std::future::ready(()), if more => Event::Woken,
            };
            match event {
                Event::Woken => {}
                Event::ReaderThrottle => {
                    if self.reader_throttle.check_liveness(&shared.core, &segment, outbox)? {
                        return Ok(());
                    }
                }
                Event::Frame(None) => return Ok(()),
                Event::Frame(Some(Err(_))) if outbox.is_gone() => return Ok(()),
                Event::Frame(Some(Err(refusal))) => return Err(refusal),
                Event::Frame(Some(Ok(frame))) => self.frame(outbox, frame)?,
            }
            if outbox.is_gone() {
                return Ok(());
            }
        }
    }

    fn opened(&self) -> ConsumeReply {
        let opened = ConsumeOpened {
            mark_delete_next: self.next,
            layout_epoch: self.layout_epoch,
            epoch: self.segment.ledger().client_epoch().0,
            compacted_to: match self.compacted {
                Some(_) => self.segment.ledger().compaction().compacted_to.0,
                None => 0,
            },
            feature_level: geminga_proto::FEATURE_LEVEL,
            // An older broker that relays the stream drops the filter, so the client needs to see that it is applied.
            queue: self.filter.as_ref().map(|filter| QueueSettings {
                filter: filter.text().to_owned(),
                ..QueueSettings::default()
            }),
            ..ConsumeOpened::default()
        };
        ConsumeReply { reply: Some(Reply::Opened(opened)) }
    }

    fn wants(&self, end: u64) -> bool {
        self.next < end && self.used.0 < self.granted.0 && self.used.1 < self.granted.1
    }

    /// Whether the reader continues: there are messages, its credit and its rate allow them, and the outbox is open.
    fn goes_on(&mut self, end: u64, outbox: &StreamOutbox<ConsumeReply>) -> bool {
        let has_demand = self.wants(end) && outbox.is_open();
        self.reader_throttle.passes(has_demand, &self.shared.metrics) && has_demand
    }

    /// Reads and delivers what the credit allows. True: nothing was read, try again after a pause.
    async fn read(&mut self, outbox: &StreamOutbox<ConsumeReply>) -> Result<bool, Refusal> {
        let messages = (self.granted.0 - self.used.0).saturating_add(2 * self.skipped);
        let messages = messages.min(usize::MAX as u64);
        let bytes = (self.granted.1 - self.used.1).min(READ_BYTES);
        let tenant = read_budget::reader_of(&self.segment, None).tenant;
        let has_too_much = self.shared.core.shares.has_too_much_unsent(tenant);
        if has_too_much && outbox.is_client_behind() {
            return Ok(true);
        }
        let bytes = if has_too_much { bytes.min(read_budget::READ_BYTES_MIN) } else { bytes };
        if read_budget::is_scarce(&self.shared.core.dispatch_bytes) {
            outbox.drained().await;
        }
        let limits = SegmentReadLimits {
            bytes_max: bytes,
            messages_max: messages as usize,
            memory: ReadMemory::BudgetUntilWritten,
            missing: MissingOffsets::Skip,
            batches: BatchFilter::Deliverable,
        };
        let mut reader =
            SegmentReader::new(&self.shared.core, &self.segment, self.source(), Offset(self.next));
        let read = match reader.next(limits).await {
            Ok(read) => read,
            Err(CompactedReadError::Superseded) => return Err(superseded()),
            Err(CompactedReadError::Read(error)) => {
                let refusal = storage_errors::of_read(&error);
                let ends = matches!(
                    refusal.reason,
                    Reason::SegmentFenced | Reason::ReadDamaged | Reason::NewerVersion
                );
                return if ends { Err(refusal) } else { Ok(true) };
            }
        };
        let SegmentRead { turn: _turn, mut permit, batches, skipped_missing } = read;
        let next = reader.position();
        if skipped_missing {
            self.next = next.0;
            return Ok(false);
        }
        let nothing = batches.is_empty() && next.0 <= self.next;
        self.skipped = next.0.saturating_sub(self.next);
        let mut all = true;
        for stored in batches {
            let left = self.granted.0.saturating_sub(self.used.0);
            let passes = self.reader_throttle.passes(true, &self.shared.metrics);
            if left == 0 || self.used.1 >= self.granted.1 || !passes {
                return Ok(false);
            }
            let mut whole = as_stored(&stored);
            if let Some(filter) = &mut self.filter {
                let matching =
                    Box::pin(filter.matching(&self.shared.core, &stored, &whole.deliver)).await;
                whole.deliver = matching;
            }
            let last = whole.deliver.last().map(|range| range.last);
            let is_kept_whole =
                self.whole_batches != PayloadFormat::Unspecified && stored.is_indivisible();
            let limit = if is_kept_whole { stored.header.count.into() } else { left };
            let mut delivery = cut(whole, self.next, limit);
            let Some(end) = delivery.deliver.last().map(|range| range.last) else { continue };
            let messages: u64 = delivery.deliver.iter().map(|r| r.last + 1 - r.first).sum();
            // Otherwise a reader with little credit would get a large batch again and again.
            if let [only] = delivery.deliver[..]
                && stored.header.kept_runs.is_empty()
                && let Some(part) = single_part(&stored, (only.first, only.last + 1))
            {
                delivery = part;
            }
            let bytes = delivery.payload.len();
            self.skipped = 0;
            self.used.0 += messages;
            self.used.1 += bytes as u64;
            // After its last kept message the rest of a batch is skipped.
            all = last == Some(end);
            self.next = if all { stored.end().0 } else { end + 1 };
            self.reader_throttle.took(messages, bytes as u64, &self.shared.metrics);
            self.shared.core.metrics.dispatch_messages.inc_by(messages);
            self.shared.core.metrics.dispatch_bytes.inc_by(bytes as u64);
            let queued_bytes = bytes + delivery.schedule_bytes();
            let reply = ConsumeReply { reply: Some(Reply::Delivery(delivery)) };
            outbox.push_holding(
                reply,
                queued_bytes,
                permit.as_mut().map(|permit| Arc::new(permit.split(bytes as u64))),
            );
        }
        if all {
            self.next = self.next.max(next.0);
        }
        Ok(nothing)
    }

    fn source(&self) -> ReadSource {
        match self.compacted {
            Some(Compacted { since }) => {
                ReadSource::Compacted { format: self.whole_batches, since }
            }
            None => ReadSource::Log(self.whole_batches),
        }
    }

    fn frame(
        &mut self,
        outbox: &StreamOutbox<ConsumeReply>,
        frame: ConsumeFrame,
    ) -> Result<(), Refusal> {
        self.reader_throttle.heard();
        match frame.frame {
            Some(Frame::Credit(Credit { messages, bytes })) => {
                self.granted = (self.granted.0.max(messages), self.granted.1.max(bytes));
            }
            Some(Frame::Ping(ping)) => {
                // The reader's position, including messages that the view omits, so that a client that reads a table knows when it
                // is complete.
                let at = ReaderAt { next_offset: self.next };
                outbox.reply(Reply::ReaderAt(at));
                outbox.reply(Reply::Pong(ping));
            }
            Some(Frame::Settle(settle)) => {
                let _nothing_to_settle: Option<Verb> = settle.verb;
                let refused: SettleRefused =
                    invalid("a reader holds nothing that could be settled")
                        .settle_refused(settle.token);
                outbox.reply(Reply::SettleRefused(refused));
            }
            // A reader holds nothing that could be given back.
            Some(Frame::Leave(_) | Frame::Flush(_)) => {}
            Some(Frame::Open(_)) => {
                return Err(Refusal::new(Reason::UnexpectedFrame, "the stream is already open"));
            }
            None => {
                return Err(Refusal::new(Reason::UnexpectedFrame, "a frame of an unknown kind"));
            }
            Some(_) => {
                let message = "the frame is for consumers of a subscription; a reader stops by closing its stream";
                return Err(Refusal::new(Reason::UnexpectedFrame, message));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::storage::v1::EntryHeader;

    use super::*;

    fn stored(kept_runs: &[u32]) -> StoredBatch {
        let kept_runs = kept_runs.to_vec();
        let header =
            EntryHeader { base_offset: 10, count: 10, kept_runs, ..EntryHeader::default() };
        StoredBatch { base_offset: Offset(10), header, payload: "payload".into() }
    }

    fn ranges(delivery: &Delivery) -> Vec<(u64, u64)> {
        delivery.deliver.iter().map(|range| (range.first, range.last)).collect()
    }

    #[test]
    fn a_delivery_names_what_is_kept_from_the_readers_place_on_and_no_more_than_it_may_have() {
        let whole = |from, limit| ranges(&cut(as_stored(&stored(&[])), from, limit));
        assert_eq!(whole(0, 100), [(10, 19)]);
        assert_eq!(whole(13, 4), [(13, 16)]);
        let kept = |from, limit| ranges(&cut(as_stored(&stored(&[1, 2, 3, 1, 1, 2])), from, limit));
        assert_eq!(kept(0, 100), [(11, 12), (16, 16), (18, 19)]);
        assert_eq!(kept(12, 2), [(12, 12), (16, 16)]);
        assert_eq!(kept(13, 2), [(16, 16), (18, 18)]);
        assert_eq!(kept(20, 2), []);
        let delivery = as_stored(&stored(&[1, 2]));
        assert_eq!((delivery.base_offset, delivery.count), (10, 10), "offsets stay as they are");
    }
}
