//! Determines the incarnation and cluster generation of a bookie's directories, and formats new ones (D7, D14, G4).

use std::io;

use geminga_metadata::{Cluster, Revision, keys};
use geminga_proto::{Feature, ids::Incarnation, storage::v1 as wire};
use geminga_runtime::disk::{BlockBuffer, SharedDisk};
use prost::Message;
use tokio::time::Instant;

use super::{BookieParts, StartError, disks::combine, retry::with_retries};
use crate::{
    config::BookieConfig,
    cookie,
    cookie::{CookieError, DiskPosition, Identity, Local, Replace, StoreCookie},
    crash_points::{CrashPoint, CrashPoints},
    disk_epoch,
    journal::format::{Bound, GroupBuilder},
    storage_files::{
        checkpoint,
        checkpoint::{BY_FILE, Checkpoint, FileInfo, INDEXED, Mark},
        files::{Files, Purpose},
    },
    store_revision,
};

fn with_positions(disks: &[BookieParts]) -> Vec<(&BookieParts, DiskPosition)> {
    let count = disks.len();
    disks
        .iter()
        .enumerate()
        .map(|(number, parts)| (parts, DiskPosition { number, count }))
        .collect()
}

/// Writes the final cookie of each disk.
async fn write_cookies(
    disks: &[BookieParts],
    cluster: &Cluster,
    identity: &Identity,
) -> io::Result<()> {
    for (parts, position) in with_positions(disks) {
        let (disk, crash) = (parts.disk.clone(), parts.crash_points.clone());
        let (cluster, id, identity) = (cluster.clone(), parts.config.id.clone(), identity.clone());
        let work = move || cookie::write_final(&*disk, &crash, &cluster, &id, &identity, position);
        parts.read_io.run(work).await?;
    }
    Ok(())
}

/// Whether a disk has no readable checkpoint left.
async fn lacks_checkpoints(disks: &[BookieParts]) -> io::Result<bool> {
    let mut lacks = false;
    for parts in disks {
        let disk = parts.disk.clone();
        let found = parts.read_io.run(move || checkpoint::read_all(&disk)).await?;
        lacks |= found.iter().all(|(_, content)| content.is_none());
    }
    Ok(lacks)
}

/// Joins the directories to the cluster's generation, durably and before anything is served. From then on, owners of an earlier
/// generation get no acknowledgement here (G4).
pub(super) async fn join(
    disks: &[BookieParts],
    cluster: &Cluster,
    identity: Identity,
) -> Result<Identity, StartError> {
    let parts = &disks[0];
    let (generation, restore) = (cluster.generation, cluster.restore);
    if (identity.generation, identity.restore) == (generation, restore) {
        let mut here = Revision(0);
        for (number, parts) in disks.iter().enumerate() {
            let (disk, wanted) = (parts.disk.clone(), cluster.clone());
            let noted = parts.read_io.run(move || store_revision::noted(&*disk, &wanted)).await;
            let noted =
                noted.map_err(|error| StartError::from(error).on_disk(number, disks.len()))?;
            here = Revision(here.0.max(noted.0));
        }
        let in_store = parts.store.get(&keys::cluster()).await?.0;
        return match in_store < here {
            true => Err(CookieError::OlderStore { here: here.0, in_store: in_store.0 }.into()),
            false => Ok(identity),
        };
    }
    if identity.generation < generation {
        let identity = Identity { generation, restore, ..identity };
        write_cookies(disks, cluster, &identity).await?;
        tracing::info!(bookie_id = parts.config.id, generation, "joined the restored cluster");
        return Ok(identity);
    }
    if !cluster.restoring {
        let (here, in_store) = (identity.generation, generation);
        return Err(CookieError::EarlierGeneration { here, in_store }.into());
    }
    // An earlier restore had this number, and its ids are in use, so the next number is taken. All nodes restart.
    let (_, found) = parts.store.get(&keys::cluster()).await?;
    let Some(next) = identity.generation.checked_add(1) else {
        return Err(StartError::Store("the cluster's generations are used up".to_owned()));
    };
    let next = Cluster { generation: next, restore: parts.random.uuid(), ..cluster.clone() };
    parts.store.txn(next.replace(found.as_ref())).await?;
    Err(StartError::Store(format!("the restored cluster becomes generation {}", next.generation)))
}

/// Refuses the directory of a disk that was given up, and writes the epochs to the store's cookie (D17). That tells a restored store
/// of the substitutes that are newer than its backup, and fails a late transaction of an attempt to give up one of these disks.
pub(super) async fn confirm_epochs(
    disks: &[BookieParts],
    deadline: Instant,
) -> Result<(), StartError> {
    let [BookieParts { store, config, .. }, _, ..] = disks else { return Ok(()) };
    let read = with_retries(deadline, "the cookie", || cookie::read_store(store, &config.id));
    let Some(cookie) = read.await? else { return Ok(()) };
    let epochs = epochs(disks).await?;
    if let Some(disk) = given_up(&epochs, &cookie) {
        return Err(CookieError::DiskLost { disk, why: cookie::GIVEN_UP.to_owned() }.into());
    }
    let has_substitutes = epochs.iter().any(|epoch| *epoch > 0);
    Ok(disk_epoch::store(store, &cookie, if has_substitutes { epochs } else { Vec::new() }).await?)
}

async fn epochs(disks: &[BookieParts]) -> io::Result<Vec<u64>> {
    let mut epochs: Vec<u64> = Vec::new();
    for parts in disks {
        let directory = parts.disk.clone();
        epochs.push(parts.read_io.run(move || disk_epoch::read(&*directory)).await?);
    }
    Ok(epochs)
}

fn given_up(epochs: &[u64], cookie: &StoreCookie) -> Option<usize> {
    (0..epochs.len()).find(|disk| epochs[*disk] < disk_epoch::required(cookie, *disk))
}

/// Finds out which incarnation the directories are; formats them if they are new (D7).
pub(super) async fn identify(
    disks: &[BookieParts],
    cluster: &Cluster,
    deadline: Instant,
) -> Result<Identity, StartError> {
    let parts = &disks[0];
    let id = parts.config.id.clone();
    let mut cookies = Vec::new();
    for (parts, position) in with_positions(disks) {
        let (disk, wanted, name) = (parts.disk.clone(), cluster.clone(), id.clone());
        let work = move || cookie::read_local(&*disk, &wanted, &name, position);
        cookies.push(parts.read_io.run(work).await?);
    }
    let mut local = combine(&cookies);
    let in_store =
        with_retries(deadline, "the cookie", || cookie::read_store(&parts.store, &id)).await?;
    let repair = parts.config.take_new_incarnation;
    if let Ok(Local::Known(identity)) = &local
        && cluster.restoring
        && in_store.as_ref().is_none_or(|known| known.cookie.incarnation < identity.incarnation.0)
    {
        let (store, clock) = (&parts.store, &parts.clock);
        cookie::restate(store, clock, cluster, &id, identity, in_store.as_ref()).await?;
        return Ok(identity.clone());
    }
    if let Ok(Local::Known(identity)) = &local {
        let fits = match &in_store {
            None => {
                let absent =
                    with_retries(deadline, "the drain", || cookie::absent(&parts.store, &id));
                Err(absent.await?)
            }
            Some(found) => found.check(identity),
        };
        let lost = match in_store.as_ref().filter(|_| repair) {
            Some(found) => {
                lacks_checkpoints(disks).await? || given_up(&epochs(disks).await?, found).is_some()
            }
            None => false,
        };
        match fits {
            Ok(()) if !lost => return Ok(identity.clone()),
            Ok(()) => {}
            Err(error) => local = Err(error),
        }
    }
    if let Err(error) = &local
        && error.is_misplaced()
    {
        return Err(error.clone().into());
    }
    let (identity, replace) = match (local, repair) {
        (Ok(Local::Empty), _) => {
            if let (Some(found), false) = (&in_store, repair) {
                let incarnation = Incarnation(found.cookie.incarnation);
                if cluster.restoring {
                    let why = format!(
                        "the restore waits for incarnation {incarnation} of this bookie, and this is an empty directory"
                    );
                    return Err(StartError::Store(why));
                }
                return Err(CookieError::EmptyVolume { bookie: id, incarnation }.into());
            }
            let replace = if repair { Replace::Revoke } else { Replace::Nobody };
            (cookie::mint(&parts.random), replace)
        }
        (Ok(Local::Unfinished(identity)), _) => {
            // The provisional cookie does not say whether to revoke an incarnation: the operator has to ask for it again.
            (identity, if repair { Replace::Revoke } else { Replace::Nobody })
        }
        (Ok(Local::Known(_)) | Err(_), true) => (cookie::mint(&parts.random), Replace::Revoke),
        (Err(error), false) => return Err(error.into()),
        (Ok(Local::Known(identity)), false) => return Ok(identity),
    };
    if disks.len() > 1 && cluster.feature_level < Feature::SeveralDisks.level() {
        let (needed, found) = (Feature::SeveralDisks.level(), cluster.feature_level);
        return Err(StartError::SeveralDisks { needed, found });
    }
    if let (Some(found), Replace::Revoke) = (&in_store, replace) {
        let old = Incarnation(found.cookie.incarnation);
        until_gone(parts, &id, old, deadline).await?;
    }
    let stored = in_store.is_some_and(|found| *found.cookie.incarnation_uuid == identity.uuid);
    if !stored {
        for (parts, position) in with_positions(disks) {
            let (disk, crash, config) =
                (parts.disk.clone(), parts.crash_points.clone(), parts.config.clone());
            let (cluster, identity) = (cluster.clone(), identity.clone());
            let formatted = parts.read_io.run(move || {
                let first = FirstGroup { number: 1, limbo: None };
                format_directory(&disk, &crash, &config, &cluster, &identity, position, first)
            });
            formatted.await?;
        }
    }
    let identity = with_retries(deadline, "the cookie", || {
        cookie::intern(
            &parts.store,
            &parts.clock,
            cluster,
            &id,
            &identity,
            replace,
            parts.config.start_timeout,
        )
    })
    .await??;
    parts.crash_points.pass(CrashPoint::CookieStored)?;
    write_cookies(disks, cluster, &identity).await?;
    tracing::info!(
        bookie_id = parts.config.id,
        incarnation = identity.incarnation.0,
        "directory formatted"
    );
    Ok(identity)
}

/// Waits until the incarnation to be replaced is no longer registered. After a kill, its lease lasts for a while.
async fn until_gone(
    parts: &BookieParts,
    bookie: &str,
    old: Incarnation,
    deadline: Instant,
) -> Result<(), StartError> {
    let key = keys::available(bookie);
    loop {
        let (_, found) =
            with_retries(deadline, "the registration", || parts.store.get(&key)).await?;
        let found = found.and_then(|found| wire::Available::decode(found.value).ok());
        let Some(found) = found.filter(|found| found.incarnation == old.0) else { return Ok(()) };
        if Instant::now() >= deadline {
            let (bookie, address) = (bookie.to_owned(), found.address);
            return Err(CookieError::Running { bookie, address }.into());
        }
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    }
}

/// The start of a new directory's journal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstGroup {
    pub(crate) number: u64,
    /// Set if the directory takes the place of one that had entries.
    pub(crate) limbo: Option<Bound>,
}

/// Writes the files that a directory needs before its cookie becomes valid: provisional cookie, first journal file, checkpoints and
/// reserve.
pub(crate) fn format_directory(
    disk: &SharedDisk,
    crash: &CrashPoints,
    config: &BookieConfig,
    cluster: &Cluster,
    identity: &Identity,
    position: DiskPosition,
    FirstGroup { number: start, limbo }: FirstGroup,
) -> io::Result<()> {
    cookie::write_provisional(&**disk, crash, cluster, &config.id, identity, position)?;
    let files = Files::open(
        disk.clone(),
        crash.clone(),
        &identity.nonce,
        (config.journal_file_bytes, config.free_files_max),
        config.disk.read_only_at,
    )?;
    let (number, file) = files.take(Purpose::Normal)?;
    let group =
        GroupBuilder::new(BlockBuffer::default()).finish(&identity.nonce, number, start, start);
    file.write_all_at(&group, 0)?;
    file.sync()?;
    crash.pass(CrashPoint::FormatJournalSynced)?;
    let info = FileInfo { first: start, last: start, ..FileInfo::default() };
    let by_file = cluster.feature_level >= Feature::RowsByFile.level();
    let first = Checkpoint {
        format: if by_file { BY_FILE } else { INDEXED },
        sequence: 1,
        mark: Mark { number: start, file: number, position: 0 },
        limbo,
        files: vec![(number, info)],
        next_file: number + 1,
        ..Checkpoint::default()
    };
    checkpoint::write(disk, crash, &first)?;
    // Write two checkpoints from the start, so that damage to one never loses the incarnation (D5).
    checkpoint::write(disk, crash, &Checkpoint { sequence: 2, ..first })?;
    crash.pass(CrashPoint::FormatCheckpointDone)?;
    files.fill_reserve()
}
