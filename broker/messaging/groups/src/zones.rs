//! Serves readers from their own zone (RD7). A follower there relays each read to the owner, which decides as for any reader, but
//! answers with the places of the batches. The follower reads those from its zone's bookies.

use geminga_base::{config::ListenerAddressing, errors::Refusal};
use geminga_connections::limits::{ConversionMemory, is_large};
use geminga_core::{OwningBroker, Session};
use geminga_proto::{ids::Offset, internal::v1::StoredRun, names::NamespaceName, reason::Reason};
use geminga_subscriptions::conversion::measure;

use crate::{
    ConsumerGroups,
    reader::{ClientBatchFormat, ReadBatch, ReadableSegment, ReadableTopic},
};

impl ReadableTopic<'_> {
    /// The segment's owner, if this broker may follow it for a reader in this zone.
    #[must_use]
    pub fn followed_owner(
        &self,
        protocol: &'static str,
        segment: u32,
        zone: &str,
    ) -> Option<OwningBroker> {
        let (shared, id) = (&self.groups.core, self.topic().segment(segment).ok()?);
        if self.session.is_relayed()
            || shared.config.addressing(protocol) == ListenerAddressing::Front
        {
            return None;
        }
        let (address, members) = (shared.ownership.hint(id, 0).address, shared.ownership.members());
        let follows =
            members.with(|view| view.may_follow(&shared.config.id, protocol, &address, zone));
        follows.then_some(OwningBroker { segment: id, address })
    }
}

impl ReadableSegment<'_> {
    /// The place of consecutive batches that were just read [as stored](ReadBatch::is_stored), if a follower can read them there.
    pub async fn stored_run(&self, from: Offset, until: Offset) -> Option<StoredRun> {
        self.segment.ledger().stored_run(from, until).await
    }
}

impl ConsumerGroups {
    /// Reads a run from an owner's answer to this caller. It does not wait for a charge, since the answer may hold others.
    ///
    /// # Errors
    /// NOT_OWNER: the caller must read from the owner.
    pub async fn read_run<F: ClientBatchFormat>(
        &self,
        (session, namespace): (&Session, &NamespaceName),
        format: &F,
        run: &StoredRun,
    ) -> Result<Vec<ReadBatch<F::Batch>>, Refusal> {
        let refused = |why: String| {
            tracing::info!(
                ledger = run.ledger,
                why,
                "cannot read from bookies for another broker's segment; the reader returns to its owner"
            );
            Refusal::new(Reason::NotOwner, why)
        };
        let shared = &self.core;
        let read = self.zone_reads.read(shared.ownership.managed(), run).await;
        let mut all = Vec::new();
        for stored in read.map_err(|error| refused(error.to_string()))? {
            let converts = format.needs_conversion(&stored);
            let decoded = if converts { measure(shared, &stored).await as u64 } else { 0 };
            let mut charge = None;
            if is_large(decoded) {
                let tenant = namespace.tenant().as_str();
                session.connection.unsent().count_for_named(tenant, &shared.shares);
                let taken = ConversionMemory::of(&shared.shares, tenant).try_charge(decoded, None);
                let used_up = || refused("the memory for converted batches is used up".to_owned());
                charge = Some(taken.ok_or_else(used_up)?);
            }
            let _decoding = shared.large_reads.turn_to_decode(decoded).await;
            let batch = format.encode(&stored).map_err(|why| refused(why.to_string()))?;
            all.push(ReadBatch {
                base: stored.base_offset,
                end: stored.end(),
                batch,
                is_stored: true,
                charge,
            });
        }
        Ok(all)
    }
}
