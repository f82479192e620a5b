//! The adapter for gRPC: streams, except that an application writes with `Messages.Send`.

use futures::FutureExt;
use geminga_broker::Broker;
use geminga_proto::{
    admin::v1::{CreateTopicRequest, DescribeTopicRequest, GetPoliciesRequest, SetPoliciesRequest},
    policies::TIME_MAX_MS,
    reason::Reason,
    records::Records,
    v1::{
        self, Batch, BeginTransactionRequest, Delivery, EndTransactionRequest, OpenConsume,
        OpenPublish, ReadFrom, RecordBatch, Route, SendRequest, consume_reply,
        messages_client::MessagesClient, publish_frame::Frame, publish_reply::Reply, read_from,
        transactions_client::TransactionsClient,
    },
};
use prost::Message as _;
use tonic::Status;
use tonic_types::StatusExt;

use super::{Adapter, Message, Refused, Segment, application::*};
use crate::{
    access::Headers,
    harness::{Channel, Client, Cluster, Consumer, Producer, open_consume, reason},
    schemas::NAMESPACE,
    types,
};

pub(super) struct Grpc {
    client: Client,
    /// The stream of the latest publish. It stays open until it is refused something.
    stream: Option<(Segment, Producer)>,
    /// By segment.
    consumers: Vec<Consumer>,
}

impl From<Status> for Refused {
    fn from(status: Status) -> Self {
        // The broker's own refusals all have details.
        status.get_details_error_info().map_or(Self::Closed, |_| reason(&status).into())
    }
}

/// The outcome of one message of `Messages.Send`.
pub(super) fn stored(receipt: &v1::Sent) -> Result<(), Refused> {
    match receipt.reason.as_str() {
        "" => Ok(()),
        refused => Err(Reason::parse(refused).expect("a known reason").into()),
    }
}

/// The policies that a native client unsets together with setting this retention.
pub(super) fn unset_with(retention_ms: Option<u64>) -> Vec<String> {
    match retention_ms {
        Some(_) => Vec::new(),
        None => vec!["retention_ms".into(), "retention_bytes".into()],
    }
}

impl Grpc {
    async fn create(&self, topic: &str, segments: u32) -> Result<(), Refused> {
        let request = CreateTopicRequest { name: topic.into(), segments, partitioner: 0 };
        self.client.admin().create_topic(request).await?;
        Ok(())
    }

    async fn open_new_segments(&mut self, of: &Subscription) -> Result<(), Refused> {
        let request = DescribeTopicRequest { name: of.topic.into() };
        let segments = self.client.admin().describe_topic(request).await?.into_inner().segments;
        for segment in self.consumers.len() as u32..segments.len() as u32 {
            let open = OpenConsume {
                segment,
                route: Route::Relay.into(),
                ..open_consume(of.topic, &of.name)
            };
            let consumer = self.client.open_consumer(open).await?;
            consumer.credit(1 << 20, 1 << 30).await;
            self.consumers.push(consumer);
        }
        Ok(())
    }
}

fn seen(delivery: &Delivery, segment: u32, is_typed: bool) -> Vec<Seen> {
    let (size, payload) = (delivery.uncompressed_size, delivery.payload.clone());
    let mut records =
        Records::open(delivery.codec(), size, delivery.count, payload).expect("a batch");
    let (mut all, mut offset) = (Vec::new(), delivery.base_offset);
    while let Some(record) = records.read().expect("a record") {
        let has_header = record.headers.contains_key(SCHEMA_HEADER)
            || record.more_headers.iter().any(|header| header.name == SCHEMA_HEADER);
        let raw = text(&record.value.unwrap_or_default());
        let value = match without_prefix(&raw) {
            _ if !is_typed => raw.clone(),
            _ if has_header => decoded(&raw),
            Some(encoded) => decoded(encoded),
            None => undecodable("no schema", &raw),
        };
        if delivery.deliver.iter().any(|range| (range.first..=range.last).contains(&offset)) {
            all.push(Seen {
                id: offset,
                handle: delivery.handle.clone(),
                partition: Some(segment),
                key: record.key.as_deref().map(text),
                value,
            });
        }
        offset += 1;
    }
    all
}

impl Adapter for Grpc {
    async fn connect(broker: &Broker, token: Option<&str>) -> Result<Self, Refused> {
        let endpoint =
            tonic::transport::Channel::from_shared(format!("http://{}", broker.address()));
        let channel = endpoint.expect("valid").connect().await.map_err(|_| Refused::Closed)?;
        let channel = Channel::new(channel, token.map(Headers::bearer).unwrap_or_default());
        Ok(Self { client: Client { channel }, stream: None, consumers: Vec::new() })
    }

    async fn create_topic(&mut self, topic: &str) -> Result<(), Refused> {
        self.create(topic, 1).await
    }

    async fn send(&mut self, to: Segment, message: Message<'_>) -> Result<(), Refused> {
        let mut producer = match self.stream.take() {
            Some((segment, producer)) if segment == to => producer,
            _ => {
                let open = OpenPublish {
                    topic: to.topic.into(),
                    segment: to.number,
                    route: Route::Relay.into(),
                    stream_number: 1,
                    ..OpenPublish::default()
                };
                self.client.open_producer(open).await?
            }
        };
        let traceparent = message.traceparent.unwrap_or_default().to_owned();
        let batch = Batch { traceparent, ..producer.next_batch(1, message.value.to_owned()) };
        producer.raw.send(Frame::Batch(batch)).await;
        self.stream = Some((to, producer));
        Ok(())
    }

    async fn receipt(&mut self) -> Result<u64, Refused> {
        let (_, producer) = self.stream.as_mut().expect("a message was sent");
        let mut must_leave = false;
        let answer = loop {
            match producer.raw.reply().await {
                Ok(Some(Reply::Receipt(receipt))) => break Ok(receipt.base_offset),
                Ok(Some(Reply::Refused(refused))) => {
                    break Err(Reason::parse(&refused.reason).expect("a known reason").into());
                }
                Ok(Some(Reply::GoAway(_))) => must_leave = true,
                Ok(Some(_)) => {}
                Ok(None) => break Err(Refused::Closed),
                Err(status) => break Err(status.into()),
            }
        };
        if must_leave || answer.is_err() {
            self.stream = None;
        }
        answer
    }

    async fn read(&mut self, from: Segment, offset: u64) -> Result<String, Refused> {
        let open = OpenConsume {
            topic: from.topic.into(),
            segment: from.number,
            route: Route::Relay.into(),
            reader: Some(ReadFrom { from: Some(read_from::From::Offset(offset)) }),
            ..OpenConsume::default()
        };
        let mut reader = self.client.open_consumer(open).await?;
        reader.credit(1, 1 << 20).await;
        loop {
            let reply = reader.reply().await?.ok_or(Refused::Closed)?;
            if let consume_reply::Reply::Delivery(delivery) = reply {
                let mut records = RecordBatch::decode(delivery.payload).expect("a batch").records;
                let value = records.remove(0).value.expect("a value");
                return Ok(String::from_utf8_lossy(&value).into_owned());
            }
        }
    }
}

impl Application for Grpc {
    const DEFAULT_RETENTION_MS: u64 = FOR_EVER;
    const HAS_RETENTION_API: bool = true;

    async fn create_partitioned(
        &mut self,
        _: &Cluster,
        topic: &str,
        partitions: u32,
    ) -> Result<(), Refused> {
        self.create(topic, partitions).await
    }

    async fn write(&mut self, topic: &str, sent: &Sent) -> Result<(), Refused> {
        let mut transactions = TransactionsClient::new(self.client.channel.clone());
        let mut txn = String::new();
        if sent.commits.is_some() {
            let begin =
                BeginTransactionRequest { namespace: NAMESPACE.into(), ..Default::default() };
            txn = transactions.begin(begin).await?.into_inner().txn;
        }
        let (key, value) = (sent.key.clone().map(Into::into), Some(sent.value().into()));
        let messages = vec![v1::Message { key, value, ..Default::default() }];
        let request =
            SendRequest { topic: topic.into(), messages, txn: txn.clone(), ..Default::default() };
        let answer = MessagesClient::new(self.client.channel.clone()).send(request).await?;
        stored(&answer.into_inner().receipts[0])?;
        if let Some(commit) = sent.commits {
            transactions.end(EndTransactionRequest { txn, commit }).await?;
        }
        Ok(())
    }

    async fn subscribe(&mut self, _: &Cluster, to: &Subscription) -> Result<(), Refused> {
        self.open_new_segments(to).await
    }

    async fn receive(&mut self, from: &Subscription) -> Result<Vec<Seen>, Refused> {
        self.open_new_segments(from).await?;
        let mut all = Vec::new();
        for (consumer, segment) in self.consumers.iter_mut().zip(0..) {
            while let Some(reply) = consumer.replies.message().now_or_never() {
                let reply = reply.map_err(|status| Refused::Other(status.to_string()))?;
                if let Some(consume_reply::Reply::Delivery(delivery)) =
                    reply.ok_or(Refused::Closed)?.reply
                {
                    all.extend(seen(&delivery, segment, from.is_typed));
                }
            }
        }
        Ok(all)
    }

    async fn acknowledge(&mut self, _: &Subscription, seen: &Seen) -> Result<(), Refused> {
        let ranges = vec![v1::OffsetRange { first: seen.id, last: seen.id }];
        let accept = v1::settle::Verb::Accept(v1::Accept { ranges, handle: seen.handle.clone() });
        let consumer = &mut self.consumers[seen.partition.unwrap_or(0) as usize];
        types::settle(consumer, accept)
            .await
            .map(drop)
            .map_err(|why| Refused::Other(format!("{why:?}")))
    }

    async fn leave(&mut self) -> Result<(), Refused> {
        for Consumer { frames, mut replies, .. } in self.consumers.drain(..) {
            drop(frames);
            while replies.message().await?.is_some() {}
        }
        Ok(())
    }

    async fn retention_ms(&mut self, _: &Cluster, topic: &str) -> Result<u64, Refused> {
        let found =
            self.client.admin().get_policies(GetPoliciesRequest { scope: topic.into() }).await?;
        Ok(or_for_ever(found.into_inner().effective.unwrap_or_default().retention_ms))
    }

    async fn set_retention(
        &mut self,
        _: &Cluster,
        scope: &str,
        ms: Option<u64>,
    ) -> Result<(), Refused> {
        let retention_ms = ms.map(|ms| ms.min(TIME_MAX_MS));
        let request = SetPoliciesRequest {
            scope: scope.into(),
            policies: Some(v1::Policies { retention_ms, ..Default::default() }),
            unset: unset_with(ms),
        };
        self.client.admin().set_policies(request).await?;
        Ok(())
    }
}
