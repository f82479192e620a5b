//! The owner's part in a promotion (MR5) and in a termination (DD8).

use geminga_base::{
    errors::{Refusal, loading},
    storage_errors,
};
use geminga_catalog::CatalogRecord;
use geminga_metadata::keys;
use geminga_proto::storage::v1::ListValue;
use geminga_runtime::boxed;
use tokio::time::timeout;

use crate::{Ownership, Segment};

impl Ownership {
    /// Takes the segment off standby, and terminates it, if its stored topic says so.
    #[boxed]
    pub(super) async fn follow_stored_topic(&self, segment: &Segment) -> Result<(), Refusal> {
        let topic = self.inner.parts.catalog.topic_by_id(segment.id().topic).await?;
        let Some(topic) = topic else { return Ok(()) };
        if topic.is_terminated(segment.id().segment) {
            segment.ledger().terminate();
        }
        if topic.standby.is_none() {
            segment.ledger().set_standby(false);
        }
        Ok(())
    }

    /// Returns once no further copy can be stored in the segment of a promoted topic, and no further batch in a terminated one.
    ///
    /// # Errors
    /// SEGMENT_LOADING if that is not certain yet; SEGMENT_FENCED; an error of the metadata store.
    #[boxed]
    pub async fn end_copies(&self, segment: &Segment) -> Result<(), Refusal> {
        let (parts, ledger) = (&self.inner.parts, segment.ledger());
        self.follow_stored_topic(segment).await?;
        let accepted =
            ledger.accepted_end().await.map_err(|error| storage_errors::of_publish(&error))?;
        let mut end = ledger.end();
        let stored = end.wait_for(|end| *end >= accepted);
        let _checked_below = timeout(parts.config.limits.busy_after, stored).await.map(drop);
        // A successor may have read the topic before the change.
        let (_, list) = parts.catalog.store().get(&keys::segment_list(segment.id())).await?;
        let list = list.map(|list| ListValue::decode_value(&list)).transpose()?;
        let is_owner = list.is_some_and(|list| list.epoch == segment.epoch().0);
        match is_owner && !ledger.is_standby() && ledger.next_offset() >= accepted {
            true => Ok(()),
            false => Err(loading(segment.id())),
        }
    }
}
