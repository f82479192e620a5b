//! Logs leases for the next owner: those of first deliveries without waiting (L2), and the exact table at a clean shutdown (L4).
//! Restores those of the previous owner.

use super::{
    Action, Batch, Core, Lease, Presented, State, Verb,
    parts::{Consumer, Link, NAMELESS, StateRun},
};
use crate::RangeSet;

/// The name under which lasting leases are logged. No consumer can choose it.
const LASTING: &str = "pull#lasting";
/// The same for those whose expiry is a failed attempt.
const COUNTING: &str = "pull#counting";
/// A lease is merged into one of this many latest leases, if it has the same consumer, attempt and length.
const LEASES_COMPARED: usize = 64;

impl Lease {
    /// Whether it goes on at the next dispatcher without a claim.
    #[must_use]
    pub fn is_lasting(&self) -> bool {
        (self.name == LASTING || self.name == COUNTING) && self.left_ms > 0
    }
}

impl<B: Batch> Core<B> {
    /// Notes that a caller will not claim its messages from the next owner, so its leases must last there (L4).
    pub fn on_lasting_leases(&mut self, consumer: u64) {
        self.change_consumer(consumer, |known| known.has_lasting_leases = true);
    }

    fn has_lasting_leases(&self, consumer: u64) -> bool {
        self.members.get(consumer).is_some_and(|known| known.has_lasting_leases)
    }

    /// Restores a lease of the previous owner. A lasting one goes on; any other is kept until the grace ends.
    pub(super) fn restore_lease(&mut self, lease: Lease) {
        let is_lasting = lease.is_lasting();
        let Lease { consumer, name, runs, attempt, left_ms } = lease;
        if is_lasting {
            self.hold_for_caller(consumer, &runs, attempt, left_ms);
            return self.on_expiry_counts(consumer, name == COUNTING);
        }
        for &(start, end) in &runs {
            self.put_unsettled(start, end, State::Kept { by: consumer, attempt });
        }
        self.members.may_come_back(consumer, name, runs);
    }

    /// The messages whose keys decide the claims at a new key-shared owner: the leased ones, and the redeliveries before them.
    #[must_use]
    pub fn inherited(&self) -> RangeSet {
        let mut all = RangeSet::default();
        if self.terms.by_key() && !self.terms.stopping() {
            let mut leased_end = 0;
            for (start, end, state) in self.offsets.all() {
                all.insert(start, end);
                if matches!(state, State::Held { .. } | State::Kept { .. }) {
                    leased_end = end;
                }
            }
            all.remove(leased_end, u64::MAX);
        }
        all
    }

    /// Learns the keys of a batch with [`Self::inherited`] messages. Call it only before the first consumer and the first step.
    pub fn on_inherited(&mut self, batch: &B) {
        for (start, end, _) in self.offsets.within(batch.base(), batch.end()) {
            for offset in start..end {
                self.doubts.learn(offset, batch.key_hash((offset - batch.base()) as u32));
            }
        }
    }

    /// Whether a restored lease may follow a redelivery of the same key. Once its keys are read, such a lease has been revoked.
    pub(super) fn is_in_doubt(&self, by: u64, (start, end): (u64, u64)) -> bool {
        self.has_lasting_leases(by)
            && !self.doubts.among(by, &[(start, end)]).is_empty()
            && !self.keys.are_known(start, end)
    }

    /// Call it before a settle outside a stream. The log may have lost the lease that a caller extends (L2), so an extension beyond
    /// the grace makes it the holder again.
    pub fn restore_extended(&mut self, who: Presented, verb: &Verb) {
        let Verb::Extend { runs, lease_ms } = verb else { return };
        let lease_ms = if *lease_ms == 0 { self.terms.policy().lease_ms } else { *lease_ms };
        let applies = who.earlier && self.terms.has_leases() && !self.records.resetting();
        if !applies || lease_ms <= self.terms.limits().grace_ms {
            return;
        }
        let Ok(found) = self.found(who, runs, false) else { return };
        for &(start, end, _) in found.iter().filter(|run| !run.2.is_held()) {
            self.hold_for_caller(who.consumer, &[(start, end)], who.attempt, lease_ms);
        }
    }

    /// Leases messages to a caller of an earlier owner. It keeps its instance, so its handles stay valid. It gets no more messages.
    fn hold_for_caller(&mut self, by: u64, runs: &[(u64, u64)], attempt: u32, left_ms: u64) {
        if self.members.get(by).is_none() {
            let link = Link::Pull { until: 0, share_until: 0, stays: false };
            self.enter_consumer(by, &format!("{NAMELESS}{by:#x}"), link);
            self.members.add_caller(by);
            self.on_lasting_leases(by);
            let lease_ms = left_ms.max(self.terms.policy().lease_ms);
            self.change_consumer(by, |known| known.set_lease(lease_ms));
        }
        let until = self.terms.lease_end(left_ms);
        for &(start, end) in runs {
            self.put_unsettled(start, end, State::Held { by, attempt, until });
        }
    }

    /// Logs the end of a lasting lease that no record ends. After a crash its messages would wait for the whole lease.
    pub(super) fn log_lease_end(&mut self, (start, end, state): StateRun) {
        let State::Held { by, attempt, .. } = state else { return };
        if self.has_lasting_leases(by) && self.terms.has_leases() {
            let (name, runs) = (logged_name(self.members.get(by)).to_owned(), vec![(start, end)]);
            let ended = Lease { consumer: by, name, runs, attempt, left_ms: 0 };
            // The lease itself may still wait, and must not be logged after its end.
            if let Some(earlier) = self.out.next_leases() {
                self.out.push(earlier);
            }
            self.out.push(Action::LogLeases(vec![ended]));
        }
    }

    /// Logs, without waiting, that these runs are leased to a consumer.
    pub(super) fn log_lease(
        &mut self,
        consumer: u64,
        runs: &[(u64, u64)],
        attempt: u32,
        left_ms: u64,
    ) {
        let name = logged_name(self.members.get(consumer));
        self.out.log_lease((consumer, name), runs, attempt, left_ms);
        self.unawaited.count_leased(runs.iter().map(|run| run.1 - run.0).sum());
    }

    /// The leases to log now. While accepts are unawaited they wait for the next flush, and share its write.
    pub(super) fn next_leases(&mut self) -> Option<Action<B>> {
        if self.is_holding() { None } else { self.out.next_leases() }
    }

    /// Stops for a move to another owner. Returns the exact leases; nothing is delivered from now on. Records that were held back
    /// are among the next actions, which must be carried out before the leases are written.
    pub fn stop(&mut self) -> Vec<Lease> {
        self.flush();
        self.terms.stop();
        let mut leases: Vec<Lease> = Vec::new();
        if self.terms.whole_batches() {
            return leases;
        }
        let now = self.terms.now();
        for (start, end, state) in self.offsets.all() {
            let (consumer, attempt, left_ms) = match state {
                State::Held { by, attempt, until } | State::Settling { by, attempt, until, .. } => {
                    (by, attempt, if until == 0 { 0 } else { until.saturating_sub(now).max(1) })
                }
                State::Kept { by, attempt } => (by, attempt, 0),
                _ => continue,
            };
            let same = |lease: &&mut Lease| {
                lease.consumer == consumer && lease.attempt == attempt && lease.left_ms == left_ms
            };
            match leases.iter_mut().rev().take(LEASES_COMPARED).find(same) {
                Some(lease) => lease.runs.push((start, end)),
                None => {
                    let name = logged_name(self.members.get(consumer)).to_owned();
                    let runs = vec![(start, end)];
                    leases.push(Lease { consumer, name, runs, attempt, left_ms });
                }
            }
        }
        leases
    }
}

/// Empty if the consumer has left.
fn logged_name(consumer: Option<&Consumer>) -> &str {
    consumer.map_or("", |known| match (known.has_lasting_leases, known.expiry_counts) {
        (true, true) => COUNTING,
        (true, false) => LASTING,
        (false, _) => known.name(),
    })
}
