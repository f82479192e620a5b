//! The policy `diskless` by the command line and by files.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{Standalone, document, server, text, words};

const DECLARED: &str =
    "kind: Topic\nmetadata: {name: orders}\nspec: {policies: {diskless: true}}\n";

fn with_object_store() -> (TempDir, Standalone) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let url = format!("file://{}", directory.path().join("cold").display());
    let (data, variables) = (directory.path().join("data"), [("GEMINGA_TIER_URL", url.as_str())]);
    let server = Standalone::try_start_at(&data, 1, "127.0.0.1:0", &variables).expect("it starts");
    (directory, server)
}

/// The policies that apply to the topic `orders`: the value and the source of `diskless`, and the rows of all others.
fn effective(server: &Standalone) -> (Value, Vec<Value>) {
    let rows = document(&server.ok(&words("policy get --effective public/default/orders -o json")));
    let rows = rows.as_array().expect("a list").iter().cloned();
    let (ours, others): (Vec<_>, Vec<_>) = rows.partition(|row| row["policy"] == "diskless");
    (ours.first().map_or(Value::Null, |row| json!([row["effective"], row["source"]])), others)
}

#[test]
fn diskless_is_set_by_a_command_or_a_file_and_changes_no_other_policy() {
    let (_directory, server) = with_object_store();
    server.ok(&words("topic create orders"));
    let (unset, others) = effective(&server);
    assert_eq!(unset, Value::Null);
    server.ok(&words("policy set public/default --diskless on"));
    assert_eq!(effective(&server), (json!(["on", "namespace"]), others.clone()));
    server.ok(&words("policy set public/default/orders --diskless off"));
    assert_eq!(effective(&server), (json!(["off", "topic"]), others.clone()));
    server.ok_with(&["apply", "-"], DECLARED);
    assert_eq!(effective(&server), (json!(["on", "topic"]), others));
}

#[test]
fn diskless_without_an_object_store_is_refused_with_the_setting_to_make() {
    let (_data, server) = server();
    server.ok(&words("topic create orders"));
    for output in [
        server.run(&words("policy set public/default/orders --diskless on")),
        server.run(&words("policy set public/default/orders --diskless on --dry-run")),
        server.run_with(&["apply", "-"], DECLARED),
    ] {
        let printed = text(&output.stderr) + &text(&output.stdout);
        assert!(!output.status.success() && printed.contains("tier.url"), "{printed}");
    }
    assert_eq!(effective(&server).0, Value::Null);
    server.ok(&words("policy set public/default/orders --diskless off"));
}
