//! Tests the whole product on real Kubernetes nodes: kubelet, containerd, DNS, volumes. `cargo nodes`, as root.
//!
//! The first run fetches Kubernetes (scripts/kubernetes/build). There are three tests with many steps, because a cluster takes long to
//! start. The manual's commands install the product; then load runs while pods, processes, nodes and images change, and the
//! history checker judges what clients saw. `NODES_KEEP=1` leaves the cluster up, `NODES_IMAGE=FILE` takes another executable (a
//! release build, to measure), and every step prints its time. `NODES_STEPS` selects steps (`steps.rs`).
//!
//! The cluster has a network namespace of its own, in which each test runs itself again. A test fails if the machine has changed.

#![allow(clippy::print_stdout, reason = "the printed measurements are its result")]
#![allow(
    clippy::disallowed_methods,
    reason = "real tasks on a real runtime, outside the processes under test"
)]

mod clients;
mod kubernetes;
mod production;
mod quick_start;
mod receipts;
mod release;
mod steps;
mod story;

use geminga_harness as harness;
