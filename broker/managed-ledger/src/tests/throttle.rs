//! Publishers beside readers of a backlog (RD8). The answers to both pass one queue, which stands for the broker's cores or its link.

use std::{cell::Cell, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, future::join_all, stream};
use geminga_ledger::bookie_rpc::{
    BookieRpc, Bookies,
    scripted::{Call, ScriptedBookies},
};
use geminga_metadata::{MetadataStore, Txn};
use geminga_proto::ids::{Incarnation, Offset, SegmentId};
use geminga_runtime::random::Random;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{
    harness::*,
    read_ahead::{broker, even, fill},
};
use crate::{ManagedLedger, ManagedLedgers, Origin, PublishBatch};

const MIB: u64 = 1 << 20;
const QUEUE_BYTES_PER_SECOND: u64 = 250 * MIB;
const READ_BYTES: usize = 256 << 10;

/// A broker with a live segment, and eight backlogs that do not fit its cache.
struct Scene {
    world: World,
    node: Node,
    live: ManagedLedger,
    backlogs: Vec<ManagedLedger>,
    /// An add takes one to two times this long, without the queue.
    sync_ms: Cell<u64>,
}

impl Scene {
    async fn new() -> Self {
        let world = World::new().await;
        let (node, mut backlogs) = (broker(&world, 64 * MIB), Vec::new());
        for segment in 1..=8 {
            let id = SegmentId { segment, ..SEGMENT };
            let list = Txn::new().then(ManagedLedgers::initial_list(id));
            world.store.txn(list).await.expect("the store answers");
            let log = node.ledgers.load(id, world.claim.clone(), Origin::default()).await;
            let log = log.expect("loads");
            fill(&log, even(32 * MIB)).await;
            backlogs.push(log);
        }
        Self { live: node.load().await, world, node, backlogs, sync_ms: Cell::new(3) }
    }

    /// Runs a test with the bookies behind the queue.
    async fn run(&self, test: impl Future<Output = ()>) {
        let (scripted, mut calls) = ScriptedBookies::new();
        for id in self.world.bookies.keys().map(|id| Incarnation(*id)) {
            self.world.loopback.attach(id, scripted.bookie(id));
        }
        let free_at = &Cell::new(Instant::now());
        let queue = |bytes: u64| {
            let time = Duration::from_secs_f64(bytes as f64 / QUEUE_BYTES_PER_SECOND as f64);
            free_at.set(free_at.get().max(Instant::now()) + time);
            sleep_until(free_at.get())
        };
        let serve = |call: Call| async move {
            let bookie = &self.world.bookies[&call.to().0];
            if let Call::Read(request, reply) = call {
                let before = bookie.bytes_read();
                let answer = bookie.read(request).await;
                queue(bookie.bytes_read() - before).await;
                return reply.send(answer);
            }
            let sync_ms = self.sync_ms.get() + self.world.random.below(self.sync_ms.get());
            sleep(Duration::from_millis(sync_ms)).await;
            let bytes = if let Call::Add(add, _) = &call { add.entry.payload.len() } else { 0 };
            queue(bytes as u64 / 3).await; // each of three copies
            call.pass_on(bookie).await;
        };
        let calls = stream::poll_fn(|context| calls.poll_recv(context));
        tokio::select! {
            biased;
            () = calls.for_each_concurrent(None, serve) => panic!("the bookies are attached"),
            () = test => {}
        }
    }

    /// Reads the backlogs again and again during `work`. Returns its result, and the percentage of the queue's rate that was read.
    async fn drain_during<T>(&self, work: impl Future<Output = T>) -> (T, u64) {
        let (bytes, began) = (&Cell::new(0), Instant::now());
        let readers = self.backlogs.iter().map(|log| async move {
            let mut next = Offset(0);
            loop {
                let read = log.read_as_stored(next, READ_BYTES, usize::MAX).await;
                next = Offset(0);
                for batch in read.expect("readable") {
                    bytes.set(bytes.get() + batch.payload.len() as u64);
                    next = batch.end();
                }
            }
        });
        let result = tokio::select! {
            biased;
            result = work => result,
            _ = join_all(readers) => panic!("the readers go on"),
        };
        let possible = QUEUE_BYTES_PER_SECOND * began.elapsed().as_millis() as u64 / 1_000;
        (result, 100 * bytes.get() / possible)
    }
}

/// Publishes a producer's message after `prev`, with the size of a read.
async fn publish_large(log: &ManagedLedger, producer: &Producer, prev: u64) {
    static ZEROES: [u8; READ_BYTES] = [0; READ_BYTES];
    let (batch, payload) = (producer.batch(prev, prev + 1, prev + 1), Bytes::from_static(&ZEROES));
    log.publish(PublishBatch { payload, ..batch }).await.expect("stored");
}

/// Publishes 200 messages a second, at random times and without waiting for receipts. Returns their p99.
async fn publish(log: &ManagedLedger, seconds: u64) -> Duration {
    let producer = &Producer::named(log, &format!("from-{}", log.next_offset()), 1).await;
    let random = Random::from_seed(seconds);
    let due = stream::iter(0..200 * seconds).then(|n| {
        let gap = sleep(Duration::from_millis(random.below(11)));
        async move {
            gap.await;
            n
        }
    });
    let sent = due.map(|prev| async move {
        let began = Instant::now();
        log.publish(producer.batch(prev, prev + 1, prev + 1)).await.expect("stored");
        began.elapsed()
    });
    let mut times: Vec<Duration> = sent.buffered(1_000).collect().await;
    times.sort();
    times[times.len() * 99 / 100]
}

#[tokio::test(start_paused = true)]
async fn a_drain_at_most_doubles_the_p99_of_publishers_and_has_full_speed_without_them() {
    let scene = Scene::new().await;
    let test = async {
        let alone = publish(&scene.live, 3).await;
        let (beside, percent) = scene.drain_during(publish(&scene.live, 40)).await;
        println!("p99 {alone:?} alone, and {beside:?} at {percent} %");
        assert!(beside <= 2 * alone && percent >= 40);

        pass(0.2).await;
        let throttled = scene.node.metrics.catch_up_throttled.get();
        let ((), percent) = scene.drain_during(pass(3.0)).await;
        assert!(percent >= 85, "{percent} %");
        assert!(throttled > 0.0 && scene.node.metrics.catch_up_throttled.get() <= throttled);
    };
    scene.run(test).await;
}

#[tokio::test(start_paused = true)]
async fn a_dispatcher_reads_a_backlog_in_small_parts_only_beside_publishers() {
    let world = World::new().await;
    let node = broker(&world, 64 * MIB);
    let log = node.load().await;
    publish(&log, 1).await;
    assert_eq!(log.catch_up_read_bytes(2 * MIB), READ_BYTES as u64);
    assert_eq!(log.catch_up_read_bytes(1_000), 1_000);
    pass(0.3).await;
    assert_eq!(log.catch_up_read_bytes(2 * MIB), 2 * MIB);
}

#[tokio::test(start_paused = true)]
async fn the_throttle_follows_publishes_that_get_slower_and_faster_for_another_reason() {
    let scene = Scene::new().await;
    let test = async {
        let alone = publish(&scene.live, 4).await;
        scene.sync_ms.set(30);
        let (_, percent) = scene.drain_during(publish(&scene.live, 40)).await;
        assert!(percent >= 50, "{percent} %");

        scene.sync_ms.set(3);
        let later = async {
            publish(&scene.live, 62).await; // the usual time is measured again after a minute
            publish(&scene.live, 10).await
        };
        let (beside, _) = scene.drain_during(later).await;
        assert!(beside <= 2 * alone, "{beside:?} for {alone:?}");
    };
    scene.run(test).await;
}

#[tokio::test(start_paused = true)]
async fn at_the_lowest_rate_a_reader_still_gains_on_its_publishers_even_if_it_drops_reads() {
    for timeout_ms in [1_000, 20] {
        let world = World::new().await;
        let node = world.node_with(|config| {
            (config.cache_bytes, config.catch_up_bytes_per_second_min) = (0, 0);
        });
        let log = node.load().await;
        fill(&log, even(64 * MIB)).await;
        publish(&log, 1).await;
        let (end, mut next) = (log.next_offset(), Offset(0));
        let reader = async {
            loop {
                let read = log.read_as_stored(next, READ_BYTES, usize::MAX);
                if let Ok(read) = timeout(Duration::from_millis(timeout_ms), read).await {
                    next = read.expect("readable").last().expect("it is held back").end();
                }
            }
        };
        tokio::select! {
            biased;
            _ = publish(&log, 2) => {}
            () = reader => {}
        }
        let grown = log.next_offset().0 - end.0;
        assert!(2 * next.0 >= 3 * grown, "{next} offsets were read, and {grown} published");
    }
}

#[tokio::test(start_paused = true)]
async fn five_lagging_readers_all_gain_on_a_publisher_of_125_mib_a_second() {
    let world = World::new().await;
    let node = broker(&world, 64 * MIB);
    let log = &node.load().await;
    let producer = &Producer::named(log, "fast", 1).await;
    let publish = |offsets: std::ops::Range<u64>| async move {
        for prev in offsets {
            sleep(Duration::from_millis(2)).await;
            publish_large(log, producer, prev).await;
        }
    };
    publish(0..600).await;
    let readers = [0, 50, 100, 150, 200].map(|from| async move {
        for next in from..from + 400 {
            let read = log.read_as_stored(Offset(next), READ_BYTES, 1).await;
            assert_eq!(read.expect("readable").len(), 1);
        }
        assert!(log.next_offset().0 <= 600 + 220, "the log grew to {}", log.next_offset());
    });
    tokio::join!(publish(600..900), join_all(readers));
}

#[tokio::test(start_paused = true)]
async fn an_application_that_publishes_what_it_reads_does_not_hold_itself_back() {
    let scene = Scene::new().await;
    let test = async {
        publish(&scene.live, 3).await;
        let (producer, began) = (Producer::named(&scene.live, "copy", 1).await, Instant::now());
        let reads = stream::iter(&scene.backlogs).flat_map(|log| {
            stream::unfold(Offset(0), move |next| async move {
                let read = log.read_as_stored(next, READ_BYTES, usize::MAX).await;
                let read = read.expect("readable");
                let end = read.last()?.end();
                Some((stream::iter(read), end))
            })
        });
        let inputs = reads.flatten().chunks(4).enumerate();
        let copy = |(prev, _)| publish_large(&scene.live, &producer, prev as u64);
        inputs.for_each_concurrent(32, copy).await;
        // The queue needs 2 s for both directions, and the lowest rate would need 8 s.
        assert!(began.elapsed() < Duration::from_secs(3), "{:?}", began.elapsed());
    };
    scene.run(test).await;
}

#[tokio::test(start_paused = true)]
async fn the_readers_of_an_exempt_log_never_wait() {
    let scene = Scene::new().await;
    scene.backlogs.iter().for_each(ManagedLedger::exempt_from_throttle);
    let test = async {
        let (_, percent) = scene.drain_during(publish(&scene.live, 2)).await;
        assert!(percent > 0 && scene.node.metrics.catch_up_throttled.get() <= 0.0);
    };
    scene.run(test).await;
}
