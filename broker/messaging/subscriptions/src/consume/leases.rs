//! Leased pulls: a consumer leases messages of a shared subscription, gets them as stored batches, and settles them by their handles.
//! Each call goes to the segment's owner, so a consumer is not affected when a segment moves.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use geminga_base::errors::Refusal;
use geminga_catalog::{Subscription, Topic};
use geminga_connections::listener::{ActivityName, delivered};
use geminga_core::{Session, relay, relay::batch::SEGMENTS_AT_ONCE};
use geminga_proto::{
    access::Action,
    admin::v1::CursorState,
    ids::SegmentId,
    internal::v1::segment_request::{AwaitMessages, DescribeCursor, PullForKafka},
    names::SubscriptionName,
    v1::{Delivery, Extend, OffsetRange, PullRequest, Release, Settle, SettleRequest, settle},
};
use geminga_runtime::{boxed, budget::Permit};
use tokio::time::Instant;

use crate::{SegmentPull, Subscriptions, TopicSubscription};

/// A leased pull from one segment.
#[derive(Debug)]
pub struct LeaseRequest<'a> {
    pub of: TopicSubscription<'a>,
    pub segment: u32,
    /// The name of the consumer that holds the leases.
    pub consumer: String,
    pub messages_max: u32,
    pub bytes_max: u64,
}

/// The result of a leased pull.
#[derive(Debug)]
pub struct LeasedBatches {
    /// Offsets, attempts and handles, without payloads.
    pub deliveries: Vec<Delivery>,
    /// Batches in Kafka's format that hold exactly these messages.
    pub batches: Vec<Bytes>,
}

/// The reason why a consumer ends without having settled its messages.
#[derive(Clone, Copy, Debug)]
pub enum DepartureReason {
    /// No attempt has failed.
    Orderly,
    /// The leases end now. One of the messages may have crashed the consumer, which the dispatcher finds out as for any lost worker.
    Lost,
}

fn describe_cursor(subscription: &Subscription) -> DescribeCursor {
    DescribeCursor { subscription: subscription.id.0 }
}

impl Subscriptions {
    /// Leases messages without waiting for any. The bytes are also limited by the broker's free delivery budget.
    ///
    /// # Errors
    /// PERMISSION_DENIED; an error of the segment's owner. Nothing stays leased then.
    #[boxed]
    pub async fn lease<'a>(
        self: &'a Arc<Self>,
        session: &'a Session,
        request: LeaseRequest<'a>,
    ) -> Result<LeasedBatches, Refusal> {
        let LeaseRequest { of, segment, consumer, messages_max, bytes_max } = request;
        let TopicSubscription { topic, subscription } = of;
        let request = PullRequest {
            topic: topic.name.to_string(),
            subscription: subscription.name.to_string(),
            ..PullRequest::default()
        };
        self.core.check(&session.connection, &request)?;
        let tenant = topic.name.namespace().tenant().as_str();
        session.connection.unsent().count_for_named(tenant, &self.core.shares);
        let budget = &self.core.dispatch_bytes;
        let call = PullForKafka {
            name: subscription.name.to_string(),
            subscription: subscription.id.0,
            consumer: consumer.clone(),
            messages_max,
            bytes_max: (budget.total() - budget.in_use()).min(bytes_max).max(1),
        };
        let (shared, id) = (self.core.clone(), topic.segment(segment)?);
        let call = async move {
            let reply = relay::ask(&shared, id, call).await?;
            Ok::<_, Refusal>(LeasedBatches { deliveries: reply.deliveries, batches: reply.batches })
        };
        let pull = SegmentPull { shared: self, connection: &session.connection, id, subscription };
        let leased = pull
            .at_owner(call.boxed(), Instant::now(), |leased: LeasedBatches| leased.deliveries)
            .await?;
        let activity = ActivityName::consumer(&topic.name, subscription.name.as_str(), &consumer);
        let bytes: usize = leased.batches.iter().map(Bytes::len).sum();
        session.note_activity(activity, delivered(&leased.deliveries).messages, bytes as u64);
        Ok(leased)
    }

    /// Counts the stalls that a worker's entry broker has found. The dispatchers count those by failures (WK11).
    pub fn count_worker_stalls(&self, stalls: u64) {
        self.metrics.worker_stalls.inc_by(stalls);
    }

    /// Counts bytes that are on their way to the caller against the broker's delivery budget, as far as that is free.
    #[must_use]
    pub fn hold_delivery_bytes(&self, bytes: u64) -> Option<Permit> {
        let budget = &self.core.dispatch_bytes;
        budget.try_acquire(bytes.min(budget.total() - budget.in_use()))
    }

    /// Waits on the subscriptions of this name on several segments at once, and returns the index of one that may have messages.
    /// The index of a segment that the caller may not consume is returned at once, and its pull is refused.
    #[boxed]
    pub async fn await_leasable(
        &self,
        session: &Session,
        segments: &[(&Topic, SegmentId)],
        name: &SubscriptionName,
        wait: Duration,
    ) -> Option<usize> {
        let mut first = 0;
        for run in segments.chunk_by(|a, b| a.0.id == b.0.id) {
            if session.check_subscription(Action::Consume, &run[0].0.name, name).is_err() {
                return Some(first);
            }
            first += run.len();
        }
        let ids: Vec<_> = segments.iter().map(|(_, id)| *id).collect();
        let wait_ms = wait.as_millis() as u64 + 1;
        let request = AwaitMessages { name: name.to_string(), wait_ms, named: true };
        crate::await_any(&self.core, &ids, request).await
    }

    /// Frees the messages of a consumer that ends. The signed handle authorizes this, since the caller's token may have expired.
    ///
    /// # Errors
    /// INVALID_HANDLE; an error of the segment's owner. The messages then come again when their leases end.
    #[boxed]
    pub async fn return_leased<'a>(
        self: &'a Arc<Self>,
        session: &'a Session,
        of: TopicSubscription<'a>,
        segment: u32,
        handle: Bytes,
        ranges: Vec<OffsetRange>,
        departure: DepartureReason,
    ) -> Result<(), Refusal> {
        let verb = match departure {
            DepartureReason::Orderly => {
                settle::Verb::Release(Release { ranges, handle, ..Release::default() })
            }
            DepartureReason::Lost => settle::Verb::Extend(Extend { ranges, handle, lease_ms: 1 }),
        };
        let request = SettleRequest {
            topic: of.topic.name.to_string(),
            segment,
            subscription: of.subscription.name.to_string(),
            settle: Some(Settle {
                token: 0,
                unawaited: false,
                verb: Some(verb),
                txn: String::new(),
            }),
        };
        crate::settle_admitted(self, &session.connection, of, request).await.map(drop)
    }

    /// The position and the backlog of a subscription on each of these segments.
    ///
    /// # Errors
    /// PERMISSION_DENIED; an error of the segment's owner.
    #[boxed]
    pub async fn cursor_states<'a>(
        &'a self,
        session: &'a Session,
        of: TopicSubscription<'a>,
        segments: &[u32],
    ) -> Result<Vec<Option<CursorState>>, Refusal> {
        let TopicSubscription { topic, subscription } = of;
        session.check_subscription(Action::Describe, &topic.name, &subscription.name)?;
        let mut calls = Vec::with_capacity(segments.len());
        for segment in segments {
            calls.push(Ok((topic.segment(*segment)?, describe_cursor(subscription))));
        }
        let replies = relay::ask_all(&self.core, calls, None).await;
        replies.into_iter().map(|reply| reply.map(|reply| reply.cursor)).collect()
    }

    /// Whether a consumer is attached, or has pulled a moment ago, on any segment. Loads no segment.
    ///
    /// # Errors
    /// PERMISSION_DENIED.
    #[boxed]
    pub async fn has_consumers<'a>(
        &'a self,
        session: &'a Session,
        of: TopicSubscription<'a>,
    ) -> Result<bool, Refusal> {
        let TopicSubscription { topic, subscription } = of;
        session.check_subscription(Action::Describe, &topic.name, &subscription.name)?;
        let ask = |id| relay::ask_if_claimed(&self.core, id, describe_cursor(subscription));
        let asked: Vec<_> = topic.segment_ids().map(ask).collect();
        let replies: Vec<_> = stream::iter(asked).buffered(SEGMENTS_AT_ONCE).collect().await;
        let mut cursors = replies.into_iter().flatten().filter_map(|reply| reply.cursor);
        Ok(cursors.any(|cursor| cursor.consumers > 0))
    }
}
