//! Finds the candidates that spread a fragment best (EC6), by branch and bound. Pure.
//!
//! Interchangeable candidates form a group, of which only the next is tried. So the work depends on the size of the ensemble, and
//! hardly on the number of bookies. A first search ignores nodes. A second runs only if that put two copies on one node, and it
//! starts from the first one's result, so nodes never cost a zone.

use std::{cmp::Reverse, collections::BTreeMap};

use super::spread::{Location, Span, Spread, distinct, shares_node, spread, spread_bound};
use crate::quorum::Quorum;

/// Ensembles of up to this size get the best spread. Larger ones get a good one.
const SMALL_ENSEMBLE_MAX: usize = 5;
/// A search gives up looking for something better after this many steps.
const STEPS_MAX: usize = 5_000;
/// The same for the second search of a large ensemble, whose steps cost more. It keeps the zone of each slot.
const STEPS_MAX_WITHIN_ZONES: usize = 50;

/// The zones and the nodes that write sets span.
type Width = (usize, usize);
/// The position of a candidate in the order of preference.
type Rank = usize;

/// A candidate for each wanted slot: the best spread together with `fixed`, and among equal spreads the first candidates. There are
/// at least as many candidates as wanted slots, and those slots are none in `fixed`.
pub(super) fn assign<'a>(
    quorum: Quorum,
    fixed: &[Option<Location<'a>>],
    wanted: &[usize],
    candidates: &[Location<'a>],
) -> Vec<Rank> {
    let zone_only = |location: &Location<'a>| Location { node: "", ..*location };
    let fixed_zones: Vec<_> = fixed.iter().map(|slot| slot.as_ref().map(zone_only)).collect();
    let candidate_zones: Vec<_> = candidates.iter().map(zone_only).collect();
    let first = Search::run(quorum, &fixed_zones, wanted, &candidate_zones, None);
    let mut slots = fixed.to_vec();
    for (slot, rank) in wanted.iter().zip(&first.ranks) {
        slots[*slot] = Some(candidates[*rank]);
    }
    if !shares_node(quorum, &slots) {
        return first.ranks;
    }
    let first = Choice { spread: spread(quorum, &slots), ..first };
    Search::run(quorum, fixed, wanted, candidates, Some(first)).ranks
}

/// The candidates of one zone, by node, in their order.
struct Zone<'a> {
    name: &'a str,
    nodes: Vec<(&'a str, Vec<Rank>)>,
    /// The number of nodes that no fixed slot uses.
    unused: usize,
}

/// The candidates that are worth trying for `wanted` slots, in groups of interchangeable ones.
fn groups(fixed: &[Option<Location>], wanted: usize, candidates: &[Location]) -> Vec<Vec<Rank>> {
    let fixed = || fixed.iter().flatten();
    let is_used = |node: &str| !node.is_empty() && fixed().any(|slot| slot.node == node);
    let mut zones: Vec<Zone> = Vec::new();
    // The zone of each node; none if its bookies name different zones.
    let mut zone_of: BTreeMap<&str, Option<&str>> = BTreeMap::new();
    for (rank, &Location { zone: name, node }) in candidates.iter().enumerate() {
        if !node.is_empty() {
            zone_of.entry(node).or_insert(Some(name)).take_if(|known| *known != name);
        }
        let at = zones.iter().position(|zone| zone.name == name).unwrap_or_else(|| {
            zones.push(Zone { name, nodes: Vec::new(), unused: 0 });
            zones.len() - 1
        });
        let zone = &mut zones[at];
        match zone.nodes.iter_mut().find(|known| !node.is_empty() && known.0 == node) {
            Some((_, ranks)) => ranks.push(rank),
            None if is_used(node) => zone.nodes.push((node, vec![rank])),
            // With so many unused nodes, one of them is left whatever the other slots take.
            None if zone.unused == wanted => {}
            None => {
                zone.nodes.push((node, vec![rank]));
                zone.unused += 1;
            }
        }
    }
    // Nothing outside its zone can share such a node.
    let is_free = |node: &str| node.is_empty() || (!is_used(node) && zone_of[node].is_some());
    let (mut groups, mut free_zones) = (Vec::new(), 0);
    for Zone { name, nodes, .. } in zones {
        // Likewise, so many unused zones are enough.
        if !fixed().any(|slot| slot.zone == name) {
            if free_zones == wanted {
                continue;
            }
            free_zones += usize::from(nodes.first().is_some_and(|(node, _)| is_free(node)));
        }
        let has_plenty = nodes.iter().filter(|(node, _)| is_free(node)).count() == wanted;
        let mut on_own_nodes = Vec::new();
        for (node, ranks) in nodes {
            if is_free(node) && (has_plenty || ranks.len() == 1) {
                on_own_nodes.push(ranks[0]);
            } else if !has_plenty {
                groups.push(ranks);
            }
        }
        groups.extend((!on_own_nodes.is_empty()).then_some(on_own_nodes));
    }
    groups
}

/// A candidate for each wanted slot.
#[derive(Default)]
struct Choice {
    spread: Spread,
    /// The sum of the ranks.
    cost: usize,
    ranks: Vec<Rank>,
}

struct Search<'s, 'a> {
    quorum: Quorum,
    wanted: &'s [usize],
    candidates: &'s [Location<'a>],
    groups: Vec<Vec<Rank>>,
    /// Candidates taken of each group.
    used: Vec<usize>,
    /// The number of zones and of nodes that there are.
    domains: (usize, usize),
    /// The best spread over zones, if an earlier search has found it.
    zones_best: Option<Span>,
    /// The zone of each wanted slot, if it may not change.
    zones_kept: Vec<&'a str>,
    slots: Vec<Option<Location<'a>>>,
    path: Vec<Rank>,
    best: Option<Choice>,
    steps_left: usize,
}

impl<'s, 'a> Search<'s, 'a> {
    fn run(
        quorum: Quorum,
        fixed: &[Option<Location<'a>>],
        wanted: &'s [usize],
        candidates: &'s [Location<'a>],
        earlier: Option<Choice>,
    ) -> Choice {
        let groups = groups(fixed, wanted.len(), candidates);
        let considered = groups.iter().flatten().map(|rank| candidates[*rank]);
        let kept = earlier.iter().filter(|_| quorum.ensemble() > SMALL_ENSEMBLE_MAX);
        let zones_kept: Vec<&str> =
            kept.flat_map(|choice| &choice.ranks).map(|rank| candidates[*rank].zone).collect();
        let mut search = Self {
            quorum,
            wanted,
            candidates,
            used: vec![0; groups.len()],
            domains: distinct(considered.chain(fixed.iter().flatten().copied())),
            groups,
            zones_best: earlier.as_ref().map(|choice| choice.spread.zones),
            steps_left: if zones_kept.is_empty() { STEPS_MAX } else { STEPS_MAX_WITHIN_ZONES },
            zones_kept,
            slots: fixed.to_vec(),
            path: Vec::new(),
            best: earlier,
        };
        search.descend();
        search.best.unwrap_or_default()
    }

    fn descend(&mut self) {
        let open = &self.wanted[self.path.len()..];
        let mut bound = spread_bound(self.quorum, &self.slots, open, self.domains);
        if let Some(best) = self.zones_best.filter(|_| !open.is_empty()) {
            bound.zones = bound.zones.min(best);
        }
        let cheapest = (0..self.candidates.len()).filter(|rank| !self.path.contains(rank));
        let cost = self.path.iter().copied().chain(cheapest.take(open.len())).sum();
        let is_no_better =
            |best: &Choice| (bound, Reverse(cost)) <= (best.spread, Reverse(best.cost));
        if self.best.as_ref().is_some_and(is_no_better) {
            return;
        }
        let Some(&slot) = open.first() else {
            self.best = Some(Choice { spread: bound, cost, ranks: self.path.clone() });
            return;
        };
        self.steps_left = self.steps_left.saturating_sub(1);
        for (_, group, rank) in self.options(slot) {
            if self.best.is_some() && self.steps_left == 0 {
                break;
            }
            self.slots[slot] = Some(self.candidates[rank]);
            self.used[group] += 1;
            self.path.push(rank);
            self.descend();
            self.path.pop();
            self.used[group] -= 1;
        }
        self.slots[slot] = None;
    }

    /// The next candidate of each group. The one that widens the slot's write sets most comes first, so that the first choice found
    /// is a good one.
    fn options(&mut self, slot: usize) -> Vec<(Reverse<Width>, usize, Rank)> {
        let kept = self.zones_kept.get(self.path.len());
        let mut options = Vec::with_capacity(self.groups.len());
        for (group, (ranks, used)) in self.groups.iter().zip(&self.used).enumerate() {
            let Some(&rank) = ranks.get(*used) else { continue };
            if kept.is_some_and(|zone| *zone != self.candidates[rank].zone) {
                continue;
            }
            self.slots[slot] = Some(self.candidates[rank]);
            let Spread { zones, nodes } = spread(self.quorum, &self.slots);
            options.push((Reverse((zones.sum, nodes.sum)), group, rank));
        }
        options.sort_unstable();
        options
    }
}
