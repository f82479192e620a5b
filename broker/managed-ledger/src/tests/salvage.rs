//! Segments on a restored store keep the messages that were acknowledged after the backup.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use geminga_ledger::{LedgerMetadata, LedgerState, Quorum, bookie_rpc::memory::MemoryBookie};
use geminga_metadata::{Backup, MetadataStore, Op, RetiredIds, Txn, keys};
use geminga_proto::{
    FEATURE_LEVEL,
    ids::{EntryId, Incarnation, LedgerId, Offset, SubscriptionId},
};
use object_store::{ObjectStoreExt, path::Path};

use super::{
    aborts,
    compaction::keyed,
    harness::*,
    offload::{cold_world, eager, fill},
    transactions::join,
};
use crate::{
    ManagedLedger, ReadError, Settlement, Start, TierPolicy,
    cold::format::ObjectId,
    list::{List, Listed, Stage},
    salvage::{Salvage, SalvageError, SalvageParts, Salvaged},
};

/// A broker with small ledgers, of this generation.
fn node(world: &World, generation: u8) -> Node {
    let node = world.node_with(|config| {
        config.roll_bytes = 400;
        config.generation = generation;
    });
    node.ledgers.feature_level().store(FEATURE_LEVEL, Ordering::Relaxed);
    node
}

async fn salvage(world: &World, away: &[u32]) -> Result<Salvage, SalvageError> {
    salvage_with(world, away, away.len(), false).await
}

async fn salvage_with(
    world: &World,
    out: &[u32],
    away: usize,
    accept_loss: bool,
) -> Result<Salvage, SalvageError> {
    for bookie in world.bookies.keys() {
        let generation = u32::from(!out.contains(bookie));
        world.register_in(*bookie, true, generation).await;
    }
    Salvage::begin(SalvageParts {
        store: Arc::new(world.store.clone()),
        bookies: Arc::new(world.loopback.clone()),
        away,
        generation: 1,
        accept_loss,
        quorum: Quorum::default(),
        cold: world.cold.clone(),
        random: world.random.fork(),
        now_ms: 0,
    })
    .await
}

/// The start and message count of each batch, without the placeholders for lost messages.
async fn present(log: &ManagedLedger) -> Vec<(Offset, u64)> {
    let (end, mut next, mut all) = (log.next_offset(), log.first_offset(), Vec::new());
    while next < end {
        let batches = match log.read(next, 1 << 20, 1_000).await {
            Err(ReadError::Lost { next: behind }) => {
                next = behind;
                continue;
            }
            batches => batches.expect("readable"),
        };
        for batch in batches {
            next = batch.end();
            all.extend((batch.messages() > 0).then(|| (batch.base_offset, batch.messages())));
        }
    }
    all
}

pub(super) async fn bring_back(world: &World, away: &[u32]) -> Result<Salvaged, SalvageError> {
    let salvage = salvage(world, away).await?;
    let (unlisted, without) = salvage.unlisted().await?;
    assert_eq!(without, 0);
    let unlisted = unlisted.get(&SEGMENT).cloned().unwrap_or_default();
    let done = salvage.segment(SEGMENT, &unlisted).await?;
    assert_eq!(salvage.segment(SEGMENT, &unlisted).await?, Salvaged::default(), "it is repeatable");
    Ok(done)
}

#[tokio::test(start_paused = true)]
async fn messages_acknowledged_after_the_backup_survive_and_the_old_owner_gets_no_receipt() {
    for away in [&[][..], &[2]] {
        let world = World::with_bookies(4, 5).await;
        let before = node(&world, 0);
        let log = before.load().await;
        log.create_cursor(SUB, Start::Earliest).await.expect("made");
        let mut producer = Producer::named(&log, "p", 1).await;
        producer.store(&log, 5).await;
        let backup = world.backup().await;
        producer.store(&log, 40).await;
        log.settle(SUB, Settlement::UpTo(offset(30))).await.expect("settled");
        // Another ensemble, another owner, and more of each.
        world.kill(1);
        producer.store(&log, 10).await;
        world.start(1);
        let next = node(&world, 0);
        let log = next.load().await;
        let mut again = Producer::named(&log, "p", 2).await;
        again.store(&log, 20).await;
        log.settle(SUB, Settlement::UpTo(offset(50))).await.expect("settled");
        let (all, end) = (read_all(&log).await, log.next_offset());

        away.iter().for_each(|bookie| world.kill(*bookie));
        let restored = world.restored(&backup).await;
        let late = again.send(&log, 1).await;
        assert!(late.is_err(), "no bookie confirms it: {late:?}");
        let done = bring_back(&restored, away).await.expect("enough bookies are there");
        assert!(done.ledgers > 3 && done.lost_messages == 0, "{done:?}");
        restored.check_metadata().await;
        let after = node(&restored, 1);
        let log = after.load().await;
        let found = read_all(&log).await;
        assert_eq!(found[..all.len()], all[..], "the late one may be there");
        assert!(log.next_offset() <= end.advance(1));
        assert_eq!(log.cursor(SUB).expect("there").mark_delete_next, offset(51));
        let opened = Producer::named(&log, "p", 3).await;
        assert!(opened.last >= again.last - 1, "nothing that is sent again is stored again");
        let last = log.epoch();
        assert_eq!(last.0 >> 56, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_ledger_ends_where_the_next_one_begins() {
    let world = World::with_bookies(3, 6).await;
    let before = node(&world, 0);
    let log = before.load().await;
    let mut producer = Producer::named(&log, "p", 1).await;
    producer.store(&log, 3).await;
    let backup = world.backup().await;
    // One bookie alone has what comes now: it is sent again to the next ledger.
    world.kill(2);
    world.kill(3);
    let sent = [producer.send(&log, 2), producer.send(&log, 2)];
    tokio::time::sleep(Duration::from_secs(1)).await;
    world.start(2);
    world.start(3);
    world.bookies[&1].set_mode(geminga_ledger::bookie_rpc::memory::AddMode::ReadOnly);
    for one in sent {
        one.await.expect("stored");
    }
    producer.store(&log, 4).await;
    let all = sequences(&log).await;
    let restored = world.restored(&backup).await;
    bring_back(&restored, &[]).await.expect("all bookies are there");
    let log = node(&restored, 1).load().await;
    assert_eq!(sequences(&log).await, all, "each once, in order");
}

#[tokio::test(start_paused = true)]
async fn with_too_many_bookies_away_nothing_is_cut_off_unless_that_is_accepted() {
    let world = World::with_bookies(3, 7).await;
    let log = node(&world, 0).load().await;
    let mut producer = Producer::named(&log, "p", 1).await;
    producer.store(&log, 3).await;
    let backup = world.backup().await;
    producer.store(&log, 3).await;
    let restored = world.restored(&backup).await;
    let refused = bring_back(&restored, &[2, 3]).await;
    assert!(
        matches!(
            refused,
            Err(SalvageError::Uncertain { uncertain: 2, .. } | SalvageError::Unsure { away: 2 })
        ),
        "{refused:?}"
    );
    let ledgers = restored.ledgers().await;
    assert!(ledgers.iter().any(|ledger| ledger.state == LedgerState::Open), "as it was");
    bring_back(&restored, &[2]).await.expect("one may be away");
}

#[tokio::test(start_paused = true)]
async fn lost_ledgers_are_reported_as_lost_messages_and_later_ones_are_read() {
    let world = World::with_bookies(3, 8).await;
    let log = node(&world, 0).load().await;
    let mut producer = Producer::named(&log, "p", 1).await;
    producer.store(&log, 2).await;
    let backup = world.backup().await;
    for _ in 0..20 {
        producer.store(&log, 4).await;
        pass(0.1).await;
    }
    let end = log.next_offset();
    let list = world.list().await;
    let lost = list.data.iter().filter(|listed| listed.counts.records > 0).nth(2).expect("rolled");
    for bookie in world.bookies.values() {
        (0..lost.counts.entries).for_each(|id| bookie.forget(lost.id, EntryId(id)));
    }
    let restored = world.restored(&backup).await;
    let salvage = salvage(&restored, &[]).await.expect("all answer");
    let (unlisted, without) = salvage.unlisted().await.expect("read");
    assert_eq!(without, 0, "of the lost one nothing is left");
    let done = salvage.segment(SEGMENT, &unlisted[&SEGMENT]).await.expect("brought back");
    assert_eq!(done.lost_messages, lost.counts.records);
    let log = node(&restored, 1).load().await;
    assert_eq!(log.next_offset(), end);
    let missing = log.read(lost.base_offset, 1 << 20, 10).await;
    assert_eq!(missing, Err(ReadError::Lost { next: lost.end() }));
    let behind = log.read(lost.end(), 1 << 20, 10).await.expect("readable");
    assert_eq!(behind[0].base_offset, lost.end());
    restored.put(keys::cluster(), cluster(1, 1)).await;
    let mut steps = log.compact_now().expect("accepted");
    while steps.recv().await.is_some() {}
    assert_eq!(log.compaction().compacted_to, end, "a compaction skips them too");
}

#[tokio::test(start_paused = true)]
async fn ledgers_whose_holders_do_not_answer_are_not_taken_for_empty_ones() {
    let world = World::with_bookies(3, 9).await;
    let log = node(&world, 0).load().await;
    let mut producer = Producer::named(&log, "p", 1).await;
    producer.store(&log, 3).await;
    let backup = world.backup().await;
    for _ in 0..20 {
        producer.store(&log, 4).await;
        pass(0.1).await;
    }
    let restored = world.restored(&backup).await;
    let salvage = salvage(&restored, &[]).await.expect("all answer");
    (1..=3).for_each(|bookie| restored.kill(bookie));
    let found = salvage.unlisted().await;
    assert!(matches!(found, Err(SalvageError::Silent(..))), "{found:?}");
}

#[tokio::test(start_paused = true)]
async fn a_loss_right_behind_a_closed_ledger_leaves_a_list_that_can_be_read() {
    let world = World::with_bookies(3, 10).await;
    let first = node(&world, 0);
    let log = first.load().await;
    Producer::named(&log, "p", 1).await.store(&log, 2).await;
    first.kill();
    let log = node(&world, 0).load().await; // closes what was open
    let before = world.list().await.data.len();
    let backup = world.backup().await;
    let mut producer = Producer::named(&log, "p", 2).await;
    for _ in 0..20 {
        producer.store(&log, 4).await;
        pass(0.1).await;
    }
    let (list, end) = (world.list().await, log.next_offset());
    let new = &list.data[before..];
    let at = new.iter().position(|listed| listed.counts.records > 0).expect("rolled");
    for lost in &new[..=at] {
        for bookie in world.bookies.values() {
            (0..lost.counts.entries).for_each(|id| bookie.forget(lost.id, EntryId(id)));
        }
    }
    let restored = world.restored(&backup).await;
    let salvage = salvage(&restored, &[]).await.expect("all answer");
    let (unlisted, _) = salvage.unlisted().await.expect("read");
    let done = salvage.segment(SEGMENT, &unlisted[&SEGMENT]).await.expect("brought back");
    assert_eq!(done.lost_messages, new[at].counts.records);
    assert_eq!(node(&restored, 1).load().await.stats().next_offset, end);
}

/// Two of three bookies are gone for good, and the third one missed an entry.
#[tokio::test(start_paused = true)]
async fn where_loss_is_accepted_only_what_nobody_has_is_lost() {
    let world = World::with_bookies(3, 11).await;
    let node_before = world.node_with(|config| config.generation = 0);
    let log = node_before.load().await;
    let mut producer = Producer::named(&log, "p", 1).await;
    for _ in 0..30 {
        producer.store(&log, 2).await;
    }
    let open = world.list().await.data.last().expect("open").id;
    for id in [7, 8, 20] {
        world.bookies[&3].forget(open, EntryId(id));
    }
    let end = log.next_offset();
    let backup = world.backup().await;
    let mut restored = world.restored(&backup).await;
    restored.kill(1);
    restored.kill(2);
    for new in [4, 5] {
        restored.bookies.insert(new, MemoryBookie::new(Incarnation(new)));
        restored.start(new);
    }
    let salvage = salvage_with(&restored, &[1, 2], 2, true).await.expect("the others answer");
    let (unlisted, _) = salvage.unlisted().await.expect("read");
    let unlisted = unlisted.get(&SEGMENT).cloned().unwrap_or_default();
    let done = salvage.segment(SEGMENT, &unlisted).await.expect("brought back");
    assert!((3..12).contains(&done.lost_messages) && done.open_ends == 1, "{done:?}");
    assert_eq!(done.uncounted_losses, 1);
    let again = salvage_with(&restored, &[1, 2], 2, true).await.expect("the others answer");
    assert!(again.has_uncounted_loss(), "a second run does not report that nothing was lost");
    let log = node(&restored, 1).load().await;
    let kept = present(&log).await;
    assert_eq!(kept.iter().map(|batch| batch.1).sum::<u64>(), end.0 - done.lost_messages);
    assert!(log.next_offset().0 >= end.0 + (1 << 32));
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    let rules = crate::DeliveryRules { honours_delays: true, passes_open_transactions: true };
    let due = log.due_messages(SUB, rules).await;
    assert_eq!(due, Some(end.0 - done.lost_messages), "lost messages are not due");
}

#[tokio::test(start_paused = true)]
async fn without_any_old_bookie_what_was_offloaded_is_there_and_no_offset_means_two_messages() {
    let (world, _cold) = cold_world().await;
    let before = world.node_with(|config| {
        config.roll_bytes = 100;
        config.chapter_rows = 4;
    });
    before.ledgers.feature_level().store(FEATURE_LEVEL, Ordering::Relaxed);
    let log = before.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    log.set_policy(eager());
    let mut producer = Producer::named(&log, "p", 1).await;
    producer.store(&log, 3).await;
    let early = world.backup().await;
    for _ in 0..60 {
        producer.store(&log, 3).await;
        pass(1.0).await;
    }
    log.settle(SUB, Settlement::UpTo(offset(99))).await.expect("settled");
    pass(200.0).await;
    assert!(world.list().await.data.iter().any(|listed| listed.chapter.is_some()));
    assert!(log.copy_cursors().await.expect("copied"));
    assert!(!log.copy_cursors().await.expect("as it was"));
    let late = world.backup().await;
    log.settle(SUB, Settlement::UpTo(offset(120))).await.expect("settled");
    producer.store(&log, 2).await;
    let (all, end) = (present(&log).await, log.next_offset());
    for backup in [early, late] {
        let mut fresh = World::with_bookies(3, 12).await;
        fresh.cold = world.cold.clone();
        let restored = fresh.restored(&backup).await;
        let salvage = salvage_with(&restored, &[], 3, true).await.expect("new bookies answer");
        let (unlisted, _) = salvage.unlisted().await.expect("read");
        let unlisted = unlisted.get(&SEGMENT).cloned().unwrap_or_default();
        let done = salvage.segment(SEGMENT, &unlisted).await.expect("brought back");
        assert_eq!(done.open_ends, 1, "{done:?}");
        let again = salvage.segment(SEGMENT, &unlisted).await.expect("repeatable");
        assert_eq!(again, Salvaged::default());
        let after = restored.node_with(|config| config.generation = 1);
        after.ledgers.feature_level().store(FEATURE_LEVEL, Ordering::Relaxed);
        let log = after.load().await;
        let mut kept = present(&log).await;
        kept.retain(|batch| batch.0 >= all[0].0); // what was trimmed may be back
        assert!(kept.len() + 4 >= all.len(), "{} of {}", kept.len(), all.len());
        assert_eq!(kept[..], all[..kept.len()], "offloaded ones, whole and in order");
        let settled = log.cursor(SUB).expect("copied").mark_delete_next;
        assert_eq!(settled, offset(100), "as it was copied");
        let stored = Producer::named(&log, "q", 1).await.send(&log, 1).await.expect("stored");
        assert!(stored.base_offset > Some(end), "{stored:?}");
    }
}

/// As GC on every bookie: all that was deleted goes, and leaves a tombstone.
async fn collect_garbage(world: &World) {
    for ledger in world.ledgers().await {
        if matches!(ledger.state, LedgerState::Deleted { .. }) {
            world.bookies.values().for_each(|bookie| bookie.drop_deleted(ledger.id));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn offsets_that_were_trimmed_after_the_backup_are_not_given_again() {
    for (open_in_backup, at_rest) in [(true, false), (true, true), (false, false), (false, true)] {
        let world = World::with_bookies(3, 13).await;
        let first = node(&world, 0);
        let log = first.load().await;
        log.create_cursor(SUB, Start::Earliest).await.expect("made");
        if open_in_backup {
            Producer::named(&log, "early", 1).await.store(&log, 1).await;
        }
        let backup = world.backup().await;
        Producer::named(&log, "p", 1).await.store(&log, 30).await;
        let end = log.next_offset();
        log.settle(SUB, Settlement::UpTo(offset(end.0 - 1))).await.expect("settled");
        first.kill();
        let log = node(&world, 0).load().await;
        log.set_policy(TierPolicy::default());
        pass(60.0).await;
        assert_eq!(world.list().await.first_offset, end, "all is trimmed");
        if at_rest {
            log.close().await;
            assert!(world.list().await.cursor_log.is_empty(), "the cursors are in the ledger list");
        }
        collect_garbage(&world).await;

        let restored = world.restored(&backup).await;
        let done = bring_back(&restored, &[]).await.expect("all bookies are there");
        let reported = (done.open_ends, done.lost_messages, done.uncounted_losses);
        assert_eq!(reported, (u64::from(at_rest), 0, 0));
        restored.check_metadata().await;
        let log = node(&restored, 1).load().await;
        log.create_cursor(SUB, Start::Earliest).await.expect("there");
        let stored = Producer::named(&log, "q", 1).await.send(&log, 1).await.expect("stored");
        let at = stored.base_offset.expect("new");
        assert!(if at_rest { at > end } else { at == end }, "{at} after {end}");
        assert_eq!(log.cursor(SUB).expect("there").mark_delete_next, at, "it is delivered next");
    }
}

/// The broker stores messages, all are trimmed, the cursors come to rest, and bookies drop the ledgers. Returns the segment's end.
async fn store_trim_and_rest(world: &World, broker: &Node) -> Offset {
    let log = broker.load().await;
    Producer::named(&log, "p", 1).await.store(&log, 30).await;
    let end = log.next_offset();
    log.settle(SUB, Settlement::UpTo(offset(end.0 - 1))).await.expect("settled");
    log.close().await;
    let log = broker.load().await;
    log.set_policy(TierPolicy::default());
    pass(60.0).await;
    log.close().await;
    let list = world.list().await;
    assert!(list.first_offset == end && list.cursor_log.is_empty(), "{list:?}");
    collect_garbage(world).await;
    end
}

/// The broker makes a cursor and lets it come to rest, which takes a ledger id from its block.
async fn subscribe_and_rest(broker: &Node, subscription: SubscriptionId) {
    let log = broker.load().await;
    log.create_cursor(subscription, Start::Earliest).await.expect("made");
    log.close().await;
}

async fn first_offset_after_restore(world: &World, backup: &Backup) -> (Offset, u64) {
    let restored = world.restored(backup).await;
    let done = bring_back(&restored, &[]).await.expect("all bookies are there");
    let log = node(&restored, 1).load().await;
    let stored = Producer::named(&log, "q", 1).await.send(&log, 1).await.expect("stored");
    (stored.base_offset.expect("new"), done.open_ends)
}

#[tokio::test(start_paused = true)]
async fn offsets_are_not_given_again_if_their_ledgers_had_lower_ids_than_one_in_the_backup() {
    let world = World::with_bookies(3, 18).await;
    let broker = node(&world, 0);
    subscribe_and_rest(&broker, SUB).await;
    // Another broker has made a ledger, from the next block of ids.
    let other = LedgerMetadata { id: LedgerId(1_001), ..world.ledgers().await.remove(0) };
    world.put(keys::ledger(other.id), other.encode().to_vec()).await;
    let backup = world.backup().await;
    let end = store_trim_and_rest(&world, &broker).await;
    let (next, open_ends) = first_offset_after_restore(&world, &backup).await;
    assert!(next > end && open_ends == 1, "{next} after {end}");
}

#[tokio::test(start_paused = true)]
async fn ledgers_whose_records_were_removed_before_the_backup_cost_no_offsets() {
    let world = World::with_bookies(3, 19).await;
    let broker = node(&world, 0);
    subscribe_and_rest(&broker, SUB).await;
    let end = store_trim_and_rest(&world, &broker).await;
    // The highest id is that of a cursor log. A day later the auditor removes the records.
    subscribe_and_rest(&broker, OTHER_SUB).await;
    collect_garbage(&world).await;
    let mut deleted = world.ledgers().await;
    deleted.retain(|ledger| matches!(ledger.state, LedgerState::Deleted { .. }));
    let retire = RetiredIds::new(None).retire(deleted.last().expect("some").id);
    let removals = deleted.iter().map(|ledger| Op::Delete(keys::ledger(ledger.id)));
    world.store.txn(removals.fold(retire, Txn::then)).await.expect("removed");
    assert_eq!(first_offset_after_restore(&world, &world.backup().await).await, (end, 0));
}

#[tokio::test(start_paused = true)]
async fn a_load_moves_the_end_behind_every_offset_that_a_cursor_has_settled() {
    let world = World::with_bookies(3, 14).await;
    let first = world.node();
    let log = first.load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    let mut producer = Producer::named(&log, "p", 1).await;
    producer.store(&log, 2).await;
    first.kill();
    let second = world.node();
    let log = second.load().await;
    Producer::named(&log, "p", 2).await.store(&log, 3).await;
    let end = log.next_offset();
    let last = offset(end.0 - 1);
    log.settle(SUB, Settlement::Accept(vec![(last, last)])).await.expect("settled");
    second.kill();
    let mut list = world.list().await;
    let lost = list.data.pop().expect("the second owner's ledger");
    world.put(keys::segment_list(SEGMENT), list.encode().expect("small")).await;

    let log = node(&world, 0).load().await;
    assert_eq!(log.read(lost.base_offset, 1 << 20, 10).await, Err(ReadError::Lost { next: end }));
    let stored = Producer::named(&log, "q", 1).await.send(&log, 1).await.expect("stored");
    assert_eq!(stored.base_offset, Some(end));
}

/// The offsets of the messages that a compacted read gives.
async fn compacted(log: &ManagedLedger) -> Vec<(Offset, Offset)> {
    let (mut next, mut kept) = (Offset(0), Vec::new());
    while next < log.next_offset() {
        let read = log.read_compacted(next, None, 1 << 20, 1_000).await.expect("readable");
        kept.extend(read.batches.iter().flat_map(|batch| batch.kept()));
        next = read.next;
    }
    kept
}

#[tokio::test(start_paused = true)]
async fn a_view_that_is_newer_than_the_backup_keeps_the_keys_of_a_trimmed_log() {
    for backup_before_round in 0..3 {
        let world = World::with_bookies(3, 15).await;
        let log = node(&world, 0).load().await;
        let compact_after_bytes = Some(u64::MAX);
        let policy = TierPolicy { compact_after_bytes, ..TierPolicy::default() };
        log.set_policy(TierPolicy { retention_bytes: Some(0), ..policy });
        let (mut producer, mut backup) = (Producer::named(&log, "p", 1).await, None);
        for round in 0..3 {
            if round == backup_before_round {
                backup = Some(world.backup().await);
            }
            // More ledgers than one change of the list takes.
            for key in 50 * round..50 * round + 70 {
                let says = [(&*format!("key-{key}"), &*"v".repeat(100))];
                log.publish(keyed(&mut producer, &says)).await.expect("stored");
            }
            let mut steps = log.compact_now().expect("accepted");
            while steps.recv().await.is_some() {}
            pass(60.0).await;
        }
        let (before, list) = (compacted(&log).await, world.list().await);
        assert!(before.len() == 170 && list.first_offset > Offset(170), "{list:?}");
        collect_garbage(&world).await;

        let restored = world.restored(&backup.expect("made")).await;
        let done = bring_back(&restored, &[]).await.expect("all bookies are there");
        assert_eq!(done.lost_messages, 0);
        assert_eq!(restored.list().await.compacted, list.compacted);
        restored.check_metadata().await;
        assert_eq!(compacted(&node(&restored, 1).load().await).await, before);
    }
}

#[tokio::test(start_paused = true)]
async fn bookies_that_have_a_ledger_s_tombstone_do_not_hold_up_the_restore() {
    for holders_with_tombstones in [0, 1] {
        let world = World::with_bookies(4, 16).await;
        let log = node(&world, 0).load().await;
        let mut producer = Producer::named(&log, "p", 1).await;
        producer.store(&log, 2).await;
        let backup = world.backup().await;
        let open: LedgerId = world.list().await.data[0].id;
        producer.store(&log, 30).await;
        let all = read_all(&log).await;
        let (holders, others): (Vec<u32>, Vec<u32>) =
            world.bookies.keys().partition(|bookie| !world.bookies[bookie].held(open).is_empty());
        for bookie in others.iter().chain(&holders[1..=holders_with_tombstones]) {
            world.bookies[bookie].drop_deleted(open);
        }
        world.kill(holders[0]);

        let restored = world.restored(&backup).await;
        let done = bring_back(&restored, &holders[..1]).await.expect("all but one are there");
        assert_eq!(done.lost_messages, 0);
        assert_eq!(read_all(&node(&restored, 1).load().await).await, all);
    }
}

#[tokio::test(start_paused = true)]
async fn the_audit_finds_every_cursor_and_ledgers_that_fit_nowhere() {
    let world = World::with_bookies(3, 17).await;
    let log = node(&world, 0).load().await;
    log.create_cursor(SUB, Start::Earliest).await.expect("made");
    let backup = world.backup().await;
    log.create_cursor(OTHER_SUB, Start::Earliest).await.expect("made");
    Producer::named(&log, "p", 1).await.store(&log, 2).await;
    let restored = world.restored(&backup).await;
    let salvage = salvage(&restored, &[]).await.expect("all answer");
    let unlisted = &salvage.unlisted().await.expect("read").0[&SEGMENT];
    assert_eq!(salvage.audit(SEGMENT, unlisted).await.expect("read").unplaced_ledgers, 1);
    salvage.segment(SEGMENT, unlisted).await.expect("brought back");
    let audit = salvage.audit(SEGMENT, unlisted).await.expect("read");
    assert_eq!((audit.cursors, audit.unplaced_ledgers), (Some([SUB, OTHER_SUB].into()), 0));
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_upload_does_not_cost_a_ledger_whose_listed_upload_has_a_damaged_block() {
    let (world, cold) = cold_world().await;
    let log = world.cold_node().load().await;
    fill(&log).await;
    log.set_policy(TierPolicy { delete_lag: Duration::from_secs(1 << 20), ..eager() });
    world.until_all(Stage::Uploaded).await;
    let (first, backup) = (world.list().await.data[0].clone(), world.backup().await);
    cold.damage(&first, 0).await;
    let abandoned = ObjectId { segment: SEGMENT, ledger: first.id, uuid: [7; 16], part: 0 };
    let path = Path::from(format!("test/{}", abandoned.name()));
    cold.memory.put(&path, vec![0u8].into()).await.expect("written");
    world.bookies.values().for_each(|bookie| bookie.drop_deleted(first.id));

    let restored = world.restored(&backup).await;
    let salvage = salvage(&restored, &[]).await.expect("all answer");
    salvage.segment(SEGMENT, &[]).await.expect("brought back");
    let row = restored.list().await.data[0].clone();
    assert_eq!((row.id, row.counts), (first.id, first.counts));
    assert_eq!(row.stage(), Some(Stage::LedgerDeleted));
}

#[tokio::test(start_paused = true)]
async fn a_restore_keeps_every_outcome_and_names_the_transactions_without_a_marker() {
    let world = World::new().await;
    let log = aborts::node(&world).load().await;
    let mut committed = aborts::history(&log, 1, 30).await;
    let backup = world.backup().await;
    committed.extend(aborts::history(&log, 2, 100).await);
    let open = join(&log, 1);
    let at = aborts::send(&log, &mut aborts::session(&log).await, Some(open)).await;
    let restored = world.restored(&backup).await;
    bring_back(&restored, &[]).await.expect("all bookies are there");
    let accepting = salvage_with(&restored, &[], 0, true).await.expect("all answer");
    let audit = accepting.audit(SEGMENT, &[]).await.expect("read");
    assert_eq!(audit.unmarked_transactions, [open].into());
    let log = aborts::node_with(&restored, |config| config.generation = 1).load().await;
    assert_eq!(log.stable_offset(), offset(at));
    assert_eq!(aborts::committed_from(&log, offset(0)).await, committed);
}

#[tokio::test(start_paused = true)]
async fn a_rebuilt_index_ledger_lists_the_ledgers_that_hold_only_markers() {
    let world = World::new().await;
    let log = aborts::node(&world).load().await;
    log.set_policy(TierPolicy::default());
    aborts::abort_some(&log, &mut aborts::session(&log).await, 200, 24).await;
    aborts::markers_apart(&world, &log).await;
    aborts::abort_some(&log, &mut aborts::session(&log).await, 100, 40).await;
    pass(60.0).await;
    log.close().await;
    let (backup, list) = (world.backup().await, world.list().await);
    let chapters: Vec<_> = list.data.iter().filter(|row| row.chapter.is_some()).collect();
    let is_bound = |at| list.holding(offset(at)).is_some_and(|row| row.chapter.is_some());
    assert!(is_bound(26) && is_bound(27), "the markers lie between these offsets: {list:?}");
    for (row, bookie) in
        chapters.iter().flat_map(|row| world.bookies.values().map(move |b| (row, b)))
    {
        bookie.drop_deleted(row.id);
    }
    let restored = world.restored(&backup).await;
    bring_back(&restored, &[]).await.expect("all bookies are there");
    let log = aborts::node_with(&restored, |config| config.generation = 1).load().await;
    assert_eq!(aborts::committed_from(&log, offset(0)).await, [25]);
    let ledgers = |list: &List| list.data.iter().map(Listed::ledgers).sum::<u64>();
    assert_eq!(ledgers(&restored.list().await), ledgers(&list), "each is listed once");
}
