//! A map for the entries in flight. They arrive with dense ids and mostly leave oldest first, so a look-up is an index. Pure.

use std::collections::{BTreeMap, VecDeque};

use geminga_proto::ids::EntryId;

/// An empty window keeps space for this many entries.
const KEPT: usize = 16;

/// Values by entry id, in ascending order.
#[derive(Clone, Debug)]
pub(crate) struct Window<T> {
    /// Entries that were still here when a later one left.
    overtaken: BTreeMap<EntryId, T>,
    /// The entries from `first` on, without a gap.
    dense: VecDeque<T>,
    first: u64,
}

impl<T> Window<T> {
    /// A window whose first entry will be `next`.
    pub(crate) fn new(next: EntryId) -> Self {
        Self { overtaken: BTreeMap::new(), dense: VecDeque::new(), first: next.0 }
    }

    /// Adds the entry after the last one that was added.
    pub(crate) fn push(&mut self, value: T) {
        self.dense.push_back(value);
    }

    pub(crate) fn get(&self, id: EntryId) -> Option<&T> {
        match id.0.checked_sub(self.first) {
            Some(at) => self.dense.get(at as usize),
            None => self.overtaken.get(&id),
        }
    }

    pub(crate) fn get_mut(&mut self, id: EntryId) -> Option<&mut T> {
        match id.0.checked_sub(self.first) {
            Some(at) => self.dense.get_mut(at as usize),
            None => self.overtaken.get_mut(&id),
        }
    }

    /// Returns whether the entry was there.
    pub(crate) fn remove(&mut self, id: EntryId) -> bool {
        let Some(at) = id.0.checked_sub(self.first) else {
            return self.overtaken.remove(&id).is_some();
        };
        if at >= self.dense.len() as u64 {
            return false;
        }
        if at > 0 {
            self.overtaken.extend((self.first..).map(EntryId).zip(self.dense.drain(..at as usize)));
        }
        self.dense.pop_front();
        self.first = id.0 + 1;
        if self.dense.is_empty() {
            self.dense.shrink_to(KEPT);
        }
        true
    }

    pub(crate) fn len(&self) -> usize {
        self.overtaken.len() + self.dense.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn oldest(&self) -> Option<(EntryId, &T)> {
        match self.overtaken.first_key_value() {
            Some((id, value)) => Some((*id, value)),
            None => Some((EntryId(self.first), self.dense.front()?)),
        }
    }

    pub(crate) fn ids(&self) -> Vec<EntryId> {
        self.iter_from(EntryId(0)).map(|(id, _)| id).collect()
    }

    pub(crate) fn iter_from(&self, from: EntryId) -> impl Iterator<Item = (EntryId, &T)> {
        let skipped = (from.0.saturating_sub(self.first) as usize).min(self.dense.len());
        let dense = (self.first + skipped as u64..).map(EntryId).zip(self.dense.range(skipped..));
        self.overtaken.range(from..).map(|(id, value)| (*id, value)).chain(dense)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_window_behaves_like_an_ordered_map(steps in prop::collection::vec((any::<bool>(), 0u64..40), 0..120)) {
            let (mut window, mut map, mut next) = (Window::new(EntryId(3)), BTreeMap::new(), 3);
            for (pushes, id) in steps {
                let id = EntryId(id);
                if pushes {
                    window.push(next);
                    map.insert(EntryId(next), next);
                    next += 1;
                } else {
                    prop_assert_eq!(window.remove(id), map.remove(&id).is_some());
                }
                prop_assert_eq!(window.get(id), map.get(&id));
                prop_assert_eq!(window.get_mut(id), map.get_mut(&id));
                prop_assert_eq!(window.len(), map.len());
                prop_assert_eq!(window.oldest(), map.iter().next().map(|(id, value)| (*id, value)));
                prop_assert!(window.iter_from(id).eq(map.range(id..).map(|(id, value)| (*id, value))));
            }
        }
    }
}
