//! The core's calls to its extension. They are below `extension`, which exports them, because lower layers make them.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::BoxFuture;
use geminga_base::errors::Refusal;
use geminga_catalog::{CopyFence, Subscription};
use geminga_metadata::Key;
use geminga_proto::{
    index::Schedule,
    internal::v1::AwaitTopologyRequest,
    names::{NamespaceName, TopicName},
    v1::Record,
};

/// A part of the broker that has state of its own in the cluster. [`BrokerCore::extend`](crate::BrokerCore::extend) starts it.
pub trait CoreExtension: Send + Sync + 'static {
    /// Called in a graceful stop, after the segments have closed and before the broker's lease ends. It must limit its own time.
    fn stop(&self) -> BoxFuture<'_, ()>;

    /// Deletes its state of a namespace, unless that has topics. Called before and after the namespace is deleted.
    fn forget_namespace<'a>(
        &'a self,
        namespace: &'a NamespaceName,
    ) -> BoxFuture<'a, Result<(), Refusal>>;

    /// Replaces its keys of a namespace on standby by those of the source. Returns the number of changes, once every broker has them.
    fn copy_namespace<'a>(
        &'a self,
        fence: &'a CopyFence,
        namespace: &'a NamespaceName,
        wanted: BTreeMap<Key, Bytes>,
    ) -> BoxFuture<'a, Result<usize, Refusal>>;

    /// Answers the extension of another broker, also during a drain. The core has authorized the call.
    fn await_topology<'a>(
        &'a self,
        request: &'a AwaitTopologyRequest,
    ) -> BoxFuture<'a, Result<(), Refusal>>;

    /// Chooses the queues for the dead letters of a subscription that asks for it. A letter that goes to no queue is dropped. After an
    /// error the same letters come again.
    fn route_letters(
        &self,
        letters: DeadLetterBatch,
    ) -> BoxFuture<'_, Result<RoutedLetters, Refusal>>;

    /// As [`Self::route_letters`], for letters that will not be stored. Nothing is counted.
    fn preview_routes(
        &self,
        letters: DeadLetterBatch,
    ) -> BoxFuture<'_, Result<DeadLetterRoutes, Refusal>>;

    /// Whether this subscription's letters wait for a queue that refuses them or is gone. Otherwise that queue does not get them.
    fn keeps_letters(&self, subscription: &Subscription) -> bool;

    /// Whether this inbox, whose broker is not registered, may still have its client. Its letters then wait.
    fn may_return(&self, inbox: &TopicName) -> bool;
}

/// A dead letter.
#[derive(Clone, Debug)]
pub struct OutgoingDeadLetter {
    pub number: u64,
    /// `EXPIRED` or `OVERFLOWED` of [`geminga_proto::dead_letter`], or the text of the last reject or release.
    pub reason: String,
    /// The deliveries that it had.
    pub attempts: u32,
    /// The message as it is stored.
    pub record: Record,
    pub schedule: Schedule,
    pub publish_time_ms: u64,
}

/// Dead letters of one subscription on one segment.
#[derive(Clone, Debug)]
pub struct DeadLetterBatch {
    pub topic: TopicName,
    pub subscription: Subscription,
    /// The producer name of their copies, without a [digest](RoutedLetters::digest).
    pub producer: String,
    /// In the order of their numbers.
    pub letters: Vec<OutgoingDeadLetter>,
}

/// The copy of a dead letter for one queue.
#[derive(Clone, Debug)]
pub struct RoutedDeadLetter {
    pub number: u64,
    pub record: Record,
    pub schedule: Schedule,
}

/// The copies for each queue's topic, in the order of their numbers.
pub type DeadLetterRoutes = Vec<(TopicName, Vec<RoutedDeadLetter>)>;

/// The outcome of routing one batch of dead letters.
#[derive(Debug, Default)]
pub struct RoutedLetters {
    pub routes: DeadLetterRoutes,
    /// Of the routing that chose the queues of all its letters: under the same digest a letter gets the same queues. None if that
    /// never changes.
    pub digest: Option<u64>,
    /// Something that the digest does not cover has sent a letter elsewhere.
    pub has_detour: bool,
}

impl RoutedLetters {
    /// The producer name of copies under this digest. Unlike `base` it belongs to no subscription, so a segment forgets it when it is
    /// idle (DD4).
    #[must_use]
    pub fn producer(base: &str, digest: u64) -> String {
        format!("{base}.{digest:016x}")
    }

    /// The name that [`Self::producer`] has extended; any other name as it is.
    #[must_use]
    pub fn base_of(producer: &str) -> &str {
        match producer.rsplit_once('.') {
            Some((base, digest)) if base.ends_with("~dlq") && !digest.contains('~') => base,
            _ => producer,
        }
    }
}
