//! Relays a protocol's own requests and batches to another broker, in the caller's name (S2).
//!
//! The core does not decode them. They travel by the RPC `KafkaRelay`, which keeps its name for rolling upgrades.

use std::{collections::BTreeMap, sync::Arc};

use futures::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
pub use geminga_proto::internal::v1::{
    KafkaAnswer as RelayedAnswer, KafkaAppended as RelayedReceipt, KafkaBatch as RelayedBatch,
    KafkaCall as RelayedRequest, OmittedRun, StoredRun,
};
use geminga_proto::{
    KAFKA_APPLICATIONS_SINCE,
    internal::v1::kafka_relay_server::{KafkaRelay, KafkaRelayServer},
    reason::Reason,
};
use geminga_runtime::boxed;
use tokio::{
    sync::{Mutex, mpsc},
    time::timeout,
};
use tonic::{Request, Response, Status, Streaming};

use super::{Call, CoreHandle, Owner, Session};
use crate::{
    config::REQUEST_BYTES_MAX,
    context::SharedContext,
    errors::Refusal,
    relay::{ends::unregistered, relayed},
};

/// Batches of one stream that the owner has taken and not answered.
const IN_FLIGHT_MAX: usize = 256;
/// The largest relayed body that a broker below feature level 11 decodes.
const OLDER_BODY_BYTES_MAX: usize = 8 << 20;

/// The receiving end of the relay in a protocol. It serves a relayed request like one of its own clients.
pub trait RelayTarget: Send + Sync + 'static {
    /// The size of the largest request body or batch.
    fn body_bytes_max(&self) -> usize;

    fn call(
        self: Arc<Self>,
        session: Session,
        request: RelayedRequest,
    ) -> Call<'static, RelayedAnswer>;

    /// Resolves when the batch is queued in order, with the future of its receipt.
    fn append(
        self: Arc<Self>,
        session: Session,
        batch: RelayedBatch,
    ) -> BoxFuture<'static, BoxFuture<'static, RelayedReceipt>>;
}

impl Session {
    /// Sends the request to the broker at this address, which authorizes the caller.
    ///
    /// # Errors
    /// NOT_OWNER if that broker is gone or this one stops; the refusal of that broker.
    #[boxed]
    pub async fn relay(
        &self,
        address: &str,
        request: RelayedRequest,
    ) -> Result<RelayedAnswer, Refusal> {
        let shared = &self.shared;
        let asked = Box::pin(async {
            let mut peer = shared.peers.kafka(address, &self.connection.tenant()).await?;
            let answer = peer.call(relayed(shared, request, &self.connection)).await;
            answer.map_err(|status| shared.peers.failed(address, &status))
        });
        // A lost host never answers, and no deadline fits: a request may rightly wait for minutes.
        let answer = tokio::select! {
            biased;
            answer = asked => answer?.into_inner(),
            () = shared.draining.started() => return Err(Refusal::new(Reason::NotOwner, "the broker is stopping")),
            () = unregistered(shared, address) => {
                return Err(Refusal::new(Reason::NotOwner, format!("the broker at {address} is gone")));
            }
        };
        shared.metrics.relayed.inc();
        shared.metrics.relayed_bytes.inc_by(answer.body.len() as u64);
        Ok(answer)
    }
}

/// One connection's streams of batches to other brokers, by address. Each stream keeps the order of its batches.
#[derive(Debug, Default)]
pub struct BatchRelay(BTreeMap<String, RelayStream>);

#[derive(Clone, Debug)]
struct RelayStream {
    batches: mpsc::Sender<RelayedBatch>,
    receipts: Receipts,
}

/// Each batch reads the next receipt in order. None once a receipt is missing: later ones would match the wrong batch.
type Receipts = Arc<Mutex<Option<Streaming<RelayedReceipt>>>>;

/// A batch on its way to the owner.
#[derive(Debug)]
pub struct Relaying {
    shared: SharedContext,
    owner: Owner,
    receipts: Receipts,
}

impl RelayStream {
    async fn open(session: &Session, address: &str) -> Result<Self, Refusal> {
        let Session { shared, connection } = session;
        let (batches, mut queued) = mpsc::channel(1);
        let queued = stream::poll_fn(move |context| queued.poll_recv(context));
        let request = relayed(shared, queued, connection);
        let opened = shared.peers.kafka(address, &connection.tenant()).await?.append(request).await;
        let receipts = opened.map_err(|status| shared.peers.failed(address, &status))?.into_inner();
        shared.metrics.relayed.inc();
        Ok(Self { batches, receipts: Arc::new(Mutex::new(Some(receipts))) })
    }

    fn is_broken(&self) -> bool {
        self.batches.is_closed() || self.receipts.try_lock().is_ok_and(|stream| stream.is_none())
    }
}

impl BatchRelay {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns once the batch is queued on the stream. Receipts must be awaited in the order of these calls.
    ///
    /// # Errors
    /// NOT_OWNER; MESSAGE_TOO_LARGE during an upgrade. Nothing was stored.
    pub async fn send(
        &mut self,
        session: &Session,
        owner: Owner,
        batch: RelayedBatch,
    ) -> Result<Relaying, Refusal> {
        let (shared, bytes) = (&session.shared, batch.batch.len());
        // An older owner would end the stream, and the client would retry for ever.
        if bytes > OLDER_BODY_BYTES_MAX && shared.feature_level.get() < KAFKA_APPLICATIONS_SINCE {
            let message = format!(
                "the batch has {bytes} bytes, and brokers relay at most {OLDER_BODY_BYTES_MAX} below feature level \
                 {KAFKA_APPLICATIONS_SINCE}; send smaller batches, or finish the upgrade"
            );
            return session.counted(Err(Refusal::new(Reason::MessageTooLarge, message)));
        }
        self.0.retain(|_, stream| !stream.is_broken());
        shared.metrics.relayed_bytes.inc_by(bytes as u64);
        let send = async {
            let stream = match self.0.get(&owner.address) {
                Some(stream) => stream.clone(),
                None => RelayStream::open(session, &owner.address).await?,
            };
            let is_sent = stream.batches.send(batch).await.is_ok();
            Ok(is_sent.then_some(stream))
        };
        let send = shared.ownership.while_there((owner.segment, &owner.address), send);
        let Ok(Ok(Some(stream))) = timeout(shared.config.limits.unary_deadline, send).await else {
            return Err(Refusal::new(
                Reason::NotOwner,
                "the segment's owner is not accepting batches; retry",
            ));
        };
        let receipts = Arc::clone(&stream.receipts);
        self.0.insert(owner.address.clone(), stream);
        Ok(Relaying { shared: Arc::clone(shared), owner, receipts })
    }
}

impl Relaying {
    /// The owner's answer, which may be a refusal in the protocol's terms.
    ///
    /// # Errors
    /// DEADLINE_EXCEEDED: the batch may be stored.
    pub async fn receipt(self) -> Result<RelayedReceipt, Refusal> {
        let Self { shared, owner, receipts } = self;
        let unknown = || {
            let message = "the segment's owner did not answer; the batch may be stored";
            Refusal::new(Reason::DeadlineExceeded, message)
        };
        let mut receipts = receipts.lock().await;
        let mut stream = receipts.take().ok_or_else(unknown)?;
        let next = stream.message().map(Ok);
        let next = shared.ownership.while_there((owner.segment, &owner.address), next);
        let Ok(Ok(Ok(Some(receipt)))) = timeout(shared.config.limits.unary_deadline, next).await
        else {
            return Err(unknown());
        };
        *receipts = Some(stream);
        Ok(receipt)
    }
}

/// The gRPC service that takes relayed requests from other brokers.
pub struct RelayService {
    core: CoreHandle,
    target: Arc<dyn RelayTarget>,
}

impl std::fmt::Debug for RelayService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RelayService").finish_non_exhaustive()
    }
}

impl RelayService {
    pub fn server(core: CoreHandle, target: Arc<dyn RelayTarget>) -> KafkaRelayServer<Self> {
        let bytes_max = target.body_bytes_max() + REQUEST_BYTES_MAX;
        KafkaRelayServer::new(Self { core, target }).max_decoding_message_size(bytes_max)
    }

    /// The session of the caller in whose name the other broker asks.
    fn session<T>(&self, request: &Request<T>) -> Result<Session, Refusal> {
        let session = self.core.session_of(request.extensions());
        if !session.is_relayed() {
            let message = "only brokers of the cluster may relay";
            return Err(Refusal::new(Reason::PermissionDenied, message));
        }
        session.connection.count_for(session.connection.tenant())?;
        Ok(session)
    }
}

#[tonic::async_trait]
impl KafkaRelay for RelayService {
    async fn call(
        &self,
        request: Request<RelayedRequest>,
    ) -> Result<Response<RelayedAnswer>, Status> {
        let refused = |refusal| self.core.shared.refused(refusal);
        let session = self.session(&request).map_err(refused)?;
        let answer = Arc::clone(&self.target).call(session, request.into_inner()).await;
        Ok(Response::new(answer.map_err(refused)?))
    }

    type AppendStream = BoxStream<'static, Result<RelayedReceipt, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<RelayedBatch>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let (shared, target) = (Arc::clone(&self.core.shared), Arc::clone(&self.target));
        let session = self.session(&request).map_err(|refusal| shared.refused(refusal))?;
        let batches =
            request.into_inner().take_until(async move { shared.draining.started().await });
        let batches = batches.scan((), |(), batch| std::future::ready(batch.ok()));
        let ordered = batches.then(move |batch| Arc::clone(&target).append(session.clone(), batch));
        Ok(Response::new(ordered.buffered(IN_FLIGHT_MAX).map(Ok).boxed()))
    }
}
