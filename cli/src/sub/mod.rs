//! `geminga sub`: manages subscriptions, explains stalled delivery, and handles failed messages.

mod delayed;
mod dlq;
mod explain;
mod queue;
mod unblock;

use std::collections::BTreeMap;

use clap::{Subcommand, ValueEnum};
use geminga_client::{
    Position, QueueSettings, RetryPolicy, SubscriptionName, SubscriptionSettings, SubscriptionType,
    topic_name,
};
use geminga_proto::{admin::v1::Subscription, v1::SubscriptionStart};
use geminga_runtime::units::Period;
use serde_json::{Value, json};

pub(crate) use explain::held;

use super::{
    Failure, Format, Global, args,
    confirm::confirm,
    listing,
    output::{self, period},
};

#[derive(Debug, Subcommand)]
pub enum SubCommand {
    /// Create a subscription. Succeeds if it already exists with the same settings.
    Create {
        topic: String,
        name: String,
        /// The start position.
        #[arg(long, value_enum, default_value_t = args::From::Latest)]
        from: args::From,
        /// The subscription type, which decides how consumers share messages. `geminga queue create` makes a shared one.
        #[arg(long = "type", value_enum, default_value_t = Kind::Exclusive)]
        kind: Kind,
        #[command(flatten)]
        policy: PolicyArgs,
        #[command(flatten)]
        queue: queue::QueueArgs,
    },
    /// Change settings. Omitted settings are kept.
    Update {
        topic: String,
        name: String,
        /// The subscription type. It can be changed while the subscription has no consumers.
        #[arg(long = "type", value_enum)]
        kind: Option<Kind>,
        #[command(flatten)]
        policy: PolicyArgs,
        #[command(flatten)]
        queue: queue::QueueArgs,
    },
    /// List subscriptions with their backlog (consumer lag).
    Ls {
        /// Default: all topics of the namespace.
        topic: Option<String>,
        /// Default: public/default; if you may not list that, all namespaces that you may list.
        #[arg(long, conflicts_with = "topic")]
        namespace: Option<String>,
    },
    /// Show one subscription with its backlog.
    Describe { topic: String, name: String },
    /// Delete a subscription with its backlog.
    Delete { topic: String, name: String },
    /// Drop every message that no consumer holds. Other subscriptions keep theirs.
    Purge {
        topic: String,
        name: String,
        /// Do not ask for confirmation. A script is never asked.
        #[arg(long, short)]
        yes: bool,
    },
    /// Explain why messages are not being delivered.
    Explain {
        topic: String,
        name: String,
        /// Only this segment.
        #[arg(long)]
        segment: Option<u32>,
    },
    /// Deliver one message again now, without waiting for its backoff or its holder. No attempt is counted.
    Retry(unblock::MessageArgs),
    /// Move one message to the dead-letter topic, whoever holds it.
    DeadLetter {
        #[command(flatten)]
        message: unblock::MessageArgs,
        /// The dead letter's reason. Default: the message's last error.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Acknowledge one message without processing it, whoever holds it. Other subscriptions keep it.
    Skip {
        #[command(flatten)]
        message: unblock::MessageArgs,
        /// Do not ask for confirmation. A script is never asked.
        #[arg(long, short)]
        yes: bool,
    },
    /// Move a subscription to another position; its consumers continue from there.
    Seek {
        topic: String,
        name: String,
        /// earliest, latest, an offset, a time such as 2026-01-31T12:00:00Z, or a relative time such as 15m-ago.
        #[arg(long, value_parser = args::position)]
        to: Position,
        /// Only this segment.
        #[arg(long)]
        segment: Option<u32>,
    },
    /// Stop waiting for messages from before a split. Later messages of their keys can then overtake them.
    SkipBarrier {
        topic: String,
        name: String,
        /// Only this segment. Default: every segment that was split off another.
        #[arg(long)]
        segment: Option<u32>,
        /// Do not ask for confirmation. A script is never asked.
        #[arg(long, short)]
        yes: bool,
    },
    /// List and cancel delayed messages.
    #[command(subcommand)]
    Delayed(delayed::DelayedCommand),
    /// Manage the dead-letter queue: messages that failed too often, or were rejected.
    #[command(subcommand)]
    Dlq(dlq::DlqCommand),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// One consumer per segment, in order.
    Exclusive,
    /// One active consumer per segment, in order; the others stand by. Segments are spread over the consumers.
    Failover,
    /// Each message goes to any one consumer, without ordering.
    Shared,
    /// Like shared, but ordered per key.
    KeyShared,
}

impl From<Kind> for SubscriptionType {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Exclusive => Self::Exclusive,
            Kind::Failover => Self::Failover,
            Kind::Shared => Self::Shared,
            Kind::KeyShared => Self::KeyShared,
        }
    }
}

/// The retry policy for messages that are not accepted.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct PolicyArgs {
    /// Maximum deliveries of a message before it goes to the dead-letter topic; 0: no limit.
    #[arg(long, value_name = "COUNT")]
    pub(crate) attempts_max: Option<u32>,
    /// Delay before a failed message is redelivered, doubled each time. Add a maximum like this: 1s..10m.
    #[arg(long, value_name = "TIME[..TIME]", value_parser = args::backoff)]
    pub(crate) backoff: Option<args::Backoff>,
    /// Ack timeout: the time that a consumer has to settle a message (shared and key-shared subscriptions).
    #[arg(long, value_name = "TIME")]
    pub(crate) lease: Option<Period>,
    /// The dead-letter topic. Default, also with '': TOPIC~SUBSCRIPTION~dlq in the topic's namespace.
    #[arg(long, value_name = "TOPIC")]
    pub(crate) dead_letter_topic: Option<String>,
}

impl PolicyArgs {
    /// The path of each field in an update, and whether a flag sets it.
    fn paths(&self) -> [(&'static str, bool); 5] {
        [
            ("settings.retry.attempts_max", self.attempts_max.is_some()),
            ("settings.retry.backoff_ms", self.backoff.is_some()),
            ("settings.retry.backoff_ms_max", self.backoff.is_some()),
            ("settings.retry.dead_letter_topic", self.dead_letter_topic.is_some()),
            ("settings.lease_ms", self.lease.is_some()),
        ]
    }

    /// `before`, overwritten by the flags that were given.
    pub(crate) fn over(
        &self,
        mut before: SubscriptionSettings,
    ) -> Result<SubscriptionSettings, Failure> {
        let mut retry: RetryPolicy = before.retry.take().unwrap_or_default();
        if let Some(attempts) = self.attempts_max {
            retry.attempts_max = attempts;
        }
        if let Some(backoff) = self.backoff {
            retry.backoff_ms = backoff.first_ms;
            retry.backoff_ms_max = backoff.max_ms;
        }
        if let Some(topic) = &self.dead_letter_topic {
            retry.dead_letter_topic =
                if topic.is_empty() { String::new() } else { topic_name(topic)?.to_string() };
        }
        if let Some(lease) = self.lease {
            before.lease_ms = args::millis(lease);
        }
        before.retry = (retry != RetryPolicy::default()).then_some(retry);
        Ok(before)
    }
}

pub(crate) async fn run(command: SubCommand, global: &Global) -> Result<(), Failure> {
    let client = global.client().await?;
    let admin = client.admin();
    match command {
        SubCommand::Create { topic, name, from, kind, policy, queue } => {
            let name = SubscriptionName::parse(&name)?;
            let r#type = SubscriptionType::from(kind).into();
            let settings = SubscriptionSettings { r#type, ..Default::default() };
            let settings = policy.over(settings)?;
            let topic = topic_name(&topic)?;
            let queue = queue.over(QueueSettings::default());
            let created = admin
                .create_subscription_with(&topic, &name, from.into(), Some(settings), queue)
                .await?;
            describe(&created, None, global.output)?;
        }
        SubCommand::Update { topic, name, kind, policy, queue } => {
            let (topic, name) = (topic_name(&topic)?, SubscriptionName::parse(&name)?);
            let paths = policy.paths().into_iter().chain(queue.paths());
            let paths = paths.chain([("settings.type", kind.is_some())]);
            let fields = paths.filter(|path| path.1).map(|path| path.0.to_owned()).collect();
            // An older broker ignores the list, so the other fields are sent as they are stored.
            let before = admin.subscription(&topic, &name).await?;
            let mut settings = policy.over(before.settings.unwrap_or_default())?;
            if let Some(kind) = kind {
                settings.set_type(kind.into());
            }
            let queue = queue.over(before.queue.unwrap_or_default());
            let updated =
                admin.update_subscription_fields(&topic, &name, settings, queue, fields).await?;
            describe(&updated, None, global.output)?;
        }
        SubCommand::Ls { topic, namespace } => {
            let (found, searched) = match topic {
                Some(topic) => (admin.subscriptions(&topic_name(&topic)?).await?, Vec::new()),
                None => listing::subscriptions(&admin, namespace.as_deref()).await?,
            };
            let mut rows: Vec<Value> = found.iter().map(|sub| row(sub, false)).collect();
            for (row, backlog) in rows.iter_mut().zip(listing::backlogs(&admin, &found).await) {
                row["backlog_messages"] = backlog.map(|(messages, _)| messages).into();
                if let Some((messages, stored @ 1..)) = backlog {
                    row[WITHOUT_OFFSET] = stored.into();
                    if global.output == Format::Table {
                        row["backlog_messages"] = with_stored(&messages.to_string(), stored).into();
                    }
                }
            }
            let columns = ["name", "topic", "type", "backlog_messages", "start", "created_at"];
            output::list(global.output, &columns, rows)?;
            listing::note_other_queues(global.output, &searched, found.is_empty());
        }
        SubCommand::Describe { topic, name } => {
            let name = SubscriptionName::parse(&name)?;
            let found = admin.subscription(&topic_name(&topic)?, &name).await?;
            let without_offset = listing::without_offset(&admin, &found).await;
            describe(&found, Some(&without_offset), global.output)?;
        }
        SubCommand::Delete { topic, name } => {
            let topic = topic_name(&topic)?;
            admin.delete_subscription(&topic, &SubscriptionName::parse(&name)?).await?;
            output::note(&format!("deleted subscription {name} of {topic}"));
        }
        SubCommand::Purge { topic, name, yes } => {
            let (topic, name) = (topic_name(&topic)?, SubscriptionName::parse(&name)?);
            let question = format!("Drop all waiting messages of {name} on {topic}?");
            confirm(yes, &question, &format!("geminga sub purge {topic} {name} --yes"))?;
            let purged = admin.purge_subscription(&topic, &name).await?;
            output::object(global.output, &json!({"purged": purged}))?;
        }
        SubCommand::Explain { topic, name, segment } => {
            let segments = client.explain(&topic, &name, segment).await?;
            explain::print(&segments, global)?;
        }
        SubCommand::Retry(message) => {
            unblock::run(message, unblock::Action::Retry, &admin, global.output).await?;
        }
        SubCommand::DeadLetter { message, reason } => {
            let action = unblock::Action::DeadLetter { reason };
            unblock::run(message, action, &admin, global.output).await?;
        }
        SubCommand::Skip { message, yes } => {
            unblock::run(message, unblock::Action::Skip { yes }, &admin, global.output).await?;
        }
        SubCommand::Seek { topic, name, to, segment } => {
            args::check_offset(&client, &topic, segment, to).await?;
            let places = client.seek(&topic, &name, segment, to).await?;
            let place = |place: &geminga_client::Place| json!({ "segment": place.segment, "mark_delete_next": place.mark_delete_next });
            let rows = places.iter().map(place);
            output::list(global.output, &["segment", "mark_delete_next"], rows)?;
            if let Position::Offset(offset) = to {
                let short = places.iter().filter(|place| place.mark_delete_next < offset);
                let short: Vec<String> = short.map(|place| place.segment.to_string()).collect();
                if !short.is_empty() {
                    output::note(&format!(
                        "warning: these segments end before offset {offset}, so the subscription moved to their ends: {}. Each segment has its own offsets: use --segment, or a time",
                        short.join(", ")
                    ));
                }
            }
        }
        SubCommand::SkipBarrier { topic, name, segment, yes } => {
            let (topic, name) = (topic_name(&topic)?, SubscriptionName::parse(&name)?);
            let only = segment.map(|only| format!(" --segment {only}")).unwrap_or_default();
            let question = format!("Give up key order across splits for {name} on {topic}?");
            let next = format!("geminga sub skip-barrier {topic} {name}{only} --yes");
            confirm(yes, &question, &next)?;
            let opened = admin.skip_barrier(&topic, &name, segment).await?;
            if opened.is_empty() {
                output::note("no segment was waiting for its parent");
            }
            let rows = opened.iter().map(|one| json!({ "segment": one }));
            output::list(global.output, &["segment"], rows)?;
            if !opened.is_empty() {
                output::note(
                    "these segments no longer wait for their parents: their messages can overtake earlier ones of the same key",
                );
            }
        }
        SubCommand::Delayed(command) => delayed::run(command, &admin, global).await?,
        SubCommand::Dlq(command) => dlq::run(command, &client, global).await?,
    }
    Ok(())
}

/// The field that has the sum of [`listing::without_offset`], unless that is 0.
const WITHOUT_OFFSET: &str = "messages_without_offset";

/// A backlog for people, with the messages that it leaves out.
fn with_stored(backlog: &str, stored: u64) -> String {
    match stored {
        0 => backlog.to_owned(),
        _ => format!("{backlog}, and {stored} with no committed offset"),
    }
}

/// A page for people, everything for programs. With [`listing::without_offset`], it has the cursor on each segment.
fn describe(
    sub: &Subscription,
    without_offset: Option<&BTreeMap<u32, u64>>,
    format: Format,
) -> Result<(), Failure> {
    let full = without_offset.is_some();
    let mut row = row(sub, full);
    let stored: u64 = without_offset.map_or(0, |segments| segments.values().sum());
    if stored > 0 {
        row[WITHOUT_OFFSET] = stored.into();
    }
    if format != Format::Table {
        return output::document(format, &row);
    }
    let settings = sub.settings.clone().unwrap_or_default();
    let retry = settings.retry.clone().unwrap_or_default();
    let word = |name: &str| row[name].as_str().unwrap_or_default().to_owned();
    let attempts = match retry.attempts_max {
        0 => "no limit".to_owned(),
        attempts => attempts.to_string(),
    };
    let backoff = match (retry.backoff_ms, retry.backoff_ms_max) {
        (0, _) => "default".to_owned(),
        (first, 0) => period(first),
        (first, max) => format!("{}..{}", period(first), period(max)),
    };
    let lease =
        if settings.lease_ms == 0 { "the server's".to_owned() } else { period(settings.lease_ms) };
    let mut fields = vec![
        ("subscription", sub.name.clone()),
        ("topic", sub.topic.clone()),
        ("type", word("type")),
    ];
    if !sub.covered_segments.is_empty() {
        let covered: Vec<String> = sub.covered_segments.iter().map(u32::to_string).collect();
        fields.push(("covers only segments", covered.join(", ")));
    }
    if let Some(group) = &sub.kafka_group {
        fields.push(("Kafka group", format!("{}, members: {}", group.state, group.member_count)));
    }
    if full {
        fields.push(("backlog", with_stored(&output::messages(listing::backlog_of(sub)), stored)));
        fields.push(("dead letters so far", row["dead_letters"].to_string()));
    }
    fields.extend(sub.queue.iter().flat_map(queue::fields));
    fields.extend([
        ("attempts", attempts),
        ("backoff", backoff),
        ("lease", lease),
        ("dead-letter topic", dlq::topic_of(sub)?.to_string()),
        ("began at", word("start")),
        ("created", word("created_at")),
    ]);
    output::fields(&fields)?;
    if let Some(without_offset) = without_offset {
        let mut cursors = row["cursors"].as_array().cloned().unwrap_or_default();
        for (shown, cursor) in cursors.iter_mut().zip(&sub.cursors) {
            if let Some(stored) = without_offset.get(&cursor.segment) {
                shown["backlog_messages"] = format!("no committed offset ({stored} stored)").into();
            }
        }
        let columns =
            ["segment", "backlog_messages", "mark_delete_next", "holes", "consumers", "consumer"];
        output::line("\n")?;
        output::list(format, &columns, cursors)?;
    }
    if let Some(members) = row["kafka_group"]["members"].as_array() {
        output::section("", &["client_id", "host", "segments", "id"], members)?;
    }
    Ok(())
}

fn row(sub: &Subscription, full: bool) -> Value {
    let start = match sub.start() {
        SubscriptionStart::Earliest => "earliest",
        _ => "latest",
    };
    let settings = sub.settings.clone().unwrap_or_default();
    let mut row = json!({
        "topic": sub.topic,
        "name": sub.name,
        "id": sub.id,
        "type": kind(settings.r#type()),
        "start": start,
        "created_at": output::time(sub.created_at_ms),
    });
    if let Some(retry) = &settings.retry {
        row["attempts_max"] = retry.attempts_max.into();
        row["backoff_ms"] = retry.backoff_ms.into();
        row["backoff_ms_max"] = retry.backoff_ms_max.into();
        if !retry.dead_letter_topic.is_empty() {
            row["dead_letter_topic"] = retry.dead_letter_topic.clone().into();
        }
    }
    if !sub.covered_segments.is_empty() {
        row["covered_segments"] = sub.covered_segments.clone().into();
    }
    if settings.lease_ms > 0 {
        row["lease_ms"] = settings.lease_ms.into();
    }
    if let Some(queue) = &sub.queue {
        queue::add_to(&mut row, queue);
    }
    if full {
        row["backlog_messages"] = listing::backlog_of(sub).into();
        row["dead_letters"] =
            sub.cursors.iter().map(|cursor| cursor.dead_letters).sum::<u64>().into();
        let cursors = sub.cursors.iter().map(|cursor| {
            json!({
                "segment": cursor.segment,
                "mark_delete_next": cursor.mark_delete_next,
                "backlog_messages": cursor.backlog_messages,
                "holes": cursor.holes,
                "consumer": cursor.consumer,
                "consumers": cursor.consumers,
            })
        });
        row["cursors"] = cursors.collect();
    }
    if let Some(group) = &sub.kafka_group {
        let members = group.members.iter().map(|member| {
            json!({
                "id": member.id,
                "instance_id": member.instance_id,
                "client_id": member.client_id,
                "host": member.host,
                "segments": member.segments,
            })
        });
        row["kafka_group"] = json!({
            "state": group.state,
            "protocol": group.protocol,
            "assignor": group.assignor,
            "generation": group.generation,
            "member_count": group.member_count,
            "members": members.collect::<Vec<_>>(),
        });
    }
    row
}

pub(crate) fn kind(kind: SubscriptionType) -> &'static str {
    match kind {
        SubscriptionType::Unspecified | SubscriptionType::Exclusive => "exclusive",
        SubscriptionType::Failover => "failover",
        SubscriptionType::Shared => "shared",
        SubscriptionType::KeyShared => "key-shared",
    }
}
