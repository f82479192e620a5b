//! Warnings about the messages that a declaration skips or deletes. A count that cannot be read stops no change.

use geminga_client::{Admin, Error, SubscriptionName};
use geminga_operator::{
    crd::{PolicyValues, StartAt, on_the_wire},
    server_resource::Settings,
};
use geminga_proto::{admin::v1::CheckPoliciesRequest, names::TopicName, v1::SubscriptionStart};
use tokio::time::timeout;

use super::changes::spec_of;
use crate::{
    output,
    policy::check::{EFFECT_WITHIN, read_pages},
};

/// Beginnings of the names of the policies that can delete messages.
const DELETING: [&str; 4] = ["retention", "ttl", "backlog", "delete_acknowledged"];

/// For a new subscription without a start.
pub(super) async fn of_default_start(
    admin: &Admin,
    topic: &TopicName,
    name: &SubscriptionName,
) -> Option<String> {
    let segments = admin.topic(topic).await.ok()?.segments;
    let stored: u64 =
        segments.iter().map(|one| one.next_offset.saturating_sub(one.first_offset)).sum();
    (stored > 0).then(|| {
        let messages = output::messages(stored);
        format!(
            "it has no start, so it skips the {messages} that the topic has. To get them, declare start: earliest before it is created, \
             or run: geminga sub seek {topic} {name} --to earliest"
        )
    })
}

/// For an existing subscription. `start` is the declared one.
pub(super) async fn of_subscription(
    admin: &Admin,
    (topic, name): (&TopicName, &SubscriptionName),
    start: Option<StartAt>,
    [from, to]: [&Settings; 2],
) -> Vec<String> {
    let [from, to] = [from, to].map(spec_of);
    let is_lowered = |field: &&str| {
        let limit = to[*field].as_u64().filter(|_| *field == "ttlMs" || to["overflow"] != "Reject");
        limit.is_some_and(|limit| from[*field].as_u64().is_none_or(|before| limit < before))
    };
    let lowered = Vec::from_iter(
        ["ttlMs", "backlogMaxMessages", "backlogMaxBytes"].into_iter().filter(is_lowered),
    );
    if lowered.is_empty() && start != Some(StartAt::Earliest) {
        return Vec::new();
    }
    let Ok(found) = admin.subscription(topic, name).await else { return Vec::new() };
    let mut warnings = Vec::new();
    if start == Some(StartAt::Earliest) && found.start() != SubscriptionStart::Earliest {
        warnings.push(format!(
            "start applies only when it is created. To move it, run: geminga sub seek {topic} {name} --to earliest"
        ));
    }
    // Without cursors the backlog is unknown.
    let is_drained =
        !found.cursors.is_empty() && found.cursors.iter().all(|one| one.backlog_messages == 0);
    if !lowered.is_empty() && !is_drained {
        warnings.push(format!(
            "the lower {} removes the waiting messages that are beyond it",
            lowered.join(" and ")
        ));
    }
    warnings
}

/// For the policies of a scope that are about to be set.
pub(super) async fn of_policies(admin: &Admin, scope: &str, set: &PolicyValues) -> Option<String> {
    if !set.keys().any(|name| DELETING.iter().any(|prefix| name.starts_with(prefix))) {
        return None;
    }
    let why = match timeout(EFFECT_WITHIN, count(admin, scope, set)).await {
        Ok(Ok((0, 0))) => return None,
        Ok(Ok((stored, unacknowledged))) => {
            return Some(format!(
                "its new policies delete {stored} stored messages, and {unacknowledged} unacknowledged messages from subscriptions"
            ));
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the server did not answer in time".to_owned(),
    };
    Some(format!("its new policies may delete messages, which could not be counted: {why}"))
}

/// The stored and the unacknowledged messages that the policies delete.
async fn count(admin: &Admin, scope: &str, set: &PolicyValues) -> Result<(u64, u64), Error> {
    let (scope, policies) = (scope.to_owned(), Some(on_the_wire(set)));
    let mut topics = Vec::new();
    read_pages(admin, CheckPoliciesRequest { scope, policies, ..Default::default() }, &mut topics)
        .await?;
    topics.iter().try_fold((0, 0), |(stored, unacknowledged), topic| {
        if !topic.problem.is_empty() {
            return Err(Error::Unavailable(format!("{}: {}", topic.topic, topic.problem)));
        }
        Ok((stored + topic.deleted_messages, unacknowledged + topic.unacknowledged_messages))
    })
}
