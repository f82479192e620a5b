//! Backups of the metadata store. One broker writes them every few minutes, and soon after a change that a restore could not find
//! elsewhere. Bookies keep deleted ledgers until a backup has recorded the deletion.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use geminga_base::{config::BackupConfig, store_watch::change_after};
use geminga_core::context::SharedContext;
use geminga_managed_ledger::{
    TierError,
    backups::{BackupFile, BackupFileError, BackupStorage},
};
use geminga_metadata::{
    BackupReader, Cluster, Compare, Election, Key, LeaseKeeper, Op, Revision, SharedStore,
    StoreError, Txn, TxnOutcome, keys, keys::ParsedKey, newest_backup,
};
use geminga_ownership::Segment;
use geminga_proto::storage::{v1 as stored, v1::Backup};
use geminga_runtime::tasks::Tasks;
use prost::Message;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::Maintenance;

/// The delay of a backup after an urgent change.
const AFTER_CHANGE: Duration = Duration::from_secs(10);
/// Pause after a failure, and between checks of whether this broker writes the backups.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// Segments whose cursors are copied at a time.
const COPIES_AT_ONCE: usize = 8;
/// Backups that stay slow take one part in this many of the time, whatever makes them due. A single slow one may take more.
const SHARE: u32 = 20;
/// A backup reads this many pages of 1,000 keys at once, and then pauses after each page.
const PAGES_AT_ONCE: u32 = 20;
const PAGE_PAUSE: Duration = Duration::from_millis(200);
/// After this time it no longer pauses, because the store may soon compact the revision that it reads.
const PACED_FOR: Duration = Duration::from_secs(240);

/// The role of the broker that writes backups.
const ROLE: &str = "backup";

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// Starts the backup tasks; they end with `tasks`.
pub(crate) fn start(
    shared: &Arc<Maintenance>,
    store: &SharedStore,
    lease: &LeaseKeeper,
    tasks: &Tasks,
) {
    let Some(config) = shared.core.config.backups.clone() else {
        tasks.spawn("backups off", forget_newest(store.clone()));
        return;
    };
    tasks.spawn("cursor copies", copy_cursors(shared.core.clone(), config.interval));
    tasks.spawn("backups", stand(shared.clone(), store.clone(), config, lease.clone()));
}

/// Runs for the role while this broker's object store is the cluster's (X6), so that a broker with a wrong one blocks no backups.
async fn stand(
    shared: Arc<Maintenance>,
    store: SharedStore,
    config: BackupConfig,
    lease: LeaseKeeper,
) {
    let (id, instance) = (&shared.core.config.id, shared.core.random.uuid());
    loop {
        let candidacy = shared.core.tasks.child("backups");
        let election =
            Election::start(store.clone(), ROLE, id, instance, lease.clone(), &candidacy);
        Box::pin(keep(&shared, &store, &config, election)).await;
        candidacy.abort();
        loop {
            // Repeated, because the last transaction of the candidacy may commit late.
            if let Err(error) = resign(&store, instance).await {
                tracing::debug!(%error, "failed to leave the backups to another broker; will retry");
            }
            sleep(LOOK_EVERY).await;
            if config.storage.check(&store).await.is_ok() {
                break;
            }
        }
    }
}

async fn resign(store: &SharedStore, instance: [u8; 16]) -> Result<(), StoreError> {
    let key = keys::election(ROLE);
    if let Some(found) = store.get(&key).await?.1
        && stored::Election::decode(&found.value[..]).is_ok_and(|it| it.instance[..] == instance)
    {
        let unchanged = Compare::ModRevision(key.clone(), found.mod_revision);
        store.txn(Txn::new().when(unchanged).then(Op::Delete(key))).await?;
    }
    Ok(())
}

/// Removes the key `backup` once no broker writes backups: bookies would keep every deleted ledger for a day, waiting for the next one.
async fn forget_newest(store: SharedStore) {
    loop {
        // After a restart of all brokers, one that writes backups is elected within this time.
        sleep(LOOK_EVERY).await;
        let found = match store.get_many(&[keys::backup(), keys::election(ROLE)]).await {
            Ok((_, found)) => found,
            Err(_) => continue,
        };
        match &found[..] {
            [None, None] => return,
            [Some(newest), None] => {
                let txn = Txn::new()
                    .when(Compare::ModRevision(keys::backup(), newest.mod_revision))
                    .when(Compare::Absent(keys::election(ROLE)))
                    .then(Op::Delete(keys::backup()));
                if matches!(store.txn(txn).await, Ok(TxnOutcome::Done(_))) {
                    tracing::info!(
                        "backups are off: bookies no longer keep deleted ledgers for one"
                    );
                }
            }
            _ => {}
        }
    }
}

/// Copies the cursors of segments with offloaded messages to cold storage, in case all bookies are lost.
async fn copy_cursors(shared: SharedContext, interval: Duration) {
    loop {
        sleep(interval).await;
        let managed = shared.ownership.managed();
        if managed.cold_storage().is_none() {
            return;
        }
        if let Err(error) = managed.check_tier().await {
            tracing::info!(%error, "no cursors are copied to cold storage");
            continue;
        }
        let copy = async |segment: Arc<Segment>| {
            // A broker that lost the segment leaves the copy to the next owner.
            if let Err(error @ TierError::Unavailable(_)) = segment.ledger().copy_cursors().await {
                shared.metrics.backup_failures.inc();
                tracing::warn!(topic = %segment.topic(), %error, "failed to copy cursors to cold storage");
            }
        };
        stream::iter(shared.ownership.served()).for_each_concurrent(COPIES_AT_ONCE, copy).await;
    }
}

/// Spreads a large backup's reads over time, so that they leave capacity for takeovers and repairs. Pure.
#[derive(Debug)]
struct Throttle {
    until: Instant,
    pages: u32,
    /// The sum of the pauses. [`Schedule`] does not count it as work.
    paused: Duration,
}

impl Throttle {
    fn until(until: Instant) -> Self {
        Self { until, pages: 0, paused: Duration::ZERO }
    }

    fn after_page(&mut self, now: Instant) -> Option<Duration> {
        self.pages += 1;
        if self.pages <= PAGES_AT_ONCE || now >= self.until {
            return None;
        }
        self.paused += PAGE_PAUSE;
        Some(PAGE_PAUSE)
    }
}

/// The time of the next backup. Pure.
#[derive(Debug)]
struct Schedule {
    interval: Duration,
    /// Never before `earliest`.
    due: Instant,
    /// The end of the pause that [`SHARE`] requires.
    earliest: Instant,
    /// The duration of the last backup that succeeded; before the first, the longest that fits the interval.
    took: Duration,
}

impl Schedule {
    fn new(interval: Duration, now: Instant) -> Self {
        Self { interval, due: now, earliest: now, took: interval / SHARE }
    }

    /// Another broker writes the backups. If this one is elected, it begins with a backup.
    fn not_elected(&mut self, now: Instant) {
        self.due = self.earliest.max(now);
    }

    fn changed(&mut self, now: Instant) {
        self.due = self.due.min(self.earliest.max(now + AFTER_CHANGE));
    }

    /// The pause follows the shorter of the last two backups, because a single slow one may only have waited for the object store.
    fn written(&mut self, begun: Instant, now: Instant) {
        let before = std::mem::replace(&mut self.took, now - begun);
        self.earliest = begun + self.took.min(before) * SHARE;
        self.due = self.earliest.max(begun + self.interval).max(now + self.took);
    }

    /// A failure counts as a whole backup at most. Beyond that it waited for an answer, which costs the metadata store nothing.
    fn failed(&mut self, begun: Instant, now: Instant) {
        let took = now - begun;
        self.earliest = begun + took.min(self.took) * SHARE;
        self.due = self.earliest.max(now + LOOK_EVERY.max(took));
    }
}

/// Writes the backups while this broker is elected. Returns if its object store is not the cluster's.
async fn keep(
    shared: &Arc<Maintenance>,
    store: &SharedStore,
    config: &BackupConfig,
    election: Election,
) {
    let mut schedule = Schedule::new(config.interval, Instant::now());
    let (mut paced_for, mut backed_up) = (PACED_FOR, None);
    loop {
        let newest = store.get(&keys::backup()).await.ok().and_then(|(_, found)| found);
        if let Some(newest) = newest.as_ref().and_then(newest_backup) {
            shared.metrics.backup_time.set(i64::try_from(newest.at_ms / 1_000).unwrap_or(0));
        }
        if !election.is_leader() {
            sleep(LOOK_EVERY).await;
            schedule.not_elected(Instant::now());
            continue;
        }
        if Instant::now() < schedule.due {
            if let Some(revision) = backed_up
                && timeout_at(schedule.due, change_after(store, revision, is_urgent)).await.is_ok()
            {
                schedule.changed(Instant::now());
            }
            sleep_until(schedule.due).await;
            continue;
        }
        let begun = Instant::now();
        let mut throttle = Throttle::until(begun + paced_for);
        let written = write(&shared.core, store, &config.storage, &mut throttle).await;
        // The store may keep less history than the pauses need, so the backup after a failure has none.
        paced_for = if written.is_ok() { PACED_FOR } else { Duration::ZERO };
        match written {
            Ok(revision) => {
                backed_up = Some(revision);
                schedule.written(begun, Instant::now() - throttle.paused);
            }
            Err(error) => {
                shared.core.metrics.backup_failures.inc();
                tracing::warn!(%error, "failed to back up the metadata store");
                if matches!(error, BackupFileError::Marker(TierError::WrongStore(_))) {
                    return;
                }
                schedule.failed(begun + throttle.paused, Instant::now());
            }
        }
    }
}

/// Whether a change of this key is backed up soon, because a restore could not find it elsewhere.
fn is_urgent(key: &Key) -> bool {
    use ParsedKey as K;
    let Some(kind) = keys::parse(key) else { return false };
    match kind {
        K::Cluster
        | K::Cookie(_)
        | K::Lost(_)
        | K::DrainingBookie(_)
        | K::DrainingBroker(_)
        | K::AutoRecoveryPause
        | K::ClusterPolicies
        | K::Clock
        | K::ObjectStore(_)
        | K::Tenant(_)
        | K::Namespace(_)
        | K::Paired
        | K::TopicName(_)
        | K::Topic(_)
        | K::Subscription(..)
        | K::Amqp(..)
        | K::AmqpGlobalParameters
        | K::Principal(_)
        | K::Grant(_)
        | K::AmqpPermissions(..)
        | K::KafkaAcl(..)
        | K::AccessVersion => true,
        K::Mirror(_, part) => part != keys::MIRROR_ROUND,
        // A restore finds these out from the bookies and cold storage.
        K::Counter(_)
        | K::Ledger(_)
        | K::SegmentList(_)
        | K::JournalMark(_)
        | K::UnderReplicated(_)
        | K::StagingState
        | K::StagingPin(_)
        | K::SettledLimbo(_) => false,
        // These end with their processes or their generation.
        K::Available(_)
        | K::Broker(_)
        | K::Owner(_)
        | K::Pins
        | K::ActiveTopic(_)
        | K::ObjectStoreVote(..)
        | K::KafkaGroup(..)
        | K::Roster(..)
        | K::AmqpRouters
        | K::Election(_)
        | K::ReplicationLock(_)
        | K::Generation(_)
        | K::Changes(_)
        | K::CatalogVersion(_)
        | K::RestoreNote(..)
        | K::Backup
        | K::RelayKey => false,
    }
}

/// Returns the revision of the backup.
async fn write(
    shared: &SharedContext,
    store: &SharedStore,
    storage: &BackupStorage,
    throttle: &mut Throttle,
) -> Result<Revision, BackupFileError> {
    storage.check(store).await?;
    let at_ms = shared.catalog.now_ms();
    let reader = BackupReader::new(store.clone(), at_ms).await?;
    let cluster = Cluster::decode(&reader.head.cluster);
    let generation = cluster.map_or(shared.catalog.cluster().generation, |one| one.generation);
    let revision = reader.head.revision;
    let name = BackupStorage::name(generation, Revision(revision));
    let written =
        storage.write_paced(&name, reader, || throttle.after_page(Instant::now())).await?;
    // Bookies drop ledgers for a backup that is recorded, and a mount may have gone meanwhile.
    storage.check(store).await?;
    let (bytes, keys) = (written.bytes, written.keys);
    let value = Backup { format: 1, revision, at_ms, name, bytes, keys };
    let put = Op::put(keys::backup(), value.encode_to_vec());
    store.txn(Txn::new().then(put)).await?;
    tracing::debug!(revision, bytes, keys, "metadata store backed up");
    let now_ms = shared.ownership.managed().time().reading().earliest_now_ms().min(at_ms);
    if let Err(error) = thin(storage, now_ms).await {
        tracing::warn!(%error, "failed to delete old backups");
    }
    Ok(Revision(revision))
}

async fn thin(storage: &BackupStorage, now_ms: u64) -> Result<(), BackupFileError> {
    for name in superseded(&storage.all().await?, now_ms) {
        storage.remove(&name).await?;
    }
    Ok(())
}

/// The backups that may be deleted. Kept: all from the last hour, the newest of each hour for a day, and of each day for 30 days.
/// Pure. `all` begins with the newest.
fn superseded(all: &[BackupFile], now_ms: u64) -> Vec<String> {
    let mut kept = BTreeSet::new();
    let goes = |file: &&BackupFile| {
        let age = now_ms.saturating_sub(file.written_ms);
        let span = match age {
            0..HOUR_MS => return false,
            HOUR_MS..DAY_MS => HOUR_MS,
            _ => DAY_MS,
        };
        age >= 30 * DAY_MS || !kept.insert((span, file.written_ms / span))
    };
    all.iter().skip(1).filter(goes).map(|file| file.name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use geminga_metadata::MemoryStore;
    use geminga_proto::{ids::LedgerId, names::NamespaceName};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_newest_backup_is_forgotten_once_no_broker_writes_backups() {
        let store: SharedStore = Arc::new(MemoryStore::new());
        let puts = [keys::backup(), keys::election(ROLE)].map(|key| Op::put(key, "there"));
        store.txn(puts.into_iter().fold(Txn::new(), Txn::then)).await.expect("put");
        let is_there = async || store.get(&keys::backup()).await.expect("read").1.is_some();
        let forgetting = timeout_at(Instant::now() + 10 * LOOK_EVERY, forget_newest(store.clone()));
        assert!(forgetting.await.is_err() && is_there().await, "another broker writes them");
        store.txn(Txn::new().then(Op::Delete(keys::election(ROLE)))).await.expect("deleted");
        forget_newest(store.clone()).await;
        assert!(!is_there().await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_binding_makes_a_backup_due_and_a_new_ledger_does_not() {
        let store: SharedStore = Arc::new(MemoryStore::new());
        let namespace = NamespaceName::parse("public/default").expect("a name");
        let binding = keys::amqp_entry(&namespace, keys::AmqpEntry::Binding, "b");
        for (key, is_due) in [(binding, true), (keys::ledger(LedgerId(1)), false)] {
            let (before, _) = store.get(&key).await.expect("read");
            store.txn(Txn::new().then(Op::put(key, "there"))).await.expect("put");
            let change = change_after(&store, before, is_urgent);
            assert_eq!(timeout_at(Instant::now() + INTERVAL, change).await.is_ok(), is_due);
        }
    }

    const INTERVAL: Duration = Duration::from_secs(300);

    /// The backups that begin within an hour, if each takes this long and a change follows it at once.
    fn backups_in_an_hour(seconds: u64, succeeds: impl Fn(u32) -> bool) -> u32 {
        let start = Instant::now();
        let (mut schedule, mut backups) = (Schedule::new(INTERVAL, start), 0);
        while schedule.due < start + Duration::from_millis(HOUR_MS) {
            let (begun, ended) = (schedule.due, schedule.due + Duration::from_secs(seconds));
            if succeeds(backups) {
                schedule.written(begun, ended);
            } else {
                schedule.failed(begun, ended);
            }
            schedule.changed(ended);
            backups += 1;
        }
        backups
    }

    #[test]
    fn backups_take_a_twentieth_of_the_time_under_constant_changes_and_failures() {
        assert_eq!(backups_in_an_hour(60, |_| true), 4);
        assert_eq!(backups_in_an_hour(60, |number| number == 0), 4);
        assert_eq!(backups_in_an_hour(0, |_| true), 360, "a quick one follows 10 s after a change");
    }

    #[test]
    fn a_small_backup_never_pauses_and_a_large_one_for_four_minutes_at_most() {
        let seconds_paused = |pages: u32| {
            let begun = Instant::now();
            let mut throttle = Throttle::until(begun + PACED_FOR);
            let page = |now: Instant, _: u32| now + throttle.after_page(now).unwrap_or_default();
            let ended: Instant = (0..pages).fold(begun, page);
            assert_eq!(ended - begun, throttle.paused);
            throttle.paused.as_secs()
        };
        assert_eq!([20, 1_000, 10_000].map(seconds_paused), [0, 196, 240]);
    }

    #[test]
    fn a_single_slow_backup_does_not_delay_the_next_one() {
        let begun = Instant::now();
        let mut schedule = Schedule::new(INTERVAL, begun);
        schedule.written(begun, begun);
        schedule.written(begun, begun + INTERVAL / 2);
        assert_eq!(schedule.due, begun + INTERVAL);
    }

    #[test]
    fn a_backup_that_waited_for_an_answer_in_vain_is_repeated_soon() {
        let (begun, waited) = (Instant::now(), Duration::from_secs(180));
        let mut schedule = Schedule::new(INTERVAL, begun);
        schedule.failed(begun, begun + waited);
        assert_eq!(schedule.due, begun + waited * 2);
    }

    #[test]
    fn backups_get_rarer_with_their_age_and_the_newest_stays() {
        let now = 100 * DAY_MS;
        let all: Vec<BackupFile> = (0..40 * 24 * 12)
            .map(|n| BackupFile { name: n.to_string(), written_ms: now - n * HOUR_MS / 12 })
            .collect();
        let gone: BTreeSet<String> = superseded(&all, now).into_iter().collect();
        let left: Vec<&BackupFile> = all.iter().filter(|f| !gone.contains(&f.name)).collect();
        assert!((12 + 23 + 29..=12 + 24 + 31).contains(&left.len()), "{}", left.len());
        let again: Vec<BackupFile> = left.into_iter().cloned().collect();
        assert!(superseded(&again, now).is_empty());
        let old = [BackupFile { name: "only".to_owned(), written_ms: 0 }];
        assert!(superseded(&old, now).is_empty());
    }
}
