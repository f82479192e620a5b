//! Routes a message to a set of queues. Pure.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use geminga_core::escape;
use geminga_proto::names::{NamespaceName, TopicName, part};

use crate::{
    delay,
    exchange::{DELAYED, Exchange, Hop, HopAuthor, Outbound, alternate_in},
    record::{AmqpMessage, Copies},
    table::Table,
    topology::{Destination, Topology},
};

/// The way of a message.
#[derive(Debug)]
pub(crate) struct Route {
    pub queues: Vec<Arc<Destination>>,
    /// The steps between exchanges, which the caller must authorize.
    pub hops: Vec<Arc<Hop>>,
    /// Of the exchanges that route it further when it is due.
    pub waits_in: Vec<DelayTopic>,
    /// If it waits, the queues that it would reach by the present bindings.
    pub when_due: Vec<Arc<Destination>>,
}

/// The topic in which the messages of a delaying exchange wait.
#[derive(Debug)]
pub(crate) struct DelayTopic {
    pub exchange: String,
    /// The exchange's. A successor gets another topic, so nothing enters that of a deleted exchange.
    pub id: u64,
}

impl DelayTopic {
    pub(crate) const ENDING: &str = "~delayed";
    /// Of the second one, in which due messages wait while a step to an alternate exchange is refused, or their publisher is denied.
    pub(crate) const ENDING_OF_REFUSED: &str = "~refused";

    /// None unless the exchange routes messages when they are due.
    pub(crate) fn of(name: &str, exchange: &Exchange) -> Option<Self> {
        let stored = &exchange.stored;
        stored.routes_when_due.then(|| Self { exchange: name.to_owned(), id: stored.id })
    }

    pub(crate) fn short_name(&self) -> String {
        self.ending_in(Self::ENDING)
    }

    fn ending_in(&self, ending: &str) -> String {
        format!("{}~{:016x}{ending}", part(&escape(&self.exchange)), self.id)
    }

    pub(crate) fn name(&self, namespace: &NamespaceName) -> TopicName {
        self.name_with(namespace, Self::ENDING)
    }

    pub(crate) fn name_of_refused(&self, namespace: &NamespaceName) -> TopicName {
        self.name_with(namespace, Self::ENDING_OF_REFUSED)
    }

    fn name_with(&self, namespace: &NamespaceName, ending: &str) -> TopicName {
        let name = format!("{namespace}/{}", self.ending_in(ending));
        TopicName::parse(&name).expect("it is escaped and short enough")
    }
}

/// The delaying exchanges that a search for queues passes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Passes {
    All,
    RoutingOnPublish,
    None,
}

/// The delay of a message that passes an `x-delayed-message` exchange.
#[derive(Debug)]
pub(crate) struct Delay {
    ms: u64,
    /// The queues that it also reaches without passing one, in order.
    pub except: Vec<TopicName>,
}

impl Delay {
    /// The message as delay topics and the other queues get it.
    pub(crate) fn marked(&self, message: &AmqpMessage) -> AmqpMessage {
        let mut message = message.clone();
        delay::mark_served(message.properties.headers.get_or_insert_default(), self.ms);
        message
    }

    /// `now_ms` is rounded down, which must not make the message early.
    pub(crate) fn due_ms(&self, now_ms: u64) -> u64 {
        now_ms + self.ms + 1
    }
}

impl Topology {
    /// The queues that a message reaches, each once. Exchanges may be bound in a circle, and each is visited once. An exchange
    /// at which no binding matches passes the message to its alternate exchange. A missing exchange routes nowhere.
    ///
    /// A message with a delay goes no further than an exchange that routes it when it is due. Its hops include those behind such an
    /// exchange, since its publisher is not known later.
    ///
    /// For the default exchange, `unlisted` resolves a routing key that names no queue of the topology.
    pub(crate) fn route(
        &self,
        message: &AmqpMessage,
        copies: &Copies,
        unlisted: impl Fn(&str) -> Option<Destination>,
    ) -> Route {
        let reach = |passes| self.reach(&message.exchange, message, copies, &unlisted, passes);
        if delay::asked_ms(message.properties.headers.as_ref()).is_none() {
            return reach(Passes::All);
        }
        let route = reach(Passes::RoutingOnPublish);
        if route.waits_in.is_empty() {
            route
        } else {
            let Route { queues: when_due, hops, .. } = reach(Passes::All);
            Route { hops, when_due, ..route }
        }
    }

    /// As [`Self::route`], from the exchange in which a message has waited.
    pub(crate) fn route_due(
        &self,
        exchange: &str,
        message: &AmqpMessage,
        copies: &Copies,
        unlisted: impl Fn(&str) -> Option<Destination>,
    ) -> Route {
        self.reach(exchange, message, copies, &unlisted, Passes::All)
    }

    /// The delay of a message that [`Self::route`] gave this route.
    pub(crate) fn delay(
        &self,
        message: &AmqpMessage,
        copies: &Copies,
        route: &Route,
        unlisted: impl Fn(&str) -> Option<Destination>,
    ) -> Option<Delay> {
        let ms = delay::asked_ms(message.properties.headers.as_ref())?;
        let at_once =
            self.reach(&message.exchange, message, copies, &unlisted, Passes::None).queues;
        let except: Vec<TopicName> = at_once.iter().map(|queue| queue.topic.clone()).collect();
        let is_delayed = !route.waits_in.is_empty()
            || route.queues.iter().any(|queue| except.binary_search(&queue.topic).is_err());
        is_delayed.then_some(Delay { ms, except })
    }

    /// An argument comes before a policy.
    pub(crate) fn alternate<'a>(&self, name: &str, exchange: &'a Exchange) -> Option<&'a Arc<Hop>> {
        let hop = |to: &str, by: &[String]| {
            let (from, to) = (name.to_owned(), to.to_owned());
            Arc::new(Hop { from, to, author: HopAuthor::Declarer(by.to_vec()) })
        };
        let named = |table: &Bytes| {
            alternate_in(&Table::of_stored(table)).map(|to| hop(to, &exchange.stored.alternate_by))
        };
        let resolve = || {
            named(&exchange.stored.arguments)
                .or_else(|| self.policies.alternate_of(name).map(|to| hop(to, &[])))
                .or_else(|| named(&exchange.stored.policy))
        };
        exchange.alternate.get_or_init(resolve).as_ref()
    }

    fn reach(
        &self,
        first: &str,
        message: &AmqpMessage,
        copies: &Copies,
        unlisted: &dyn Fn(&str) -> Option<Destination>,
        passes: Passes,
    ) -> Route {
        let others = copies.cc.iter().chain(&copies.bcc);
        let mut keys: Vec<&str> =
            std::iter::once(&message.routing_key).chain(others).map(String::as_str).collect();
        keys[1..].sort_unstable();
        keys.dedup();
        let listed = |name: &str| self.queues.get(name).map(|queue| Arc::clone(&queue.destination));
        let (mut queues, mut hops) = (Vec::<Arc<Destination>>::new(), Vec::new());
        let (mut open, mut visited) = (Vec::<&str>::new(), BTreeSet::new());
        let (mut next, mut waits_in) = (Some(first), Vec::new());
        while let Some(name) = next {
            if name.is_empty() {
                queues.extend(
                    keys.iter()
                        .filter_map(|key| listed(key).or_else(|| unlisted(key).map(Arc::new))),
                );
            } else if passes == Passes::RoutingOnPublish
                && let Some(topic) =
                    self.exchanges.get(name).and_then(|it| DelayTopic::of(name, it))
            {
                waits_in.push(topic);
            } else if let Some(exchange) = self.exchanges.get(name)
                && (passes != Passes::None || exchange.stored.r#type != DELAYED)
            {
                let matching = exchange.matching(&keys, message.properties.headers.as_ref());
                if matching.is_empty()
                    && let Some(hop) = self.alternate(name, exchange)
                {
                    open.push(&hop.to);
                    hops.push(Arc::clone(hop));
                }
                for Outbound { binding, hop } in matching {
                    hops.extend(hop.clone());
                    match binding.to_exchange {
                        true => open.push(binding.destination.as_str()),
                        false => queues.extend(listed(&binding.destination)),
                    }
                }
            }
            next = std::iter::from_fn(|| open.pop())
                .find(|name| *name != first && visited.insert(*name));
        }
        queues.sort_unstable_by(|one, other| one.topic.cmp(&other.topic));
        queues.dedup_by(|one, other| one.topic == other.topic);
        Route { queues, hops, waits_in, when_due: Vec::new() }
    }
}
