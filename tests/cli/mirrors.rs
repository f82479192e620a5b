//! `geminga mirror`, with the Kafka listener of another standalone as the source. tests/kafka has Apache Kafka.

use std::{thread, time::Duration};

use serde_json::{Value, json};
use tokio::time::Instant;

use crate::harness::{Standalone, TIMEOUT, text};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn a_topic_is_copied_read_on_standby_and_promoted() {
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let listener = [("GEMINGA_KAFKA_LISTEN", "127.0.0.1:0")];
    let source = Standalone::try_start_at(old.path(), 1, "127.0.0.1:0", &listener).expect("ready");
    let server = Standalone::try_start_at(new.path(), 1, "127.0.0.1:0", &listener).expect("ready");
    let ok = |line: &str| server.ok(&words(line));
    let code = |line: &str| server.run(&words(line)).status.code();
    let parsed = |line: &str| -> Value {
        serde_json::from_str(&ok(&format!("{line} -o json"))).expect("JSON")
    };
    for topic in ["orders", "offers", "logs"] {
        source.ok(&["topic", "create", topic, "--partitioner", "kafka"]);
    }
    source.ok_with(&["produce", "orders"], "one\ntwo\n");

    let kafka = source.kafka.as_deref().expect("named");
    let flags = format!("old --bootstrap-server {kafka} --topics o* --skip-acls");
    assert_eq!(parsed(&format!("mirror check {flags}"))["topics"], json!(["offers", "orders"]));
    assert_eq!(parsed("mirror ls"), json!([]));
    ok(&format!("mirror create {flags}"));
    ok("mirror update old --bandwidth 1MiB");
    let listed = &parsed("mirror ls")[0];
    assert_eq!(listed["bytes_per_second"], 1_048_576);
    assert_eq!(listed["selected_topics"], json!(["o*"]));
    assert_eq!(listed["skip_acls"], true);

    let deadline = Instant::now() + TIMEOUT;
    while code("topic describe offers") != Some(0) || code("topic describe orders") != Some(0) {
        assert!(Instant::now() < deadline, "{}", ok("mirror status old"));
        thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(ok("consume orders --reader --from earliest -n 2"), "one\ntwo\n");
    assert!(ok("mirror status old").contains("orders"));
    ok("mirror promote old --dry-run");
    assert!(ok("topic describe orders").contains("on standby"));
    assert_eq!(parsed("topic describe orders")["standby_mirror"], "old");

    let promoted = parsed("mirror promote old --topics orders --quiet-for 0");
    assert_eq!(promoted["topics"][0]["partitions"][0]["end"], 2);
    assert!(!ok("topic describe orders").contains("on standby"));
    server.ok_with(&["produce", "orders"], "three\n");
    assert_eq!(code("mirror delete old"), Some(4), "offers is on standby");
    ok("mirror delete old --delete-standby-topics");
    assert_eq!(code("topic describe offers"), Some(3));
    assert_eq!(ok("consume orders --reader --from 2 -n 1"), "three\n");
}

#[test]
fn a_wrong_mirror_command_names_its_cause_and_repeats_no_secret() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    let create = format!("create old --bootstrap-server {}", server.health);
    let with_password = format!("{create} --username copier --password-file hunter2");
    let with_store = format!("{create} --source-tls --source-ca-file -");
    for (line, code, says) in [
        ("create old", 2, "--bootstrap-server"),
        ("check old --topics orders", 2, "--bootstrap-server"),
        (with_password.as_str(), 2, "--password-file"),
        (with_store.as_str(), 2, "expected PEM"),
        ("promote old --topics=", 2, "--topics"),
        ("update old --bandwidth 0", 3, "geminga mirror ls"),
        ("status old", 3, "geminga mirror ls"),
        ("release old billing", 3, "geminga mirror ls"),
    ] {
        let output = server.run_with(&words(&format!("mirror {line}")), "hunter2");
        let said = text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{line}: {said}");
        assert!(said.contains(says) && !said.contains("hunter2"), "{line}: {said}");
    }
}
