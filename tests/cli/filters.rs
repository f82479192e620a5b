//! Filters, priorities, expiry, length limits and purge by the command line.

use std::{io::Read, process::Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::harness::{Standalone, json_lines, text};

#[test]
fn a_queue_is_created_changed_and_purged_and_a_syntax_error_shows_its_position() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    // The words of a command, and arguments that contain spaces.
    let args = |words: &'static str, more: &[&'static str]| -> Vec<&'static str> {
        words.split(' ').chain(more.iter().copied()).collect()
    };
    let document =
        |args: &[&str]| -> Value { serde_json::from_str(&server.ok(args)).expect("JSON") };
    server.ok_with(&args("produce jobs --subject job.eu --priority 7 --ttl 1h", &[]), "a\n");
    let lines = "{\"value\":\"b\",\"subject\":\"job.us\",\"priority\":2}\n{\"value\":\"c\"}\n";
    server.ok_with(&args("produce jobs --ndjson", &[]), lines);
    let peeked = json_lines(&server.ok(&args("topic peek jobs --from 0 -n 3 -o json", &[])));
    let shown = |line: &Value| {
        json!([line["headers"]["geminga-subject"], line["priority"], line["ttl_ms"]])
    };
    let expected =
        [json!(["job.eu", 7, 3_600_000]), json!(["job.us", 2, null]), json!([null, null, null])];
    assert_eq!(peeked.iter().map(shown).collect::<Vec<_>>(), expected);

    let wrong = server.run(&args("sub create jobs w --filter", &["subject = = 1"]));
    assert_eq!(wrong.status.code(), Some(2));
    assert!(text(&wrong.stderr).contains("position 11"), "{}", text(&wrong.stderr));

    let eu = ["subject MATCHES '*.eu'"];
    // The reader ends although the last messages do not match.
    assert_eq!(server.ok(&args("consume jobs --reader --exit-when-empty --filter", &eu)), "a\n");
    let consume = "consume jobs -s eu --from earliest --exit-when-empty --filter";
    assert_eq!(server.ok(&args(consume, &eu)), "a\n");
    let explained = document(&args("sub explain jobs eu -o json", &[]));
    assert_eq!(explained[0]["mark_delete_next"], 3, "{explained}");

    let create = "sub create jobs w --from earliest --type shared --priority-max 9 --ttl 1d --expired dead-letter \
                  --backlog-max-messages 10 --backlog-max-bytes 1MiB --overflow reject --expires 1h";
    let page = server.ok(&args(create, &[]));
    assert!(page.contains("10 messages and 1MiB per segment, then reject"), "{page}");
    let changed =
        document(&args("sub update jobs w --ttl none --backlog-max-messages 20 -o json", &[]));
    let names = ["ttl_ms", "backlog_max_messages", "priority_max", "expired", "expires_ms"];
    let values = Value::from_iter(names.map(|name| changed[name].clone()));
    assert_eq!(values, json!([null, 20, 9, "dead-letter", 3_600_000]));
    assert_eq!(document(&args("sub update jobs w --lease 1m -o json", &[]))["priority_max"], 9);
    assert_eq!(document(&args("sub purge jobs w -o json", &[]))["purged"], 3);
}

#[test]
fn consume_refuses_a_filter_that_its_subscription_does_not_have() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    server.ok_with(&["produce", "jobs", "--subject", "us"], "a\n");
    server.ok(&["sub", "create", "jobs", "w", "--from", "earliest", "--filter", "subject='us'"]);
    let consume = |source: &str, subject: &str| {
        let line = format!("consume {source} -s w -n 1 --filter subject='{subject}'");
        server.run(&line.split(' ').collect::<Vec<_>>())
    };
    for source in ["jobs --from earliest", "--pattern job."] {
        let refused = consume(source, "eu");
        let why = text(&refused.stderr);
        assert_eq!(refused.status.code(), Some(4), "{why}");
        assert!(why.contains("exists with the filter"), "{why}");
    }
    assert_eq!(text(&consume("jobs --from earliest", "us").stdout), "a\n");
}

#[test]
fn consume_refuses_a_filter_that_the_subscription_of_a_later_topic_does_not_have() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    let words = |line: &'static str| line.split(' ').collect::<Vec<_>>();
    server.ok_with(&words("produce job1 --subject eu"), "a\n");
    let consume = words("consume --pattern job. -s w -n 2 --idle-timeout 1m --filter subject='eu'");
    let mut child = server
        .client(&consume)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    child.stdout.as_mut().expect("piped").read_exact(&mut [0; 2]).expect("the first message");
    // While it is stopped, it cannot create the subscription itself.
    kill_process(Pid::from_child(&child), Signal::STOP).expect("it lives");
    server.ok_with(&words("produce job2 --subject us"), "b\n");
    server.ok(&words("sub create job2 w --from earliest"));
    kill_process(Pid::from_child(&child), Signal::CONT).expect("it lives");
    let refused = child.wait_with_output().expect("it ends");
    let why = text(&refused.stderr);
    assert_eq!(refused.status.code(), Some(4), "{why}");
    assert!(why.contains("job2 exists with the filter"), "{why}");
    assert_eq!(text(&refused.stdout), "");
    assert_eq!(server.ok(&words("consume job2 -s w --exit-when-empty")), "b\n");
}

#[test]
fn the_example_of_the_page_runs_as_printed() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    let page = include_str!("../../docs/clients/queues.md");
    let block = page.split("```sh\n").nth(1).and_then(|rest| rest.split("```").next());
    let script = format!("geminga() {{ \"$EXECUTABLE\" \"$@\"; }}\n{}", block.expect("an example"));
    let output = std::process::Command::new("bash")
        .args(["-euo", "pipefail", "-c", &script])
        .env("EXECUTABLE", env!("CARGO_BIN_EXE_geminga"))
        .env("GEMINGA_SERVER", &server.server)
        .output()
        .expect("bash runs");
    assert!(output.status.success(), "{}", text(&output.stderr));
    let printed = text(&output.stdout);
    let mut last: Vec<&str> = printed.lines().rev().take(2).collect();
    last.sort_unstable();
    assert_eq!(last, ["routine", "urgent"], "{printed}");
    assert!(!printed.contains("elsewhere"), "{printed}");
}

#[test]
fn a_copy_by_a_pipe_keeps_the_delivery_time_the_priority_and_the_ttl() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    let run =
        |words: &str, input: &str| server.ok_with(&words.split(' ').collect::<Vec<_>>(), input);
    let later = json!({"value": "a", "deliver_at_ms": 4_000_000_000_000_u64, "priority": 7, "ttl_ms": 60_000});
    run("produce source --ndjson", &format!("{later}\n{{\"value\":\"b\"}}\n"));
    for (copy, how) in [("read", "--reader"), ("consumed", "-s s")] {
        let lines = run(&format!("consume source {how} --from earliest -n 2 -o json"), "");
        run(&format!("produce {copy} --ndjson"), &lines);
        let peeked = json_lines(&run(&format!("topic peek {copy} --from 0 -n 2 -o json"), ""));
        for name in ["deliver_at_ms", "priority", "ttl_ms"] {
            assert_eq!(
                [&peeked[0][name], &peeked[1][name]],
                [&later[name], &Value::Null],
                "{name}"
            );
        }
    }
}
