//! Consuming from subscriptions: streams, pulls, and the calls that settle, seek and inspect.

mod coverage;
mod inboxes;
pub(super) mod leases;
pub(super) mod queues;
pub(super) mod reader;
mod single_calls;
mod zones;

use futures::FutureExt;
use geminga_proto::{
    internal::v1::segment_request::SkipOffsets,
    names::{SubscriptionName, TopicName},
    v1::{
        ConsumeFrame, ConsumeReply, DoneRequest, DoneResponse, ExplainRequest, ExplainResponse,
        OffsetRange, OpenConsume, PeekRequest, PeekResponse, PullRequest, PullResponse,
        ReceiveRequest, ReceiveResponse, SeekRequest, SeekResponse, SettleRequest, SettleResponse,
    },
};
use geminga_runtime::boxed;

use super::{Call, Session, admin::topics::WithDetail};
use crate::{
    catalog::{Subscription, Topic},
    errors::Refusal,
    feature_level::Feature,
    listener::{Inbound, OutboxStream},
    messages, relay,
    subscription::{self, Charged},
};

/// The request that authorizes a call for which the caller must be allowed to consume a subscription.
fn consume_request(topic: &TopicName, name: &SubscriptionName) -> OpenConsume {
    OpenConsume { topic: topic.to_string(), subscription: name.to_string(), ..Default::default() }
}

impl Session {
    /// Opens a consumer or a reader. The first frame says which; the later ones grant credit and settle.
    ///
    /// # Errors
    /// TOO_MANY_STREAMS. Every other refusal ends the returned stream.
    pub fn consume(
        &self,
        frames: Inbound<ConsumeFrame>,
    ) -> Result<OutboxStream<ConsumeReply>, Refusal> {
        let connection = self.connection.for_request();
        self
            .counted(self.shared.serve_stream("consume", connection, |shared, connection, outbox| {
            async move { subscription::serve_stream(&shared, &connection, frames, outbox).await }
                .boxed()
        }))
    }

    /// Deletes a temporary subscription that has no consumers; any other one stays. The caller must be allowed to consume it.
    pub fn delete_if_unused(
        &self,
        topic: &TopicName,
        subscription: &SubscriptionName,
    ) -> Call<'_, ()> {
        let (topic, name) = (topic.clone(), subscription.clone());
        let request = consume_request(&topic, &name);
        self.call(request, |shared, _| async move {
            subscription::delete_if_unused(&shared, &topic, &name).await
        })
    }

    /// Leases batches without a stream.
    #[boxed]
    pub async fn pull(&self, request: PullRequest) -> Result<PullResponse, Refusal> {
        self.pull_charged(request).await.map(Charged::into_inner)
    }

    /// As [`Self::pull`], for a caller that converts the batches.
    #[boxed]
    pub async fn pull_charged(
        &self,
        request: PullRequest,
    ) -> Result<Charged<PullResponse>, Refusal> {
        let connection = self.connection.for_request();
        self.counted(self.shared.admit(&connection, &request))?;
        self.counted(messages::pull(&self.shared, &connection, request).await)
    }

    /// Settles messages outside a stream, with the handle that their delivery carried.
    pub async fn settle(&self, request: SettleRequest) -> Result<SettleResponse, Refusal> {
        let connection = self.connection.for_request();
        self.counted(subscription::settle(&self.shared, &connection, request).await)
    }

    /// As [`Self::settle`], for a caller that has looked up the subscription already. The request's names are ignored.
    pub async fn settle_in(
        &self,
        of: &(Topic, Subscription),
        request: SettleRequest,
    ) -> Result<SettleResponse, Refusal> {
        let (topic, subscription) = (of.0.name.to_string(), of.1.name.to_string());
        let request = SettleRequest { topic, subscription, ..request };
        self.counted(self.shared.check(&self.connection, &request))?;
        let settled = subscription::settle_admitted(&self.shared, &self.connection, of, request);
        self.counted(settled.await)
    }

    /// Leases single messages, each with an id for [`Self::done`].
    #[boxed]
    pub async fn receive(&self, request: ReceiveRequest) -> Result<ReceiveResponse, Refusal> {
        let connection = self.admit_messages("receive", &request)?;
        self.counted(messages::receive(&self.shared, &connection, request).await)
    }

    /// Guards pulled messages while their call awaits something else. The signed handles in their ids authorize the releases.
    pub fn release_if_dropped<F: FnOnce() -> DoneRequest>(
        &self,
        releases: F,
    ) -> messages::UnsentMessages<'_, F> {
        messages::UnsentMessages::new(&self.shared, &self.connection, releases)
    }

    /// Settles single messages by their ids. An accept that fails and cannot be retried aborts its transaction.
    #[boxed]
    pub async fn done(&self, request: DoneRequest) -> Result<DoneResponse, Refusal> {
        let (txn, accepts) = (request.txn.clone(), request.accept.len());
        let done = match self.admit_messages("done", &request) {
            Ok(connection) => {
                self.counted(messages::done(&self.shared, &connection, request).await)
            }
            Err(refusal) => Err(refusal),
        };
        let has_failed = |done: &DoneResponse| {
            done.outcomes.iter().take(accepts).any(|one| !one.reason.is_empty() && !one.retry_safe)
        };
        self.abort_after_failure(&txn, done, has_failed).await
    }

    /// Moves a subscription to another position.
    pub fn seek(&self, request: SeekRequest) -> Call<'_, SeekResponse> {
        Box::pin(async move {
            let connection = self.connection.for_request();
            self.counted(subscription::seek(&self.shared, &connection, request).await)
        })
    }

    /// Settles these offsets of a segment, whoever holds them. Unlike a seek, it keeps the acks behind them. It needs the grant of a
    /// seek, and returns the first offset that is not settled.
    pub fn skip(
        &self,
        topic: &TopicName,
        subscription: &SubscriptionName,
        segment: u32,
        ranges: Vec<OffsetRange>,
    ) -> Call<'_, u64> {
        let (topic, subscription) = (topic.to_string(), subscription.to_string());
        let request = SeekRequest { topic, segment: Some(segment), subscription, to: None };
        self.call(
            WithDetail(request, ranges),
            move |shared, WithDetail(request, ranges)| async move {
                shared.require(Feature::Pulsar).await?;
                let (topic, _) =
                    subscription::subscription_of(&shared, &request.topic, &request.subscription)
                        .await?;
                let call = SkipOffsets { name: request.subscription, ranges };
                relay::ask(&shared, topic.segment(segment)?, call).await
            },
        )
    }

    /// Says why a subscription's messages are not delivered.
    pub fn explain(&self, request: ExplainRequest) -> Call<'_, ExplainResponse> {
        Box::pin(async move {
            let connection = self.connection.for_request();
            self.counted(subscription::explain(&self.shared, &connection, request).await)
        })
    }

    /// Reads stored messages without a subscription.
    pub fn peek(&self, request: PeekRequest) -> Call<'_, PeekResponse> {
        Box::pin(async move { self.peek_charged(request).await.map(Charged::into_inner) })
    }

    /// As [`Self::peek`], for a caller that converts the batches.
    pub fn peek_charged(&self, request: PeekRequest) -> Call<'_, Charged<PeekResponse>> {
        Box::pin(async move {
            let connection = self.connection.for_request();
            self.counted(subscription::peek(&self.shared, &connection, request).await)
        })
    }
}
