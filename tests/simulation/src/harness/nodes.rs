//! The bookies of a run: processes that die, start again, and lose their disks.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use geminga_ledger::bookie_rpc::BookieRpc;
use geminga_proto::ids::Incarnation;

use super::{
    coverage::Seen, disk_node::DiskNode, history::Event, maintenance::Maintenance,
    memory_node::MemoryNode, observe::ObservedBookie, slow_syncs::HANGS, store_view::StoreView,
    world::World,
};

/// The kind of bookies in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// The small in-memory one: quick, for the protocol of ledger clients and segments.
    Memory,
    /// The real one, on a disk in memory that loses power, fails and fills up.
    Disk,
}

/// All bookies of a run.
#[derive(Debug)]
pub(crate) struct Nodes {
    world: Arc<World>,
    nodes: Vec<Node>,
    /// Auto-recovery in every process, in runs that have it.
    pub(crate) maintenance: Option<Maintenance>,
}

#[derive(Debug)]
struct Node {
    body: Body,
    incarnation: Incarnation,
    /// Whether the bookie serves; cleared when it fails.
    up: Arc<AtomicBool>,
    /// Whether the node never comes back: lost for good, drained, or with a disk that hangs for good.
    gone: bool,
}

#[derive(Debug)]
enum Body {
    Memory(MemoryNode),
    Disk(Box<DiskNode>),
}

/// A bookie that was started.
pub(crate) struct Life {
    pub(crate) incarnation: Incarnation,
    pub(crate) bookie: Arc<dyn BookieRpc>,
    /// Resolves when the bookie ends by itself.
    pub(crate) failed: futures::future::BoxFuture<'static, String>,
}

impl Nodes {
    /// So many bookies, none of them started.
    pub(crate) fn new(world: &Arc<World>, form: Form, count: usize) -> Self {
        let nodes = (0..count).map(|i| {
            let body = match form {
                Form::Memory => Body::Memory(MemoryNode::new(world, i)),
                Form::Disk => Body::Disk(Box::new(DiskNode::new(world, i))),
            };
            Node { body, incarnation: Incarnation(0), up: Arc::default(), gone: false }
        });
        Self { world: Arc::clone(world), nodes: nodes.collect(), maintenance: None }
    }

    /// The number of nodes, those that are gone included.
    pub(crate) fn count(&self) -> usize {
        self.nodes.len()
    }

    /// The node's bookie becomes part of a generation of the cluster (G4).
    pub(crate) fn join(&self, node: usize, generation: u8) {
        if let Body::Memory(body) = &self.nodes[node].body {
            body.join(generation);
        }
    }

    /// The incarnation that a node has, or had last; 0 before its first start.
    pub(crate) fn incarnation(&self, node: usize) -> Incarnation {
        self.nodes[node].incarnation
    }

    /// Whether the node's bookie serves.
    pub(crate) fn is_up(&self, node: usize) -> bool {
        self.nodes[node].up.load(Ordering::Relaxed)
    }

    /// From their next start on all processes run auto-recovery (A1, A2, A5), share machines, and collect garbage often.
    pub(crate) fn keep_up(&mut self, maintenance: Maintenance) {
        let random = self.world.random.fork();
        for node in &mut self.nodes {
            if let Body::Disk(body) = &mut node.body {
                body.collect_often(&random);
                body.share_machines();
            }
        }
        self.maintenance = Some(maintenance);
    }

    /// From their next start on, the syncs of all disks can be delayed.
    pub(crate) fn allow_slow_syncs(&mut self) {
        for node in &mut self.nodes {
            if let Body::Disk(body) = &mut node.body {
                body.allow_slow_syncs(&self.world);
            }
        }
    }

    /// Each sync of a serving bookie's journal takes this long, until its process ends.
    pub(crate) fn delay_syncs(&self, node: usize, delay: Duration) {
        let Body::Disk(body) = &self.nodes[node].body else { return };
        if self.is_gone(node) || !self.is_up(node) {
            return;
        }
        if delay == HANGS {
            self.world.history.saw(Seen::DiskHung);
        } else {
            self.world.history.saw_if(!delay.is_zero(), Seen::DiskSlow);
            self.world.history.note(format!("a sync of bookie {node} takes {delay:?}"));
        }
        body.delay_syncs(&self.world, delay);
    }

    /// The disk completes no sync any more. The process keeps its lease, and no other fault strikes it.
    pub(crate) fn hang_for_good(&mut self, node: usize) {
        let (world, this) = (&self.world, &mut self.nodes[node]);
        let Body::Disk(body) = &mut this.body else { return };
        world.history.saw(Seen::DiskHungForGood);
        world.history.note(format!("the disk of bookie {node} hangs for good"));
        body.mend();
        body.fill(false);
        body.delay_syncs(world, HANGS);
        this.gone = true;
    }

    /// Whether the node never comes back.
    pub(crate) fn is_gone(&self, node: usize) -> bool {
        self.nodes[node].gone
    }

    /// Loses the node for good, with its disk.
    pub(crate) async fn vanish(&mut self, node: usize) {
        self.kill(node, true).await;
        self.world.history.saw(Seen::Vanished);
        self.world.history.note(format!("bookie {node} never comes back"));
        self.nodes[node].gone = true;
    }

    /// Starts a node that is down. True if it serves, or is gone for good.
    pub(crate) async fn start(&mut self, node: usize) -> bool {
        if self.is_up(node) || self.is_gone(node) {
            return true;
        }
        if let Some(maintenance) = &self.maintenance
            && maintenance.is_drained(&self.world, node).await
        {
            // The bookie is drained and its volume may go (DC1): it is never started again.
            self.world.history.note(format!("bookie {node} is drained, and gone"));
            self.nodes[node].gone = true;
            return true;
        }
        let (world, this) = (&self.world, &mut self.nodes[node]);
        world.history.note(format!("start bookie {node}, last incarnation {}", this.incarnation));
        let life = match &mut this.body {
            Body::Memory(body) => body.start(world).await,
            Body::Disk(body) => body.start(world).await,
        };
        let Some(Life { incarnation, bookie, failed }) = life else {
            world.history.saw(Seen::StartFailed);
            return false;
        };
        if this.incarnation != incarnation && this.incarnation.0 != 0 {
            world.history.record(Event::DiskLost { at: this.incarnation.0 });
            world.network.moved(this.incarnation, incarnation);
        } else if this.incarnation.0 != 0 {
            world.history.saw(Seen::BookieRestarted);
        }
        world.history.note(format!("bookie {node} serves as {incarnation}"));
        this.incarnation = incarnation;
        this.up = Arc::new(AtomicBool::new(true));
        let (history, loopback) = (world.history.clone(), world.loopback.clone());
        let observed = ObservedBookie::new(incarnation, bookie, history.clone());
        loopback.attach(incarnation, Arc::new(observed));
        let up = Arc::clone(&this.up);
        let maintenance = match (&mut self.maintenance, &this.body) {
            (Some(maintenance), Body::Disk(body)) => maintenance.start(world, node, body),
            _ => None,
        };
        world.ether.spawn("obituary", async move {
            let cause = failed.await;
            if up.swap(false, Ordering::Relaxed) {
                history.saw(Seen::EndedByItself);
                history.note(format!("bookie {incarnation} ended: {cause}"));
                loopback.detach(incarnation);
                if let Some(maintenance) = maintenance {
                    maintenance.abort();
                }
            }
        });
        true
    }

    /// Ends the process as `kill -9`, or by a power cut, which also loses unsynced bytes. Its registration stands for a while.
    pub(crate) async fn kill(&mut self, node: usize, power_cut: bool) {
        let (world, this) = (&self.world, &mut self.nodes[node]);
        let at = this.incarnation;
        world.history.note(format!("kill bookie {node} ({at}), power cut: {power_cut}"));
        world.history.saw(if power_cut { Seen::PowerCut } else { Seen::BookieKilled });
        this.up.store(false, Ordering::Relaxed);
        world.loopback.detach(at);
        if let Some(maintenance) = &mut self.maintenance {
            maintenance.end(world, node);
        }
        match &mut this.body {
            Body::Memory(body) => body.kill(world, power_cut).await,
            Body::Disk(body) => body.kill(world, power_cut),
        }
    }

    /// Replaces the disk by an empty one: the next start is another incarnation (D7).
    pub(crate) async fn wipe(&mut self, node: usize) {
        self.kill(node, true).await;
        self.world.history.saw(Seen::DiskWiped);
        let (world, this) = (&self.world, &mut self.nodes[node]);
        world.history.record(Event::DiskLost { at: this.incarnation.0 });
        match &mut this.body {
            Body::Memory(body) => body.wipe(world),
            Body::Disk(body) => body.wipe(world),
        }
    }

    /// Changes bytes on the disk without the bookie's knowledge.
    pub(crate) async fn damage(&mut self, node: usize) {
        let (world, this) = (&self.world, &mut self.nodes[node]);
        world.history.saw(Seen::Damage);
        world.history.record(Event::DiskLost { at: this.incarnation.0 });
        match &mut this.body {
            Body::Memory(body) => body.damage(),
            Body::Disk(body) => body.damage(world),
        }
    }

    /// Restarts the first bookie that has a run, without that file. False if none has one.
    pub(crate) async fn lose_run(&mut self) -> bool {
        let mut working =
            (0..self.count()).filter(|node| self.is_up(*node) && !self.is_gone(*node));
        let found = working.find_map(|node| match &self.nodes[node].body {
            Body::Memory(_) => None,
            Body::Disk(body) => Some((node, body.any_run()?)),
        });
        let Some((node, run)) = found else { return false };
        self.kill(node, false).await;
        let (world, this) = (&self.world, &mut self.nodes[node]);
        world.history.saw(Seen::RunLost);
        world.history.record(Event::DiskLost { at: this.incarnation.0 });
        if let Body::Disk(body) = &mut this.body {
            body.lose_file(world, &run);
        }
        self.heal().await;
        true
    }

    /// Fills the disk, or frees its space again.
    pub(crate) async fn fill(&mut self, node: usize, full: bool) {
        let (world, this) = (&self.world, &mut self.nodes[node]);
        world.history.note(format!("bookie {node} full: {full}"));
        if full {
            world.history.saw(Seen::DiskFull);
        }
        let up = this.up.load(Ordering::Relaxed);
        match &mut this.body {
            Body::Memory(body) => body.fill(world, full, up).await,
            Body::Disk(body) => body.fill(full),
        }
    }

    /// Plans a failure of the disk. False if the node has none.
    pub(crate) fn break_disk(&mut self, node: usize) -> bool {
        match &mut self.nodes[node].body {
            Body::Memory(_) => false,
            Body::Disk(body) => {
                body.break_disk(&self.world);
                true
            }
        }
    }

    /// The node's view of the store, if it has one.
    pub(crate) fn store(&self, node: usize) -> Option<&StoreView> {
        match &self.nodes[node].body {
            Body::Memory(_) => None,
            Body::Disk(body) => Some(&body.store),
        }
    }

    /// After some quiet minutes no disk holds much more than what lives on it.
    pub(crate) async fn check_space(&self) {
        tokio::time::sleep(Duration::from_secs(200)).await;
        for (number, node) in self.nodes.iter().enumerate() {
            let Body::Disk(body) = &node.body else { continue };
            if body.has_moved() {
                self.world.history.saw(Seen::EntriesMoved);
            }
            let works = self.is_up(number) && !self.is_gone(number);
            if let Some(congestion) = body.congestion().filter(|_| works) {
                self.world.history.fail("space", format!("bookie {number} keeps {congestion}"));
            }
        }
    }

    /// Starts every node, with free space on its disk.
    pub(crate) async fn heal(&mut self) {
        for node in 0..self.count() {
            if self.is_gone(node) {
                continue;
            }
            self.fill(node, false).await;
            if let Body::Disk(body) = &self.nodes[node].body {
                body.delay_syncs(&self.world, Duration::ZERO);
            }
            if let Body::Disk(body) = &mut self.nodes[node].body
                && body.mend()
            {
                self.kill(node, false).await;
            }
            for _ in 0..20 {
                if self.start(node).await {
                    break;
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            if !self.is_up(node) && !self.is_gone(node) {
                self.world.history.fail("I20", format!("bookie {node} does not start again"));
            }
        }
    }
}
