//! A cache of `brokers/`, `draining/brokers/`, `pins` and `owners/`: the registered brokers, drain requests, pins and claims. It is only
//! a hint (MD2): it says where to send a client and which broker should have a bundle, never that a claim is held.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use geminga_base::{
    followers::{FollowedKeys, KeyFollowers},
    store_watch,
    store_watch::RangeUpdate,
};
use geminga_catalog::CatalogRecord;
use geminga_metadata::{
    BUNDLES, Change, Key, KeyValue, Revision, SharedStore, keys, keys::ParsedKey,
};
use geminga_proto::{
    ids::Bundle,
    storage::v1::{Broker, Claim},
};
use geminga_runtime::{counts::GlobalRwLock, tasks::Tasks, watch};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use crate::{
    BundlePins,
    placement::{ClusterMember, LEFT_TO_LAST_OWNER, PlacementView, Vacated, Verdict},
};

/// The time for which an ended claim is remembered.
const VACATED_KEPT: Duration = Duration::from_secs(2);
/// The same for an ended registration. It is longer than any lease.
const DEPARTED_KEPT: Duration = Duration::from_secs(3_600);

/// A claim as last seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachedClaim {
    pub broker: String,
    pub instance: Bytes,
    pub address: String,
    pub create_revision: Revision,
}

/// The cache. Clones share it.
#[derive(Clone, Debug)]
pub struct MembershipCache {
    me: Arc<(String, ClusterMember)>,
    store_watch: Arc<GlobalRwLock<Cached>>,
    version: watch::Sender<u64>,
    /// Followers of a bundle's owner. Every relayed call is one, so each bundle has its own lock.
    of_bundle: KeyFollowers<Bundle>,
    /// Ranges of the store that were read at least once.
    seen: watch::Sender<BTreeSet<Key>>,
}

#[derive(Debug)]
struct Cached {
    view: PlacementView,
    claims: BTreeMap<Bundle, CachedClaim>,
    vacated: BTreeMap<Bundle, Vacated>,
    /// Brokers whose last registration said that they drain.
    left_draining: BTreeSet<String>,
    /// The runs that are no longer registered, by instance: their address, and since when.
    departed: BTreeMap<Bytes, (String, Instant)>,
    stable_since: Instant,
    /// The highest number of brokers within [`DEPARTED_KEPT`], and when it ended.
    peak: Option<(usize, Instant)>,
}

impl MembershipCache {
    /// Starts to follow the store. This broker, `id`, always counts as registered.
    pub fn start(store: &SharedStore, id: String, member: ClusterMember, tasks: &Tasks) -> Self {
        let me = (id, member);
        let view =
            PlacementView { brokers: BTreeMap::from([me.clone()]), ..PlacementView::default() };
        let store_watch = Cached {
            view,
            claims: BTreeMap::new(),
            vacated: BTreeMap::new(),
            left_draining: BTreeSet::new(),
            departed: BTreeMap::new(),
            stable_since: Instant::now(),
            peak: None,
        };
        let this = Self {
            me: Arc::new(me),
            store_watch: Arc::new(GlobalRwLock::new(store_watch)),
            version: watch::Sender::new(0),
            of_bundle: KeyFollowers::sharded(BUNDLES, |bundle: &Bundle| bundle.0),
            seen: watch::Sender::new(BTreeSet::new()),
        };
        let watched = [
            ("broker watch", keys::brokers()),
            ("broker drain watch", keys::draining_brokers()),
            ("pin watch", keys::pins()),
            ("owner watch", keys::owners()),
        ];
        for (name, prefix) in watched {
            let (range, that) = (prefix.clone(), this.clone());
            let apply = move |seen: RangeUpdate<'_>| that.apply(&range, seen);
            tasks.spawn(name, store_watch::follow(store.clone(), prefix, apply));
        }
        this
    }

    /// Resolves when every range has been read once. Before that, this broker would assume that it is the only one. Cancel-safe.
    pub async fn caught_up(&self) {
        let mut seen = self.seen.subscribe();
        let _ended = seen.wait_for(|seen| seen.len() == 4).await;
    }

    /// Changes with every change of the cache.
    pub fn version(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// From here on `updates` is notified when one of these bundles may have got another owner.
    pub fn follow(
        &self,
        bundles: impl IntoIterator<Item = Bundle>,
        updates: &Arc<Notify>,
    ) -> FollowedKeys<Bundle> {
        self.of_bundle.follow(bundles, updates)
    }

    /// The registered brokers, and the operator's drain requests.
    pub fn view(&self) -> PlacementView {
        self.store_watch.read().view.clone()
    }

    /// Calls `look` with the view. It must not block.
    pub fn with<T>(&self, look: impl FnOnce(&PlacementView) -> T) -> T {
        look(&self.store_watch.read().view)
    }

    /// The time of the last change in the set of brokers.
    pub fn stable_since(&self) -> Instant {
        self.store_watch.read().stable_since
    }

    /// Whether this run of a broker is registered.
    pub fn is_registered(&self, broker: &str, instance: &Bytes) -> bool {
        let store_watch = self.store_watch.read();
        store_watch.view.brokers.get(broker).is_some_and(|member| member.instance == *instance)
    }

    /// The time at which this run lost its registration; none if it has one, or was never seen with one.
    pub fn departed_at(&self, instance: &[u8]) -> Option<Instant> {
        self.store_watch.read().departed.get(instance).map(|(_, at)| *at)
    }

    /// The address of a run that is registered, or was until less than `within` ago.
    pub fn address_of(&self, instance: &[u8], within: Duration) -> Option<String> {
        let Cached { view, departed, .. } = &*self.store_watch.read();
        let registered = view.brokers.values().find(|member| member.instance[..] == *instance);
        let recent = departed.get(instance).filter(|(_, at)| at.elapsed() < within);
        registered.map(|member| &member.address).or(recent.map(|(address, _)| address)).cloned()
    }

    /// Resolves when the broker at this address, the bundle's owner, has lost its registration and has not come back in time (O3).
    pub async fn gone(&self, bundle: Bundle, address: &str) {
        let news = Arc::new(Notify::new());
        let _following = self.follow([bundle], &news);
        let name = || {
            let brokers = &self.store_watch.read().view.brokers;
            brokers.iter().find(|(_, one)| one.address == address).map(|(id, _)| id.clone())
        };
        // The store may have named a broker that is not cached yet.
        while name().is_none() {
            news.notified().await;
        }
        while let Some(id) = name() {
            news.notified().await;
            if name().is_none() && !self.store_watch.read().left_draining.contains(&id) {
                sleep(LEFT_TO_LAST_OWNER).await;
            }
        }
    }

    /// The claim on a bundle.
    pub fn claim_of(&self, bundle: Bundle) -> Option<CachedClaim> {
        self.store_watch.read().claims.get(&bundle).cloned()
    }

    /// The claims of other registered brokers on these bundles.
    pub(crate) fn claims_of_others(
        &self,
        bundles: BTreeSet<Bundle>,
    ) -> BTreeMap<Bundle, CachedClaim> {
        let store_watch = self.store_watch.read();
        let claim = |bundle| Some((bundle, store_watch.claim_of_other(bundle, &self.me.1)?));
        bundles.into_iter().filter_map(claim).collect()
    }

    /// A number for each bundle, which is the same for those that one broker claims, and for those without a claim.
    pub(crate) fn number_owners(&self, bundles: impl Iterator<Item = Bundle>) -> Vec<usize> {
        let store_watch = self.store_watch.read();
        let mut numbers: BTreeMap<Option<&str>, usize> = BTreeMap::new();
        let mut numbered = Vec::with_capacity(bundles.size_hint().0);
        for bundle in bundles {
            let broker = store_watch.claims.get(&bundle).map(|claim| claim.broker.as_str());
            let next = numbers.len();
            numbered.push(*numbers.entry(broker).or_insert(next));
        }
        numbered
    }

    /// The claim of another registered broker on this bundle.
    pub(crate) fn claim_of_other(&self, bundle: Bundle) -> Option<CachedClaim> {
        self.store_watch.read().claim_of_other(bundle, &self.me.1)
    }

    /// The bundles whose cached claim belongs to this run of the broker.
    pub(crate) fn claimed_here(&self) -> Vec<Bundle> {
        let store_watch = self.store_watch.read();
        let own =
            store_watch.claims.iter().filter(|(_, claim)| claim.instance == self.me.1.instance);
        own.map(|(bundle, _)| *bundle).collect()
    }

    /// Whether another instance has claimed one of these bundles.
    pub(crate) fn any_foreign(&self, mine: impl IntoIterator<Item = (Bundle, Revision)>) -> bool {
        let store_watch = self.store_watch.read();
        mine.into_iter().any(|(bundle, revision)| {
            store_watch.claims.get(&bundle).is_some_and(|claim| {
                claim.instance != self.me.1.instance && claim.create_revision > revision
            })
        })
    }

    /// The preferred owner of a bundle, with or without this broker among the candidates.
    pub fn preferred(&self, bundle: Bundle, not_me: bool) -> Option<(String, ClusterMember)> {
        let store_watch = self.store_watch.read();
        let without = not_me.then_some(self.me.0.as_str());
        store_watch.view.preferred(bundle, without).map(|(id, member)| (id.clone(), member.clone()))
    }

    /// This broker's decision about an unclaimed bundle.
    pub(crate) fn unclaimed(&self, bundle: Bundle) -> Verdict {
        let store_watch = self.store_watch.read();
        store_watch.view.unclaimed(
            &self.me.0,
            bundle,
            store_watch.vacated.get(&bundle),
            Instant::now(),
        )
    }

    /// The number of brokers, including those that have left within the last hour and were not replaced.
    pub fn usual_count(&self) -> usize {
        let store_watch = self.store_watch.read();
        store_watch.view.brokers.len().max(store_watch.recent_peak())
    }

    /// Whether the operator has asked this broker to drain.
    pub(crate) fn wished_away(&self) -> bool {
        self.store_watch.read().view.wishes.contains(&self.me.0)
    }

    fn apply(&self, prefix: &Key, seen: RangeUpdate<'_>) {
        let mut store_watch = self.store_watch.write();
        let before = store_watch.view.clone();
        let (mut claimed, anew) = (BTreeSet::new(), matches!(seen, RangeUpdate::All(..)));
        match seen {
            RangeUpdate::All(all, _) => {
                store_watch.keep_only(prefix, all);
                all.iter().for_each(|item| store_watch.put(item));
                self.seen.send_if_modified(|seen| seen.insert(prefix.clone()));
            }
            RangeUpdate::Changes(changes) => {
                for change in changes {
                    let key = match change {
                        Change::Put(item) => {
                            store_watch.put(item);
                            &item.key
                        }
                        Change::Deleted { key, .. } => {
                            store_watch.delete(key);
                            key
                        }
                    };
                    if let Some(ParsedKey::Owner(bundle)) = keys::parse(key) {
                        claimed.insert(bundle);
                    }
                }
            }
        }
        let (id, own) = &*self.me;
        store_watch.view.brokers.entry(id.clone()).or_insert_with(|| own.clone());
        // The preferred owner of an unclaimed bundle depends on the registered brokers.
        let view = &store_watch.view;
        let moved = view.brokers != before.brokers || view.wishes != before.wishes;
        // A pin concerns only its own bundle.
        if !Arc::ptr_eq(&view.pins, &before.pins) {
            claimed.extend(view.pins.differences(&before.pins));
        }
        if moved {
            store_watch.stable_since = Instant::now();
            store_watch.note_departures(&before);
            if before.brokers.len() >= store_watch.recent_peak() {
                store_watch.peak = Some((before.brokers.len(), Instant::now()));
            }
        }
        store_watch.vacated.retain(|_, vacated| vacated.at.elapsed() < VACATED_KEPT);
        drop(store_watch);
        self.version.send_modify(|version| *version += 1);
        if moved || anew {
            self.of_bundle.tell_all();
        } else {
            claimed.iter().for_each(|bundle| self.of_bundle.tell(bundle));
        }
    }
}

impl Cached {
    fn claim_of_other(&self, bundle: Bundle, me: &ClusterMember) -> Option<CachedClaim> {
        let claim = self.claims.get(&bundle)?;
        let member = self.view.brokers.get(&claim.broker)?;
        (claim.instance == member.instance && claim.instance != me.instance).then(|| claim.clone())
    }

    fn recent_peak(&self) -> usize {
        self.peak.filter(|(_, at)| at.elapsed() < DEPARTED_KEPT).map_or(0, |(count, _)| count)
    }

    fn put(&mut self, item: &KeyValue) {
        match keys::parse(&item.key) {
            Some(ParsedKey::Broker(id)) => {
                let Ok(broker) = Broker::decode_value(item) else { return };
                let addresses = crate::presence::addresses_of(&broker);
                let Broker { instance, address, zone, draining, .. } = broker;
                if draining {
                    self.left_draining.insert(id.clone());
                    // The watch of claims may be ahead of that of registrations.
                    self.vacated.values_mut().for_each(|vacated| vacated.given |= vacated.by == id);
                } else {
                    self.left_draining.remove(&id);
                }
                self.view
                    .brokers
                    .insert(id, ClusterMember { instance, address, addresses, zone, draining });
            }
            Some(ParsedKey::DrainingBroker(id)) => drop(self.view.wishes.insert(id)),
            Some(ParsedKey::Pins) => self.view.pins = Arc::new(BundlePins::read(item)),
            Some(ParsedKey::Owner(bundle)) => {
                let Ok(Claim { broker, instance, address, .. }) = Claim::decode_value(item) else {
                    return;
                };
                let create_revision = item.create_revision;
                let seen = CachedClaim { broker, instance, address, create_revision };
                self.vacated.remove(&bundle);
                self.claims.insert(bundle, seen);
            }
            _ => {}
        }
    }

    fn delete(&mut self, key: &Key) {
        match keys::parse(key) {
            Some(ParsedKey::Broker(id)) => drop(self.view.brokers.remove(&id)),
            Some(ParsedKey::DrainingBroker(id)) => drop(self.view.wishes.remove(&id)),
            Some(ParsedKey::Pins) => self.view.pins = Arc::default(),
            Some(ParsedKey::Owner(bundle)) => self.vacate(bundle),
            _ => {}
        }
    }

    fn note_departures(&mut self, before: &PlacementView) {
        for member in before.brokers.values() {
            self.departed.insert(member.instance.clone(), (member.address.clone(), Instant::now()));
        }
        for member in self.view.brokers.values() {
            self.departed.remove(&member.instance);
        }
        self.departed.retain(|_, (_, at)| at.elapsed() < DEPARTED_KEPT);
    }

    fn vacate(&mut self, bundle: Bundle) {
        let Some(CachedClaim { broker: by, .. }) = self.claims.remove(&bundle) else { return };
        let given = self.view.drains(&by) || self.left_draining.contains(&by);
        self.vacated.insert(bundle, Vacated { by, at: Instant::now(), given });
    }

    /// Forgets what a full read of the range does not show.
    fn keep_only(&mut self, prefix: &Key, all: &[KeyValue]) {
        if *prefix == keys::brokers() {
            self.view.brokers.clear();
        } else if *prefix == keys::draining_brokers() {
            self.view.wishes.clear();
        } else if *prefix == keys::pins() {
            self.view.pins = Arc::default();
        } else {
            let stand: BTreeSet<&Key> = all.iter().map(|item| &item.key).collect();
            let known: Vec<Bundle> = self.claims.keys().copied().collect();
            known
                .into_iter()
                .filter(|b| !stand.contains(&keys::owner(*b)))
                .for_each(|b| self.vacate(b));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use geminga_metadata::{MemoryStore, Op, Txn, TxnOutcome};

    use super::*;
    use crate::BundlePin;

    #[tokio::test(start_paused = true)]
    async fn a_broker_that_has_left_counts_for_an_hour() {
        let (store, tasks): (SharedStore, _) = (Arc::new(MemoryStore::new()), Tasks::new("test"));
        let members =
            MembershipCache::start(&store, "a".to_owned(), ClusterMember::default(), &tasks);
        let value = Broker { format: 1, ..Broker::default() }.encode_value();
        for change in [Op::put(keys::broker("b"), value), Op::Delete(keys::broker("b"))] {
            store.txn(Txn::new().then(change)).await.expect("stored");
            sleep(DEPARTED_KEPT / 2).await;
            assert_eq!(members.usual_count(), 2);
        }
        sleep(DEPARTED_KEPT).await;
        assert_eq!(members.usual_count(), 1);
        tasks.abort();
    }

    #[tokio::test(start_paused = true)]
    async fn the_followers_of_two_bundles_share_no_lock_and_all_hear_of_a_new_broker() {
        let (store, tasks): (SharedStore, _) = (Arc::new(MemoryStore::new()), Tasks::new("test"));
        let members =
            MembershipCache::start(&store, "a".to_owned(), ClusterMember::default(), &tasks);
        members.caught_up().await;
        let followed = [0, BUNDLES - 1].map(|number| (Bundle(number), Arc::new(Notify::new())));
        let _following = followed.each_ref().map(|(bundle, news)| members.follow([*bundle], news));
        let value = Broker { format: 1, ..Broker::default() }.encode_value();
        store.txn(Txn::new().then(Op::put(keys::broker("b"), value))).await.expect("stored");
        assert!(!members.of_bundle.share_a_lock(&followed[0].0, &followed[1].0));
        for (_, news) in &followed {
            tokio::time::timeout(Duration::from_secs(60), news.notified()).await.expect("woken");
        }
        tasks.abort();
    }

    #[tokio::test(start_paused = true)]
    async fn a_pin_wakes_only_its_bundle_and_is_no_change_of_the_brokers() {
        let (store, tasks): (SharedStore, _) = (Arc::new(MemoryStore::new()), Tasks::new("test"));
        let members =
            MembershipCache::start(&store, "a".to_owned(), ClusterMember::default(), &tasks);
        members.caught_up().await;
        let (stable_since, before) = (members.stable_since(), members.view().pins);
        let (pinned, other) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let _following =
            (members.follow([Bundle(1)], &pinned), members.follow([Bundle(2)], &other));
        sleep(Duration::from_secs(1)).await;
        let pins = BTreeMap::from([(Bundle(1), BundlePin { broker: "b".to_owned(), at_ms: 7 })]);
        store.txn(before.replace_with(pins.clone())).await.expect("stored");
        tokio::time::timeout(Duration::from_secs(60), pinned.notified()).await.expect("woken");
        assert_eq!(members.view().pins.by_bundle, pins);
        assert_eq!(members.stable_since(), stable_since);
        assert!(other.notified().now_or_never().is_none());
        let outdated = store.txn(before.replace_with(BTreeMap::new())).await.expect("answered");
        assert!(matches!(outdated, TxnOutcome::Conflict { .. }), "a second leader changes nothing");
        tasks.abort();
    }
}
