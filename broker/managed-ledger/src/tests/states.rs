//! A segment's cursors, producers and log start in two clusters (SB5, SB6).

use bytes::Bytes;
use geminga_proto::{
    ids::Offset,
    internal::v1::{SegmentState, states_request::Wanted},
    storage::v1::Commit,
};

use super::{compaction::compact, harness::*, roles::Side, transactions::join};
use crate::{
    LeaseRecord, ProducerError, ProducerIdentity, Redelivery, SettleError, Settlement, Start,
    StateError, TierPolicy,
};

const DAY_MS: i64 = 86_400_000;

/// A source with a cursor and ten messages, and a copy of the messages.
async fn pair() -> (Side, Side) {
    let (source, mut copy) = (Side::new(false).await, Side::new(true).await);
    source.log.create_cursor(SUB, Start::Earliest).await.expect("created");
    source.send_all(0..10).await;
    copy.follow(&source).await;
    (source, copy)
}

impl Side {
    async fn settle(&self, settlement: Settlement) {
        self.log.settle(SUB, settlement).await.expect("settled");
    }

    async fn state(&self, known: &[u8]) -> SegmentState {
        self.log.export_state(known).await.expect("exported")
    }

    async fn closed_state(&self, version: Bytes) -> Option<SegmentState> {
        let wanted = [Wanted { topic: SEGMENT.topic.0, segment: SEGMENT.segment, version }];
        let node = self.world.node();
        node.ledgers.export_closed(&wanted, true, 0).await.expect("read").remove(0)
    }

    pub(super) async fn round(&mut self, source: &Self, round: u64) {
        let state = source.state(&[]).await;
        self.follow(source).await;
        self.log.store_state(self.log.role().phase, round, state.cursors).await.expect("stored");
    }
}

fn held(at: u64) -> Vec<LeaseRecord> {
    let ranges = vec![(Offset(at), Offset(at))];
    vec![LeaseRecord { consumer: 1, name: "one".into(), ranges, attempt: 1, left_ms: 0 }]
}

#[tokio::test(start_paused = true)]
async fn a_copied_cursor_has_its_acks_and_attempts_but_no_lease_fence_or_pending_ack() {
    let (source, mut copy) = pair().await;
    source.log.create_cursor(OTHER_SUB, Start::Earliest).await.expect("created");
    copy.round(&source, 1).await;
    source.log.remove_cursor(OTHER_SUB).await.expect("removed");
    let commit = Commit { offset: 2, fence: 9, ..Commit::default() };
    let retry =
        Redelivery { first: Offset(3), last: Offset(3), attempt: 4, due_ms: 7, suspect: None };
    source.settle(Settlement::Commit { commit, back: false }).await;
    source.settle(Settlement::Accept(vec![(Offset(4), Offset(5))])).await;
    source.settle(Settlement::Redeliver(vec![retry])).await;
    source.settle(Settlement::Leases(held(6))).await;
    source.settle(Settlement::PendingAck { txn: join(&source.log, 1), acked: held(7) }).await;
    source.log.recall(Offset(9), u64::MAX).await.expect("recalled");
    copy.round(&source, 2).await;

    copy.reload().await;
    let log = &copy.log;
    assert_eq!((log.subscriptions(), log.cursor(SUB)), (vec![SUB], source.log.cursor(SUB)));
    let redelivery = log.redelivery(SUB).expect("a cursor");
    assert_eq!((redelivery.pending, redelivery.leases), (vec![retry], Vec::new()));
    assert_eq!(log.committed(SUB).map(|commit| (commit.offset, commit.fence)), Some((2, 0)));
    assert!(log.recalls().contains(9) && log.unresolved_transactions().is_empty());
    assert_eq!(log.settle(SUB, Settlement::UpTo(Offset(9))).await, Err(SettleError::Standby));
    assert_eq!(log.remove_cursor(SUB).await, Err(SettleError::Standby));
}

#[tokio::test(start_paused = true)]
async fn a_state_that_is_late_incomplete_or_ahead_of_the_log_is_refused() {
    let (source, mut copy) = pair().await;
    let old = source.state(&[]).await.cursors;
    source.send_all(10..12).await;
    source.settle(Settlement::UpTo(Offset(10))).await;
    let ahead = copy.log.store_state(1, 5, source.state(&[]).await.cursors).await;
    assert_eq!(ahead, Err(StateError::Ahead { end: Offset(10), needed: Offset(12) }));
    copy.round(&source, 5).await;
    for end in 0..old.len() {
        let part = copy.log.store_state(1, 6, old.slice(..end)).await;
        assert!(matches!(part, Err(StateError::Unreadable(_))), "{end}: {part:?}");
    }
    copy.reload().await;
    for (side, phase, round) in [(&copy, 1, 4), (&copy, 0, 6), (&copy, 2, 6), (&source, 1, 6)] {
        let late = side.log.store_state(phase, round, old.clone()).await;
        assert!(matches!(late, Err(StateError::Outdated(_))), "{late:?}");
        assert_eq!(side.log.mark_delete_next(SUB), Some(Offset(11)));
    }
}

#[tokio::test(start_paused = true)]
async fn an_unchanged_state_is_not_sent_and_a_closed_segment_is_not_loaded() {
    let (source, copy) = pair().await;
    let first = source.state(&[]).await;
    assert!(source.state(&first.version).await.cursors.is_empty());
    source.settle(Settlement::UpTo(Offset(3))).await;
    let second = source.state(&first.version).await;
    assert!(!second.cursors.is_empty());
    assert_eq!(source.closed_state(Bytes::new()).await, None);

    source.log.close().await;
    let list = source.world.list().await;
    let closed = source.closed_state(first.version).await.expect("closed");
    assert_eq!((closed.end, &closed.cursors), (10, &second.cursors));
    assert!(source.closed_state(second.version).await.expect("closed").cursors.is_empty());
    assert_eq!(source.world.list().await, list);

    copy.log.store_state(1, 1, closed.cursors).await.expect("stored");
    copy.log.close().await;
    let node = copy.world.node();
    assert!(node.ledgers.has_state(SEGMENT, 1, &second.cursors).await);
    assert!(!node.ledgers.has_state(SEGMENT, 1, &first.cursors).await);
    assert!(!node.ledgers.has_state(SEGMENT, 3, &second.cursors).await);
}

#[tokio::test(start_paused = true)]
async fn going_on_standby_changes_no_state() {
    let (mut source, mut copy) = pair().await;
    let mut session = Producer::open(&source.log, ProducerIdentity::Session, 1).await;
    session.send(&source.log, 2).await.expect("stored");
    source.settle(Settlement::UpTo(Offset(3))).await;
    for round in 1..3 {
        let known = source.state(&[]).await.version;
        copy.round(&source, round).await;
        source.turn(true, 0).await;
        assert!(source.closed_state(known).await.expect("closed").cursors.is_empty(), "{round}");
        copy.turn(false, 0).await;
        assert!(copy.log.epoch() > source.log.epoch());
        std::mem::swap(&mut source, &mut copy);
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_expires_nothing_and_is_trimmed_only_by_the_copied_start() {
    let (source, mut copy) = pair().await;
    source.settle(Settlement::UpTo(Offset(4))).await;
    copy.round(&source, 1).await;
    copy.reload().await;
    let policy = TierPolicy { retention_ms: Some(0), ttl_ms: Some(1), ..TierPolicy::default() };
    copy.log.set_policy(policy);
    copy.world.clock.jump(DAY_MS);
    pass(60.0).await;
    assert_eq!(copy.log.mark_delete_next(SUB), Some(Offset(5)));
    assert_eq!(copy.offsets(false).await.len(), 10);

    source.log.delete_below(Offset(7));
    copy.round(&source, 2).await;
    copy.reload().await;
    assert_eq!(copy.log.first_offset(), Offset(7));
    source.log.delete_below(Offset(10));
    copy.round(&source, 3).await;
    pass(60.0).await;
    assert_eq!(copy.world.list().await.first_offset, Offset(10));
}

#[tokio::test(start_paused = true)]
async fn a_copy_keeps_what_its_source_has_in_a_view_until_it_has_one_too() {
    let (mut source, mut copy) = pair().await;
    source.settle(Settlement::UpTo(Offset(9))).await;
    compact(&source.log).await;
    source.reload().await;
    source.log.set_policy(TierPolicy::default());
    pass(60.0).await;
    assert_eq!(source.log.first_offset(), Offset(10));
    copy.reload().await;
    copy.round(&source, 1).await;
    pass(60.0).await;
    assert_eq!(copy.log.first_offset(), Offset(0));
    compact(&copy.log).await;
    pass(60.0).await;
    assert_eq!((copy.log.first_offset(), copy.offsets(true).await.len()), (Offset(10), 10));
}

#[tokio::test(start_paused = true)]
async fn a_promoted_copy_keeps_the_keys_of_a_compaction_on_demand() {
    let brief = TierPolicy { retention_ms: Some(0), ..TierPolicy::default() };
    for (has_time, terms) in [(true, 0), (false, 0), (false, 1)] {
        let (mut source, mut copy) = pair().await;
        source.settle(Settlement::UpTo(Offset(9))).await;
        compact(&source.log).await;
        if terms > 0 {
            source.reload().await;
            source.log.set_policy(brief.clone());
            source.world.clock.jump(DAY_MS);
            pass(600.0).await;
        }
        copy.round(&source, 1).await;
        if has_time {
            copy.log.set_policy(brief.clone());
            pass(60.0).await;
            assert_eq!(copy.log.compaction().compacted_to, Offset(10));
        }
        copy.turn(false, terms).await;
        copy.reload().await;
        copy.world.clock.jump(DAY_MS);
        pass(600.0).await;
        copy.log.set_policy(brief.clone());
        pass(600.0).await;
        assert!(copy.log.first_offset() >= Offset(10));
        assert_eq!(copy.offsets(true).await, Vec::from_iter(0..10));
    }
}

#[tokio::test(start_paused = true)]
async fn a_promoted_copy_continues_the_epochs_handles_producers_and_log_start() {
    for terms in [0, 1] {
        let (mut source, mut copy) = pair().await;
        for _ in 0..10 {
            source.reload().await;
        }
        Producer::named(&source.log, "silent", 5).await;
        let mut session = Producer::open(&source.log, ProducerIdentity::Session, 1).await;
        session.send(&source.log, 2).await.expect("stored");
        let owner_epoch = source.log.epoch().0;
        source.settle(Settlement::Idle { owner_epoch, idle_ms: 9 }).await;
        source.settle(Settlement::Delivered { owner_epoch, packed: Bytes::new() }).await;
        source.log.delete_below(Offset(2));
        copy.round(&source, 1).await;
        for _ in 0..3 * terms {
            source.reload().await;
        }
        copy.world.clock.jump(DAY_MS);
        pass(60.0).await;

        copy.turn(false, terms).await;
        let log = &copy.log;
        assert!(log.epoch() > source.log.epoch());
        assert_eq!((log.handle_key(), log.first_offset()), (source.log.handle_key(), Offset(2)));
        assert_eq!((log.take_idle_ms(SUB), log.delivered_before_load(SUB)), (0, None));
        assert_eq!(log.term(), (terms > 0).then_some(1));
        let stale = Producer::try_named(log, "silent", 4).await.err();
        assert_eq!(stale, Some(ProducerError::StaleStream { last: 5 }));
        assert_eq!(Producer::open(log, ProducerIdentity::Resume(session.token), 2).await.last, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_fail_back_replaces_the_cursors_and_producers_of_the_tail() {
    let (mut old, mut new) = pair().await;
    new.round(&old, 1).await;
    let mut producer = Producer::named(&old.log, "tail", 1).await;
    producer.send(&old.log, 2).await.expect("stored");
    old.settle(Settlement::UpTo(Offset(11))).await;
    new.turn(false, 1).await;
    old.turn(true, 1).await;
    old.log.adopt_cuts(new.log.role()).await.expect("adopted");
    old.reload().await;
    old.round(&new, 1).await;
    old.turn(false, 1).await;
    assert_eq!(old.log.cursor(SUB), new.log.cursor(SUB));
    assert_eq!(Producer::named(&old.log, "tail", 1).await.last, 0);
}

#[tokio::test(start_paused = true)]
async fn a_switch_keeps_the_numbering_of_another_generation_and_a_restore_or_a_term_changes_it() {
    let (mut source, mut copy) = pair().await;
    source.log.close().await;
    source.log = source.world.node_with(|config| config.generation = 1).load().await;
    copy.round(&source, 1).await;
    for is_standby in [false, true, false] {
        copy.turn(is_standby, 0).await;
        assert_eq!((source.log.numbering(), copy.log.numbering()), (1, 1));
        assert!(copy.log.client_epoch() > source.log.client_epoch());
    }
    copy.turn(false, 1).await;
    assert_eq!(copy.log.numbering(), 2);
    copy.log.close().await;
    assert_eq!(copy.world.node_with(|config| config.generation = 1).load().await.numbering(), 3);
}
