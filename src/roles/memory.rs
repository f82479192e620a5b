//! Divides a process's memory limit into parts that add up to it.
//!
//! Clients may exceed their three parts, up to the cap of each stage, until the process reaches its high watermark. The caps overlap,
//! and several count the same bytes: a published batch is read, then in flight, then waits for bookies.

use geminga_bookie::BookieConfig;
use geminga_broker::{BrokerConfig, ManagedLedgerConfig, config::MemoryAlarm};
use geminga_ledger::{
    LedgerClientConfig,
    bookie_rpc::{remote::RemoteConfig, serve::ServeConfig},
};
use geminga_metadata::HistoryLimits;
use geminga_runtime::{limits, units::ByteSize};

use super::watermark;
use crate::settings::{Effective, SettingsError};

const KEY: &str = "memory.limit_bytes";
const MIB: u64 = 1 << 20;
/// The smallest limit at which every buffer still holds a batch of the largest size.
const LIMIT_MIN: u64 = 128 * MIB;
/// The default for a standalone, which often shares a machine with its applications.
const STANDALONE_DEFAULT: u64 = 256 * MIB;
/// The default for a broker or bookie outside a container.
const ROLE_DEFAULT: u64 = 2048 * MIB;
/// The part of a bookie's limit that a disk needs for a write cache of four journal files.
const SORTS_FROM_MEMORY_MIN: u64 = 1024 * MIB;
const WRITE_CACHE_MIB_MAX: u64 = 2048;

/// Parts are given in this fraction of the limit.
const UNITS: u64 = 32;
/// The rest of the limit is for the work that is under way when the alarm is raised.
const WATERMARK_UNITS: u64 = 24;

/// A role's parts of the limit, in [`UNITS`].
#[derive(Clone, Copy, Debug)]
struct Parts {
    objects: u64,
    publishes: u64,
    deliveries: u64,
    /// Half of it is the part of the metadata, which loaded segments give back during the alarm.
    segments: u64,
    timers: u64,
    tail_cache: u64,
    catch_up_cache: u64,
}

const BROKER: Parts = Parts {
    objects: 4,
    publishes: 4,
    deliveries: 2,
    segments: 8,
    timers: 4,
    tail_cache: 4,
    catch_up_cache: 4,
};
/// Smaller, since its bookie needs a part too.
const STANDALONE: Parts = Parts { publishes: 3, tail_cache: 2, catch_up_cache: 3, ..BROKER };

/// The memory that a process plans for, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Memory(u64);

impl Memory {
    /// For a broker or bookie: the setting, else the container's limit, else 2 GiB or half of a smaller machine.
    pub(crate) fn of_role(settings: &Effective) -> Result<Self, SettingsError> {
        let default = Self::role_default(limits::container_memory(), limits::machine_memory());
        Ok(Self::configured(settings)?.unwrap_or(default))
    }

    fn role_default(container: Option<u64>, machine: Option<u64>) -> Self {
        let machine = machine.unwrap_or(u64::MAX);
        Self(container.unwrap_or(ROLE_DEFAULT.min(machine / 2)).min(machine).max(LIMIT_MIN))
    }

    /// For a standalone: the setting, else [`Self::standalone_default`].
    pub(crate) fn of_standalone(settings: &Effective) -> Result<Self, SettingsError> {
        Ok(Self::configured(settings)?.unwrap_or_else(Self::standalone_default))
    }

    /// 256 MiB, or the container's limit if that is less.
    pub(crate) fn standalone_default() -> Self {
        Self(limits::container_memory().unwrap_or(u64::MAX).clamp(LIMIT_MIN, STANDALONE_DEFAULT))
    }

    fn configured(settings: &Effective) -> Result<Option<Self>, SettingsError> {
        if settings.text(KEY).is_none() {
            return Ok(None);
        }
        match settings.bytes(KEY)? {
            bytes @ LIMIT_MIN.. => Ok(Some(Self(bytes))),
            _ => Err(settings.invalid(KEY, format!("expected at least {}", ByteSize(LIMIT_MIN)))),
        }
    }

    /// Logs the limit, once at startup.
    pub(crate) fn log(self) {
        tracing::info!(limit = %ByteSize(self.0), "buffers and caches are sized for this memory");
    }

    /// From now on `alarm` is raised while this process is above its high watermark.
    pub(crate) fn watch(self, alarm: MemoryAlarm) {
        watermark::watch(self.part(WATERMARK_UNITS), alarm);
    }

    fn part(self, units: u64) -> u64 {
        self.0 / UNITS * units
    }

    /// The limit divided by `parts`, but from `least` to `most` MiB.
    fn share(self, parts: u64, least: u64, most: u64) -> u64 {
        (self.0 / parts).clamp(least * MIB, most * MIB)
    }

    fn share_usize(self, parts: u64, least: u64, most: u64) -> usize {
        usize::try_from(self.share(parts, least, most)).unwrap_or(usize::MAX)
    }

    pub(crate) fn size_broker(self, config: &mut BrokerConfig) {
        self.size_as(BROKER, config);
    }

    pub(crate) fn size_standalone(self, config: &mut BrokerConfig) {
        self.size_as(STANDALONE, config);
    }

    fn size_as(self, parts: Parts, config: &mut BrokerConfig) {
        let limits = &mut config.limits;
        limits.parts.objects_bytes = self.part(parts.objects);
        limits.parts.publishes_bytes = self.part(parts.publishes);
        limits.parts.deliveries_bytes = self.part(parts.deliveries);
        limits.groups_bytes_max = self.part(parts.objects);
        limits.memory_bytes = self.0;
        limits.objects_bytes_max = self.0 / 2;
        limits.broker_bytes_max = self.share(8, 24, 2048);
        limits.connection_bytes_max = self.share(16, 18, 64);
        limits.publish_window_bytes = self.share(32, 8, 32);
        limits.dispatch_bytes_max = self.share(8, 24, 2048);
        limits.segments_bytes_max = self.part(parts.segments);
        limits.metadata_bytes_max = self.0 / 2;
        limits.timers_bytes_max = self.part(parts.timers);
        limits.reading_bytes_max = self.share(8, 16, 1024);
        limits.uncommitted_bytes_max = self.share(8, 24, 2048);
        // More than reading admits, so that a held queue's publishers wait there, where each connection has an allowance.
        limits.routing_bytes_max = self.share(5, 24, 2048);
        limits.schemas_bytes_max = self.share(8, 16, 1024);
        limits.inboxes_bytes_max = self.share(8, 24, 1024);
        limits.relay_bytes_max = self.share(32, 32, 512);
        let diskless = &mut config.diskless;
        diskless.cache_bytes = self.share(16, 16, 2048);
        diskless.buffer_bytes = self.share(32, 8, 512);
        // A larger object would be fetched in ranges.
        diskless.object_bytes = diskless.object_bytes.min(diskless.cache_bytes / 4);
    }

    pub(crate) fn managed_ledgers(self) -> ManagedLedgerConfig {
        self.ledgers_as(BROKER)
    }

    pub(crate) fn standalone_ledgers(self) -> ManagedLedgerConfig {
        self.ledgers_as(STANDALONE)
    }

    fn ledgers_as(self, parts: Parts) -> ManagedLedgerConfig {
        let cache_bytes = self.part(parts.tail_cache).min(4095 * MIB);
        ManagedLedgerConfig {
            cache_bytes,
            // One segment may have all of it, until others want their share.
            segment_cache_bytes: cache_bytes,
            catch_up_cache_bytes: self.part(parts.catch_up_cache).min(2048 * MIB),
            compaction_table_bytes: self.share(16, 8, 64),
            due_times_bytes: self.share(32, 8, 256),
            offload_bytes: self.share(12, 16, 512),
            object_block_bytes: self.share(16, 16, 1024),
            object_index_bytes: self.share(256, 2, 64),
            ..ManagedLedgerConfig::default()
        }
    }

    pub(crate) fn metadata_history(self) -> HistoryLimits {
        HistoryLimits { bytes_max: self.share_usize(32, 4, 32), ..HistoryLimits::default() }
    }

    pub(crate) fn ledger_client(self) -> LedgerClientConfig {
        LedgerClientConfig {
            client_bytes_max: self.share_usize(8, 32, 2048),
            writer_bytes_max: self.share_usize(16, 24, 32),
            ..LedgerClientConfig::default()
        }
    }

    pub(crate) fn bookie_connections(self, cluster: &str) -> RemoteConfig {
        RemoteConfig {
            bytes_max: self.share_usize(8, 32, 64),
            buffer_bytes: self.share_usize(4, 32, 4096),
            ..RemoteConfig::new(cluster)
        }
    }

    /// The part of a bookie's limit for each of its disks.
    pub(crate) fn of_disk(settings: &Effective, disks: u64) -> Result<Self, SettingsError> {
        match Self::of_role(settings)?.0 / disks {
            bytes @ LIMIT_MIN.. => Ok(Self(bytes)),
            _ => {
                let needed = ByteSize(disks * LIMIT_MIN);
                Err(settings.invalid(KEY, format!("expected at least {needed} for {disks} disks")))
            }
        }
    }

    fn bookie(self) -> BookieConfig {
        BookieConfig {
            queue_bytes_max: self.share_usize(8, 32, 64),
            read_buffer_bytes: self.share_usize(4, 32, 4096),
            // Maintenance holds at least one whole journal file in memory.
            journal_file_bytes: self.share(8, 16, 64),
            move_bytes: self.share(8, 16, 128),
            // Index rows stay in memory until a checkpoint: one for each KiB.
            checkpoint_rows_max: self.share_usize(1024, 0, 1),
            ..BookieConfig::default()
        }
    }

    /// A disk with enough memory sorts from its write cache. A smaller cache only serves brokers in other zones.
    pub(crate) fn cluster_bookie(self) -> BookieConfig {
        let write_cache_bytes = if self.0 >= SORTS_FROM_MEMORY_MIN {
            self.share_usize(4, 0, WRITE_CACHE_MIB_MAX)
        } else {
            self.share_usize(32, 0, 4)
        };
        BookieConfig { write_cache_bytes, ..self.bookie() }
    }

    /// A standalone's bookies share what a move leaves of an eighth of the limit, if each then has space for two files.
    pub(crate) fn standalone_bookie(self, bookies: u32) -> BookieConfig {
        let config = self.bookie();
        let left = self.share(8, 0, WRITE_CACHE_MIB_MAX).saturating_sub(config.move_bytes);
        let each = left / u64::from(bookies.max(1));
        let bytes = if each >= 2 * config.journal_file_bytes { each } else { 0 };
        BookieConfig { write_cache_bytes: usize::try_from(bytes).unwrap_or(0), ..config }
    }

    pub(crate) fn bookie_listener(self, cluster: &str) -> ServeConfig {
        ServeConfig {
            total_bytes_max: self.share_usize(4, 32, 512),
            answers_bytes_max: self.bookie().read_buffer_bytes,
            buffer_bytes: self.share_usize(4, 32, 512),
            connection_bytes_max: self.share_usize(8, 32, 64),
            ..ServeConfig::new(cluster)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{Flags, Reader};

    fn settings(reader: Reader, limit: &str) -> Effective {
        let variable =
            |name: &str| (name == "GEMINGA_MEMORY_LIMIT_BYTES").then(|| limit.to_owned());
        Effective::load(reader, &Flags::default(), variable).unwrap()
    }

    fn broker(memory: Memory) -> BrokerConfig {
        let mut config = BrokerConfig::new("broker", ([127, 0, 0, 1], 0).into());
        memory.size_broker(&mut config);
        config
    }

    const PART_NAMES: [&str; 13] = [
        "[connections, channels, streams and groups](../operate/tenants.md#memory-of-connections-channels-and-streams) | borrows; see the alarm",
        "publishes and inboxes | borrows; see the alarm",
        "deliveries that clients have not read | borrows; see the alarm",
        "loaded segments | borrows as much again until the alarm; idle ones are unloaded",
        "[metadata](#memory-of-metadata) of topics, subscriptions, queues and bindings | borrows up to its cap; new ones are refused",
        "timers of [delayed messages](../clients/subscriptions.md#delayed-messages) | distant ones stay in storage",
        "cache for the end of the log | evicts",
        "cache and read-ahead for catch-up reads | evicts",
        "a bookie's requests | they wait, or are answered as busy",
        "a bookie's read buffers | each connection runs a few reads at a time",
        "a bookie's write cache, from which it sorts | evicts; those entries are sorted from the disk",
        "a bookie's maintenance | works in steps",
        "the rest: schemas, uploads, compaction, indexes, the program | not enforced as a whole",
    ];

    /// The budgets of a standalone, a broker and a bookie, in the order of [`PART_NAMES`], without the rest.
    fn budgets([standalone, broker, bookie]: [Memory; 3]) -> [Vec<u64>; 3] {
        let with_broker = |memory: Memory, parts: Parts, bookie: Option<BookieConfig>| {
            let mut config = BrokerConfig::new("broker", ([127, 0, 0, 1], 0).into());
            memory.size_as(parts, &mut config);
            let (limits, caches) = (config.limits, memory.ledgers_as(parts));
            vec![
                limits.parts.objects_bytes,
                limits.parts.publishes_bytes,
                limits.parts.deliveries_bytes,
                limits.segments_bytes_max / 2,
                limits.segments_bytes_max / 2,
                limits.timers_bytes_max,
                caches.cache_bytes,
                caches.catch_up_cache_bytes,
                0,
                0,
                bookie.as_ref().map_or(0, |bookie| bookie.write_cache_bytes as u64),
                bookie.map_or(0, |bookie| bookie.move_bytes),
            ]
        };
        [
            // Its bookie's requests and read buffers are the bytes of its publishes and its catch-up cache.
            with_broker(standalone, STANDALONE, Some(standalone.standalone_bookie(1))),
            with_broker(broker, BROKER, None),
            [&[0; 8][..], &bookie_budgets(bookie, 1)[..]].concat(),
        ]
    }

    fn bookie_budgets(memory: Memory, disks: u64) -> [u64; 4] {
        let settings = settings(Reader::Bookie, &format!("{}MiB", memory.0 / MIB));
        let disk = Memory::of_disk(&settings, disks).unwrap().cluster_bookie();
        [
            memory.bookie_listener("").total_bytes_max as u64,
            disks * disk.read_buffer_bytes as u64,
            disks * disk.write_cache_bytes as u64,
            disks * disk.move_bytes,
        ]
    }

    #[test]
    fn a_bookies_budgets_fit_its_limit_with_any_number_of_disks_that_it_accepts() {
        for limit in [LIMIT_MIN, 300 * MIB, ROLE_DEFAULT, 8 << 30] {
            for disks in 1..=limit / LIMIT_MIN {
                let sum: u64 = bookie_budgets(Memory(limit), disks).iter().sum();
                assert!(sum <= limit - limit / 16, "{sum} of {limit} with {disks} disks");
            }
        }
        assert!(Memory::of_disk(&settings(Reader::Bookie, "300MiB"), 3).is_err());
    }

    #[test]
    fn a_write_cache_holds_several_journal_files_if_the_limit_allows_it() {
        let files =
            |config: BookieConfig| config.write_cache_bytes as u64 / config.journal_file_bytes;
        let limits = [512 * MIB, SORTS_FROM_MEMORY_MIN, ROLE_DEFAULT, 64 << 30].map(Memory);
        assert_eq!(limits.map(|memory| files(memory.cluster_bookie())), [0, 4, 8, 32]);
        assert_eq!(limits.map(|memory| files(memory.standalone_bookie(1))), [0, 0, 2, 30]);
        assert_eq!(limits.map(|memory| files(memory.standalone_bookie(3))), [0, 0, 0, 10]);
    }

    #[test]
    fn the_tail_of_a_single_segment_grows_with_the_limit() {
        let limits = [ROLE_DEFAULT, 16 << 30].map(Memory);
        let mib = limits.map(|memory| memory.managed_ledgers().segment_cache_bytes / MIB);
        assert_eq!(mib, [256, 2048]);
    }

    #[test]
    fn the_budgets_of_every_role_leave_a_sixteenth_of_any_limit_for_the_rest() {
        for limit in [LIMIT_MIN, 200 * MIB, STANDALONE_DEFAULT, ROLE_DEFAULT, 64 << 30] {
            for budgets in budgets([Memory(limit); 3]) {
                assert!(
                    budgets.iter().sum::<u64>() <= limit - limit / 16,
                    "{budgets:?} of {limit}"
                );
            }
        }
    }

    fn rows_of_parts() -> Vec<String> {
        let limits = [STANDALONE_DEFAULT, ROLE_DEFAULT, 4096 * MIB];
        let mut columns = budgets(limits.map(Memory));
        for (column, limit) in columns.iter_mut().zip(limits) {
            column.extend([limit - column.iter().sum::<u64>(), limit]);
        }
        let names = PART_NAMES.into_iter().chain(["**`memory.limit_bytes`** |"]);
        let row = |(row, name): (usize, &str)| {
            let cells = columns.each_ref().map(|column| match column[row] {
                0 => String::new(),
                bytes => format!("{} MiB", bytes / MIB),
            });
            format!("| {name} | {} |", cells.join(" | "))
        };
        names.enumerate().map(row).collect()
    }

    /// The manual's name of each buffer, its size, and the limit for one of its users.
    fn buffers(memory: Memory) -> Vec<(&'static str, u64, String)> {
        let BrokerConfig { limits, diskless, .. } = broker(memory);
        let (caches, ledgers) = (memory.managed_ledgers(), memory.ledger_client());
        let per = |bytes: u64, user: &str| format!("; {} per {user}", bytes / MIB);
        vec![
            (
                "[connections, AMQP channels and streams](../operate/tenants.md#memory-of-connections-channels-and-streams). When it is full, new ones are refused",
                limits.objects_bytes_max,
                String::new(),
            ),
            (
                "[metadata](#memory-of-metadata). When it is full, new topics, subscriptions and bindings are refused",
                limits.metadata_bytes_max,
                String::new(),
            ),
            (
                "Kafka groups, RocketMQ members and workers' job lists",
                limits.groups_bytes_max,
                String::new(),
            ),
            (
                "publish requests that are read over REST, Kafka, Pulsar and AMQP; other requests and a reserve each take a quarter as much again",
                limits.reading_bytes_max,
                String::new(),
            ),
            ("AMQP messages in open transactions", limits.uncommitted_bytes_max, String::new()),
            (
                "routed AMQP messages that wait for their queues; their batches take a third as much again",
                limits.routing_bytes_max,
                String::new(),
            ),
            (
                "published bytes that wait to be stored; backlog quotas hold a quarter of them at most",
                limits.broker_bytes_max,
                per(limits.connection_bytes_max, "connection"),
            ),
            (
                "bytes buffered for slow bookies",
                ledgers.client_bytes_max as u64,
                per(ledgers.writer_bytes_max as u64, "segment"),
            ),
            ("bytes read ahead for consumers", limits.dispatch_bytes_max, String::new()),
            (
                "[inboxes](../clients/requests.md#inboxes) and their messages. When it is full these are refused, or [spilled](../clients/amqp.md#exclusive-queues) for AMQP",
                limits.inboxes_bytes_max,
                per(limits.inbox_bytes_max, "inbox"),
            ),
            (
                "schema registries, or the last used one if it is larger; parsed schemas take half as much again, and at least 32 MiB",
                limits.schemas_bytes_max,
                String::new(),
            ),
            (
                "uploads to tiered storage, unless [`tier.uploads_max`](../operate/tiering.md#concurrent-uploads) is set",
                caches.offload_bytes,
                String::new(),
            ),
            (
                "staging objects of diskless topics that were uploaded or fetched in the last 30 s; half as much during the alarm",
                diskless.cache_bytes,
                String::new(),
            ),
            (
                "payloads of diskless topics that wait for their upload, which copies them; reads of staging objects take one and a half times as much again",
                diskless.buffer_bytes,
                String::new(),
            ),
        ]
    }

    #[test]
    fn the_memory_table_of_the_manual_is_generated_from_the_shares() {
        check_table(
            "| part | when it is full | standalone | broker | bookie |\n|---|---|---|---|---|\n",
            &rows_of_parts(),
        );
        let sizes = buffers(Memory(256 * MIB)).into_iter().zip(buffers(Memory(2048 * MIB)));
        let rows = sizes.map(|((name, small, small_per), (_, large, large_per))| {
            let (parts, small, large) = (2048 * MIB / large, small / MIB, large / MIB);
            format!("| {name} | 1/{parts} | {small} MiB{small_per} | {large} MiB{large_per} |")
        });
        check_table(
            "| stage | cap | at 256 MiB | at 2 GiB |\n|---|---|---|---|\n",
            &rows.collect::<Vec<_>>(),
        );
    }

    fn check_table(head: &str, rows: &[String]) {
        let rows = rows.join("\n");
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/limits.md");
        let page = std::fs::read_to_string(path).unwrap();
        let (before, rest) = page.split_once(head).expect("the page has the table");
        let (shown, after) = rest.split_once("\n\n").expect("text follows the table");
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(path, format!("{before}{head}{rows}\n\n{after}")).unwrap();
        } else {
            assert_eq!(
                shown, rows,
                "run: UPDATE_DOCS=1 cargo test --workspace --bins memory_table"
            );
        }
    }

    #[test]
    fn every_role_reads_the_setting_and_refuses_too_little() {
        for reader in [Reader::Broker, Reader::Bookie] {
            assert_eq!(Memory::of_role(&settings(reader, "3GiB")), Ok(Memory(3 << 30)));
            let refused = Memory::of_role(&settings(reader, "64MiB")).unwrap_err().to_string();
            assert!(refused.contains("at least 128MiB"), "{refused}");
        }
        let standalone = |limit| Memory::of_standalone(&settings(Reader::Standalone, limit));
        assert_eq!(standalone("1GiB"), Ok(Memory(1 << 30)));
        assert!(standalone("").unwrap().0 <= 256 * MIB);
        assert!(standalone("much").is_err());
    }

    #[test]
    fn the_default_fits_the_container_and_the_machine() {
        let gib = |count: u64| Some(count << 30);
        assert_eq!(Memory::role_default(gib(8), gib(64)), Memory(8 << 30));
        assert_eq!(Memory::role_default(gib(8), gib(4)), Memory(4 << 30));
        assert_eq!(Memory::role_default(None, gib(64)), Memory(2 << 30));
        assert_eq!(Memory::role_default(None, gib(1)), Memory(512 * MIB));
        assert_eq!(Memory::role_default(Some(MIB), None), Memory(LIMIT_MIN));
    }

    #[test]
    fn the_stages_fit_each_other_and_a_batch_at_any_limit() {
        for limit in [LIMIT_MIN, STANDALONE_DEFAULT, ROLE_DEFAULT, 64 << 30] {
            let limits = broker(Memory(limit)).limits;
            assert!(limits.reading_bytes_max <= limit / 8);
            assert!(limits.routing_bytes_max >= limits.reading_bytes_max / 2 * 3);
            assert!(limits.publish_window_bytes >= limits.batch_bytes_max);
            assert!(limits.connection_bytes_max >= limits.frame_bytes_max() as u64);
        }
    }
}
