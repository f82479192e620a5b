//! Consumers that read by offset and commit their position, as Kafka's and RocketMQ's groups do. A commit moves a subscription's cursor,
//! so such a group has a backlog, retention and statistics like any other. A commit is never applied after one with a higher fence (C7).
//!
//! ```text
//! ConsumerGroups::readable ─► reader: reads at the owner, in the client's format; zones: from the reader's own zone
//! ConsumerGroups::group_log ─► offsets/group_log: reads through any broker
//! ConsumerGroups::commit_offsets ─► offsets ─► the owner's cursor log
//! state_store, rosters: a group's members in the metadata store, with and without a coordinator
//! ```
//! The crate decodes no member list and assigns no partition: the protocols do.

use geminga_messages::Messages;

pub use self::{
    offsets::{
        CommitKind, CommitOutcome, ConsumerPresence, ExternalClient, GroupLog, GroupReadPurpose,
        NewCommit, SegmentCursorRef, StableOffset, delete_retries,
        external::{GroupConfig, GroupStart},
    },
    reader::{
        ClientBatchFormat, Isolation, KnownProducer, PlainRun, ReadBatch, ReadFailure, ReadOutcome,
        ReadVisibility, ReadableSegment, ReadableTopic, TimestampSought,
    },
    rosters::{RosterChanges, RosterKey, StoredRoster},
    state_store::{STATE_BYTES_MAX, StateRead, StateStore, StateVersion, *},
    warnings::Warning,
};

mod offsets;
mod reader;
mod rosters;
mod state_store;
mod warnings;
mod zones;
use std::sync::Arc;

use geminga_core::context::SharedContext;
use geminga_managed_ledger::ZoneReads;
use geminga_subscriptions::Subscriptions;

geminga_runtime::thread_safe! {
    /// The reads, offsets and stored state of consumer groups.
    #[derive(Debug)]
    pub struct ConsumerGroups {
        core: SharedContext,
        subscriptions: Arc<Subscriptions>,
        messages: Arc<Messages>,
        zone_reads: ZoneReads,
        warnings: warnings::LoggedWarnings,
    }
}

impl ConsumerGroups {
    #[must_use]
    pub fn new(
        core: &SharedContext,
        subscriptions: &Arc<Subscriptions>,
        messages: &Arc<Messages>,
    ) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            subscriptions: Arc::clone(subscriptions),
            messages: Arc::clone(messages),
            zone_reads: Default::default(),
            warnings: Default::default(),
        })
    }

    /// Whether the caller should log this warning, because this broker has not logged it yet.
    #[must_use]
    pub fn is_new_warning(&self, warning: Warning) -> bool {
        self.warnings.is_new(warning)
    }
}
