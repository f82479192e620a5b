//! A node with the small in-memory bookie: its disk never fails, and this module writes its registration.

use std::sync::Arc;

use futures::FutureExt;
use geminga_ledger::bookie_rpc::memory::{AddMode, MemoryBookie};
use geminga_metadata::{Op, Txn, keys};
use geminga_proto::{ids::Incarnation, storage::v1 as wire};
use prost::Message;

use super::{nodes::Life, world::World};

/// One node.
#[derive(Debug)]
pub(crate) struct MemoryNode {
    name: String,
    full: bool,
    /// The free space on its disk, in bytes. Some bookies have many times as much as others.
    free: u64,
    bookie: MemoryBookie,
}

impl MemoryNode {
    /// A node with an empty bookie.
    pub(crate) fn new(world: &World, number: usize) -> Self {
        let bookie = MemoryBookie::new(Incarnation(world.next_incarnation()));
        let free = (1 + world.random.below(8)) << (27 + world.random.below(5));
        Self { name: format!("bookie-{number}"), full: false, free, bookie }
    }

    pub(crate) async fn start(&mut self, world: &World) -> Option<Life> {
        self.bookie.restart();
        self.register(world, true).await;
        let (incarnation, bookie) = (self.bookie.incarnation(), Arc::new(self.bookie.clone()));
        Some(Life { incarnation, bookie, failed: std::future::pending().boxed() })
    }

    pub(crate) async fn kill(&mut self, world: &World, deregister: bool) {
        if deregister {
            self.register(world, false).await;
        }
    }

    pub(crate) fn wipe(&mut self, world: &World) {
        self.bookie = MemoryBookie::new(Incarnation(world.next_incarnation()));
    }

    /// Makes the bookie part of a generation of the cluster (G4).
    pub(crate) fn join(&self, generation: u8) {
        self.bookie.join(generation);
    }

    /// Loses entries in silence; then the bookie notices the damage (D8).
    pub(crate) fn damage(&mut self) {
        self.bookie.lose_entries();
    }

    pub(crate) async fn fill(&mut self, world: &World, full: bool, up: bool) {
        let full_mode = if self.bookie.incarnation().0.is_multiple_of(2) {
            AddMode::NoSpace
        } else {
            AddMode::ReadOnly
        };
        self.full = full;
        self.bookie.set_mode(if full { full_mode } else { AddMode::Writable });
        if up {
            self.register(world, true).await;
        }
    }

    /// Writes or removes the registration, which a real bookie keeps under its lease.
    async fn register(&self, world: &World, present: bool) {
        let key = keys::available(&self.name);
        let value = wire::Available {
            format: 1,
            incarnation: self.bookie.incarnation().0,
            address: self.name.clone(),
            writable: !self.full,
            disk_free_bytes: self.free,
            disk_total_bytes: self.free * 2,
            ..Default::default()
        };
        let op = if present { Op::put(key, value.encode_to_vec()) } else { Op::Delete(key) };
        let outcome = world.observed.txn(Txn::new().then(op)).await;
        outcome.expect("the store below its faults works");
    }
}
