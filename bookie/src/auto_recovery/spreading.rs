//! The auditor's part in spreading ledgers over nodes (A5): it follows the bookies' nodes, publishes the number of misplaced ledgers,
//! and offers moves to the replicator of its own process.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use geminga_ledger::ensemble::Available;
use geminga_proto::ids::LedgerId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    AutoRecoveryConfig, AutoRecoveryParts,
    misplaced::{Misplaced, Nodes},
    view::View,
};

/// Scans for changed nodes are this many scan intervals apart, so that a roll of the bookies does not cost one for each.
const RESCAN_INTERVALS: u32 = 10;
/// An offer is valid for this many audit intervals.
const OFFER_INTERVALS: u32 = 2;

/// The number of ledgers with two copies on one node, for a bookie's registration. Zero unless its process is the auditor. Clones
/// share it.
#[derive(Clone, Debug, Default)]
pub struct MisplacedCount(Arc<AtomicU64>);

impl MisplacedCount {
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The moves that the last audit has offered. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct OfferedMoves(Arc<Mutex<Option<Offer>>>);

#[derive(Debug)]
struct Offer {
    ledgers: VecDeque<LedgerId>,
    bookies: Arc<[Available]>,
    until: Instant,
}

impl OfferedMoves {
    /// Takes the next ledger, with the bookies among which its copies may move.
    pub(crate) fn take(&self) -> Option<(LedgerId, Arc<[Available]>)> {
        let mut offer = self.0.lock();
        let offer = offer.as_mut().filter(|offer| Instant::now() < offer.until)?;
        Some((offer.ledgers.pop_front()?, Arc::clone(&offer.bookies)))
    }
}

/// The auditor's state for A5 that outlasts a scan.
#[derive(Debug)]
pub(crate) struct Spreading {
    count: MisplacedCount,
    moves: OfferedMoves,
    /// A bookie that is away keeps the node that it had.
    nodes: Nodes,
    nodes_changed: Instant,
    /// The last scan that a change of nodes had asked for.
    rescanned: Option<Instant>,
}

impl Spreading {
    pub(crate) fn new(count: MisplacedCount, moves: OfferedMoves) -> Self {
        Self { count, moves, nodes: Nodes::new(), nodes_changed: Instant::now(), rescanned: None }
    }

    /// The state at the beginning of a term.
    pub(crate) fn renewed(&self) -> Self {
        Self::new(self.count.clone(), self.moves.clone())
    }

    pub(crate) fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    pub(crate) fn on_view(&mut self, view: &View) {
        let away: BTreeSet<_> = view.away();
        let mut nodes = self.nodes.clone();
        nodes.retain(|bookie, _| away.contains(bookie) && !view.registered.contains_key(bookie));
        let named = view.registered.values().map(|r| &r.available).filter(|a| !a.node.is_empty());
        nodes.extend(named.map(|bookie| (bookie.incarnation, bookie.node.clone())));
        if nodes != self.nodes {
            (self.nodes, self.nodes_changed) = (nodes, Instant::now());
        }
    }

    fn has_settled(&self, config: &AutoRecoveryConfig) -> bool {
        self.nodes_changed.elapsed() >= config.scan_interval
    }

    pub(crate) fn is_scan_due(&self, misplaced: &Misplaced, config: &AutoRecoveryConfig) -> bool {
        let pause = config.scan_interval * RESCAN_INTERVALS;
        let may_rescan = self.rescanned.is_none_or(|at| at.elapsed() >= pause);
        misplaced.wants_more() || (misplaced.is_stale() && may_rescan && self.has_settled(config))
    }

    /// Records that a scan has replaced `before`.
    pub(crate) fn on_scanned(&mut self, before: &Misplaced) {
        if before.is_stale() {
            self.rescanned = Some(Instant::now());
        }
    }

    /// Publishes the count, and replaces the offer.
    pub(crate) fn tend(&self, parts: &AutoRecoveryParts, view: &View, misplaced: &mut Misplaced) {
        let count = misplaced.count();
        match (self.publish(parts, count), count) {
            (0, 1..) => tracing::warn!(ledgers = count, "ledgers have two copies on one node"),
            (1.., 0) => tracing::info!("no ledger has two copies on one node any more"),
            _ => {}
        }
        let may_move =
            count > 0 && view.confirmed && !view.paused && self.has_settled(&parts.config);
        let offer = may_move.then(|| {
            let bookies = view.for_moves();
            let ledgers = misplaced.offer(&bookies, &parts.random).into();
            let until = Instant::now() + parts.config.audit_interval * OFFER_INTERVALS;
            Offer { ledgers, bookies: bookies.into(), until }
        });
        *self.moves.0.lock() = offer;
    }

    /// Withdraws count and offer, since another bookie is the auditor.
    pub(crate) fn resign(&self, parts: &AutoRecoveryParts) {
        self.publish(parts, 0);
        *self.moves.0.lock() = None;
    }

    /// Returns the previous count.
    fn publish(&self, parts: &AutoRecoveryParts, count: u64) -> u64 {
        parts.metrics.misplaced.set(count as i64);
        self.count.0.swap(count, Ordering::Relaxed)
    }
}
