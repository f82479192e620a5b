//! Subscriptions for clients that subscribe to each segment on its own, as Pulsar's do (C9).

use geminga_base::errors::Refusal;
use geminga_catalog::{NewSubscriptionOptions, SubscriptionFlags, start_of};
use geminga_core::{BoxedCall, Session, WithDetail, context::SharedContext, lifecycle, relay};
use geminga_proto::{
    Feature,
    admin::v1::{CreateSubscriptionRequest, DeleteSubscriptionRequest},
    internal::v1::segment_request::{Cover, Uncover},
    names::{SubscriptionName, TopicName},
    storage::v1::subscription_value::BatchReset,
    v1::OpenConsume,
};
use geminga_runtime::boxed;

use crate::{
    Subscriptions, first_coverage, has_partial_subscriptions, refuse_with_kafka_members,
    subscription_of,
};

/// The segment that a change is about, for the audit log.
#[derive(Clone, Copy, Debug)]
struct OnSegment(Option<u32>);

impl Subscriptions {
    /// Creates a subscription that takes the type of its consumers, on one segment or on all. The request's settings are ignored. An
    /// existing subscription gains the segment, and its cursors stay as they are.
    pub fn create_untyped_subscription<'a>(
        &'a self,
        session: &'a Session,
        request: CreateSubscriptionRequest,
        segment: Option<u32>,
    ) -> BoxedCall<'a, ()> {
        let request = WithDetail(request, OnSegment(segment));
        session.call(request, |WithDetail(r, OnSegment(segment))| async move {
            self.core.require(Feature::Pulsar).await?;
            let topic = self.core.catalog.topic(&TopicName::parse(&r.topic)?).await?;
            let id = segment.map(|segment| topic.segment(segment)).transpose()?;
            let (name, start) = (SubscriptionName::parse(&r.name)?, start_of(r.start)?);
            let flags = SubscriptionFlags { is_untyped: true, ..SubscriptionFlags::default() };
            let coverage = first_coverage(&self.core, &topic, segment);
            let beginning = NewSubscriptionOptions {
                flags,
                coverage,
                ..NewSubscriptionOptions::new(start, true)
            };
            let found =
                lifecycle::create_subscription(&self.core, &topic, &name, beginning, None, &[])
                    .await?;
            if let Some(id) = id.filter(|id| !found.coverage.covers(id.segment)) {
                let cover = Cover { name: r.name, subscription: found.id.0, start: r.start };
                relay::ask(&self.core, id, cover).await?;
            }
            Ok(())
        })
    }

    /// Deletes a subscription's cursor on one segment, and the subscription with its last cursor. False: nothing has changed, because
    /// the topic has one segment, or the cluster is being upgraded. The subscription can only be deleted whole then.
    pub fn delete_cursor<'a>(
        &'a self,
        session: &'a Session,
        request: DeleteSubscriptionRequest,
        segment: u32,
    ) -> BoxedCall<'a, bool> {
        session.call(
            WithDetail(request, OnSegment(Some(segment))),
            move |WithDetail(r, _)| async move {
                uncover(&self.core, &r.topic, &r.name, segment, false).await
            },
        )
    }

    /// As [`Self::delete_cursor`], if the subscription is temporary and has no consumers on this segment. The caller must be allowed to
    /// consume it.
    pub fn delete_cursor_if_unused<'a>(
        &'a self,
        session: &'a Session,
        topic: &TopicName,
        name: &SubscriptionName,
        segment: u32,
    ) -> BoxedCall<'a, bool> {
        let request = OpenConsume { segment, ..super::consume_request(topic, name) };
        session.call(request, |r| async move {
            uncover(&self.core, &r.topic, &r.subscription, r.segment, true).await
        })
    }

    /// Whether the subscription exists, and covers this segment.
    ///
    /// # Errors
    /// As [`Self::lookup`].
    #[boxed]
    pub async fn has_subscription(
        &self,
        session: &Session,
        topic: &TopicName,
        name: &SubscriptionName,
        segment: u32,
    ) -> Result<bool, Refusal> {
        let topic = session.lookup(topic, 0).await?;
        let found = self.core.catalog.subscription_of(topic.id, name).await?;
        Ok(found.is_some_and(|found| found.coverage.covers(segment)))
    }

    /// The client libraries that have ever acknowledged a part of a batch on the subscription, one bit each; and the offset inside
    /// a batch to which it was reset on this segment.
    ///
    /// # Errors
    /// As [`Self::lookup`].
    #[boxed]
    pub async fn batch_notes(
        &self,
        session: &Session,
        topic: &TopicName,
        name: &SubscriptionName,
        segment: u32,
    ) -> Result<(u32, Option<u64>), Refusal> {
        let topic = session.lookup(topic, 0).await?;
        let found = self.core.catalog.subscription_of(topic.id, name).await?;
        let Some(found) = found else { return Ok((0, None)) };
        let reset = found.batch_resets.iter().find(|reset| reset.segment == segment);
        Ok((found.flags.batch_index_clients, reset.map(|reset| reset.offset)))
    }

    /// Adds the library of a consumer that the caller has open.
    ///
    /// # Errors
    /// As [`Self::lookup`].
    #[boxed]
    pub async fn note_batch_index_acks(
        &self,
        session: &Session,
        topic: &TopicName,
        name: &SubscriptionName,
        library: u32,
    ) -> Result<(), Refusal> {
        let topic = session.lookup(topic, 0).await?;
        self.core.catalog.note_batch_index_acks(topic.id, name, library).await
    }

    /// Notes that the subscription is about to be reset to this segment's offset, which is inside a batch. The caller must have been
    /// allowed to consume it.
    ///
    /// # Errors
    /// As [`Self::lookup`].
    #[boxed]
    pub async fn note_batch_reset(
        &self,
        session: &Session,
        topic: &TopicName,
        name: &SubscriptionName,
        position: (u32, u64),
    ) -> Result<(), Refusal> {
        let (topic, (segment, offset)) = (session.lookup(topic, 0).await?, position);
        self.core.catalog.note_batch_reset(topic.id, name, BatchReset { segment, offset }).await
    }

    /// Takes such a note away, for a consumer that the caller has open or after its reset has failed. False: there was none.
    ///
    /// # Errors
    /// As [`Self::lookup`].
    #[boxed]
    pub async fn take_batch_reset(
        &self,
        session: &Session,
        topic: &TopicName,
        name: &SubscriptionName,
        position: (u32, u64),
    ) -> Result<bool, Refusal> {
        let (topic, (segment, offset)) = (session.lookup(topic, 0).await?, position);
        self.core.catalog.take_batch_reset(topic.id, name, BatchReset { segment, offset }).await
    }
}

async fn uncover(
    shared: &SharedContext,
    topic: &str,
    name: &str,
    segment: u32,
    if_unused: bool,
) -> Result<bool, Refusal> {
    let (topic, found) = subscription_of(shared, topic, name).await?;
    if !has_partial_subscriptions(shared, &topic) || (if_unused && !found.flags.is_temporary) {
        return Ok(false);
    }
    refuse_with_kafka_members(shared, &topic, &found.name).await?;
    let uncover = Uncover { name: name.to_owned(), subscription: found.id.0, if_unused };
    relay::ask(shared, topic.segment(segment)?, uncover).await?;
    lifecycle::finish_if_marked(shared, &topic, &found).await?;
    Ok(true)
}
