//! The answer to operations that Geminga does differently or not at all. Pure.

use axum::http::StatusCode;
use geminga_http::HttpError;

/// Words of Pulsar's paths, and what to do instead.
const INSTEAD: &[(&str, &str)] = &[
    ("permissions subscriptionAuthMode", "use grants: geminga grant add PRINCIPAL ROLE SCOPE"),
    (
        "internal-info backlog backlogSize",
        "run: geminga topic describe TOPIC, or geminga sub explain TOPIC SUB",
    ),
    ("analyzeBacklog", "run: geminga sub explain TOPIC SUB"),
    ("examinemessage", "run: geminga topic peek TOPIC"),
    ("trim", "retention deletes messages by itself; run: geminga policy get TOPIC"),
    (
        "offloadPolicies",
        "all topics share the object store in the setting tier.url; leave bucket, region, endpoint and credentials empty",
    ),
    (
        "persistence",
        "ledgers follow the settings ledger.ensemble, ledger.write_quorum and ledger.ack_quorum",
    ),
    (
        "maxConsumers maxConsumersPerTopic",
        "limit each subscription instead, with set-max-consumers-per-subscription",
    ),
    ("inactiveTopicPolicies", "idle topics are unloaded, but only deleted on request"),
    ("dispatchRate", "limit each subscription instead, with set-subscription-dispatch-rate"),
    (
        "bundles antiAffinity",
        "brokers balance segments by themselves; to empty one, run: geminga broker drain ID",
    ),
    ("transactions", "run: geminga txn ls, geminga txn describe TXN or geminga txn abort TXN"),
    ("bookies", "run: geminga bookie ls"),
    ("brokers broker-stats", "run: geminga broker ls, geminga config show broker or geminga top"),
    (
        "clusters replication replicatedSubscriptionStatus",
        "a standby cluster replaces geo-replication; run: geminga cluster status or geminga mirror ls",
    ),
    (
        "functions sinks sources sink source packages worker",
        "there are no functions or connectors; run a client program, or Kafka Connect",
    ),
    ("schemas", "run: geminga schema --help"),
];

/// `operation`: the parts of the path that are not names, the most general first.
pub(super) fn refusal(operation: &[&str]) -> HttpError {
    let has = |words: &str| {
        operation.first().is_some_and(|first| words.split(' ').any(|word| word == *first))
    };
    let instead = INSTEAD.iter().find(|(words, _)| has(words)).map(|(_, instead)| *instead);
    let instead = instead.unwrap_or(
        "geminga --help lists the native commands, and geminga policy set --help the policies",
    );
    let message =
        format!("Geminga does not implement this operation of Pulsar's admin API: {instead}");
    super::refusal(StatusCode::NOT_IMPLEMENTED, message)
}
