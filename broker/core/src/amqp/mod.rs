//! The part of AMQP 0-9-1 that does not belong to a connection: exchanges, bindings, and the way of a message into its queues
//! (docs/internals/amqp.md). The calls for protocols are those of [`VirtualHost`](crate::VirtualHost).
//!
//! ```text
//! declare, bind ─► plans ─► changes ─► metadata store ─► replica, on every broker ─► answer
//! publish ─► replica: is it current? ─► routing ─► record ─► lanes ─► the queues' owners ─► confirm
//! dead letter ─► dead_letters: deaths, routing ─► the queues' owners
//! ```
//! A broker that AMQP has never used runs none of this.

mod arguments;
mod changes;
mod dead_letters;
mod deaths;
mod errors;
mod eviction;
mod exchange;
mod json;
mod lanes;
mod maintain;
mod names;
mod outage;
mod plans;
mod properties;
mod queues;
mod record;
mod replica;
mod routing;
mod table;
#[cfg(test)]
mod tests;
mod topology;
#[cfg(test)]
mod value_tests;

pub(crate) use self::{
    arguments::Definition,
    changes::{change, forget_namespace, leave, serve_await, until_applied},
    dead_letters::DeadLetterExchanges,
    errors::{Named, forbidden},
    exchange::{ALTERNATE, alternate_in},
    lanes::{Lanes, Sender, enqueue},
    names::{GENERATED, RESERVED, cleaned, generated_name, namespace_of, subscription, topic_of},
    plans::{Plan, not_default},
    queues::{
        Stored, cached, check_publish, find_stored, on_inboxes, register, unlisted,
        unregister_inboxes,
    },
    record::Copies,
    replica::{Lease, Replica, read, read_under},
    topology::{Destination, QueueEntry, Topology},
};
pub use self::{
    arguments::QueueDeclaration,
    errors::reply,
    exchange::{Binding, ExchangeDeclaration},
    lanes::{Confirm, Outcome, Refused},
    names::REPLY_TO,
    properties::Properties,
    record::{Delivered, Message},
    table::{Malformed, Table, Value},
};
