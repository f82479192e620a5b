//! Applies a topic's configuration to a producer's batch: timestamp bounds, `compression.type` and `LogAppendTime`.

use std::sync::LazyLock;

use bytes::Bytes;
use geminga_kafka_protocol::Code;
use geminga_managed_ledger::{
    Stored,
    kafka::{Batch, Records},
};
use geminga_runtime::io::Io;

use super::{
    kept::Kept,
    table::{COMPRESSION, COMPRESSIONS, GZIP_LEVEL, TIME_AFTER_MS, TIME_BEFORE_MS, ZSTD_LEVEL},
};
use crate::{append::check_size, client::Client, failure::Failure};
use geminga_core::{catalog::Topic, ownership::Segment};

/// Of a refused batch, so many records are named.
const NAMED_RECORDS_MAX: usize = 1000;
/// A record without a timestamp.
const NO_TIME: i64 = -1;

/// A high level takes seconds for a large batch, so it must not run beside leases and heartbeats.
static COMPRESSORS: LazyLock<Io> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Io::threads("compress", cores.div_ceil(2))
});

/// The batch to publish, for a valid one and its records.
pub(crate) async fn admit(
    client: &Client,
    topic: &Topic,
    mut payload: Bytes,
    records: Records,
) -> Result<Bytes, Failure> {
    let kept = Kept::of(topic);
    let invalid = |why: geminga_proto::records::Damaged| Failure::new(Code::INVALID_RECORD, why.0);
    if !kept.has_append_time() {
        check_times(kept, &records, client.shared().catalog.now_ms().cast_signed())?;
    }
    // Batches that wait for a compressor must not hold their inflated records.
    drop(records);
    let sent_codec = Batch::of(&payload).map_err(invalid)?.codec();
    if let Some((codec, level)) = compression(kept).filter(|(codec, _)| *codec != sent_codec) {
        let work = move || Batch::of(&payload)?.recompressed(codec, level);
        payload = COMPRESSORS.run(work).await.map_err(invalid)?;
        check_size(client, topic, &payload)?;
    }
    if kept.has_append_time() {
        payload = Batch::of(&payload).map_err(invalid)?.for_append_time();
    }
    Ok(payload)
}

/// The codec that batches are stored with, and its level; none keeps the producer's. LZ4 has one level here.
fn compression(kept: Kept<'_>) -> Option<(u16, Option<i32>)> {
    let name = kept.text(COMPRESSION).filter(|name| *name != "producer")?;
    let level = match name {
        "gzip" => kept.number(GZIP_LEVEL).filter(|level| *level > 0),
        "zstd" => kept.number(ZSTD_LEVEL),
        _ => None,
    };
    let codec = COMPRESSIONS.iter().position(|known| *known == name)?;
    Some((codec as u16, level.map(|level| level as i32)))
}

fn check_times(kept: Kept<'_>, records: &Records, now_ms: i64) -> Result<(), Failure> {
    let bound = |name| kept.number(name).filter(|ms| *ms < i64::MAX);
    let earliest = bound(TIME_BEFORE_MS).map_or(i64::MIN, |ms| now_ms.saturating_sub(ms));
    let latest = bound(TIME_AFTER_MS).map_or(i64::MAX, |ms| now_ms.saturating_add(ms));
    if (earliest, latest) == (i64::MIN, i64::MAX) {
        return Ok(());
    }
    let times = records.iter().flatten().map(|record| record.time_ms);
    let outside =
        (0..).zip(times).filter(|(_, ms)| *ms != NO_TIME && !(earliest..=latest).contains(ms));
    let (records, times): (Vec<i32>, Vec<i64>) = outside.take(NAMED_RECORDS_MAX).unzip();
    let Some(&first) = times.first() else { return Ok(()) };
    let name = if first < earliest { TIME_BEFORE_MS } else { TIME_AFTER_MS };
    let message = format!(
        "timestamp {first} is further from the broker's time {now_ms} than {name} allows; correct the timestamp, or raise that bound"
    );
    Err(Failure { records, ..Failure::new(Code::INVALID_TIMESTAMP, message) })
}

/// The timestamp of a stored batch on a topic with `LogAppendTime`. A batch that is sent again is answered with that of its first copy,
/// as long as that can be read.
pub(crate) async fn append_time_ms(segment: &Segment, stored: &Stored) -> Option<i64> {
    if let Some(time_ms) = stored.publish_time_ms {
        return Some(time_ms.cast_signed());
    }
    let first = segment.ledger().read_as_stored(stored.base_offset?, 1, 1).await.ok()?;
    Batch::of(&first.first()?.payload).ok()?.append_time_ms()
}
