//! The samples in tests/data, and how they are unpacked.

use std::{
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom, Write},
    path::Path,
};

use tempfile::TempDir;

/// The samples of one released version.
pub(crate) struct Version {
    pub(crate) closed: Sample,
    pub(crate) killed: Sample,
    pub(crate) cluster: Sample,
}

/// Stored data, with the answers of the version that wrote it.
pub(crate) struct Sample {
    data: &'static [u8],
    pub(crate) answers: &'static str,
}

macro_rules! sample {
    ($version:literal, $shape:literal) => {
        Sample {
            data: include_bytes!(concat!("../data/", $version, "/", $shape, ".tar.zst")),
            answers: include_str!(concat!("../data/", $version, "/", $shape, ".jsonl")),
        }
    };
}

macro_rules! version {
    ($version:literal) => {
        Version {
            closed: sample!($version, "closed"),
            killed: sample!($version, "killed"),
            cluster: sample!($version, "cluster"),
        }
    };
}

/// Each version that changed a stored format, oldest first.
pub(crate) const VERSIONS: &[Version] =
    &[version!("dca1d43"), version!("3c4e9a2"), version!("24245e5"), version!("8208ae5")];

/// Data that Kafka clients wrote with the first version that served them.
pub(crate) const KAFKA: Sample = sample!("5f641cd", "kafka");

/// A cluster of the second release, with tokens, grants and a backup.
pub(crate) const BACKUP: Sample = sample!("7e01a7a", "backup");

/// The stored forms of feature level 10.
pub(crate) const QUEUES: Sample = sample!("8fe83ab", "queues");

/// The stored forms of feature level 11.
pub(crate) const APPLICATIONS: Sample = sample!("12fc526", "applications");

/// Topics that record which protocol placed keys first.
pub(crate) const KEYS: Sample = sample!("925aaf5", "keys");

/// Topics that have no keys yet, and logs that record their first offset before their first trim.
pub(crate) const UPGRADE_MARKS: [Sample; 2] =
    [sample!("4eb0d22", "keys"), sample!("4eb0d22", "closed")];

/// The stored forms of feature level 12.
pub(crate) const TRANSACTIONS: Sample = sample!("e94ef01", "transactions");

/// The stored forms of feature level 13; the second with the client library that has used batch-index acks.
pub(crate) const PULSAR: [Sample; 2] = [sample!("fbc0e26", "pulsar"), sample!("134c057", "pulsar")];

/// The stored forms of feature level 14.
pub(crate) const AMQP: Sample = sample!("e9a9b39", "amqp");

/// The stored form of feature level 15: a topic is pinned to `broker-1`, although the hash puts it on `broker-0`.
pub(crate) const PINS: Sample = sample!("ec353cf", "pins");
/// The stored forms of feature level 16: parents and cuts in the layout, in ledger lists and in header entries.
pub(crate) const SPLITS: Sample = sample!("333ecb3", "splits");
/// The hidden topics of half messages, of the same level; the second with a checker group and a chosen segment.
pub(crate) const HALF: [Sample; 2] = [sample!("333ecb3", "half"), sample!("8208ae5", "half")];
/// Recalls, and a cursor that began with the delayed messages, of the same level.
pub(crate) const DELAYED: Sample = sample!("45051ba", "delayed");
/// The stored forms of feature level 17.
pub(crate) const RETENTION: Sample = sample!("6fa9902", "retention");
/// The stored forms of feature level 17 where protocols meet on a topic.
pub(crate) const COVERAGE: Sample = sample!("aa63965", "coverage");
/// The marker of a tier, a transaction that a restore has kept, and a Kafka producer with an epoch for each transaction.
pub(crate) const RESTORED: Sample = sample!("273f550", "restored");
/// A topic that is active until 2090.
pub(crate) const ACTIVE: Sample = sample!("308a80d", "active");
/// Bookies with two disks each.
pub(crate) const DISKS: Sample = sample!("623809a", "disks");
/// As [`DISKS`], and one bookie has given up its second disk.
pub(crate) const SUBSTITUTE: Sample = sample!("7a48980", "substitute");
/// A Kafka ACL entry that reserves the transactional id `reserved`.
pub(crate) const ACLS: Sample = sample!("bb12fab", "acls");
/// A tenant's totals, and the summary of an unloaded segment.
pub(crate) const TOTALS: Sample = sample!("6ac9ca9", "totals");
/// The index of due times, in a snapshot and after it.
pub(crate) const TIMERS: Sample = sample!("78efb3b", "timers");
/// The messages that a queue has delivered, and a lease whose expiry counts.
pub(crate) const DELIVERED: Sample = sample!("d47ba01", "delivered");
/// Credentials, grants with patterns, AMQP policies, Pulsar's annotations and a queue's delivery bound.
pub(crate) const USERS: Sample = sample!("0facd1b", "users");
/// Scheduled messages, and a RocketMQ group that may become key-shared.
pub(crate) const SCHEDULED: Sample = sample!("c84616d", "scheduled");
/// A mirror, its topic on standby with a gap, a held and a released group.
pub(crate) const MIRROR: Sample = sample!("c84616d", "mirror");
/// A standby cluster after a fail-back: its pairing, roles, a cut, copied cursors and a saved tail; the second with its source's
/// horizon of compaction.
pub(crate) const STANDBY: [Sample; 2] =
    [sample!("cf933ae", "standby"), sample!("8208ae5", "standby")];
/// The source of a standby cluster, with a Kafka group that has committed and one whose subscription is only reserved.
pub(crate) const RESERVED: Sample = sample!("dd3cdf6", "reserved");
/// A grant with the role `operate`.
pub(crate) const OPERATE: Sample = sample!("5bff03c", "operate");
/// A message from a clock that was behind, and that clock's jump.
pub(crate) const CLOCK: Sample = sample!("ad6fe6d", "clock");
/// All that feature level 18 stores for the clients and tools of other brokers, and for mirrors.
pub(crate) const FOREIGN: Sample = sample!("6286b71", "foreign");
/// The forms of that level which [`FOREIGN`] lacks: a DENY entry, a namespace with one host name, isolation levels of share groups, a
/// routing digest, exact seeks, a batch reset and a terminated segment.
pub(crate) const EXACT: Sample = sample!("9387702", "exact");
/// Delayed AMQP messages that name their publishers, of the same level, and a DENY entry that keeps one from its queue.
pub(crate) const PUBLISHER: Sample = sample!("7533afc", "publisher");
/// References, their staging objects and their pin, of the same level.
pub(crate) const DISKLESS: Sample = sample!("96250e2", "diskless");

const BLOCK: usize = 512;
static ZEROES: [u8; 256 * 1024] = [0; 256 * 1024];

impl Sample {
    /// Unpacks the data into a directory of its own.
    pub(crate) fn unpacked(&self) -> TempDir {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let archive = zstd::Decoder::new(self.data).expect("a zstd frame");
        unpack(archive, directory.path()).expect("an archive as tests/data/write makes it");
        directory
    }
}

/// Directories and files of a ustar archive.
fn unpack(mut archive: impl Read, directory: &Path) -> io::Result<()> {
    let mut header = [0; BLOCK];
    loop {
        archive.read_exact(&mut header)?;
        if header == [0; BLOCK] {
            return Ok(());
        }
        let text = |from: usize, length: usize| {
            let field = header[from..from + length].split(|byte| *byte == 0).next();
            String::from_utf8(field.unwrap_or_default().to_vec()).map_err(io::Error::other)
        };
        let size = u64::from_str_radix(text(124, 12)?.trim(), 8).map_err(io::Error::other)?;
        let path = directory.join(text(345, 155)?).join(text(0, 100)?);
        match header[156] {
            b'5' => fs::create_dir_all(&path)?,
            b'0' => unpack_file(&mut archive, size, &path)?,
            other => return Err(io::Error::other(format!("an item of type {other}"))),
        }
    }
}

/// Blocks of zeroes become holes: the reserve files of a journal have little else.
fn unpack_file(archive: &mut impl Read, size: u64, path: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    let (mut left, mut buffer) = (size, vec![0; ZEROES.len()]);
    while left > 0 {
        let part = usize::try_from(left.min(ZEROES.len() as u64)).expect("no more than the buffer");
        archive.read_exact(&mut buffer[..part])?;
        if buffer[..part] == ZEROES[..part] {
            file.seek(SeekFrom::Current(part as i64))?;
        } else {
            file.write_all(&buffer[..part])?;
        }
        left -= part as u64;
    }
    file.set_len(size)?;
    let padding = (size.next_multiple_of(BLOCK as u64) - size) as usize;
    archive.read_exact(&mut buffer[..padding])
}
