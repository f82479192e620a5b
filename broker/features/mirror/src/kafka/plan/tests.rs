use std::{collections::BTreeMap, ops::Range};

use bytes::{Bytes, BytesMut};
use geminga_kafka_protocol::{messages::AbortedTransaction, wire::Records};
use geminga_proto::ids::Offset;
use geminga_records::kafka::{Batch, skip};
use kafka_protocol::records::{
    Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use proptest::{collection::vec, prelude::*};

use super::*;

const ABORT: &[u8] = &[0, 0, 0, 0];
const COMMIT: &[u8] = &[0, 0, 0, 1];

/// A batch by another implementation. Producer 0 uses no transactions.
fn batch(offsets: impl IntoIterator<Item = i64>, producer_id: i64, key: &'static [u8]) -> Bytes {
    let records = offsets.into_iter().map(|offset| Record {
        transactional: producer_id > 0,
        control: [ABORT, COMMIT].contains(&key),
        delete_horizon: false,
        partition_leader_epoch: 0,
        producer_id,
        producer_epoch: 0,
        timestamp_type: TimestampType::Creation,
        offset,
        sequence: offset as i32,
        timestamp: 1_000,
        key: Some(Bytes::from_static(key)),
        value: None,
        headers: Default::default(),
    });
    let (mut bytes, options) =
        (BytesMut::new(), RecordEncodeOptions { version: 2, compression: Compression::None });
    RecordBatchEncoder::encode(&mut bytes, &records.collect::<Vec<_>>(), &options)
        .expect("encoded");
    bytes.freeze()
}

fn fingerprint(bytes: &Bytes) -> Fingerprint {
    Fingerprint::of(Batch::of(bytes).expect("a batch"))
}

fn answer(batches: &[Bytes]) -> FetchedPartition {
    FetchedPartition { records: Records::of(batches.concat().into()), ..Default::default() }
}

/// A partition of Kafka.
#[derive(Default)]
struct Log {
    /// By their ends.
    batches: BTreeMap<i64, Bytes>,
    committed: BTreeMap<i64, Bytes>,
    open: BTreeMap<i64, Vec<Range<i64>>>,
    /// Each with the offset of its marker.
    aborted: Vec<(AbortedTransaction, i64)>,
    end: i64,
}

impl Log {
    fn append(&mut self, count: i64, producer: i64, key: &'static [u8]) -> Range<i64> {
        let offsets = self.end..self.end + count;
        self.end = offsets.end;
        self.batches.insert(self.end, batch(offsets.clone(), producer, key));
        offsets
    }

    fn write(&mut self, producer: i64, count: i64) {
        let offsets = self.append(count, producer, b"k");
        self.committed.insert(self.end, self.batches[&self.end].clone());
        if producer > 0 {
            self.open.entry(producer).or_default().push(offsets);
        }
    }

    fn finish(&mut self, producer_id: i64, outcome: &'static [u8]) {
        let Some(written) = self.open.remove(&producer_id) else { return };
        let marker = self.append(1, producer_id, outcome).start;
        if outcome == ABORT {
            self.aborted
                .push((AbortedTransaction { producer_id, first_offset: written[0].start }, marker));
            self.committed.retain(|end, _| written.iter().all(|offsets| offsets.end != *end));
        }
    }

    /// The first batch is whole, and the last may be cut.
    fn fetch(&self, offset: i64, more_bytes: usize) -> FetchedPartition {
        let batches: Vec<_> =
            self.batches.range(offset + 1..).map(|(_, bytes)| bytes.clone()).collect();
        let mut fetched = answer(&batches);
        fetched.records.0[0].truncate(batches.first().map_or(0, Bytes::len) + more_bytes);
        let aborted = self.aborted.iter().filter(|(_, marker)| *marker >= offset);
        FetchedPartition {
            high_watermark: self.end,
            last_stable_offset: self
                .open
                .values()
                .map(|written| written[0].start)
                .min()
                .unwrap_or(self.end),
            aborted_transactions: Some(aborted.map(|(aborted, _)| aborted.clone()).collect()),
            ..fetched
        }
    }
}

proptest! {
    #[test]
    fn the_copy_has_exactly_the_committed_batches_through_holes_cut_answers_and_restarts(
        start in 0..3_i64,
        events in vec((0..8_u8, 0..3_i64, 1..4_i64, 0..400_usize), 0..60),
    ) {
        let (mut log, mut copy) = (Log { end: start, ..Log::default() }, Vec::<Bytes>::new());
        let mut planner = Planner::new(0, None, start);
        let fetch = |planner: &mut Planner, log: &Log, more_bytes: usize| {
            let fetched = log.fetch(planner.position, more_bytes);
            planner.plan(&fetched).expect("the same log").into_iter().map(FetchedBatch::into_bytes)
        };
        for (event, producer, count, more_bytes) in events {
            match event {
                0 | 1 => log.write(producer, count),
                2 => {
                    log.end += count;
                    log.write(producer, count);
                }
                3 => log.finish(producer, COMMIT),
                4 => log.finish(producer, ABORT),
                5 => planner = Planner::new(planner.end, copy.last().map(fingerprint), start),
                _ => copy.extend(fetch(&mut planner, &log, more_bytes)),
            }
        }
        log.finish(1, COMMIT);
        log.finish(2, ABORT);
        copy.extend(fetch(&mut planner, &log, 1 << 20));
        prop_assert_eq!(planner.end, log.end);
        prop_assert_eq!(copy, Vec::from_iter(log.committed.into_values()));
    }
}

/// The copy has a batch at 3..6 and a gap at 6.
fn after_restart(source: &[Bytes]) -> Result<usize, Stop> {
    let mut planner = Planner::new(7, Some(fingerprint(&batch(3..6, 1, b"k"))), 0);
    assert_eq!(planner.position, 3);
    planner.plan(&answer(source)).map(|batches| batches.len())
}

#[test]
fn a_source_that_was_truncated_and_written_again_has_diverged() {
    assert_eq!(after_restart(&[batch(3..6, 1, b"x")]), Err(Stop::Diverged(3)));
    assert_eq!(after_restart(&[batch(2..9, 1, b"k")]), Err(Stop::Diverged(2)));
    assert_eq!(after_restart(&[batch([3], 1, ABORT)]), Err(Stop::Diverged(3)));
    assert_eq!(after_restart(&[batch(3..6, 1, b"k"), batch([6], 0, b"k")]), Err(Stop::Diverged(6)));
}

#[test]
fn compaction_of_the_last_copied_batch_is_no_divergence() {
    let next = || batch([7], 0, b"k");
    assert_eq!(after_restart(&[batch([3, 5], 1, b"k"), batch([6], 1, COMMIT), next()]), Ok(1));
    assert_eq!(after_restart(&[next()]), Ok(1));
}

#[test]
fn a_batch_whose_records_lie_below_the_position_is_a_gap() {
    let mut planner = Planner::new(0, None, 0);
    assert_eq!(planner.plan(&answer(&skip(Offset(0), Offset(9)))), Ok(Vec::new()));
    assert_eq!((planner.position, planner.end), (9, 9));
}

#[test]
fn deleted_records_of_the_first_batch_are_not_copied_and_that_is_no_divergence() {
    let whole = answer(&[batch(0..5, 0, b"k")]);
    let copied = Planner::new(0, None, 3).plan(&whole).expect("planned").remove(0).into_bytes();
    let records = Batch::of(&copied).expect("a batch").inflate().expect("records");
    let places: Vec<u32> = records.iter().map(|record| record.expect("a record").place).collect();
    assert_eq!(places, [3, 4]);
    for source in [whole, answer(&[batch([0, 4], 0, b"k")])] {
        assert_eq!(Planner::new(5, Some(fingerprint(&copied)), 3).plan(&source), Ok(Vec::new()));
    }
}

#[test]
fn a_damaged_batch_is_never_skipped() {
    let mut damaged = batch([1], 0, b"k").to_vec();
    damaged[22] ^= 0x20; // it would pass for a marker
    let source = [batch([0], 0, b"k"), damaged.into(), batch([2], 0, b"k")];
    let mut planner = Planner::new(0, None, 0);
    assert_eq!(planner.plan(&answer(&source)).map(|batches| batches.len()), Ok(1));
    assert_eq!(planner.plan(&answer(&source[1..])), Err(Stop::Unfit(Unfit::Corrupt)));
    assert_eq!(planner.end, 1);
}

#[test]
fn a_replica_that_has_compacted_less_has_not_diverged() {
    for (leader_epoch, outcome) in [(0, Ok(Vec::new())), (1, Err(Stop::Diverged(6)))] {
        let (last, mut in_gap) = (batch(3..6, 0, b"k"), batch([6], 0, b"k").to_vec());
        in_gap[15] = leader_epoch;
        let mut planner =
            Planner { is_compacted: true, ..Planner::new(7, Some(fingerprint(&last)), 0) };
        assert_eq!(planner.plan(&answer(&[last, in_gap.into()])), outcome);
    }
}

#[test]
fn holes_after_the_first_answer_count_as_removed_and_markers_do_not() {
    let mut planner = Planner::new(0, None, 0);
    planner.plan(&answer(&[batch([5], 1, b"k")])).expect("planned");
    assert_eq!(planner.removed, 0);
    planner.plan(&answer(&[batch([6], 1, COMMIT), batch([9, 11], 0, b"k")])).expect("planned");
    assert_eq!(planner.removed, 3);
}

#[test]
fn a_tail_that_was_compacted_away_is_a_gap_unless_the_source_may_have_held_it_back() {
    let after = |is_compacted: bool, is_served_first: bool, has_read: bool| {
        let last = Some(fingerprint(&batch(3..6, 0, b"k")));
        let mut planner = Planner { is_compacted, is_served_first, ..Planner::new(6, last, 0) };
        let aborted_transactions = has_read.then(Vec::new);
        let empty = FetchedPartition {
            high_watermark: 12,
            last_stable_offset: 9,
            aborted_transactions,
            ..Default::default()
        };
        for _ in 0..EMPTY_ANSWERS {
            assert_eq!(planner.end, 6);
            assert_eq!(planner.plan(&empty), Ok(Vec::new()));
        }
        planner
    };
    for planner in [after(false, true, false), after(true, false, false), after(true, true, true)] {
        assert_eq!(planner.end, 6);
    }
    for (next, outcome) in [(9, Ok(1)), (8, Err(Stop::Diverged(8)))] {
        let mut planner = after(true, true, false);
        assert_eq!((planner.end, planner.removed), (9, 3));
        assert_eq!(planner.plan(&answer(&[batch([next], 0, b"k")])).map(|all| all.len()), outcome);
    }
}
