//! The table of rows: each has a function with the scenario, and a name that states the fact.

mod amqp;
mod bad_input;
mod compaction;
mod dead_letter;
mod delays;
mod discovery;
mod durability;
mod exactly_once;
mod explain;
mod failover;
mod half;
mod handles;
mod kafka;
mod key_shared;
mod leases;
mod limits;
mod order;
mod positions;
mod producers;
mod pulsar;
mod queues;
mod redelivery;
mod rest;
mod shared;
mod streams;
mod transactions;

use std::sync::Arc;

use geminga_proto::v1::{RetryPolicy, SubscriptionSettings, SubscriptionType};

use crate::{
    client::settings,
    harness::Addressing,
    run::Row,
    world::{Setup, World},
};

/// Rows of one promise.
macro_rules! rows {
    ($($promise:literal: $kind:ident $(($setup:expr))? $name:literal = $run:path;)*) => {
        vec![$(Row {
            promise: $promise,
            name: $name,
            harm: rows!(@ $kind),
            setup: rows!(@ setup $($setup)?),
            run: |world: Arc<World>| Box::pin($run(world)),
        }),*]
    };
    (@ calm) => { false };
    (@ harm) => { true };
    (@ setup) => { Setup::default() };
    (@ setup $setup:expr) => { $setup };
}

/// Every row.
pub(crate) fn table() -> Vec<Row> {
    native().into_iter().chain(with_kafka()).chain(with_pulsar()).chain(with_amqp()).collect()
}

/// The rows that need nothing but the executable.
#[rustfmt::skip]
pub(crate) fn native() -> Vec<Row> {
    rows! {
        "receipt": harm "acknowledged messages are stored once and in order, through three kill -9 of the owner (T32)" = durability::receipts_survive_kills;
        "receipt": calm "a receipt names its durability level" = durability::receipts_name_their_level;
        "order": calm "a second consumer of an exclusive subscription is refused" = order::exclusive_refuses_a_second;
        "order": harm "an exclusive subscription resumes after its last ack, in order, through kill -9 and a planned move (T33)" = order::exclusive_resumes_in_order;
        "order": calm "accept-up-to settles everything at or below" = order::accept_up_to_settles_all_below;
        "failover": calm "one consumer is active; when it leaves the next takes over the unsettled messages" = failover::takes_over;
        "failover": calm "segments are spread over the consumers, and a rebalance moves as few as possible" = failover::shares_the_segments_out;
        "failover": calm "a former active consumer keeps what it holds until it settles or loses it" = failover::waits_for_what_is_held;
        "shared": calm "messages spread over the consumers and are settled one by one" = shared::spreads_and_settles_individually;
        "shared": calm "no consumer gets more than its credit" = shared::credit_bounds_deliveries;
        "shared": harm "messages accepted out of order are never redelivered, through kill -9 and a planned move" = shared::holes_survive;
        "redelivery": calm "a counted release is the next attempt, an uncounted one the same" = redelivery::release_counts_or_not;
        "redelivery": calm "a release with a delay comes after it, not before" = redelivery::release_waits_for_its_delay;
        "redelivery": calm "a negative acknowledgement without a delay waits for the backoff, doubled each time" = redelivery::backoff_doubles;
        "redelivery": calm "a lost consumer's messages are redelivered after the grace period, as the next attempt" = redelivery::lost_consumers_count;
        "redelivery": calm "a consumer that closes gracefully changes no attempt count" = redelivery::clean_leaves_do_not_count;
        "redelivery": harm "attempts are the same after kill -9 of the owner" = redelivery::attempts_survive_kills;
        "redelivery": harm "attempts are the same after planned moves, ten in the standalone and a hundred in the cluster" = redelivery::attempts_survive_moves;
        "dead-letter": calm "reject sends a message to the dead-letter topic with origin, reason and attempts" = dead_letter::reject_goes_there_with_its_origin;
        "dead-letter": calm "the last of n attempts ends in the dead-letter topic, exactly at n" = dead_letter::at_the_maximum_exactly;
        "dead-letter": harm "each rejected message has one copy though the owner is killed in between" = dead_letter::one_copy_through_kills;
        "delay": calm "deliver-at on a shared subscription: none early, none skipped, in order of time" = delays::none_early_none_skipped;
        "delay": calm "exclusive subscriptions keep their order whatever deliver-at says" = delays::exclusive_keeps_order;
        "delay": harm "delays survive kill -9 of the owner: none early, none skipped" = delays::survive_kills;
        "delay": calm "delayed messages can be listed and cancelled" = delays::listed_and_cancelled;
        "filter": harm "a filtered subscription gets each match once and holds nothing else, through kill -9 and a planned move; a reader gets the same" = queues::filters_pass_each_match_once;
        "priority": harm "the highest priority comes first, in log order within one, also after kill -9 and a planned move" = queues::the_highest_priority_comes_first;
        "message-ttl": harm "messages expire by the smaller TTL without a consumer, not early, and have one dead letter through kill -9" = queues::messages_expire_without_a_consumer;
        "length-limit": harm "a length limit removes the oldest messages of its subscription only, also after a planned move" = queues::a_length_limit_drops_the_oldest;
        "length-limit": harm "a full subscription refuses producers through kill -9; a purge is durable and spares held messages" = queues::a_length_limit_refuses_until_a_purge;
        "idle-expiry": harm "an idle subscription is deleted, also after kill -9 of the owner; one with a consumer is not" = queues::idle_subscriptions_expire;
        "lease": calm "a lease that runs out is revoked, and another consumer gets the message as the next attempt" = leases::expire;
        "lease": calm "an extended lease lasts as long as it was extended" = leases::extend;
        "lease": harm "a consumer that presents its handles after kill -9 keeps its messages (L4)" = leases::claims_after_a_kill;
        "lease": harm "unclaimed messages are redelivered after kill -9 and the grace period, as the same attempt (L4)" = leases::unclaimed_after_a_kill;
        "key-order": calm "each key is accepted in order through joins, leaves, releases and expiries (T36)" = key_shared::order_through_changes;
        "key-order": harm "each key is accepted in order through reconnects, kill -9 and moves of the owner (T36)" = key_shared::order_through_kills;
        "key-order": calm "a held key blocks no other key" = key_shared::held_keys_hold_up_no_other;
        "key-order": calm "a released message comes before the later ones of its key, which are revoked" = key_shared::followers_are_revoked;
        "handles": calm "a repeated settle succeeds; expired, foreign and invented handles are refused" = handles::twice_late_or_anothers;
        "handles": calm "the same consumer name replaces its earlier stream" = handles::the_same_name_replaces;
        "handles": calm "a settle outside a stream works with the delivery's handle" = handles::unary_settles;
        "seek": calm "seek goes to an offset, a time, the earliest and the latest message" = positions::seek;
        "seek": harm "a seek survives kill -9 of the owner" = positions::seek_survives_a_kill;
        "pull": calm "pull leases messages, waits for some, and is settled by handle" = positions::pull;
        "peek": calm "peek shows messages and changes nothing" = positions::peek;
        "reader": calm "a reader needs no subscription and leaves none" = positions::reader;
        "explain": calm "explain names every cause that blocks messages, and its counts add up" = explain::names_causes;
        "explain": calm "explain names the consumer that holds a key" = explain::names_the_holder_of_a_key;
        "dedup": calm "repeated, skipped and reordered sequences store nothing twice and lose nothing (T41)" = producers::sequences;
        "dedup": calm "without a name retries on one stream are still deduplicated" = producers::session_producers;
        "access": calm "exclusive producers keep others out, and fencing ends the ones that are there" = producers::access_modes;
        "conditional": calm "a batch with an expected offset is stored there or not at all" = producers::conditional_append;
        "redirect": calm "a direct stream to another broker is redirected to the owner" = producers::redirect;
        "exactly-once": harm "consume, transform, produce, killed a hundred times, leaves one output per input (TX8)" = exactly_once::one_output_per_input;
        "transactions": harm "messages and acks of a transaction all take effect or none, through kill -9 and a planned move" = transactions::all_or_nothing_through_a_kill_and_a_move;
        "transactions": calm "an open transaction holds up an ordered subscription, which explain says, and no shared one" = transactions::only_ordered_subscriptions_wait;
        "transactions": calm "a timeout aborts without any client, and later batches and commits are refused" = transactions::a_timeout_aborts;
        "half-messages": harm "a committed half message is published once and a rolled-back one never, through kill -9 and a planned move; an undecided one holds no other up" = half::a_commit_publishes_once_through_a_kill_and_a_move;
        "redelivery": calm "a consumer that closes returns its messages at once, uncounted; one that disconnects may reconnect, or its attempts fail" = streams::leaving_is_not_breaking;
        "heartbeat": calm "a frozen client that negotiated heartbeats loses its streams, and nothing is lost" = streams::frozen_clients_lose_their_streams;
        "heartbeat": calm "a client that sends heartbeats keeps its stream, and the broker sends them too" = streams::living_ones_keep_them;
        "ttl": calm "a message older than the time to live counts as settled, and none earlier" = limits::ttl_expires;
        "backlog-quota": calm "reject: batches past the quota are refused until the backlog shrinks" = limits::quota_rejects;
        "backlog-quota": calm "hold: a batch past the quota waits until the backlog shrinks" = limits::quota_holds;
        "backlog-quota": calm "evict: the slowest subscription loses the oldest messages and no producer is refused" = limits::quota_evicts;
        "retention": harm "settled messages stay as long as the policy says, and then their ledger is deleted" = limits::retention_keeps_and_lets_go;
        "policies": calm "a tenant's policy applies unless the namespace or topic overrides it, and its level is shown" = limits::a_tenant_decides_for_its_topics;
        "rate-limit": calm "publishes above the rate wait, in order, and are never lost" = limits::publish_rate;
        "rate-limit": calm "deliveries above the rate wait, and explain says until when" = limits::deliver_rate;
        "counts": calm "producers, consumers, subscriptions and topics past their limits are refused until others are gone" = limits::counts;
        "compaction": calm "a compacted reader gets the latest message of each key below the horizon, everything behind it, and no tombstone" = compaction::the_table_is_the_same;
        "compaction": harm "compaction continues through kill -9 of the owner, and the table is the same" = compaction::survives_kills;
        "discovery": calm "creations and deletions of topics are pushed; a recreated topic is a new topic" = discovery::topics_are_pushed;
        "rest": calm "publish, pull and settle by plain HTTP; a repeat with a sequence is stored once" = rest::publish_pull_settle;
        "rest": calm "subjects, priorities, TTLs, queue settings and purge by plain HTTP; a PATCH keeps what it leaves out" = rest::queue_settings;
        "rest": calm "CloudEvents, alone and in batches, are messages, and come back as events" = rest::cloud_events;
        "bad-input": calm "names of every forbidden kind are refused by every call" = bad_input::names;
        "bad-input": calm "fields of subscriber calls that are out of range are refused, each with its reason" = bad_input::fields;
        "bad-input": calm "a message of exactly the limit is stored, one byte more is refused" = bad_input::sizes;
        "bad-input": calm "a consumer that never reads and one that never settles harm no other" = bad_input::idle_consumers;
    }
}

const OWNERS: Setup = Setup {
    kafka: Some(Addressing::Owners),
    pulsar: None,
    has_amqp: false,
    expires_ms: None,
    diskless: None,
};
const FRONT: Setup = Setup { kafka: Some(Addressing::Front), ..OWNERS };
const EXPIRING: Setup = Setup { expires_ms: Some(kafka::keeping::EXPIRES_MS), ..OWNERS };

/// The rows with a Kafka client on one side.
#[rustfmt::skip]
pub(crate) fn with_kafka() -> Vec<Row> {
    rows! {
        "kafka-records": calm(OWNERS) "what Kafka writes in any codec, gRPC, REST and the CLI read: keys, null and empty values, repeated and binary headers, times" = kafka::records::natives_read_kafka;
        "kafka-records": calm(OWNERS) "what gRPC, REST and the CLI write in any codec, Kafka reads with all of that" = kafka::records::kafka_reads_natives;
        "kafka-records": calm(OWNERS) "key-shared consumers split a compressed Kafka batch by its keys" = kafka::records::key_shared_sees_the_keys;
        "kafka-records": calm(OWNERS) "a native consumer's dead letter from a Kafka batch is that one record, whole" = kafka::records::dead_letters_are_whole;
        "kafka-records": calm(OWNERS) "a seek by time finds the same offset in both protocols" = kafka::records::seek_by_time;
        "kafka-keys": calm(OWNERS) "a key that both protocols write stays in one partition, in order, also after either has added partitions" = kafka::keys::one_partition_for_a_key;
        "kafka-groups": calm(OWNERS) "a group is a subscription from its first commit on: it has its lag, is explained, and seeks once it is empty" = kafka::groups::a_group_is_a_subscription;
        "kafka-groups": calm(OWNERS) "one protocol at a time consumes a subscription, and the other resumes at its position, in both directions" = kafka::groups::families_take_turns;
        "kafka-groups": harm(EXPIRING) "an idle group expires, not early; one with a member does not, nor one that a native consumer has used" = kafka::keeping::idle_groups_expire;
        "kafka-groups": harm(OWNERS) "groups of both protocols keep generation, members and assignment through a move and a kill -9 of their coordinator: the next commit succeeds, and nothing is read twice" = kafka::groups::a_group_survives_its_coordinator;
        "kafka-retention": calm(OWNERS) "retention.ms moves the log start past a lagging group, not early, and leaves its offset" = kafka::keeping::retention_passes_a_group;
        "kafka-retention": calm(OWNERS) "DeleteRecords moves the log's start, and a group that was behind it resumes there" = kafka::keeping::delete_records;
        "kafka-retention": calm(OWNERS) "cleanup.policy=compact keeps the latest record of each key at its offset: null deletes, empty does not" = kafka::keeping::compaction;
        "kafka-faults": harm(OWNERS) "brokers by their own addresses: an idempotent producer and groups of both protocols lose nothing through kill -9 and moves of owner and coordinator" = kafka::faults::nothing_is_lost;
        "kafka-faults": harm(FRONT) "one address for all brokers: the same behind a balancer, which also loses the answers before a kill" = kafka::faults::nothing_is_lost;
    }
}

const AMQP: Setup = Setup { has_amqp: true, ..OWNERS };

/// The rows with an AMQP client on one side.
#[rustfmt::skip]
pub(crate) fn with_amqp() -> Vec<Row> {
    rows! {
        "amqp-records": calm(AMQP) "what AMQP publishes, gRPC and Kafka read with its routing key as the subject; what they, REST and the CLI write, AMQP gets" = amqp::protocols_read_each_other;
        "amqp-queues": calm(AMQP) "a queue is explained as any subscription, and a native consumer gets what an AMQP client left unacknowledged" = amqp::a_queue_is_a_subscription;
        "amqp-routing": calm(AMQP) "a message published at one broker right after bind-ok or unbind-ok at another is routed by that change" = amqp::bindings_hold_at_every_broker;
        "amqp-faults": harm(AMQP) "confirmed messages, acks, exchanges and bindings survive kill -9 and a move of the owner" = amqp::nothing_confirmed_is_lost;
    }
}

const PULSAR_OWNERS: Setup = Setup { pulsar: Some(Addressing::Owners), ..OWNERS };
const PULSAR_FRONT: Setup = Setup { pulsar: Some(Addressing::Front), ..OWNERS };

/// The rows with a Pulsar client on one side.
#[rustfmt::skip]
pub(crate) fn with_pulsar() -> Vec<Row> {
    rows! {
        "pulsar-records": calm(PULSAR_FRONT) "what Pulsar writes in any codec, in batches or not, gRPC and Kafka read: keys, null and empty values, properties, times" = pulsar::records::others_read_pulsar;
        "pulsar-records": calm(PULSAR_FRONT) "what gRPC, REST, the CLI and Kafka write, Pulsar reads with all of that, and binary keys and headers in base64" = pulsar::records::pulsar_reads_others;
        "pulsar-records": calm(PULSAR_FRONT) "a native consumer waits for a Pulsar message's delay; its dead letter from a Pulsar batch is that one message, and is replayed to a Pulsar consumer" = pulsar::records::dead_letters_and_delays;
        "pulsar-subscriptions": calm(PULSAR_FRONT) "a Pulsar subscription is explained as any other; Pulsar and native consumers take turns, also within a batch" = pulsar::subscriptions::it_has_lag_and_protocols_take_turns;
        "pulsar-faults": harm(PULSAR_OWNERS) "brokers by their own addresses: a deduplicated Pulsar producer, a Pulsar consumer and a Kafka group lose nothing through kill -9 and a move of the owner" = pulsar::faults::nothing_is_lost;
        "pulsar-faults": harm(PULSAR_FRONT) "Pulsar clients behind one balancer: the same, while it loses the answers before the kill" = pulsar::faults::nothing_is_lost;
    }
}

/// Longer than any row takes.
pub(crate) const HOUR_MS: u64 = 3_600_000;

/// The row's own topic.
pub(crate) fn topic(name: &str) -> String {
    format!("public/default/{name}")
}

pub(crate) fn shared() -> SubscriptionSettings {
    settings(SubscriptionType::Shared)
}

pub(crate) fn key_shared() -> SubscriptionSettings {
    settings(SubscriptionType::KeyShared)
}

pub(crate) fn retry(
    mut settings: SubscriptionSettings,
    retry: RetryPolicy,
) -> SubscriptionSettings {
    settings.retry = Some(retry);
    settings
}

pub(crate) fn lease(mut settings: SubscriptionSettings, lease_ms: u64) -> SubscriptionSettings {
    settings.lease_ms = lease_ms;
    settings
}

/// Offsets of messages.
pub(crate) fn offsets(got: &[crate::consumer::Got]) -> Vec<u64> {
    got.iter().map(|got| got.offset).collect()
}
