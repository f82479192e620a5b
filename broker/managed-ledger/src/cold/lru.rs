//! A small bounded cache that evicts the least recently used item first.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// See the module's text. Costs are bytes.
#[derive(Debug)]
pub(crate) struct Lru<K, V> {
    bytes_max: u64,
    contents: Mutex<Contents<K, V>>,
}

#[derive(Debug)]
struct Contents<K, V> {
    values: BTreeMap<K, Kept<V>>,
    /// Last use -> key.
    order: BTreeMap<u64, K>,
    clock: u64,
    bytes: u64,
}

#[derive(Debug)]
struct Kept<V> {
    value: V,
    bytes: u64,
    used: u64,
}

impl<K: Ord + Clone, V: Clone> Lru<K, V> {
    pub(crate) fn new(bytes_max: u64) -> Self {
        let contents =
            Contents { values: BTreeMap::new(), order: BTreeMap::new(), clock: 0, bytes: 0 };
        Self { bytes_max, contents: Mutex::new(contents) }
    }

    pub(crate) fn get(&self, key: &K) -> Option<V> {
        let mut contents = self.contents.lock();
        let contents = &mut *contents;
        let kept = contents.values.get_mut(key)?;
        contents.clock += 1;
        contents.order.remove(&kept.used);
        contents.order.insert(contents.clock, key.clone());
        kept.used = contents.clock;
        Some(kept.value.clone())
    }

    /// Keeps the value, unless it alone is over the bound.
    pub(crate) fn insert(&self, key: K, value: V, bytes: u64) {
        if bytes > self.bytes_max {
            return;
        }
        let mut contents = self.contents.lock();
        let contents = &mut *contents;
        contents.clock += 1;
        let used = contents.clock;
        if let Some(old) = contents.values.insert(key.clone(), Kept { value, bytes, used }) {
            contents.order.remove(&old.used);
            contents.bytes -= old.bytes;
        }
        contents.order.insert(used, key);
        contents.bytes += bytes;
        while contents.bytes > self.bytes_max
            && let Some((_, oldest)) = contents.order.pop_first()
        {
            contents.bytes -= contents.values.remove(&oldest).map_or(0, |kept| kept.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_item_is_evicted_and_the_bound_holds() {
        let lru = Lru::new(10);
        for key in 0..5 {
            lru.insert(key, key, 2);
        }
        assert_eq!(lru.get(&0), Some(0));
        lru.insert(5, 5, 4);
        assert_eq!((lru.get(&0), lru.get(&1), lru.get(&2)), (Some(0), None, None));
        lru.insert(5, 50, 4);
        assert_eq!((lru.get(&5), lru.get(&3)), (Some(50), Some(3)));
        lru.insert(6, 6, 11);
        assert_eq!(lru.get(&6), None);
        assert!(lru.contents.lock().bytes <= 10);
    }
}
