//! The adapter for the suite in `protocols/`. It is a synchronous producer, with one send in flight, and a simple consumer.

use std::sync::atomic::{AtomicU64, Ordering};

use geminga_broker::Broker;
use geminga_proto::{
    key_hash::{equal_ranges, key_hash},
    v1::SubscriptionType,
};
use geminga_rocketmq::pb::{self, Code};
use geminga_runtime::tasks::Tasks;
use tokio::{sync::mpsc, time::timeout};

use super::{
    client::{Mq, bodies, message, named, simple, system},
    create_group,
};
use crate::{
    access::{ADMIN_TOKEN, Headers},
    harness::{Client, Cluster, TIMEOUT},
    protocols::{Adapter, Message, Refused, Segment, application::*},
    types::settings,
};

/// The segments of the suite's larger topic.
const SEGMENTS: u32 = 32;

pub(crate) struct RocketMq {
    client: Mq,
    address: String,
    sends: mpsc::Sender<pb::Message>,
    receipts: mpsc::Receiver<Result<u64, Refused>>,
    tasks: Tasks,
}

fn check(status: pb::Status) -> Result<(), Refused> {
    Err(match status.code() {
        Code::Ok => return Ok(()),
        Code::Unauthorized => Refused::Unauthenticated,
        Code::Forbidden => Refused::Denied,
        Code::MessageBodyTooLarge => Refused::TooLarge,
        Code::TooManyRequests | Code::InternalServerError => Refused::Retriable,
        _ => Refused::Other(status.message),
    })
}

async fn send(client: &Mq, message: pb::Message) -> Result<pb::Receipt, Refused> {
    let request = pb::SendRequest { messages: vec![message] };
    let frames = client.frames::<_, pb::SendResponse>("SendMessage", request).await;
    let mut sent = frames.map_err(|_| Refused::Closed)?.remove(0);
    check(sent.status.expect("a status"))?;
    Ok(sent.receipts.remove(0))
}

impl Adapter for RocketMq {
    async fn connect(broker: &Broker, token: Option<&str>) -> Result<Self, Refused> {
        let client = Mq::connect(broker, token).await.ok_or(Refused::Closed)?;
        let ((sends, mut queued), (answered, receipts)) = (mpsc::channel(8), mpsc::channel(8));
        let (producer, tasks) = (client.clone(), Tasks::new("adapter"));
        tasks.spawn("producer", async move {
            while let Some(message) = queued.recv().await {
                let offset = send(&producer, message).await.map(|sent| sent.offset.cast_unsigned());
                let _or_dropped = answered.send(offset).await;
            }
        });
        Ok(Self { client, address: broker.address().to_string(), sends, receipts, tasks })
    }

    async fn create_topic(&mut self, topic: &str) -> Result<(), Refused> {
        let request = pb::RouteRequest { topic: named(topic), endpoints: "any".into() };
        check(self.client.call::<pb::Answer>("QueryRoute", request).await.status.expect("a status"))
    }

    /// The message group chooses the segment.
    async fn send(&mut self, to: Segment, sent: Message<'_>) -> Result<(), Refused> {
        let (first, last) = equal_ranges(SEGMENTS)[to.number as usize];
        let mut groups = (0..u32::MAX).map(|number| number.to_string());
        let system = pb::System {
            message_group: groups
                .find(|group| (first..=last).contains(&key_hash(group.as_bytes()))),
            trace_context: sent.traceparent.map(str::to_owned),
            ..pb::System::default()
        };
        self.sends.send(message(to.topic, sent.value, system)).await.map_err(|_| Refused::Closed)
    }

    async fn receipt(&mut self) -> Result<u64, Refused> {
        timeout(TIMEOUT, self.receipts.recv()).await.expect("an answer in time").expect("it runs")
    }

    /// The protocol has no readers, so each read has a group of its own.
    async fn read(&mut self, from: Segment, offset: u64) -> Result<String, Refused> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let group = format!("g{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let admin = Client::showing(&self.address, Headers::bearer(ADMIN_TOKEN)).await;
        create_group(&admin, from.topic, &group, settings(SubscriptionType::Shared)).await;
        let place = (from.number.cast_signed(), offset.cast_signed());
        loop {
            let messages = match self.client.try_receive(simple(from.topic, &group)).await {
                Ok(messages) => messages,
                Err(status) => return Err(check(status).expect_err("a refusal")),
            };
            assert!(!messages.is_empty(), "the message never came");
            let is_wanted = |one: &pb::Message| (system(one).queue, system(one).offset()) == place;
            if let Some(at) = messages.iter().position(is_wanted) {
                return Ok(bodies(&messages)[at].to_owned());
            }
        }
    }
}

impl Application for RocketMq {
    const DEFAULT_RETENTION_MS: u64 = FOR_EVER;

    async fn write(&mut self, topic: &str, sent: &Sent) -> Result<(), Refused> {
        let kind = match (sent.commits, &sent.key) {
            (Some(_), _) => pb::Kind::Transaction,
            (None, Some(_)) => pb::Kind::Fifo,
            (None, None) => pb::Kind::Normal,
        };
        let system =
            pb::System { kind: kind.into(), message_group: sent.key.clone(), ..Default::default() };
        let receipt = send(&self.client, message(topic, &sent.value(), system)).await?;
        let resolution = match sent.commits {
            Some(true) => pb::Resolution::Commit,
            Some(false) => pb::Resolution::Rollback,
            None => return Ok(()),
        };
        let end = pb::EndRequest {
            topic: named(topic),
            transaction_id: receipt.transaction_id,
            resolution: resolution.into(),
        };
        check(self.client.call::<pb::Answer>("EndTransaction", end).await.status.expect("a status"))
    }

    async fn stall(&mut self, cluster: &Cluster, on: &Subscription) -> Result<(), Refused> {
        on.create_shared(cluster).await?;
        let unread = self.client.unread(simple(on.topic, &on.name)).await?;
        self.tasks.spawn("stalled consumer", async move {
            let _unread = unread;
            std::future::pending::<()>().await;
        });
        Ok(())
    }

    async fn subscribe(&mut self, cluster: &Cluster, to: &Subscription) -> Result<(), Refused> {
        to.create_shared(cluster).await
    }

    async fn receive(&mut self, from: &Subscription) -> Result<Vec<Seen>, Refused> {
        let wait = Some(pb::Time::of_ms(POLL_MS.into()));
        let request = pb::ReceiveRequest { wait, ..simple(from.topic, &from.name) };
        let received = self.client.try_receive(request).await;
        let seen = |one: &pb::Message| Seen {
            id: 0,
            handle: system(one).receipt_handle().to_owned().into(),
            partition: Some(system(one).queue.cast_unsigned()),
            key: system(one).message_group.clone(),
            value: from.value_without_registry(&text(&one.body)),
        };
        let messages = received.map_err(|status| check(status).expect_err("a refusal"))?;
        Ok(messages.iter().map(seen).collect())
    }

    async fn acknowledge(&mut self, from: &Subscription, seen: &Seen) -> Result<(), Refused> {
        let system = pb::System { receipt_handle: Some(text(&seen.handle)), ..Default::default() };
        let code = self.client.ack(&from.name, &message(from.topic, "", system)).await;
        check(pb::Status { code: code.into(), message: format!("{code:?}") })
    }
}
