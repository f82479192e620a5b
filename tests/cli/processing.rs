//! Consume, transform, publish, with the server killed and the job stopped in the middle: one output per input (TX8).

use std::{collections::BTreeMap, time::Duration};

use futures::future::ready;
use geminga_client::{Client, Error, Message, Start, SubscriptionName, TopicName};
use geminga_runtime::random::Random;
use tokio_util::sync::CancellationToken;

use crate::harness::{Standalone, TIMEOUT};

const INPUTS: u64 = 4_000;
const KILLS: u32 = 4;
/// The number of times that the job is started and killed between two kills of the server.
const LIVES: u32 = 3;

async fn client(server: &str) -> Client {
    let builder = Client::builder().server(server).wait_for_server(TIMEOUT);
    builder.build().await.expect("it listens")
}

/// Runs the job and kills it after a random time.
async fn live(client: &Client, random: &Random) {
    let job =
        client.processor("in", "job", "out").name("worker").start(Start::Earliest).run(|input| {
            let value = format!("{} {}", input.id, String::from_utf8_lossy(&input.value));
            ready(Ok(vec![Message::new(value)]))
        });
    let life = Duration::from_millis(50 + random.below(400));
    if let Ok(ended) = tokio::time::timeout(life, Box::pin(job)).await {
        panic!("it runs until it is stopped, and not: {ended:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_that_is_killed_again_and_again_leaves_one_output_per_input() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let listen = geminga_harness::free_address();
    let mut server = Standalone::start_at(data.path(), 1, &listen);
    server.ok(&["topic", "create", "in", "--segments", "2"]);
    server.ok(&["topic", "create", "out", "--segments", "3"]);
    let random = Random::from_seed(7);
    let client = client(&server.server).await;
    let producer = client.producer("in").build().await.expect("a layout");
    let mut pending = Vec::new();
    for number in 0..INPUTS {
        pending.push(producer.send(Message::new(number.to_string())).await.expect("taken"));
    }
    for pending in pending {
        pending.await.expect("stored");
    }
    producer.close().await.expect("drained");

    for _ in 0..KILLS {
        for _ in 0..LIVES {
            live(&client, &random).await;
        }
        server.kill();
        server = Standalone::start_at(data.path(), 1, &listen);
    }
    // The last run of the job may finish.
    let stop = CancellationToken::new();
    let job = client.processor("in", "job", "out").name("worker").start(Start::Earliest);
    let job = job.stop(stop.clone()).run(|input| {
        let value = format!("{} {}", input.id, String::from_utf8_lossy(&input.value));
        ready(Ok::<_, Error>(vec![Message::new(value)]))
    });
    let finishing = async {
        // The job accepts an input after its output is stored, so without a backlog it sends no more.
        let (admin, input) =
            (client.admin(), TopicName::parse("public/default/in").expect("a name"));
        let job = SubscriptionName::parse("job").expect("a name");
        let all_accepted = async {
            loop {
                // The job may not have created its subscription yet.
                let cursors = admin.subscription(&input, &job).await.unwrap_or_default().cursors;
                if cursors.iter().map(|cursor| cursor.mark_delete_next).sum::<u64>() == INPUTS {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, all_accepted).await.expect("every input is accepted");
        stop.cancel();
    };
    let (ended, ()) = tokio::join!(Box::pin(job), finishing);
    ended.expect("it was stopped");
    let outputs =
        server.ok(&["consume", "out", "--reader", "--from", "earliest", "--exit-when-empty"]);
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for output in outputs.lines() {
        *counts.entry(output).or_default() += 1;
    }
    let twice: Vec<_> = counts.iter().filter(|(_, count)| **count != 1).take(5).collect();
    assert!(twice.is_empty(), "outputs that are there more than once: {twice:?}");
    assert_eq!(counts.len() as u64, INPUTS);
}
