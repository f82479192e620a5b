//! Runs all that HTTP/2 does for one channel in one task, so that the frames of all streams that are ready leave in one write.
//!
//! ```text
//! the streams' request bodies ─► the HTTP/2 connection ─► one write
//! ```
//! Each step wakes the next, which queues behind everything that is ready. No step waits for a timer or for another stream.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, Waker},
};

use futures::future::BoxFuture;
use geminga_runtime::{
    corked::Corked,
    group::{Group, GroupHandle},
    tasks::Tasks,
};
use hyper::rt::Executor;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::mpsc::{self, error::TrySendError},
};

/// A handle to a channel's task. The task ends when its handles are dropped and its futures have ended.
#[derive(Clone)]
pub(crate) struct Driver {
    group: GroupHandle,
    /// Wakes the group's first member, and keeps it alive.
    added: mpsc::Sender<()>,
}

impl Driver {
    pub(crate) fn start() -> Self {
        let (mut group, (added, mut additions)) = (Group::default(), mpsc::channel::<()>(1));
        group.add(Box::pin(async move { while additions.recv().await.is_some() {} }));
        let driver = Self { group: group.handle(), added };
        Tasks::new("client").spawn("connection", group);
        driver
    }

    /// Wraps a socket for a future of this task.
    pub(crate) fn gather<S: AsyncWrite + Unpin + Send + 'static>(&self, socket: S) -> Gathering<S> {
        let (socket, (flushes, mut writers)) = (Corked::new(socket), mpsc::channel::<Waker>(1));
        let gathering = Gathering { socket: socket.clone(), flushes };
        let flush: BoxFuture<'static, ()> = Box::pin(async move {
            // A socket keeps one waker for writes, so it always gets the writer's. HTTP/2 flushes again whenever it is woken.
            while let Some(writer) = writers.recv().await {
                if let Poll::Ready(Err(_)) = socket.poll_uncork(&mut Context::from_waker(&writer)) {
                    writers.close();
                    writer.wake_by_ref();
                }
            }
        });
        self.execute(flush);
        gathering
    }
}

impl Executor<BoxFuture<'static, ()>> for Driver {
    fn execute(&self, future: BoxFuture<'static, ()>) {
        if self.added.is_closed() {
            return; // the runtime has shut down
        }
        let alive = self.added.clone();
        self.group.add(Box::pin(async move {
            future.await;
            drop(alive);
        }));
        let _or_woken_already = self.added.try_send(());
    }
}

/// A socket whose flush is carried out after the writer's poll. HTTP/2 flushes after each data frame of 256 bytes or more.
pub(crate) struct Gathering<S> {
    socket: Corked<S>,
    /// Closed after a failed write. The writer then flushes by itself, and so gets the socket's error.
    flushes: mpsc::Sender<Waker>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Gathering<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gathering<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.socket.needs_uncork() {
            match self.flushes.try_reserve() {
                Ok(permit) => permit.send(context.waker().clone()),
                Err(TrySendError::Full(())) => {}
                Err(TrySendError::Closed(())) => return self.socket.poll_uncork(context),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::{future::ready, sync::Arc, time::Duration};

    use futures::future::join_all;
    use hyper_util::rt::TokioIo;
    use parking_lot::Mutex;
    use tokio::{
        io::{AsyncReadExt, DuplexStream, duplex, join},
        runtime::Handle,
        time::{sleep, timeout},
    };
    use tonic::{
        body::Body,
        codegen::http::Request,
        transport::{Channel, Endpoint, Uri},
    };
    use tower::{ServiceExt, service_fn};

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const STREAMS: usize = 40;
    const BODY_BYTES: usize = 500;

    /// Records the length of each write.
    struct Recorded(DuplexStream, Arc<Mutex<Vec<usize>>>);

    impl AsyncWrite for Recorded {
        fn poll_write(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            let written = std::task::ready!(Pin::new(&mut self.0).poll_write(context, bytes))?;
            self.1.lock().push(written);
            Poll::Ready(Ok(written))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// A server that never answers.
    struct Peer {
        received: DuplexStream,
        writes: Arc<Mutex<Vec<usize>>>,
        _answers: DuplexStream,
    }

    fn connect(capacity: usize) -> (Channel, Peer) {
        let ((sent, received), (heard, _answers)) = (duplex(capacity), duplex(1));
        let (driver, writes) = (Driver::start(), Arc::<Mutex<Vec<usize>>>::default());
        let socket = driver.gather(join(heard, Recorded(sent, Arc::clone(&writes))));
        let mut socket = Some(TokioIo::new(socket));
        let dial = move |_: Uri| ready(socket.take().ok_or_else(|| io::Error::other("used up")));
        let endpoint = Endpoint::from_static("http://peer").executor(driver);
        (
            endpoint.connect_with_connector_lazy(service_fn(dial)),
            Peer { received, writes, _answers },
        )
    }

    /// Resolves when all calls have failed.
    async fn call_all(channel: &Channel) {
        let request = || Request::post("/").body(Body::new("x".repeat(BODY_BYTES))).expect("valid");
        join_all((0..STREAMS).map(|_| channel.clone().oneshot(request()))).await;
    }

    #[tokio::test(start_paused = true)]
    async fn forty_streams_share_one_task_and_a_few_writes_and_the_task_ends_with_the_channel() {
        let (channel, peer) = connect(1 << 20);
        let tasks = || Handle::current().metrics().num_alive_tasks();
        let mut calls = Box::pin(call_all(&channel));
        assert!(timeout(MINUTE, &mut calls).await.is_err());
        let writes = peer.writes.lock().clone();
        assert!(writes.iter().sum::<usize>() > STREAMS * BODY_BYTES, "{writes:?}");
        assert!(writes.len() <= 5, "{writes:?}");
        assert_eq!(tasks(), 1);
        drop(calls);
        drop(channel);
        sleep(MINUTE).await;
        assert_eq!(tasks(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_socket_gets_the_rest_later_and_a_failed_write_ends_the_calls() {
        let (channel, Peer { mut received, _answers, .. }) = connect(10);
        let read = async move {
            let mut bytes = vec![0; STREAMS * BODY_BYTES];
            received.read_exact(&mut bytes).await.expect("they come");
            drop(received);
        };
        let both = futures::future::join(call_all(&channel), read);
        timeout(MINUTE, both).await.expect("no wake-up is lost");
    }
}
