//! Raises the cluster's feature level once every node can read the formats that it allows (U2). Any broker does this, with a
//! compare-and-swap; until then nothing is stored that an older node would misread. An operator can hold the level to keep a
//! rollback possible (U4): the broker then registers with that level, as an older version would.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use geminga_base::{errors::Refusal, store_watch::read_all};
use geminga_metadata::{
    Cluster, Compare, KeyValue, Op, SharedStore, StoreError, Txn, TxnOutcome, keys, keys::ParsedKey,
};
use geminga_proto::{
    FEATURE_LEVEL, Feature,
    ids::Incarnation,
    storage::v1::{Available, Broker, Cookie},
};
use geminga_runtime::boxed;
use prost::Message;
use tokio::time::sleep;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Pause between two checks while the level is lower than this version's.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// The error message for a feature that the cluster's level does not allow yet.
#[must_use]
pub fn unavailable(feature: Feature) -> &'static str {
    match feature {
        Feature::Diskless => "diskless topics are not available until every node is upgraded",
        Feature::Kafka => {
            "Kafka clients and Kafka's partitioner are not available until every node is upgraded"
        }
        Feature::Pulsar => {
            "Pulsar clients and their settings are not available until every node is upgraded"
        }
        Feature::QueuePolicies => {
            "AMQP policies, virtual host settings, delayed exchanges and messages above 11 MiB are not available until every node is upgraded"
        }
        Feature::Queues => {
            "filters, priorities, expiry, length limits, inboxes and AMQP clients are not available until every node is upgraded"
        }
        Feature::Schemas => "schemas are not available until every node is upgraded",
        Feature::Splits => "segments cannot be split until every node is upgraded",
        Feature::Transactions => "transactions are not available until every node is upgraded",
        Feature::Workers => "worker streams are not available until every node is upgraded",
        _ => "this feature is not available until every node is upgraded",
    }
}

/// The cluster's feature level as this broker knows it: it says what may be stored. It never falls.
#[derive(Clone, Debug)]
pub struct FeatureLevel {
    level: Arc<AtomicU32>,
    /// This broker raises the level no further. Its registration holds back the other brokers, but lapses with its lease.
    max: u32,
}

impl FeatureLevel {
    /// Stores `level` in `shared`, which the lower layers read.
    pub fn new(shared: Arc<AtomicU32>, level: u32, max: u32) -> Self {
        shared.store(level, Ordering::Relaxed);
        Self { level: shared, max }
    }

    pub fn get(&self) -> u32 {
        self.level.load(Ordering::Relaxed)
    }

    /// Checks that data that needs this level may be stored. A broker learns of a raise a few seconds late, so it reads the store
    /// if the level seems too low.
    ///
    /// # Errors
    /// INVALID_REQUEST with this message and the current level; an error of the metadata store.
    pub async fn check(
        &self,
        needed: u32,
        message: &str,
        store: &SharedStore,
    ) -> Result<(), Refusal> {
        if needed > self.get() {
            self.refresh(store).await?;
        }
        match self.get() {
            level if needed > level => Err(Refusal::request(message).with("feature_level", level)),
            _ => Ok(()),
        }
    }

    #[boxed]
    async fn refresh(&self, store: &SharedStore) -> Result<(), Refusal> {
        let stored = store.get(&keys::cluster()).await?.1;
        let now = stored.and_then(|found| Cluster::decode(&found.value).ok());
        self.level.fetch_max(now.map_or(0, |cluster| cluster.feature_level), Ordering::Relaxed);
        Ok(())
    }

    /// As [`Self::check`], but first raises the level if every node allows it. For rare calls that an operator makes right after an
    /// upgrade.
    ///
    /// # Errors
    /// As [`Self::check`].
    #[boxed]
    pub async fn raise_and_check(
        &self,
        needed: u32,
        message: &str,
        store: &SharedStore,
    ) -> Result<(), Refusal> {
        if needed > self.get() {
            self.level.fetch_max(look(store, self.max, &mut Vec::new()).await?, Ordering::Relaxed);
        }
        self.check(needed, message, store).await
    }

    /// Keeps trying to raise the level until it is this version's.
    pub async fn keep_raised(self, store: SharedStore) {
        let mut known = Vec::new();
        while self.get() < FEATURE_LEVEL {
            match look(&store, self.max, &mut known).await {
                Ok(level) if level > self.get() => {
                    tracing::info!(level, "feature level raised");
                    self.level.store(level, Ordering::Relaxed);
                }
                Ok(_) => sleep(LOOK_EVERY).await,
                Err(error) => {
                    tracing::debug!(%error, "failed to check the feature level; will retry");
                    sleep(LOOK_EVERY).await;
                }
            }
        }
    }
}

/// Describes the hold, if there is one, for the cluster's status. A broker of this version that registered a lower level has one.
pub fn hold_advice(level: u32, brokers: &[KeyValue]) -> Option<String> {
    let hold = |item: &KeyValue| {
        let Some(ParsedKey::Broker(id)) = keys::parse(&item.key) else { return None };
        let broker = Broker::decode(&item.value[..]).ok()?;
        (broker.version == VERSION && broker.feature_level < FEATURE_LEVEL)
            .then_some((broker.feature_level, id))
    };
    let (holds, ids): (Vec<u32>, Vec<String>) = brokers.iter().filter_map(hold).unzip();
    let (max, ids) = (holds.into_iter().min()?, ids.join(", "));
    Some(if level > max {
        format!(
            "the feature level is already {level}, above cluster.feature_level_max = {max} on {ids}: the level never falls, so a version that knows only level {max} cannot start again"
        )
    } else {
        format!(
            "the feature level is held at {max} by cluster.feature_level_max on {ids}: remove that setting once you no longer need a rollback, and the level rises to {FEATURE_LEVEL}"
        )
    })
}

/// The cluster's level, raised if it can be. `known` has the brokers of the previous check. One that is missing since then counts once
/// more, because it may only have lost its lease (T26).
async fn look(store: &SharedStore, max: u32, known: &mut Vec<KeyValue>) -> Result<u32, StoreError> {
    let Some(stored) = store.get(&keys::cluster()).await?.1 else { return Ok(0) };
    let Ok(cluster) = Cluster::decode(&stored.value) else { return Ok(0) };
    if cluster.feature_level >= max {
        return Ok(cluster.feature_level);
    }
    let (_, mut brokers) = read_all(store, &keys::brokers()).await?;
    let mut missing = std::mem::replace(known, brokers.clone());
    missing.retain(|before| brokers.iter().all(|now| now.key != before.key));
    brokers.extend(missing);
    let (_, bookies) = read_all(store, &keys::availables()).await?;
    let (_, cookies) = read_all(store, &keys::cookies()).await?;
    let (_, lost) = read_all(store, &keys::losts()).await?;
    let level = common_level(&brokers, &bookies, &cookies, &lost).min(max);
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

/// The highest level that every node can read, at most this version's. A known bookie that is not registered may return in its old
/// version, so it counts as 0. A lost bookie that does not run, or one with a revoked incarnation, is ignored: an old version does
/// not start in a cluster of a higher level (U3).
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
        let known = there.iter().find(|bookie| bookie.incarnation == cookie.incarnation);
        if (is_lost && known.is_none()) || cookie.revoked.contains(&cookie.incarnation) {
            return FEATURE_LEVEL;
        }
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

    async fn level(store: &SharedStore, max: u32) -> u32 {
        look(store, max, &mut Vec::new()).await.expect("the store answers");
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
        assert_eq!(
            level(&store, FEATURE_LEVEL).await,
            released,
            "an older broker, and a bookie that is away"
        );
        put(&store, keys::broker("b"), broker(FEATURE_LEVEL)).await;
        assert_eq!(
            level(&store, FEATURE_LEVEL).await,
            released,
            "the bookie may come back as an older one"
        );
        put(&store, keys::lost(Incarnation(2)), Lost::default()).await;
        put(&store, keys::available("2"), bookie(2, released)).await;
        assert_eq!(level(&store, FEATURE_LEVEL).await, released, "it is lost, and still runs");
        store.txn(Txn::new().then(Op::Delete(keys::available("2")))).await.expect("deleted");
        assert_eq!(level(&store, 2).await, 2, "a hold needs no registration of its broker");
        assert_eq!(level(&store, FEATURE_LEVEL).await, FEATURE_LEVEL, "the other bookie is lost");
        assert_eq!(level(&store, 2).await, FEATURE_LEVEL, "a hold never lowers the level");
    }

    #[tokio::test]
    async fn an_older_broker_that_has_just_lost_its_lease_still_holds_the_level() {
        let store: SharedStore = Arc::new(MemoryStore::new());
        let random = Random::from_seed(1);
        let made = ensure_cluster(&store, &random, Timestamp(1), BUNDLES).await.expect("made");
        let older = Cluster { feature_level: 1, ..made }.encode();
        store.txn(Txn::new().then(Op::put(keys::cluster(), older))).await.expect("stored");
        for (id, feature_level) in [("new", FEATURE_LEVEL), ("old", 1)] {
            put(&store, keys::broker(id), Broker { feature_level, ..Broker::default() }).await;
        }
        let mut known = Vec::new();
        for expected in [1, 1, FEATURE_LEVEL] {
            assert_eq!(look(&store, FEATURE_LEVEL, &mut known).await.expect("read"), expected);
            store.txn(Txn::new().then(Op::Delete(keys::broker("old")))).await.expect("deleted");
        }
    }

    #[tokio::test]
    async fn advice_names_the_brokers_with_a_hold_but_not_those_of_an_older_version() {
        let store: SharedStore = Arc::new(MemoryStore::new());
        let advice_after = async |id: &str, version: &str, feature_level, level| {
            let broker = Broker { version: version.into(), feature_level, ..Broker::default() };
            put(&store, keys::broker(id), broker).await;
            hold_advice(level, &read_all(&store, &keys::brokers()).await.expect("read").1)
        };
        assert_eq!(advice_after("older", "0.1.0", 9, 9).await, None);
        assert_eq!(advice_after("free", VERSION, FEATURE_LEVEL, 9).await, None);
        let held = advice_after("held", VERSION, 9, 9).await.expect("advice");
        assert!(held.contains("held at 9 by cluster.feature_level_max on held:"), "{held}");
        let late = advice_after("held", VERSION, 9, 10).await.expect("advice");
        assert!(late.contains("is already 10"), "{late}");
    }
}
