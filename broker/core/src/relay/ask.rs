//! Requests from lifecycle steps and the admin API to a segment. They run here if this broker owns it, and otherwise at its owner.

use std::{pin::pin, time::Duration};

use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use geminga_base::errors::{Refusal, loading};
use geminga_catalog::Topic;
use geminga_connections::{limits::TenantAccount, listener::Connection, peers};
use geminga_ownership::SegmentLocation;
use geminga_proto::{
    ids::SegmentId,
    internal::v1::{SegmentReply, segment_request::Verb},
    reason::Reason,
};
use geminga_runtime::boxed;
use tokio::time::{Instant, sleep, timeout};

use super::{OwnerCall, RemoteSegment, ask_all, references::call_owner, relayed};
use crate::context::{BrokerContext, SharedContext};

/// Pause before the owner is looked up again.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// Segments of one topic that are asked at a time, in one call to each owner. All of them must load within one deadline.
const SEGMENTS_AT_ONCE: usize = 128;

/// Asks the owner of a segment, here or elsewhere; waits while the segment is being moved or recovered.
///
/// # Errors
/// The owner's refusal; SEGMENT_LOADING if the owner is not reached within the load deadline.
pub fn ask<C: OwnerCall>(
    context: &SharedContext,
    id: SegmentId,
    call: C,
) -> impl Future<Output = Result<C::Reply, Refusal>> + Send {
    // With a function pointer, calls that have the same type of reply share one future.
    send(context, id, call.into_verb()).map_ok(C::read_reply as fn(_) -> _)
}

/// As [`ask`], on behalf of a caller if there is one. The request then uses its tenant's connection to the owner.
pub async fn ask_for<C: OwnerCall>(
    context: &SharedContext,
    caller: Option<&Connection>,
    id: SegmentId,
    call: C,
) -> Result<C::Reply, Refusal> {
    let Some(caller) = caller else { return ask(context, id, call).await };
    let verb = &call.into_verb();
    let reply = at_owner(context, id, |address| async move {
        let Some(address) = address else { return context.perform_here(id, verb).await };
        let request = relayed(context, peers::request(id, verb.clone()), caller);
        let call = |request| context.peers.ask_in(&address, caller.tenant(), request);
        call_owner(context, (id, &address), request, call).await
    });
    Box::pin(reply).await.map(C::read_reply)
}

/// The replies of the owners of all segments, or the first refusal.
pub fn ask_each<C: OwnerCall<Reply: Send> + Send>(
    context: &SharedContext,
    topic: &Topic,
    call: C,
) -> impl Future<Output = Result<Vec<C::Reply>, Refusal>> + Send {
    ask_segments(context, topic.segment_ids().collect(), call)
}

/// As [`ask_each`], for these segments.
pub fn ask_segments<C: OwnerCall<Reply: Send> + Send>(
    context: &SharedContext,
    ids: Vec<SegmentId>,
    call: C,
) -> BoxFuture<'_, Result<Vec<C::Reply>, Refusal>> {
    Box::pin(async move {
        let mut replies: Vec<C::Reply> = Vec::with_capacity(ids.len());
        for some in ids.chunks(SEGMENTS_AT_ONCE) {
            let calls = some.iter().map(|id| Ok((*id, call.clone()))).collect();
            for reply in ask_all::<C>(context, calls, None).await {
                replies.push(reply?);
            }
        }
        Ok(replies)
    })
}

#[boxed]
pub(super) async fn send(
    context: &SharedContext,
    id: SegmentId,
    verb: Verb,
) -> Result<SegmentReply, Refusal> {
    let verb = &verb;
    at_owner(context, id, |address| async move {
        let Some(address) = address else { return context.perform_here(id, verb).await };
        let request = tonic::Request::new(peers::request(id, verb.clone()));
        let call = |request| context.peers.ask_in(&address, TenantAccount::default(), request);
        call_owner(context, (id, &address), request, call).await
    })
    .await
}

/// Calls `call` with the address of the segment's owner, or with none if that is this broker. Waits through moves and recoveries.
///
/// # Errors
/// As [`ask`]; SEGMENT_FENCED, with an unknown outcome, if the owner is lost meanwhile.
pub(super) async fn at_owner<T, F: Future<Output = Result<T, Refusal>>>(
    context: &BrokerContext,
    id: SegmentId,
    call: impl Fn(Option<String>) -> F,
) -> Result<T, Refusal> {
    let deadline = Instant::now() + context.config.limits.load_deadline;
    let mut owner = context.ownership.claimed_elsewhere(id);
    loop {
        let attempt = pin!(call(owner.as_ref().map(|owner| owner.address.clone())));
        let answer = match &owner {
            Some(owner) => context.ownership.while_there(id, &owner.address, attempt).await,
            None => attempt.await,
        };
        owner = match answer {
            Err(refusal) if Instant::now() + LOOK_AGAIN >= deadline => return Err(refusal),
            // This broker refused after it had read the store. After a refusal of another broker it tries itself next.
            Err(Refusal { reason: Reason::NotOwner, owner: found, .. }) if owner.is_none() => found,
            Err(Refusal { reason: Reason::NotOwner | Reason::SegmentLoading, .. }) => None,
            done => return done,
        };
        sleep(LOOK_AGAIN).await;
    }
}

/// Relays a client's call, to the next broker while each says that it is not the owner. The client retries everything else.
///
/// # Errors
/// As [`at_owner`]; SEGMENT_LOADING after `owners_max` brokers, or if the segment has moved here.
pub(super) async fn relay_to_owner<T, F: Future<Output = Result<T, Refusal>>>(
    context: &BrokerContext,
    RemoteSegment { id, mut owner }: RemoteSegment,
    owners_max: u32,
    call: impl Fn(String) -> F,
) -> Result<T, Refusal> {
    for _ in 0..owners_max {
        let attempt = pin!(call(owner.address.clone()));
        match context.ownership.while_there(id, &owner.address, attempt).await {
            Err(Refusal { reason: Reason::NotOwner, .. }) => {}
            done => return done,
        }
        sleep(LOOK_AGAIN).await;
        owner = match context.ownership.find_again(id).await? {
            SegmentLocation::Elsewhere(found) => found,
            SegmentLocation::Here(_) => return Err(loading(id).after(LOOK_AGAIN)),
        };
    }
    Err(loading(id))
}

/// Asks a segment without loading it; none when no broker has claimed it, or the owner does not answer.
pub fn ask_if_claimed<C: OwnerCall>(
    context: &SharedContext,
    id: SegmentId,
    call: C,
) -> impl Future<Output = Option<C::Reply>> + Send {
    send_if_claimed(context, id, call.into_verb()).map(|reply| reply.map(C::read_reply))
}

#[boxed]
async fn send_if_claimed(
    context: &SharedContext,
    id: SegmentId,
    verb: Verb,
) -> Option<SegmentReply> {
    if context.ownership.loaded(id).is_some() {
        return context.perform_here(id, &verb).await.ok();
    }
    let owner = context.ownership.claimed_elsewhere(id)?;
    let asked = context.peers.ask(&owner.address, peers::request(id, verb));
    timeout(context.config.limits.busy_after, asked).await.ok()?.ok()
}
