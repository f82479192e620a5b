//! A broker uses only the cluster's own object stores (X6, X7).

use std::{fs, path::PathBuf, time::Duration};

use geminga_broker::{
    BackupConfig, Broker, ColdStorage, ColdStorageConfig,
    backup_files::BackupStorage,
    restore::{self, RestoreError},
    salvage::{SalvageError, SalvageParts},
};
use geminga_managed_ledger::marker::{Purpose, Record};
use geminga_metadata::{MetadataStore, Op, Txn, keys};
use geminga_proto::{
    admin::v1::DescribeClusterRequest,
    reason::Reason,
    v1::{PeekRequest, Policies, ReadFrom, read_from},
};
use tempfile::TempDir;

use crate::{
    harness::{Client, Cluster, Settings, eventually, refused},
    tier::{TOPIC, eager, fill, offload, one, set, small},
};

const WRONG: &str = "geminga_broker_object_stores_wrong";

/// A directory for the tier and the backups.
struct Directory(TempDir);

impl Directory {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a temporary directory"))
    }

    fn url(&self) -> String {
        format!("file://{}", self.0.path().display())
    }

    /// A path below the cluster's folder.
    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("c").join(name)
    }

    fn cold(&self) -> ColdStorage {
        ColdStorage::from_url(&self.url(), "c", ColdStorageConfig::default()).expect("it exists")
    }

    fn as_tier(&self) -> impl Fn(&mut Settings) + use<> {
        let small = small(&self.cold());
        move |settings| {
            small(settings);
            settings.broker.marker_interval = Duration::from_millis(50);
            settings.managed.offload_retry = Duration::from_millis(50);
        }
    }

    fn for_backups(&self) -> impl Fn(&mut Settings) + use<> {
        let storage = BackupStorage::from_url(&self.url(), "c", ColdStorageConfig::default());
        let (storage, interval) = (storage.expect("it exists"), Duration::from_millis(200));
        move |settings| {
            settings.broker.marker_interval = Duration::from_millis(50);
            settings.broker.backups = Some(BackupConfig { storage: storage.clone(), interval });
        }
    }

    /// Hides the cluster's folder, as the end of a mount does.
    fn unmount(&self) {
        fs::rename(self.0.path().join("c"), self.0.path().join("hidden")).expect("renamed");
    }

    async fn until_adopted(&self, cluster: &Cluster, purpose: Purpose) {
        let cold = self.cold();
        eventually("the store is the cluster's", async || {
            let (recorded, own) = (recorded(cluster, purpose).await, cold.marker().await);
            recorded.is_some_and(|recorded| own == Ok(Some(recorded.id)))
        })
        .await;
    }

    fn has_only_its_marker(&self) -> bool {
        let mut found = fs::read_dir(self.path("")).expect("a folder").flatten();
        found.all(|entry| entry.file_name() == "marker")
    }
}

async fn recorded(cluster: &Cluster, purpose: Purpose) -> Option<Record> {
    let found = cluster.store.get(&purpose.key()).await.expect("the store answers").1;
    found.map(|found| Record::decode(&found.value))
}

async fn two_more(cluster: &Cluster, change: impl Fn(&mut Settings)) -> [Broker; 2] {
    let first = cluster.another_broker("broker-1", &change).await.0;
    [first, cluster.another_broker("broker-2", &change).await.0]
}

/// Waits until the cluster's status names exactly these brokers as having a wrong store.
async fn until_wrong(cluster: &Cluster, brokers: &str) {
    let (client, named) = (cluster.client().await, format!(".url of {brokers} is not"));
    eventually("the status names them", async || {
        let described = client.admin().describe_cluster(DescribeClusterRequest::default()).await;
        described.is_ok_and(|it| it.get_ref().advice.iter().any(|line| line.contains(&named)))
    })
    .await;
}

/// One broker whose topic has messages in this tier alone.
async fn offloaded(tier: &Directory) -> (Cluster, Client) {
    let cluster = Cluster::start_as(tier.as_tier()).await;
    tier.until_adopted(&cluster, Purpose::Tier).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    set(&client, TOPIC, eager(), &[]).await;
    fill(&mut client.producer(TOPIC).await).await;
    let is_done = async || one(&client, TOPIC).await.ledgers_object_only >= 2;
    eventually("ledgers have left the bookies", is_done).await;
    (cluster, client)
}

#[tokio::test]
async fn a_broker_with_a_private_tier_is_outvoted_and_offloads_nothing_even_if_it_came_first() {
    let (private, shared) = (Directory::new(), Directory::new());
    let cluster = Cluster::start_as(private.as_tier()).await;
    private.until_adopted(&cluster, Purpose::Tier).await;
    let _others = two_more(&cluster, shared.as_tier()).await;
    shared.until_adopted(&cluster, Purpose::Tier).await;
    until_wrong(&cluster, "broker-0").await;
    eventually("only it alerts", async || cluster.metric(WRONG) == 1).await;

    let client = cluster.client().await;
    for number in 0.. {
        let topic = format!("{TOPIC}{number}");
        client.topic(&topic, 1).await;
        if client.placed(&topic).await != ["broker-0"] {
            continue;
        }
        set(&client, &topic, eager(), &[]).await;
        fill(&mut client.producer(&topic).await).await;
        assert_eq!(refused(offload(&client, &topic).await), Reason::NoColdStorage);
        let is_refused = async || one(&client, &topic).await.last_error.contains("marker");
        eventually("the policy's upload is refused", is_refused).await;
        break;
    }
    assert!(private.has_only_its_marker());
}

#[tokio::test]
async fn a_broker_with_a_private_directory_leaves_the_backups_to_another() {
    let (private, shared) = (Directory::new(), Directory::new());
    let cluster = Cluster::start_as(private.for_backups()).await;
    eventually("it is elected", async || {
        cluster.store.get(&keys::election("backup")).await.is_ok_and(|found| found.1.is_some())
    })
    .await;
    let _others = two_more(&cluster, shared.for_backups()).await;
    until_wrong(&cluster, "broker-0").await;
    eventually("it has resigned", async || cluster.metric("geminga_broker_backup_failures") > 0)
        .await;
    eventually("another broker backs up", async || shared.path("backups").exists()).await;
}

#[tokio::test]
async fn a_ledger_stays_on_bookies_while_the_mount_is_gone_until_an_operator_accepts_the_store() {
    let tier = Directory::new();
    let cluster = Cluster::start_as(tier.as_tier()).await;
    tier.until_adopted(&cluster, Purpose::Tier).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    fill(&mut client.producer(TOPIC).await).await;
    offload(&client, TOPIC).await.expect("offloaded");
    tier.unmount();
    until_wrong(&cluster, "broker-0").await;
    set(&client, TOPIC, eager(), &[]).await;
    let is_refused = async || one(&client, TOPIC).await.last_error.contains("marker");
    eventually("the deletion is refused", is_refused).await;
    assert_eq!(one(&client, TOPIC).await.ledgers_object_only, 0);
    assert!(tier.has_only_its_marker());

    let id = recorded(&cluster, Purpose::Tier).await.expect("recorded").id;
    fs::write(tier.path("next"), id).expect("written");
    fs::rename(tier.path("next"), tier.path("marker")).expect("renamed");
    eventually("the alert ends", async || cluster.metric(WRONG) == 0).await;
    eventually("it is uploaded again", async || one(&client, TOPIC).await.ledgers_object_only > 0)
        .await;
}

#[tokio::test]
async fn a_missing_mount_is_reported_even_if_no_marker_can_be_written_there() {
    let tier = Directory::new();
    let mut cluster = Cluster::start_as(tier.as_tier()).await;
    tier.until_adopted(&cluster, Purpose::Tier).await;
    let settings = tier.as_tier();
    cluster.kill().await;
    tier.unmount();
    std::os::unix::fs::symlink("nowhere/c", tier.0.path().join("c")).expect("linked");
    cluster.start_broker(settings).await;
    until_wrong(&cluster, "broker-0").await;
    eventually("it alerts", async || cluster.metric(WRONG) == 1).await;
}

#[tokio::test]
async fn a_single_broker_that_is_restored_on_a_new_machine_backs_up_again() {
    let directory = Directory::new();
    let mut cluster = Cluster::start_as(directory.for_backups()).await;
    directory.until_adopted(&cluster, Purpose::Backup).await;
    let parts = cluster.begin_restore(&cluster.backup().await).await;
    directory.unmount();
    Box::pin(restore::finish(parts)).await.expect("restored");
    cluster.start_broker(directory.for_backups()).await;
    directory.until_adopted(&cluster, Purpose::Backup).await;
}

#[tokio::test]
async fn after_an_upgrade_one_topic_s_lost_objects_do_not_disown_the_store() {
    let (tier, other) = (Directory::new(), "public/default/other");
    let (mut cluster, client) = offloaded(&tier).await;
    client.topic(other, 1).await;
    set(&client, other, eager(), &[]).await;
    fill(&mut client.producer(other).await).await;
    let is_done = async || one(&client, other).await.ledgers_object_only >= 2;
    eventually("ledgers have left the bookies", is_done).await;
    let lost = tier.path(&format!("{:016x}", cluster.topic_id(other).await.0));
    cluster.kill().await;
    fs::remove_dir_all(lost).expect("removed");
    let forget = Txn::new().then(Op::Delete(Purpose::Tier.key()));
    cluster.store.txn(forget).await.expect("deleted");
    cluster.start_broker(tier.as_tier()).await;
    tier.until_adopted(&cluster, Purpose::Tier).await;
}

#[tokio::test]
async fn a_deleted_marker_is_replaced_because_the_store_has_the_objects() {
    let tier = Directory::new();
    let (cluster, client) = offloaded(&tier).await;
    let before = recorded(&cluster, Purpose::Tier).await;
    fs::remove_file(tier.path("marker")).expect("removed");
    tier.until_adopted(&cluster, Purpose::Tier).await;
    assert_ne!(recorded(&cluster, Purpose::Tier).await, before);
    offload(&client, TOPIC).await.expect("offloaded");
}

#[tokio::test]
async fn after_an_upgrade_the_objects_show_the_store_against_a_majority_that_started_first() {
    let (real, empty) = (Directory::new(), Directory::new());
    let (mut cluster, _) = offloaded(&real).await;
    cluster.kill().await;
    fs::remove_file(real.path("marker")).expect("removed");
    let forget = Txn::new().then(Op::Delete(Purpose::Tier.key()));
    cluster.store.txn(forget).await.expect("deleted");

    cluster.start_broker(empty.as_tier()).await;
    until_wrong(&cluster, "broker-0").await;
    let client = cluster.client().await;
    let from = Some(ReadFrom { from: Some(read_from::From::Offset(0)) });
    let peek = PeekRequest { topic: TOPIC.into(), from, messages_max: 1, ..Default::default() };
    eventually("a read names the cause, and no damage", async || {
        let peeked = client.subscriber().peek(peek.clone()).await;
        peeked.is_err_and(|status| status.message().contains("not the cluster's object store"))
    })
    .await;
    let _second = cluster.another_broker("broker-1", empty.as_tier()).await;
    until_wrong(&cluster, "broker-0, broker-1").await;
    let _third = cluster.another_broker("broker-2", real.as_tier()).await;
    real.until_adopted(&cluster, Purpose::Tier).await;
}

#[tokio::test]
async fn a_restore_that_needs_the_tier_takes_no_other_store_for_it_unless_a_loss_is_accepted() {
    let (tier, empty) = (Directory::new(), Directory::new());
    let mut cluster = Cluster::start_as(tier.as_tier()).await;
    tier.until_adopted(&cluster, Purpose::Tier).await;
    let (backup, client) = (cluster.backup().await, cluster.client().await);
    client.topic(TOPIC, 1).await;
    set(&client, TOPIC, Policies { delete_lag_ms: Some(3_600_000), ..eager() }, &[]).await;
    fill(&mut client.producer(TOPIC).await).await;
    offload(&client, TOPIC).await.expect("offloaded");
    cluster.drop_ledgers_of(TOPIC).await;

    let parts = cluster.begin_restore(&backup).await;
    for cold in [None, Some(empty.cold())] {
        let refused = Box::pin(restore::finish(SalvageParts { cold, ..parts.clone() })).await;
        assert!(matches!(refused, Err(RestoreError::Salvage(SalvageError::WrongTier(_)))));
    }
    let report = Box::pin(restore::finish(SalvageParts { cold: Some(tier.cold()), ..parts })).await;
    assert_eq!(report.expect("restored").topics_made, [TOPIC]);

    cluster.start_broker(|_| {}).await;
    let parts = SalvageParts { accept_loss: true, ..cluster.begin_restore(&backup).await };
    assert!(!Box::pin(restore::finish(parts)).await.expect("restored").is_loss_known());
}

#[tokio::test]
async fn a_store_without_staging_objects_is_not_adopted_while_a_ledger_may_refer_to_some() {
    let (old, new) = (Directory::new(), Directory::new());
    let mut cluster = Cluster::start_as(old.as_tier()).await;
    old.until_adopted(&cluster, Purpose::Tier).await;
    cluster.kill().await;
    let pin = keys::staging_pin(geminga_proto::ids::LedgerId(1));
    cluster.store.txn(Txn::new().then(Op::put(pin, vec![0_u8; 8]))).await.expect("written");
    cluster.start_broker(new.as_tier()).await;
    eventually("it alerts", async || cluster.metric(WRONG) == 1).await;
    let object = "staging/0000000000000000/0000000000000000-0000000000000000";
    new.cold().put(object, "payload".into()).await.expect("copied");
    new.until_adopted(&cluster, Purpose::Tier).await;
}
