//! Subscriptions in service: one dispatcher task per subscription of a segment, and the gRPC service around them.
//!
//! - `start`: the first command starts a dispatcher's task, which ends when there is nothing to do; `settings`: tells it changed
//!   settings;
//! - `task`: owns the pure core and the consumers; `gate`: which frames it takes; `durable`: between core and cursor log;
//! - `handle`: what a delivery carries;
//! - `dead_letters`: publishes their `copies`; `service`, `calls`, `pull`, `delayed`, `reader` (with its `pace`): the RPCs;
//! - `commits`: the offsets of Kafka groups; `share_pull`: the pulls of Kafka's share groups.

mod calls;
mod commits;
mod copies;
mod dead_letters;
mod delayed;
pub mod durable;
mod gate;
mod handle;
mod pace;
mod pull;
mod reader;
mod service;
mod settings;
mod share_pull;
mod start;
mod takeover;
mod task;

pub use handle::{Handle, Signer};

pub use calls::{
    explain_here, peek_admitted, seek_here, settle_admitted, subscription_for, subscription_of,
};
pub use commits::{FENCE, commit_here, read_commit_here};
pub use dead_letters::{decided as dead_letters, resume as resume_dead_letters};
pub use delayed::{cancel_delayed, cancel_delayed_here, list_delayed, list_delayed_here};
pub use pull::{await_any, await_messages_here, pull_admitted};
pub use reader::offset_of;
pub use service::SubscriberService;
pub use settings::{keep as keep_settings, reread as reread_settings};
pub use share_pull::{misses_view, pull_for_kafka_here};
