//! Inboxes and requests. The calls that publish and consume take an inbox's address in place of a topic.

use std::time::Duration;

use geminga_proto::{
    inbox::InboxAddress,
    names::NamespaceName,
    reason::Reason,
    v1::{PublishRequest, RequestCall, RequestReply, SendRequest},
};

use crate::{
    errors::Refusal,
    listener::Connection,
    messages,
    session::{Call, NewQueue, QueueCounts, Session},
    subscription::inboxes::{self, Loss, NewInbox, Opened},
};

/// A queue in this broker's memory. It ends when this is dropped. [`Session::consume`] takes its address as the topic, on the
/// connection that opened it.
#[derive(Debug)]
pub struct Inbox(Opened);

impl Inbox {
    #[must_use]
    pub fn address(&self) -> &InboxAddress {
        self.0.address()
    }

    /// With `is_use` the idle time begins again.
    pub fn counts(&self, is_use: bool) -> QueueCounts {
        let (messages, held, consumers) = self.0.counts(is_use);
        QueueCounts { messages, held, consumers }
    }

    /// Drops the messages that no consumer holds, and returns their number.
    pub fn purge(&self) -> u64 {
        self.0.purge()
    }

    /// Resolves when none of its dead letters is on the way to its queues.
    pub async fn dead_letters_routed(&self) {
        self.0.dead_letters_routed().await;
    }

    /// The reason why it has lost a message, and the time for which it has been full without an ack.
    #[must_use]
    pub fn fullness(&self) -> (Option<Loss>, Duration) {
        self.0.fullness()
    }

    /// Whether one of its dead letters is not stored yet.
    #[must_use]
    pub fn has_dead_letters_due(&self) -> bool {
        self.0.has_dead_letters_due()
    }

    /// Ends it if it has been unused for this long, in one step with that check.
    #[must_use]
    pub fn end_if_idle(&self, after: Duration) -> bool {
        self.0.end_if_idle(after)
    }

    /// The time since it was last used; none while it has a consumer.
    #[must_use]
    pub fn idle_for(&self) -> Option<Duration> {
        self.0.idle_for()
    }
}

impl Session {
    /// Opens an inbox, which is shared unless its settings name a type. The caller must be allowed to publish or consume something
    /// in the namespace. It is not deleted for being idle or temporary. Messages that do not fit into its memory go to the spill file.
    ///
    /// # Errors
    /// PERMISSION_DENIED; INBOX_FULL; INVALID_REQUEST and INVALID_FILTER for its settings.
    pub fn open_inbox(&self, namespace: &NamespaceName, new: NewQueue) -> Call<'_, Inbox> {
        let NewQueue { settings, queue, attributes, routes_dead_letters, .. } = new;
        let new = NewInbox { settings, queue, attributes, routes_dead_letters, spills: true };
        let (shared, namespace) = (&self.shared, namespace.clone());
        Box::pin(async move {
            let connection = self.connection.for_request();
            self.counted(
                shared.admit(&connection, &inboxes::needs(shared, &connection, &namespace)),
            )?;
            self.counted(inboxes::open(shared, &connection, &namespace, new).await).map(Inbox)
        })
    }

    /// Checks that an inbox exists, at any broker.
    ///
    /// # Errors
    /// INBOX_GONE; PERMISSION_DENIED.
    pub fn find_inbox(&self, address: &InboxAddress) -> Call<'_, ()> {
        let request = PublishRequest { topic: address.to_string(), ..PublishRequest::default() };
        Box::pin(async move { self.publish(request).await.map(drop) })
    }

    /// Stores a message, and waits for the reply to it.
    pub fn request(&self, call: RequestCall) -> Call<'_, RequestReply> {
        Box::pin(async move {
            let as_send = SendRequest { topic: call.topic.clone(), ..SendRequest::default() };
            let connection = self.admit_messages("request", &as_send).map_err(|refusal| {
                let is_stopping = refusal.reason == Reason::ShuttingDown;
                if is_stopping { refusal.with("not_sent", true) } else { refusal }
            })?;
            self.counted(messages::request(&self.shared, &connection, call).await)
        })
    }

    /// Authorizes a publish to an inbox. A stopping broker still takes it, since its callers wait for their replies.
    pub(in crate::session) fn admit_to_inbox(
        &self,
        connection: &Connection,
        address: &InboxAddress,
    ) -> Result<(), Refusal> {
        let (shared, pass) = (&self.shared, connection.pass());
        let needs = inboxes::needs(shared, connection, address.topic().namespace());
        let about = shared.authorizer.admit(pass, &needs)?;
        connection.count_for(shared.tenant(pass, about.as_ref()))
    }
}
