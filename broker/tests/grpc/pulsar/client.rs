//! A Pulsar client that never reconnects or retries. `cargo cluster` also includes this file.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use geminga_broker::Broker;
use geminga_pulsar::codec::{
    Frame, Kind,
    pb::{self, subscribe::Sharing},
    put,
};
use prost::Message;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::harness::TIMEOUT;

pub(crate) const JAVA: &str = "Pulsar-Java-v4.0.8";
pub(crate) const EARLIEST: (i64, i64) = (-1, -1);

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Metadata {
    #[prost(string, required, tag = "1")]
    pub(crate) producer_name: String,
    #[prost(uint64, required, tag = "2")]
    pub(crate) sequence_id: u64,
    #[prost(uint64, required, tag = "3")]
    pub(crate) publish_time: u64,
    #[prost(message, repeated, tag = "4")]
    pub(crate) properties: Vec<pb::Property>,
    #[prost(int32, optional, tag = "11")]
    pub(crate) batch_size: Option<i32>,
}

impl Metadata {
    /// The bytes after the command. They have no checksum, which the broker adds.
    pub(crate) fn with_body(&self, body: &[u8]) -> Vec<u8> {
        let encoded = self.encode_to_vec();
        [&(encoded.len() as u32).to_be_bytes()[..], &encoded, body].concat()
    }
}

/// A message whose metadata names a key that has encrypted it.
pub(crate) fn encrypted() -> Vec<u8> {
    let key = [0x6a, 6, 0x0a, 1, b'k', 0x12, 1, b'v'];
    let head = [&Metadata::default().encode_to_vec()[..], &key].concat();
    [&(head.len() as u32).to_be_bytes()[..], &head, b"ciphertext"].concat()
}

pub(crate) fn single(value: &str) -> Vec<u8> {
    Metadata::default().with_body(value.as_bytes())
}

/// A batch of this many messages of one byte.
pub(crate) fn batch(count: usize) -> Vec<u8> {
    let message = [0, 0, 0, 2, 0x18, 1, b'x']; // the size of its metadata, its size, its value
    Metadata { batch_size: Some(count as i32), ..Metadata::default() }
        .with_body(&message.repeat(count))
}

pub(crate) fn id((ledger, entry): (i64, i64), ack_set: &[u64]) -> pb::MessageId {
    pb::MessageId { ledger, entry, ack_set: ack_set.to_vec(), ..Default::default() }
}

pub(crate) fn producer(producer_id: u64, topic: &str) -> pb::Producer {
    pb::Producer { producer_id, topic: topic.into(), ..Default::default() }
}

/// A consumer of the subscription `s`, from the earliest message on.
pub(crate) fn consumer(consumer_id: u64, topic: &str, sharing: Sharing) -> pb::Subscribe {
    pb::Subscribe {
        consumer_id,
        topic: topic.into(),
        subscription: "s".into(),
        sharing: sharing.into(),
        from_earliest: Some(true),
        ..Default::default()
    }
}

pub(crate) fn reader(consumer_id: u64, topic: &str, start: (i64, i64)) -> pb::Subscribe {
    pb::Subscribe {
        subscription: "reader".into(),
        durable: Some(false),
        start: Some(id(start, &[])),
        ..consumer(consumer_id, topic, Sharing::Exclusive)
    }
}

/// A message as it was delivered.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) command: pb::Message,
    pub(crate) id: (i64, i64),
    pub(crate) body: Bytes,
    pub(crate) publish_time_ms: u64,
}

/// None: the broker has closed the connection.
pub(crate) type Answer<T> = Result<T, Option<pb::Error>>;

pub(crate) fn code<T: std::fmt::Debug>(answer: Answer<T>) -> pb::ServerError {
    answer.expect_err("it is refused").expect("with an error").error()
}

pub(crate) struct Wire {
    pub(crate) socket: TcpStream,
    pub(crate) connected: pb::Connected,
    /// Frames that came while others were awaited.
    pub(crate) later: VecDeque<Frame>,
}

impl Wire {
    pub(crate) async fn to(broker: &Broker) -> Self {
        Self::connect(broker, JAVA, None).await.expect("connected")
    }

    pub(crate) async fn connect(
        broker: &Broker,
        version: &str,
        token: Option<&str>,
    ) -> Answer<Self> {
        let socket = TcpStream::connect(broker.pulsar_address().expect("it listens")).await;
        Self::connect_on(socket.expect("connects"), version, token).await
    }

    pub(crate) async fn connect_on(
        socket: TcpStream,
        version: &str,
        token: Option<&str>,
    ) -> Answer<Self> {
        socket.set_nodelay(true).map_err(|_| None)?;
        let mut wire = Self { socket, connected: pb::Connected::default(), later: VecDeque::new() };
        let connect = pb::Connect {
            client_version: version.into(),
            protocol_version: Some(21),
            auth_method: Some(if token.is_some() { "token" } else { "none" }.into()),
            auth_data: token.map(|token| token.to_owned().into()),
            features: Some(pb::Features { auth_refresh: Some(true), ..Default::default() }),
            original_principal: None,
        };
        wire.connected = wire.ask(Kind::Connect, &connect, Kind::Connected).await?;
        Ok(wire)
    }

    pub(crate) async fn write(&mut self, kind: Kind, command: &impl Message, entry: &[u8]) {
        let mut bytes = BytesMut::new();
        put(&mut bytes, kind, command, entry.len());
        bytes.put_slice(entry);
        let _the_next_read_tells = self.socket.write_all(&bytes).await;
    }

    async fn read(&mut self) -> Option<Frame> {
        let size = self.socket.read_u32().await.ok()?;
        let mut bytes = vec![0; 4 + size as usize];
        self.socket.read_exact(&mut bytes[4..]).await.ok()?;
        Some(Frame::split(bytes.into()).expect("a frame"))
    }

    /// The next frame of one of these kinds; none if the connection is closed first.
    pub(crate) async fn next_of(&mut self, kinds: &[Kind]) -> Option<Frame> {
        loop {
            if let Some(at) = self.later.iter().position(|frame| kinds.contains(&frame.kind)) {
                return self.later.remove(at);
            }
            let frame =
                timeout(TIMEOUT, self.read()).await.unwrap_or_else(|_| panic!("no {kinds:?}"));
            self.later.push_back(frame?);
        }
    }

    pub(crate) async fn next<C: Message + Default>(&mut self, kind: Kind) -> Answer<C> {
        let frame = self.next_of(&[kind, Kind::Error]).await.ok_or(None)?;
        match frame.kind {
            Kind::Error => Err(Some(frame.decode().expect("an error"))),
            _ => Ok(frame.decode().expect("the command")),
        }
    }

    /// One request at a time needs no request id.
    pub(crate) async fn ask<C: Message + Default>(
        &mut self,
        kind: Kind,
        command: &impl Message,
        answer: Kind,
    ) -> Answer<C> {
        self.write(kind, command, &[]).await;
        self.next(answer).await
    }

    pub(crate) async fn succeed(&mut self, kind: Kind, command: &impl Message) -> Answer<()> {
        self.ask::<pb::Success>(kind, command, Kind::Success).await.map(drop)
    }

    pub(crate) async fn open(&mut self, producer: &pb::Producer) -> Answer<pb::ProducerSuccess> {
        self.ask(Kind::Producer, producer, Kind::ProducerSuccess).await
    }

    /// Returns the message's id.
    pub(crate) async fn publish_as(&mut self, send: pb::Send, entry: &[u8]) -> (i64, i64) {
        self.write(Kind::Send, &send, entry).await;
        let receipt: pb::SendReceipt = self.next(Kind::SendReceipt).await.expect("a receipt");
        let sequence_ids = (receipt.sequence_id, receipt.highest_sequence_id);
        assert_eq!(sequence_ids, (send.sequence_id, send.highest_sequence_id));
        receipt.id.map(|id| (id.ledger, id.entry)).expect("an id")
    }

    /// As producer 0.
    pub(crate) async fn publish(&mut self, entry: &[u8]) -> (i64, i64) {
        self.publish_as(pb::Send::default(), entry).await
    }

    pub(crate) async fn subscribe(&mut self, consumer: &pb::Subscribe, permits: u32) -> Answer<()> {
        self.succeed(Kind::Subscribe, consumer).await?;
        self.write(Kind::Flow, &pb::Flow { consumer_id: consumer.consumer_id, permits }, &[]).await;
        Ok(())
    }

    pub(crate) async fn receive(&mut self) -> Received {
        let frame = self.next_of(&[Kind::Message]).await.expect("a message");
        let command: pb::Message = frame.decode().expect("the command");
        let entry = geminga_records::pulsar::Frame::of(&frame.entry).expect("an entry");
        Received {
            id: command.id.as_ref().map(|id| (id.ledger, id.entry)).expect("an id"),
            command,
            body: entry.body(),
            publish_time_ms: entry.metadata().publish_time_ms,
        }
    }

    /// Returns the error of its response.
    pub(crate) async fn ack(&mut self, ack: pb::Ack) -> Option<i32> {
        let ack = pb::Ack { request_id: Some(0), ..ack };
        self.ask::<pb::AckResponse>(Kind::Ack, &ack, Kind::AckResponse)
            .await
            .expect("a response")
            .error
    }

    /// Forgets the consumer's prefetched messages too.
    pub(crate) async fn close_consumer(&mut self, consumer_id: u64) -> Answer<()> {
        self.succeed(Kind::CloseConsumer, &pb::CloseConsumer { consumer_id, request_id: 0 })
            .await?;
        self.later.retain(|frame| frame.kind != Kind::Message);
        Ok(())
    }
}
