//! A newcomer's guesses and slips either work, or lead to the command that was meant.

use std::process::Output;

use crate::harness::{Standalone, geminga, server, text, words};

const USAGE: i32 = 2;
const NOT_FOUND: i32 = 3;
const UNAVAILABLE: i32 = 5;

/// A server with the topic `orders`.
fn server_with_orders() -> (tempfile::TempDir, Standalone) {
    let (data, server) = server();
    server.ok(&["topic", "create", "orders"]);
    (data, server)
}

/// The standard error output of a command that must have ended with this code.
fn stderr(output: &Output, code: i32) -> String {
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    text(&output.stderr)
}

fn said(server: &Standalone, line: &str, code: i32) -> String {
    stderr(&server.run(&words(line)), code)
}

#[test]
fn no_deletion_advises_to_create_what_is_missing() {
    let (_data, server) = server_with_orders();
    for line in [
        "topic rm x",
        "tenant delete x",
        "ns rm x",
        "queue rm orders x",
        "sub purge orders x",
        "sub dlq discard x y --all",
        "schema rm x",
        "amqp rm queue x --vhost x",
    ] {
        let error = said(&server, line, NOT_FOUND);
        let lines: Vec<&str> = error.lines().collect();
        assert!(matches!(lines[..], [_, next] if next.contains(" ls")), "{line}: {error}");
    }
    assert!(said(&server, "topic describe x", NOT_FOUND).contains("Create it"));
}

#[test]
fn a_policy_command_with_a_topic_s_bare_name_is_repeated_with_its_full_name() {
    let (_data, server) = server_with_orders();
    for line in [
        "policy get orders --effective",
        "policy check orders",
        "policy set orders --retention-ms 7d --backlog-action hold --unset ttl-ms",
        "policy set orders --retention-bytes 10MiB --dry-run",
    ] {
        let (error, meant) =
            (said(&server, line, NOT_FOUND), line.replace("orders", "public/default/orders"));
        assert!(error.ends_with(&format!("next: geminga {meant}\n")), "{error}");
        assert!(error.contains("a name alone is a tenant") && !error.contains("Create"), "{error}");
        said(&server, &meant, 0);
    }
}

#[test]
fn a_grant_on_a_missing_tenant_with_a_topic_s_name_is_added_with_a_warning() {
    let (_data, server) = server_with_orders();
    let run = |line: &str| said(&server, line, 0);
    let warning = run("grant add user:shop consume orders");
    for meant in
        ["grant add user:shop consume public/default/orders", "grant rm user:shop consume orders"]
    {
        assert!(warning.contains(&format!("run: geminga {meant}\n")), "{warning}");
        assert!(!run(meant).contains("warning"), "{meant}");
    }
    assert!(!run("grant add user:shop consume planned").contains("warning"));
    run("tenant create orders");
    assert!(!run("grant add user:shop consume orders").contains("warning"));
}

#[test]
fn backup_says_how_a_standalone_is_backed_up() {
    let (_data, server) = server_with_orders();
    for (verb, code) in [("now", UNAVAILABLE), ("ls", USAGE)] {
        // The default address may be that of somebody's etcd.
        let line = format!("backup {verb} --metadata-endpoints {}", server.server);
        let error = said(&server, &line, code);
        assert!(error.contains("standalone, stop it and copy its data directory"), "{error}");
    }
}

/// The error of a line that does not parse.
fn usage_error(line: &str) -> String {
    stderr(&geminga().args(words(line)).output().expect("it runs"), USAGE)
}

#[test]
fn a_guessed_word_leads_to_commands_that_exist() {
    for word in words("ls list delete rm dlq publish send status version lag acl") {
        let error = usage_error(&format!("-o json {word} orders"));
        assert!(error.contains("tip: try: ") && !error.contains("similar"), "{error}");
        for tip in error.lines().filter(|line| line.contains("tip: ")) {
            let (_, meant) = tip.split_once("geminga ").expect("a command");
            stderr(&geminga().args(words(meant)).arg("--help").output().expect("it runs"), 0);
        }
    }
    assert!(usage_error("topik").contains("'topic'"));
    assert!(!usage_error("topic status").contains("try: "));
}

#[test]
fn a_message_as_an_argument_and_a_subscription_without_its_topic_get_the_command_to_type() {
    for (line, tip) in [
        ("produce orders hello", "input, one per line: echo hello | geminga produce orders\n"),
        ("produce -k a orders {}", "echo '{}' | geminga produce orders\n"),
        ("queue create emails", "geminga queue create TOPIC emails\n"),
        ("group describe billing", "the topic comes first"),
        ("sub dlq list billing", "geminga sub dlq ls TOPIC billing\n"),
    ] {
        let error = usage_error(line);
        assert!(error.contains(tip), "{line}: {error}");
    }
    for line in ["produce orders --keyy a", "queue create", "sub seek orders billing"] {
        let error = usage_error(line);
        assert!(!error.contains("echo") && !error.contains("comes first"), "{line}: {error}");
    }
}

#[test]
fn a_guessed_flag_or_verb_names_the_one_that_exists() {
    let policy = "geminga policy set public/default/orders --diskless on\n";
    for (line, tip) in [
        ("topic create orders --diskless", policy),
        ("topic update orders --diskless on", policy),
        ("consume orders --from-beginning", "try: --from earliest\n"),
        ("group lag", "try: geminga sub ls\n"),
    ] {
        let error = usage_error(line);
        assert!(error.contains(tip) && !error.contains("-- --"), "{line}: {error}");
    }
}

#[test]
fn consume_takes_a_group_for_a_subscription() {
    let (_data, server) = server_with_orders();
    server.ok_with(&["produce", "orders"], "one\n");
    let error = said(&server, "consume orders --group billing", NOT_FOUND);
    assert!(error.contains("with --from earliest") && !error.contains("TOPIC"), "{error}");
    assert_eq!(server.ok(&words("consume orders --group billing --from earliest -n 1")), "one\n");
    said(&server, "sub describe orders billing", 0);
}

#[test]
fn an_empty_table_says_where_it_looked() {
    let (_data, server) = server_with_orders();
    said(&server, "ns create shop", 0);
    for (line, note) in [
        ("queue ls", "none in public/default; to look elsewhere, use --namespace "),
        ("amqp ls queues", "none in public/default; to look elsewhere, use --vhost "),
        ("topic ls shop", "none in public/shop; "),
    ] {
        let notes = said(&server, line, 0);
        assert!(notes.contains(note), "{line}: {notes}");
        assert_eq!(said(&server, &format!("{line} -o json"), 0), "", "{line}");
    }
    said(&server, "queue create orders billing", 0);
    let notes = said(&server, "queue ls", 0);
    assert!(notes.contains("listed only public/default; "), "{notes}");
    assert!(notes.contains("RabbitMQ's queues: geminga amqp ls "), "{notes}");
    assert_eq!(said(&server, "queue ls orders", 0), "");
}
