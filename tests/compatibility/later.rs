//! Metadata of a later version: this executable refuses it by its number, and leaves it unchanged.

use std::path::Path;

use geminga_metadata::{EmbeddedStore, Key, MetadataStore, Op, Txn, keys};
use geminga_proto::ids::{LedgerId, SegmentId, TopicId};
use geminga_runtime::{io::Io, tasks::Tasks};

use crate::{http, samples::VERSIONS, servers::Server};

/// Writes another format number into a value, where it is always the first field.
async fn set_format(directory: &Path, key: &Key, number: u8) {
    let tasks = Tasks::new("test");
    let metadata = directory.join("data/metadata");
    let store = EmbeddedStore::open(&metadata, Io::thread("metadata"), &tasks).await;
    let store = store.expect("the store opens");
    let (_, found) = store.get(key).await.expect("the store answers");
    let mut value = found.expect("the sample has it").value.to_vec();
    assert_eq!(value[0], 0x08, "{key} begins with its format");
    value[1] = number;
    store.txn(Txn::new().then(Op::put(key.clone(), value))).await.expect("the store takes it");
    store.close().await;
}

/// The error of a start on this data, or else of the first read.
async fn refusal(directory: &Path) -> String {
    match Server::standalone(directory).await {
        Ok(server) => {
            let first = "/v1/topics/public/default/orders/messages?segment=0&offset=0";
            http::call(&server.address, "GET", first, "").expect_err("it is not read")
        }
        Err(log) => log,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_format_is_refused_by_its_number_and_left_as_it_is() {
    let sample = &VERSIONS.last().expect("a version").killed;
    let directory = sample.unpacked();
    let topic = TopicId(1);
    for (key, says) in [
        (keys::cluster(), "format 2"),
        (keys::topic(topic), "format 2"),
        (keys::segment_list(SegmentId { topic, segment: 0 }), "ledger list format 2"),
        (keys::ledger(LedgerId(1)), "format 2"),
    ] {
        set_format(directory.path(), &key, 2).await;
        let refusal = refusal(directory.path()).await;
        assert!(refusal.contains(says), "{key}: the number is not named:\n{refusal}");
        set_format(directory.path(), &key, 1).await;
    }
    let server = Server::standalone(directory.path()).await;
    crate::compare(sample, &server.expect("every number is known again"));
}
