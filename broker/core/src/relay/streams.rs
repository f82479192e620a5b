//! Relays a client's stream to the segment's owner. Frames go both ways, in order, within a byte budget. Neither side is sent a
//! higher feature level than this broker's, since it could not forward frames that it does not know.

use std::{
    pin::{Pin, pin},
    sync::Arc,
    task,
    task::Poll,
};

use futures::{FutureExt, Stream, StreamExt, future::BoxFuture};
use geminga_base::errors::{Refusal, loading};
use geminga_connections::{
    limits::{ResourcePool, SharePermit, TenantAccount},
    listener::{Connection, StreamOutbox},
    peers::STREAM_WINDOW_BYTES,
};
use geminga_proto::{
    FEATURE_LEVEL,
    ids::SegmentId,
    reason::Reason,
    v1::{
        ConsumeFrame, ConsumeReply, GoAway, OpenConsume, OpenPublish, PublishFrame, PublishReply,
        Route, consume_frame, consume_reply, publish_frame, publish_reply,
    },
};
use geminga_runtime::budget::{ByteBudget, Permit};
use tokio::{sync::mpsc, time::Instant};
use tonic::{Request, Status, Streaming};

use super::{
    RemoteSegment,
    ask::relay_to_owner,
    references::{ReferenceAgreement, ReferencePeer},
    relayed,
};
use crate::context::SharedContext;

/// Frames of one stream that wait on their way to the owner.
const FRAMES_MAX: usize = 16;

/// Bytes of payload in a frame.
trait Weighed {
    fn payload_bytes(&self) -> u64;
}

impl Weighed for PublishFrame {
    fn payload_bytes(&self) -> u64 {
        match &self.frame {
            Some(publish_frame::Frame::Batch(batch)) => batch.payload.len() as u64,
            _ => 0,
        }
    }
}

impl Weighed for PublishReply {
    fn payload_bytes(&self) -> u64 {
        0
    }
}

impl Weighed for ConsumeFrame {
    fn payload_bytes(&self) -> u64 {
        0
    }
}

impl Weighed for ConsumeReply {
    fn payload_bytes(&self) -> u64 {
        match &self.reply {
            Some(consume_reply::Reply::Delivery(delivery)) => delivery.payload.len() as u64,
            _ => 0,
        }
    }
}

type Queued<F> = (F, Option<(SharePermit, Permit)>);

/// Frames on their way to the owner; each gives its bytes back when the transport takes it.
struct ToOwner<F>(mpsc::Receiver<Queued<F>>);

impl<F> Stream for ToOwner<F> {
    type Item = F;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut task::Context<'_>) -> Poll<Option<F>> {
        self.0.poll_recv(context).map(|next| next.map(|(frame, _taken_now)| frame))
    }
}

type Opening<R> = BoxFuture<'static, Result<Streaming<R>, Refusal>>;

/// A stream that is open at the owner.
struct Line<F, R, S = Streaming<R>> {
    frames: mpsc::Sender<Queued<F>>,
    first: R,
    replies: S,
}

/// Relays a publish stream to the segment's owner until either side ends it.
///
/// # Errors
/// The owner's refusal; SEGMENT_LOADING if the owner cannot be reached; SEGMENT_FENCED if the connection to it broke.
pub async fn publish<I>(
    shared: &SharedContext,
    connection: &Connection,
    segment: RemoteSegment,
    open: OpenPublish,
    inbound: I,
    outbox: &StreamOutbox<PublishReply>,
) -> Result<(), Refusal>
where
    I: Stream<Item = Result<PublishFrame, Refusal>> + Unpin,
{
    let id = segment.id;
    let feature_level = open.feature_level.min(FEATURE_LEVEL);
    let open = OpenPublish { route: Route::Direct.into(), feature_level, ..open };
    let first = PublishFrame { frame: Some(publish_frame::Frame::Open(open)) };
    let agreement = ReferenceAgreement::new(shared, id.topic);
    let (peers, _counted) = shared.peers.for_publish_stream();
    let way = (peers, connection.tenant());
    let open_at = move |address: String, frames: Request<ToOwner<PublishFrame>>| {
        let (peers, tenant) = way.clone();
        let open = async move {
            let mut client = peers.publisher(&address, &tenant).await?;
            let replies = client.publish_stream(agreement.mark(frames)).await;
            replies.map(tonic::Response::into_inner).map_err(|s| peers.failed(&address, &s))
        };
        open.boxed()
    };
    let opening = Box::pin(open_line(shared, connection, segment, first, open_at));
    let Some((address, mut line)) = unless_gone(outbox, opening).await? else { return Ok(()) };
    if let Some(publish_reply::Reply::Opened(opened)) = &mut line.first.reply {
        opened.feature_level = opened.feature_level.min(FEATURE_LEVEL);
    }
    let go_away = |go_away| PublishReply { reply: Some(publish_reply::Reply::GoAway(go_away)) };
    let Line { frames, first, replies } = line;
    let line = Line { frames, first, replies: received(shared, id, replies) };
    let inbound = agreement.stage_frames(Arc::clone(shared), (id, connection.tenant()), inbound);
    let pumped = Box::pin(pump(shared, id, connection.tenant(), line, inbound, outbox, go_away));
    let ended = shared.ownership.while_there(id, &address, pumped).await;
    ended.inspect_err(|refusal| shared.note_relay_refusal(id.topic, refusal))
}

/// Relays a consume stream to the segment's owner until either side ends it.
///
/// # Errors
/// As [`publish`].
pub async fn consume<I>(
    shared: &SharedContext,
    connection: &Connection,
    segment: RemoteSegment,
    open: OpenConsume,
    inbound: I,
    outbox: &StreamOutbox<ConsumeReply>,
) -> Result<(), Refusal>
where
    I: Stream<Item = Result<ConsumeFrame, Refusal>> + Unpin,
{
    let id = segment.id;
    let feature_level = open.feature_level.min(FEATURE_LEVEL);
    let open = OpenConsume { route: Route::Direct.into(), feature_level, ..open };
    let first = ConsumeFrame { frame: Some(consume_frame::Frame::Open(open)) };
    let agreement = ReferenceAgreement::new(shared, id.topic).unless(shared.is_suspended(id.topic));
    let (peers, _counted) = shared.peers.for_stream();
    let way = (peers, connection.tenant());
    let open_at = move |address: String, frames: Request<ToOwner<ConsumeFrame>>| {
        let (peers, tenant) = way.clone();
        let open = async move {
            let mut client = peers.subscriber(&address, &tenant).await?;
            let replies = client.consume(agreement.mark_for(id, frames)).await;
            replies.map(tonic::Response::into_inner).map_err(|s| peers.failed(&address, &s))
        };
        open.boxed()
    };
    let opening = Box::pin(open_line(shared, connection, segment, first, open_at));
    let Some((address, mut line)) = unless_gone(outbox, opening).await? else { return Ok(()) };
    if let Some(consume_reply::Reply::Opened(opened)) = &mut line.first.reply {
        opened.feature_level = opened.feature_level.min(FEATURE_LEVEL);
    }
    let go_away = |go_away| ConsumeReply { reply: Some(consume_reply::Reply::GoAway(go_away)) };
    let (Line { frames, first, replies }, owner) = (line, agreement.owner(shared, &address));
    // The payloads that are read ahead take the place of those in the stream's window.
    let window = (shared.relay_bytes.to_client.clone(), u64::from(STREAM_WINDOW_BYTES));
    let replies = ReferencePeer::resolve_replies(owner, window, received(shared, id, replies));
    let line = Line { frames, first, replies };
    let pumped = Box::pin(pump(shared, id, connection.tenant(), line, inbound, outbox, go_away));
    let ended = shared.ownership.while_there(id, &address, pumped).await;
    ended.inspect_err(|refusal| shared.note_relay_refusal(id.topic, refusal))
}

/// The owner's replies, whose payload bytes are counted.
fn received<R: Weighed + 'static>(
    shared: &SharedContext,
    id: SegmentId,
    mut replies: Streaming<R>,
) -> impl Stream<Item = Result<R, Refusal>> + Unpin + use<R> {
    let metric = shared.metrics.relayed_bytes.clone();
    futures::stream::poll_fn(move |context| {
        let polled = replies.poll_next_unpin(context);
        if let Poll::Ready(Some(Ok(reply))) = &polled {
            metric.inc_by(reply.payload_bytes());
        }
        polled.map_err(|status| broken(id, &status))
    })
}

/// None once the client has left. It may have opened another stream by now, which a late one must not replace (O9).
async fn unless_gone<R, T>(
    outbox: &StreamOutbox<R>,
    opening: impl Future<Output = Result<T, Refusal>>,
) -> Result<Option<T>, Refusal> {
    let gone = async {
        while !outbox.is_gone() {
            outbox.changed().await;
        }
    };
    tokio::select! {
        biased;
        () = gone => Ok(None),
        opened = opening => opened.map(Some),
    }
}

/// Opens the stream at the owner, and returns the owner's address. If the broker that was asked is not the owner, the store is
/// read.
async fn open_line<F, R>(
    shared: &SharedContext,
    connection: &Connection,
    segment: RemoteSegment,
    first: F,
    open_at: impl Fn(String, Request<ToOwner<F>>) -> Opening<R>,
) -> Result<(String, Line<F, R>), Refusal>
where
    F: Clone + std::fmt::Debug + Send + 'static,
{
    let id = segment.id;
    let deadline = Instant::now() + shared.config.limits.load_deadline;
    let (first, open_at) = (&first, &open_at);
    relay_to_owner(shared, segment, u32::MAX, |address| async move {
        let (frames, queue) = mpsc::channel::<Queued<F>>(FRAMES_MAX);
        frames.try_send((first.clone(), None)).expect("a new queue is not full");
        let opening = async {
            let request = relayed(shared, ToOwner(queue), connection);
            let mut replies = open_at(address.clone(), request).await?;
            match replies.message().await {
                Ok(Some(first)) => Ok((first, replies)),
                Ok(None) => Err(loading(id)),
                Err(status) => Err(shared.peers.failed(&address, &status)),
            }
        };
        let opened = tokio::time::timeout_at(deadline, Box::pin(opening)).await;
        match opened {
            Ok(Ok((first, replies))) => {
                shared.metrics.relayed.inc();
                Ok((address, Line { frames, first, replies }))
            }
            // Only the open frame was sent, so nothing has an unknown outcome.
            Ok(Err(Refusal { reason: Reason::DeadlineExceeded, .. })) | Err(_) => Err(loading(id)),
            Ok(Err(refusal)) => Err(refusal),
        }
    })
    .await
}

enum Event<F, R> {
    Woken,
    GoAway,
    /// The waiting frame is on its way; false: the owner takes no more.
    Sent(bool),
    Frame(Option<Result<F, Refusal>>),
    Reply(Option<Result<R, Refusal>>),
    /// There is capacity for the waiting reply.
    Reservation(Option<Permit>),
}

type Sending = Pin<Box<dyn Future<Output = bool> + Send>>;
type Making = Pin<Box<dyn Future<Output = Option<Permit>> + Send>>;

async fn pump<I, F, R, S>(
    shared: &SharedContext,
    id: SegmentId,
    tenant: TenantAccount,
    line: Line<F, R, S>,
    mut inbound: I,
    outbox: &StreamOutbox<R>,
    go_away: fn(GoAway) -> R,
) -> Result<(), Refusal>
where
    I: Stream<Item = Result<F, Refusal>> + Unpin,
    S: Stream<Item = Result<R, Refusal>> + Unpin,
    F: Weighed + Send + 'static,
    R: Weighed + Send + 'static,
{
    let Line { frames, first, mut replies } = line;
    let mut to_owner = Some(frames);
    let mut sending: Option<Sending> = None;
    let mut held: Option<(R, Making)> = None;
    let mut notified = false;
    let mut draining = pin!(shared.draining.started());
    let mut unsent = outbox.charge_unsent(0);
    outbox.push(first, 0);
    loop {
        // While the client does not read, the owner fills the stream's window.
        let held_bytes = held.as_ref().map_or(0, |(reply, _)| reply.payload_bytes() as usize);
        let must_drain = tenant.has_too_much_unsent() && !outbox.is_empty();
        let takes_replies = held.is_none() && outbox.is_open() && !must_drain;
        unsent.resize(if takes_replies { 0 } else { held_bytes + STREAM_WINDOW_BYTES as usize });
        let takes_frames = sending.is_none() && to_owner.is_some();
        let event = tokio::select! {
            biased;
            () = &mut draining, if !notified => Event::GoAway,
            () = outbox.changed() => Event::Woken,
            sent = waits(&mut sending) => Event::Sent(sent),
            reservation = reservation(held.as_mut().map(|(_, making)| making)) => Event::Reservation(reservation),
            () = outbox.drained(), if must_drain => Event::Woken,
            reply = replies.next(), if takes_replies => Event::Reply(reply),
            frame = inbound.next(), if takes_frames => Event::Frame(frame),
        };
        match event {
            Event::Woken => {}
            Event::GoAway => {
                notified = true;
                let next = shared.ownership.hint(id, 0);
                outbox
                    .push(go_away(shared.keeping_zone(id, shared.draining.go_away(Some(next)))), 0);
            }
            Event::Sent(taken) => {
                sending = None;
                if !taken {
                    to_owner = None; // the owner's reason comes as a reply
                }
            }
            Event::Frame(None) => to_owner = None,
            Event::Frame(Some(Err(_))) if outbox.is_gone() => return Ok(()),
            Event::Frame(Some(Err(refusal))) => return Err(refusal),
            Event::Frame(Some(Ok(frame))) => {
                if let Some(line) = &to_owner {
                    shared.metrics.relayed_bytes.inc_by(frame.payload_bytes());
                    sending = Some(send(
                        line.clone(),
                        frame,
                        tenant.clone(),
                        shared.relay_bytes.to_owner.clone(),
                    ));
                }
            }
            Event::Reply(Some(Ok(reply))) => {
                let bytes = reply.payload_bytes();
                if bytes == 0 {
                    outbox.push(reply, 0);
                } else if let Some(permit) = shared.relay_bytes.to_client.try_acquire(bytes) {
                    outbox.push_holding(reply, bytes as usize, Some(Arc::new(permit)));
                } else {
                    let making = make_space(outbox, shared.relay_bytes.to_client.clone(), bytes);
                    held = Some((reply, making));
                }
            }
            Event::Reservation(permit) => {
                let (reply, _) = held.take().expect("it was waited for");
                let bytes = reply.payload_bytes() as usize;
                outbox.push_holding(reply, bytes, permit.map(Arc::new));
            }
            Event::Reply(None) => return Ok(()),
            Event::Reply(Some(Err(refusal))) => return Err(refusal),
        }
        if outbox.is_gone() {
            return Ok(());
        }
    }
}

/// Queues a frame: within the budget, or beyond it, and then waits until the transport has taken it. Its owner may not read it for
/// long, so no stream waits for the budget.
fn send<F: Weighed + Send + 'static>(
    line: mpsc::Sender<Queued<F>>,
    frame: F,
    tenant: TenantAccount,
    budget: ByteBudget,
) -> Sending {
    Box::pin(async move {
        let bytes = frame.payload_bytes();
        let permit = if bytes > 0 { try_charge(&tenant, &budget, bytes) } else { None };
        let is_in_budget = bytes == 0 || permit.is_some();
        let is_queued = line.send((frame, permit)).await.is_ok();
        is_queued && (is_in_budget || line.reserve_many(FRAMES_MAX).await.is_ok())
    })
}

/// Charges bytes that wait in a stream. Half of the budget is left to single calls.
pub(super) fn try_charge(
    tenant: &TenantAccount,
    budget: &ByteBudget,
    bytes: u64,
) -> Option<(SharePermit, Permit)> {
    if budget.in_use() + bytes > budget.total() / 2 {
        return None;
    }
    tenant.try_take(ResourcePool::RelayBytes, bytes).zip(budget.try_acquire(bytes))
}

/// Waits for capacity for a reply's payload: within the budget, or beyond it once the client has taken all earlier replies. So
/// clients that do not read cannot block the others.
fn make_space<R: Send + 'static>(
    outbox: &StreamOutbox<R>,
    budget: ByteBudget,
    bytes: u64,
) -> Making {
    let drained = outbox.drained();
    Box::pin(async move {
        tokio::select! {
            biased;
            permit = budget.acquire(bytes) => Some(permit),
            () = drained => None,
        }
    })
}

/// The refusal that the owner gave, or one that says that the connection to it broke: what was in flight has an unknown outcome.
pub(super) fn broken(id: SegmentId, status: &Status) -> Refusal {
    geminga_base::errors::of_peer(status).unwrap_or_else(|| {
        let message = format!("the connection to the owner of segment {} broke", id.segment);
        Refusal::new(Reason::SegmentFenced, format!("{message}: {}", status.message()))
    })
}

async fn waits(sending: &mut Option<Sending>) -> bool {
    match sending {
        Some(sending) => sending.as_mut().await,
        None => std::future::pending().await,
    }
}

async fn reservation(making: Option<&mut Making>) -> Option<Permit> {
    match making {
        Some(making) => making.as_mut().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Weighed for u64 {
        fn payload_bytes(&self) -> u64 {
            *self
        }
    }

    #[tokio::test]
    async fn a_stream_takes_no_further_frame_while_it_holds_one_beyond_the_budget() {
        let (line, queue) = mpsc::channel(FRAMES_MAX);
        let (mut transport, budget) = (ToOwner(queue), ByteBudget::new(100));
        let relay =
            |bytes: u64| send(line.clone(), bytes, TenantAccount::default(), budget.clone());
        assert_eq!(relay(40).now_or_never(), Some(true));
        let mut beyond = relay(60);
        for bytes in [40, 60] {
            assert_eq!(beyond.as_mut().now_or_never(), None);
            assert_eq!(transport.next().await, Some(bytes));
        }
        assert_eq!(beyond.now_or_never(), Some(true));
    }
}
