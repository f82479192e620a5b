//! Change notifications by key: a change wakes only the followers of that key, however many others there are.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The followers of keys of one kind. Clones share them.
#[derive(Debug)]
pub(crate) struct Followers<K>(Arc<Mutex<State<K>>>);

#[derive(Debug)]
struct State<K> {
    number: u64,
    updates: BTreeMap<(K, u64), Arc<Notify>>,
}

/// Some keys, followed until this is dropped.
#[derive(Debug)]
pub(crate) struct Following<K: Ord> {
    followers: Followers<K>,
    keys: Vec<(K, u64)>,
}

impl<K> Clone for Followers<K> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K> Default for Followers<K> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(State { number: 0, updates: BTreeMap::new() })))
    }
}

impl<K: Clone + Ord> Followers<K> {
    /// From here on `updates` is notified of changes of these keys. Read the present state after this call, or a change is missed.
    pub(crate) fn follow(
        &self,
        keys: impl IntoIterator<Item = K>,
        updates: &Arc<Notify>,
    ) -> Following<K> {
        let mut state = self.0.lock();
        state.number += 1;
        let number = state.number;
        let keys: Vec<(K, u64)> = keys.into_iter().map(|key| (key, number)).collect();
        for key in &keys {
            state.updates.insert(key.clone(), Arc::clone(updates));
        }
        Following { followers: self.clone(), keys }
    }

    /// The keys that have followers.
    pub(crate) fn keys(&self) -> BTreeSet<K> {
        self.0.lock().updates.keys().map(|(key, _)| key.clone()).collect()
    }

    /// Wakes the followers of this key.
    pub(crate) fn tell(&self, key: &K) {
        let state = self.0.lock();
        let followers = state.updates.range((key.clone(), 0)..=(key.clone(), u64::MAX));
        followers.for_each(|(_, updates)| updates.notify_one());
    }

    /// Wakes all followers.
    pub(crate) fn tell_all(&self) {
        self.0.lock().updates.values().for_each(|updates| updates.notify_one());
    }
}

impl<K: Ord> Drop for Following<K> {
    fn drop(&mut self) {
        let mut state = self.followers.0.lock();
        for key in &self.keys {
            state.updates.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn news_of_a_key_wakes_those_who_follow_it_and_nobody_else() {
        let followers = Followers::default();
        let updates: [Arc<Notify>; 3] = Default::default();
        let _first = followers.follow([1, 2], &updates[0]);
        let second = followers.follow([2], &updates[1]);
        let _third = followers.follow([3], &updates[2]);
        let woken =
            || updates.each_ref().map(|updates| updates.notified().now_or_never().is_some());
        followers.tell(&2);
        assert_eq!(woken(), [true, true, false]);
        drop(second);
        followers.tell(&2);
        followers.tell(&4);
        assert_eq!(woken(), [true, false, false]);
        followers.tell_all();
        assert_eq!(woken(), [true, false, true]);
        drop(_third);
        assert_eq!(followers.0.lock().updates.len(), 2, "who left is forgotten");
    }
}
