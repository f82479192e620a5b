//! The Rust examples of the guides. Each is an excerpt of a file in `rust/` that this suite runs.

use std::{fs, path::Path};

use tokio::time::timeout;

use crate::harness::{Standalone, TIMEOUT};

include!("rust/guides.rs");

const SOURCES: [&str; 4] = [
    include_str!("rust/guides.rs"),
    include_str!("rust/queues.rs"),
    include_str!("rust/transform.rs"),
    include_str!("rust/worker.rs"),
];
/// The pages with examples beside those in `docs/guides`. `scripts/sdks/rust` runs the SDK's own page.
const CLIENT_PAGES: [&str; 3] = ["queues.md", "requests.md", "transactional-messages.md"];

fn unindented(code: &str) -> String {
    code.lines().map(str::trim_start).collect::<Vec<_>>().join("\n")
}

fn assert_that_each_example_is_an_excerpt() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs");
    let guides = fs::read_dir(docs.join("guides")).expect("the guides");
    let paths = guides.map(|entry| entry.expect("a guide").path());
    let sources = unindented(&SOURCES.concat());
    let mut count = 0;
    for path in paths.chain(CLIENT_PAGES.map(|name| docs.join("clients").join(name))) {
        let page = fs::read_to_string(&path).expect("a page");
        for rest in page.split("```rust\n").skip(1) {
            let (example, _) = rest.split_once("```").expect("the block ends");
            assert!(sources.contains(&unindented(example)), "no test runs this:\n{example}");
            count += 1;
        }
    }
    assert!(count >= 7, "the pages have only {count} examples");
}

pub(crate) async fn the_examples_of_the_guides_run() -> Result<(), Error> {
    assert_that_each_example_is_an_excerpt();
    let server = Standalone::start(&[]).await;
    let client = Client::builder().server(&server.address).build().await?;
    timeout(TIMEOUT, Box::pin(publish(&client))).await.expect("in time")?;
    timeout(TIMEOUT, Box::pin(fail_twice(&client))).await.expect("in time")?;
    timeout(TIMEOUT, Box::pin(archive_rows(&client))).await.expect("in time")?;
    timeout(TIMEOUT, Box::pin(request_price(&client))).await.expect("in time")?;
    timeout(TIMEOUT, Box::pin(bill_typed_order(client.clone()))).await.expect("in time")?;
    timeout(TIMEOUT, Box::pin(read_history(&client))).await.expect("in time")?;
    timeout(TIMEOUT, Box::pin(refund(&client))).await.expect("in time")?;
    let executable = env!("CARGO_BIN_EXE_geminga");
    timeout(TIMEOUT, Box::pin(test_an_application(executable))).await.expect("in time")
}
