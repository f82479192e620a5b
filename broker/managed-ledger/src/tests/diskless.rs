//! Ledgers with references to staging objects (DL1, DL2, DL5, DL7).

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use geminga_ledger::bookie_rpc::EntryRange;
use geminga_proto::{
    Feature,
    ids::{EntryId, Offset},
    v1::RecordIndex,
};
use geminga_records::WrappingSequence;

use super::{
    fake_staging::FakeStaging,
    harness::*,
    offload::{all_steps, cold_world},
    salvage::bring_back,
};
use crate::{
    BacklogAction, ManagedLedger, ManagedLedgerConfig, Outcome, PublishBatch, PublishError,
    ReadError, Settlement, Start, Stored, StoredBatch, TierPolicy, ZoneReads, entry_header,
    list::{Stage, Staged},
    read::View,
    staging::{Purpose, Staging},
};

const PAYLOAD_BYTES: u64 = 10_000;

fn payload(sequence: u64) -> Bytes {
    Bytes::from(vec![sequence as u8; PAYLOAD_BYTES as usize])
}

fn policy(diskless: bool) -> TierPolicy {
    TierPolicy { diskless, ..TierPolicy::default() }
}

fn staged(references: u64) -> Staged {
    Staged { bytes: references * PAYLOAD_BYTES, references }
}

fn offsets(stored: Vec<Result<Stored, PublishError>>) -> Vec<u64> {
    stored.into_iter().map(|it| it.expect("stored").base_offset.expect("known").0).collect()
}

/// The owner of a diskless segment, with a producer.
struct Owner {
    node: Node,
    log: ManagedLedger,
    producer: Producer,
}

impl Owner {
    async fn new(world: &World, staging: &Arc<FakeStaging>) -> Self {
        Self::with(world, staging, |_| ()).await
    }

    async fn with(
        world: &World,
        staging: &Arc<FakeStaging>,
        change: impl FnOnce(&mut ManagedLedgerConfig),
    ) -> Self {
        let node = world.node_with(change);
        node.ledgers.feature_level().store(Feature::Diskless.level(), Ordering::Relaxed);
        node.ledgers.set_staging(staging.clone());
        let log = node.load().await;
        log.set_policy(policy(true));
        let producer = Producer::named(&log, "p", log.epoch().0).await;
        Self { node, log, producer }
    }

    /// The next batch, of one message.
    fn batch(&mut self) -> PublishBatch {
        self.producer.last += 1;
        let last = self.producer.last;
        PublishBatch { payload: payload(last), ..self.producer.batch(last - 1, last, last) }
    }

    fn send(&mut self) -> Outcome<Stored, PublishError> {
        let batch = self.batch();
        self.log.publish(batch)
    }

    async fn store(&mut self, batches: usize) {
        for stored in join_all((0..batches).map(|_| self.send())).await {
            stored.expect("stored");
        }
    }

    async fn read(&self, from: u64, bytes: u64) -> Result<Vec<StoredBatch>, ReadError> {
        self.log.read_as_stored(Offset(from), bytes as usize, 1_000).await
    }

    /// Checks that the log has exactly these batches, in order and as they were sent.
    async fn check_log(&self, batches: u64) {
        assert_eq!(self.log.next_offset(), Offset(batches));
        let mut next = 0;
        while next < batches {
            for batch in self.read(next, 1 << 20).await.expect("readable") {
                assert_eq!((batch.base_offset.0, batch.header.staged), (next, None));
                next += 1;
                assert_eq!(batch.payload, payload(next));
            }
        }
    }
}

/// For each data ledger and each of its batches on a bookie, the generation that it refers to.
async fn generations(world: &World) -> Vec<Vec<Option<u64>>> {
    pass(0.1).await; // the third copy follows the receipt
    let of_ledger = |id| {
        let entries = world.bookies[&1].held(id).into_values().map(|entry| entry.payload);
        let batches = entries.filter(|it| entry_header::header_of(it).expect("valid").count > 0);
        let references = batches.map(|it| entry_header::reference_of(&it).expect("valid"));
        references.map(|it| it.map(|it| it.object.generation)).collect::<Vec<_>>()
    };
    world.list().await.data.iter().map(|row| of_ledger(row.id)).collect()
}

#[tokio::test(start_paused = true)]
async fn uploads_overlap_and_entries_keep_their_order_while_the_policy_flips() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    let mut sent = Vec::new();
    for (diskless, seconds) in [(true, 30), (true, 1), (false, 0), (true, 2)] {
        owner.log.set_policy(policy(diskless));
        staging.with(|it| it.upload_time = Duration::from_secs(seconds));
        sent.push(owner.send());
        pass(3.0).await;
    }
    assert_eq!(staging.with(|it| it.uploads), 3);
    assert_eq!(owner.log.next_offset(), Offset(0), "all wait for the first upload");
    let again = Producer::named(&owner.log, "p", owner.producer.stream + 1).await;
    assert_eq!(again.last, 4, "the producer's next stream has waited too");
    assert!(join_all(sent).await.iter().all(Result::is_ok));
    assert_eq!(generations(&world).await, [[Some(0), Some(0), None, Some(0)]]);
    assert_eq!(staging.with(|it| it.pins.len()), 1);
    owner.check_log(4).await;
}

#[tokio::test(start_paused = true)]
async fn a_batch_waits_only_for_the_uploads_of_its_sender_and_is_uploaded_once() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    staging.stage(SEGMENT, payload(9)).await.expect("staged by another broker");
    staging.with(|it| it.upload_time = Duration::from_secs(5));
    let slow = owner.send();
    owner.producer.last = 0;
    let repeat = owner.send();
    let small = owner.log.publish(owner.producer.batch(1, 2, 2));
    let other = Producer::named(&owner.log, "other", 1).await;
    let relayed = owner.log.publish(PublishBatch { payload: payload(9), ..other.batch(0, 1, 1) });
    let stored = join_all([relayed, slow, repeat, small]).await;
    assert_eq!(offsets(stored), [0, 1, 1, 2]);
    assert_eq!(generations(&world).await, [[Some(0), Some(0), None]]);
    assert_eq!(staging.with(|it| it.uploads), 2);
}

#[tokio::test(start_paused = true)]
async fn batches_without_an_identity_keep_the_order_of_their_connection_through_a_failed_upload() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let owner = Owner::new(&world, &staging).await;
    staging.with(|it| (it.upload_time, it.is_down) = (Duration::from_secs(5), true));
    let sent = [(1, payload(1)), (1, "small".into()), (2, "small".into())];
    let sent = sent.map(|(connection, payload)| {
        let (producer, batch) = (WrappingSequence::ANONYMOUS.into(), owner.producer.batch(0, 1, 1));
        owner.log.publish(PublishBatch { producer, connection, payload, ..batch })
    });
    assert_eq!(offsets(join_all(sent).await), [1, 2, 0]);
    assert_eq!(staging.with(|it| (it.uploads, it.pins.len())), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_termination_refuses_a_batch_that_waits_for_its_upload() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    staging.with(|it| it.upload_time = Duration::from_secs(5));
    let waiting = owner.send();
    pass(1.0).await;
    owner.log.terminate();
    assert_eq!(owner.log.accepted_end().await, Ok(Offset(0)));
    assert_eq!(waiting.await, Err(PublishError::Terminated));
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_a_quota_would_hold_is_refused_as_closed_by_a_closing_segment() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    owner.log.create_cursor(SUB, Start::Earliest).await.expect("made");
    let (backlog_quota_bytes, backlog_action) = (Some(1), BacklogAction::Hold);
    owner.log.set_policy(TierPolicy { backlog_quota_bytes, backlog_action, ..policy(true) });
    let mut sent = Vec::new();
    for seconds in [5, 10] {
        staging.with(|it| it.upload_time = Duration::from_secs(seconds));
        sent.push(owner.send());
        pass(1.0).await;
    }
    owner.log.close().await;
    let outcomes = join_all(sent).await;
    assert!(matches!(outcomes[..], [Ok(_), Err(PublishError::Closed)]), "{outcomes:?}");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_staged_or_pinned_for_a_small_payload_or_below_the_feature_level() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    owner.producer.store(&owner.log, 1).await;
    owner.node.ledgers.feature_level().store(Feature::Diskless.level() - 1, Ordering::Relaxed);
    owner.store(1).await;
    assert_eq!(staging.with(|it| (it.uploads, it.pins.len())), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_payload_that_is_staged_already_is_uploaded_again_only_if_its_reference_is_too_old() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    staging.stage(SEGMENT, payload(1)).await.expect("staged");
    staging.with(|it| it.generation = 1);
    staging.stage(SEGMENT, payload(2)).await.expect("staged");
    let mut owner = Owner::new(&world, &staging).await;
    owner.store(2).await;
    assert_eq!(generations(&world).await, [[Some(1), Some(1)]]);
    assert_eq!(staging.with(|it| (it.uploads, it.fallback_bytes)), (3, 0));
    owner.check_log(2).await;
}

#[tokio::test(start_paused = true)]
async fn a_payload_that_repeats_is_uploaded_once_for_each_generation_and_never_stays_in_its_entry()
{
    let (world, staging) = (World::new().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    for generation in [0, 0, 1, 1] {
        staging.with(|it| it.generation = generation);
        let batch = PublishBatch { payload: payload(1), ..owner.batch() };
        owner.log.publish(batch).await.expect("stored");
    }
    assert_eq!(generations(&world).await, [[Some(0), Some(0), Some(1), Some(1)]]);
    assert_eq!(staging.with(|it| (it.uploads, it.fallback_bytes)), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_waits_through_a_roll_is_judged_by_the_next_ledgers_pin() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    owner.store(1).await;
    staging.with(|it| it.upload_time = Duration::from_secs(5));
    let waiting = owner.send();
    pass(1.0).await;
    staging.with(|it| it.generation = 1);
    owner.log.roll(world.list().await.data[0].id);
    owner.store(1).await;
    waiting.await.expect("stored");
    assert_eq!(generations(&world).await, [vec![Some(0)], vec![None, Some(1)]]);
    assert_eq!(staging.with(|it| it.fallback_bytes), PAYLOAD_BYTES);
    owner.check_log(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_split_overtakes_a_batch_that_waits_for_its_upload_and_an_unload_stores_it() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    staging.with(|it| it.upload_time = Duration::from_secs(5));
    let first = owner.send();
    assert_eq!(owner.log.split(2, |_| geminga_metadata::Txn::new()).await, Ok(Offset(0)));
    let second = owner.send();
    let closed = owner.log.unload().await.expect("closed");
    assert!(first.await.is_ok() && second.await.is_ok());
    let age = ManagedLedgerConfig::default().staged_ledger_age;
    assert!(closed.maintenance_in.is_some_and(|time| time <= age), "it is loaded again");
    assert_eq!(world.list().await.data[0].counts.staged, staged(2));
    Owner::new(&world, &staging).await.check_log(2).await;
}

#[tokio::test(start_paused = true)]
async fn a_batch_whose_upload_ends_after_a_takeover_gets_no_receipt_and_can_be_resent() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let mut old = Owner::new(&world, &staging).await;
    old.store(1).await;
    staging.with(|it| it.upload_time = Duration::from_secs(60));
    let late = old.send();
    let mut new = Owner::new(&world, &staging).await;
    assert_eq!(late.await, Err(PublishError::Fenced));
    new.store(1).await;
    new.check_log(2).await;
}

#[tokio::test(start_paused = true)]
async fn after_a_failed_pin_payloads_go_to_the_bookies_until_a_later_attempt_succeeds() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    staging.with(|it| it.refuses_pins = true);
    for _ in 0..3 {
        owner.store(1).await;
    }
    assert_eq!(staging.with(|it| (it.pins.len(), it.uploads)), (1, 1));
    staging.with(|it| it.refuses_pins = false);
    pass(6.0).await;
    owner.store(1).await;
    owner.store(1).await;
    assert_eq!(generations(&world).await, [[None, None, None, None, Some(0)]]);
    assert_eq!(staging.with(|it| it.fallback_bytes), 4 * PAYLOAD_BYTES);
    owner.check_log(5).await;
}

#[tokio::test(start_paused = true)]
async fn only_readers_of_references_wait_while_the_object_store_is_down() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let mut old = Owner::new(&world, &staging).await;
    old.log.create_cursor(SUB, Start::Earliest).await.expect("made");
    old.store(2).await;
    let index = RecordIndex { deliver_at_ms: vec![u64::MAX / 2], ..RecordIndex::default() };
    let delayed = PublishBatch { index, ..old.batch() };
    old.log.publish(delayed).await.expect("stored");
    staging.with(|it| it.is_down = true);
    old.check_log(3).await; // from the tail cache
    old.node.kill();

    let mut owner = Owner::new(&world, &staging).await;
    owner.store(1).await;
    assert_eq!(owner.log.settle(SUB, Settlement::UpTo(Offset(0))).await, Ok(Offset(1)));
    assert_eq!(owner.log.not_due(), 1);
    let view = View::new(owner.node.ledgers.0.clone(), SEGMENT, world.list().await);
    let (next, dues) = view.dues(Offset(1), Offset(3)).await.expect("headers suffice");
    assert_eq!((next, dues.len()), (Offset(3), 1));
    assert_eq!(staging.with(|it| it.purposes.len()), 0);

    let Err(ReadError::Unavailable(why)) = owner.read(1, 1 << 20).await else { panic!("it waits") };
    assert!(why.contains("object store: the store is down"), "{why}");
    staging.with(|it| it.is_down = false);
    owner.check_log(4).await;
}

#[tokio::test(start_paused = true)]
async fn a_missing_object_is_damage_that_hides_no_neighbour_and_is_never_skipped() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    owner.store(6).await;
    staging.with(|it| it.objects.retain(|_, stored| ![payload(3), payload(6)].contains(stored)));
    for (from, batches) in [(0, 2), (3, 2)] {
        assert_eq!(owner.read(from, 1 << 20).await.expect("readable").len(), batches);
    }
    for from in [2, 5] {
        let read = owner.read(from, 1 << 20).await;
        let Err(ReadError::PayloadDamaged(why)) = read else { panic!("{read:?}") };
        assert!(why.ends_with(&format!("seek to offset {}", from + 1)), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_verification_names_a_missing_staging_object_of_the_open_ledger() {
    let ((world, _cold), staging) = (cold_world().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    owner.store(3).await;
    for is_missing in [false, true] {
        staging.with(|it| it.objects.retain(|_, stored| !is_missing || *stored != payload(2)));
        let mut steps = owner.log.verify_tier().expect("there is a store");
        let step = steps.recv().await.expect("the ledger is checked");
        assert_eq!(!step.problem.is_empty(), is_missing, "{step:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_verification_spares_ledgers_that_are_consolidated_while_it_runs() {
    let ((world, _cold), staging) = (cold_world().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    // More objects than the channel holds steps, so that the walk waits for its reader.
    for _ in 0..20 {
        owner.store(1).await;
        all_steps(owner.log.offload_now(true).expect("begun")).await;
    }
    owner.store(1).await;
    let steps = owner.log.verify_tier().expect("there is a store");
    pass(900.0).await;
    staging.with(|it| it.objects.clear());
    let steps = all_steps(steps).await;
    assert!(steps.len() >= 20 && steps.iter().all(|it| it.problem.is_empty()), "{steps:?}");
}

#[tokio::test(start_paused = true)]
async fn a_read_resolves_only_the_payloads_that_fit_into_its_bytes() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    owner.store(100).await;
    owner.log.close().await;
    let view = View::new(owner.node.ledgers.0.clone(), SEGMENT, world.list().await);
    for (from, bytes, batches) in [(0, 1, 1), (40, 35_000, 3)] {
        staging.with(|it| it.resolved_bytes = 0);
        let read = view.read_stored(Offset(from), Offset(100), bytes).await.expect("readable");
        assert_eq!(read.len() as u64, batches);
        assert_eq!(staging.with(|it| it.resolved_bytes), batches * PAYLOAD_BYTES);
    }
    let (list, open) = (view.list(), crate::list::Counts::default());
    let last_three = view.offset_of_last_bytes(&list, open, 25_000).await;
    assert_eq!(last_three, Ok(Offset(97)));
}

#[tokio::test(start_paused = true)]
async fn a_read_that_began_before_the_offload_finds_the_payloads_in_its_objects() {
    let ((world, _cold), staging) = (cold_world().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    owner.store(3).await;
    owner.log.close().await;
    let list = world.list().await;
    let view = View::new(owner.node.ledgers.0.clone(), SEGMENT, list.clone());
    let place = view.place_of(&list.data[0]).await.expect("on bookies");

    let next = Owner::new(&world, &staging).await;
    let uploaded = async {
        while world.list().await.data[0].stage() < Some(Stage::Uploaded) {
            pass(1.0).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(600), uploaded).await.expect("it is offloaded");
    view.update(&world.list().await, None);
    staging.with(|it| it.objects.clear());
    let last = place.last().expect("it has entries");
    let range = EntryRange { first: EntryId(last.0 - 2), last };
    let read = view.payload_run(&place, range, 1, Purpose::Consumer).await.expect("readable");
    let first = read.get(0).expect("at least one");
    assert_eq!(entry_header::decode(&first.payload).expect("ordinary").1, payload(1));
    next.check_log(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_of_another_zone_gets_payloads_for_the_entries_that_the_owner_names() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    owner.store(3).await;
    let run = owner.log.stored_run(Offset(0), Offset(3)).await.expect("on bookies");
    let (other, reads) = (world.node(), ZoneReads::default());
    assert!(matches!(reads.read(&other.ledgers, &run).await, Err(ReadError::Unavailable(_))));
    other.ledgers.set_staging(staging.clone());
    let batches = reads.read(&other.ledgers, &run).await.expect("readable");
    let found = batches.into_iter().map(|batch| (batch.header.staged, batch.payload));
    assert!(found.eq([1, 2, 3].map(|sequence| (None, payload(sequence)))));
}

#[tokio::test(start_paused = true)]
async fn a_row_counts_payload_bytes_after_a_close_a_recovery_and_a_restore() {
    let mut rows = Vec::new();
    for end in ["close", "recovery", "restore"] {
        let (mut world, staging) = (World::new().await, FakeStaging::new());
        let backup = world.backup().await;
        let mut owner = Owner::new(&world, &staging).await;
        owner.store(3).await;
        // The last entry has no reference, and still has the totals.
        Producer::named(&owner.log, "other", 1).await;
        assert_eq!(owner.log.stats().staged_bytes, 3 * PAYLOAD_BYTES);
        pass(3.0).await;
        match end {
            "close" => owner.log.close().await,
            "recovery" => {
                owner.node.kill();
                world.node().load().await;
            }
            _ => {
                owner.node.kill();
                world = world.restored(&backup).await;
                bring_back(&world, &[]).await.expect("salvaged");
            }
        }
        let row = world.list().await.data[0].clone();
        let entries = world.bookies[&1].held(row.id);
        let length: usize = entries.values().map(|entry| entry.payload.len()).sum();
        assert_eq!((row.counts.staged, row.bookie_bytes()), (staged(3), length as u64), "{end}");
        rows.push(row.counts.bytes);
    }
    assert!(rows[0] > 3 * PAYLOAD_BYTES && rows.iter().all(|bytes| *bytes == rows[0]), "{rows:?}");
}

#[tokio::test(start_paused = true)]
async fn a_ledger_with_references_closes_by_their_bytes_and_once_by_age_when_idle() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let mut owner = Owner::with(&world, &staging, |config| {
        config.roll_bytes = 3 * PAYLOAD_BYTES;
        config.idle_after = Duration::from_secs(24 * 3600);
    })
    .await;
    let totals = async || Vec::from_iter(world.list().await.data.iter().map(|it| it.counts.staged));
    for _ in 0..4 {
        owner.store(1).await;
    }
    assert_eq!(totals().await, [staged(3), staged(0)]);
    pass(310.0).await;
    assert_eq!(totals().await, [staged(3), staged(1), staged(0)]);
    pass(7_200.0).await;
    assert_eq!((totals().await.len(), staging.with(|it| it.pins.len())), (3, 2));
}

#[tokio::test(start_paused = true)]
async fn a_pinned_ledger_closes_by_age_although_it_took_no_reference() {
    let (world, staging) = (World::new().await, FakeStaging::new());
    let day = Duration::from_secs(24 * 3600);
    let mut owner = Owner::with(&world, &staging, |config| config.idle_after = day).await;
    staging.with(|it| it.upload_time = Duration::from_secs(5));
    let waiting = owner.send();
    pass(1.0).await;
    staging.with(|it| it.generation = 1);
    waiting.await.expect("stored");
    pass(310.0).await;
    let row = world.list().await.data[0].clone();
    assert_eq!(staging.with(|it| it.pins.clone()), [row.id]);
    assert_eq!((row.is_open(), row.staged_bytes()), (false, 0));
}

#[tokio::test(start_paused = true)]
async fn the_progress_of_an_offload_counts_payload_bytes() {
    let ((world, _cold), staging) = (cold_world().await, FakeStaging::new());
    let mut owner = Owner::new(&world, &staging).await;
    owner.store(3).await;
    let steps = all_steps(owner.log.offload_now(true).expect("begun")).await;
    let (last, bytes) = (steps.last().expect("a step"), world.list().await.data[0].counts.bytes);
    assert_eq!((last.bytes_done, last.bytes_total), (bytes, bytes));
}

#[tokio::test(start_paused = true)]
async fn a_consolidated_ledger_that_a_restore_finds_on_bookies_is_read_from_its_upload() {
    let ((world, _cold), staging) = (cold_world().await, FakeStaging::new());
    let backup = world.backup().await;
    let mut owner = Owner::new(&world, &staging).await;
    owner.store(3).await;
    pass(900.0).await;
    assert_eq!(world.list().await.data[0].stage(), Some(Stage::LedgerDeleted));
    staging.with(|it| it.objects.clear());
    owner.node.kill();
    let world = world.restored(&backup).await;
    bring_back(&world, &[]).await.expect("salvaged");
    assert_eq!(world.list().await.data[0].stage(), Some(Stage::Uploaded));
    Owner::with(&world, &staging, |config| config.generation = 1).await.check_log(3).await;
}
