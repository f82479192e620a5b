//! Subscriptions in service: one dispatcher task per subscription of a segment, and the calls around them. A subscription never gets
//! stuck, because its task is level-triggered, and an ack is confirmed only once it is durable.
//!
//! ```text
//! managed ledger ──► task ──► outbox ──► consumer        Subscriptions::consume
//!   end, read         │  ▲      settle ──► cursor log    Subscriptions::settle
//!                     ▼  │
//!              geminga-dispatcher decides
//! ```
//! The crate moves stored batches. It knows no single messages, consumer groups' protocols or workers.
//!
//! - `consume`: the calls of [`Subscriptions`]; `local_stream`: a stream that a protocol runs inside the broker;
//! - `start`: the first command starts a dispatcher's task, which ends when it is idle; `settings`: sends it changed settings;
//! - `task`: owns the pure dispatcher and the consumers; `durable`: converts between dispatcher and cursor log;
//! - `segment_reader`: every read of a segment without a cursor;
//! - `read_budget`: the memory for messages on their way to clients; `parts`: cuts a delivery down to its messages;
//! - `handle`: the signed handle of a delivery; `forwarder`: stores numbered messages in a topic or inbox;
//! - `dead_letters`: publishes their `copies`; `service`, `calls`, `pull`, `peek`, `delayed`, `due`, `reader` (with its `reader_throttle`): the RPCs;
//! - `router`: dead letters for queues that the extension chooses; `reader_filter`: a reader's filter; `reader_call`: a reader without a stream;
//!   `waiting`: counts and purges;
//! - `always_on`: dispatchers that run without clients; `inboxes`: queues in memory, with a core of their own;
//! - `inspect`: the state of one message; `settled`: the possible causes if it is settled; `unblock`: an operator's action on it;
//! - `stuck`: the sentences about a stuck message;
//! - `barrier`: the calls between the child of a split and its parent;
//! - `unused`: subscriptions that change their type, or are deleted, when they have no consumers;
//! - `coverage`: subscriptions on only some segments; `takeover`: a native consumer's start where a group has no offset;
//! - `commits`: the offsets of external consumers; `direct_commits`: those that need no dispatcher;
//!   `log_read`: their reads through any broker; `leased_pull`: pulls that return stored batches;
//! - `scheduled`: publishes scheduled messages when they are due;
//! - `delay_topic`: the topic in which the messages of a delaying exchange wait;
//! - `by_offset`: the checks and acks of half messages; `recall`: withdraws a delayed message from all subscriptions.

mod abandoned;
mod always_on;
mod answer_memory;
mod barrier;
pub mod by_offset;
mod calls;
mod commits;
mod consume;
mod consumers;
pub mod conversion;
mod copies;
mod coverage;
mod dead_letter_topic;
mod dead_letters;
mod delay_topic;
mod delayed;
mod direct_commits;
mod due;
pub mod durable;
mod forwarder;
mod handle;
pub mod inboxes;
mod inspect;
mod leased_pull;
mod local_stream;
mod log_read;
mod metrics;
mod parts;
mod peek;
mod pull;
mod queue_access;
pub mod read_budget;
mod reader;
mod reader_call;
mod reader_filter;
mod reader_throttle;
mod recall;
pub mod replay_cursor;
mod router;
mod scheduled;
pub mod segment_reader;
mod service;
mod settings;
mod settled;
mod splits;
mod start;
mod sticky;
mod stuck;
mod takeover;
mod task;
mod unblock;
pub mod unused;
mod view;
mod waiting;

use std::sync::Arc;

use geminga_core::context::SharedContext;
use geminga_publish::Publishing;
use geminga_transactions::Transactions;

pub(crate) use self::{
    abandoned::{GiveBacks, SegmentPull},
    always_on::keep_running,
    calls::{explain, peek, seek, settle},
    coverage::{first_coverage, has_partial_subscriptions},
    pull::await_any,
    service::serve as serve_stream,
    settings::keep as keep_settings,
    unused::{delete_if_unused, expire as expire_idle, sweep as sweep_temporary},
    waiting::{await_dead_letters, count_waiting},
};
pub use geminga_dispatcher::KeySlots;

pub use self::{
    abandoned::{LeaseSource, spawn_give_back},
    always_on::{
        follow as follow_settings, has_changed as has_later_settings, reread as reread_settings,
    },
    answer_memory::{AnswerMemory, AnswerWithMemory},
    barrier::{await_cut_here, skip_barrier, skip_barrier_here},
    calls::{
        TopicSubscription, explain_here, peek_admitted, seek_here, settle_admitted, skip_here,
        subscription_of, subscription_on,
    },
    commits::{commit_here, read_commit_here},
    consume::{
        leases::{DepartureReason, LeaseRequest, LeasedBatches},
        queues::NewQueue,
    },
    copies::{StoredMessage, stored_messages},
    coverage::{cover_here, uncover_here},
    dead_letter_topic::{
        count_letter_here, create_replay_subscription, prepare as prepare_dead_letter_topic,
        store_dead_letters,
    },
    dead_letters::decided as dead_letters,
    delayed::{cancel_delayed, cancel_delayed_here, list_delayed, list_delayed_here},
    direct_commits::{FORWARD_OFFSETS_MAX, commit_forward_here, may_commit_directly},
    due::{count_due, count_due_here},
    forwarder::{ForwardVerdict, ForwardedKind, MessageForwarder, QueueWriter},
    inboxes::publish_anywhere,
    inspect::inspect_here,
    leased_pull::pull_leased_here,
    local_stream::{LocalConsume, LocalPublish, LocalStream},
    log_read::read_log_here,
    metrics::SubscriptionMetrics,
    pull::{await_messages_here, pull_admitted},
    queue_access::QueueAccess,
    reader::offset_of,
    recall::recall_here,
    scheduled::{unwrap as unwrap_scheduled, wrap as wrap_scheduled},
    sticky::KEY_SLOTS,
    stuck::describe_stuck,
    takeover::note_group_start,
    unblock::{unblock, unblock_here},
    unused::{check_type_change, delete_unused_here, refuse_with_kafka_members},
    waiting::{count_waiting_here, purge, purge_here},
};

geminga_runtime::thread_safe! {
    /// The subscriptions and inboxes of one broker.
    pub struct Subscriptions {
        core: SharedContext,
        transactions: Arc<Transactions>,
        publishing: Arc<Publishing>,
        inboxes: inboxes::Inboxes,
        give_backs: GiveBacks,
        metrics: SubscriptionMetrics,
    }
}

impl std::fmt::Debug for Subscriptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Subscriptions").finish_non_exhaustive()
    }
}

impl Subscriptions {
    #[must_use]
    pub fn new(
        core: &SharedContext,
        transactions: &Arc<Transactions>,
        publishing: &Arc<Publishing>,
        metrics: SubscriptionMetrics,
    ) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            transactions: Arc::clone(transactions),
            publishing: Arc::clone(publishing),
            inboxes: inboxes::Inboxes::new(&core.config, metrics.inboxes_spilled.clone()),
            give_backs: Default::default(),
            metrics,
        })
    }

    /// Starts the background tasks.
    pub fn start(self: &Arc<Self>) {
        let tasks = &self.core.tasks;
        tasks.spawn("settings keeper", keep_settings(Arc::clone(self)));
        tasks.spawn("temporary subscriptions", sweep_temporary(Arc::clone(&self.core)));
        tasks.spawn("idle subscriptions", expire_idle(Arc::clone(self)));
        tasks.spawn("always-on dispatchers", keep_running(Arc::clone(self)));
    }
}
