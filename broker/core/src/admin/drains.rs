//! The wish that a broker or a bookie be drained: a key that stands until it is taken back.

use geminga_metadata::{Compare, Key, Op, Txn};
use geminga_proto::{reason::Reason, storage::v1::Draining};
use prost::Message;

use crate::{context::Context, errors::Refusal};

/// Tries of one change; each failed one means that another caller wrote the key.
const TRIES_MAX: u32 = 16;
/// Longest id of a broker or bookie that the operator may wish to drain, bytes.
const ID_BYTES_MAX: usize = 200;

/// Refuses an id that cannot be part of a key.
pub(super) fn check_id(id: &str) -> Result<(), Refusal> {
    if id.is_empty() || id.len() > ID_BYTES_MAX {
        return Err(Refusal::request(format!("an id has 1 to {ID_BYTES_MAX} bytes")));
    }
    Ok(())
}

/// Writes a wish, or takes it back. A wish that stands is left as it is, with its progress.
pub(super) async fn set_wish(
    context: &Context,
    key: &Key,
    wish: Option<Draining>,
) -> Result<(), Refusal> {
    for _ in 0..TRIES_MAX {
        let (_, found) = context.catalog.store().get(key).await?;
        let txn = match (&found, &wish) {
            (None, Some(wish)) => Txn::new()
                .when(Compare::Absent(key.clone()))
                .then(Op::put(key.clone(), wish.encode_to_vec())),
            (Some(found), None) => Txn::new()
                .when(Compare::ModRevision(key.clone(), found.mod_revision))
                .then(Op::Delete(key.clone())),
            _ => return Ok(()),
        };
        if context.catalog.commit(&txn).await? {
            return Ok(());
        }
    }
    Err(Refusal::new(Reason::MetadataUnavailable, "the wish is being changed by many; try again"))
}
