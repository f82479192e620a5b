//! Makes the topology of a namespace on standby equal to its source's, without the exclusive queues.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use geminga_core::{
    Refusal,
    extension::{CopyFence, read_all},
};
use geminga_metadata::{
    Compare, Key, KeyValue, Op, TXN_BYTES_MAX, Txn,
    keys::{self, AmqpEntry, ParsedKey},
};
use geminga_proto::{
    names::NamespaceName,
    storage::v1::{AmqpBinding, AmqpExchange, AmqpQueue},
};
use prost::Message;
use tokio::time::timeout;

use crate::{
    changes::until_copy_applied,
    context::{SharedContext, lease, read},
    replica::outdated,
};

const KEYS_MAX: usize = 80;
/// Attempts of one transaction; each conflicts with a change in another namespace, or with a later round.
const TRIES_MAX: u32 = 16;

type Entries = BTreeMap<Key, Bytes>;

fn entry_of(key: &Key) -> Option<AmqpEntry> {
    if let ParsedKey::Amqp(_, entry, _) = keys::parse(key)? { Some(entry) } else { None }
}

/// Leaves out exclusive queues, and bindings that lack an end.
fn lasting(mut entries: Entries) -> Entries {
    // The id of the built-in exchanges.
    let mut ends = BTreeSet::from([0]);
    entries.retain(|key, value| {
        match entry_of(key) {
            Some(AmqpEntry::Exchange) => {
                ends.extend(AmqpExchange::decode(&value[..]).map(|it| it.id))
            }
            Some(AmqpEntry::Queue) => match AmqpQueue::decode(&value[..]) {
                Ok(queue) if !queue.inbox.is_empty() => return false,
                queue => ends.extend(queue.map(|it| it.id)),
            },
            _ => {}
        }
        true
    });
    let is_void =
        |it: AmqpBinding| !ends.contains(&it.source_id) || !ends.contains(&it.destination_id);
    entries.retain(|key, value| {
        entry_of(key) != Some(AmqpEntry::Binding)
            || !AmqpBinding::decode(&value[..]).is_ok_and(is_void)
    });
    entries
}

/// The writes, in steps. A binding comes after its ends, and old keys go last, so that no step routes less than both topologies do.
fn steps(stored: Entries, wanted: Entries) -> [Vec<Op>; 4] {
    let (kept, wanted) = (lasting(stored.clone()), lasting(wanted));
    let void = stored.into_keys().filter(|key| !kept.contains_key(key)).map(Op::Delete).collect();
    let old =
        kept.keys().filter(|key| !wanted.contains_key(*key)).cloned().map(Op::Delete).collect();
    let new = wanted.into_iter().filter(|(key, value)| kept.get(key) != Some(value));
    let (bindings, ends): (Vec<Op>, Vec<Op>) = new
        .map(|(key, value)| Op::put(key, value))
        .partition(|op| entry_of(op.key()) == Some(AmqpEntry::Binding));
    [void, ends, bindings, old]
}

fn keys_per_txn(ops: &[Op]) -> usize {
    let sizes = ops.iter().map(|op| if let Op::Put { value, .. } = op { value.len() } else { 0 });
    (TXN_BYTES_MAX / 2 / sizes.fold(1, usize::max)).clamp(1, KEYS_MAX)
}

/// Returns the number of changed keys, once no broker would route without them in a later phase.
pub(crate) async fn copy_namespace(
    shared: &SharedContext,
    fence: &CopyFence,
    namespace: &NamespaceName,
    wanted: Entries,
) -> Result<usize, Refusal> {
    let (_, stored) = read_all(shared.core.store(), &keys::amqp_of(namespace)).await?;
    if stored.is_empty() && wanted.is_empty() {
        return Ok(0);
    }
    read(shared, namespace, |_| Ok(())).await?;
    let stored: Entries = stored.into_iter().map(|item| (item.key, item.value)).collect();
    let mut changes = 0;
    for step in steps(stored, wanted) {
        for some in step.chunks(keys_per_txn(&step)) {
            write(shared, fence, some).await?;
        }
        changes += step.len();
    }
    let version = routers(shared).await?.mod_revision;
    let seen = shared.replica.until(|state| state.has_version(version));
    timeout(lease(shared), seen).await.map_err(|_| outdated())?;
    until_copy_applied(shared).await;
    Ok(changes)
}

async fn routers(shared: &SharedContext) -> Result<KeyValue, Refusal> {
    shared.core.store().get(&keys::amqp_routers()).await?.1.ok_or_else(outdated)
}

async fn write(shared: &SharedContext, fence: &CopyFence, ops: &[Op]) -> Result<(), Refusal> {
    for _ in 0..TRIES_MAX {
        let KeyValue { key, value, mod_revision, .. } = routers(shared).await?;
        let txn = Txn {
            compares: vec![Compare::ModRevision(key.clone(), mod_revision)],
            changes: ops.to_vec(),
        };
        if shared.services.standby.commit_copy(fence, txn.then(Op::put(key, value))).await? {
            shared.metrics.changes.inc();
            return Ok(());
        }
    }
    Err(outdated())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(kind: AmqpEntry, id: u64, value: &impl Message) -> (Key, Bytes) {
        let namespace = NamespaceName::parse("a/b").expect("valid");
        (keys::amqp_entry(&namespace, kind, &id.to_string()), value.encode_to_vec().into())
    }

    #[test]
    fn a_copy_gets_no_exclusive_queue_and_each_binding_after_its_ends() {
        let queue = |id: u64, inbox: &str| {
            entry(
                AmqpEntry::Queue,
                id,
                &AmqpQueue { id, inbox: inbox.into(), ..AmqpQueue::default() },
            )
        };
        let binding = |id: u64| {
            entry(
                AmqpEntry::Binding,
                id,
                &AmqpBinding { destination_id: id, ..AmqpBinding::default() },
            )
        };
        let put = |(key, value): (Key, Bytes)| vec![Op::put(key, value)];
        let delete = |(key, _): (Key, Bytes)| vec![Op::Delete(key)];
        let stored = Entries::from([binding(1), queue(3, ""), queue(4, "")]);
        let wanted =
            Entries::from([queue(1, ""), binding(1), queue(2, "inbox"), binding(2), queue(4, "")]);
        assert_eq!(
            steps(stored, wanted),
            [delete(binding(1)), put(queue(1, "")), put(binding(1)), delete(queue(3, ""))]
        );
    }
}
