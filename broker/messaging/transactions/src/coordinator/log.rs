//! Reads and writes a coordinator's log: the data log of its segment, with one batch of records at each offset.
//!
//! Every batch says where the last complete snapshot begins, so a load needs only the last batch to find it. Unlike a cursor log,
//! this one skips no entry by itself: a lost decision could turn a commit into an abort.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use geminga_base::{
    errors::{Refusal, newer},
    storage_errors,
};
use geminga_managed_ledger::{
    ManagedLedger, ProducerError, ProducerIdentity, ProducerOpen, ProducerOpened, PublishBatch,
    PublishError, ReadError, TierPolicy,
};
use geminga_proto::{
    ids::Offset,
    reason::Reason,
    storage::v1::CoordinatorBatch,
    v1::{Codec, PayloadFormat, RecordIndex},
};
use geminga_runtime::budget::ByteBudget;
use prost::Message;
use tokio::time::sleep;

use super::machine::{FORMAT, Replayed};

const READ_BYTES: usize = 1 << 20;
const READ_BATCHES: usize = 4_096;
/// The pause after a write that stored nothing.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The result of a read at one offset.
enum Read {
    /// At least one, from that offset on.
    Batches(Vec<CoordinatorBatch>),
    /// The entries up to this offset are lost.
    Lost(u64),
}

/// Replays a log from its last snapshot. With `accepts_loss` it skips damaged entries.
///
/// # Errors
/// READ_DAMAGED; NEWER_VERSION; SEGMENT_LOADING if the log cannot be read now.
pub(super) async fn replay(
    ledger: &ManagedLedger,
    accepts_loss: bool,
) -> Result<Replayed, Refusal> {
    let (first, end) = (ledger.first_offset().0, ledger.stats().next_offset.0);
    let mut log = Replayed { replay_from: first, end, ..Replayed::default() };
    let mut readable_end = end;
    while readable_end > first {
        match read(ledger, readable_end - 1, 1, accepts_loss).await? {
            Read::Batches(batches) => {
                log.replay_from = batches[0].replay_from;
                break;
            }
            Read::Lost(next) => readable_end = gap_start(ledger, first..readable_end, next).await?,
        }
    }
    let mut at = log.replay_from;
    while at < end {
        // Only a read of one batch tells which entry is damaged.
        let next = match read(ledger, at, READ_BATCHES, false).await {
            Err(refusal) if refusal.reason == Reason::ReadDamaged => {
                read(ledger, at, 1, accepts_loss).await?
            }
            next => next?,
        };
        match next {
            Read::Lost(next) => (log.lost, at) = (log.lost + 1, next),
            Read::Batches(batches) => {
                for batch in batches {
                    if !log.apply(&batch) {
                        damaged(at, "a record is malformed", accepts_loss)?;
                        log.lost += 1;
                    }
                    at += 1;
                }
            }
        }
    }
    Ok(log)
}

/// The first of these offsets that lies in the same gap as the last, which ends at `next`. A restore can leave a gap of 2^32 offsets.
async fn gap_start(ledger: &ManagedLedger, offsets: Range<u64>, next: u64) -> Result<u64, Refusal> {
    let (mut low, mut high) = (offsets.start, offsets.end - 1);
    while low < high {
        let middle = low.midpoint(high);
        match read(ledger, middle, 1, true).await? {
            Read::Lost(its_next) if its_next == next => high = middle,
            _ => low = middle + 1,
        }
    }
    Ok(low)
}

async fn read(
    ledger: &ManagedLedger,
    at: u64,
    batches_max: usize,
    accepts_loss: bool,
) -> Result<Read, Refusal> {
    ledger.exempt_from_throttle();
    let (why, next) = match ledger.read_as_stored(Offset(at), READ_BYTES, batches_max).await {
        Ok(stored) => {
            let in_order = stored.iter().zip(at..).take_while(|(one, at)| one.base_offset.0 == *at);
            // Decoded from a slice, so that the state keeps no read buffer alive.
            let decoded = in_order.map(|(one, _)| CoordinatorBatch::decode(&one.payload[..]));
            let batches: Vec<CoordinatorBatch> =
                decoded.map_while(Result::ok).take_while(|batch| batch.format > 0).collect();
            if let Some(later) = batches.iter().find(|batch| batch.format > FORMAT) {
                return Err(newer(format!("a coordinator's log has the format {}", later.format)));
            }
            if !batches.is_empty() {
                return Ok(Read::Batches(batches));
            }
            ("it cannot be decoded".to_owned(), at + 1)
        }
        // The operator accepted this loss with the restore.
        Err(ReadError::Lost { next }) => return Ok(Read::Lost(next.0.max(at + 1))),
        Err(ReadError::Trimmed { first }) => ("it was trimmed".to_owned(), first.0.max(at + 1)),
        Err(ReadError::Damaged(why)) => (why, at + 1),
        Err(error) => return Err(storage_errors::of_read(&error)),
    };
    damaged(at, &why, accepts_loss)?;
    Ok(Read::Lost(next))
}

fn damaged(at: u64, why: &str, accepts_loss: bool) -> Result<(), Refusal> {
    if accepts_loss {
        return Ok(());
    }
    Err(Refusal::new(Reason::ReadDamaged, format!("entry {at} of its log is damaged ({why})")))
}

/// Appends to a log, one batch at a time.
pub(super) struct Writer {
    ledger: ManagedLedger,
    /// With its last stored sequence.
    producer: Option<(ProducerOpened, u64)>,
    /// Never waits, since one batch is in flight.
    budget: ByteBudget,
    replay_from: u64,
}

impl Writer {
    pub(super) fn new(ledger: ManagedLedger) -> Self {
        Self { ledger, producer: None, budget: ByteBudget::new(1), replay_from: 0 }
    }

    /// Stores a batch at its offset, however long that takes. None if the segment is no longer served here.
    pub(super) async fn append(mut self, offset: u64, batch: CoordinatorBatch) -> Option<Self> {
        let payload = Bytes::from(batch.encode_to_vec());
        while !self.try_append(offset, payload.clone()).await? {
            sleep(RETRY_AFTER).await;
        }
        if std::mem::replace(&mut self.replay_from, batch.replay_from) != batch.replay_from {
            self.ledger.set_policy(TierPolicy {
                deleted_below: Offset(batch.replay_from),
                retention_bytes: Some(u64::MAX),
                ..TierPolicy::default()
            });
        }
        Some(self)
    }

    /// False if nothing was stored.
    async fn try_append(&mut self, offset: u64, payload: Bytes) -> Option<bool> {
        let (producer, last) = match self.producer.take() {
            Some(open) => open,
            None => {
                let open = ProducerOpen::shared(ProducerIdentity::Session, 0);
                match self.ledger.open_producer(open).await {
                    Ok(producer) => (producer, 0),
                    Err(ProducerError::Fenced | ProducerError::Closed) => return None,
                    Err(_) => return Some(false),
                }
            }
        };
        let batch = PublishBatch {
            producer: producer.id.clone(),
            stream_number: producer.stream_number,
            connection: 0,
            prev: last,
            lo: last + 1,
            hi: last + 1,
            count: 1,
            format: PayloadFormat::Native.into(),
            codec: Codec::Unspecified.into(),
            uncompressed_size: payload.len() as u32,
            index: RecordIndex::default(),
            payload,
            expected_offset: Some(Offset(offset)),
            layout_epoch: 0,
            addressee: None,
            divisible_bytes: None,
            txn: None,
            checkpoint: Bytes::new(),
            traceparent: String::new(),
            trace: None,
            permit: self.budget.acquire(0).await,
        };
        match self.ledger.publish(batch).await {
            Ok(_) => self.producer = Some((producer, last + 1)),
            Err(PublishError::Fenced | PublishError::Closed) => return None,
            Err(error @ PublishError::UnexpectedOffset { .. }) => {
                tracing::error!(%error, "a coordinator's log has an entry that it did not write; loading it again");
                return None;
            }
            Err(
                PublishError::NotEnoughBookies(_)
                | PublishError::MetadataUnavailable
                | PublishError::Busy,
            ) => {
                self.producer = Some((producer, last));
                return Some(false);
            }
            Err(error) => {
                tracing::warn!(%error, "failed to write to a coordinator's log; will retry");
                self.ledger.producer_gone(&producer.id, producer.stream_number);
                return Some(false);
            }
        }
        Some(true)
    }
}
