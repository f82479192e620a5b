//! Decides which object stores are the cluster's, for tiering and for backups (X7), and reports a broker that sees another one.
//! The code that writes to a store checks its marker itself (X6).
//!
//! A broker whose marker is not the recorded one publishes it as its *vote*, and records it if [`may_adopt`] allows that.

use std::{collections::BTreeSet, time::Duration};

use geminga_base::{errors::Refusal, storage_errors, store_watch::read_all};
use geminga_managed_ledger::{
    ColdStorage, TierError, marker,
    marker::{Contents, Purpose, Record},
    staging,
};
use geminga_metadata::{
    Compare, KeyValue, LeaseKeeper, Op, RangeRequest, SharedStore, Txn, TxnOutcome, keys,
    keys::ParsedKey,
};
use geminga_proto::Feature;
use geminga_runtime::{boxed, tasks::Tasks};
use tokio::time::{sleep, timeout};

use crate::context::{BrokerContext, SharedContext};

/// The time that a request waits for the check of the marker.
const CHECK_WAIT_MAX: Duration = Duration::from_secs(5);

/// Starts the checks of this broker's object stores; they end with `tasks`.
pub fn start(shared: &SharedContext, lease: &LeaseKeeper, tasks: &Tasks) {
    let backups = shared.config.backups.as_ref().map(|backups| backups.storage.cold_storage());
    let tier = shared.ownership.managed().cold_storage();
    for (purpose, cold) in [(Purpose::Tier, tier), (Purpose::Backup, backups)] {
        let Some(cold) = cold.cloned() else { continue };
        let (shared, lease) = (shared.clone(), lease.clone());
        tasks.spawn("object store", Voter { shared, lease, purpose, cold, has_voted: false }.run());
    }
}

/// The brokers that see a store.
#[derive(Clone, Copy, Debug)]
struct Support {
    votes: usize,
    /// All registered brokers.
    brokers: usize,
}

impl Support {
    fn is_majority(self) -> bool {
        2 * self.votes > self.brokers
    }
}

/// Whether the store at `url` becomes the cluster's, in place of the recorded one. Pure.
fn may_adopt(
    recorded: Option<&Record>,
    purpose: Purpose,
    url: &str,
    support: Support,
    contents: Contents,
) -> bool {
    let known = recorded.filter(|recorded| !recorded.url.is_empty());
    match contents {
        Contents::LacksMessages => false,
        Contents::Found | Contents::Unused if known.is_none() => true,
        Contents::Found => support.is_majority(),
        // Objects may have been lost before there were markers, and then no store has all of them.
        Contents::LacksSomeMessages => known.is_none() && support.is_majority(),
        Contents::LacksCopies if known.is_none() && purpose == Purpose::Backup => {
            support.is_majority()
        }
        // A store without the cluster's objects that one broker alone sees at the old URL may be a missing mount.
        Contents::Unused | Contents::LacksCopies => {
            support.is_majority()
                && (support.votes > 1 || known.is_some_and(|known| known.url != url))
        }
    }
}

/// A broker's view of one object store.
struct Voter {
    shared: SharedContext,
    lease: LeaseKeeper,
    purpose: Purpose,
    cold: ColdStorage,
    has_voted: bool,
}

impl Voter {
    async fn run(mut self) {
        let (purpose, interval) = (self.purpose.as_str(), self.shared.config.marker_interval);
        while self.shared.feature_level.get() < Feature::ObjectStoreMarkers.level() {
            sleep(interval).await;
        }
        let mut was_wrong = false;
        loop {
            match Box::pin(self.look()).await {
                Ok(()) if was_wrong => {
                    was_wrong = false;
                    self.shared.metrics.wrong_object_stores.dec();
                    tracing::info!(purpose, "this broker sees the cluster's object store again");
                }
                Err(TierError::WrongStore(why)) if !was_wrong => {
                    was_wrong = true;
                    self.shared.metrics.wrong_object_stores.inc();
                    tracing::error!(purpose, why, "this broker does not use its object store");
                }
                Ok(()) | Err(TierError::WrongStore(_)) => {}
                Err(error) => {
                    tracing::info!(purpose, %error, "failed to check the object store; will retry");
                }
            }
            sleep(interval).await;
        }
    }

    fn store(&self) -> &SharedStore {
        self.shared.catalog.store()
    }

    /// Ok if this broker's store is the cluster's, or has become it.
    async fn look(&mut self) -> Result<(), TierError> {
        let id = match self.cold.mark(&self.shared.random).await {
            Ok(id) => id,
            // A mount point without its mount is often read-only.
            Err(unmarked) => {
                let checked = marker::check(self.store(), self.purpose, Some(&self.cold)).await;
                if let Err(TierError::WrongStore(_)) = checked {
                    self.vote(Some(String::new())).await?;
                }
                return checked.and(Err(unmarked));
            }
        };
        let (own, key) = (Record { id, url: self.cold.url().to_owned() }, self.purpose.key());
        loop {
            let found = self.store().get(&key).await?.1;
            let next = match found.as_ref().map(|found| Record::decode(&found.value)) {
                Some(recorded) if recorded.id == own.id => {
                    self.vote(None).await?;
                    // Brokers may mount a directory at different paths, so only a single one records a move.
                    if recorded.url == own.url
                        || (!recorded.url.is_empty() && self.support(&own.id).await?.brokers > 1)
                    {
                        return Ok(());
                    }
                    own.clone()
                }
                recorded => {
                    self.vote(Some(own.id.clone())).await?;
                    self.successor(recorded, &own).await?
                }
            };
            let unchanged = match found {
                Some(found) => Compare::ModRevision(key.clone(), found.mod_revision),
                None => Compare::Absent(key.clone()),
            };
            let txn = Txn::new().when(unchanged).then(Op::put(key.clone(), next.encode()));
            if let TxnOutcome::Done(_) = self.store().txn(txn).await?
                && next == own
            {
                let (purpose, url, id) = (self.purpose.as_str(), &own.url, &own.id);
                tracing::info!(purpose, url, id, "recorded the cluster's object store");
            }
        }
    }

    /// The record that replaces one with another marker than this broker's.
    async fn successor(&self, recorded: Option<Record>, own: &Record) -> Result<Record, TierError> {
        let support = self.support(&own.id).await?;
        let allows =
            |contents| may_adopt(recorded.as_ref(), self.purpose, &own.url, support, contents);
        // The search for objects may read all ledger lists, so it is skipped if no result would help.
        if allows(Contents::Found) && allows(self.contents(recorded.as_ref()).await?) {
            return Ok(own.clone());
        }
        match recorded {
            Some(recorded) => Err(self.cold.is_not(self.purpose, &recorded)),
            // The cluster's objects are elsewhere. Without a record, every store would pass for the cluster's.
            None => Ok(Record { id: marker::new_id(&self.shared.random), url: String::new() }),
        }
    }

    async fn contents(&self, recorded: Option<&Record>) -> Result<Contents, TierError> {
        // Before a store is recorded, a pin may be ahead of the first upload.
        let is_known = recorded.is_some_and(|recorded| !recorded.url.is_empty());
        if self.purpose == Purpose::Tier && is_known && self.lacks_staging_objects().await? {
            return Ok(Contents::LacksMessages);
        }
        match (self.purpose, &self.shared.config.backups) {
            (Purpose::Backup, Some(backups)) => backups.storage.contents(self.store()).await,
            _ => self.shared.ownership.managed().tier_contents().await,
        }
    }

    /// Whether ledgers may refer to staging objects (DL2), and this store has none.
    async fn lacks_staging_objects(&self) -> Result<bool, TierError> {
        let pins = RangeRequest { prefix: keys::staging_pins(), after: None, limit: 1, at: None };
        Ok(!self.store().range(pins).await?.items.is_empty()
            && self.cold.folders(staging::FOLDER).await?.is_empty())
    }

    /// Publishes this broker's vote, or withdraws it.
    async fn vote(&mut self, id: Option<String>) -> Result<(), TierError> {
        let key = keys::object_store_vote(self.purpose.as_str(), &self.shared.config.id);
        match (id, self.lease.current()) {
            (Some(id), lease @ Some(_)) => {
                self.has_voted = true;
                let put = Op::Put { key, value: id.into(), lease };
                self.store().txn(Txn::new().then(put)).await?;
            }
            (None, _) if self.has_voted => {
                self.store().txn(Txn::new().then(Op::Delete(key))).await?;
                self.has_voted = false;
            }
            _ => {}
        }
        Ok(())
    }

    async fn support(&self, id: &str) -> Result<Support, TierError> {
        let all = read_all(self.store(), &keys::object_stores()).await?.1;
        let brokers = read_all(self.store(), &keys::brokers()).await?.1;
        let brokers: BTreeSet<_> = brokers.into_iter().map(|item| item.key).collect();
        let votes = votes(&all, self.purpose).into_iter();
        let votes = votes.filter(|(by, vote)| vote == id && brokers.contains(&keys::broker(by)));
        Ok(Support { votes: votes.count(), brokers: brokers.len() })
    }
}

/// The votes among these keys, each as its broker and the id of its marker.
fn votes(all: &[KeyValue], purpose: Purpose) -> Vec<(String, String)> {
    let vote = |item: &KeyValue| match keys::parse(&item.key) {
        Some(ParsedKey::ObjectStoreVote(of, broker)) if of == purpose.as_str() => {
            Some((broker, String::from_utf8_lossy(&item.value).into_owned()))
        }
        _ => None,
    };
    all.iter().filter_map(vote).collect()
}

/// Names the brokers with a wrong store, for the cluster's status. `all` are the keys below [`keys::object_stores`].
pub fn advice(all: &[KeyValue]) -> Vec<String> {
    let advise = |purpose: Purpose| {
        let recorded = Record::decode(&all.iter().find(|item| item.key == purpose.key())?.value);
        let wrong = votes(all, purpose).into_iter().filter(|(_, id)| *id != recorded.id);
        let (brokers, name) = (Vec::from_iter(wrong.map(|(by, _)| by)), purpose.as_str());
        let advice = format!(
            "the {name}.url of {} is not the cluster's object store, so nothing is written there: mount it or correct the setting; the broker's log has the details",
            brokers.join(", ")
        );
        (!brokers.is_empty()).then_some(advice)
    };
    Purpose::ALL.into_iter().filter_map(advise).collect()
}

/// Refuses work on cold storage if that is certainly not the cluster's. The work itself reports a store that does not answer.
///
/// # Errors
/// NO_COLD_STORAGE.
#[boxed]
pub(crate) async fn refuse_wrong_tier(context: &BrokerContext) -> Result<(), Refusal> {
    match timeout(CHECK_WAIT_MAX, context.ownership.managed().check_tier()).await {
        Ok(Err(wrong @ TierError::WrongStore(_))) => {
            Err(storage_errors::of_tier(&wrong).with("broker", &context.config.id))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Contents::*, *};

    #[test]
    fn a_store_is_adopted_by_its_objects_and_a_majority_and_never_for_a_missing_mount() {
        let at = |url: &str| Some(Record { id: "old".to_owned(), url: url.to_owned() });
        let adopted = |recorded: Option<Record>, votes: usize, brokers: usize| {
            let support = Support { votes, brokers };
            let all = [Unused, Found, LacksCopies, LacksSomeMessages, LacksMessages].into_iter();
            Vec::from_iter(
                all.filter(|it| may_adopt(recorded.as_ref(), Purpose::Tier, "here", support, *it)),
            )
        };
        for unknown in [None, at("")] {
            assert_eq!(adopted(unknown.clone(), 1, 3), [Unused, Found]);
            assert_eq!(adopted(unknown.clone(), 1, 1), [Unused, Found, LacksSomeMessages]);
            let alone = Support { votes: 1, brokers: 1 };
            assert!(may_adopt(unknown.as_ref(), Purpose::Backup, "here", alone, LacksCopies));
        }
        assert_eq!(adopted(at("elsewhere"), 1, 2), []);
        assert_eq!(adopted(at("here"), 2, 4), []);
        assert_eq!(adopted(at("here"), 2, 3), [Unused, Found, LacksCopies]);
        assert_eq!(adopted(at("elsewhere"), 1, 1), [Unused, Found, LacksCopies]);
        assert_eq!(adopted(at("here"), 1, 1), [Found]);
    }
}
