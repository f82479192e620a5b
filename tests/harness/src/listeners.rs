//! The brokers' listeners for Kafka, Pulsar, AMQP and RocketMQ clients, and the addresses with which those clients begin.

#![allow(dead_code, reason = "each test target uses a part of the harness")]

use std::collections::BTreeMap;

use super::{Balancer, network::Host};

/// The values of `kafka.addressing` and `pulsar.addressing`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addressing {
    /// Each broker by its own address.
    Owners,
    /// All by that of a [`Balancer`].
    Front,
}

/// By protocol: the listeners' addresses, and the balancer before them if there is one.
#[derive(Debug)]
pub struct Listeners(BTreeMap<&'static str, (Vec<String>, Option<Balancer>)>);

impl Listeners {
    pub async fn new(
        kafka: Option<Addressing>,
        pulsar: Option<Addressing>,
        has_amqp: bool,
    ) -> Self {
        let amqp = has_amqp.then_some(Addressing::Owners);
        let mut all = BTreeMap::new();
        for (protocol, addressing) in [("kafka", kafka), ("pulsar", pulsar), ("amqp", amqp)] {
            let front = match addressing {
                None => continue,
                Some(Addressing::Owners) => None,
                Some(Addressing::Front) => Some(Balancer::start().await),
            };
            all.insert(protocol, (Vec::new(), front));
        }
        Self(all)
    }

    pub(crate) fn add_remoting(&mut self) {
        self.0.insert("rocketmq", (Vec::new(), None));
    }

    /// Chooses the addresses of one more broker, and returns its flags.
    pub fn add(&mut self) -> Vec<String> {
        self.add_on(Host::LOCAL)
    }

    pub(crate) fn add_on(&mut self, host: Host) -> Vec<String> {
        let mut flags = Vec::new();
        for (protocol, (addresses, front)) in &mut self.0 {
            let listen = host.free_address();
            let addressing = if front.is_some() { "front" } else { "owners" };
            flags.push(format!("--{protocol}-listen={listen}"));
            if matches!(*protocol, "kafka" | "pulsar") {
                flags.push(format!("--{protocol}-addressing={addressing}"));
            }
            if let Some(front) = front {
                front.add(&listen);
                // A Pulsar client stays at the address that it has dialed.
                if *protocol == "kafka" {
                    flags.push(format!("--kafka-advertise={}", front.address()));
                }
            }
            addresses.push(listen);
        }
        flags
    }

    pub fn seeds(&self, protocol: &str) -> Vec<String> {
        match self.0.get(protocol) {
            Some((_, Some(front))) => vec![front.address().to_owned()],
            Some((addresses, None)) => addresses.clone(),
            None => Vec::new(),
        }
    }

    /// See [`Balancer::lose_answers`]. False if there is no balancer.
    pub fn lose_answers(&self, on: bool) -> bool {
        let fronts = || self.0.values().filter_map(|(_, front)| front.as_ref());
        fronts().for_each(|front| front.lose_answers(on));
        fronts().next().is_some()
    }
}
