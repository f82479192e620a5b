//! One consumer: its connection, its remaining credit, and the messages that it holds.

use super::{
    accepted::Accepted,
    policy::{ConsumerOptions, KeySeat, StartReports},
    reduced_prefetch::ReducedPrefetch,
    window::PrefetchWindow,
};
use crate::{
    ConsumerSnapshot, CutTerms, DispatchKind, RangeSet,
    core::parts::{Feed, OfferRank},
};

/// A consumer's instance and its name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NamedConsumer<'a> {
    pub(crate) consumer: u64,
    pub(crate) name: &'a str,
}

/// The messages and bytes that consumers would take now.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Demand {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
}

/// The way in which a consumer is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConsumerLink {
    Stream,
    /// Connected by individual pull calls. The consumer keeps its place until a deadline and while it holds messages, and its share
    /// of the keys until an earlier deadline.
    Pull {
        until: u64,
        share_until: u64,
        /// The consumer keeps its place for the grace after each call.
        stays: bool,
    },
    /// The consumer's stream broke; the consumer may come back.
    Broken {
        since: u64,
    },
}

/// A consumer. Other modules change it through `DeliveryTracker::change_consumer`, which also updates the indexes.
#[derive(Debug)]
pub(crate) struct Consumer {
    name: String,
    pub(crate) policy: ConsumerOptions,
    link: ConsumerLink,
    outbox_open: bool,
    /// The consumer takes no more messages by the credit of its stream.
    is_stopped: bool,
    /// The time since which its worker has made no progress (WK11).
    stalled_since: Option<u64>,
    /// It is stalled on a shared subscription, where another consumer is not.
    pub(crate) is_passed_over: bool,
    /// Another consumer of a shared subscription is the single active one.
    is_standby: bool,
    /// Rises with each new name.
    pub(crate) arrival: u64,
    /// Lower numbers come first. It changes only while the consumer is not free.
    pub(super) priority: u32,
    granted_messages: u64,
    granted_bytes: u64,
    used_messages: u64,
    used_bytes: u64,
    /// Index: offsets that it has, or is settling.
    held: RangeSet,
    /// The first of them, and the time since which it has been the first.
    oldest_held: Option<(u64, u64)>,
    /// The lease for messages delivered to a caller; 0: the subscription's lease.
    lease_ms: u64,
    /// The suspected poison message whose start it reported last.
    pub(crate) started_last: Option<u64>,
    /// The consumer has held several messages at once, since it last held nothing.
    held_several: bool,
    reduced_prefetch: ReducedPrefetch,
    /// The consumer has acked in a transaction under its reduced prefetch, which lasts until that transaction ends.
    keeps_reduced_prefetch: bool,
    /// A reduced prefetch was waived and the consumer settled later, since it last held nothing: a timeout that would have been long
    /// enough.
    late_settle_ms: Option<u64>,
    /// The key table has changed since it last held nothing, so it may hold keys of other consumers.
    keys_moved: bool,
    /// None: the subscription's consumers have no prefetch windows.
    window: Option<PrefetchWindow>,
    /// The last message that it settled, as (offset, end of its lease).
    last_settled: Option<(u64, u64)>,
    /// The first message whose lease ended since the consumer last settled or pulled. Its handler may hang on that one.
    stuck_on: Option<u64>,
    pub(super) accepted: Accepted,
    /// The time under which [`super::ConsumerTable`] has it in `timed`.
    pub(super) due: Option<u64>,
    /// The consumer's part of the total demand, as (messages, bytes). Zero messages means that it is not free.
    pub(super) demand: (u64, u64),
    /// Whether it is counted as idle: free, and holding nothing.
    pub(super) idle: bool,
    /// Whether it was a candidate at the last check.
    pub(super) candidate: bool,
    pub(crate) feed: Option<Box<Feed>>,
}

impl Consumer {
    pub(super) fn new(
        name: &str,
        link: ConsumerLink,
        policy: ConsumerOptions,
        has_window: bool,
    ) -> Self {
        Self {
            name: name.to_owned(),
            policy,
            link,
            outbox_open: true,
            is_stopped: false,
            stalled_since: None,
            is_passed_over: false,
            is_standby: false,
            arrival: 0,
            priority: 0,
            granted_messages: 0,
            granted_bytes: 0,
            used_messages: 0,
            used_bytes: 0,
            held: RangeSet::default(),
            oldest_held: None,
            lease_ms: 0,
            started_last: None,
            held_several: false,
            reduced_prefetch: ReducedPrefetch::default(),
            keeps_reduced_prefetch: false,
            late_settle_ms: None,
            keys_moved: false,
            window: has_window.then(PrefetchWindow::default),
            last_settled: None,
            stuck_on: None,
            accepted: Accepted::default(),
            due: None,
            demand: (0, 0),
            idle: false,
            candidate: false,
            feed: None,
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn link(&self) -> ConsumerLink {
        self.link
    }

    pub(crate) fn is_here(&self) -> bool {
        !matches!(self.link, ConsumerLink::Broken { .. })
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.feed.as_ref().is_some_and(|feed| feed.is_awaited)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Whether its worker hangs, or fails at every job.
    pub(crate) fn is_stalled(&self) -> bool {
        self.hangs()
            || self.feed.as_ref().and_then(|it| it.streak).is_some_and(|it| it.is_stalled())
    }

    pub(crate) fn hangs(&self) -> bool {
        self.stalled_since.is_some()
    }

    pub(crate) fn set_stalled(&mut self, is_stalled: bool, now_ms: u64) {
        self.stalled_since = is_stalled.then(|| self.stalled_since.unwrap_or(now_ms));
    }

    /// The first offset that it holds, and the time since which that has been the first.
    pub(crate) fn oldest_held_since(&self) -> Option<(u64, u64)> {
        self.oldest_held
    }

    /// Returns false if it had stopped before.
    pub(super) fn stop(&mut self) -> bool {
        self.grant_more(0, 0);
        !std::mem::replace(&mut self.is_stopped, true)
    }

    /// Whether it waits to become the single active consumer. Callers and stopped consumers do not: they take single messages.
    pub(crate) fn is_in_line(&self) -> bool {
        self.is_standby && self.link == ConsumerLink::Stream && !self.is_stopped
    }

    pub(crate) fn set_standby(&mut self, is_standby: bool) {
        self.is_standby = is_standby;
    }

    pub(crate) fn remove_window(&mut self) {
        self.window = None;
    }

    pub(crate) fn held(&self) -> &RangeSet {
        &self.held
    }

    /// Whether its outgoing buffer takes more.
    pub(crate) fn outbox_open(&self) -> bool {
        self.outbox_open
    }

    /// Messages that it has credit for; none without credit for bytes.
    pub(crate) fn credit(&self) -> u64 {
        if self.credit_bytes() == 0 { 0 } else { self.credit_messages() }
    }

    fn credit_messages(&self) -> u64 {
        self.granted_messages.saturating_sub(self.used_messages)
    }

    pub(crate) fn credit_bytes(&self) -> u64 {
        self.granted_bytes.saturating_sub(self.used_bytes)
    }

    pub(crate) fn cut_terms(&self) -> CutTerms {
        CutTerms { credit_bytes: self.credit_bytes(), form: self.policy.form }
    }

    /// The number of messages that it could take now, if it may hold `held_max`.
    pub(crate) fn capacity(&self, held_max: u64) -> u64 {
        self.credit().min(self.space(held_max))
    }

    /// Whether a feed could take a message.
    pub(crate) fn would_take(&self, held_max: u64) -> bool {
        !self.is_stopped && self.space(held_max) > 0
    }

    /// Whether it is a feed that knows of no message.
    pub(crate) fn awaits_offer(&self) -> bool {
        !self.is_stopped
            && self.feed.as_ref().is_some_and(|feed| feed.offered == OfferRank::Nothing)
    }

    /// Begins a stream of a feed.
    pub(crate) fn open_feed(&mut self, feed: Feed) {
        (self.feed, self.link, self.window) = (Some(Box::new(feed)), ConsumerLink::Stream, None);
        (self.outbox_open, self.policy.start_reports) = (true, StartReports::Sent);
        self.grant_more(0, 0);
    }

    /// The mean size of the messages that it was given.
    pub(crate) fn mean_bytes(&self) -> u64 {
        self.used_bytes / self.used_messages.max(1)
    }

    /// The capacity with unlimited credit.
    fn space(&self, held_max: u64) -> u64 {
        if !self.is_here() || !self.outbox_open || self.is_in_line() || self.is_passed_over {
            return 0;
        }
        held_max.saturating_sub(self.held.len()).min(self.prefetch_capacity())
    }

    /// The number of messages that the reduced prefetch and its window still allow.
    pub(crate) fn prefetch_capacity(&self) -> u64 {
        let window =
            self.window.as_ref().map_or(u64::MAX, |window| window.capacity(self.held.len()));
        self.reduced_prefetch.capacity().min(window)
    }

    pub(crate) fn reports_starts(&self) -> bool {
        self.policy.start_reports == StartReports::Sent
    }

    pub(crate) fn is_of_pool(&self) -> bool {
        self.policy.key_seat == KeySeat::Pool
    }

    pub(crate) fn held_several(&self) -> bool {
        self.held_several
    }

    /// Whether it gets suspected poison messages like any other messages, because it may wait for more messages before it settles.
    pub(crate) fn reduction_is_waived(&self) -> bool {
        matches!(self.reduced_prefetch, ReducedPrefetch::Waived(_))
    }

    /// The time at which its stream broke, or else the current time.
    pub(crate) fn lost_at(&self, now_ms: u64) -> u64 {
        if let ConsumerLink::Broken { since } = self.link { since } else { now_ms }
    }

    /// If its reduced prefetch was waived: a timeout that would have outlasted the consumer.
    pub(crate) fn timeout_to_outlast(&self, now_ms: u64) -> Option<u64> {
        self.reduced_prefetch.timeout_to_reach(self.lost_at(now_ms)).max(self.late_settle_ms)
    }

    /// Messages of its own keys are not hoarded: no other consumer could take them.
    pub(super) fn hoards(&self, kind: DispatchKind) -> bool {
        self.link == ConsumerLink::Stream
            && (kind != DispatchKind::KeyShared || self.keys_moved)
            && self.window.as_ref().is_some_and(PrefetchWindow::hoards)
    }

    pub(crate) fn key_table_changes(&mut self) {
        self.keys_moved = !self.held.is_empty();
    }

    pub(crate) fn resume_requested(&mut self) {
        if let Some(window) = &mut self.window {
            window.resume_requested();
        }
    }

    /// Limits the consumer to `prefetch` messages, because a suspected poison message is next. Returns false if it holds too many.
    pub(crate) fn limit_to(&mut self, prefetch: u64, timeout_ms: u64, now_ms: u64) -> bool {
        self.reduced_prefetch.limit(prefetch.saturating_sub(self.held.len()), timeout_ms, now_ms);
        self.reduced_prefetch.capacity() > 0
    }

    pub(crate) fn keeps_reduced_prefetch(&self) -> bool {
        self.keeps_reduced_prefetch
    }

    /// Keeps further messages out of the transaction in which it is about to ack, if its prefetch is reduced.
    pub(crate) fn acks_in_transaction(&mut self) {
        self.keeps_reduced_prefetch = self.reduced_prefetch.next_time().is_some();
    }

    pub(crate) fn transaction_ended(&mut self) {
        self.keeps_reduced_prefetch = false;
        if self.held.is_empty() {
            self.reduced_prefetch = ReducedPrefetch::Unlimited;
        }
    }

    pub(crate) fn stop_draining(&mut self) {
        if matches!(self.reduced_prefetch, ReducedPrefetch::Draining(_)) {
            self.reduced_prefetch = ReducedPrefetch::Unlimited;
        }
    }

    /// Records that the consumer settled this many messages. The last of them has the offset `last`, and this lease.
    pub(crate) fn settles(&mut self, messages: u64, last: u64, lease_end: u64, now_ms: u64) {
        self.last_settled = Some((last, lease_end));
        self.late_settle_ms = self.timeout_to_outlast(now_ms);
        if let Some(window) = &mut self.window {
            window.settled(messages, now_ms);
        }
    }

    /// Starts the timeout of its reduced prefetch again, after a settle.
    pub(crate) fn renew_reduced_prefetch(&mut self, now_ms: u64) {
        self.reduced_prefetch.settled(now_ms);
    }

    /// Among its messages whose lease ends at `until`, those below the returned offset have left its stream's prefetch buffer,
    /// because it has settled one that was delivered later. A later lease alone proves nothing: it may be an extension, and a
    /// caller may process a pull's messages in any order.
    pub(crate) fn overtaken_below(&self, until: u64) -> u64 {
        let later =
            self.last_settled.filter(|last| last.1 > until && self.link == ConsumerLink::Stream);
        later.map_or(0, |last| last.0)
    }

    /// Records that its handler is working: it has settled, even if too late, or pulled.
    pub(crate) fn is_responsive(&mut self) {
        self.stuck_on = None;
    }

    /// Whether a lease has expired since its handler was last seen working. It may then have more messages than it holds.
    pub(crate) fn has_expired_messages(&self) -> bool {
        self.stuck_on.is_some()
    }

    /// Records that leases expired, starting with this message. Returns the message on which its handler may be hanging.
    pub(crate) fn lease_ended(&mut self, offset: u64) -> u64 {
        if self.reduction_is_waived() {
            self.reduced_prefetch = ReducedPrefetch::Unlimited; // else no suspected poison message would ever reach it alone
        }
        *self.stuck_on.get_or_insert(offset)
    }

    pub(crate) fn has_window(&self) -> bool {
        self.window.is_some()
    }

    /// Sets the number of deliverable messages that no consumer holds.
    pub(crate) fn set_backlog(&mut self, messages: u64) {
        if let Some(window) = &mut self.window {
            window.set_backlog(messages);
        }
    }

    pub(crate) fn on_time(&mut self, now_ms: u64) {
        self.reduced_prefetch.on_time(now_ms);
        self.keeps_reduced_prefetch &= !self.reduction_is_waived();
        if let Some(window) = &mut self.window {
            window.on_time(now_ms);
        }
    }

    /// Fills or opens its window, after any change.
    pub(super) fn follow_window(&mut self, now_ms: u64) {
        if let Some(window) = &mut self.window {
            window.follow(self.held.len(), now_ms);
            window.follow_hoarding(self.held.len().min(self.used_messages), now_ms);
        }
    }

    /// Whether keys, or the segment of a failover subscription, may be given to it. On a shared one: whether it can relieve a stalled
    /// worker, which a single call cannot.
    pub(super) fn is_candidate(&self, kind: DispatchKind, now_ms: u64) -> bool {
        match kind {
            _ if self.is_stopped => false,
            DispatchKind::KeyShared => {
                !matches!(self.link, ConsumerLink::Pull { share_until, .. } if share_until <= now_ms)
            }
            DispatchKind::Failover => self.is_here() || self.is_awaited(),
            DispatchKind::Shared => self.link == ConsumerLink::Stream,
            DispatchKind::Exclusive => false,
        }
    }

    /// The lease for messages delivered to it now, given the lease of other consumers; 0: as long as it is connected.
    pub(crate) fn lease_ms(&self, of_others: u64) -> u64 {
        match self.link {
            ConsumerLink::Pull { .. } => self.lease_ms,
            _ if self.feed.is_some() => 0,
            _ => of_others,
        }
    }

    pub(crate) fn seen(&self, active: bool) -> ConsumerSnapshot {
        ConsumerSnapshot {
            name: self.name.clone(),
            active,
            connected: self.link == ConsumerLink::Stream,
            credit_messages: self.credit_messages(),
            credit_bytes: self.credit_bytes(),
            held: self.held.len(),
            stalled_since_ms: self.stalled_since,
        }
    }

    /// The next time at which a timer changes its connection state or its capacity.
    pub(super) fn next_due(&self, now_ms: u64, grace_ms: u64) -> Option<u64> {
        match self.link {
            ConsumerLink::Stream => {
                let window = self.window.as_ref().and_then(PrefetchWindow::next_time);
                let phase = self.feed.as_deref().and_then(Feed::next_time);
                window.or(phase).into_iter().chain(self.reduced_prefetch.next_time()).min()
            }
            ConsumerLink::Broken { since } if self.feed.as_ref().is_some_and(|it| it.is_silent) => {
                Some(since.saturating_add(1))
            }
            // Less than the time for which an SDK waits for its crashed predecessor.
            ConsumerLink::Broken { since } if self.is_awaited() => {
                Some(since.saturating_add(grace_ms / 10))
            }
            ConsumerLink::Broken { since } => Some(since.saturating_add(grace_ms)),
            ConsumerLink::Pull { until, share_until, .. } => {
                let ends = [until, share_until].into_iter().filter(|at| *at > now_ms);
                let next = ends.chain(self.reduced_prefetch.next_time()).min();
                // While it holds something the ends of its leases come first.
                next.or_else(|| self.held.is_empty().then_some(now_ms + 1))
            }
        }
    }

    /// Returns the messages that it held, and those that it had accepted.
    pub(super) fn leave(self) -> (RangeSet, Accepted) {
        (self.held, self.accepted)
    }

    pub(super) fn hold(&mut self, start: u64, end: u64, now_ms: u64) {
        if let Some(window) = self.window.as_mut().filter(|_| self.held.is_empty()) {
            window.begins_work(now_ms);
        }
        self.held.insert(start, end);
        if self.oldest_held.is_none_or(|(first, _)| start < first) {
            self.oldest_held = Some((start, now_ms));
        }
        self.held_several |= self.held.len() > 1;
    }

    pub(crate) fn hold_no_more(&mut self, start: u64, end: u64, now_ms: u64) {
        self.held.remove(start, end);
        if self.oldest_held.is_some_and(|(first, _)| start <= first && first < end) {
            self.oldest_held = self.held.next_inside(end).map(|first| (first, now_ms));
        }
        if self.held.is_empty() {
            (self.late_settle_ms, self.keys_moved, self.held_several) = (None, false, false);
            if !self.keeps_reduced_prefetch {
                self.reduced_prefetch = ReducedPrefetch::Unlimited;
            }
        }
    }

    /// Sets the total credit of its stream. A total that is lower than before is ignored (S7).
    pub(crate) fn grant_total(&mut self, messages: u64, bytes: u64) {
        if self.is_stopped {
            return;
        }
        self.granted_messages = self.granted_messages.max(messages);
        self.granted_bytes = self.granted_bytes.max(bytes);
        let credit = self.credit_messages();
        if let Some(window) = &mut self.window {
            window.has_credit(credit);
        }
    }

    /// Grants this much credit beyond what it has already received.
    pub(crate) fn grant_more(&mut self, messages: u64, bytes: u64) {
        self.granted_messages = self.used_messages.saturating_add(messages);
        self.granted_bytes = self.used_bytes.saturating_add(bytes);
    }

    pub(crate) fn refund(&mut self, messages: u64) {
        self.grant_total(self.granted_messages.saturating_add(messages), 0);
    }

    pub(crate) fn use_credit(&mut self, messages: u64, bytes: u64) {
        self.used_messages += messages;
        self.used_bytes += bytes;
        self.reduced_prefetch.gave(messages);
    }

    pub(crate) fn priority(&self) -> u32 {
        self.priority
    }

    pub(crate) fn set_priority(&mut self, priority: u32) {
        if self.demand.0 == 0 {
            self.priority = priority;
        }
    }

    pub(crate) fn set_outbox(&mut self, open: bool) {
        self.outbox_open = open;
    }

    pub(crate) fn stream_broke(&mut self, now_ms: u64) {
        (self.granted_messages, self.granted_bytes) = (0, 0);
        self.link = ConsumerLink::Broken { since: now_ms };
    }

    /// The consumer is connected by a call.
    pub(crate) fn set_call(&mut self, link: ConsumerLink) {
        self.link = link;
    }

    pub(crate) fn set_lease(&mut self, lease_ms: u64) {
        self.lease_ms = lease_ms;
    }

    pub(crate) fn clock_is_set(&mut self, moved: impl Fn(u64) -> u64) {
        self.reduced_prefetch.move_time(&moved);
        self.stalled_since = self.stalled_since.map(&moved);
        self.oldest_held = self.oldest_held.map(|(first, since)| (first, moved(since)));
        if let Some(feed) = &mut self.feed {
            feed.until_ms = moved(feed.until_ms);
            feed.streak.iter_mut().for_each(|streak| streak.move_time(&moved));
        }
        if let Some(window) = &mut self.window {
            window.move_time(&moved);
        }
        match &mut self.link {
            ConsumerLink::Stream => {}
            ConsumerLink::Pull { until, share_until, .. } => {
                (*until, *share_until) = (moved(*until), moved(*share_until));
            }
            ConsumerLink::Broken { since } => *since = moved(*since),
        }
    }
}
