//! Chooses a consumer's source: `Consume` with a stream for each segment, or `Work`.
//!
//! A consumer without chosen segments or windows opens `Work` if the cluster has that call. Its first use decides whether it keeps it.

use std::{
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::future::BoxFuture;
use geminga_proto::v1::SubscriptionSettings;
use tokio::time::timeout;

use super::{
    CLOSE_TIMEOUT, Received, Sources, Wanted,
    crowd::Role,
    growth::Growth,
    handover::Handover,
    segment_stream::Settings,
    warnings::{Warnings, is_shared},
    work::{Order, Worker},
};
use crate::error::Error;

/// Whether plain receives use `Consume`: no other consumer could take a prefetched message, and none can become a dead letter.
fn prefers_window(stored: &SubscriptionSettings) -> bool {
    !is_shared(stored) && stored.retry.as_ref().is_none_or(|retry| retry.attempts_max == 0)
}

pub(super) fn log_warning(topic: &str, warning: &str) {
    if !warning.is_empty() {
        tracing::warn!(topic, warning, "the subscription keeps its stored settings");
    }
}

/// The messages that the application could start now.
#[derive(Clone, Copy)]
pub(super) struct Demand {
    pub(super) free: u32,
    /// They are places in a batch.
    pub(super) batch: bool,
    /// That batch has a message already.
    pub(super) has_any: bool,
}

impl Demand {
    pub(super) fn of(free: usize) -> Self {
        Self { free: u32::try_from(free).unwrap_or(u32::MAX), batch: false, has_any: false }
    }
}

#[expect(clippy::large_enum_variant, reason = "one at a time, on the stack")]
pub(super) enum Next {
    Message(Received),
    /// No message can join the batch.
    EndOfBatch,
    Failed(Error),
    End,
}

pub(super) struct Feed {
    /// Beside a worker it has no segments, and only watches the layout.
    sources: Box<Sources>,
    worker: Option<Box<Worker>>,
    /// Until a worker's first use: the parts for the streams that may replace it.
    unused: Option<Box<Growth>>,
    warnings: Warnings,
}

impl Feed {
    pub(super) async fn open(
        mut sources: Sources,
        settings: Settings,
        wanted: Wanted,
        may_work: bool,
    ) -> Result<Self, Error> {
        let warnings = Warnings::default();
        if may_work
            && let Some(worker) = Worker::open(sources.parts.sibling("worker"), &settings).await?
        {
            let settings = Settings { replaces_worker: true, ..settings };
            let unused = Some(Box::new(Growth::new(&sources.layout, settings, Role::Always)));
            return Ok(Self { sources: Box::new(sources), worker: Some(worker), unused, warnings });
        }
        sources.open(settings, wanted).await?;
        let warning = sources.sources.values().map(|of| of.handover.warning()).max();
        log_warning(&sources.topic.to_string(), &warning.unwrap_or_default());
        Ok(Self { sources: Box::new(sources), worker: None, unused: None, warnings })
    }

    /// Keeps the worker, if there is one, for a use with this order.
    pub(super) fn use_worker(&mut self, order: Order) {
        self.unused = None;
        if let Some(worker) = &self.worker {
            worker.begin(order);
        }
    }

    /// The first use is a plain receive. New streams have the worker's name, so they take its place before any other consumer.
    fn choose(&mut self, growth: Box<Growth>) {
        // A consumer that has ended must stay ended, or it would replace the consumer that replaced it.
        if self.worker.take_if(|it| prefers_window(&it.settings()) && !it.has_ended()).is_some() {
            self.sources.growth = Some(growth);
            self.sources.add_missing();
        }
        self.use_worker(Order::Receive);
    }

    pub(super) fn poll(&mut self, demand: Demand, context: &Context<'_>) -> Poll<Next> {
        let next = self.poll_source(demand, context);
        if let Poll::Ready(Next::Message(message)) = &next {
            self.warnings.check(message, || settings_of(self.worker.as_deref(), &self.sources));
        }
        next
    }

    fn poll_source(&mut self, demand: Demand, context: &Context<'_>) -> Poll<Next> {
        if let Some(growth) = self.unused.take() {
            self.choose(growth);
        }
        if let Some(worker) = &mut self.worker {
            let next = worker.poll(demand, context);
            if matches!(next, Poll::Ready(Next::Message(_))) {
                self.sources.consumed.operation.count(1, None);
            }
            return next;
        }
        Poll::Ready(match ready!(self.sources.poll(context)) {
            Some((handover, Ok(handed))) => Next::Message(Received::new(handed, handover)),
            Some((_, Err(trouble))) => Next::Failed(trouble.into()),
            None => Next::End,
        })
    }

    pub(super) fn topic_id(&self) -> u64 {
        self.sources.layout.with(|known| known.topic_id)
    }

    pub(super) fn worker(&mut self) -> Option<&mut Worker> {
        self.worker.as_deref_mut()
    }

    /// A segment's handover, the offset below which its messages were handed out, and the key of the last one.
    pub(super) fn position(&self, segment: u32) -> Option<(&Arc<Handover>, u64, u64)> {
        if let Some(worker) = &self.worker {
            return worker.position(segment);
        }
        let source = self.sources.sources.get(&segment)?;
        Some((&source.handover, source.handed_out, source.key))
    }

    /// None until a stream that replaces the worker is open.
    pub(super) fn settings(&self) -> Option<SubscriptionSettings> {
        settings_of(self.worker.as_deref(), &self.sources)
    }

    /// The number of the topic's segments.
    pub(super) fn segments(&self) -> usize {
        self.sources.layout.with(|known| known.table.segments().count())
    }

    pub(super) fn active_segments(&self) -> Vec<u32> {
        if let Some(worker) = &self.worker {
            return worker.active_segments(&self.sources.layout);
        }
        let active = self.sources.sources.iter().filter(|(_, source)| source.handover.is_active());
        active.map(|(segment, _)| *segment).collect()
    }

    pub(super) fn close(self) -> BoxFuture<'static, Result<(), Error>> {
        let Self { sources, worker, .. } = self;
        Box::pin(async move {
            let Some(mut worker) = worker else { return (*sources).close().await };
            timeout(CLOSE_TIMEOUT, worker.close()).await.map_err(|_| {
                Error::Indeterminate("settles were not confirmed before the end".into())
            })
        })
    }
}

fn settings_of(worker: Option<&Worker>, sources: &Sources) -> Option<SubscriptionSettings> {
    worker.map_or_else(|| sources.settings(), |worker| Some(worker.settings()))
}
