use proptest::prelude::*;

use super::*;

const OFFSETS: u64 = 7_600;
const CHANGED: u64 = 5_000;

fn runs_of(model: &[bool], inside: bool, start: u64, end: u64) -> Vec<(u64, u64)> {
    let mut runs: Vec<(u64, u64)> = Vec::new();
    for offset in (start..end).filter(|offset| model[*offset as usize] == inside) {
        match runs.last_mut() {
            Some(last) if last.1 == offset => last.1 += 1,
            _ => runs.push((offset, offset + 1)),
        }
    }
    runs
}

proptest! {
    #[test]
    fn it_holds_the_same_offsets_as_a_plain_set(
        stride in prop_oneof![1u64..9, 25u64..45],
        changes in prop::collection::vec(
            (any::<bool>(), 0..CHANGED, prop_oneof![20 => 0u64..4, 4 => 0u64..300, 1 => 0u64..2_500]), 0..60,
        ),
    ) {
        let mut model: Vec<bool> = (0..OFFSETS).map(|at| at < CHANGED && at % stride == 0).collect();
        let mut set = OffsetSet::default();
        set.extend((0..CHANGED).filter(|at| at % stride == 0).map(|at| (at, at + 1)));
        for (add, start, len) in changes {
            if add { set.insert(start, start + len) } else { set.remove(start, start + len) }
            model[start as usize..(start + len) as usize].fill(add);
            let all = runs_of(&model, true, 0, OFFSETS);
            prop_assert_eq!(&set.iter().collect::<Vec<_>>(), &all);
            prop_assert_eq!((set.runs(), set.last()), (all.len(), all.last().copied()));
            prop_assert_eq!(set.len(), all.iter().map(|run| run.1 - run.0).sum::<u64>());
            let (from, to) = (start / 2, start + 5);
            prop_assert_eq!(set.within(from, to).collect::<Vec<_>>(), runs_of(&model, true, from, to));
            prop_assert_eq!(set.gaps(from, to).collect::<Vec<_>>(), runs_of(&model, false, from, to));
            let inside = model[from as usize..to as usize].iter().filter(|inside| **inside).count();
            prop_assert_eq!(set.count(from, to), inside as u64);
            let bits = (0..64_usize).map(|bit| u64::from(model[from as usize + bit]) << bit);
            prop_assert_eq!(set.word(from), bits.sum::<u64>());
            prop_assert_eq!(set.bytes, set.leaves.values().map(Leaf::bytes).sum::<usize>());
            let next = |inside: bool| (from..OFFSETS).find(|at| model[*at as usize] == inside);
            prop_assert_eq!(set.next_inside(from), next(true));
            prop_assert_eq!(Some(set.next_outside(from)), next(false));
            prop_assert_eq!(set.contains(from), model[from as usize]);
        }
    }

    #[test]
    fn foreign_bytes_unpack_without_a_panic(from: u64, bytes: Vec<u8>) {
        let mut set = OffsetSet::default();
        set.extend(unpack(from, &bytes));
        prop_assert!(set.iter().all(|run| from <= run.0 && run.0 < run.1));
    }
}

#[test]
fn few_changes_in_random_order_pack_a_whole_leaf_again() {
    const CHANGES: u64 = 20_000;
    // With the larger width, gaps and lengths take several bytes.
    for width in [1, 1_000] {
        let (mut set, mut packed_again) = (OffsetSet::default(), 0);
        for n in 0..CHANGES {
            let start = n * 7_919 % CHANGES * width;
            if !set.edit_leaf(start, start + width, true) {
                packed_again += 1;
                set.insert(start, start + width);
            }
            assert_eq!(set.len(), (n + 1) * width);
        }
        assert_eq!(set.iter().collect::<Vec<_>>(), [(0, CHANGES * width)]);
        assert!(packed_again < CHANGES / 5, "{packed_again} of {CHANGES}");
    }
}

#[test]
fn leaves_stay_full_and_small_when_most_gaps_close() {
    let mut set = OffsetSet::default();
    for offset in (0..100_000).step_by(2) {
        set.insert(offset, offset + 1);
    }
    for offset in (1..100_000).step_by(2).filter(|offset| offset % 100 != 99) {
        set.insert(offset, offset + 1);
    }
    assert_eq!((set.runs(), set.bytes - LEAF_BYTES * set.leaves.len()), (1_000, 2_000));
    assert!(set.leaves.len() <= 1 + 1_000 / LEAF_RUNS_MIN, "{} leaves", set.leaves.len());
}

#[test]
fn holes_take_at_most_two_bits_for_each_offset_in_whatever_order_they_come() {
    const END: u64 = 100_000;
    let mixed = |n: &u64| (n * n).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut random: Vec<u64> = (0..END).collect();
    random.sort_by_key(mixed);
    let ascending: Vec<u64> = (0..2).flat_map(|first| (first..END).step_by(2)).collect();
    let descending: Vec<u64> = ascending.iter().rev().copied().collect();
    for order in [random, ascending, descending] {
        let (mut acked, mut left) = (OffsetSet::default(), OffsetSet::default());
        left.insert(0, END);
        for (n, offset) in order.into_iter().enumerate() {
            acked.insert(offset, offset + 1);
            left.remove(offset, offset + 1);
            assert!(
                acked.bytes().max(left.bytes()) <= END / 4,
                "{n}: {} {}",
                acked.bytes,
                left.bytes
            );
            if n % 5_000 == 0 {
                assert!(acked.gaps(0, END).eq(left.iter()));
                assert_eq!((acked.len(), acked.runs()), (n as u64 + 1, acked.iter().count()));
            }
        }
        assert_eq!((acked.runs(), left.bytes()), (1, 0));
    }
}

#[test]
fn offsets_leave_the_front_of_the_lowest_leaf_in_place() {
    let mut set = OffsetSet::default();
    set.insert(0, 1_000);
    set.extend((1..200).map(|n| (n * 10_000, n * 10_000 + 1)));
    assert!((0..999).all(|offset| set.edit_leaf(offset, offset + 1, false)));
    assert_eq!((set.next_inside(0), set.len(), set.runs()), (Some(999), 200, 200));
    set.insert(0, 2);
    assert_eq!(set.within(0, 10_000).collect::<Vec<_>>(), [(0, 2), (999, 1_000)]);
}
