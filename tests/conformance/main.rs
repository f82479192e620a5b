//! The promises of Geminga as rows of one table, each run against both shapes: the standalone, and a cluster of real parts.
//!
//! `cargo test` runs all rows in the standalone; `cargo conformance` runs them in the cluster as well. The guarantees are in
//! docs/reference/guarantees.md. `ROWS=text` runs only the rows whose promise or name has the text.
//!
//! The rows with a Kafka client need Go, so only `cargo conformance` runs them; `KAFKA_CLIENT_LOG=1` shows what that client does.
//! Those with a Pulsar client need Python as well, and have `PULSAR_CLIENT_LOG=1`. Those with an AMQP client need the same.
//!
//! The rows speak the protocol frame by frame, so that they see what any client may see, and say nothing of the SDK.
//!
//! Any step may stall for seconds. A row asserts that something is not early, never that it is in time. Anything that must not
//! happen is scheduled an hour ahead, and a row that needs a step within a window uses `timing`.

#![allow(
    clippy::disallowed_methods,
    reason = "real tasks on a real runtime, outside the processes under test"
)]

mod amqp;
mod client;
mod consumer;
mod diskless;
mod driver;
mod guarantees;
mod http;
mod judge;
mod kafka;
mod message;
mod producer;
mod pulsar;
mod rows;
mod run;
mod timing;
mod world;

use geminga_harness as harness;

use world::Shape;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_standalone_keeps_every_promise() {
    run::all_rows(Shape::Standalone, rows::native()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "long: cargo conformance"]
async fn the_cluster_keeps_every_promise() {
    run::all_rows(Shape::Cluster, rows::native()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs Go: cargo conformance"]
async fn kafka_clients_meet_native_ones_in_the_standalone() {
    kafka::driver();
    run::all_rows(Shape::Standalone, rows::with_kafka()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs Go: cargo conformance"]
async fn kafka_clients_meet_native_ones_in_the_cluster() {
    kafka::driver();
    run::all_rows(Shape::Cluster, rows::with_kafka()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs Go and Python: cargo conformance"]
async fn pulsar_clients_meet_the_others_in_the_standalone() {
    kafka::driver();
    pulsar::python();
    run::all_rows(Shape::Standalone, rows::with_pulsar()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs Go and Python: cargo conformance"]
async fn pulsar_clients_meet_the_others_in_the_cluster() {
    kafka::driver();
    pulsar::python();
    run::all_rows(Shape::Cluster, rows::with_pulsar()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs Go and Python: cargo conformance"]
async fn amqp_clients_meet_the_others_in_the_standalone() {
    kafka::driver();
    amqp::python();
    run::all_rows(Shape::Standalone, rows::with_amqp()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs Go and Python: cargo conformance"]
async fn amqp_clients_meet_the_others_in_the_cluster() {
    kafka::driver();
    amqp::python();
    run::all_rows(Shape::Cluster, rows::with_amqp()).await;
}
