//! The adapter for gRPC streams.

use geminga_broker::Broker;
use geminga_proto::{
    admin::v1::CreateTopicRequest,
    reason::Reason,
    v1::{
        Batch, OpenConsume, OpenPublish, ReadFrom, RecordBatch, Route, consume_reply,
        publish_frame::Frame, publish_reply::Reply, read_from,
    },
};
use prost::Message as _;
use tonic::Status;
use tonic_types::StatusExt;

use super::{Adapter, Message, Refused, Segment};
use crate::{
    access::Headers,
    harness::{Channel, Client, Producer, reason},
};

pub(super) struct Grpc {
    client: Client,
    /// The stream of the latest publish. It stays open until it is refused something.
    stream: Option<(Segment, Producer)>,
}

impl From<Status> for Refused {
    fn from(status: Status) -> Self {
        // The broker's own refusals all have details.
        status.get_details_error_info().map_or(Self::Closed, |_| reason(&status).into())
    }
}

impl Adapter for Grpc {
    async fn connect(broker: &Broker, token: Option<&str>) -> Result<Self, Refused> {
        let endpoint =
            tonic::transport::Channel::from_shared(format!("http://{}", broker.address()));
        let channel = endpoint.expect("valid").connect().await.map_err(|_| Refused::Closed)?;
        let channel = Channel::new(channel, token.map(Headers::bearer).unwrap_or_default());
        Ok(Self { client: Client { channel }, stream: None })
    }

    async fn create_topic(&mut self, topic: &str) -> Result<(), Refused> {
        let request = CreateTopicRequest { name: topic.into(), segments: 1, partitioner: 0 };
        self.client.admin().create_topic(request).await?;
        Ok(())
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
