use std::time::Duration;

use proptest::prelude::*;

use super::{
    Machines, Prices, Workload,
    cost::{Comparison, compare},
    model::{Count, Plan, Unsized, plan},
};

const HOUR: Duration = Duration::from_secs(3_600);
const TEN_MILLION: Workload = Workload {
    rate: 10_000_000,
    average_rate: None,
    message_bytes: 1024,
    fan_out: 1,
    batch_bytes: 64 << 10,
    copies: 3,
    retention: Duration::from_secs(7_200),
    time_on_bookies: None,
};
/// The cores are too many to limit, whatever the fitted prices are.
const MACHINES: Machines = Machines {
    broker_cores: 256,
    bookie_cores: 256,
    network_gbits: 10.0,
    disk_bytes_per_second: 600_000_000,
    disk_bytes: 8_000_000_000_000,
    zones: 3,
};

fn planned(workload: Workload, machines: Machines) -> Plan {
    plan(&workload, &machines).expect("it can be sized")
}

fn count(count: u64, limited_by: &'static str) -> Count {
    Count { count, limited_by }
}

#[test]
fn ten_million_messages_a_second_are_limited_by_network_and_disks() {
    let plan = planned(TEN_MILLION, MACHINES);
    assert_eq!(plan.brokers.needed, count(66, "network"));
    assert_eq!(plan.bookies.needed, count(103, "disk bandwidth"));
    let sorted = planned(Workload { batch_bytes: 16 << 10, ..TEN_MILLION }, MACHINES);
    assert_eq!(sorted.bookies.needed, count(246, "disk bandwidth"));
    assert_eq!(plan.segments, count(500, "messages"));
    assert_eq!((plan.live_bytes, plan.object_bytes), (221_184_000_000_000, 0));
    assert_eq!(plan.cross_zone_bytes_per_second, 34_133_333_333);
    let one_zone = planned(TEN_MILLION, Machines { zones: 1, ..MACHINES });
    assert_eq!(one_zone.cross_zone_bytes_per_second, 0);
}

#[test]
fn tiered_storage_trades_disks_for_network() {
    let month = Workload { retention: 720 * HOUR, ..TEN_MILLION };
    assert_eq!(planned(month, MACHINES).bookies.needed, count(24_885, "disk size"));
    let plan = planned(Workload { time_on_bookies: Some(HOUR), ..month }, MACHINES);
    assert_eq!(plan.brokers.needed, count(82, "network"));
    assert_eq!(plan.bookies.needed, count(137, "disk bandwidth"));
    assert_eq!(plan.object_bytes, 10_240_000_000 * 720 * 3_600);
}

#[test]
fn a_small_workload_gets_the_cluster_that_survives_a_failure() {
    let plan = planned(Workload { rate: 10, ..TEN_MILLION }, MACHINES);
    assert_eq!(plan.brokers.needed, count(3, "minimum"));
    assert_eq!(plan.bookies.needed, count(4, "minimum"));
    assert_eq!(plan.segments.count, 1);
}

#[test]
fn unbatched_messages_are_limited_by_cpu_and_large_ones_need_segments_for_their_bytes() {
    let machines = Machines { broker_cores: 2, bookie_cores: 1, ..MACHINES };
    let plan = planned(Workload { message_bytes: 16, batch_bytes: 1, ..TEN_MILLION }, machines);
    assert_eq!([plan.brokers.needed.limited_by, plan.bookies.needed.limited_by], ["cpu"; 2]);
    let large = Workload { rate: 200, message_bytes: 1 << 20, ..TEN_MILLION };
    assert_eq!(planned(large, MACHINES).segments, count(10, "bytes"));
    let wide = planned(Workload { fan_out: 100, ..large }, MACHINES);
    assert_eq!(wide.segments, count(4 * wide.brokers.needed.count, "load balancing"));
}

#[test]
fn the_average_rate_decides_storage_and_the_peak_decides_bandwidth() {
    let tiered = Workload { time_on_bookies: Some(HOUR), ..TEN_MILLION };
    let peak = planned(tiered, MACHINES);
    let mean = planned(Workload { average_rate: Some(2_500_000), ..tiered }, MACHINES);
    assert_eq!((mean.live_bytes * 4, mean.object_bytes * 4), (peak.live_bytes, peak.object_bytes));
    assert_eq!((mean.brokers, mean.bookies), (peak.brokers, peak.bookies));
}

#[test]
fn a_result_beyond_64_bits_is_an_error() {
    let for_ever = Workload { retention: Duration::MAX, ..TEN_MILLION };
    let refused = plan(&for_ever, &MACHINES);
    assert!(matches!(refused, Err(Unsized::TooManyNodes { role: "bookies", .. })), "{refused:?}");
    let offloaded = Workload { time_on_bookies: Some(HOUR), ..for_ever };
    assert_eq!(plan(&offloaded, &MACHINES), Err(Unsized::TooManyBytes));
}

/// Numbers of every magnitude below 2 to the power of `bits`.
fn magnitudes(bits: u32) -> impl Strategy<Value = u64> {
    (any::<u64>(), 64 - bits..64).prop_map(|(number, shift)| number >> shift)
}

/// Workloads with up to this many bits of messages a second, of subscriptions and of seconds.
fn workloads(rate: u32, fan_out: u32, time: u32) -> impl Strategy<Value = Workload> {
    let sizes = (magnitudes(22), magnitudes(22));
    let times = (magnitudes(time), prop::option::of(1..100_u32));
    (magnitudes(rate), sizes, magnitudes(fan_out), 1..6_u32, times).prop_map(
        |(rate, (message_bytes, batch_bytes), fan_out, copies, (seconds, part))| {
            let retention = Duration::from_secs(seconds.max(1));
            Workload {
                rate: rate.max(1),
                average_rate: None,
                message_bytes: message_bytes.max(1),
                fan_out: fan_out as u32,
                batch_bytes: batch_bytes.max(1),
                copies,
                retention,
                time_on_bookies: part.map(|part| retention / part),
            }
        },
    )
}

fn machines() -> impl Strategy<Value = Machines> {
    let disk = (100_000_000..10_000_000_000_u64, 1_u64 << 40..1 << 46);
    (1..64_u32, 1..64_u32, 1..200_u32, disk, 1..6_u32).prop_map(
        |(
            broker_cores,
            bookie_cores,
            network_gbits,
            (disk_bytes_per_second, disk_bytes),
            zones,
        )| {
            Machines {
                broker_cores,
                bookie_cores,
                network_gbits: f64::from(network_gbits),
                disk_bytes_per_second,
                disk_bytes,
                zones,
            }
        },
    )
}

proptest! {
    #[test]
    fn any_workload_is_too_large_or_leaves_half_of_each_resource(
        workload in prop_oneof![workloads(24, 6, 22), workloads(64, 32, 64)],
        machines in machines(),
    ) {
        let plan = match plan(&workload, &machines) {
            Err(Unsized::TooManyNodes { .. } | Unsized::TooManyBytes) => return Ok(()),
            other => other.expect("the inputs make sense"),
        };
        let half_network = machines.network_gbits as u64 * 1_000_000_000 / 8 / 2;
        let roles = [(plan.brokers, machines.broker_cores), (plan.bookies, machines.bookie_cores)];
        for (nodes, cores) in roles {
            prop_assert!(nodes.busy_cores <= f64::from(cores) / 2.0);
            prop_assert!(nodes.bytes_in_per_second.max(nodes.bytes_out_per_second) <= half_network);
        }
        prop_assert!(plan.disk_bytes_per_second <= machines.disk_bytes_per_second.div_ceil(2));
        prop_assert!(plan.disk_bytes <= machines.disk_bytes);
        prop_assert!(plan.bookies.needed.count > u64::from(workload.copies));
    }

    #[test]
    fn more_load_or_smaller_machines_never_need_fewer_nodes(
        less in workloads(14, 4, 16),
        machines in machines(),
    ) {
        let counts = |workload, machines| {
            let plan = planned(workload, machines);
            [plan.brokers.needed.count, plan.bookies.needed.count, plan.segments.count]
        };
        let smaller = Machines { broker_cores: 1, bookie_cores: 1, network_gbits: 1.0, ..machines };
        let before = counts(less, machines);
        for after in [
            counts(Workload { rate: less.rate * 2, ..less }, machines),
            counts(Workload { fan_out: less.fan_out + 1, ..less }, machines),
            counts(Workload { copies: less.copies + 1, ..less }, machines),
            counts(Workload { retention: less.retention * 2, ..less }, machines),
            counts(Workload { batch_bytes: 1, ..less }, machines),
            counts(less, smaller),
        ] {
            let is_no_less = before.iter().zip(&after).all(|(before, after)| before <= after);
            prop_assert!(is_no_less, "{:?}, then {:?}", before, after);
        }
    }
}

const PRICES: Prices = Prices {
    cross_zone: 0.02,
    puts: 0.005,
    gets: 0.0004,
    objects: 0.023,
    disk: 0.08,
    core: 0.05,
    segments: None,
};

fn costs(workload: Workload, prices: Prices) -> Comparison {
    compare(&workload, &MACHINES, &planned(workload, MACHINES), &prices).expect("it can be sized")
}

#[test]
fn only_references_of_diskless_topics_cross_zones_and_requests_take_their_place() {
    let Comparison { ordinary, diskless } = costs(TEN_MILLION, PRICES);
    assert_eq!((ordinary.cross_zone as u64, ordinary.requests as u64), (1_670_837, 0));
    assert_eq!((diskless.cross_zone / ordinary.cross_zone * 65_536.0).round() as u64, 150);
    assert!(diskless.requests > 0.0 && diskless.disks < ordinary.disks / 100.0);
}

#[test]
fn a_busy_broker_uploads_four_staging_objects_a_second() {
    // At this price the cost is the number of PUTs a second.
    let prices = Prices { puts: 1_000.0 / (730.0 * 3_600.0), gets: 0.0, ..PRICES };
    let puts = |rate| costs(Workload { rate, batch_bytes: 1, ..TEN_MILLION }, prices);
    assert_eq!(puts(1_000).diskless.requests.round() as u64, 3 * 4);
    assert_eq!(puts(1).diskless.requests.round() as u64, 1);
}

#[test]
fn a_staging_object_is_read_by_its_group_whatever_the_size_of_the_cluster() {
    // At this price the cost is the number of GETs a second.
    let prices = Prices { puts: 0.0, gets: 1_000.0 / (730.0 * 3_600.0), ..PRICES };
    for rate in [1_000_000, 10_000_000] {
        let gets = costs(Workload { rate, ..TEN_MILLION }, prices).diskless.requests;
        let objects = (rate * 1_024) as f64 / f64::from(8 << 20);
        // Two other brokers, three owners, and the check of an offloaded part.
        assert_eq!((gets / objects).round() as u64, 2 + 3 + 1, "{rate}");
    }
}

#[test]
fn batches_that_stay_in_their_entries_cost_the_same_with_diskless() {
    let tiny = Workload { rate: 1_000, message_bytes: 255, batch_bytes: 1, ..TEN_MILLION };
    let Comparison { ordinary, diskless } = costs(tiny, PRICES);
    assert_eq!(ordinary, diskless);
}

proptest! {
    #[test]
    fn a_cost_is_a_positive_number_and_more_segments_never_lower_it(
        rate in 1..10_000_000u64,
        message_bytes in 1..100_000u64,
        batch_bytes in 1..1_000_000u64,
        fan_out in 0..10u32,
        segments in 1..100_000u64,
    ) {
        let workload = Workload { rate, message_bytes, batch_bytes, fan_out, ..TEN_MILLION };
        let [few, many] = [segments, 2 * segments]
            .map(|count| costs(workload, Prices { segments: Some(count), ..PRICES }).diskless);
        prop_assert!(few.requests >= 0.0 && few.total() > 0.0 && many.total().is_finite());
        prop_assert!(many.total() >= few.total() * 0.999);
    }
}
