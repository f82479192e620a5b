//! The coordinators: timeouts, holders, restarts and moves, limits, listings, and a damaged log.

use geminga_ledger::bookie_rpc::memory::{AddMode, MemoryBookie};
use geminga_metadata::{MetadataStore, RangeRequest, keys};
use geminga_proto::{
    admin::v1::{
        CreateNamespaceRequest, DeleteNamespaceRequest, DeleteTopicRequest, DescribeTopicRequest,
        Ledger, ListLedgersRequest, ListTenantsRequest, SetPoliciesRequest,
    },
    ids::{EntryId, LedgerId, TopicId},
    reason::Reason,
    txn::TxnId,
    v1::{
        AbortReason, Batch, BeginTransactionRequest, BeginTransactionResponse,
        DescribeTransactionRequest, ListTransactionsRequest, Policies, PublishRequest,
        RecoverTransactionsRequest, Transaction, TransactionState,
    },
};
use tonic::Status;

use super::NAMESPACE;
use crate::harness::{Client, Cluster, Pair, TIMEOUT, batch, eventually, fact, reason, refused};

const TOPIC: &str = "public/default/t";

impl Client {
    /// Begins a transaction under a transactional id, or without one if that is empty.
    pub(crate) async fn begin_as(
        &self,
        namespace: &str,
        transactional_id: &str,
        held_epoch: Option<u64>,
    ) -> Result<BeginTransactionResponse, Status> {
        let (namespace, transactional_id) = (namespace.into(), transactional_id.into());
        let request = BeginTransactionRequest {
            namespace,
            timeout_ms: 0,
            transactional_id,
            held_epoch,
            held: false,
        };
        self.transactions().begin(request).await.map(tonic::Response::into_inner)
    }

    pub(crate) async fn describe_txn(&self, txn: &str) -> Result<Transaction, Status> {
        let request = DescribeTransactionRequest { txn: txn.into(), ..Default::default() };
        self.transactions().describe(request).await.map(tonic::Response::into_inner)
    }

    /// Lists in pages of two.
    pub(crate) async fn list_txns(&self, scope: &str) -> Vec<Transaction> {
        let (mut all, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = ListTransactionsRequest { scope: scope.into(), page_size: 2, page_token };
            let page = self.transactions().list(request).await.expect("listed").into_inner();
            assert!(page.transactions.len() <= 2);
            all.extend(page.transactions);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return all;
            }
        }
    }

    async fn until_in_state(&self, txn: &str, state: TransactionState) -> Transaction {
        let is_in = async || self.describe_txn(txn).await.is_ok_and(|one| one.state() == state);
        eventually("the transaction reaches its state", is_in).await;
        self.describe_txn(txn).await.expect("described")
    }

    pub(crate) async fn limit_txns(&self, scope: &str, policies: Policies) -> Result<(), Status> {
        let request =
            SetPoliciesRequest { scope: scope.into(), policies: Some(policies), unset: Vec::new() };
        self.admin().set_policies(request).await.map(drop)
    }

    /// The ledgers of the coordinator of this transaction.
    async fn ledgers_of(&self, txn: &str) -> Vec<Ledger> {
        let segment = u32::from(txn.parse::<TxnId>().expect("an id").coordinator);
        let listed = self.admin().list_ledgers(ListLedgersRequest::default()).await;
        let mut ledgers = listed.expect("listed").into_inner().ledgers;
        ledgers.retain(|one| (one.topic_id, one.segment) == (TopicId::TRANSACTIONS.0, segment));
        ledgers
    }
}

async fn started() -> (Cluster, Client) {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    (cluster, client)
}

async fn restart(cluster: &mut Cluster) -> Client {
    cluster.kill().await;
    cluster.start_broker(|_| {}).await;
    cluster.client().await
}

#[tokio::test]
async fn only_a_begin_creates_the_coordinators_and_no_request_finds_their_topic() {
    let (cluster, client) = started().await;
    let lists = async || {
        let prefix = keys::segment_lists_of(TopicId::TRANSACTIONS);
        let request = RangeRequest { prefix, after: None, limit: 100, at: None };
        cluster.store.range(request).await.expect("read").items.len()
    };
    let tenants = async || {
        let listed = client.admin().list_tenants(ListTenantsRequest::default()).await;
        listed.expect("listed").into_inner().tenants
    };
    let before = tenants().await;
    assert_eq!(client.list_txns("").await, []);
    assert_eq!(refused(client.end("3-0-1-1", true).await), Reason::TxnUnknown);
    assert_eq!(refused(client.describe_txn("3-0-1-1").await), Reason::TxnUnknown);
    assert_eq!(refused(client.end("three", true).await), Reason::InvalidRequest);
    assert_eq!(refused(client.begin_as("public/none", "", None).await), Reason::NamespaceNotFound);
    assert_eq!(lists().await, 0);

    client.commit(&client.begin().await).await;
    assert_eq!((lists().await, tenants().await), (16, before));
    let request = DescribeTopicRequest { name: "$system/cluster/transactions".into() };
    assert_eq!(refused(client.admin().describe_topic(request).await), Reason::InvalidName);
}

#[tokio::test]
async fn a_timeout_fires_after_a_crash_without_any_request() {
    let (mut cluster, client) = started().await;
    // Longer than the killed broker's lease, so that the deadline is still ahead when its successor loads the transaction.
    let (mut producer, txn) = (client.producer(TOPIC).await, client.begin_for(10_000).await);
    producer.publish_in(&txn, 1, "abandoned").await;
    let client = restart(&mut cluster).await;
    let timed_out = r#"geminga_transactions_ended_total{outcome="aborted",reason="timeout"} 1"#;
    eventually("the timeout fires", async || cluster.registry.encode().contains(timed_out)).await;
    let aborted = client.until_in_state(&txn, TransactionState::Aborted).await;
    assert_eq!(aborted.abort_reason(), AbortReason::Timeout);
    assert_eq!(client.committed(TOPIC, 0).await, (vec![], 1));
}

#[tokio::test]
async fn outcomes_holders_and_open_transactions_outlast_snapshots_trims_and_a_crash() {
    let mut cluster = Cluster::start_as(|settings| {
        settings.broker.limits.coordinator_snapshot_bytes = 200;
        (settings.managed.roll_bytes, settings.managed.dedup_snapshot_bytes) = (2_000, 500);
    })
    .await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let (mut ended, mut producer) = (Vec::new(), client.producer(TOPIC).await);
    let mut txn = client.begin_as(NAMESPACE, "job", None).await.expect("begun").txn;
    for n in 0..60 {
        client.end(&txn, n % 2 == 0).await.expect("ended");
        let next = client.begin_as(NAMESPACE, "job", Some(0)).await.expect("begun").txn;
        ended.push(std::mem::replace(&mut txn, next));
    }
    producer.publish_in(&txn, 1, "open").await;
    let first = client.ledgers_of(&txn).await.iter().map(|one| one.id).min();
    eventually("the first ledger is trimmed", async || {
        let ledgers = client.ledgers_of(&txn).await;
        ledgers.iter().all(|one| Some(one.id) != first || one.state == "Deleted")
    })
    .await;

    let client = restart(&mut cluster).await;
    for (n, txn) in ended.iter().enumerate() {
        client.end(txn, n % 2 == 0).await.expect("the same outcome");
        client.end(txn, n % 2 != 0).await.expect_err("the other outcome");
    }
    client.commit(&txn).await;
    assert_eq!(client.until_stable(TOPIC, 0, 1).await, [0]);
    assert_eq!(client.begin_as(NAMESPACE, "job", None).await.expect("begun").epoch, 1);
}

#[tokio::test]
async fn open_transactions_move_with_their_coordinators_when_a_broker_stops() {
    let Pair { cluster, other, .. } = Pair::start(|_| {}).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut txns = Vec::new();
    for n in 0..32 {
        txns.push(client.begin_as(NAMESPACE, &format!("job-{n}"), None).await.expect("begun").txn);
        let batch = Some(Batch { txn: txns[n].clone(), ..batch(0, 1, "x") });
        let publish = PublishRequest { topic: TOPIC.into(), batch, ..PublishRequest::default() };
        client.publisher().publish(publish).await.expect("stored");
    }
    other.shutdown(TIMEOUT).await;
    for txn in &txns {
        client.commit(txn).await;
    }
    assert_eq!(client.until_stable(TOPIC, 0, 32).await.len(), 32);
}

#[tokio::test]
async fn a_new_holder_aborts_the_open_transaction_before_its_own_begins() {
    let (_cluster, client) = started().await;
    let zombie = client.begin_as(NAMESPACE, "job", None).await.expect("begun");
    client.producer(TOPIC).await.publish_in(&zombie.txn, 1, "x").await;
    let next = client.begin_as(NAMESPACE, "job", None).await.expect("begun");
    assert_eq!((zombie.epoch, next.epoch, next.timeout_ms), (0, 1, 60_000));
    assert_eq!(client.committed(TOPIC, 0).await, (vec![], 1), "the marker is stored by now");
    assert_eq!(refused(client.end(&zombie.txn, true).await), Reason::TxnFenced);
    assert_eq!(refused(client.begin_as(NAMESPACE, "job", Some(0)).await), Reason::TxnFenced);
    let long = "x".repeat(513);
    assert_eq!(refused(client.begin_as(NAMESPACE, &long, None).await), Reason::InvalidRequest);
}

#[tokio::test]
async fn a_tenants_limit_holds_across_the_coordinators_of_two_brokers() {
    let pair = Pair::start(|_| {}).await;
    let client = pair.cluster.client().await;
    let count = Policies { transactions_max: Some(5), ..Policies::default() };
    let time = Policies { transaction_timeout_ms_max: Some(50_000), ..Policies::default() };
    assert_eq!(refused(client.limit_txns(NAMESPACE, count).await), Reason::InvalidRequest);
    assert_eq!(
        refused(client.limit_txns("public/default/both", time).await),
        Reason::InvalidRequest
    );
    client.limit_txns("public", count).await.expect("set");
    client.limit_txns(NAMESPACE, time).await.expect("set");
    let mut last = BeginTransactionResponse::default();
    for n in 0..5 {
        last = client.begin_as(NAMESPACE, &format!("job-{n}"), None).await.expect("begun");
    }
    assert_eq!(last.timeout_ms, 50_000);
    let status = client.begin_as(NAMESPACE, "", None).await.expect_err("one too many");
    assert_eq!(reason(&status), Reason::TooManyTransactions);
    assert_eq!([fact(&status, "transactions_max"), fact(&status, "level")], ["5", "tenant"]);
    client.abort(&last.txn).await;
    let long = BeginTransactionRequest {
        namespace: NAMESPACE.into(),
        timeout_ms: 50_001,
        ..Default::default()
    };
    let status = client.transactions().begin(long).await.expect_err("too long");
    assert_eq!(fact(&status, "transaction_timeout_ms_max"), "50000");
    client.begin_as(NAMESPACE, "", None).await.expect("one has ended");
}

#[tokio::test]
async fn another_broker_follows_the_policy_of_each_level_and_of_a_recreated_namespace() {
    const NAME: &str = "public/again";
    let pair = Pair::start(|_| {}).await;
    let (admin, other) = (pair.cluster.client().await, Client::of(&pair.other).await);
    let too_long = async || {
        let (namespace, timeout_ms) = (NAME.into(), 14_400_000);
        let request = BeginTransactionRequest { namespace, timeout_ms, ..Default::default() };
        other.transactions().begin(request).await.expect_err("too long")
    };
    let create = CreateNamespaceRequest { name: NAME.into(), ..Default::default() };
    admin.admin().create_namespace(create.clone()).await.expect("created");
    assert_eq!(fact(&too_long().await, "level"), "default");
    let policies = Policies { transaction_timeout_ms_max: Some(50_000), ..Policies::default() };
    for (scope, level) in [("", "cluster"), ("public", "tenant"), (NAME, "namespace")] {
        admin.limit_txns(scope, policies).await.expect("set");
        eventually(level, async || fact(&too_long().await, "level") == level).await;
    }

    let delete = DeleteNamespaceRequest { name: NAME.into() };
    admin.admin().delete_namespace(delete).await.expect("deleted");
    eventually("it is gone", async || reason(&too_long().await) == Reason::NamespaceNotFound).await;
    admin.admin().create_namespace(create).await.expect("created");
    assert_eq!(fact(&too_long().await, "level"), "tenant");
}

#[tokio::test]
async fn a_listing_has_the_open_transactions_of_its_scope_the_oldest_first() {
    let (_cluster, client) = started().await;
    let mut txns = Vec::new();
    for _ in 0..8 {
        txns.push(client.begin().await);
    }
    client.producer(TOPIC).await.publish_in(&txns[3], 1, "x").await;
    let ended = txns.remove(0);
    client.commit(&ended).await;
    client.until_in_state(&ended, TransactionState::Committed).await;
    for scope in ["", "public", NAMESPACE] {
        let listed = client.list_txns(scope).await;
        assert!(listed.is_sorted_by_key(|one| one.begun_at_ms));
        assert!(
            listed.len() == 7 && listed.iter().all(|one| txns.contains(&one.txn)),
            "{listed:?}"
        );
    }
    let [only] = &client.list_txns(TOPIC).await[..] else { panic!("one uses the topic") };
    assert_eq!((&only.txn, &*only.participants[0].topic), (&txns[2], TOPIC));
    assert_eq!(only.deadline_ms - only.begun_at_ms, 600_000);
    assert_eq!(client.list_txns("other").await, []);
}

#[tokio::test]
async fn a_deleted_topic_holds_no_commit_up_and_a_deleted_namespace_leaves_no_id() {
    let (_cluster, client) = started().await;
    let create = CreateNamespaceRequest { name: "public/gone".into(), ..Default::default() };
    client.admin().create_namespace(create.clone()).await.expect("created");
    client.topic("public/gone/t", 1).await;
    let txn = client.begin_as("public/gone", "job", None).await.expect("begun").txn;
    client.producer("public/gone/t").await.publish_in(&txn, 1, "x").await;
    let delete = DeleteTopicRequest { name: "public/gone/t".into() };
    client.admin().delete_topic(delete).await.expect("deleted");
    client.commit(&txn).await;

    let txn = client.begin_as("public/gone", "job", None).await.expect("the last is complete").txn;
    client.producer(TOPIC).await.publish_in(&txn, 1, "x").await;
    let delete = DeleteNamespaceRequest { name: "public/gone".into() };
    client.admin().delete_namespace(delete).await.expect("deleted");
    assert_eq!(client.until_stable(TOPIC, 0, 1).await, [0u64; 0]);
    assert_eq!(refused(client.begin_as("public/gone", "", None).await), Reason::NamespaceNotFound);
    client.admin().create_namespace(create).await.expect("created");
    assert_eq!(client.begin_as("public/gone", "job", None).await.expect("begun").epoch, 0);
}

#[tokio::test]
async fn a_damaged_log_stops_its_coordinator_until_an_operator_accepts_the_loss() {
    let (mut cluster, client) = started().await;
    let mut producer = client.producer(TOPIC).await;
    let lost = client.begin_as(NAMESPACE, "job", None).await.expect("begun").txn;
    client.commit(&lost).await;
    let open = client.begin_as(NAMESPACE, "job", Some(0)).await.expect("begun").txn;
    producer.publish_in(&open, 1, "x").await;
    drop(producer); // or the stop waits for its stream
    let is_commit = |payload: &[u8]| {
        let decided = [&lost.parse::<TxnId>().expect("an id").to_bytes()[..], &[0x10, 1]].concat();
        payload.windows(decided.len()).any(|bytes| bytes == decided)
    };
    let ledgers = client.ledgers_of(&open).await;
    cluster.broker.take().expect("it runs").shutdown(TIMEOUT).await;
    for (bookie, ledger) in cluster.bookies.iter().flat_map(|b| ledgers.iter().map(move |l| (b, l)))
    {
        let held = bookie.held(LedgerId(ledger.id));
        let found = held.iter().filter(|(_, entry)| is_commit(&entry.payload.to_bytes()));
        let found: Vec<EntryId> = found.map(|(id, _)| *id).collect();
        found.into_iter().for_each(|entry| bookie.damage(LedgerId(ledger.id), entry));
    }

    cluster.start_broker(|_| {}).await;
    let (client, coordinator) = (cluster.client().await, ledgers[0].segment);
    let status = client.end(&open, true).await.expect_err("the coordinator does not start");
    assert_eq!(reason(&status), Reason::ReadDamaged);
    assert!(status.message().contains(&format!("geminga txn recover {coordinator} --accept-loss")));
    let gauge =
        format!("geminga_transaction_coordinator_damaged{{coordinator=\"{coordinator}\"}} 1");
    assert!(cluster.registry.encode().contains(&gauge));

    let recover = RecoverTransactionsRequest { coordinator };
    let report = client.transactions().recover(recover).await.expect("recovered").into_inner();
    assert!(report.entries_lost == 1 && report.aborted.contains(&open), "{report:?}");
    assert_eq!(refused(client.end(&open, true).await), Reason::TxnAborted);
    assert_eq!(client.until_stable(TOPIC, 0, 1).await, [0u64; 0]);

    cluster.broker.take().expect("it runs").shutdown(TIMEOUT).await;
    cluster.start_broker(|_| {}).await;
    cluster.client().await.begin_as(NAMESPACE, "job", None).await.expect("the loss is behind it");
}

#[tokio::test]
async fn a_commit_is_not_answered_while_its_record_cannot_be_stored() {
    let (cluster, client) = started().await;
    let txn = client.begin().await;
    client.producer(TOPIC).await.publish_in(&txn, 1, "x").await;
    let ledgers = client.ledgers_of(&txn).await;
    let entries = |bookie: &MemoryBookie| -> usize {
        ledgers.iter().map(|ledger| bookie.held(LedgerId(ledger.id)).len()).sum()
    };
    let before = cluster.bookies.iter().map(entries).max().expect("there are bookies");
    let (writable, busy) = cluster.bookies.split_first().expect("there are bookies");
    busy.iter().for_each(|bookie| bookie.set_mode(AddMode::Busy));
    let mut commit = Box::pin(client.end(&txn, true));
    let has_one_copy = async {
        eventually("one bookie has the record", async || entries(writable) > before).await;
        // An early answer would come before this one, on the same connection.
        assert_eq!(client.committed(TOPIC, 0).await, (vec![], 0));
    };
    tokio::select! {
        biased;
        early = &mut commit => panic!("answered without a quorum: {early:?}"),
        () = has_one_copy => {}
    }
    busy.iter().for_each(|bookie| bookie.set_mode(AddMode::Writable));
    commit.await.expect("committed");
    assert_eq!(client.until_stable(TOPIC, 0, 1).await, [0]);
}
