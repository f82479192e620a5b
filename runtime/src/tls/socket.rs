//! The socket below TLS. rustls reads 4 KiB at a time, which a bulk connection serves from one larger read.

use std::{
    io,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    net::TcpStream,
};

/// The most that one read takes. It is below the size from which the allocator maps new pages for each buffer.
const READ_BYTES: usize = 120 << 10;

pub(super) struct Socket {
    pub(super) tcp: TcpStream,
    pub(super) is_bulk: bool,
    /// The last read. Its memory is freed when all of it is `taken`, so an idle connection has none.
    read: Vec<u8>,
    taken: usize,
}

impl From<TcpStream> for Socket {
    fn from(tcp: TcpStream) -> Self {
        Self { tcp, is_bulk: false, read: Vec::new(), taken: 0 }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let socket = self.get_mut();
        if !socket.is_bulk {
            return Pin::new(&mut socket.tcp).poll_read(context, buffer);
        }
        if socket.read.is_empty() {
            ready!(socket.tcp.poll_read_ready(context))?;
            let mut read: Vec<u8> = Vec::with_capacity(READ_BYTES);
            ready!(pin!(socket.tcp.read_buf(&mut read)).poll(context))?;
            socket.read = read;
        }
        let end = socket.read.len().min(socket.taken + buffer.remaining());
        buffer.put_slice(&socket.read[socket.taken..end]);
        socket.taken = end;
        if end == socket.read.len() {
            (socket.read, socket.taken) = (Vec::new(), 0);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncWriteExt, net::TcpListener};

    use super::*;

    #[tokio::test]
    async fn only_a_bulk_socket_reads_ahead_and_it_keeps_no_memory_afterwards() {
        let sent: Vec<u8> = (0..=250u8).cycle().take(20_000).collect();
        for (is_bulk, read_ahead) in [(false, 0), (true, sent.len())] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut far = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let mut socket = Socket::from(listener.accept().await.unwrap().0);
            socket.is_bulk = is_bulk;
            far.write_all(&sent).await.unwrap();
            drop(far);
            let mut received = vec![0u8; sent.len()];
            while socket.tcp.peek(&mut received).await.unwrap() < sent.len() {}
            received = vec![socket.read_u8().await.unwrap()];
            assert_eq!(socket.read.len(), read_ahead);
            socket.read_to_end(&mut received).await.unwrap();
            assert!(received == sent);
            assert_eq!(socket.read.capacity(), 0);
        }
    }
}
