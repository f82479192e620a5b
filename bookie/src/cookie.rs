//! The cookie identifies the incarnation that a directory belongs to. It is stored in the directory and in the metadata store, and
//! the two copies must match (D7).
//!
//! ```text
//! empty: part-cookie (uuids, nonce) -> journal, checkpoint, reserve -> store: bookies/<id> -> cookie (rename) -> serve
//! ```
//! A crash in between is resumed under the same uuids, so that a store transaction of unknown outcome is found again (MD3).

use std::{io, time::Duration};

use bytes::{Buf, BufMut};
use geminga_metadata::{
    Cluster, Committed, Compare, KeyValue, Op, Revision, SharedStore, StoreError, Txn, commit,
    keys, next_id,
};
use geminga_proto::{
    ids::{Incarnation, generation_base_32},
    storage::v1 as wire,
};
use geminga_runtime::{
    clock::SharedClock,
    disk::{Disk, OpenMode, is_refusal},
    random::Random,
};
use prost::Message;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    crash_points::{CrashPoint, CrashPoints},
    journal::format::{Nonce, crc32c},
    newer::Newer,
    storage_files::checkpoint::remove_if_there,
};

/// A mismatch between a directory and the metadata store. Nothing was changed, and an operator must decide (D7).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CookieError {
    /// The store knows this bookie, but the directory is empty, as with a fresh volume under an old name.
    #[error(
        "the directory is empty, but bookie {bookie} is registered as incarnation {incarnation}: its data is missing"
    )]
    EmptyVolume { bookie: String, incarnation: Incarnation },
    /// The directory has data and no cookie.
    #[error("the directory has files of a bookie, but no cookie")]
    Missing,
    /// The local cookie cannot be read.
    #[error("the local cookie is damaged")]
    Damaged,
    /// The local cookie belongs to another bookie or cluster.
    #[error(
        "the directory belongs to {field} {found}, not to {expected}; empty it if its data is no longer needed"
    )]
    Foreign { field: &'static str, found: String, expected: String },
    /// The bookie was given other directories than it was formatted with, or in another order (D14). Disks count from 0.
    #[error(
        "the directory given as disk {} of {} was formatted as disk {} of {}: give the same directories in the same order as before. To change the number of disks, drain the bookie and start it on empty directories",
        given.number, given.count, found.number, found.count
    )]
    OtherPosition { found: DiskPosition, given: DiskPosition },
    /// One of several disks lacks the incarnation's data (D14).
    #[error(
        "disk {disk} cannot be used: {why}. Mount the right disk, or if it is lost, start once with bookie.take_new_incarnation"
    )]
    DiskLost { disk: usize, why: String },
    /// A substitute directory exists twice, as after an interrupted move (D17).
    #[error(
        "two directories have the data of disk {disk}: both are named `disk-{disk}`. If a move was interrupted, keep the one with all the files, and remove the other"
    )]
    TwoDirectories { disk: usize },
    /// The store does not know this bookie any more.
    #[error("the store has no cookie of bookie {bookie}")]
    NotInStore { bookie: String },
    /// The bookie was decommissioned: a full scan found no ledger naming it, and its cookie was removed on that evidence (DC1). Its
    /// volume may be deleted, and a new bookie of this name starts on an empty one.
    #[error("bookie {bookie} was decommissioned")]
    Decommissioned { bookie: String },
    /// The store knows another incarnation of this bookie.
    #[error(
        "the directory does not belong to incarnation {in_store}, which the metadata store has for this bookie"
    )]
    OtherIncarnation { in_store: Incarnation },
    /// A bookie of this name is running, and a new incarnation would stop it.
    #[error("bookie {bookie} runs at {address}: stop it first, or give this one another id")]
    Running { bookie: String, address: String },
    /// The incarnation may never serve again.
    #[error("incarnation {0} is revoked")]
    Revoked(Incarnation),
    /// The metadata store is of an older generation than the directory: it was restored without `geminga restore`.
    #[error(
        "the directory is of generation {here} of the cluster, and the metadata store of generation {in_store}, from before: run geminga restore --in-place"
    )]
    EarlierGeneration { here: u8, in_store: u8 },
    /// The metadata store was restored from its own snapshot, and lacks the later writes.
    #[error(
        "the metadata store is at revision {in_store}, and was at {here}: it came back older than it was; run geminga restore --in-place"
    )]
    OlderStore { here: i64, in_store: i64 },
}

/// The reason why an empty directory does not serve beside others (D14).
pub(crate) const EMPTY: &str = "it is empty, and another disk has data";
/// The reason why the directory of a lost disk is not used again (D17).
pub(crate) const GIVEN_UP: &str =
    "it was given up, and the directory that took its place is missing";

impl CookieError {
    /// Whether the directory is intact but in the wrong place. No new incarnation takes it, since its data may still be needed.
    pub(crate) fn is_misplaced(&self) -> bool {
        matches!(self, Self::Foreign { .. } | Self::OtherPosition { .. })
    }
}

/// The error of the first directory that is intact but in the wrong place.
pub(crate) fn first_misplaced<'a>(
    cookies: impl IntoIterator<Item = &'a Result<Local, CookieError>>,
) -> Option<CookieError> {
    let mut errors = cookies.into_iter().filter_map(|local| local.as_ref().err());
    errors.find(|error| error.is_misplaced()).cloned()
}

/// The position of a directory among a bookie's disks. It decides which ledgers the directory stores (D14).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskPosition {
    /// Counted from 0.
    pub number: usize,
    /// The number of the bookie's disks.
    pub count: usize,
}

/// The identity of the directory's incarnation.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) incarnation: Incarnation,
    pub(crate) uuid: [u8; 16],
    pub(crate) directory: [u8; 16],
    pub(crate) nonce: Nonce,
    /// The cluster's generation that this directory is part of: plain adds to ledgers of earlier ones are refused (G4).
    pub(crate) generation: u8,
    /// The uuid of the restore that created the generation.
    pub(crate) restore: [u8; 16],
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity").field("incarnation", &self.incarnation).finish_non_exhaustive() // the nonce is secret (D4)
    }
}

#[derive(Clone, PartialEq, Message)]
struct LocalCookie {
    #[prost(uint32, tag = "1")]
    format: u32,
    #[prost(string, tag = "2")]
    cluster: String,
    #[prost(string, tag = "3")]
    bookie: String,
    #[prost(uint32, tag = "4")]
    incarnation: u32,
    #[prost(bytes = "vec", tag = "5")]
    uuid: Vec<u8>,
    #[prost(bytes = "vec", tag = "6")]
    directory: Vec<u8>,
    #[prost(bytes = "vec", tag = "7")]
    nonce: Vec<u8>,
    #[prost(uint32, tag = "8")]
    generation: u32,
    /// The uuid of the restore that created the generation.
    #[prost(bytes = "vec", tag = "9")]
    restore: Vec<u8>,
    #[prost(uint32, tag = "10")]
    disk: u32,
    /// The number of disks besides the first.
    #[prost(uint32, tag = "11")]
    extra_disks: u32,
}

const FORMAT: u32 = 1;
/// The format of the local cookies of a bookie with several disks. A version that would serve one of them alone refuses it.
const SEVERAL_DISKS: u32 = 2;
/// The name of the local cookie.
pub(crate) const COOKIE: &str = "cookie";
const PROVISIONAL: &str = "part-cookie";
const FINAL_PART: &str = "part-cookie-final";
/// The name of the lock file.
pub(crate) const LOCK: &str = "lock";
/// The counter that incarnation numbers come from.
pub const INCARNATION_COUNTER: &str = "incarnations";

/// The state of the directory.
#[derive(Clone, Debug)]
pub(crate) enum Local {
    /// The directory has a cookie.
    Known(Identity),
    /// The formatting was interrupted: this directory never served.
    Unfinished(Identity),
    /// The directory is empty.
    Empty,
}

impl Local {
    /// The incarnation that the directory was formatted for, if any.
    pub(crate) fn uuid(&self) -> Option<[u8; 16]> {
        match self {
            Self::Known(identity) | Self::Unfinished(identity) => Some(identity.uuid),
            Self::Empty => None,
        }
    }
}

/// Reads the local cookie and compares it with what this bookie is meant to be. Blocking.
///
/// # Errors
/// [`Newer`], whatever the cookie says; any I/O error.
pub(crate) fn read_local(
    disk: &dyn Disk,
    cluster: &Cluster,
    bookie: &str,
    given: DiskPosition,
) -> io::Result<Result<Local, CookieError>> {
    let names = disk.list()?;
    let has = |name: &str| names.iter().any(|found| found == name);
    let known = has(COOKIE);
    let is_beside =
        |name: &String| name == LOCK || name.starts_with("part-") || name.starts_with(FORMER);
    if !known && !has(PROVISIONAL) {
        let empty = names.iter().all(is_beside);
        return Ok(if empty { Ok(Local::Empty) } else { Err(CookieError::Missing) });
    }
    let Some(cookie) = read_cookie(disk, if known { COOKIE } else { PROVISIONAL })? else {
        // A provisional cookie may be torn: it was not synced, and nothing follows it.
        let torn = !known && names.iter().all(is_beside);
        return Ok(if torn { Ok(Local::Empty) } else { Err(CookieError::Damaged) });
    };
    if cookie.format > SEVERAL_DISKS {
        return Err(Newer { what: "the cookie", found: cookie.format }.into());
    }
    for (field, found, expected) in
        [("cluster", &cookie.cluster, cluster.id.as_str()), ("bookie", &cookie.bookie, bookie)]
    {
        if field == "cluster" && cluster.restoring && *found == cluster.replaces {
            return Ok(Ok(Local::Empty)); // it was the first of a cluster that never had a topic
        }
        if found != expected {
            let (found, expected) = (found.clone(), expected.to_owned());
            return Ok(Err(CookieError::Foreign { field, found, expected }));
        }
    }
    let fixed = |bytes: &[u8]| <[u8; 16]>::try_from(bytes).ok();
    let identity = (|| {
        Some(Identity {
            incarnation: Incarnation(cookie.incarnation),
            uuid: fixed(&cookie.uuid)?,
            directory: fixed(&cookie.directory)?,
            nonce: fixed(&cookie.nonce)?,
            generation: u8::try_from(cookie.generation).ok()?,
            restore: if cookie.restore.is_empty() { [0; 16] } else { fixed(&cookie.restore)? },
        })
    })();
    let Some(identity) = identity.filter(|_| cookie.format >= FORMAT) else {
        return Ok(Err(CookieError::Damaged));
    };
    let found =
        DiskPosition { number: cookie.disk as usize, count: cookie.extra_disks as usize + 1 };
    if found != given {
        return Ok(Err(CookieError::OtherPosition { found, given }));
    }
    Ok(Ok(if known { Local::Known(identity) } else { Local::Unfinished(identity) }))
}

fn read_cookie(disk: &dyn Disk, name: &str) -> io::Result<Option<LocalCookie>> {
    const COOKIE_BYTES_MAX: usize = 64 << 10;
    let file = disk.open(name, OpenMode::Read)?;
    let mut bytes = vec![0u8; COOKIE_BYTES_MAX];
    let got = file.read_at(&mut bytes, 0)?;
    let mut input = &bytes[..got];
    if input.len() < 8 {
        return Ok(None);
    }
    let (crc, length) = (input.get_u32_le(), input.get_u32_le() as usize);
    Ok(input
        .get(..length)
        .filter(|body| crc32c(body) == crc)
        .and_then(|body| LocalCookie::decode(body).ok()))
}

fn write_cookie(
    disk: &dyn Disk,
    name: &str,
    cluster: &Cluster,
    bookie: &str,
    identity: &Identity,
    position: DiskPosition,
) -> io::Result<()> {
    let body = LocalCookie {
        format: if position.count > 1 { SEVERAL_DISKS } else { FORMAT },
        cluster: cluster.id.clone(),
        bookie: bookie.to_owned(),
        incarnation: identity.incarnation.0,
        uuid: identity.uuid.to_vec(),
        directory: identity.directory.to_vec(),
        nonce: identity.nonce.to_vec(),
        generation: cluster.generation.into(),
        restore: cluster.restore.to_vec(),
        disk: position.number as u32,
        extra_disks: position.count as u32 - 1,
    }
    .encode_to_vec();
    let mut bytes = Vec::new();
    bytes.put_u32_le(crc32c(&body));
    bytes.put_u32_le(body.len() as u32);
    bytes.extend_from_slice(&body);
    remove_if_there(disk, name)?;
    let file = disk.open(name, OpenMode::CreateNew)?;
    file.write_all_at(&bytes, 0)?;
    file.sync()
}

/// Creates a new identity, without an incarnation number yet.
pub(crate) fn mint(random: &Random) -> Identity {
    let mut nonce = [0u8; 16];
    nonce[..8].copy_from_slice(&random.u64().to_le_bytes());
    nonce[8..].copy_from_slice(&random.u64().to_le_bytes());
    Identity {
        incarnation: Incarnation(0),
        uuid: random.uuid(),
        directory: random.uuid(),
        nonce,
        generation: 0,
        restore: [0; 16],
    }
}

/// Makes the provisional cookie durable, as the first step of formatting. Leftovers of an interrupted format are deleted. A former
/// incarnation's files are kept under other names, since other bookies may lack their entries ([`crate::maintenance`] removes them
/// later). Blocking.
pub(crate) fn write_provisional(
    disk: &dyn Disk,
    crash: &CrashPoints,
    cluster: &Cluster,
    bookie: &str,
    identity: &Identity,
    position: DiskPosition,
) -> io::Result<()> {
    let names = disk.list()?;
    let served = !names.iter().any(|name| name == PROVISIONAL);
    let former = names.iter().filter_map(|name| former_number(name)).max().map_or(1, |n| n + 1);
    for name in names {
        if name == LOCK || name == PROVISIONAL || name.starts_with(FORMER) {
            continue;
        }
        let is_empty = ["free-", "reserve-", "part-"].iter().any(|kind| name.starts_with(kind));
        if served && !is_empty {
            disk.rename(&name, &format!("{FORMER}{former:04x}-{name}"))?;
        } else {
            disk.remove(&name)?;
        }
    }
    disk.sync_dir()?;
    write_cookie(disk, PROVISIONAL, cluster, bookie, identity, position)?;
    disk.sync_dir()?;
    crash.pass(CrashPoint::CookieProvisional)
}

/// The file name prefix of former incarnations. A number follows it.
const FORMER: &str = "old-";

/// The number of the former incarnation that a file belongs to, counted from 1.
pub(crate) fn former_number(name: &str) -> Option<u16> {
    u16::from_str_radix(name.strip_prefix(FORMER)?.split('-').next()?, 16).ok()
}

/// The owner of a former incarnation's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Former {
    Known(Incarnation),
    /// Its cookie does not identify it.
    Unknown,
    /// The files belong to another bookie.
    Foreign,
}

/// Identifies the owner of a former incarnation's files. Blocking.
pub(crate) fn former_incarnation(disk: &dyn Disk, former: u16, bookie: &str) -> io::Result<Former> {
    let cookie = match read_cookie(disk, &format!("{FORMER}{former:04x}-{COOKIE}")) {
        Err(error) if is_refusal(&error) => return Err(error),
        cookie => cookie.unwrap_or_default(), // it is gone, or cannot be read
    };
    Ok(match cookie {
        None => Former::Unknown,
        Some(cookie) if cookie.bookie != bookie => Former::Foreign,
        Some(cookie) => Former::Known(Incarnation(cookie.incarnation)),
    })
}

/// Renames the local cookie to its final name, as the last step of formatting. Blocking.
pub(crate) fn write_final(
    disk: &dyn Disk,
    crash: &CrashPoints,
    cluster: &Cluster,
    bookie: &str,
    identity: &Identity,
    position: DiskPosition,
) -> io::Result<()> {
    write_cookie(disk, FINAL_PART, cluster, bookie, identity, position)?;
    disk.rename(FINAL_PART, COOKIE)?;
    crash.pass(CrashPoint::CookieRenamed)?;
    disk.sync_dir()?;
    remove_if_there(disk, PROVISIONAL)?;
    disk.sync_dir()
}

/// The store's cookie of a bookie.
#[derive(Clone, Debug)]
pub(crate) struct StoreCookie {
    pub(crate) cookie: wire::Cookie,
    pub(crate) revision: Revision,
}

impl StoreCookie {
    fn from_key_value(found: &KeyValue) -> Option<Self> {
        let cookie = wire::Cookie::decode(&found.value[..]).ok()?;
        Some(Self { cookie, revision: found.mod_revision })
    }

    /// Checks that this is the cookie of `identity`, and that the incarnation may serve (D7).
    pub(crate) fn check(&self, identity: &Identity) -> Result<(), CookieError> {
        let revoked = self.cookie.revoked.contains(&identity.incarnation.0);
        if revoked && identity.incarnation.0 != 0 {
            return Err(CookieError::Revoked(identity.incarnation));
        }
        let same = *self.cookie.incarnation_uuid == identity.uuid
            && self.cookie.incarnation == identity.incarnation.0
            && self.cookie.directory_uuids.iter().any(|uuid| **uuid == identity.directory);
        if same {
            Ok(())
        } else {
            Err(CookieError::OtherIncarnation { in_store: Incarnation(self.cookie.incarnation) })
        }
    }
}

/// Reads `bookies/<id>`.
pub(crate) async fn read_store(
    store: &SharedStore,
    bookie: &str,
) -> Result<Option<StoreCookie>, StoreError> {
    let (_, found) = store.get(&keys::cookie(bookie)).await?;
    match found {
        None => Ok(None),
        Some(found) => match StoreCookie::from_key_value(&found) {
            None => {
                Err(StoreError::Refused(format!("the cookie of bookie {bookie} cannot be decoded")))
            }
            Some(StoreCookie { cookie, .. }) if cookie.format > FORMAT => {
                let newer = Newer { what: "the store's cookie", found: cookie.format };
                Err(StoreError::Refused(format!("bookie {bookie}: {newer}")))
            }
            known => Ok(known),
        },
    }
}

/// During a restore, writes the cookie of a directory that is newer than the backup, and revokes the incarnation in the backup.
pub(crate) async fn restate(
    store: &SharedStore,
    clock: &SharedClock,
    cluster: &Cluster,
    bookie: &str,
    identity: &Identity,
    found: Option<&StoreCookie>,
) -> Result<(), StoreError> {
    let key = keys::cookie(bookie);
    let mut value = wire::Cookie {
        format: FORMAT,
        cluster_id: cluster.id.clone(),
        bookie_id: bookie.to_owned(),
        incarnation: identity.incarnation.0,
        incarnation_uuid: identity.uuid.to_vec().into(),
        directory_uuids: vec![identity.directory.to_vec().into()],
        revoked: Vec::new(),
        disk_epochs: Vec::new(),
    };
    let mut txn = Txn::new();
    txn = match found {
        None => {
            txn.when(Compare::Absent(key.clone())).then(Op::Delete(keys::draining_bookie(bookie)))
        }
        Some(found) => {
            let old = Incarnation(found.cookie.incarnation);
            value.revoked = found.cookie.revoked.clone();
            value.revoked.push(old.0);
            let lost = wire::Lost { format: FORMAT, at_ms: clock.now().0 };
            txn.when(Compare::ModRevision(key.clone(), found.revision))
                .then(Op::put(keys::lost(old), lost.encode_to_vec()))
        }
    };
    store.txn(txn.then(Op::put(key, value.encode_to_vec()))).await.map(drop)
}

/// Explains why the store lacks the cookie of a formatted bookie: it was decommissioned with evidence, or the cookie disappeared
/// without (D7).
pub(crate) async fn absent(store: &SharedStore, bookie: &str) -> Result<CookieError, StoreError> {
    let (_, found) = store.get(&keys::draining_bookie(bookie)).await?;
    let draining = found.and_then(|found| wire::Draining::decode(&found.value[..]).ok());
    let bookie = bookie.to_owned();
    Ok(match draining {
        Some(draining) if draining.proof_revision > 0 => CookieError::Decommissioned { bookie },
        _ => CookieError::NotInStore { bookie },
    })
}

/// The incarnation that a new cookie replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replace {
    /// Replace no incarnation: the key must be absent.
    Nobody,
    /// Replace the incarnation in the store: the same transaction revokes it and lists it as lost (D7).
    Revoke,
}

/// Writes `bookies/<id>` under a new incarnation number, once, however often it is called for the same uuid (MD3).
pub(crate) async fn intern(
    store: &SharedStore,
    clock: &SharedClock,
    cluster: &Cluster,
    bookie: &str,
    identity: &Identity,
    replace: Replace,
    timeout: Duration,
) -> Result<Result<Identity, CookieError>, StoreError> {
    let deadline = Instant::now() + timeout;
    loop {
        let stored = read_store(store, bookie).await?;
        if let Some(stored) = &stored
            && *stored.cookie.incarnation_uuid == identity.uuid
        {
            let incarnation = Incarnation(stored.cookie.incarnation);
            let ours = Identity { incarnation, ..identity.clone() };
            return Ok(stored.check(&ours).map(|()| ours));
        }
        let next = next_id(
            store,
            &keys::counter(INCARNATION_COUNTER),
            u64::from(generation_base_32(cluster.generation)),
        )
        .await?;
        let number = u32::try_from(next.id)
            .map_err(|_| StoreError::Refused("incarnation numbers are used up".to_owned()))?;
        let key = keys::cookie(bookie);
        let mut value = wire::Cookie {
            format: FORMAT,
            cluster_id: cluster.id.clone(),
            bookie_id: bookie.to_owned(),
            incarnation: number,
            incarnation_uuid: identity.uuid.to_vec().into(),
            directory_uuids: vec![identity.directory.to_vec().into()],
            revoked: Vec::new(),
            disk_epochs: Vec::new(),
        };
        let mut txn = next.txn;
        match (stored, replace) {
            // A drain request under this name was meant for an earlier bookie. It is removed when the new cookie is written (DC1).
            (None, _) => {
                txn = txn.when(Compare::Absent(key.clone()));
                txn = txn.then(Op::Delete(keys::draining_bookie(bookie)));
            }
            (Some(old), Replace::Nobody) => {
                let incarnation = Incarnation(old.cookie.incarnation);
                return Ok(Err(CookieError::EmptyVolume {
                    bookie: bookie.to_owned(),
                    incarnation,
                }));
            }
            (Some(old), Replace::Revoke) => {
                value.revoked = old.cookie.revoked.clone();
                value.revoked.push(old.cookie.incarnation);
                let lost = wire::Lost { format: FORMAT, at_ms: clock.now().0 };
                let old_incarnation = Incarnation(old.cookie.incarnation);
                let lost_key = keys::lost(old_incarnation);
                txn = txn.then(Op::Delete(keys::journal_mark(old_incarnation)));
                txn = txn.when(Compare::ModRevision(key.clone(), old.revision));
                txn = txn.then(Op::put(lost_key, lost.encode_to_vec()));
            }
        }
        txn = txn.then(Op::put(key, value.encode_to_vec()));
        let cancel = CancellationToken::new();
        match tokio::time::timeout_at(deadline, commit(store, &txn, &cancel)).await {
            Ok(Committed::Done(_) | Committed::Conflict { .. }) => {} // the next round reads the stored cookie
            Ok(Committed::Refused(error) | Committed::Doubtful(error)) => return Err(error),
            Ok(Committed::Undecided) | Err(_) => {
                return Err(StoreError::Unknown("the cookie was not written in time".to_owned()));
            }
        }
    }
}
