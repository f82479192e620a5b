//! Topics: a name, an id that is never reused, and a layout of segments with an epoch.

use std::sync::Arc;

use geminga_base::{
    config::SEGMENTS_MAX,
    errors::{Refusal, newer},
};
use geminga_managed_ledger::Origin;
use geminga_metadata::{Compare, Op, Revision, Txn, keys, keys::ParsedKey};
use geminga_proto::{
    ids::{SegmentId, TopicId},
    key_hash::{equal_ranges, kafka_segment, key_hash, pulsar_segment},
    names::{NamespaceName, TopicName},
    reason::Reason,
    storage::{
        v1 as storage,
        v1::{KafkaTopic, Standby, TopicValue, kafka_topic::KeyPlacement, topic_value},
    },
    txn::COORDINATORS,
    v1::{KeyRange, Layout, Partitioner, Policies, SegmentInfo},
};
use geminga_runtime::boxed;

use crate::{
    AnnotatedPolicies, Catalog, CatalogRecord, ListingPage, PageRequest, TOPICS, TRIES_MAX,
    contended, promoted, put, put_if_unchanged, records::FORMAT, retention, subscriptions::name_in,
};

/// Keys of segments or subscriptions that one transaction writes or deletes.
const KEYS_PER_TXN: usize = 100;

/// The most replicas that a partition shows to Kafka's clients, since each Metadata response names them all.
pub const REPLICAS_MAX: u32 = 16;

/// A topic as stored.
#[derive(Clone, Debug, PartialEq)]
pub struct Topic {
    pub id: TopicId,
    pub name: TopicName,
    pub layout_epoch: u64,
    /// In the order of their ranges; together they cover every hash once. Their numbers run from 0 without a gap, in any order.
    pub segments: Vec<SegmentRange>,
    pub partitioner: Partitioner,
    /// Attributes set by Kafka admin clients.
    pub kafka: Arc<KafkaTopic>,
    /// Those in its own annotations, as they were read.
    pub pulsar_policies: Option<Box<AnnotatedPolicies>>,
    /// The retention while no level sets one. None: for ever, or always 0 with `trims_settled`.
    pub default_retention_ms: Option<u64>,
    /// It was created with a default retention of 0.
    pub trims_settled: bool,
    /// It was created for a queue, whose subscription owns it.
    pub is_of_queue: bool,
    /// Set while only a mirror writes it (MR1).
    pub standby: Option<Arc<Standby>>,
    /// Set once a mirror has copied it from another Geminga cluster (SB10).
    pub home: Option<Arc<storage::TopicHome>>,
    pub created_at_ms: u64,
    /// Its deletion has begun; clients do not find it.
    pub deleting: bool,
    /// Set at the topic itself. Boxed, since they are larger than all the rest, and most topics have none.
    pub policies: Option<Box<Policies>>,
    /// The revision it was read at.
    pub revision: Revision,
}

/// The settings of a new topic.
#[derive(Clone, Debug, Default)]
pub struct NewTopic {
    /// 0 means 1, or the count of an existing topic.
    pub segments: u32,
    pub partitioner: Partitioner,
    pub policies: Option<Policies>,
    pub kafka: KafkaTopic,
    /// As in [`Topic`], like the next three.
    pub default_retention_ms: Option<u64>,
    pub trims_settled: bool,
    pub is_of_queue: bool,
    pub standby: Option<Arc<Standby>>,
}

impl NewTopic {
    /// A topic as Pulsar clients expect it. With 0 partitions it is not partitioned.
    #[must_use]
    pub fn of_pulsar(partitions: u32) -> Self {
        let partitioner =
            if partitions == 0 { Partitioner::Unspecified } else { Partitioner::Pulsar };
        Self { segments: partitions, partitioner, trims_settled: true, ..Self::default() }
    }
}

impl From<u32> for NewTopic {
    fn from(segments: u32) -> Self {
        Self { segments, ..Self::default() }
    }
}

fn equal_segments(count: u32) -> Vec<SegmentRange> {
    let ranges = equal_ranges(count).into_iter().zip(0u32..);
    ranges
        .map(|((first, last), segment)| SegmentRange { segment, first, last, split: None })
        .collect()
}

/// A segment, its inclusive range of key hashes, and the split that created it.
pub type SegmentRange = topic_value::Segment;

impl Topic {
    /// Whether a protocol that can do both schedules its delayed messages, instead of letting them wait in the log.
    #[must_use]
    pub fn schedules_delays(&self) -> bool {
        self.kafka.strict_publish
    }

    /// The policies that are set at the topic itself.
    #[must_use]
    pub fn own_policies(&self) -> Policies {
        self.policies.as_deref().copied().unwrap_or_default()
    }

    /// The retention while no level sets one; none means for ever.
    #[must_use]
    pub fn stored_default_ms(&self) -> Option<u64> {
        retention::stored_default_ms(self.default_retention_ms, self.trims_settled)
    }

    /// Whether its own retention, or else its default, keeps acknowledged messages.
    pub(super) fn keeps_history(&self) -> bool {
        let own = self.own_policies();
        let shortest = [own.retention_ms, own.retention_bytes].into_iter().flatten().min();
        shortest.or(self.stored_default_ms()) != Some(0)
    }

    /// The topic of the transaction coordinators. It has no name key, and no lookup or listing finds it.
    pub fn of_transactions() -> Self {
        Self::hidden(TopicId::TRANSACTIONS, TopicName::of_transactions(), COORDINATORS.into())
    }

    /// A topic that the broker keeps for itself, with equal segments and no settings.
    pub(super) fn hidden(id: TopicId, name: TopicName, segments: u32) -> Self {
        Self {
            id,
            name,
            layout_epoch: 1,
            segments: equal_segments(segments),
            partitioner: Partitioner::Unspecified,
            kafka: Arc::default(),
            pulsar_policies: None,
            default_retention_ms: None,
            trims_settled: false,
            is_of_queue: false,
            standby: None,
            home: None,
            created_at_ms: 0,
            deleting: false,
            policies: None,
            revision: Revision(0),
        }
    }

    /// The log of a namespace's schema registry. It has no name key either: the namespace's value has its id.
    pub(crate) fn of_schemas(id: TopicId, namespace: &NamespaceName) -> Self {
        Self::hidden(id, TopicName::of_schemas(namespace), 1)
    }

    /// The offset below which DeleteRecords deleted a segment's messages.
    #[must_use]
    pub fn deleted_below(&self, segment: u32) -> geminga_proto::ids::Offset {
        self.kafka.deleted_below.get(&segment).copied().unwrap_or(0).into()
    }

    /// Only a split moves a range away from the place of its number.
    pub fn range_of(&self, segment: u32) -> Option<&SegmentRange> {
        match self.segments.get(segment as usize)? {
            range if range.segment == segment => Some(range),
            _ => self.segments.iter().find(|range| range.segment == segment),
        }
    }

    /// The origin that is recorded in a segment's ledgers.
    #[must_use]
    pub fn origin_of(&self, segment: u32) -> Origin {
        let range = self.range_of(segment);
        Origin {
            topic_name: self.name.to_string(),
            layout_epoch: self.layout_epoch,
            first_hash: range.map_or(0, |range| range.first),
            last_hash: range.map_or(0, |range| range.last),
            partitioner: self.partitioner.into(),
            layout: if self.is_split() { self.layout().segments } else { Vec::new() },
        }
    }

    /// The transaction that marks it as being deleted, unless it has changed.
    pub(super) fn marked_deleting(&self) -> Txn {
        self.replaced_by(&Self { deleting: true, ..self.clone() })
    }

    /// The transaction that stores `changed`, unless the topic has changed since it was read.
    fn replaced_by(&self, changed: &Self) -> Txn {
        put_if_unchanged(keys::topic(self.id), self.revision, &changed.value())
    }

    /// The layout as clients see it.
    #[must_use]
    pub fn layout(&self) -> Layout {
        let info = |s: &SegmentRange| SegmentInfo {
            segment: s.segment,
            keys: Some(KeyRange { first: s.first, last: s.last }),
            split: s.split,
        };
        Layout {
            epoch: self.layout_epoch,
            segments: self.segments.iter().map(info).collect(),
            partitioner: self.partitioner.into(),
        }
    }

    /// The segment that a key hash belongs to.
    #[must_use]
    pub fn segment_of(&self, hash: u32) -> u32 {
        let found = self.segments.iter().find(|s| s.first <= hash && hash <= s.last);
        found.expect("the ranges cover every hash").segment
    }

    /// The segment that a key belongs to.
    #[must_use]
    pub fn segment_of_key(&self, key: &[u8]) -> u32 {
        match self.partitioner {
            Partitioner::Unspecified => self.segment_of(key_hash(key)),
            Partitioner::Kafka => kafka_segment(key, self.segments.len() as u32),
            Partitioner::Pulsar => pulsar_segment(key, self.segments.len() as u32),
        }
    }

    /// Whether Pulsar clients see its segments as partitions.
    #[must_use]
    pub fn is_partitioned(&self) -> bool {
        self.partitioner == Partitioner::Pulsar || self.segments.len() > 1
    }

    /// Whether the hashes in a batch's index say where its keys belong.
    #[must_use]
    pub fn is_placed_by_ranges(&self) -> bool {
        self.partitioner == Partitioner::Unspecified || self.segments.len() == 1
    }

    /// Whether Kafka or Pulsar producers place its keys by a hash of their own, and not by its partitioner.
    #[must_use]
    pub fn has_custom_placement(&self) -> bool {
        matches!(self.kafka.key_placement(), KeyPlacement::Custom | KeyPlacement::Pulsar)
    }

    /// A pattern such as `orders.*` must not match such a topic: it would deliver a message twice, and some clients reject the `~`.
    #[must_use]
    pub fn holds_dead_letters(&self) -> bool {
        self.name.topic().ends_with("~dlq")
    }

    /// Raises the number of segments of a topic with a modulo partitioner to this one, if it is lower.
    ///
    /// # Errors
    /// INVALID_REQUEST if the count would shrink, or if the topic places keys by ranges.
    pub fn grow(&mut self, segments: u32) -> Result<(), Refusal> {
        let (name, has) = (&self.name, self.segments.len() as u32);
        if segments < has {
            return Err(Refusal::request(format!(
                "topic {name} has {has} segments, and the number cannot be reduced"
            ))
            .with("segments", has));
        }
        if segments > has {
            if self.partitioner == Partitioner::Unspecified {
                let message = format!(
                    "topic {name} places keys by ranges, so it grows by splits, which this API cannot request; use geminga topic update {name} --segments {segments}, or switch to Kafka's partitioner first: geminga topic update {name} --partitioner kafka"
                );
                return Err(Refusal::request(message));
            }
            self.lay_out_equally(segments);
            self.layout_epoch += 1;
        }
        Ok(())
    }

    /// Gives a topic with a modulo partitioner equal ranges in the order of their numbers, as its clients expect. Splits stay
    /// recorded, because subscriptions may still wait at their cuts.
    pub fn lay_out_equally(&mut self, segments: u32) {
        let before = std::mem::replace(&mut self.segments, equal_segments(segments));
        for old in before {
            if let Some(new) = self.segments.get_mut(old.segment as usize) {
                new.split = old.split;
            }
        }
    }

    /// The id of a segment of this topic.
    ///
    /// # Errors
    /// SEGMENT_NOT_FOUND.
    pub fn segment(&self, segment: u32) -> Result<SegmentId, Refusal> {
        if (segment as usize) < self.segments.len() {
            return Ok(SegmentId { topic: self.id, segment });
        }
        let message = format!("topic {} has no segment {segment}", self.name);
        Err(Refusal::new(Reason::SegmentNotFound, message).with("layout_epoch", self.layout_epoch))
    }

    /// All its segments in the order of their numbers, so a parent comes before its children.
    pub fn segment_ids(&self) -> impl Iterator<Item = SegmentId> + '_ {
        (0..self.segments.len() as u32).map(|segment| SegmentId { topic: self.id, segment })
    }

    /// From a stored value.
    ///
    /// # Errors
    /// INTERNAL for a damaged one.
    pub fn of(id: TopicId, value: &TopicValue, revision: Revision) -> Result<Self, Refusal> {
        let segments = value.segments.clone();
        let mut next = Some(0u32);
        let covers = segments.iter().all(|s| {
            let joins = next == Some(s.first) && s.first <= s.last;
            next = s.last.checked_add(1);
            joins
        });
        if !covers || next.is_some() {
            return Err(Refusal::internal(format!(
                "the layout of topic {id} does not cover the hash space"
            )));
        }
        let name = TopicName::parse_stored(&value.name).map_err(Refusal::internal)?;
        let (layout_epoch, created_at_ms) = (value.layout_epoch, value.created_at_ms);
        Ok(Self {
            id,
            name,
            layout_epoch,
            segments,
            partitioner: Partitioner::try_from(value.partitioner)
                .map_err(|_| newer(format!("topic {id} has another partitioner")))?,
            kafka: Arc::new(value.kafka.clone().unwrap_or_default()),
            pulsar_policies: AnnotatedPolicies::of_topic(value).if_set(),
            default_retention_ms: value.default_retention_ms,
            trims_settled: value.trims_settled,
            is_of_queue: value.is_of_queue,
            standby: value.standby.clone().map(Arc::new),
            home: value.home.clone().map(Arc::new),
            created_at_ms,
            deleting: value.deleting,
            policies: value.policies.map(retention::from_stored).map(Box::new),
            revision,
        })
    }

    pub(super) fn value(&self) -> TopicValue {
        TopicValue {
            format: FORMAT,
            name: self.name.to_string(),
            layout_epoch: self.layout_epoch,
            segments: self.segments.clone(),
            created_at_ms: self.created_at_ms,
            deleting: self.deleting,
            policies: self.policies.as_deref().copied().map(retention::to_stored),
            partitioner: self.partitioner.into(),
            kafka: Some((*self.kafka).clone()).filter(|kafka| *kafka != KafkaTopic::default()),
            default_retention_ms: self.default_retention_ms,
            trims_settled: self.trims_settled,
            is_of_queue: self.is_of_queue,
            standby: self.standby.as_deref().cloned(),
            home: self.home.as_deref().cloned(),
        }
    }
}

impl Catalog {
    /// Atomically creates a topic with equal segments and their empty ledger lists. An existing topic with the same number of
    /// segments is returned unchanged.
    ///
    /// # Errors
    /// NAMESPACE_NOT_FOUND, TENANT_NOT_FOUND, ALREADY_EXISTS with another layout or while its deletion is under way.
    pub async fn create_topic(
        &self,
        name: &TopicName,
        new: impl Into<NewTopic>,
    ) -> Result<Topic, Refusal> {
        let new = new.into();
        let name_key = keys::topic_name(name);
        if let Some(topic) = self.find_topic(name).await? {
            return existing(topic, &new);
        }
        let _turn = self.creating.lock().await;
        for _ in 0..TRIES_MAX {
            if let Some(topic) = self.find_topic(name).await? {
                return existing(topic, &new);
            }
            self.namespace(name.namespace()).await?;
            let (id, txn) = self.next_id(TOPICS).await?;
            let topic = Topic {
                id: TopicId(id),
                name: name.clone(),
                layout_epoch: 1,
                segments: equal_segments(new.segments),
                partitioner: new.partitioner,
                kafka: Arc::new(new.kafka.clone()),
                pulsar_policies: None,
                default_retention_ms: new.default_retention_ms,
                trims_settled: new.trims_settled,
                is_of_queue: new.is_of_queue,
                standby: new.standby.clone(),
                home: None,
                created_at_ms: self.clock.now().0,
                deleting: false,
                policies: new.policies.map(Box::new),
                revision: Revision(0),
            };
            let txn = txn
                .when(Compare::Absent(name_key.clone()))
                .when(Compare::Present(keys::namespace(name.namespace())))
                .then(put(name_key.clone(), &storage::TopicName { format: FORMAT, topic: id }))
                .then(put(keys::topic(topic.id), &topic.value()));
            if self.commit_with_lists(txn, topic.segment_ids().collect()).await? {
                // Read back, because callers compare the revision.
                return self.topic(name).await;
            }
        }
        Err(contended("the list of topics"))
    }

    /// Creates the topic of the transaction coordinators, unless it exists. It is never deleted.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn create_coordinators(&self) -> Result<(), Refusal> {
        let topic = Topic { created_at_ms: self.now_ms(), ..Topic::of_transactions() };
        let key = keys::topic(topic.id);
        let txn = Txn::new().when(Compare::Absent(key.clone())).then(put(key, &topic.value()));
        self.commit_with_lists(txn, topic.segment_ids().collect()).await.map(drop)
    }

    /// Whether the topic of the transaction coordinators exists.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn has_coordinators(&self) -> Result<bool, Refusal> {
        Ok(self.get::<TopicValue>(&keys::topic(TopicId::TRANSACTIONS)).await?.is_some())
    }

    /// Changes a topic, and creates the ledger lists of its new segments. `edit` may be applied to its own result.
    ///
    /// # Errors
    /// TOPIC_NOT_FOUND; STANDBY; an error of `edit`.
    pub fn change_topic(
        &self,
        topic: &Topic,
        edit: impl Fn(&mut Topic) -> Result<(), Refusal>,
    ) -> impl Future<Output = Result<Topic, Refusal>> {
        self.change_topic_as(false, topic, edit)
    }

    /// As [`Self::change_topic`]. A mirror changes only topics on standby, and nobody else changes those (MR1).
    pub fn change_topic_as(
        &self,
        is_mirror: bool,
        topic: &Topic,
        edit: impl Fn(&mut Topic) -> Result<(), Refusal>,
    ) -> impl Future<Output = Result<Topic, Refusal>> {
        self.edit_stored_topic(topic, move |found: &mut Topic| {
            if !is_mirror {
                found.check_writable()?;
            } else if found.standby.is_none() {
                return Err(promoted(&found.name));
            }
            edit(found)
        })
    }

    /// Takes a topic off standby, for good (MR5).
    ///
    /// # Errors
    /// TOPIC_NOT_FOUND; an error of the metadata store.
    #[boxed]
    pub async fn promote_topic(&self, topic: &Topic) -> Result<Topic, Refusal> {
        let edit = |found: &mut Topic| {
            found.standby = None;
            Ok(())
        };
        self.edit_stored_topic(topic, edit).await
    }

    async fn edit_stored_topic(
        &self,
        topic: &Topic,
        edit: impl Fn(&mut Topic) -> Result<(), Refusal>,
    ) -> Result<Topic, Refusal> {
        for _ in 0..TRIES_MAX {
            let found = self.topic_by_id(topic.id).await?.filter(|found| !found.deleting);
            let found = found.ok_or_else(|| topic_not_found(&topic.name))?;
            let mut changed = found.clone();
            edit(&mut changed)?;
            if changed == found {
                return Ok(found);
            }
            if changed.segments.len() > found.segments.len() {
                found.check_may_gain_segments()?;
            }
            let txn = found.replaced_by(&changed);
            let gained = changed.segment_ids().skip(found.segments.len()).collect();
            self.commit_with_lists(txn, gained).await?; // whatever the outcome, the next round reads the current state
        }
        Err(contended("the topic"))
    }

    /// Commits a layout change together with the ledger lists of its new segments. Lists that do not fit into that transaction are
    /// written first, under its conditions, so no segment is ever visible without its list. If the change then fails, they stay
    /// unused until the topic with that id gains such a segment or is removed.
    #[boxed]
    async fn commit_with_lists(&self, txn: Txn, new: Vec<SegmentId>) -> Result<bool, Refusal> {
        let with_lists = |txn: Txn, some: &[SegmentId]| {
            some.iter().copied().map(self.initial_list).fold(txn, Txn::then)
        };
        let (first, others) = new.split_at(new.len().min(KEYS_PER_TXN));
        for some in others.chunks(KEYS_PER_TXN) {
            let conditions = Txn { compares: txn.compares.clone(), changes: Vec::new() };
            if !self.commit(&with_lists(conditions, some)).await? {
                return Ok(false);
            }
        }
        self.commit(&with_lists(txn, first)).await
    }

    /// Reads a topic, also one whose deletion has begun.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn find_topic(&self, name: &TopicName) -> Result<Option<Topic>, Refusal> {
        let Some((value, _)) = self.get::<storage::TopicName>(&keys::topic_name(name)).await?
        else {
            return Ok(None);
        };
        self.topic_by_id(TopicId(value.topic)).await
    }

    /// As [`Self::find_topic`], by id. The topics of the transaction coordinators and of schema registries are not found.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn topic_by_id(&self, id: TopicId) -> Result<Option<Topic>, Refusal> {
        if id == TopicId::TRANSACTIONS {
            return Ok(None);
        }
        Ok(self.stored_topic(id).await?.filter(|topic| !topic.name.is_of_schemas()))
    }

    async fn stored_topic(&self, id: TopicId) -> Result<Option<Topic>, Refusal> {
        let found = self.get::<TopicValue>(&keys::topic(id)).await?;
        found.map(|(value, revision)| Topic::of(id, &value, revision)).transpose()
    }

    /// As [`Self::topic_by_id`], for a load of a segment, which may be a coordinator's or a schema registry's.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn topic_to_load(&self, id: TopicId) -> Result<Option<Topic>, Refusal> {
        match id {
            TopicId::TRANSACTIONS => {
                Ok(self.has_coordinators().await?.then(Topic::of_transactions))
            }
            _ => self.stored_topic(id).await,
        }
    }

    /// Reads a topic that clients may use. While the store is unavailable, the cached topic is returned.
    ///
    /// # Errors
    /// TOPIC_NOT_FOUND; NAMESPACE_NOT_FOUND or TENANT_NOT_FOUND when not even those exist.
    #[boxed]
    pub async fn topic(&self, name: &TopicName) -> Result<Topic, Refusal> {
        let find = async {
            match self.find_topic(name).await? {
                Some(topic) if !topic.deleting => Ok(topic),
                _ => {
                    self.namespace(name.namespace()).await?;
                    Err(topic_not_found(name))
                }
            }
        };
        self.found_or_seen(find, |cache| cache.topic_named(name).map(Arc::unwrap_or_clone)).await
    }

    /// One page of a namespace's topics.
    ///
    /// # Errors
    /// NAMESPACE_NOT_FOUND; INVALID_REQUEST for a foreign page token.
    #[boxed]
    pub async fn topics(
        &self,
        namespace: &NamespaceName,
        page: &PageRequest,
    ) -> Result<ListingPage<Topic>, Refusal> {
        self.namespace(namespace).await?;
        let after = page.after(|token| {
            let name = TopicName::parse(token).ok()?;
            (name.namespace() == namespace).then(|| keys::topic_name(&name))
        })?;
        let names = self
            .page(keys::topic_names_of(namespace), after, page.size, |found| {
                let Some(ParsedKey::TopicName(name)) = keys::parse(&found.key) else {
                    return Err(Refusal::internal(format!("unexpected key {}", found.key)));
                };
                Ok((TopicId(storage::TopicName::decode_value(found)?.topic), name.to_string()))
            })
            .await?;
        let mut items = Vec::with_capacity(names.items.len());
        for ids in names.items.chunks(geminga_metadata::TXN_OPS_MAX) {
            let topics: Vec<_> = ids.iter().map(|id| keys::topic(*id)).collect();
            let (_, found) = self.read(self.store.get_many(&topics)).await?;
            for (id, found) in ids.iter().zip(found) {
                let Some(found) = found else { continue };
                items.push(Topic::of(*id, &TopicValue::decode_value(&found)?, found.mod_revision)?);
            }
        }
        items.retain(|topic| !topic.deleting);
        Ok(ListingPage { items, next_page_token: names.next_page_token })
    }

    /// When a topic was last created, in any namespace: each creation changes the same counter.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn topics_created_at(&self) -> Result<Revision, Refusal> {
        let (_, found) = self.read(self.store.get(&keys::counter(TOPICS))).await?;
        Ok(found.map_or(Revision(0), |found| found.mod_revision))
    }

    /// Marks a topic as being deleted: clients no longer find it, and nothing new is created in it.
    ///
    /// # Errors
    /// An error of the metadata store. A topic that is already deleted or marked is no error.
    #[boxed]
    pub async fn mark_topic_deleting(&self, topic: &Topic) -> Result<(), Refusal> {
        for _ in 0..TRIES_MAX {
            let Some(now) = self.topic_by_id(topic.id).await? else { return Ok(()) };
            if now.deleting || self.commit(&now.marked_deleting()).await? {
                return Ok(());
            }
        }
        Err(contended("the topic"))
    }

    /// Removes the last keys of a topic whose segments are gone, also on standby.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn remove_topic(&self, topic: &Topic) -> Result<(), Refusal> {
        let mut is_same = Compare::Present(keys::topic(topic.id));
        // A mirror may bring the id back (SB10).
        if self.pairings.get(topic.name.namespace()).is_some() {
            match self.read(self.store.get(&keys::topic(topic.id))).await?.1 {
                Some(found) if TopicValue::decode_value(&found)?.deleting => {
                    is_same = Compare::CreateRevision(found.key, found.create_revision);
                }
                _ => return Ok(()),
            }
        }
        let names = self.scan(keys::subscriptions_of(topic.id), name_in).await?;
        let mut left: Vec<_> =
            names.iter().map(|name| keys::subscription(topic.id, name)).collect();
        // Lists beyond the layout, from a change that failed.
        let lists = keys::segment_lists_of(topic.id);
        let unused = self.page(lists, None, SEGMENTS_MAX as usize, |found| {
            Ok((found.key.clone(), String::new()))
        });
        left.extend(unused.await?.items.into_iter().filter(|key| {
            matches!(keys::parse(key), Some(ParsedKey::SegmentList(id)) if topic.segment(id.segment).is_err())
        }));
        for some in left.chunks(KEYS_PER_TXN) {
            let txn = Txn::new().when(is_same.clone());
            self.conflict_of(&some.iter().cloned().map(Op::Delete).fold(txn, Txn::then)).await?;
        }
        let txn = Txn::new()
            .when(is_same)
            .then(Op::Delete(keys::topic(topic.id)))
            .then(Op::Delete(keys::topic_name(&topic.name)));
        self.conflict_of(&txn).await?; // a conflict: another caller removed it
        Ok(())
    }
}

fn existing(
    topic: Topic,
    &NewTopic { segments, partitioner, .. }: &NewTopic,
) -> Result<Topic, Refusal> {
    if topic.deleting {
        let message = format!("topic {} is being deleted", topic.name);
        return Err(Refusal::new(Reason::AlreadyExists, message).with("deleting", true));
    }
    if partitioner != Partitioner::Unspecified && partitioner != topic.partitioner {
        return Err(Refusal::new(
            Reason::AlreadyExists,
            format!("topic {} exists with another partitioner", topic.name),
        ));
    }
    // An application that creates its topic at each start must also start after a split.
    if ![0, topic.segments.len() as u32, topic.segments_without_splits()].contains(&segments) {
        let message = format!("topic {} exists with {} segments", topic.name, topic.segments.len());
        return Err(
            Refusal::new(Reason::AlreadyExists, message).with("segments", topic.segments.len())
        );
    }
    Ok(topic)
}

/// The topic does not exist.
pub(super) fn topic_not_found(name: &TopicName) -> Refusal {
    Refusal::new(Reason::TopicNotFound, format!("topic {name} does not exist"))
}
