//! Follows the failures and successes of workers, so that one whose every job fails gives way to another (WK11).

use super::DeliveryAttempts;
use crate::{
    DispatchBatch, DispatchKind,
    core::{
        effects::EffectQueue,
        parts::{Consumer, members::failures::FailureStreak},
        tracker::DeliveryTracker,
    },
};

/// The least pause between two checks of the streaks. No timer is needed: a worker's share matters only when something happens.
const CHECK_MS: u64 = 1_000;

impl DeliveryAttempts {
    /// On a shared subscription a failed message is already free for any worker.
    pub(super) fn note_failure<B: DispatchBatch>(
        &mut self,
        consumer: u64,
        tracker: &mut DeliveryTracker<B>,
        effects: &mut EffectQueue<B>,
    ) {
        if tracker.terms.kind() == DispatchKind::Shared || !tracker.members.is_feed(consumer) {
            return;
        }
        let now_ms = tracker.terms.now();
        self.streaks_checked_ms.get_or_insert(now_ms);
        // A worker that hangs is stalled already, and its entry broker has counted that.
        let was_stalled = tracker.members.get(consumer).is_some_and(Consumer::is_stalled);
        change_streak(consumer, tracker, |streak| {
            streak.get_or_insert(FailureStreak::new(now_ms)).on_failure(now_ms);
        });
        if !was_stalled && tracker.members.get(consumer).is_some_and(Consumer::is_stalled) {
            effects.out.count(|tally| tally.worker_stalls += 1);
        }
    }

    pub(super) fn note_success<B: DispatchBatch>(
        &self,
        consumer: u64,
        tracker: &mut DeliveryTracker<B>,
    ) {
        if self.streaks_checked_ms.is_some()
            && tracker.members.feed(consumer).is_some_and(|feed| feed.streak.is_some())
        {
            change_streak(consumer, tracker, |streak| *streak = None);
        }
    }

    /// Gives their share back to the workers that have been stalled for long enough.
    pub(crate) fn check_streaks<B: DispatchBatch>(&mut self, tracker: &mut DeliveryTracker<B>) {
        let now_ms = tracker.terms.now();
        if self.streaks_checked_ms.is_none_or(|at_ms| at_ms.abs_diff(now_ms) < CHECK_MS) {
            return;
        }
        let has_streak =
            |known: &Consumer| known.feed.as_ref().is_some_and(|it| it.streak.is_some());
        let failing: Vec<u64> =
            tracker.members.iter().filter(|of| has_streak(of.1)).map(|of| of.0).collect();
        self.streaks_checked_ms = (!failing.is_empty()).then_some(now_ms);
        for consumer in failing {
            change_streak(consumer, tracker, |streak| {
                streak.iter_mut().for_each(|streak| streak.on_time(now_ms));
            });
        }
    }
}

fn change_streak<B: DispatchBatch>(
    consumer: u64,
    tracker: &mut DeliveryTracker<B>,
    change: impl FnOnce(&mut Option<FailureStreak>),
) {
    tracker.change_consumer(consumer, |known| {
        if let Some(feed) = &mut known.feed {
            change(&mut feed.streak);
        }
    });
}
