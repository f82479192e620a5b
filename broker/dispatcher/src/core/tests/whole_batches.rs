//! Consumers of whole batches: chunks, priorities, and settles without a handle. The model checks that no batch is cut.

use super::{log::txn_id, *};

/// A message whose chunks are read joined.
const JOINED: u32 = 99;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    base: u64,
    count: u32,
    chunk: Option<ChunkPosition>,
}

impl DispatchBatch for Entry {
    fn base(&self) -> u64 {
        self.base
    }
    fn count(&self) -> u32 {
        self.count
    }
    fn bytes(&self) -> u64 {
        1
    }
    fn key_hash(&self, _at: u32) -> u32 {
        7
    }
    fn deliver_at(&self, _at: u32) -> u64 {
        0
    }
    fn has_delays(&self) -> bool {
        false
    }
    /// For consumers that get messages whole, the earlier chunks are gaps.
    fn absent(&self) -> Vec<(u64, u64)> {
        let is_gap = self.chunk.is_some_and(|chunk| chunk.message == JOINED && !chunk.is_last);
        Vec::from_iter(is_gap.then_some((self.base, self.end())))
    }
    fn is_indivisible(&self) -> bool {
        true
    }
    fn chunk(&self) -> Option<ChunkPosition> {
        self.chunk
    }
}

/// A consumer, the runs that it got, and their attempt.
type Given = (u64, Vec<(u64, u64)>, u32);

struct World {
    core: Dispatcher<Entry>,
    log: Vec<Entry>,
    /// The only runs that may be revoked.
    revocable: Vec<(u64, u64)>,
}

impl World {
    fn new(kind: DispatchKind, log: Vec<Entry>) -> Self {
        let policy = DeliveryPolicy { kind, ..with_one(0).1 };
        let end = log.last().map_or(0, DispatchBatch::end);
        let mut core = Dispatcher::new(
            policy,
            LIMITS,
            OWNER,
            RestoredSubscription::default(),
            DispatcherStart { end, now_ms: 1 },
        );
        assert!(core.on_whole_batches(true));
        Self { core, log, revocable: Vec::new() }
    }

    /// With batches of three messages.
    fn of_batches(kind: DispatchKind, batches: u64) -> Self {
        Self::new(
            kind,
            (0..batches).map(|n| Entry { base: 3 * n, count: 3, chunk: None }).collect(),
        )
    }

    fn attach(&mut self, consumer: u64, priority: u32, credit: u64) {
        self.core
            .attach(
                consumer,
                &format!("c{consumer}"),
                &[],
                ConsumerPolicy { priority, ..Default::default() },
            )
            .expect("free");
        self.core.on_credit(consumer, credit, u64::MAX);
    }

    /// Carries out reads and records at once. Mark-delete stays at 0.
    fn run(&mut self) -> Vec<Given> {
        let mut given = Vec::new();
        while let Some(action) = self.core.step() {
            match action {
                DispatcherAction::Read { of, generation, from, .. } => {
                    let batches = self.log.iter().filter(|batch| batch.end() > from).cloned();
                    self.core.reads_mut().on_read(of, generation, batches);
                }
                DispatcherAction::Deliver(one) => given.push((one.consumer, one.runs, one.attempt)),
                DispatcherAction::Record { id, .. } => self.core.on_recorded(id, Ok(0)),
                DispatcherAction::Revoke { runs, .. } => assert_eq!(runs, self.revocable),
                DispatcherAction::LogLeases(_) => panic!("{action:?}"),
                _ => {}
            }
        }
        given
    }

    fn settle(&mut self, consumer: u64, verb: SettleVerb) -> Vec<Given> {
        self.core.settle(PresentedHandle::without_handle(consumer), verb).expect("valid");
        self.run()
    }
}

fn release(runs: Vec<(u64, u64)>) -> SettleVerb {
    SettleVerb::Release {
        runs,
        delay_ms: Some(0),
        counts: true,
        reason: String::new(),
        backs_off: false,
    }
}

/// A first chunk and a message, which is its last chunk or another; a consumer has got the message.
fn after_first_chunk(is_complete: bool) -> World {
    let chunk =
        |is_last: bool| Some(ChunkPosition { message: JOINED, is_first: !is_last, is_last });
    let first = Entry { base: 0, count: 1, chunk: chunk(false) };
    let next = Entry { base: 1, count: 1, chunk: chunk(true).filter(|_| is_complete) };
    let mut world = World::new(DispatchKind::Shared, vec![first, next]);
    assert!(world.core.on_whole_batches(false));
    world.attach(1, 0, 10);
    let mut given = Vec::new();
    while let Some(action) = world.core.step() {
        match action {
            DispatcherAction::Read { of, generation, .. } => {
                world.core.reads_mut().on_read(of, generation, world.log.clone());
            }
            DispatcherAction::Deliver(one) => given.extend(one.runs),
            DispatcherAction::Record { .. } => panic!("{action:?}"),
            _ => {}
        }
    }
    assert_eq!(given, [(1, 2)]);
    world
}

/// Lets time pass, carries out the records, and returns the backlog.
fn backlog_at(world: &mut World, now_ms: u64) -> u64 {
    world.core.on_time(now_ms);
    while let Some(action) = world.core.step() {
        if let DispatcherAction::Record { id, .. } = action {
            world.core.on_recorded(id, Ok(0));
        }
    }
    world.core.backlog().messages()
}

#[test]
fn an_earlier_chunk_is_settled_with_its_message_and_an_abandoned_one_after_a_minute() {
    let accept = |world: &mut World| {
        let by = PresentedHandle { consumer: 1, attempt: 1, earlier: false };
        world.core.settle(by, SettleVerb::Accept { runs: vec![(1, 2)] }).expect("valid");
    };
    let mut complete = after_first_chunk(true);
    accept(&mut complete);
    assert_eq!(backlog_at(&mut complete, 2), 0);

    let mut abandoned = after_first_chunk(false);
    accept(&mut abandoned);
    assert_eq!(backlog_at(&mut abandoned, 59_000), 1);
    assert_eq!(backlog_at(&mut abandoned, 60_000), 0);
}

#[test]
fn later_credit_pays_back_a_batch_that_exceeded_it() {
    let mut world = World::of_batches(DispatchKind::Exclusive, 2);
    world.attach(1, 0, 1);
    assert_eq!(world.run(), [(1, vec![(0, 3)], 1)]);
    assert!(!world.core.on_whole_batches(false), "it has a consumer");
    world.core.on_credit(1, 3, u64::MAX);
    assert_eq!(world.run(), []);
    world.core.on_credit(1, 4, u64::MAX);
    assert_eq!(world.run(), [(1, vec![(3, 6)], 1)]);
}

#[test]
fn an_accept_without_a_handle_settles_held_ready_and_fresh_messages_of_anybody() {
    let mut world = World::of_batches(DispatchKind::Shared, 4);
    world.attach(1, 0, 3);
    world.run();
    world.attach(2, 0, 3);
    world.run();
    world.core.detach(2, false);
    world.attach(3, 0, 0);
    world.settle(3, SettleVerb::Accept { runs: vec![(0, 9), (12, 99)] });
    assert_eq!(world.core.backlog().messages(), 3);
    world.core.on_credit(3, 100, u64::MAX);
    assert_eq!(world.run(), [(3, vec![(9, 12)], 1)]);
}

#[test]
fn a_transaction_takes_messages_of_an_earlier_stream_and_its_abort_brings_back_only_those() {
    let mut world = World::of_batches(DispatchKind::Exclusive, 3);
    world.attach(1, 0, 0);
    let (who, up_to) = (PresentedHandle::without_handle(1), SettleVerb::UpTo { end: 3 });
    world.core.transactions_mut().settle(txn_id(1), who, &up_to).expect("fresh");
    assert_eq!(
        world.core.transactions_mut().settle(txn_id(2), who, &up_to),
        Err(SettleRefused::Conflict(0))
    );
    world.core.on_credit(1, 100, u64::MAX);
    assert_eq!(world.run(), [(1, vec![(3, 6)], 1), (1, vec![(6, 9)], 1)]);
    world.revocable = vec![(0, 3)];
    world.core.transactions_mut().on_outcome(txn_id(1), geminga_proto::txn::TxnOutcome::Aborted, 0);
    assert_eq!(world.run(), [(1, vec![(0, 3)], 2)]);
}

#[test]
fn a_released_batch_comes_again_while_later_ones_of_its_key_stay_with_the_consumer() {
    let mut world = World::of_batches(DispatchKind::KeyShared, 2);
    world.attach(1, 0, 100);
    assert_eq!(world.run().len(), 2);
    assert_eq!(world.settle(1, release(vec![(0, 3), (50, 60)])), [(1, vec![(0, 3)], 2)]);
}

#[test]
fn a_lower_priority_gets_only_what_the_higher_ones_have_no_credit_for() {
    let mut world = World::of_batches(DispatchKind::Shared, 5);
    world.attach(1, 1, 100);
    world.attach(2, 0, 6);
    world.attach(3, 0, 3);
    let takers: Vec<u64> = world.run().iter().map(|given| given.0).collect();
    assert_eq!(takers, [2, 3, 2, 1, 1]);
}

#[test]
fn a_failover_consumer_of_a_lower_priority_is_active_only_without_the_higher_ones() {
    for (preferred, standby) in [(1, 2), (2, 1)] {
        let mut world = World::of_batches(DispatchKind::Failover, 1);
        world.attach(standby, 1, 100);
        world.attach(preferred, 0, 100);
        assert_eq!(world.run(), [(preferred, vec![(0, 3)], 1)]);
        world.core.detach(preferred, true);
        assert_eq!(world.run(), [(standby, vec![(0, 3)], 1)]);
    }
}

#[test]
fn interleaved_chunks_stay_with_one_consumer_and_come_again_in_order() {
    let chunks = [(7, true), (8, true), (8, false), (7, false), (7, false)];
    let log = (0..).zip(chunks).map(|(base, (message, is_first))| Entry {
        base,
        count: 1,
        chunk: Some(ChunkPosition { message, is_first, is_last: base == 2 || base == 4 }),
    });
    let mut world = World::new(DispatchKind::Shared, log.collect());
    let places = |given: Vec<Given>| -> Vec<(u64, u64)> {
        given.iter().map(|given| (given.0, given.1[0].0)).collect()
    };
    world.attach(1, 0, 1);
    world.attach(2, 0, 100);
    assert_eq!(places(world.run()), [(1, 0), (2, 1), (2, 2), (1, 3), (1, 4)]);
    world.attach(3, 0, 100);
    world.core.detach(1, true);
    assert_eq!(places(world.run()), [(2, 0), (2, 3), (2, 4)]);
}

#[test]
fn chunks_count_against_the_limits_on_unacknowledged_messages_once_their_message_is_complete() {
    let kinds = [DispatchKind::Shared, DispatchKind::KeyShared];
    for (kind, (of_one, of_all)) in
        kinds.into_iter().flat_map(|kind| [(kind, (2, u64::MAX)), (kind, (u64::MAX, 2))])
    {
        // Two messages of three chunks each are interleaved, and three plain messages follow.
        let log = (0..9_u32).map(|at| {
            let chunk = ChunkPosition { message: 7 + at % 2, is_first: at < 2, is_last: at >= 4 };
            Entry { base: at.into(), count: 1, chunk: (at < 6).then_some(chunk) }
        });
        let offsets =
            |given: Vec<Given>| -> Vec<u64> { given.iter().map(|one| one.1[0].0).collect() };
        let accept = |offsets: [u64; 3]| SettleVerb::Accept {
            runs: offsets.map(|at| (at, at + 1)).to_vec(),
        };
        let mut world = World::new(kind, log.collect());
        world.core.limit_whole_batches(of_one, of_all);
        world.attach(1, 0, 100);
        let mut given = offsets(world.run());
        assert!(given.starts_with(&[0, 1, 2, 3, 4]) && given.len() <= 6, "{kind:?}: {given:?}");
        given.extend(offsets(world.settle(1, accept([0, 2, 4]))));
        assert_eq!(given, [0, 1, 2, 3, 4, 5], "{kind:?}");
        assert_eq!(offsets(world.settle(1, accept([1, 3, 5]))), [6, 7], "{kind:?}");
    }
}

#[test]
fn a_chunk_that_waited_for_its_key_follows_the_first_one_whatever_the_credit() {
    let chunk = |base| Some(ChunkPosition { message: 7, is_first: base == 0, is_last: base == 1 });
    let log = (0..2).map(|base| Entry { base, count: 1, chunk: chunk(base) });
    let mut world = World::new(DispatchKind::KeyShared, log.collect());
    world.attach(1, 0, 2);
    assert_eq!(world.run().len(), 2);
    assert_eq!(world.settle(1, release(vec![(0, 2)])), []);
    world.attach(2, 0, 0);
    world.core.detach(1, true);
    world.run();
    world.core.on_credit(2, 1, u64::MAX);
    assert_eq!(world.run(), [(2, vec![(0, 1)], 2), (2, vec![(1, 2)], 2)]);
}
