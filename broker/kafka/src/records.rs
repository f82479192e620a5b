//! Checks every record of a producer's batch, so that consumers of both protocols can read whatever is acknowledged.

use std::time::Duration;

use bytes::Bytes;
use geminga_kafka_protocol::Code;
use geminga_managed_ledger::kafka::{Batch, INFLATED_BYTES_MAX, Record, Records, Unfit};
use geminga_runtime::telemetry::TraceContext;
use tokio::{task::yield_now, time::sleep};

use super::{configs::Kept, failure::Failure};
use geminga_core::catalog::Topic;

/// A refusal names at most this many records.
const NAMED_RECORDS_MAX: usize = 1000;
/// A batch that inflates beyond both of these costs far more than its sender paid, and its connection pauses (S5).
const FREE_RATIO: usize = 100;
const FREE_BYTES: usize = 6 << 20;
/// The pause holds such a connection to 256 MB of inflated records a second.
const BYTES_PER_MICROSECOND: usize = 256;

/// A batch whose records are all valid.
pub(super) struct Checked {
    /// As it is to be stored.
    pub(super) payload: Bytes,
    /// The trace context of the first record that is sampled, or empty.
    pub(super) traceparent: String,
    /// The topic places keys by ranges, and a key of the batch belongs to another partition.
    pub(super) has_key_out_of_range: bool,
}

/// Checks the batch, and lets `prepare` make the stored form of it while its records are at hand.
pub(super) async fn check<F: Future<Output = Result<Bytes, Failure>>>(
    topic: &Topic,
    partition: u32,
    payload: Bytes,
    prepare: impl FnOnce(Bytes, Records) -> F,
) -> Result<Checked, Failure> {
    let needs_keys = Kept::of(topic).compacts();
    let has_ranges = topic.segments.len() > 1 && topic.is_placed_by_ranges();
    let (mut keyless, mut trace, mut has_key_out_of_range) = (Vec::new(), None, false);
    let inspected = Batch::inspect(&payload, |record| {
        match record.key {
            Some(key) if has_ranges && !has_key_out_of_range => {
                has_key_out_of_range = topic.segment_of_key(key) != partition;
            }
            // Compaction would drop it, and nobody would know.
            None if needs_keys && keyless.len() < NAMED_RECORDS_MAX => {
                keyless.push(record.place.cast_signed());
            }
            _ => {}
        }
        trace = trace.or_else(|| sampled_trace(record));
    });
    let is_compressed = Batch::of(&payload).is_ok_and(|batch| batch.codec() != 0);
    let pause = is_compressed.then(|| pause_for(payload.len(), inspected.as_ref()));
    let prepared = match inspected {
        Ok(records) if keyless.is_empty() => prepare(payload, records).await,
        Ok(records) => {
            drop(records);
            let message = "a compacted topic takes only records with a key";
            Err(Failure { records: keyless, ..Failure::new(Code::INVALID_RECORD, message) })
        }
        Err(unfit) => Err(refusal(unfit)),
    };
    // The inflated records are freed by now: no budget counts them.
    match pause {
        Some(Duration::ZERO) => yield_now().await,
        Some(pause) => sleep(pause).await,
        None => {}
    }
    let traceparent = trace.map(|trace| trace.to_string()).unwrap_or_default();
    Ok(Checked { payload: prepared?, traceparent, has_key_out_of_range })
}

fn sampled_trace(record: &Record<'_>) -> Option<TraceContext> {
    let (_, value) = record.headers().find(|(name, _)| *name == TraceContext::HEADER.as_bytes())?;
    TraceContext::parse(str::from_utf8(value?).ok()?).ok().filter(TraceContext::is_sampled)
}

fn pause_for(sent: usize, inspected: Result<&Records, &Unfit>) -> Duration {
    let inflated = match inspected {
        Ok(records) => records.bytes(),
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
