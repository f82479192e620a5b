//! Attaches consumers, which use either a stream or single calls.

use super::{
    Action, Attached, Batch, Claimed, Core, Kind,
    parts::{Consumer, Link, NAMELESS},
};

/// Why a consumer was not attached.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttachRefused {
    #[error("the subscription is consumed by {0:?}")]
    Taken(String),
    #[error("the subscription has reached its limit of {0} consumers on this segment")]
    TooMany(usize),
    #[error("the worker has opened a later stream")]
    Outdated,
}

/// The limit on callers of pulls that wait or hold messages. They have no streams, and are not counted as consumers.
const CALLERS_MAX: usize = 100_000;
/// A caller keeps its share of the keys for this long after an answer. Most call again at once, and each change of the table costs
/// a record.
const SHARE_STAYS_MS: u64 = 1_000;
/// The time for which consumers that reconnect to a new owner without claims wait for the previously active one, in milliseconds.
const ACTIVE_AWAITED_MS: u64 = 200;

impl<B: Batch> Core<B> {
    /// Attaches a consumer by a stream. If its name is already attached, the same consumer has reconnected, and its earlier stream
    /// ends. It keeps the messages that it claims. Its other messages are redelivered: with the same attempt if it claimed any,
    /// since it then lost nothing; otherwise its earlier instance counts as lost.
    ///
    /// # Errors
    /// [`AttachRefused`].
    pub fn attach(
        &mut self,
        consumer: u64,
        name: &str,
        claims: &[Claimed],
    ) -> Result<Attached, AttachRefused> {
        self.check_place(name, false)?;
        Ok(self.come(consumer, name, claims, false))
    }

    /// Like [`Self::attach`], for the same instance. Its application has the claimed messages, and has seen no other message in
    /// flight. The rest is redelivered, and no attempt ends.
    ///
    /// # Errors
    /// [`AttachRefused`].
    pub fn resume(
        &mut self,
        consumer: u64,
        name: &str,
        claims: &[Claimed],
    ) -> Result<Attached, AttachRefused> {
        self.check_place(name, false)?;
        Ok(self.come(consumer, name, claims, true))
    }

    fn come(&mut self, consumer: u64, name: &str, claims: &[Claimed], resumes: bool) -> Attached {
        let earlier = self.members.named(name);
        self.enter_consumer(consumer, name, Link::Stream);
        self.succeed((consumer, name), earlier, claims, resumes)
    }

    /// Gives a consumer that has just entered its claims, and the place of the `earlier` one with its name.
    pub(super) fn succeed(
        &mut self,
        (consumer, name): (u64, &str),
        earlier: Option<u64>,
        claims: &[Claimed],
        resumes: bool,
    ) -> Attached {
        let was_active = earlier.is_some() && self.assignment.active() == earlier;
        // Only its name shows that a consumer of whole batches has reconnected.
        self.keep_pending_acks((consumer, name), claims, resumes || self.terms.whole_batches());
        let attached = Attached { granted: self.grant(consumer, earlier, claims) };
        let lost_nothing = !attached.granted.is_empty();
        let unanswered = self.unanswered(consumer, claims);
        if let Some(earlier) = earlier {
            if self.members.get(earlier).is_some_and(|known| known.link() == Link::Stream) {
                self.out.push(Action::Replaced { consumer: earlier });
            }
            // A feed resumes under its own number, so this is another worker.
            self.let_go(earlier, self.is_feed(earlier) || (!lost_nothing && !resumes));
        }
        if resumes {
            self.free_kept(name);
            // The consumer may not have had its own name before. Its handles show which instances it was.
            let was = claims.iter().map(|claim| claim.presented).filter(|who| !who.earlier);
            for who in was {
                if self.members.get(who.consumer).is_some_and(|known| !known.is_here()) {
                    self.let_go(who.consumer, false);
                }
            }
        }
        if self.terms.kind() == Kind::Exclusive {
            // There is only one place, and a lost consumer that had it does not get it back.
            let others = self.members.ids().into_iter().filter(|id| *id != consumer);
            others.for_each(|id| self.let_go(id, !lost_nothing));
        }
        self.revoke_followers(&unanswered);
        self.assignment.has_attached(name);
        // On ordered subscriptions no other consumer gets messages while one holds any.
        let is_vacant = self.terms.kind() == Kind::Failover && self.assignment.active().is_none();
        if is_vacant && resumes && earlier.is_none() {
            self.assignment.await_former(self.terms.now() + ACTIVE_AWAITED_MS);
        }
        if was_active || (self.terms.kind() == Kind::Failover && lost_nothing) {
            self.assignment.make_active(consumer);
            self.say_active(consumer);
        } else {
            self.say_standby(consumer);
        }
        attached
    }

    pub(super) fn is_connected(&self, consumer: &Consumer) -> bool {
        match consumer.link() {
            Link::Stream => true,
            Link::Pull { until, .. } => until > self.terms.now() || !consumer.held().is_empty(),
            Link::Broken { .. } => false,
        }
    }

    /// Checks that there is capacity for one more stream or caller, or for the successor of an earlier one with this name.
    pub(super) fn check_place(&self, name: &str, calls: bool) -> Result<(), AttachRefused> {
        let earlier = self.members.named(name);
        if self.terms.kind() == Kind::Exclusive {
            for (id, other) in self.members.iter() {
                if (self.is_connected(other) || other.is_awaited()) && Some(id) != earlier {
                    return Err(AttachRefused::Taken(other.name().to_owned()));
                }
            }
        }
        let callers = self.members.callers();
        let (there, most) = match self.terms.limits().consumers_max {
            1.. if calls => (callers.len(), CALLERS_MAX),
            most => (self.members.len() - callers.len(), most),
        };
        let has_place = earlier.is_some_and(|id| calls || !callers.contains(&id));
        if !has_place && there >= most {
            return Err(AttachRefused::TooMany(most));
        }
        Ok(())
    }

    /// Attaches a consumer for one pull call, which waits for the given time. A consumer that `stays` remains attached, as the same
    /// instance, for the grace period after each call. Any consumer remains attached while it holds messages.
    ///
    /// # Errors
    /// [`AttachRefused`].
    pub fn attach_pull(
        &mut self,
        consumer: u64,
        name: &str,
        (lease_ms, wait_ms, stays): (u64, u64, bool),
    ) -> Result<u64, AttachRefused> {
        let called = |id: &u64| {
            let known = self.members.get(*id);
            known.is_some_and(|known| matches!(known.link(), Link::Pull { .. }))
        };
        let id = match self.members.named(name).filter(called) {
            Some(id) => id,
            None => {
                self.check_place(name, true)?;
                self.come(consumer, name, &[], false);
                self.keep_pending_acks((consumer, name), &[], !name.starts_with(NAMELESS));
                self.members.add_caller(consumer);
                consumer
            }
        };
        let call_until = self.terms.now().saturating_add(wait_ms);
        let until = if stays { self.terms.grace_from(call_until) } else { call_until };
        self.relieve_answered(id, None);
        self.link_call(id, until, call_until, stays);
        let lease_ms = if lease_ms == 0 { self.terms.policy().lease_ms } else { lease_ms };
        self.change_consumer(id, |known| {
            known.set_lease(lease_ms);
            known.is_responsive();
        });
        Ok(id)
    }

    /// Reports that a pull call was answered. Its consumer gets no more messages until it calls again.
    pub fn on_call_over(&mut self, consumer: u64) {
        let link = self.members.get(consumer).map(Consumer::link);
        let Some(Link::Pull { stays, .. }) = link else { return };
        self.set_credit(consumer, 0, 0);
        let now = self.terms.now();
        let until = if stays { self.terms.grace_from(now) } else { now };
        self.relieve_answered(consumer, Some(consumer));
        self.link_call(consumer, until, now + SHARE_STAYS_MS, stays);
        self.seat_caller();
    }

    /// One caller is enough to keep the pool's share, so the one that was answered last may leave when another calls or is answered.
    fn relieve_answered(&mut self, by: u64, next: Option<u64>) {
        if self.members.get(by).is_some_and(|known| known.is_of_pool)
            && let Some(earlier) = std::mem::replace(&mut self.members.answered_last, next)
        {
            self.link_call(earlier, self.terms.now(), 0, false);
        }
    }

    fn link_call(&mut self, consumer: u64, until: u64, share_until: u64, stays: bool) {
        let share_until = if self.terms.by_key() { share_until } else { 0 };
        self.change_consumer(consumer, |known| {
            known.set_call(Link::Pull { until, share_until, stays })
        });
    }
}

/// A name for a caller that gives none, which no consumer can choose.
#[must_use]
pub fn name_for_call(instance: u64) -> String {
    format!("{NAMELESS}{instance:016x}")
}
