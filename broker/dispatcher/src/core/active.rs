//! Changes the active consumer of a failover subscription, or of a shared one that keeps its first.

use super::{
    Action, Batch, Core, Kind,
    parts::{Consumer, Link},
};

impl<B: Batch> Core<B> {
    /// Makes the right consumer active. The former one gets no more messages. The next one is notified only when the former one
    /// holds nothing, or the grace period has passed.
    pub(super) fn choose_active(&mut self) {
        if self.terms.has_single_consumer() {
            return self.choose_single();
        }
        if self.terms.kind() != Kind::Failover || self.assignment.awaits_former(self.terms.now()) {
            return;
        }
        let wanted = if self.terms.rules().keeps_active {
            self.longest_attached()
        } else {
            self.assignment.wanted(&self.members)
        };
        // If no consumer is attached, the former active consumer may still return.
        let Some(wanted) = wanted.filter(|wanted| self.assignment.active() != Some(*wanted)) else {
            return self.assignment.drain_no_more();
        };
        let former = self.assignment.active();
        if let Some((former, known)) = former.and_then(|id| Some((id, self.members.get(id)?))) {
            let ends = match known.link() {
                Link::Broken { since } => self.terms.grace_from(since),
                _ => self.assignment.drain_until(self.terms.grace_from(self.terms.now())),
            };
            if !known.held().is_empty() && self.terms.now() < ends {
                return;
            }
            if known.is_here() {
                self.revoke_all(former);
                self.assignment.next_epoch();
                self.say_standby(former);
            } else {
                self.let_go(former, true);
            }
        } else {
            self.assignment.next_epoch();
        }
        self.assignment.drain_no_more();
        self.assignment.make_active(wanted);
        self.say_active(wanted);
    }

    /// The active consumer, as long as it takes messages; then the one that came first.
    fn longest_attached(&self) -> Option<u64> {
        let takes =
            |known: &Consumer| (known.is_here() || known.is_awaited()) && !known.is_stopped();
        let stays = |id: &u64| self.members.get(*id).is_some_and(takes);
        self.assignment.active().filter(stays).or_else(|| {
            let others = self.members.iter().filter(|of| takes(of.1));
            others.min_by_key(|of| of.1.arrival).map(|of| of.0)
        })
    }

    /// On a shared subscription the active consumer stays until it stops or leaves, or one with a higher priority displaces it.
    fn choose_single(&mut self) {
        let active = self.assignment.active().or_else(|| self.former_holder());
        let former = active.and_then(|id| self.members.get(id));
        if former.is_some_and(|known| !known.is_stopped() && !known.is_in_line()) {
            return;
        }
        let must_wait = self.hands_over(active);
        let in_line = self.members.iter().filter(|of| of.1.is_in_line());
        let next = in_line.min_by_key(|of| {
            let is_other = Some(of.0) != active;
            (is_other && of.1.waits_for_active, of.1.priority(), is_other, of.1.arrival)
        });
        let Some(next) = next.map(|of| of.0).filter(|id| !must_wait || Some(*id) == active) else {
            return;
        };
        self.assignment.drain_no_more();
        self.assignment.make_active(next);
        self.change_consumer(next, |known| known.set_standby(false));
    }

    /// After a change of the owner, a consumer that holds messages was the active one.
    fn former_holder(&self) -> Option<u64> {
        let holders = self.members.iter().filter(|of| of.1.is_in_line() && !of.1.held().is_empty());
        holders.min_by_key(|of| of.1.arrival).map(|of| of.0)
    }

    /// Whether messages of the former active consumer may still return, so that the next one must wait. A consumer that has stopped is
    /// awaited only for the grace period, and keeps its messages after that.
    fn hands_over(&mut self, former: Option<u64>) -> bool {
        let now = self.terms.now();
        let known = former.and_then(|id| Some((id, self.members.get(id)?)));
        if let Some((id, known)) = known.filter(|of| !of.1.held().is_empty()) {
            self.assignment.make_active(id);
            if !known.is_stopped() {
                self.assignment.drain_no_more();
            }
            if now < self.assignment.drain_until(self.terms.grace_from(now)) {
                return true;
            }
        }
        self.offsets.any_ending() || (self.members.in_grace(now) && self.offsets.unacked() > 0)
    }

    /// Puts the single active consumer back in line, if a consumer with this priority comes before it.
    pub(super) fn yield_to(&mut self, priority: u32) {
        let active = self.assignment.active().filter(|_| self.terms.has_single_consumer());
        let yields = |id: &u64| self.members.get(*id).is_some_and(|it| priority < it.priority());
        if let Some(id) = active.filter(yields) {
            self.change_consumer(id, |known| known.set_standby(true));
        }
    }

    /// Sets the topic's name, before the first consumer attaches. The failover consumers of many topics share them by it.
    pub fn on_topic(&mut self, name: &str) {
        if self.terms.kind() == Kind::Failover {
            self.assignment.set_topic(name);
        }
    }

    /// Applies a change of the rule that the first consumer stays.
    pub(super) fn line_up_consumers(&mut self) {
        let is_standby = self.terms.has_single_consumer();
        for id in self.members.ids() {
            self.change_consumer(id, |known| known.set_standby(is_standby));
            if self.terms.is_shared() {
                self.assignment.has_left(id);
            }
        }
        if self.terms.is_shared() {
            self.assignment.drain_no_more();
        }
    }

    /// Notifies the consumer that it is not active, until further notice.
    pub(super) fn say_standby(&mut self, consumer: u64) {
        if self.terms.kind() == Kind::Failover {
            let epoch = self.assignment.epoch();
            self.out.push(Action::Assign { consumer, active: false, epoch });
        }
    }

    pub(super) fn say_active(&mut self, consumer: u64) {
        if self.terms.kind() == Kind::Failover {
            let epoch = self.assignment.next_epoch();
            self.out.push(Action::Assign { consumer, active: true, epoch });
        }
    }
}
