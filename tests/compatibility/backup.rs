//! Tokens, grants, the backup and the copies of cursors that the second release stored.

use std::path::Path;

use crate::{
    compare,
    harness::{Etcd, eventually_ok, geminga},
    questions,
    samples::BACKUP,
    servers::{Server, tier_url},
};

/// The exit code of a command that can be run again later.
const NOT_READY: i32 = 7;

/// Restores the sample's backup into an empty etcd.
async fn restored(directory: &Path, flags: &[&str]) -> Server {
    let etcd = Etcd::start(directory, 1).await;
    let (endpoints, tier_url) = (etcd.endpoints(), tier_url(directory));
    let restore = || {
        let mut restore = geminga();
        restore.current_dir(directory).args(["restore", "cluster.backup"]).args(flags);
        restore.args(["--metadata-endpoints", &endpoints, "--tier-url", &tier_url]);
        restore
    };
    if !directory.join("bookies").exists() {
        // New bookies can take the names of the old ones only after those were given up. Later runs wait longer, or they would give
        // up a new bookie that starts slowly.
        let output = restore().args(["--wait", "1s"]).output().expect("it runs");
        assert_eq!(output.status.code(), Some(NOT_READY), "{output:?}");
    }
    let server = Server::members_on(etcd, directory);
    let output = eventually_ok(async || {
        let output = restore().output().expect("it runs");
        if output.status.code() == Some(NOT_READY) {
            Err(format!("{output:?}"))
        } else {
            Ok(output)
        }
    })
    .await;
    assert!(output.status.success(), "{output:?}");
    server.ready().await.expect("it serves")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an etcd: cargo compatibility"]
async fn tokens_and_grants_of_a_released_cluster_allow_and_refuse_as_they_did() {
    let directory = BACKUP.unpacked();
    compare(&BACKUP, &Server::cluster(directory.path()).await.expect("it opens"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an etcd: cargo compatibility"]
async fn a_released_backup_brings_the_whole_cluster_back() {
    let directory = BACKUP.unpacked();
    compare(&BACKUP, &restored(directory.path(), &[]).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an etcd: cargo compatibility"]
async fn without_any_old_bookie_a_subscription_goes_on_from_a_released_copy_of_its_cursor() {
    let directory = BACKUP.unpacked();
    std::fs::remove_dir_all(directory.path().join("bookies")).expect("the sample has them");
    let server = restored(directory.path(), &["--accept-loss"]).await;
    let questions = questions::read(BACKUP.answers);
    let offloaded = questions.iter().find(|question| question.names("acme/eu/archive"));
    assert_eq!(offloaded.expect("the sample asks it").differs(&server), Ok(()));
}
