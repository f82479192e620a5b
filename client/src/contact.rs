//! The state of one channel's connection: its server, when that was last heard, and whether it may get new work.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use geminga_proto::reason::Reason;
use http_body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body, codegen::http, transport};
use tower::Service;

use crate::{
    address::Address,
    dial::{Dialer, Wire},
    driver::{Driver, Gathering},
    error::Error,
    failover::Slack,
};

#[derive(Debug)]
pub(crate) struct Contact {
    dialer: Dialer,
    /// None until a dial has succeeded.
    server: Mutex<Option<Address>>,
    /// When the server was last heard, and how late it may be.
    heard: Mutex<(Option<Instant>, Slack)>,
    /// The server has said that it cannot work.
    has_refused: AtomicBool,
    /// The channel gets no new work. Its streams continue.
    is_retired: AtomicBool,
    /// The channel leads to an owner that has named the client's cluster.
    is_verified: AtomicBool,
    /// Cancelled when another server has answered while this one was silent.
    replaced: CancellationToken,
}

impl Contact {
    pub(crate) fn new(dialer: Dialer, slack: u32) -> Arc<Self> {
        Arc::new(Self {
            dialer,
            server: Mutex::default(),
            heard: Mutex::new((None, Slack::new(slack))),
            has_refused: false.into(),
            is_retired: false.into(),
            is_verified: false.into(),
            replaced: CancellationToken::new(),
        })
    }

    pub(crate) fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    pub(crate) fn was_connected(&self) -> bool {
        self.server.lock().is_some()
    }

    pub(crate) fn heard_at(&self) -> Option<Instant> {
        self.heard.lock().0
    }

    fn on_heard(&self) {
        let now = Instant::now();
        let (heard_at, slack) = &mut *self.heard.lock();
        slack.on_heard(now - heard_at.replace(now).unwrap_or(now));
    }

    /// See [`Slack`].
    pub(crate) fn slack(&self) -> u32 {
        self.heard.lock().1.factor()
    }

    /// Whether the server has answered, and has not said that it cannot work.
    pub(crate) fn works(&self) -> bool {
        self.heard_at().is_some() && !self.has_refused.load(Ordering::Relaxed) && !self.is_retired()
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }

    pub(crate) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_verified(&self) -> bool {
        self.is_verified.load(Ordering::Relaxed) && !self.is_retired()
    }

    pub(crate) fn on_verified(&self) {
        self.is_verified.store(true, Ordering::Relaxed);
    }

    /// Makes new connections try other servers first.
    pub(crate) fn shun(&self) {
        if let Some(server) = &*self.server.lock() {
            self.dialer.shun(server);
        }
    }

    /// Retires the channel and ends its watches.
    pub(crate) fn on_replaced(&self) {
        self.retire();
        self.replaced.cancel();
    }

    /// Waits for a step of a watch, which fails once the channel is replaced. Cancel-safe if `step` is.
    pub(crate) async fn unless_replaced<T>(
        &self,
        step: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let replaced = || Err(Status::unavailable("the server is late, and another one answers"));
        self.replaced.run_until_cancelled(step).await.unwrap_or_else(replaced)
    }

    /// Retires the channel if these headers or trailers say that its server cannot work.
    fn on_headers(&self, headers: &http::HeaderMap) {
        let is_unavailable = headers.get("grpc-status").is_some_and(|code| code == "14");
        if !is_unavailable || self.dialer.is_owner() || self.is_retired() {
            return;
        }
        let cannot_work = Status::from_header_map(headers).is_some_and(|status| {
            let reason = Error::from(status).reason();
            if reason == Some(Reason::Standby) {
                self.dialer.on_standby();
            }
            matches!(
                reason,
                None | Some(Reason::MetadataUnavailable | Reason::ShuttingDown | Reason::Standby)
            )
        });
        self.has_refused.fetch_or(cannot_work, Ordering::Relaxed);
        if cannot_work {
            self.leave();
        }
    }

    /// Sends new work to another server, unless this one was left a moment ago.
    pub(crate) fn leave(&self) {
        if self.server.lock().as_ref().is_some_and(|one| self.dialer.leaves(one)) {
            self.retire();
        }
    }
}

/// A channel that shows the status of every call and stream to its contact.
#[derive(Clone, Debug)]
pub(crate) struct ObservedChannel {
    pub(crate) channel: transport::Channel,
    pub(crate) contact: Arc<Contact>,
}

impl Service<http::Request<Body>> for ObservedChannel {
    type Response = http::Response<ObservedBody>;
    type Error = transport::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (response, contact) = (self.channel.call(request), Arc::clone(&self.contact));
        Box::pin(async move {
            let response = response.await?;
            contact.on_headers(response.headers());
            Ok(response.map(|body| ObservedBody { body, contact }))
        })
    }
}

pub(crate) struct ObservedBody {
    body: Body,
    contact: Arc<Contact>,
}

impl http_body::Body for ObservedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame
            && let Some(trailers) = frame.trailers_ref()
        {
            self.contact.on_headers(trailers);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A connection that records its reads in its contact, and that fails once `lost` resolves.
pub(crate) struct ObservedWire {
    wire: Gathering<Wire>,
    server: Address,
    contact: Arc<Contact>,
    /// None after it has resolved.
    lost: Option<BoxFuture<'static, ()>>,
}

impl ObservedWire {
    pub(crate) fn new(
        wire: Wire,
        driver: &Driver,
        contact: Arc<Contact>,
        lost: BoxFuture<'static, ()>,
    ) -> Self {
        let server = wire.server().clone();
        *contact.server.lock() = Some(server.clone());
        Self { wire: driver.gather(wire), server, contact, lost: Some(lost) }
    }

    /// Runs `lost` whenever the connection waits. Writes do it too, because HTTP/2 stops reading while it cannot write a ping.
    fn unless_lost<T>(
        &mut self,
        context: &mut Context<'_>,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if result.is_ready() {
            return result;
        }
        if let Some(lost) = &mut self.lost {
            ready!(lost.as_mut().poll(context));
        }
        self.lost = None;
        let words = format!("{} is silent, and another server answers", self.server);
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, words)))
    }
}

impl Drop for ObservedWire {
    fn drop(&mut self) {
        self.contact.retire();
    }
}

impl AsyncRead for ObservedWire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = Pin::new(&mut self.wire).poll_read(context, buffer);
        if matches!(result, Poll::Ready(Ok(()))) && buffer.filled().len() > before {
            self.contact.on_heard();
        }
        self.unless_lost(context, result)
    }
}

impl AsyncWrite for ObservedWire {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.wire).poll_write(context, bytes);
        self.unless_lost(context, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.wire).poll_write_vectored(context, slices);
        self.unless_lost(context, result)
    }

    fn is_write_vectored(&self) -> bool {
        self.wire.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.wire).poll_flush(context);
        self.unless_lost(context, result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.wire).poll_shutdown(context)
    }
}
