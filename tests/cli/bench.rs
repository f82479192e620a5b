//! `geminga bench`: it does the work that it reports, and leaves nothing behind.

use std::{
    io::{BufRead, BufReader},
    process::{Child, Stdio},
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::harness::{Standalone, TIMEOUT, geminga, text};

struct Server {
    standalone: Standalone,
    _data: TempDir,
}

impl Server {
    fn start() -> Self {
        let data = tempfile::tempdir().expect("a temporary directory");
        Self { standalone: Standalone::start(data.path(), 1), _data: data }
    }

    fn json(&self, line: &str) -> Value {
        let args: Vec<&str> = line.split(' ').chain(["-o", "json"]).collect();
        serde_json::from_str(&self.standalone.ok(&args)).expect("JSON")
    }

    fn bench(&self, line: &str) -> Value {
        self.json(&format!("bench {line} --metrics {}", self.standalone.health))
    }

    fn spawn(&self, line: &str) -> Child {
        let mut command = self.standalone.client(&["bench"]);
        command.args(line.split(' ')).arg("--metrics=").stderr(Stdio::piped());
        command.spawn().expect("the binary starts")
    }

    /// A bench that has begun to send, and would go on for longer than the test.
    fn under_load(&self) -> Child {
        let mut bench = self.spawn("topics --topics 3 --warmup 0 --duration 2m");
        let lines = BufReader::new(bench.stderr.as_mut().expect("piped")).lines();
        assert!(lines.map_while(Result::ok).any(|line| line.contains("measuring")));
        bench
    }

    fn topics(&self) -> Vec<String> {
        let name = |topic: &Value| topic["name"].as_str().expect("a name").to_owned();
        self.json("topic ls").as_array().expect("a list").iter().map(name).collect()
    }

    fn backlog(&self, topic: &str, subscription: &str) -> Value {
        self.json(&format!("sub describe {topic} {subscription}"))["backlog_messages"].take()
    }
}

fn until(what: &str, condition: impl Fn() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < TIMEOUT, "not in time: {what}");
        thread::sleep(Duration::from_millis(10));
    }
}

fn interrupt(bench: Child, signal: Signal) {
    kill_process(Pid::from_child(&bench), signal).expect("it lives");
    let output = bench.wait_with_output().expect("it ends");
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("interrupted"), "{}", text(&output.stderr));
}

#[test]
fn many_topics_have_every_message_accepted_and_the_warm_up_is_not_counted() {
    let server = Server::start();
    let report =
        server.bench("topics --topics 3 --warmup 1 --duration 2 --idle-subscriptions 1 --keep");
    assert_eq!(report["messages"], 60);
    for figure in [
        "/publish_ms/p99",
        "/end_to_end_ms/p99",
        "/server_cpu_seconds_per_million",
        "/server_rss_mb",
    ] {
        assert!(report.pointer(figure).is_some_and(Value::is_number), "{figure}: {report}");
    }
    let topics = server.topics();
    assert_eq!(topics.len(), 3);
    for topic in &topics {
        assert_eq!(server.backlog(topic, "idle-0"), 30);
        assert_eq!(server.backlog(topic, "bench"), 0);
    }
}

#[test]
fn the_metrics_of_another_server_are_not_reported() {
    let (server, other) = (Server::start(), Server::start());
    let line = format!("bench produce --count 10 -o json --metrics {}", other.standalone.health);
    let output = server.standalone.run(&line.split(' ').collect::<Vec<_>>());
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert!(report["server_rss_mb"].is_null(), "{report}");
    assert!(text(&output.stderr).contains("another server"), "{}", text(&output.stderr));
}

#[test]
fn idle_subscriptions_keep_all_that_is_published_beside_them() {
    let server = Server::start();
    server.bench("produce --count 7 --idle-subscriptions 40 --keep");
    assert_eq!(server.backlog(&server.topics()[0], "idle-39"), 7);
}

#[test]
fn catching_up_accepts_the_whole_backlog_of_every_segment() {
    let server = Server::start();
    let report = server.bench("catch-up --backlog 350001 --size 100 --segments 3 --rest 0 --keep");
    assert_eq!(report["messages"], 3_501);
    assert_eq!(server.backlog(&server.topics()[0], "bench"), 0);
}

#[test]
fn every_workload_deletes_its_own_topics_and_no_other() {
    let server = Server::start();
    server.standalone.ok(&["topic", "create", "bench-mine"]);
    for line in [
        "produce --count 10 --idle-subscriptions 2",
        "consume --count 10 --topics 2 --producers 2",
        "e2e --rate 10 --duration 1",
        "topics --topics 2 --topic-rate 5 --warmup 0 --duration 1",
        "catch-up --backlog 10KiB --rest 0",
    ] {
        let report = server.bench(line);
        assert_eq!(report["messages"], 10, "{line}");
        assert_eq!(report["settings"]["size"], 1_024, "{line}");
        assert_eq!(server.topics(), ["public/default/bench-mine"], "{line}");
    }
}

#[test]
fn a_signal_leaves_no_topic_under_load_nor_while_they_are_created() {
    let server = Server::start();
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        interrupt(server.under_load(), signal);
        assert!(server.topics().is_empty(), "{signal:?}");
    }
    let bench = server.spawn("topics --topics 2000");
    until("a topic is there", || !server.topics().is_empty());
    interrupt(bench, Signal::INT);
    assert!(server.topics().is_empty());
}

#[test]
fn a_bench_that_fails_leaves_no_topic() {
    let server = Server::start();
    let mut bench = server.under_load();
    server.standalone.ok(&["sub", "delete", &server.topics()[0], "bench"]);
    assert!(!bench.wait().expect("it ends").success());
    assert!(server.topics().is_empty());
}

#[test]
fn an_interrupted_control_leaves_no_file() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let files = || directory.path().read_dir().expect("readable").count();
    let mut command = geminga();
    command.args("bench control --size 1 --batch-bytes 1 --count 100000000 --dir".split(' '));
    let bench = command.arg(directory.path()).stderr(Stdio::piped()).spawn().expect("it starts");
    until("it writes", || files() > 0);
    interrupt(bench, Signal::INT);
    assert_eq!(files(), 0);
}

#[test]
fn a_load_that_makes_no_sense_is_refused_by_the_name_of_its_flag() {
    let server = Server::start();
    for [workload, flag, value] in [
        ["topics", "--topics", "0"],
        ["topics", "--topic-rate", "0"],
        ["topics", "--duration", "0"],
        ["topics", "--warmup", "8d"],
        ["topics", "--size", "15"],
        ["catch-up", "--backlog", "0"],
        ["catch-up", "--size", "0"],
    ] {
        let output = server.standalone.run(&["bench", workload, flag, value, "--metrics="]);
        assert_eq!(output.status.code(), Some(2), "{flag}");
        assert!(text(&output.stderr).contains(flag), "{}", text(&output.stderr));
    }
}
