//! Creates, reads, changes and removes the keys of subscriptions in the metadata store (C6).

use geminga_base::errors::Refusal;
use geminga_metadata::{Compare, KeyValue, Op, Revision, Txn, keys};
use geminga_proto::{
    ids::{SubscriptionId, TopicId},
    names::SubscriptionName,
    reason::Reason,
    v1::{SubscriptionSettings, SubscriptionType},
};
use geminga_runtime::boxed;

use super::{NewSubscriptionOptions, State, Subscription, name_in};
use crate::{
    Catalog, EarlierTtls, ListingPage, MetadataCache, PageRequest, SUBSCRIPTIONS, SegmentCoverage,
    TRIES_MAX, Topic, contended, half, put, settings, topics::topic_not_found,
};

impl Catalog {
    /// Writes the key of a new subscription as Creating, or returns the existing one, Creating or Ready (C6). The stored topic must
    /// still match the given one.
    ///
    /// # Errors
    /// ALREADY_EXISTS with another start (unless any will do), with other settings (if some are asked for), or while it is
    /// being deleted; TOPIC_NOT_FOUND.
    pub async fn begin_subscription(
        &self,
        topic: &Topic,
        name: &SubscriptionName,
        beginning: NewSubscriptionOptions,
        settings: Option<&SubscriptionSettings>,
        letters_by: &[String],
    ) -> Result<Subscription, Refusal> {
        let NewSubscriptionOptions {
            start,
            any_start,
            any_settings,
            of_group,
            flags,
            queue,
            attributes,
            coverage,
        } = beginning;
        let key = keys::subscription(topic.id, name);
        // The transaction compares the topic's revision, so the first try need not read it. A refusal must not rest on an old one.
        let is_plain = !(topic.deleting || topic.name.is_of_schemas() || flags.is_held);
        let mut known =
            (is_plain && topic.standby.is_none() && topic.revision.0 > 0).then(|| topic.clone());
        let _turn = self.subscribing.lock().await;
        for _ in 0..TRIES_MAX {
            if let Some(found) = self.find_subscription(topic.id, name).await? {
                if found.state == State::Deleting {
                    let message = format!("subscription {name} of {} is being deleted", topic.name);
                    return Err(Refusal::new(Reason::AlreadyExists, message).with("deleting", true));
                }
                if let Some(settings) = settings
                    && found.flags.is_placeholder
                    && found.state == State::Ready
                    && !(flags.is_placeholder || flags.is_temporary || of_group)
                {
                    let (settings, queue) = (settings.clone(), queue.clone().unwrap_or_default());
                    let (attributes, letters_by) = (attributes.clone(), letters_by.to_vec());
                    let claimed = Subscription {
                        start,
                        settings,
                        queue,
                        attributes,
                        letters_by,
                        flags,
                        ..found
                    };
                    self.commit(&claimed.write_back()).await?;
                    continue;
                }
                let agreed = if any_settings {
                    found.admits(topic, settings, None).map(drop)
                } else {
                    let agreed = found.agrees(topic, settings);
                    agreed.and_then(|()| found.agrees_on_queue(topic, queue.as_ref()))
                };
                if !any_start && found.start != start {
                    let [stored, requested] = [found.start, start].map(settings::start_name);
                    let message = format!(
                        "subscription {name} of {} exists with another start: it is {stored}, requested {requested} (the default is latest). Request the same start, or move the subscription with geminga sub seek",
                        topic.name
                    );
                    // A difference in the settings is reported first: the caller may have left the start at its default.
                    let refusal = agreed
                        .err()
                        .unwrap_or_else(|| Refusal::new(Reason::AlreadyExists, message));
                    return Err(refusal.with("start", found.start.as_str_name()));
                }
                agreed?;
                return Ok(found);
            }
            let stored = match known.take() {
                None => self.topic_by_id(topic.id).await?,
                known => known,
            };
            let Some(topic) = stored.filter(|topic| !topic.deleting) else {
                return Err(topic_not_found(&topic.name));
            };
            if !flags.is_held {
                topic.check_admits_groups()?;
            } else if topic.standby.is_none() {
                return Err(crate::promoted(&topic.name));
            }
            let (id, txn) = self.next_id(SUBSCRIPTIONS).await?;
            let mut subscription = Subscription {
                id: SubscriptionId(id),
                topic: topic.id,
                name: name.clone(),
                start,
                state: State::Creating,
                created_at_ms: self.clock.now().0,
                settings: match settings {
                    Some(settings) => settings.clone(),
                    None => settings::settings(&SubscriptionSettings::default())?,
                },
                queue: queue.clone().unwrap_or_default(),
                earlier_ttls: EarlierTtls::default(),
                batch_resets: Box::default(),
                attributes: attributes.clone(),
                letters_by: letters_by.to_vec(),
                group_seen_at_ms: of_group.then(|| self.now_ms().max(1)),
                used_by_group: false,
                flags,
                coverage: coverage.clone(),
                revision: Revision(0),
            };
            let txn = self.with_expiry_of(topic.name.namespace(), &mut subscription, txn).await?;
            let txn = txn
                .when(Compare::Absent(key.clone()))
                .when(Compare::ModRevision(keys::topic(topic.id), topic.revision))
                .then(put(key.clone(), &subscription.value()));
            // After a conflict, the next round reads the current state.
            if let Some(revision) = self.committed_at(&txn).await? {
                return subscription.as_stored_at(revision);
            }
        }
        Err(contended("the list of subscriptions"))
    }

    /// Reads a subscription in any state.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn find_subscription(
        &self,
        topic: TopicId,
        name: &SubscriptionName,
    ) -> Result<Option<Subscription>, Refusal> {
        if let Some(check) = half::subscription(topic) {
            return Ok(Some(check));
        }
        let key = keys::subscription(topic, name);
        let (_, found) = self.read(self.store.get(&key)).await?;
        found.map(|found| Subscription::found(topic, name, &found)).transpose()
    }

    /// Reads a subscription that streams may open, never one that is being deleted (C6). Its stored key decides; while the store is
    /// unavailable, the cached subscription is returned.
    ///
    /// # Errors
    /// SUBSCRIPTION_NOT_FOUND.
    #[boxed]
    pub async fn subscription(
        &self,
        topic: &Topic,
        name: &SubscriptionName,
    ) -> Result<Subscription, Refusal> {
        let found = self.subscription_of(topic.id, name).await?;
        found.ok_or_else(|| not_found(topic, name))
    }

    /// As [`Self::subscription`], by the topic's id; none where it is not found.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn subscription_of(
        &self,
        topic: TopicId,
        name: &SubscriptionName,
    ) -> Result<Option<Subscription>, Refusal> {
        let stands = |found: &Subscription| found.state != State::Deleting;
        let find = async { Ok(self.find_subscription(topic, name).await?.filter(stands)) };
        let seen = |cache: &MetadataCache| cache.subscription(topic, name).filter(stands).map(Some);
        self.found_or_seen(find, seen).await
    }

    /// Changes a subscription. `edit` may run more than once.
    ///
    /// # Errors
    /// SUBSCRIPTION_NOT_FOUND; an error of `edit`.
    pub async fn update_subscription(
        &self,
        topic: &Topic,
        name: &SubscriptionName,
        edit: impl Fn(&mut Subscription) -> Result<(), Refusal>,
    ) -> Result<Subscription, Refusal> {
        for _ in 0..TRIES_MAX {
            let mut updated = self.subscription(topic, name).await?;
            edit(&mut updated)?;
            if self.commit(&updated.write_back()).await? {
                return Ok(updated);
            }
        }
        Err(contended("the subscription"))
    }

    /// Changes the type of a subscription, unless it has changed since it was read. The caller reads it again.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn change_type(
        &self,
        found: &Subscription,
        kind: SubscriptionType,
    ) -> Result<(), Refusal> {
        let mut changed = found.clone();
        changed.settings.set_type(kind);
        self.commit(&changed.write_back()).await.map(drop)
    }

    /// The subscription as it is stored now; none if it is gone, or being deleted.
    ///
    /// # Errors
    /// An error of the metadata store.
    pub async fn read_again(&self, of: &Subscription) -> Result<Option<Subscription>, Refusal> {
        let now = self.find_subscription(of.topic, &of.name).await?;
        Ok(now.filter(|now| now.is_still(of.id)))
    }

    /// Changes the segments that a subscription covers (C9). `change` also gets the topic's number of segments; if it leaves none, the
    /// subscription becomes Deleting. Returns the earlier coverage if anything has changed.
    ///
    /// # Errors
    /// SUBSCRIPTION_NOT_FOUND; an error of the metadata store.
    pub async fn change_coverage(
        &self,
        of: &Subscription,
        change: impl Fn(SegmentCoverage, u32) -> Option<SegmentCoverage> + Send + Sync,
    ) -> Result<Option<SegmentCoverage>, Refusal> {
        // A client asks for all partitions at once, and each would make the others' transactions fail.
        let _turn = self.subscribing.lock().await;
        for _ in 0..TRIES_MAX {
            let found = self.read_again(of).await?;
            let Some((found, topic)) = found.zip(self.topic_by_id(of.topic).await?) else {
                let message = format!("subscription {} was deleted", of.name);
                return Err(Refusal::new(Reason::SubscriptionNotFound, message));
            };
            let changed = match change(found.coverage.clone(), topic.segments.len() as u32) {
                Some(coverage) if coverage == found.coverage => return Ok(None),
                Some(coverage) => Subscription { coverage, ..found.clone() },
                None => Subscription { state: State::Deleting, ..found.clone() },
            };
            let same_topic = Compare::ModRevision(keys::topic(topic.id), topic.revision);
            if self.commit(&changed.write_back().when(same_topic)).await? {
                return Ok(Some(found.coverage));
            }
        }
        Err(contended("the subscription"))
    }

    /// Records that an external consumer uses a subscription at this time. `None` means that a native consumer uses it, so it no
    /// longer expires.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn note_group(
        &self,
        of: &Subscription,
        seen_at_ms: Option<u64>,
    ) -> Result<(), Refusal> {
        for _ in 0..TRIES_MAX {
            let found = self.find_subscription(of.topic, &of.name).await?;
            let Some(found) = found.filter(|found| found.id == of.id) else { return Ok(()) };
            let noted = Subscription {
                group_seen_at_ms: found.group_seen_at_ms.and(seen_at_ms),
                used_by_group: found.group_seen_at_ms.is_none() && seen_at_ms.is_some(),
                ..found.clone()
            };
            if noted == found || self.commit(&noted.write_back()).await? {
                return Ok(());
            }
        }
        Err(contended("the subscription"))
    }

    /// Begins to delete a subscription, unless it has changed since it was read.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn mark_deleting_if_unchanged(&self, found: &Subscription) -> Result<bool, Refusal> {
        self.commit(&Subscription { state: State::Deleting, ..found.clone() }.write_back()).await
    }

    /// Creating -> Ready, if neither the key nor the topic's layout changed since they were read. Returns it as it is stored then.
    /// None: read again.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn subscription_ready(
        &self,
        topic: &Topic,
        subscription: &Subscription,
    ) -> Result<Option<Subscription>, Refusal> {
        let ready = Subscription { state: State::Ready, ..subscription.clone() };
        let same_topic = Compare::ModRevision(keys::topic(topic.id), topic.revision);
        let revision = self.committed_at(&ready.write_back().when(same_topic)).await?;
        revision.map(|revision| ready.as_stored_at(revision)).transpose()
    }

    /// Creating or Ready -> Deleting; returns it, or none when it is gone.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn mark_subscription_deleting(
        &self,
        topic: TopicId,
        name: &SubscriptionName,
    ) -> Result<Option<Subscription>, Refusal> {
        for _ in 0..TRIES_MAX {
            let Some(found) = self.find_subscription(topic, name).await? else { return Ok(None) };
            if found.state == State::Deleting {
                return Ok(Some(found));
            }
            self.mark_deleting_if_unchanged(&found).await?;
        }
        Err(contended("the subscription"))
    }

    /// Removes the key of a subscription that is Deleting. This is the last step (C6).
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn remove_subscription(&self, subscription: &Subscription) -> Result<(), Refusal> {
        let key = keys::subscription(subscription.topic, &subscription.name);
        let txn = Txn::new()
            .when(Compare::ModRevision(key.clone(), subscription.revision))
            .then(Op::Delete(key));
        self.commit(&txn).await?; // a conflict: another caller removed it
        Ok(())
    }

    /// One page of a topic's subscriptions.
    ///
    /// # Errors
    /// INVALID_REQUEST for a foreign page token.
    #[boxed]
    pub async fn subscriptions(
        &self,
        topic: &Topic,
        page: &PageRequest,
    ) -> Result<ListingPage<Subscription>, Refusal> {
        let after = page.after(|token| {
            Some(keys::subscription(topic.id, &SubscriptionName::parse(token).ok()?))
        })?;
        self.page(keys::subscriptions_of(topic.id), after, page.size, |found| {
            let name = name_in(found)?;
            Ok((Subscription::found(topic.id, &name, found)?, name.to_string()))
        })
        .await
    }

    /// The number of a topic's subscriptions, in any state.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn subscription_count(&self, topic: TopicId) -> Result<usize, Refusal> {
        self.count(keys::subscriptions_of(topic)).await
    }

    /// All subscriptions of a topic, in any state. Those that a newer version stored and this one cannot read are left out: this
    /// version must not change them.
    ///
    /// # Errors
    /// An error of the metadata store.
    #[boxed]
    pub async fn all_subscriptions_of(&self, topic: TopicId) -> Result<Vec<Subscription>, Refusal> {
        if let Some(check) = half::subscription(topic) {
            return Ok(vec![check]);
        }
        let read = |found: &KeyValue| match Subscription::found(topic, &name_in(found)?, found) {
            Err(refusal) if refusal.reason == Reason::NewerVersion => {
                tracing::warn!(%topic, %refusal, "skipping a subscription that this version cannot read");
                Ok(None)
            }
            read => read.map(Some),
        };
        Ok(self.scan(keys::subscriptions_of(topic), read).await?.into_iter().flatten().collect())
    }

    /// The ids of all subscriptions of a topic; none if one of them cannot be read by this version.
    ///
    /// # Errors
    /// METADATA_UNAVAILABLE.
    #[boxed]
    pub async fn subscription_ids(
        &self,
        topic: TopicId,
    ) -> Result<Option<Vec<SubscriptionId>>, Refusal> {
        let read = |found: &KeyValue| {
            Ok(Subscription::found(topic, &name_in(found)?, found).ok().map(|one| one.id))
        };
        Ok(self.scan(keys::subscriptions_of(topic), read).await?.into_iter().collect())
    }
}

/// The subscription does not exist.
fn not_found(topic: &Topic, name: &SubscriptionName) -> Refusal {
    let message = format!("topic {} has no subscription {name}", topic.name);
    Refusal::new(Reason::SubscriptionNotFound, message)
}
