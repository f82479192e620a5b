//! Gathers the payloads of all topics into one open object, and uploads it. A payload gets its reference only once the object is
//! durable (DL1). One whose sender is dropped gets none, and goes to the bookies (DL5).

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use geminga_base::config::DisklessConfig;
use geminga_managed_ledger::staging::Reference;
use geminga_proto::ids::SegmentId;
use geminga_runtime::budget::{ByteBudget, Permit};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until, timeout},
};
use tracing::Instrument;

use crate::{
    block::{Block, crc32c},
    cache::BlockCache,
    plan::Keep,
    store::{SLOW_AFTER, StagingStore},
};

/// The charge for a waiting payload beyond its bytes.
const WAITING_BYTES: u64 = 256;

pub(crate) struct ObjectWriter {
    store: Arc<StagingStore>,
    buffer: ByteBudget,
    queue: mpsc::Sender<WaitingPayload>,
}

struct WaitingPayload {
    segment: SegmentId,
    bytes: Bytes,
    staged: oneshot::Sender<Reference>,
    _permit: Permit,
}

impl ObjectWriter {
    pub(crate) fn start(
        config: &DisklessConfig,
        store: Arc<StagingStore>,
        cache: Arc<BlockCache>,
    ) -> Self {
        // The budget is the tighter bound.
        let (queue, queued) = mpsc::channel((config.buffer_bytes / WAITING_BYTES) as usize + 1);
        let (linger, object_bytes) = (config.linger, config.object_bytes as usize);
        let uploader = Uploader { store: Arc::clone(&store), cache, linger, object_bytes };
        store.tasks.spawn("staging writer", Arc::new(uploader).run(queued));
        Self { store, buffer: ByteBudget::new(config.buffer_bytes), queue }
    }

    /// See [`Staging::stage`](geminga_managed_ledger::staging::Staging::stage).
    pub(crate) fn stage(
        &self,
        segment: SegmentId,
        bytes: Bytes,
    ) -> BoxFuture<'static, Option<Reference>> {
        let (length, (staged, reference)) = (bytes.len() as u64, oneshot::channel());
        let is_queued = !self.store.is_failing()
            && (1..=self.buffer.total().min(u32::MAX.into())).contains(&length)
            && self.buffer.try_acquire(length + WAITING_BYTES).is_some_and(|_permit| {
                self.queue.try_send(WaitingPayload { segment, bytes, staged, _permit }).is_ok()
            });
        if !is_queued {
            self.store.metrics.fallback_bytes.inc_by(length);
            return Box::pin(std::future::ready(None));
        }
        Box::pin(async move { reference.await.ok() })
    }
}

struct Uploader {
    store: Arc<StagingStore>,
    cache: Arc<BlockCache>,
    linger: Duration,
    object_bytes: usize,
}

impl Uploader {
    async fn run(self: Arc<Self>, mut queued: mpsc::Receiver<WaitingPayload>) {
        let (mut next, mut beat) = (queued.recv().await, None);
        while let Some(first) = next {
            let closes_at = self.next_beat(beat);
            beat = Some(closes_at);
            let (payloads, left_over) = self.gather(first, closes_at, &mut queued).await;
            let span = tracing::info_span!("staging upload", payloads = payloads.len());
            let upload = Arc::clone(&self).upload(payloads).instrument(span);
            self.store.tasks.spawn("staging upload", upload);
            next = if left_over.is_some() { left_over } else { queued.recv().await };
        }
    }

    /// Objects close on a beat of the linger, which begins with the first payload and ends after an interval without one (DL1).
    /// `last` is the time that the previous object got. It is still ahead if that object closed by its size.
    fn next_beat(&self, last: Option<Instant>) -> Instant {
        let now = Instant::now();
        let mut beats = last.into_iter().flat_map(|last| [last, last + self.linger]);
        beats.find(|beat| *beat > now).unwrap_or(now + self.linger)
    }

    /// The payloads of one object, and the one that did not fit.
    async fn gather(
        &self,
        first: WaitingPayload,
        closes_at: Instant,
        queued: &mut mpsc::Receiver<WaitingPayload>,
    ) -> (Vec<WaitingPayload>, Option<WaitingPayload>) {
        let mut lingered = pin!(sleep_until(closes_at));
        let mut draining = self.store.cluster.draining();
        let (mut bytes, mut payloads) = (first.bytes.len(), vec![first]);
        while bytes < self.object_bytes {
            let payload = tokio::select! {
                biased;
                Some(payload) = queued.recv() => payload,
                () = &mut lingered => break,
                () = &mut draining => break,
            };
            bytes += payload.bytes.len();
            if bytes > self.object_bytes {
                return (payloads, Some(payload));
            }
            payloads.push(payload);
        }
        (payloads, None)
    }

    async fn upload(self: Arc<Self>, mut payloads: Vec<WaitingPayload>) {
        let metrics = &self.store.metrics;
        let bytes = payloads.iter().map(|payload| payload.bytes.len() as u64).sum();
        // A reader of one segment then needs one range.
        payloads.sort_by_key(|payload| payload.segment);
        let Some(references) = self.store_object(&payloads).await else {
            metrics.fallback_bytes.inc_by(bytes);
            return;
        };
        metrics.staged_bytes.inc_by(bytes);
        for (payload, reference) in payloads.into_iter().zip(references) {
            let _or_its_caller_is_gone = payload.staged.send(reference);
        }
    }

    async fn store_object(&self, payloads: &[WaitingPayload]) -> Option<Vec<Reference>> {
        if self.store.is_failing() {
            return None;
        }
        let generation = timeout(SLOW_AFTER, self.store.cluster.generation()).await.ok()??;
        let began = Instant::now();
        let bytes = Bytes::from(Vec::from_iter(payloads.iter().map(|it| &it.bytes[..])).concat());
        let object_bytes = u32::try_from(bytes.len()).ok()?;
        let uploaded = self.store.upload(generation, &bytes).await;
        self.store.metrics.upload_duration.observe(began.elapsed().as_secs_f64());
        let object = uploaded.inspect_err(|why| self.store.report_failure(why)).ok()?;
        let mut end = 0;
        let references = Vec::from_iter(payloads.iter().map(|payload| {
            let (offset, length) = (end, payload.bytes.len() as u32);
            end += length;
            let (crc32c, topic) = (crc32c(&payload.bytes), payload.segment.topic);
            Reference { object, object_bytes, offset, length, crc32c, topic }
        }));
        self.cache.insert(Block::whole(references.first()?), bytes, Keep::Recent, &references);
        Some(references)
    }
}
