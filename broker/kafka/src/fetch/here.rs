//! A Fetch of partitions that this broker owns.

use std::time::Duration;

use futures::{
    FutureExt,
    future::{join_all, select_all},
};
use geminga_kafka_protocol::{
    Code, RequestHeader,
    messages::{FetchRequest, FetchResponse, FetchedPartition},
};
use geminga_proto::ids::Offset;
use geminga_records::kafka::{Served, abort_marker, skip};
use geminga_runtime::budget::Permit;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::{Fetched, answered_with, format::KafkaFormat, isolation};
use crate::{
    client::{Client, reader_hash},
    configs::Kept,
    failure::Failure,
    in_turns,
    nodes::local,
};
use geminga_core::{ExternalRead, Isolation, ReadBatch, Reader, config::KAFKA};

/// Time for segments to be loaded. Those that are late do not hold up the others: the client asks again.
pub(super) const PLACING_MAX: Duration = Duration::from_secs(3);
/// Time for one read, also from object storage; clients give up after 30 s.
const READ_MAX: Duration = Duration::from_secs(15);
const WAIT_MAX: Duration = Duration::from_secs(30);
/// A longer pause would hold up the client's other requests. The delivery rate holds without it.
const THROTTLE_MAX: Duration = Duration::from_secs(5);
/// Partitions that are read at the same time. Each may bring one batch more than it should.
const READS_AT_ONCE: usize = 16;
/// Some clients with older versions of Fetch hand a marker to the application, as segmentio/kafka-go does.
const HIDES_MARKERS_SINCE: i16 = 11;

/// A partition that is read.
struct Part<'a> {
    /// The indexes of its topic and partition in the response.
    at: (usize, usize),
    reader: Reader<'a>,
    /// The client's offset, and that of the next read.
    from: u64,
    next: u64,
    bytes_left: usize,
}

/// A response that is being built.
struct Fetch<'a> {
    client: &'a Client,
    response: FetchResponse,
    parts: Vec<Part<'a>>,
    bytes: usize,
    bytes_max: usize,
    /// Nothing is gained by waiting: something has failed, or did not fit.
    is_due: bool,
    held: Vec<Permit>,
}

pub(super) async fn fetch(
    client: &Client,
    request: FetchRequest,
    header: &RequestHeader,
) -> Fetched {
    let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64).min(WAIT_MAX);
    let deadline = Instant::now() + wait;
    let (response, bytes_max) = (answered_with(&request, Code::NONE), request.max_bytes as usize);
    let mut fetch = Fetch {
        client,
        response,
        parts: Vec::new(),
        bytes: 0,
        bytes_max,
        is_due: false,
        held: Vec::new(),
    };
    fetch.open(&request, reader_hash(&client.as_member(header))).await;
    let mut has_waited = false;
    loop {
        fetch.read().await;
        if fetch.is_due
            || fetch.bytes >= request.min_bytes.max(0) as usize
            || !fetch.wait(deadline).await
        {
            break;
        }
        has_waited = true;
    }
    fetch.response.throttle_time_ms = throttle(&fetch.parts).as_millis() as i32;
    // librdkafka's position follows only records and markers, and applications wait for it to reach the end offset.
    let takes_marker = header.version >= HIDES_MARKERS_SINCE
        && isolation(request.isolation_level) == Isolation::Committed;
    for part in std::mem::take(&mut fetch.parts) {
        // Only offsets without records were passed. A client that reads up to the end offset must get past them too.
        let answer = fetch.answer(part.at);
        if part.from < part.next && answer.records.0.is_empty() && answer.error_code == Code::NONE {
            answer.records.0.extend(match takes_marker {
                true => abort_marker().at(Offset(part.next - 1)),
                false => skip(Offset(part.from), Offset(part.next)),
            });
        }
        // A grant may have been taken away meanwhile.
        if has_waited
            && fetch.answer(part.at).records.bytes() > 0
            && let Err(refusal) = part.reader.check_access()
        {
            fetch.answer(part.at).records.0.clear();
            fetch.fail(part.at, refusal.into());
        }
        // In this order, so that none is above the next.
        let answer = fetch.answer(part.at);
        answer.log_start_offset = part.reader.start().cast_signed();
        answer.last_stable_offset = part.reader.stable_offset().cast_signed();
        answer.high_watermark = part.reader.log_end().cast_signed();
    }
    (fetch.response, fetch.held)
}

/// The pause to ask of the client. It holds up all partitions of the connection, so it ends when the first of them may deliver.
fn throttle(parts: &[Part<'_>]) -> Duration {
    let pauses = parts.iter().filter_map(|Part { reader, next, .. }| {
        Some(reader.pause())
            .filter(|pause| !pause.is_zero() || *next < reader.end() || !reader.has_rate())
    });
    pauses.min().unwrap_or_default().min(THROTTLE_MAX)
}

fn late() -> Failure {
    Failure::new(Code::NOT_LEADER_OR_FOLLOWER, "the partition cannot be read at this moment")
}

impl Fetch<'_> {
    fn answer(&mut self, (topic, partition): (usize, usize)) -> &mut FetchedPartition {
        &mut self.response.responses[topic].partitions[partition]
    }

    /// Batches that were read before a failure are returned; the client gets the failure with its next request.
    fn fail(&mut self, at: (usize, usize), failure: Failure) {
        if self.answer(at).records.0.is_empty() {
            self.answer(at).error_code = self.client.tell(failure.of_read()).0;
        }
        self.is_due = true;
    }

    async fn open(&mut self, request: &FetchRequest, hash: u32) {
        let (client, deadline) = (self.client, Instant::now() + PLACING_MAX);
        let isolation = isolation(request.isolation_level);
        for (t, wanted) in request.topics.iter().enumerate() {
            let highest =
                wanted.partitions.iter().map(|wanted| wanted.partition).max().unwrap_or(0);
            let topic = &timeout_at(deadline, client.readable(&wanted.topic, highest))
                .await
                .unwrap_or_else(|_| Err(late()));
            if let Ok(topic) = topic {
                topic.note_consumer().await;
            }
            let readers = wanted.partitions.iter().map(|wanted| {
                timeout_at(deadline, async move {
                    let topic = topic.as_ref().map_err(Clone::clone)?;
                    let (segment, view) =
                        (wanted.partition.cast_unsigned(), Kept::of(topic.topic()).view());
                    let reader = local(topic.reader(KAFKA, segment, (view, isolation)).await?)?;
                    let next = reader.begin_at(wanted.fetch_offset).await;
                    if let Ok(offset) = &next {
                        let read = ExternalRead::FetchFrom(*offset);
                        client.session.note_external_read(topic.topic(), segment, hash, read);
                    }
                    Ok((reader, next, wanted.partition_max_bytes.max(1) as usize))
                })
            });
            for (p, opened) in in_turns(readers.collect()).await.into_iter().enumerate() {
                match opened.unwrap_or_else(|_| Err(late())) {
                    Ok((reader, Ok(next), bytes_left)) => {
                        self.parts.push(Part { at: (t, p), reader, from: next, next, bytes_left });
                    }
                    Ok((reader, Err(failure), _)) => {
                        self.fail((t, p), failure.into());
                        self.parts.push(Part {
                            at: (t, p),
                            reader,
                            from: 0,
                            next: 0,
                            bytes_left: 0,
                        });
                    }
                    Err(failure) => self.fail((t, p), failure),
                }
            }
        }
    }

    /// Reads what there is, in the order of the request, until the answer is full.
    async fn read(&mut self) {
        let format = KafkaFormat(&self.client.kafka.metrics);
        let has_more = |part: &Part<'_>| {
            part.bytes_left > 0 && part.next < part.reader.end() && part.reader.pause().is_zero()
        };
        let mut due = (0..self.parts.len())
            .filter(|n| has_more(&self.parts[*n]))
            .collect::<Vec<_>>()
            .into_iter()
            .peekable();
        let began = Instant::now();
        while due.peek().is_some() && self.bytes < self.bytes_max && began.elapsed() < PLACING_MAX {
            let (mut capacity, mut wave) = (self.bytes_max - self.bytes, Vec::new());
            while capacity > 0
                && wave.len() < READS_AT_ONCE
                && let Some(n) = due.next()
            {
                let bytes = self.parts[n].bytes_left.min(capacity);
                let held = self.parts[n].reader.try_reserve(self.parts[n].next, bytes as u64);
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
                timeout(READ_MAX, self.parts[*n].reader.read(&format, self.parts[*n].next, *bytes))
            });
            let reads = join_all(reads.collect::<Vec<_>>()).await;
            for ((n, _, held), read) in wave.into_iter().zip(reads) {
                match read.map_or_else(|_| Err(late()), |read| read.map_err(Failure::from)) {
                    Ok(read) => self.take(n, read, held),
                    Err(failure) => {
                        self.parts[n].bytes_left = 0;
                        self.fail(self.parts[n].at, failure);
                    }
                }
            }
        }
        self.is_due |= self.bytes >= self.bytes_max;
    }

    /// The first batch of an answer is returned whatever its size, and the first of a partition if the answer has space for it. So
    /// no client gets stuck at a large batch.
    fn take(
        &mut self,
        n: usize,
        (batches, next): (Vec<ReadBatch<Served>>, Offset),
        held: Option<Permit>,
    ) {
        let (before, part) = (self.bytes, &mut self.parts[n]);
        let records = &mut self.response.responses[part.at.0].partitions[part.at.1].records.0;
        let (mut messages, mut is_all) = (0, true);
        for ReadBatch { base, end, batch: served } in batches {
            let bytes = served.bytes();
            if self.bytes > 0
                && (self.bytes + bytes > self.bytes_max
                    || (bytes > part.bytes_left && !records.is_empty()))
            {
                (part.bytes_left, self.is_due, is_all) = (0, true, false);
                break;
            }
            (self.bytes, part.bytes_left, part.next) =
                (self.bytes + bytes, part.bytes_left.saturating_sub(bytes), end.0);
            messages += u64::from(served.messages());
            records.extend(served.at(base));
        }
        if is_all {
            part.next = next.0;
        }
        self.is_due |= part.bytes_left == 0;
        let bytes = (self.bytes - before) as u64;
        part.reader.delivered(messages, bytes);
        self.held.extend(held.map(|mut held| held.split(bytes)));
    }

    /// Waits until more records may be available. False: the response is due.
    async fn wait(&mut self, deadline: Instant) -> bool {
        if Instant::now() >= deadline {
            return false;
        }
        let news = self.parts.iter().map(|part| {
            part.reader.wait(part.next).map(|more| more.err().map(|why| (part.at, why))).boxed()
        });
        let news: Vec<_> = news.chain([std::future::pending().boxed()]).collect();
        let ended = tokio::select! {
            biased;
            () = self.client.kafka.core.drain_started() => return false,
            () = sleep_until(deadline) => return false,
            ended = select_all(news).map(|(ended, ..)| ended) => ended,
        };
        ended.map(|(at, why)| self.fail(at, why.into())).is_none()
    }
}
