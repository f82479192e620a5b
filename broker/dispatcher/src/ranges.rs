//! A set of offsets as disjoint runs. Its size depends on the number of runs, not of offsets.

use super::{sorted::SortedMap, visits::count_visit};

/// Offsets, kept as half-open runs `[start, end)` that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeSet {
    runs: SortedMap<u64, u64>,
    len: u64,
}

impl RangeSet {
    /// The number of offsets in the set.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether it holds nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// The number of runs.
    #[must_use]
    pub fn runs(&self) -> usize {
        self.runs.len()
    }

    /// Whether the offset is in it.
    #[must_use]
    pub fn contains(&self, offset: u64) -> bool {
        self.run_at(offset).is_some()
    }

    /// The first offset at or after `from` that is not in it.
    #[must_use]
    pub fn next_outside(&self, from: u64) -> u64 {
        self.run_at(from).map_or(from, |(_, end)| end)
    }

    /// The first offset at or after `from` that is in it.
    #[must_use]
    pub fn next_inside(&self, from: u64) -> Option<u64> {
        if self.is_empty() {
            return None;
        }
        if self.contains(from) {
            return Some(from);
        }
        self.runs.iter_from(from).next().map(|(start, _)| *start)
    }

    /// The offset after the set's last offset below `end`; 0 if there is none.
    pub(crate) fn end_below(&self, end: u64) -> u64 {
        let last = end.checked_sub(1).and_then(|below| self.runs.up_to(below));
        last.map_or(0, |(_, until)| end.min(*until))
    }

    /// The runs within `[start, end)`, clipped to that range.
    pub fn within(&self, start: u64, end: u64) -> impl Iterator<Item = (u64, u64)> + '_ {
        let first = self.run_at(start).map_or(start, |run| run.0);
        self.runs
            .iter_from(first)
            .take_while(move |run| run.0 < end)
            .inspect(|_| count_visit())
            .map(move |(s, e)| ((*s).max(start), (*e).min(end)))
            .filter(|(s, e)| s < e)
    }

    /// Adds `[start, end)`.
    pub fn insert(&mut self, start: u64, end: u64) {
        if start >= end {
            return;
        }
        if let Some(last_end) = self.runs.last_value_mut().filter(|until| **until == start) {
            *last_end = end;
            self.len += end - start;
            return;
        }
        let mut end = end;
        while let Some((first, until)) = self.runs.up_to_mut(end)
            && *until >= start
        {
            count_visit();
            end = end.max(*until);
            if first <= start {
                self.len += end - std::mem::replace(until, end);
                return;
            }
            self.len -= *until - first;
            self.runs.remove(first);
        }
        self.runs.insert(start, end);
        self.len += end - start;
    }

    /// Takes `[start, end)` out.
    pub fn remove(&mut self, start: u64, end: u64) {
        if start >= end || self.is_empty() {
            return;
        }
        while let Some((first, until)) = self.runs.up_to_mut(end - 1)
            && *until > start
        {
            count_visit();
            let run_end = std::mem::replace(until, start);
            self.len -= run_end.min(end) - first.max(start);
            if first >= start {
                self.runs.remove(first);
            }
            if run_end > end {
                self.runs.insert(end, run_end);
            }
            if first <= start {
                return;
            }
        }
    }

    /// The runs, in order, as `(start, end)`.
    pub fn iter(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.runs.iter().inspect(|_| count_visit()).map(|(start, end)| (*start, *end))
    }

    fn run_at(&self, offset: u64) -> Option<(u64, u64)> {
        count_visit();
        let last = Some(self.runs.last()?).filter(|last| last.0 <= offset);
        let (start, end) = last.or_else(|| self.runs.up_to(offset))?;
        (*end > offset).then_some((*start, *end))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_is_a_set(ops in prop::collection::vec((any::<bool>(), 0u64..40, 0u64..12), 0..60)) {
            let (mut set, mut model) = (RangeSet::default(), BTreeSet::new());
            for (add, start, len) in ops {
                if add {
                    set.insert(start, start + len);
                    model.extend(start..start + len);
                } else {
                    set.remove(start, start + len);
                    model.retain(|x| !(start..start + len).contains(x));
                }
                prop_assert_eq!(set.len(), model.len() as u64);
                prop_assert_eq!(set.is_empty(), model.is_empty());
                for x in 0..60 {
                    prop_assert_eq!(set.contains(x), model.contains(&x));
                    prop_assert_eq!(set.next_inside(x), model.range(x..).next().copied());
                    prop_assert_eq!(set.next_outside(x), (x..).find(|y| !model.contains(y)).unwrap_or(x));
                }
                let cut: u64 = set.within(5, 20).map(|(s, e)| e - s).sum();
                prop_assert_eq!(cut, model.range(5..20).count() as u64);
                let runs: Vec<_> = set.iter().collect();
                prop_assert!(runs.windows(2).all(|w| w[0].1 < w[1].0), "runs neither overlap nor touch");
                prop_assert_eq!(runs.len(), set.runs());
            }
        }
    }
}
