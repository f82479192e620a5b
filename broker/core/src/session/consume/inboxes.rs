//! Inboxes and requests. The calls that publish and consume take an inbox's address in place of a topic.

use geminga_proto::{
    inbox::InboxAddress,
    names::NamespaceName,
    reason::Reason,
    v1::{Message, PublishRequest, RequestCall, RequestReply, SendRequest},
};

use crate::{
    errors::Refusal,
    listener::{Activity, Connection},
    messages,
    session::{Call, Inbox, NewQueue, Session},
    subscription::inboxes::{self, NewInbox},
};

impl Inbox {
    /// Waits for the first message, as the only consumer.
    pub fn first_message(&self) -> Call<'_, Message> {
        Box::pin(async move { messages::first_reply(self)?.await })
    }

    /// Replaces the settings of an inbox that was opened with attributes. Its type and its filter must stay.
    ///
    /// # Errors
    /// INVALID_REQUEST.
    pub fn update(&self, new: NewQueue) -> Result<(), Refusal> {
        let NewQueue { settings, queue, attributes, routes_dead_letters } = new;
        self.replace_settings(NewInbox {
            settings,
            queue,
            attributes,
            routes_dead_letters,
            spills: true,
        })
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
            self.counted(inboxes::open(shared, &connection, &namespace, new).await)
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
            let bytes = prost::Message::encoded_len(&call) as u64;
            self.note_activity(Activity::producer_to(&call.topic), 1, bytes);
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
