//! One segment in two clusters: roles, exported entries, cuts and the hold (SB2, SB3, SB8, SB9).

use std::sync::atomic::Ordering;

use geminga_metadata::{MetadataStore, Txn};
use geminga_proto::{
    FEATURE_LEVEL,
    ids::Offset,
    storage::v1::{Pairing, pairing::Term},
    txn::TxnOutcome::{Aborted, Committed},
};
use geminga_runtime::budget::ByteBudget;

use super::{
    compaction::{compact, keyed},
    harness::*,
    kafka::produce,
    limits::{mixed, quota},
    offload::{cold_world, eager},
    other_side::{Compression, said},
    salvage::bring_back,
    transactions::join,
};
use crate::{
    AlignError, BacklogAction, CompactionPolicy, ManagedLedger, ManagedLedgers, ProducerIdentity,
    PublishBatch, PublishError, ReadError, Settlement, Start, Status, TierPolicy, TimestampSought,
    copied_batch,
    list::{Stage, TERM_OFFSETS},
};

const HOUR_MS: u64 = 3_600_000;

fn pairing(phase: u64, is_standby: bool, terms: u64) -> Pairing {
    let terms = (1..=terms).map(|id| Term { id, at_ms: 0 }).collect();
    Pairing { phase, is_standby, terms, ..Pairing::default() }
}

pub(super) struct Side {
    pub(super) world: World,
    pub(super) log: ManagedLedger,
}

impl Side {
    pub(super) async fn new(is_standby: bool) -> Self {
        let world = World::new().await;
        let log = world.node().load().await;
        let mut side = Self { world, log };
        side.turn(is_standby, 0).await;
        side
    }

    pub(super) async fn reload(&mut self) {
        self.log = self.world.node().load().await;
    }

    pub(super) async fn turn(&mut self, is_standby: bool, terms: u64) {
        let next = pairing(self.log.role().phase + 1, is_standby, terms);
        self.log.align(&next).await.expect("aligned");
        self.reload().await;
    }

    /// Copies up to the source's end, and returns the missed offsets.
    pub(super) async fn follow(&mut self, source: &Self) -> u64 {
        let mut missed = 0;
        loop {
            let position = self.log.position_of_copy().await.expect("read");
            let reply = source.log.export(&position, 300).await.expect("read");
            assert_eq!(reply.error, "");
            if reply.entries.is_empty() {
                assert_eq!(position.from, reply.end);
                return missed;
            }
            missed += reply.missed;
            for entry in reply.entries {
                let permit = ByteBudget::new(1 << 20).try_acquire(1).expect("capacity");
                let queued = self.log.copy(copied_batch(entry).expect("valid"), permit).await;
                if let Err(error) = queued.await {
                    assert_eq!(error, PublishError::Closed);
                    self.reload().await;
                }
            }
        }
    }

    async fn is_diverged_from(&self, source: &ManagedLedger) -> Result<bool, ReadError> {
        let position = self.log.position_of_copy().await?;
        Ok(source.export(&position, 1).await?.is_diverged)
    }

    /// Publishes one message of a producer with wrapping sequences. Returns its offset, and whether it was there before.
    async fn send(&self, sequence: i32) -> Result<(u64, bool), PublishError> {
        let record = [said(&sequence.to_string(), Some("value"))];
        let stored = produce(&self.log, &record, Compression::None, Some((7, 0, sequence))).await?;
        Ok((stored.base_offset.expect("known").0, stored.duplicate))
    }

    pub(super) async fn send_all(&self, sequences: std::ops::Range<i32>) {
        for sequence in sequences {
            self.send(sequence).await.expect("stored");
        }
    }

    pub(super) async fn offsets(&self, compacted: bool) -> Vec<u64> {
        let (mut all, mut from) = (Vec::new(), Offset(0));
        while let Some((at, _)) = self.log.first_message(from, compacted).await.expect("read") {
            all.push(at.0);
            from = at.advance(1);
        }
        all
    }
}

/// The old source has five messages. The other side was promoted by force with three of them.
async fn forced() -> (Side, Side) {
    let (old, mut new) = (Side::new(false).await, Side::new(true).await);
    old.log.create_cursor(SUB, Start::Earliest).await.expect("created");
    old.send_all(0..3).await;
    new.follow(&old).await;
    old.send_all(3..5).await;
    new.turn(false, 1).await;
    (old, new)
}

#[tokio::test(start_paused = true)]
async fn a_role_follows_the_accepted_writes_binds_later_owners_and_never_falls() {
    let mut side = Side::new(false).await;
    let stale = side.log.clone();
    side.reload().await;
    assert!(matches!(stale.align(&pairing(2, true, 0)).await, Err(AlignError::NotNow(_))));
    assert!(!side.world.list().await.role.is_standby);

    let accepted = Producer::named(&side.log, "p", 1).await.send(&side.log, 2);
    side.turn(true, 0).await;
    accepted.await.expect("stored");
    side.log.set_standby(false);
    assert_eq!(side.log.align(&pairing(1, false, 0)).await, Ok(()));
    assert_eq!(*side.log.status().borrow(), Status::Serving);
    assert_eq!(side.send(0).await, Err(PublishError::Standby));
    assert_eq!(side.log.next_offset(), Offset(2));
}

#[tokio::test(start_paused = true)]
async fn a_copy_has_the_stable_entries_with_their_times_and_sequences() {
    let (source, mut copy) = (Side::new(false).await, Side::new(true).await);
    source.world.clock.jump(5_000);
    source.send_all(0..1).await;
    let producer = Producer::open(&source.log, ProducerIdentity::Session, 1).await;
    let (first, second) = (join(&source.log, 1), join(&source.log, 2));
    for (hi, txn) in [(1, first), (2, second)] {
        let batch = PublishBatch { txn: Some(txn), ..producer.batch(hi - 1, hi, hi) };
        source.log.publish(batch).await.expect("stored");
    }
    copy.follow(&source).await;
    assert_eq!(copy.log.next_offset(), Offset(1));
    source.log.end_transaction(first, Committed).await.expect("marked");
    source.log.end_transaction(second, Aborted).await.expect("marked");
    copy.follow(&source).await;
    assert_eq!((copy.offsets(false).await, copy.log.stable_offset()), (vec![0, 1], Offset(3)));
    let original = source.log.read_as_stored(Offset(0), 1, 1).await;
    assert_eq!(copy.log.read_as_stored(Offset(0), 1, 1).await, original);
    assert_eq!(copy.log.producer_stored(producer.id.clone()).await.expect("served").0, 2);

    copy.turn(false, 0).await;
    assert_eq!(copy.send(0).await, Ok((0, true)));
    assert!(matches!(copy.send(5).await, Err(PublishError::OutOfSequence { .. })));
    assert_eq!(copy.send(1).await, Ok((3, false)));
}

#[tokio::test(start_paused = true)]
async fn a_shorter_or_different_source_has_diverged_but_not_a_stale_owner() {
    let (mut source, mut copy) = (Side::new(false).await, Side::new(true).await);
    let stale = source.log.clone();
    source.reload().await;
    source.send_all(0..2).await;
    copy.follow(&source).await;
    assert_eq!(copy.is_diverged_from(&stale).await, Err(ReadError::Fenced));
    source.reload().await;
    assert_eq!(copy.is_diverged_from(&source.log).await, Ok(false));

    let other = Side::new(false).await;
    assert_eq!(copy.is_diverged_from(&other.log).await, Ok(true));
    other.send_all(7..10).await;
    assert_eq!(copy.is_diverged_from(&other.log).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn a_cut_is_no_backlog_and_lets_a_producer_jump_once() {
    let (_old, mut new) = forced().await;
    let next = 3 + TERM_OFFSETS;
    assert_eq!(new.send(2).await, Ok((2, true)));
    assert_eq!(new.send(5).await, Ok((next, false)));
    new.reload().await;
    for sequence in [4, 9] {
        assert!(matches!(new.send(sequence).await, Err(PublishError::OutOfSequence { .. })));
    }
    assert_eq!(new.offsets(false).await, [0, 1, 2, next]);
    new.log.create_cursor(SUB, Start::Earliest).await.expect("created");
    assert_eq!(new.log.cursor(SUB).expect("a cursor").backlog, 4);
    new.log.settle(SUB, Settlement::Reset(Offset(3))).await.expect("sought");
    assert_eq!(new.log.backlog_of(SUB).expect("a cursor").messages, 1);
    assert_eq!(new.log.backlog(Offset(3)), new.log.backlog(Offset(next)));
    new.reload().await;
    assert_eq!(new.log.mark_delete_next(SUB), Some(Offset(next)));
}

#[tokio::test(start_paused = true)]
async fn a_fail_back_hides_the_tail_and_continues_after_the_cut() {
    let (mut old, new) = forced().await;
    let (theirs, next) = (new.log.role(), 3 + TERM_OFFSETS);
    new.send_all(3..4).await;
    assert!(matches!(old.log.adopt_cuts(theirs).await, Err(AlignError::NotNow(_))));
    old.turn(true, 1).await;
    assert_eq!(old.is_diverged_from(&new.log).await, Ok(true));
    assert_eq!(old.log.tail_from(theirs), Some(Offset(3)));
    old.log.adopt_cuts(theirs).await.expect("adopted");
    old.reload().await;
    assert_eq!(old.log.tail_from(theirs), None);
    old.follow(&new).await;
    assert_eq!(old.offsets(false).await, [0, 1, 2, next]);
    assert_eq!(old.log.read_as_stored(Offset(0), 1 << 20, 100).await.expect("read").len(), 3);
    assert_eq!(old.log.backlog_of(SUB).expect("a cursor").messages, 4);

    old.turn(false, 1).await;
    compact(&old.log).await;
    assert_eq!(old.offsets(true).await, [0, 1, 2, next]);
    assert_eq!(old.send(4).await, Ok((next + 1, false)), "the hidden batch makes no duplicate");
    old.log.delete_below(Offset(3));
    let found = old.log.offset_of_timestamp(TimestampSought::AtLeast(0), false).await;
    assert_eq!(found.expect("read").map(|(at, _)| at.0), Some(next));
}

#[tokio::test(start_paused = true)]
async fn a_view_of_the_tail_or_another_cut_cannot_be_continued() {
    let (old, new) = forced().await;
    assert_eq!(old.log.can_continue(new.log.role()), Ok(()));
    compact(&old.log).await;
    let mut also_forced = Side::new(true).await;
    also_forced.turn(false, 1).await;
    for log in [&old.log, &also_forced.log] {
        assert!(matches!(log.can_continue(new.log.role()), Err(AlignError::CannotContinue(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_copy_gets_earlier_cuts_or_skips_them_too() {
    let (_old, source) = forced().await;
    source.send_all(3..4).await;
    let (mut whole, mut empty) = (Side::new(true).await, Side::new(true).await);
    whole.turn(true, 1).await;
    whole.follow(&source).await;
    whole.turn(false, 1).await;
    assert_eq!(whole.log.next_offset(), source.log.next_offset());
    assert_eq!(whole.log.backlog(Offset(0)).messages, 4);

    empty.turn(true, 1).await;
    empty.turn(false, 2).await;
    assert_eq!(empty.send(0).await, Ok((2 * TERM_OFFSETS, false)));
}

#[tokio::test(start_paused = true)]
async fn a_segment_that_is_added_after_a_term_skips_unless_its_topic_is_new() {
    for (is_new_topic, end) in [(true, 0), (false, TERM_OFFSETS)] {
        let (world, pairing) = (World::new().await, pairing(2, false, 1));
        let list = ManagedLedgers::initial_list_in(SEGMENT, Some(&pairing), is_new_topic);
        world.store.txn(Txn::new().then(list)).await.expect("the store answers");
        let log = world.node().load().await;
        log.align(&pairing).await.expect("aligned");
        assert_eq!(world.list().await.closed_end(), Offset(end));
    }
}

#[tokio::test(start_paused = true)]
async fn uncopied_ledgers_are_held_until_they_are_copied_or_too_old() {
    let (mut source, mut copy) = (Side::new(false).await, Side::new(true).await);
    let mirror_hold_ms = Some(24 * HOUR_MS);
    let policy = TierPolicy { retention_ms: Some(0), mirror_hold_ms, ..TierPolicy::default() };
    source.send_all(0..3).await;
    source.reload().await;
    source.log.set_policy(TierPolicy { deleted_below: Offset(2), ..policy.clone() });
    pass(600.0).await;
    assert_eq!(copy.follow(&source).await, 0);
    assert_eq!(copy.offsets(false).await, [0, 1, 2]);
    pass(60.0).await;
    assert_eq!(source.world.list().await.first_offset, Offset(3));

    source.send_all(3..5).await;
    source.world.clock.jump(25 * HOUR_MS as i64);
    source.reload().await;
    source.log.set_policy(policy);
    pass(60.0).await;
    source.send_all(5..6).await;
    assert_eq!(copy.follow(&source).await, 2);
    assert_eq!(copy.offsets(false).await, [0, 1, 2, 5]);
    assert_eq!(Side::new(true).await.follow(&source).await, 5, "an empty copy misses them too");
}

#[tokio::test(start_paused = true)]
async fn a_copy_begins_with_the_view_and_its_compaction_revives_nothing() {
    let (mut source, mut copy) = (Side::new(false).await, Side::new(true).await);
    let mut producer = Producer::named(&source.log, "p", 1).await;
    for says in [&[("a", "1")][..], &[("a", "2"), ("b", "1")], &[("a", "3")]] {
        source.log.publish(keyed(&mut producer, says)).await.expect("stored");
    }
    compact(&source.log).await;
    source.reload().await;
    source.log.set_policy(TierPolicy { retention_ms: Some(0), ..TierPolicy::default() });
    pass(60.0).await;
    assert_eq!(source.world.list().await.first_offset, Offset(4));
    assert_eq!(copy.follow(&source).await, 0);
    assert_eq!(copy.offsets(false).await, [2, 3]);

    copy.turn(false, 0).await;
    let compaction = CompactionPolicy { only_null_deletes: true, ..CompactionPolicy::default() };
    copy.log.set_policy(TierPolicy { compaction, ..TierPolicy::default() });
    compact(&copy.log).await;
    assert_eq!(copy.offsets(true).await, [2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_cut_exceeds_no_quota_and_is_not_counted_when_messages_expire() {
    for action in [BacklogAction::Reject, BacklogAction::EvictOldest] {
        let (_old, new) = forced().await;
        new.log.create_cursor(SUB, Start::Earliest).await.expect("created");
        new.log.settle(SUB, Settlement::UpTo(Offset(1))).await.expect("settled");
        new.log.set_policy(TierPolicy { backlog_quota_ms: Some(HOUR_MS), ..quota(2_000, action) });
        pass(60.0).await;
        new.send_all(3..5).await;
        pass(60.0).await;
        assert_eq!((new.log.is_over_quota(), new.log.evicted(SUB)), (false, 0));

        new.log.set_policy(TierPolicy { ttl_ms: Some(60_000), ..TierPolicy::default() });
        new.world.clock.jump(100_000);
        pass(120.0).await;
        assert_eq!(new.log.mark_delete_next(SUB), Some(Offset(5 + TERM_OFFSETS)));
        assert_eq!(new.log.evicted(SUB), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_hidden_tail_stays_hidden_in_cold_storage_and_is_trimmed_with_its_cut() {
    let ((world, cold), mut new) = (cold_world().await, Side::new(true).await);
    let log = world.node().load().await;
    let mut old = Side { world, log };
    old.send_all(0..3).await;
    new.follow(&old).await;
    old.send_all(3..5).await;
    new.turn(false, 1).await;
    new.send_all(3..4).await;
    old.turn(true, 1).await;
    old.log.adopt_cuts(new.log.role()).await.expect("adopted");
    old.reload().await;
    old.follow(&new).await;
    old.turn(false, 1).await;
    old.log.set_policy(eager());
    old.world.until_all(Stage::LedgerDeleted).await;
    assert!(!cold.names().await.is_empty());
    old.reload().await;
    assert_eq!(old.offsets(false).await, [0, 1, 2, 3 + TERM_OFFSETS]);

    old.log.set_policy(TierPolicy { deleted_below: Offset(3 + TERM_OFFSETS), ..eager() });
    pass(60.0).await;
    assert_eq!(old.world.list().await.first_offset, Offset(3 + TERM_OFFSETS));
}

#[tokio::test(start_paused = true)]
async fn a_restore_finds_the_messages_behind_a_cut_and_counts_no_loss() {
    let (_old, mut new) = forced().await;
    let (backup, node) = (new.world.backup().await, new.world.node());
    node.ledgers.feature_level().store(FEATURE_LEVEL, Ordering::Relaxed);
    new.log = node.load().await;
    new.send_all(3..4).await;
    let world = new.world.restored(&backup).await;
    let done = bring_back(&world, &[]).await.expect("restored");
    assert_eq!((done.messages, done.lost_messages), (1, 0));
    let log = world.node_with(|config| config.generation = 1).load().await;
    assert_eq!(Side { world, log }.offsets(false).await, [0, 1, 2, 3 + TERM_OFFSETS]);
}

#[tokio::test(start_paused = true)]
async fn copied_delays_still_wait_after_a_switch_and_before_a_cut() {
    for terms in [0, 1] {
        let (source, mut copy) = (Side::new(false).await, Side::new(true).await);
        source.log.create_cursor(SUB, Start::Earliest).await.expect("created");
        let mut producer = Producer::named(&source.log, "p", 1).await;
        let batch = mixed(&source.world, &mut producer, &[HOUR_MS, 0, HOUR_MS]);
        source.log.publish(batch).await.expect("stored");
        copy.round(&source, 1).await;
        copy.turn(false, terms).await;
        let mut producer = Producer::named(&copy.log, "p", 2).await;
        copy.log.publish(mixed(&copy.world, &mut producer, &[HOUR_MS, 0])).await.expect("stored");

        copy.log.set_policy(TierPolicy { ttl_ms: Some(60_000), ..TierPolicy::default() });
        copy.world.clock.jump(100_000);
        pass(120.0).await;
        let (next, settled) = copy.log.settled(SUB).expect("a cursor");
        let (waiting, last) =
            (settled.gaps(next.0, copy.log.next_offset().0), 3 + terms * TERM_OFFSETS);
        let waiting: Vec<u64> = waiting.flat_map(|(first, end)| first..end).take(9).collect();
        assert_eq!(waiting, [0, 2, last], "only the others have expired");
    }
}
