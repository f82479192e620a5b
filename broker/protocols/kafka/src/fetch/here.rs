//! Reads the partitions that this broker owns.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use bytes::Bytes;
use futures::future::join_all;
use geminga_groups::{Isolation, ReadBatch, ReadOutcome, ReadableSegment};
use geminga_kafka_protocol::{Code, messages::FetchedPartition};
use geminga_proto::ids::Offset;
use geminga_publish::OmittedRun;
use geminga_records::kafka::{abort_marker, skip};
use geminga_runtime::budget::Permit;
use geminga_subscriptions::conversion::ConversionCharge;
use tokio::time::{Instant, timeout};

use super::{
    Fetch, Key, PLACING_MAX, PartitionAnswer, READ_MAX,
    format::{ClientBatch, KafkaFormat, pieces},
    isolation, late,
};
use crate::failure::Failure;

/// Partitions that are read at the same time. Each may bring one batch more than it should.
const READS_AT_ONCE: usize = 16;
/// Some clients with older versions of Fetch hand a marker to the application, as segmentio/kafka-go does.
const HIDES_MARKERS_SINCE: i16 = 11;
/// Part of that client's default id. The version alone does not tell it from Sarama, which needs a fetch for each offset of a gap.
const KAFKA_GO: &str = "kafka-go";
/// Fewer bytes are not worth a follower's read from a bookie.
const OMITTED_BYTES_MIN: usize = 512;

/// The wait for the memory of a converted batch. An answer waits only while it is empty, so it holds no such memory then, and once.
enum ChargeWait {
    Allowed,
    /// With the partition that has waited, and the charge that it got.
    Over(usize, Option<ConversionCharge>),
}

/// A partition that is read.
pub(super) struct LocalPart<'a> {
    key: Key,
    pub(super) reader: ReadableSegment<'a>,
    /// The client's offset, and that of the next read.
    from: u64,
    next: u64,
    turn: u64,
    pub(super) bytes_left: usize,
    pub(super) answer: FetchedPartition,
    /// Consecutive batches that a follower could read by itself: their offsets, and their pieces in the answer.
    runs: Vec<(Range<Offset>, Range<usize>)>,
}

impl<'a> LocalPart<'a> {
    pub(super) fn new(
        key: Key,
        reader: ReadableSegment<'a>,
        from: u64,
        turn: u64,
        bytes_max: i32,
    ) -> Self {
        let answer = FetchedPartition { partition_index: key.1, ..FetchedPartition::default() };
        Self {
            key,
            reader,
            from,
            next: from,
            turn,
            bytes_left: bytes_max.max(1) as usize,
            answer,
            runs: Vec::new(),
        }
    }

    /// Takes the runs that are on bookies out of the answer.
    async fn omit_runs(&mut self) -> Vec<OmittedRun> {
        let size = |pieces: &[Bytes]| pieces.iter().map(Bytes::len).sum::<usize>();
        let (records, mut omitted) = (&mut self.answer.records.0, Vec::new());
        let (mut position, mut counted) = (0, 0);
        for (offsets, pieces) in std::mem::take(&mut self.runs) {
            let bytes = size(&records[pieces.clone()]);
            if bytes >= OMITTED_BYTES_MIN
                && let run @ Some(_) = self.reader.stored_run(offsets.start, offsets.end).await
            {
                position += size(&records[counted..pieces.start]) as u64;
                counted = pieces.end;
                records[pieces].fill(Bytes::new());
                omitted.push(OmittedRun { partition: 0, position, bytes: bytes as u64, run });
            }
        }
        omitted
    }
}

impl Fetch<'_> {
    /// Batches that were read before a failure are returned; the client gets the failure with its next request.
    pub(super) fn fail_here(&mut self, n: usize, failure: Failure) {
        let part = &mut self.local[n];
        if part.answer.records.0.is_empty() {
            part.answer.error_code = self.client.tell(failure.of_read()).0;
        }
        (part.bytes_left, self.is_due) = (0, true);
        self.state.wake_after(&part.key, std::future::ready(()));
    }

    /// Reads these partitions, and leaves a wait for each.
    pub(super) async fn read_here(&mut self, mut due: Vec<usize>) {
        due.sort_unstable_by_key(|n| self.local[*n].turn);
        let bytes_max = self.bytes_max().div_ceil(1 + self.owner_count());
        let mut wait = ChargeWait::Allowed;
        while let Some((n, bytes)) = self.read(&due, bytes_max, wait).await {
            wait = ChargeWait::Over(n, Box::pin(self.local[n].reader.await_charge(bytes)).await);
        }
        for n in due {
            let LocalPart { key, reader, next, answer, .. } = &mut self.local[n];
            // In this order, so that none is above the next.
            answer.log_start_offset = reader.start().cast_signed();
            let ends = reader.ends();
            answer.last_stable_offset = ends.stable_offset.cast_signed();
            answer.high_watermark = ends.log_end.cast_signed();
            if self.is_due && self.client.session.is_relayed() {
                continue;
            }
            let moved = reader.moved(ends);
            if *next < reader.end() {
                let pause = reader.pause();
                self.state.wake_after(key, async move {
                    let _or_pause_is_over = timeout(pause, moved).await;
                });
            } else {
                self.state.wake_after(key, moved);
            }
        }
    }

    pub(super) async fn finish_here(&mut self, has_waited: bool) {
        // librdkafka's position follows only records and markers, and applications wait for it to reach the end offset.
        let takes_marker = self.header.version >= HIDES_MARKERS_SINCE
            && isolation(self.request.isolation_level) == Isolation::Committed;
        let mut allowed: BTreeSet<Arc<str>> = BTreeSet::new();
        for mut part in std::mem::take(&mut self.local) {
            // Only offsets without records were passed. A client that reads up to the end offset must get past them too.
            let answer = &mut part.answer;
            if part.from < part.next
                && answer.records.0.is_empty()
                && answer.error_code == Code::NONE
            {
                answer.records.0.extend(match takes_marker {
                    true => abort_marker().at(Offset(part.next - 1)),
                    false => skip(Offset(part.from), Offset(part.next)),
                });
            }
            // A grant may have been taken away meanwhile.
            if has_waited && !answer.records.0.is_empty() && !allowed.contains(&part.key.0) {
                if let Err(refusal) = part.reader.check_access() {
                    self.fail(part.key, None, refusal.into());
                    continue;
                }
                allowed.insert(Arc::clone(&part.key.0));
            }
            let omitted = part.omit_runs().await;
            let LocalPart { key, reader, next, answer: fetched, .. } = part;
            let pause = Some(reader.pause())
                .filter(|pause| !pause.is_zero() || next < reader.end() || !reader.has_rate());
            self.answers.insert(key, PartitionAnswer { fetched, omitted, pause });
        }
    }

    /// Reads what there is, in this order, until the answer has `bytes_max`. It ends early at a partition that may wait for a charge, and
    /// returns that with the bytes.
    async fn read(
        &mut self,
        due: &[usize],
        bytes_max: usize,
        mut wait: ChargeWait,
    ) -> Option<(usize, u64)> {
        let has_markers =
            self.header.version >= HIDES_MARKERS_SINCE || !self.header.client_id.contains(KAFKA_GO);
        // A follower gets the places of the batches, and not their bytes.
        let buffers = self.client.kafka.fetch_buffers.pool().filter(|_| !self.omits);
        let shared = std::mem::take(&mut self.shared).for_partitions(self.local.len());
        let metrics = &self.client.kafka.metrics;
        let format = KafkaFormat { metrics, has_markers, buffers, shared };
        let has_more = |part: &LocalPart<'_>| {
            part.bytes_left > 0 && part.next < part.reader.end() && part.reader.pause().is_zero()
        };
        let mut due = due.to_vec();
        due.retain(|n| has_more(&self.local[*n]));
        self.held.reserve(due.len());
        let mut due = due.into_iter().peekable();
        let began = Instant::now();
        while due.peek().is_some() && self.bytes < bytes_max && began.elapsed() < PLACING_MAX {
            let (mut capacity, mut wave) =
                (bytes_max - self.bytes, Vec::with_capacity(READS_AT_ONCE));
            while capacity > 0
                && wave.len() < READS_AT_ONCE
                && let Some(n) = due.next()
            {
                let bytes = self.local[n].bytes_left.min(capacity);
                let held = self.local[n].reader.try_reserve(self.local[n].next, bytes as u64);
                let reserved = held.as_ref().map_or(bytes, |held| held.bytes() as usize);
                // Beyond the budget an answer has one batch.
                if held.is_none() {
                    self.is_due = true;
                    wave.extend((self.bytes == 0 && wave.is_empty()).then_some((n, 1, None)));
                    due.by_ref().for_each(drop);
                } else {
                    wave.push((n, bytes.min(reserved), held));
                }
                capacity = capacity.saturating_sub(reserved);
            }
            let reads = wave.iter().map(|(n, bytes, _)| {
                let awaited = match &mut wait {
                    ChargeWait::Over(waiter, charge) if *waiter == *n => charge.take(),
                    _ => None,
                };
                let part = &self.local[*n];
                timeout(READ_MAX, part.reader.read(&format, part.next, *bytes, awaited))
            });
            let reads = join_all(reads.collect::<Vec<_>>()).await;
            for ((n, _, held), read) in wave.into_iter().zip(reads) {
                match read.map_or_else(|_| Err(late()), |read| read.map_err(Failure::from)) {
                    Ok(ReadOutcome::Batches(batches, next)) => {
                        self.take(n, (batches, next), held, bytes_max)
                    }
                    Ok(ReadOutcome::NeedsCharge(bytes))
                        if self.bytes == 0 && matches!(wait, ChargeWait::Allowed) =>
                    {
                        return Some((n, bytes));
                    }
                    // A partition without records is first in the next answer.
                    Ok(ReadOutcome::NeedsCharge(_)) => {
                        (self.local[n].bytes_left, self.is_due) = (0, true)
                    }
                    Err(failure) => self.fail_here(n, failure),
                }
            }
        }
        self.shared = format.shared;
        // kafka-go passes a gap only if the answer comes before its deadline.
        let is_gap =
            |part: &LocalPart<'_>| part.from < part.next && part.answer.records.0.is_empty();
        self.is_due |= self.bytes >= bytes_max || (!has_markers && self.local.iter().any(is_gap));
        None
    }

    /// The first batch of an answer is returned whatever its size, and the first of a partition if the answer has space for it. So
    /// no client gets stuck at a large batch.
    fn take(
        &mut self,
        n: usize,
        (batches, next): (impl IntoIterator<Item = ReadBatch<ClientBatch>>, Offset),
        held: Option<Permit>,
        bytes_max: usize,
    ) {
        let (before, part) = (self.bytes, &mut self.local[n]);
        let records = &mut part.answer.records.0;
        let (mut messages, mut is_all) = (0, true);
        for read in batches {
            let ReadBatch { base, end, is_stored, .. } = read;
            let bytes = read.batch.bytes();
            if self.bytes > 0
                && (self.bytes + bytes > bytes_max
                    || (bytes > part.bytes_left && !records.is_empty()))
            {
                (part.bytes_left, self.is_due, is_all) = (0, true, false);
                break;
            }
            (self.bytes, part.bytes_left, part.next) =
                (self.bytes + bytes, part.bytes_left.saturating_sub(bytes), end.0);
            messages += u64::from(read.batch.messages());
            // Others may wait for its charge.
            self.is_due |= read.charge.is_some();
            let first = records.len();
            records.extend(pieces(read).into_iter().filter(|piece| !piece.is_empty()));
            if self.omits && is_stored {
                match part.runs.last_mut().filter(|(offsets, _)| offsets.end == base) {
                    Some((offsets, pieces)) => (offsets.end, pieces.end) = (end, records.len()),
                    None => part.runs.push((base..end, first..records.len())),
                }
            }
        }
        if is_all {
            part.next = next.0;
        }
        self.is_due |= part.bytes_left == 0;
        let bytes = (self.bytes - before) as u64;
        part.reader.delivered(messages, bytes);
        self.held.extend(held.map(|mut held| held.split(bytes)));
    }
}
