//! `geminga size`: the brokers, bookies, disks and network that a workload needs, and its monthly cost. It asks no server.

mod cost;
mod model;
#[cfg(test)]
mod tests;

use std::time::Duration;

use geminga_cli::{Failure, Format, output};
use geminga_runtime::units::{ByteSize, Period, UnitError};
use serde_json::{Value, json};

use self::{
    cost::{Comparison, MonthlyCost},
    model::{Nodes, Plan, Unsized},
};

const MACHINES: &str = "Machines";
const COST: &str = "Monthly cost (the default prices are in US dollars)";
/// With higher prices a cost may be no finite number.
const PRICE_MAX: f64 = 1e9;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    workload: Workload,
    #[command(flatten)]
    machines: Machines,
    #[command(flatten)]
    prices: Prices,
}

#[derive(Clone, Copy, Debug, clap::Args)]
struct Workload {
    /// Messages per second that are published, at the peak, such as 5000, 200k or 1.5M.
    #[arg(long, value_parser = rate)]
    rate: u64,
    /// Messages per second on average, which decides how much is stored. Default: the peak rate.
    #[arg(long, value_name = "RATE", value_parser = rate)]
    average_rate: Option<u64>,
    /// Mean size of a message after compression, such as 1KiB; a bare number means bytes.
    #[arg(long = "size", default_value = "1KiB", value_name = "SIZE", value_parser = bytes)]
    message_bytes: u64,
    /// Number of subscriptions that receive each message.
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    fan_out: u32,
    /// Time that a message is kept, such as 7d.
    #[arg(long, default_value = "1d", value_name = "TIME", value_parser = time)]
    retention: Duration,
    /// Plan with tiered storage: a message stays on the bookies for this long, and in object storage until its retention ends.
    #[arg(long, value_name = "TIME", value_parser = time)]
    time_on_bookies: Option<Duration>,
    /// Mean size of the batches that producers send. Slow producers do not fill theirs; with 1, each message is a batch.
    #[arg(long, default_value = "64KiB", value_name = "SIZE", value_parser = bytes)]
    batch_bytes: u64,
    /// Number of replicas of each message (ledger.write_quorum).
    #[arg(long, default_value_t = 3, value_name = "COUNT")]
    copies: u32,
}

#[derive(Clone, Copy, Debug, clap::Args)]
struct Machines {
    /// CPU cores of a broker.
    #[arg(long, default_value_t = 8, value_name = "COUNT", help_heading = MACHINES)]
    broker_cores: u32,
    /// CPU cores of a bookie.
    #[arg(long, default_value_t = 4, value_name = "COUNT", help_heading = MACHINES)]
    bookie_cores: u32,
    /// Network bandwidth of each node, in Gbit/s, such as 2.5.
    #[arg(long, default_value = "10", value_name = "GBITS", value_parser = gbits, help_heading = MACHINES)]
    network_gbits: f64,
    /// Bytes that a bookie's disk writes in a second, such as 600MB; a bare number means bytes.
    #[arg(long = "disk-bandwidth", default_value = "600MB", value_name = "SIZE", value_parser = bytes, help_heading = MACHINES)]
    disk_bytes_per_second: u64,
    /// Size of a bookie's disk, such as 8TB; a bare number means bytes.
    #[arg(long = "disk-size", default_value = "8TB", value_name = "SIZE", value_parser = bytes, help_heading = MACHINES)]
    disk_bytes: u64,
    /// Number of availability zones.
    #[arg(long, default_value_t = 3, value_name = "COUNT", help_heading = MACHINES)]
    zones: u32,
}

#[derive(Clone, Copy, Debug, clap::Args)]
struct Prices {
    /// Price of a GiB from one zone to another, both sides together.
    #[arg(long = "price-cross-zone", default_value_t = 0.02, value_name = "PRICE", value_parser = price, help_heading = COST)]
    cross_zone: f64,
    /// Price of 1,000 PUT requests to object storage.
    #[arg(long = "price-puts", default_value_t = 0.005, value_name = "PRICE", value_parser = price, help_heading = COST)]
    puts: f64,
    /// Price of 1,000 GET requests to object storage.
    #[arg(long = "price-gets", default_value_t = 0.0004, value_name = "PRICE", value_parser = price, help_heading = COST)]
    gets: f64,
    /// Price of a GiB in object storage for a month.
    #[arg(long = "price-objects", default_value_t = 0.023, value_name = "PRICE", value_parser = price, help_heading = COST)]
    objects: f64,
    /// Price of a GiB of disk for a month.
    #[arg(long = "price-disk", default_value_t = 0.08, value_name = "PRICE", value_parser = price, help_heading = COST)]
    disk: f64,
    /// Price of a core with its memory for an hour.
    #[arg(long = "price-core", default_value_t = 0.05, value_name = "PRICE", value_parser = price, help_heading = COST)]
    core: f64,
    /// Number of segments that get messages, which decides the requests of diskless topics. Default: the planned number.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=1_000_000_000), help_heading = COST)]
    segments: Option<u64>,
}

fn price(text: &str) -> Result<f64, String> {
    let price = text.parse::<f64>().ok().filter(|price| (0.0..=PRICE_MAX).contains(price));
    price.ok_or_else(|| "expected a price without a currency, such as 0.02".to_owned())
}

/// `5000`, `200k` or `1.5M`.
fn rate(text: &str) -> Result<u64, String> {
    let scaled = |(suffix, factor): (char, f64)| {
        let rate = text.strip_suffix(suffix)?.parse::<f64>().ok()? * factor;
        (0.0..u64::MAX as f64).contains(&rate).then_some(rate.round() as u64)
    };
    let units = [('k', 1e3), ('K', 1e3), ('M', 1e6)];
    let rate = text.parse::<u64>().ok().or_else(|| units.into_iter().find_map(scaled));
    rate.ok_or_else(|| "expected messages per second, such as 5000, 200k or 1.5M".to_owned())
}

fn bytes(text: &str) -> Result<u64, UnitError> {
    text.parse().map(|ByteSize(bytes)| bytes)
}

fn time(text: &str) -> Result<Duration, UnitError> {
    text.parse().map(|Period(time)| time)
}

fn gbits(text: &str) -> Result<f64, String> {
    let gbits = text.parse::<f64>().ok().filter(|gbits| gbits.is_finite());
    gbits.ok_or_else(|| "expected Gbit/s without a unit, such as 10 or 2.5".to_owned())
}

pub(crate) fn run(args: &Args, format: Format) -> Result<(), Failure> {
    let usage = |error: Unsized| Failure::usage(error.to_string(), "size");
    let plan = model::plan(&args.workload, &args.machines).map_err(usage)?;
    let cost = cost::compare(&args.workload, &args.machines, &plan, &args.prices).map_err(usage)?;
    match format {
        Format::Table => output::fields(&rows(&plan, &cost))?,
        Format::Json | Format::Yaml => output::document(format, &document(&plan, &cost))?,
    }
    if plan.is_rewritten {
        output::note(
            "Disk traffic is counted 2.4 times, because a bookie sorts batches below 56 KiB. That assumes 1 GiB of memory for each disk. A larger --batch-bytes avoids that.",
        );
    }
    if args.workload.copies == 1 {
        output::note(
            "warning: with --copies 1, a lost disk loses messages, and a stopped bookie makes its messages unreadable.",
        );
    }
    output::note(
        "This is modelled, for half of each node's cores and bandwidth. Check it on your machines with `geminga bench`.",
    );
    output::note(
        "The costs are a model too, and leave out etcd. Give your own prices with the --price flags.",
    );
    Ok(())
}

fn rows(plan: &Plan, cost: &Comparison) -> Vec<(&'static str, String)> {
    let counted = |one: model::Count| format!("{} ({})", one.count, one.limited_by);
    let rate = |bytes: u64| format!("{}/s", output::size(bytes));
    let each = |nodes: &Nodes| {
        let (received, sent) = (rate(nodes.bytes_in_per_second), rate(nodes.bytes_out_per_second));
        format!("{:.1} cores busy, {received} in, {sent} out", nodes.busy_cores)
    };
    let (disk, traffic) = (output::size(plan.disk_bytes), rate(plan.disk_bytes_per_second));
    let bill = |cost: &MonthlyCost| {
        let MonthlyCost { cross_zone, requests, object_storage, disks, cores } = cost;
        format!(
            "{:.0} (zones {cross_zone:.0}, requests {requests:.0}, objects {object_storage:.0}, disks {disks:.0}, cores {cores:.0})",
            cost.total()
        )
    };
    vec![
        ("brokers (limited by)", counted(plan.brokers.needed)),
        ("bookies (limited by)", counted(plan.bookies.needed)),
        ("segments (limited by)", counted(plan.segments)),
        ("each broker", each(&plan.brokers)),
        ("each bookie", each(&plan.bookies)),
        ("each bookie's disk", format!("{disk}, {traffic}")),
        ("data on bookies", output::size(plan.live_bytes)),
        ("data in object storage", output::size(plan.object_bytes)),
        ("traffic between zones", rate(plan.cross_zone_bytes_per_second)),
        ("monthly cost", bill(&cost.ordinary)),
        ("monthly cost, diskless", bill(&cost.diskless)),
        ("currency", "US dollars, or that of your --price flags".to_owned()),
    ]
}

fn document(plan: &Plan, cost: &Comparison) -> Value {
    let role = |nodes: &Nodes| {
        json!({
            "count": nodes.needed.count,
            "limited_by": nodes.needed.limited_by,
            "each": {
                "busy_cores": (nodes.busy_cores * 1_000.0).round() / 1_000.0,
                "bytes_in_per_second": nodes.bytes_in_per_second,
                "bytes_out_per_second": nodes.bytes_out_per_second,
            },
        })
    };
    let bill = |cost: &MonthlyCost| {
        let cents = |amount: f64| (amount * 100.0).round() / 100.0;
        json!({
            "total": cents(cost.total()),
            "cross_zone": cents(cost.cross_zone),
            "requests": cents(cost.requests),
            "object_storage": cents(cost.object_storage),
            "disks": cents(cost.disks),
            "cores": cents(cost.cores),
        })
    };
    let mut bookies = role(&plan.bookies);
    bookies["each"]["disk_bytes"] = plan.disk_bytes.into();
    bookies["each"]["disk_bytes_per_second"] = plan.disk_bytes_per_second.into();
    json!({
        "brokers": role(&plan.brokers),
        "bookies": bookies,
        "segments": {"count": plan.segments.count, "limited_by": plan.segments.limited_by},
        "live_bytes": plan.live_bytes,
        "object_bytes": plan.object_bytes,
        "cross_zone_bytes_per_second": plan.cross_zone_bytes_per_second,
        "monthly_cost": {"ordinary": bill(&cost.ordinary), "diskless": bill(&cost.diskless)},
    })
}
