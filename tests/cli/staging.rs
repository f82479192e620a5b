//! A diskless topic on a standalone whose object store is a directory.

use geminga_harness::diskless::{all_are_collected, quick_settings, staging_objects};

use crate::harness::{Standalone, geminga, json_lines, words};

const MESSAGES: usize = 200;

#[tokio::test]
async fn staged_messages_survive_a_kill_and_are_consolidated_until_no_staging_object_is_left() {
    let [data, store] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let url = format!("file://{}", store.path().display());
    let start = |settings: &[(&str, String)]| {
        let mut command = geminga();
        for (key, value) in settings {
            command.env(format!("GEMINGA_{}", key.to_uppercase().replace('-', "_")), value);
        }
        let tier = [("GEMINGA_TIER_URL", url.as_str())];
        let started = Standalone::try_start_by(command, data.path(), 1, "127.0.0.1:0", &tier);
        started.unwrap_or_else(|log| panic!("it does not start:\n{log}"))
    };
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
