//! The client's end of a native publish or consume stream, for a protocol that runs one inside the broker.

use std::{
    future::poll_fn,
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{StreamExt, stream};
use geminga_base::errors::Refusal;
use geminga_connections::listener::{Connection, InboundFrames, OutboxStream};
use geminga_core::Session;
use geminga_proto::{
    reason::Reason,
    v1::{
        ConsumeFrame, ConsumeOpened, ConsumeReply, OpenConsume, OpenPublish, Ping, PublishFrame,
        PublishReply, consume_frame, consume_reply, publish_frame,
    },
};
use geminga_publish::Publishing;
use geminga_runtime::waits::Alarm;
use parking_lot::Mutex;
use tokio::{sync::mpsc, time::Instant};

use crate::Subscriptions;

/// It is never reached: a frame that waits holds a share of its connection's budget, or answers a delivery.
const FRAMES_MAX: usize = 1 << 22;
/// With heartbeats the owner notices that a relaying broker is gone.
const HEARTBEAT_MS: u32 = 10_000;
const PING_EVERY: Duration = Duration::from_millis(HEARTBEAT_MS as u64 / 2);

type Queue<F, H> = Mutex<mpsc::Receiver<(F, Option<H>)>>;

pub type LocalPublish<H> = LocalStream<PublishFrame, PublishReply, H>;
pub type LocalConsume<H> = LocalStream<ConsumeFrame, ConsumeReply, H>;

/// Sends frames `F` and its own pings, and receives replies `R`. `H` is a waiting frame's share of a memory budget.
pub struct LocalStream<F, R, H> {
    /// None after the last frame.
    frames: Option<mpsc::Sender<(F, Option<H>)>>,
    /// The frames that the core has not taken.
    untaken: Weak<Queue<F, H>>,
    replies: OutboxStream<R>,
    pub opened_at: Instant,
}

impl<H: Send + 'static> LocalPublish<H> {
    /// Does not wait for the answer, since a producer may wait for exclusive access.
    ///
    /// # Errors
    /// As [`Publishing::publish_stream`].
    pub fn open_publish(
        publishing: &Arc<Publishing>,
        session: &Session,
        open: &OpenPublish,
    ) -> Result<Self, Refusal> {
        use publish_frame::Frame;
        let open = OpenPublish { heartbeat_ms: HEARTBEAT_MS, ..open.clone() };
        let [first, ping] = [Frame::Open(open), Frame::Ping(Ping::default())]
            .map(|frame| PublishFrame { frame: Some(frame) });
        Self::open(first, |frames| publishing.publish_stream(session, with_pings(frames, ping)))
    }
}

impl<H: Send + 'static> LocalConsume<H> {
    /// # Errors
    /// The refusal of the stream, or of its first frame.
    pub async fn open_consume(
        subscriptions: &Arc<Subscriptions>,
        session: &Session,
        open: &OpenConsume,
    ) -> Result<(Self, ConsumeOpened), Refusal> {
        use consume_frame::Frame;
        let open = OpenConsume { heartbeat_ms: HEARTBEAT_MS, ..open.clone() };
        let first = ConsumeFrame { frame: Some(Frame::Open(open)) };
        let mut stream = Self::open(first, |frames| {
            let is_feed = is_local_feed(&session.connection);
            subscriptions.consume(session, if is_feed { frames } else { pinging(frames) })
        })?;
        loop {
            if let Some(consume_reply::Reply::Opened(opened)) = stream.next().await?.reply {
                return Ok((stream, opened));
            }
        }
    }
}

/// Whether a stream is a worker's feed at its entry broker. A dispatcher here needs no heartbeats to notice its end, so it sends none
/// until [`with_feed_pings`] adds them.
pub(super) fn is_local_feed(connection: &Connection) -> bool {
    connection.pass().of_worker.is_some()
}

/// The frames of a stream that goes anywhere but to a dispatcher of this broker.
pub(super) fn with_feed_pings(
    connection: &Connection,
    frames: InboundFrames<ConsumeFrame>,
) -> InboundFrames<ConsumeFrame> {
    if is_local_feed(connection) { pinging(frames) } else { frames }
}

fn pinging(frames: InboundFrames<ConsumeFrame>) -> InboundFrames<ConsumeFrame> {
    with_pings(frames, ConsumeFrame { frame: Some(consume_frame::Frame::Ping(Ping::default())) })
}

fn with_pings<F: Clone + Send + 'static>(
    mut frames: InboundFrames<F>,
    ping: F,
) -> InboundFrames<F> {
    let (mut alarm, mut ping_at) = (Alarm::default(), Instant::now() + PING_EVERY);
    let pinging = stream::poll_fn(move |context| {
        if let Poll::Ready(next) = frames.poll_next_unpin(context) {
            return Poll::Ready(next);
        }
        ready!(alarm.poll_until(context, Some(ping_at)));
        ping_at = Instant::now() + PING_EVERY;
        Poll::Ready(Some(Ok(ping.clone())))
    });
    pinging.boxed()
}

impl<F: Clone + Send + 'static, R, H: Send + 'static> LocalStream<F, R, H> {
    fn open(
        first: F,
        serve: impl FnOnce(InboundFrames<F>) -> Result<OutboxStream<R>, Refusal>,
    ) -> Result<Self, Refusal> {
        let (frames, queue) = mpsc::channel::<(F, Option<H>)>(FRAMES_MAX);
        let queue = Arc::new(Mutex::new(queue));
        let untaken = Arc::downgrade(&queue);
        let opened_at = Instant::now();
        let mut first = Some(first);
        let inbound = stream::poll_fn(move |context| {
            if first.is_some() {
                return Poll::Ready(first.take());
            }
            let next = ready!(queue.lock().poll_recv(context));
            Poll::Ready(next.map(|(frame, _taken_now)| frame))
        });
        Ok(Self {
            frames: Some(frames),
            untaken,
            replies: serve(inbound.map(Ok).boxed())?,
            opened_at,
        })
    }

    /// `held` is released when the core takes the frame.
    pub fn send(&self, frame: F, held: Option<H>) {
        if let Some(frames) = &self.frames {
            let _or_the_replies_say_why = frames.try_send((frame, held));
        }
    }

    /// Takes back the frames that the core has not taken and that have a share of the budget, and returns their number.
    pub fn take_back(&self) -> usize {
        let Some(queue) = self.untaken.upgrade() else { return 0 };
        let mut queue = queue.lock();
        let untaken: Vec<(F, Option<H>)> = std::iter::from_fn(|| queue.try_recv().ok()).collect();
        let mut taken_back = 0;
        for (frame, held) in untaken {
            match held {
                Some(_) => taken_back += 1,
                None => self.send(frame, None),
            }
        }
        taken_back
    }

    /// Sends no more frames. The core answers the earlier ones, and ends the stream.
    pub fn close(&mut self) {
        self.frames = None;
    }

    /// The next reply, or the reason why there are no more.
    pub fn poll_reply(&mut self, context: &mut Context<'_>) -> Poll<Result<R, Refusal>> {
        let ended = || Err(Refusal::new(Reason::NotOwner, "the stream has ended"));
        self.replies.poll_next_unpin(context).map(|reply| reply.unwrap_or_else(ended))
    }

    /// Waits for [`Self::poll_reply`]. Cancel-safe.
    pub async fn next(&mut self) -> Result<R, Refusal> {
        // Only after a second Pending does a publish stream run within this task, instead of waking its own.
        poll_fn(|context| match self.poll_reply(context) {
            Poll::Pending => self.poll_reply(context),
            ready => ready,
        })
        .await
    }
}
