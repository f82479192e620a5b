//! Checks every record of a producer's batch, so that consumers of both protocols can read whatever is acknowledged.

use std::time::Duration;

use bytes::Bytes;
use geminga_core::{INFLATE_INLINE_BYTES_MAX, KeyCheck, inflate_elsewhere};
use geminga_kafka_protocol::Code;
use geminga_records::kafka::{Batch, INFLATED_BYTES_MAX, Record, Unfit};
use geminga_runtime::telemetry::TraceContext;
use tokio::{task::yield_now, time::sleep};

use super::{
    configs::{Kept, TimeBounds},
    failure::Failure,
};

/// A refusal names at most this many records.
const NAMED_RECORDS_MAX: usize = 1000;
/// A batch that inflates beyond both of these costs far more than its sender paid, and its connection pauses (S5).
const FREE_RATIO: usize = 100;
const FREE_BYTES: usize = 6 << 20;
/// The pause holds such a connection to 256 MB of inflated records a second.
const BYTES_PER_MICROSECOND: usize = 256;

/// The conditions that a topic sets for its records. The default sets none.
#[derive(Clone, Copy, Default)]
pub(super) struct Rules {
    needs_keys: bool,
    times: Option<TimeBounds>,
    keys: KeyCheck,
}

/// A batch whose records are all valid.
pub(super) struct Checked {
    pub(super) keys: KeyCheck,
    /// The trace context of the first record that is sampled, or empty.
    pub(super) traceparent: String,
}

/// The findings about the records of a readable batch.
#[derive(Default)]
struct Inspected {
    inflated_bytes: usize,
    keys: KeyCheck,
    trace: Option<TraceContext>,
    keyless: Vec<i32>,
    /// The indexes and timestamps of the records outside the bounds.
    out_of_bounds: Vec<(i32, i64)>,
}

impl Rules {
    pub(super) fn new(kept: Kept<'_>, now_ms: u64, keys: KeyCheck) -> Self {
        Self { needs_keys: kept.compacts(), times: TimeBounds::of(kept, now_ms), keys }
    }
}

/// Checks a small batch in this task. A batch that is large, or turns out to be, is checked off the runtime's threads.
pub(super) async fn check(rules: Rules, payload: &Bytes) -> Result<Checked, Failure> {
    let mut inspected = match payload.len() <= INFLATE_INLINE_BYTES_MAX {
        true => inspect(rules, payload, INFLATE_INLINE_BYTES_MAX),
        false => Err(Unfit::InflatesTooFar),
    };
    if matches!(inspected, Err(Unfit::InflatesTooFar)) {
        let payload = payload.clone();
        let check = move || inspect(rules, &payload, INFLATED_BYTES_MAX);
        inspected = Box::pin(inflate_elsewhere(check)).await;
    }
    if Batch::of(payload).is_ok_and(|batch| batch.codec() != 0) {
        match pause_for(payload.len(), inspected.as_ref()) {
            Duration::ZERO => yield_now().await,
            pause => sleep(pause).await,
        }
    }
    let Inspected { keys, trace, keyless, out_of_bounds, .. } = inspected.map_err(refusal)?;
    if !keyless.is_empty() {
        let message = "a compacted topic takes only records with a key";
        return Err(Failure { records: keyless, ..Failure::new(Code::INVALID_RECORD, message) });
    }
    if let (Some(bounds), Some((_, first))) = (rules.times, out_of_bounds.first()) {
        let records = out_of_bounds.iter().map(|(place, _)| *place).collect();
        return Err(Failure { records, ..bounds.refusal(*first) });
    }
    Ok(Checked { keys, traceparent: trace.map(|trace| trace.to_string()).unwrap_or_default() })
}

/// The inflated records are freed when this returns: no budget counts them.
fn inspect(rules: Rules, payload: &Bytes, bytes_max: usize) -> Result<Inspected, Unfit> {
    let mut found = Inspected { keys: rules.keys, ..Inspected::default() };
    let records = Batch::inspect_within(payload, bytes_max, |record| {
        let place = record.place.cast_signed();
        match record.key {
            Some(key) => found.keys.see(key),
            // Compaction would silently drop a record without a key.
            None if rules.needs_keys && found.keyless.len() < NAMED_RECORDS_MAX => {
                found.keyless.push(place);
            }
            None => {}
        }
        if rules.times.is_some_and(|bounds| !bounds.allow(record.time_ms))
            && found.out_of_bounds.len() < NAMED_RECORDS_MAX
        {
            found.out_of_bounds.push((place, record.time_ms));
        }
        found.trace = found.trace.or_else(|| sampled_trace(record));
    })?;
    Ok(Inspected { inflated_bytes: records.bytes(), ..found })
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
        let mut of_large = pin!(check(Rules::default(), &large));
        let waited = timeout(Duration::from_secs(60), &mut of_large).await;
        assert!(waited.is_err(), "it waits for one of the occupied threads");
        assert!(check(Rules::default(), &small).await.is_ok());
        drop(occupied);
        assert!(of_large.await.is_ok());
    }
}
