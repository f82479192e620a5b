//! The part of AMQP 0-9-1 that does not belong to a connection: exchanges, bindings, and the way of a message into its queues
//! (docs/internals/amqp.md). Protocols get a [`VirtualHost`] or an [`ExchangesAdmin`] from [`Exchanges`].
//!
//! ```text
//! declare, bind ─► plans ─► changes ─► metadata store ─► replica, on every broker ─► answer
//! publish ─► replica: is it current? ─► routing ─► record ─► lanes ─► the queues' owners ─► confirm
//! policy ─► changes ─► enforce ─► the subscriptions of the queues that it matches
//! dead letter ─► dead_letters: deaths, routing ─► the queues' owners
//! delayed message ─► lanes ─► its exchange's delay topic ─► when due, delay_topics: routing ─► the queues' owners
//! ```
//! A broker that AMQP has never used runs none of this; it only counts the stored topology at its start.
//!
//! This crate is the core's [extension](geminga_core::extension). It knows no connections, frames or logs.

// The layers, from the bottom up. A module may use only modules of lower layers, which `broker/tests/architecture/layers.rs` checks.

mod spread;

mod metrics;
mod pending;
mod table;

mod headers;

mod delay;
mod exchange;
mod json;
mod names;
mod properties;

mod errors;
mod host_names;
mod permissions;
mod record;

mod arguments;
mod deaths;

mod policy;

mod topology;

mod plans;
mod replica;
mod routing;

mod digest;

mod context;

mod memory;
mod outage;

mod changes;

mod copy;
mod eviction;
mod membership;

mod hops;
mod lanes;
mod queues;

mod delay_topics;
mod enforce;

mod dead_letters;
mod host;
mod maintain;

mod service;

mod grpc;
mod rest;

#[cfg(test)]
mod tests;

#[cfg(test)]
mod policy_tests;

#[cfg(test)]
mod value_tests;

pub use geminga_core::regexes::compile as compile_pattern;

pub use self::{
    arguments::QueueDeclaration,
    context::ExchangeServices,
    errors::reply,
    exchange::{Binding, ExchangeDeclaration},
    grpc::grpc_routes,
    host::{
        CLUSTER_NAME, CloseConnections, ConsumableQueue, DeclaredQueue, ExchangesAdmin, QueueName,
        VirtualHost, VirtualHostLimit,
    },
    metrics::ExchangeMetrics,
    names::REPLY_TO,
    pending::{PendingConfirm, QueueRefusal, RoutingOutcome},
    properties::AmqpProperties,
    record::{AmqpDelivery, AmqpMessage},
    rest::{rest_markdown_rows, rest_router},
    service::Exchanges,
    table::{FieldValue, MalformedAmqp, Table},
};

/// The release of RabbitMQ whose behaviour this server follows. Tools parse it, and choose their methods by it.
pub const RABBITMQ_VERSION: &str = "4.3.0";
