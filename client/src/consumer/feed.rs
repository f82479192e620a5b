//! Chooses a consumer's source: `Consume` with a stream for each segment, or `Work`.
//!
//! Every consumer opens `Consume` first, which tells the stored settings and the brokers' feature level. If those call for `Work`,
//! the streams grant no credit, and a worker of the same name replaces them. Otherwise the first call decides: a pool or a batch
//! leaves `Consume` for `Work`.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::future::BoxFuture;
use geminga_proto::v1::{ConsumeOpened, SubscriptionSettings, SubscriptionType};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use super::{
    CLOSE_TIMEOUT, Received, Sources, Wanted,
    handover::Handover,
    segment_stream::Settings,
    work::{Order, Worker},
};
use crate::error::Error;

/// The feature level since which brokers know `Work`.
const WORKERS_SINCE: u32 = 17;

/// Whether even plain receives use `Work` on the subscription that has answered so.
pub(super) fn receives_as_worker(opened: &ConsumeOpened) -> bool {
    let Some(stored) = &opened.settings else { return false };
    let is_shared =
        matches!(stored.r#type(), SubscriptionType::Shared | SubscriptionType::KeyShared);
    let counts_attempts = stored.retry.as_ref().is_some_and(|retry| retry.attempts_max > 0);
    opened.feature_level >= WORKERS_SINCE && (is_shared || counts_attempts)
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

pub(super) enum Feed {
    /// With the settings for a worker, as long as it may become one.
    Segments(Box<Sources>, Option<Box<Settings>>),
    /// A task changes the source, so that a cancelled call does not interrupt that.
    Changing(oneshot::Receiver<Result<Feed, Error>>),
    Work(Box<Worker>),
    Ended,
}

impl Feed {
    /// Chooses the source of a new consumer.
    pub(super) async fn choose(sources: Sources, settings: Settings) -> Result<Self, Error> {
        let (mut may_work, mut withholds, mut warning) = (settings.may_work, false, String::new());
        for source in sources.sources.values() {
            let opened = source.handover.opened();
            may_work &= opened.feature_level >= WORKERS_SINCE;
            withholds |= source.handover.withholds();
            warning = warning.max(opened.warning);
        }
        if !warning.is_empty() {
            tracing::warn!(topic = %settings.topic, warning, "the subscription keeps its stored settings");
        }
        if may_work && withholds {
            if let Some(worker) = open_worker(&sources, &settings, Order::Receive).await? {
                // Ends the streams that the worker has not replaced. They have nothing to confirm.
                let _unconfirmed = sources.close().await;
                return Ok(Self::Work(worker));
            }
            may_work = false;
        }
        for source in sources.sources.values() {
            source.handover.set_withholds(false);
        }
        Ok(Self::Segments(Box::new(sources), may_work.then(|| Box::new(settings))))
    }

    /// Changes to `Work`, unless a message was handed out or the consumer needs `Consume`.
    pub(super) fn become_worker(&mut self, order: Order) {
        *self = match std::mem::replace(self, Self::Ended) {
            // A consumer that has ended must stay ended, or it would replace the consumer that replaced it.
            Self::Segments(sources, Some(settings))
                if !sources.sources.values().any(|of| of.handover.has_ended()) =>
            {
                let (done, changed) = oneshot::channel();
                let tasks = sources.parts.sibling("consumer").tasks;
                tasks.spawn("become a worker", async move {
                    let _dropped = done.send(change(*sources, *settings, order).await);
                });
                Self::Changing(changed)
            }
            other => other,
        };
    }

    /// Waits for the end of a change of the source.
    pub(super) fn poll_changed(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        if let Self::Changing(changed) = self {
            let changed = ready!(Pin::new(changed).poll(context)).unwrap_or(Err(Error::Closed));
            *self = Self::Ended;
            *self = changed?;
        }
        Poll::Ready(Ok(()))
    }

    pub(super) fn poll(&mut self, demand: Demand, context: &mut Context<'_>) -> Poll<Next> {
        if let Err(error) = ready!(self.poll_changed(context)) {
            return Poll::Ready(Next::Failed(error));
        }
        match self {
            Self::Segments(sources, may_work) => {
                let item = ready!(sources.poll(context));
                *may_work = None;
                Poll::Ready(match item {
                    Some((handover, Ok(handed))) => Next::Message(Received::new(handed, handover)),
                    Some((_, Err(trouble))) => Next::Failed(trouble.into()),
                    None => Next::End,
                })
            }
            Self::Work(worker) => worker.poll(demand, context),
            Self::Changing(_) | Self::Ended => Poll::Ready(Next::End),
        }
    }

    pub(super) fn sources(&self) -> Option<&Sources> {
        if let Self::Segments(sources, _) = self { Some(sources) } else { None }
    }

    pub(super) fn worker(&mut self) -> Option<&mut Worker> {
        if let Self::Work(worker) = self { Some(worker) } else { None }
    }

    /// A segment's handover, the offset below which its messages were handed out, and the key of the last one.
    pub(super) fn position(&self, segment: u32) -> Option<(&Arc<Handover>, u64, u64)> {
        if let Self::Work(worker) = self {
            return worker.position(segment);
        }
        let source = self.sources()?.sources.get(&segment)?;
        Some((&source.handover, source.handed_out, source.key))
    }

    pub(super) fn settings(&self) -> Option<SubscriptionSettings> {
        match self {
            Self::Work(worker) => Some(worker.settings()),
            _ => self.sources().map(Sources::settings),
        }
    }

    pub(super) fn active_segments(&self) -> Vec<u32> {
        if let Self::Work(worker) = self {
            return worker.active_segments();
        }
        let Some(sources) = self.sources() else { return Vec::new() };
        let active = sources.sources.iter().filter(|(_, source)| source.handover.is_active());
        active.map(|(segment, _)| *segment).collect()
    }

    pub(super) fn close(mut self) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            // After a failed change there is nothing to close.
            let _failed = std::future::poll_fn(|context| self.poll_changed(context)).await;
            match self {
                Self::Segments(sources, _) => (*sources).close().await,
                Self::Work(mut worker) => {
                    timeout(CLOSE_TIMEOUT, worker.close()).await.map_err(|_| {
                        Error::Indeterminate("settles were not confirmed before the end".into())
                    })
                }
                Self::Changing(_) | Self::Ended => Ok(()),
            }
        })
    }
}

/// Nothing is opened until the result is polled.
fn open_worker(
    sources: &Sources,
    settings: &Settings,
    order: Order,
) -> BoxFuture<'static, Result<Option<Box<Worker>>, Error>> {
    let (parts, stored) = (sources.parts.sibling("consumer"), sources.settings());
    let settings = settings.clone();
    Box::pin(async move { Worker::open(parts, &settings, &stored, order).await })
}

/// Leaves first, so that the prefetched messages go back without counting as an attempt.
async fn change(sources: Sources, mut settings: Settings, order: Order) -> Result<Feed, Error> {
    let parts = sources.parts.sibling("consumer");
    let opening = open_worker(&sources, &settings, order);
    sources.close().await?;
    if let Some(worker) = opening.await? {
        return Ok(Feed::Work(worker));
    }
    (settings.may_work, settings.open_by) = (false, Instant::now() + parts.open_timeout);
    let sources = Sources::open(parts, settings, false, Wanted::All).await?;
    Ok(Feed::Segments(Box::new(sources), None))
}
