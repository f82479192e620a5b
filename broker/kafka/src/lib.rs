//! The listener for Kafka clients: their requests, on the segments and subscriptions that there are (docs/clients/kafka.md).
//!
//! ```text
//! connection ─► login ─► requests ─► produce ─► append ──────────► managed ledger
//!   frames       SASL       │        fetch, list_offsets ─► log ──┘
//!                           │        groups/: membership in memory, commits on cursors
//!                           │        share/: share groups, as pulls and settles on shared subscriptions
//!                           │        metadata, topics, configs
//!                           └─ relay: to the owner or the coordinator, where all brokers have one address
//! ```
//! The codec and the rules of groups are in the crate `geminga-kafka`, the format of a batch in the managed ledger.

mod acls;
mod append;
mod client;
mod configs;
mod connection;
mod failure;
mod fetch;
mod frames;
mod groups;
mod keys;
mod list_offsets;
mod listener;
mod log;
mod log_dirs;
mod login;
mod metadata;
mod nodes;
mod operations;
mod produce;
mod records;
mod relay;
mod requests;
mod share;
mod topics;

use std::{collections::BTreeSet, pin::pin, sync::Arc};

use futures::{StreamExt, stream};
use geminga_metadata::IdBlocks;
use geminga_runtime::{budget::ByteBudget, tasks::Tasks};
use tokio::io::DuplexStream;
use tonic::transport::server::Connected;

pub use self::{listener::KafkaListener, relay::RelayService};
use geminga_core::{
    config::KafkaConfig,
    context::SharedContext,
    listener::{Connection, ListenerParts, incoming},
};

/// Producer ids that a broker takes from the store at a time.
const PRODUCER_IDS_AT_ONCE: u64 = 10_000;
/// Partitions or topics of one request that are worked on at the same time.
const AT_ONCE: usize = 32;

/// What all Kafka clients of a broker share.
pub struct Kafka {
    shared: SharedContext,
    producer_ids: IdBlocks,
    groups: groups::Groups,
    share_groups: share::ShareGroups,
    /// Large requests, from their first byte to their answer.
    frames: ByteBudget,
    largest_frames: ByteBudget,
    paces: fetch::Paces,
}

impl Kafka {
    /// Serves the listener, if there is one, until the broker stops.
    pub fn start(
        shared: &SharedContext,
        listener: Option<KafkaListener>,
        parts: &ListenerParts,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let (store, generation) =
            (shared.catalog.store().clone(), shared.catalog.cluster().generation_base_64());
        let kafka = Arc::new(Self {
            shared: Arc::clone(shared),
            producer_ids: IdBlocks::new(
                store,
                geminga_metadata::keys::counter("kafka-producers"),
                PRODUCER_IDS_AT_ONCE,
                generation,
            ),
            groups: groups::Groups::default(),
            share_groups: share::ShareGroups::default(),
            frames: ByteBudget::new(shared.config.limits.broker_bytes_max),
            largest_frames: ByteBudget::new(frames::PRODUCE_BYTES_MAX as u64),
            paces: fetch::Paces::default(),
        });
        if let Some(listener) = listener {
            let serve = Arc::clone(&kafka).serve(listener, parts.clone(), tasks.clone());
            tasks.spawn("kafka listener", serve);
        }
        kafka
    }

    async fn serve(self: Arc<Self>, listener: KafkaListener, parts: ListenerParts, tasks: Tasks) {
        let socket = tokio::select! {
            biased;
            socket = listener.into_socket() => socket,
            () = self.shared.draining.started() => None,
        };
        let Some(socket) = socket else { return };
        tasks.spawn("kafka groups", groups::keep(Arc::clone(&self)));
        tasks.spawn("kafka expiry", groups::expire(Arc::clone(&self.shared)));
        let mut accepted = pin!(incoming(socket, parts).take_until(self.shared.draining.started()));
        while let Some(Ok(stream)) = accepted.next().await {
            let connection = stream.connect_info();
            let serve = connection::serve(Arc::clone(&self), stream, connection);
            self.shared.streams.spawn("kafka connection", serve);
        }
    }

    /// The client's end of a connection within this process.
    pub fn connect(self: &Arc<Self>) -> DuplexStream {
        let (client, server) = tokio::io::duplex(1 << 16);
        let connection = Connection::in_process(&self.shared.config.limits);
        let serve = connection::serve(Arc::clone(self), server, connection);
        self.shared.streams.spawn("kafka connection", serve);
        client
    }

    fn config(&self) -> &KafkaConfig {
        &self.shared.config.kafka
    }
}

/// The outcomes in their order, some at a time.
async fn in_turns<F: Future>(work: Vec<F>) -> Vec<F::Output> {
    stream::iter(work).buffered(AT_ONCE).collect().await
}

/// Each once, in their order: a request that names a thing again and again must not multiply its answer.
fn distinct<T, K: Ord>(mut items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut seen = BTreeSet::new();
    items.retain(|item| seen.insert(key(item)));
    items
}
