//! The count of misplaced ledgers against a recount, and the offers of moves.

use geminga_ledger::{Fragment, LedgerOwner, Nonce, ensemble::BookieHealth};
use geminga_proto::ids::{EntryId, Epoch, SegmentId, TopicId};
use proptest::prelude::*;

use super::*;

fn closed(id: u64, holders: &[u32]) -> LedgerMetadata {
    let slots = holders.iter().map(|holder| Some(Incarnation(*holder))).collect();
    LedgerMetadata {
        id: LedgerId(id),
        state: LedgerState::Closed { last: Some(EntryId(9)), length: 1_000 },
        quorum: Quorum::new(holders.len(), 3, 2).expect("in order"),
        fragments: vec![Fragment { first_entry: EntryId(0), nonce: Nonce([0; 16]), slots }],
        owner: LedgerOwner {
            segment: SegmentId { topic: TopicId(1), segment: 0 },
            epoch: Epoch(1),
        },
        leaves_at_ms: 0,
    }
}

/// The nodes of the incarnations from 1 on. Node 0 is unknown.
fn nodes(numbers: &[u8]) -> Nodes {
    let known = (1..).zip(numbers).filter(|(_, node)| **node > 0);
    known.map(|(incarnation, node)| (Incarnation(incarnation), node.to_string())).collect()
}

fn bookies(nodes: &Nodes) -> Vec<Available> {
    let bookie = |(incarnation, node): (&Incarnation, &String)| Available {
        incarnation: *incarnation,
        writable: true,
        takes_urgent: true,
        draining: false,
        health: BookieHealth::Healthy,
        limbo: None,
        disk_free: 1,
        zone: String::new(),
        node: node.clone(),
    };
    nodes.iter().map(bookie).collect()
}

proptest! {
    #[test]
    fn the_count_is_right_unless_a_scan_is_asked_for(
        before in prop::collection::vec(0u8..6, 8),
        after in prop::collection::vec(0u8..6, 8),
        changes in prop::collection::vec(
            (0u64..4, prop::sample::subsequence((1u32..=8).collect::<Vec<_>>(), 3..=6)), 0..8,
        ),
    ) {
        let ledgers: BTreeMap<_, _> = changes.iter().cloned().collect();
        let recount = |nodes: &[u8]| {
            let shares = |holders: &&Vec<u32>| (0..holders.len()).any(|entry| {
                let node = |by: usize| nodes[holders[(entry + by) % holders.len()] as usize - 1];
                [(0, 1), (0, 2), (1, 2)].iter().any(|(a, b)| node(*a) > 0 && node(*a) == node(*b))
            });
            ledgers.values().filter(shares).count() as u64
        };
        let mut misplaced = Misplaced::new(nodes(&before), 10);
        for (id, holders) in &changes {
            misplaced.on_changed(&closed(*id, holders));
        }
        prop_assert_eq!(misplaced.count(), recount(&before));
        misplaced.on_nodes(&nodes(&after));
        prop_assert!(misplaced.is_stale() || misplaced.count() == recount(&after));
    }
}

#[test]
fn only_bookies_that_share_a_write_set_and_come_to_share_a_node_cost_a_scan() {
    let mut misplaced = Misplaced::new(nodes(&[1, 2, 3]), 10);
    misplaced.on_found(&closed(1, &[1, 2, 3]));
    misplaced.on_nodes(&nodes(&[1, 2, 3, 1]));
    misplaced.on_nodes(&nodes(&[4, 2, 3, 1]));
    assert!(!misplaced.is_stale());
    misplaced.on_nodes(&nodes(&[2, 2, 3, 1]));
    assert!(misplaced.is_stale());
}

#[test]
fn ledgers_beyond_the_capacity_are_counted_and_scanned_for_once_capacity_is_free() {
    let mut misplaced = Misplaced::new(nodes(&[1, 1, 2, 3]), 2);
    (1..=5).for_each(|id| misplaced.on_found(&closed(id, &[1, 2, 3])));
    misplaced.on_changed(&closed(5, &[1, 2, 3]));
    assert_eq!((misplaced.count(), misplaced.wants_more()), (5, false));
    misplaced.on_changed(&closed(1, &[1, 4, 3]));
    assert_eq!((misplaced.count(), misplaced.wants_more()), (4, true));
}

#[test]
fn offers_are_bounded_take_turns_and_leave_out_what_no_move_improves() {
    let (nodes, random) = (nodes(&[1, 1, 2, 3]), Random::from_seed(1));
    let mut misplaced = Misplaced::new(nodes.clone(), 1_000);
    misplaced.on_found(&LedgerMetadata { state: LedgerState::Open, ..closed(0, &[1, 2, 3]) });
    (1..=150).for_each(|id| misplaced.on_found(&closed(id, &[1, 2, 3])));
    let all = bookies(&nodes);
    assert_eq!(misplaced.offer(&all[..3], &random), []);
    assert!(misplaced.hopeful.is_empty() && misplaced.count() == 151);
    assert_eq!(misplaced.offer(&all, &random), (1..=100).map(LedgerId).collect::<Vec<_>>());
    let wrapped: Vec<_> = (101..=150).chain(1..=50).map(LedgerId).collect();
    assert_eq!(misplaced.offer(&all, &random), wrapped);
}
