//! The client's end of a native consume stream, inside the broker.

use std::{
    future::poll_fn,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{StreamExt, stream};
use geminga_core::{OutboxStream, Refusal};
use geminga_proto::{
    reason::Reason,
    v1::{
        ConsumeFrame, ConsumeOpened, ConsumeReply, OpenConsume, Ping, consume_frame::Frame,
        consume_reply::Reply,
    },
};
use geminga_runtime::waits::Alarm;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use crate::client::Client;

/// With heartbeats the owner notices that a relaying broker is gone.
pub(super) const HEARTBEAT_MS: u32 = 10_000;
const PING_EVERY: Duration = Duration::from_millis(HEARTBEAT_MS as u64 / 2);
/// The capacity for frames. It is never reached: each answers a delivery, and those are within the limit of unacknowledged messages.
const FRAMES_MAX: usize = 1 << 22;
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

pub(super) struct Stream {
    frames: mpsc::Sender<Frame>,
    replies: OutboxStream<ConsumeReply>,
}

impl Stream {
    /// Repeats the attempt while its refusal is transient, until `deadline` if there is one.
    pub(super) async fn open(
        client: &Client,
        open: &OpenConsume,
        deadline: Option<Instant>,
    ) -> Result<(Self, ConsumeOpened), Refusal> {
        let mut pause = RETRY_PAUSE;
        loop {
            let refusal = match Self::try_open(client, open.clone()).await {
                Ok(opened) => return Ok(opened),
                Err(refusal) => refusal,
            };
            let is_late = deadline.is_some_and(|deadline| Instant::now() + pause > deadline);
            if !refusal.is_transient() || is_late || client.amqp.core.is_draining() {
                return Err(refusal);
            }
            sleep(pause).await;
            pause = (2 * pause).min(RETRY_PAUSE_MAX);
        }
    }

    async fn try_open(
        client: &Client,
        open: OpenConsume,
    ) -> Result<(Self, ConsumeOpened), Refusal> {
        let (frames, mut queue) = mpsc::channel(FRAMES_MAX);
        let (mut alarm, mut ping_at) = (Alarm::default(), Instant::now() + PING_EVERY);
        let inbound = stream::poll_fn(move |context| {
            if let Poll::Ready(next) = queue.poll_recv(context) {
                return Poll::Ready(next);
            }
            ready!(alarm.poll_until(context, Some(ping_at)));
            ping_at = Instant::now() + PING_EVERY;
            Poll::Ready(Some(Frame::Ping(Ping::default())))
        });
        let inbound = inbound.map(|frame| Ok(ConsumeFrame { frame: Some(frame) })).boxed();
        let replies = client.host.session().consume(inbound)?;
        let mut stream = Self { frames, replies };
        stream.send(Frame::Open(open));
        loop {
            let reply = poll_fn(|context| stream.poll_reply(context)).await?;
            if let Some(Reply::Opened(opened)) = reply {
                return Ok((stream, opened));
            }
        }
    }

    pub(super) fn send(&self, frame: Frame) {
        let _or_the_replies_say_why = self.frames.try_send(frame);
    }

    /// The next reply, or the reason why there are no more.
    pub(super) fn poll_reply(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<Reply>, Refusal>> {
        Poll::Ready(match ready!(self.replies.poll_next_unpin(context)) {
            Some(reply) => reply.map(|reply| reply.reply),
            None => Err(Refusal::new(Reason::NotOwner, "the stream has ended")),
        })
    }
}
