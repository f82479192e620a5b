//! A topic's hidden topics: two for half messages (HM1), and one for scheduled messages (SM1).
//! Their ids follow from that of the topic, and their subscription and
//! policies are constants. So they have no name key, and a restore needs nothing but their ledgers.

use bytes::Bytes;
use geminga_base::errors::Refusal;
use geminga_metadata::{Compare, Revision, Txn, keys};
use geminga_proto::{
    SCHEDULED_SEGMENT,
    ids::{SegmentId, SubscriptionId, TopicId},
    names::SubscriptionName,
    storage::v1::TopicValue,
    v1::{
        ExpiredAction, Policies, QueueSettings, RetryPolicy, SubscriptionSettings, SubscriptionType,
    },
};

use crate::{
    Catalog, CatalogRecord, MetadataCache, Start, State, Subscription, SubscriptionFlags,
    TRIES_MAX, Topic, contended, put, topics::topic_not_found, with_defaults,
};

/// The subscription whose unsettled messages are the undecided ones and the dead letters. Its id is part of the stored format.
pub const CHECK: &str = "check";
pub const CHECK_ID: SubscriptionId = SubscriptionId(1);
/// The subscription whose unsettled messages are the scheduled ones. It has the same id.
pub const DUE: &str = "due";
const OUTCOMES_KEPT_MS: u64 = 3_600_000;

/// The segments that hold the half messages of a topic.
#[derive(Clone, Copy, Debug)]
pub struct HalfMessageLogs {
    pub prepared: SegmentId,
    pub dead_letters: SegmentId,
    pub outcomes: SegmentId,
}

impl HalfMessageLogs {
    pub fn of(topic: TopicId) -> Self {
        let [messages, outcomes] = topic.half_logs();
        Self {
            prepared: SegmentId { topic: messages, segment: 0 },
            dead_letters: SegmentId { topic: messages, segment: 1 },
            outcomes: SegmentId { topic: outcomes, segment: 0 },
        }
    }
}

/// The segment that holds the scheduled messages of a topic.
pub fn scheduled_log(topic: TopicId) -> SegmentId {
    SegmentId { topic: topic.scheduled_log(), segment: 0 }
}

impl MetadataCache {
    /// As [`Topic::segment`], for the calls that also take [`SCHEDULED_SEGMENT`].
    pub fn segment_or_scheduled(&self, topic: &Topic, segment: u32) -> Result<SegmentId, Refusal> {
        if segment == SCHEDULED_SEGMENT && self.has_scheduled_log(topic.id) {
            return Ok(scheduled_log(topic.id));
        }
        topic.segment(segment)
    }
}

/// The subscription of a hidden topic, if this topic has one. [`CHECK`] has no limit of attempts, so its dispatcher settles nothing by
/// itself. For [`DUE`] a message expires as soon as it is due.
pub fn subscription(topic: TopicId) -> Option<Subscription> {
    let (name, queue) = if topic.is_scheduled_log() {
        let expired = ExpiredAction::DeadLetter.into();
        (DUE, QueueSettings { ttl_ms: Some(0), expired, ..QueueSettings::default() })
    } else if topic.has_half_messages() {
        (CHECK, QueueSettings::default())
    } else {
        return None;
    };
    Some(Subscription {
        id: CHECK_ID,
        topic,
        name: SubscriptionName::parse(name).expect("a name"),
        start: Start::Earliest,
        state: State::Ready,
        created_at_ms: 0,
        settings: with_defaults(&SubscriptionSettings {
            r#type: SubscriptionType::Shared.into(),
            // The pause after an aborted decision. Without it a checker would repeat a refused commit at once.
            retry: Some(RetryPolicy {
                backoff_ms: 1_000,
                backoff_ms_max: 30_000,
                ..RetryPolicy::default()
            }),
            ..SubscriptionSettings::default()
        }),
        queue,
        earlier_ttls: crate::EarlierTtls::default(),
        batch_resets: Box::default(),
        attributes: Bytes::new(),
        coverage: crate::SegmentCoverage::default(),
        letters_by: Vec::new(),
        group_seen_at_ms: None,
        used_by_group: false,
        flags: SubscriptionFlags::default(),
        revision: Revision(0),
    })
}

/// The policies of a hidden topic, given those of its owner. Only the publish rates of `Prepare` and the offload of scheduled
/// messages are inherited, because a TTL or a quota would remove messages that wait.
pub(super) fn policies(topic: TopicId, of_owner: &Policies) -> Policies {
    if topic.is_scheduled_log() {
        return Policies {
            retention_ms: Some(0),
            offload_after_ms: of_owner.offload_after_ms,
            offload_above_bytes: of_owner.offload_above_bytes,
            delete_lag_ms: of_owner.delete_lag_ms,
            ..Policies::default()
        };
    }
    if !topic.has_half_messages() {
        return Policies { retention_ms: Some(OUTCOMES_KEPT_MS), ..Policies::default() };
    }
    Policies {
        retention_ms: Some(0),
        publish_messages_per_s: of_owner.publish_messages_per_s,
        publish_bytes_per_s: of_owner.publish_bytes_per_s,
        ..Policies::default()
    }
}

impl Catalog {
    /// Those of a topic's hidden topics that exist, also if they are being deleted.
    ///
    /// # Errors
    /// An error of the metadata store.
    pub async fn hidden_logs(&self, of: TopicId) -> Result<Vec<Topic>, Refusal> {
        let (ids, mut logs) = (of.hidden_logs(), Vec::new());
        let (_, found) = self.read(self.store.get_many(&ids.map(keys::topic))).await?;
        for (id, found) in ids.into_iter().zip(found) {
            let Some(found) = found else { continue };
            logs.push(Topic::of(id, &TopicValue::decode_value(&found)?, found.mod_revision)?);
        }
        Ok(logs)
    }

    /// As [`Self::hidden_logs`], of those for half messages.
    pub async fn half_logs(&self, of: TopicId) -> Result<Vec<Topic>, Refusal> {
        let mut logs = self.hidden_logs(of).await?;
        logs.retain(|log| !log.id.is_scheduled_log());
        Ok(logs)
    }

    /// As [`Self::create_hidden_logs`], of those for half messages.
    pub async fn create_half_logs(&self, of: &Topic) -> Result<(), Refusal> {
        self.create_hidden_logs(of, &of.id.half_logs()).await
    }

    /// Creates those of these hidden topics that a topic lacks, unless it is being deleted.
    ///
    /// # Errors
    /// TOPIC_NOT_FOUND; an error of the metadata store.
    pub async fn create_hidden_logs(&self, of: &Topic, wanted: &[TopicId]) -> Result<(), Refusal> {
        for _ in 0..TRIES_MAX {
            let found = self.topic_by_id(of.id).await?.filter(|found| !found.deleting);
            let found = found.ok_or_else(|| topic_not_found(&of.name))?;
            let existing = self.hidden_logs(of.id).await?;
            let mut txn = Txn::new().when(Compare::ModRevision(keys::topic(of.id), found.revision));
            for (topic, name) in of.id.hidden_logs().into_iter().zip(of.name.hidden_logs()) {
                if !wanted.contains(&topic) || existing.iter().any(|log| log.id == topic) {
                    continue;
                }
                let segments = if topic.has_half_messages() { 2 } else { 1 };
                let log =
                    Topic { created_at_ms: self.now_ms(), ..Topic::hidden(topic, name, segments) };
                txn = log.segment_ids().map(self.initial_list).fold(txn, Txn::then);
                let key = keys::topic(topic);
                txn = txn.when(Compare::Absent(key.clone())).then(put(key, &log.value()));
            }
            if txn.changes.is_empty() || self.commit(&txn).await? {
                return Ok(());
            }
        }
        Err(contended("the topic"))
    }
}
