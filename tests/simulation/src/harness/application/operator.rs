//! The application's operator: creates the topic and its subscriptions, reads dead letters, seeks, replays and compacts.

use std::time::Duration;

use geminga_proto::{
    admin::v1::{
        CompactTopicRequest, CreateSubscriptionRequest, CreateTopicRequest,
        DescribeSubscriptionRequest, ReplayDeadLettersRequest, SetPoliciesRequest,
        admin_client::AdminClient, console_client::ConsoleClient,
    },
    v1::{
        Credit, ExplainRequest, HeldBy, OpenConsume, PeekRequest, ReadFrom, RetryPolicy,
        SeekRequest, SubscriptionSettings, SubscriptionStart, consume_frame::Frame,
        consume_reply::Reply, read_from::From, subscriber_client::SubscriberClient,
    },
};
use tokio::time::sleep;
use tonic::{Code, Status, service::Routes};

use super::{
    Scene, TICK_MS, TOPIC,
    events::{AppEvent, Terms},
    stream::{self, Stream},
    subscription_name,
};
use crate::harness::coverage::Seen;

pub(super) struct Operator<'a> {
    scene: &'a Scene,
    /// For each subscription, the offset of its next dead letter.
    next_letters: Vec<u64>,
}

fn offset(offset: u64) -> Option<ReadFrom> {
    Some(ReadFrom { from: Some(From::Offset(offset)) })
}

impl<'a> Operator<'a> {
    pub(super) fn new(scene: &'a Scene) -> Self {
        Self { scene, next_letters: vec![0; scene.plan.subscriptions.len()] }
    }

    fn services(&self) -> Routes {
        self.scene.services().expect("the operator does nothing else while the broker restarts")
    }

    pub(super) async fn create_topic(&self) -> Result<(), Status> {
        let (mut admin, plan) = (AdminClient::new(self.services()), &self.scene.plan);
        let topic = CreateTopicRequest { name: TOPIC.to_owned(), segments: 1, partitioner: 0 };
        admin.create_topic(topic).await?;
        let (scope, policies) = (TOPIC.to_owned(), Some(plan.policies));
        admin.set_policies(SetPoliciesRequest { scope, policies, unset: Vec::new() }).await?;
        for (number, subscription) in plan.subscriptions.iter().enumerate() {
            let terms = Terms {
                kind: subscription.kind,
                attempts_max: subscription.attempts_max,
                backoff_ms_max: subscription.backoff_ms_max(),
                expires_ms: plan.expires_ms(),
                interval_ms: subscription.work_ms.max(TICK_MS) / subscription.handlers as u64,
                reports_starts: subscription.reports_starts,
                rules: subscription.rules,
            };
            let retry = RetryPolicy {
                attempts_max: terms.attempts_max,
                backoff_ms: subscription.backoff_ms,
                backoff_ms_max: terms.backoff_ms_max,
                ..RetryPolicy::default()
            };
            let settings = SubscriptionSettings {
                r#type: terms.kind.into(),
                retry: Some(retry),
                lease_ms: subscription.lease_ms,
            };
            let request = CreateSubscriptionRequest {
                topic: TOPIC.to_owned(),
                name: subscription_name(number),
                start: SubscriptionStart::Earliest.into(),
                settings: Some(settings),
                queue: Some(terms.rules.settings()),
            };
            admin.create_subscription(request).await?;
            self.scene.record(AppEvent::Subscribed(terms));
        }
        Ok(())
    }

    /// Records the dead letters that are new.
    pub(super) async fn read_dead_letters(&mut self) -> Result<(), Status> {
        let mut subscriber = SubscriberClient::new(self.services());
        for (subscription, next) in self.next_letters.iter_mut().enumerate() {
            loop {
                let topic = format!("{TOPIC}~{}~dlq", subscription_name(subscription));
                let peek = PeekRequest {
                    topic,
                    segment: 0,
                    from: offset(*next),
                    messages_max: 100,
                    ..PeekRequest::default()
                };
                let deliveries = match subscriber.peek(peek).await {
                    Err(status) if status.code() == Code::NotFound => break,
                    peeked => peeked?.into_inner().deliveries,
                };
                if deliveries.is_empty() {
                    break;
                }
                for (offset, message) in deliveries.iter().flat_map(stream::messages) {
                    *next = offset + 1;
                    self.scene.history.saw(Seen::AppDeadLetter);
                    self.scene.record(AppEvent::Dead { subscription, message });
                }
            }
        }
        Ok(())
    }

    pub(super) async fn seek(&self, subscription: usize, percent: u64) -> Result<(), Status> {
        let mut subscriber = SubscriberClient::new(self.services());
        let peek = PeekRequest {
            topic: TOPIC.to_owned(),
            segment: 0,
            from: offset(0),
            messages_max: 1,
            ..PeekRequest::default()
        };
        let to = subscriber.peek(peek).await?.into_inner().next_offset * percent / 100;
        let (topic, name) = (TOPIC.to_owned(), subscription_name(subscription));
        let seek = SeekRequest { topic, segment: None, subscription: name, to: offset(to) };
        subscriber.seek(seek).await?;
        self.scene.record(AppEvent::Sought { subscription, offset: to });
        Ok(())
    }

    pub(super) async fn replay(&mut self, subscription: usize) -> Result<(), Status> {
        self.scene.record(AppEvent::ReplayBegun { subscription });
        let mut request = ReplayDeadLettersRequest {
            topic: TOPIC.to_owned(),
            subscription: subscription_name(subscription),
            ..ReplayDeadLettersRequest::default()
        };
        let mut console = ConsoleClient::new(self.services());
        let whole = loop {
            let page = match console.replay_dead_letters(request.clone()).await {
                Err(status) if status.code() == Code::ResourceExhausted => break false, // the quota
                page => page?.into_inner(),
            };
            self.scene.history.saw_if(page.replayed > 0, Seen::AppReplayed);
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break true;
            }
        };
        self.read_dead_letters().await?;
        self.scene.record(AppEvent::ReplayEnded { subscription, whole });
        Ok(())
    }

    pub(super) async fn compact(&self) -> Result<(), Status> {
        let request = CompactTopicRequest { topic: TOPIC.to_owned() };
        let mut steps =
            AdminClient::new(self.services()).compact_topic(request).await?.into_inner();
        while steps.message().await?.is_some() {}
        self.scene.history.note("the topic is compacted");
        Ok(())
    }

    /// Records the length of each subscription whose limit removes messages.
    pub(super) async fn count_waiting(&self) -> Result<(), Status> {
        let mut subscriber = SubscriberClient::new(self.services());
        for (number, plan) in self.scene.plan.subscriptions.iter().enumerate() {
            if plan.rules.length_max.is_none() || plan.rules.refuses {
                continue;
            }
            let (topic, subscription) = (TOPIC.to_owned(), subscription_name(number));
            let explained =
                subscriber.explain(ExplainRequest { topic, subscription, segment: None });
            let held = explained.await?.into_inner().segments.into_iter().flat_map(|one| one.held);
            let waiting =
                held.filter(|held| matches!(held.by(), HeldBy::NoConsumer | HeldBy::NoCredit));
            let messages = waiting.map(|held| held.messages).sum();
            self.scene.record(AppEvent::Waiting { subscription: number, messages });
        }
        Ok(())
    }

    /// The first subscription that has a backlog.
    pub(super) async fn with_backlog(&self) -> Result<Option<usize>, Status> {
        let mut admin = AdminClient::new(self.services());
        for subscription in 0..self.scene.plan.subscriptions.len() {
            let (topic, name) = (TOPIC.to_owned(), subscription_name(subscription));
            let described =
                admin.describe_subscription(DescribeSubscriptionRequest { topic, name });
            let cursors = described.await?.into_inner().cursors;
            if cursors.iter().any(|cursor| cursor.backlog_messages > 0) {
                return Ok(Some(subscription));
            }
        }
        Ok(None)
    }

    /// Notes what the broker says of each backlog, for the report of a seed that fails.
    pub(super) async fn explain(&self) -> Result<(), Status> {
        let mut subscriber = SubscriberClient::new(self.services());
        for number in 0..self.scene.plan.subscriptions.len() {
            let (topic, subscription) = (TOPIC.to_owned(), subscription_name(number));
            let explained =
                subscriber.explain(ExplainRequest { topic, subscription, segment: None });
            for segment in explained.await?.into_inner().segments {
                self.scene.history.saw_if(segment.evicted > 0, Seen::AppExpired);
                self.scene.history.saw_if(segment.filtered > 0, Seen::AppFiltered);
                self.scene.history.saw_if(segment.expired > 0, Seen::AppTtlRanOut);
                self.scene.history.saw_if(segment.overflowed > 0, Seen::AppOverflowed);
                let (held, consumers) = (segment.held, segment.consumers);
                self.scene.history.note(format!("subscription {number}: {held:?} {consumers:?}"));
            }
        }
        Ok(())
    }

    /// Reads the topic as a table does.
    pub(super) async fn read_table(&self) -> Result<(), Status> {
        let open = OpenConsume {
            topic: TOPIC.to_owned(),
            reader: Some(ReadFrom { from: Some(From::At(SubscriptionStart::Earliest.into())) }),
            compacted: true,
            ..OpenConsume::default()
        };
        let mut reader = Stream::open(self.services(), open).await?;
        reader.send(Frame::Credit(Credit { messages: 1 << 40, bytes: 1 << 40 }));
        sleep(Duration::from_secs(1)).await; // virtual time passes only when the broker is done
        let mut messages = Vec::new();
        while let Some(reply) = reader.take() {
            match reply? {
                Reply::Opened(opened) if opened.compacted_to > 0 => {
                    self.scene.history.saw(Seen::AppViewRead);
                }
                Reply::Delivery(delivery) => {
                    messages.extend(stream::messages(&delivery).iter().map(|(_, number)| number));
                }
                _ => {}
            }
        }
        self.scene.record(AppEvent::TableRead { messages });
        Ok(())
    }
}
