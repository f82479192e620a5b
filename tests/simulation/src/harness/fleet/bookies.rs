//! Real bookies on disks in memory, each with auto-recovery and garbage collection.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use geminga_bookie::{
    AutoRecoveryConfig, AutoRecoveryMetrics, AutoRecoveryParts, Bookie, BookieConfig,
    BookieMetrics, BookieParts, crash_points::CrashPoints,
};
use geminga_metadata::LeaseStatus;
use geminga_runtime::{disk::MemoryDisk, io::Io, tasks::Tasks};
use tokio::time::sleep;

use super::{
    costs::Role,
    world::{World, zone_of},
};

/// The journal takes a tenth of it, and then its entries move into runs. That bounds the memory of a run.
const DISK_BYTES: u64 = 32 << 20;
/// Shorter than by default, because nothing happens during the wait.
const LOST_AFTER: Duration = Duration::from_secs(120);
/// The time for which a restarted bookie is down.
const DOWN_FOR: Duration = Duration::from_secs(1);

pub(super) struct Bookies {
    world: Arc<World>,
    nodes: BTreeMap<usize, Node>,
    /// The counters of all bookies together.
    pub(super) metrics: BookieMetrics,
    pub(super) repairs: AutoRecoveryMetrics,
}

struct Node {
    bookie: Bookie,
    disk: MemoryDisk,
    tasks: Tasks,
}

impl Bookies {
    pub(super) async fn start(world: &Arc<World>) -> Self {
        let mut this = Self {
            world: Arc::clone(world),
            nodes: BTreeMap::new(),
            metrics: BookieMetrics::default(),
            repairs: AutoRecoveryMetrics::default(),
        };
        for number in 0..world.size.bookies() {
            this.start_on(number, MemoryDisk::new(DISK_BYTES, world.random.fork())).await;
        }
        this
    }

    pub(super) fn numbers(&self) -> Vec<usize> {
        self.nodes.keys().copied().collect()
    }

    async fn start_on(&mut self, number: usize, disk: MemoryDisk) {
        let (world, id) = (&self.world, format!("bookie-{number}"));
        let process = world.process(Role::Bookie, number, LeaseStatus::always()).await;
        let config = BookieConfig {
            id: id.clone(),
            address: format!("{id}:8660"),
            zone: zone_of(number),
            node: format!("node-{number}"),
            journal_file_bytes: 128 << 10,
            read_buffer_bytes: 0,
            // A busy bookie writes no empty groups, but one with few batches would write one after each.
            idle_group_after: Duration::from_secs(3_600),
            ..BookieConfig::default()
        };
        let started = Bookie::start(BookieParts {
            disk: Arc::new(disk.clone()),
            journal_io: Io::inline(),
            read_io: Io::inline(),
            maintenance_io: Io::inline(),
            store: process.store.clone(),
            clock: world.clock.clone(),
            random: world.random.fork(),
            config,
            metrics: self.metrics.clone(),
            crash_points: CrashPoints::default(),
        });
        let bookie = started.await.expect("the bookie starts");
        world.loopback.attach(bookie.incarnation(), Arc::new(bookie.clone()));
        let failed = bookie.failed();
        process.tasks.spawn("failure", async move {
            let cause = failed.await;
            panic!("a bookie failed: {cause}");
        });
        // The rate of copies does not shrink. So repairs run at their limit, as for small ledgers, which costs the store most.
        let recovery = AutoRecoveryParts {
            store: process.store,
            client: process.client,
            bookies: process.bookies,
            clock: world.clock.clone(),
            random: world.random.fork(),
            tasks: process.tasks.clone(),
            keeper: bookie.lease().clone(),
            bookie_id: id,
            instance: world.random.uuid(),
            config: AutoRecoveryConfig { lost_after: LOST_AFTER, ..AutoRecoveryConfig::default() },
            metrics: self.repairs.clone(),
        };
        recovery.start();
        self.nodes.insert(number, Node { bookie, disk, tasks: process.tasks });
    }

    /// The bookie and its disk are gone.
    pub(super) fn lose(&mut self, number: usize) {
        let Node { bookie, tasks, .. } = self.nodes.remove(&number).expect("it runs");
        bookie.kill();
        tasks.abort();
        self.world.loopback.detach(bookie.incarnation());
        self.world.lost().insert(bookie.incarnation());
    }

    /// Stops the bookie in order, and starts it again.
    pub(super) async fn restart(&mut self, number: usize) {
        let Node { bookie, disk, tasks } = self.nodes.remove(&number).expect("it runs");
        bookie.stop().await;
        tasks.abort();
        self.world.loopback.detach(bookie.incarnation());
        sleep(DOWN_FOR).await;
        disk.kill();
        self.start_on(number, disk).await;
    }
}
