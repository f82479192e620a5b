//! This broker's segments that are not loaded: their summaries, and the times at which they must be loaded (O11).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use geminga_metadata::Revision;
use geminga_proto::{ids::SegmentId, names::TopicName, storage::v1::SegmentSummary};
use geminga_runtime::watch;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A segment is loaded this long before its timer, so that its dispatchers run by then.
pub(crate) const TIMER_LEAD_MS: u64 = 1_000;

/// While this stays the same, no other broker has written to a bundle's segments, as far as this one knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tenure {
    /// This broker holds the claim that was created at this revision.
    Claimed(Revision),
    /// Nobody holds a claim, and the brokers have been the same since this time.
    Unclaimed(Instant),
}

/// The reason for a load that no client asks for, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    Timer,
    /// Its subscriptions may have timers, which no summary has.
    UnknownTimers,
    /// A policy has work, or the statistics are unknown.
    Maintenance,
}

const NEEDS: [Need; 3] = [Need::Timer, Need::UnknownTimers, Need::Maintenance];

/// The state of an unloaded segment.
#[derive(Clone, Debug)]
pub(crate) struct UnloadedSegment {
    pub topic: TopicName,
    /// None if only a load can tell.
    pub summary: Option<SegmentSummary>,
    pub tenure: Tenure,
    /// It has been unloaded at least since then, while clients could reach this broker.
    pub since: Instant,
    /// The last request, if this broker has unloaded it.
    pub used_at: Option<Instant>,
}

#[derive(Debug, Default)]
pub(crate) struct UnloadedSegments {
    table: Mutex<Table>,
    /// Signals that a load has become the first of its kind.
    scheduled: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Table {
    /// With the time for each of [`NEEDS`].
    segments: BTreeMap<SegmentId, (Arc<UnloadedSegment>, [Option<u64>; 3])>,
    loads: [BTreeSet<(u64, SegmentId)>; 3],
}

impl UnloadedSegments {
    /// Schedules the loads that its summary names, in place of all earlier ones.
    pub(crate) fn insert(&self, id: SegmentId, segment: UnloadedSegment) {
        let times = segment.summary.as_ref().map(|it| (it.timer_ms, it.maintenance_ms));
        let (timer_ms, maintenance_ms) = times.unwrap_or_default();
        let mut table = self.table.lock();
        table.remove(id);
        table.segments.insert(id, (Arc::new(segment), [None; 3]));
        drop(table);
        if let Some(at_ms) = timer_ms {
            self.schedule(id, Need::Timer, at_ms.saturating_sub(TIMER_LEAD_MS));
        }
        if let Some(at_ms) = maintenance_ms {
            self.schedule(id, Need::Maintenance, at_ms);
        }
    }

    /// Has a known segment loaded at this time, unless that is to happen earlier.
    pub(crate) fn schedule(&self, id: SegmentId, need: Need, at_ms: u64) {
        let mut table = self.table.lock();
        let Table { segments, loads } = &mut *table;
        let Some((_, times)) = segments.get_mut(&id) else { return };
        let (time, loads) = (&mut times[need as usize], &mut loads[need as usize]);
        if time.is_some_and(|earlier_ms| earlier_ms <= at_ms) {
            return;
        }
        if let Some(later_ms) = time.replace(at_ms) {
            loads.remove(&(later_ms, id));
        }
        loads.insert((at_ms, id));
        if loads.first() == Some(&(at_ms, id)) {
            self.scheduled.send_replace(());
        }
    }

    /// Takes the first load that is due, in the order of these needs.
    ///
    /// # Errors
    /// The time of the next one, if there is any.
    pub(crate) fn take_due(
        &self,
        needs: &[Need],
        now_ms: u64,
    ) -> Result<(SegmentId, Need), Option<u64>> {
        let mut table = self.table.lock();
        let firsts =
            || needs.iter().filter_map(|need| Some((*table.loads[*need as usize].first()?, *need)));
        let Some(((_, id), need)) = firsts().find(|((at_ms, _), _)| *at_ms <= now_ms) else {
            return Err(firsts().map(|((at_ms, _), _)| at_ms).min());
        };
        table.loads[need as usize].pop_first();
        if let Some((_, times)) = table.segments.get_mut(&id) {
            times[need as usize] = None;
        }
        Ok((id, need))
    }

    pub(crate) fn scheduled(&self) -> watch::Receiver<()> {
        self.scheduled.subscribe()
    }

    pub(crate) fn get(&self, id: SegmentId) -> Option<Arc<UnloadedSegment>> {
        self.table.lock().segments.get(&id).map(|(segment, _)| Arc::clone(segment))
    }

    pub(crate) fn all(&self) -> Vec<(SegmentId, Arc<UnloadedSegment>)> {
        self.table
            .lock()
            .segments
            .iter()
            .map(|(id, (segment, _))| (*id, Arc::clone(segment)))
            .collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.table.lock().segments.len()
    }

    pub(crate) fn remove(&self, id: SegmentId) {
        self.table.lock().remove(id);
    }
}

impl Table {
    fn remove(&mut self, id: SegmentId) {
        let Some((_, times)) = self.segments.remove(&id) else { return };
        for need in NEEDS {
            if let Some(at_ms) = times[need as usize] {
                self.loads[need as usize].remove(&(at_ms, id));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::ids::TopicId;

    use super::*;

    #[test]
    fn a_due_timer_comes_before_all_other_loads_and_a_loaded_segment_has_none() {
        let table = UnloadedSegments::default();
        let [old, unknown, retry, loaded] =
            [0, 1, 2, 3].map(|segment| SegmentId { topic: TopicId(1), segment });
        for (id, timer_ms, maintenance_ms) in [
            (old, None, Some(5)),
            (unknown, None, None),
            (retry, Some(9_000), None),
            (loaded, Some(1), Some(1)),
        ] {
            let segment = UnloadedSegment {
                topic: TopicName::parse("a/b/c").expect("a name"),
                summary: Some(SegmentSummary {
                    timer_ms,
                    maintenance_ms,
                    ..SegmentSummary::default()
                }),
                tenure: Tenure::Claimed(Revision(1)),
                since: Instant::now(),
                used_at: None,
            };
            table.insert(id, segment);
        }
        table.remove(loaded);
        table.schedule(unknown, Need::UnknownTimers, 7);
        table.schedule(old, Need::Maintenance, u64::MAX);
        assert_eq!(table.take_due(&NEEDS, 4), Err(Some(5)));
        let due = std::iter::from_fn(|| table.take_due(&NEEDS, 9_000 - TIMER_LEAD_MS).ok());
        assert_eq!(due.map(|(id, _)| id).collect::<Vec<_>>(), [retry, unknown, old]);
    }
}
