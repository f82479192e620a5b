//! The operator reads all that a cluster has, as any reader can.

use std::sync::atomic::Ordering;

use geminga_proto::{
    admin::v1::{
        self as admin, DescribeTopicRequest, MirrorTailRequest, admin_client::AdminClient,
        mirrors_client::MirrorsClient,
    },
    reason::Reason,
    v1::{
        GetSchemaRequest, PeekRequest, PeekResponse, ReadFrom, read_from,
        schemas_client::SchemasClient, subscriber_client::SubscriberClient,
    },
};

use super::{
    super::{NAMESPACE, client::ask, operator::insist},
    TOPICS, name_of,
    script::MIRROR,
    users::User,
};
use crate::harness::{
    application::stream,
    checks::mirrors::{Fact, Kind, Logs, Message, Moment, Topic},
};

impl User {
    pub(super) async fn describe(&mut self, topic: Topic) -> admin::Topic {
        let request = DescribeTopicRequest { name: name_of(topic) };
        insist!(self.client, AdminClient.describe_topic(request.clone()))
    }

    /// The input's number of segments.
    pub(super) async fn segments(&mut self) -> u32 {
        self.describe(Topic::Input).await.layout.unwrap_or_default().segments.len() as u32
    }

    pub(super) async fn peek(&mut self, topic: &str, segment: u32, from: u64) -> PeekResponse {
        let request = PeekRequest {
            topic: topic.to_owned(),
            segment,
            from: Some(ReadFrom { from: Some(read_from::From::Offset(from)) }),
            messages_max: 1_000,
            ..PeekRequest::default()
        };
        insist!(self.client, SubscriberClient.peek(request.clone()))
    }

    /// The (offset, message) up to the segment's present end. It waits for the transactions below that.
    async fn read(&mut self, topic: &str, segment: u32) -> Vec<(u64, Message)> {
        let (mut found, mut next, mut end) = (Vec::new(), 0, u64::MAX);
        while next < end {
            let peeked = self.peek(topic, segment, next).await;
            found.extend(peeked.deliveries.iter().flat_map(stream::messages));
            end = end.min(peeked.next_offset);
            if peeked.resume_offset() == next && next < end {
                self.client.pause(500).await;
            }
            next = peeked.resume_offset();
        }
        found
    }

    pub(super) async fn read_logs(&mut self) -> Logs {
        let (segments, mut logs) = (self.segments().await, Logs::new());
        self.run.segments.store(segments, Ordering::Relaxed);
        for topic in TOPICS {
            let count = if topic == Topic::Input { segments } else { 1 };
            for segment in 0..count {
                let found = self.read(&name_of(topic), segment).await;
                let (side, count, last) = (self.side, found.len(), found.last());
                let note = format!("{side:?} has {count} in {topic:?}/{segment}, up to {last:?}");
                self.client.scene.history.note(note);
                logs.extend(found.into_iter().map(|(offset, it)| ((topic, segment, offset), it)));
            }
        }
        logs
    }

    /// The cluster must have all that was promised before `since`, and the schema of each of its messages.
    pub(super) async fn audit(&mut self, since: Moment) -> Logs {
        let (logs, side) = (self.read_logs().await, self.side);
        self.run.observer.judge(|checks| checks.check_logs(side, &logs, since));
        for &message in logs.values() {
            let kind = self.run.observer.checks().kind(message);
            if let Some(Kind::WithSchema { id }) = kind {
                let guid = self.schema(id).await;
                self.tell(Fact::Schema { side, id, guid });
            }
        }
        logs
    }

    async fn schema(&mut self, id: u32) -> Option<String> {
        let request =
            GetSchemaRequest { namespace: NAMESPACE.to_owned(), id, ..Default::default() };
        loop {
            match ask!(self.client, SchemasClient.get(request.clone())).await {
                Ok(schema) => return Some(schema.guid),
                Err(Reason::SchemaNotFound) => return None,
                Err(_) => self.client.pause(1_000).await,
            }
        }
    }

    pub(super) async fn read_tail(&mut self) -> Vec<(Topic, Message)> {
        let request = MirrorTailRequest { name: MIRROR.to_owned(), ..Default::default() };
        let listed = insist!(self.client, MirrorsClient.mirror_tail(request.clone()));
        let mut tail = Vec::new();
        for saved in listed.tails {
            let topic = TOPICS.into_iter().find(|topic| name_of(*topic) == saved.topic);
            let topic = topic.expect("the tail of a known topic");
            let found = self.read(&saved.saved_in, 0).await;
            tail.extend(found.into_iter().map(|(_, message)| (topic, message)));
        }
        tail
    }
}
