//! Keeps the clients of a diskless topic in their zone. Every broker relays for such a topic, so a client that has an old answer, or
//! one that was meant for another zone, is still served.

use geminga_proto::{
    ids::{SegmentId, TopicId},
    v1::{GoAway, OwnerHint},
};

use crate::{config::GRPC, context::BrokerContext};

impl BrokerContext {
    /// As [`Self::is_diskless`]. False while the topic is not cached.
    pub(crate) fn is_diskless_id(&self, id: TopicId) -> bool {
        self.metadata_cache.with_topic(id, |topic| self.is_diskless(topic)) == Some(true)
    }

    /// The zone that a client names, else this broker's.
    pub(crate) fn zone_of_client<'a>(&'a self, named: &'a str) -> &'a str {
        if named.is_empty() { self.ownership.managed().zone() } else { named }
    }

    /// As [`Self::hint_for_clients`], for those in this zone.
    pub(crate) fn hint_in_zone(&self, id: SegmentId, layout_epoch: u64, zone: &str) -> OwnerHint {
        let owner = self.hint_for_clients(id, layout_epoch);
        if owner.address.is_empty() {
            return owner;
        }
        let bundle = id.bundle(self.catalog.bundles());
        let near = self.ownership.members().with(|view| {
            view.in_zone(GRPC, bundle, &owner.address, zone).map(|(_, it)| it.address.clone())
        });
        OwnerHint { address: near.unwrap_or(owner.address), ..owner }
    }

    /// Takes the owner out of a diskless topic's notice. The client then goes by its layout, which names a broker of its zone.
    #[must_use]
    pub fn keeping_zone(&self, id: SegmentId, go_away: GoAway) -> GoAway {
        GoAway { owner: go_away.owner.filter(|_| !self.is_diskless_id(id.topic)), ..go_away }
    }
}
