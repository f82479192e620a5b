//! The segments that are served or being loaded: one load at a time per segment, with a pause after a failed one.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use geminga_base::errors::{Refusal, loading};
use geminga_catalog::ChangedTopics;
use geminga_proto::{
    ids::{SegmentId, TopicId},
    reason::Reason,
};
use geminga_runtime::{backoff::Backoff, counts::GlobalRwLock, watch};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Segment;

const BACKOFF: Backoff = Backoff::from_millis(50, 5_000);
/// A segment that was served for this long has its backoff reset.
const STABLE: Duration = Duration::from_secs(10);
/// The registry and the task that watches the segment.
const HOLDERS_AT_REST: usize = 2;
/// Its task, and its wait for the segment's end.
const HOLDERS_PER_DISPATCHER: usize = 2;
const LOOKUPS_PER_LOCK: usize = 256;

pub(super) type LoadResult = Option<Result<Arc<Segment>, Refusal>>;

/// The next step for a caller that asks for a segment.
pub(super) enum Turn {
    /// Use the segment: it is served.
    Served(Arc<Segment>),
    /// Give up for the moment: the last load just failed.
    Refused(Refusal),
    /// Wait: another caller loads the segment.
    Wait(watch::Receiver<LoadResult>),
    /// Load the segment.
    Load(watch::Receiver<LoadResult>),
}

#[derive(Debug, Default)]
pub(super) struct Registry {
    slots: GlobalRwLock<BTreeMap<SegmentId, Slot>>,
    /// The topics of the segments that have left service or failed to load.
    departures: Mutex<ChangedTopics>,
    /// The last time at which one left without a summary.
    removed_at: Mutex<Option<Instant>>,
}

#[derive(Debug)]
struct Slot {
    state: State,
    failures: u32,
}

#[derive(Debug)]
enum State {
    /// Also while it is being unloaded: a request then waits for the next load. Each request notifies the receivers.
    Loading(watch::Sender<LoadResult>),
    Served {
        segment: Arc<Segment>,
        since: Instant,
        /// A request sets it under the read lock of `slots`, so it cannot change under the write lock.
        used_at: Mutex<Instant>,
    },
    /// No load begins before this time; until then callers get the last refusal.
    Resting { until: Instant, refusal: Refusal },
}

impl Slot {
    fn used(&self, now: Instant) -> Option<Arc<Segment>> {
        let State::Served { segment, used_at, .. } = &self.state else { return None };
        *used_at.lock() = now;
        Some(Arc::clone(segment))
    }
}

impl Registry {
    pub(super) fn ask(&self, id: SegmentId) -> Turn {
        if let Some(segment) = self.used(id) {
            return Turn::Served(segment);
        }
        let mut slots = self.slots.write();
        let failures = match slots.get_mut(&id) {
            None => 0,
            Some(Slot { state: State::Served { segment, used_at, .. }, .. }) => {
                *used_at.get_mut() = Instant::now();
                return Turn::Served(Arc::clone(segment));
            }
            Some(Slot { state: State::Loading(sender), .. }) => {
                return Turn::Wait(Self::request_load(sender));
            }
            Some(Slot { state: State::Resting { until, refusal }, failures }) => {
                let left = until.saturating_duration_since(Instant::now());
                if !left.is_zero() {
                    return Turn::Refused(refusal.clone().after(left));
                }
                *failures
            }
        };
        let (sender, receiver) = watch::channel(None);
        slots.insert(id, Slot { state: State::Loading(sender), failures });
        Turn::Load(receiver)
    }

    /// Notifies the earlier receivers that a caller waits for this load, and returns the caller's receiver.
    fn request_load(sender: &watch::Sender<LoadResult>) -> watch::Receiver<LoadResult> {
        sender.send_modify(|_| {});
        sender.subscribe()
    }

    pub(super) fn loaded_with(&self, id: SegmentId, result: Result<Arc<Segment>, Refusal>) {
        let mut slots = self.slots.write();
        let Some(slot) = slots.get_mut(&id) else { return };
        let State::Loading(sender) = &slot.state else { return };
        sender.send_replace(Some(result.clone()));
        if result.is_err() {
            self.note_departure(id);
        }
        match result {
            Ok(segment) => {
                slot.state = State::Served {
                    segment,
                    since: Instant::now(),
                    used_at: Mutex::new(Instant::now()),
                }
            }
            // Not a failure: another broker has the bundle, or should.
            Err(refusal) if refusal.reason == Reason::NotOwner => drop(slots.remove(&id)),
            Err(refusal) if refusal.retry_safe() => {
                slot.failures += 1;
                slot.state =
                    State::Resting { until: Instant::now() + backoff(slot.failures), refusal };
            }
            Err(_) => drop(slots.remove(&id)),
        }
    }

    /// Removes a fenced segment, unless a later load of it is served. True if it was removed.
    pub(super) fn fenced(&self, id: SegmentId, fenced: &Arc<Segment>) -> bool {
        let mut slots = self.slots.write();
        let Some(slot) = slots.get_mut(&id) else { return false };
        let State::Served { segment, since, .. } = &slot.state else { return false };
        if !Arc::ptr_eq(segment, fenced) {
            return false;
        }
        slot.failures = if since.elapsed() >= STABLE { 0 } else { slot.failures + 1 };
        let until = Instant::now()
            + if slot.failures == 0 { Duration::ZERO } else { backoff(slot.failures) };
        slot.state = State::Resting { until, refusal: loading(id) };
        self.note_removal(id);
        true
    }

    pub(super) fn remove(&self, id: SegmentId) -> Option<Arc<Segment>> {
        let mut slots = self.slots.write();
        let Some(Slot { state: State::Served { segment, .. }, .. }) = slots.get(&id) else {
            return None;
        };
        let segment = Arc::clone(segment);
        slots.remove(&id);
        self.note_removal(id);
        Some(segment)
    }

    fn note_removal(&self, id: SegmentId) {
        *self.removed_at.lock() = Some(Instant::now());
        self.note_departure(id);
    }

    pub(super) fn note_departure(&self, id: SegmentId) {
        self.departures.lock().note(id.topic);
    }

    pub(super) fn has_removed_since(&self, at: Instant) -> bool {
        *self.removed_at.lock() > Some(at)
    }

    pub(super) fn departures(&self, position: &mut usize) -> Option<Vec<TopicId>> {
        self.departures.lock().read(position)
    }

    /// Runs this unless the segment is served, or being loaded or unloaded. No load begins meanwhile.
    pub(super) fn while_absent(&self, id: SegmentId, run: impl FnOnce()) -> Option<()> {
        let slots = self.slots.write();
        slots.get(&id).is_none_or(|slot| matches!(slot.state, State::Resting { .. })).then(run)
    }

    /// The segment with the time of its last request, unless a client or a call holds it.
    pub(super) fn unheld(&self, id: SegmentId) -> Option<(Arc<Segment>, Instant)> {
        let slots = self.slots.read();
        let State::Served { segment, used_at, .. } = &slots.get(&id)?.state else {
            return None;
        };
        if segment.has_streams()
            || segment.ledger().is_followed()
            || segment.dispatchers().has_external_consumer()
        {
            *used_at.lock() = Instant::now();
            return None;
        }
        // A request from now on changes the time, so that no unload begins.
        let last_use = *used_at.lock();
        (other_holders(segment) == 0).then(|| (Arc::clone(segment), last_use))
    }

    /// Takes a segment from [`Self::unheld`] out of service, unless it was requested since. Requests wait until [`Self::end_unload`].
    pub(super) fn begin_unload(&self, idle: &Arc<Segment>, last_use: Instant) -> bool {
        let mut slots = self.slots.write();
        let Some(slot) = slots.get_mut(&idle.id()) else { return false };
        let State::Served { segment, used_at, .. } = &slot.state else { return false };
        let is_idle =
            Arc::ptr_eq(segment, idle) && *used_at.lock() == last_use && other_holders(idle) <= 1;
        if is_idle {
            *slot = Slot { state: State::Loading(watch::Sender::new(None)), failures: 0 };
        }
        is_idle
    }

    /// Takes a segment out of service, unless that has happened. Requests wait for the caller's load, and notify the receiver.
    pub(super) fn begin_reload(&self, old: &Arc<Segment>) -> Option<watch::Receiver<LoadResult>> {
        let mut slots = self.slots.write();
        let slot = slots.get_mut(&old.id())?;
        let is_served =
            matches!(&slot.state, State::Served { segment, .. } if Arc::ptr_eq(segment, old));
        is_served.then(|| {
            let (sender, requests) = watch::channel(None);
            *slot = Slot { state: State::Loading(sender), failures: 0 };
            self.note_removal(old.id());
            requests
        })
    }

    /// The load that is under way. This is no request.
    pub(super) fn load_of(&self, id: SegmentId) -> Option<watch::Receiver<LoadResult>> {
        match self.slots.read().get(&id) {
            Some(Slot { state: State::Loading(sender), .. }) => Some(sender.subscribe()),
            _ => None,
        }
    }

    /// True if a request waits, so that the caller must load the segment.
    pub(super) fn end_unload(&self, id: SegmentId) -> bool {
        let mut slots = self.slots.write();
        let state = slots.get(&id).map(|slot| &slot.state);
        let is_awaited = matches!(state, Some(State::Loading(load)) if load.receiver_count() > 0);
        if !is_awaited {
            slots.remove(&id);
        }
        self.note_departure(id);
        is_awaited
    }

    /// As [`Self::loaded`], for a client.
    pub(super) fn used(&self, id: SegmentId) -> Option<Arc<Segment>> {
        self.slots.read().get(&id)?.used(Instant::now())
    }

    /// As [`Self::used`], for each of them.
    pub(super) fn used_all(&self, ids: &[SegmentId]) -> Vec<Option<Arc<Segment>>> {
        let mut found = Vec::with_capacity(ids.len());
        for ids in ids.chunks(LOOKUPS_PER_LOCK) {
            let (slots, now) = (self.slots.read(), Instant::now());
            found.extend(ids.iter().map(|id| slots.get(id)?.used(now)));
        }
        found
    }

    pub(super) fn loaded(&self, id: SegmentId) -> Option<Arc<Segment>> {
        match self.slots.read().get(&id) {
            Some(Slot { state: State::Served { segment, .. }, .. }) => Some(Arc::clone(segment)),
            _ => None,
        }
    }

    /// Requests the loads that are under way, of the segments that `which` selects.
    pub(super) fn loading(
        &self,
        which: impl Fn(SegmentId) -> bool,
    ) -> Vec<watch::Receiver<LoadResult>> {
        let slots = self.slots.read();
        let loading = slots.iter().filter_map(|(id, slot)| match &slot.state {
            State::Loading(sender) if which(*id) => Some(Self::request_load(sender)),
            _ => None,
        });
        loading.collect()
    }

    pub(super) fn count(&self) -> usize {
        self.slots.read().len()
    }

    pub(super) fn served(&self) -> Vec<Arc<Segment>> {
        self.served_since(None)
    }

    pub(super) fn served_since(&self, at: Option<Instant>) -> Vec<Arc<Segment>> {
        let slots = self.slots.read();
        let served = slots.values().filter_map(|slot| match &slot.state {
            State::Served { segment, since, .. } if Some(*since) >= at => Some(Arc::clone(segment)),
            State::Served { .. } | State::Loading(_) | State::Resting { .. } => None,
        });
        served.collect()
    }

    pub(super) fn served_of(&self, topic: TopicId) -> Vec<Arc<Segment>> {
        let slots = self.slots.read();
        let ids = SegmentId { topic, segment: 0 }..=SegmentId { topic, segment: u32::MAX };
        let served = slots.range(ids).filter_map(|(_, slot)| match &slot.state {
            State::Served { segment, .. } => Some(Arc::clone(segment)),
            State::Loading(_) | State::Resting { .. } => None,
        });
        served.collect()
    }
}

fn other_holders(segment: &Arc<Segment>) -> usize {
    let own = HOLDERS_AT_REST + HOLDERS_PER_DISPATCHER * segment.dispatchers().count();
    Arc::strong_count(segment).saturating_sub(own)
}

fn backoff(failures: u32) -> Duration {
    BACKOFF.nth_pause(failures.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use geminga_proto::ids::TopicId;

    use super::*;

    const ID: SegmentId = SegmentId { topic: TopicId(1), segment: 0 };

    #[tokio::test(start_paused = true)]
    async fn one_load_at_a_time_and_a_pause_that_grows_after_each_failure() {
        let registry = Registry::default();
        let mut pauses = Vec::new();
        for _ in 0..12 {
            assert!(matches!(registry.ask(ID), Turn::Load(_)));
            let Turn::Wait(mut waiter) = registry.ask(ID) else { panic!("only one loads") };
            registry.loaded_with(ID, Err(Refusal::new(Reason::NotEnoughBookies, "none")));
            waiter.wait_for(Option::is_some).await.expect("reported");
            let Turn::Refused(refusal) = registry.ask(ID) else { panic!("it rests") };
            let pause = refusal.retry_after.expect("a delay");
            pauses.push(pause);
            tokio::time::advance(pause).await;
        }
        assert_eq!(pauses[0], Duration::from_millis(50));
        assert!(pauses.windows(2).all(|p| p[0] <= p[1]));
        assert_eq!(pauses[11], Duration::from_secs(5));
    }

    #[tokio::test]
    async fn a_load_learns_of_a_request_but_not_of_an_observer() {
        let registry = Registry::default();
        let Turn::Load(load) = registry.ask(ID) else { panic!("the first one loads") };
        assert!(registry.load_of(ID).is_some() && matches!(load.has_changed(), Ok(false)));
        assert!(matches!(registry.ask(ID), Turn::Wait(_)));
        assert!(matches!(load.has_changed(), Ok(true)));
    }

    #[test]
    fn the_search_for_idle_segments_shares_the_table_with_requests() {
        let (registry, (found, answers)) = (Registry::default(), std::sync::mpsc::sync_channel(1));
        std::thread::scope(|threads| {
            let request = registry.slots.read();
            threads.spawn(|| found.send(registry.unheld(ID).is_none()).expect("awaited"));
            let answer = answers.recv_timeout(Duration::from_secs(20));
            drop(request);
            assert_eq!(answer, Ok(true));
        });
    }

    #[tokio::test]
    async fn a_removal_names_its_topic_so_that_no_other_is_scanned() {
        let registry = Registry::default();
        registry.note_removal(ID);
        assert_eq!(registry.departures(&mut 0), Some(vec![ID.topic]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_segment_owned_elsewhere_is_asked_for_again_at_once() {
        let registry = Registry::default();
        for _ in 0..12 {
            assert!(matches!(registry.ask(ID), Turn::Load(_)));
            registry.loaded_with(ID, Err(Refusal::new(Reason::NotOwner, "elsewhere")));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_segment_that_can_never_load_is_not_remembered() {
        let registry = Registry::default();
        assert!(matches!(registry.ask(ID), Turn::Load(_)));
        registry.loaded_with(ID, Err(Refusal::new(Reason::TopicNotFound, "gone")));
        assert!(matches!(registry.ask(ID), Turn::Load(_)));
    }
}
