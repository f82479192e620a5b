//! Routes a message to a set of queues. Pure.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    record::{Copies, Message},
    topology::{Destination, Topology},
};

impl Topology {
    /// The queues that a message reaches, each once. Exchanges may be bound in a circle, and each is visited once. An exchange
    /// at which no binding matches passes the message to its alternate exchange. A missing exchange routes nowhere.
    ///
    /// For the default exchange, `unlisted` resolves a routing key that names no queue of the topology.
    pub(crate) fn route(
        &self,
        message: &Message,
        copies: &Copies,
        unlisted: impl Fn(&str) -> Option<Destination>,
    ) -> Vec<Arc<Destination>> {
        let others = copies.cc.iter().chain(&copies.bcc);
        let mut keys: Vec<&str> =
            std::iter::once(&message.routing_key).chain(others).map(String::as_str).collect();
        keys[1..].sort_unstable();
        keys.dedup();
        let listed = |name: &str| self.queues.get(name).map(|queue| Arc::clone(&queue.destination));
        let mut queues: Vec<Arc<Destination>> = Vec::new();
        let (mut open, mut visited) = (Vec::<&str>::new(), BTreeSet::new());
        let mut next = Some(message.exchange.as_str());
        while let Some(name) = next {
            if name.is_empty() {
                queues.extend(
                    keys.iter()
                        .filter_map(|key| listed(key).or_else(|| unlisted(key).map(Arc::new))),
                );
            } else if let Some(exchange) = self.exchanges.get(name) {
                let matching = exchange.matching(&keys, message.properties.headers.as_ref());
                if matching.is_empty() {
                    open.extend(exchange.alternate.as_deref());
                }
                for binding in matching {
                    match binding.to_exchange {
                        true => open.push(binding.destination.as_str()),
                        false => queues.extend(listed(&binding.destination)),
                    }
                }
            }
            next = std::iter::from_fn(|| open.pop())
                .find(|name| *name != message.exchange && visited.insert(*name));
        }
        queues.sort_unstable_by(|one, other| one.topic.cmp(&other.topic));
        queues.dedup_by(|one, other| one.topic == other.topic);
        queues
    }
}
