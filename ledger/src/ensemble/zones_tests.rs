//! The zone rule, against brute force and in examples.

use proptest::prelude::*;

use super::*;
use crate::ensemble::{choose, replacements};

/// Whether `after`, which differs from `before` in some slots, keeps the zone rule: none of the registered bookies that may
/// take these slots of `ledger` would have given a better spread.
fn spread_kept(
    quorum: Quorum,
    before: &[Holder],
    after: &[Holder],
    available: &[Available],
    ledger: LedgerAge,
) -> bool {
    let changed = |slot: &usize| before[*slot] != after[*slot];
    let wanted: Vec<usize> = (0..before.len().min(after.len())).filter(changed).collect();
    let mut candidates: Vec<&Available> = available.iter().filter(|a| a.takes(ledger)).collect();
    candidates.retain(|a| !before.contains(&Some(a.incarnation)));
    let mut fixed = locations_of(before, available);
    for slot in &wanted {
        fixed[*slot] = None;
    }
    let mut best = fixed.clone();
    for (slot, bookie) in assign(quorum, &fixed, &wanted, &candidates) {
        best[slot] = Some(bookie.location());
    }
    spread(quorum, &locations_of(after, available)) >= spread(quorum, &best)
}

const NEW: LedgerAge = LedgerAge { generation: 0, created: None };
const NAMES: [&str; 5] = ["", "a", "b", "c", "d"];

fn bookies(zones: &[usize]) -> Vec<Available> {
    let bookie = |(i, zone): (usize, &usize)| Available {
        incarnation: Incarnation(i as u32 + 1),
        writable: true,
        takes_urgent: false,
        health: BookieHealth::Healthy,
        draining: false,
        limbo: None,
        disk_free: 100 * (i as u64 % 4),
        zone: NAMES[*zone].to_owned(),
        node: String::new(),
    };
    zones.iter().enumerate().map(bookie).collect()
}

/// Bookies by zone and node. Node 0 is unknown, and from node 4 on a name is the same in every zone.
fn on_nodes(places: &[(usize, usize)]) -> Vec<Available> {
    let mut all = bookies(&places.iter().map(|place| place.0).collect::<Vec<_>>());
    for (bookie, (zone, node)) in all.iter_mut().zip(places) {
        bookie.node = match node {
            0 => String::new(),
            1..4 => format!("{zone}-{node}"),
            _ => node.to_string(),
        };
    }
    all
}

/// Often with few zones and nodes, so that bookies share them.
fn any_places(count: std::ops::Range<usize>) -> impl Strategy<Value = Vec<(usize, usize)>> {
    (1usize..=5, 1usize..=6).prop_flat_map(move |(zones, nodes)| {
        prop::collection::vec((0..zones, 0..nodes), count.clone())
    })
}

fn holders(numbers: &[u32]) -> Vec<Holder> {
    numbers.iter().map(|number| Some(Incarnation(*number))).collect()
}

/// The best spread of all ways to fill the slots `open` from `free`, by trying them all.
fn brute_force<'a>(
    quorum: Quorum,
    zones: &mut Vec<Option<Location<'a>>>,
    open: &[usize],
    free: &mut Vec<&'a Available>,
) -> Spread {
    let Some((slot, rest)) = open.split_first() else { return spread(quorum, zones) };
    let mut best = Spread::default();
    for i in 0..free.len() {
        let bookie = free.remove(i);
        zones[*slot] = Some(bookie.location());
        best = best.max(brute_force(quorum, zones, rest, free));
        zones[*slot] = None;
        free.insert(i, bookie);
    }
    best
}

fn any_quorum() -> impl Strategy<Value = Quorum> {
    (1usize..=5, 1usize..=5, 1usize..=5)
        .prop_filter_map("in order", |(e, w, a)| Quorum::new(e, w, a).ok())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn a_new_ledger_is_spread_as_well_as_can_be(
        quorum in any_quorum(), places in any_places(1..8), seed: u64,
    ) {
        let all = on_nodes(&places);
        let Ok(slots) = choose(quorum, &all, NEW, &Random::from_seed(seed)) else { return Ok(()) };
        let open: Vec<usize> = (0..slots.len()).filter(|i| slots[*i].is_some()).collect();
        let mut free: Vec<&Available> = all.iter().collect();
        let best = brute_force(quorum, &mut vec![None; slots.len()], &open, &mut free);
        prop_assert_eq!(spread(quorum, &locations_of(&slots, &all)), best);
        prop_assert_eq!(spread_possible(quorum, &all), best);
    }

    #[test]
    fn replacements_keep_the_zone_rule(
        quorum in any_quorum(),
        places in any_places(5..12),
        wanted in prop::collection::btree_set(0usize..5, 0..4),
        gone: bool, seed: u64,
    ) {
        let all = on_nodes(&places);
        let before: Vec<Holder> =
            (1..=quorum.ensemble() as u32).map(|i| (i != 2).then_some(Incarnation(i))).collect();
        let wanted: Vec<usize> =
            wanted.into_iter().filter(|slot| *slot < quorum.ensemble()).rev().collect();
        // Perhaps the first holder's registration is gone: it counts for no zone.
        let all = &all[usize::from(gone)..];
        let random = Random::from_seed(seed);
        let chosen = replacements(quorum, &before, &wanted, all, NEW, &random);
        let mut free: Vec<&Available> =
            all.iter().filter(|a| !before.contains(&Some(a.incarnation))).collect();
        prop_assert_eq!(chosen.len(), wanted.len().min(free.len()), "rather filled than empty");
        let filled: Vec<usize> = chosen.iter().map(|(slot, _)| *slot).collect();
        prop_assert_eq!(&filled[..], &wanted[..filled.len()], "the most urgent first");
        let mut after = before.clone();
        let mut open = locations_of(&before, all);
        for (slot, incarnation) in &chosen {
            prop_assert!(!before.contains(&Some(*incarnation)) && !after.contains(&Some(*incarnation)));
            after[*slot] = Some(*incarnation);
            open[*slot] = None;
        }
        let best = brute_force(quorum, &mut open, &filled, &mut free);
        prop_assert_eq!(spread(quorum, &locations_of(&after, all)), best);
        prop_assert!(spread_kept(quorum, &before, &after, all, NEW));
    }

    #[test]
    fn a_rolled_ledger_is_wider_and_is_not_rolled_again(
        quorum in any_quorum(), places in any_places(5..10), seed: u64,
    ) {
        let all = on_nodes(&places);
        let before = holders(&[1, 2, 3, 4, 5][..quorum.ensemble()]);
        let after = choose(quorum, &all, NEW, &Random::from_seed(seed)).expect("enough");
        prop_assert!(!is_too_narrow(quorum, &after, &all));
        if is_too_narrow(quorum, &before, &all) {
            let of = |slots| spread(quorum, &locations_of(slots, &all));
            prop_assert!(of(&after) > of(&before) && has_failure_domains(&all));
        }
    }

    #[test]
    fn moves_widen_a_fragment_over_nodes_keep_its_zones_and_end(
        quorum in any_quorum(), places in any_places(5..10), seed: u64,
    ) {
        let (all, random) = (on_nodes(&places), Random::from_seed(seed));
        let mut slots = holders(&[1, 2, 3, 4, 5][..quorum.ensemble()]);
        while let Some((slot, to)) = better_holder(quorum, &slots, &all, NEW, &random) {
            prop_assert!(!slots.contains(&Some(to)));
            let before = spread(quorum, &locations_of(&slots, &all));
            slots[slot] = Some(to);
            let after = spread(quorum, &locations_of(&slots, &all));
            prop_assert!(after.nodes.sum > before.nodes.sum || after.nodes.least > before.nodes.least);
            prop_assert!(after.nodes.least >= before.nodes.least);
            prop_assert!(after.zones.least >= before.zones.least && after.zones.sum >= before.zones.sum);
        }
        // Without striping, and with each node in one zone, the moves end on as many nodes as a new ledger gets.
        if quorum.write() == quorum.ensemble() && places.iter().all(|place| place.1 < 4) {
            let end = spread(quorum, &locations_of(&slots, &all));
            prop_assert_eq!(end.nodes, spread_possible(quorum, &all).nodes);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 8, ..ProptestConfig::default() })]

    #[test]
    fn large_ensembles_are_chosen_in_bounded_time_and_never_badly(
        zones in prop::collection::vec(1usize..5, 16..40), seed: u64,
    ) {
        let quorum = Quorum::new(16, 4, 3).expect("in order");
        let all = bookies(&zones);
        let slots = choose(quorum, &all, NEW, &Random::from_seed(seed)).expect("enough");
        let at_hand = zones.iter().collect::<std::collections::BTreeSet<_>>().len();
        let spread = spread(quorum, &locations_of(&slots, &all));
        prop_assert!(spread.zones.least >= at_hand.min(2), "{:?} of {} zones", spread, at_hand);
    }
}

#[test]
fn three_zones_hold_one_copy_each_and_the_lost_zone_is_filled_from_itself() {
    let random = Random::from_seed(1);
    let quorum = Quorum::default();
    let all = bookies(&[1, 1, 1, 2, 3, 3]);
    for _ in 0..20 {
        let slots = choose(quorum, &all, NEW, &random).expect("enough");
        let zones = locations_of(&slots, &all);
        assert_eq!(spread(quorum, &zones).zones, Span { least: 3, sum: 9 }, "{zones:?}");
        let in_c = Some(Location { zone: "c", node: "" });
        let lost = zones.iter().position(|zone| *zone == in_c).expect("one in c");
        let chosen = replacements(quorum, &slots, &[lost], &all, NEW, &random);
        assert_eq!(locations_of(&[Some(chosen[0].1)], &all), [in_c]);
    }
}

#[test]
fn a_copy_in_the_wrong_zone_and_a_decommission_that_costs_a_zone_are_noticed() {
    let quorum = Quorum::default();
    let all = bookies(&[1, 2, 3, 1, 3]);
    let i = |n| Some(Incarnation(n));
    let kept = |after: &[Holder]| spread_kept(quorum, &[i(1), i(2), i(3)], after, &all, NEW);
    assert!(kept(&[i(1), i(2), i(5)]), "c for c");
    assert!(!kept(&[i(1), i(2), i(4)]), "a for c, though c has another");
    let without = |n| {
        let rest: Vec<_> = all.iter().filter(|a| Some(a.incarnation) != i(n)).cloned().collect();
        spread_possible(quorum, &rest)
    };
    assert_eq!(without(1), spread_possible(quorum, &all));
    assert!(without(2) < spread_possible(quorum, &all), "the last one of its zone");
}

#[test]
fn with_one_bookie_in_each_of_three_zones_ledgers_are_created_without_any_one_zone() {
    let quorum = Quorum::default();
    for left in [[1, 2], [1, 3], [2, 3]] {
        let all = bookies(&left);
        let slots = choose(quorum, &all, NEW, &Random::from_seed(1)).expect("Qa is there");
        assert_eq!(spread(quorum, &locations_of(&slots, &all)).zones.least, quorum.ack());
    }
}

#[test]
fn two_slots_in_one_zone_are_too_narrow_only_while_a_third_zone_takes_ledgers() {
    let narrow = |slots: [u32; 3], all: &[Available]| {
        is_too_narrow(Quorum::default(), &slots.map(|n| Some(Incarnation(n))), all)
    };
    let mut all = bookies(&[1, 1, 2, 3]);
    assert!(narrow([1, 2, 3], &all));
    assert!(!narrow([1, 3, 4], &all));
    assert!(!narrow([1, 2, 3], &all[..3]), "the third zone is down");
    assert!(!narrow([1, 3, 4], &all[1..]), "a holder restarts");
    assert!(!narrow([1, 2, 3], &bookies(&[0, 0, 0, 0])), "no zones");
    all[3].draining = true;
    assert!(!narrow([1, 2, 3], &all));
}

/// Within a zone, and between zones of which not all are needed.
#[test]
fn among_equal_spreads_free_space_weighs() {
    let mut all = bookies(&[1, 1, 2, 2, 3, 3, 4, 4]);
    for (i, bookie) in all.iter_mut().enumerate() {
        bookie.disk_free = if i % 2 == 0 { 9 << 30 } else { 1 << 30 };
    }
    let random = Random::from_seed(4);
    let mut copies = [0; 8];
    for _ in 0..1_000 {
        let slots = choose(Quorum::default(), &all, NEW, &random).expect("enough");
        assert_eq!(spread(Quorum::default(), &locations_of(&slots, &all)).zones.least, 3);
        slots.into_iter().flatten().for_each(|at| copies[at.0 as usize - 1] += 1);
    }
    for pair in copies.chunks(2) {
        assert!((650..850).contains(&(pair[0] + pair[1])), "zones are alike: {copies:?}");
        assert!(pair[0] > 5 * pair[1] && pair[1] > 20, "{copies:?}");
    }
}

#[test]
fn among_200_bookies_no_write_set_shares_a_node() {
    let random = Random::from_seed(1);
    for (zones, nodes) in [(1, 200), (3, 200), (1, 8), (2, 16)] {
        let mut all = bookies(&(0..200).map(|i| i % nodes % zones).collect::<Vec<_>>());
        (0..).zip(&mut all).for_each(|(i, bookie)| bookie.node = format!("n{}", i % nodes));
        for (ensemble, write) in [(3, 3), (5, 3), (5, 5), (16, 4)] {
            let quorum = Quorum::new(ensemble, write, 2).expect("in order");
            let slots = choose(quorum, &all, NEW, &random).expect("enough");
            let found = locations_of(&slots, &all);
            assert!(!shares_node(quorum, &found), "{quorum:?}: {found:?}");
        }
    }
}

#[test]
fn a_zone_is_worth_more_than_a_node() {
    let all = on_nodes(&[(1, 4), (2, 4), (3, 1), (3, 2)]);
    let slots = choose(Quorum::default(), &all, NEW, &Random::from_seed(1)).expect("enough");
    assert!(slots.contains(&Some(Incarnation(1))) && slots.contains(&Some(Incarnation(2))));
    assert!(!is_too_narrow(Quorum::default(), &slots, &all));
    assert_eq!(better_holder(Quorum::default(), &slots, &all, NEW, &Random::from_seed(1)), None);
}

#[test]
fn two_slots_on_one_node_are_changed_only_while_a_healthy_bookie_on_another_takes_ledgers() {
    let changes = |slots: [u32; 3], all: &[Available]| {
        let (quorum, slots) = (Quorum::default(), holders(&slots));
        let moved = better_holder(quorum, &slots, all, NEW, &Random::from_seed(1));
        assert_eq!(is_too_narrow(quorum, &slots, all), moved.is_some());
        moved.map(|(slot, to)| (slot < 2, to.0))
    };
    let mut all = on_nodes(&[(0, 1), (0, 1), (0, 2), (0, 3)]);
    assert_eq!(changes([1, 2, 3], &all), Some((true, 4)));
    assert_eq!(changes([1, 3, 4], &all), None);
    assert_eq!(changes([1, 2, 3], &all[..3]), None, "the third node is down");
    assert_eq!(changes([1, 2, 3], &all[1..]), None, "a holder restarts");
    assert_eq!(changes([1, 2, 3], &on_nodes(&[(0, 0); 4])), None, "machines of their own");
    assert!(has_failure_domains(&all) && !has_failure_domains(&all[1..]));
    all[3].health = BookieHealth::Slow;
    assert_eq!(changes([1, 2, 3], &all), None);
}

#[test]
fn a_slow_bookie_is_preferred_to_a_second_copy_on_one_node_and_only_to_that() {
    let chosen = |all: &[Available], seed| {
        let slots = choose(Quorum::default(), all, NEW, &Random::from_seed(seed)).expect("enough");
        slots.contains(&Some(Incarnation(1)))
    };
    let mut all = on_nodes(&[(0, 1), (0, 2), (0, 2), (0, 3), (0, 3), (0, 1)]);
    all[0].health = BookieHealth::Slow;
    assert!((0..50).all(|seed| chosen(&all[..5], seed) && !chosen(&all, seed)));
}
