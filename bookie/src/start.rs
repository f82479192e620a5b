//! Bookie startup, in this order: lock, cookie, replay, copy forward, first group (D3-D8).
//!
//! ```text
//! lock -> cookie (format if empty) -> newest readable checkpoint -> scan -> verdict -> limbo bound if damage
//!      -> copy forward + first group, synced -> checkpoint if damage -> serve -> register
//! ```

mod disks;
mod error;
mod identity;
mod load;
mod parts;
mod retry;
mod tail;

use std::{
    io,
    sync::{Arc, atomic::Ordering},
};

use futures::future::join_all;
use geminga_metadata::{
    ChangeCounter, Cluster, ClusterError, ROLLED_BACK, StoreError, StoreState, ensure_cluster, keys,
};
use geminga_proto::Feature;
use geminga_runtime::tasks::Tasks;
use tokio::time::Instant;

pub(crate) use self::identity::{FirstGroup, format_directory};
pub use self::{error::StartError, parts::BookieParts};
use self::{
    identity::{confirm_epochs, identify, join},
    load::{Loaded, load},
    retry::{pause, with_retries},
    tail::{Taken, take_over},
};
use crate::{
    cookie,
    cookie::Identity,
    damage::{self, Damage},
    fencing::DiskLevel,
    findings::Findings,
    journal::{format::Bound, queue::Queue},
    journal_mark,
    journal_writer::Current,
    state::{BookieState, Common, Core, Counted, Kept, LockGuard, Parts},
    store_changes, unconfirmed,
};

/// A disk that has not served yet.
pub(crate) struct Started {
    pub(crate) shared: Arc<BookieState>,
    /// None if a checkpoint comes first. The next group then starts another file.
    pub(crate) current: Option<Current>,
    pub(crate) next: u64,
    /// A checkpoint must be durable before anything is served, so that the next start does not judge the same damage again.
    pub(crate) checkpoint_first: bool,
    pub(crate) cluster: Cluster,
}

/// The results of the steps that all disks take together.
struct Joined {
    cluster: Cluster,
    identity: Identity,
    changes_seen: Vec<u64>,
    common: Arc<Common>,
    deadline: Instant,
}

/// Carries out a start up to the point of serving.
pub(crate) async fn start(disks: Vec<BookieParts>) -> Result<Vec<Started>, StartError> {
    let deadline = Instant::now() + disks[0].config.start_timeout;
    let (mut locks, mut changes_seen) = (Vec::new(), Vec::new());
    for (disk, parts) in disks.iter().enumerate() {
        locks.push(lock(parts, deadline).await.map_err(|error| error.on_disk(disk, disks.len()))?);
    }
    let cluster = cluster(&disks[0], deadline).await?;
    for (disk, parts) in disks.iter().enumerate() {
        let seen = not_rolled_back(parts, &cluster, deadline).await;
        changes_seen.push(seen.map_err(|error| error.on_disk(disk, disks.len()))?);
    }
    let identity = identify(&disks, &cluster, deadline).await?;
    let identity = join(&disks, &cluster, identity).await?;
    confirm_epochs(&disks, deadline).await?;
    let joined = Joined { cluster, identity, changes_seen, common: Arc::default(), deadline };
    let mut replays = Vec::new();
    for (number, (parts, lock)) in disks.into_iter().zip(locks).enumerate() {
        replays.push(replay(parts, number, lock, &joined));
    }
    // Each replay runs to its end, so that no write outlasts its directory's lock.
    let replayed = join_all(replays).await;
    let (count, mut started) = (replayed.len(), Vec::<Started>::new());
    for (disk, replayed) in replayed.into_iter().enumerate() {
        started.push(replayed.map_err(|error| error.on_disk(disk, count))?);
    }
    joined.common.set_disks(started.iter().map(|disk| Arc::downgrade(&disk.shared)).collect());
    // The cluster knows one bound for each incarnation. It is durable on the disk that needs it.
    if let Some(bound) = started.iter().filter_map(|disk| disk.shared.core().ledgers.limbo()).max()
    {
        started.iter().for_each(|disk| disk.shared.core().ledgers.set_limbo(bound));
    }
    Ok(started)
}

/// Loads one disk, and takes over its journal.
async fn replay(
    parts: BookieParts,
    number: usize,
    lock: Arc<LockGuard>,
    joined: &Joined,
) -> Result<Started, StartError> {
    let Joined { cluster, identity, .. } = joined;
    let (changes_seen, deadline) = (joined.changes_seen[number], joined.deadline);
    let (disk, crash, config) =
        (parts.disk.clone(), parts.crash_points.clone(), parts.config.clone());
    let nonce = identity.nonce;
    let level = cluster.feature_level;
    let loaded = parts.read_io.run(move || load(&disk, &crash, &config, &nonce, level)).await?;
    let mut loaded = loaded;
    let mark = with_retries(deadline, "the journal's mark", || {
        journal_mark::read(&parts.store, identity.incarnation, number)
    });
    let (mark, ends_at) = (mark.await?, loaded.plan.next - 1);
    if ends_at < mark {
        let why = format!(
            "the journal ends at group {ends_at} and was at {mark} before: the directory is an old copy"
        );
        loaded.lost.push(why);
    }
    let judged = judge(&parts, number, &mut loaded, cluster, deadline).await?;
    let nonce = identity.nonce;
    let crash = parts.crash_points.clone();
    let (loaded, core_parts) = parts
        .journal_io
        .run(move || take_over(&mut loaded, &crash, &nonce).map(|taken| (loaded, taken)))
        .await
        .map_err(|error: io::Error| match error.kind() {
            io::ErrorKind::StorageFull => StartError::NoSpace,
            _ => error.into(),
        })?;
    let missing = loaded.missing.iter().copied().map(Damage::MissingFile);
    let limbo = std::iter::repeat_n(Damage::Limbo, loaded.plan.damage.len() + loaded.lost.len());
    let found: Vec<Damage<'_>> = missing.chain(limbo).collect();
    let started = assemble(parts, number, joined, lock, loaded, core_parts, judged);
    damage::resume(&started.shared);
    found.into_iter().for_each(|found| damage::found(&started.shared, found));
    started.shared.changes_seen.store(changes_seen, Ordering::Relaxed);
    if changes_seen > 0 {
        *started.shared.changes_saved.lock().await = changes_seen;
        knows_newest_ledgers(&started.shared, deadline).await?;
    }
    Ok(started)
}

/// Refuses a store that lacks the records of the most recently written ledgers, and marks it for all nodes (G6).
async fn knows_newest_ledgers(
    shared: &Arc<BookieState>,
    deadline: Instant,
) -> Result<(), StartError> {
    let saved = shared.run(&shared.read_io, |shared| unconfirmed::saved(&*shared.disk)).await?;
    shared.core().ledgers.unconfirm(saved);
    match with_retries(deadline, "the newest ledgers", || unconfirmed::is_rolled_back(shared))
        .await?
    {
        true => Err(StartError::Store(ROLLED_BACK.to_owned())),
        false => Ok(()),
    }
}

/// Refuses a store whose change counter is lower than the value saved in the directory, and marks it for all nodes (G6). Returns
/// that count.
async fn not_rolled_back(
    parts: &BookieParts,
    cluster: &Cluster,
    deadline: Instant,
) -> Result<u64, StartError> {
    let counter = ChangeCounter::of(cluster);
    let (disk, wanted) = (parts.disk.clone(), counter.clone());
    let seen = parts.read_io.run(move || store_changes::saved(&*disk, &wanted)).await?;
    if seen > 0 {
        let verify = || counter.verify(&*parts.store, seen);
        if with_retries(deadline, "the change counter", verify).await? == StoreState::RolledBack {
            return Err(StartError::Store(ROLLED_BACK.to_owned()));
        }
    }
    Ok(seen)
}

async fn lock(parts: &BookieParts, deadline: Instant) -> Result<Arc<LockGuard>, StartError> {
    // A killed bookie in this process holds the lock until its last disk call ends.
    const TIMEOUT: std::time::Duration = std::time::Duration::from_millis(500);
    let deadline = deadline.min(Instant::now() + TIMEOUT);
    loop {
        let disk = parts.disk.clone();
        match parts.read_io.run(move || disk.lock(cookie::LOCK)).await {
            Ok(lock) => return Ok(Arc::new(LockGuard(lock))),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if Instant::now() >= deadline {
                    return Err(StartError::Locked);
                }
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

async fn cluster(parts: &BookieParts, deadline: Instant) -> Result<Cluster, StartError> {
    loop {
        match ensure_cluster(&parts.store, &parts.random, parts.clock.now(), parts.config.bundles)
            .await
        {
            Ok(cluster) => return Ok(cluster),
            Err(ClusterError::Store(StoreError::Unavailable(_) | StoreError::Unknown(_))) => {
                pause(deadline, "the cluster record").await?;
            }
            Err(error) => return Err(StartError::Store(error.to_string())),
        }
    }
}

/// Takes a limbo bound if anything may have been silently lost (D8). Returns true if so, or if rows had to be rebuilt.
async fn judge(
    parts: &BookieParts,
    disk: usize,
    loaded: &mut Loaded,
    cluster: &Cluster,
    deadline: Instant,
) -> Result<bool, StartError> {
    for file in &loaded.missing {
        tracing::error!(bookie_id = parts.config.id, disk, file, "journal file is missing");
    }
    for damage in &loaded.plan.damage {
        tracing::error!(
            bookie_id = parts.config.id,
            disk,
            ?damage,
            "journal is damaged: this bookie's ledgers enter limbo, and missing entries are answered as unknown"
        );
    }
    for reason in &loaded.lost {
        tracing::error!(
            bookie_id = parts.config.id,
            disk,
            reason,
            "index rows are lost: this bookie's ledgers enter limbo, and missing entries are answered as unknown"
        );
    }
    if loaded.plan.damage.is_empty() && loaded.lost.is_empty() {
        return Ok(loaded.rebuilt.is_some() || loaded.new_extents);
    }
    let key = keys::cluster();
    let (revision, _) =
        with_retries(deadline, "the store's revision", || parts.store.get(&key)).await?;
    loaded.bound = Some(Bound { generation: cluster.generation, revision: revision.0 });
    Ok(true)
}

fn assemble(
    parts: BookieParts,
    disk_number: usize,
    joined: &Joined,
    lock: Arc<LockGuard>,
    loaded: Loaded,
    mut taken: Taken,
    checkpoint_first: bool,
) -> Started {
    let (cluster, identity) = (joined.cluster.clone(), joined.identity.clone());
    let now = parts.clock.now().0;
    for info in taken.files.range_mut(loaded.checkpoint.mark.file..).map(|(_, info)| info) {
        if info.sealed_ms == 0 {
            (info.sealed_ms, info.checked_ms) = (now, now); // no checkpoint tells when it was filled
        }
    }
    taken.ledgers.join(identity.generation);
    let config = parts.config;
    let by_file = loaded.feature_level >= Feature::RowsByFile.level();
    let ends_file = checkpoint_first && by_file; // its mark must be at the end of a file
    let core = Core {
        ledgers: taken.ledgers,
        queue: Queue::new(config.queue_bytes_max, config.queue_requests_max),
        next_ticket: 0,
        disk_level: DiskLevel::Writable,
        written_bytes: 0,
        unseen_bytes: 0,
        ran_full: false,
        files: taken.files,
        indexes: Arc::new(loaded.indexes),
        extents: Arc::new(loaded.extents),
        next_table: loaded.next_table,
        moves: Vec::new(),
        counted: Counted::default(),
        findings: Findings::default(),
        rewrite: false,
        written_per_second: 0,
        last: taken.last,
        sealed: if ends_file { taken.last } else { taken.sealed },
        kept: (Kept::new(&loaded.checkpoint, 0), loaded.older),
        sequence_max: loaded.sequence_max,
        closed: false,
        journal_stops: false,
        ended: false,
        space: (0, 0),
    };
    let tasks: Tasks = Tasks::new(format!("bookie {}", config.id));
    let parts = Parts {
        buffers: geminga_runtime::disk::Buffers::new(config.read_buffer_bytes),
        config,
        disk: parts.disk,
        files: loaded.files,
        crash: parts.crash_points,
        journal_io: parts.journal_io,
        read_io: parts.read_io,
        maintenance_io: parts.maintenance_io,
        clock: parts.clock,
        store: parts.store,
        counter: ChangeCounter::of(&cluster),
        metrics: parts.metrics,
        tasks,
        identity,
        disk_number,
        common: Arc::clone(&joined.common),
    };
    let shared = BookieState::new(parts, lock, core, loaded.feature_level);
    Started {
        shared,
        current: (!ends_file).then_some(taken.current),
        next: loaded.plan.next + 1,
        checkpoint_first,
        cluster,
    }
}
