//! The delays, priorities and TTLs in a batch's record index. Each is an array with one element for each record, or is empty if no
//! record has a value, so a batch without them costs nothing.

use crate::v1::{Delivery, RecordIndex};

/// The highest priority; the lowest, and the default, is 0.
pub const PRIORITY_MAX: u32 = 31;

/// The longest time to live: 100 years.
pub const TTL_MS_MAX: u64 = 36_525 * 24 * 60 * 60 * 1_000;

/// The element of [`RecordIndex::ttl_ms`] for a record that does not expire.
pub const NO_TTL: i64 = -1;

/// When, and how urgently, subscriptions deliver one record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Schedule {
    /// 0: at once.
    pub deliver_at_ms: u64,
    pub priority: u32,
    pub ttl_ms: Option<u64>,
}

impl Schedule {
    #[inline]
    fn at(place: usize, deliver_at_ms: &[u64], priority: &[u32], ttl_ms: &[i64]) -> Self {
        Self {
            deliver_at_ms: deliver_at_ms.get(place).copied().unwrap_or(0),
            priority: priority.get(place).copied().unwrap_or(0),
            ttl_ms: ttl_ms.get(place).and_then(|ttl_ms| u64::try_from(*ttl_ms).ok()),
        }
    }
}

impl Delivery {
    /// The number of records in the payload.
    #[inline]
    #[must_use]
    pub fn record_count(&self) -> u32 {
        if !self.sparse {
            return self.count;
        }
        u32::try_from(self.delivered_below(u64::MAX)).unwrap_or(u32::MAX)
    }

    /// The number of the record that has the delivered message at this offset, from 0.
    #[inline]
    #[must_use]
    pub fn place_of(&self, offset: u64) -> usize {
        let place = if self.sparse {
            self.delivered_below(offset)
        } else {
            offset.wrapping_sub(self.base_offset)
        };
        usize::try_from(place).unwrap_or(usize::MAX)
    }

    fn delivered_below(&self, offset: u64) -> u64 {
        self.deliver
            .iter()
            .map(|range| range.last.saturating_add(1).min(offset).saturating_sub(range.first))
            .fold(0, u64::saturating_add)
    }

    /// The schedule that the message at this offset was published with.
    #[inline]
    #[must_use]
    pub fn schedule(&self, offset: u64) -> Schedule {
        Schedule::at(self.place_of(offset), &self.deliver_at_ms, &self.priority, &self.ttl_ms)
    }

    /// The memory that delays, priorities and TTLs take, in bytes.
    #[inline]
    #[must_use]
    pub fn schedule_bytes(&self) -> usize {
        8 * self.deliver_at_ms.len() + 4 * self.priority.len() + 8 * self.ttl_ms.len()
    }
}

impl RecordIndex {
    /// The schedule of the record at this place in the batch.
    #[inline]
    #[must_use]
    pub fn schedule(&self, place: usize) -> Schedule {
        Schedule::at(place, &self.deliver_at_ms, &self.priority, &self.ttl_ms)
    }

    /// Sets the schedules of all records, in their order.
    pub fn set_schedules(&mut self, all: impl Iterator<Item = Schedule> + Clone) {
        let signed = |ttl_ms: u64| i64::try_from(ttl_ms).unwrap_or(i64::MAX);
        self.deliver_at_ms = sparse(all.clone().map(|one| one.deliver_at_ms), 0);
        self.priority = sparse(all.clone().map(|one| one.priority), 0);
        self.ttl_ms = sparse(all.map(|one| one.ttl_ms.map_or(NO_TTL, signed)), NO_TTL);
    }

    /// Takes the schedules of the records at these places of another batch.
    #[inline]
    pub fn copy_schedules(&mut self, from: &Self, places: impl Iterator<Item = usize> + Clone) {
        if !from.deliver_at_ms.is_empty() || from.has_priority_or_ttl() {
            self.set_schedules(places.map(|place| from.schedule(place)));
        }
    }

    /// Whether the batch needs the level of `Feature::Queues`.
    #[inline]
    #[must_use]
    pub fn has_priority_or_ttl(&self) -> bool {
        !(self.priority.is_empty() && self.ttl_ms.is_empty())
    }

    /// The memory that delays, priorities and TTLs take, in bytes.
    #[inline]
    #[must_use]
    pub fn schedule_bytes(&self) -> usize {
        8 * self.deliver_at_ms.len() + 4 * self.priority.len() + 8 * self.ttl_ms.len()
    }
}

/// The values, or nothing if all are `unset`.
fn sparse<T: PartialEq>(values: impl Iterator<Item = T> + Clone, unset: T) -> Vec<T> {
    if values.clone().all(|value| value == unset) { Vec::new() } else { values.collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ttl_of_zero_differs_from_none_and_unused_arrays_stay_empty() {
        let urgent = Schedule { priority: 9, ..Schedule::default() };
        let brief = Schedule { ttl_ms: Some(0), ..Schedule::default() };
        let all = [urgent, Schedule::default(), brief];
        let mut index = RecordIndex::default();
        index.set_schedules(all.into_iter());
        assert_eq!([0, 1, 2].map(|place| index.schedule(place)), all);
        assert!(index.deliver_at_ms.is_empty());

        let mut part = RecordIndex::default();
        part.copy_schedules(&index, 1..3);
        assert_eq!(part, RecordIndex { ttl_ms: vec![NO_TTL, 0], ..RecordIndex::default() });
    }
}
