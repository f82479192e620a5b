//! Hands out one segment's deliveries, message by message.

use std::{
    mem::take,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use geminga_proto::{
    records::{Damaged, Records},
    v1::{Codec, Delivery, PayloadFormat, RecordIndex},
};
use tokio::time::Instant;

use super::{
    asked::Ask,
    handover::Handover,
    segment_stream::Inbound,
    settles::{NEVER, millis},
    suspects::{Admission, InWork},
    unconverted::why_unconverted,
};
use crate::{
    codec::read_record,
    damage::Damage,
    error::Error,
    message::MessageId,
    record::{Record, StoredRecord},
};

/// Longest reason of a reject or a release, bytes.
pub(crate) const REASON_BYTES_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct Source {
    pub(super) handover: Arc<Handover>,
    /// None for a reader. A subscription rejects messages that cannot be decoded; a reader reports them.
    admission: Option<Admission>,
    current: Option<Current>,
    /// Since all held messages were last lost, every offset below this was handed out, or precedes one that was.
    pub(super) handed_out: u64,
    /// The key of the delivery that was handed out last.
    pub(super) key: u64,
    life: u32,
    pub(super) ended: bool,
}

/// A message with what its settle needs.
#[derive(Debug)]
pub(super) struct Handed {
    pub(super) stored: StoredRecord,
    pub(super) attempt: u32,
    pub(super) key: u64,
    pub(super) work: Option<InWork>,
    pub(super) expires_at: Option<Instant>,
}

/// The reason why no message is returned.
#[derive(Debug)]
pub(crate) enum Trouble {
    /// The message cannot be decoded; the next one may be readable.
    Damage(Damage),
    /// No more messages will arrive.
    End(Error),
}

impl From<Trouble> for Error {
    fn from(trouble: Trouble) -> Self {
        match trouble {
            Trouble::Damage(damage) => damage.into(),
            Trouble::End(error) => error,
        }
    }
}

#[derive(Debug)]
struct Current {
    batch: Batch,
    stream: u64,
    key: u64,
    messages: u64,
    bytes: u64,
    /// The length of the isolation, if its messages are suspects.
    suspect: Option<Duration>,
    arrived_at: Instant,
    /// The TTLs from then on of the messages that are left; 0: none.
    expires_in_ms: std::vec::IntoIter<u64>,
}

impl Source {
    pub(super) fn new(handover: Arc<Handover>, admission: Option<Admission>) -> Self {
        let (handed_out, key, life) = (0, 0, 0);
        Self { handover, admission, current: None, handed_out, key, life, ended: false }
    }

    /// Whether messages of a delivery are left. The next segment is served after them.
    pub(super) fn is_amid_a_batch(&self) -> bool {
        self.current.is_some()
    }

    /// Whether a suspect of this segment must be the consumer's next message.
    pub(super) fn is_admitting(&self) -> bool {
        self.admission.as_ref().is_some_and(Admission::has_begun)
    }

    pub(super) fn poll(
        &mut self,
        segment: u32,
        context: &Context<'_>,
    ) -> Poll<Option<Result<Handed, Trouble>>> {
        loop {
            if let Some(next) = ready!(self.hand_out(segment, context)) {
                return Poll::Ready(Some(next.map_err(Trouble::Damage)));
            }
            if self.ended {
                return Poll::Ready(None);
            }
            let inbound = match self.handover.poll_delivery(context) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Some(Ok(inbound))) => inbound,
                Poll::Ready(Some(Err(error))) => {
                    self.ended = true;
                    return Poll::Ready(Some(Err(Trouble::End(error))));
                }
                Poll::Ready(None) => {
                    self.ended = true;
                    return Poll::Ready(None);
                }
            };
            let Inbound { stream, key, life, mut delivery, offsets, messages, bytes, arrived_at } =
                inbound;
            if life != self.life {
                (self.life, self.handed_out) = (life, 0);
            }
            let suspect =
                delivery.suspect.then(|| Duration::from_millis(delivery.isolation_ms.into()));
            let expires_in_ms = take(&mut delivery.expires_in_ms).into_iter();
            let batch = Batch::open(delivery, offsets);
            self.current = Some(Current {
                batch,
                stream,
                key,
                messages,
                bytes,
                suspect,
                arrived_at,
                expires_in_ms,
            });
        }
    }

    /// Waits until the application may get the next message of the present delivery.
    fn admit(&mut self, context: &Context<'_>) -> Poll<Option<InWork>> {
        let (Some(admission), Some(current)) = (&mut self.admission, &self.current) else {
            return Poll::Ready(None);
        };
        let (handover, key) = (&self.handover, current.key);
        let offset = current.batch.next_offset().unwrap_or_default();
        if current.suspect.is_some()
            && (!handover.is_current(current.stream) || handover.is_revoked(offset, key))
        {
            admission.cancel();
            return Poll::Ready(None);
        }
        let report = |isolated| handover.ask(offset, key, Ask::Start { isolated });
        let (work, turn) = ready!(admission.poll(current.suspect, report, context));
        if let Some(turn) = turn {
            handover.keep_turn((offset, key), turn);
        }
        Poll::Ready(Some(work))
    }

    /// The next message of the present delivery; none when it is over.
    fn hand_out(
        &mut self,
        segment: u32,
        context: &Context<'_>,
    ) -> Poll<Option<Result<Handed, Damage>>> {
        loop {
            let work = ready!(self.admit(context));
            let Some(current) = self.current.as_mut() else { return Poll::Ready(None) };
            let (stream, key, attempt) = (current.stream, current.key, current.batch.attempt);
            let Some(next) = current.batch.next(segment) else { return Poll::Ready(None) };
            let (first, last) = match &next {
                Ok(stored) => (stored.id.offset, stored.id.offset),
                Err(damage) => (damage.first, damage.last),
            };
            // The remaining messages of a broken stream are redelivered on the new one.
            if !(first..=last).all(|_| self.handover.see(stream)) {
                self.current = None;
                return Poll::Ready(None);
            }
            let left_ms = current.expires_in_ms.nth((last - first) as usize).filter(|ms| *ms > 0);
            let expires_at = left_ms.map(|ms| current.arrived_at + millis(ms));
            if current.batch.is_over() {
                self.handover.taken(stream, current.messages, current.bytes);
                self.current = None;
            }
            self.handed_out = self.handed_out.max(last.saturating_add(1));
            self.key = key;
            match next {
                Ok(_) if self.handover.is_revoked(first, key) => {}
                // It has expired at the server too, which removes it.
                Ok(_) if expires_at.is_some_and(|at| at <= Instant::now()) => {
                    drop(self.handover.ask_within(NEVER, first, key, Ask::GIVE_BACK));
                }
                Ok(stored) => {
                    return Poll::Ready(Some(Ok(Handed {
                        stored,
                        attempt,
                        key,
                        work,
                        expires_at,
                    })));
                }
                Err(damage) if self.admission.is_some() => self.reject(&damage, key),
                Err(damage) => return Poll::Ready(Some(Err(damage))),
            }
        }
    }

    /// Rejects messages that cannot be decoded, so that they are dead-lettered instead of being redelivered for ever.
    fn reject(&self, damage: &Damage, key: u64) {
        tracing::warn!(%damage, "messages that cannot be decoded are rejected");
        let reason: Arc<str> = reason_of(damage).into();
        for offset in damage.first..=damage.last {
            if !self.handover.is_revoked(offset, key) {
                // No caller would repeat the reject, so it has no deadline.
                drop(self.handover.ask_within(
                    NEVER,
                    offset,
                    key,
                    Ask::Reject(Arc::clone(&reason)),
                ));
            }
        }
    }
}

/// The reject reason for messages that cannot be decoded, truncated to the allowed length.
pub(crate) fn reason_of(damage: &Damage) -> String {
    shortened(format!("it cannot be decoded: {}", damage.why))
}

/// Truncates a text to the length limit of a reason.
pub(crate) fn shortened(mut reason: String) -> String {
    reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
    reason
}

/// A delivered batch, read message by message.
#[derive(Debug)]
pub(crate) struct Batch {
    records: Result<Records, Damaged>,
    /// The offset after the last message that was read; at first that of the batch.
    at: u64,
    /// The number of the next record.
    place: usize,
    /// There are records only for `offsets`.
    is_sparse: bool,
    /// Offsets to hand out, as inclusive ranges; the next one is the last.
    offsets: Vec<(u64, u64)>,
    producer: Arc<str>,
    publish_time_ms: u64,
    /// The delivery times, priorities and TTLs of its records, if any has one.
    schedules: Option<Box<RecordIndex>>,
    pub(crate) attempt: u32,
}

impl Batch {
    /// `offsets` are ascending and within the batch. A batch that cannot be decoded reports that when it is read.
    pub(crate) fn open(mut delivery: Delivery, mut offsets: Vec<(u64, u64)>) -> Self {
        offsets.reverse();
        let schedules = (delivery.schedule_bytes() > 0).then(|| {
            let index = RecordIndex {
                deliver_at_ms: take(&mut delivery.deliver_at_ms),
                priority: take(&mut delivery.priority),
                ttl_ms: take(&mut delivery.ttl_ms),
                ..RecordIndex::default()
            };
            Box::new(index)
        });
        Self {
            schedules,
            at: delivery.base_offset,
            place: 0,
            is_sparse: delivery.sparse,
            offsets,
            producer: delivery.producer_name.as_str().into(),
            publish_time_ms: delivery.publish_time_ms,
            attempt: delivery.attempt.max(1),
            records: open_records(delivery),
        }
    }

    fn next_offset(&self) -> Option<u64> {
        self.offsets.last().map(|(first, _)| self.at.max(*first))
    }

    fn is_over(&self) -> bool {
        self.offsets.is_empty()
    }

    /// The next message to hand out, or the messages that cannot be decoded. Ranges are ascending and within the batch, which
    /// has its count of records.
    pub(crate) fn next(&mut self, segment: u32) -> Option<Result<StoredRecord, Damage>> {
        let (first, last) = self.offsets.last().copied()?;
        let offset = self.at.max(first);
        let records = match &mut self.records {
            Ok(records) => records,
            Err(why) => {
                self.offsets.pop();
                return Some(Err(Damage::new(segment, (offset, last), why.clone())));
            }
        };
        let passed_by = if self.is_sparse { 0 } else { offset - self.at };
        let place = self.place + passed_by as usize;
        let mut record = read_at(records, passed_by);
        if let (Ok(record), Some(index)) = (&mut record, self.schedules.as_deref()) {
            let schedule = index.schedule(place);
            record.deliver_at_ms = Some(schedule.deliver_at_ms).filter(|time| *time > 0);
            (record.priority, record.ttl_ms) = (schedule.priority, schedule.ttl_ms);
        }
        (self.at, self.place) = (offset + 1, place + 1);
        if offset >= last {
            self.offsets.pop();
        }
        Some(match record {
            Ok(record) => Ok(StoredRecord {
                id: MessageId { segment, offset },
                record,
                publish_time_ms: self.publish_time_ms,
                producer: Arc::clone(&self.producer),
            }),
            Err(why) => Err(Damage::new(segment, (offset, offset), why)),
        })
    }
}

fn open_records(delivery: Delivery) -> Result<Records, Damaged> {
    if delivery.format == i32::from(PayloadFormat::Pulsar) {
        return Err(why_unconverted(&delivery.payload));
    }
    if delivery.format == i32::from(PayloadFormat::KafkaV2) {
        return Err(Damaged(
            "a Kafka batch that is not valid, or inflates to more than native readers take".into(),
        ));
    }
    if delivery.format != i32::from(PayloadFormat::Native) {
        return Err(Damaged(format!("payload format {} is not known here", delivery.format)));
    }
    let codec = Codec::try_from(delivery.codec)
        .map_err(|_| Damaged(format!("codec {} is not known here", delivery.codec)))?;
    Records::open(codec, delivery.uncompressed_size, delivery.record_count(), delivery.payload)
}

/// Skips this many records, and reads the next one.
fn read_at(records: &mut Records, passed_by: u64) -> Result<Record, Damaged> {
    if passed_by > 0 {
        records.skip_many(u32::try_from(passed_by).unwrap_or(u32::MAX))?;
    }
    let encoded = records.read_bytes()?;
    read_record(encoded.ok_or_else(|| Damaged("a message of the batch is not there".into()))?)
}

/// The ranges that a delivery hands over, if they are ascending and within the batch; otherwise none.
pub(crate) fn ranges_of(delivery: &Delivery) -> Option<Vec<(u64, u64)>> {
    let end = delivery.base_offset.checked_add(u64::from(delivery.count))?;
    let mut from = delivery.base_offset;
    let mut ranges = Vec::with_capacity(delivery.deliver.len());
    for range in &delivery.deliver {
        if range.first < from || range.last < range.first || range.last >= end {
            return None;
        }
        from = range.last + 1;
        ranges.push((range.first, range.last));
    }
    (!ranges.is_empty()).then_some(ranges)
}

#[cfg(test)]
mod tests {
    use geminga_proto::v1::{self, OffsetRange, RecordBatch};
    use prost::Message as _;

    use super::*;

    #[test]
    fn a_sparse_delivery_has_the_same_messages_as_a_dense_one() {
        let read = |sparse: bool, present: &[u64]| {
            let value = |offset: &u64| Some(offset.to_string().into());
            let records = present
                .iter()
                .map(|offset| v1::Record { value: value(offset), ..v1::Record::default() });
            let payload = RecordBatch { records: records.collect() }.encode_to_vec();
            let delivery = Delivery {
                base_offset: 10,
                count: 5,
                format: PayloadFormat::Native.into(),
                uncompressed_size: payload.len() as u32,
                payload: payload.into(),
                deliver: vec![
                    OffsetRange { first: 10, last: 11 },
                    OffsetRange { first: 14, last: 14 },
                ],
                deliver_at_ms: present.to_vec(),
                sparse,
                ..Delivery::default()
            };
            let ranges = ranges_of(&delivery).expect("valid");
            let (mut batch, mut found) = (Batch::open(delivery, ranges), Vec::new());
            while let Some(Ok(stored)) = batch.next(0) {
                assert_eq!(stored.record.deliver_at_ms, Some(stored.id.offset));
                found.push((stored.id.offset, stored.record.value.clone()));
            }
            found
        };
        let dense = read(false, &[10, 11, 12, 13, 14]);
        assert_eq!(dense.iter().map(|one| one.0).collect::<Vec<_>>(), [10, 11, 14]);
        assert_eq!(read(true, &[10, 11, 14]), dense);
    }
}
