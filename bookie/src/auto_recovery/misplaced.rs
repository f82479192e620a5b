//! The ledgers that have two copies of an entry on one node, and which of them are worth a move (A5). A full scan finds them, and
//! each ledger change keeps the set up to date. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use geminga_ledger::{
    Quorum,
    ensemble::{
        Available, LedgerAge,
        zones::{Location, better_holder, shares_node},
    },
    metadata::{Holder, LedgerMetadata, LedgerState},
};
use geminga_proto::ids::{Incarnation, LedgerId};
use geminga_runtime::random::Random;

/// The most ledgers that one audit offers for a move.
const MOVES_PER_AUDIT: usize = 100;
/// The most ledgers for which one audit looks for a better holder.
const JUDGED_PER_AUDIT: usize = 1_000;

/// The node of each incarnation that names one.
pub(crate) type Nodes = BTreeMap<Incarnation, String>;

/// The slots of a ledger.
#[derive(Debug)]
struct Placement {
    quorum: Quorum,
    fragments: Vec<Vec<Holder>>,
    /// The number of final fragments, which come first. The last one of an open ledger is left to its owner (A3).
    finals: usize,
}

/// The ledgers with two copies on one node; see the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Misplaced {
    nodes: Nodes,
    /// Every two incarnations that shared a write set at the scan or since, the lower one first.
    together: BTreeSet<(Incarnation, Incarnation)>,
    /// Two of those came to share a node after the scan.
    is_stale: bool,
    kept: BTreeMap<LedgerId, Placement>,
    kept_max: usize,
    /// The number of ledgers that exceeded the capacity. Another scan finds them.
    beyond: u64,
    /// The bookies as of the last offer, without their free space.
    bookies: Vec<Available>,
    /// The kept ledgers that these bookies may improve.
    hopeful: BTreeSet<LedgerId>,
    /// The last ledger that was judged. The next offer continues after it, so that failing moves keep no others waiting.
    after: Option<LedgerId>,
}

impl Misplaced {
    pub(crate) fn new(nodes: Nodes, kept_max: usize) -> Self {
        Self { nodes, kept_max, ..Self::default() }
    }

    /// Records a ledger that a scan found.
    pub(crate) fn on_found(&mut self, metadata: &LedgerMetadata) {
        if !self.note_pairs(metadata) {
            return;
        }
        if self.kept.len() >= self.kept_max {
            self.beyond += 1;
            return;
        }
        let fragments: Vec<_> = metadata.fragments.iter().map(|f| f.slots.clone()).collect();
        let finals = fragments.len() - usize::from(!metadata.is_closed());
        self.kept.insert(metadata.id, Placement { quorum: metadata.quorum, fragments, finals });
        self.hopeful.insert(metadata.id);
    }

    /// Records a ledger's new state.
    pub(crate) fn on_changed(&mut self, metadata: &LedgerMetadata) {
        if self.kept.contains_key(&metadata.id) || self.beyond == 0 {
            self.on_gone(metadata.id);
            self.on_found(metadata);
        } else {
            self.note_pairs(metadata); // it may be counted already
        }
    }

    pub(crate) fn on_gone(&mut self, ledger: LedgerId) {
        self.kept.remove(&ledger);
        self.hopeful.remove(&ledger);
    }

    /// Records the holders that share a write set. True if two of them share a node.
    fn note_pairs(&mut self, metadata: &LedgerMetadata) -> bool {
        if matches!(metadata.state, LedgerState::Deleted { .. }) {
            return false;
        }
        let mut is_misplaced = false;
        for slots in metadata.fragments.iter().map(|fragment| &fragment.slots) {
            for (at, one) in slots.iter().enumerate() {
                let later = (1..metadata.quorum.write()).map(|by| slots[(at + by) % slots.len()]);
                for (one, other) in later.filter_map(|other| one.zip(other)) {
                    self.together.insert((one.min(other), one.max(other)));
                    is_misplaced |= are_on_one_node(&self.nodes, (one, other));
                }
            }
        }
        is_misplaced
    }

    /// Switches to these nodes.
    pub(crate) fn on_nodes(&mut self, nodes: &Nodes) {
        if *nodes == self.nodes {
            return;
        }
        self.is_stale |= self.together.iter().any(|pair| {
            let (was, is) = (are_on_one_node(&self.nodes, *pair), are_on_one_node(nodes, *pair));
            was != is && (is || self.beyond > 0)
        });
        self.nodes.clone_from(nodes);
        let location = |holder: &Holder| {
            holder.and_then(|holder| nodes.get(&holder)).map(|node| Location { zone: "", node })
        };
        self.kept.retain(|_, Placement { quorum, fragments, .. }| {
            fragments
                .iter()
                .any(|slots| shares_node(*quorum, &slots.iter().map(location).collect::<Vec<_>>()))
        });
        self.hopeful.retain(|ledger| self.kept.contains_key(ledger));
    }

    /// The number of misplaced ledgers, whether or not they can be improved.
    pub(crate) fn count(&self) -> u64 {
        self.kept.len() as u64 + self.beyond
    }

    /// Whether only another scan can tell which ledgers a change of nodes has affected.
    pub(crate) fn is_stale(&self) -> bool {
        self.is_stale
    }

    /// Whether ledgers were left out, and enough capacity is free to justify another scan.
    pub(crate) fn wants_more(&self) -> bool {
        self.beyond > 0 && self.kept.len() <= self.kept_max * 9 / 10
    }

    /// The next ledgers that a move among these bookies would improve. The others are judged again only after they, or the
    /// bookies, have changed.
    pub(crate) fn offer(&mut self, bookies: &[Available], random: &Random) -> Vec<LedgerId> {
        let without_space = |bookie: &Available| Available { disk_free: 0, ..bookie.clone() };
        let bookies: Vec<Available> = bookies.iter().map(without_space).collect();
        if bookies != self.bookies {
            (self.bookies, self.hopeful) = (bookies, self.kept.keys().copied().collect());
        }
        let start = self.after.map_or(Bound::Unbounded, Bound::Excluded);
        let earlier = self.hopeful.iter().take_while(|ledger| Some(**ledger) <= self.after);
        let next = self.hopeful.range((start, Bound::Unbounded)).chain(earlier);
        let next: Vec<LedgerId> = next.take(JUDGED_PER_AUDIT).copied().collect();
        let mut offered = Vec::new();
        for ledger in next {
            if offered.len() == MOVES_PER_AUDIT {
                break;
            }
            self.after = Some(ledger);
            let Placement { quorum, fragments, finals } = &self.kept[&ledger];
            let age = LedgerAge::new(ledger, None);
            let improves = |slots: &Vec<Holder>| {
                better_holder(*quorum, slots, &self.bookies, age, random).is_some()
            };
            if fragments[..*finals].iter().any(improves) {
                offered.push(ledger);
            } else {
                self.hopeful.remove(&ledger);
            }
        }
        offered
    }
}

fn are_on_one_node(nodes: &Nodes, (one, other): (Incarnation, Incarnation)) -> bool {
    nodes.get(&one).is_some_and(|node| nodes.get(&other) == Some(node))
}

#[cfg(test)]
#[path = "misplaced_tests.rs"]
mod tests;
