//! The zone rule: bookies of one zone may fail together, and so may those of one node. So the copies of an entry are placed in as many
//! zones as possible, and then on as many nodes as possible. Pure.
//!
//! **The zone rule** (EC6). A write set *spans* the zones and the nodes of the incarnations in its slots; a vacant slot, and a holder
//! that is not registered, count for neither. Of two fragments the one whose narrowest write set spans more zones is spread better,
//! then the one whose write sets span more zones in sum, and then likewise for nodes ([`Spread`]).
//! - The slots of a new ledger (W0), a change (EC3, R5) and a repair (A2) are chosen so that no other choice of the available
//!   candidates is spread better. Health, and then a random draw weighted by free space, decide only between equally spread choices.
//!   Filling a slot in the wrong zone or on the wrong node is preferred to leaving it vacant.
//! - An open ledger with two slots in one zone or on one node may not survive its loss. Its owner rolls it once a new one would be
//!   wider ([`is_too_narrow`]).
//! - A final fragment with two copies on one node has one of them moved ([`better_holder`], A5).
//! - A drain checks zones by itself (DC1).

use std::collections::BTreeSet;

use geminga_proto::ids::Incarnation;
use geminga_runtime::random::Random;

pub use super::spread::{Location, Span, Spread, shares_node, spread};
use super::{Available, BookieHealth, LedgerAge, ranked, search};
use crate::{metadata::Holder, quorum::Quorum};

/// The location of each slot's holder; none for vacant slots and for holders that are not registered.
#[must_use]
pub fn locations_of<'a>(slots: &[Holder], available: &'a [Available]) -> Vec<Option<Location<'a>>> {
    let location = |holder: &Holder| {
        available.iter().find(|a| Some(a.incarnation) == *holder).map(Available::location)
    };
    slots.iter().map(location).collect()
}

/// Whether some ensembles of these bookies can be spread better than others.
#[must_use]
pub fn has_failure_domains(available: &[Available]) -> bool {
    let mut nodes = BTreeSet::new();
    available.windows(2).any(|pair| pair[0].zone != pair[1].zone)
        || available.iter().any(|a| !a.node.is_empty() && !nodes.insert(&a.node))
}

/// The best spread that a new ledger can have on those of these bookies that take new ledgers.
fn spread_possible<'a>(
    quorum: Quorum,
    available: impl IntoIterator<Item = &'a Available>,
) -> Spread {
    let new = LedgerAge { generation: u32::MAX, created: None };
    let candidates: Vec<&Available> = available.into_iter().filter(|a| a.takes(new)).collect();
    let size = quorum.ensemble();
    let mut slots = vec![None; size];
    let vacant = size.saturating_sub(candidates.len());
    let vacates = |slot: usize| (slot + 1) * vacant / size > slot * vacant / size;
    let wanted: Vec<usize> = (0..size).filter(|slot| !vacates(*slot)).collect();
    for (slot, bookie) in assign(quorum, &vec![None; size], &wanted, &candidates) {
        slots[slot] = Some(bookie.location());
    }
    spread(quorum, &slots)
}

/// Whether the narrowest write set of a new ledger would span more zones than that of these slots, or as many zones and more nodes
/// (A3). Slots without a registered holder are left to re-replication.
///
/// A node that only a slow bookie would add is no reason, because the writer may have just left that bookie (EC1).
#[must_use]
pub fn is_too_narrow(quorum: Quorum, slots: &[Holder], available: &[Available]) -> bool {
    let locations = locations_of(slots, available);
    let now = spread(quorum, &locations);
    if locations.contains(&None) || now.zones.least.min(now.nodes.least) == quorum.write() {
        return false;
    }
    let adds_node = |new: Spread| new.zones >= now.zones && new.nodes.least > now.nodes.least;
    let is_sound =
        |a: &&Available| a.health == BookieHealth::Healthy || slots.contains(&Some(a.incarnation));
    let new = spread_possible(quorum, available);
    new.zones.least > now.zones.least
        || (adds_node(new) && adds_node(spread_possible(quorum, available.iter().filter(is_sound))))
}

/// Whether another bookie can take this slot without narrowing the spread.
pub(crate) fn has_equal_replacement(
    quorum: Quorum,
    slots: &[Holder],
    slot: usize,
    available: &[Available],
    ledger: LedgerAge,
) -> bool {
    let mut locations = locations_of(slots, available);
    let now = spread(quorum, &locations);
    let mut free =
        available.iter().filter(|a| a.takes(ledger) && !slots.contains(&Some(a.incarnation)));
    free.any(|candidate| {
        locations[slot] = Some(candidate.location());
        spread(quorum, &locations) >= now
    })
}

/// The one slot and its new holder that spread a fragment best, if that widens it over nodes and narrows it nowhere (A5). So a series
/// of such moves ends. None while a slot has no registered holder. Only healthy bookies are chosen, since nothing is urgent.
#[must_use]
pub fn better_holder(
    quorum: Quorum,
    slots: &[Holder],
    available: &[Available],
    ledger: LedgerAge,
    random: &Random,
) -> Option<(usize, Incarnation)> {
    let locations = locations_of(slots, available);
    if locations.contains(&None) || !shares_node(quorum, &locations) {
        return None;
    }
    let now = spread(quorum, &locations);
    let keeps = |new: Span, now: Span| new.least >= now.least && new.sum >= now.sum;
    let mut free = ranked(available, ledger, random);
    free.retain(|a| a.health == BookieHealth::Healthy && !slots.contains(&Some(a.incarnation)));
    // The bookies of a node give up equal shares.
    let mut order: Vec<usize> = (0..slots.len()).collect();
    random.shuffle(&mut order);
    let (mut best, mut moved) = ((now, None), locations.clone());
    for candidate in free {
        for &slot in &order {
            moved[slot] = Some(candidate.location());
            let new = spread(quorum, &moved);
            moved[slot] = locations[slot];
            let widens = new.nodes != now.nodes && keeps(new.nodes, now.nodes);
            if widens && keeps(new.zones, now.zones) && new > best.0 {
                best = (new, Some((slot, candidate.incarnation)));
            }
        }
    }
    best.1
}

/// Assigns candidates to the wanted slots: the best spread together with `fixed`, and among equal spreads the first
/// candidates. There are at least as many candidates as wanted slots.
pub(super) fn assign<'a>(
    quorum: Quorum,
    fixed: &[Option<Location<'a>>],
    wanted: &[usize],
    candidates: &[&'a Available],
) -> Vec<(usize, &'a Available)> {
    let locations: Vec<Location> = candidates.iter().copied().map(Available::location).collect();
    let ranks = search::assign(quorum, fixed, wanted, &locations);
    wanted.iter().zip(ranks).map(|(slot, rank)| (*slot, candidates[rank])).collect()
}

#[cfg(test)]
#[path = "zones_tests.rs"]
mod tests;
