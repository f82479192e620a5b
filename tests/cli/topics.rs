//! Commands that create, list and delete topics and subscriptions.

use std::{
    io::Write,
    process::{Command, Stdio},
};

use serde_json::{Value, json};

use crate::harness::{Standalone, json_lines, text};

/// These fields of each element of a list in JSON.
fn fields(listed: &str, names: &[&str]) -> Value {
    let rows: Vec<Value> = serde_json::from_str(listed).expect("a list");
    rows.iter().map(|row| names.iter().map(|name| row[name].clone()).collect::<Value>()).collect()
}

#[test]
fn consume_from_creates_a_missing_topic_with_a_note_unless_that_is_turned_off() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    let consume = ["consume", "new", "-s", "billing", "--from", "earliest", "--exit-when-empty"];
    let strict = server.run(&[&consume[..], &["--no-create-topic"]].concat());
    assert_eq!(strict.status.code(), Some(3), "{}", text(&strict.stderr));
    assert_eq!(server.ok(&["topic", "ls", "-o", "json"]).trim(), "[]");
    for is_new in [true, false] {
        let output = server.run(&consume);
        let notes = text(&output.stderr);
        assert!(output.status.success(), "{notes}");
        assert_eq!(notes.contains("created topic public/default/new"), is_new, "{notes}");
    }
}

#[test]
fn describe_knows_the_size_of_a_topic_that_is_not_loaded() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    server.ok(&["topic", "create", "orders"]);
    let page = server.ok(&["topic", "describe", "orders"]);
    assert!(page.contains("0 of 0 published") && !page.contains("unknown"), "{page}");
}

#[test]
fn headers_are_published_and_subscriptions_are_listed_with_their_backlog() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    for topic in ["orders", "returns"] {
        server.ok(&["topic", "create", topic, "--partitions", "2"]);
        server.ok(&["sub", "create", topic, "billing"]);
    }
    server.ok_with(&["produce", "orders", "-H", "kind=order", "--header", "sum=a=b"], "1\n2\n3\n");
    let consumed = server.ok(&["consume", "orders", "-s", "billing", "-n", "1", "-o", "json"]);
    assert_eq!(json_lines(&consumed)[0]["headers"], json!({"kind": "order", "sum": "a=b"}));
    let recent =
        server.ok(&["sub", "dlq", "ls", "orders", "billing", "--since", "15m-ago", "-o", "json"]);
    assert_eq!(recent.trim(), "[]");
    assert!(
        server
            .ok(&["sub", "describe", "orders", "billing"])
            .lines()
            .any(|line| line.split_whitespace().eq(["backoff", "default"]))
    );
    assert_eq!(
        fields(&server.ok(&["sub", "ls", "-o", "json"]), &["topic", "backlog_messages"]),
        json!([["public/default/orders", 2], ["public/default/returns", 0]])
    );
}

#[test]
fn a_command_without_credentials_learns_where_the_admins_token_is() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let data = root.path().join("geminga-data");
    let variables = [("GEMINGA_AUTH_MODE", "on")];
    let server = Standalone::try_start_at(&data, 1, "127.0.0.1:0", &variables).expect("ready");
    let next = |directory: &std::path::Path, token: &str| {
        let mut command = server.client(&["topic", "ls"]);
        let output = command.current_dir(directory).env("GEMINGA_TOKEN", token).output();
        let error = text(&output.expect("it runs").stderr);
        assert!(error.contains("UNAUTHENTICATED"), "{error}");
        error.split_once("next: ").expect("a next step").1.trim().to_owned()
    };
    // As in the container, whose commands run in the directory above the data.
    let here = next(root.path(), "");
    server.ok(&["topic", "ls", "--token-file", here.split_once("--token-file ").expect("named").1]);
    assert!(next(&data, "").ends_with("DATA-DIRECTORY/admin-token"));
    assert_eq!(next(root.path(), "wrong"), "geminga auth whoami --help");
}

#[test]
fn a_tenants_user_lists_the_tenants_topics_without_naming_a_namespace() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let variables = [("GEMINGA_AUTH_MODE", "on")];
    let server =
        Standalone::try_start_at(data.path(), 1, "127.0.0.1:0", &variables).expect("ready");
    let run = |token: &str, line: &str| {
        let args: Vec<&str> = line.split(' ').collect();
        let output =
            server.client(&args).env("GEMINGA_TOKEN", token.trim()).output().expect("it runs");
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
        text(&output.stdout)
    };
    let admin =
        std::fs::read_to_string(data.path().join("admin-token")).expect("the admin's token");
    let user = run(&admin, "token create user:ann");
    for line in [
        "topic create orders",
        "tenant create acme",
        "namespace create acme/eu",
        "topic create acme/eu/prices",
        "sub create acme/eu/prices audit",
        "grant add user:ann view acme",
        "grant add user:ann view planned",
    ] {
        run(&admin, line);
    }
    let prices = json!([["acme/eu/prices"]]);
    assert_eq!(fields(&run(&user, "topic ls -o json"), &["name"]), prices);
    assert_eq!(fields(&run(&user, "sub ls -o json"), &["topic"]), prices);
    assert!(run(&user, "top --once --interval 1ms").contains("acme/eu/prices"));
    assert_eq!(
        fields(&run(&admin, "topic ls -o json"), &["name"]),
        json!([["public/default/orders"]])
    );
}

/// util-linux's `script` gives the shell a terminal.
#[test]
fn topic_delete_asks_a_person_and_never_a_script() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    // `set -m` makes the shell start commands as an interactive one does, `exec` as `ssh -t` does.
    for (shell, flag, answer, asks, deletes) in [
        ("set -m;", "", "\n", true, false),
        ("set -m;", "", "y\n", true, true),
        ("set -m;", "--yes", "\n", false, true),
        ("", "", "\n", false, true),
        ("exec", "", "\n", false, true),
        ("unshare --map-root-user --pid --fork", "", "\n", false, true),
    ] {
        server.ok(&["topic", "create", "orders"]);
        let line = format!("{shell} \"$EXECUTABLE\" topic delete orders {flag}; exit");
        let mut terminal = Command::new("script")
            .args(["--quiet", "--command", &line, "/dev/null"])
            .env("SHELL", "/bin/bash")
            .env("EXECUTABLE", env!("CARGO_BIN_EXE_geminga"))
            .env("GEMINGA_SERVER", &server.server)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("script runs");
        let mut keyboard = terminal.stdin.take().expect("piped");
        keyboard.write_all(answer.as_bytes()).expect("writable");
        let screen = text(&terminal.wait_with_output().expect("it ends").stdout);
        assert_eq!(screen.contains("[y/N]"), asks, "{line}: {screen}");
        let is_gone = !server.ok(&["topic", "ls"]).contains("orders");
        assert_eq!(is_gone, deletes, "{line}: {screen}");
    }
}

#[test]
fn a_topic_is_split_by_segment_or_to_a_number_and_shows_parents_and_cuts() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    let topic = |args: &[&str]| -> Value {
        let printed = server.ok(&[&["topic"], args, &["-o", "json"]].concat());
        serde_json::from_str(&printed).expect("JSON")
    };
    topic(&["create", "t"]);
    server.ok_with(&["produce", "t", "--key", "a"], "1\n2\n");
    let planned = topic(&["split", "t", "0", "--dry-run"]);
    assert_eq!(
        (&planned["child_hashes"], &planned["cut"]),
        (&json!("80000000-ffffffff"), &Value::Null)
    );
    let done = topic(&["split", "t", "0", "--at", "c0000000"]);
    assert_eq!((&done["parent_hashes"], &done["cut"]), (&json!("00000000-bfffffff"), &json!(2)));

    let grown = server.run(&["topic", "update", "t", "--segments", "3", "--unordered"]);
    let said = text(&grown.stderr);
    assert!(grown.status.success() && !said.contains("does not hold"), "{said}");
    let described = topic(&["describe", "t"])["segments"].to_string();
    let expected = json!([[0, null, null], [2, 0, 2], [1, 0, 2]]);
    assert_eq!(fields(&described, &["segment", "parent", "cut"]), expected);

    for (at, code, hint) in [("0", 4, "choose a hash from 00000001"), ("x", 2, "hexadecimal")] {
        let refused = server.run(&["topic", "split", "t", "0", "--at", at]);
        let said = text(&refused.stderr);
        assert!(refused.status.code() == Some(code) && said.contains(hint), "{said}");
    }
}

#[test]
fn the_commands_around_a_split_say_what_happened() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    let said = |line: &str| {
        let output = server.run(&line.split(' ').collect::<Vec<_>>());
        text(&output.stdout) + text(&output.stderr).as_str()
    };
    let says = |line: &str, words: &str| {
        let said = said(line);
        assert!(said.contains(words), "{line}: {said}");
    };
    server.ok(&["topic", "create", "t"]);
    server.ok(&["sub", "create", "t", "s"]);
    server.ok_with(&["produce", "t", "--key", "a"], "1\n2\n");
    let split = "topic split t 0 --at c0000000";
    assert!(!said(split).contains("already"));
    assert!(server.logs("segment split").contains("c0000000"));
    says(split, "already split");
    says(&format!("{split} --dry-run"), "already split");
    says("topic split t 9", "next: geminga topic describe");
    says("topic peek t", "segment 0: 2 of the messages 0 to 1");
    says("topic peek t", "segment 1: no messages");
    says("sub skip-barrier t s", "no longer wait");
    says("sub seek t s --to 1", "their ends: 1.");
    assert!(!said("sub seek t s --to 0").contains("warning"));
    says("topic update t", "--partitioner");
    says("topic update t --segments 3 --unordered", "60000000-bfffffff");
}

#[test]
fn strict_publishing_is_on_for_a_new_topic_and_can_be_turned_off_and_on() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    let is_strict = |args: &[&str]| {
        let printed = server.ok(&[&["topic"], args, &["-o", "json"]].concat());
        serde_json::from_str::<Value>(&printed).expect("JSON")["strict_publish"].as_bool()
    };
    assert_eq!(is_strict(&["create", "t"]), Some(true));
    for wanted in [false, true] {
        let updated = is_strict(&["update", "t", "--strict-publish", &wanted.to_string()]);
        assert_eq!((updated, is_strict(&["describe", "t"])), (Some(wanted), Some(wanted)));
    }
    let both = server.run(&["topic", "update", "t", "--strict-publish", "true", "--segments", "2"]);
    assert_eq!(both.status.code(), Some(2));
}
