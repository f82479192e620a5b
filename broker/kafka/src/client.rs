//! An authenticated Kafka client and its default namespace.

use std::{sync::Arc, time::Duration};

use geminga_kafka_protocol::{Code, wire::Uuid};
use geminga_proto::{
    access::{Action, Scope},
    ids::{SegmentId, TopicId},
    key_hash::key_hash,
    names::{NamespaceName, TopicName},
};
use tokio::time::timeout;

use super::{Kafka, failure::Failure};
use geminga_core::{
    auth::Authorized, catalog::Topic, context::SharedContext, errors::Refusal, lifecycle,
    limits::Pool, listener::Connection,
};

/// Topics that are taken from the mirror at a time.
const PAGE: usize = 1_000;
/// Time for the mirror to show what this broker has just changed.
const MIRROR_MAX: Duration = Duration::from_secs(2);

/// A client that has logged in, or for whom another broker asks.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) kafka: Arc<Kafka>,
    pub(super) connection: Connection,
    /// Where its short names lie.
    pub(super) namespace: NamespaceName,
    /// The share session of its connection.
    pub(super) share: super::share::Slot,
}

impl Client {
    pub(super) fn shared(&self) -> &SharedContext {
        &self.kafka.shared
    }

    /// Counts a failure on its way out.
    pub(super) fn tell(&self, failure: Failure) -> (Code, Option<String>) {
        self.shared().metrics.kafka.error(failure.code);
        tracing::debug!(
            code = failure.code.name(),
            message = failure.message,
            "Kafka request refused"
        );
        (failure.code, Some(failure.message))
    }

    /// The code and the message of an outcome.
    pub(super) fn outcome(&self, result: Result<(), Failure>) -> (Code, Option<String>) {
        result.map_or_else(|failure| self.tell(failure), |()| (Code::NONE, None))
    }

    /// Whether he may do what this call of the native API does (S1).
    pub(super) fn check(&self, request: &impl Authorized) -> Result<(), Refusal> {
        self.shared().gate.check(self.connection.pass(), request)
    }

    pub(super) fn may(&self, action: Action, scope: &Scope) -> bool {
        self.shared().gate.may(self.connection.pass(), action, scope)
    }

    pub(super) fn may_somewhere(&self, action: Action) -> bool {
        !self.shared().gate.scopes(&self.connection.pass().caller, action).is_empty()
    }

    /// Carries out a change as that call would: checked, in its tenant's turn, within a deadline, and written down.
    pub(super) async fn change<T>(
        &self,
        request: &impl Authorized,
        work: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        let shared = self.shared();
        self.check(request)?;
        let change = shared.gate.change(self.connection.pass(), request);
        let in_turn = Box::pin(async {
            let _turn = self.connection.tenant().take(Pool::Changes, 1).await;
            work.await
        });
        let late = |_| {
            Err(Refusal::new(
                geminga_proto::reason::Reason::DeadlineExceeded,
                "not done in time; it may be repeated",
            ))
        };
        change
            .ended(timeout(shared.config.limits.unary_deadline, in_turn).await.unwrap_or_else(late))
            .await
    }

    /// `orders` lies in his namespace; a full name is taken as it is.
    pub(super) fn name_of(&self, topic: &str) -> Result<TopicName, Refusal> {
        let full = if topic.contains('/') {
            topic.to_owned()
        } else {
            format!("{}/{topic}", self.namespace)
        };
        Ok(TopicName::parse(&full)?)
    }

    /// The other way round.
    pub(super) fn shown(&self, name: &TopicName) -> String {
        if *name.namespace() == self.namespace { name.topic().to_owned() } else { name.to_string() }
    }

    /// From the mirror, unless that lacks it or its partition `highest`: it may be late.
    pub(super) async fn topic(&self, name: &TopicName, highest: i32) -> Result<Topic, Refusal> {
        match self
            .shared()
            .hub
            .topic_named(name)
            .filter(|seen| i64::from(highest) < seen.segments.len() as i64)
        {
            Some(seen) => Ok(seen),
            None => {
                Box::pin(lifecycle::topic_for(self.shared(), &self.connection, name, false)).await
            }
        }
    }

    /// The topics of his namespace, as last seen.
    pub(super) fn topics(&self) -> impl Iterator<Item = Topic> {
        let page =
            |after: Option<&TopicName>| self.shared().hub.topics_of(&self.namespace, after, PAGE);
        std::iter::successors(Some(page(None)), move |before| {
            before.get(PAGE - 1).map(|last| page(Some(&last.name)))
        })
        .flatten()
    }

    /// The topics that clients match their patterns against.
    pub(super) fn listed_topics(&self) -> impl Iterator<Item = Topic> {
        self.topics().filter(|topic| !holds_dead_letters(topic))
    }

    /// Waits until the mirror has a topic as it is now, or has lost it: who has changed one reads that at once.
    pub(super) async fn until_seen(&self, topic: &Topic) {
        let hub = &self.shared().hub;
        let is_seen = |_: &u64| {
            if topic.deleting {
                hub.revision(topic.id).is_none()
            } else {
                hub.has_seen(topic.revision)
            }
        };
        let _or_later = timeout(MIRROR_MAX, hub.version().wait_for(is_seen)).await.map(drop);
    }

    /// The same for subscriptions.
    pub(super) async fn until_subscriptions(&self, are_seen: impl Fn() -> bool) {
        let _or_later =
            timeout(MIRROR_MAX, self.shared().hub.subscriptions_version().wait_for(|_| are_seen()))
                .await
                .map(drop);
    }

    /// Kafka's id of a topic: one of another cluster is another one.
    pub(super) fn uuid_of(&self, topic: TopicId) -> Uuid {
        let cluster = key_hash(self.shared().catalog.cluster().id.as_bytes());
        // Its text must not begin with a dash, and ids that begin with 0 are Kafka's own.
        (Uuid::from(cluster >> 2 | 1 << 30) << 96) | Uuid::from(topic.0)
    }

    pub(super) async fn topic_of(&self, uuid: Uuid) -> Result<Topic, Failure> {
        let (shared, id) = (self.shared(), TopicId(uuid as u64));
        let found = match shared.hub.topic(id) {
            _ if self.uuid_of(id) != uuid => None,
            None => {
                let _turn = self.connection.tenant().take(Pool::Lookups, 1).await;
                shared.catalog.topic_by_id(id).await?
            }
            seen => seen,
        };
        // Who may not look it up does not learn its name.
        let found = found.filter(|topic| {
            !topic.deleting && self.may(Action::Lookup, &Scope::Topic(topic.name.clone()))
        });
        found.ok_or_else(|| Failure::new(Code::UNKNOWN_TOPIC_ID, "no topic has this id"))
    }
}

/// A pattern such as `orders.*` must not match such a topic: it would deliver a message twice, and some clients reject the `~`.
pub(super) fn holds_dead_letters(topic: &Topic) -> bool {
    topic.name.topic().ends_with("~dlq")
}

/// Partition n is segment n.
pub(super) fn partition(topic: &Topic, index: i32) -> Result<SegmentId, Refusal> {
    topic.segment(index.cast_unsigned())
}
