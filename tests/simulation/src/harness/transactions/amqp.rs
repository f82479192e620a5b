//! An AMQP client on the wire, with one channel that has confirms. After a failure it hangs up, and turns to another broker.

use bytes::BytesMut;
use geminga_broker::{Broker, amqp::codec::*};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream},
    time::timeout,
};

use super::client::Client;

const CHANNEL: u16 = 1;

pub(super) struct Link {
    pub(super) client: Client,
    stream: Option<DuplexStream>,
}

impl Link {
    pub(super) fn new(client: Client) -> Self {
        Self { client, stream: None }
    }

    /// Returns the number of messages in the queue, which is durable unless it is exclusive.
    pub(super) async fn declare(&mut self, queue: &str, exclusive: bool) -> Option<u32> {
        let (queue, durable) = (queue.to_owned(), !exclusive);
        let method = QueueDeclare { queue, durable, exclusive, ..Default::default() };
        match self.ask(frame(CHANNEL, &method), QueueDeclareOk::ID).await? {
            Method::QueueDeclareOk(declared) => Some(declared.message_count),
            _ => None,
        }
    }

    pub(super) async fn purge(&mut self, queue: &str) -> Option<()> {
        let method = QueuePurge { queue: queue.to_owned(), ..Default::default() };
        self.ask(frame(CHANNEL, &method), QueuePurgeOk::ID).await.map(drop)
    }

    /// Publishes an empty message, and waits for its confirm.
    pub(super) async fn publish(&mut self, queue: &str) -> Option<()> {
        let method = BasicPublish { routing_key: queue.to_owned(), ..Default::default() };
        let mut frames = frame(CHANNEL, &method);
        put_content_header(&mut frames, CHANNEL, 0, &[0, 0]);
        self.ask(frames, BasicAck::ID).await.map(drop)
    }

    async fn ask(&mut self, frames: BytesMut, wanted: MethodId) -> Option<Method> {
        let (client, mut stream) = (&self.client, self.stream.take());
        let asked = async {
            if stream.is_none() {
                stream = open(client).await;
            }
            exchange(stream.as_mut()?, &frames).await
        };
        let answer = timeout(client.call_timeout, asked).await.ok().flatten();
        if answer.as_ref().is_some_and(|method| method.id() == wanted) {
            self.stream = stream;
            self.client.pause(0).await;
            return answer;
        }
        drop(stream);
        let Client { scene, slot, broker, .. } = &self.client;
        scene
            .history
            .note(format!("client {slot}: broker {broker} answers {answer:?} for {wanted:?}"));
        self.client.change_broker();
        self.client.pause_up_to(1_000).await;
        None
    }
}

async fn open(client: &Client) -> Option<DuplexStream> {
    let mut stream = client.connect(Broker::connect_amqp).await?;
    let start = ConnectionStartOk { mechanism: "ANONYMOUS".to_owned(), ..Default::default() };
    let mut tune_and_open = frame(0, &ConnectionTuneOk::default());
    let open = ConnectionOpen { virtual_host: "/".to_owned(), ..Default::default() };
    put_method(&mut tune_and_open, 0, &open);
    for (frames, wanted) in [
        (BytesMut::from(&PROTOCOL_HEADER[..]), ConnectionStart::ID),
        (frame(0, &start), ConnectionTune::ID),
        (tune_and_open, ConnectionOpenOk::ID),
        (frame(CHANNEL, &ChannelOpen::default()), ChannelOpenOk::ID),
        (frame(CHANNEL, &ConfirmSelect::default()), ConfirmSelectOk::ID),
    ] {
        (exchange(&mut stream, &frames).await?.id() == wanted).then_some(())?;
    }
    Some(stream)
}

fn frame(channel: u16, method: &impl Fields) -> BytesMut {
    let mut bytes = BytesMut::new();
    put_method(&mut bytes, channel, method);
    bytes
}

/// Sends the frames, and returns the broker's next method.
async fn exchange(stream: &mut DuplexStream, frames: &[u8]) -> Option<Method> {
    stream.write_all(frames).await.ok()?;
    let mut bytes = vec![0; FRAME_OVERHEAD_BYTES];
    stream.read_exact(&mut bytes).await.ok()?;
    bytes.resize(frame_bytes(&bytes)?, 0);
    stream.read_exact(&mut bytes[FRAME_OVERHEAD_BYTES..]).await.ok()?;
    match Frame::split(&bytes).expect("a frame").1 {
        Frame::Method(payload) => Some(Method::decode(payload).expect("a method")),
        _ => None,
    }
}
