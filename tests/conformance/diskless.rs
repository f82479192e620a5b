//! The rows on diskless topics. `cargo diskless` runs them.
//!
//! Native messages are padded, so that each is large enough to be staged. The messages of other clients stay as they are.

use std::{
    cell::Cell,
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use geminga_proto::{admin::v1::SetPoliciesRequest, v1::Policies};
use tempfile::TempDir;
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::{
    amqp,
    client::Client,
    harness::diskless::{quick_cluster_settings, quick_settings, staging_objects},
    kafka, pulsar, rows,
    run::{self, Row},
    world::{Shape, World},
};

const SCOPE: &str = "public";
/// The time between two changes of a policy that flips.
const PERIOD: Duration = Duration::from_millis(200);

thread_local! {
    /// Whether the row of this thread pads its messages.
    pub(crate) static PADS: Cell<bool> = const { Cell::new(false) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Policy {
    On,
    Flipping,
}

/// A world's object store, and the task that sets its policy and notes its staging objects.
pub(crate) struct Store {
    policy: Policy,
    directory: TempDir,
    seen: Arc<Mutex<BTreeSet<PathBuf>>>,
    task: Option<JoinHandle<()>>,
}

impl Store {
    pub(crate) fn new(policy: Policy) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        Self { policy, directory, seen: Arc::default(), task: None }
    }

    pub(crate) fn settings(&self, shape: Shape) -> Vec<(&'static str, String)> {
        let url = format!("file://{}", self.directory.path().display());
        let quick = match shape {
            Shape::Standalone => quick_settings(),
            Shape::Cluster => quick_cluster_settings(),
        };
        [quick, vec![("tier-url", url)]].concat()
    }

    /// Turns the policy on, and from then on flips it if the run says so.
    pub(crate) async fn begin(&mut self, world: &World) {
        world.client().await.set_policies(SCOPE, diskless(true)).await;
        let (addresses, flips) = (world.addresses().await, self.policy == Policy::Flipping);
        let (directory, seen) = (self.directory.path().to_owned(), Arc::clone(&self.seen));
        self.task = Some(tokio::spawn(async move {
            for is_on in [false, true].into_iter().cycle() {
                sleep(PERIOD).await;
                note(&directory, &seen);
                if flips {
                    try_to_set(&addresses, is_on).await;
                }
            }
        }));
    }

    /// The number of staging objects that were seen so far.
    pub(crate) fn staged(&self) -> usize {
        note(self.directory.path(), &self.seen)
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.task.iter().for_each(JoinHandle::abort);
    }
}

fn note(directory: &Path, seen: &Mutex<BTreeSet<PathBuf>>) -> usize {
    let mut seen = seen.lock().expect("no panic");
    seen.extend(staging_objects(directory));
    seen.len()
}

fn diskless(is_on: bool) -> Policies {
    Policies { diskless: Some(is_on.into()), ..Policies::default() }
}

/// Rows kill and stop the servers, so a change may fail.
async fn try_to_set(addresses: &[String], is_on: bool) {
    for address in addresses {
        let Some(client) = Client::connect(address).await else { continue };
        let (scope, policies) = (SCOPE.to_owned(), Some(diskless(is_on)));
        let request = SetPoliciesRequest { scope, policies, unset: Vec::new() };
        if let Ok(Ok(_)) = timeout(10 * PERIOD, client.admin().set_policies(request)).await {
            return;
        }
    }
}

async fn run_with(policy: Policy, shape: Shape, mut rows: Vec<Row>) {
    rows.iter_mut().for_each(|row| row.setup.diskless = Some(policy));
    run::all_rows(shape, rows).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "long: cargo diskless"]
async fn the_standalone_keeps_every_promise_with_the_policy_on() {
    run_with(Policy::On, Shape::Standalone, rows::native()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "long: cargo diskless"]
async fn the_standalone_keeps_every_promise_while_the_policy_flips() {
    run_with(Policy::Flipping, Shape::Standalone, rows::native()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "long: cargo diskless"]
async fn the_cluster_keeps_every_promise_with_the_policy_on() {
    run_with(Policy::On, Shape::Cluster, rows::native()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "long: cargo diskless"]
async fn the_cluster_keeps_every_promise_while_the_policy_flips() {
    run_with(Policy::Flipping, Shape::Cluster, rows::native()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs Go and Python: cargo diskless"]
async fn clients_of_all_protocols_meet_in_the_cluster_with_the_policy_on() {
    kafka::driver();
    pulsar::python();
    amqp::python();
    for table in [rows::with_kafka, rows::with_pulsar, rows::with_amqp] {
        run_with(Policy::On, Shape::Cluster, table()).await;
    }
}
