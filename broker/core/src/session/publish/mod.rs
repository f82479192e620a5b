//! Publishing in the native format: a stream of batches, one batch, or single messages.

pub(super) mod producer;
mod recall;
mod schedule;

use futures::FutureExt;
use geminga_proto::{
    access::{Action, Scope},
    inbox::InboxAddress,
    internal::v1::segment_request::NoteChosen,
    v1::{PublishFrame, PublishReply, PublishRequest, PublishResponse, SendRequest, SendResponse},
};
use geminga_runtime::boxed;

use super::{Call, Session};
use crate::{
    auth::Authorized,
    catalog::Topic,
    errors::Refusal,
    listener::{Activity, Connection, Inbound, OutboxStream, inline},
    messages::{self, Outgoing},
    metrics::CallOf,
    publish, relay,
    subscription::publish_anywhere,
};

/// The feature level since which every owner knows [`NoteChosen`].
const CHOSEN_SINCE: u32 = 17;

impl Session {
    /// Notes that the caller may order messages without keys by choosing this segment. For a minute, a split must accept that risk.
    pub fn note_chosen<'a>(&'a self, topic: &'a Topic, segment: u32) -> Call<'a, ()> {
        Box::pin(async move {
            self.authorize(Action::Publish, Scope::Topic(topic.name.clone()))?;
            if self.shared.feature_level.get() < CHOSEN_SINCE {
                return Ok(());
            }
            relay::ask(&self.shared, topic.segment(segment)?, NoteChosen {}).await
        })
    }

    /// Opens a producer on one segment. The first frame names it, and the replies are receipts in the order of the batches.
    ///
    /// # Errors
    /// TOO_MANY_STREAMS. Every other refusal ends the returned stream.
    pub fn publish_stream(
        &self,
        frames: Inbound<PublishFrame>,
    ) -> Result<OutboxStream<PublishReply>, Refusal> {
        let connection = self.connection.for_request();
        let (standby, transport) = inline();
        let replies =
            self.shared.serve_stream("publish", connection, |shared, connection, outbox| {
                let serving = async move {
                    let serve = publish::serve_stream(&shared, connection.clone(), frames, &outbox);
                    let served = shared.until_over(&connection, Box::pin(serve)).await;
                    outbox.finish(served.clone());
                    served
                };
                standby.run(serving.boxed()).boxed()
            });
        Ok(self.counted(replies)?.running(transport))
    }

    /// Stores one batch.
    pub async fn publish(&self, request: PublishRequest) -> Result<PublishResponse, Refusal> {
        let connection = self.connection.for_request();
        self.counted(match InboxAddress::parse(&request.topic) {
            Some(address) => self.admit_to_inbox(&connection, &address),
            None => self.shared.admit(&connection, &request),
        })?;
        if let Some(batch) = &request.batch {
            let activity = Activity::producer_to(&request.topic);
            self.note_activity(activity, batch.count.into(), batch.payload.len() as u64);
        }
        self.counted(publish_anywhere(&self.shared, &connection, request).await)
    }

    /// Stores single messages. The broker routes them by key and batches them. A failure that cannot be retried aborts their
    /// transaction.
    #[boxed]
    pub async fn send(&self, mut request: SendRequest) -> Result<SendResponse, Refusal> {
        let messages: Vec<_> = request.messages.drain(..).map(Outgoing::from).collect();
        self.send_borrowed(&request, &messages).await
    }

    /// As [`Self::send`], for a caller that may repeat the call. It sends `messages`, and ignores those in `request`.
    pub async fn send_borrowed(
        &self,
        request: &SendRequest,
        messages: &[Outgoing],
    ) -> Result<SendResponse, Refusal> {
        let admitted = match InboxAddress::parse(&request.topic) {
            Some(address) => {
                self.shared.metrics.messages_calls.get_or_create(&CallOf { call: "send" }).inc();
                let connection = self.connection.for_request();
                self.counted(self.admit_to_inbox(&connection, &address)).map(|()| connection)
            }
            None => self.admit_messages("send", request),
        };
        let sent = match admitted {
            Ok(connection) => {
                let bytes = messages.iter().map(Outgoing::bytes).sum();
                self.note_activity(
                    Activity::producer_to(&request.topic),
                    messages.len() as u64,
                    bytes,
                );
                self.counted(messages::send(&self.shared, &connection, request, messages).await)
            }
            Err(refusal) => Err(refusal),
        };
        let has_failed = |sent: &SendResponse| {
            sent.receipts.iter().any(|one| !one.reason.is_empty() && !one.retry_safe)
        };
        self.abort_after_failure(&request.txn, sent, has_failed).await
    }

    /// Counts and authorizes a call about single messages.
    pub(super) fn admit_messages(
        &self,
        call: &'static str,
        request: &impl Authorized,
    ) -> Result<Connection, Refusal> {
        self.shared.metrics.messages_calls.get_or_create(&CallOf { call }).inc();
        let connection = self.connection.for_request();
        self.counted(self.shared.admit(&connection, request))?;
        Ok(connection)
    }
}
