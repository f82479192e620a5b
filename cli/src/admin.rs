//! `geminga tenant|namespace|topic create|ls|describe|update|delete`, and commands that inspect a topic.

use clap::{ArgGroup, Subcommand, ValueEnum};
use geminga_client::{Partitioner, Position, TenantName, namespace_name, topic_name};
use geminga_proto::{
    admin::v1::{Namespace, SegmentState, Tenant, Topic},
    v1::{Layout, SegmentInfo},
};
use serde_json::{Value, json};

use super::{
    Code, Failure, Format, Global, args, confirm::confirm, consume::Printer, half, listing, output,
    policy, record::Shown, split, tier,
};

const TENANT: [&str; 3] = ["name", "namespaces", "created_at"];
const NAMESPACE: [&str; 4] = ["name", "topics", "auto_create_topics", "created_at"];
const TOPIC: [&str; 6] = ["name", "segments", "partitioner", "created_at", "id", "layout_epoch"];

#[derive(Debug, Subcommand)]
pub enum TenantCommand {
    /// Create a tenant. Succeeds if it already exists.
    Create { name: String },
    /// List tenants.
    Ls,
    /// Show one tenant.
    Describe { name: String },
    /// Delete an empty tenant, with its grants and users.
    Delete { name: String },
}

#[derive(Debug, Subcommand)]
pub enum NamespaceCommand {
    /// Create a namespace. Succeeds if it already exists with the same settings.
    Create {
        /// TENANT/NAMESPACE, or a namespace in the tenant public.
        name: String,
        /// Whether a missing topic is created on first use.
        #[arg(long)]
        auto_create_topics: Option<bool>,
    },
    /// List the namespaces of a tenant.
    Ls {
        #[arg(default_value = "public")]
        tenant: String,
    },
    /// Show one namespace.
    Describe { name: String },
    /// Delete an empty namespace.
    Delete { name: String },
}

#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Create a topic. Succeeds if it already exists with the same settings.
    Create {
        /// TENANT/NAMESPACE/TOPIC, or a topic in public/default.
        name: String,
        /// The number of segments (partitions). Each is an ordered log with an equal share of the keys.
        #[arg(long, visible_alias = "partitions", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
        segments: u32,
        /// The partitioner, which maps keys to segments.
        #[arg(long, value_enum, default_value_t = PartitionerArg::Ranges)]
        partitioner: PartitionerArg,
        /// Keep messages this long, such as 7d, or forever. Those that a subscription has not acknowledged stay longer. Default: the
        /// namespace's retention, else forever.
        #[arg(long, value_name = "TIME", value_parser = policy::Retention::parse)]
        retention: Option<policy::Retention>,
    },
    /// Add segments (partitions) to a topic, switch it to Kafka's partitioner, or change its retention. Segments cannot be removed later.
    ///
    /// A topic with hash ranges splits its widest ranges, and order per key holds. With Kafka's or Pulsar's partitioner, and at a
    /// switch, order per key does not hold across the change: a key's new messages may be consumed before its old ones. If that
    /// matters, stop the producers and let the subscriptions catch up first.
    ///
    /// To preview the split of a range, run `geminga topic split TOPIC SEGMENT --dry-run`.
    #[command(group(ArgGroup::new("change").args(["segments", "partitioner", "strict_publish", "retention"]).required(true).multiple(true)))]
    Update {
        name: String,
        /// The new total number of segments.
        #[arg(long, visible_alias = "partitions", value_parser = clap::value_parser!(u32).range(1..))]
        segments: Option<u32>,
        /// Place keys as Kafka's Java client does. A topic cannot switch back.
        #[arg(long, value_parser = ["kafka"])]
        partitioner: Option<String>,
        /// Split ranges although some clients may see the messages of a key out of order.
        #[arg(long, requires = "segments")]
        unordered: bool,
        /// Whether the topic's rules for keys, sizes, timestamps and tombstones bind every protocol, or only Kafka producers.
        #[arg(long, value_name = "BOOL", conflicts_with_all = ["segments", "partitioner"])]
        strict_publish: Option<bool>,
        /// Keep messages this long, such as 7d, or forever. A shorter retention deletes messages: geminga policy set --dry-run
        /// counts them first.
        #[arg(long, value_name = "TIME", value_parser = policy::Retention::parse, conflicts_with_all = ["segments", "partitioner", "unordered", "strict_publish"])]
        retention: Option<policy::Retention>,
    },
    /// Split a segment under load: a new segment takes the upper part of its hash range, and order per key holds.
    ///
    /// Stored messages do not move, and segments cannot be merged later. If order may not hold for a connected client, the command
    /// names it and needs --unordered.
    Split(split::SplitArgs),
    /// List, commit and roll back half messages (transactional messages).
    #[command(subcommand)]
    Half(half::HalfCommand),
    /// List the topics of a namespace.
    Ls {
        /// Default: public/default; if you may not list that, all namespaces that you may list.
        namespace: Option<String>,
    },
    /// Show one topic with its segments.
    Describe { name: String },
    /// Show which broker serves each segment.
    Where { name: String },
    /// Print stored messages without a subscription. No subscription is affected.
    Peek {
        name: String,
        /// earliest, latest, an offset, a time such as 2026-01-31T12:00:00Z, or a relative time such as 15m-ago.
        #[arg(long, default_value = "earliest", value_parser = args::position)]
        from: Position,
        /// Only this segment. Default: all of them.
        #[arg(long)]
        segment: Option<u32>,
        /// Maximum messages per segment.
        #[arg(short = 'n', long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
        count: u32,
        /// Print messages that name a registered schema as JSON. With -o json, that is in the field decoded.
        #[arg(long)]
        decode: bool,
    },
    /// Compact every segment up to its current end: compacted readers then get only the latest message of each key.
    ///
    /// Other readers and consumers still get every message. If a key's latest message is null or empty (a tombstone), compacted
    /// readers no longer see the key. On a compacted Kafka topic only null is a tombstone.
    Compact { name: String },
    /// Delete a topic with its messages and subscriptions. Asks for confirmation when typed in a terminal, but not in a script.
    Delete {
        name: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum PartitionerArg {
    /// By ranges of the key's murmur3 hash.
    Ranges,
    /// Like Kafka's Java client.
    Kafka,
    /// Like Pulsar's Java client, which sees a partitioned topic even if there is one segment.
    Pulsar,
}

pub(crate) async fn tenant(command: TenantCommand, global: &Global) -> Result<(), Failure> {
    let admin = global.client().await?.admin();
    match command {
        TenantCommand::Create { name } => {
            let created = admin.create_tenant(&TenantName::parse(&name)?).await?;
            output::page(global.output, &TENANT, &tenant_row(&created))?;
        }
        TenantCommand::Ls => {
            let rows: Vec<Value> = admin.tenants().await?.iter().map(tenant_row).collect();
            output::list(global.output, &["name", "created_at"], rows)?;
        }
        TenantCommand::Describe { name } => {
            let found = admin.tenant(&TenantName::parse(&name)?).await?;
            describe_tenant(&found, global.output)?;
        }
        TenantCommand::Delete { name } => {
            admin.delete_tenant(&TenantName::parse(&name)?).await?;
            output::note(&format!("deleted tenant {name}, with its grants and users"));
        }
    }
    Ok(())
}

pub(crate) async fn namespace(command: NamespaceCommand, global: &Global) -> Result<(), Failure> {
    let admin = global.client().await?.admin();
    match command {
        NamespaceCommand::Create { name, auto_create_topics } => {
            let created =
                admin.create_namespace(&namespace_name(&name)?, auto_create_topics).await?;
            output::page(global.output, &NAMESPACE, &namespace_row(&created))?;
        }
        NamespaceCommand::Ls { tenant } => {
            let found = admin.namespaces(&TenantName::parse(&tenant)?).await?;
            let rows = found.iter().map(namespace_row);
            output::list(global.output, &["name", "auto_create_topics", "created_at"], rows)?;
        }
        NamespaceCommand::Describe { name } => {
            let found = admin.namespace(&namespace_name(&name)?).await?;
            output::page(global.output, &NAMESPACE, &namespace_row(&found))?;
        }
        NamespaceCommand::Delete { name } => {
            let name = namespace_name(&name)?;
            admin.delete_namespace(&name).await?;
            output::note(&format!("deleted namespace {name}"));
        }
    }
    Ok(())
}

pub(crate) async fn topic(command: TopicCommand, global: &Global) -> Result<(), Failure> {
    let client = global.client().await?;
    let admin = client.admin();
    match command {
        TopicCommand::Peek { name, from, segment, count, decode } => {
            args::check_offset(&client, &name, segment, from).await?;
            let name = topic_name(&name)?;
            for of in listing::segments(&admin, &name, segment).await? {
                let peeked = client.peek_records(&name.to_string(), of, from, count).await?;
                let mut out = Printer::new(global.output, decode.then_some(&client), Some(&name));
                for stored in &peeked.messages {
                    out.print(&Shown::from(stored))?;
                }
                out.show().await?;
                let (shown, first) = (peeked.messages.len(), peeked.first_offset);
                output::note(&match peeked.next_offset {
                    next if next <= first => format!("segment {of}: no messages"),
                    next => {
                        format!("segment {of}: {shown} of the messages {first} to {}", next - 1)
                    }
                });
            }
        }
        TopicCommand::Create { name, segments, partitioner, retention } => {
            let partitioner = match partitioner {
                PartitionerArg::Ranges => Partitioner::Unspecified,
                PartitionerArg::Kafka => Partitioner::Kafka,
                PartitionerArg::Pulsar => Partitioner::Pulsar,
            };
            let name = topic_name(&name)?;
            let missing = match retention {
                Some(retention) if retention.is_missing(&admin, &name).await? => Some(retention),
                _ => None,
            };
            let created = admin.create_topic_as(&name, segments, partitioner).await?;
            if let Some(retention) = missing {
                retention.set(&admin, &name).await?;
            }
            let (mut fields, mut row) = (TOPIC.to_vec(), topic_row(&created));
            if let Some(retention) = retention {
                fields.push("retention_ms");
                row["retention_ms"] = retention.value(global.output);
            }
            output::page(global.output, &fields, &row)?;
        }
        TopicCommand::Update { name, retention: Some(retention), .. } => {
            let name = topic_name(&name)?;
            Box::pin(retention.update(&admin, &name)).await?;
            let row =
                json!({ "name": name.to_string(), "retention_ms": retention.value(global.output) });
            output::page(global.output, &["name", "retention_ms"], &row)?;
        }
        TopicCommand::Update { name, strict_publish: Some(is_strict), .. } => {
            let updated = admin.set_strict_publish(&topic_name(&name)?, is_strict).await?;
            if updated.strict_publish != is_strict {
                output::note("the server is too old for this setting, and has changed nothing");
            }
            let columns = ["name", "strict_publish"];
            output::page(global.output, &columns, &topic_row(&updated))?;
        }
        TopicCommand::Update { name, segments, partitioner, unordered, .. } => {
            let name = topic_name(&name)?;
            let updated = match (segments, partitioner) {
                (None, _) => admin.use_kafka_partitioner(&name).await?,
                (Some(segments), None) if unordered => {
                    admin.grow_topic_unordered(&name, segments).await?
                }
                (Some(segments), None) => admin.grow_topic(&name, segments).await?,
                (Some(segments), Some(_)) => {
                    admin.use_kafka_partitioner(&name).await?;
                    admin.grow_topic(&name, segments).await?
                }
            };
            print_updated(&updated, global.output)?;
            if updated.layout.is_some_and(|layout| layout.partitioner() != Partitioner::Unspecified)
            {
                output::note(
                    "keys move to other segments and stored messages stay: order per key does not hold across the change",
                );
            }
        }
        TopicCommand::Split(args) => split::run(&admin, args, global.output).await?,
        TopicCommand::Half(command) => half::run(&admin, command, global.output).await?,
        TopicCommand::Ls { namespace } => {
            let (found, searched) = listing::topics(&admin, namespace.as_deref()).await?;
            let rows = found.iter().map(topic_row);
            output::list(global.output, &["name", "segments", "layout_epoch", "created_at"], rows)?;
            if found.is_empty() {
                listing::note_searched(
                    global.output,
                    &searched,
                    "geminga topic ls TENANT/NAMESPACE",
                );
            }
        }
        TopicCommand::Describe { name } => {
            let found = admin.topic(&topic_name(&name)?).await?;
            describe(&found, global.output)?;
        }
        TopicCommand::Where { name } => {
            let places = admin.locate_topic(&topic_name(&name)?).await?;
            let rows = places.iter().map(|place| {
                json!({
                    "segment": place.segment,
                    "bundle": place.bundle,
                    "broker": place.broker,
                    "address": place.address,
                    "placed": place.placed,
                })
            });
            let columns = ["segment", "bundle", "broker", "address", "placed"];
            output::list(global.output, &columns, rows)?;
        }
        TopicCommand::Compact { name } => {
            let name = topic_name(&name)?;
            let walked = tier::watch("compact", admin.compact_topic(&name).await?).await?;
            let segments = admin.topic(&name).await?.segments;
            let rows: Vec<Value> = segments.iter().map(compacted_row).collect();
            let row = json!({
                "topic": name.to_string(),
                "bytes_read": walked.bytes,
                "segments": rows,
                "problems": walked.problems,
            });
            output::object(global.output, &row)?;
            if !walked.problems.is_empty() {
                let message = format!("compaction met {} problems", walked.problems.len());
                return Err(Failure::new(Code::Failed, message, "geminga ledger ls"));
            }
        }
        TopicCommand::Delete { name, yes } => {
            let name = topic_name(&name)?;
            let question = format!("Delete {name} with all its messages and subscriptions?");
            confirm(yes, &question, &format!("geminga topic delete {name} --yes"))?;
            let deleted = admin.delete_topic_with_report(&name).await?;
            output::note(&format!("deleted topic {name}"));
            for kept in deleted.dead_letter_topics {
                output::note(&format!(
                    "warning: the dead-letter topic {kept} is kept, and a new {name} would inherit it. To delete it, run: geminga topic delete {kept}"
                ));
            }
        }
    }
    Ok(())
}

fn describe_tenant(tenant: &Tenant, format: Format) -> Result<(), Failure> {
    let is_table = matches!(format, Format::Table);
    let totals = tenant.totals.iter().map(|total| {
        let [used, limit] = [total.used, total.limit].map(|value| match is_table {
            true => Value::from(policy::amount(&total.policy, value)),
            false => Value::from(value),
        });
        json!({ "policy": total.policy, "used": used, "limit": limit })
    });
    let (mut row, totals) = (tenant_row(tenant), Vec::from_iter(totals));
    row["totals"] = totals.clone().into();
    output::page(format, &TENANT, &row)?;
    if is_table {
        output::section("", &["policy", "used", "limit"], &totals)?;
    }
    Ok(())
}

fn tenant_row(tenant: &Tenant) -> Value {
    let mut row = json!({ "name": tenant.name, "created_at": output::time(tenant.created_at_ms) });
    if let Some(namespaces) = tenant.namespaces {
        row["namespaces"] = namespaces.into();
    }
    row
}

fn namespace_row(namespace: &Namespace) -> Value {
    let mut row = json!({
        "name": namespace.name,
        "auto_create_topics": namespace.auto_create_topics,
        "created_at": output::time(namespace.created_at_ms),
    });
    if let Some(topics) = namespace.topics {
        row["topics"] = topics.into();
    }
    row
}

/// The state of a segment's compacted view.
fn compacted_row(state: &SegmentState) -> Value {
    json!({
        "segment": state.segment,
        "compacted_to": state.compacted_to,
        "next_offset": state.next_offset,
        "messages": state.compacted_messages,
        "bytes": state.compacted_bytes,
    })
}

/// The topic, and its hash ranges if it has any.
fn print_updated(topic: &Topic, format: Format) -> Result<(), Failure> {
    let layout =
        topic.layout.iter().filter(|layout| layout.partitioner() == Partitioner::Unspecified);
    let ranges = layout.flat_map(|layout| &layout.segments).map(|info| {
        let keys = info.keys.unwrap_or_default();
        json!({
            "segment": info.segment,
            "hashes": format!("{:08x}-{:08x}", keys.first, keys.last),
            "parent": info.split.map(|split| split.parent),
            "cut": info.split.map(|split| split.cut),
        })
    });
    let ranges: Vec<Value> = ranges.collect();
    let mut row = topic_row(topic);
    row["ranges"] = ranges.clone().into();
    output::page(format, &TOPIC, &row)?;
    if format == Format::Table {
        output::section("", &["segment", "hashes", "parent", "cut"], &ranges)?;
    }
    Ok(())
}

/// False for a moment after a restart or a crash of the segment's broker.
pub(crate) fn is_known(state: &SegmentState) -> bool {
    state.loaded || state.summarized
}

/// The consequence of keys that producers have placed by a hash of their own, and the next step.
fn custom_placement(topic: &Topic, layout: &Layout) -> String {
    let (cause, name) = ("producers have placed its keys by a hash of their own", &topic.name);
    let advice = match layout.partitioner() {
        Partitioner::Kafka => format!(
            "give every Kafka producer the Java client's partitioner (librdkafka: partitioner=murmur2_random), then run: geminga topic update {name} --partitioner kafka"
        ),
        _ if topic.strict_publish => {
            format!("run: geminga topic update {name} --strict-publish false")
        }
        _ => return cause.to_owned(),
    };
    format!("{cause}, so keyed publishes of other protocols are refused. To allow them, {advice}")
}

/// A page for people, everything for programs.
fn describe(topic: &Topic, format: Format) -> Result<(), Failure> {
    let layout = topic.layout.clone().unwrap_or_default();
    let segments =
        Vec::from_iter(layout.segments.iter().map(|info| segment_row(topic, &layout, info)));
    let mut row = topic_row(topic);
    row["segments"] = segments.clone().into();
    if let Some(scheduled) = topic.scheduled_messages {
        row["scheduled_messages"] = scheduled.into();
    }
    let mut name = topic.name.clone();
    if topic.standby_namespace {
        row["standby_namespace"] = true.into();
        name = format!("{name}, on standby: its clients belong at the other cluster");
    }
    if !topic.standby_mirror.is_empty() {
        row["standby_mirror"] = topic.standby_mirror.as_str().into();
        name = format!("{name}, on standby: only the mirror {} writes it", topic.standby_mirror);
    }
    let mut partitioner = row["partitioner"].as_str().unwrap_or_default().to_owned();
    if topic.custom_key_placement {
        row["custom_key_placement"] = true.into();
        partitioner = format!("{partitioner}; {}", custom_placement(topic, &layout));
    }
    if format != Format::Table {
        return output::document(format, &row);
    }
    let sum = |of: fn(&SegmentState) -> u64| topic.segments.iter().map(of).sum::<u64>();
    let kept = sum(|state| {
        state.next_offset.saturating_sub(state.first_offset + state.retained_skipped_offsets)
    });
    let (all, known) = (topic.segments.len(), topic.segments.iter().filter(|it| is_known(it)));
    let counts = format!(
        "{kept} of {} published",
        sum(|state| state.next_offset.saturating_sub(state.skipped_offsets))
    );
    let stored = match (output::size(sum(|it| it.stored_bytes)), sum(|it| it.staged_bytes)) {
        (stored, 0) => stored,
        (stored, staged) => format!("{stored}, {} of it in staging objects", output::size(staged)),
    };
    let scheduled = topic.scheduled_messages.map(|count| format!("; {count} scheduled"));
    let (messages, stored) = match known.count() {
        known if known == all => (counts, stored),
        0 => ("unknown: no segment is loaded yet".to_owned(), "unknown".to_owned()),
        known => (
            format!("{counts}, on {known} of {all} segments: the others are not loaded yet"),
            stored,
        ),
    };
    output::fields(&[
        ("topic", name),
        ("messages", messages + &scheduled.unwrap_or_default()),
        ("stored", stored),
        ("created", output::time(topic.created_at_ms)),
        ("id", topic.id.to_string()),
        ("partitioner", partitioner),
        ("strict publish", topic.strict_publish.to_string()),
        ("layout epoch", row["layout_epoch"].to_string()),
    ])?;
    let mut columns =
        vec!["segment", "keys", "first_offset", "next_offset", "stored_bytes", "ledgers"];
    if segments.iter().any(|segment| !segment["parent"].is_null()) {
        columns.extend(["parent", "cut"]);
    }
    if segments.iter().any(|segment| !segment["compacted_to"].is_null()) {
        columns.extend(["compacted_to", "compacted_messages", "compacted_bytes"]);
    }
    columns.extend(["loaded", "epoch"]);
    output::line("\n")?;
    output::list(format, &columns, segments)
}

fn topic_row(topic: &Topic) -> Value {
    let layout = topic.layout.clone().unwrap_or_default();
    json!({
        "name": topic.name,
        "id": topic.id,
        "segments": layout.segments.len(),
        "partitioner": match Partitioner::try_from(layout.partitioner).ok() {
            Some(Partitioner::Unspecified) => "ranges",
            Some(Partitioner::Kafka) => "kafka",
            Some(Partitioner::Pulsar) => "pulsar",
            None => "unknown",
        },
        "strict_publish": topic.strict_publish,
        "layout_epoch": layout.epoch,
        "created_at": output::time(topic.created_at_ms),
    })
}

fn segment_row(topic: &Topic, layout: &Layout, info: &SegmentInfo) -> Value {
    let (count, range) = (layout.segments.len(), info.keys.unwrap_or_default());
    let keys = match layout.partitioner() {
        Partitioner::Kafka => format!("murmur2%{count}={}", info.segment),
        Partitioner::Pulsar => format!("hashCode%{count}={}", info.segment),
        Partitioner::Unspecified => format!("{:08x}-{:08x}", range.first, range.last),
    };
    let mut state = json!({ "segment": info.segment, "keys": keys });
    if let Some(split) = info.split {
        (state["parent"], state["cut"]) = (split.parent.into(), split.cut.into());
    }
    if let Some(found) = topic.segments.iter().find(|state| state.segment == info.segment) {
        state["loaded"] = found.loaded.into();
        let known = |value: u64| if is_known(found) { value.into() } else { Value::Null };
        state["epoch"] = known(found.epoch);
        state["first_offset"] = known(found.first_offset);
        state["next_offset"] = known(found.next_offset);
        state["stable_offset"] = known(found.stable_offset.unwrap_or(found.next_offset));
        state["stored_bytes"] = known(found.stored_bytes);
        state["staged_bytes"] = known(found.staged_bytes);
        state["ledgers"] = known(found.ledgers.into());
        if found.compacted_to > 0 {
            state["compacted_to"] = found.compacted_to.into();
            state["compacted_messages"] = found.compacted_messages.into();
            state["compacted_bytes"] = found.compacted_bytes.into();
        }
    }
    state
}
