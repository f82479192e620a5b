//! Subscriptions in service: one dispatcher task per subscription of a segment, and the calls around them.
//!
//! - `start`: the first command starts a dispatcher's task, which ends when it is idle; `settings`: sends it changed settings;
//! - `task`: owns the pure core and the consumers; `durable`: converts between core and cursor log;
//! - `read_budget`: the memory for messages on their way to clients;
//! - `handle`: the signed handle of a delivery; `forwarder`: stores numbered messages in a topic or inbox;
//! - `dead_letters`: publishes their `copies`; `service`, `calls`, `pull`, `peek`, `delayed`, `due`, `reader` (with its `reader_throttle`): the RPCs;
//! - `router`: dead letters for queues that the extension chooses; `reader_filter`: a reader's filter; `waiting`: counts and purges;
//! - `always_on`: dispatchers that run without clients; `inboxes`: queues in memory, with a core of their own;
//! - `inspect`: the state of one message; `settled`: the possible causes if it is settled;
//! - `barrier`: the calls between the child of a split and its parent;
//! - `unused`: subscriptions that change their type, or are deleted, when they have no consumers;
//! - `coverage`: subscriptions on only some segments; `takeover`: a native consumer's start where a group has no offset;
//! - `commits`: the offsets of external consumers; `log_read`: their reads through any broker; `leased_pull`: pulls that return stored batches;
//! - `scheduled`: publishes scheduled messages when they are due;
//! - `by_offset`: the checks and acks of half messages; `recall`: withdraws a delayed message from all subscriptions.

mod abandoned;
mod always_on;
mod answer_memory;
mod barrier;
pub(crate) mod by_offset;
mod calls;
mod commits;
mod consumers;
mod copies;
mod coverage;
mod dead_letter_topic;
mod dead_letters;
mod delayed;
mod due;
pub(crate) mod durable;
mod forwarder;
mod handle;
pub(crate) mod inboxes;
mod inspect;
mod leased_pull;
mod log_read;
mod peek;
mod pull;
pub(crate) mod read_budget;
mod reader;
mod reader_filter;
mod reader_throttle;
mod recall;
mod router;
mod scheduled;
mod service;
mod settings;
mod settled;
mod splits;
mod start;
mod takeover;
mod task;
mod unused;
mod view;
mod waiting;

pub(crate) use abandoned::{GiveBacks, LeaseSource, SegmentPull, spawn_give_back};
pub(crate) use always_on::{
    follow as follow_settings, has_changed as has_later_settings, keep_running,
    reread as reread_settings,
};
pub(crate) use answer_memory::AnswerMemory;
pub use answer_memory::Charged;
pub(crate) use barrier::{await_cut_here, skip_barrier, skip_barrier_here};
pub(crate) use calls::{
    explain, explain_here, peek, peek_admitted, seek, seek_here, settle, settle_admitted,
    skip_here, subscription_of, subscription_on,
};
pub(crate) use commits::{FENCE, commit_here, read_commit_here};
pub(crate) use copies::{StoredMessage, stored_messages};
pub(crate) use coverage::{cover_here, first_coverage, has_partial_subscriptions, uncover_here};
pub(crate) use dead_letter_topic::{
    count_letter_here, create_replay_subscription, prepare as prepare_dead_letter_topic,
    store_dead_letters,
};
pub(crate) use dead_letters::decided as dead_letters;
pub(crate) use delayed::{cancel_delayed, cancel_delayed_here, list_delayed, list_delayed_here};
pub(crate) use due::{count_due, count_due_here};
pub use forwarder::{Forwarder, MessageKind, QueueWriter, Verdict};
pub(crate) use inboxes::publish_anywhere;
pub(crate) use inspect::inspect_here;
pub(crate) use leased_pull::pull_leased_here;
pub(crate) use log_read::read_log_here;
pub(crate) use pull::{await_any, await_messages_here, pull_admitted};
pub(crate) use reader::offset_of;
pub(crate) use recall::recall_here;
pub(crate) use scheduled::{unwrap as unwrap_scheduled, wrap as wrap_scheduled};
pub(crate) use service::serve as serve_stream;
pub(crate) use settings::keep as keep_settings;
pub(crate) use takeover::note_group_start;
pub(crate) use unused::{
    delete_if_unused, delete_unused_here, expire as expire_idle, sweep as sweep_temporary,
};
pub(crate) use waiting::{
    await_dead_letters, count_waiting, count_waiting_here, purge, purge_here,
};
