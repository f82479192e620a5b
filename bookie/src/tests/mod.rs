//! Tests of the whole bookie on an in-memory disk and store: kills, power cuts, damage, full disks, cookies, garbage collection,
//! and several bookies that repair each other.

mod audits;
mod backlogs;
mod cluster;
mod cookies;
mod costs;
mod counted_store;
mod counts;
mod crashes;
mod damage;
mod damaged_files;
mod descriptors;
mod disks;
mod drains;
mod failures;
mod found_damage;
mod full_disk;
mod garbage;
mod harness;
mod large_repairs;
mod lost_disks;
mod maintenance;
mod maintenance_faults;
mod meanwhile;
mod moves;
mod newer;
mod nodes;
mod readiness;
mod repairs;
mod restores;
mod reuse;
mod serving;
mod stalled_disks;
mod sync_rate;
mod write_cache;
mod year;
