//! The flags and the output for a subscription's filter, priorities, expiry and length limits.

use std::str::FromStr;

use clap::ValueEnum;
use geminga_client::{ExpiredAction, Overflow, PRIORITY_MAX, QueueSettings};
use geminga_runtime::units::{ByteSize, Period};
use serde_json::Value;

use crate::{
    args,
    output::{self, period, printable},
};

/// The queue settings of `sub create` and `sub update`.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct QueueArgs {
    /// Deliver only messages for which this is true, such as "subject MATCHES 'order.*.eu' AND amount > 100". With '': all.
    #[arg(long, value_name = "CONDITION")]
    filter: Option<String>,
    /// Deliver higher priorities first, up to this one (shared subscriptions); 0: ignore priorities.
    #[arg(long, value_name = "PRIORITY", value_parser = clap::value_parser!(u32).range(..=i64::from(PRIORITY_MAX)))]
    priority_max: Option<u32>,
    /// Messages expire if no consumer has taken them after this long, such as 10m; none: no TTL.
    #[arg(long, value_name = "TIME")]
    ttl: Option<OrNone<Period>>,
    /// The action for messages that expire, or that a length limit removes. Default: drop.
    #[arg(long, value_enum)]
    expired: Option<ExpiredArg>,
    /// The most messages that may wait for a consumer in each segment; none: no limit.
    #[arg(long, value_name = "COUNT")]
    backlog_max_messages: Option<OrNone<u64>>,
    /// The same in bytes, such as 100MiB.
    #[arg(long, value_name = "SIZE")]
    backlog_max_bytes: Option<OrNone<ByteSize>>,
    /// The action at a length limit. Default: drop-oldest.
    #[arg(long, value_enum)]
    overflow: Option<OverflowArg>,
    /// Delete the subscription after this long without a consumer or a pull; none: never.
    #[arg(long, value_name = "TIME")]
    expires: Option<OrNone<Period>>,
    /// Make the longest connected consumer the active one on every segment (failover and shared subscriptions).
    #[arg(long, value_name = "BOOL")]
    keeps_active: Option<bool>,
}

/// A value, or the word `none`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OrNone<T>(Option<T>);

impl<T: FromStr> FromStr for OrNone<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, T::Err> {
        (text != "none").then(|| text.parse::<T>()).transpose().map(Self)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ExpiredArg {
    /// Settle them.
    Drop,
    /// Move them to the dead-letter topic.
    DeadLetter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OverflowArg {
    /// Remove the oldest waiting messages.
    DropOldest,
    /// Refuse producers, for all subscriptions of the topic.
    Reject,
}

impl QueueArgs {
    /// The path of each field in an update, and whether a flag sets it.
    pub(super) fn paths(&self) -> [(&'static str, bool); 9] {
        [
            ("queue.filter", self.filter.is_some()),
            ("queue.priority_max", self.priority_max.is_some()),
            ("queue.ttl_ms", self.ttl.is_some()),
            ("queue.expired", self.expired.is_some()),
            ("queue.backlog_max_messages", self.backlog_max_messages.is_some()),
            ("queue.backlog_max_bytes", self.backlog_max_bytes.is_some()),
            ("queue.overflow", self.overflow.is_some()),
            ("queue.expires_ms", self.expires.is_some()),
            ("queue.keeps_active", self.keeps_active.is_some()),
        ]
    }

    /// `before`, overwritten by the flags that were given; nothing if none was.
    pub(super) fn over(self, before: QueueSettings) -> Option<QueueSettings> {
        if self == Self::default() {
            return None;
        }
        let expired = self.expired.map(|action| match action {
            ExpiredArg::Drop => ExpiredAction::Drop,
            ExpiredArg::DeadLetter => ExpiredAction::DeadLetter,
        });
        let overflow = self.overflow.map(|action| match action {
            OverflowArg::DropOldest => Overflow::Unspecified,
            OverflowArg::Reject => Overflow::Reject,
        });
        let millis = |time: OrNone<Period>| time.0.map(args::millis);
        let bytes = self.backlog_max_bytes.map(|limit| limit.0.map(|size| size.0));
        let messages = self.backlog_max_messages.map(|limit| limit.0);
        Some(QueueSettings {
            filter: self.filter.unwrap_or(before.filter),
            priority_max: self.priority_max.unwrap_or(before.priority_max),
            ttl_ms: self.ttl.map_or(before.ttl_ms, millis),
            expired: expired.map_or(before.expired, i32::from),
            backlog_max_messages: messages.unwrap_or(before.backlog_max_messages),
            backlog_max_bytes: bytes.unwrap_or(before.backlog_max_bytes),
            overflow: overflow.map_or(before.overflow, i32::from),
            expires_ms: self.expires.map_or(before.expires_ms, |time| millis(time).unwrap_or(0)),
            keeps_active: self.keeps_active.unwrap_or(before.keeps_active),
        })
    }
}

fn expired(queue: &QueueSettings) -> &'static str {
    if queue.expired() == ExpiredAction::DeadLetter { "dead-letter" } else { "drop" }
}

fn overflow(queue: &QueueSettings) -> &'static str {
    if queue.overflow() == Overflow::Reject { "reject" } else { "drop-oldest" }
}

/// Adds the settings to a subscription's row, for programs.
pub(super) fn add_to(row: &mut Value, queue: &QueueSettings) {
    row["filter"] = queue.filter.clone().into();
    row["priority_max"] = queue.priority_max.into();
    row["ttl_ms"] = queue.ttl_ms.into();
    row["expired"] = expired(queue).into();
    row["backlog_max_messages"] = queue.backlog_max_messages.into();
    row["backlog_max_bytes"] = queue.backlog_max_bytes.into();
    row["overflow"] = overflow(queue).into();
    row["expires_ms"] = queue.expires_ms.into();
    row["keeps_active"] = queue.keeps_active.into();
}

/// The settings that are in use, for people.
pub(super) fn fields(queue: &QueueSettings) -> Vec<(&'static str, String)> {
    let messages = queue.backlog_max_messages.map(output::messages);
    let bytes = queue.backlog_max_bytes.map(|most| ByteSize(most).to_string());
    let limits = messages.into_iter().chain(bytes).collect::<Vec<_>>().join(" and ");
    let all = [
        ("filter", (!queue.filter.is_empty()).then(|| printable(&queue.filter).to_string())),
        ("priorities", (queue.priority_max > 0).then(|| format!("0 to {}", queue.priority_max))),
        ("TTL", queue.ttl_ms.map(period)),
        (
            "length limit",
            (!limits.is_empty()).then(|| format!("{limits} per segment, then {}", overflow(queue))),
        ),
        ("expired messages", Some(expired(queue).to_owned())),
        ("deleted when idle for", (queue.expires_ms > 0).then(|| period(queue.expires_ms))),
        ("active consumer", queue.keeps_active.then(|| "the longest connected".to_owned())),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}
