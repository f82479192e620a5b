//! RocketMQ's gRPC protocol, with half messages and a simple consumer.

#[allow(dead_code, reason = "the broker's tests use the rest")]
#[path = "../../../../broker/tests/grpc/rocketmq/client.rs"]
mod client;

use async_trait::async_trait;
use geminga_client::MessageId;
use geminga_rocketmq::pb::{self, Code, Time, receive_response::Content};

use self::client::{Mq, message, named, simple, system};
use super::{Connection, Failure, HOLD, POLL_MS, SUBSCRIPTION, Target, at, text};

const TOPIC: &str = "rocketmq";

struct RocketMq {
    client: Mq,
    held: Vec<pb::Ack>,
}

pub(super) async fn connect(target: &Target) -> Result<Box<dyn Connection>, Failure> {
    let client = Mq::at(format!("http://{}", target.address), Some(&target.token)).await;
    Ok(Box::new(RocketMq { client: client.ok_or("no connection")?, held: Vec::new() }))
}

fn check(status: Option<pb::Status>) -> Result<(), Failure> {
    match status {
        Some(status) if status.code() == Code::Ok => Ok(()),
        other => Err(other.into()),
    }
}

impl RocketMq {
    async fn call(
        &self,
        name: &str,
        request: impl prost::Message + 'static,
    ) -> Result<(), Failure> {
        let mut frames: Vec<pb::Answer> = self.client.frames(name, request).await?;
        check(frames.pop().and_then(|answer| answer.status))
    }
}

#[async_trait(?Send)]
impl Connection for RocketMq {
    async fn send(
        &mut self,
        value: &str,
        commits: Option<bool>,
    ) -> Result<Option<MessageId>, Failure> {
        let kind = if commits.is_some() { pb::Kind::Transaction } else { pb::Kind::Normal };
        let properties = pb::System { kind: kind.into(), ..Default::default() };
        let request = pb::SendRequest { messages: vec![message(TOPIC, value, properties)] };
        let mut frames: Vec<pb::SendResponse> = self.client.frames("SendMessage", request).await?;
        let mut sent = frames.pop().ok_or("no answer")?;
        check(sent.status)?;
        let receipt = sent.receipts.remove(0);
        let resolution = match commits {
            Some(true) => pb::Resolution::Commit,
            Some(false) => pb::Resolution::Rollback,
            None => return Ok(Some(at(receipt.offset))),
        };
        let end = pb::EndRequest {
            topic: named(TOPIC),
            transaction_id: receipt.transaction_id,
            resolution: resolution.into(),
        };
        self.call("EndTransaction", end).await?;
        Ok(None)
    }

    async fn receive(&mut self) -> Result<Vec<String>, Failure> {
        let request = pb::ReceiveRequest {
            wait: Some(Time::of_ms(POLL_MS)),
            invisible_for: Some(Time::of_ms(HOLD.as_millis() as u64)),
            ..simple(TOPIC, SUBSCRIPTION)
        };
        let frames: Vec<pb::ReceiveResponse> =
            self.client.frames("ReceiveMessage", request).await?;
        let mut values = Vec::new();
        for frame in frames {
            match frame.content {
                Some(Content::Status(status)) if status.code() != Code::MessageNotFound => {
                    check(Some(status))?
                }
                Some(Content::Message(message)) => {
                    let receipt_handle = system(&message).receipt_handle().into();
                    self.held.push(pb::Ack { receipt_handle, ..pb::Ack::default() });
                    values.push(text(&message.body));
                }
                _ => {}
            }
        }
        Ok(values)
    }

    async fn acknowledge(&mut self) -> Result<(), Failure> {
        let acks = std::mem::take(&mut self.held);
        self.call(
            "AckMessage",
            pb::AckRequest { group: named(SUBSCRIPTION), topic: named(TOPIC), acks },
        )
        .await
    }
}
