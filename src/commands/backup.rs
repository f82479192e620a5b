//! `geminga backup` and `geminga restore`: backups of the metadata store, and disaster recovery when it is lost. Both access the
//! store directly, with a broker's settings, because brokers cannot serve without it.

mod in_place;

use std::{
    fs::File,
    io::{self, Read, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use clap::Subcommand;
use geminga_broker::{
    ColdStorage,
    backup_files::{BackupFileError, BackupStorage, Packed, unpack},
    restore::{self, AbortedTransaction, AbsentBookies, RestoreError, RestoreReport},
    salvage::{SalvageError, SalvageParts},
};
use geminga_cli::{Code, Failure, Global, args, output};
use geminga_ledger::Quorum;
use geminga_metadata::{
    Backup, BackupReader, Cluster, RangeRequest, SharedStore, StoreError, keys, newest_backup,
};
use geminga_runtime::{
    clock::{Clock, SystemClock},
    private,
    random::Random,
    tasks::Tasks,
    tls::Member,
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    roles::{self, broker::Location},
    settings::{BrokerFlags, Effective, Reader},
};

/// The interval between checks for registered bookies.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The time to wait for bookies that are not needed to avoid data loss. The cluster does not serve meanwhile.
const SPARE_AWAITED: Duration = Duration::from_secs(15);
/// The least time that new bookies get to start, once the names of lost ones are free for them.
const REPLACEMENTS_AWAITED: Duration = Duration::from_secs(30);

const ACCESS_WARNING: &str = "tokens and grants that were revoked since the backup are valid again, principals that were disabled, voided or removed since then have their access again, and newer tokens and grants are gone: repeat those changes now";

#[derive(Debug, clap::Args)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Back up the metadata store now, to object storage or to a file.
    Now {
        /// The file to write. Default: the object storage that brokers write their backups to.
        file: Option<PathBuf>,
        #[command(flatten)]
        flags: BrokerFlags,
    },
    /// List the backups in object storage, newest first.
    Ls {
        #[command(flatten)]
        flags: BrokerFlags,
    },
    /// Read a whole backup, check it, and summarize its contents.
    Verify {
        /// A file, a name from `geminga backup ls`, or `latest`.
        #[arg(default_value = "latest")]
        backup: String,
        #[command(flatten)]
        flags: BrokerFlags,
    },
}

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct RestoreArgs {
    #[command(subcommand)]
    command: Option<RestoreCommand>,
    /// A file, a name from `geminga backup ls`, or `latest`.
    #[arg(required_unless_present = "in_place")]
    backup: Option<String>,
    /// The metadata store was restored with its own tools: reconcile its contents with the bookies.
    #[arg(long, conflicts_with = "backup")]
    in_place: bool,
    /// Restore in place even though no bookie reports that the metadata store is out of date. All brokers and bookies restart.
    #[arg(long, conflicts_with = "backup")]
    yes: bool,
    /// Only show the backup's contents.
    #[arg(long)]
    dry_run: bool,
    /// Time to wait for bookies that may hold the only copy of messages, such as 10m; a bare number means seconds.
    #[arg(long, default_value = "5m", value_name = "TIME", value_parser = args::seconds)]
    wait: u64,
    /// Continue although acknowledged messages may be lost, because too many bookies are permanently gone.
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    flags: BrokerFlags,
}

#[derive(Debug, Subcommand)]
enum RestoreCommand {
    /// Confirm the result of the restore, so that deleted data can be removed again.
    Confirm {
        #[command(flatten)]
        flags: BrokerFlags,
    },
    /// Show the progress of a restore.
    Status {
        #[command(flatten)]
        flags: BrokerFlags,
    },
}

fn settings(flags: &BrokerFlags) -> Result<Effective, Failure> {
    Ok(Effective::load(Reader::Broker, &flags.0, |name| std::env::var(name).ok())?)
}

const LS: &str = "geminga backup ls";
const SHOW: &str = "geminga config show broker";

/// For the errors that a standalone's user meets, who has neither an etcd nor a storage for backups.
fn with_standalone_advice(mut failure: Failure) -> Failure {
    failure.message += "\n  This command is for a cluster. To back up a standalone, stop it and copy its data directory.";
    failure
}

fn failed(error: BackupFileError) -> Failure {
    let (code, next) = match &error {
        BackupFileError::Store(_) | BackupFileError::Storage(_) | BackupFileError::Marker(_) => {
            (Code::Unavailable, SHOW)
        }
        BackupFileError::Url(_) => (Code::Usage, SHOW),
        BackupFileError::Refused { .. } => (Code::Refused, SHOW),
        BackupFileError::NotFound { .. } => (Code::NotFound, LS),
        BackupFileError::Unusable(_) => (Code::CheckFailed, LS),
    };
    Failure::new(code, error.to_string(), next)
}

fn file_failed(file: &Path, error: &io::Error) -> Failure {
    let code = match error.kind() {
        io::ErrorKind::NotFound => Code::NotFound,
        io::ErrorKind::PermissionDenied => Code::Refused,
        _ => Code::Failed,
    };
    Failure::new(code, format!("{}: {error}", file.display()), "geminga backup --help")
}

/// Refuses a URL from which nothing can be read, so that a mistyped one is not taken for a storage that is empty.
fn must_exist(settings: &Effective, location: Option<Location<'_>>) -> Result<(), Failure> {
    let Some(Location { key, url, config }) = location else { return Ok(()) };
    let found = ColdStorage::existing(url, "", config);
    Ok(found.map(drop).map_err(|error| settings.invalid(key, error.to_string()))?)
}

fn unanswered(error: StoreError) -> Failure {
    Failure::new(Code::Unavailable, error.to_string(), SHOW)
}

/// The location of this cluster's backups. Without a cluster id, that of the only cluster that has backups.
async fn storage(
    settings: &Effective,
    store: &SharedStore,
    cluster: Option<String>,
) -> Result<BackupStorage, Failure> {
    let Some(Location { key, url, config }) = roles::broker::backup_location(settings) else {
        let why = "no object storage is set: name a file, or give --backup-url";
        return Err(with_standalone_advice(Failure::new(Code::Usage, why, SHOW)));
    };
    let cluster = match cluster {
        Some(cluster) => cluster,
        None => {
            // One that was made in the empty store has nothing worth a restore.
            let made = restore::state(store).await.map(|cluster| cluster.id).ok();
            let mut all = BackupStorage::clusters(url, config.clone()).await.map_err(failed)?;
            all.retain(|cluster| Some(cluster) != made.as_ref());
            match &all[..] {
                [only] => only.clone(),
                [] => {
                    let why = format!("no cluster has a backup at {url}");
                    return Err(Failure::new(Code::NotFound, why, SHOW));
                }
                several => {
                    let why = format!(
                        "the backups of {} clusters are at {url}: name one as CLUSTER/NAME, of {}",
                        several.len(),
                        several.join(", ")
                    );
                    return Err(Failure::new(Code::Usage, why, LS));
                }
            }
        }
    };
    let storage = BackupStorage::from_url(url, &cluster, config);
    Ok(storage.map_err(|error| settings.invalid(key, error.to_string()))?)
}

/// The id of the cluster that the store has, unless that was only made because the store was empty.
async fn cluster_id(store: &SharedStore) -> Option<String> {
    let cluster = restore::state(store).await.ok()?;
    let first = RangeRequest { prefix: keys::topics(), after: None, limit: 1, at: None };
    let has_topics = !store.range(first).await.ok()?.items.is_empty();
    (cluster.restoring || has_topics).then_some(cluster.id)
}

/// Reads a backup by what a user calls it.
async fn read(
    settings: &Effective,
    store: &SharedStore,
    named: &str,
) -> Result<(String, Backup), Failure> {
    let named = named.strip_prefix("file://").unwrap_or(named);
    let file = Path::new(named);
    if file.is_file() || named.starts_with(['/', '.']) {
        let packed = std::fs::read(file).map_err(|error| file_failed(file, &error))?;
        let backup = unpack(&packed).map_err(|error| failed(error.into()))?;
        return Ok((named.to_owned(), backup));
    }
    must_exist(settings, roles::broker::backup_location(settings))?;
    let (cluster, name) = match named.split_once('/') {
        Some((cluster, name)) => (Some(cluster.to_owned()), name),
        None => (cluster_id(store).await, named),
    };
    let storage = storage(settings, store, cluster).await?;
    let name = match name {
        "latest" => {
            let all = storage.all().await.map_err(failed)?;
            let newest = all.first().map(|newest| newest.name.clone());
            newest.ok_or_else(|| {
                let url = roles::broker::backup_location(settings).map_or("", |at| at.url);
                Failure::new(
                    Code::NotFound,
                    format!("there is no backup of this cluster at {url}"),
                    SHOW,
                )
            })?
        }
        name => name.to_owned(),
    };
    let backup = storage.read(&name).await.map_err(failed)?;
    Ok((name, backup))
}

fn described(name: &str, backup: &Backup) -> serde_json::Value {
    let of =
        |prefix: &[u8]| backup.keys.iter().filter(|(key, _)| key.0.starts_with(prefix)).count();
    json!({
        "backup": name,
        "written_at": output::time(backup.at_ms),
        "cluster": backup.cluster.id,
        "generation": backup.cluster.generation,
        "revision": backup.revision.0,
        "keys": backup.keys.len(),
        "topics": of(b"topics/"),
        "subscriptions": of(b"subs/"),
        "ledgers": of(b"ledgers/"),
    })
}

pub(crate) async fn backup(args: BackupArgs, global: &Global) -> Result<(), Failure> {
    match args.command {
        BackupCommand::Now { file, flags } => {
            let settings = settings(&flags)?;
            let store = roles::store(&settings).await?;
            let reader = BackupReader::new(store.clone(), SystemClock.now().0).await;
            let reader = reader.map_err(unanswered).map_err(with_standalone_advice)?;
            let cluster = Cluster::decode(&reader.head.cluster);
            let cluster = cluster.map_err(|error| Failure::failed(error.to_string()))?;
            let revision = geminga_metadata::Revision(reader.head.revision);
            let name = match &file {
                Some(file) => {
                    write_file(file, reader).await?;
                    file.display().to_string()
                }
                None => {
                    let name = BackupStorage::name(cluster.generation, revision);
                    let storage = storage(&settings, &store, Some(cluster.id)).await?;
                    storage.write(&name, reader).await.map_err(failed)?;
                    name
                }
            };
            let (_, written) = read(&settings, &store, &name).await?;
            output::object(global.output, &described(&name, &written))
        }
        BackupCommand::Ls { flags } => {
            let settings = settings(&flags)?;
            must_exist(&settings, roles::broker::backup_location(&settings))?;
            let store = roles::store(&settings).await?;
            let storage = storage(&settings, &store, cluster_id(&store).await).await?;
            let all = storage.all().await.map_err(failed)?;
            let row = |file: &geminga_broker::backup_files::BackupFile| json!({"backup": file.name, "written_at": output::time(file.written_ms)});
            output::list(global.output, &["backup", "written_at"], all.iter().map(row))
        }
        BackupCommand::Verify { backup, flags } => {
            let settings = settings(&flags)?;
            let store = roles::store(&settings).await?;
            let (name, backup) = read(&settings, &store, &backup).await?;
            output::object(global.output, &described(&name, &backup))
        }
    }
}

/// Writes a backup beside the file first: one that is there stays until the new one is whole.
async fn write_file(file: &Path, reader: BackupReader) -> Result<(), Failure> {
    let mut start = Vec::new();
    let found = File::open(file).and_then(|there| there.take(4).read_to_end(&mut start));
    if found.is_ok_and(|bytes| bytes > 0) && start != zstd::zstd_safe::MAGICNUMBER.to_le_bytes() {
        let why = format!("{} exists and is not a backup: name another file", file.display());
        return Err(Failure::new(Code::Refused, why, "geminga backup now --help"));
    }
    let part = file.with_extension("part");
    let unwritten = |error: io::Error| file_failed(file, &error);
    let mut out = private::create_file(&part).map_err(unwritten)?;
    let mut packed = Packed::new(reader)?;
    while let Some(next) = packed.next().await.map_err(unanswered)? {
        out.write_all(&next).map_err(unwritten)?;
    }
    out.sync_all().map_err(unwritten)?;
    std::fs::rename(&part, file).map_err(unwritten)
}

pub(crate) async fn restore(args: RestoreArgs, global: &Global) -> Result<(), Failure> {
    match &args.command {
        Some(RestoreCommand::Confirm { flags }) => {
            let store = roles::store(&settings(flags)?).await?;
            restore::confirm(&store).await.map_err(not_restored)?;
            return status(&store, global).await;
        }
        Some(RestoreCommand::Status { flags }) => {
            return status(&roles::store(&settings(flags)?).await?, global).await;
        }
        None => {}
    }
    let settings = settings(&args.flags)?;
    let store = roles::store(&settings).await?;
    let links = roles::links(&settings, Some(Member::Broker))?;
    let backup = match &args.backup {
        Some(named) => {
            let (name, backup) = read(&settings, &store, named).await?;
            if args.dry_run {
                return output::object(global.output, &described(&name, &backup));
            }
            output::note(&format!("{name} was written at {}", output::time(backup.at_ms)));
            Some(backup)
        }
        None if args.dry_run => {
            if !args.yes {
                in_place::must_be_needed(&store, links.clone(), Random::from_os()).await?;
            }
            return status(&store, global).await;
        }
        None => None,
    };
    // Run every check that can fail before the restore stops the cluster.
    let quorum = roles::quorum(&settings)?;
    must_exist(&settings, roles::broker::tier_location(&settings))?;
    let random = Random::from_os();
    if backup.is_none() && !args.yes {
        in_place::must_be_needed(&store, links.clone(), random.fork()).await?;
    }
    let cluster = restore::begin(&store, &random, backup.as_ref()).await.map_err(not_restored)?;
    output::note(&format!(
        "the cluster moves to generation {}; bookies restart automatically and join it",
        cluster.generation
    ));
    let cold = roles::broker::cold_storage(&settings, &cluster.id)?;
    let away = wait_for_bookies(&store, &args, quorum).await?;
    let cluster = restore::state(&store).await.map_err(not_restored)?;
    let tasks = Tasks::new("restore");
    let bookies =
        roles::registered_bookies(store.clone(), &cluster.id, links, random.fork(), &tasks).await;
    let bookies = Arc::new(bookies);
    let generation = cluster.generation;
    let (accept_loss, now_ms) = (args.accept_loss, SystemClock.now().0);
    let parts = SalvageParts {
        store,
        bookies,
        away,
        generation,
        accept_loss,
        quorum,
        cold,
        random,
        now_ms,
    };
    let report = restore::finish(parts).await.map_err(not_restored)?;
    tasks.abort();
    show(&report, global)
}

fn show(report: &RestoreReport, global: &Global) -> Result<(), Failure> {
    let (lost, is_known) = (report.salvaged.lost_messages, report.is_loss_known());
    let subscriptions_lost: Vec<String> = report
        .subscriptions_lost
        .iter()
        .map(|(topic, count)| format!("{count} of {topic}"))
        .collect();
    let unmarked: Vec<String> =
        report.unmarked_transactions.iter().map(ToString::to_string).collect();
    let described = |one: &AbortedTransaction| {
        json!({
            "txn": one.txn.to_string(),
            "namespace": one.namespace,
            "transactional_id": one.transactional_id,
            "cause": one.cause,
        })
    };
    let aborted: Vec<_> = report.transactions_aborted.iter().map(described).collect();
    let page = json!({
        "segments": report.segments,
        "ledgers_after_backup": report.salvaged.ledgers,
        "messages_in_them": report.salvaged.messages,
        "messages_lost": (is_known || lost > 0).then_some(lost),
        "more_may_be_lost": !is_known,
        "segments_with_unknown_end": report.salvaged.open_ends,
        "ledgers_deleted_meanwhile": report.salvaged.deleted,
        "ledgers_moved_meanwhile": report.moved,
        "ledgers_of_nobody": report.nameless,
        "topics_after_backup": report.topics_made,
        "namespaces_on_standby": report.namespaces_on_standby,
        "subscriptions_lost": subscriptions_lost,
        "subscriptions_rewound": report.subscriptions_rewound,
        "transactions_kept": report.transactions_kept,
        "transactions_kept_until": output::time_or_none(report.transactions_kept_until_ms.unwrap_or(0)),
        "transactions_aborted": aborted,
        "transactions_unfinished": unmarked,
        "warnings": [ACCESS_WARNING],
        "problems": report.problems,
    });
    output::object(global.output, &page)?;
    if !aborted.is_empty() {
        output::note(
            "the listed transactions are aborted: their applications must repeat that work, and a Flink job must restart from the checkpoint before",
        );
    }
    if !unmarked.is_empty() {
        output::note(
            "an unfinished transaction is aborted where it has no marker, unless its coordinator still knows it: if it had committed, it now applies only in part; check each with: geminga txn describe",
        );
    }
    if !subscriptions_lost.is_empty() {
        output::note(
            "subscriptions that are newer than the backup are gone: create them again before you confirm, or their messages may be trimmed",
        );
    }
    if !report.namespaces_on_standby.is_empty() {
        output::note(
            "mirrored namespaces are on standby: run geminga mirror failback if the other cluster is writable, or else geminga mirror promote --force",
        );
    }
    if report.problems.is_empty() {
        if !is_known {
            output::note("messages may have been lost, and the restore cannot count them");
        }
        output::note(
            "the cluster is serving; after you have checked it, run: geminga restore confirm",
        );
        return Ok(());
    }
    let why = format!("{} segments could not be restored yet", report.problems.len());
    Err(Failure::new(Code::NotReady, why, "the same command again, once more bookies are running"))
}

/// Waits until all bookies are part of the generation, or the time is over and few enough are missing. Returns how many are.
async fn wait_for_bookies(
    store: &SharedStore,
    args: &RestoreArgs,
    quorum: Quorum,
) -> Result<usize, Failure> {
    let mut wait = Duration::from_secs(args.wait);
    let needed = quorum.ensemble() - quorum.vacant_max();
    let began = Instant::now();
    let (mut deadline, mut reported, mut has_given_up) = (began + wait, Vec::new(), false);
    loop {
        let AbsentBookies { missing, lost, there } =
            restore::away(store).await.map_err(not_restored)?;
        let away = missing.len() + lost;
        let may_go_on = away < quorum.ack() || args.accept_loss;
        if missing.is_empty() && may_go_on && there >= needed {
            return Ok(away);
        }
        if missing != reported {
            let whom = match missing.is_empty() {
                true => format!("{} more bookies", needed.saturating_sub(there)),
                false => missing.join(", "),
            };
            output::note(&format!(
                "waiting for {whom}, at most {wait:?} (--wait); nothing is served meanwhile"
            ));
            reported.clone_from(&missing);
        }
        let are_spare = away < quorum.ack() && there >= needed && !args.accept_loss;
        if Instant::now() < if are_spare { deadline.min(began + SPARE_AWAITED) } else { deadline } {
            sleep(LOOK_EVERY).await;
            continue;
        }
        let missing_ones = missing.join(", ");
        if !may_go_on {
            let why = format!(
                "{away} bookies are missing or have lost their disks, and may hold the only copy of some messages: start them ({missing_ones}); if they are permanently gone, --accept-loss continues without them"
            );
            return Err(Failure::new(Code::NotReady, why, "the same command again"));
        }
        // Only once: a bookie that is missing afterwards is a replacement that is still starting.
        if args.accept_loss && !missing.is_empty() && !has_given_up {
            output::note(&format!(
                "giving up {missing_ones}: new bookies may reuse their names; if one returns later, only another restore into an empty metadata store recovers its messages"
            ));
            restore::give_up(store, &missing, SystemClock.now().0).await.map_err(not_restored)?;
            (wait, has_given_up) = (wait.max(REPLACEMENTS_AWAITED), true);
            deadline = Instant::now() + wait;
            continue;
        }
        if there < needed {
            let why = format!("{there} bookies are running, and {needed} are needed: start more");
            return Err(Failure::new(Code::NotReady, why, "the same command again"));
        }
        output::note(&format!("continuing without {missing_ones}"));
        return Ok(away);
    }
}

async fn status(store: &SharedStore, global: &Global) -> Result<(), Failure> {
    let cluster = restore::state(store).await.map_err(not_restored)?;
    let found = store.get(&keys::backup()).await.map_err(unanswered)?.1;
    let newest = found.as_ref().and_then(newest_backup).map_or(0, |backup| backup.at_ms);
    let missing = match cluster.restoring {
        true => restore::away(store).await.map_err(not_restored)?.missing,
        false => Vec::new(),
    };
    let page = json!({
        "cluster": cluster.id,
        "generation": cluster.generation,
        "restoring": cluster.restoring,
        "waits_for": missing,
        "confirmed": cluster.confirmed == cluster.generation,
        "newest_backup_at": output::time_or_none(newest),
    });
    output::object(global.output, &page)
}

fn not_restored(error: RestoreError) -> Failure {
    let (code, next) = match &error {
        RestoreError::Store(_) => (Code::Unavailable, SHOW),
        RestoreError::InUse { .. } => (Code::Refused, "geminga cluster status"),
        RestoreError::Empty => (Code::NotFound, LS),
        RestoreError::Salvage(SalvageError::WrongTier(_)) => (Code::Refused, SHOW),
        RestoreError::Changed | RestoreError::Salvage(SalvageError::Silent(..)) => {
            (Code::NotReady, "the same command again")
        }
        RestoreError::NotRestoring | RestoreError::UnderWay | RestoreError::OtherBackup { .. } => {
            (Code::Refused, "geminga restore status")
        }
        RestoreError::Cluster(_) | RestoreError::GenerationsUsedUp | RestoreError::Salvage(_) => {
            (Code::Failed, "geminga restore status")
        }
    };
    Failure::new(code, error.to_string(), next)
}
