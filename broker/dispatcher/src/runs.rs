//! A map from offsets to values, stored as runs. Its size depends on the number of runs, not of offsets.

use smallvec::SmallVec;

use super::{sorted::SortedMap, visits::count_visit};

/// Values of offsets, kept as half-open runs that do not overlap. Neighbours with the same value are one run.
#[derive(Clone, Debug)]
pub struct RunMap<T> {
    runs: SortedMap<u64, (u64, T)>,
}

/// A run `[start, end)` with its value.
pub type Run<T> = (u64, u64, T);

/// The runs that one change touches. They are seldom more than three.
pub(crate) type Runs<T> = SmallVec<Run<T>, 3>;

impl<T> Default for RunMap<T> {
    fn default() -> Self {
        Self { runs: SortedMap::default() }
    }
}

impl<T: Copy + PartialEq> RunMap<T> {
    /// The number of runs.
    #[must_use]
    pub fn len(&self) -> usize {
        self.runs.len()
    }

    /// Whether no offset has a value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// The run that the offset is in.
    #[must_use]
    pub fn get(&self, offset: u64) -> Option<Run<T>> {
        count_visit();
        // Most look-ups are at the tail of the log, and need no search.
        let last = Some(self.runs.last()?).filter(|last| last.0 <= offset);
        let (start, (end, value)) = last.or_else(|| self.runs.up_to(offset))?;
        (*end > offset).then_some((*start, *end, *value))
    }

    /// The first run that ends after the offset.
    #[must_use]
    pub fn next(&self, offset: u64) -> Option<Run<T>> {
        self.get(offset).or_else(|| {
            self.runs.iter_from(offset).next().map(|(start, (end, value))| (*start, *end, *value))
        })
    }

    /// The offset after the last run; 0 if there is no run.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.runs.last().map_or(0, |(_, (end, _))| *end)
    }

    /// The runs within `[start, end)`, clipped to that range.
    pub fn within(&self, start: u64, end: u64) -> impl Iterator<Item = Run<T>> + '_ {
        let first = self.get(start).map_or(start, |run| run.0);
        self.runs
            .iter_from(first)
            .take_while(move |run| run.0 < end)
            .inspect(|_| count_visit())
            .map(move |(s, (e, value))| ((*s).max(start), (*e).min(end), *value))
            .filter(|(s, e, _)| s < e)
    }

    /// All runs, in order.
    pub fn iter(&self) -> impl Iterator<Item = Run<T>> + '_ {
        self.runs
            .iter()
            .inspect(|_| count_visit())
            .map(|(start, (end, value))| (*start, *end, *value))
    }

    /// Sets the value of `[start, end)`, or clears it. Returns the whole runs that were removed and those that were added.
    pub fn put(&mut self, start: u64, end: u64, value: Option<T>) -> (Runs<T>, Runs<T>) {
        let (mut gone, mut came) = (Runs::new(), Runs::new());
        if start >= end || (value.is_none() && start >= self.end()) {
            return (gone, came);
        }
        // Include the neighbours that are merged. The other runs stay unchanged, as does everything derived from them.
        let mut exact = None;
        for (s, (e, old)) in self.runs.down_from_mut(end) {
            if (s < end && *e > start) || (*e >= start && Some(*old) == value) {
                gone.push((s, *e, *old));
            }
            if (s, *e) == (start, end) {
                exact = Some(old);
            } else if s < start {
                break;
            }
        }
        // One whole run that joins no neighbour changes in place, without a second search.
        if let (Some(old), Some(value), 1) = (exact, value, gone.len()) {
            count_visit();
            *old = value;
            came.push((start, end, value));
            return (gone, came);
        }
        gone.reverse();
        let (mut left, mut right) = (start, end);
        for (s, e, old) in &gone {
            count_visit();
            if *s < start {
                match value {
                    Some(value) if value == *old => left = *s,
                    _ => came.push((*s, (*e).min(start), *old)),
                }
            }
            if *e > end {
                match value {
                    Some(value) if value == *old => right = *e,
                    _ => came.push(((*s).max(end), *e, *old)),
                }
            }
        }
        if let Some(value) = value {
            came.push((left, right, value));
        }
        // A run that begins where a removed one began takes over its entry.
        for (s, ..) in gone.iter().filter(|run| came.iter().all(|new| new.0 != run.0)) {
            self.runs.remove(*s);
        }
        for (s, e, value) in &came {
            self.runs.insert(*s, (*e, *value));
        }
        (gone, came)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_is_a_map_and_says_which_runs_changed(
            ops in prop::collection::vec((0u64..40, 0u64..12, prop::option::of(0u8..3)), 0..60)
        ) {
            let (mut runs, mut model) = (RunMap::default(), BTreeMap::new());
            let mut known = std::collections::BTreeSet::new();
            for (start, len, value) in ops {
                let (gone, came) = runs.put(start, start + len, value);
                for run in gone {
                    prop_assert!(known.remove(&run), "{run:?} was never there");
                }
                for run in came {
                    prop_assert!(known.insert(run), "{run:?} came twice");
                }
                for offset in start..start + len {
                    match value {
                        Some(value) => model.insert(offset, value),
                        None => model.remove(&offset),
                    };
                }
                for offset in 0..60 {
                    prop_assert_eq!(runs.get(offset).map(|run| run.2), model.get(&offset).copied());
                    let next = model.range(offset..).next().map(|(at, value)| (*at, *value));
                    prop_assert_eq!(runs.next(offset).map(|run| (run.0.max(offset), run.2)), next);
                }
                let all: Vec<_> = runs.iter().collect();
                prop_assert!(all.windows(2).all(|w| w[0].1 < w[1].0 || (w[0].1 == w[1].0 && w[0].2 != w[1].2)));
                prop_assert_eq!(all.iter().copied().collect::<std::collections::BTreeSet<_>>(), known.clone());
                prop_assert_eq!(runs.end(), model.last_key_value().map_or(0, |(last, _)| last + 1));
                let cut: u64 = runs.within(5, 20).map(|(s, e, _)| e - s).sum();
                prop_assert_eq!(cut, model.range(5..20).count() as u64);
            }
        }
    }
}
