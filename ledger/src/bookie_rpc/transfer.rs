//! Moves bytes both ways between a connection and its buffers.

use std::{
    future::{Future as _, poll_fn},
    io::{self, IoSlice},
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};

use bytes::Buf;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use super::frame::{FrameError, Inbox, Kind, Outbox};

/// The most slices of one write. An entry takes two.
const SLICES_MAX: usize = 256;

/// The bytes that one transfer moved.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Moved {
    /// None: nothing was there to read. 0: the peer will send nothing more.
    pub(super) read: Option<usize>,
    pub(super) written: usize,
}

/// Waits until something can be read (unless `inbox` is none) or written (unless the outbox is empty), and does whatever
/// of the two can be done then: neither way starves the other. Cancel-safe.
pub(super) async fn transfer(
    reader: &mut (impl AsyncRead + Unpin),
    inbox: Option<&mut Inbox>,
    writer: &mut (impl AsyncWrite + Unpin),
    outbox: &mut Outbox,
) -> io::Result<Moved> {
    let writes = outbox.has_remaining();
    let reads = inbox.is_some();
    let mut write = pin!(async {
        if writes {
            return poll_fn(|context| poll_write(writer, outbox, context)).await;
        }
        writer.flush().await?; // TLS keeps what the socket did not take
        std::future::pending().await
    });
    let mut read = pin!(async {
        match inbox {
            Some(inbox) => inbox.read_from(reader).await,
            None => std::future::pending().await,
        }
    });
    poll_fn(|context| {
        let written = write.as_mut().poll(context);
        let read = if reads { read.as_mut().poll(context) } else { Poll::Pending };
        let mut moved = Moved::default();
        match (&written, &read) {
            (Poll::Pending, Poll::Pending) => return Poll::Pending,
            (Poll::Ready(Ok(0)), _) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            _ => {}
        }
        if let Poll::Ready(written) = written {
            match written {
                Ok(count) => moved.written = count,
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        if let Poll::Ready(read) = read {
            match read {
                Ok(count) => moved.read = Some(count),
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        Poll::Ready(Ok(moved))
    })
    .await
}

fn poll_write(
    writer: &mut (impl AsyncWrite + Unpin),
    outbox: &mut Outbox,
    context: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    let written = if outbox.chunk().len() == outbox.remaining() {
        ready!(Pin::new(writer).poll_write(context, outbox.chunk()))?
    } else {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let count = outbox.chunks_vectored(&mut slices);
        ready!(Pin::new(writer).poll_write_vectored(context, &slices[..count]))?
    };
    outbox.advance(written);
    Poll::Ready(Ok(written))
}

/// Queues a keep-alive frame.
pub(super) fn ping(kind: Kind, outbox: &mut Outbox) -> Result<(), FrameError> {
    outbox.begin(kind, &(), 0)
}
