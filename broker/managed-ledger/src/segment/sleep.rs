//! An idle segment skips the ticks at which it would find no work. As for an unload, the rules that act at a tick are asked about the
//! future. Any event ends the sleep, and so does a change of what those rules read outside the owner.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use geminga_runtime::waits::PollOnWake;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Shared, owner::SegmentTask, unload::first_time};
use crate::{moment::Moment, resources::sweeper::Check};

/// A sleep ends if the wall clock gains this much on it.
const CLOCK_GAIN_MS_MAX: u64 = 1_000;

pub(super) struct Sleep {
    /// The time from the last tick to the next.
    pub(super) pause: Duration,
    /// Resolves when the forecast is outdated.
    pub(super) outdated: PollOnWake<'static, ()>,
    _check: Arc<Check>,
}

/// The whole ticks within this time.
pub(super) fn whole_ticks(time: Duration, tick: Duration) -> Duration {
    tick.saturating_mul(time.div_duration_f64(tick) as u32)
}

impl Shared {
    /// A digest of all that a tick reads and that other tasks change without an event for the owner.
    fn tick_inputs(&self) -> u64 {
        let mut digest = DefaultHasher::new();
        self.keeps_ledgers_open().hash(&mut digest);
        self.resources.feature_level.load(Ordering::Relaxed).hash(&mut digest);
        self.view.log_start().0.hash(&mut digest);
        self.view.found_bounds(&self.view.list()).len().hash(&mut digest);
        self.due_index.bytes().hash(&mut digest);
        self.ended_streams.lock().len().hash(&mut digest);
        self.external.lock().keys().for_each(|id| (true, id.0).hash(&mut digest));
        self.share_groups.lock().iter().for_each(|id| (false, id.0).hash(&mut digest));
        self.reserved.lock().hash(&mut digest);
        self.dues.lock().addressed.uncommitted_readers.hash(&mut digest);
        digest.finish()
    }
}

impl SegmentTask {
    /// The sleep after the tick that is about to run, for a segment without an event since its last one.
    pub(super) fn plan_sleep(&self) -> Option<Sleep> {
        let inputs = self.shared.tick_inputs();
        let (resources, began) = (&self.shared.resources, Instant::now());
        let (now, tick, proven) =
            (resources.moment(), resources.config.tick, resources.config.clock_proven);
        let has_work = |time: Duration| self.tick_has_work(time, now.after(time, proven));
        let longest = self.publishing.names.next_look().saturating_duration_since(began);
        if longest < tick * 2 || self.needs_every_tick() || has_work(tick * 2) {
            return None;
        }
        // That time is rounded up to a second.
        let free =
            first_time(longest, has_work).unwrap_or(longest).saturating_sub(Duration::from_secs(1));
        let (shared, token) = (Arc::clone(&self.shared), CancellationToken::new());
        let outdated = PollOnWake::new(token.clone().cancelled_owned());
        let check: Arc<Check> = Arc::new(move || {
            shared.view.expire_caches();
            let expected_ms = now.after(began.elapsed(), proven).now_ms;
            if shared.tick_inputs() != inputs
                || shared.now_ms().saturating_sub(expected_ms) > CLOCK_GAIN_MS_MAX
            {
                token.cancel();
            }
        });
        resources.sweeper.add(&check, tick, &resources.tasks);
        Some(Sleep { pause: whole_ticks(free, tick).max(tick), outdated, _check: check })
    }

    /// Whether work is under way, or a rule applies that has no forecast.
    fn needs_every_tick(&self) -> bool {
        let shared = &self.shared;
        let has_quota = shared
            .policy
            .borrow()
            .as_ref()
            .is_some_and(|it| it.backlog_quota_bytes.or(it.backlog_quota_ms).is_some());
        let has_ended_streams = !shared.ended_streams.lock().is_empty();
        let has_many_delays = shared.dues.lock().has_many_spans();
        let end = *shared.end.borrow();
        (has_quota && self.settling.slowest_cursor().is_some_and(|slowest| slowest < end))
            || has_ended_streams
            || has_many_delays
            || shared.due_index.bytes() > 0
            || !self.is_quiet()
            || !self.changes.is_free()
            || !self.expiry.is_quiet()
            || !self.compaction.is_quiet()
            || self.log_start.is_searching()
            || self.old_ledgers.is_busy()
            || self.old_ledgers.checks.to_upload().is_some()
            || self.publishing.takes_only_markers()
            || self.publishing.length() >= shared.config().roll_bytes
    }

    /// Whether a tick may have work after this time, which is at the moment `then`.
    fn tick_has_work(&self, time: Duration, then: Moment) -> bool {
        let rolls = self.publishing.lane.is_open()
            && (self.publishing.is_open_for(self.roll_age().saturating_sub(time))
                || self.publishing.has_old_pin(time)
                || self.has_waste_in_open_ledger(time, then));
        rolls
            || self.may_rest_in(time)
            || self.publishing.may_expire_sessions(then)
            || self.policy_has_work(then)
    }
}
