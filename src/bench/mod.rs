//! `geminga bench`: benchmarks a running server from outside, and the bare disk and socket as a baseline.

mod control;
mod interrupt;
mod load;
mod report;
mod server;
mod steady;
mod topics;
mod values;

use std::{path::PathBuf, time::Duration};

use clap::value_parser;
use geminga_cli::{CompressionArg, Failure, Format, Global, args, output};
use serde_json::json;

use report::Report;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Measure publish throughput and latency, at full speed or at a fixed rate.
    Produce(LoadArgs),
    /// Publish, then measure the throughput of consuming everything from the start.
    Consume(LoadArgs),
    /// Measure end-to-end latency, from send to receive, at a fixed rate.
    E2e(LoadArgs),
    /// Load many topics at a steady rate each; every message is published, received and accepted individually.
    Topics(TopicsArgs),
    /// Build a backlog, then measure how fast one consumer reads and accepts it.
    CatchUp(CatchUpArgs),
    /// Measure a baseline: the same bytes through a bare journal (append + sync) and a bare socket.
    Control(ControlArgs),
}

/// The load. Each benchmark creates its own topics, bench-<id>-<n> in public/default, and deletes them when it ends.
#[derive(Clone, Debug, clap::Args, serde::Serialize)]
pub(crate) struct LoadArgs {
    /// Messages per second over all producers; 0 = as fast as possible. Default for e2e: 10,000.
    #[arg(long)]
    rate: Option<u64>,
    /// Total number of messages.
    #[arg(long, default_value_t = 1_000_000)]
    count: u64,
    /// Stop after this time, such as 30s, even if --count is not reached; a bare number means seconds.
    #[arg(long, value_name = "TIME", value_parser = args::seconds)]
    duration: Option<u64>,
    /// Number of topics.
    #[arg(long, default_value_t = 1)]
    topics: u32,
    /// Segments (partitions) per topic.
    #[arg(long, default_value_t = 1)]
    segments: u32,
    /// Producers per topic.
    #[arg(long, default_value_t = 1)]
    producers: u32,
    #[command(flatten)]
    #[serde(flatten)]
    common: CommonArgs,
}

#[derive(Clone, Debug, clap::Args, serde::Serialize)]
pub(crate) struct TopicsArgs {
    /// Number of topics, each with one producer and one consumer.
    #[arg(long, default_value_t = 1_000, value_parser = value_parser!(u32).range(1..=1_000_000))]
    topics: u32,
    /// Messages per second on each topic.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(1..=1_000_000))]
    topic_rate: u32,
    /// Warm-up time before the measurement starts; a bare number means seconds.
    #[arg(long, default_value = "5s", value_name = "TIME", value_parser = seconds_from::<0>)]
    warmup: u64,
    /// Duration of the measurement; a bare number means seconds.
    #[arg(long, default_value = "20s", value_name = "TIME", value_parser = seconds_from::<1>)]
    duration: u64,
    #[command(flatten)]
    #[serde(flatten)]
    common: CommonArgs,
}

#[derive(Clone, Debug, clap::Args, serde::Serialize)]
pub(crate) struct CatchUpArgs {
    /// Total size of the values in the backlog, such as 2GiB; a bare number means bytes.
    #[arg(long, default_value = "2GiB", value_name = "SIZE", value_parser = args::bytes)]
    backlog: usize,
    /// Number of segments (partitions) of the topic.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..))]
    segments: u32,
    /// Pause between publishing and reading, which lets the server finish its writes; a bare number means seconds.
    #[arg(long, default_value = "2s", value_name = "TIME", value_parser = seconds_from::<0>)]
    rest: u64,
    #[command(flatten)]
    #[serde(flatten)]
    common: CommonArgs,
}

/// At most a week, so that the number of messages fits at any rate.
fn seconds_from<const LEAST: u64>(text: &str) -> Result<u64, String> {
    let seconds = args::seconds(text)?;
    let allowed = (LEAST..=7 * 24 * 3600).contains(&seconds);
    allowed.then_some(seconds).ok_or_else(|| format!("give a time from {LEAST}s to 7d"))
}

#[derive(Clone, Debug, clap::Args, serde::Serialize)]
struct CommonArgs {
    /// Size of a message's value, such as 1KiB; a bare number means bytes.
    #[arg(long, default_value = "1KiB", value_name = "SIZE", value_parser = args::bytes)]
    size: usize,
    /// Number of subscriptions without a consumer on each topic.
    #[arg(long, default_value_t = 0, value_name = "COUNT")]
    idle_subscriptions: u32,
    /// Size at which a batch is sent, such as 64KiB; a bare number means bytes.
    #[arg(long, default_value = "64KiB", value_name = "SIZE", value_parser = args::bytes)]
    batch_bytes: usize,
    /// Longest time that a batch waits for more messages, such as 5ms; a bare number means milliseconds.
    #[arg(long, default_value = "1ms", value_name = "TIME", value_parser = args::milliseconds)]
    linger_ms: u64,
    /// Compression codec for batches.
    #[arg(long, value_enum, default_value_t = CompressionArg::None)]
    compression: CompressionArg,
    /// Keep the topics after the benchmark.
    #[arg(long)]
    #[serde(skip)]
    keep: bool,
    /// Address of the server's metrics, for its CPU time and memory; empty: do not read them. Those of another cluster are
    /// ignored. Credentials are sent only if it starts with http:// or https://.
    #[arg(long, default_value = server::DEFAULT_ADDRESS, env = "GEMINGA_METRICS")]
    metrics: String,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ControlArgs {
    /// Size of a message, such as 1KiB; a bare number means bytes.
    #[arg(long, default_value = "1KiB", value_name = "SIZE", value_parser = args::bytes)]
    size: usize,
    /// Total number of messages.
    #[arg(long, default_value_t = 1_000_000)]
    count: u64,
    /// Size of each write + sync, and of each send, such as 64KiB; a bare number means bytes.
    #[arg(long, default_value = "64KiB", value_name = "SIZE", value_parser = args::bytes)]
    batch_bytes: usize,
    /// Number of files to write and sync for each batch.
    #[arg(long, default_value_t = 1)]
    copies: usize,
    /// A directory on the disk to measure.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
}

pub(crate) async fn run(command: Command, global: &Global) -> Result<(), Failure> {
    let report = match command {
        Command::Produce(args) => Box::pin(load::produce(&args, global)).await,
        Command::Consume(args) => Box::pin(load::consume(&args, global)).await,
        Command::E2e(args) => Box::pin(load::end_to_end(&args, global)).await,
        Command::Topics(args) => Box::pin(steady::run(&args, global)).await,
        Command::CatchUp(args) => Box::pin(load::catch_up(&args, global)).await,
        Command::Control(args) => return run_control(&args, global).await,
    };
    print(&report?, global.output)
}

fn print(report: &Report, format: Format) -> Result<(), Failure> {
    if format != Format::Table {
        return output::document(format, report);
    }
    let mut rows = vec![
        ("messages", report.messages.to_string()),
        ("messages/s", format!("{:.0}", report.messages_per_second)),
        ("MB/s", format!("{:.1}", report.megabytes_per_second)),
    ];
    let percentiles = [
        ("publish p50/p99/p99.9", report.publish_ms),
        ("end to end p50/p99/p99.9", report.end_to_end_ms),
    ];
    for (name, percentiles) in percentiles {
        if let Some(p) = percentiles {
            rows.push((name, format!("{:.2} / {:.2} / {:.2} ms", p.p50, p.p99, p.p999)));
        }
    }
    if let Some(cpu) = report.server_cpu_seconds_per_million {
        rows.push(("server CPU-s per million", format!("{cpu:.2}")));
    }
    if let Some(rss) = report.server_rss_mb {
        rows.push(("server RSS MB", format!("{rss:.0}")));
    }
    output::fields(&rows)
}

async fn run_control(args: &ControlArgs, global: &Global) -> Result<(), Failure> {
    if args.size == 0 || args.batch_bytes < args.size || args.copies == 0 || args.copies > 16 {
        return Err(Failure::usage(
            "control needs 1 <= size <= batch-bytes, and 1 to 16 copies",
            "bench control",
        ));
    }
    let per_batch = (args.batch_bytes / args.size) as u64;
    let batches = args.count.div_ceil(per_batch);
    let bytes = batches * args.batch_bytes as u64;
    let (dir, batch_bytes, copies) = (args.dir.clone(), args.batch_bytes, args.copies);
    let interrupts = interrupt::Interrupts::catch()?;
    // Only this command runs, so blocking its thread delays nothing else.
    let journal = tokio::task::block_in_place(|| {
        control::journal(&dir, batch_bytes, batches, copies, &interrupts.first)
    })?;
    let socket = interrupts.end(async { Ok(control::socket(batch_bytes, batches).await?) }).await?;
    let settings = |what: &str| json!({"what": what, "size": args.size, "batch_bytes": args.batch_bytes, "copies": args.copies});
    let messages = batches * per_batch;
    let mut disk =
        Report::new("control journal", messages, bytes, journal.elapsed, settings("append + sync"));
    disk.publish_ms = journal.batch_ms;
    let wire =
        Report::new("control socket", messages, bytes, socket.elapsed, settings("loopback socket"));
    if global.output != Format::Table {
        return output::document(global.output, &json!({"journal": disk, "socket": wire}));
    }
    print(&disk, global.output)?;
    print(&wire, global.output)
}

impl LoadArgs {
    /// When to stop, if a duration was given.
    fn time_limit(&self) -> Duration {
        self.duration.map_or(Duration::MAX, Duration::from_secs)
    }

    fn check(&self) -> Result<(), Failure> {
        self.common.check()?;
        if self.topics == 0 || self.producers == 0 || self.segments == 0 || self.count == 0 {
            return Err(Failure::usage(
                "--topics, --segments, --producers and --count must be at least 1",
                "bench",
            ));
        }
        Ok(())
    }
}

impl CommonArgs {
    fn check(&self) -> Result<(), Failure> {
        if self.size < values::STAMP_BYTES || self.size > 5 * 1024 * 1024 {
            return Err(Failure::usage("--size must be 16 to 5242880 bytes", "bench"));
        }
        Ok(())
    }
}
