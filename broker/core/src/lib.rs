//! The broker's core: everything that does not depend on a wire protocol. It owns segments, stores and delivers messages, and keeps
//! the catalog. gRPC, REST, Kafka and Pulsar are crates on top of it.
//!
//! Guarantees: a receipt is given only for what the managed ledger has stored. A subscription never gets stuck, because the
//! dispatcher is level-triggered. Memory, queues, connections and streams are bounded, and past a limit the answer is a typed
//! [`Refusal`] or backpressure.
//!
//! # The interface
//! ```text
//! Core::start ─► Core::register(Protocol) ─► Protocol::serve(Socket, Accepted) ─► Accepted::log_in(Credentials) ─► Session
//!   binds ports    accepts, limits, TLS, drain   codec and connection state         or ::authenticate per request
//! ```
//! Each method of [`Session`] authorizes, limits, counts and traces its request. [`CoreHandle`] serves a protocol's background
//! tasks, which have no caller. Everything else that is public here is a handle that those two return, a setting ([`config`]) or a
//! plain value. To add a protocol, implement [`Protocol`] in a crate of its own and register it in `broker/src`.
//!
//! AMQP's exchanges need more than a protocol may have. They use [`extension`].
//!
//! # The path of a message
//! ```text
//! Session ──► publish ──► managed ledger ──► receipt
//!             admit, order   (sequence chain, ledgers)
//!
//! managed ledger ──► dispatcher ──► subscription/task ──► outbox ──► consumer
//!   end, read          credit, holes   settle ──► cursor log
//! ```
//! This path knows no ledgers, bookies or journals: only `admin` shows those.
//!
//! # Layers
//! A module uses only those below it. `layers.rs` has the exact order and tests it, along with the dependencies between the crates.
//! ```text
//! start   services                              builds the parts, runs the listeners, stops
//! pulsar                                        names, ids and calls that Pulsar's listener and its admin API share
//! extension                                     the interface for the exchanges
//! work                                          a worker's stream, on top of consume streams
//! session                                       the interface for protocols
//! segments                                      a segment's owner answers other brokers
//! standby                                       entries, cursors and roles for a mirror between clusters
//! admin   discovery   tier   backups unloading  administration and background tasks
//! balancer                                      load balancing between brokers
//! console   half   messages                     statistics, search and replay; half messages; single messages
//! subscription ─► publish ─► transactions       consuming, publishing; coordinators and participants
//! schemas                                       the schema registries
//! lifecycle ─► relay                            creating and deleting, forwarding to the owner
//! context   spans   rights                      state that all requests share
//! ownership   presence                          the segments that are loaded here; the brokers that are alive
//! dispatchers   listener   limits   peers       registry of dispatchers, connections, rates, clients for other brokers
//! hooks                                         the calls to the extension
//! catalog                                       tenants, topics and subscriptions, from the metadata store and its cache
//! errors   auth   config   metrics              refusals, authentication and authorization, settings
//! ```

mod active_topics;
mod admin;
mod auth;
mod backups;
mod balancer;
mod catalog;
mod ciphertext;
pub mod config;
mod console;
mod context;
mod default_retention;
mod discovery;
mod dispatchers;
mod errors;
mod escapes;
pub mod extension;
mod feature_level;
mod followers;
mod half;
mod hooks;
#[cfg(test)]
mod layers;
mod lifecycle;
mod limits;
mod listener;
pub mod messages;
mod metrics;
mod object_stores;
mod ownership;
mod peers;
mod presence;
mod publish;
pub mod pulsar;
pub mod regexes;
mod relay;
mod restore;
mod retry;
mod rights;
mod schemas;
mod segments;
mod services;
mod session;
mod shared_result;
mod spans;
mod standby;
mod start;
mod storage_errors;
mod store_watch;
mod subscription;
mod tails;
mod threads;
mod tier;
mod traffic;
mod transactions;
mod unloading;
mod usage;
mod users;
mod work;

pub use self::{
    auth::{SigningKey, basic_credentials, kafka_acl},
    catalog::{
        AutoCreation, Coverage, LOG_RETENTION_MS, NewTopic, ScopeChange, ScopeSettings, State,
        Subscription, Topic, default_retention_ms, inheriting,
    },
    console::Announced,
    dispatchers::offset_ranges,
    errors::{Refusal, unreadable},
    escapes::{escape, unescape},
    limits::{
        ByteCharge, Charge, GroupMemory, OBJECTS_BYTES_MAX, RequestBudget, RequestKind,
        RequestMemory, Share,
    },
    listener::{Activity, Inbound, OutboxStream, UnsentBytes},
    metrics::Metrics,
    ownership::ExternalRead,
    relay::Steps,
    retry::{retrying, retrying_any},
    schemas::{ConfluentSchema, PulsarReader, SchemaReader, value_subject},
    session::*,
    spans::trace_call,
    start::{BrokerParts, Connections, Core, Held, StartError},
    traffic::TrafficMeter,
};

pub use geminga_schemas::{KEY_HEADER, VALUE_HEADER, pulsar_type, pulsar_type_name};

/// Parts that the executable's offline commands and the simulation use without a running broker. A test keeps protocols from using
/// them.
pub mod internals {
    /// Broker registration and the failure detector.
    pub mod presence {
        pub use crate::presence::{
            Dial, Dialed, FailureDetector, FailureDetectorParts, Identity, Registration,
        };
    }

    /// Restoring a cluster from a backup.
    pub mod restore {
        pub use crate::restore::*;
    }

    /// Conversions between a dispatcher's state and its cursor log.
    pub mod durable {
        pub use crate::subscription::durable::{lease_record, restored, settlement};
    }
}
