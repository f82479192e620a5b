//! Pulsar, with a shared subscription and ack receipts.

#[allow(dead_code, reason = "the broker's tests use the rest")]
#[path = "../../../../broker/tests/grpc/pulsar/client.rs"]
mod client;

use async_trait::async_trait;
use bytes::Buf;
use geminga_client::MessageId;
use geminga_pulsar::codec::{
    Kind,
    pb::{self, subscribe::Sharing},
};
use geminga_records::pulsar::Frame as Entry;
use prost::Message;
use tokio::net::TcpStream;

use self::client::{JAVA, Metadata, Wire, consumer, producer};
use super::{Connection, Failure, HOLD, Target, at, text};

const TOPIC: &str = "persistent://public/default/pulsar";

/// The head of a message in a batch.
#[derive(Clone, PartialEq, Message)]
struct BatchedMetadata {
    #[prost(uint32, required, tag = "3")]
    value_bytes: u32,
}

struct Pulsar {
    wire: Wire,
    partition: String,
    /// That of the last message.
    metadata: Metadata,
    held: Vec<pb::MessageId>,
}

pub(super) async fn connect(target: &Target) -> Result<Box<dyn Connection>, Failure> {
    let socket = TcpStream::connect(&target.pulsar).await?;
    let mut wire = Wire::connect_on(socket, JAVA, Some(&target.token)).await?;
    let partition = look_up(&mut wire).await?;
    let producer_name = wire.open(&producer(0, &partition)).await?.name;
    let metadata = Metadata { producer_name, ..Metadata::default() };
    Ok(Box::new(Pulsar { wire, partition, metadata, held: Vec::new() }))
}

fn check(error: Option<i32>, message: Option<String>) -> Result<(), Failure> {
    error.map_or(Ok(()), |error| Err((error, message).into()))
}

/// The name of the topic's only partition.
async fn look_up(wire: &mut Wire) -> Result<String, Failure> {
    let request = pb::Partitions { topic: TOPIC.into(), ..Default::default() };
    let found: pb::PartitionsResponse =
        wire.ask(Kind::Partitions, &request, Kind::PartitionsResponse).await?;
    check(found.error, found.message)?;
    Ok(if found.partitions > Some(0) { format!("{TOPIC}-partition-0") } else { TOPIC.to_owned() })
}

#[async_trait(?Send)]
impl Connection for Pulsar {
    async fn send(
        &mut self,
        value: &str,
        commits: Option<bool>,
    ) -> Result<Option<MessageId>, Failure> {
        let (mut txn_high, mut txn_low) = (None, None);
        if commits.is_some() {
            let begin = pb::NewTxn { request_id: 0, timeout_ms: Some(HOLD.as_millis() as u64) };
            let txn: pb::TxnResponse =
                self.wire.ask(Kind::NewTxn, &begin, Kind::NewTxnResponse).await?;
            check(txn.error, txn.message)?;
            (txn_high, txn_low) = (Some(txn.txn_high), Some(txn.txn_low));
        }
        self.metadata.sequence_id += 1;
        let sequence_id = self.metadata.sequence_id.cast_signed();
        let send = pb::Send { sequence_id, txn_high, txn_low, ..Default::default() };
        self.wire.write(Kind::Send, &send, &self.metadata.with_body(value.as_bytes())).await;
        let answers = [Kind::SendReceipt, Kind::SendError, Kind::CloseProducer];
        let frame = self.wire.next_of(&answers).await.ok_or("closed")?;
        let receipt: pb::SendReceipt = match frame.kind {
            Kind::SendReceipt => frame.decode().expect("a receipt"),
            Kind::SendError => {
                let error: pb::SendError = frame.decode().expect("an error");
                return Err(error.into());
            }
            other => return Err(other.into()),
        };
        if let Some(commits) = commits {
            let end = pb::EndTxn { request_id: 0, txn_high, txn_low, aborts: Some(!commits) };
            let ended: pb::TxnResponse =
                self.wire.ask(Kind::EndTxn, &end, Kind::EndTxnResponse).await?;
            check(ended.error, ended.message)?;
        }
        Ok(Some(at(receipt.id.expect("an id").entry)))
    }

    async fn subscribe(&mut self) -> Result<(), Failure> {
        Ok(self.wire.subscribe(&consumer(0, &self.partition, Sharing::Shared), 10_000).await?)
    }

    async fn receive(&mut self) -> Result<Vec<String>, Failure> {
        // Its round trip reads the messages that have arrived.
        look_up(&mut self.wire).await?;
        let mut values = Vec::new();
        while let Some(frame) = self.wire.later.pop_front() {
            let command: pb::Message = match frame.kind {
                Kind::Message => frame.decode().expect("the command"),
                Kind::CloseConsumer => return Err("the consumer was closed".into()),
                _ => continue,
            };
            self.held.extend(command.id);
            let entry = Entry::of(&frame.entry).expect("an entry");
            let mut body = entry.body();
            while !body.is_empty() {
                let mut bytes = body.len();
                if entry.metadata().batch_size.is_some() {
                    let size = body.get_u32() as usize;
                    bytes = BatchedMetadata::decode(body.split_to(size))?.value_bytes as usize;
                }
                values.push(text(&body.split_to(bytes)));
            }
        }
        Ok(values)
    }

    async fn acknowledge(&mut self) -> Result<(), Failure> {
        let ids = std::mem::take(&mut self.held);
        let ack = pb::Ack { ids, request_id: Some(0), ..Default::default() };
        let answer: pb::AckResponse = self.wire.ask(Kind::Ack, &ack, Kind::AckResponse).await?;
        check(answer.error, answer.message)
    }
}
