//! The standalone's Kafka listener: its address, the error when it cannot bind, and the work of a Produce.

use std::{
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
};

use crate::{
    harness::{Standalone, TIMEOUT, document, geminga, text, words},
    many_partitions::{PARTITIONS, batch, begin_fetch, commit, commit_first, produce, receive},
    work::{ALLOCATIONS, POLLS, metric},
};

fn start(data: &Path, kafka_listen: &str) -> Standalone {
    Standalone::try_start_at(data, 1, "127.0.0.1:0", &[("GEMINGA_KAFKA_LISTEN", kafka_listen)])
        .unwrap_or_else(|log| panic!("standalone did not get ready:\n{log}"))
}

#[test]
fn the_ready_line_names_an_address_that_answers_kafka_clients() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = start(data.path(), "127.0.0.1:0");
    let mut stream = TcpStream::connect(server.kafka.as_ref().expect("named")).expect("it listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket option");
    // Length, ApiVersions, version 0, correlation id 7, no client id.
    stream.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 0xff, 0xff]).expect("writable");
    let mut answer = [0; 10];
    stream.read_exact(&mut answer).expect("an answer");
    assert_eq!(answer[4..], [0, 0, 0, 7, 0, 0], "its correlation id, and no error");

    let kafka = server.kafka.as_deref().expect("named");
    let output = geminga().args(["--server", kafka, "topic", "ls"]).output().expect("it starts");
    let error = text(&output.stderr);
    assert!(error.contains(kafka) && error.contains("the port for Kafka clients"), "{error}");
    assert!(!error.contains("geminga standalone"), "{error}");
}

#[test]
fn a_standalone_whose_named_kafka_port_is_taken_does_not_start() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("bound").to_string();
    let data = tempfile::tempdir().expect("a temporary directory");
    let variables = [("GEMINGA_KAFKA_LISTEN", address.as_str())];
    let Err(said) = Standalone::try_start_at(data.path(), 1, "127.0.0.1:0", &variables) else {
        panic!("it is ready without its Kafka port");
    };
    assert!(said.contains(&address) && said.contains("--kafka-listen"), "{said}");
}

#[test]
fn a_listener_that_is_off_is_not_named() {
    let data = tempfile::tempdir().expect("a temporary directory");
    assert_eq!(start(data.path(), "off").kafka, None);
}

#[test]
fn wrong_settings_are_refused_with_their_name_and_what_is_expected() {
    const USAGE: i32 = 2;
    // Were a setting taken, the start would end at this file instead of serving for ever.
    let no_directory = tempfile::NamedTempFile::new().expect("a temporary file");
    for (name, value, says) in [
        ("listen", "9092", "expected an address such as"),
        ("advertise", "no-port.example.com", "expected host:port"),
        ("advertise", "example.com:99999", "expected host:port"),
        ("addressing", "balanced", "owners"),
        ("addressing", "front", "needs kafka.advertise"),
        ("namespace", "a/b/c", "namespace"),
        ("partitions", "0", "expected 1 to 1000"),
        ("partitions", "1001", "expected 1 to 1000"),
        ("partitions_max", "4001", "expected 1 to 4000"),
        ("message_bytes", "11MiB", "expected at most 11010048"),
        ("producer_expires_ms", "5", "expected at least a second"),
        ("expires_ms", "10", "at least a second"),
        ("expires_ms", "soon", "soon"),
    ] {
        let mut command = geminga();
        command.env("GEMINGA_KAFKA_LISTEN", "127.0.0.1:0");
        command.args(["standalone", "--listen=127.0.0.1:0", "--health-listen=127.0.0.1:0"]);
        command.arg("--data-dir").arg(no_directory.path());
        command.arg(format!("--kafka-{}={value}", name.replace('_', "-")));
        let output = command.output().expect("the binary starts");
        let error = text(&output.stderr);
        assert_eq!(output.status.code(), Some(USAGE), "{name}={value}: {error}");
        assert!(error.contains(&format!("kafka.{name}")) && error.contains(says), "{error}");
    }
}

#[test]
fn a_batch_among_a_hundred_takes_12_allocations_and_no_task_poll_or_global_lock_of_its_own() {
    const LOCKS: &str = "geminga_process_global_locks_total";
    const REQUESTS: i32 = 40;
    let data = tempfile::tempdir().expect("a temporary directory");
    let (server, mut stream) = with_topic(data.path());
    let all: Vec<i32> = (0..PARTITIONS).collect();
    (0..10).for_each(|sequence| produce(&mut stream, &all, sequence));
    let (first, before) = (server.metrics(), server.metrics());
    (10..10 + REQUESTS).for_each(|sequence| produce(&mut stream, &all, sequence));
    let after = server.metrics();
    for (name, most) in [(POLLS, 0.9), (ALLOCATIONS, 12.0), (LOCKS, 0.9)] {
        let of_a_scrape = metric(&before, name) - metric(&first, name);
        let total = metric(&after, name) - metric(&before, name) - of_a_scrape;
        let count = total / f64::from(REQUESTS * PARTITIONS);
        println!("{name}: {count:.2}");
        assert!(count <= most, "{name}: {count:.2} for each batch");
    }
}

/// A standalone whose topic `t` has 100 partitions, and a connection to it.
fn with_topic(data: &Path) -> (Standalone, TcpStream) {
    let server = start(data, "127.0.0.1:0");
    server.ok(&["topic", "create", "t", "--segments", &PARTITIONS.to_string()]);
    let stream = connect(&server);
    (server, stream)
}

fn connect(server: &Standalone) -> TcpStream {
    let stream = TcpStream::connect(server.kafka.as_ref().expect("named")).expect("it listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket option");
    stream
}

/// The allocations of the whole process during `work`, so also those of its bookie.
fn allocations_of(server: &Standalone, work: impl FnOnce()) -> f64 {
    let [first, before] = [(); 2].map(|()| metric(&server.metrics(), ALLOCATIONS));
    work();
    metric(&server.metrics(), ALLOCATIONS) - before - (before - first)
}

#[test]
fn a_group_s_lag_is_shown_with_the_partitions_that_have_no_committed_offset() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = start(data.path(), "127.0.0.1:0");
    server.ok(&words("topic create t --partitions 4"));
    let mut stream = connect(&server);
    (0..3).for_each(|sequence| produce(&mut stream, &[0, 1, 2], sequence));
    let began = tokio::time::Instant::now();
    while !commit_first(&mut stream, 1, 1) {
        assert!(began.elapsed() < TIMEOUT, "no commit is stored");
    }
    let page = server.ok(&words("group describe t g"));
    assert!(page.contains("2 messages, and 6 with no committed offset"), "{page}");
    assert_eq!(page.matches("no committed offset (3 stored)").count(), 2, "{page}");
    let table = server.ok(&words("group ls"));
    assert!(table.contains("2, and 6 with no committed offset"), "{table}");
    let listed = document(&server.ok(&words("group ls -o json")));
    assert_eq!(listed[0]["backlog_messages"], 2);
    assert_eq!(listed[0]["messages_without_offset"], 6);

    assert!(commit_first(&mut stream, 3, 3));
    assert!(!server.ok(&words("group describe t g")).contains("no committed offset"));
}

#[test]
fn a_commit_of_a_hundred_offsets_takes_1000_allocations() {
    const COMMITS: i32 = 40;
    let data = tempfile::tempdir().expect("a temporary directory");
    let (server, mut stream) = with_topic(data.path());
    let all: Vec<i32> = (0..PARTITIONS).collect();
    (0..10 + COMMITS).for_each(|sequence| produce(&mut stream, &all, sequence));
    // The first commits find the coordinator loading, and create the subscription.
    let began = tokio::time::Instant::now();
    while !commit(&mut stream, 0) {
        assert!(began.elapsed() < TIMEOUT, "no commit is stored");
    }
    assert!((1..10).all(|offset| commit(&mut stream, offset)));
    let total = allocations_of(&server, || {
        assert!((10..10 + COMMITS).all(|offset| commit(&mut stream, offset)));
    });
    let count = total / f64::from(COMMITS);
    println!("{count:.0} allocations");
    assert!(count > 0.0 && count <= 1_000.0, "{count:.0} allocations for each commit");
}

#[test]
fn a_batch_among_a_hundred_takes_20_allocations_from_its_produce_to_its_fetch() {
    const REQUESTS: i32 = 40;
    let data = tempfile::tempdir().expect("a temporary directory");
    let (server, mut producer) = with_topic(data.path());
    let all: Vec<i32> = (0..PARTITIONS).collect();
    let mut consumer = connect(&server);
    produce(&mut producer, &all, 0);
    let mut carry = |sequence: i32| {
        begin_fetch(&mut consumer, &all, sequence);
        produce(&mut producer, &all, sequence);
        let bytes = receive(&mut consumer).len();
        assert!(bytes > PARTITIONS as usize * batch(0).len(), "an answer of {bytes} bytes");
    };
    (1..10).for_each(&mut carry);
    let total = allocations_of(&server, || (10..10 + REQUESTS).for_each(carry));
    let count = total / f64::from(REQUESTS * PARTITIONS);
    println!("{count:.1} allocations");
    assert!(count > 0.0 && count <= 20.0, "{count:.1} allocations for each batch");
}
