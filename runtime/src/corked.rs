//! Gathers a connection's small writes. HTTP/2 writes and flushes each data frame by itself, which costs a system call and a packet.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::pieces::COPIED_BELOW_BYTES;

/// The most that is gathered before it is written.
const GATHERED_BYTES_MAX: usize = 32 * 1024;
/// Slices of one write.
const SLICES_MAX: usize = 20;

/// A socket that ignores flushes: its owner calls [`Self::poll_uncork`] after each poll of the code that writes. Clones are handles
/// to the same socket.
pub struct Corked<S>(Arc<Mutex<State<S>>>);

struct State<S> {
    socket: S,
    gathered: Vec<u8>,
    needs_flush: bool,
}

impl<S> Clone for Corked<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: AsyncWrite + Unpin> Corked<S> {
    pub fn new(socket: S) -> Self {
        Self(Arc::new(Mutex::new(State { socket, gathered: Vec::new(), needs_flush: false })))
    }

    /// Whether anything was written since [`Self::poll_uncork`] last succeeded.
    #[must_use]
    pub fn needs_uncork(&self) -> bool {
        self.0.lock().needs_flush
    }

    /// Writes and flushes all that was gathered.
    pub fn poll_uncork(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.lock();
        while !state.gathered.is_empty() {
            let written = ready!(Pin::new(&mut state.socket).poll_write(context, &state.gathered))?;
            state.forget(written)?;
        }
        if state.needs_flush {
            ready!(Pin::new(&mut state.socket).poll_flush(context))?;
            state.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S> State<S> {
    /// Removes the gathered bytes that a write took. Returns the number of other bytes that it took.
    fn forget(&mut self, written: usize) -> io::Result<usize> {
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        Ok(written - self.gathered.drain(..written.min(self.gathered.len())).len())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Corked<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().socket).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Corked<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let state = &mut *self.0.lock();
        state.needs_flush = true;
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        loop {
            if bytes < COPIED_BELOW_BYTES && state.gathered.len() + bytes <= GATHERED_BYTES_MAX {
                slices.iter().for_each(|slice| state.gathered.extend_from_slice(slice));
                return Poll::Ready(Ok(bytes));
            }
            let mut all = [IoSlice::new(&state.gathered); SLICES_MAX];
            let count = slices.len().min(SLICES_MAX - 1);
            all[1..=count].copy_from_slice(&slices[..count]);
            let write = Pin::new(&mut state.socket).poll_write_vectored(context, &all[..=count]);
            let taken = state.forget(ready!(write)?)?;
            if taken > 0 {
                return Poll::Ready(Ok(taken));
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_uncork(context))?;
        Pin::new(&mut self.0.lock().socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, task::Waker};

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn small_writes_wait_for_the_uncorking_and_all_bytes_keep_their_order() {
        for capacity in [1_000, 1 << 20] {
            let (near, mut far) = duplex(capacity);
            let mut corked = Corked::new(near);
            corked.write_all(b"first").await.expect("written");
            corked.flush().await.expect("flushed");
            assert!(pin!(far.read_u8()).poll(&mut Context::from_waker(Waker::noop())).is_pending());
            let lengths = [3, 70_000, 9].into_iter().chain([4_000; 20]).chain([5_000, 1]);
            let parts: Vec<_> = lengths.zip(1u8..).map(|(length, n)| vec![n; length]).collect();
            let write = async {
                for part in &parts {
                    corked.write_all(part).await.expect("written");
                    assert!(corked.0.lock().gathered.len() <= GATHERED_BYTES_MAX);
                }
                corked.shutdown().await.expect("closed");
            };
            let mut read = Vec::new();
            tokio::join!(write, far.read_to_end(&mut read)).1.expect("read");
            assert!(read == [b"first", &parts.concat()[..]].concat());
        }
    }
}
