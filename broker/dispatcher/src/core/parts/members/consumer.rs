//! One consumer: its connection, its remaining credit, and the messages that it holds.

use super::{
    accepted::Accepted,
    feed::{Feed, Rank},
    lot::Lot,
    window::Window,
};
use crate::{ConsumerSeen, Kind, RangeSet};

/// The way in which a consumer is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    Stream,
    /// Connected by individual pull calls. The consumer keeps its place until a deadline and while it holds messages, and its share
    /// of the keys until an earlier deadline.
    Pull {
        until: u64,
        share_until: u64,
        /// It keeps its place for the grace after each call.
        stays: bool,
    },
    /// Its stream broke; the consumer may come back.
    Broken {
        since: u64,
    },
}

/// A consumer. Other modules change it through `Core::change_consumer`, which also updates the indexes.
#[derive(Debug)]
pub(crate) struct Consumer {
    name: String,
    link: Link,
    outbox_open: bool,
    /// It takes no more messages by the credit of its stream.
    is_stopped: bool,
    /// Another consumer of a shared subscription is the single active one.
    is_standby: bool,
    /// It never displaces that one.
    pub(crate) waits_for_active: bool,
    pub(crate) refunds_releases: bool,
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
    /// The lease for messages delivered to a caller; 0: the subscription's lease.
    lease_ms: u64,
    /// Its leases last at the next owner, because it will not claim its messages (L4).
    pub(crate) has_lasting_leases: bool,
    /// It asks for a retry by letting a lease expire, so that is no sign of a crash (L7).
    pub(crate) expiry_counts: bool,
    /// It reports the start of each suspect, and so needs no lots (L7).
    reports_starts: bool,
    /// The suspect whose start it reported last.
    pub(crate) started_last: Option<u64>,
    /// It has held several messages at once, since it last held nothing.
    held_several: bool,
    lot: Lot,
    /// It has acked in a transaction under its lot, which lasts until that transaction ends.
    keeps_lot: bool,
    /// A lot was waived and the consumer settled later, since it last held nothing: a timeout that would have been long enough.
    late_settle_ms: Option<u64>,
    /// The key table has changed since it last held nothing, so it may hold keys of other consumers.
    keys_moved: bool,
    /// None: the subscription's consumers have no prefetch windows.
    window: Option<Window>,
    /// The last message that it settled, as (offset, end of its lease).
    last_settled: Option<(u64, u64)>,
    /// The first message whose lease ended since the consumer last settled or pulled. Its handler may hang on that one.
    stuck_on: Option<u64>,
    pub(super) accepted: Accepted,
    /// The time under which [`super::Members`] has it in `timed`.
    pub(super) due: Option<u64>,
    /// Its contribution to the total of wanted messages and bytes. Zero messages means that it is not free.
    pub(super) wants: (u64, u64),
    /// Whether it is counted as idle: free, and holding nothing.
    pub(super) idle: bool,
    /// Whether it was a candidate at the last check.
    pub(super) candidate: bool,
    /// It is a caller without a name on a key-shared subscription.
    pub(crate) is_of_pool: bool,
    pub(crate) feed: Option<Box<Feed>>,
}

impl Consumer {
    pub(super) fn new(name: &str, link: Link, has_window: bool) -> Self {
        Self {
            name: name.to_owned(),
            link,
            outbox_open: true,
            is_stopped: false,
            is_standby: false,
            waits_for_active: false,
            refunds_releases: false,
            arrival: 0,
            priority: 0,
            granted_messages: 0,
            granted_bytes: 0,
            used_messages: 0,
            used_bytes: 0,
            held: RangeSet::default(),
            lease_ms: 0,
            has_lasting_leases: false,
            expiry_counts: false,
            reports_starts: false,
            started_last: None,
            held_several: false,
            lot: Lot::default(),
            keeps_lot: false,
            late_settle_ms: None,
            keys_moved: false,
            window: has_window.then(Window::default),
            last_settled: None,
            stuck_on: None,
            accepted: Accepted::default(),
            due: None,
            wants: (0, 0),
            idle: false,
            candidate: false,
            is_of_pool: false,
            feed: None,
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn link(&self) -> Link {
        self.link
    }

    pub(crate) fn is_here(&self) -> bool {
        !matches!(self.link, Link::Broken { .. })
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.feed.as_ref().is_some_and(|feed| feed.is_awaited)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Returns false if it had stopped before.
    pub(super) fn stop(&mut self) -> bool {
        self.grant_more(0, 0);
        !std::mem::replace(&mut self.is_stopped, true)
    }

    /// Whether it waits to become the single active consumer. Callers and stopped consumers do not: they take single messages.
    pub(crate) fn is_in_line(&self) -> bool {
        self.is_standby && self.link == Link::Stream && !self.is_stopped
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
        !self.is_stopped && self.feed.as_ref().is_some_and(|feed| feed.offered == Rank::Nothing)
    }

    /// Begins a stream of a feed.
    pub(crate) fn open_feed(&mut self, feed: Feed) {
        (self.feed, self.link, self.window) = (Some(Box::new(feed)), Link::Stream, None);
        (self.outbox_open, self.reports_starts) = (true, true);
        self.grant_more(0, 0);
    }

    /// The mean size of the messages that it was given.
    pub(crate) fn mean_bytes(&self) -> u64 {
        self.used_bytes / self.used_messages.max(1)
    }

    /// Its capacity with unlimited credit.
    fn space(&self, held_max: u64) -> u64 {
        if !self.is_here() || !self.outbox_open || self.is_in_line() {
            return 0;
        }
        held_max.saturating_sub(self.held.len()).min(self.prefetch_capacity())
    }

    /// The number of messages that its lot and its window still allow.
    pub(crate) fn prefetch_capacity(&self) -> u64 {
        let window =
            self.window.as_ref().map_or(u64::MAX, |window| window.capacity(self.held.len()));
        self.lot.capacity().min(window)
    }

    pub(crate) fn reports_starts(&self) -> bool {
        self.reports_starts
    }

    pub(crate) fn announce_starts(&mut self) {
        self.reports_starts = true;
    }

    pub(crate) fn held_several(&self) -> bool {
        self.held_several
    }

    /// Whether it gets suspects like any other messages, because it may wait for more messages before it settles.
    pub(crate) fn lot_is_waived(&self) -> bool {
        matches!(self.lot, Lot::Waived(_))
    }

    /// The time at which its stream broke, or else the current time.
    pub(crate) fn lost_at(&self, now_ms: u64) -> u64 {
        if let Link::Broken { since } = self.link { since } else { now_ms }
    }

    /// If its lot was waived: a timeout that would have outlasted the consumer.
    pub(crate) fn timeout_to_outlast(&self, now_ms: u64) -> Option<u64> {
        self.lot.timeout_to_reach(self.lost_at(now_ms)).max(self.late_settle_ms)
    }

    /// Messages of its own keys are not hoarded: no other consumer could take them.
    pub(super) fn hoards(&self, kind: Kind) -> bool {
        self.link == Link::Stream
            && (kind != Kind::KeyShared || self.keys_moved)
            && self.window.as_ref().is_some_and(Window::hoards)
    }

    pub(crate) fn key_table_changes(&mut self) {
        self.keys_moved = !self.held.is_empty();
    }

    pub(crate) fn asked_to_resume(&mut self) {
        if let Some(window) = &mut self.window {
            window.asked_to_resume();
        }
    }

    /// Limits the consumer to `lot` messages, because a suspect is next. Returns false if it holds too many.
    pub(crate) fn limit_to(&mut self, lot: u64, timeout_ms: u64, now_ms: u64) -> bool {
        self.lot.limit(lot.saturating_sub(self.held.len()), timeout_ms, now_ms);
        self.lot.capacity() > 0
    }

    pub(crate) fn keeps_lot(&self) -> bool {
        self.keeps_lot
    }

    /// Keeps further messages out of the transaction in which it is about to ack, if it has a lot.
    pub(crate) fn acks_in_transaction(&mut self) {
        self.keeps_lot = self.lot.next_time().is_some();
    }

    pub(crate) fn transaction_ended(&mut self) {
        self.keeps_lot = false;
        if self.held.is_empty() {
            self.lot = Lot::Unlimited;
        }
    }

    pub(crate) fn stop_draining(&mut self) {
        if matches!(self.lot, Lot::Draining(_)) {
            self.lot = Lot::Unlimited;
        }
    }

    /// Records that the consumer settled this many messages. `last` is the last of them, as (offset, end of its lease).
    pub(crate) fn settles(&mut self, messages: u64, last: (u64, u64), now_ms: u64) {
        self.last_settled = Some(last);
        self.late_settle_ms = self.timeout_to_outlast(now_ms);
        if let Some(window) = &mut self.window {
            window.settled(messages, now_ms);
        }
    }

    /// Starts the timeout of its lot again, after a settle.
    pub(crate) fn renew_lot(&mut self, now_ms: u64) {
        self.lot.settled(now_ms);
    }

    /// Among its messages whose lease ends at `until`, those below the returned offset have left its stream's prefetch buffer,
    /// because it has settled one that was delivered later. A later lease alone proves nothing: it may be an extension, and a
    /// caller may process a pull's messages in any order.
    pub(crate) fn overtaken_below(&self, until: u64) -> u64 {
        let later = self.last_settled.filter(|last| last.1 > until && self.link == Link::Stream);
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
        if self.lot_is_waived() {
            self.lot = Lot::Unlimited; // else no suspect would ever reach it alone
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
        self.lot.on_time(now_ms);
        self.keeps_lot &= !self.lot_is_waived();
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

    /// Whether keys, or the segment of a failover subscription, may be given to it.
    pub(super) fn is_candidate(&self, kind: Kind, now_ms: u64) -> bool {
        match kind {
            _ if self.is_stopped => false,
            Kind::KeyShared => {
                !matches!(self.link, Link::Pull { share_until, .. } if share_until <= now_ms)
            }
            Kind::Failover => self.is_here() || self.is_awaited(),
            Kind::Exclusive | Kind::Shared => false,
        }
    }

    /// The lease for messages delivered to it now, given the lease of other consumers; 0: as long as it is connected.
    pub(crate) fn lease_ms(&self, of_others: u64) -> u64 {
        match self.link {
            Link::Pull { .. } => self.lease_ms,
            _ if self.feed.is_some() => 0,
            _ => of_others,
        }
    }

    pub(crate) fn seen(&self, active: bool) -> ConsumerSeen {
        ConsumerSeen {
            name: self.name.clone(),
            active,
            connected: self.link == Link::Stream,
            credit_messages: self.credit_messages(),
            credit_bytes: self.credit_bytes(),
            held: self.held.len(),
        }
    }

    /// The next time at which a timer changes its connection state or its capacity.
    pub(super) fn next_due(&self, now_ms: u64, grace_ms: u64) -> Option<u64> {
        match self.link {
            Link::Stream => {
                let window = self.window.as_ref().and_then(Window::next_time);
                let phase = self.feed.as_deref().and_then(Feed::next_time);
                window.or(phase).into_iter().chain(self.lot.next_time()).min()
            }
            // Less than the time for which an SDK waits for its crashed predecessor.
            Link::Broken { since } if self.is_awaited() => {
                Some(since.saturating_add(grace_ms / 10))
            }
            Link::Broken { since } => Some(since.saturating_add(grace_ms)),
            Link::Pull { until, share_until, .. } => {
                let ends = [until, share_until].into_iter().filter(|at| *at > now_ms);
                let next = ends.chain(self.lot.next_time()).min();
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
        self.held_several |= self.held.len() > 1;
    }

    pub(crate) fn hold_no_more(&mut self, start: u64, end: u64) {
        self.held.remove(start, end);
        if self.held.is_empty() {
            (self.late_settle_ms, self.keys_moved, self.held_several) = (None, false, false);
            if !self.keeps_lot {
                self.lot = Lot::Unlimited;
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
        self.lot.gave(messages);
    }

    pub(crate) fn priority(&self) -> u32 {
        self.priority
    }

    pub(crate) fn set_priority(&mut self, priority: u32) {
        if self.wants.0 == 0 {
            self.priority = priority;
        }
    }

    pub(crate) fn set_outbox(&mut self, open: bool) {
        self.outbox_open = open;
    }

    pub(crate) fn stream_broke(&mut self, now_ms: u64) {
        (self.granted_messages, self.granted_bytes) = (0, 0);
        self.link = Link::Broken { since: now_ms };
    }

    /// It is connected by a call.
    pub(crate) fn set_call(&mut self, link: Link) {
        self.link = link;
    }

    pub(crate) fn set_lease(&mut self, lease_ms: u64) {
        self.lease_ms = lease_ms;
    }

    pub(crate) fn clock_is_set(&mut self, moved: impl Fn(u64) -> u64) {
        self.lot.move_time(&moved);
        if let Some(feed) = &mut self.feed {
            feed.until_ms = moved(feed.until_ms);
        }
        if let Some(window) = &mut self.window {
            window.move_time(&moved);
        }
        match &mut self.link {
            Link::Stream => {}
            Link::Pull { until, share_until, .. } => {
                (*until, *share_until) = (moved(*until), moved(*share_until));
            }
            Link::Broken { since } => *since = moved(*since),
        }
    }
}
