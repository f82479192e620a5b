//! The work of a standalone for a Kafka consumer that reads a backlog of small batches.

use std::{net::TcpStream, path::Path};

use crate::{
    harness::Standalone,
    small_batches::{BATCHES, connect, drain, fill},
    work::{ALLOCATIONS, metric},
};

fn start(data: &Path) -> (Standalone, TcpStream) {
    let listen = [("GEMINGA_KAFKA_LISTEN", "127.0.0.1:0")];
    let server = Standalone::try_start_at(data, 1, "127.0.0.1:0", &listen).expect("it gets ready");
    let stream = connect(server.kafka.as_ref().expect("named"));
    (server, stream)
}

/// The page faults that needed no disk; 0 where the system does not show them.
fn page_faults(server: &Standalone) -> f64 {
    let status =
        std::fs::read_to_string(format!("/proc/{}/stat", server.pid())).unwrap_or_default();
    let after_name = status.rsplit(')').next().unwrap_or_default();
    after_name.split_whitespace().nth(7).map_or(0.0, |count| count.parse().expect("a number"))
}

/// The broker and the bookie may each take a fifth of an allocation.
#[test]
fn a_batch_of_a_backlog_takes_two_fifths_of_an_allocation_and_no_new_memory() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let (server, mut stream) = start(data.path());
    server.ok(&["topic", "create", "t", "--segments", "1"]);
    fill(&mut stream);
    drop(stream);
    assert_eq!(server.terminate(), Some(0));

    let (server, mut stream) = start(data.path());
    server.ok(&["topic", "peek", "t", "-o", "json"]); // loads the segment
    let readings = [(); 3].map(|()| {
        let (first, before, faults) = (server.metrics(), server.metrics(), page_faults(&server));
        drain(&mut stream);
        let (faults, after) = (page_faults(&server) - faults, server.metrics());
        let of_a_scrape = metric(&before, ALLOCATIONS) - metric(&first, ALLOCATIONS);
        let allocations = metric(&after, ALLOCATIONS) - metric(&before, ALLOCATIONS) - of_a_scrape;
        (allocations / BATCHES as f64, faults * 1_024.0 / BATCHES as f64)
    });
    println!("allocations for each batch, and page faults for each MiB: {readings:.2?}");
    assert!(readings.iter().all(|(allocations, _)| *allocations <= 0.4), "{readings:.2?}");
    assert!(readings[2].1 <= 20.0, "{readings:.2?}");
}
