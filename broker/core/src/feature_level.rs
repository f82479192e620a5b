//! Raises the cluster's feature level once every member can read what it allows (U2). Any broker does it, by a CAS; until then
//! nobody stores anything that an older member would misread.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use geminga_metadata::{
    Cluster, Compare, KeyValue, Op, SharedStore, StoreError, Txn, TxnOutcome, keys,
};
use geminga_proto::{
    FEATURE_LEVEL,
    ids::Incarnation,
    storage::v1::{Available, Broker, Cookie},
};
use prost::Message;
use tokio::time::sleep;

use crate::{errors::Refusal, mirror::read_all};

/// Pause between two looks while the level is lower than this version's.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// The cluster's feature level as this broker knows it: it says what may be stored. It never falls.
#[derive(Clone, Debug)]
pub struct FeatureLevel(Arc<AtomicU32>);

impl FeatureLevel {
    /// What is shared with whoever stores things at a lower floor.
    pub fn new(shared: Arc<AtomicU32>, level: u32) -> Self {
        shared.store(level, Ordering::Relaxed);
        Self(shared)
    }

    pub fn get(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    /// Whether what needs this level may be stored. A broker hears of a raise some seconds late: where the level seems too low, the
    /// store is asked.
    ///
    /// # Errors
    /// INVALID_REQUEST in these words, with the level that stands; what the store answers.
    pub async fn check(
        &self,
        needed: u32,
        words: &str,
        store: &SharedStore,
    ) -> Result<(), Refusal> {
        if needed > self.get() {
            let stored = store.get(&keys::cluster()).await?.1;
            let now = stored.and_then(|found| Cluster::decode(&found.value).ok());
            self.0.fetch_max(now.map_or(0, |cluster| cluster.feature_level), Ordering::Relaxed);
        }
        match self.get() {
            level if needed > level => Err(Refusal::request(words).with("feature_level", level)),
            _ => Ok(()),
        }
    }

    /// As [`Self::check`], but first raises the level if every member allows it: for rare calls that an operator makes right after
    /// an upgrade.
    ///
    /// # Errors
    /// The same.
    pub async fn raise_and_check(
        &self,
        needed: u32,
        words: &str,
        store: &SharedStore,
    ) -> Result<(), Refusal> {
        if needed > self.get() {
            self.0.fetch_max(look(store).await?, Ordering::Relaxed);
        }
        self.check(needed, words, store).await
    }

    /// Looks until the level is this version's.
    pub async fn keep_raised(self, store: SharedStore) {
        while self.get() < FEATURE_LEVEL {
            match look(&store).await {
                Ok(level) if level > self.get() => {
                    tracing::info!(level, "feature level raised");
                    self.0.store(level, Ordering::Relaxed);
                }
                Ok(_) => sleep(LOOK_EVERY).await,
                Err(error) => {
                    tracing::debug!(%error, "feature level is looked at again");
                    sleep(LOOK_EVERY).await;
                }
            }
        }
    }
}

/// The cluster's level, raised if it can be.
async fn look(store: &SharedStore) -> Result<u32, StoreError> {
    let Some(stored) = store.get(&keys::cluster()).await?.1 else { return Ok(0) };
    let Ok(cluster) = Cluster::decode(&stored.value) else { return Ok(0) };
    if cluster.feature_level >= FEATURE_LEVEL {
        return Ok(cluster.feature_level);
    }
    let (_, brokers) = read_all(store, &keys::brokers()).await?;
    let (_, bookies) = read_all(store, &keys::availables()).await?;
    let (_, cookies) = read_all(store, &keys::cookies()).await?;
    let (_, lost) = read_all(store, &keys::losts()).await?;
    let level = common_level(&brokers, &bookies, &cookies, &lost);
    if level <= cluster.feature_level {
        return Ok(cluster.feature_level);
    }
    let raised = Cluster { feature_level: level, ..cluster }.encode();
    let txn = Txn::new()
        .when(Compare::ModRevision(keys::cluster(), stored.mod_revision))
        .then(Op::put(keys::cluster(), raised));
    Ok(match store.txn(txn).await? {
        TxnOutcome::Done(_) => level,
        TxnOutcome::Conflict { .. } => cluster.feature_level,
    })
}

/// The highest level that every member can read, at most this version's. A known bookie that is not registered may come back in
/// its old version, so it counts as 0. One that is lost or whose incarnation is revoked does not count: in an old version it
/// does not start in a cluster of a higher level (U3).
fn common_level(
    brokers: &[KeyValue],
    bookies: &[KeyValue],
    cookies: &[KeyValue],
    lost: &[KeyValue],
) -> u32 {
    // A record that cannot be read is from a newer version, or damaged: in both cases the level stays.
    let of_broker =
        |item: &KeyValue| Broker::decode(&item.value[..]).map_or(0, |b| b.feature_level);
    let there: Vec<Available> =
        bookies.iter().filter_map(|item| Available::decode(&item.value[..]).ok()).collect();
    let of_bookie = |item: &KeyValue| {
        let Ok(cookie) = Cookie::decode(&item.value[..]) else { return 0 };
        let is_lost =
            lost.iter().any(|item| item.key == keys::lost(Incarnation(cookie.incarnation)));
        if is_lost || cookie.revoked.contains(&cookie.incarnation) {
            return FEATURE_LEVEL;
        }
        let known = there.iter().find(|bookie| bookie.incarnation == cookie.incarnation);
        known.map_or(0, |bookie| bookie.feature_level)
    };
    let levels = brokers.iter().map(of_broker).chain(cookies.iter().map(of_bookie));
    levels.min().unwrap_or(0).min(FEATURE_LEVEL)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use geminga_metadata::{BUNDLES, MemoryStore, ensure_cluster};
    use geminga_proto::storage::v1::Lost;
    use geminga_runtime::{clock::Timestamp, random::Random};

    use super::*;

    async fn put(store: &SharedStore, key: geminga_metadata::Key, value: impl Message) {
        let txn = Txn::new().then(Op::put(key, value.encode_to_vec()));
        store.txn(txn).await.expect("the store answers");
    }

    async fn level(store: &SharedStore) -> u32 {
        look(store).await.expect("the store answers");
        let (_, found) = store.get(&keys::cluster()).await.expect("the store answers");
        Cluster::decode(&found.expect("made").value).expect("sound").feature_level
    }

    fn bookie(incarnation: u32, feature_level: u32) -> Available {
        Available { format: 1, incarnation, feature_level, ..Available::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn the_level_rises_when_the_last_member_can_read_it() {
        let store: SharedStore = Arc::new(MemoryStore::new());
        let now = Timestamp(1);
        let made = ensure_cluster(&store, &Random::from_seed(1), now, BUNDLES).await.expect("made");
        let released = 1;
        let older = Cluster { feature_level: released, ..made }.encode();
        store.txn(Txn::new().then(Op::put(keys::cluster(), older))).await.expect("stored");
        let broker = |feature_level| Broker { format: 1, feature_level, ..Broker::default() };
        put(&store, keys::broker("a"), broker(FEATURE_LEVEL)).await;
        put(&store, keys::broker("b"), broker(0)).await;
        for incarnation in [1, 2] {
            let cookie = Cookie { format: 1, incarnation, ..Cookie::default() };
            put(&store, keys::cookie(&format!("{incarnation}")), cookie).await;
        }
        put(&store, keys::available("1"), bookie(1, FEATURE_LEVEL)).await;
        assert_eq!(level(&store).await, released, "an older broker, and a bookie that is away");
        put(&store, keys::broker("b"), broker(FEATURE_LEVEL)).await;
        assert_eq!(level(&store).await, released, "the bookie may come back as an older one");
        put(&store, keys::lost(Incarnation(2)), Lost::default()).await;
        assert_eq!(level(&store).await, FEATURE_LEVEL, "the other bookie is lost");
    }
}
