//! Turns a workload and the size of the machines into the nodes of a cluster. Pure.

use std::time::Duration;

use geminga_bookie::BookieConfig;
use geminga_broker::config::{BrokerLimits, CpuPrices, TrafficPerSecond};

use super::{Machines, Workload};

/// The part of a node's cores, network and disk bandwidth that is planned for. The rest is for failures, catch-up reads and peaks.
const PLANNED: f64 = 0.5;
/// The part of a disk that may fill before its alert fires.
const FILLED_MAX: f64 = 0.8;
/// A bookie's files stay below this multiple of its live data.
const OVERHEAD_MAX: f64 = 2.0;
/// Sorted data is written to the journal and, from memory, to a run. The bookie's tests allow 2.2 bytes written and 0.2 read for it.
const SORTED_TRANSFERS: f64 = 2.4;
/// The messages and bytes a second that are planned for one segment.
const SEGMENT_MESSAGES: f64 = 20_000.0;
const SEGMENT_BYTES: f64 = 20.0 * 1024.0 * 1024.0;
/// The load balancer evens out brokers if no bundle has more than a quarter of a broker's load.
const SEGMENTS_PER_BROKER: u64 = 4;
const BROKERS_MIN: u64 = 3;
/// The most brokers, and the most bookies, of an answer.
const NODES_MAX: u64 = 1_000_000;

/// A workload or machines that cannot be sized.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unsized {
    #[error("{0} must be more than 0")]
    Zero(&'static str),
    #[error("{flag} must be at most {bytes_max} bytes, which is the server's limit")]
    AboveLimit { flag: &'static str, bytes_max: u64 },
    #[error("--time-on-bookies must not be longer than --retention")]
    LongerThanRetention,
    #[error("--average-rate must not be more than --rate, which is the peak")]
    AbovePeak,
    #[error("the workload needs more than {NODES_MAX} {role}: {remedy}")]
    TooManyNodes { role: &'static str, remedy: &'static str },
    #[error("the workload comes to more than 16 EiB: give a lower rate or a shorter retention")]
    TooManyBytes,
}

/// A number of nodes or segments, and the resource that fewer would lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Count {
    pub(super) count: u64,
    pub(super) limited_by: &'static str,
}

/// The nodes of one role, and the mean load of each.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Nodes {
    pub(super) needed: Count,
    pub(super) busy_cores: f64,
    pub(super) bytes_in_per_second: u64,
    pub(super) bytes_out_per_second: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Plan {
    pub(super) brokers: Nodes,
    pub(super) bookies: Nodes,
    pub(super) segments: Count,
    /// The reads and writes of one bookie's disk.
    pub(super) disk_bytes_per_second: u64,
    /// Whether that includes sorting, because the batches are small.
    pub(super) is_rewritten: bool,
    /// The size that one bookie's disk needs.
    pub(super) disk_bytes: u64,
    /// All copies on all bookies.
    pub(super) live_bytes: u64,
    pub(super) object_bytes: u64,
    pub(super) cross_zone_bytes_per_second: u64,
}

/// The smallest cluster for a workload.
///
/// # Errors
/// [`Unsized`] names the input that makes no sense.
pub(super) fn plan(workload: &Workload, machines: &Machines) -> Result<Plan, Unsized> {
    check(workload, machines)?;
    let (rate, copies) = (workload.rate as f64, f64::from(workload.copies));
    let (bytes, fan_out) = (rate * workload.message_bytes as f64, f64::from(workload.fan_out));
    // A message that is larger than a batch is a batch of its own.
    let batches = rate / (workload.batch_bytes / workload.message_bytes).max(1) as f64;
    let work = TrafficPerSecond::new(rate, batches, bytes, fan_out);
    let network = network(machines);
    // A broker reads each offloaded byte from a bookie, uploads it, and reads it back to verify it.
    let offloaded = if workload.time_on_bookies.is_some() { bytes } else { 0.0 };

    let (received, sent) = (bytes + 2.0 * offloaded, bytes * (copies + fan_out) + offloaded);
    let needs = [
        ("minimum", BROKERS_MIN),
        ("network", parts(received.max(sent), network)),
        ("cpu", nodes_for_cpu(&CpuPrices::BROKER, work, machines.broker_cores)),
    ];
    let brokers = nodes("brokers", &needs, &CpuPrices::BROKER, work, (received, sent))?;

    let kept = workload.time_on_bookies.unwrap_or(workload.retention);
    let (stored, copied) = (bytes * copies, work.times(copies));
    let is_rewritten =
        workload.batch_bytes.max(workload.message_bytes) < BookieConfig::default().short_bytes;
    let disk_traffic = stored * (if is_rewritten { SORTED_TRANSFERS } else { 1.0 }) + offloaded;
    let of_peak = workload.average_rate.map_or(1.0, |average| average as f64 / rate);
    let live = stored * of_peak * kept.as_secs_f64();
    let space = live * OVERHEAD_MAX / FILLED_MAX;
    // One bookie is spare, so that the others can take its copies.
    let needs = [
        ("minimum", u64::from(workload.copies) + 1),
        ("disk bandwidth", parts(disk_traffic, machines.disk_bytes_per_second as f64 * PLANNED)),
        ("disk size", parts(space, machines.disk_bytes as f64).saturating_add(1)),
        ("network", parts(stored, network)),
        ("cpu", nodes_for_cpu(&CpuPrices::BOOKIE, copied, machines.bookie_cores)),
    ];
    let bookies = nodes("bookies", &needs, &CpuPrices::BOOKIE, copied, (stored, offloaded))?;

    // A load that the minimum of brokers has capacity for is not planned for balancing.
    let balanced = if brokers.needed.count > BROKERS_MIN { brokers.needed.count } else { 0 };
    let segments = largest(&[
        ("messages", parts(rate, SEGMENT_MESSAGES)),
        ("bytes", parts(bytes, SEGMENT_BYTES)),
        ("load balancing", balanced * SEGMENTS_PER_BROKER),
    ]);
    // Each hop of a byte ends in a random zone: to its broker, to each copy, and to each subscription.
    let crossing = 1.0 - 1.0 / f64::from(machines.zones);
    let count = bookies.needed.count as f64;
    Ok(Plan {
        brokers,
        bookies,
        segments,
        disk_bytes_per_second: whole(disk_traffic / count)?,
        is_rewritten,
        disk_bytes: whole(space / (count - 1.0))?,
        live_bytes: whole(live)?,
        object_bytes: whole(offloaded * of_peak * workload.retention.as_secs_f64())?,
        cross_zone_bytes_per_second: whole(bytes * (1.0 + copies + fan_out) * crossing)?,
    })
}

fn check(workload: &Workload, machines: &Machines) -> Result<(), Unsized> {
    let zeros = [
        ("--rate", workload.rate == 0),
        ("--average-rate", workload.average_rate == Some(0)),
        ("--size", workload.message_bytes == 0),
        ("--batch-bytes", workload.batch_bytes == 0),
        ("--copies", workload.copies == 0),
        ("--retention", workload.retention.is_zero()),
        ("--time-on-bookies", workload.time_on_bookies == Some(Duration::ZERO)),
        ("--broker-cores", machines.broker_cores == 0),
        ("--bookie-cores", machines.bookie_cores == 0),
        ("--network-gbits", machines.network_gbits <= 0.0),
        ("--disk-bandwidth", machines.disk_bytes_per_second == 0),
        ("--disk-size", machines.disk_bytes == 0),
        ("--zones", machines.zones == 0),
    ];
    if let Some((flag, _)) = zeros.into_iter().find(|(_, is_zero)| *is_zero) {
        return Err(Unsized::Zero(flag));
    }
    let limits = BrokerLimits::default();
    for (flag, bytes, bytes_max) in [
        ("--size", workload.message_bytes, limits.message_bytes_max),
        ("--batch-bytes", workload.batch_bytes, limits.batch_bytes_max),
    ] {
        if bytes > bytes_max {
            return Err(Unsized::AboveLimit { flag, bytes_max });
        }
    }
    if workload.average_rate.is_some_and(|average| average > workload.rate) {
        return Err(Unsized::AbovePeak);
    }
    if workload.time_on_bookies.is_some_and(|time| time > workload.retention) {
        return Err(Unsized::LongerThanRetention);
    }
    Ok(())
}

/// The nodes of a role that meet all its needs, and that share its work and its bytes in and out.
fn nodes(
    role: &'static str,
    needs: &[(&'static str, u64)],
    prices: &CpuPrices,
    work: TrafficPerSecond,
    (received, sent): (f64, f64),
) -> Result<Nodes, Unsized> {
    let needed = largest(needs);
    if needed.count > NODES_MAX {
        return Err(Unsized::TooManyNodes { role, remedy: remedy(needed.limited_by) });
    }
    let count = needed.count as f64;
    Ok(Nodes {
        needed,
        busy_cores: prices.cores(work.times(1.0 / count)),
        bytes_in_per_second: whole(received / count)?,
        bytes_out_per_second: whole(sent / count)?,
    })
}

/// The flags that decide a need.
fn remedy(limited_by: &str) -> &'static str {
    match limited_by {
        "disk size" => {
            "raise --disk-size (a bare number means bytes: write 8TB), or shorten --retention"
        }
        "disk bandwidth" => {
            "raise --disk-bandwidth (a bare number means bytes: write 600MB), or lower --rate"
        }
        "network" => "raise --network-gbits, or lower --rate",
        "cpu" => "raise --broker-cores and --bookie-cores, or lower --rate",
        _ => "lower --copies",
    }
}

/// The fewest nodes whose cores suffice, or more than [`NODES_MAX`]. It takes a search, because CPU is not proportional to work.
pub(super) fn nodes_for_cpu(prices: &CpuPrices, work: TrafficPerSecond, cores: u32) -> u64 {
    let (mut too_few, mut enough) = (0, NODES_MAX + 1);
    while enough - too_few > 1 {
        let count = u64::midpoint(too_few, enough);
        if prices.cores(work.times(1.0 / count as f64)) <= f64::from(cores) * PLANNED {
            enough = count;
        } else {
            too_few = count;
        }
    }
    enough
}

/// The largest need; of equal ones the first.
fn largest(needs: &[(&'static str, u64)]) -> Count {
    let found = needs.iter().rev().max_by_key(|(_, count)| *count);
    let (limited_by, count) = *found.expect("every count has a need");
    Count { count, limited_by }
}

/// The bytes a second that are planned for a node, in each direction.
pub(super) fn network(machines: &Machines) -> f64 {
    machines.network_gbits * 1e9 / 8.0 * PLANNED
}

/// The number of parts that hold the total. It saturates.
pub(super) fn parts(total: f64, part: f64) -> u64 {
    (total / part).ceil() as u64
}

fn whole(bytes: f64) -> Result<u64, Unsized> {
    (bytes < u64::MAX as f64).then_some(bytes.round() as u64).ok_or(Unsized::TooManyBytes)
}
