//! Kafka's adapter for the suite in `protocols`.

use super::{across::edited, front::front, *};
use crate::protocols::{Adapter, Message, Refused, Segment};

pub(crate) struct Kafka(Wire);

fn check(code: Code) -> Result<(), Refused> {
    Err(match code {
        Code::NONE => return Ok(()),
        Code::SASL_AUTHENTICATION_FAILED => Refused::Unauthenticated,
        Code::TOPIC_AUTHORIZATION_FAILED => Refused::Denied,
        Code::MESSAGE_TOO_LARGE => Refused::TooLarge,
        Code::NOT_LEADER_OR_FOLLOWER | Code::NOT_ENOUGH_REPLICAS => Refused::Retriable,
        other => Refused::Other(format!("{other:?}")),
    })
}

impl Kafka {
    async fn ask<R: Request>(&mut self, request: R) -> Result<R::Response, Refused> {
        self.0.send(&request).await;
        self.0.receive::<R>().await.ok_or(Refused::Closed)
    }
}

impl Adapter for Kafka {
    fn configure(config: &mut BrokerConfig) {
        front(config);
        config.kafka.message_bytes = config.limits.message_bytes_max;
    }

    async fn connect(broker: &Broker, token: Option<&str>) -> Result<Self, Refused> {
        let wire = Wire::to(broker).await;
        wire.0.set_nodelay(true).map_err(|_| Refused::Closed)?;
        let mut kafka = Self(wire);
        if let Some(token) = token {
            let handshake = SaslHandshakeRequest { mechanism: "PLAIN".into() };
            check(kafka.ask(handshake).await?.error_code)?;
            let auth_bytes = format!("\0app\0{token}").into();
            check(kafka.ask(SaslAuthenticateRequest { auth_bytes }).await?.error_code)?;
        }
        Ok(kafka)
    }

    async fn create_topic(&mut self, topic: &str) -> Result<(), Refused> {
        check(self.0.create(topic, 1, &[]).await)
    }

    async fn send(&mut self, to: Segment, message: Message<'_>) -> Result<(), Refused> {
        let mut batch = plain(&[message.value]);
        if let Some(traceparent) = message.traceparent {
            batch = edited(batch, |_, record| {
                record.headers.insert("traceparent".into(), Some(traceparent.to_owned().into()));
            });
        }
        self.0.send(&produce(to.topic, to.number.cast_signed(), batch)).await;
        Ok(())
    }

    async fn receipt(&mut self) -> Result<u64, Refused> {
        let response = self.0.receive::<ProduceRequest>().await.ok_or(Refused::Closed)?;
        let partition = &response.responses[0].partition_responses[0];
        check(partition.error_code).map(|()| partition.base_offset.cast_unsigned())
    }

    async fn read(&mut self, from: Segment, offset: u64) -> Result<String, Refused> {
        let wanted = [(from.number.cast_signed(), offset.cast_signed())];
        let response = self.ask(fetch(from.topic, &wanted, 10_000)).await?;
        let partition = &response.responses[0].partitions[0];
        check(partition.error_code).map(|()| values(partition).remove(0).1)
    }
}
