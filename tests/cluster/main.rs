//! The clustered shape with real parts: etcd, brokers and bookies as processes, real files, faults from outside.
//!
//! `cargo cluster` runs them. Every test publishes and consumes while its fault happens, and the history checker judges what
//! clients saw: nothing acknowledged is lost, changed, or reordered within its key, and nothing is stuck a minute after the
//! fault has healed.

#![allow(
    clippy::disallowed_methods,
    reason = "real tasks on a real runtime, outside the processes under test"
)]

mod access;
mod backups;
mod balance;
mod bank;
mod crowd;
mod diskless;
#[path = "../conformance/driver.rs"]
mod driver;
mod failover;
mod faults;
mod kafka;
mod members;
mod nodes;
mod readme;
mod split;
mod stale;
mod standby;
mod storage;
mod telemetry;
mod zones;

use geminga_harness as harness;
