//! Fetch sessions on the topic `t`, and the cost of idle partitions.

use std::collections::BTreeMap;

use geminga_kafka_protocol::Kind;

use super::{
    access::logged_in,
    front::front,
    transactions::{MARKER, Transactional},
    *,
};
use crate::{
    access::on,
    harness::{Cluster, Pair, eventually},
};

/// Longer than a test waits for an answer.
pub(super) const LONG_MS: i32 = 30_000;

/// A client with a session. Like real ones, it names only the partitions whose offsets have changed.
pub(super) struct Fetcher {
    wire: Wire,
    /// The next request, without its partitions.
    pub(super) request: FetchRequest,
    pub(super) changed: BTreeMap<i32, i64>,
    /// Of the bodies of requests and responses.
    bytes: usize,
}

impl Fetcher {
    pub(super) fn new(wire: Wire, partitions: impl IntoIterator<Item = i32>) -> Self {
        let request = FetchRequest { session_epoch: 0, ..fetch("t", &[], 0) };
        Self {
            wire,
            request,
            changed: partitions.into_iter().map(|index| (index, 0)).collect(),
            bytes: 0,
        }
    }

    pub(super) async fn send(&mut self, max_wait_ms: i32) {
        let topics = fetch("t", &Vec::from_iter(std::mem::take(&mut self.changed)), 0).topics;
        let request = FetchRequest { topics, max_wait_ms, ..self.request.clone() };
        self.bytes += Kind::Fetch.encode(&request, 12).into_bytes().len();
        self.wire.send(&request).await;
    }

    pub(super) async fn receive(&mut self) -> Vec<FetchedPartition> {
        let response = self.wire.receive::<FetchRequest>().await.expect("answered");
        self.bytes += Kind::Fetch.encode(&response, 12).into_bytes().len();
        assert!(response.error_code == Code::NONE && response.session_id > 0, "{response:?}");
        self.request.session_id = response.session_id;
        self.request.session_epoch += 1;
        let all: Vec<_> =
            response.responses.into_iter().flat_map(|topic| topic.partitions).collect();
        for one in &all {
            self.changed.extend(values(one).last().map(|(at, _)| (one.partition_index, at + 1)));
        }
        all
    }

    pub(super) async fn poll(&mut self, max_wait_ms: i32) -> Vec<FetchedPartition> {
        self.send(max_wait_ms).await;
        self.receive().await
    }

    /// Polls until no partition is still being loaded.
    pub(super) async fn settle(&mut self) {
        let quiet = async { while !self.poll(0).await.is_empty() {} };
        timeout(TIMEOUT, quiet).await.expect("nothing is left to report");
    }
}

pub(super) fn texts(all: &[FetchedPartition]) -> Vec<String> {
    all.iter().flat_map(values).map(|(_, value)| value).collect()
}

async fn started(partitions: i32) -> (Cluster, Wire, Fetcher) {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.create("t", partitions, &[]).await, Code::NONE);
    let mut fetcher = Fetcher::new(Wire::to(cluster.broker()).await, 0..partitions);
    fetcher.settle().await;
    (cluster, wire, fetcher)
}

fn looked_at(cluster: &Cluster) -> u64 {
    cluster.metric("geminga_broker_kafka_fetched_partitions_total")
}

#[tokio::test]
async fn a_message_costs_the_same_however_many_partitions_are_idle() {
    let (cluster, mut wire, mut fetcher) = started(999).await;
    let (value, mut looks) = ("x".repeat(100), Vec::new());
    for index in [998, 0, 500, 500] {
        let before = (fetcher.bytes, looked_at(&cluster));
        fetcher.send(LONG_MS).await;
        wire.produce("t", index, plain(&[&value])).await;
        assert_eq!(texts(&fetcher.receive().await), [value.as_str()]);
        assert!(fetcher.bytes - before.0 <= 350, "{} bytes", fetcher.bytes - before.0);
        looks.push(looked_at(&cluster) - before.1);
    }
    // All are looked at every 20 s.
    assert!(looks.iter().filter(|count| **count > 1).count() <= 1, "{looks:?}");
}

#[tokio::test]
async fn without_a_session_idle_partitions_are_answered_and_neither_opened_nor_relayed() {
    let pair = Pair::start(front).await;
    let (mut here, mut there) =
        (Wire::to(pair.cluster.broker()).await, Wire::to(&pair.other).await);
    here.create("t", 16, &[]).await;
    let mut from: Vec<(i32, i64)> = (0..16).map(|index| (index, 0)).collect();
    here.ask(fetch("t", &from, 0)).await;
    let before = looked_at(&pair.cluster);
    for index in 0..16 {
        here.send(&fetch("t", &from, LONG_MS)).await;
        there.produce("t", index, plain(&["x"])).await;
        from[index as usize].1 = 1;
        let mut response = here.receive::<FetchRequest>().await.expect("answered");
        let all = response.responses.remove(0).partitions;
        assert_eq!((response.session_id, texts(&all).len()), (0, 1));
        assert_eq!(
            Vec::from_iter(all.iter().map(|it| (it.partition_index, it.high_watermark))),
            from
        );
    }
    let looks = looked_at(&pair.cluster) - before;
    assert!(looks <= 4 * 16, "{looks}");
}

#[tokio::test]
async fn a_session_has_epochs_repeats_what_was_not_taken_forgets_and_closes() {
    let (cluster, mut wire, mut fetcher) = started(2).await;
    let next = fetcher.request.clone();
    for (request, code) in [
        (FetchRequest { session_id: 77, ..next.clone() }, Code::FETCH_SESSION_ID_NOT_FOUND),
        (FetchRequest { session_epoch: -2, ..next.clone() }, Code::INVALID_FETCH_SESSION_EPOCH),
    ] {
        assert_eq!(fetcher.wire.ask(request).await.error_code, code);
    }
    assert_eq!(wire.ask(next.clone()).await.error_code, Code::FETCH_SESSION_ID_NOT_FOUND);
    wire.produce("t", 0, plain(&["a"])).await;
    for _ in 0..2 {
        assert_eq!(texts(&fetcher.poll(LONG_MS).await), ["a"]);
        fetcher.changed.clear();
    }
    fetcher.request.forgotten_topics_data =
        vec![ForgottenTopic { topic: "t".into(), partitions: vec![0] }];
    wire.produce("t", 0, plain(&["forgotten"])).await;
    wire.produce("t", 1, plain(&["b"])).await;
    assert_eq!(texts(&fetcher.poll(LONG_MS).await), ["b"]);
    let sessions = || cluster.metric("geminga_broker_kafka_fetch_sessions ");
    assert_eq!(sessions(), 1);
    let close = FetchRequest { session_epoch: -1, max_wait_ms: LONG_MS, ..next };
    assert_eq!((fetcher.wire.ask(close).await.session_id, sessions()), (0, 0));
}

#[tokio::test]
async fn partitions_take_turns_in_a_small_response() {
    let (_cluster, mut wire, mut fetcher) = started(3).await;
    for n in 0..6 {
        wire.produce("t", n / 2, plain(&[&n.to_string()])).await;
    }
    fetcher.request.max_bytes = 1;
    for expected in ["0", "2", "4", "1", "3", "5"] {
        assert_eq!(texts(&fetcher.poll(LONG_MS).await), [expected]);
    }
}

#[tokio::test]
async fn a_session_beyond_the_tenants_memory_is_answered_as_a_full_request() {
    let cluster = Cluster::start_with(|config| {
        listens(config);
        config.limits.groups_bytes_max = 24 << 10;
    })
    .await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.create("t", 16, &[]).await;
    wire.produce("t", 0, plain(&["a"])).await;
    for (count, has_session) in [(16, false), (2, true)] {
        let from: Vec<(i32, i64)> = (0..count).map(|index| (index, 0)).collect();
        let response = wire.ask(FetchRequest { session_epoch: 0, ..fetch("t", &from, 0) }).await;
        assert_eq!(response.session_id > 0, has_session);
        assert_eq!(texts(&response.responses[0].partitions), ["a"]);
    }
}

#[tokio::test]
async fn an_idle_partition_notices_a_revoked_grant_and_a_deletion() {
    let cluster = Cluster::start_with(|config| {
        on(config);
        listens(config);
    })
    .await;
    let (owner, app) = (
        cluster.user("owner", &["manage public"]).await,
        cluster.user("app", &["consume public"]).await,
    );
    let log_in = async |user: &str, token: &str| {
        logged_in(cluster.broker(), user, token).await.expect("let in")
    };
    let mut wire = log_in("owner", &owner).await;
    wire.create("t", 2, &[]).await;
    let mut revoked = Fetcher::new(log_in("app", &app).await, [0]);
    let mut deleted = Fetcher::new(log_in("owner", &owner).await, [1]);
    for fetcher in [&mut revoked, &mut deleted] {
        fetcher.settle().await;
        fetcher.send(LONG_MS).await;
    }
    cluster.revoke("user:app consume public").await;
    let denied = Code::TOPIC_AUTHORIZATION_FAILED;
    eventually("it is revoked", async || {
        log_in("app", &app).await.fetch("t", 0, 0).await.error_code == denied
    })
    .await;
    wire.produce("t", 0, plain(&["secret"])).await;
    let answer = revoked.receive().await.remove(0);
    assert_eq!((answer.error_code, answer.records.bytes()), (denied, 0));
    let topics = vec![NameOrId { name: Some("t".into()), topic_id: 0 }];
    wire.ask(DeleteTopicsRequest { topics, ..Default::default() }).await;
    assert_ne!(deleted.receive().await[0].error_code, Code::NONE);
}

#[tokio::test]
async fn behind_one_address_a_session_follows_transactions_min_bytes_and_a_move() {
    let pair = Pair::start(front).await;
    let mut wire = Wire::to(pair.cluster.broker()).await;
    wire.create("t", 16, &[]).await;
    let mut fetchers = Vec::new();
    for broker in [pair.cluster.broker(), &pair.other] {
        let mut fetcher = Fetcher::new(Wire::to(broker).await, 0..16);
        fetcher.request.isolation_level = 1;
        fetcher.settle().await;
        fetchers.push(fetcher);
    }
    let mut producer = Transactional::init(pair.cluster.broker(), "id").await;
    for (commits, expected) in [(false, MARKER), (true, "x")] {
        producer.send(&["x"]).await;
        for fetcher in &mut fetchers {
            assert!(texts(&fetcher.poll(0).await).is_empty());
            fetcher.send(LONG_MS).await;
        }
        assert_eq!(producer.end(commits).await, Code::NONE);
        for fetcher in &mut fetchers {
            assert_eq!(texts(&fetcher.receive().await), [expected]);
        }
    }
    for fetcher in &mut fetchers {
        fetcher.request.min_bytes = 3 * plain(&["x"]).len() as i32;
        fetcher.send(LONG_MS).await;
    }
    for _ in 0..3 {
        wire.produce("t", 0, plain(&["x"])).await;
    }
    for fetcher in &mut fetchers {
        assert_eq!(texts(&fetcher.receive().await), ["x"; 3]);
    }

    let index = pair.segment_of_other("public/default/t").await.cast_signed();
    let mut fetcher = fetchers.swap_remove(0);
    fetcher.request.min_bytes = 1;
    drop((fetchers, producer));
    pair.other.shutdown(TIMEOUT).await;
    let read = async {
        while wire.produce("t", index, plain(&["moved"])).await.0 != Code::NONE {}
        while texts(&fetcher.poll(LONG_MS).await).is_empty() {}
    };
    timeout(TIMEOUT, read).await.expect("the new owner is read");
}

/// franz-go closes a connection after 10 s without an answer, with the heartbeats that wait on it. It then gives up its partitions,
/// and joins again only after all its queued commits have ended.
#[tokio::test]
async fn a_commit_that_cannot_be_stored_does_not_hold_up_heartbeats() {
    let (cluster, mut wire, _) = started(1).await;
    wire.produce("t", 0, plain(&["a", "b"])).await;
    assert_eq!(wire.commit("g", "t", 0, 1).await, Code::NONE);
    cluster.cut_bookies_off(true);
    assert_eq!(wire.commit("g", "t", 0, 2).await, Code::COORDINATOR_LOAD_IN_PROGRESS);
    wire.ask(HeartbeatRequest { group_id: "g".into(), ..Default::default() }).await;
    cluster.cut_bookies_off(false);
    assert_eq!(wire.commit("g", "t", 0, 2).await, Code::NONE);
    assert_eq!(wire.committed("g", "t", 0).await, (Code::NONE, 2));
}
