//! The Rust SDK: publish to and consume from a Geminga server over gRPC.
//!
//! ```no_run
//! # async fn demo() -> Result<(), geminga_client::Error> {
//! use futures::StreamExt;
//! use geminga_client::{Client, Message, Start};
//!
//! let client = Client::builder().server("http://127.0.0.1:8650").build().await?;
//! let producer = client.producer("orders").build().await?;
//! let receipt = producer.send(Message::new("first").with_key("customer-7")).await?.await?;
//! println!("stored at {:?}", receipt.id);
//! producer.close().await?;
//!
//! let mut consumer = client.consumer("orders", "billing").start(Start::Earliest).build().await?;
//! while let Some(received) = consumer.next().await {
//!     let received = received?;
//!     received.accept().await?;
//! }
//! # Ok(()) }
//! ```
//!
//! Guarantees:
//! - [`Producer::send`] waits for buffer space and returns a future of the [`Receipt`]. A receipt means that the message is synced
//!   to disk, at the level that it names. Messages with the same key keep their order, and a message is stored at most once, even
//!   across reconnects.
//! - [`Consumer`] is a stream over all segments of a topic. Each message is delivered at least once until it is settled. The
//!   consumer keeps received messages across reconnects if the server grants its claim, and extends their leases for as long as the
//!   application requests. Settling a message that it no longer holds fails with [`Error::NotHeld`].
//! - [`Consumer::run`] and [`Consumer::run_batches`] call handlers in the order that the subscription promises, and stop gracefully.
//! - A [`Transaction`] publishes to any topics and acknowledges on any subscriptions of one tenant: all of it, or nothing.
//! - A [`HalfProducer`] publishes a message if and only if a transaction in the application's database commits.
//! - [`ProcessorBuilder`] stores each output of an input exactly once, under the conditions it names.
//! - [`Reader`], [`Client::peek`] and [`Table`] do not affect any subscription.
//! - [`Client::request`] publishes a message and waits for a consumer's [`Received::reply`].
//! - [`Schemas`] registers schemas, and writes and reads the id that ties a message to one.
//! - [`testing`] makes messages for the tests of a handler, and starts a server for the others.
//! - Everything is bounded: a producer by its byte budget, a consumer by its credit; every wait has a deadline.
//! - An [`Error`] says what the caller may do next ([`Error::retry`]).
//!
//! The main path: [`Producer`] uses the watched layout ([`routing`]) to put a message into a batch of its segment
//! (`producer/batcher.rs`). That segment's task sends batches and tracks their sequence numbers (`producer/chain.rs`); both are plain
//! synchronous code. The SDK deliberately knows nothing of ledgers, brokers or bookies: it sees segments and offsets.

#![warn(missing_docs)]

pub mod access;
mod address;
mod admin;
mod backoff;
mod builder;
mod calls;
mod codec;
mod connection;
mod consumer;
mod contact;
mod credentials;
mod damage;
mod dial;
mod driver;
mod error;
mod failover;
mod framing;
mod half;
mod heartbeat;
mod layout;
mod message;
mod metrics;
mod pattern;
pub mod permissions;
mod places;
mod processor;
mod producer;
mod propagation;
mod queue;
mod record;
mod request;
pub mod routing;
pub mod schemas;
mod signal;
mod stream_tasks;
mod table;
pub mod testing;
mod transaction;
mod way;

pub use admin::{Admin, DeadLetterFilter, DeadLetters, TierWalk};
pub use builder::{Client, ClientBuilder};
pub use calls::{Peeked, PeekedRecords, Place, PullBuilder, Pulled};
pub use codec::Compression;
pub use consumer::{
    Consumer, ConsumerBuilder, Position, Reader, ReaderBuilder, Received, Settling, Start,
};
pub use damage::Damage;
pub use error::{Error, Refused};
/// Every type of the administration API, such as the requests of the calls that handle one page.
pub use geminga_proto::admin::v1 as admin_v1;
pub use geminga_proto::{
    SUBJECT_HEADER,
    admin::v1::{
        CursorState, DeadLetter, DelayedMessage, DeleteTopicResponse, FoundMessage, SegmentState,
        Subscription, Topic,
    },
    index::PRIORITY_MAX,
    names::{NamespaceName, SubscriptionName, TenantName, TopicName},
    outputs::OUTPUTS_MAX,
    reason::{Reason, Retry},
    txn::TxnId,
    v1::{
        ExpiredAction, Layout, Overflow, Partitioner, QueueSettings, RetryPolicy,
        SubscriptionSettings, SubscriptionType,
    },
};
pub use half::{Decision, HalfMessage, HalfProducer, HalfProducerBuilder};
pub use message::{Level, Message, MessageId, Receipt, Stored, namespace_name, topic_name};
pub use opentelemetry;
pub use pattern::{PatternBuilder, PatternConsumer};
pub use processor::{Processed, ProcessorBuilder};
pub use producer::{Access, Batching, Pending, Producer, ProducerBuilder};
pub use record::{Record, StoredRecord};
pub use routing::{Custom, Routing};
pub use schemas::Schemas;
pub use table::{Table, TableBuilder, Update};
pub use tokio_util::sync::CancellationToken;
pub use transaction::{Sending, Transaction, TransactionBuilder};
