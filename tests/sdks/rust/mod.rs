//! The driver of the Rust SDK: reads requests, begins each in its turn, and writes the answers as they come.

mod half;
mod json;
mod ops;
mod pool;
mod schemas;
pub(crate) mod typed;

use futures::{StreamExt, stream::FuturesUnordered};
use geminga_runtime::telemetry::{LogFormat, init_logging};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

/// Makes the suite's executable the driver.
pub(crate) const FLAG: &str = "--drive-the-rust-sdk";

pub(crate) async fn drive() {
    init_logging(LogFormat::Pretty, "geminga_client=warn");
    let (mut lines, objects) = (BufReader::new(stdin()).lines(), ops::Objects::default());
    let mut running = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(answer) = running.next() => println!("{answer}"),
            line = lines.next_line() => {
                let Ok(Some(line)) = line else { std::process::exit(0) };
                let request: Value = serde_json::from_str(&line).expect("the suite writes JSON");
                let (id, done) = (request["id"].clone(), objects.begin(json::Fields(request)));
                running.push(async move {
                    match done.await {
                        Ok(ok) => json!({"id": id, "ok": ok}),
                        Err(error) => json!({"id": id, "error": json::error(&error)}),
                    }
                });
            }
        }
    }
}
