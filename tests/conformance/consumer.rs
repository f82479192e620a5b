//! A consume stream, frame by frame.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use geminga_proto::{
    records::Records,
    v1::{
        Accept, AcceptUpTo, Assigned, Claim, ConsumeFrame, ConsumeOpened, ConsumeReply, Credit,
        Delivery, Extend, Held, HeldBy, Leave, OffsetRange, OpenConsume, Ping, ReadFrom, Record,
        Reject, Release, Revoked, Route, Settle, SettleRefused, consume_frame::Frame,
        consume_reply::Reply, settle::Verb,
    },
};
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::{
    client::{Client, in_time, passing, reason},
    harness::eventually_ok,
    timing::Missed,
};

/// A message of a delivery.
#[derive(Clone, Debug)]
pub(crate) struct Got {
    pub(crate) offset: u64,
    pub(crate) attempt: u32,
    pub(crate) handle: Bytes,
    pub(crate) lease_ms: u64,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Bytes,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) event_time_ms: Option<u64>,
    pub(crate) publish_time_ms: u64,
    /// With what the fields above leave out.
    pub(crate) record: Record,
    pub(crate) at: Instant,
}

impl Got {
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.value).into_owned()
    }
}

/// The messages of a delivery, in order.
pub(crate) fn messages(delivery: &Delivery) -> Vec<Got> {
    let (size, count) = (delivery.uncompressed_size, delivery.count);
    let mut payload = Records::open(delivery.codec(), size, count, delivery.payload.clone())
        .expect("as it was published, or as a view keeps it");
    let mut records = Vec::new();
    while let Some(record) = payload.read().expect("as it was published") {
        records.push(record);
    }
    let offsets = delivery.deliver.iter().flat_map(|range| range.first..=range.last);
    let at = Instant::now();
    offsets
        .map(|offset| {
            let index = usize::try_from(offset - delivery.base_offset).expect("of the batch");
            let record = &records[index];
            Got {
                offset,
                attempt: delivery.attempt,
                handle: delivery.handle.clone(),
                lease_ms: delivery.lease_ms,
                key: record.key.clone(),
                value: record.value.clone().unwrap_or_default(),
                headers: record.headers.clone().into_iter().collect(),
                event_time_ms: record.event_time_ms,
                publish_time_ms: delivery.publish_time_ms,
                record: record.clone(),
                at,
            }
        })
        .collect()
}

pub(crate) fn range(offset: u64) -> Vec<OffsetRange> {
    vec![OffsetRange { first: offset, last: offset }]
}

/// The open frame for a consumer of segment 0.
pub(crate) fn open(topic: &str, subscription: &str, consumer: &str) -> OpenConsume {
    OpenConsume {
        topic: topic.to_owned(),
        subscription: subscription.to_owned(),
        consumer_name: consumer.to_owned(),
        ..OpenConsume::default()
    }
}

pub(crate) struct Consumer {
    client: Client,
    open: OpenConsume,
    frames: Option<mpsc::Sender<ConsumeFrame>>,
    replies: Streaming<ConsumeReply>,
    pub(crate) opened: ConsumeOpened,
    pub(crate) inbox: VecDeque<Got>,
    pub(crate) revoked: Vec<Revoked>,
    pub(crate) assigned: Option<Assigned>,
    /// Whether the server has asked to leave the stream.
    pub(crate) asked_to_leave: bool,
    /// Number of frames that came over this stream.
    pub(crate) frames_heard: u64,
    /// Number of messages that came over this stream.
    pub(crate) received: u64,
    granted: (u64, u64),
    token: u64,
    pong: u64,
    /// A reader's next offset, as of the last ping.
    reader_at: u64,
    answers: Vec<(u64, Result<u64, SettleRefused>)>,
    /// The stream's final status; none while it is open.
    pub(crate) ended: Option<Result<(), Status>>,
}

impl Client {
    /// Opens a stream with credit for this many messages; tries again while the server asks for that.
    pub(crate) async fn consume(&self, open: OpenConsume, messages: u64) -> Consumer {
        in_time("a consume stream opens", async {
            loop {
                match self.try_consume(open.clone()).await {
                    Ok(mut consumer) => {
                        consumer.grant(messages).await;
                        return consumer;
                    }
                    Err(status) if passing(&status) => {
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                    Err(status) => panic!("not opened: {status:?}"),
                }
            }
        })
        .await
    }

    /// Opens a stream without credit, or says why not.
    pub(crate) async fn try_consume(&self, mut open: OpenConsume) -> Result<Consumer, Status> {
        if open.route() == Route::Unspecified {
            open.route = Route::Relay.into(); // so that this connection will do, whichever broker owns the segment
        }
        let (frames, outbound) = mpsc::channel(64);
        let first = ConsumeFrame { frame: Some(Frame::Open(open.clone())) };
        frames.send(first).await.expect("the channel has capacity");
        let outbound = ReceiverStream::new(outbound);
        let mut replies =
            in_time("headers", self.subscriber().consume(outbound)).await?.into_inner();
        let first = in_time("the open frame is answered", replies.message()).await?;
        let Some(Reply::Opened(opened)) = first.and_then(|reply| reply.reply) else {
            return Err(Status::unavailable("the stream ended before it was opened"));
        };
        Ok(Consumer {
            client: self.clone(),
            open,
            frames: Some(frames),
            replies,
            opened,
            inbox: VecDeque::new(),
            revoked: Vec::new(),
            assigned: None,
            asked_to_leave: false,
            frames_heard: 0,
            received: 0,
            granted: (0, 0),
            token: 0,
            pong: 0,
            reader_at: 0,
            answers: Vec::new(),
            ended: None,
        })
    }
}

impl Consumer {
    async fn send(&mut self, frame: Frame) {
        if let Some(frames) = &self.frames {
            // If the stream has ended, the next read tells.
            let _ = frames.send(ConsumeFrame { frame: Some(frame) }).await;
        }
    }

    /// Grants credit for this many further messages, of any size.
    pub(crate) async fn grant(&mut self, messages: u64) {
        self.granted = (self.granted.0 + messages, 1 << 40);
        let (messages, bytes) = self.granted;
        self.send(Frame::Credit(Credit { messages, bytes })).await;
    }

    /// Grants credit for this many messages beyond those that the test has taken out.
    pub(crate) async fn has_credit(&mut self, messages: u64) {
        let total = self.received - self.inbox.len() as u64 + messages;
        if total > self.granted.0 {
            self.grant_totals(total, 1 << 40).await;
        }
    }

    /// Grants credit in messages and bytes, as totals.
    pub(crate) async fn grant_totals(&mut self, messages: u64, bytes: u64) {
        self.granted = (messages, bytes);
        self.send(Frame::Credit(Credit { messages, bytes })).await;
    }

    /// Handles the next frame.
    async fn turn(&mut self) {
        if self.ended.is_some() {
            std::future::pending().await
        }
        let next = self.replies.message().await;
        self.frames_heard += 1;
        match next {
            Ok(Some(reply)) => match reply.reply.expect("a known kind of reply") {
                Reply::Delivery(delivery) => {
                    let messages = messages(&delivery);
                    self.received += messages.len() as u64;
                    self.inbox.extend(messages);
                }
                Reply::Settled(settled) => {
                    self.answers.push((settled.token, Ok(settled.mark_delete_next)));
                }
                Reply::SettleRefused(refused) => self.answers.push((refused.token, Err(refused))),
                Reply::Assigned(assigned) => self.assigned = Some(assigned),
                Reply::Revoked(revoked) => {
                    for range in &revoked.ranges {
                        self.inbox.retain(|got| {
                            got.handle != revoked.handle
                                || got.offset < range.first
                                || got.offset > range.last
                        });
                    }
                    self.revoked.push(revoked);
                }
                Reply::Pong(pong) => self.pong = self.pong.max(pong.token),
                Reply::GoAway(_) => self.asked_to_leave = true,
                Reply::ReaderAt(at) => self.reader_at = at.next_offset,
                Reply::Roam(_) | Reply::Stopped(_) | Reply::Taken(_) | Reply::Ready(_) => {}
                Reply::Opened(_) => panic!("opened twice"),
            },
            Ok(None) => self.ended = Some(Ok(())),
            Err(status) => self.ended = Some(Err(status)),
        }
    }

    /// Handles frames until a condition holds.
    pub(crate) async fn until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        in_time(what, async {
            while !holds(self) {
                assert!(self.ended.is_none(), "{what}, but the stream ended: {:?}", self.ended);
                self.turn().await;
            }
        })
        .await;
    }

    /// The next message; none if the stream ended, for whatever reason.
    pub(crate) async fn next_or_end(&mut self) -> Option<Got> {
        in_time("a message comes, or the stream ends", async {
            while self.inbox.is_empty() && self.ended.is_none() {
                self.turn().await;
            }
            self.inbox.pop_front()
        })
        .await
    }

    /// The next message.
    pub(crate) async fn next(&mut self) -> Got {
        self.until("a message comes", |consumer| !consumer.inbox.is_empty()).await;
        self.inbox.pop_front().expect("there is one")
    }

    pub(crate) async fn take(&mut self, messages: usize) -> Vec<Got> {
        let what = format!("{messages} messages come");
        self.until(&what, |consumer| consumer.inbox.len() >= messages).await;
        self.inbox.drain(..messages).collect()
    }

    /// Messages that come within a time.
    pub(crate) async fn within(&mut self, time: Duration) -> Vec<Got> {
        let _ = tokio::time::timeout(time, async {
            loop {
                self.turn().await;
            }
        })
        .await;
        self.inbox.drain(..).collect()
    }

    /// Waits until everything that the server has sent so far has arrived: it answers frames in order.
    pub(crate) async fn in_step(&mut self) {
        assert!(self.in_step_or_end().await, "a ping met the stream's end: {:?}", self.ended);
    }

    /// As [`Self::in_step`]; false if the stream ended first.
    pub(crate) async fn in_step_or_end(&mut self) -> bool {
        self.token += 1;
        let token = self.token;
        self.send(Frame::Ping(Ping { token })).await;
        self.until("a ping is answered", |it| it.pong >= token || it.ended.is_some()).await;
        self.pong >= token
    }

    /// The next message, if there is one once the server reports that it has sent all that it can.
    pub(crate) async fn anything(&mut self) -> Option<Got> {
        eventually_ok(async || self.server_has_caught_up().await).await;
        self.in_step().await;
        self.inbox.pop_front()
    }

    /// Whether a reader is at the end of the log, or each unsettled message of a subscription is blocked.
    async fn server_has_caught_up(&mut self) -> Result<(), String> {
        self.in_step().await; // so that the server counts all credit
        let OpenConsume { topic, subscription, segment, reader, .. } = &self.open;
        assert_eq!(*segment, 0, "only this segment is checked");
        if reader.is_some() {
            let (at, end) = (self.reader_at, self.client.state(topic, 0).await.next_offset);
            return if at >= end { Ok(()) } else { Err(format!("the reader is at {at} of {end}")) };
        }
        let held = self.client.explain(topic, subscription).await.held;
        if held.iter().all(is_blocked) {
            Ok(())
        } else {
            Err(format!("not all are blocked: {held:?}"))
        }
    }

    /// Checks that the server has delivered nothing more, and has nothing more to deliver.
    pub(crate) async fn gets_nothing(&mut self, why: &str) {
        let got = self.anything().await;
        assert!(got.is_none(), "{why}: got {got:?}");
    }

    /// Whether the server has revoked this delivery.
    pub(crate) fn has_lost(&self, got: &Got) -> bool {
        let of_handle = self.revoked.iter().filter(|revoked| revoked.handle == got.handle);
        let mut ranges = of_handle.flat_map(|revoked| &revoked.ranges);
        ranges.any(|range| (range.first..=range.last).contains(&got.offset))
    }

    /// Waits for the end of the stream.
    pub(crate) async fn end(&mut self) -> Result<(), Status> {
        in_time("the stream ends", async {
            while self.ended.is_none() {
                self.turn().await;
            }
        })
        .await;
        self.ended.clone().expect("it ended")
    }

    /// Says that the consumer leaves, without closing the stream.
    pub(crate) async fn say_leave(&mut self) {
        self.send(Frame::Leave(Leave {})).await;
    }

    /// Closes this half of the stream and waits for the server's: a clean end.
    pub(crate) async fn leave(self) {
        let end = self.close().await;
        assert!(end.is_ok(), "a clean end: {end:?}");
    }

    /// Closes this half of the stream; returns how the server ended its own.
    pub(crate) async fn close(mut self) -> Result<(), Status> {
        self.frames = None;
        self.end().await
    }

    /// Sends a settle; its answer comes with [`Self::answer`].
    pub(crate) async fn ask(&mut self, verb: Verb) -> u64 {
        self.token += 1;
        let token = self.token;
        self.send(Frame::Settle(Settle {
            token,
            unawaited: false,
            verb: Some(verb),
            txn: String::new(),
        }))
        .await;
        token
    }

    /// The answer to a settle: the mark-delete offset, or the refusal. `Err(None)`: the stream ended first.
    pub(crate) async fn answer(&mut self, token: u64) -> Result<u64, Option<SettleRefused>> {
        in_time("a settle is answered", async {
            loop {
                if let Some(at) = self.answers.iter().position(|(of, _)| *of == token) {
                    return self.answers.swap_remove(at).1.map_err(Some);
                }
                if self.ended.is_some() {
                    return Err(None);
                }
                self.turn().await;
            }
        })
        .await
    }

    pub(crate) async fn settle(&mut self, verb: Verb) -> Result<u64, SettleRefused> {
        let token = self.ask(verb).await;
        match self.answer(token).await {
            Ok(next) => Ok(next),
            Err(Some(refused)) => Err(refused),
            Err(None) => panic!("the stream ended before a settle was answered: {:?}", self.ended),
        }
    }

    async fn settled(&mut self, what: &str, verb: Verb) {
        if let Err(refused) = self.settle(verb).await {
            panic!("{what} is refused: {}: {}", refused.reason, refused.message);
        }
    }

    pub(crate) async fn accept(&mut self, got: &Got) {
        self.settled("accept", accept(got)).await;
    }

    pub(crate) async fn accept_up_to(&mut self, got: &Got) {
        let verb = AcceptUpTo { offset: got.offset, handle: got.handle.clone() };
        self.settled("accept up to", Verb::AcceptUpTo(verb)).await;
    }

    pub(crate) async fn release(&mut self, got: &Got, delay_ms: Option<u64>, counts: bool) {
        self.settled("release", release(got, delay_ms, counts)).await;
    }

    pub(crate) async fn reject(&mut self, got: &Got, reason: &str) {
        let (ranges, handle) = (range(got.offset), got.handle.clone());
        let verb = Reject { ranges, handle, reason: reason.to_owned() };
        self.settled("reject", Verb::Reject(verb)).await;
    }

    /// Settles a message whose lease may run out first. That is the only refusal allowed, and the server must have revoked it.
    pub(crate) async fn within_lease(&mut self, got: &Got, verb: Verb) -> Result<(), Missed> {
        let Err(refused) = self.settle(verb).await else { return Ok(()) };
        assert_eq!(refused.reason, "INVALID_HANDLE", "{refused:?}");
        self.in_step().await;
        assert!(self.has_lost(got), "refused, and not revoked: {refused:?}");
        Err(Missed(format!("the lease of {} ran out before its settle", got.offset)))
    }

    /// The reason for which a settle is refused.
    pub(crate) async fn refused(&mut self, verb: Verb) -> String {
        match self.settle(verb).await {
            Ok(_) => "nothing: it was taken".to_owned(),
            Err(refused) => refused.reason,
        }
    }

    /// The reason for which the stream ends.
    pub(crate) async fn ends_with(&mut self) -> String {
        match self.end().await {
            Ok(()) => "nothing: a clean end".to_owned(),
            Err(status) => reason(&status)
                .map_or_else(|| format!("{status:?}"), |reason| reason.as_str().to_owned()),
        }
    }
}

/// Whether these messages wait for a client or for their due time, and not for the server's own work.
fn is_blocked(held: &Held) -> bool {
    use HeldBy::{Delay, Key, Lease, NoCredit, OpenTransaction, PendingAck};
    match held.by() {
        Delay | Lease | NoCredit | OpenTransaction | PendingAck => true,
        Key => !held.consumer.is_empty(), // without a holder, keys are being reassigned
        _ => false,
    }
}

pub(crate) fn accept(got: &Got) -> Verb {
    Verb::Accept(Accept { ranges: range(got.offset), handle: got.handle.clone() })
}

pub(crate) fn release(got: &Got, delay_ms: Option<u64>, counts: bool) -> Verb {
    let (ranges, handle) = (range(got.offset), got.handle.clone());
    Verb::Release(Release { ranges, handle, delay_ms, counts, ..Release::default() })
}

pub(crate) fn extension(got: &Got, lease_ms: u64) -> Verb {
    Verb::Extend(Extend { ranges: range(got.offset), handle: got.handle.clone(), lease_ms })
}

/// The claim that a consumer presents for a message when it comes back.
pub(crate) fn claim(got: &Got) -> Claim {
    Claim { handle: got.handle.clone(), ranges: range(got.offset) }
}

/// The place of an offset.
pub(crate) fn at_offset(offset: u64) -> ReadFrom {
    ReadFrom { from: Some(geminga_proto::v1::read_from::From::Offset(offset)) }
}
