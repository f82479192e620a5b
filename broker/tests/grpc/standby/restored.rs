//! A mirrored namespace after a restore (SB13).

use geminga_broker::restore;
use geminga_metadata::Backup;
use geminga_proto::{
    admin::v1::{self as pb, MirrorState},
    reason::Reason,
};

use super::{
    NAMESPACE, Regions, TOPIC, force, mirrors,
    mirrors::{ask_switch, assert_refuses_producers, delete, offsets, paired, publish},
    reaches, switch,
};
use crate::harness::{Cluster, refused};

async fn restore_from(cluster: &mut Cluster, backup: &Backup) {
    let address = cluster.broker().address();
    let parts = cluster.begin_restore(backup).await;
    let store = parts.store.clone();
    let report = Box::pin(restore::finish(parts)).await.expect("restored");
    assert_eq!(report.namespaces_on_standby, [NAMESPACE]);
    assert_eq!(report.salvaged.lost_messages, 0);
    restore::confirm(&store).await.expect("confirmed");
    Box::pin(cluster.start_broker(|settings| settings.broker.listeners[0].listen = address)).await;
    reaches(cluster, MirrorState::NeedsFailBack).await;
    assert_refuses_producers(cluster).await;
}

#[tokio::test]
async fn a_backup_from_before_a_switch_makes_no_second_writable_cluster() {
    let Regions { mut east, west } = Box::pin(paired()).await;
    let backup = east.backup().await;
    switch(&west).await;
    restore_from(&mut east, &backup).await;
    publish(&west, 1).await;
    assert_eq!(refused(ask_switch(&east, false, false).await), Reason::MirrorNotReady);

    let request =
        pb::FailBackMirrorRequest { name: "m".into(), validate_only: false, only_wait: false };
    let report = mirrors(&east).await.fail_back_mirror(request).await.expect("begun").into_inner();
    assert!(report.done, "{report:?}");
    switch(&east).await;
    assert_eq!(offsets(&east, TOPIC).await, [0, 1, 2, 3]);
    reaches(&west, MirrorState::Copying).await;
}

#[tokio::test]
async fn a_restored_source_stops_its_standby_and_is_writable_once_promoted() {
    let mut regions = Box::pin(paired()).await;
    let backup = regions.east.backup().await;
    restore_from(&mut regions.east, &backup).await;
    reaches(&regions.west, MirrorState::Diverged).await;
    delete(&regions.west, true).await.expect("deleted");
    force(&regions.east).await;
    publish(&regions.east, 1).await;
    Box::pin(regions.pair()).await;
    reaches(&regions.east, MirrorState::Writable).await;
}

#[tokio::test]
async fn a_backup_from_before_a_forced_promotion_counts_no_skipped_offset_as_lost() {
    let Regions { mut east, mut west } = Box::pin(paired()).await;
    let backup = west.backup().await;
    east.kill().await;
    force(&west).await;
    publish(&west, 1).await;
    restore_from(&mut west, &backup).await;
}
