//! `cargo measure counts`: a standalone's work as counts, which do not depend on the machine's load. It needs the package `valgrind`.

#[allow(dead_code, reason = "each test target uses a part of the harness")]
#[path = "../../cli/harness.rs"]
mod harness;
#[path = "../../cli/work.rs"]
mod work;

use std::{fs, path::Path, process::Command};

use futures::StreamExt;
use geminga_client::{Client, Message, Start};

use self::{
    harness::Standalone,
    work::{ALLOCATIONS, ENTRIES, POLLS, SmallTopics, VALUE_BYTES, metric, peak_megabytes},
};

const SMALL_MESSAGES: usize = 1_000;
const BACKLOG_MESSAGES: usize = 200_000;
const READ_BYTES: &str = "geminga_bookie_read_bytes_total";
const CHECKSUMMED_BYTES: &str = "geminga_process_checksummed_bytes_total";

#[tokio::test(flavor = "multi_thread")]
async fn counts() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    backlog(&directory.path().join("backlog")).await;
    small_messages(&directory.path().join("small")).await;
    for (size, segments) in [("1024", "4"), ("900000", "64"), ("5000000", "32")] {
        let server = Standalone::start(&directory.path().join(size), 1);
        let peak = peak_megabytes(&server, "2GiB", size, segments);
        println!(
            "peak memory under full publish and catch-up load, messages of {size} bytes on {segments} segments: {peak:.0} MB"
        );
    }
}

/// A standalone under a tool of valgrind's, which writes its results to `output`.
fn under(tool: &str, options: &[&str], data: &Path, output: &Path) -> Standalone {
    let is_installed = Command::new("valgrind").arg("--version").output().is_ok();
    assert!(is_installed, "valgrind is missing: install the package of that name");
    let mut command = Command::new("valgrind");
    command.args([format!("--tool={tool}"), format!("--{tool}-out-file={}", output.display())]);
    command.args(options).arg(geminga_harness::executable());
    // Valgrind's own memory would raise the memory alarm, whose work would be counted.
    let limit = [("GEMINGA_MEMORY_LIMIT_BYTES", "1GiB")];
    Standalone::try_start_by(command, data, 1, "127.0.0.1:0", &limit).expect("it gets ready")
}

async fn small_messages(data: &Path) {
    let output = data.with_extension("callgrind");
    let server = under("callgrind", &[], data, &output);
    let control = |command: &str| {
        let done =
            Command::new("callgrind_control").arg(command).arg(server.pid().to_string()).output();
        assert!(done.expect("it comes with valgrind").status.success());
    };
    let mut topics = SmallTopics::open(&server).await;
    topics.carry(100).await; // valgrind translates code when it first runs
    let (first, before) = (server.metrics(), server.metrics());
    control("--zero");
    topics.carry(SMALL_MESSAGES).await;
    control("--dump");
    let after = server.metrics();
    let dump = fs::read_to_string(output.with_extension("callgrind.1")).expect("a dump");
    let total = dump.lines().find_map(|line| line.strip_prefix("totals: ")).expect("a total");
    let instructions = total.trim().parse::<usize>().expect("a number") / SMALL_MESSAGES;
    let [polls, allocations, entries] = [POLLS, ALLOCATIONS, ENTRIES].map(|name| {
        let of_a_scrape = metric(&before, name) - metric(&first, name);
        (metric(&after, name) - metric(&before, name) - of_a_scrape) / SMALL_MESSAGES as f64
    });
    println!(
        "one message of 1 KiB, published, delivered and accepted by itself: {instructions} instructions, \
         {polls:.1} task polls, {allocations:.1} allocations, {entries:.2} journal entries"
    );
}

/// Reads a backlog after a restart, so that no cache has any of it. The copies are those of a run that reads it once, less those of
/// a run that reads one message.
async fn backlog(data: &Path) {
    let server = Standalone::start(data, 1);
    server.ok(&["topic", "create", "backlog", "--segments", "1"]);
    let producer = client(&server).await.producer("backlog").build().await.expect("a producer");
    for _ in 0..BACKLOG_MESSAGES {
        drop(producer.send(Message::new(vec![7; VALUE_BYTES])).await.expect("queued"));
    }
    producer.close().await.expect("stored");
    assert_eq!(server.terminate(), Some(0));

    let output = data.with_extension("dhat");
    let run = async |subscription: &str, messages: usize| {
        let server = under("dhat", &["--mode=copy"], data, &output);
        let (client, before) = (client(&server).await, server.metrics());
        let consumer = client.consumer("backlog", subscription).start(Start::Earliest).build();
        let mut consumer = consumer.await.expect("a consumer");
        for _ in 0..messages {
            drop(consumer.next().await.expect("a message").expect("no error").accept());
        }
        consumer.close().await.expect("closed");
        let after = server.metrics();
        assert_eq!(server.terminate(), Some(0));
        let growth = |name| metric(&after, name) - metric(&before, name);
        [growth(READ_BYTES), growth(CHECKSUMMED_BYTES), copied_bytes(&output)]
    };
    let [.., copied_anyway] = run("one", 1).await;
    let [read, checksummed, copied] = run("all", BACKLOG_MESSAGES).await;
    let [read, checksummed, copied] = [read, checksummed, copied - copied_anyway]
        .map(|bytes| bytes / (BACKLOG_MESSAGES * VALUE_BYTES) as f64);
    println!(
        "one byte delivered from a backlog: {read:.2} bytes read, {checksummed:.2} checksummed, {copied:.2} copied in user space"
    );
}

async fn client(server: &Standalone) -> Client {
    Client::builder().server(&server.server).build().await.expect("it connects")
}

/// The bytes that `memcpy` and its relatives moved, from DHAT's list of call sites. A site that copies less than a message at a time
/// moves structs and not payloads, and is left out.
fn copied_bytes(output: &Path) -> f64 {
    let results: serde_json::Value =
        serde_json::from_slice(&fs::read(output).expect("DHAT's results")).expect("JSON");
    let points = results["pps"].as_array().expect("program points");
    let totals =
        points.iter().map(|point| ["tb", "tbk"].map(|key| point[key].as_f64().expect(key)));
    totals
        .filter(|[bytes, calls]| bytes / calls >= VALUE_BYTES as f64)
        .map(|[bytes, _]| bytes)
        .sum()
}
