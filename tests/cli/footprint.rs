//! A topic's size in the metadata store, as docs/internals/segments.md states it.

use std::path::Path;

use geminga_metadata::{EmbeddedStore, MetadataStore, RangeRequest, keys};
use geminga_runtime::{io::Io, tasks::Tasks};

use crate::harness::Standalone;

/// Makes a topic with a subscription and a message. Returns the keys that stay in the store, and their bytes with the values.
async fn with_topic(data: &Path, topic: &str) -> (usize, usize) {
    let server = Standalone::start(data, 3);
    server.ok(&["topic", "create", topic, "--segments", "1"]);
    server.ok(&["sub", "create", topic, "billing"]);
    server.ok_with(&["produce", topic], "one\n");
    assert_eq!(server.terminate(), Some(0));
    let tasks = Tasks::new("test");
    let store = EmbeddedStore::open(&data.join("metadata"), Io::inline(), &tasks).await;
    let store = store.expect("nobody uses it");
    let all = RangeRequest { prefix: keys::all(), after: None, limit: 0, at: None };
    let mut items = store.range(all).await.expect("read").items;
    store.close().await;
    // A ledger that was closed before its third copy answered is listed for some seconds.
    items.retain(|item| {
        item.lease.is_none() && !item.key.0.starts_with(&keys::under_replicateds().0)
    });
    (items.len(), items.iter().map(|item| item.key.0.len() + item.value.len()).sum())
}

#[tokio::test]
async fn a_topic_with_a_subscription_takes_six_keys_and_less_than_a_kilobyte() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let one = with_topic(data.path(), "orders").await;
    let two = with_topic(data.path(), "offers").await;
    let (keys, bytes) = (two.0 - one.0, two.1 - one.1);
    println!("{keys} keys, {bytes} bytes");
    assert!(keys <= 6 && bytes < 1_000, "{keys} keys, {bytes} bytes");
}
