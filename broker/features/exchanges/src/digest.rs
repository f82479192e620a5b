//! Digests of the routing, which every broker computes alike. Pure.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use crate::{
    exchange::{Exchange, OwnRouting},
    topology::Topology,
};

/// The digest of a list of fields.
#[derive(Default)]
pub(crate) struct Fields(Sha256);

impl Fields {
    pub(crate) fn push(&mut self, field: &[u8]) {
        self.0.update((field.len() as u64).to_be_bytes());
        self.0.update(field);
    }

    pub(crate) fn digest(self) -> u64 {
        self.0.finalize().iter().take(8).fold(0, |sum, byte| (sum << 8) | u64::from(*byte))
    }
}

/// The id of a binding is a hash of all its fields.
fn own_routing(exchange: &Exchange) -> OwnRouting {
    let (mut fields, mut exchanges) = (Fields::default(), BTreeSet::new());
    fields.push(&exchange.stored.id.to_be_bytes());
    fields.push(&[exchange.kind as u8, u8::from(exchange.stored.routes_when_due)]);
    for (id, outbound) in exchange.bindings() {
        fields.push(id.as_bytes());
        if outbound.binding.to_exchange {
            exchanges.insert(outbound.binding.destination.clone());
        }
    }
    OwnRouting { digest: fields.digest(), exchanges }
}

impl Topology {
    /// The digest of the exchanges and bindings that a message can reach from this exchange. The default exchange has no bindings:
    /// it never gives a routing key another queue.
    pub(crate) fn digest(&self, first: &str) -> u64 {
        if let Some(known) = self.digests.lock().get(first) {
            return *known;
        }
        let (mut fields, mut open, mut visited) = (Fields::default(), vec![first], BTreeSet::new());
        while let Some(name) = open.pop() {
            if !visited.insert(name) {
                continue;
            }
            fields.push(name.as_bytes());
            let Some(exchange) = self.exchanges.get(name) else { continue };
            let own = exchange.own_routing.get_or_init(|| own_routing(exchange));
            fields.push(&own.digest.to_be_bytes());
            open.extend(own.exchanges.iter().map(String::as_str));
            if let Some(hop) = self.alternate(name, exchange) {
                fields.push(hop.to.as_bytes());
                open.push(&hop.to);
            }
        }
        let digest = fields.digest();
        self.digests.lock().insert(first.to_owned(), digest);
        digest
    }
}
