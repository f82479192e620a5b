//! The task that owns one connection to a bookie. In one loop it connects, sends queued requests, dispatches answers and checks
//! deadlines. It ends with the connection; the next request starts a new task.

use std::{
    convert::Infallible,
    future::poll_fn,
    io,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    task::Waker,
    time::Duration,
};

use bytes::Buf;
use geminga_runtime::{
    backoff::Backoff,
    metrics::Counted,
    tls::{Member, Stream},
    waits::{Alarm, PollOnWake},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{Instant, timeout},
};

use super::{
    Unknown,
    calls::{Calls, IDLE_CAPACITY, Waiter, charge},
    link::{Link, Peer},
};
use crate::bookie_rpc::{
    AddAnswer, FenceAnswer, LacAnswer, ListAnswer,
    frame::{Frame, FrameError, Inbox, Kind, Outbox},
    handshake::{self, HandshakeError},
    transfer::{Moved, ping, transfer},
    wire::{Reply, Request},
    wire_batches::{BATCHES_SINCE, WRITES_MAX, decode_stored, encode_writes, is_write},
};

/// Frames are taken from the queue until so many bytes wait for the socket. Requests that are still queued can expire.
pub(super) const FLUSH_BYTES: usize = 256 * 1024;
const OTHER_KIND: FrameError = FrameError::Malformed("an answer of another kind");

/// Owns the connection. However its task ends, dropping it answers every request that still waits.
pub(super) struct Connection {
    link: Arc<Link>,
    /// The protocol version, once the handshake is done.
    version: Option<u16>,
    calls: Calls,
    outbox: Outbox,
    /// Lists that are empty between two steps, and kept for their memory.
    submitted: Vec<(Request, Waiter)>,
    sending: Vec<(u64, Request)>,
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
enum End {
    #[error("no address is known")]
    NoAddress,
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    #[error("the connection broke: {0}")]
    Broken(#[from] io::Error),
    #[error("the bookie closed the connection")]
    Closed,
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("the bookie is silent")]
    Silent,
    #[error("another incarnation lives at the address")]
    Moved,
    #[error("the bookie is gone, and nothing waits for it")]
    Idle,
    #[error("the process is stopping")]
    Stopped,
}

impl Connection {
    pub(super) fn new(link: Arc<Link>) -> Self {
        let (calls, outbox) = (Calls::default(), Outbox::default());
        Self { link, version: None, calls, outbox, submitted: Vec::new(), sending: Vec::new() }
    }

    pub(super) async fn run(mut self) {
        let token = self.link.peer.shared.tasks.token();
        let end = tokio::select! {
            biased;
            () = PollOnWake::new(token.cancelled()) => End::Stopped,
            end = self.live() => end,
        };
        let bookie = self.link.peer.incarnation.0;
        if self.version.is_some() {
            tracing::info!(bookie, %end, "connection to bookie ended");
        } else {
            self.link.peer.shared.metrics.connects_failed.inc();
            tracing::info!(bookie, %end, "bookie cannot be reached");
        }
        // The address may be stale, so request a new lookup. Such lookups are bounded.
        if !matches!(end, End::Idle | End::Stopped) {
            self.link.peer.shared.resolver.look_again();
        }
    }

    /// Over a stream whose handshake is done.
    #[cfg(test)]
    pub(super) async fn run_over(
        mut self,
        stream: tokio::io::DuplexStream,
        version: u16,
    ) -> String {
        self.version = Some(version);
        let (mut reader, mut writer) = tokio::io::split(stream);
        let Err(end) = self.converse(&mut reader, &mut writer).await;
        end.to_string()
    }

    async fn live(&mut self) -> End {
        let link = Arc::clone(&self.link);
        let dialed = {
            let mut dial = pin!(dial(&link.peer));
            let mut alarm = Alarm::default();
            loop {
                self.take_submitted(Instant::now());
                self.release();
                let deadline = self.calls.next_deadline();
                tokio::select! {
                    biased;
                    dialed = &mut dial => break dialed,
                    () = alarm.until(deadline) => {}
                    () = poll_fn(|context| link.poll_submitted(context)) => {}
                }
            }
        };
        let (stream, version) = match dialed {
            Ok(dialed) => dialed,
            Err(end) => return end,
        };
        self.version = Some(version);
        link.state.lock().failures = 0;
        let _counted = Counted::new(&link.peer.shared.metrics.connections);
        let (mut reader, mut writer) = tokio::io::split(stream);
        let Err(end) = self.converse(&mut reader, &mut writer).await;
        end
    }

    /// Sends and receives until something ends the connection.
    async fn converse(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        writer: &mut (impl AsyncWrite + Unpin),
    ) -> Result<Infallible, End> {
        let link = Arc::clone(&self.link);
        let (peer, metrics) = (&*link.peer, &link.peer.shared.metrics);
        let mut inbox = Inbox::new(peer.shared.buffers.clone());
        let mut life = Life::new(Instant::now());
        let mut alarm = Alarm::default();
        loop {
            let now = Instant::now();
            self.take_submitted(now);
            self.fill_outbox(now);
            self.release();
            let (at, step) = life.next(self.calls.waiting_since(), peer);
            match step {
                _ if at > now => {}
                Step::Silent => return Err(End::Silent),
                Step::IdlePing if !peer.shared.resolver.is_registered(peer.incarnation) => {
                    return Err(End::Idle);
                }
                Step::Ping | Step::IdlePing => {
                    life.pinged = Some(now);
                    ping(Kind::Ping, &mut self.outbox)?;
                    continue;
                }
            }
            let wake_at = self.calls.next_deadline().unwrap_or(at).min(at);
            let moved = tokio::select! {
                biased;
                moved = transfer(reader, Some(&mut inbox), writer, &mut self.outbox) => moved?,
                () = poll_fn(|context| link.poll_submitted(context)) => continue,
                () = alarm.no_later_than(wake_at, now) => continue,
            };
            let Moved { read, written } = moved;
            metrics.bytes_out.inc_by(written as u64);
            let Some(count) = read else { continue };
            if count == 0 {
                return Err(End::Closed);
            }
            metrics.bytes_in.inc_by(count as u64);
            life.heard(Instant::now());
            while let Some(frame) = inbox.next_frame()? {
                metrics.frames_in.inc();
                self.hear(frame)?;
            }
        }
    }

    /// Queues the callers' requests, and ends those that are late.
    fn take_submitted(&mut self, now: Instant) {
        std::mem::swap(&mut self.link.state.lock().submitted, &mut self.submitted);
        for (request, waiter) in self.submitted.drain(..) {
            self.calls.push(request, waiter, now);
        }
        self.submitted.shrink_to(IDLE_CAPACITY);
        self.calls.expire(now);
    }

    /// Encodes queued requests in order. Consecutive writes share a frame, if the bookie's version allows that.
    fn fill_outbox(&mut self, now: Instant) {
        let mut bytes = self.outbox.remaining();
        while bytes < FLUSH_BYTES && self.sending.len() < WRITES_MAX {
            let Some(next) = self.calls.next() else { break };
            bytes += charge(&next.1);
            self.sending.push(next);
        }
        let has_batches = self.version >= Some(BATCHES_SINCE);
        let shares = |request: &Request| has_batches && is_write(request);
        for frame in self.sending.chunk_by(|a, b| shares(&a.1) && shares(&b.1)) {
            let encoded = match frame {
                [(id, request)] if !shares(request) => request.encode(*id, now, &mut self.outbox),
                writes => encode_writes(writes, now, &mut self.outbox),
            };
            let Err(error) = encoded else {
                self.link.peer.shared.metrics.frames_out.inc();
                continue;
            };
            for (id, _) in frame {
                self.calls.fail(*id, Unknown::Refused(error.to_string()));
            }
        }
        let is_all_refused = !self.sending.is_empty() && !self.outbox.has_remaining();
        self.sending.clear();
        self.sending.shrink_to(IDLE_CAPACITY);
        if is_all_refused {
            self.fill_outbox(now); // no write would bring the loop back for the rest
        }
    }

    fn hear(&mut self, frame: Frame) -> Result<(), End> {
        match frame.kind {
            Kind::Pong => return Ok(()),
            Kind::Ping => return Ok(ping(Kind::Pong, &mut self.outbox)?),
            _ => {}
        }
        let (peer, calls) = (&self.link.peer, &mut self.calls);
        peer.answers.fetch_add(1, Ordering::Relaxed);
        if frame.kind == Kind::Stored {
            let stored = |id: u64| {
                if calls.answer(id, Reply::Add(AddAnswer::Ok)) { Ok(()) } else { Err(OTHER_KIND) }
            };
            return Ok(decode_stored(frame, stored)?);
        }
        let (id, reply) = Reply::receive(frame)?;
        let moved = is_wrong_incarnation(&reply) && calls.is_for(id, peer.incarnation);
        if !calls.answer(id, reply) {
            return Err(End::Frame(OTHER_KIND));
        }
        // Another incarnation is running at the address, and would refuse every other request as well.
        if moved { Err(End::Moved) } else { Ok(()) }
    }

    /// Gives back the charges of the calls that have ended, and wakes their senders.
    fn release(&mut self) {
        let bytes = std::mem::take(&mut self.calls.freed_bytes);
        if bytes > 0 {
            self.link.peer.bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.calls.wakers.drain(..).for_each(Waker::wake);
            self.calls.wakers.shrink_to(IDLE_CAPACITY);
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let config = &self.link.peer.shared.config;
        let mut state = self.link.state.lock();
        let pause = Backoff::new(config.retry_min, config.retry_max).nth_pause(state.failures);
        let half = pause.as_micros() as u64 / 2;
        let jitter = Duration::from_micros(self.link.peer.shared.random.below(half + 1));
        state.failures += 1;
        state.retry_at = Some(Instant::now() + pause - jitter);
        state.connected = false;
        state.waker = None;
        let (submitted, now) = (std::mem::take(&mut state.submitted), Instant::now());
        drop(state);
        for (request, waiter) in submitted {
            self.calls.push(request, waiter, now);
        }
        self.calls.fail_all(&Unknown::Disconnected);
        self.release();
    }
}

async fn dial(peer: &Peer) -> Result<(Stream, u16), End> {
    let config = &peer.shared.config;
    let address = peer.shared.resolver.address(peer.incarnation).ok_or(End::NoAddress)?;
    let late = || io::Error::from(io::ErrorKind::TimedOut);
    let connect = timeout(config.connect_timeout, config.links.dial(&address, Member::Bookie));
    let mut stream = connect.await.unwrap_or_else(|_| Err(late())).map_err(End::Connect)?;
    let shake = handshake::ask(&mut stream, &config.cluster_id);
    let shaken = timeout(config.connect_timeout, shake).await;
    let version = shaken.unwrap_or_else(|_| Err(late().into()))?;
    stream.set_bulk();
    Ok((stream, version))
}

fn is_wrong_incarnation(reply: &Reply) -> bool {
    const WRONG: &Unknown = &Unknown::WrongIncarnation;
    match reply {
        Reply::Add(AddAnswer::Unknown(why))
        | Reply::Fence(FenceAnswer::Unknown(why))
        | Reply::ReadLac(LacAnswer::Unknown(why))
        | Reply::List(ListAnswer::Unknown(why)) => why == WRONG,
        Reply::Read(answer) => *answer == super::ReadAnswer::unknown(WRONG.clone()),
        _ => false,
    }
}

/// Tracks whether the peer is alive, by the time when it last sent something.
struct Life {
    heard: Instant,
    pinged: Option<Instant>,
}

enum Step {
    Ping,
    IdlePing,
    Silent,
}

impl Life {
    fn new(now: Instant) -> Self {
        Self { heard: now, pinged: None }
    }

    fn heard(&mut self, now: Instant) {
        self.heard = now;
        self.pinged = None;
    }

    /// The next step if the peer stays silent, and its time. While a request waits: a ping after half of `silence_max`, the
    /// end after all of it. Idle: a ping, or the end if the bookie is not registered.
    fn next(&self, waiting_since: Option<Instant>, peer: &Peer) -> (Instant, Step) {
        let config = &peer.shared.config;
        match (waiting_since, self.pinged) {
            (Some(since), None) => (self.heard.max(since) + config.silence_max / 2, Step::Ping),
            (Some(since), Some(pinged)) => {
                let end = (self.heard.max(since) + config.silence_max)
                    .max(pinged + config.silence_max / 2);
                (end, Step::Silent)
            }
            (None, Some(pinged)) => (pinged + config.silence_max, Step::Silent),
            (None, None) => (self.heard + config.idle_ping, Step::IdlePing),
        }
    }
}
