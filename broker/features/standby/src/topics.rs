//! A mirror's calls about its topics and their groups (MR1 to MR5). Each works at any broker, and can be repeated.

use std::{collections::BTreeMap, sync::Arc};

use geminga_auth::{AuthContext, AuthenticatedCaller};
use geminga_base::errors::Refusal;
use geminga_catalog::{
    NewSubscriptionOptions, NewTopic, REPLICAS_MAX, Start, State, Subscription, SubscriptionFlags,
    Topic,
};
use geminga_connections::{
    limits::TenantAccount,
    listener::{Connection, NOWHERE},
};
use geminga_core::{Session, lifecycle, lifecycle::TopicGrowth, relay, relay::REQUESTS_AT_ONCE};
use geminga_groups::{SegmentCursorRef, StableOffset};
use geminga_proto::{
    Feature,
    access::Principal,
    ids::{Bundle, SegmentId},
    internal::v1::segment_request::{CommitOffset, ReadEnd},
    key_hash::key_hash,
    names::{SubscriptionName, TopicName},
    reason::Reason,
    storage::v1::{Commit, Standby},
    v1::{Partitioner, SubscriptionSettings, SubscriptionType},
};
use geminga_runtime::boxed;

use crate::StandbyService;

/// The fences of copied commits. Those of a group's own coordinator are higher.
const ROUND_FENCE: u64 = 1;
const RELEASE_FENCE: u64 = 2;

/// A group's committed offset at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopiedCommit {
    pub segment: u32,
    pub offset: u64,
    pub metadata: String,
}

/// The result of a copy of a group's commits on one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupCopy {
    Stored,
    /// A commit was ahead of the log, and the log's end was stored instead.
    Behind,
    /// The group was released or began here, so it keeps its offsets.
    Local,
}

impl StandbyService {
    pub(crate) async fn check_mirrors_available(&self) -> Result<(), Refusal> {
        let shared = &self.core;
        let message = "mirrors are not available until every node is upgraded";
        shared.feature_level.check(Feature::Mirrors.level(), message, shared.catalog.store()).await
    }

    /// Whether this broker owns the segment, or is to claim it. A hint.
    #[must_use]
    pub fn is_placed_here(&self, id: SegmentId) -> bool {
        self.core.ownership.is_ours(id)
    }

    /// Whether this broker does the work of this name. A hint: for a moment there may be two such brokers, or none.
    #[must_use]
    pub fn leads(&self, key: &str) -> bool {
        let shared = &self.core;
        let bundle = Bundle(key_hash(key.as_bytes()) % shared.catalog.bundles().max(1));
        shared.ownership.is_bundle_placed_here(bundle)
    }

    /// A session with every permission. It configures topics only while they are on standby, and imports schemas in any mode.
    #[must_use]
    pub fn mirror_session(&self) -> Session {
        let mut pass =
            AuthContext::new(AuthenticatedCaller::named(Principal::local_admin()), NOWHERE);
        pass.is_mirror = true;
        let connection = Connection::in_process(&self.core.config.limits)
            .logged_in(pass, TenantAccount::default());
        Session::new(&self.core, connection)
    }

    /// Creates a topic on standby, or raises its number of segments.
    ///
    /// # Errors
    /// ALREADY_EXISTS unless the topic is on standby for this mirror and this source; those of a topic's creation.
    #[boxed]
    pub async fn create_standby<'a>(
        self: &'a Arc<Self>,
        name: &'a TopicName,
        segments: u32,
        standby: Standby,
    ) -> Result<Topic, Refusal> {
        let shared = &self.core;
        self.check_mirrors_available().await?;
        lifecycle::check_segments(shared, segments)?;
        let wanted = Some(Arc::new(standby.clone()));
        let mut topic = match shared.catalog.find_topic(name).await?.filter(|it| !it.deleting) {
            Some(found) => found,
            None => {
                let (partitioner, standby) = (Partitioner::Kafka, wanted.clone());
                let new = NewTopic { segments, partitioner, standby, ..NewTopic::default() };
                lifecycle::create_topic(shared, name, new).await?
            }
        };
        let is_same =
            |its: &Standby| its.mirror == standby.mirror && its.source_id == standby.source_id;
        if !topic.standby.as_deref().is_some_and(is_same) {
            let message = format!(
                "topic {name} exists, and is not on standby for this source: delete it, or leave it out of the mirror"
            );
            return Err(Refusal::new(Reason::AlreadyExists, message));
        }
        if topic.standby != wanted || topic.segments.len() < segments as usize {
            let edit = |topic: &mut Topic| {
                topic.standby.clone_from(&wanted);
                topic.grow(segments.max(topic.segments.len() as u32))
            };
            let change = Box::pin(shared.catalog.change_topic_as(true, &topic, edit));
            let grown =
                lifecycle::within_total(shared, name, TopicGrowth::To(segments), change).await?;
            topic = grown;
        }
        self.mirror_session().until_cached(&topic).await;
        Ok(topic)
    }

    /// Stores the source's number of replicas, by segment, for the tools that read it back. The first is the replication factor.
    ///
    /// # Errors
    /// INVALID_REQUEST with the fact `promoted`; an error of the metadata store.
    #[boxed]
    pub async fn follow_replicas(
        &self,
        topic: Topic,
        counts: &BTreeMap<u32, u32>,
    ) -> Result<Topic, Refusal> {
        let mut others: BTreeMap<_, _> =
            counts.iter().map(|(segment, count)| (*segment, REPLICAS_MAX.min(*count))).collect();
        let factor = others.values().next().copied().unwrap_or_default();
        let stores_others = self.core.feature_level.get() >= Feature::MirroredLevels.level();
        others.retain(|_, count| stores_others && *count != factor);
        if (topic.kafka.replication_factor, &topic.kafka.replica_counts) == (factor, &others) {
            return Ok(topic);
        }
        let edit = |stored: &mut Topic| {
            let kafka = Arc::make_mut(&mut stored.kafka);
            (kafka.replication_factor, kafka.replica_counts) = (factor, others.clone());
            Ok(())
        };
        let changed = self.core.catalog.change_topic_as(true, &topic, edit).await?;
        self.mirror_session().until_cached(&changed).await;
        Ok(changed)
    }

    /// Lets new groups start, once the source's groups are held.
    ///
    /// # Errors
    /// INVALID_REQUEST with the fact `promoted`; an error of the metadata store.
    #[boxed]
    pub async fn admit_groups(&self, topic: &Topic) -> Result<(), Refusal> {
        let edit = |stored: &mut Topic| {
            if let Some(standby) = &mut stored.standby {
                Arc::make_mut(standby).awaits_groups = false;
            }
            Ok(())
        };
        self.core.catalog.change_topic_as(true, topic, edit).await.map(drop)
    }

    /// The durable end of each segment.
    ///
    /// # Errors
    /// An error of a segment's owner.
    #[boxed]
    pub async fn log_ends(&self, topic: &Topic) -> Result<Vec<u64>, Refusal> {
        relay::ask_each(&self.core, topic, ReadEnd { is_promoted: false }).await
    }

    /// Deletes the messages below these offsets, by segment. No log start passes the end of its copy, or the offset of a subscription
    /// that consumes here: the source does not know of those.
    ///
    /// # Errors
    /// SEGMENT_NOT_FOUND; INVALID_REQUEST with the fact `promoted`; an error of a segment's owner or of the metadata store.
    #[boxed]
    pub async fn follow_log_starts<'a>(
        self: &'a Arc<Self>,
        topic: &'a Topic,
        starts: &[(u32, u64)],
    ) -> Result<(), Refusal> {
        if starts.iter().all(|(segment, start)| *start <= topic.deleted_below(*segment).0) {
            return Ok(());
        }
        let (mut limits, session) = (self.log_ends(topic).await?, self.mirror_session());
        let mut local = self.core.catalog.all_subscriptions_of(topic.id).await?;
        local.retain(|it| !it.flags.is_held && it.state == State::Ready);
        for subscription in &local {
            let cursors: Vec<_> = (0..limits.len() as u32)
                .map(|segment| SegmentCursorRef { topic, subscription, segment })
                .collect();
            let offsets = Box::pin(self.groups.committed_offsets(&session, &cursors, None)).await;
            for (limit, offset) in limits.iter_mut().zip(offsets) {
                if let StableOffset::Stable(Some(commit)) = offset? {
                    *limit = commit.offset.max(0).cast_unsigned().min(*limit);
                }
            }
        }
        let edit = |stored: &mut Topic| {
            for &(segment, start) in starts {
                topic.segment(segment)?;
                let start = start.min(limits[segment as usize]);
                if start > stored.deleted_below(segment).0 {
                    Arc::make_mut(&mut stored.kafka).deleted_below.insert(segment, start);
                }
            }
            Ok(())
        };
        let changed = self.core.catalog.change_topic_as(true, topic, edit).await?;
        session.until_cached(&changed).await;
        Ok(())
    }

    /// Stores a group's commits in its held subscription, which is created if the topic has none of this name.
    ///
    /// # Errors
    /// Those of a subscription's creation; an error of a segment's owner.
    #[boxed]
    pub async fn copy_commits<'a>(
        self: &'a Arc<Self>,
        topic: &'a Topic,
        group: &SubscriptionName,
        commits: &[CopiedCommit],
    ) -> Result<GroupCopy, Refusal> {
        self.store_commits(topic, group, commits, ROUND_FENCE).await
    }

    /// As [`Self::copy_commits`], for the last time. The group can consume afterwards, unless the result is [`GroupCopy::Behind`].
    ///
    /// # Errors
    /// As [`Self::copy_commits`]. The call must then be repeated, since rounds may no longer reach the group.
    #[boxed]
    pub async fn release_group<'a>(
        self: &'a Arc<Self>,
        topic: &'a Topic,
        group: &SubscriptionName,
        commits: &[CopiedCommit],
    ) -> Result<GroupCopy, Refusal> {
        if self.held(topic, group).await?.is_none() {
            return Ok(GroupCopy::Local);
        }
        let ends = self.log_ends(topic).await?;
        if commits.iter().any(|one| ends.get(one.segment as usize) < Some(&one.offset)) {
            return Ok(GroupCopy::Behind);
        }
        let copied = self.store_commits(topic, group, commits, RELEASE_FENCE).await?;
        if copied != GroupCopy::Behind {
            self.release(topic, group).await?;
        }
        Ok(copied)
    }

    /// Makes the topic writable, starts its retention and releases its groups. Returns the end of each segment after its last copy.
    ///
    /// # Errors
    /// TOPIC_NOT_FOUND; an error of a segment's owner or of the metadata store, after which the topic may be promoted.
    #[boxed]
    pub async fn promote<'a>(self: &'a Arc<Self>, topic: &'a Topic) -> Result<Vec<u64>, Refusal> {
        let shared = &self.core;
        let topic = shared.catalog.promote_topic(topic).await?;
        let ends = relay::ask_each(shared, &topic, ReadEnd { is_promoted: true }).await?;
        for subscription in shared.catalog.all_subscriptions_of(topic.id).await? {
            if subscription.flags.is_held && subscription.state != State::Deleting {
                self.release(&topic, &subscription.name).await?;
            }
        }
        self.mirror_session().until_cached(&topic).await;
        tracing::info!(topic = %topic.name, "topic promoted");
        Ok(ends)
    }

    /// The group's subscription, if it is held or was missing.
    #[boxed]
    async fn held(
        &self,
        topic: &Topic,
        group: &SubscriptionName,
    ) -> Result<Option<Subscription>, Refusal> {
        let shared = &self.core;
        let cached = shared.metadata_cache.subscription(topic.id, group);
        if let Some(found) = cached.filter(|it| it.state == State::Ready || !it.flags.is_held) {
            return Ok(found.flags.is_held.then_some(found));
        }
        let r#type = SubscriptionType::Failover.into();
        let settings =
            geminga_catalog::settings(&SubscriptionSettings { r#type, ..Default::default() })?;
        let flags = SubscriptionFlags { is_held: true, ..SubscriptionFlags::default() };
        let beginning = NewSubscriptionOptions {
            of_group: true,
            flags,
            ..NewSubscriptionOptions::new(Start::Earliest, true)
        };
        let create =
            lifecycle::create_subscription(shared, topic, group, beginning, Some(&settings), &[]);
        let made = Box::pin(create).await?;
        Ok(made.flags.is_held.then_some(made))
    }

    #[boxed]
    async fn store_commits<'a>(
        self: &'a Arc<Self>,
        topic: &'a Topic,
        group: &SubscriptionName,
        commits: &[CopiedCommit],
        fence: u64,
    ) -> Result<GroupCopy, Refusal> {
        let Some(held) = self.held(topic, group).await? else { return Ok(GroupCopy::Local) };
        let mut result = GroupCopy::Stored;
        for some in commits.chunks(REQUESTS_AT_ONCE) {
            let mut calls = Vec::with_capacity(some.len());
            for one in some {
                let offset = i64::try_from(one.offset).unwrap_or(i64::MAX);
                let metadata = one.metadata.clone();
                let call = CommitOffset {
                    name: group.to_string(),
                    subscription: held.id.0,
                    commit: Some(Commit { offset, metadata, leader_epoch: -1, fence, left_at: 0 }),
                    is_copy: true,
                    ..CommitOffset::default()
                };
                calls.push(topic.segment(one.segment).map(|id| (id, call)));
            }
            let replies = relay::ask_all(&self.core, calls, None).await;
            for (reply, one) in replies.into_iter().zip(some) {
                result = result.max(match reply {
                    Ok(reply) if !reply.is_stored => GroupCopy::Local,
                    Ok(reply) if reply.mark_delete_next < one.offset => GroupCopy::Behind,
                    Ok(_) => GroupCopy::Stored,
                    Err(refusal) if refusal.fence().is_some() => GroupCopy::Local,
                    Err(refusal) => return Err(refusal),
                });
            }
        }
        Ok(result)
    }

    /// The group's idle time begins now.
    #[boxed]
    async fn release<'a>(
        self: &'a Arc<Self>,
        topic: &'a Topic,
        group: &SubscriptionName,
    ) -> Result<(), Refusal> {
        let shared = &self.core;
        let edit = |found: &mut Subscription| {
            found.flags.is_held = false;
            let time = shared.ownership.managed().time();
            found.group_seen_at_ms = found.group_seen_at_ms.map(|_| time.now_ms().max(1));
            Ok(())
        };
        shared.catalog.update_subscription(topic, group, edit).await?;
        let is_cached = || {
            self.core
                .metadata_cache
                .subscription(topic.id, group)
                .is_some_and(|it| !it.flags.is_held)
        };
        self.mirror_session().until_subscriptions(is_cached).await;
        tracing::info!(topic = %topic.name, subscription = %group, "group released");
        Ok(())
    }
}
