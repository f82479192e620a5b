//! The task that owns one segment's publish stream. It opens the stream, sends batches within the granted credit, resolves
//! receipts, and after a failure reconnects and resends the batches that are not stored.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use geminga_proto::{
    names::{ProducerName, TopicName},
    reason::{Reason, Retry},
    v1::{AccessMode, BatchRefused, GoAway, OpenPublish, PublishReply, publish_reply::Reply},
};
use geminga_runtime::{random::Random, waits::Alarm};
use tokio::time::Instant;

use super::{
    batcher::Batching,
    chain::{Chain, Refusal},
    content::{self, Content, fail, fail_link, frame},
    lane::{Lane, Unsent},
    line::{self, Line, NotOpened, OpenLine, Opened, open_stream},
    numbers::Numbers,
    reroute::Placement,
};
use crate::{
    backoff::Backoff,
    codec::Compression,
    connection::Connections,
    error::{Error, LastRefusal, because},
    heartbeat::Interval,
    layout::LayoutWatch,
    metrics::Operation,
    record::Record,
    way::Way,
};

/// A stream that stayed open this long was healthy, so the backoff is reset.
const GOOD_AFTER: Duration = Duration::from_secs(10);

/// The settings shared by all segment streams of a producer.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) batching: Batching,
    pub(super) compression: Compression,
    pub(super) name: Option<ProducerName>,
    pub(super) message_timeout: Duration,
    pub(super) numbers: Arc<Numbers>,
    pub(super) access: AccessMode,
    pub(super) heartbeat: Interval,
    pub(super) create_topic: bool,
    /// Keys choose the segment.
    pub(super) by_key: bool,
    pub(super) sends: Operation,
}

pub(super) struct SegmentStream {
    connections: Connections,
    topic: TopicName,
    segment: u32,
    layout: LayoutWatch,
    /// None unless keys choose the segment.
    placement: Option<Placement>,
    settings: Settings,
    lane: Arc<Lane>,
    unsent: Unsent,
    chain: Chain<Content>,
    line: Line,
    backoff: Backoff,
    /// Resumes the session.
    resume_token: Bytes,
    /// The number of the next stream, once there was one.
    stream_number: Option<u64>,
    /// A stream was open before.
    has_opened: bool,
    /// Of a named producer: the epoch that the server granted last (DD4), unless a later open may have been granted as well.
    held_epoch: Option<u64>,
    way: Way,
    /// After a retryable refusal, nothing is sent before this time.
    hold_until: Option<Instant>,
    /// The batches in flight are behind an invalid message, so their sequence errors need no pause.
    follows_invalid: bool,
    /// The last refusal or stream failure since the last receipt, which explains why messages time out.
    trouble: Option<String>,
    refusal: LastRefusal,
}

impl Drop for SegmentStream {
    fn drop(&mut self) {
        self.lane.abandon();
    }
}

enum Event {
    Line(line::Event),
    Lane,
    Layout,
    Timer,
}

impl SegmentStream {
    pub(super) fn new(
        connections: Connections,
        random: Random,
        topic: TopicName,
        (segment, placement): (u32, Option<Placement>),
        layout: LayoutWatch,
        settings: Settings,
        lane: Arc<Lane>,
    ) -> Self {
        Self {
            way: connections.way(),
            connections,
            topic,
            segment,
            layout,
            placement,
            lane,
            unsent: Unsent::default(),
            chain: Chain::default(),
            line: Line::Idle,
            backoff: Backoff::new(random),
            resume_token: Bytes::new(),
            stream_number: None,
            has_opened: false,
            held_epoch: None,
            hold_until: None,
            follows_invalid: false,
            trouble: None,
            refusal: LastRefusal::default(),
            settings,
        }
    }

    /// Runs until it is closed and everything is answered.
    pub(super) async fn run(mut self) {
        let mut wants_capacity = false;
        let (mut layout, mut alarm) = (self.layout.changed(), Alarm::default());
        while !self.unsent.finished {
            let timer = self.timer();
            let event = tokio::select! {
                biased;
                event = self.line.next(wants_capacity) => Event::Line(event),
                () = self.lane.wake.notified() => Event::Lane,
                () = layout.next() => Event::Layout,
                () = alarm.until(timer) => Event::Timer,
            };
            let now = Instant::now();
            match event {
                Event::Line(event) => self.on_line(event, now),
                Event::Lane => {}
                Event::Layout => self.on_layout(now),
                Event::Timer => self.end_doubt(now),
            }
            self.expire(now);
            self.reroute(now);
            wants_capacity = self.pump(now);
            self.unsent = self.lane.end_turn(self.chain.front().map(|content| content.number));
            if self.is_settled() {
                self.forget_old_layout();
            }
            self.connect();
            self.watch_silence(now);
        }
    }

    fn on_layout(&mut self, now: Instant) {
        let known = self.layout.get();
        if let Some(placement) = &mut self.placement {
            placement.on_layout(&known.table);
        }
        if !self.way.on_layout(known.owner(self.segment), now) {
            return;
        }
        match &mut self.line {
            Line::Open(line) => line.ping(now),
            Line::Waiting { until } => *until = now,
            _ => {}
        }
    }

    /// Routes the waiting messages again after a split, as soon as none of them may be stored (SP3).
    fn reroute(&mut self, now: Instant) {
        if let Some(placement) = &mut self.placement
            && placement.is_behind
            && self.chain.is_unstored()
        {
            placement.reroute(&self.lane, &mut self.chain, now);
            self.hold_until = None;
            self.forget_old_layout();
        }
    }

    /// `LAYOUT_CHANGED` concerns only the messages that were routed by the old layout. No receipt may follow here to clear it.
    fn forget_old_layout(&mut self) {
        if self.refusal.reason() == Some(Reason::LayoutChanged) {
            self.set_trouble(None);
        }
    }

    /// Abandons a server that stays silent while the layout names another one.
    fn end_doubt(&mut self, now: Instant) {
        let Some(error) = self.way.is_lost(now) else { return };
        match self.line {
            Line::Open(_) => self.on_broken(error, now),
            Line::Opening(_) => self.on_line(line::Event::Opened(Err(error.into())), now),
            _ => self.way.end_doubt(),
        }
    }

    fn on_line(&mut self, event: line::Event, now: Instant) {
        if matches!(event, line::Event::Opened(Ok(_)) | line::Event::Reply(Ok(_))) {
            self.way.on_heard();
        }
        match event {
            line::Event::Retry => self.line = Line::Idle, // connect() opens it if there is work
            line::Event::Opened(Ok(opened)) => self.on_opened(*opened, now),
            line::Event::Opened(Err(NotOpened { error, last_stream })) => {
                if let Some(next) = self.begins_above(&error, last_stream) {
                    self.stream_number = Some(next);
                    self.line = Line::Waiting { until: now + self.backoff.pause(None) };
                    return;
                }
                // The open may have succeeded anyway. This producer's own later epoch must then not be mistaken for another
                // producer's.
                let refused = error.reason().is_some() && error.retry() == Retry::Safe;
                self.held_epoch = self.held_epoch.filter(|_| refused);
                self.on_broken(error, now);
            }
            line::Event::Reply(Ok(Some(reply))) => self.on_reply(reply, now),
            line::Event::Reply(Ok(None)) => match &self.line {
                Line::Open(line) if line.is_to_leave() => self.move_on(now),
                _ => self.on_broken(Error::Unavailable("the server ended the stream".into()), now),
            },
            line::Event::Reply(Err(error)) => self.on_broken(error, now),
            line::Event::Capacity => {}
        }
    }

    /// The number with which to retry the first stream, if the server has seen a higher one of the same name.
    fn begins_above(&self, error: &Error, last_stream: Option<u64>) -> Option<u64> {
        let refused = error.reason() == Some(Reason::ProducerFenced) && !self.has_opened;
        self.settings.numbers.above(last_stream.filter(|_| refused)?)
    }

    fn on_opened(&mut self, opened: Opened, now: Instant) {
        let answer = &opened.answer;
        tracing::debug!(
            topic = %self.topic, segment = self.segment, producer = answer.producer_name,
            persisted = answer.last_persisted_sequence, "publish stream open"
        );
        for stored in self.chain.on_opened(answer.last_persisted_sequence) {
            // Stored before the stream broke; the exact position was in the lost receipt.
            self.set_trouble(None);
            stored.content.stored(self.segment, None);
        }
        let mut lane = self.lane.lock();
        lane.batcher.on_opened(answer.last_persisted_sequence, answer.feature_level, now);
        let ended = lane.ended.clone();
        drop(lane);
        if let Some(error) = ended {
            self.chain.drain().into_iter().for_each(|link| fail_link(link, &error));
        }
        self.has_opened = true;
        self.settings.numbers.on_opened();
        self.resume_token = answer.resume_token.clone();
        self.held_epoch = Some(answer.producer_epoch).filter(|epoch| *epoch > 0);
        self.line = Line::Open(Box::new(OpenLine::new(opened, self.settings.heartbeat, now)));
        self.hold_until = None;
    }

    fn on_reply(&mut self, reply: PublishReply, now: Instant) {
        let Line::Open(line) = &mut self.line else { return };
        line.on_heard(!matches!(reply.reply, Some(Reply::Pong(_)) | None), now);
        match reply.reply {
            Some(Reply::Receipt(receipt)) => {
                self.backoff.reset();
                if let Some(link) = self.chain.on_stored(receipt.hi_sequence) {
                    self.set_trouble(None);
                    link.content.stored(self.segment, Some(&receipt));
                }
            }
            Some(Reply::Refused(refused)) => self.on_refused(refused, now),
            Some(Reply::Credit(credit)) => line.on_credit(credit),
            Some(Reply::GoAway(go_away)) => self.on_go_away(go_away, now),
            Some(Reply::Opened(_) | Reply::Pong(_)) | None => {}
        }
    }

    fn on_go_away(&mut self, go_away: GoAway, now: Instant) {
        if let Line::Open(line) = &mut self.line {
            line.on_go_away(go_away.drain_by_ms, now);
        }
        self.way.on_go_away(go_away);
    }

    fn on_refused(&mut self, refused: BatchRefused, now: Instant) {
        let BatchRefused { hi_sequence, reason, message, retry_safe, pushed_sequence, record } =
            refused;
        let error = Error::in_stream(&reason, message, retry_safe);
        match error.reason() {
            Some(Reason::ProducerFenced) => return self.give_up(&error),
            Some(Reason::ProducerExpired) => return self.on_broken(error, now),
            Some(Reason::LayoutChanged) => self.chain.on_stale(hi_sequence),
            _ => {}
        }
        let (is_final, ended) = (error.retry() == Retry::Never, self.lane.lock().ended.clone());
        let hopeless = is_final || ended.is_some();
        self.follows_invalid |= record.is_some();
        let is_repaired = record.filter(|_| is_final && ended.is_none()).is_some_and(|at| {
            content::isolate(&mut self.chain, hi_sequence, at, &error, self.settings.compression)
        });
        let is_innocent =
            self.follows_invalid && !hopeless && error.reason() == Some(Reason::OutOfSequence);
        if is_repaired || is_innocent {
            self.chain.on_refused(hi_sequence, pushed_sequence, Refusal::Again);
            return;
        }
        let refusal = if hopeless { Refusal::Drop } else { Refusal::Again };
        tracing::debug!(topic = %self.topic, segment = self.segment, %error, "batch refused");
        if let Some(dropped) = self.chain.on_refused(hi_sequence, pushed_sequence, refusal) {
            fail_link(dropped, ended.as_ref().filter(|_| !is_final).unwrap_or(&error));
            self.on_left_out(&error);
        } else if refusal == Refusal::Again && self.hold_until.is_none_or(|until| until <= now) {
            // A sequence error after a refused batch needs no pause of its own, but a repeated one does.
            self.settings.sends.on_retry(&error);
            self.set_trouble(Some(error));
            self.hold_until = Some(now + self.backoff.pause(None));
        }
    }

    /// Leaves the present stream for a new one because the server asked for that: it is no failure.
    fn move_on(&mut self, now: Instant) {
        self.chain.on_broken();
        if let Line::Open(line) = &self.line
            && now >= line.opened_at() + GOOD_AFTER
        {
            self.backoff.reset();
        }
        self.line = Line::Waiting { until: now + self.backoff.pause_if_repeated() };
    }

    /// The stream broke or was not opened.
    fn on_broken(&mut self, error: Error, now: Instant) {
        self.chain.on_broken();
        self.line = Line::Idle;
        self.layout.on_refused(&error);
        let moved = self.way.on_broken(&error);
        match (error.reason(), error.retry()) {
            (Some(Reason::ProducerExpired), _) => {
                // The server forgot our session: what was in flight is of unknown outcome, and a new one starts (DD4).
                let lost = self.chain.restart();
                let any = !lost.is_empty();
                lost.into_iter().for_each(|link| fail_link(link, &error));
                if any {
                    self.on_left_out(&error);
                }
                self.resume_token = Bytes::new();
                self.line = Line::Waiting { until: now + self.backoff.pause(None) };
            }
            (_, Retry::Never) => self.give_up(&error),
            _ => {
                let pause =
                    if moved { Duration::ZERO } else { self.backoff.pause(error.retry_after()) };
                tracing::debug!(topic = %self.topic, segment = self.segment, %error, ?pause, "publish stream broken");
                self.settings.sends.on_retry(&error);
                self.set_trouble(Some(error));
                self.line = Line::Waiting { until: now + pause };
            }
        }
    }

    /// No retry helps: everything that waits fails. The next message tries again from the start, unless we are fenced.
    fn give_up(&mut self, error: &Error) {
        self.line = Line::Idle;
        // The lane comes first: a caller that hears of the error may send again at once.
        let unsent = match error.reason() {
            Some(Reason::ProducerFenced) => self.lane.lock().end(error),
            _ => self.lane.lock().batcher.drain(),
        };
        for link in self.chain.drain() {
            fail_link(link, error);
        }
        fail(unsent, error);
        (self.resume_token, self.held_epoch) = (Bytes::new(), None);
        self.on_left_out(error);
    }

    /// Handles a message that was not stored. With numbered messages, no later one may be stored either: a repeated load would
    /// treat this one as stored, because its number is below the last.
    fn on_left_out(&mut self, why: &Error) {
        let mut lane = self.lane.lock();
        if !lane.numbered || lane.ended.is_some() {
            return;
        }
        let trouble = Some(format!("one before it was not stored: {why}"));
        let error = Error::NotSent { within: self.settings.message_timeout, trouble };
        let unsent = lane.end(&error);
        drop(lane);
        self.chain.take_unsent().into_iter().for_each(|link| fail_link(link, &error));
        fail(unsent, &error);
    }

    fn set_trouble(&mut self, error: Option<Error>) {
        let trouble = error.map(|error| self.refusal.explain(error).to_string());
        if trouble.is_none() {
            self.refusal = LastRefusal::default();
        }
        if self.trouble != trouble {
            self.lane.lock().trouble.clone_from(&trouble);
            self.trouble = trouble;
        }
    }

    fn not_sent(&self) -> Error {
        Error::NotSent { within: self.settings.message_timeout, trouble: self.trouble.clone() }
    }

    /// Fails messages that have timed out, and abandons a silent stream that owes answers.
    fn expire(&mut self, now: Instant) {
        let timeout = self.settings.message_timeout;
        let mut left_out = None;
        for link in self.chain.expire(now) {
            let error = if link.uncertain {
                let trouble = because(self.trouble.as_deref());
                Error::Indeterminate(format!("no receipt within {timeout:?}{trouble}"))
            } else {
                self.not_sent()
            };
            link.content.fail(&error);
            left_out.get_or_insert(error);
        }
        let unsent = self.lane.lock().batcher.expire(now);
        if !unsent.is_empty() {
            left_out.get_or_insert(self.not_sent());
            fail(unsent, &self.not_sent());
        }
        if let Some(error) = left_out {
            self.on_left_out(&error);
        }
        let nothing_in_flight = self.chain.nothing_in_flight();
        let Line::Open(line) = &mut self.line else { return };
        if let Err(error) = line.look_alive(now) {
            self.on_broken(error, now);
        } else if line.leaves(nothing_in_flight, now) {
            self.move_on(now);
        }
    }

    /// Records since when the server owes something: answers, credit, or the reason why it takes no more frames.
    fn watch_silence(&mut self, now: Instant) {
        let (unanswered, unsent) = (!self.chain.nothing_in_flight(), !self.is_settled());
        if let Line::Open(line) = &mut self.line {
            line.watch(unanswered, unsent, now);
        }
    }

    /// Sends every batch that may be sent. Returns true if frames are waiting for capacity on the connection.
    fn pump(&mut self, now: Instant) -> bool {
        if self.hold_until.is_some_and(|until| now < until) {
            return false;
        }
        self.hold_until = None;
        loop {
            let Line::Open(line) = &mut self.line else { return false };
            if self.chain.unsent() == 0 {
                // Cut only what can be sent: a longer wait makes larger batches.
                if !line.takes() || !line.has_capacity() {
                    return !line.has_capacity() && !self.lane.lock().batcher.is_empty();
                }
                let idle = self.chain.nothing_in_flight();
                let mut lane = self.lane.lock();
                let flush = lane.is_flushed();
                let Some(cut) = lane.batcher.cut(now, idle, flush) else { return false };
                drop(lane);
                if let Some(error) = line.cannot_take(cut.feature_level, now) {
                    fail([cut.waiters], &error);
                    self.on_left_out(&error);
                    continue;
                }
                content::push(&mut self.chain, cut, self.settings.compression, self.segment);
                continue;
            }
            let Some(next) = self.chain.sendable() else { return false };
            // The server would refuse each such batch, and with it the batches behind it.
            if let Some(failure) = next.content.txn_failure() {
                self.chain.skip().into_iter().for_each(|link| link.content.fail(&failure));
                continue;
            }
            let bytes = next.content.bytes();
            if !line.takes() {
                return false;
            }
            if !line.has_capacity() {
                return true;
            }
            let schemas = self.connections.held_schemas();
            if schemas.has_lost() {
                let topic = self.topic.to_string();
                let refuse = |record: &Record| {
                    let words = schemas.refuse(&topic, record)?;
                    Some(Error::refused(Reason::SchemaNotFound, words))
                };
                if let Some(error) =
                    content::withhold(&mut self.chain, refuse, self.settings.compression)
                {
                    line.renew(now); // a new stream asks the cluster again
                    self.lane.wake.notify(); // the next turn leaves
                    self.on_left_out(&error);
                    continue;
                }
            }
            self.follows_invalid = false;
            let Some((prev, link)) = self.chain.send() else { return false };
            let placement = self.placement.as_ref().filter(|_| !self.unsent.numbered);
            line.send(frame(prev, link, placement.and_then(Placement::epoch)), bytes, now);
        }
    }

    /// Opens the stream if there is something to send.
    fn connect(&mut self) {
        if !matches!(self.line, Line::Idle) || self.is_settled() {
            return;
        }
        let known = self.layout.get();
        let (owner, route) = self.way.next(known.owner(self.segment));
        let owner = owner.map(|address| known.owner_at(address));
        let stream_number = self.stream_number.unwrap_or_else(|| self.settings.numbers.first());
        let open = OpenPublish {
            topic: self.topic.to_string(),
            segment: self.segment,
            layout_epoch: known.table.epoch,
            producer_name: self.settings.name.as_ref().map(ToString::to_string).unwrap_or_default(),
            resume_token: self.resume_token.clone(),
            stream_number,
            route: route.into(),
            access: self.settings.access.into(),
            held_epoch: self.held_epoch,
            heartbeat_ms: self.settings.heartbeat.on_the_wire(),
            feature_level: geminga_proto::FEATURE_LEVEL,
            topic_must_exist: !self.settings.create_topic,
            unique_name: String::new(),
        };
        self.stream_number = Some(stream_number.saturating_add(1));
        self.line = Line::Opening(Box::pin(open_stream(self.connections.clone(), owner, open)));
    }

    fn is_settled(&self) -> bool {
        self.chain.is_empty() && self.unsent.deadline.is_none()
    }

    /// When the next timer is due.
    fn timer(&self) -> Option<Instant> {
        let times =
            [self.chain.deadline(), self.unsent.deadline, self.hold_until, self.way.doubt_ends()];
        let mut due = times.into_iter().flatten().min();
        if let Line::Open(line) = &self.line {
            let can_cut = self.hold_until.is_none() && self.chain.unsent() == 0 && line.takes();
            let linger = self.unsent.due.filter(|_| can_cut && line.has_capacity());
            due = [due, linger, Some(line.next_due())].into_iter().flatten().min();
        }
        due
    }
}
