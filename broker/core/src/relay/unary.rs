//! Relays a single publish, settle, pull or peek call to the segment's owner.

use futures::future::BoxFuture;
use geminga_base::errors::{Refusal, not_owner};
use geminga_connections::{limits::ResourcePool, listener::Connection, peers::PeerChannel};
use geminga_proto::{
    reason::Reason,
    v1::{
        PeekRequest, PeekResponse, PublishRequest, PublishResponse, PullRequest, PullResponse,
        SettleRequest, SettleResponse, subscriber_client::SubscriberClient,
    },
};
use geminga_runtime::boxed;
use tokio::time::timeout;

use super::{
    RemoteSegment,
    ask::relay_to_owner,
    references::{PayloadCarrier, call_owner},
    relayed,
};
use crate::context::SharedContext;

type Subscribers = SubscriberClient<PeerChannel>;

/// Brokers that one call is relayed to, one after the other, while each says that it is not the owner.
const OWNERS_MAX: u32 = 5;

/// Relays a batch. Its segment is named, so that the owner does not route it again.
///
/// # Errors
/// The owner's refusal; BUSY if the byte budget is used up; SEGMENT_LOADING if the owner cannot be reached; NOT_OWNER if the call
/// was already relayed; DEADLINE_EXCEEDED if the outcome is unknown.
#[boxed]
pub async fn publish(
    shared: &SharedContext,
    connection: &Connection,
    segment: RemoteSegment,
    request: PublishRequest,
) -> Result<PublishResponse, Refusal> {
    let id = segment.id;
    let request = PublishRequest { segment: Some(id.segment), ..request };
    let bytes = request.batch.as_ref().map_or(0, |batch| batch.payload.len() as u64);
    let reserve = async {
        (
            connection.tenant().take(ResourcePool::RelayBytes, bytes).await,
            shared.relay_bytes.to_owner.acquire(bytes).await,
        )
    };
    let Ok(_permit) = timeout(shared.config.limits.busy_after, reserve).await else {
        let message = "the bytes being relayed are at their limit; nothing of the batch was stored";
        return Err(Refusal::new(Reason::Busy, message));
    };
    relay_call(shared, connection, segment, |address| {
        let request = relayed(shared, request.clone(), connection);
        async move {
            let address = address.as_str();
            let mut client = shared.peers.publisher(address, &connection.tenant()).await?;
            let call = |request: tonic::Request<PublishRequest>| async move {
                let answer = client.publish(request).await.map(tonic::Response::into_inner);
                answer.map_err(|status| shared.peers.failed(address, &status))
            };
            call_owner(shared, (id, address), request, call).await
        }
    })
    .await
}

/// Relays a settle.
///
/// # Errors
/// As [`publish`].
#[boxed]
pub async fn settle(
    shared: &SharedContext,
    connection: &Connection,
    segment: RemoteSegment,
    request: SettleRequest,
) -> Result<SettleResponse, Refusal> {
    let call = |mut client: Subscribers, request| async move { client.settle(request).await };
    at_subscriber(shared, connection, segment, request, call).await
}

/// Relays a pull, with its segment named. The call may outlive its caller.
///
/// # Errors
/// As [`publish`].
pub fn pull(
    shared: &SharedContext,
    connection: &Connection,
    segment: RemoteSegment,
    request: PullRequest,
) -> BoxFuture<'static, Result<PullResponse, Refusal>> {
    let (shared, connection) = (shared.clone(), connection.clone());
    Box::pin(async move {
        let call = |mut client: Subscribers, request| async move { client.pull(request).await };
        at_subscriber(&shared, &connection, segment, request, call).await
    })
}

/// Relays a peek.
///
/// # Errors
/// As [`publish`].
#[boxed]
pub async fn peek(
    shared: &SharedContext,
    connection: &Connection,
    segment: RemoteSegment,
    request: PeekRequest,
) -> Result<PeekResponse, Refusal> {
    let call = |mut client: Subscribers, request| async move { client.peek(request).await };
    at_subscriber(shared, connection, segment, request, call).await
}

/// Calls the owner's `Subscriber` service.
async fn at_subscriber<Q, T, A>(
    shared: &SharedContext,
    connection: &Connection,
    segment: RemoteSegment,
    request: Q,
    call: impl Fn(Subscribers, tonic::Request<Q>) -> A,
) -> Result<T, Refusal>
where
    Q: Clone + PayloadCarrier,
    T: PayloadCarrier,
    A: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
{
    let id = segment.id;
    relay_call(shared, connection, segment, |address| {
        let request = relayed(shared, request.clone(), connection);
        let call = &call;
        async move {
            let address = address.as_str();
            let client = shared.peers.subscriber(address, &connection.tenant()).await?;
            let call = |request: tonic::Request<Q>| async move {
                let answer = call(client, request).await.map(tonic::Response::into_inner);
                answer.map_err(|status| shared.peers.failed(address, &status))
            };
            call_owner(shared, (id, address), request, call).await
        }
    })
    .await
}

async fn relay_call<T, A>(
    shared: &SharedContext,
    connection: &Connection,
    segment: RemoteSegment,
    call: impl Fn(String) -> A,
) -> Result<T, Refusal>
where
    A: Future<Output = Result<T, Refusal>>,
{
    let id = segment.id;
    if connection.is_relayed() {
        return Err(not_owner(id, &segment.owner));
    }
    // The pull itself may wait as long as the deadline.
    let (call, deadline) = (&call, shared.config.limits.unary_deadline * 2);
    let answer = relay_to_owner(shared, segment, OWNERS_MAX, |address| async move {
        let message = "the owner did not answer in time; the call may still take effect";
        let answer = timeout(deadline, Box::pin(call(address))).await;
        answer.unwrap_or_else(|_| Err(Refusal::new(Reason::DeadlineExceeded, message)))
    });
    let response = answer.await?;
    shared.metrics.relayed.inc();
    Ok(response)
}
