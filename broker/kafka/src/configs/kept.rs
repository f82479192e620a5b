//! A topic's stored Kafka configuration, as the requests for records read it.

use std::collections::BTreeMap;

use geminga_managed_ledger::kafka::BYTES_MAX;

use super::table::{CLEANUP, MESSAGE_BYTES, TIME_TYPE, items};
use geminga_core::{catalog::Topic, config::BrokerConfig, ownership::Segment};

/// The names that Kafka's clients have set, with their values.
pub(super) type Said = BTreeMap<String, String>;

#[derive(Clone, Copy)]
pub(crate) struct Kept<'a> {
    said: &'a Said,
    deleted_below: Option<&'a BTreeMap<u32, u64>>,
    was_compacted: bool,
}

impl<'a> Kept<'a> {
    pub(crate) fn of(topic: &'a Topic) -> Self {
        let (deleted_below, was_compacted) =
            (Some(&topic.kafka.deleted_below), topic.kafka.was_compacted);
        Self { said: &topic.kafka.configs, deleted_below, was_compacted }
    }

    pub(super) fn by(said: &'a Said) -> Self {
        Self { said, deleted_below: None, was_compacted: false }
    }

    pub(super) fn text(self, name: &str) -> Option<&'a str> {
        self.said.get(name).map(String::as_str)
    }

    pub(super) fn number(self, name: &str) -> Option<i64> {
        self.text(name)?.parse().ok()
    }

    pub(crate) fn compacts(self) -> bool {
        self.text(CLEANUP).is_some_and(|policy| items(policy).any(|item| item == "compact"))
    }

    /// Whether Kafka clients read through the compacted view. As in Kafka, a compaction is not undone by another `cleanup.policy`.
    pub(crate) fn reads_view(self) -> bool {
        self.was_compacted || self.compacts()
    }

    pub(crate) fn deletes(self) -> bool {
        self.text(CLEANUP).is_none_or(|policy| items(policy).any(|item| item == "delete"))
    }

    pub(crate) fn has_append_time(self) -> bool {
        self.text(TIME_TYPE) == Some("LogAppendTime")
    }

    /// As in Kafka, `max.message.bytes` may be set higher than any batch that a broker takes.
    pub(crate) fn batch_bytes_max(self, config: &BrokerConfig) -> u64 {
        let most = self.number(MESSAGE_BYTES).map(i64::cast_unsigned);
        most.unwrap_or(config.kafka.message_bytes).min(BYTES_MAX as u64)
    }

    pub(crate) fn start_rule(self, segment: u32) -> StartRule {
        let deleted_below =
            self.deleted_below.and_then(|all| all.get(&segment)).copied().unwrap_or(0);
        StartRule { deleted_below, follows_log: !self.reads_view() }
    }
}

/// The offset at which a partition begins for Kafka clients.
#[derive(Clone, Copy)]
pub(crate) struct StartRule {
    deleted_below: u64,
    /// Otherwise the compacted view goes on where the log was trimmed.
    follows_log: bool,
}

impl StartRule {
    pub(crate) fn start(self, segment: &Segment) -> u64 {
        let ledger = segment.ledger();
        // The segment's policy follows the topic's record only a moment later.
        ledger.delete_below(self.deleted_below.into());
        if self.follows_log { ledger.kept_from() } else { ledger.log_start() }.0
    }
}
