//! Offers and takes: a feed is woken when the segment may have messages for it, and then asks for as many as its worker can start.
//!
//! ```text
//! Idle ─ Offer ─► Woken ─ on_take ─► Taking ─ Deliver ··· Taken ─► Idle
//!                   └─ a take of 0, or none in time: other feeds are woken
//! ```
//! An offer may promise too much, but never too little. So no wake-up is lost, and a take that gets nothing is followed by a pause.

use super::{
    Action, Batch, Core, Kind, Offer, Take,
    jobs::Place,
    parts::{Consumer, Link, Phase, Rank},
};

impl<B: Batch> Core<B> {
    /// Begins a feed's take, which [`Action::Taken`] ends. A take of no messages only declines an offer. Returns false, and changes
    /// nothing, if the consumer is no feed or its last take has not ended.
    pub fn on_take(&mut self, consumer: u64, take: Take) -> bool {
        let Some(phase) = self.feed(consumer).map(|feed| feed.phase) else { return false };
        if phase == Phase::Taking {
            return false;
        }
        let now = self.terms.now();
        if take.messages == 0 {
            if phase != Phase::Paused {
                self.change_feed(consumer, |feed| feed.begin(Phase::Idle, now));
            }
            return true;
        }
        self.change_feed(consumer, |feed| {
            feed.begin(Phase::Taking, now);
            (feed.asked, feed.taken, feed.followers) = (take.messages, 0, take.followers);
        });
        let share = match self.members.feeds().woken() + self.members.count_in_turn() {
            _ if !self.has_space(consumer) => 0,
            others @ 1.. if self.terms.kind() == Kind::Shared => {
                self.deliverable().div_ceil(others + 1)
            }
            _ => u64::MAX,
        };
        self.set_credit(consumer, take.messages.min(share), take.bytes);
        true
    }

    /// Whether a consumer takes a message of this level. A feed's take ends where the priority falls, because another segment may have
    /// a higher one.
    pub(super) fn takes_priority(&mut self, consumer: u64, level: u8) -> bool {
        let Some(feed) = self.connected_feed(consumer) else { return true };
        let takes = Rank::Priority(level) >= feed.offered;
        if takes {
            self.change_feed(consumer, |feed| feed.offered = Rank::Priority(level));
        } else {
            self.change_feed(consumer, |feed| feed.asked = 0);
            self.set_credit(consumer, 0, 0);
        }
        takes
    }

    /// Ends the takes that wait for no read, and wakes feeds. Call it when there is nothing to deliver.
    pub(super) fn serve_feeds(&mut self) {
        self.sort_for_offers();
        let mut next = self.members.feeds().taking().first().copied();
        while let Some(consumer) = next {
            next =
                self.members.feeds().taking().range(consumer..).copied().find(|id| *id > consumer);
            let offer = self.offer_for(consumer);
            let Some(feed) = self.feed(consumer) else { continue };
            let is_owed = offer.is_some_and(|offer| !offer.only_followers || feed.followers > 0);
            let is_stuck = is_owed && self.has_credit(consumer);
            match () {
                () if is_stuck && self.is_reading() => {}
                () if is_stuck && feed.taken == 0 => self.end_take(consumer, None, Phase::Paused),
                () if is_owed && feed.taken < feed.asked => {
                    self.end_take(consumer, offer, Phase::Served);
                }
                () => self.end_take(consumer, offer, Phase::Idle),
            }
        }
        self.wake_feeds();
    }

    fn end_take(&mut self, consumer: u64, offer: Option<Offer>, next: Phase) {
        let now = self.terms.now();
        self.set_credit(consumer, 0, 0);
        self.change_feed(consumer, |feed| {
            feed.begin(next, now);
            feed.offered = Rank::of(offer);
        });
        self.out.push(Action::Taken { consumer, offer });
    }

    /// Ends a feed's phase if its time is over.
    pub(super) fn end_phase(&mut self, consumer: u64) {
        let (now, feed) = (self.terms.now(), self.connected_feed(consumer));
        let over = feed.filter(|feed| feed.next_time().is_some_and(|at| at <= now));
        let Some(phase) = over.map(|feed| feed.phase) else { return };
        if phase == Phase::Taking {
            let offer = self.offer_for(consumer);
            return self.end_take(consumer, offer, Phase::Idle);
        }
        self.change_feed(consumer, |feed| feed.begin(Phase::Idle, now));
        // The next ones in line may be behind the same silent broker.
        if phase == Phase::Woken && self.terms.kind() == Kind::Shared {
            self.wake_in_turn(u64::MAX);
        }
    }

    pub(super) fn wake_feeds(&mut self) {
        if !self.may_offer() {
            return;
        }
        let one = match self.terms.kind() {
            Kind::Shared => {
                let awaited = if self.is_reading() { self.members.wanted().0 } else { 0 };
                return self.wake_in_turn(self.deliverable().saturating_sub(awaited));
            }
            Kind::KeyShared => {
                while let Some(consumer) = self.keys.take_touched() {
                    self.wake(consumer);
                }
                return;
            }
            Kind::Exclusive => self.members.feeds().first(Rank::Nothing, Rank::Priority(0)),
            Kind::Failover => self.assignment.taker(),
        };
        if let Some(consumer) = one {
            self.wake(consumer);
        }
    }

    /// Prefetch credit does not mean an idle handler, so waiting feeds are asked first. Only a consumer that holds nothing takes turns
    /// with them.
    pub(super) fn wake_before_prefetch_credit(&mut self) {
        let Some(next) = self.members.next_free().and_then(|id| self.prefetcher(id)) else {
            return;
        };
        let has_turn = next.held().is_empty() && self.is_feed(self.members.served());
        let takers = self.members.feeds().taking().len() as u64 + u64::from(has_turn);
        self.wake_in_turn(self.deliverable().saturating_sub(takers));
    }

    /// The free consumer whose turn it is on a shared subscription. Prefetch credit waits for the answers of woken feeds, and for the
    /// first delivery of each take.
    pub(super) fn next_beside_feeds(&self) -> Option<u64> {
        let (next, feeds) = (self.members.next_free()?, self.members.feeds());
        if feeds.is_empty() || self.prefetcher(next).is_none() {
            return Some(next);
        }
        let is_free = |id: &u64| self.members.is_free(*id);
        if feeds.woken() > 0 {
            return feeds.taking().iter().chain(self.members.callers()).copied().find(is_free);
        }
        let has_nothing = |id: &u64| self.feed(*id).is_some_and(|feed| feed.taken == 0);
        feeds.taking().iter().copied().find(|id| is_free(id) && has_nothing(id)).or(Some(next))
    }

    /// The consumer, if its credit outlasts a take or a call.
    fn prefetcher(&self, consumer: u64) -> Option<&Consumer> {
        let known = self.members.get(consumer)?;
        (known.feed.is_none() && known.link() == Link::Stream && !known.is_stopped())
            .then_some(known)
    }

    /// Wakes a feed for each of these messages, and notifies the feeds that know only of a lower priority.
    fn wake_in_turn(&mut self, messages: u64) {
        if !self.may_offer() {
            return;
        }
        let offer = self.offer(false);
        while self.members.feeds().woken() < messages
            && let Some(consumer) = self.members.feeds().first(Rank::Nothing, Rank::Followers)
        {
            self.send_offer(consumer, offer);
        }
        let rank = Rank::Priority(offer.priority);
        while let Some(consumer) = self.members.feeds().first(Rank::Followers, rank) {
            self.send_offer(consumer, offer);
        }
    }

    fn wake(&mut self, consumer: u64) {
        if let Some(offered) = self.members.feeds().offered(consumer)
            && offered <= Rank::Followers
            && let Some(offer) = self.offer_for(consumer)
            && Rank::of(Some(offer)) > offered
        {
            self.send_offer(consumer, offer);
        }
    }

    fn send_offer(&mut self, consumer: u64, offer: Offer) {
        let now = self.terms.now();
        self.change_feed(consumer, |feed| {
            if feed.offered <= Rank::Followers {
                feed.begin(Phase::Woken, now);
            }
            feed.offered = Rank::of(Some(offer));
        });
        self.out.push(Action::Offer { consumer, offer });
    }

    /// False if no consumer can get a message now.
    fn may_offer(&self) -> bool {
        let is_blocked = self.records.resetting()
            || self.terms.stopping()
            || self.rate.holds()
            || self.waits_for_parent()
            || self.drops.blocks_deliveries
            || self.unacked_left() == 0
            || (!self.terms.is_shared() && self.offsets.barrier_comes_first());
        !is_blocked && self.has_next()
    }

    fn has_space(&self, consumer: u64) -> bool {
        let held_max = self.terms.limits().unacked_per_consumer_max;
        self.members.get(consumer).is_some_and(|known| known.would_take(held_max))
    }

    fn offer_for(&mut self, consumer: u64) -> Option<Offer> {
        if !self.may_offer() || !self.has_space(consumer) {
            return None;
        }
        let place = match self.terms.kind() {
            Kind::Shared => Place::First,
            Kind::KeyShared => self.place_by_key(consumer),
            Kind::Failover if self.assignment.taker() != Some(consumer) => Place::Blocked,
            Kind::Exclusive | Kind::Failover => self.place_of_next(consumer),
        };
        (place != Place::Blocked).then(|| self.offer(place == Place::Follower))
    }

    /// Unscanned messages count as a feed's own while it takes, or has followers to take. So its takes drive the scan: without credit
    /// that costs more, because every message becomes ready first.
    fn place_by_key(&self, consumer: u64) -> Place {
        let takes = self.feed(consumer).is_some_and(|feed| feed.phase == Phase::Taking);
        let goes_on = takes || self.keys.heads(consumer, 0, u64::MAX).next().is_some();
        if goes_on && self.has_unscanned() { Place::First } else { self.best_place(consumer) }
    }

    fn offer(&mut self, only_followers: bool) -> Offer {
        Offer { priority: self.next_priority(), messages: self.deliverable(), only_followers }
    }
}
