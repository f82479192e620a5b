//! The limits on a standalone's work that docs/reference/performance.md states, as far as they need no valgrind.

use crate::{
    harness::Standalone,
    work::{ALLOCATIONS, ENTRIES, POLLS, SmallTopics, metric, peak_megabytes},
};

#[tokio::test]
async fn a_small_message_takes_12_task_polls_30_allocations_and_little_more_than_one_entry() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    let mut topics = SmallTopics::open(&server).await;
    let (first, before) = (server.metrics(), server.metrics());
    let messages = topics.carry(300).await;
    let after = server.metrics();
    let [polls, allocations, entries] = [POLLS, ALLOCATIONS, ENTRIES].map(|name| {
        let of_a_scrape = metric(&before, name) - metric(&first, name);
        (metric(&after, name) - metric(&before, name) - of_a_scrape) / messages
    });
    let counts = format!("{polls:.1} polls, {allocations:.1} allocations, {entries:.2} entries");
    println!("{counts}");
    assert!(polls > 0.0 && allocations > 0.0 && entries > 0.0, "nothing is counted: {counts}");
    assert!(polls <= 12.0 && allocations <= 30.0 && entries <= 1.2, "{counts}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it reads /proc")]
fn a_standalone_stays_below_256_megabytes_under_full_publish_and_catch_up_load() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let peak = peak_megabytes(&Standalone::start(data.path(), 1), "384MiB", "1024", "4");
    println!("{peak:.0} MB");
    assert!(peak <= 256.0, "{peak:.0} MB");
}
