//! A diskless topic on a standalone whose object store is a directory.

use std::{fs, path::Path};

use geminga_harness::{
    diskless::{all_are_collected, quick_settings, staging_objects},
    eventually_ok,
};

use crate::harness::{Standalone, geminga, json_lines, text, words};

const MESSAGES: usize = 200;

fn start_over(data: &Path, store: &Path, settings: &[(&str, String)]) -> Standalone {
    let mut command = geminga();
    for (key, value) in settings {
        command.env(format!("GEMINGA_{}", key.to_uppercase().replace('-', "_")), value);
    }
    let url = format!("file://{}", store.display());
    let tier = [("GEMINGA_TIER_URL", url.as_str())];
    let started = Standalone::try_start_by(command, data, 1, "127.0.0.1:0", &tier);
    started.unwrap_or_else(|log| panic!("it does not start:\n{log}"))
}

#[tokio::test]
async fn staged_messages_survive_a_kill_and_are_consolidated_until_no_staging_object_is_left() {
    let [data, store] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let start = |settings: &[(&str, String)]| start_over(data.path(), store.path(), settings);
    let values = Vec::from_iter((0..MESSAGES).map(|number| format!("message {number:0300}")));
    let read = format!("consume orders --reader --from earliest -n {MESSAGES} -o json");
    let reads_all = |server: &Standalone, when: &str| {
        let messages = json_lines(&server.ok(&words(&read)));
        let found = messages.iter().map(|message| message["value"].as_str().expect("a text"));
        assert_eq!(Vec::from_iter(found), values, "{when}");
    };

    // With the default settings the ledger is still open at the kill.
    let mut server = start(&[]);
    server.ok(&words("policy set public/default --diskless on --retention-ms 1d"));
    server.ok(&words("topic create orders --segments 1"));
    server.ok_with(&words("produce orders --compression none"), &(values.join("\n") + "\n"));
    server.kill();
    let objects = staging_objects(store.path());
    let staged: u64 = objects.iter().map(|path| path.metadata().expect("it exists").len()).sum();
    assert!(staged >= 300 * MESSAGES as u64, "{staged} bytes are staged");

    let mut server = start(&quick_settings());
    reads_all(&server, "after the kill");
    all_are_collected(store.path()).await;
    server.kill();

    let server = start(&quick_settings());
    reads_all(&server, "without staging objects and caches");
    server.ok(&words("tier verify orders"));
}

#[tokio::test]
async fn after_a_staging_object_is_lost_a_seek_and_a_retention_free_the_objects_of_other_topics() {
    let [data, store] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let mut server = start_over(data.path(), store.path(), &[]);
    server.ok(&words("policy set public/default --diskless on"));
    server.ok(&words("topic create orders --segments 1"));
    server.ok(&words("topic create other --segments 1"));
    server.ok(&words("sub create orders billing --from earliest"));
    // Each message gets a staging object of its own.
    let messages =
        [("orders", "before"), ("orders", "lost"), ("orders", "after"), ("other", "kept")];
    let [_, lost, _, of_other] = messages.map(|(topic, word)| {
        let known = staging_objects(store.path());
        let produce = format!("produce {topic} --compression none");
        server.ok_with(&words(&produce), &format!("{word} {:0300}\n", 0));
        let mut objects = staging_objects(store.path()).into_iter();
        objects.find(|object| !known.contains(object)).expect("it is staged")
    });
    server.kill();
    fs::remove_file(lost).expect("it exists");

    let server = start_over(data.path(), store.path(), &quick_settings());
    let reads = |line: &str, word: &str| {
        let read = server.ok(&words(line));
        assert!(read.starts_with(word), "{line}: {read}");
    };
    let doctor = || text(&server.run(&["doctor"]).stdout);
    assert!(!server.run(&words("tier offload orders")).status.success());
    server.ok(&words("tier offload other"));
    let found = doctor();
    for expected in ["public/default/orders: a staging object", "geminga sub seek", "--dry-run"] {
        assert!(found.contains(expected), "no {expected} in {found}");
    }
    let usage = server.ok(&words("du public/default/orders"));
    assert!(usage.contains("offloaded-copy ("), "{usage}");

    reads("consume orders -s billing -n 1", "before");
    server.ok(&words("sub seek orders billing --to 2"));
    assert!(of_other.exists());
    // The retention takes no message that a subscription still waits for.
    server.ok(&words("policy set public/default/orders --retention-ms 1s"));
    assert!(!server.run(&words("tier offload orders")).status.success());
    reads("consume orders -s billing -n 1", "after");

    all_are_collected(store.path()).await;
    reads("consume other --reader --from earliest -n 1", "kept");
    eventually_ok(async || {
        let found = doctor() + &server.ok(&words("tier status orders"));
        let is_over = !found.contains("staging object") && !found.contains("does not exist");
        is_over.then_some(()).ok_or(found)
    })
    .await;
}
