//! The listener for Pulsar clients, command by command. `tests/pulsar` runs the real clients.

pub(crate) mod adapter;
mod admin;
pub(crate) mod client;
mod consumers;
mod keys;
mod partitions;
mod producers;
mod seeks;
mod termination;
mod topics;

use std::time::Duration;

use geminga_broker::{
    BrokerConfig,
    config::{ListenerAddressing, ListenerConfig, PULSAR},
};
use geminga_pulsar::codec::{
    Kind,
    pb::{self, ServerError, subscribe::Sharing},
};

use self::client::*;
use crate::harness::{Cluster, Pair, eventually};

const TOPIC: &str = "public/default/t";

pub(crate) fn listens(config: &mut BrokerConfig) {
    let listener = ListenerConfig::new(PULSAR, ([127, 0, 0, 1], 0).into());
    config.set_listener(ListenerConfig { addressing: ListenerAddressing::Front, ..listener });
}

async fn start() -> (Cluster, Wire) {
    let cluster = Cluster::start_with(listens).await;
    let wire = Wire::to(cluster.broker()).await;
    (cluster, wire)
}
