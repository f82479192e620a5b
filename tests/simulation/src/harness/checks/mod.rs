//! The history checkers: a small state machine for each group of invariants. None uses the product's code.
//!
//! - [`ledger`]: I1, I2, I3, I4, I6, I9 and the legal steps of ledger metadata (MD4)
//! - [`bookie`]: I7, I8
//! - [`copies`]: I5, and what auto-recovery must not do (A3, DC1)
//! - [`hung_disks`]: D16, and that reported redundancy is real
//! - [`dispatch`]: I11 by key, I12 and I14, for what a dispatcher delivers
//! - [`segment`]: I10 to I14, and that a ledger list and its ledgers change together (M2)
//! - [`application`]: what the users of a topic expect
//! - [`kafka`]: what the users of Kafka clients expect
//! - [`transactions`]: I18, I19 and I21 to I24
//! - [`splits`]: I25 and I26, and I12 and I13 across splits
//! - [`half`]: I27, for half messages
//! - [`partitions`]: progress during a partition, and late requests
//! - [`workers`]: the promises of a work queue
//! - [`mirrors`]: I28 to I33, and the promises to clients across two clusters
//! - [`diskless`]: DL1 to DL3, for the references to staging objects
//! - [`shares`]: how ledgers are spread over bookies
//!
//! Each checks every event as it occurs, so that a violation appears next to its cause in the trace.

mod application;
mod bookie;
mod copies;
pub(crate) mod diskless;
mod dispatch;
pub(crate) mod half;
pub(crate) mod hung_disks;
mod kafka;
mod ledger;
pub(crate) mod mirrors;
pub(crate) mod partitions;
mod segment;
pub(crate) mod shares;
pub(crate) mod splits;
#[cfg(test)]
mod tests;
mod transactions;
pub(crate) mod workers;

use std::{collections::BTreeSet, fmt};

pub(crate) use copies::finals as copies_finals;

use super::history::{Event, EventNumber};

/// A broken invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Violation {
    /// Its code in docs/internals/protocol.md, such as `I1`, or the name of the check.
    pub(crate) invariant: &'static str,
    /// A description of the violation.
    pub(crate) what: String,
}

impl Violation {
    /// A violation of `invariant`.
    pub(crate) fn new(invariant: &'static str, what: impl Into<String>) -> Self {
        Self { invariant, what: what.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is broken: {}", self.invariant, self.what)
    }
}

/// The verdict of a checker.
pub(crate) type Verdict = Result<(), Violation>;

/// Fails with the invariant's code unless the condition holds.
macro_rules! must {
    ($invariant:literal, $holds:expr, $($what:tt)+) => {
        if !$holds {
            return Err($crate::harness::checks::Violation::new($invariant, format!($($what)+)));
        }
    };
}
pub(crate) use must;

/// All checkers of one run.
#[derive(Default)]
pub(crate) struct Checks {
    pub(crate) ledgers: ledger::LedgerChecks,
    pub(crate) bookies: bookie::BookieChecks,
    pub(crate) copies: copies::CopyChecks,
    pub(crate) hung_disks: hung_disks::HungDiskChecks,
    pub(crate) segments: segment::SegmentChecks,
    dispatch: dispatch::DispatchChecks,
    application: application::ApplicationChecks,
    kafka: kafka::KafkaChecks,
    pub(crate) transactions: transactions::TransactionChecks,
    /// Incarnations whose disk was lost, or changed without their knowledge.
    pub(crate) lost: BTreeSet<u32>,
}

impl Checks {
    /// Looks at the next event; `at_us` is virtual time, microseconds.
    pub(crate) fn observe(&mut self, number: EventNumber, at_us: u64, event: &Event) -> Verdict {
        if let Event::DiskLost { at } = event {
            self.lost.insert(*at);
        }
        if let Event::App(event) = event {
            return self.application.observe(at_us / 1_000, event);
        }
        if let Event::Kafka(event) = event {
            return self.kafka.observe(number, at_us / 1_000, event);
        }
        if let Event::Txn(event) = event {
            return self.transactions.observe(number, event);
        }
        self.ledgers.observe(event)?;
        self.bookies.observe(number, at_us, event)?;
        self.copies.observe(event, &self.ledgers)?;
        self.hung_disks.observe(at_us / 1_000, event, &self.ledgers)?;
        self.dispatch.observe(event)?;
        self.segments.observe(number, event, &self.ledgers)
    }
}
