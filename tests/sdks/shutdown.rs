//! The Rust worker of docs/guides/workers.md. The other SDKs' own tests run theirs.

use std::{collections::BTreeSet, process::Stdio};

use futures::future::join_all;
use geminga_client::{Client, Start, SubscriptionSettings, SubscriptionType};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    time::timeout,
};

use crate::{
    harness::{Standalone, TIMEOUT},
    language::Language,
    sdk::Sdk,
};

/// Makes the suite's executable the example.
pub(crate) const FLAG: &str = "--run-the-rust-worker";
const JOBS: usize = 200;

pub(crate) mod example {
    include!("rust/worker.rs");

    pub(crate) fn run() {
        main().expect("the example ends well");
    }
}

pub(crate) async fn the_worker_of_the_page_shuts_down_gracefully() {
    let server = Standalone::start(&[]).await;
    let sdk = Sdk::at(Language::Rust, &server.address).await;
    let producer = sdk.open("producer", json!({"topic": "jobs"})).await;
    join_all((0..JOBS).map(|job| sdk.send(producer, job.to_string()).ok())).await;
    let client = Client::builder().server(&server.address).build().await.expect("an address");
    let r#type = SubscriptionType::Shared.into();
    let settings = SubscriptionSettings { r#type, ..Default::default() };
    let builder = client.consumer("jobs", "workers").start(Start::Earliest).settings(settings);
    builder.build().await.expect("it opens").close().await.expect("it closes");

    let mut command = Command::new(std::env::current_exe().expect("the suite is an executable"));
    command.arg(FLAG).env("GEMINGA_SERVER", format!("http://{}", server.address));
    let mut worker = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("it starts");
    let pid = Pid::from_raw(worker.id().expect("it runs").cast_signed()).expect("a pid");
    let mut lines = BufReader::new(worker.stdout.take().expect("piped")).lines();
    let (mut started, mut finished) = (BTreeSet::new(), BTreeSet::new());
    while let Some(line) =
        timeout(TIMEOUT, lines.next_line()).await.expect("in time").expect("text")
    {
        if started.is_empty() {
            kill_process(pid, Signal::TERM).expect("it runs");
        }
        let (word, job) = line.split_once(' ').expect("a word and a job");
        let jobs = if word == "started" { &mut started } else { &mut finished };
        jobs.insert(job.to_owned());
    }
    assert!(worker.wait().await.expect("it has ended").success());
    assert!(!started.is_empty() && started.len() < JOBS && started == finished);

    let next = sdk.open("consumer", json!({"topic": "jobs", "subscription": "workers"})).await;
    for _ in finished.len()..JOBS {
        let message = sdk.receive(next).await;
        assert!(!finished.contains(&message.text()) && message.number("attempt") == 1);
        sdk.accept(&message).ok().await;
    }
}
