//! Keeps the payloads of diskless topics out of the traffic between brokers (DL6).
//!
//! ```text
//! client ─► broker: stages the payload ─ reference ─► owner: resolves it
//! client ◄─ broker: resolves it        ◄ reference ── owner: finds the payload among those that it knows to be staged
//! ```
//! The calling broker sends a header, which all brokers know from [`Feature::Diskless`] on. The payload fields of that call or stream then
//! have the encoding of `form`, in both directions. A stream has the header whatever its topic's policy, which may change. Both ends convert
//! at the transport, so no other code sees a reference. A payload without one travels whole.

mod carriers;
mod form;
mod overlap;
mod peer;
mod pieces;
mod sources;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt};
use geminga_base::errors::Refusal;
use geminga_connections::limits::TenantAccount;
use geminga_managed_ledger::staging::PAYLOAD_BYTES_MIN;
use geminga_proto::{
    Feature,
    ids::{SegmentId, TopicId},
    internal::v1::KafkaBatch,
    v1::PublishFrame,
};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Request, metadata::MetadataMap};

use self::overlap::{FrameStep, in_order};
pub(crate) use self::sources::DeliverySources;
pub use self::{
    carriers::PayloadCarrier,
    peer::{RESOLVE_MAX, ReferencePeer},
};
use super::streams::try_charge;
use crate::{
    Session,
    context::{BrokerContext, SharedContext},
};

/// Its value is the id of the topic that the replies are about.
const HEADER: &str = "geminga-references";
/// Its value is the number of their segment, if they are deliveries.
const SEGMENT_HEADER: &str = "geminga-references-segment";
/// The fact in the refusal for a reference that could not be resolved.
const UNRESOLVED: &str = "unresolved_reference";
/// After such a refusal the topic's payloads travel whole for this long, so that a retry does not fail in the same way.
const SUSPENDED_FOR: Duration = Duration::from_secs(30);

/// The topics for which this broker neither sends references nor asks for them, each until a time.
#[derive(Default)]
pub(crate) struct SuspendedTopics(Mutex<BTreeMap<TopicId, Instant>>);

impl BrokerContext {
    fn knows_references(&self) -> bool {
        self.ownership.managed().staging().is_some()
            && self.feature_level.get() >= Feature::Diskless.level()
    }

    pub(super) fn is_suspended(&self, topic: TopicId) -> bool {
        self.suspended_topics.0.lock().get(&topic).is_some_and(|until| Instant::now() < *until)
    }

    fn uses_references(&self, topic: TopicId) -> bool {
        self.knows_references() && self.is_diskless_id(topic) && !self.is_suspended(topic)
    }

    fn suspend_references(&self, topic: TopicId) {
        let (mut all, now) = (self.suspended_topics.0.lock(), Instant::now());
        all.retain(|_, until| now < *until);
        if all.insert(topic, now + SUSPENDED_FOR).is_none() {
            tracing::warn!(
                topic = topic.0,
                "a staged payload cannot be read; relaying the topic's payloads whole for a while"
            );
        }
    }

    /// Takes note of the refusal that has ended a relayed call or stream.
    pub fn note_relay_refusal(&self, topic: TopicId, refusal: &Refusal) {
        if refusal.fact(UNRESOLVED).is_some() {
            self.suspend_references(topic);
        }
    }
}

impl Session {
    /// As [`ReferencePeer::of`].
    pub fn reference_peer(&self, headers: &MetadataMap) -> Result<Option<ReferencePeer>, Refusal> {
        self.counted(ReferencePeer::of(&self.shared, &self.connection, headers))
    }

    /// The frames of the caller's stream, with their payloads.
    pub fn resolve_frames<F: PayloadCarrier>(
        &self,
        peer: Option<ReferencePeer>,
        frames: crate::InboundFrames<F>,
    ) -> crate::InboundFrames<F> {
        match peer {
            Some(peer) => peer.resolve_frames(self.connection.clone(), frames),
            None => frames,
        }
    }

    /// Whether this broker should read the topic's payloads by itself, and not get them from an owner.
    #[must_use]
    pub fn uses_references(&self, topic: TopicId) -> bool {
        self.shared.uses_references(topic)
    }

    /// Such a read has failed: [`Self::uses_references`] is false for a while.
    pub fn suspend_references(&self, topic: TopicId) {
        self.shared.suspend_references(topic);
    }
}

/// The calling broker's side of the agreement for one call or stream.
#[derive(Clone, Copy, Debug)]
pub struct ReferenceAgreement(Option<TopicId>);

impl ReferenceAgreement {
    pub fn new(shared: &BrokerContext, topic: TopicId) -> Self {
        Self(shared.knows_references().then_some(topic))
    }

    pub(super) fn unless(self, is_declined: bool) -> Self {
        Self(self.0.filter(|_| !is_declined))
    }

    /// Marks the request.
    pub fn mark<T>(self, mut request: Request<T>) -> Request<T> {
        if let Some(topic) = self.0 {
            request.metadata_mut().insert(HEADER, topic.0.into());
        }
        request
    }

    /// Marks a request for deliveries of this segment.
    pub(super) fn mark_for<T>(self, id: SegmentId, mut request: Request<T>) -> Request<T> {
        if self.0.is_some() {
            request.metadata_mut().insert(SEGMENT_HEADER, id.segment.into());
        }
        self.mark(request)
    }

    pub(super) fn owner(self, shared: &SharedContext, address: &str) -> Option<ReferencePeer> {
        self.0.map(|topic| ReferencePeer::owner(shared, address, topic))
    }

    /// The frames of a publish stream, as its owner gets them. A payload that the budget has no space for travels whole: staged
    /// one at a time, each would wait for an upload of its own.
    pub(super) fn stage_frames<I: Stream<Item = Result<PublishFrame, Refusal>> + Unpin>(
        self,
        shared: SharedContext,
        (id, tenant): (SegmentId, TenantAccount),
        frames: I,
    ) -> impl Stream<Item = Result<PublishFrame, Refusal>> + Unpin {
        let (budget, limits) = (shared.relay_bytes.to_owner.clone(), &shared.config.limits);
        let (window_bytes, batch_bytes_max) = (limits.publish_window_bytes, limits.batch_bytes_max);
        let charge = move |bytes| try_charge(&tenant, &budget, bytes);
        in_order(frames, window_bytes, charge.clone(), move |frame| {
            // The owner refuses a larger one.
            let fits = |bytes: u64| bytes <= batch_bytes_max && charge(bytes).is_some();
            self.step(&shared, id, frame, fits)
        })
    }

    /// The batches of a connection, as their owner gets them. Their requests have checked their sizes, and hold their memory.
    pub fn stage_batches<I: Stream<Item = (SegmentId, KafkaBatch)> + Unpin>(
        self,
        shared: SharedContext,
        batches: I,
    ) -> impl Stream<Item = KafkaBatch> + Unpin {
        let (bytes_max, metric) =
            (shared.config.limits.connection_bytes_max, shared.metrics.relayed_bytes.clone());
        let step =
            move |(id, batch): (SegmentId, KafkaBatch)| self.step(&shared, id, batch, |_| true);
        // Staging has no errors.
        let staged = in_order(batches.map(Ok), bytes_max, |_| Some(()), step);
        staged.filter_map(|batch| std::future::ready(batch.ok())).inspect(move |sent| {
            metric.inc_by(sent.batch.len() as u64);
        })
    }

    /// A payload is uploaded only if its size `fits`.
    fn step<F: PayloadCarrier>(
        self,
        shared: &SharedContext,
        id: SegmentId,
        mut frame: F,
        fits: impl FnOnce(u64) -> bool,
    ) -> FrameStep<F> {
        if self.0.is_none() {
            return FrameStep::Ready(frame);
        }
        let bytes = payload_bytes(&mut frame);
        if bytes < PAYLOAD_BYTES_MIN as u64 || !shared.uses_references(id.topic) || !fits(bytes) {
            frame.payloads().for_each(|payload| form::write(payload, None));
            return FrameStep::Ready(frame);
        }
        let (shared, bytes) = (Arc::clone(shared), frame.encoded_len() as u64);
        let staged = async move {
            stage(&shared, id, &mut frame).await;
            Ok(frame)
        };
        FrameStep::Waits(bytes, staged.boxed())
    }
}

/// Makes one call to the owner at this address, and counts its payload bytes.
pub(super) async fn call_owner<Q, R, A>(
    shared: &SharedContext,
    (id, address): (SegmentId, &str),
    mut request: Request<Q>,
    call: impl FnOnce(Request<Q>) -> A,
) -> Result<R, Refusal>
where
    Q: PayloadCarrier,
    R: PayloadCarrier,
    A: Future<Output = Result<R, Refusal>>,
{
    let is_agreed = request.get_ref().moves_payloads() && shared.uses_references(id.topic);
    let agreement = ReferenceAgreement(is_agreed.then_some(id.topic));
    if is_agreed {
        Box::pin(stage(shared, id, request.get_mut())).await;
    }
    shared.metrics.relayed_bytes.inc_by(payload_bytes(request.get_mut()));
    let note = |refusal: &Refusal| shared.note_relay_refusal(id.topic, refusal);
    let mut reply = call(agreement.mark_for(id, request)).await.inspect_err(note)?;
    shared.metrics.relayed_bytes.inc_by(payload_bytes(&mut reply));
    if let Some(owner) = agreement.owner(shared, address) {
        Box::pin(owner.resolve_reply(&mut reply)).await.inspect_err(note)?;
    }
    Ok(reply)
}

async fn stage<M: PayloadCarrier>(shared: &BrokerContext, id: SegmentId, message: &mut M) {
    let payload: Option<&mut Bytes> = message.payloads().next();
    let Some(payload) = payload else { return };
    let reference = match shared.ownership.managed().staging() {
        Some(staging) if payload.len() >= PAYLOAD_BYTES_MIN => {
            staging.stage(id, payload.clone()).await
        }
        _ => None,
    };
    form::write(payload, reference);
}

fn payload_bytes(message: &mut impl PayloadCarrier) -> u64 {
    message.payloads().map(|payload| payload.len() as u64).sum()
}
