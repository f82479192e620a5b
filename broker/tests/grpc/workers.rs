//! `Workers.Work`, frame by frame: one stream for the segments of all brokers.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use geminga_proto::{
    admin::v1::SplitSegmentRequest,
    reason::Reason,
    repeats::Repeats,
    v1::{
        Accept, Delivery, ExplainRequest, Feed, Flow, HeldJobs, Leave, Message, OffsetRange,
        OpenConsume, OpenWork, Release, RetryPolicy, Route, SegmentSettle, SendRequest, Settle,
        SettleOutcomes, SubscriptionSettings, SubscriptionStart, SubscriptionType, WorkFrame,
        WorkReply, messages_client::MessagesClient, settle::Verb, work_frame::Frame,
        work_reply::Reply, workers_client::WorkersClient,
    },
};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout_at},
};
use tokio_stream::{StreamMap, wrappers::ReceiverStream};
use tonic::{Status, Streaming};

use crate::{
    access,
    harness::{Client, Cluster, Pair, TIMEOUT, eventually, fact, open_consume, refused},
    newer::kill_and_hold_level,
    types::sizes,
};

const TOPIC: &str = "public/default/jobs";

pub(crate) struct Job {
    number: u64,
    /// Its segment, handle and offset.
    id: HeldJobs,
    delivery: Delivery,
    pub(crate) message: Message,
}

pub(crate) struct Worker {
    frames: mpsc::Sender<WorkFrame>,
    replies: Streaming<WorkReply>,
    jobs: VecDeque<Job>,
}

fn one(number: u64) -> Vec<OffsetRange> {
    vec![OffsetRange { first: number, last: number }]
}

fn open_as(kind: SubscriptionType, instance: u64) -> OpenWork {
    let retry = Some(RetryPolicy { attempts_max: 5, ..RetryPolicy::default() });
    OpenWork {
        topic: TOPIC.into(),
        subscription: "s".into(),
        create_at: Some(SubscriptionStart::Earliest.into()),
        settings: Some(SubscriptionSettings {
            r#type: kind.into(),
            retry,
            ..SubscriptionSettings::default()
        }),
        create_topic: true,
        instance,
        stream_number: 1,
        serial: true,
        ..OpenWork::default()
    }
}

pub(crate) fn shared(instance: u64) -> OpenWork {
    open_as(SubscriptionType::Shared, instance)
}

fn free(free: u32) -> Flow {
    Flow { free, clock_ms: 1, ..Flow::default() }
}

async fn publish(client: &Client, segment: u32, count: usize) {
    let messages = vec![Message { value: Some("job".into()), ..Message::default() }; count];
    let request = SendRequest {
        topic: TOPIC.into(),
        segment: Some(segment),
        messages,
        ..SendRequest::default()
    };
    MessagesClient::new(client.channel.clone()).send(request).await.expect("stored");
}

impl Worker {
    pub(crate) async fn open(client: &Client, open: OpenWork) -> Result<Self, Status> {
        let (frames, outbound) = mpsc::channel(64);
        let call =
            WorkersClient::new(client.channel.clone()).work(ReceiverStream::new(outbound)).await;
        let mut worker = Self { frames, replies: call?.into_inner(), jobs: VecDeque::new() };
        worker.send(Frame::Open(open)).await;
        worker.send(Frame::Flow(free(0))).await;
        assert!(matches!(worker.reply().await?, Some(Reply::Opened(_))));
        Ok(worker)
    }

    async fn send(&self, frame: Frame) {
        let _or_the_replies_say_why = self.frames.send(WorkFrame { frame: Some(frame) }).await;
    }

    /// The next reply that is no ping. Its jobs are moved to `jobs`.
    async fn reply(&mut self) -> Result<Option<Reply>, Status> {
        let by = Instant::now() + TIMEOUT;
        let mut reply = loop {
            match timeout_at(by, self.replies.message())
                .await
                .expect("a reply in time")?
                .and_then(|it| it.reply)
            {
                Some(Reply::Ping(_)) => {}
                other => break other,
            }
        };
        if let Some(Reply::Jobs(jobs)) = &mut reply {
            for run in jobs.runs.drain(..) {
                let delivery = run.delivery.expect("set");
                let offsets = delivery.deliver.iter().flat_map(|range| range.first..=range.last);
                for ((number, offset), message) in
                    (run.first_number..).zip(offsets).zip(run.messages)
                {
                    let id = HeldJobs {
                        segment: run.segment,
                        handle: delivery.handle.clone(),
                        ranges: one(offset),
                    };
                    self.jobs.push_back(Job { number, id, delivery: delivery.clone(), message });
                }
            }
        }
        Ok(reply)
    }

    /// Asks for a job, and does not report its start.
    async fn receive(&mut self) -> Job {
        self.send(Frame::Flow(free(1))).await;
        loop {
            if let Some(job) = self.jobs.pop_front() {
                return job;
            }
            let reply = self.reply().await;
            assert!(matches!(reply, Ok(Some(Reply::Jobs(_)))), "{reply:?}");
        }
    }

    pub(crate) async fn start(&mut self) -> Job {
        let job = self.receive().await;
        self.send(Frame::Flow(Flow { started: one(job.number), ..free(0) })).await;
        job
    }

    async fn try_accept(&mut self, id: &HeldJobs) -> SettleOutcomes {
        let verb =
            Some(Verb::Accept(Accept { ranges: id.ranges.clone(), handle: id.handle.clone() }));
        self.settle(id.segment, Settle { verb, ..Settle::default() }).await
    }

    async fn settle(&mut self, segment: u32, settle: Settle) -> SettleOutcomes {
        let settle = Some(Settle { token: 7, ..settle });
        self.send(Frame::Flow(Flow {
            settles: vec![SegmentSettle { segment, settle }],
            ..free(0)
        }))
        .await;
        loop {
            match self.reply().await {
                Ok(Some(Reply::Outcomes(outcomes))) => return outcomes,
                Ok(Some(Reply::Jobs(_))) => {}
                other => panic!("no outcome: {other:?}"),
            }
        }
    }

    pub(crate) async fn accept(&mut self, job: &Job) {
        assert_eq!(self.try_accept(&job.id).await.refused, []);
    }
}

#[tokio::test]
async fn one_stream_gets_the_jobs_of_both_brokers_and_of_a_new_segment() {
    let pair = Pair::start(|_| {}).await;
    let client = pair.cluster.client().await;
    client.topic(TOPIC, 16).await;
    let mut worker = Worker::open(&client, shared(1)).await.expect("opened");
    let split = SplitSegmentRequest { name: TOPIC.into(), ..SplitSegmentRequest::default() };
    client.admin().split_segment(split).await.expect("split");
    for segment in 0..17 {
        publish(&client, segment, 1).await;
        let job = worker.start().await;
        assert_eq!((job.id.segment, job.message.value.as_deref()), (segment, Some(&b"job"[..])));
        worker.accept(&job).await;
    }
    worker.send(Frame::Leave(Leave {})).await;
    assert_eq!(worker.reply().await.expect("a clean end"), None);
    assert_eq!(pair.cluster.metric("geminga_broker_jobs_started"), 17);
}

#[tokio::test]
async fn a_delayed_job_costs_at_most_150_bytes_with_short_deliveries() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let open = OpenWork { decodes_batches: true, short_deliveries: true, ..shared(1) };
    let mut worker = Worker::open(&client, open).await.expect("opened");
    sizes::publish(&client, TOPIC, sizes::reminders()).await;
    let (mut repeats, mut got, mut bytes) = (Repeats::default(), 0_u64, 0_usize);
    while got < sizes::CREDIT {
        worker.send(Frame::Flow(free(sizes::CREDIT as u32))).await;
        let reply = timeout_at(Instant::now() + TIMEOUT, worker.replies.message()).await;
        let reply = reply.expect("in time").expect("no refusal").expect("open");
        bytes += sizes::PREFIX_BYTES + prost::Message::encoded_len(&reply);
        let Some(Reply::Jobs(jobs)) = reply.reply else { continue };
        for mut delivery in jobs.runs.into_iter().filter_map(|run| run.delivery) {
            repeats.restore(&mut delivery);
            assert_eq!((delivery.handle.len(), delivery.producer_name.len()), (44, 40));
            assert!(!delivery.sparse);
            got += delivery.deliver.iter().map(|range| range.last + 1 - range.first).sum::<u64>();
        }
    }
    assert!(bytes as u64 <= 150 * got, "{bytes} bytes for {got} jobs");
}

#[tokio::test]
async fn a_compressed_job_costs_at_most_200_bytes_among_forty_key_shared_workers() {
    for short_deliveries in [false, true] {
        let cluster = Cluster::start().await;
        let (client, batches) = (cluster.client().await, sizes::compressed_orders());
        let jobs: u32 = batches.iter().map(|batch| batch.count).sum();
        let flow = || WorkFrame { frame: Some(Frame::Flow(free(jobs))) };
        let (mut streams, mut senders) = (StreamMap::new(), Vec::new());
        for number in 0..40_usize {
            let by_key = open_as(SubscriptionType::KeyShared, number as u64 + 1);
            let open = OpenWork { decodes_batches: true, short_deliveries, ..by_key };
            let worker = Worker::open(&client, open).await.expect("opened");
            streams.insert(number, worker.replies);
            senders.push(worker.frames);
            // A silent worker would be lost.
            for sender in &senders {
                sender.send(flow()).await.expect("open");
            }
        }
        for batch in batches {
            sizes::publish(&client, TOPIC, batch).await;
        }
        let (mut got, mut bytes, by) = (BTreeSet::<u64>::new(), 0_usize, Instant::now() + TIMEOUT);
        while got.len() < jobs as usize {
            let next = timeout_at(by, tokio_stream::StreamExt::next(&mut streams)).await;
            let (number, reply) = next.expect("in time").expect("open");
            let reply = reply.expect("no refusal");
            bytes += sizes::PREFIX_BYTES + prost::Message::encoded_len(&reply);
            senders[number].send(flow()).await.expect("open");
            let Some(Reply::Jobs(sent)) = reply.reply else { continue };
            for delivery in sent.runs.into_iter().filter_map(|run| run.delivery) {
                got.extend(delivery.deliver.iter().flat_map(|range| range.first..=range.last));
            }
        }
        let each = bytes / got.len();
        assert!(each <= 200, "{each} bytes; short deliveries: {short_deliveries}");
    }
}

#[tokio::test]
async fn a_busy_worker_leaves_jobs_to_others_and_returning_or_leaving_costs_no_attempt() {
    let cluster = Cluster::start_with(|config| config.limits.streams_per_connection_max = 2).await;
    let client = cluster.client().await;
    let mut first = Worker::open(&client, shared(1)).await.expect("opened");
    let mut second =
        Worker::open(&client, shared(2)).await.expect("feeds use no slots of the connection");
    publish(&client, 0, 3).await;
    first.start().await;
    let returned = first.receive().await;
    assert_eq!(second.start().await.id.ranges, one(2));
    first.send(Frame::Flow(Flow { returned: one(returned.number), ..free(0) })).await;
    let job = second.start().await;
    assert_eq!((job.id.ranges, job.delivery.attempt), (one(1), 1));
    first.send(Frame::Leave(Leave {})).await;
    let job = second.start().await;
    assert_eq!((job.id.ranges, job.delivery.attempt), (one(0), 1));
}

#[tokio::test]
async fn a_job_outlasts_a_broken_stream_and_the_stop_of_its_entry_broker_and_owner() {
    let pair = Pair::start(|config| config.limits.consumer_grace = TIMEOUT).await;
    let (client, other) = (pair.cluster.client().await, Client::of(&pair.other).await);
    client.topic(TOPIC, 16).await;
    publish(&client, pair.segment_of_other(TOPIC).await, 2).await;
    let mut relayed = Worker::open(&client, shared(1)).await.expect("opened");
    let of_relayed = relayed.start().await;
    let job = Worker::open(&client, shared(2)).await.expect("opened").start().await;
    let resumed =
        |stream_number| OpenWork { stream_number, held: vec![job.id.clone()], ..shared(2) };
    let mut worker = Worker::open(&other, resumed(2)).await.expect("resumed");
    pair.other.shutdown(TIMEOUT).await;
    assert!(matches!(worker.reply().await, Ok(Some(Reply::GoAway(_)))));
    Worker::open(&client, resumed(3)).await.expect("resumed").accept(&job).await;
    relayed.accept(&of_relayed).await;
}

#[tokio::test]
async fn a_job_that_is_lost_with_its_worker_comes_alone_although_no_start_was_reported() {
    let pair = Pair::start(|config| config.limits.consumer_grace = Duration::from_millis(50)).await;
    let client = pair.cluster.client().await;
    client.topic(TOPIC, 16).await;
    publish(&client, pair.segment_of_other(TOPIC).await, 1).await;
    let mut is_alone = Vec::new();
    for instance in 1..3 {
        let mut worker =
            Worker::open(&pair.cluster.client().await, shared(instance)).await.expect("opened");
        is_alone.push(worker.receive().await.delivery.isolation_ms > 0);
    }
    assert_eq!(is_alone, [false, true]);
}

#[tokio::test]
async fn a_held_job_whose_handle_the_owner_does_not_know_is_revoked() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let unknown = HeldJobs { segment: 0, handle: "of a backup".into(), ranges: one(0) };
    let resumed = OpenWork { stream_number: 2, held: vec![unknown.clone()], ..shared(1) };
    // The load is slow: after 2 s an open that has no feed yet gets the feeds' last refusal.
    cluster.cut_bookies_off(true);
    let outage = async {
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        cluster.cut_bookies_off(false);
    };
    let mut worker = tokio::join!(Worker::open(&client, resumed), outage).0.expect("resumed");
    assert_eq!(worker.reply().await.expect("open"), Some(Reply::Revoked(unknown.clone())));
    publish(&client, 0, 1).await;
    let job = worker.start().await;
    // Its late accept must not settle the message that has its offset now.
    assert_eq!(worker.try_accept(&unknown).await.refused[0].reason, "INVALID_HANDLE");
    worker.accept(&job).await;
}

#[tokio::test]
async fn a_job_that_takes_too_long_is_revoked_and_uses_an_attempt() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let mut worker = Worker::open(&client, OpenWork { processing_ms_max: 300, ..shared(1) })
        .await
        .expect("opened");
    publish(&client, 0, 1).await;
    let job = worker.start().await;
    assert_eq!(worker.reply().await.expect("open"), Some(Reply::Revoked(job.id.clone())));
    assert_eq!(worker.receive().await.delivery.attempt, 2);
    assert_eq!(worker.try_accept(&job.id).await.refused[0].reason, "INVALID_HANDLE");
}

#[tokio::test]
async fn a_worker_that_reports_no_overdue_handlers_still_loses_its_segment_after_a_timeout() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let open = |instance| OpenWork {
        processing_ms_max: 300,
        ..open_as(SubscriptionType::Exclusive, instance)
    };
    let mut hung = Worker::open(&client, open(1)).await.expect("opened");
    publish(&client, 0, 1).await;
    let job = hung.start().await;
    assert_eq!(hung.reply().await.expect("open"), Some(Reply::Revoked(job.id)));
    let explain = ExplainRequest { topic: TOPIC.into(), subscription: "s".into(), segment: None };
    eventually("the owner knows of the stall", || async {
        let explained = client.subscriber().explain(explain.clone()).await.expect("explained");
        explained.into_inner().segments[0].consumers[0].stalled_ms.is_some()
    })
    .await;
    let mut next = Worker::open(&client, open(2)).await.expect("it takes the place");
    assert_eq!(next.receive().await.delivery.attempt, 2);
    assert_eq!(refused(hung.reply().await), Reason::ConsumerReplaced);
    assert_eq!(cluster.metric("geminga_broker_worker_stalls"), 1);
}

#[tokio::test]
async fn a_worker_whose_every_job_fails_is_counted_as_stalled() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let mut open = open_as(SubscriptionType::Failover, 1);
    open.settings.as_mut().expect("set").retry = None;
    let mut worker = Worker::open(&client, open).await.expect("opened");
    publish(&client, 0, 1).await;
    let by = Instant::now() + TIMEOUT;
    while cluster.metric("geminga_broker_worker_stalls") == 0 {
        assert!(Instant::now() < by, "no stall was counted");
        worker.send(Frame::Flow(free(1))).await;
        while worker.jobs.is_empty() {
            let reply = worker.reply().await;
            assert!(
                matches!(reply, Ok(Some(Reply::Jobs(_) | Reply::Assigned(_) | Reply::Revoked(_)))),
                "{reply:?}"
            );
        }
        let HeldJobs { segment, handle, ranges } = worker.start().await.id;
        let release = Release {
            ranges,
            handle,
            delay_ms: Some(500),
            counts: true,
            backs_off: true,
            ..Release::default()
        };
        let failure = Settle { verb: Some(Verb::Release(release)), ..Settle::default() };
        assert_eq!(worker.settle(segment, failure).await.refused, []);
    }
    assert_eq!(cluster.metric("geminga_broker_worker_stalls"), 1);
}

#[tokio::test]
async fn a_worker_that_is_silent_for_its_lease_loses_the_jobs_in_its_transaction() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let open = |instance| {
        let mut open = shared(instance);
        open.settings.as_mut().expect("set").lease_ms = 5_000;
        open
    };
    let mut frozen = Worker::open(&client, open(1)).await.expect("opened");
    publish(&client, 0, 1).await;
    let txn = client.begin().await;
    let HeldJobs { segment, handle, ranges } = frozen.start().await.id;
    let verb = Some(Verb::Accept(Accept { ranges, handle }));
    let accept = Settle { verb, txn: txn.clone(), ..Settle::default() };
    assert_eq!(frozen.settle(segment, accept).await.refused, []);
    assert_eq!(refused(frozen.reply().await), Reason::StreamSilent);

    let mut healthy = Worker::open(&client, open(2)).await.expect("opened");
    assert_eq!(healthy.receive().await.delivery.attempt, 2);
    assert!(client.end(&txn, true).await.is_err());
}

#[tokio::test]
async fn invalid_frames_get_typed_errors() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let held = |last| {
        vec![HeldJobs { ranges: vec![OffsetRange { first: 1, last }], ..HeldJobs::default() }]
    };
    for (open, expected) in [
        (OpenWork { create_topic: false, ..shared(1) }, Reason::TopicNotFound),
        (shared(0), Reason::InvalidRequest),
        (OpenWork { stream_number: u64::MAX, ..shared(1) }, Reason::InvalidRequest),
        (OpenWork { held: held(0), ..shared(1) }, Reason::InvalidRequest),
        (OpenWork { held: held(u64::MAX - 1), ..shared(1) }, Reason::InvalidRequest),
        (OpenWork { consumer_name: "x".repeat(600_000), ..shared(1) }, Reason::MessageTooLarge),
    ] {
        assert_eq!(refused(Worker::open(&client, open).await), expected);
    }
    let frames = [
        (Frame::Open(shared(1)), Reason::UnexpectedFrame),
        (Frame::Flow(Flow::default()), Reason::InvalidRequest),
        (Frame::Flow(Flow { started: one(u64::MAX), ..free(0) }), Reason::InvalidRequest),
        (
            Frame::Flow(Flow { settles: vec![SegmentSettle::default(); 5_000], ..free(0) }),
            Reason::InvalidRequest,
        ),
    ];
    for (instance, (frame, expected)) in (1..).zip(frames) {
        let mut worker = Worker::open(&client, shared(instance)).await.expect("opened");
        let outcomes = worker.try_accept(&HeldJobs { segment: 9, ..HeldJobs::default() }).await;
        assert_eq!(outcomes.refused[0].reason, "SEGMENT_NOT_FOUND");
        worker.send(frame).await;
        assert_eq!(refused(worker.reply().await), expected);
    }
}

#[tokio::test]
async fn an_exclusive_worker_keeps_others_out_until_it_loses_its_grant() {
    let cluster = Cluster::start_with(access::on).await;
    cluster.client().await.topic(TOPIC, 1).await;
    let client = cluster.showing(&cluster.user("a", &["consume public"]).await).await;
    let open = |instance| Worker::open(&client, open_as(SubscriptionType::Exclusive, instance));
    let mut worker = open(1).await.expect("opened");
    assert_eq!(refused(open(2).await), Reason::ConsumerExists);
    cluster.revoke("user:a consume public").await;
    assert_eq!(refused(worker.reply().await), Reason::AccessEnded);
    eventually("its feeds have ended", async || cluster.broker().held().streams == 0).await;
}

#[tokio::test]
async fn one_of_two_exclusive_workers_that_start_together_opens() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 4).await;
    let open = |instance| Worker::open(&client, open_as(SubscriptionType::Exclusive, instance));
    let (first, second) = tokio::join!(open(1), open(2));
    assert!(first.is_ok() || second.is_ok());
}

#[tokio::test]
async fn a_worker_beyond_the_floating_ones_consumes_only_its_home_until_one_of_those_leaves() {
    // Of the workers whose home is one of 25 segments, 16 float.
    const SEGMENTS: u32 = 25;
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, SEGMENTS).await;
    let mut workers = Vec::new();
    for number in 1..=17 {
        let open = shared(u64::from(number * SEGMENTS));
        workers.push(Worker::open(&client, open).await.expect("opened"));
        for worker in &workers {
            worker.send(Frame::Flow(free(0))).await;
        }
    }
    let mut last = workers.pop().expect("opened");
    publish(&client, 1, 2).await;
    last.send(Frame::Flow(free(1))).await;
    assert_eq!(workers[0].start().await.id.segment, 1);
    publish(&client, 0, 1).await;
    assert_eq!(last.start().await.id.segment, 0);
    workers[0].send(Frame::Leave(Leave {})).await;
    assert_eq!(last.start().await.id.segment, 1);
}

fn stream_named(name: &str, segment: u32) -> OpenConsume {
    let (consumer_name, settings) = (name.to_owned(), shared(1).settings);
    let route = Route::Relay.into();
    OpenConsume { consumer_name, segment, settings, route, ..open_consume(TOPIC, "s") }
}

#[tokio::test]
async fn a_feed_that_yields_leaves_the_stream_of_its_name_alone() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let mut stream = client.open_consumer(stream_named("n", 0)).await.expect("opened");
    let feed = Some(Feed { instance: 1, stream_number: 1, yields: true, ..Feed::default() });
    let late = client.open_consumer(OpenConsume { feed, ..stream_named("n", 0) }).await;
    assert_eq!(refused(late), Reason::ConsumerExists);
    stream.round_trip().await;
}

#[tokio::test]
async fn a_late_feed_replaces_the_stream_of_its_name_only_when_its_worker_asks_for_a_job() {
    // The last worker stays on segment 0 until the first one leaves, so its other feeds are late.
    const SEGMENTS: u32 = 25;
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, SEGMENTS).await;
    let mut workers = Vec::new();
    for number in 1..=17 {
        let instance = u64::from(number * SEGMENTS);
        let open = OpenWork { consumer_name: format!("w{number}"), ..shared(instance) };
        workers.push(Worker::open(&client, open).await.expect("opened"));
        for worker in &workers {
            worker.send(Frame::Flow(free(0))).await;
        }
    }
    let mut stream = client.open_consumer(stream_named("w17", 1)).await.expect("opened");
    workers[0].send(Frame::Leave(Leave {})).await;
    let explain = ExplainRequest { topic: TOPIC.into(), subscription: "s".into(), segment: None };
    eventually("the last worker is on all segments", || async {
        let explained = client.subscriber().explain(explain.clone()).await.expect("explained");
        let segments = explained.into_inner().segments;
        segments.iter().all(|segment| segment.consumers.iter().any(|it| it.name == "w17"))
    })
    .await;
    stream.round_trip().await;
    workers[16].send(Frame::Flow(free(1))).await;
    assert_eq!(refused(stream.reply().await), Reason::ConsumerReplaced);
}

#[tokio::test]
async fn a_new_worker_replaces_the_earlier_streams_of_its_name_at_both_brokers() {
    let pair = Pair::start(|_| {}).await;
    let client = pair.cluster.client().await;
    client.topic(TOPIC, 16).await;
    let mut streams = Vec::new();
    for segment in 0..16 {
        streams.push(client.open_consumer(stream_named("n", segment)).await.expect("opened"));
    }
    let open = OpenWork { consumer_name: "n".into(), ..shared(1) };
    let worker = Worker::open(&client, open).await.expect("opened");
    // For the segments that were slower than the answer.
    worker.send(Frame::Flow(free(1))).await;
    for stream in &mut streams {
        assert_eq!(refused(stream.reply().await), Reason::ConsumerReplaced);
    }
}

#[tokio::test]
async fn a_worker_is_refused_until_every_node_is_upgraded() {
    let mut cluster = Cluster::start().await;
    kill_and_hold_level(&mut cluster, 16).await;
    cluster.start_broker(|_| {}).await;
    let status = Worker::open(&cluster.client().await, shared(1)).await.err().expect("refused");
    assert_eq!(fact(&status, "feature_level"), "16");
}

#[tokio::test]
async fn a_worker_counts_for_its_tenant_as_one_stream_for_each_segment() {
    const STREAM_BYTES: u64 = 27 << 10;
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.topic(TOPIC, 3).await;
    let worker = Worker::open(&client, shared(1)).await.expect("opened");
    let feeds = || cluster.metric(r#"geminga_broker_streams{kind="consume"}"#);
    eventually("all feeds are open", async || feeds() == 3).await;
    let charged =
        || cluster.metric(r#"geminga_broker_tenant_memory_bytes{tenant="public",kind="streams"}"#);
    eventually("three streams are charged", async || charged() == 3 * STREAM_BYTES).await;
    drop(worker);
    eventually("they are released", async || charged() == 0).await;
}
