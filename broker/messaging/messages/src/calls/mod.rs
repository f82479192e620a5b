//! Publishing in the native format: a stream of batches, one batch, or single messages.

mod recall;
pub(crate) mod receive;
mod schedule;

use std::sync::Arc;

use geminga_auth::RequiresPermissions;
use geminga_base::errors::Refusal;
use geminga_connections::listener::{ActivityName, Connection};
use geminga_core::Session;
use geminga_proto::{
    inbox::InboxAddress,
    v1::{SendRequest, SendResponse},
};
use geminga_runtime::boxed;

use crate::{Messages, OutgoingMessage, compressed::take_messages, metrics::CallOf, takeover};

impl Messages {
    /// Stores single messages. The broker routes them by key and batches them. A failure that cannot be retried aborts their
    /// transaction.
    #[boxed]
    pub async fn send<'a>(
        self: &'a Arc<Self>,
        session: &'a Session,
        mut request: SendRequest,
    ) -> Result<SendResponse, Refusal> {
        let mut admitted = self.admit_send(session, &request);
        let mut messages = Vec::new();
        if admitted.is_ok() {
            match session.counted(take_messages(&self.core, session, &mut request).await) {
                Ok(taken) => messages = taken,
                Err(refusal) => admitted = Err(refusal),
            }
        }
        self.send_if_admitted(session, admitted, &request, &messages).await
    }

    /// As [`Self::send`], for a caller that may repeat the call. It sends `messages`, and ignores those in `request`.
    pub async fn send_borrowed(
        self: &Arc<Self>,
        session: &Session,
        request: &SendRequest,
        messages: &[OutgoingMessage],
    ) -> Result<SendResponse, Refusal> {
        self.send_if_admitted(session, self.admit_send(session, request), request, messages).await
    }

    fn admit_send(&self, session: &Session, request: &SendRequest) -> Result<Connection, Refusal> {
        match InboxAddress::parse(&request.topic) {
            Some(address) => {
                self.metrics.messages_calls.get_or_create(&CallOf { call: "send" }).inc();
                let connection = session.connection.for_request();
                session
                    .counted(self.subscriptions.admit_to_inbox(&connection, &address))
                    .map(|()| connection)
            }
            None => self.admit_messages(session, "send", request),
        }
    }

    async fn send_if_admitted(
        self: &Arc<Self>,
        session: &Session,
        admitted: Result<Connection, Refusal>,
        request: &SendRequest,
        messages: &[OutgoingMessage],
    ) -> Result<SendResponse, Refusal> {
        let sent = match admitted {
            Ok(connection) if messages.is_empty() && takeover::is_asked(request) => {
                session.counted(Box::pin(takeover::answer(self, &connection, request)).await)
            }
            Ok(connection) => {
                let bytes = messages.iter().map(OutgoingMessage::bytes).sum();
                session.note_activity(
                    ActivityName::producer_to(&request.topic),
                    messages.len() as u64,
                    bytes,
                );
                session.counted(crate::send(self, &connection, request, messages).await)
            }
            Err(refusal) => Err(refusal),
        };
        let has_failed = |sent: &SendResponse| {
            sent.receipts.iter().any(|one| !one.reason.is_empty() && !one.retry_safe)
        };
        self.transactions.abort_after_failure(session, &request.txn, sent, has_failed).await
    }

    /// Counts and authorizes a call about single messages.
    pub(crate) fn admit_messages(
        &self,
        session: &Session,
        call: &'static str,
        request: &impl RequiresPermissions,
    ) -> Result<Connection, Refusal> {
        self.metrics.messages_calls.get_or_create(&CallOf { call }).inc();
        let connection = session.connection.for_request();
        session.counted(self.core.admit(&connection, request))?;
        Ok(connection)
    }
}
