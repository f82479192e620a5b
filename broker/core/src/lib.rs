//! The base of every feature and protocol of a broker. The core accepts connections, says who calls, admits the call, and brings a
//! request to the broker that owns its segment. It knows no feature and no protocol.
//!
//! Memory, queues, connections and streams are bounded, and past a limit the answer is a typed [`Refusal`] or backpressure.
//!
//! # For protocols
//! ```text
//! BrokerCore::register ─► WireProtocol::serve ─► AcceptedConnection::log_in ─► Session ─► a feature's call
//!   accepts, limits, TLS    codec, connection      or ::authenticate per request
//! ```
//! A protocol uses the items at the crate's root, and passes its [`Session`] to the features that it was given. Each call of a feature
//! authorizes, limits, counts and traces its request. [`CoreHandle`] serves a protocol's background tasks, which have no caller.
//!
//! # For features
//! ```text
//! BrokerCore::start ─► StartingCore::context ─► each feature's `new` ─► StartingCore::listen ─► BrokerCore
//! ```
//! The public modules are for features, and a test keeps protocols from using them. A feature keeps its state in its own crate.
//!
//! | module | job |
//! |---|---|
//! | [`context`] | the foundations that all requests share: catalog, ownership, authorizer, limits |
//! | [`relay`] | asks a segment's owner, which may be this broker |
//! | [`lifecycle`] | creates and deletes topics and subscriptions; [`default_retention`] follows their use |
//! | [`rights`] | changes grants and principals |
//! | [`extension`], [`hooks`] | the calls of the exchanges and the mirrors, and the core's calls to the exchanges |

pub mod ciphertext;
mod clock_jumps;
pub mod context;
pub mod default_retention;
mod discovery;
mod diskless;
pub mod extension;
pub mod hooks;
pub mod lifecycle;
pub mod log_view;
pub mod object_stores;
pub mod relay;
pub mod rights;
mod session;
pub mod shared_result;
pub mod spans;
mod start;
mod zones;

pub use geminga_auth::{SigningKey, basic_credentials, kafka_acl};
pub use geminga_base::{
    config,
    errors::{Refusal, unreadable},
    escapes::{escape, unescape},
    metrics::BrokerMetrics,
    regexes,
    retry::{retrying, retrying_any},
    traffic::TrafficMeter,
};
pub use geminga_catalog::{
    AutoCreation, DelayOwner, LOG_RETENTION_MS, NewTopic, REPLICAS_MAX, ScopeChange, ScopeSettings,
    SegmentCoverage, State, Subscription, Topic, default_retention_ms, inheriting,
};
pub use geminga_connections::{
    limits::{
        ByteCharge, GroupMemory, LocalRate, OBJECTS_BYTES_MAX, ObjectCharge, RequestBudget,
        RequestKind, RequestMemory, SharePermit,
    },
    listener::{ActivityName, InboundFrames, OutboxStream, UnsentBytes},
};
pub use geminga_ownership::{ExternalRead, dispatchers::offset_ranges};
pub use geminga_schemas::{KEY_HEADER, VALUE_HEADER, pulsar_type, pulsar_type_name};

pub use self::{
    log_view::LogView,
    relay::{
        TierProgressStream,
        ends::{LogEnds, ReportedEnds},
        references::{RESOLVE_MAX, ReferencePeer},
    },
    session::*,
    spans::trace_call,
    start::{
        BrokerCore, BrokerParts, BrokerStartError, GrpcConnections, HeldResources, LEASE_DEADLINE,
        StartingCore,
    },
};
