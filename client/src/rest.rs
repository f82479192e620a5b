//! Decides when a worker's stream rests: it then sends few frames, and gets few pings. Of a connection's streams at one broker, the
//! *keeper* never rests, and its replies show the others that the broker answers. The caller supplies the time.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

/// A stream stops resting when the keeper has heard nothing for this long. It then has a second for an answer of its own.
const KEEPER_SILENCE_MAX: Duration = Duration::from_secs(2);
/// The same for the stream itself, which a proxy may have lost.
const OWN_SILENCE_MAX: Duration = Duration::from_secs(45);

/// The groups of one connection's streams, by `WorkOpened.broker`.
#[derive(Debug, Default)]
pub(crate) struct RestGroups(Mutex<BTreeMap<u32, Weak<Mutex<Group>>>>);

#[derive(Debug)]
struct Group {
    /// The pauses of all streams count from here, so that their frames share a write.
    origin: Instant,
    /// The time of the keeper's last reply.
    heard_at: Instant,
    has_keeper: bool,
}

/// One stream's place in its group.
#[derive(Debug)]
pub(crate) struct Rest {
    group: Arc<Mutex<Group>>,
    pause_ms: u32,
    is_keeper: bool,
    heard_at: Instant,
    /// The time of its next frame; none unless its last one has begun a rest.
    until: Option<Instant>,
}

impl RestGroups {
    /// For a stream that has just opened. None if its broker lets no worker rest.
    pub(crate) fn join(&self, broker: u32, pause_ms: u32, now: Instant) -> Option<Rest> {
        if pause_ms == 0 {
            return None;
        }
        let mut groups = self.0.lock();
        groups.retain(|_, group| group.strong_count() > 0);
        let group = groups.get(&broker).and_then(Weak::upgrade).unwrap_or_else(|| {
            Arc::new(Mutex::new(Group { origin: now, heard_at: now, has_keeper: false }))
        });
        groups.insert(broker, Arc::downgrade(&group));
        Some(Rest { group, pause_ms, is_keeper: false, heard_at: now, until: None })
    }
}

impl Rest {
    pub(crate) fn on_heard(&mut self, now: Instant) {
        self.heard_at = now;
        if self.is_keeper {
            self.group.lock().heard_at = now;
        }
    }

    /// Records a frame that was sent, and whether it begins a rest.
    pub(crate) fn on_said(&mut self, rests: bool, now: Instant) {
        self.until = rests.then(|| {
            let passed_ms = now.saturating_duration_since(self.group.lock().origin).as_millis();
            let pause_ms = u128::from(self.pause_ms);
            now + Duration::from_millis((pause_ms - passed_ms % pause_ms) as u64)
        });
    }

    /// The time of the next frame, while it rests.
    pub(crate) fn until(&self) -> Option<Instant> {
        self.until
    }

    /// The last time at which the broker was known to answer.
    pub(crate) fn broker_heard_at(&self) -> Instant {
        self.group.lock().heard_at.max(self.heard_at)
    }

    /// The time at which it must ask the broker itself, unless a reply comes first.
    pub(crate) fn ask_at(&self) -> Instant {
        (self.broker_heard_at() + KEEPER_SILENCE_MAX).min(self.heard_at + OWN_SILENCE_MAX)
    }

    /// Whether a worker that only waits may rest. In a group without a keeper, the stream becomes that instead.
    pub(crate) fn is_allowed(&mut self, now: Instant) -> bool {
        let mut group = self.group.lock();
        if !std::mem::replace(&mut group.has_keeper, true) {
            self.is_keeper = true;
        }
        drop(group);
        !self.is_keeper && now < self.ask_at()
    }
}

impl Drop for Rest {
    fn drop(&mut self) {
        if self.is_keeper {
            self.group.lock().has_keeper = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_rests_only_while_a_keeper_hears_its_broker() {
        let (groups, began) = (RestGroups::default(), Instant::now());
        let at = |ms: u64| began + Duration::from_millis(ms);
        let join = |broker: u32| groups.join(broker, 10_000, began).expect("it may rest");
        assert!(groups.join(1, 0, began).is_none());
        let (mut keeper, mut other, mut elsewhere) = (join(1), join(1), join(2));
        assert!(!keeper.is_allowed(at(750)) && !elsewhere.is_allowed(at(750)));
        assert!(other.is_allowed(at(750)));
        other.on_said(true, at(750));
        assert_eq!(other.until(), Some(at(10_000)));

        keeper.on_heard(at(5_000));
        elsewhere.on_heard(at(6_000));
        assert_eq!([6_999, 7_000].map(|ms| other.is_allowed(at(ms))), [true, false]);
        keeper.on_heard(at(44_500));
        assert_eq!([44_999, 45_000].map(|ms| other.is_allowed(at(ms))), [true, false]);

        other.on_heard(at(45_000));
        drop(keeper);
        assert!(!other.is_allowed(at(45_001)), "it is the keeper now");
    }
}
