//! Poison messages of consumers that report starts (L7).
//!
//! Such a consumer reports each suspect before its application gets it, so a loss never counts for a prefetched message. Several
//! handlers may run at once, so a message that was started at a loss is *isolated* from then on: its process works on nothing else
//! for a time. The time is bounded because the application may be collecting a batch, and grows because jobs may be long.
//!
//! ```text
//! loss             1         2          3          4          5          6               7
//! the message is   unknown   reported   isolated   isolated   isolated   isolated
//!                                       for 3 s    for 30 s   for 5 min  for 50 min
//! the loss counts  no        no         if it comes within that time     or for the one  for all
//!                                                                        started last
//! ```

use super::{Batch, Core, Decision, Delivery, Presented, SettleRefused, Suspect, parts::Consumer};

/// Suspects with a larger lot are not reported, because each report costs a round trip. That leaves the first 1,024 after one loss,
/// and four times as many after each further one. Handlers work from the front.
const REPORTED_LOT_MAX: u32 = 128;
/// The time of isolation, by the number of losses in which the message was started.
const ISOLATIONS_MS: [u32; 5] = [0, 3_000, 30_000, 300_000, 3_000_000];
/// The loss of this number counts without isolation, for the message that was started last: the application may process one message
/// after the other, and settle many at once. If it processes only full batches, the next loss counts for the whole batch.
pub(super) const LOSSES_STARTED_MAX: u32 = ISOLATIONS_MS.len() as u32;

/// The time for which a suspect is isolated. None: its start is not reported.
pub(super) fn isolation_ms(suspect: Suspect) -> Option<u32> {
    let step = (suspect.losses_alone as usize).min(ISOLATIONS_MS.len() - 1);
    (suspect.losses > 0 && suspect.lot <= REPORTED_LOT_MAX).then_some(ISOLATIONS_MS[step])
}

impl<B: Batch> Core<B> {
    /// Notes that a consumer reports starts. Call it before the consumer gets credit.
    pub fn on_reports_starts(&mut self, consumer: u64) {
        self.change_consumer(consumer, Consumer::announce_starts);
    }

    /// If the consumer must report the start of these messages: the time for which each is to be isolated.
    #[must_use]
    pub fn isolation_ms(&self, delivery: &Delivery<B>) -> Option<u32> {
        let suspect = self.members.suspects.at(delivery.runs.first()?.0)?;
        let reports = self.members.get(delivery.consumer)?.reports_starts();
        let length_ms = isolation_ms(suspect).filter(|ms| *ms > 0 || delivery.jobs.is_none());
        length_ms.filter(|_| reports && self.terms.policy().attempts_max > 0)
    }

    /// The end of the messages in `[first, end)` that can share a delivery to a consumer that reports starts.
    pub(super) fn reported_alike(&self, first: u64, end: u64) -> u64 {
        let (mut at, suspect) = self.members.suspects.run_from(first);
        while at < end {
            let (until, next) = self.members.suspects.run_from(at);
            if isolation_ms(next) != isolation_ms(suspect) {
                return at;
            }
            at = until;
        }
        end
    }

    /// The consumer's application is about to get these messages.
    pub(super) fn start(
        &mut self,
        who: Presented,
        runs: &[(u64, u64)],
        is_isolated: bool,
    ) -> Result<Decision, SettleRefused> {
        let decision = self.extend(who, runs, 0)?;
        let now = self.terms.now();
        let last = runs.last().map(|run| run.1 - 1);
        self.change_consumer(who.consumer, |known| known.started_last = last);
        for &(start, end) in runs {
            let suspects: Vec<_> = self.members.suspects.within(start, end).collect();
            for (first, until, suspect) in suspects {
                let length_ms = isolation_ms(suspect).filter(|ms| is_isolated && *ms > 0);
                let isolated_until = length_ms.map_or(0, |ms| now.saturating_add(ms.into()));
                self.members.suspects.start(first.max(start), until.min(end), isolated_until);
            }
        }
        Ok(decision)
    }
}
