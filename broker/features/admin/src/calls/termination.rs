//! Terminates a topic's segments, and tells their consumers when nothing is left (DD7, DD8).

use std::sync::Arc;

use geminga_base::errors::Refusal;
use geminga_catalog::Topic;
use geminga_core::{Session, WithDetail, relay};
use geminga_proto::{
    Feature,
    access::{Action, Scope},
    admin::v1::SetPoliciesRequest,
    ids::SegmentId,
    internal::v1::segment_request::{DescribeCursor, ReadEnd},
    names::SubscriptionName,
};
use geminga_runtime::boxed;
use tokio::sync::Notify;

use crate::Admin;

/// As after a promotion, the owner first reads the stored topic, and answers once all that it has accepted before is durable.
const FINAL_END: ReadEnd = ReadEnd { is_promoted: true };

impl Admin {
    /// Terminates one segment or all, for good. Returns their final ends, in the order of their numbers. May be repeated.
    ///
    /// # Errors
    /// PERMISSION_DENIED unless the caller may configure and delete the topic; TOPIC_NOT_FOUND, SEGMENT_NOT_FOUND, STANDBY.
    #[boxed]
    pub async fn terminate_topic(
        &self,
        session: &Session,
        topic: &Topic,
        segment: Option<u32>,
    ) -> Result<Vec<u64>, Refusal> {
        session.authorize(Action::Delete, Scope::Topic(topic.name.clone()))?;
        self.core.require(Feature::PulsarSettings).await?;
        let request = SetPoliciesRequest { scope: topic.name.to_string(), ..Default::default() };
        let edit = |topic: &mut Topic| {
            topic.segment(segment.unwrap_or(0))?;
            topic.terminate(segment);
            Ok(())
        };
        let detail = ("terminate", segment);
        let topic = self.edit_topic(session, &WithDetail(request, &detail), topic, edit).await?;
        match segment {
            Some(segment) => Ok(vec![self.final_end_unchecked(topic.segment(segment)?).await?]),
            None => relay::ask_each(&self.core, &topic, FINAL_END).await,
        }
    }

    /// Returns once this broker knows that the segment is terminated. Cancel-safe.
    pub async fn until_terminated_unchecked(&self, id: SegmentId) {
        let (cache, changed) = (&self.core.metadata_cache, Arc::new(Notify::new()));
        let _following = cache.follow_topic(id.topic, &changed);
        while cache.with_topic(id.topic, |topic| topic.is_terminated(id.segment)) != Some(true) {
            changed.notified().await;
        }
    }

    /// The end of a segment that is known to be terminated. It never moves again.
    ///
    /// # Errors
    /// The owner cannot answer now.
    #[boxed]
    pub async fn final_end_unchecked(&self, id: SegmentId) -> Result<u64, Refusal> {
        relay::ask(&self.core, id, FINAL_END).await
    }

    /// Whether a subscription has settled all of a segment's messages below `end`.
    ///
    /// # Errors
    /// The owner cannot answer now.
    #[boxed]
    pub async fn has_settled_unchecked(
        &self,
        id: SegmentId,
        name: &SubscriptionName,
        end: u64,
    ) -> Result<bool, Refusal> {
        let Some(found) = self.core.metadata_cache.subscription(id.topic, name) else {
            return Ok(false);
        };
        let reply = relay::ask(&self.core, id, DescribeCursor { subscription: found.id.0 }).await?;
        Ok(reply.cursor.is_some_and(|cursor| cursor.mark_delete_next >= end))
    }
}
