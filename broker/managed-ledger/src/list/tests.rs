use proptest::prelude::*;

use super::*;
use crate::moment::Moment;

#[derive(Clone, Debug)]
enum Step {
    Open(Log),
    CloseAll(u64),
    RecoverAll,
    DropCursorLedger,
    Offload(usize),
    BeginView(u64),
    Swap,
    Clear,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        Just(Step::Open(Log::Data)),
        Just(Step::Open(Log::Cursor)),
        (0u64..5).prop_map(Step::CloseAll),
        Just(Step::RecoverAll),
        Just(Step::DropCursorLedger),
        any::<usize>().prop_map(Step::Offload),
        (0u64..9).prop_map(Step::BeginView),
        Just(Step::Swap),
        Just(Step::Clear),
    ]
}

fn unfinished(list: &List) -> Vec<(Log, LedgerId)> {
    let open = list.ledgers().filter(|(_, listed)| listed.state != ListedState::Closed);
    open.map(|(log, listed)| (log, listed.id)).collect()
}

proptest! {
    #[test]
    fn every_step_keeps_offsets_dense_and_survives_encoding(steps in prop::collection::vec(step(), 0..40)) {
        let (mut list, mut next_id, mut records) = (List::empty(), 1u64, 0u64);
        for step in steps {
            match step {
                Step::Open(log) => if !unfinished(&list).iter().any(|(open, _)| *open == log) {
                    list.open(log, LedgerId(next_id)).expect("capacity");
                    next_id += 1;
                },
                Step::CloseAll(n) => for (log, id) in unfinished(&list) {
                    list.close(id, Counts { entries: n, records: n, ..Counts::default() });
                    if log == Log::Data { records += n; }
                },
                Step::RecoverAll => for (_, id) in unfinished(&list) { list.recover(id); },
                Step::Offload(n) => {
                    let closed = list.data.iter().filter(|l| l.state == ListedState::Closed && l.counts.entries > 0);
                    let closed: Vec<_> = closed.cloned().collect();
                    if let Some(listed) = closed.get(n % closed.len().max(1)) {
                        let uuid = [next_id as u8; 16];
                        let entries = listed.counts.entries;
                        let object = Object { bytes: 9, crc32c: 7, first_entry: geminga_proto::ids::EntryId(0), entries };
                        match listed.stage() {
                            None => list.begin_upload(listed.id, uuid, 5, 1).expect("closed"),
                            Some(Stage::Uploading) => {
                                prop_assert!(list.clone().uploaded(listed.id, [0xEE; 16], 6, &[object]).is_err());
                                let uuid = listed.offload.as_ref().expect("uploading").uuid;
                                list.uploaded(listed.id, uuid, 6, &[object]).expect("ours");
                            }
                            Some(stage) => {
                                let again = list.clone().begin_upload(listed.id, uuid, 5, 1);
                                prop_assert_eq!(again.is_ok(), stage == Stage::Uploaded, "the only copy is never given up");
                                list.ledgers_deleted(&[listed.id], 7);
                            }
                        }
                    }
                }
                Step::BeginView(at) => {
                    let base = list.compacting.last().map_or(0, |last| last.base_offset.0) + at;
                    if list.compacting.iter().all(|l| l.state == ListedState::Closed) && base < records {
                        list.open_view(LedgerId(next_id), Offset(base)).expect("capacity");
                        list.close(LedgerId(next_id), Counts { entries: 1, records: 1, ..Counts::default() });
                        next_id += 1;
                    }
                }
                Step::Swap => {
                    let (before, new) = (list.compacted.clone(), list.compacting.clone());
                    let tombstones = list.tombstones.after_round(Offset(records), Moment::certain(next_id), 5);
                    let gone = list.swap_view(Offset(records), tombstones, 2);
                    prop_assert_eq!(&list.compacted, &new);
                    let left: Vec<_> = list.compacting.iter().map(|l| l.id).collect();
                    prop_assert_eq!([gone, left].concat(), before.iter().map(|l| l.id).collect::<Vec<_>>());
                }
                Step::Clear => list.drop_ledgers(&list.compacting.iter().map(|l| l.id).collect::<Vec<_>>()),
                Step::DropCursorLedger => {
                    let closed = list.cursor_log.iter().find(|listed| listed.state == ListedState::Closed);
                    if let Some(id) = closed.map(|listed| listed.id) { list.drop_cursor_ledger(id); }
                }
            }
            prop_assert_eq!(list.closed_end(), Offset(records));
            prop_assert_eq!(List::decode(&list.encode().expect("small")), Ok(list.clone()));
            for offset in 0..records {
                let holder = list.holding(Offset(offset)).expect("every stored offset has a ledger");
                prop_assert!(holder.base_offset.0 <= offset && offset < holder.base_offset.0 + holder.counts.records);
            }
        }
    }

    #[test]
    fn foreign_bytes_are_refused_or_read_never_a_panic(bytes: Vec<u8>) {
        drop(List::decode(&bytes));
    }
}

#[test]
fn a_format_or_state_of_a_later_version_is_named_by_its_number() {
    let mut list = List::empty();
    list.open(Log::Data, LedgerId(1)).expect("capacity");
    list.close(LedgerId(1), Counts { entries: 1, ..Counts::default() });
    list.begin_upload(LedgerId(1), [1; 16], 5, 1).expect("closed");
    let newer = |change: fn(&mut wire::ListValue)| {
        let mut value = list.to_wire();
        change(&mut value);
        match List::decode(&value.encode_to_vec()) {
            Err(ListError::Newer(newer)) => newer.number,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(newer(|value| value.format = 7), 7);
    assert_eq!(newer(|value| value.data[0].state = 8), 8);
    assert_eq!(newer(|value| value.data[0].offload.as_mut().expect("there").state = 9), 9);
}

#[test]
fn a_hole_between_ledgers_is_refused() {
    let mut list = List::empty();
    list.open(Log::Data, LedgerId(1)).expect("capacity");
    list.close(LedgerId(1), Counts { records: 5, ..Counts::default() });
    list.open(Log::Data, LedgerId(2)).expect("capacity");
    list.data[1].base_offset = Offset(6);
    assert!(List::decode(&list.encode().expect("small")).is_err());
}

#[test]
fn a_full_list_takes_no_ledger_and_its_ledgers_can_still_be_closed() {
    let mut list = List::empty();
    let counts = Counts {
        entries: u64::MAX,
        records: 1,
        bytes: u64::MAX,
        first_publish_ms: u64::MAX,
        last_publish_ms: u64::MAX,
        time_bound_ms: u64::MAX,
        ..Counts::default()
    };
    let mut ids = (0..u64::MAX).rev().map(LedgerId);
    let mut open = |list: &mut List, log| ids.next().map(|id| (id, list.open(log, id)));
    while let Some((id, Ok(()))) = open(&mut list, Log::Data) {
        if let Some((log, Ok(()))) = open(&mut list, Log::Cursor) {
            list.close(log, counts);
        }
        list.recover(id);
        list.close(id, counts);
        list.inline_snapshot = vec![7; INLINE_SNAPSHOT_BYTES_MAX].into();
        list.encode().expect("fits");
        list.inline_snapshot = Bytes::new();
    }
    assert!(list.data.len() > 1_000, "{}", list.data.len());
    while list.encode().is_ok() {
        list.data.push(list.data[0].clone());
    }
}
