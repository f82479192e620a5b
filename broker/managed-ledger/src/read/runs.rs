//! Names the entries of batches that were just read, for a broker in another zone.

use geminga_proto::{ids::Offset, internal::v1::StoredRun, key_hash::key_hash};

use super::{View, index::Around};

impl View {
    /// See [`crate::ManagedLedger::stored_run`].
    pub(crate) async fn stored_run(&self, from: Offset, until: Offset) -> Option<StoredRun> {
        let list = self.list();
        let listed = self.holding(&list, from).await.ok()??;
        // The batches of the compacted view differ from those of the log.
        if from < list.compacted_to || (!listed.is_open() && listed.end() < until) {
            return None;
        }
        if list.cut_offsets(from.0, until.0) > 0 {
            return None;
        }
        let place = self.place_of(&listed).await.ok()?;
        let whole = Around::ledger(listed.base_offset..until, place.last()?);
        let low = self.around(listed.id, whole, from).low;
        let high = self.around(listed.id, whole, Offset(until.0.checked_sub(1)?)).high;
        (low.offset == from && low.entry < high.entry).then_some(StoredRun {
            ledger: listed.id.0,
            metadata_hash: key_hash(&place.metadata.as_ref()?.encode()),
            first_entry: low.entry.0,
            last_entry: high.entry.0.saturating_sub(1),
            from: from.0,
            until: until.0,
        })
    }
}
