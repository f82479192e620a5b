//! The calls that take single messages from a topic, a subscription or an inbox, and settle them.

use std::sync::Arc;

use geminga_base::errors::Refusal;
use geminga_connections::listener::ActivityName;
use geminga_core::{BoxedCall, Session};
use geminga_proto::{
    reason::Reason,
    v1::{
        DoneRequest, DoneResponse, Message, PullRequest, PullResponse, ReadRequest, ReadResponse,
        ReceiveRequest, ReceiveResponse, RequestCall, RequestReply, SendRequest,
    },
};
use geminga_runtime::boxed;
use geminga_subscriptions::{AnswerWithMemory, inboxes::OpenedInbox};

use crate::Messages;

impl Messages {
    /// Leases batches without a stream.
    #[boxed]
    pub async fn pull<'a>(
        self: &'a Arc<Self>,
        session: &'a Session,
        request: PullRequest,
    ) -> Result<PullResponse, Refusal> {
        self.pull_charged(session, request).await.map(AnswerWithMemory::into_inner)
    }

    /// As [`Self::pull`], for a caller that converts the batches.
    #[boxed]
    pub async fn pull_charged<'a>(
        self: &'a Arc<Self>,
        session: &'a Session,
        request: PullRequest,
    ) -> Result<AnswerWithMemory<PullResponse>, Refusal> {
        let connection = session.connection.for_request();
        session.counted(self.core.admit(&connection, &request))?;
        session.counted(crate::pull(self, &connection, request).await)
    }

    /// Leases single messages, each with an id for [`Self::done`].
    #[boxed]
    pub async fn receive<'a>(
        self: &'a Arc<Self>,
        session: &'a Session,
        request: ReceiveRequest,
    ) -> Result<ReceiveResponse, Refusal> {
        let connection = self.admit_messages(session, "receive", &request)?;
        session.counted(crate::receive(self, &connection, request).await)
    }

    /// Reads single messages without a subscription.
    #[boxed]
    pub async fn read<'a>(
        self: &'a Arc<Self>,
        session: &'a Session,
        request: ReadRequest,
    ) -> Result<ReadResponse, Refusal> {
        let connection = self.admit_messages(session, "read", &request)?;
        session.counted(crate::read::read(&self.core, &connection, &request).await)
    }

    /// Guards pulled messages while their call awaits something else. The signed handles in their ids authorize the releases.
    pub fn release_if_dropped<'a, F: FnOnce() -> DoneRequest>(
        self: &'a Arc<Self>,
        session: &'a Session,
        releases: F,
    ) -> crate::UnsentMessages<'a, F> {
        crate::UnsentMessages::new(self, &session.connection, releases)
    }

    /// Settles single messages by their ids. An accept that fails and cannot be retried aborts its transaction.
    #[boxed]
    pub async fn done<'a>(
        self: &'a Arc<Self>,
        session: &'a Session,
        request: DoneRequest,
    ) -> Result<DoneResponse, Refusal> {
        let (txn, accepts) = (request.txn.clone(), request.accept.len());
        let done = match self.admit_messages(session, "done", &request) {
            Ok(connection) => session.counted(crate::done(self, &connection, request).await),
            Err(refusal) => Err(refusal),
        };
        let has_failed = |done: &DoneResponse| {
            done.outcomes.iter().take(accepts).any(|one| !one.reason.is_empty() && !one.retry_safe)
        };
        self.transactions.abort_after_failure(session, &txn, done, has_failed).await
    }

    /// Stores a message, and waits for the reply to it.
    pub fn request<'a>(
        self: &'a Arc<Self>,
        session: &'a Session,
        call: RequestCall,
    ) -> BoxedCall<'a, RequestReply> {
        Box::pin(async move {
            let as_send = SendRequest { topic: call.topic.clone(), ..SendRequest::default() };
            let connection =
                self.admit_messages(session, "request", &as_send).map_err(|refusal| {
                    let is_stopping = refusal.reason == Reason::ShuttingDown;
                    if is_stopping { refusal.with("not_sent", true) } else { refusal }
                })?;
            let bytes = prost::Message::encoded_len(&call) as u64;
            session.note_activity(ActivityName::producer_to(&call.topic), 1, bytes);
            session.counted(crate::request(self, &connection, call).await)
        })
    }
}

/// Waits for the first message, as the only consumer.
pub fn first_message(inbox: &OpenedInbox) -> BoxedCall<'_, Message> {
    Box::pin(async move { crate::first_reply(inbox)?.await })
}
