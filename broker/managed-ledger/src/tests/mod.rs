//! The crate as a whole: segments over an in-memory store and in-memory bookies, on virtual time.

mod aborts;
mod access;
mod addressed;
mod births;
mod catch_up;
mod chaos;
mod chapters;
mod compaction;
mod consolidation;
mod cursors;
mod decade;
mod dedup;
mod delayed;
mod diskless;
mod entries;
mod failures;
mod fake_staging;
mod group_commit;
mod harness;
mod kafka;
mod life;
mod limits;
mod log;
mod offload;
mod offload_faults;
mod outage;
mod pending_acks;
mod pulsar;
mod read_ahead;
mod read_counts;
mod redelivery;
mod retention;
mod roles;
mod salvage;
mod split;
mod standby;
mod states;
mod store_costs;
mod takeover;
mod throttle;
mod time;
mod timestamps;
mod transactions;
mod trim;
mod unload;

// The independent Kafka codec that the tests of geminga-records use.
#[path = "../../../records/src/kafka/other_side.rs"]
mod other_side;
use geminga_records::{StoredBatch, kafka::Served};
