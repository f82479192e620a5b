//! The queries and actions that the console needs beyond `Admin` and `Access`.
//!
//! ```text
//! each broker   tracker.rs  rates of its own segments, and the time series of each lag (`time_series.rs`)
//!               clients.rs  the producers and consumers that protocols announce for their own admin APIs
//!               connected/  its connections, merged with those of the other brokers
//!               memory.rs   its memory, by tenant
//! called broker snapshot.rs a short-lived snapshot of all names and brokers' reports ─► lists.rs: filtered, sorted, paged
//!               search.rs, find.rs, history/, preview.rs, letters/: on the segments' owners, as the calls of any client
//! ```

mod actions;
mod clients;
pub(crate) mod connected;
mod filter;
mod find;
mod history;
mod letters;
mod lists;
mod memory;
mod preview;
mod search;
mod snapshot;
mod time_series;
mod tracker;

pub use self::clients::Announced;
pub(crate) use self::{
    actions::actions,
    clients::Clients,
    find::{FindCall, find},
    history::describe as describe_message,
    letters::{discard, list as dead_letters, read_producers_here, replay, take_off_here},
    lists::{describable, lag, memory_usage, page, topics, visible},
    preview::{preview, preview_here, unsettled_here},
    search::{search, within},
    snapshot::{Snapshots, ask_others, ask_within, other_brokers},
    tracker::Tracker,
};
