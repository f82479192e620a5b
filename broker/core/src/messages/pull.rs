//! Pulls batches for an answer, and gives them back if there is no memory for it.

use geminga_proto::v1::{DoneRequest, PullRequest, PullResponse};

use super::{UnsentMessages, given_back};
use crate::{
    context::SharedContext,
    errors::Refusal,
    listener::Connection,
    subscription::{AnswerMemory, Charged, pull_admitted},
};

/// A pull that passed the permission check. Cancel-safe.
pub(crate) async fn pull(
    shared: &SharedContext,
    connection: &Connection,
    request: PullRequest,
) -> Result<Charged<PullResponse>, Refusal> {
    let (topic, subscription) = (request.topic.clone(), request.subscription.clone());
    let pulled = pull_admitted(shared, connection, request).await?;
    let unsent = UnsentMessages::new(shared, connection, || DoneRequest {
        topic,
        subscription,
        release: given_back(pulled.segment, &pulled.deliveries),
        ..DoneRequest::default()
    });
    let memory =
        AnswerMemory::for_pull(shared, connection, &connection.tenant(), &pulled.deliveries)
            .await?;
    unsent.keep();
    Ok(memory.holding(pulled))
}
