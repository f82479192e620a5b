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
        // With one segment there is nothing to balance, and a consumer of whole batches cannot drop what it has prefetched.
        if self.terms.whole_batches()
            && self.assignment.place().1 == 1
            && self.assignment.active().is_some()
        {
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
        let takes = |known: &Consumer| known.is_here() && !known.is_stopped();
        let stays = |id: &u64| self.members.get(*id).is_some_and(takes);
        self.assignment.active().filter(stays).or_else(|| {
            let others = self.members.iter().filter(|of| takes(of.1));
            others.min_by_key(|of| of.1.arrival).map(|of| of.0)
        })
    }

    /// On a shared subscription the next consumer begins at once, and a stopped one keeps its messages.
    fn choose_single(&mut self) {
        let stays = |id: &u64| self.members.get(*id).is_some_and(|known| !known.is_stopped());
        let Some(active) = self.assignment.active().filter(stays).or_else(|| self.next_in_line())
        else {
            return;
        };
        self.assignment.make_active(active);
        if self.members.get(active).is_some_and(Consumer::is_in_line) {
            self.change_consumer(active, |known| known.set_standby(false));
        }
    }

    /// After a change of the owner, a consumer that holds messages was the active one. The others wait for it during the grace.
    fn next_in_line(&self) -> Option<u64> {
        let in_line = self.members.iter().filter(|of| of.1.is_in_line());
        let (id, next) = in_line.min_by_key(|of| (of.1.held().is_empty(), of.1.arrival))?;
        let awaits_former = self.members.in_grace(self.terms.now()) && self.offsets.unacked() > 0;
        (!awaits_former || !next.held().is_empty()).then_some(id)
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
