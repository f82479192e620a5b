//! Measures over how many failure domains the write sets of a fragment are spread (EC6). Pure.

use geminga_proto::ids::EntryId;

use crate::quorum::{ENSEMBLE_SIZE_MAX, Quorum};

/// The failure domains of a bookie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location<'a> {
    /// All bookies without a zone count as one zone.
    pub zone: &'a str,
    /// Each bookie without a node counts as a node of its own.
    pub node: &'a str,
}

/// The number of zones, or of nodes, that write sets span; higher is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    /// Of the narrowest write set.
    pub least: usize,
    /// Of all write sets, in sum.
    pub sum: usize,
}

/// The spread of a fragment's write sets; higher is better, and zones come first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Spread {
    pub zones: Span,
    pub nodes: Span,
}

/// The spread of a fragment's slots. A slot without a location counts for no zone and no node.
#[must_use]
pub fn spread(quorum: Quorum, slots: &[Option<Location>]) -> Spread {
    spread_bound(quorum, slots, &[], (usize::MAX, usize::MAX))
}

/// Whether a write set has two slots on one node.
#[must_use]
pub fn shares_node(quorum: Quorum, slots: &[Option<Location>]) -> bool {
    (0..quorum.ensemble() as u64).any(|start| {
        let held = quorum.write_set(EntryId(start)).filter_map(|slot| slots[slot.0]);
        distinct(held.clone()).1 < held.count()
    })
}

/// A spread that cannot be exceeded by filling the slots `open`, if there are only so many zones and nodes.
pub(super) fn spread_bound(
    quorum: Quorum,
    slots: &[Option<Location>],
    open: &[usize],
    (zones_max, nodes_max): (usize, usize),
) -> Spread {
    let none = Span { least: usize::MAX, sum: 0 };
    let add =
        |span: Span, count: usize| Span { least: span.least.min(count), sum: span.sum + count };
    let mut spread = Spread { zones: none, nodes: none };
    for start in 0..quorum.ensemble() as u64 {
        let write_set = quorum.write_set(EntryId(start));
        let more = write_set.clone().filter(|slot| open.contains(&slot.0)).count();
        let (zones, nodes) = distinct(write_set.filter_map(|slot| slots[slot.0]));
        spread.zones = add(spread.zones, (zones + more).min(zones_max));
        spread.nodes = add(spread.nodes, (nodes + more).min(nodes_max));
    }
    spread
}

/// The number of zones and of nodes among these locations, each up to the size of the largest ensemble.
pub(super) fn distinct<'a>(locations: impl Iterator<Item = Location<'a>>) -> (usize, usize) {
    let (mut zones, mut zone_count) = ([""; ENSEMBLE_SIZE_MAX], 0);
    let (mut nodes, mut node_count) = ([""; ENSEMBLE_SIZE_MAX], 0);
    for Location { zone, node } in locations {
        if zone_count < ENSEMBLE_SIZE_MAX && !zones[..zone_count].contains(&zone) {
            zones[zone_count] = zone;
            zone_count += 1;
        }
        if node_count < ENSEMBLE_SIZE_MAX
            && (node.is_empty() || !nodes[..node_count].contains(&node))
        {
            nodes[node_count] = node;
            node_count += 1;
        }
    }
    (zone_count, node_count)
}
