use bytes::{Bytes, BytesMut};
use geminga_proto::{
    ids::Offset,
    key_hash::key_hash,
    records::BATCH_BYTES_MAX,
    storage::v1::EntryHeader,
    v1::{self, PayloadFormat},
};
use proptest::{collection, option, prelude::*, sample};
use prost::Message;

use super::{inflate::INFLATED_BYTES_MAX, other_side::*, *};
use crate::{StoredBatch, as_native, kept_runs};

const BASE: Offset = Offset(1_000);
const PUBLISHED_MS: u64 = 777;

#[derive(Clone, Copy, Debug)]
enum Packing {
    Theirs(Compression),
    /// As librdkafka sends it.
    BareSnappy,
}

const PLAIN: Packing = Packing::Theirs(Compression::None);
const ZSTD: Packing = Packing::Theirs(Compression::Zstd);
const PACKINGS: &[Packing] = &[
    PLAIN,
    Packing::Theirs(Compression::Gzip),
    Packing::Theirs(Compression::Snappy),
    Packing::BareSnappy,
    Packing::Theirs(Compression::Lz4),
    ZSTD,
];

fn packed(all: &[Said], packing: Packing) -> Bytes {
    let Packing::Theirs(compression) = packing else {
        let plain = packed(all, PLAIN);
        return with_records(
            &plain,
            2,
            &snap::raw::Encoder::new().compress_vec(&plain[RECORDS_AT..]).expect("packed"),
        );
    };
    produced(all, compression, None)
}

fn with_records(batch: &Bytes, codec: u16, records: &[u8]) -> Bytes {
    changed(&[&batch[..RECORDS_AT], records].concat(), ATTRIBUTES_AT, &codec.to_be_bytes())
}

/// With a checksum that fits.
fn changed(batch: &[u8], at: usize, field: &[u8]) -> Bytes {
    let mut batch = BytesMut::from(batch);
    batch[at..at + field.len()].copy_from_slice(field);
    sealed(batch)
}

fn stored(payload: Bytes, count: usize, format: PayloadFormat) -> StoredBatch {
    let header = EntryHeader {
        base_offset: BASE.0,
        count: count as u32,
        publish_time_ms: PUBLISHED_MS,
        format: format.into(),
        uncompressed_size: payload.len() as u32,
        ..EntryHeader::default()
    };
    StoredBatch { base_offset: BASE, header, payload }
}

fn entry(all: &[Said], packing: Packing) -> StoredBatch {
    stored(packed(all, packing), all.len(), PayloadFormat::KafkaV2)
}

fn in_native_form(batch: &StoredBatch) -> Vec<StoredBatch> {
    as_native(vec![batch.clone()], PayloadFormat::Native, BASE, usize::MAX, || ()).0
}

fn fetch(batch: &StoredBatch) -> Vec<(u64, Said)> {
    fetched(as_kafka(batch).expect("sound"), batch.base_offset)
}

fn numbered(all: &[Said]) -> Vec<(u64, Said)> {
    (BASE.0..).zip(all.iter().cloned()).collect()
}

/// Reduces records to what the native format keeps. It loses null headers and the order of headers with different names, and
/// replaces a missing time by the publish time.
fn levelled(mut all: Vec<(u64, Said)>) -> Vec<(u64, Said)> {
    for (_, said) in &mut all {
        said.headers.sort();
        said.headers
            .iter_mut()
            .for_each(|(_, value)| *value = Some(value.take().unwrap_or_default()));
        said.time_ms = if said.time_ms < 0 { PUBLISHED_MS as i64 } else { said.time_ms };
    }
    all
}

fn any_records() -> impl Strategy<Value = Vec<Said>> {
    let bytes = || {
        let any_bytes = collection::vec(any::<u8>(), 0..200).prop_map(Bytes::from);
        option::weighted(
            0.8,
            prop_oneof![Just(Bytes::new()), "[aü]{0,90}".prop_map(Bytes::from), any_bytes],
        )
    };
    let time_ms =
        prop_oneof![Just(-1), Just(0), 1_700_000_000_000..1_700_000_001_000i64, 0..i64::MAX];
    let one = (bytes(), bytes(), time_ms, collection::btree_map("[a-cü]{0,2}", bytes(), 0..4));
    let said = one.prop_map(|(key, value, time_ms, headers)| Said {
        key,
        value,
        time_ms,
        headers: headers.into_iter().rev().collect(),
    });
    collection::vec(said, 1..12)
}

proptest! {
    #[test]
    fn records_stay_what_they_are_on_the_way_to_the_native_form_and_back(all in any_records(), packing in sample::select(PACKINGS)) {
        let batch = entry(&all, packing);
        let checked = Batch::checked(&batch.payload).expect("fit");
        prop_assert_eq!((checked.count() as usize, checked.producer()), (all.len(), None));
        prop_assert_eq!(Some(checked.max_time_ms()), all.iter().map(|said| said.time_ms).max());
        prop_assert_eq!(fetch(&batch), numbered(&all));
        let [_, rest] = as_kafka(&batch).expect("sound").at(BASE);
        prop_assert_eq!(rest.as_ptr(), batch.payload[MAGIC_AT..].as_ptr(), "it is served without a copy");

        let [part] = &in_native_form(&batch)[..] else { panic!("one is enough") };
        let index = part.header.index.clone().expect("has one");
        for (n, ((_, record), said)) in consumed(part).iter().zip(&all).enumerate() {
            prop_assert_eq!((&record.key, &record.value, record.event_time_ms), (&said.key, &said.value, said.time_ms.try_into().ok()));
            prop_assert_eq!(index.has_key[n], said.key.is_some());
            prop_assert!(said.key.as_ref().is_none_or(|key| key_hash(key) == index.key_hash[n]));
        }
        let back = levelled(numbered(&all));
        prop_assert_eq!(Some(as_kafka(part).expect("sound").batch().max_time_ms()), back.iter().map(|(_, said)| said.time_ms).max());
        prop_assert_eq!(levelled(fetch(part)), back);
    }

    #[test]
    fn both_protocols_read_the_records_of_a_view_at_their_old_offsets(
        all in any_records(),
        packing in sample::select(PACKINGS),
        mut kept in collection::vec(any::<bool>(), 12),
    ) {
        kept.truncate(all.len());
        prop_assume!(kept.contains(&true));
        let wanted: Vec<_> = numbered(&all).into_iter().filter(|(at, _)| kept[(at - BASE.0) as usize]).collect();
        let whole = entry(&all, packing);
        let payload = Batch::of(&whole.payload).and_then(|batch| batch.retain(&kept)).expect("sound");
        prop_assert_eq!(Batch(&payload).codec(), Batch(&whole.payload).codec());
        prop_assert_eq!(Some(Batch::of(&payload).expect("sound").max_time_ms()), wanted.iter().map(|(_, said)| said.time_ms).max());
        for mut batch in [StoredBatch { payload, ..whole.clone() }, whole] {
            batch.header.kept_runs = kept_runs::encode(&kept);
            prop_assert_eq!(&fetch(&batch), &wanted);
            let [part] = &in_native_form(&batch)[..] else { panic!("one is enough") };
            prop_assert_eq!(consumed(part).len(), wanted.len());
            prop_assert_eq!(levelled(fetch(part)), levelled(wanted.clone()));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn records_read_one_at_a_time_are_those_of_the_whole_batch_or_fail_with_it(
        all in any_records(),
        change in option::of((any::<sample::Index>(), any::<u8>())),
        packing in sample::select(PACKINGS),
        cut in 0..3usize,
    ) {
        let batch = packed(&all, packing);
        let mut records = batch[RECORDS_AT..batch.len() - cut].to_vec();
        if let Some((at, byte)) = change {
            *at.get_mut(&mut records) = byte;
        }
        let payload = with_records(&batch, Batch(&batch).codec(), &records);
        let batch = Batch(&payload);
        let facts = |record: Record<'_>| (record.place, record.time_ms, record.whole.to_vec());
        let whole: Result<Vec<_>, _> = batch.inflate().and_then(|all| all.iter().map(|it| it.map(facts)).collect());
        let mut visited = Vec::new();
        let result = batch.for_each_record(INFLATED_BYTES_MAX, |record| {
            visited.push(facts(record));
            Ok(())
        });
        prop_assert_eq!(result.ok().map(|_| visited), whole.ok());
    }

    #[test]
    fn a_batch_that_was_tampered_with_panics_nowhere_and_keeps_its_offsets(
        all in any_records(),
        packing in sample::select(PACKINGS),
        changes in collection::vec((any::<sample::Index>(), prop_oneof![any::<u8>(), Just(0xff), 0..4u8], any::<bool>()), 1..4),
        cut in option::weighted(0.1, any::<sample::Index>()),
    ) {
        let mut bytes = BytesMut::from(&packed(&all, packing)[..]);
        for (at, byte, is_early) in changes {
            let at = at.index(if is_early { bytes.len().min(RECORDS_AT + 20) } else { bytes.len() });
            bytes[at] = byte;
        }
        bytes.truncate(cut.map_or(usize::MAX, |cut| cut.index(bytes.len())));
        let bytes = if bytes.len() < RECORDS_AT { bytes.freeze() } else { sealed(bytes) };
        let mut batch = stored(bytes.clone(), all.len(), PayloadFormat::KafkaV2);
        let parts = in_native_form(&batch);
        prop_assert_eq!(parts.iter().map(StoredBatch::messages).sum::<u64>(), all.len() as u64);
        if parts[0] != batch {
            prop_assert_eq!(consumed(&parts[0]).len(), all.len());
        } else {
            prop_assert!(Batch::checked(&bytes).is_err(), "what is acknowledged can be read");
        }
        batch.header.kept_runs = vec![0, 1];
        let _either = (as_kafka(&batch), in_native_form(&batch));
    }
}

#[test]
fn each_flaw_of_a_batch_is_refused_by_its_name() {
    let good =
        produced(&[said("a", Some("1")), said("b", None)], Compression::None, Some((7, 3, 40)));
    assert_eq!(Batch::checked(&good).map(Batch::producer), Ok(Some((7, 3, 40))));
    let raw = |at: usize, byte: u8| Bytes::from([&good[..at], &[byte], &good[at + 1..]].concat());
    for corrupt in [
        Bytes::new(),
        good.slice(..RECORDS_AT - 1),
        good.slice(..good.len() - 1),
        raw(RECORDS_AT + 5, b'x'),
        raw(LENGTH_AT, 0xff),
    ] {
        assert_eq!(Batch::checked(&corrupt).err(), Some(Unfit::Corrupt), "{corrupt:?}");
    }
    let counted = |batch: &Bytes, count: i32| {
        changed(
            &changed(batch, COUNT_AT, &count.to_be_bytes()),
            LAST_DELTA_AT,
            &(count - 1).to_be_bytes(),
        )
    };
    let flaws = [
        (raw(MAGIC_AT, 1), "magic 2"),
        (raw(MAGIC_AT, 0).slice(..30), "magic 2"),
        ([&good[..], &good[..]].concat().into(), "one batch"),
        (
            changed(&changed(&good, PRODUCER_AT, &[0xff]), ATTRIBUTES_AT, &[0, 0x10]),
            "without a producer id",
        ),
        (changed(&good, ATTRIBUTES_AT, &[0, 0x20]), "control"),
        (changed(&good, ATTRIBUTES_AT, &[0, 0x30]), "control"),
        (changed(&good, ATTRIBUTES_AT, &[0, 0x08]), "timestamps"),
        (changed(&good, ATTRIBUTES_AT, &[0, 5]), "compression"),
        (changed(&good, LAST_DELTA_AT, &[0, 0, 0, 2]), "not dense"),
        (counted(&good, 0), "not dense"),
        (changed(&good, EPOCH_AT, &[0xff]), "below 0"),
        (changed(&good, SEQUENCE_AT, &[0xff]), "below 0"),
        (counted(&good, 1), "more records"),
        (counted(&good, 3), "record 2"),
        // The first record says that it is the second; then, that it is longer than the batch.
        (changed(&good, RECORDS_AT + 3, &[2]), "record 1"),
        (changed(&good, RECORDS_AT, &[0x7e]), "record 0"),
    ];
    for (batch, name) in flaws {
        let refusal = Batch::checked(&batch).err();
        assert!(
            matches!(&refusal, Some(Unfit::Invalid(why)) if why.contains(name)),
            "{name}: {refusal:?}"
        );
    }
    for count in [RECORDS_MAX as i32 + 1, -5] {
        assert_eq!(Batch::checked(&counted(&good, count)).err(), Some(Unfit::TooMany));
    }
}

#[test]
fn a_transactional_batch_is_accepted_and_its_native_form_keeps_the_transaction() {
    let sent = produced(&[said("a", Some("1"))], Compression::None, Some((7, 3, 40)));
    let sent = changed(&sent, ATTRIBUTES_AT, &[0, 0x10]);
    assert!(Batch::checked(&sent).expect("valid").is_transactional());
    let mut batch = stored(sent, 1, PayloadFormat::KafkaV2);
    batch.header.txn = vec![0; 18].into();
    assert!(batch.txn().is_some());
    assert_eq!(in_native_form(&batch)[0].txn(), batch.txn());
}

#[test]
fn another_implementation_reads_the_abort_marker_as_one() {
    let mut bytes = Bytes::from(abort_marker().at(BASE).concat());
    let set = kafka_protocol::records::RecordBatchDecoder::decode(&mut bytes).expect("a batch");
    let [marker] = &set.records[..] else { panic!("not one record: {set:?}") };
    assert_eq!((marker.control, marker.transactional, marker.offset), (true, true, 1_000));
    assert_eq!(marker.key.as_deref(), Some(&[0; 4][..]));
    assert_eq!(marker.value.as_deref(), Some(&[0; 6][..]));
}

#[test]
fn headers_of_one_name_keep_their_order_in_both_directions() {
    let more_headers = [("a", &b"2"[..]), ("b", b"\xff"), ("b", b"text")];
    let more_headers = more_headers
        .map(|(name, value)| v1::Header { name: name.into(), value: value.into() })
        .to_vec();
    let record = v1::Record {
        headers: [("a".into(), "1".into())].into(),
        more_headers,
        event_time_ms: Some(5),
        ..v1::Record::default()
    };
    let payload = v1::RecordBatch { records: vec![record.clone()] }.encode_to_vec();
    let served = as_kafka(&stored(payload.into(), 1, PayloadFormat::Native)).expect("sound");
    let batch = stored(served.at(BASE).concat().into(), 1, PayloadFormat::KafkaV2);
    assert!(Batch::checked(&batch.payload).is_ok());
    assert_eq!(consumed(&in_native_form(&batch)[0]), [(BASE.0, record)]);
}

#[test]
fn a_skip_has_one_record_before_the_clients_offset_and_ends_where_the_gap_does() {
    let largest = i32::MAX as u64 - 1;
    for (from, offsets, skipped) in [(0, 1, 1), (1_000, 70_000, 70_000), (5, 1 << 40, largest)] {
        let bytes = Bytes::from(skip(Offset(from), Offset(from + offsets)).concat());
        assert_eq!(Batch(&bytes).span(), 1 + skipped);
        let set = kafka_protocol::records::RecordBatchDecoder::decode(&mut bytes.clone());
        let records = set.expect("a batch").records;
        let [record] = &records[..] else { panic!("not one record: {records:?}") };
        assert_eq!((record.offset, record.control), (from as i64 - 1, false));
    }
}

#[test]
fn a_part_of_which_a_view_keeps_nothing_is_a_gap() {
    let mut batch = entry(&vec![Said::default(); 70_000], ZSTD);
    batch.header.kept_runs = vec![69_999, 1];
    let parts = in_native_form(&batch);
    let shapes = parts.iter().map(|part| (part.header.count, part.is_stand_in()));
    assert_eq!(Vec::from_iter(shapes), [(65_536, true), (4_464, false)]);
}

#[test]
fn a_batch_of_20_mib_becomes_several_with_the_same_bounds_from_any_offset() {
    let one = |n: u8| Said { value: Some(vec![n; 1 << 20].into()), ..Said::default() };
    let all: Vec<_> = (0..20).map(one).collect();
    let batch = entry(&all, ZSTD);
    let parts = in_native_form(&batch);
    assert!(parts.len() == 4 && parts.iter().all(|part| part.payload.len() <= 6 << 20));
    assert!(parts.iter().flat_map(fetch).eq(numbered(&all)));
    for from in [0, 4, 5, 12, 19].map(|place| BASE.advance(place)) {
        let holder = parts.iter().position(|part| from < part.end()).expect("one holds it");
        let (read, is_all) = as_native(vec![batch.clone()], PayloadFormat::Native, from, 1, || ());
        assert!(read == parts[holder..=holder] && is_all == (holder == 3), "from {from}");
    }
}

#[test]
fn a_large_compressed_batch_is_checked_and_read_without_being_in_memory_as_a_whole() {
    let one = |n: u8| Said { value: Some(vec![n; 1 << 20].into()), ..Said::default() };
    let all: Vec<_> = (0..50).map(one).collect();
    for compression in [Compression::Gzip, Compression::Lz4, Compression::Zstd] {
        let batch = entry(&all, Packing::Theirs(compression));
        let mut read = Vec::new();
        let allocated = allocation_counter::measure(|| {
            assert!(Batch::checked(&batch.payload).is_ok());
            read = as_native(vec![batch], PayloadFormat::Native, BASE.advance(27), 1, || ()).0;
        });
        assert!(read.iter().flat_map(fetch).eq(numbered(&all).drain(25..30)));
        assert!(allocated.bytes_max < 32 << 20, "{compression:?}: {}", allocated.bytes_max);
    }
}

#[test]
fn many_small_records_are_parted_by_their_number() {
    let parts = in_native_form(&entry(&vec![Said::default(); 70_000], ZSTD));
    assert_eq!(parts.iter().map(|part| consumed(part).len()).collect::<Vec<_>>(), [65_536, 4_464]);
}

#[test]
fn a_record_too_large_for_a_native_batch_takes_no_other_with_it() {
    let large = Said { value: Some(vec![0; BATCH_BYTES_MAX].into()), ..Said::default() };
    let parts = in_native_form(&entry(&[said("a", None), large, said("b", None)], ZSTD));
    let shapes: Vec<_> = parts
        .iter()
        .map(|part| (part.base_offset.0 - BASE.0, part.header.count, part.header.format()))
        .collect();
    assert_eq!(
        shapes,
        [
            (0, 1, PayloadFormat::Native),
            (1, 1, PayloadFormat::KafkaV2),
            (2, 1, PayloadFormat::Native)
        ]
    );
}

#[test]
fn a_bomb_is_refused_and_one_that_is_stored_is_handed_on_as_it_is() {
    let bomb = [Said { value: Some(vec![0; INFLATED_BYTES_MAX].into()), ..Said::default() }];
    for packing in &PACKINGS[1..] {
        let batch = entry(&bomb, *packing);
        assert_eq!(
            Batch::checked(&batch.payload).err(),
            Some(Unfit::InflatesTooFar),
            "{packing:?}"
        );
        assert!(in_native_form(&batch) == [batch]);
    }
}

#[test]
fn sizes_that_a_compression_declares_are_not_believed() {
    let batch = packed(&[Said::default()], PLAIN);
    let lies: [(u16, &[u8], &str); 3] = [
        (2, b"\xff\xff\xff\x07\0a", "declares more"),
        (2, b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01\x7f\xff\xff\xff\x01\0a", "ends in the middle"),
        // A window of 1 GiB.
        (4, b"\x28\xb5\x2f\xfd\0\xa0\x01\0\0", "too much memory"),
    ];
    for (codec, records, name) in lies {
        let why = Batch::of(&with_records(&batch, codec, records))
            .and_then(Batch::inflate)
            .expect_err("a lie");
        assert!(why.0.contains(name), "{why}");
    }
}

#[test]
fn a_compacted_batch_keeps_its_append_time() {
    let sent = packed(&[said("a", Some("1")), said("a", Some("2"))], ZSTD);
    let (format, flagged) = (PayloadFormat::KafkaV2.into(), Batch(&sent).for_append_time());
    let stamped = crate::with_append_time(format, flagged, PUBLISHED_MS);
    let kept = Batch(&stamped).retain(&[false, true]).expect("sound");
    assert_eq!((Batch(&kept).count(), Batch(&kept).append_time_ms()), (1, Some(777)));
}
