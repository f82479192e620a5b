//! Applies a topic's configuration to a producer's batch: timestamp bounds, `compression.type` and `LogAppendTime`.

use std::sync::LazyLock;

use bytes::Bytes;
use geminga_kafka_protocol::Code;
use geminga_records::kafka::Batch;
use geminga_runtime::io::Io;

use super::{
    kept::Kept,
    table::{COMPRESSION, COMPRESSIONS, GZIP_LEVEL, TIME_AFTER_MS, TIME_BEFORE_MS, ZSTD_LEVEL},
};
use crate::{append::check_size, client::Client, failure::Failure};

/// A record without a timestamp.
const NO_TIME: i64 = -1;

/// A high level takes seconds for a large batch, so it must not run beside leases and heartbeats.
static COMPRESSORS: LazyLock<Io> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Io::threads("compress", cores.div_ceil(2))
});

/// The form in which a valid batch is stored.
pub(crate) async fn stored_form(
    client: &Client,
    kept: Kept<'_>,
    mut payload: Bytes,
) -> Result<Bytes, Failure> {
    let invalid = |why: geminga_proto::records::Damaged| Failure::new(Code::INVALID_RECORD, why.0);
    let sent_codec = Batch::of(&payload).map_err(invalid)?.codec();
    if let Some((codec, level)) = compression(kept).filter(|(codec, _)| *codec != sent_codec) {
        let work = move || Batch::of(&payload)?.recompressed(codec, level);
        payload = COMPRESSORS.run(work).await.map_err(invalid)?;
        check_size(client, kept, &payload)?;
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

/// The timestamps that a topic takes at one moment.
#[derive(Clone, Copy)]
pub(crate) struct TimeBounds {
    now_ms: i64,
    earliest: i64,
    latest: i64,
}

impl TimeBounds {
    /// None if it takes every timestamp.
    pub(crate) fn of(kept: Kept<'_>, now_ms: u64) -> Option<Self> {
        let now_ms = now_ms.cast_signed();
        let bound = |name| kept.number(name).filter(|ms| *ms < i64::MAX);
        let earliest = bound(TIME_BEFORE_MS).map_or(i64::MIN, |ms| now_ms.saturating_sub(ms));
        let latest = bound(TIME_AFTER_MS).map_or(i64::MAX, |ms| now_ms.saturating_add(ms));
        let is_bounded = (earliest, latest) != (i64::MIN, i64::MAX) && !kept.has_append_time();
        is_bounded.then_some(Self { now_ms, earliest, latest })
    }

    pub(crate) fn allow(self, time_ms: i64) -> bool {
        time_ms == NO_TIME || (self.earliest..=self.latest).contains(&time_ms)
    }

    pub(crate) fn refusal(self, time_ms: i64) -> Failure {
        let name = if time_ms < self.earliest { TIME_BEFORE_MS } else { TIME_AFTER_MS };
        let message = format!(
            "timestamp {time_ms} is further from the broker's time {} than {name} allows; correct the timestamp, or raise that bound",
            self.now_ms
        );
        Failure::new(Code::INVALID_TIMESTAMP, message)
    }
}
