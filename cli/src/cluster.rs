//! `geminga broker|bookie|cluster|ledger`: inspects a cluster, and drains its members.

use std::time::Duration;

use clap::Subcommand;
use geminga_client::{Retry, topic_name};
use geminga_proto::admin::v1 as pb;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{Code, Failure, Format, Global, RunningCommand, args, balance, check, output};

#[derive(Debug, Subcommand)]
pub enum BrokerCommand {
    /// List the registered brokers.
    Ls,
    /// Drain a broker: move its topics to the other brokers, without client errors.
    Drain {
        id: String,
        /// Cancel the drain: the broker gets its share of topics again.
        #[arg(long)]
        cancel: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum BookieCommand {
    /// List every bookie that has joined the cluster and was not removed.
    Ls,
    /// Drain (decommission) a bookie: move its ledgers to other bookies, and show the progress. Keep its volume until the drain has
    /// confirmed that no ledger references it.
    Drain {
        id: String,
        /// Cancel the drain.
        #[arg(long)]
        cancel: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the cluster's status and statistics.
    Status,
    /// Wait until the given numbers of brokers and bookies are available.
    Wait {
        /// Number of registered brokers to wait for.
        #[arg(long, default_value_t = 1)]
        brokers: u32,
        /// Number of writable bookies to wait for.
        #[arg(long, default_value_t = 3)]
        bookies: u32,
        /// Timeout, such as 2m; a bare number means seconds.
        #[arg(long, default_value = "60s", value_name = "TIME", value_parser = args::seconds)]
        timeout: u64,
    },
    /// Check the cluster end to end: publish, consume and accept messages, and show how long each step took.
    Check(check::CheckArgs),
    /// Even out the brokers' load now: move topics from busy brokers to others, without client errors.
    Balance {
        /// Only show the load, what would move and why, and the state of automatic load balancing.
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum LedgerCommand {
    /// List ledgers.
    Ls {
        /// Only the ledgers of this topic.
        #[arg(long)]
        topic: Option<String>,
        /// Only under-replicated ledgers.
        #[arg(long)]
        under_replicated: bool,
    },
    /// Show one ledger with its fragments and the bookies that hold them.
    Describe { id: u64 },
}

pub fn broker(command: BrokerCommand, global: &Global) -> RunningCommand<'_> {
    Box::pin(async move {
        let admin = global.client().await?.admin();
        match command {
            BrokerCommand::Ls => {
                let rows: Vec<Value> = admin.brokers().await?.iter().map(broker_row).collect();
                let columns = ["id", "address", "bundles", "draining", "started_at", "version"];
                output::list(global.output, &columns, rows)
            }
            BrokerCommand::Drain { id, cancel } => {
                let bundles_left = admin.drain_broker(&id, cancel).await?;
                let row = json!({"id": id, "draining": !cancel, "bundles_left": bundles_left});
                output::object(global.output, &row)
            }
        }
    })
}

pub fn bookie(command: BookieCommand, global: &Global) -> RunningCommand<'_> {
    Box::pin(async move {
        let admin = global.client().await?.admin();
        match command {
            BookieCommand::Ls => {
                let bookies = admin.bookies().await?;
                let rows: Vec<Value> =
                    bookies.iter().map(|one| bookie_row(one, global.output)).collect();
                let columns = [
                    "id",
                    "incarnation",
                    "state",
                    "address",
                    "zone",
                    "disk_free_bytes",
                    "drain",
                    "node",
                ];
                output::list(global.output, &columns, rows)
            }
            BookieCommand::Drain { id, cancel } => {
                let bookie = admin.drain_bookie(&id, cancel).await?;
                output::object(global.output, &bookie_row(&bookie, global.output))
            }
        }
    })
}

pub(crate) async fn cluster(command: ClusterCommand, global: &Global) -> Result<(), Failure> {
    let status = match command {
        ClusterCommand::Status => global.client().await?.admin().cluster().await?,
        ClusterCommand::Wait { brokers, bookies, timeout } => {
            wait(brokers, bookies, Duration::from_secs(timeout), global).await?
        }
        ClusterCommand::Check(args) => return Box::pin(check::run(args, global)).await,
        ClusterCommand::Balance { dry_run } => return balance::run(dry_run, global).await,
    };
    let fields = [
        "brokers",
        "bookies",
        "bookies_writable",
        "segments_unavailable",
        "ledgers_under_replicated",
        "ledgers_misplaced",
        "incarnations_lost",
        "bundles",
        "bundles_claimed",
        "feature_level",
        "generation",
        "confirmed",
        "revision",
        "metadata_bytes",
        "metadata_quota_bytes",
        "backup_at",
        "id",
        "advice",
    ];
    output::page(global.output, &fields, &cluster_row(&status))
}

/// Polls until the cluster has this many brokers and bookies.
async fn wait(
    brokers: u32,
    bookies: u32,
    timeout: Duration,
    global: &Global,
) -> Result<pb::Cluster, Failure> {
    let deadline = Instant::now() + timeout;
    let builder = global.builder_for(&global.server()?)?.wait_for_server(timeout);
    let admin = builder.build().await.map_err(|error| global.failure(error))?.admin();
    loop {
        let last = match admin.cluster().await {
            Ok(status) if status.brokers >= brokers && status.bookies_writable >= bookies => {
                return Ok(status);
            }
            Ok(status) => format!(
                "{} of {brokers} brokers and {} of {bookies} writable bookies are there",
                status.brokers, status.bookies_writable
            ),
            Err(error) if error.retry() == Retry::Never => return Err(error.into()),
            Err(error) => error.to_string(),
        };
        if Instant::now() >= deadline {
            return Err(Failure::new(Code::Unavailable, last, "geminga bookie ls"));
        }
        sleep(Duration::from_millis(200)).await;
    }
}

pub(crate) fn cluster_row(cluster: &pb::Cluster) -> Value {
    json!({
        "id": cluster.id,
        "generation": cluster.generation,
        "confirmed": cluster.confirmed,
        "feature_level": cluster.feature_level,
        "brokers": cluster.brokers,
        "bundles": cluster.bundles,
        "bundles_claimed": cluster.bundles_claimed,
        "bookies": cluster.bookies,
        "bookies_writable": cluster.bookies_writable,
        "ledgers_under_replicated": cluster.ledgers_under_replicated,
        "ledgers_misplaced": cluster.ledgers_misplaced,
        "segments_unavailable": cluster.segments_unavailable,
        "unavailable_cause": cluster.unavailable_cause,
        "incarnations_lost": cluster.incarnations_lost,
        "revision": cluster.revision,
        "metadata_bytes": cluster.metadata_bytes,
        "metadata_quota_bytes": cluster.metadata_quota_bytes,
        "backup_at": output::time_or_none(cluster.backup_at_ms),
        "advice": cluster.advice,
    })
}

pub(crate) async fn ledger(command: LedgerCommand, global: &Global) -> Result<(), Failure> {
    let admin = global.client().await?.admin();
    match command {
        LedgerCommand::Ls { topic, under_replicated } => {
            let topic = topic.as_deref().map(topic_name).transpose()?;
            let found = admin.ledgers(topic.as_ref(), under_replicated).await?;
            let columns = [
                "id",
                "state",
                "topic_id",
                "segment",
                "last_entry",
                "length_bytes",
                "copies",
                "under_replicated",
            ];
            output::list(global.output, &columns, found.iter().map(ledger_row))
        }
        LedgerCommand::Describe { id } => {
            let ledger = admin.ledger(id).await?;
            let mut row = ledger_row(&ledger);
            row["fragments"] = ledger.fragments.iter().map(fragment_row).collect();
            let fields = [
                "id",
                "state",
                "topic_id",
                "segment",
                "epoch",
                "last_entry",
                "length_bytes",
                "copies",
                "under_replicated",
                "fragments",
            ];
            output::page(global.output, &fields, &row)
        }
    }
}

pub(crate) fn broker_row(broker: &pb::Broker) -> Value {
    json!({
        "id": broker.id,
        "address": broker.address,
        "bundles": broker.bundles,
        "draining": broker.draining,
        "started_at": output::time(broker.started_at_ms),
        "version": broker.version,
    })
}

/// Describes a drain's progress and the next step.
fn drain_words(drain: &pb::bookie::Drain) -> String {
    let pb::bookie::Drain { bytes_total, bytes_left, ledgers_left, blocked, .. } = drain;
    if drain.proven {
        return "done: no ledger references it, its volume can be deleted".to_owned();
    }
    let (left, total) = (output::size(*bytes_left), output::size(*bytes_total));
    let progress = match (ledgers_left, bytes_total) {
        _ if !blocked.is_empty() => blocked.clone(),
        (0, 0) => "no ledger found on it so far; verifying".to_owned(),
        (0, _) => format!("all {total} are copied; verifying"),
        (1, _) => format!("1 ledger with {left} of {total} is left to copy"),
        _ => format!("{ledgers_left} ledgers with {left} of {total} are left to copy"),
    };
    format!("{progress}; keep its volume")
}

pub(crate) fn bookie_row(bookie: &pb::Bookie, format: Format) -> Value {
    let state = match bookie {
        pb::Bookie { drain: Some(drain), .. } if drain.proven => "drained",
        pb::Bookie { lost: true, .. } => "lost",
        pb::Bookie { registered: false, .. } => "down",
        pb::Bookie { disk_stalled: true, .. } => "stalled",
        pb::Bookie { draining: true, .. } => "draining",
        pb::Bookie { limbo: true, .. } => "limbo",
        pb::Bookie { writable: false, .. } => "read-only",
        pb::Bookie { disk_slow: true, .. } if format == Format::Table => "writable, slow",
        _ => "writable",
    };
    let drain = bookie.drain.as_ref().map(|drain| {
        if format == Format::Table {
            return drain_words(drain).into();
        }
        json!({
            "bytes_total": drain.bytes_total,
            "bytes_left": drain.bytes_left,
            "ledgers_left": drain.ledgers_left,
            "blocked": drain.blocked,
            "proven": drain.proven,
        })
    });
    json!({
        "id": bookie.id,
        "incarnation": bookie.incarnation,
        "state": state,
        "address": bookie.address,
        "zone": bookie.zone,
        "disk_free_bytes": bookie.disk_free_bytes,
        "disk_total_bytes": bookie.disk_total_bytes,
        "disk_slow": bookie.disk_slow,
        "disk_stalled": bookie.disk_stalled,
        "version": bookie.version,
        "drain": drain,
        "node": bookie.node,
    })
}

fn ledger_row(ledger: &pb::Ledger) -> Value {
    json!({
        "id": ledger.id,
        "state": ledger.state,
        "topic_id": ledger.topic_id,
        "segment": ledger.segment,
        "epoch": ledger.epoch,
        "last_entry": ledger.last_entry,
        "length_bytes": ledger.length_bytes,
        "copies": format!("{}/{}/{}", ledger.ensemble_size, ledger.write_quorum, ledger.ack_quorum),
        "under_replicated": ledger.under_replicated,
    })
}

fn fragment_row(fragment: &pb::ledger::Fragment) -> Value {
    let slots: Vec<String> = fragment
        .slots
        .iter()
        .map(|slot| match (slot.incarnation, slot.bookie.as_str()) {
            (0, _) => "vacant".to_owned(),
            (incarnation, "") => format!("#{incarnation}"),
            (incarnation, bookie) => format!("{bookie}#{incarnation}"),
        })
        .collect();
    json!({"first_entry": fragment.first_entry, "slots": slots.join(" ")})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_tells_people_what_is_left_and_whether_the_volume_may_go() {
        let shown = |ledgers_left, bytes_left, proven, format| {
            let bytes_total = 4 << 20;
            let drain = pb::bookie::Drain {
                ledgers_left,
                bytes_left,
                bytes_total,
                proven,
                ..Default::default()
            };
            bookie_row(&pb::Bookie { drain: Some(drain), ..Default::default() }, format)["drain"]
                .clone()
        };
        assert_eq!(
            shown(3, 1 << 20, false, Format::Table),
            "3 ledgers with 1.0MiB of 4.0MiB are left to copy; keep its volume"
        );
        assert_eq!(
            shown(0, 0, false, Format::Table),
            "all 4.0MiB are copied; verifying; keep its volume"
        );
        assert_eq!(
            shown(0, 0, true, Format::Table),
            "done: no ledger references it, its volume can be deleted"
        );
        assert_eq!(shown(3, 1, false, Format::Json)["ledgers_left"], 3);
    }

    #[test]
    fn the_state_of_a_bookie_is_the_worst_that_is_known() {
        let sound = pb::Bookie { registered: true, writable: true, ..pb::Bookie::default() };
        let state = |bookie: pb::Bookie| bookie_row(&bookie, Format::Json)["state"].clone();
        assert_eq!(state(sound.clone()), "writable");
        assert_eq!(state(pb::Bookie { writable: false, ..sound.clone() }), "read-only");
        let stalled = pb::Bookie { writable: false, disk_stalled: true, ..sound.clone() };
        assert_eq!(state(stalled), "stalled");
        let slow = pb::Bookie { disk_slow: true, ..sound.clone() };
        assert_eq!(bookie_row(&slow, Format::Table)["state"], "writable, slow");
        assert_eq!(state(slow), "writable");
        assert_eq!(state(pb::Bookie { registered: false, ..sound.clone() }), "down");
        let drain = pb::bookie::Drain { proven: true, ..Default::default() };
        assert_eq!(
            state(pb::Bookie { registered: false, lost: true, drain: Some(drain), ..sound }),
            "drained"
        );
    }
}
