use proptest::prelude::*;

use super::*;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

#[test]
fn memory_is_zeroed_keeps_its_content_when_it_grows_and_is_counted() {
    let before = ALLOCATIONS.total();
    let mut bytes = std::hint::black_box(vec![0u8; 3]);
    bytes.resize(1 << 20, 7);
    assert_eq!(std::hint::black_box(bytes)[..4], [0, 0, 0, 7]);
    assert!(ALLOCATIONS.total() >= before + 2);
}

#[test]
fn a_piece_writer_keeps_the_bytes_written_into_its_spare_capacity() {
    let mut writer = PieceWriter::default();
    writer.put_u8(1);
    writer.put_bytes(7, 5_000); // goes through `chunk_mut` and `advance_mut`
    assert_eq!(writer.take().chunk(), [&[1u8][..], &[7; 5_000][..]].concat());
}

proptest! {
    #[test]
    fn leases_never_share_a_byte_and_all_memory_comes_back(
        steps in prop::collection::vec((any::<bool>(), prop_oneof![Just(0usize), 0..90_000usize]), 1..40)
    ) {
        let arena = Arena::new(256 << 10).expect("mapped");
        let mut held: Vec<(u8, Lease)> = Vec::new();
        for (mark, (gives_back, length)) in (1u8..).zip(steps) {
            if gives_back && !held.is_empty() {
                let (mark, lease) = held.swap_remove(length % held.len());
                prop_assert!(lease.as_ref().iter().all(|byte| *byte == mark));
            } else if let Some(mut lease) = arena.lend(length) {
                prop_assert_eq!(lease.as_ref().len(), length);
                lease.as_mut().fill(mark);
                held.push((mark, lease));
            }
        }
        for (mark, lease) in held {
            prop_assert!(lease.as_ref().iter().all(|byte| *byte == mark));
        }
        prop_assert_eq!(&arena.state.lock().free, &BTreeMap::from([(0, 256 << 10)]));
    }
}
