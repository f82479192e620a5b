//! Pure: the logic of share groups (KIP-932). The broker's dispatcher assigns records to consumers, as for any shared subscription.
//!
//! - `members`: group membership; `session`: the partitions that a member fetches from one broker, and the records that it holds;
//! - `settings`: a group's configuration.
//!
//! Times are monotonic milliseconds.

mod members;
mod session;
mod settings;
#[cfg(test)]
mod tests;

pub use self::{
    members::{Member, ShareGroup},
    session::{Acknowledged, CLOSING_EPOCH, Lease, Partition, Session, Settle, Verdict},
    settings::{
        ATTEMPTS_MAX, CONFIGS, ISOLATION, LEASE, Settings, Start, as_shown, as_stored, level,
    },
};

/// The next epoch. Those below 1 mean something else.
fn next(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}
