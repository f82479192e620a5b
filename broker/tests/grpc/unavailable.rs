//! The cluster's status about segments that clients cannot use, and about replicas on one node.

use std::time::Duration;

use geminga_metadata::{MetadataStore, Op, Txn, keys};
use geminga_proto::{
    admin::v1::{Cluster as Status, DeleteTopicRequest, DescribeClusterRequest},
    storage::v1::{Available, Cookie},
};
use prost::Message;
use tokio::time::{sleep, timeout};

use crate::harness::{Cluster, TIMEOUT};

const TOPIC: &str = "public/default/t";
const GAUGE: &str = "geminga_broker_unavailable_segments";

async fn status(cluster: &Cluster) -> Status {
    let described =
        cluster.client().await.admin().describe_cluster(DescribeClusterRequest {}).await;
    described.expect("described").into_inner()
}

/// A report comes after the search for unloaded segments, 10 s of failures, and a renewal of the registration.
async fn status_when(cluster: &Cluster, holds: impl Fn(&Status) -> bool) -> Status {
    let poll = async {
        loop {
            match status(cluster).await {
                status if holds(&status) => return status,
                _ => sleep(Duration::from_millis(100)).await,
            }
        }
    };
    let Ok(status) = timeout(3 * TIMEOUT, poll).await else {
        panic!("never: {:?}", status(cluster).await)
    };
    status
}

async fn write(cluster: &Cluster, key: geminga_metadata::Key, value: impl Message) {
    let put = Op::put(key, value.encode_to_vec());
    cluster.store.txn(Txn::new().then(put)).await.expect("written");
}

/// A new broker finds an open ledger whose bookies do not answer. No client asks for its segment.
async fn with_unrecoverable_segment() -> Cluster {
    let mut cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    client.producer(TOPIC).await.publish(1, "x").await;
    cluster.kill().await;
    cluster.cut_bookies_off(true);
    cluster
        .start_broker(|settings| {
            settings.managed.load_timeout = Duration::from_secs(1);
            settings.ledgers.recovery_timeout = Duration::from_secs(1);
            settings.ledgers.read_timeout = Duration::from_secs(1);
            // Maintenance loads the segment once, and not again during the test.
            settings.broker.unasked_interval = 6 * TIMEOUT;
        })
        .await;
    cluster
}

#[tokio::test]
async fn a_segment_whose_bookies_are_down_is_reported_and_the_report_ends_without_a_client() {
    let cluster = with_unrecoverable_segment().await;
    let cookie = Cookie { format: 1, bookie_id: "b9".into(), incarnation: 9, ..Cookie::default() };
    write(&cluster, keys::cookie("b9"), cookie).await;
    let reported = status_when(&cluster, |status| status.segments_unavailable == 1).await;
    let cause = &reported.unavailable_cause;
    assert!(cause.starts_with(&format!("segment 0 of {TOPIC}: ")), "{cause}");
    assert!(cause.contains("cannot be recovered") && cause.ends_with("disks: b9"), "{cause}");
    assert!(reported.advice[0].contains(cause), "{reported:?}");
    assert_eq!(cluster.metric(GAUGE), 1);

    cluster.cut_bookies_off(false);
    let ended = status_when(&cluster, |status| status.segments_unavailable == 0).await;
    assert_eq!((&*ended.unavailable_cause, cluster.metric(GAUGE)), ("", 0));
    assert!(ended.advice.iter().all(|advice| !advice.contains("unavailable")), "{ended:?}");
}

#[tokio::test]
async fn an_unavailable_segment_is_forgotten_when_it_is_deleted() {
    let cluster = with_unrecoverable_segment().await;
    status_when(&cluster, |status| status.segments_unavailable == 1).await;
    let request = DeleteTopicRequest { name: TOPIC.into() };
    let mut admin = cluster.client().await.admin();
    // Whether the deletion can finish without the bookies does not matter: no client uses the topic any more.
    let deletion = async {
        let _either = admin.delete_topic(request).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = deletion => {}
        _ = status_when(&cluster, |status| status.segments_unavailable == 0) => {}
    }
}

#[tokio::test]
async fn every_segment_is_unavailable_while_too_few_bookies_are_writable() {
    let cluster = Cluster::start().await;
    cluster.client().await.topic(TOPIC, 3).await;
    cluster.fill_disks().await;
    let full = status_when(&cluster, |status| status.segments_unavailable == 3).await;
    assert!(full.unavailable_cause.contains("(0 of 2 needed). Next: free disk"), "{full:?}");
    cluster.register_bookies(true).await;
    assert_eq!(status(&cluster).await.segments_unavailable, 0);
}

#[tokio::test]
async fn the_status_says_that_replicas_share_a_node_and_whether_they_can_be_moved() {
    let cluster = Cluster::start().await;
    let register = async |incarnation: u32, node: &str, ledgers_misplaced| {
        let bookie = Available { format: 1, incarnation, writable: true, ..Available::default() };
        let bookie = Available { node: node.into(), ledgers_misplaced, ..bookie };
        write(&cluster, keys::available(&format!("b{incarnation}")), bookie).await;
    };
    register(1, "x", 5).await;
    register(2, "x", 0).await;
    let crowded = status(&cluster).await;
    assert_eq!(crowded.ledgers_misplaced, 5);
    assert!(crowded.advice.concat().contains("x (b1, b2)"), "{crowded:?}");
    register(4, "y", 0).await;
    assert!(status(&cluster).await.advice.concat().contains("5; auto-recovery moves them"));
    register(1, "x", 0).await;
    assert_eq!(status(&cluster).await.advice, [""; 0]);
}
