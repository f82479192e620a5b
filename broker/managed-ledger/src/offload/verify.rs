//! Verifies every byte of a segment's objects and of its staged payloads, at an operator's request.

use std::sync::Arc;

use bytes::Bytes;
use geminga_proto::ids::LedgerId;
use tokio::sync::mpsc;

use super::{check::read_bookies, upload::read_back};
use crate::{
    cold::{ColdReader, ObjectLedger, format, reader::read_error},
    error::ReadError,
    list::{Listed, Stage},
    read::View,
    resources::Resources,
    types::TierProgress,
};

/// Reports progress after each ledger and each damage, and ends early when the receiver is gone. Changes nothing.
pub(crate) async fn verify(
    resources: Arc<Resources>,
    reader: Arc<ColdReader>,
    view: Arc<View>,
    watcher: mpsc::Sender<TierProgress>,
) {
    let list = view.list();
    let in_objects =
        |listed: &Listed| listed.stage() >= Some(Stage::Uploaded) || listed.object_only() > 0;
    let offloaded = match view.ledgers(&list, in_objects).await {
        Ok(offloaded) => offloaded,
        Err(error) => {
            let problem = error.to_string();
            let reported =
                TierProgress { ledger: LedgerId(0), bytes_done: 0, bytes_total: 0, problem };
            return drop(watcher.send(reported).await);
        }
    };
    let ledgers: Vec<ObjectLedger> = offloaded
        .into_iter()
        .filter_map(|listed| {
            let (segment, offload) = (view.segment(), listed.offload?);
            Some(ObjectLedger { segment, ledger: listed.id, offload })
        })
        .collect();
    let bytes_total = ledgers.iter().map(|ledger| ledger.offload.object_bytes()).sum();
    let mut bytes_done = 0;
    for ledger in ledgers {
        for (part, object) in ledger.offload.objects.iter().enumerate() {
            let problem = verify_object(&reader, &ledger, part).await.err();
            bytes_done += object.bytes;
            let reported = TierProgress {
                ledger: ledger.ledger,
                bytes_done,
                bytes_total,
                problem: problem.map(|error| error.to_string()).unwrap_or_default(),
            };
            if watcher.send(reported).await.is_err() {
                return;
            }
        }
    }
    for ledger in list.data.iter().map(|listed| listed.id) {
        let Some(problem) = verify_staged(&resources, &view, ledger).await else { continue };
        let reported = TierProgress { ledger, bytes_done, bytes_total, problem };
        if watcher.send(reported).await.is_err() {
            return;
        }
    }
}

/// The problem, which may be empty. None unless the ledger depends on staging objects, before and after the read.
async fn verify_staged(resources: &Resources, view: &View, ledger: LedgerId) -> Option<String> {
    let row = || {
        let is_it = |row: &&Listed| row.id == ledger && row.stage() < Some(Stage::Uploaded);
        view.list().data.iter().find(is_it).cloned()
    };
    let listed = row()?;
    let has_references = match listed.is_open() {
        true => view.place_of(&listed).await.is_ok_and(|place| place.may_have_references),
        false => listed.staged_bytes() > 0,
    };
    if !has_references {
        return None;
    }
    let read = read_bookies(view, resources, listed).await;
    row().map(|_| read.err().map(|error| format!("ledger {ledger}: {error}")).unwrap_or_default())
}

async fn verify_object(
    reader: &ColdReader,
    ledger: &ObjectLedger,
    part: usize,
) -> Result<(), ReadError> {
    let id = ledger.id(part);
    let object = ledger.offload.objects[part];
    read_back(reader.storage(), &id.name(), &object)
        .await
        .map_err(|error| ReadError::Damaged(format!("ledger {}: {error}", ledger.ledger)))?;
    for row in reader.index(ledger, part).await?.iter() {
        let range = row.position..row.position + u64::from(row.length);
        let bytes: Bytes = reader
            .storage()
            .read(&id.name(), range)
            .await
            .map_err(|error| read_error(ledger.ledger, &error))?;
        format::decode_block(&id, row, bytes)?;
    }
    Ok(())
}
