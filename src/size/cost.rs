//! The monthly cost of a workload, on ordinary topics and on diskless ones. Pure.

use std::time::Duration;

use geminga_broker::config::{CpuPrices, TrafficPerSecond};

use super::{
    Machines, Prices, Workload,
    model::{self, Plan, Unsized},
};

const MONTH_HOURS: f64 = 730.0;
const MONTH_SECONDS: f64 = MONTH_HOURS * 3_600.0;
/// Clouds call this a GB.
const GIB: f64 = (1 << 30) as f64;
/// A staging object is closed at this age or size. The size is also that of an offload's part.
const LINGER_SECONDS: f64 = 0.25;
const OBJECT_BYTES: f64 = (8 << 20) as f64;
/// A smaller batch stays in its entry.
const STAGED_BYTES_MIN: u64 = 256;
/// The header and the reference of a batch.
const REFERENCE_BYTES: u64 = 150;
/// A ledger with references is closed at this age.
const LEDGER_SECONDS: f64 = 300.0;
/// Consolidation reads a staging object once for this many ledgers.
const LEDGERS_PER_PASS: f64 = 30.0;
/// The time for which bookies keep a reference, and the store its staging object.
const REFERENCE_KEPT: Duration = Duration::from_secs(600);
const STAGING_SECONDS: f64 = 1_200.0;

/// The parts of a month's bill, in the currency of the prices.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct MonthlyCost {
    pub(super) cross_zone: f64,
    pub(super) requests: f64,
    pub(super) object_storage: f64,
    pub(super) disks: f64,
    pub(super) cores: f64,
}

impl MonthlyCost {
    pub(super) fn total(&self) -> f64 {
        self.cross_zone + self.requests + self.object_storage + self.disks + self.cores
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Comparison {
    pub(super) ordinary: MonthlyCost,
    pub(super) diskless: MonthlyCost,
}

/// The resources that are paid for: nodes for the peak, all others on average.
struct Consumption {
    brokers: u64,
    bookies: u64,
    disk_bytes: f64,
    object_bytes: f64,
    cross_zone_bytes_per_second: f64,
    puts_per_second: f64,
    gets_per_second: f64,
}

/// The cost of the workload that has this plan.
///
/// # Errors
/// As [`model::plan`], for the references.
pub(super) fn compare(
    workload: &Workload,
    machines: &Machines,
    plan: &Plan,
    prices: &Prices,
) -> Result<Comparison, Unsized> {
    let ordinary = prices.of(&ordinary(workload, plan), machines);
    if batch_messages(workload) * workload.message_bytes < STAGED_BYTES_MIN {
        return Ok(Comparison { ordinary, diskless: ordinary });
    }
    let segments = prices.segments.unwrap_or(plan.segments.count);
    let diskless = prices.of(&diskless(workload, machines, segments)?, machines);
    Ok(Comparison { ordinary, diskless })
}

impl Prices {
    fn of(&self, used: &Consumption, machines: &Machines) -> MonthlyCost {
        let cores = used.brokers as f64 * f64::from(machines.broker_cores)
            + used.bookies as f64 * f64::from(machines.bookie_cores);
        let requests = used.puts_per_second * self.puts + used.gets_per_second * self.gets;
        MonthlyCost {
            cross_zone: used.cross_zone_bytes_per_second * MONTH_SECONDS / GIB * self.cross_zone,
            requests: requests * MONTH_SECONDS / 1_000.0,
            object_storage: used.object_bytes / GIB * self.objects,
            disks: used.disk_bytes / GIB * self.disk,
            cores: cores * MONTH_HOURS * self.core,
        }
    }
}

fn batch_messages(workload: &Workload) -> u64 {
    (workload.batch_bytes / workload.message_bytes).max(1)
}

fn average_rate(workload: &Workload) -> f64 {
    workload.average_rate.unwrap_or(workload.rate) as f64
}

fn ordinary(workload: &Workload, plan: &Plan) -> Consumption {
    let (rate, bookies) = (average_rate(workload), plan.bookies.needed.count);
    // An offload writes each part, and reads it back.
    let parts = match workload.time_on_bookies {
        Some(_) => rate * workload.message_bytes as f64 / OBJECT_BYTES,
        None => 0.0,
    };
    let of_peak = rate / workload.rate as f64;
    Consumption {
        brokers: plan.brokers.needed.count,
        bookies,
        disk_bytes: plan.disk_bytes as f64 * bookies as f64,
        object_bytes: plan.object_bytes as f64,
        cross_zone_bytes_per_second: plan.cross_zone_bytes_per_second as f64 * of_peak,
        puts_per_second: parts,
        gets_per_second: parts,
    }
}

fn diskless(
    workload: &Workload,
    machines: &Machines,
    segments: u64,
) -> Result<Consumption, Unsized> {
    // Bookies, and the links between zones, carry one small message for each batch.
    let per_batch = batch_messages(workload);
    let references = Workload {
        rate: workload.rate.div_ceil(per_batch),
        average_rate: workload.average_rate.map(|rate| rate.div_ceil(per_batch)),
        message_bytes: REFERENCE_BYTES,
        batch_bytes: REFERENCE_BYTES,
        retention: workload.retention.min(REFERENCE_KEPT),
        time_on_bookies: None,
        ..*workload
    };
    let of_references = ordinary(&references, &model::plan(&references, machines)?);
    let brokers = diskless_brokers(workload, machines).max(of_references.brokers);

    let (rate, fan_out) = (average_rate(workload), f64::from(workload.fan_out));
    let (batches, bytes) = (rate / per_batch as f64, rate * workload.message_bytes as f64);
    let (count, segments) = (brokers as f64, segments as f64);
    let by_age = cycles(count, LINGER_SECONDS, batches);
    let objects = by_age.max(bytes / OBJECT_BYTES).min(batches);
    let batches_each = batches / objects;
    // An object has only segments of its uploader's group, which is one broker in each zone.
    let group = count.min(f64::from(machines.zones));
    let group_segments = (segments * group / count).max(1.0);
    // Each other broker of the group that owns or serves a part of the object gets it, and the owners consolidate it.
    let ends = distinct(group_segments, batches_each) * (1.0 + fan_out);
    let readers = distinct(group, ends) * (1.0 - 1.0 / group);
    let passes = group.min(group_segments).max(group_segments / LEDGERS_PER_PASS);
    let parts = bytes / OBJECT_BYTES + cycles(segments, LEDGER_SECONDS, batches);
    Ok(Consumption {
        brokers,
        object_bytes: bytes * (workload.retention.as_secs_f64() + STAGING_SECONDS),
        puts_per_second: objects + parts,
        gets_per_second: objects * (readers + distinct(passes, batches_each)) + parts,
        ..of_references
    })
}

/// A byte comes from its producer, to its owner, to each reader's broker, and twice for consolidation. It leaves in a staging
/// object, in a part, and to each reader.
fn diskless_brokers(workload: &Workload, machines: &Machines) -> u64 {
    let (rate, fan_out) = (workload.rate as f64, f64::from(workload.fan_out));
    let bytes = rate * workload.message_bytes as f64;
    let work = TrafficPerSecond::new(rate, rate / batch_messages(workload) as f64, bytes, fan_out);
    let for_network = model::parts(bytes * (4.0 + fan_out), model::network(machines));
    for_network.max(model::nodes_for_cpu(&CpuPrices::BROKER, work, machines.broker_cores))
}

/// The objects or ledgers a second of this many writers. Each begins one with a batch, and closes it after this time.
fn cycles(writers: f64, open_seconds: f64, batches_per_second: f64) -> f64 {
    writers / (open_seconds + writers / batches_per_second)
}

/// The expected number of different results of this many draws among equally likely choices.
fn distinct(choices: f64, draws: f64) -> f64 {
    choices * (1.0 - (1.0 - 1.0 / choices).powf(draws))
}
