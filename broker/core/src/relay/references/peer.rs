//! Resolves the references that another broker sends, and answers it with references.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, Stream, StreamExt, stream::BoxStream};
use geminga_auth::calling_broker;
use geminga_base::errors::Refusal;
use geminga_connections::{limits::TenantAccount, listener::Connection};
use geminga_managed_ledger::staging::{PAYLOAD_BYTES_MIN, Purpose, Reference};
use geminga_proto::{
    ids::{SegmentId, TopicId},
    reason::Reason,
};
use geminga_runtime::budget::ByteBudget;
use tokio::{sync::oneshot, time::timeout};
use tonic::metadata::MetadataMap;

use super::{
    HEADER, PayloadCarrier, SEGMENT_HEADER, UNRESOLVED,
    form::{self, MalformedField},
    overlap::{FrameStep, in_order},
    payload_bytes, sources,
};
use crate::{context::SharedContext, relay::streams::try_charge};

/// The longest wait for the payloads behind references. Pongs and answers to settles wait behind a delivery, so it is far below the
/// time that clients give those.
pub const RESOLVE_MAX: Duration = Duration::from_secs(5);

/// The broker at the other end of a call or stream whose payload fields may hold references.
#[derive(Clone, Debug)]
pub struct ReferencePeer {
    shared: SharedContext,
    /// None if it is not registered.
    address: Option<Arc<str>>,
    topic: TopicId,
    /// The segment whose deliveries it has asked for.
    segment: Option<u32>,
}

impl ReferencePeer {
    /// The caller of a request, if it has asked for references.
    ///
    /// # Errors
    /// PERMISSION_DENIED if that caller is no broker; INVALID_REQUEST.
    pub fn of(
        shared: &SharedContext,
        connection: &Connection,
        headers: &MetadataMap,
    ) -> Result<Option<Self>, Refusal> {
        let Some(header) = headers.get(HEADER) else { return Ok(None) };
        if !connection.is_relayed() && !connection.pass().caller.principal.is_broker() {
            let message = format!("only brokers of the cluster may send the header {HEADER}");
            return Err(Refusal::new(Reason::PermissionDenied, message));
        }
        let topic = header.to_str().ok().and_then(|text| text.parse().ok()).map(TopicId);
        let topic =
            topic.ok_or_else(|| Refusal::request(format!("{HEADER} is not a topic's id")))?;
        let address = calling_broker(headers).and_then(|name| {
            let members = shared.ownership.members();
            members.with(|view| view.brokers.get(&name).map(|it| Arc::from(it.address.as_str())))
        });
        let segment = headers.get(SEGMENT_HEADER).and_then(|it| it.to_str().ok()?.parse().ok());
        Ok(Some(Self { shared: Arc::clone(shared), address, topic, segment }))
    }

    /// The owner that this broker has called.
    pub(in crate::relay) fn owner(shared: &SharedContext, address: &str, topic: TopicId) -> Self {
        Self { shared: Arc::clone(shared), address: Some(address.into()), topic, segment: None }
    }

    /// Prepares a reply for the peer, if there is one: bytes that are known to be in a staging object give way to their reference.
    pub fn refer<M: PayloadCarrier>(peer: Option<&Self>, mut reply: M) -> M {
        let Some(Self { shared, topic, segment, .. }) = peer else { return reply };
        let id = segment.map(|segment| SegmentId { topic: *topic, segment });
        // A reference with pieces may be longer than its payload, and the peer limits their sum.
        let mut spare = referred_bytes_max(shared).saturating_sub(payload_bytes(&mut reply));
        for delivery in reply.deliveries() {
            let bytes = delivery.payload.len();
            let is_worth = bytes >= PAYLOAD_BYTES_MIN && shared.is_diskless_id(*topic);
            let staging = shared.ownership.managed().staging().filter(|_| is_worth);
            let reference = staging.and_then(|it| it.find(*topic, &delivery.payload));
            if let (None, Some(staging), Some(id)) = (reference, staging, id)
                && let Some((part, pieces)) = sources::describe(shared, &**staging, id, delivery)
                && let Some(left) = (spare + bytes as u64).checked_sub(part.length.into())
            {
                (spare, delivery.payload) = (left, form::of_pieces(part, &pieces));
            } else {
                form::write(&mut delivery.payload, reference);
            }
        }
        reply
    }

    /// Gives a request of the peer its payload.
    ///
    /// # Errors
    /// BUSY; SEGMENT_FENCED, as for a broken relay.
    pub async fn resolve_request<M: PayloadCarrier>(&self, request: &mut M) -> Result<(), Refusal> {
        let references = self.references_in(request)?;
        let charge = self.shared.publish_bytes.acquire(bytes_of(&references));
        let Ok(_permit) = timeout(self.shared.config.limits.busy_after, charge).await else {
            let message =
                "the bytes being published are at their limit; nothing of the batch was stored";
            return Err(Refusal::new(Reason::Busy, message));
        };
        self.fill(request, &references).await
    }

    /// Gives the owner's reply its payloads. They are charged as far as the budget is free: their messages may be leased already.
    pub(super) async fn resolve_reply<M: PayloadCarrier>(
        &self,
        reply: &mut M,
    ) -> Result<(), Refusal> {
        let references = self.references_in(reply)?;
        let _permit = self.shared.relay_bytes.to_client.try_acquire(bytes_of(&references));
        self.fill(reply, &references).await
    }

    /// The frames that the peer relays to this owner, with their payloads. One that cannot be resolved ends them, as a broken relay does.
    pub fn resolve_frames<F: PayloadCarrier>(
        self,
        connection: Connection,
        frames: BoxStream<'static, Result<F, Refusal>>,
    ) -> BoxStream<'static, Result<F, Refusal>> {
        let budget = self.shared.relay_bytes.to_owner.clone();
        let bytes_max = self.shared.config.limits.publish_window_bytes;
        let charge = move |bytes| try_charge(&connection.tenant(), &budget, bytes);
        in_order(frames, bytes_max, charge, move |frame| self.step(frame)).boxed()
    }

    /// As [`Self::resolve_frames`], for the replies of the owner, if there is an agreement with it.
    pub(in crate::relay) fn resolve_replies<R: PayloadCarrier>(
        peer: Option<Self>,
        (budget, bytes_max): (ByteBudget, u64),
        replies: impl Stream<Item = Result<R, Refusal>> + Unpin,
    ) -> impl Stream<Item = Result<R, Refusal>> + Unpin {
        let charge = move |bytes| try_charge(&TenantAccount::default(), &budget, bytes);
        in_order(replies, bytes_max, charge, move |reply| match &peer {
            Some(peer) => peer.step(reply),
            None => FrameStep::Ready(reply),
        })
    }

    fn step<F: PayloadCarrier>(&self, mut frame: F) -> FrameStep<F> {
        let failed =
            |refusal: Refusal| FrameStep::Waits(0, std::future::ready(Err(refusal)).boxed());
        match self.references_in(&mut frame) {
            Ok(references) if references.is_empty() => match put_back(&mut frame, Vec::new()) {
                Ok(()) => FrameStep::Ready(frame),
                Err(refusal) => failed(refusal),
            },
            Ok(references) => {
                let bytes = frame.encoded_len() as u64 + bytes_of(&references);
                FrameStep::Waits(bytes, self.clone().fill_in_task(frame, references).boxed())
            }
            Err(refusal) => failed(refusal),
        }
    }

    /// A stream is not polled while its reader is behind, and other streams may share its read of an object. So a read that is not done
    /// at once gets a task.
    async fn fill_in_task<F: PayloadCarrier>(
        self,
        mut frame: F,
        references: Vec<Reference>,
    ) -> Result<F, Refusal> {
        let shared = Arc::clone(&self.shared);
        let mut filling =
            async move { self.fill(&mut frame, &references).await.map(|()| frame) }.boxed();
        if let Some(filled) = filling.as_mut().now_or_never() {
            return filled;
        }
        let (mut sender, receiver) = oneshot::channel();
        shared.tasks.spawn("relayed reference", async move {
            let filled = tokio::select! {
                biased;
                () = sender.closed() => return,
                filled = filling => filled,
            };
            let _or_stream_has_ended = sender.send(filled);
        });
        receiver.await.unwrap_or_else(|_| Err(unresolved("the broker is stopping")))
    }

    fn references_in<M: PayloadCarrier>(&self, message: &mut M) -> Result<Vec<Reference>, Refusal> {
        let mut references = Vec::new();
        for field in message.payloads() {
            references.extend(form::reference_in(field).map_err(malformed)?);
        }
        if bytes_of(&references) > referred_bytes_max(&self.shared) {
            return Err(unresolved("it is too large"));
        }
        Ok(references)
    }

    async fn fill<M: PayloadCarrier>(
        &self,
        message: &mut M,
        references: &[Reference],
    ) -> Result<(), Refusal> {
        if references.is_empty() {
            return put_back(message, Vec::new());
        }
        let staging = self.shared.ownership.managed().staging();
        let staging = staging.ok_or_else(|| unresolved("this broker has no object storage"))?;
        let address =
            self.address.as_deref().ok_or_else(|| unresolved("its sender is not registered"))?;
        match timeout(RESOLVE_MAX, staging.resolve(references, Purpose::Relay(address))).await {
            Ok(Ok(payloads)) => put_back(message, payloads),
            Ok(Err(error)) => Err(unresolved(&error.to_string())),
            Err(_) => Err(unresolved("neither the object store nor its sender answers")),
        }
    }
}

fn put_back<M: PayloadCarrier>(
    message: &mut M,
    resolved: Vec<bytes::Bytes>,
) -> Result<(), Refusal> {
    let mut resolved = resolved.into_iter();
    message.payloads().try_for_each(|field| form::read(field, &mut resolved)).map_err(malformed)
}

/// The most bytes behind the references of one message. A read ends with the batch that exceeds its limit.
fn referred_bytes_max(shared: &SharedContext) -> u64 {
    2 * shared.config.limits.frame_bytes_max() as u64
}

fn bytes_of(references: &[Reference]) -> u64 {
    references.iter().map(|reference| u64::from(reference.length)).sum()
}

fn malformed(_: MalformedField) -> Refusal {
    unresolved("its reference is malformed")
}

fn unresolved(why: &str) -> Refusal {
    let message = format!("a payload that another broker has staged cannot be read: {why}");
    Refusal::new(Reason::SegmentFenced, message).with(UNRESOLVED, true)
}
