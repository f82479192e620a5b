//! Relays a protocol's own requests and batches to another broker, in the caller's name (S2).
//!
//! The core does not decode them. They travel by the RPC `KafkaRelay`, which keeps its name for rolling upgrades.

use std::{collections::BTreeMap, pin::pin, sync::Arc, task::Poll};

use futures::{
    FutureExt, StreamExt, TryStreamExt,
    future::{BoxFuture, Shared},
    stream,
    stream::BoxStream,
};
use geminga_base::{
    config::REQUEST_BYTES_MAX,
    errors::{Refusal, of_peer},
};
use geminga_catalog::Topic;
use geminga_core::{
    BoxedCall, CoreHandle, OwningBroker, Session,
    context::SharedContext,
    relay::{ends::unregistered, references::ReferenceAgreement, relayed},
};
use geminga_ownership::{Segment, unless_gone};
pub use geminga_proto::internal::v1::{
    KafkaAnswer as RelayedAnswer, KafkaAppended as RelayedReceipt, KafkaBatch as RelayedBatch,
    KafkaCall as RelayedRequest, OmittedRun, StoredRun,
};
use geminga_proto::{
    Feature,
    ids::{SegmentId, TopicId},
    internal::v1::kafka_relay_server::{KafkaRelay, KafkaRelayServer},
    names::TopicName,
    reason::Reason,
};
use geminga_runtime::boxed;
use prost::Message;
use tokio::{
    sync::{Mutex, mpsc, oneshot},
    time::timeout,
};
use tonic::{Request, Response, Status, Streaming};

use crate::{Publishing, producer::TopicPublisher};

/// Batches of one stream that the owner has taken and not answered.
const IN_FLIGHT_MAX: usize = 256;
/// An owner stops reading ahead on a stream when it has this many bytes to route.
const ROUTED_BYTES_MAX: usize = 32 << 10;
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
    ) -> BoxedCall<'static, RelayedAnswer>;

    /// Resolves when the batch is queued in order, with the future of its receipt.
    fn append<'a>(
        self: Arc<Self>,
        session: Session,
        publisher: Result<TopicPublisher<'a>, Refusal>,
        batch: RelayedBatch,
    ) -> BoxFuture<'a, BoxFuture<'static, RelayedReceipt>>;
}

impl Publishing {
    /// Sends the request to the broker at this address, which authorizes the caller.
    ///
    /// # Errors
    /// NOT_OWNER if that broker is gone or this one stops; the refusal of that broker.
    #[boxed]
    pub async fn relay(
        &self,
        session: &Session,
        address: &str,
        request: RelayedRequest,
    ) -> Result<RelayedAnswer, Refusal> {
        let shared = &self.core;
        let asked = Box::pin(async {
            let mut peer = shared.peers.kafka(address, &session.connection.tenant()).await?;
            let answer = peer.call(relayed(shared, request, &session.connection)).await;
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
    batches: mpsc::Sender<(SegmentId, RelayedBatch)>,
    receipts: Receipts,
    owner: OwnerWatch,
}

/// Resolves when the owner has lost its lease: a lost host never answers. The batches of a stream share it.
#[derive(Clone, Debug)]
struct OwnerWatch(Shared<BoxFuture<'static, ()>>);

impl OwnerWatch {
    fn new(shared: &SharedContext, owner: &OwningBroker) -> Self {
        let (members, address) = (shared.ownership.members().clone(), owner.address.clone());
        let bundle = owner.segment.bundle(shared.catalog.bundles());
        Self(async move { members.gone(bundle, &address).await }.boxed().shared())
    }
}

/// Each batch reads the next receipt in order. None once a receipt is missing: later ones would match the wrong batch.
type Receipts = Arc<Mutex<Option<Streaming<RelayedReceipt>>>>;

/// A batch on its way to the owner.
#[derive(Debug)]
pub struct PendingRelay {
    shared: SharedContext,
    topic: TopicId,
    owner: OwnerWatch,
    receipts: Receipts,
}

impl RelayStream {
    #[boxed]
    async fn open(
        shared: &SharedContext,
        session: &Session,
        to: &OwningBroker,
        owner: OwnerWatch,
    ) -> Result<Self, Refusal> {
        let (connection, OwningBroker { segment, address }) = (&session.connection, to);
        let (batches, mut queued) = mpsc::channel(1);
        let queued = stream::poll_fn(move |context| queued.poll_recv(context));
        let agreement = ReferenceAgreement::new(shared, segment.topic);
        let staged = agreement.stage_batches(Arc::clone(shared), queued);
        let request = agreement.mark(relayed(shared, staged, connection));
        let opened = shared.peers.kafka(address, &connection.tenant()).await?.append(request).await;
        let receipts = opened.map_err(|status| shared.peers.failed(address, &status))?.into_inner();
        shared.metrics.relayed.inc();
        Ok(Self { batches, receipts: Arc::new(Mutex::new(Some(receipts))), owner })
    }

    fn is_broken(&self) -> bool {
        self.batches.is_closed()
            || self.owner.0.peek().is_some()
            || self.receipts.try_lock().is_ok_and(|stream| stream.is_none())
    }
}

impl BatchRelay {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns once the batch is queued on the stream, which stages those of diskless topics together. Receipts must be awaited in the order of these calls.
    ///
    /// # Errors
    /// NOT_OWNER; MESSAGE_TOO_LARGE during an upgrade. Nothing was stored.
    pub async fn send(
        &mut self,
        publishing: &Publishing,
        session: &Session,
        owner: OwningBroker,
        batch: RelayedBatch,
    ) -> Result<PendingRelay, Refusal> {
        let (shared, bytes) = (&publishing.core, batch.batch.len());
        // An older owner would end the stream, and the client would retry for ever.
        if bytes > OLDER_BODY_BYTES_MAX
            && shared.feature_level.get() < Feature::KafkaApplications.level()
        {
            let message = format!(
                "the batch has {bytes} bytes, and brokers relay at most {OLDER_BODY_BYTES_MAX} below feature level \
                 {level}; send smaller batches, or finish the upgrade",
                level = Feature::KafkaApplications.level()
            );
            return session.counted(Err(Refusal::new(Reason::MessageTooLarge, message)));
        }
        self.0.retain(|_, stream| !stream.is_broken());
        let open = self.0.get(&owner.address).cloned();
        let watch = match &open {
            Some(stream) => stream.owner.clone(),
            None => OwnerWatch::new(shared, &owner),
        };
        let owner_of_stream = watch.clone();
        let send = pin!(async {
            let stream = match open {
                Some(stream) => stream,
                None => RelayStream::open(shared, session, &owner, owner_of_stream).await.ok()?,
            };
            let is_sent = stream.batches.send((owner.segment, batch)).await.is_ok();
            is_sent.then_some(stream)
        });
        let send = unless_gone(watch.0.clone(), send);
        let Ok(Some(Some(stream))) = timeout(shared.config.limits.unary_deadline, send).await
        else {
            return Err(Refusal::new(
                Reason::NotOwner,
                "the segment's owner is not accepting batches; retry",
            ));
        };
        let receipts = Arc::clone(&stream.receipts);
        self.0.insert(owner.address.clone(), stream);
        Ok(PendingRelay {
            shared: Arc::clone(shared),
            topic: owner.segment.topic,
            owner: watch,
            receipts,
        })
    }
}

impl PendingRelay {
    /// The owner's answer, which may be a refusal in the protocol's terms.
    ///
    /// # Errors
    /// DEADLINE_EXCEEDED: the batch may be stored.
    pub async fn receipt(self) -> Result<RelayedReceipt, Refusal> {
        let Self { shared, topic, owner, receipts } = self;
        let unknown = || {
            let message = "the segment's owner did not answer; the batch may be stored";
            Refusal::new(Reason::DeadlineExceeded, message)
        };
        let mut receipts = receipts.lock().await;
        let mut stream = receipts.take().ok_or_else(unknown)?;
        let next = unless_gone(owner.0, stream.next());
        let Ok(Some(Some(answer))) = timeout(shared.config.limits.unary_deadline, next).await
        else {
            return Err(unknown());
        };
        let receipt = answer.map_err(|status| {
            if let Some(refusal) = of_peer(&status) {
                shared.note_relay_refusal(topic, &refusal);
            }
            unknown()
        })?;
        *receipts = Some(stream);
        Ok(receipt)
    }
}

/// The gRPC service that takes relayed requests from other brokers.
pub struct RelayService {
    core: CoreHandle,
    publishing: Arc<Publishing>,
    target: Arc<dyn RelayTarget>,
}

impl std::fmt::Debug for RelayService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RelayService").finish_non_exhaustive()
    }
}

impl RelayService {
    pub fn server(
        core: CoreHandle,
        publishing: Arc<Publishing>,
        target: Arc<dyn RelayTarget>,
    ) -> KafkaRelayServer<Self> {
        let bytes_max = target.body_bytes_max() + REQUEST_BYTES_MAX;
        KafkaRelayServer::new(Self { core, publishing, target })
            .max_decoding_message_size(bytes_max)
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
        let refused = |refusal| self.publishing.core.refused(refusal);
        let session = self.session(&request).map_err(refused)?;
        let answer = Arc::clone(&self.target).call(session, request.into_inner()).await;
        Ok(Response::new(answer.map_err(refused)?))
    }

    type AppendStream = BoxStream<'static, Result<RelayedReceipt, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<RelayedBatch>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let (shared, target) = (Arc::clone(&self.publishing.core), Arc::clone(&self.target));
        let session = self.session(&request).map_err(|refusal| shared.refused(refusal))?;
        let peer = session.reference_peer(request.metadata())?;
        let batches = request.into_inner().map_err(|status| geminga_core::unreadable(&status));
        let batches = session.resolve_frames(peer, batches.boxed());
        let batches = batches.take_until(async move { shared.draining.started().await });
        // The reason for an early end follows the receipts of the batches before it.
        let (failure, mut failed) = oneshot::channel::<Refusal>();
        let batches = batches.scan(Some(failure), |failure, batch| {
            std::future::ready(
                batch.map_err(|why| failure.take().map(|to| to.send(why).is_ok())).ok(),
            )
        });
        let end = stream::poll_fn(move |_| {
            Poll::Ready(failed.try_recv().ok().map(|why| Err(why.into())))
        });
        let publishing = Arc::clone(&self.publishing);
        let ordered = runs(batches.boxed()).flat_map(move |run| {
            append_run(Arc::clone(&publishing), Arc::clone(&target), session.clone(), run)
                .flatten_stream()
        });
        Ok(Response::new(ordered.buffered(IN_FLIGHT_MAX).map(Ok).chain(end).boxed()))
    }
}

/// Groups the consecutive batches of a topic that have arrived. It never waits for more, and no run is empty.
fn runs(batches: BoxStream<'static, RelayedBatch>) -> BoxStream<'static, Vec<RelayedBatch>> {
    let mut batches = batches.fuse();
    let arrived = stream::poll_fn(move |context| {
        let (mut runs, mut bytes) = (Vec::<Vec<RelayedBatch>>::new(), 0);
        while bytes < ROUTED_BYTES_MAX {
            let batch = match batches.poll_next_unpin(context) {
                Poll::Ready(Some(batch)) => batch,
                _ if !runs.is_empty() => break,
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Pending => return Poll::Pending,
            };
            bytes += size_of::<RelayedBatch>() + batch.encoded_len();
            match runs.last_mut().filter(|run| run[0].topic == batch.topic) {
                Some(run) => run.push(batch),
                None => runs.push(vec![batch]),
            }
        }
        Poll::Ready(Some(stream::iter(runs)))
    });
    arrived.flatten().boxed()
}

/// Authorizes and routes a run at once. The stream queues its batches one by one, so that no receipt waits for a later batch.
async fn append_run(
    publishing: Arc<Publishing>,
    target: Arc<dyn RelayTarget>,
    session: Session,
    run: Vec<RelayedBatch>,
) -> BoxStream<'static, BoxFuture<'static, RelayedReceipt>> {
    let topic = topic_of(&publishing, &session, &run).await;
    let found = match &topic {
        Ok(topic) => {
            let id = |batch: &RelayedBatch| SegmentId { topic: topic.id, segment: batch.segment };
            publishing.core.ownership.used_all(&run.iter().map(id).collect::<Vec<_>>())
        }
        Err(_) => vec![None; run.len()],
    };
    let queued = stream::iter(run.into_iter().zip(found)).then(move |(batch, segment)| {
        append_one(
            Arc::clone(&publishing),
            Arc::clone(&target),
            session.clone(),
            topic.clone(),
            segment,
            batch,
        )
    });
    queued.boxed()
}

async fn append_one(
    publishing: Arc<Publishing>,
    target: Arc<dyn RelayTarget>,
    session: Session,
    topic: Result<Arc<Topic>, Refusal>,
    segment: Option<Arc<Segment>>,
    batch: RelayedBatch,
) -> BoxFuture<'static, RelayedReceipt> {
    let publisher = topic.map(|topic| publishing.authorized_publisher(&session, topic, segment));
    target.append(session.clone(), publisher, batch).await
}

async fn topic_of(
    publishing: &Arc<Publishing>,
    session: &Session,
    run: &[RelayedBatch],
) -> Result<Arc<Topic>, Refusal> {
    let highest = run.iter().map(|batch| batch.segment).fold(0, u32::max);
    let name = TopicName::parse(&run[0].topic)?;
    Ok(publishing.publisher(session, &name, highest).await?.topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_that_have_arrived_are_routed_once_for_each_topic_in_order_and_in_bounded_memory() {
        let batch = |topic: &str, segment: u32, bytes: usize| RelayedBatch {
            topic: topic.into(),
            segment,
            batch: vec![0_u8; bytes].into(),
            ..RelayedBatch::default()
        };
        let expected: [Vec<RelayedBatch>; 4] = [
            (0..100).map(|segment| batch("a", segment, 100)).collect(),
            vec![batch("b", 0, 1)],
            vec![batch("a", 0, ROUTED_BYTES_MAX)],
            vec![batch("a", 1, 1)],
        ];
        let mut found = runs(stream::iter(expected.concat()).chain(stream::pending()).boxed());
        for run in expected {
            assert_eq!(found.next().now_or_never(), Some(Some(run)));
        }
        assert_eq!(found.next().now_or_never(), None);
        assert_eq!(runs(stream::empty().boxed()).next().now_or_never(), Some(None));
    }
}
