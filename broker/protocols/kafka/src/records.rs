//! Checks every record of a producer's batch, so that consumers of both protocols can read whatever is acknowledged. The
//! publish path's check of the topic's rules sees the records in the same pass.

use std::time::Duration;

use bytes::Bytes;
use geminga_kafka_protocol::Code;
use geminga_publish::{INFLATE_INLINE_BYTES_MAX, RuleCheck, SegmentProducer, inflate_elsewhere};
use geminga_records::kafka::{Batch, INFLATED_BYTES_MAX, Record, Unfit};
use geminga_runtime::telemetry::TraceContext;
use tokio::{
    task::{coop::consume_budget, yield_now},
    time::sleep,
};

use super::failure::Failure;

/// A batch that inflates beyond both of these costs far more than its sender paid, and its connection pauses (S5).
const FREE_RATIO: usize = 100;
const FREE_BYTES: usize = 6 << 20;
/// The pause holds such a connection to 256 MB of inflated records a second.
const BYTES_PER_MICROSECOND: usize = 256;
/// After inflating a larger batch, the connection yields to other tasks. The smaller ones of a request reach their segments together.
const UNYIELDING_BYTES_MAX: usize = 16 << 10;

/// A batch whose records are all valid.
pub(super) struct Checked {
    pub(super) rules: RuleCheck,
    /// The trace context of the first record that is sampled, or empty.
    pub(super) traceparent: String,
    /// The highest schema id in a prefix that has a schema header beside it.
    pub(super) contested_schema_id: Option<u32>,
}

/// The findings about the records of a readable batch.
struct Inspected {
    inflated_bytes: usize,
    rules: RuleCheck,
    trace: Option<TraceContext>,
    contested_schema_id: Option<u32>,
}

/// Checks a small batch in this task. A batch that is large, or turns out to be, is checked off the runtime's threads.
pub(super) async fn check(rules: RuleCheck, payload: &Bytes) -> Result<Checked, Failure> {
    let mut inspected = match payload.len() <= INFLATE_INLINE_BYTES_MAX {
        true => inspect(rules.clone(), payload, INFLATE_INLINE_BYTES_MAX),
        false => Err(Unfit::InflatesTooFar),
    };
    if matches!(inspected, Err(Unfit::InflatesTooFar)) {
        let payload = payload.clone();
        let check = move || inspect(rules, &payload, INFLATED_BYTES_MAX);
        inspected = Box::pin(inflate_elsewhere(check)).await;
    }
    if Batch::of(payload).is_ok_and(|batch| batch.codec() != 0) {
        let is_small = inspected.as_ref().is_ok_and(|it| it.inflated_bytes <= UNYIELDING_BYTES_MAX);
        match pause_for(payload.len(), inspected.as_ref()) {
            Duration::ZERO if is_small => consume_budget().await,
            Duration::ZERO => yield_now().await,
            pause => sleep(pause).await,
        }
    }
    let Inspected { rules, trace, contested_schema_id, .. } = inspected.map_err(refusal)?;
    let traceparent = trace.map(|trace| trace.to_string()).unwrap_or_default();
    Ok(Checked { rules, traceparent, contested_schema_id })
}

/// No budget counts the decompressed bytes, which are freed when this returns.
fn inspect(mut rules: RuleCheck, payload: &Bytes, bytes_max: usize) -> Result<Inspected, Unfit> {
    let mut trace: Option<TraceContext> = None;
    let mut contested_schema_id = None;
    let inflated_bytes = Batch::inspect_within(payload, bytes_max, |record| {
        rules.see(record);
        trace = trace.or_else(|| sampled_trace(record));
        contested_schema_id = contested_schema_id.max(SegmentProducer::contested_schema_id(record));
    })?;
    Ok(Inspected { inflated_bytes, rules, trace, contested_schema_id })
}

fn sampled_trace(record: &Record<'_>) -> Option<TraceContext> {
    let (_, value) = record.headers().find(|(name, _)| *name == TraceContext::HEADER.as_bytes())?;
    TraceContext::parse(str::from_utf8(value?).ok()?).ok().filter(TraceContext::is_sampled)
}

fn pause_for(sent: usize, inspected: Result<&Inspected, &Unfit>) -> Duration {
    let inflated = match inspected {
        Ok(inspected) => inspected.inflated_bytes,
        Err(Unfit::Corrupt) => 0,
        Err(_) => INFLATED_BYTES_MAX,
    };
    if inflated > FREE_BYTES.max(sent * FREE_RATIO) {
        Duration::from_micros((inflated / BYTES_PER_MICROSECOND) as u64)
    } else {
        Duration::ZERO
    }
}

fn refusal(unfit: Unfit) -> Failure {
    let code = match unfit {
        Unfit::Corrupt => Code::CORRUPT_MESSAGE,
        Unfit::TooMany | Unfit::InflatesTooFar | Unfit::RecordTooLarge(_) => {
            Code::MESSAGE_TOO_LARGE
        }
        Unfit::Invalid(_) => Code::INVALID_RECORD,
    };
    Failure::new(code, unfit.to_string())
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, sync::Arc};

    use bytes::BytesMut;
    use futures::poll;
    use kafka_protocol::records::{
        Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
    };
    use tokio::{sync::RwLock, time::timeout};

    use super::*;

    /// One record of zeroes, compressed to almost nothing.
    fn zeroes(bytes: usize) -> Bytes {
        let record = Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: -1,
            producer_id: -1,
            producer_epoch: -1,
            timestamp_type: TimestampType::Creation,
            offset: 0,
            sequence: -1,
            timestamp: 1,
            key: None,
            value: Some(vec![0; bytes].into()),
            headers: Default::default(),
        };
        let options = RecordEncodeOptions { version: 2, compression: Compression::Zstd };
        let mut batch = BytesMut::new();
        RecordBatchEncoder::encode(&mut batch, &[record], &options).expect("encoded");
        batch.freeze()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_batch_that_inflates_far_is_checked_off_the_runtimes_threads() {
        let (small, large) = (zeroes(1_000), zeroes(2 * INFLATE_INLINE_BYTES_MAX));
        let lock = Arc::new(RwLock::new(()));
        let occupied = lock.write().await;
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            let lock = Arc::clone(&lock);
            let waits = inflate_elsewhere(move || drop(lock.blocking_read()));
            assert!(poll!(pin!(waits)).is_pending());
        }
        let mut of_large = pin!(check(RuleCheck::default(), &large));
        let waited = timeout(Duration::from_secs(60), &mut of_large).await;
        assert!(waited.is_err(), "it waits for one of the occupied threads");
        assert!(check(RuleCheck::default(), &small).await.is_ok());
        drop(occupied);
        assert!(of_large.await.is_ok());
    }
}
