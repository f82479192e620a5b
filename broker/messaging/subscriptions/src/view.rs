//! Reads for a subscription whose consumers ask for the compacted view also where the log still has every message.

use geminga_managed_ledger::{CompactedReadError, ManagedLedger, ReadError, StoredBatch};
use geminga_proto::ids::Offset;

/// As [`ManagedLedger::read_compacted_as_stored`], with a gap for each run of offsets that the view lacks.
///
/// # Errors
/// Any error of the read.
pub(super) async fn read(
    ledger: &ManagedLedger,
    from: Offset,
    since: Option<Offset>,
    bytes_max: usize,
    messages_max: usize,
) -> Result<Vec<StoredBatch>, ReadError> {
    let read = match ledger.read_compacted_as_stored(from, since, bytes_max, messages_max).await {
        // A subscription cannot start again, so it takes all tombstones that are left.
        Err(CompactedReadError::Superseded) if since.is_some() => {
            ledger.read_compacted_as_stored(from, None, bytes_max, messages_max).await
        }
        read => read,
    };
    Ok(read?.with_gaps(from))
}
