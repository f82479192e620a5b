//! Groups for admin clients. A native subscription is not a group, unless a Kafka group was the last to commit to it.

use std::{borrow::Cow, collections::BTreeMap, sync::atomic::Ordering};

use geminga_core::{
    Subscription,
    kafka_acl::{DELETE, DESCRIBE, GROUP, KafkaResource},
};
use geminga_kafka_protocol::{
    Code, RequestHeader,
    messages::{
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DeleteGroupsRequest,
        DeleteGroupsResponse, DeletedGroup, DescribeGroupsRequest, DescribeGroupsResponse,
        DescribedConsumerGroup, DescribedGroup, ListGroupsRequest, ListGroupsResponse, ListedGroup,
    },
};
use geminga_proto::access::Action;

use super::{
    Coordinated, Turn, names,
    offsets::{is_listed, is_own, native, subscribed},
    table::Entry,
    turn,
};
use crate::{client::Client, distinct, failure::Failure, in_turns, relay};

const EMPTY: &str = "Empty";
const CONSUMER: &str = "consumer";
/// The protocol type under which a native subscription is described.
const NATIVE: &str = "geminga-subscription";

/// Whether any member has ever joined the group on this broker.
fn is_known(entry: &Entry) -> bool {
    entry.group.members() > 0 || entry.group.generation() > 0
}

fn without_members(group_id: String) -> ListedGroup {
    ListedGroup {
        group_id,
        protocol_type: CONSUMER.to_owned(),
        group_state: EMPTY.to_owned(),
        group_type: "classic".to_owned(),
    }
}

impl Coordinated<'_> {
    /// Refuses a client that may do this neither by an ACL on the group, nor on every topic that members read.
    fn allows(&self, action: Action) -> Result<(), Failure> {
        if self.has_acl(action) {
            return Ok(());
        }
        let topics = self.client.kafka.groups.topics(&self.key);
        let is_barred =
            |topic: &String| self.client.name_of(topic).is_ok() && !self.may(action, topic);
        if topics.iter().any(is_barred) { Err(self.denied()) } else { self.check_name(action) }
    }

    fn operations(&self, is_asked: bool) -> i32 {
        self.client.group_operations(is_asked, &self.key.1, |action| self.allows(action).is_ok())
    }

    /// As [`Self::allows`], and whether the client can see that there is such a group.
    pub(super) fn exists(&self, action: Action) -> Result<bool, Failure> {
        self.allows(action)?;
        let is_known = self.client.kafka.groups.look(&self.key, |entry| is_known(entry));
        let client = self.client.lent(KafkaResource::Group(&self.key.1), DESCRIBE);
        Ok(is_known == Some(true)
            || !subscribed(&client, &self.subscription, Subscription::has_external_offsets)
                .is_empty())
    }

    /// State and protocol type of an id that is not a Kafka group. Tools reset the offsets of an empty or dead group without
    /// asking, so a native subscription is described as in use.
    fn no_group(&self) -> (&'static str, &'static str) {
        let is_native = |found: &Subscription| found.group_seen_at_ms.is_none();
        match subscribed(self.client, &self.subscription, is_native).is_empty() {
            true => ("Dead", ""),
            false => ("Stable", NATIVE),
        }
    }

    async fn delete(&self) -> Result<(), Failure> {
        let client = self.client;
        if !self.exists(Action::Delete)? {
            if Box::pin(crate::share::delete(client, &self.key.1)).await? {
                return Ok(());
            }
            return Err(Failure::new(Code::GROUP_ID_NOT_FOUND, "there is no such group"));
        }
        let in_use = || {
            Failure::new(
                Code::NON_EMPTY_GROUP,
                "the group has members, or its subscription has consumers",
            )
        };
        let topics = subscribed(client, &self.subscription, Subscription::has_external_offsets);
        for (topic, subscription) in &topics {
            client.session.check_subscription(Action::Delete, &topic.name, &self.subscription)?;
            if !is_own(subscription) {
                return Err(native(Code::NON_EMPTY_GROUP, topic, subscription));
            }
            if self.is_taken(topic.name.topic()).await {
                return Err(in_use());
            }
        }
        // A session may have expired since the last timer check.
        client.kafka.groups.with(&self.key, 0, |members, now_ms| members.tick(now_ms))?;
        self.flush().await?;
        client.kafka.groups.forget(&self.key).ok_or_else(in_use)?;
        for (topic, _) in &topics {
            Box::pin(self.delete_subscription(topic)).await?;
        }
        Ok(())
    }
}

/// Clients ask every node for its own groups. With one address for all brokers there is only one node, which asks the others for
/// theirs.
pub(crate) async fn list(
    client: &Client,
    request: ListGroupsRequest,
    header: &RequestHeader,
) -> ListGroupsResponse {
    client.lists_groups.store(true, Ordering::Relaxed);
    let mut groups = own_groups(&client.lent(KafkaResource::Cluster, DESCRIBE));
    if let Cow::Owned(lent) = client.lent(KafkaResource::Any(GROUP), DESCRIBE) {
        let is_allowed =
            |(id, _): &(String, ListedGroup)| client.has_group_acl(id, Action::Describe);
        groups.extend(own_groups(&lent).into_iter().filter(is_allowed));
    }
    let passes = |filter: &[String], value: &str| {
        filter.is_empty() || filter.iter().any(|wanted| wanted.eq_ignore_ascii_case(value))
    };
    groups.retain(|_, group| {
        passes(&request.states_filter, &group.group_state)
            && passes(&request.types_filter, &group.group_type)
    });
    let mut error_code = Code::NONE;
    if client.is_behind_front() {
        let brokers = &client.kafka.brokers;
        let all = brokers.list();
        let others =
            all.iter().filter(|other| other.id != brokers.own_id() && other.endpoint.is_some());
        for answer in in_turns(
            others
                .map(|other| Box::pin(relay::call(client, &other.address, &request, header)))
                .collect(),
        )
        .await
        {
            match answer {
                Ok(answer) => groups
                    .extend(answer.groups.into_iter().map(|group| (group.group_id.clone(), group))),
                Err(failure) => error_code = client.tell(failure.of_group()).0,
            }
        }
    }
    ListGroupsResponse { error_code, groups: groups.into_values().collect(), throttle_time_ms: 0 }
}

fn own_groups(client: &Client) -> BTreeMap<String, ListedGroup> {
    let mut groups = BTreeMap::new();
    for topic in client.topics() {
        for found in client.session.cached_subscriptions(&topic) {
            if is_listed(&found)
                && let Some(group) = names::group_of(&found.name)
                && !groups.contains_key(&group)
                && client.kafka.other_coordinator((&client.namespace, &group)).is_none()
            {
                groups.insert(group.clone(), without_members(group));
            }
        }
    }
    let joined: Vec<_> = {
        let table = client.kafka.groups.table.lock();
        let ours = table
            .entries
            .range((client.namespace.clone(), String::new())..)
            .take_while(|(key, _)| key.0 == client.namespace);
        ours.filter(|(_, entry)| is_known(entry))
            .map(|(key, entry)| (key.clone(), entry.group.listed(&key.1)))
            .collect()
    };
    for (key, listed) in joined {
        let group = names::subscription_of(&key.1).map(|subscription| Coordinated {
            client,
            key,
            subscription,
        });
        if group.is_ok_and(|group| group.allows(Action::Describe).is_ok()) {
            groups.insert(listed.group_id.clone(), listed);
        }
    }
    for group in crate::share::listed(client) {
        groups.entry(group.group_id.clone()).or_insert(group);
    }
    groups
}

fn no_answer() -> Failure {
    Failure::new(Code::COORDINATOR_NOT_AVAILABLE, "the coordinator did not answer for the group")
}

pub(crate) async fn describe(
    client: &Client,
    request: DescribeGroupsRequest,
    header: &RequestHeader,
) -> DescribeGroupsResponse {
    let mut response = DescribeGroupsResponse::default();
    for group_id in distinct(request.groups, Clone::clone) {
        let alone = DescribeGroupsRequest {
            groups: vec![group_id.clone()],
            include_authorized_operations: request.include_authorized_operations,
        };
        let described = match turn(client, &group_id, &alone, header).await {
            Ok(Turn::Answered(mut answer)) => answer.groups.pop().ok_or_else(no_answer),
            Ok(Turn::Here(group)) => group.exists(Action::Describe).map(|exists| {
                let joined = client.kafka.groups.look(&group.key, |entry| {
                    is_known(entry).then(|| entry.group.described(&group_id))
                });
                let (state, protocol) = if exists { (EMPTY, CONSUMER) } else { group.no_group() };
                let described = joined.flatten().unwrap_or(DescribedGroup {
                    group_state: state.to_owned(),
                    protocol_type: protocol.to_owned(),
                    ..Default::default()
                });
                let authorized_operations = group.operations(alone.include_authorized_operations);
                DescribedGroup { authorized_operations, ..described }
            }),
            Err(failure) => Err(failure),
        };
        let described = described.unwrap_or_else(|failure| DescribedGroup {
            error_code: client.tell(failure.of_group()).0,
            ..Default::default()
        });
        response.groups.push(DescribedGroup { group_id, ..described });
    }
    response
}

/// For a group of the classic protocol clients go on to [`describe`].
pub(crate) async fn describe_consumers(
    client: &Client,
    request: ConsumerGroupDescribeRequest,
    header: &RequestHeader,
) -> ConsumerGroupDescribeResponse {
    let mut response = ConsumerGroupDescribeResponse::default();
    for group_id in distinct(request.group_ids, Clone::clone) {
        let alone = ConsumerGroupDescribeRequest {
            group_ids: vec![group_id.clone()],
            include_authorized_operations: request.include_authorized_operations,
        };
        let described = match turn(client, &group_id, &alone, header).await {
            Ok(Turn::Answered(mut answer)) => answer.groups.pop().ok_or_else(no_answer),
            Ok(Turn::Here(group)) => group.allows(Action::Describe).and_then(|()| {
                let joined = client
                    .kafka
                    .groups
                    .look(&group.key, |entry| entry.group.described_consumers(&group_id));
                let described = joined.ok_or_else(|| {
                    Failure::new(Code::GROUP_ID_NOT_FOUND, format!("Group {group_id} not found."))
                })?;
                client.check_visible(client.kafka.groups.topics(&group.key).iter())?;
                let authorized_operations = group.operations(alone.include_authorized_operations);
                Ok(DescribedConsumerGroup { authorized_operations, ..described })
            }),
            Err(failure) => Err(failure),
        };
        let described = described.unwrap_or_else(|failure| {
            let (error_code, error_message) = client.tell(failure.of_group());
            DescribedConsumerGroup { error_code, error_message, ..Default::default() }
        });
        response.groups.push(DescribedConsumerGroup { group_id, ..described });
    }
    response
}

pub(crate) async fn delete(
    client: &Client,
    request: DeleteGroupsRequest,
    header: &RequestHeader,
) -> DeleteGroupsResponse {
    let mut response = DeleteGroupsResponse::default();
    for group_id in distinct(request.groups_names, Clone::clone) {
        let alone = DeleteGroupsRequest { groups_names: vec![group_id.clone()] };
        let lent = client.lent(KafkaResource::Group(&group_id), DELETE);
        let deleted = match turn(&lent, &group_id, &alone, header).await {
            Ok(Turn::Answered(mut answer)) => {
                answer.results.pop().map(|deleted| deleted.error_code).ok_or_else(no_answer)
            }
            Ok(Turn::Here(group)) => Box::pin(group.delete()).await.map(|()| Code::NONE),
            Err(failure) => Err(failure),
        };
        let error_code = deleted.unwrap_or_else(|failure| client.tell(failure.of_group()).0);
        response.results.push(DeletedGroup { group_id, error_code });
    }
    response
}
