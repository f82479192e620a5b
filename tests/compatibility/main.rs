//! This executable opens everything that released versions stored, and answers questions as they did.
//!
//! ```text
//! tests/data/VERSION/SHAPE.tar.zst   data that the released executable wrote    --> unpacked, opened by today's
//! tests/data/VERSION/SHAPE.jsonl     questions, with that executable's answers  --> asked again, compared
//! ```
//! The questions cover every message, cursor, hole, attempt, dead letter, delay and policy, the compacted view and cold ledgers;
//! the last ones publish and consume further. They are commands and REST calls of the released version, so they also show that
//! its programs still work. How samples are made: tests/data/README.md.

#![allow(
    clippy::disallowed_methods,
    reason = "real tasks on a real runtime, outside the processes under test"
)]

mod backup;
mod http;
mod kafka;
mod later;
mod questions;
mod samples;
mod servers;
mod split;

use geminga_harness as harness;

use samples::{QUEUES, Sample, VERSIONS};
use servers::Server;

/// Asks all questions of a sample; reports every answer that differs, not only the first.
fn compare(sample: &Sample, server: &Server) {
    let wrong: Vec<String> = questions::read(sample.answers)
        .iter()
        .filter_map(|question| question.differs(server).err())
        .collect();
    assert!(wrong.is_empty(), "{} answers differ:\n\n{}", wrong.len(), wrong.join("\n\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_that_ended_cleanly_opens_whole() {
    for version in VERSIONS {
        let directory = version.closed.unpacked();
        let server = Server::standalone(directory.path()).await;
        compare(&version.closed, &server.expect("it opens"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_that_was_killed_opens_whole() {
    for version in VERSIONS {
        let directory = version.killed.unpacked();
        let server = Server::standalone(directory.path()).await;
        compare(&version.killed, &server.expect("it opens"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_replayed_letters_and_many_holes_opens_whole() {
    let directory = QUEUES.unpacked();
    compare(&QUEUES, &Server::standalone(directory.path()).await.expect("it opens"));
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_the_marks_of_an_upgrade_opens_whole() {
    for sample in &samples::UPGRADE_MARKS {
        let directory = sample.unpacked();
        compare(sample, &Server::standalone(directory.path()).await.expect("it opens"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_pulsar_clients_and_schemas_opens_whole() {
    for sample in &samples::PULSAR {
        let directory = sample.unpacked();
        compare(sample, &Server::standalone(directory.path()).await.expect("it opens"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_exchanges_and_queue_settings_opens_whole() {
    let directory = samples::AMQP.unpacked();
    compare(&samples::AMQP, &Server::standalone(directory.path()).await.expect("it opens"));
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_a_split_topic_half_messages_or_recalls_opens_whole() {
    let others = [samples::SPLITS, samples::DELAYED, samples::SCHEDULED];
    for sample in samples::HALF.into_iter().chain(others) {
        let directory = sample.unpacked();
        compare(&sample, &Server::standalone(directory.path()).await.expect("it opens"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_a_mirror_opens_whole() {
    compare_without_source(&samples::MIRROR, "bootstrap_servers").await;
    for sample in &samples::STANDBY {
        compare_without_source(sample, "source").await;
    }
}

async fn compare_without_source(sample: &Sample, field: &str) {
    hang_up_as_source(sample, field).await;
    let directory = sample.unpacked();
    compare(sample, &Server::standalone(directory.path()).await.expect("it opens"));
}

/// A mirror calls its stored source, so this takes that address, from a field of the first answer, and hangs up.
/// It keeps the address until the test ends, so each sample needs its own (`SAMPLE_PORT` of tests/data/write).
async fn hang_up_as_source(sample: &Sample, field: &str) {
    let listed = sample.answers.lines().next().expect("a question");
    let listed: serde_json::Value = serde_json::from_str(listed).expect("JSON");
    let address = &listed["answer"][0][0][field];
    let address = address.get(0).unwrap_or(address).as_str().expect("an address");
    let address = address.trim_start_matches("http://");
    let source = tokio::net::TcpListener::bind(address).await.expect("the port is free");
    tokio::spawn(async move { while source.accept().await.is_ok() {} });
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_totals_and_an_unloaded_segment_opens_whole() {
    let directory = samples::TOTALS.unpacked();
    compare(&samples::TOTALS, &Server::standalone(directory.path()).await.expect("it opens"));
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_an_index_of_due_times_opens_whole() {
    let directory = samples::TIMERS.unpacked();
    compare(&samples::TIMERS, &Server::standalone(directory.path()).await.expect("it opens"));
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_delivered_messages_opens_whole() {
    let directory = samples::DELIVERED.unpacked();
    compare(&samples::DELIVERED, &Server::standalone(directory.path()).await.expect("it opens"));
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_users_and_amqp_policies_opens_whole() {
    let directory = samples::USERS.unpacked();
    compare(&samples::USERS, &Server::standalone(directory.path()).await.expect("it opens"));
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_the_role_operate_opens_whole() {
    let directory = samples::OPERATE.unpacked();
    compare(&samples::OPERATE, &Server::standalone(directory.path()).await.expect("it opens"));
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_a_jump_of_its_clock_opens_whole() {
    let directory = samples::CLOCK.unpacked();
    compare(&samples::CLOCK, &Server::standalone(directory.path()).await.expect("it opens"));
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_a_deny_entry_and_exact_seeks_opens_whole() {
    let (directory, flags) = (samples::EXACT.unpacked(), [("auth-mode", "on".to_owned())]);
    let server = Server::standalone_with(directory.path(), &flags).await.expect("it opens");
    compare(&samples::EXACT, &server);
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_the_publishers_of_delayed_messages_opens_whole() {
    let (directory, flags) = (samples::PUBLISHER.unpacked(), [("auth-mode", "on".to_owned())]);
    let server = Server::standalone_with(directory.path(), &flags).await.expect("it opens");
    compare(&samples::PUBLISHER, &server);
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_references_to_staging_objects_opens_whole() {
    let directory = samples::DISKLESS.unpacked();
    compare(&samples::DISKLESS, &Server::standalone(directory.path()).await.expect("it opens"));
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_standalone_with_default_retentions_and_schema_metadata_opens_whole() {
    let directory = samples::RETENTION.unpacked();
    compare(&samples::RETENTION, &Server::standalone(directory.path()).await.expect("it opens"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an etcd: cargo compatibility"]
async fn data_of_a_cluster_opens_whole() {
    for version in VERSIONS {
        let directory = version.cluster.unpacked();
        let server = Server::cluster(directory.path()).await;
        compare(&version.cluster, &server.expect("it opens"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an etcd: cargo compatibility"]
async fn a_restored_cluster_reads_its_tier_and_commits_the_transaction_that_was_kept() {
    let directory = samples::RESTORED.unpacked();
    compare(&samples::RESTORED, &Server::cluster(directory.path()).await.expect("it opens"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an etcd: cargo compatibility"]
async fn an_active_topic_of_a_cluster_is_loaded_without_a_client() {
    let directory = samples::ACTIVE.unpacked();
    compare(&samples::ACTIVE, &Server::cluster(directory.path()).await.expect("it opens"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an etcd: cargo compatibility"]
async fn a_pinned_topic_of_a_cluster_is_served_by_the_broker_of_its_pin() {
    let directory = samples::PINS.unpacked();
    let server = Server::cluster(directory.path()).await.expect("it opens");
    compare(&samples::PINS, &server.with_second_broker().await.expect("it joins"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an etcd: cargo compatibility"]
async fn bookies_with_two_disks_find_every_ledger() {
    for sample in [&samples::DISKS, &samples::SUBSTITUTE] {
        let directory = sample.unpacked();
        compare(sample, &Server::cluster(directory.path()).await.expect("it opens"));
    }
}
