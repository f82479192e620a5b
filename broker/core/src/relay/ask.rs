//! Requests from lifecycle steps and the admin API to a segment. They run here if this broker owns it, and otherwise at its owner.

use std::time::Duration;

use geminga_proto::{
    ids::SegmentId,
    internal::v1::{SegmentReply, SegmentRequest, segment_request::Verb},
    reason::Reason,
    v1::OwnerHint,
};
use geminga_runtime::boxed;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    context::{Context, SharedContext},
    errors::Refusal,
};

/// Pause before the owner is looked up again.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Asks the owner of a segment, here or elsewhere; waits while the segment is being moved or recovered.
///
/// # Errors
/// The owner's refusal; SEGMENT_LOADING if the owner is not reached within the load deadline.
#[boxed]
pub(crate) async fn ask(
    context: &SharedContext,
    id: SegmentId,
    verb: Verb,
) -> Result<SegmentReply, Refusal> {
    at_owner(context, id, |owner| {
        let verb = verb.clone();
        async move {
            match owner {
                Some(owner) => {
                    let answer = context.peers.ask(&owner.address, request(id, verb));
                    context.ownership.while_there((id, &owner.address), answer).await
                }
                None => (context.owner)(context, id, &verb).await,
            }
        }
    })
    .await
}

fn request(id: SegmentId, verb: Verb) -> SegmentRequest {
    SegmentRequest { topic: id.topic.0, segment: id.segment, verb: Some(verb) }
}

/// Calls `call` with the broker that owns the segment, or with none if this one does. Retries if that broker was not the owner, or
/// was not ready.
///
/// # Errors
/// As [`ask`].
pub(super) async fn at_owner<T, F>(
    context: &Context,
    id: SegmentId,
    call: impl Fn(Option<OwnerHint>) -> F,
) -> Result<T, Refusal>
where
    F: Future<Output = Result<T, Refusal>>,
{
    let deadline = Instant::now() + context.config.limits.load_deadline;
    let mut owner = context.ownership.claimed_elsewhere(id);
    loop {
        let refusal = match call(owner.clone()).await {
            Err(refusal)
                if matches!(refusal.reason, Reason::NotOwner | Reason::SegmentLoading)
                    && Instant::now() + LOOK_AGAIN < deadline =>
            {
                refusal
            }
            done => return done,
        };
        sleep(LOOK_AGAIN).await;
        owner = match refusal {
            // This broker refused after it had read the store. After a refusal of another broker it tries itself next.
            Refusal { reason: Reason::NotOwner, owner: found, .. } if owner.is_none() => found,
            _ => None,
        };
    }
}

/// Asks a segment without loading it; none when no broker has claimed it, or the owner does not answer.
#[boxed]
pub(crate) async fn ask_if_claimed(
    context: &SharedContext,
    id: SegmentId,
    verb: Verb,
) -> Option<SegmentReply> {
    if context.ownership.loaded(id).is_some() {
        return (context.owner)(context, id, &verb).await.ok();
    }
    let owner = context.ownership.claimed_elsewhere(id)?;
    let asked = context.peers.ask(&owner.address, request(id, verb));
    timeout(context.config.limits.busy_after, asked).await.ok()?.ok()
}
