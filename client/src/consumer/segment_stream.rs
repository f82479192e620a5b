//! The task that owns one segment's consume stream. It opens the stream, grants credit, forwards deliveries, sends the
//! application's settles, extends leases, and reconnects after a failure.

use std::{sync::Arc, time::Duration};

use geminga_proto::{
    names::{ConsumerName, SubscriptionName, TopicName},
    reason::{Reason, Retry},
    repeats::Repeats,
    v1::{
        Assigned, ConsumeOpened, ConsumeReply, Delivery, Flush, GoAway, OpenConsume, QueueSettings,
        ReadFrom, Revoked, SubscriptionSettings, SubscriptionStart, SubscriptionType,
        consume_frame::Frame, consume_reply::Reply, read_from,
    },
};
use geminga_runtime::{random::Random, waits::Alarm};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use super::{
    Window,
    asked::Request,
    crowd::{Directive, Role},
    handover::Handover,
    line::{self, Line, OpenLine, Opened, open_stream},
    settles::{Settles, millis},
    source::ranges_of,
    unseen::Unseen,
    urgency::{SETTLE_LINGER, Urgency},
};
use crate::{
    backoff::Backoff,
    connection::Connections,
    error::{Error, LastRefusal},
    heartbeat::Interval,
    layout::LayoutWatch,
    metrics::Operation,
    queue::check_applied,
    way::Way,
};

/// Time for a stream to be opened; the server may have to load the segment first.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);
/// The time that a consumer's first open waits for the subscription's existing consumer to leave.
pub(super) const EXISTING_CONSUMER_WAIT: Duration = Duration::from_secs(2);
/// A stream that stayed open this long was healthy, so the backoff is reset.
const GOOD_AFTER: Duration = Duration::from_secs(10);
/// The interval between checks for accepts that have timed out.
const SWEEP: Duration = Duration::from_secs(5);

/// A reader asks for its position this often, until it has passed the cut of the segment's last split.
const ASK_POSITION_EVERY: Duration = Duration::from_millis(100);

/// The capacity for requests that a stream keeps between its turns.
const REQUESTS_KEPT: usize = 64;

/// Masks stream numbers to 24 bits; a number is only ever compared with its neighbours.
const STREAM_MASK: u64 = (1 << 24) - 1;
/// Bytes of the claims after a break. Servers take open frames of 300 KB.
const CLAIMS_BYTES_MAX: usize = 256 * 1024;
/// Claims that a server refuses as too large are cut by this factor.
const CLAIMS_CUT: usize = 16;

/// The subscription or position that a stream reads from.
#[derive(Clone, Debug)]
pub(super) enum Target {
    Subscription {
        name: SubscriptionName,
        create_at: Option<SubscriptionStart>,
        settings: Option<SubscriptionSettings>,
        queue: Option<Box<QueueSettings>>,
        /// Leases of messages that were handed out are extended for this long.
        processing_time_max: Duration,
    },
    /// A segment without a cursor; `compacted`: below its horizon only the latest message of each key.
    Reader { from: ReadFrom, compacted: bool, filter: String },
}

/// The settings shared by all segment streams of a consumer.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) topic: TopicName,
    pub(super) target: Target,
    pub(super) name: ConsumerName,
    pub(super) window: Window,
    /// The server keeps the place of the consumer's `Work` stream for its first streams.
    pub(super) replaces_worker: bool,
    pub(super) heartbeat: Interval,
    pub(super) open_by: Instant,
}

/// A delivery on its way to the application.
#[derive(Debug)]
pub(super) struct Inbound {
    pub(super) stream: u64,
    /// The key of the delivery, for settles.
    pub(super) key: u64,
    /// If this differs from the previous delivery's value, no message that was handed out earlier is still held.
    pub(super) life: u32,
    pub(super) delivery: Delivery,
    /// Offsets to hand out, as inclusive ranges.
    pub(super) offsets: Vec<(u64, u64)>,
    /// Messages and bytes of credit it used.
    pub(super) messages: u64,
    pub(super) bytes: u64,
    pub(super) arrived_at: Instant,
}

pub(super) struct SegmentStream {
    connections: Connections,
    segment: u32,
    role: Role,
    layout: LayoutWatch,
    settings: Settings,
    handover: Arc<Handover>,
    /// The server has seen this consumer, and has not seen it leave.
    attached: bool,
    /// Answered when the first open succeeds, fails, or turns out to be unnecessary.
    ready: Option<oneshot::Sender<Result<(), Error>>>,
    line: Line,
    backoff: Backoff,
    way: Way,
    stream: u64,
    settles: Settles,
    urgency: Urgency,
    /// Empty between turns; its memory is reused.
    requests: Vec<Request>,
    /// The handover knows that `settle_at` is set.
    lingers: bool,
    claims_bytes_max: usize,
    unseen: Unseen,
    repeats: Repeats,
    /// The messages handed out since the last lease check.
    news: Vec<(u64, u64)>,
    /// The time of the next lease check; none while no lease is held.
    lease_at: Option<Instant>,
    /// When waiting accepts are sent at the latest.
    settle_at: Option<Instant>,
    /// After a retryable refusal, no accepts are sent before this time.
    hold_until: Option<Instant>,
    /// When a reader next asks for its position. The last messages before a cut may be omitted, or be no messages.
    position_at: Option<Instant>,
    sweep_at: Instant,
    started_at: Instant,
    closing: bool,
    /// The last error that was logged as a warning, since the last delivery.
    warned: Option<String>,
    /// Of the first open.
    refusal: LastRefusal,
}

#[expect(clippy::large_enum_variant, reason = "one at a time, on the stack")]
enum Event {
    Line(line::Event),
    Handover,
    Role,
    Layout,
    Timer,
}

impl SegmentStream {
    pub(super) fn new(
        connections: Connections,
        random: Random,
        (segment, role): (u32, Role),
        layout: LayoutWatch,
        settings: Settings,
        handover: Arc<Handover>,
        ready: Option<oneshot::Sender<Result<(), Error>>>,
    ) -> Self {
        let now = Instant::now();
        Self {
            way: connections.way(),
            connections,
            segment,
            role,
            attached: false,
            layout,
            settings,
            handover,
            ready,
            line: Line::Idle,
            backoff: Backoff::new(random),
            refusal: LastRefusal::default(),
            stream: 0,
            settles: Settles::default(),
            urgency: Urgency::default(),
            requests: Vec::new(),
            lingers: false,
            claims_bytes_max: CLAIMS_BYTES_MAX,
            unseen: Unseen::default(),
            repeats: Repeats::default(),
            news: Vec::new(),
            lease_at: None,
            settle_at: None,
            hold_until: None,
            position_at: None,
            sweep_at: now + SWEEP,
            started_at: now,
            closing: false,
            warned: None,
        }
    }

    /// Runs until it is closed and every accept is answered, or no retry helps.
    pub(super) async fn run(mut self) {
        let handover = Arc::clone(&self.handover);
        let (mut layout, mut alarm) = (self.layout.changed(), Alarm::default());
        let mut role = self.role.changed();
        self.follow_role(Instant::now());
        while !matches!(self.line, Line::Ended) {
            let timer = self.timer();
            let event = tokio::select! {
                biased;
                event = self.line.next() => Event::Line(event),
                () = handover.changed() => Event::Handover,
                () = role.next() => Event::Role,
                () = layout.next() => Event::Layout,
                () = alarm.until(timer) => Event::Timer,
            };
            let now = Instant::now();
            match event {
                Event::Line(event) => self.on_line(event, now),
                Event::Handover | Event::Role => self.look(now),
                Event::Layout => self.on_layout(now),
                Event::Timer => self.on_timer(now),
            }
            if self.lingers {
                self.look(now);
            }
            self.keep_leases(now);
            self.send_settles(now);
            if self.lingers != self.settle_at.is_some() {
                self.lingers = !self.lingers;
                handover.set_lingers(self.lingers);
            }
            handover.end_turn_unless(|at| self.settles.is_held(at));
            if self.closing && self.settles.is_empty() {
                self.close(now);
            }
            self.follow_role(now);
        }
        self.role.on_ended();
        let late = self.handover.end();
        self.settles.fail(&Error::Closed);
        for request in late {
            request.waiter.send(Err(Error::Closed));
        }
    }

    /// Opens the stream when its messages are wanted. When they no longer are, ends it once the application has finished the
    /// messages that it holds.
    fn follow_role(&mut self, now: Instant) {
        if self.role.takes() {
            if matches!(self.line, Line::Idle) {
                self.open(now);
            }
            return;
        }
        self.say_ready();
        match &self.line {
            Line::Idle if self.role.is_over() => self.line = Line::Ended,
            Line::Waiting { .. } if !self.attached => {
                self.line = if self.role.is_over() { Line::Ended } else { Line::Idle };
            }
            // Credit cannot be revoked, so a new stream without credit takes over the messages that the application has seen.
            Line::Open(line) if line.has_granted() => self.open(now),
            Line::Open(_) if !self.settles.holds_any() && self.settles.is_empty() => {
                self.close(now)
            }
            _ => {}
        }
    }

    fn say_ready(&mut self) {
        if let Some(ready) = self.ready.take() {
            let _ = ready.send(Ok(())); // the builder may have given up
        }
    }

    /// Has a reader ask for its position again, if the last known one is before a cut.
    fn watch_cut(&mut self, position: u64, now: Instant) {
        let is_before = matches!(self.settings.target, Target::Reader { .. })
            && position < self.layout.with(|known| known.table.last_cut(self.segment));
        self.position_at = is_before.then(|| self.position_at.unwrap_or(now + ASK_POSITION_EVERY));
    }

    fn on_layout(&mut self, now: Instant) {
        self.watch_cut(self.handover.opened_at(), now);
        if !self.way.on_layout(self.layout.get().owner(self.segment), now) {
            return;
        }
        match &mut self.line {
            Line::Open(line) => line.ping(now),
            Line::Waiting { until } => *until = now,
            _ => {}
        }
    }

    /// Abandons a server that stays silent while the layout names another one.
    fn end_doubt(&mut self, now: Instant) {
        let Some(error) = self.way.is_lost(now) else { return };
        match self.line {
            Line::Open(_) => self.on_broken(error, now),
            Line::Opening(_) => self.on_line(line::Event::Opened(Err(error)), now),
            _ => self.way.end_doubt(),
        }
    }

    fn on_line(&mut self, event: line::Event, now: Instant) {
        if matches!(event, line::Event::Opened(Ok(_)) | line::Event::Reply(Ok(_))) {
            self.way.on_heard();
        }
        match event {
            line::Event::Retry => self.open(now),
            line::Event::Opened(Ok(opened)) => self.on_opened(opened, now),
            line::Event::Reply(Ok(Some(reply))) => self.on_reply(reply, now),
            line::Event::Reply(Ok(None)) if self.is_to_leave() => self.move_on(now),
            line::Event::Reply(Ok(None)) => {
                self.on_broken(Error::Unavailable("the server ended the stream".into()), now);
            }
            line::Event::Opened(Err(error)) | line::Event::Reply(Err(error)) => {
                self.on_broken(error, now);
            }
            line::Event::Closed if self.closing => self.line = Line::Ended,
            line::Event::Closed => {
                (self.line, self.attached) = (Line::Idle, false);
                self.handover.set_active(false);
            }
        }
    }

    /// All requests are answered. The server learns that the consumer is leaving, and takes back held messages without counting an
    /// attempt.
    fn close(&mut self, now: Instant) {
        let leaves = matches!(self.settings.target, Target::Subscription { .. });
        self.line = match std::mem::replace(&mut self.line, Line::Ended) {
            Line::Open(line) => Line::Closing(line.close(leaves, now)),
            closing @ Line::Closing { .. } => closing,
            // Only an open stream can give up the worker's place.
            opening @ Line::Opening(_) if self.settings.replaces_worker && !self.attached => {
                opening
            }
            _ => Line::Ended,
        };
    }

    /// Whether the server asked us to leave the present stream.
    fn is_to_leave(&self) -> bool {
        matches!(&self.line, Line::Open(line) if line.leave_by.is_some())
    }

    /// Leaves the present stream for a new one because the server asked for that: it is no failure.
    fn move_on(&mut self, now: Instant) {
        if let Line::Open(line) = &self.line
            && now >= line.opened_at() + GOOD_AFTER
        {
            self.backoff.reset();
        }
        self.line = Line::Waiting { until: now + self.backoff.pause_if_repeated() };
    }

    /// Abandons the current stream. Messages that the application has not seen are redelivered.
    fn leave(&mut self) {
        self.stream = (self.stream + 1) & STREAM_MASK;
        let seen = self.handover.cut(self.stream);
        let last = self.unseen.on_seen(seen).last().map(|range| range.1);
        let unseen = self.unseen.end();
        let next = unseen.first().map(|range| range.0);
        if let (Target::Reader { from, .. }, Some(next)) =
            (&mut self.settings.target, next.or(last.map(|last| last.saturating_add(1))))
        {
            from.from = Some(read_from::From::Offset(next));
        }
        self.news.clear();
        self.settles.on_broken(&unseen);
    }

    fn open(&mut self, now: Instant) {
        self.leave();
        let known = self.layout.get();
        let (owner, route) = self.way.next(known.owner(self.segment));
        let owner = owner.map(|address| known.owner_at(address));
        let settings = &self.settings;
        let mut open = OpenConsume {
            topic: settings.topic.to_string(),
            segment: self.segment,
            layout_epoch: known.table.epoch,
            consumer_name: settings.name.to_string(),
            route: route.into(),
            heartbeat_ms: settings.heartbeat.on_the_wire(),
            feature_level: geminga_proto::FEATURE_LEVEL,
            ..Default::default()
        };
        match &settings.target {
            Target::Subscription { name, create_at, settings, queue, .. } => {
                open.subscription = name.to_string();
                open.create_at = create_at.map(Into::into);
                open.settings = settings.clone();
                open.queue = queue.as_deref().cloned();
                open.claims =
                    self.settles.claims(self.claims_bytes_max, !self.handover.hears_resumes());
                open.resumes = self.attached;
                open.reports_starts = true;
                open.short_deliveries = true;
                open.home = self.role.on_the_wire().into();
            }
            Target::Reader { from, compacted, filter } => {
                open.filter.clone_from(filter);
                open.reader = Some(*from);
                open.compacted = *compacted;
            }
        }
        // The builder waits for the first open, but no longer than its timeout.
        let limit = now + OPEN_TIMEOUT;
        let limit = if self.ready.is_some() { limit.min(self.settings.open_by) } else { limit };
        let connections = self.connections.clone();
        let earlier = self.line.keep_open();
        self.line = Line::Opening(Box::pin(async move {
            let _until_replaced = earlier;
            timeout_at(limit, open_stream(connections, owner, open)).await.unwrap_or_else(|_| {
                Err(Error::Unavailable("the stream was not opened in time".into()))
            })
        }));
    }

    /// Refuses a broker that has ignored the filter or the other queue settings, before it gets credit.
    fn check_supported(&self, answer: &ConsumeOpened) -> Result<(), Error> {
        match &self.settings.target {
            // Since the first open, an update may have removed them.
            Target::Subscription { queue, .. } if !self.attached => {
                check_applied(queue.as_deref(), answer.queue.as_ref())
            }
            Target::Reader { filter, .. } if !filter.is_empty() && answer.queue.is_none() => {
                Err(Error::needs_upgrade("a filter"))
            }
            _ => Ok(()),
        }
    }

    fn on_opened(&mut self, opened: Opened, now: Instant) {
        let answer = &opened.answer;
        tracing::debug!(
            topic = %self.settings.topic, segment = self.segment, next = answer.mark_delete_next,
            "consume stream open"
        );
        if let Err(error) = self.check_supported(answer) {
            return self.give_up(error);
        }
        if let Err(words) = self.settles.on_opened(answer.mark_delete_next, &answer.granted, now) {
            return self.give_up(Error::refused(Reason::UnexpectedFrame, words));
        }
        if let Target::Reader { from, .. } = &mut self.settings.target
            && !matches!(from.from, Some(read_from::From::Offset(_)))
        {
            // After a reconnect a reader continues from here, instead of resolving its start position again.
            from.from = Some(read_from::From::Offset(answer.mark_delete_next));
        }
        self.attached = true;
        self.watch_cut(answer.mark_delete_next, now);
        self.role.on_directive(if answer.stays_home { Directive::Stay } else { Directive::Roam });
        let kind = answer.settings.as_ref().map(SubscriptionSettings::r#type);
        self.handover.set_active(kind != Some(SubscriptionType::Failover));
        self.handover.set_opened(ConsumeOpened { granted: Vec::new(), ..answer.clone() });
        self.urgency = Urgency::at_open(answer.feature_level);
        let Settings { window, heartbeat, .. } = self.settings;
        let shares_work =
            matches!(kind, Some(SubscriptionType::Shared | SubscriptionType::KeyShared));
        let window = window.at_open(shares_work);
        self.line = Line::Open(Box::new(OpenLine::new(opened, window, heartbeat, now)));
        self.hold_until = None;
        // Settles are sent before credit, so that returned messages are redelivered before later ones.
        self.send_settles(now);
        self.grant(0, 0, now);
        self.say_ready();
    }

    fn grant(&mut self, taken_messages: u64, taken_bytes: u64, now: Instant) {
        if let Line::Open(line) = &mut self.line
            && self.role.takes()
            && line.grant(taken_messages, taken_bytes, now)
        {
            self.handover.set_grant_at(line.grant_at());
        }
    }

    fn on_reply(&mut self, reply: ConsumeReply, now: Instant) {
        if let Line::Open(line) = &mut self.line {
            line.on_heard(now);
        }
        match reply.reply {
            Some(Reply::Delivery(delivery)) => self.on_delivery(delivery, now),
            Some(Reply::Settled(settled)) => {
                self.backoff.reset();
                self.settles.on_settled(settled.token, settled.mark_delete_next, now);
            }
            Some(Reply::SettleRefused(refused)) => {
                let error = Error::in_stream(&refused.reason, refused.message, refused.retry_safe);
                let again = error.retry() != Retry::Never;
                self.settles.on_refused(refused.token, &error, now);
                self.urgency.on_awaited(); // for the requests that are sent again
                if again && self.hold_until.is_none_or(|until| until <= now) {
                    self.hold_until = Some(now + self.backoff.pause(None));
                }
            }
            Some(Reply::GoAway(go_away)) => self.on_go_away(go_away, now),
            Some(Reply::Assigned(assigned)) => self.on_assigned(assigned),
            Some(Reply::Revoked(revoked)) => self.on_revoked(&revoked, now),
            Some(Reply::ReaderAt(at)) => {
                if let Line::Open(line) = &mut self.line {
                    line.reader_at = Some(at.next_offset);
                }
                self.watch_cut(at.next_offset, now);
            }
            Some(Reply::Roam(_)) => self.role.on_directive(Directive::Roam),
            Some(Reply::Pong(_)) => self.on_pong(),
            Some(Reply::Opened(_) | Reply::Stopped(_) | Reply::Taken(_) | Reply::Ready(_))
            | None => {}
        }
    }

    fn on_go_away(&mut self, go_away: GoAway, now: Instant) {
        if let Line::Open(line) = &mut self.line {
            line.leave_by = Some(now + Duration::from_millis(u64::from(go_away.drain_by_ms)));
        }
        self.way.on_go_away(go_away);
    }

    /// All frames before the pong have arrived, so the position that the server reported is valid for the messages delivered so
    /// far.
    fn on_pong(&mut self) {
        if let (Line::Open(line), Target::Reader { .. }) = (&mut self.line, &self.settings.target) {
            self.handover.set_reached(self.unseen.delivered(), line.reader_at.take());
        }
    }

    /// A failover subscription assigns its segments to consumers; an assignment older than the last one is ignored.
    fn on_assigned(&mut self, assigned: Assigned) {
        let Line::Open(line) = &mut self.line else { return };
        if assigned.epoch >= line.assigned {
            line.assigned = assigned.epoch;
            self.handover.set_active(assigned.active);
        }
    }

    fn on_revoked(&mut self, revoked: &Revoked, now: Instant) {
        self.look(now); // handle the application's earlier requests first
        let (ranges, key_max) = self.settles.on_revoked(&revoked.ranges, &revoked.handle);
        self.handover.revoke(&ranges, key_max, self.unseen.delivered());
    }

    fn on_delivery(&mut self, mut delivery: Delivery, now: Instant) {
        self.repeats.restore(&mut delivery);
        self.look(now); // messages accepted so far are not handed out again
        let Line::Open(line) = &mut self.line else { return };
        let Some(ranges) = ranges_of(&delivery) else {
            return self.give_up(Error::Damaged(
                "a delivery names offsets outside its batch, or none".into(),
            ));
        };
        let messages = ranges.iter().map(|(first, last)| last - first + 1).sum::<u64>();
        let bytes = delivery.payload.len() as u64;
        if !line.uses(messages, bytes) {
            let error = Error::refused(
                Reason::CreditExceeded,
                "the server delivered more than was granted",
            );
            return self.give_up(error);
        }
        self.backoff.reset();
        self.warned = None;
        if self.closing {
            return; // given back with the end of the stream
        }
        let key = match &self.settings.target {
            Target::Reader { .. } => 0,
            Target::Subscription { .. } => {
                let lease = millis(delivery.lease_ms);
                self.settles.on_delivered(&ranges, &delivery.handle, lease, now)
            }
        };
        if delivery.lease_ms > 0 && self.lease_at.is_none() {
            self.lease_at = self.settles.lease_tick().map(|tick| now + tick);
        }
        self.see();
        self.unseen.on_delivered(&ranges);
        let (stream, life) = (self.stream, self.settles.life());
        let offsets = ranges;
        self.handover.deliver(Inbound {
            stream,
            key,
            life,
            delivery,
            offsets,
            messages,
            bytes,
            arrived_at: now,
        });
    }

    /// Updates the record of the messages that the application has seen.
    fn see(&mut self) {
        match self.lease_at {
            Some(_) => self.news.extend(self.unseen.on_seen(self.handover.seen())),
            None => self.unseen.skip_seen(self.handover.seen()),
        }
    }

    /// Extends leases in time: of messages that wait for the application, and of those that it holds, for as long as it has asked.
    fn keep_leases(&mut self, now: Instant) {
        let Target::Subscription { processing_time_max, .. } = self.settings.target else { return };
        let Line::Open(line) = &mut self.line else { return };
        if self.lease_at.is_none_or(|at| now < at) {
            return;
        }
        let news = self.unseen.on_seen(self.handover.seen());
        self.news.extend(news);
        self.settles.on_handed_out(&std::mem::take(&mut self.news), now + processing_time_max);
        let Some(tick) = self.settles.lease_tick() else {
            self.lease_at = None;
            return;
        };
        self.lease_at = Some(now + tick);
        while line.has_capacity() {
            let Some(settle) = self.settles.renewal(now, tick) else { return };
            line.send(Frame::Settle(settle), now);
        }
    }

    fn look(&mut self, now: Instant) {
        let seen = self.handover.look(&mut self.requests);
        if !self.requests.is_empty() {
            self.settle_at.get_or_insert(now + SETTLE_LINGER);
        }
        if seen.awaits || self.requests.iter().any(|request| !request.ask.accepts()) {
            self.urgency.on_awaited();
        }
        for request in self.requests.drain(..) {
            self.settles.request(request);
        }
        self.requests.shrink_to(REQUESTS_KEPT);
        self.closing |= seen.closing;
        self.grant(seen.taken_messages, seen.taken_bytes, now);
        if let Line::Open(line) = &mut self.line
            && seen.asks_reached
        {
            line.ping(now);
        }
    }

    /// Sends waiting accepts: at once if no settle is in flight, else after the linger time.
    fn send_settles(&mut self, now: Instant) {
        let Line::Open(line) = &mut self.line else {
            (self.settle_at, self.hold_until) = (None, None); // they are sent when the next stream is open
            return;
        };
        if self.hold_until.is_some_and(|until| now < until) {
            return;
        }
        self.hold_until = None;
        // In these states the SDK itself waits for the answers.
        if self.closing || line.leave_by.is_some() || !self.role.takes() {
            self.urgency.on_awaited();
        }
        let is_unanswered = |token| self.settles.is_unanswered(token);
        if self.urgency.awaits_answer(is_unanswered) && self.settle_at.is_none_or(|at| now < at) {
            return;
        }
        if let Some(next_at) = self.urgency.next_at(is_unanswered).filter(|at| now < *at) {
            self.settle_at = self.settle_at.map(|_| next_at);
            return;
        }
        self.settle_at = None;
        while line.has_capacity() {
            let Some(mut settle) = self.settles.frame() else {
                if self.urgency.on_all_sent(|token| self.settles.is_unanswered(token)) {
                    line.send(Frame::Flush(Flush {}), now);
                }
                return;
            };
            self.urgency.mark(&mut settle, now);
            line.send(Frame::Settle(settle), now);
        }
        self.settle_at = Some(now + SETTLE_LINGER); // the connection takes no more now
    }

    /// When the next timer is due.
    fn timer(&self) -> Option<Instant> {
        if matches!(self.line, Line::Idle) {
            return None;
        }
        let held = self.hold_until.is_some();
        let settle_at = self.settle_at.filter(|_| !held);
        let mut due = [settle_at, self.hold_until, self.way.doubt_ends()]
            .into_iter()
            .flatten()
            .fold(self.sweep_at, Instant::min);
        if let Line::Open(line) = &self.line {
            due = due.min(line.quiet_until()).min(line.leave_by.unwrap_or(due));
            due = due.min(self.lease_at.unwrap_or(due)).min(self.position_at.unwrap_or(due));
        }
        Some(due)
    }

    fn on_timer(&mut self, now: Instant) {
        self.end_doubt(now);
        if now >= self.sweep_at {
            self.sweep_at = now + SWEEP;
            self.settles.expire(now);
        }
        self.look(now);
        let Line::Open(line) = &mut self.line else { return };
        if self.position_at.is_some_and(|at| now >= at) {
            self.position_at = Some(now + ASK_POSITION_EVERY);
            line.ping(now);
        }
        if line.leave_by.is_some_and(|by| now >= by) {
            self.move_on(now);
        } else if !line.look_alive(now) {
            self.on_broken(Error::Unavailable("the server is silent".into()), now);
        }
    }

    fn on_broken(&mut self, error: Error, now: Instant) {
        self.layout.on_refused(&error);
        let moved = self.way.on_broken(&error);
        let pause = if moved { Duration::ZERO } else { self.backoff.pause(error.retry_after()) };
        let opening = self.ready.is_some();
        let error = if opening { self.refusal.explain(error) } else { error };
        let existing = error.reason() == Some(Reason::ConsumerExists)
            && now + pause > self.started_at + EXISTING_CONSUMER_WAIT;
        let hopeless = error.retry() == Retry::Never && !self.claims_less(&error);
        if hopeless || (opening && (existing || now + pause >= self.settings.open_by)) {
            return self.give_up(error);
        }
        let origin = &self.handover.origin;
        Operation::receive(&origin.topic, &origin.subscription).on_retry(&error);
        // Retried like any broken stream, but only an operator can fix it.
        if matches!(error.reason(), Some(Reason::ReadDamaged | Reason::NewerVersion))
            && self.warned.replace(error.to_string()) != self.warned
        {
            tracing::warn!(topic = %self.settings.topic, segment = self.segment, %error, "the segment cannot be read; retrying");
        }
        tracing::debug!(topic = %self.settings.topic, segment = self.segment, %error, ?pause, "consume stream broken");
        self.line = Line::Waiting { until: now + pause };
    }

    /// Whether the server refused the claims, so that the open is retried with fewer. Unclaimed messages are redelivered.
    fn claims_less(&mut self, error: &Error) -> bool {
        let claims = matches!(self.line, Line::Opening(_)) && self.settles.holds_any();
        match error.reason() {
            // The handles belong to a subscription that was deleted and recreated, so the consumer continues without them.
            Some(Reason::InvalidHandle) if claims => self.settles.disown(),
            Some(Reason::MessageTooLarge | Reason::InvalidRequest)
                if claims && self.claims_bytes_max > 0 =>
            {
                self.claims_bytes_max /= CLAIMS_CUT;
            }
            _ => return false,
        }
        true
    }

    fn give_up(&mut self, error: Error) {
        self.settles.fail(&error);
        self.line = Line::Ended;
        match self.ready.take() {
            Some(ready) => drop(ready.send(Err(error))),
            None => self.handover.fail(error),
        }
    }
}
