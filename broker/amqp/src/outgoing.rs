//! The frames that wait for a connection's socket. The connection writes after all its other work, so many frames share a system call.

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, Waker, ready},
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::io::AsyncWrite;

use crate::codec::{
    FRAME_END, FRAME_OVERHEAD_BYTES, Fields, HEARTBEAT, put_body_head, put_content_header,
    put_method,
};

/// Consumers deliver while fewer bytes wait.
const DELIVERY_BYTES_MAX: u64 = 512 << 10;
/// Frames are read while fewer bytes of replies wait. Deliveries do not count, so that acks are read at full load.
const REPLY_BYTES_MAX: u64 = 1 << 20;
/// A smaller part of a body costs less to copy than to write as a slice of its own.
const COPIED_BELOW_BYTES: usize = 2 << 10;
const TAIL_BYTES_MAX: usize = 64 << 10;
const SLICES_MAX: usize = 128;

/// The properties of a message, as flags and values, and its body.
pub(crate) type Content<'a> = (&'a [u8], &'a Bytes);

pub(crate) struct Outgoing {
    body_frame_bytes: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    chunks: VecDeque<Bytes>,
    /// The bytes after the chunks.
    tail: BytesMut,
    chunk_bytes: u64,
    /// All bytes that the socket has taken.
    written: u64,
    /// An upper bound of the replies' part of the waiting bytes.
    reply_bytes: u64,
    needs_flush: bool,
    is_muted: bool,
    /// The channels that wait for a write, in the order in which they began to.
    waiting: Vec<(u16, Waker)>,
}

impl Outgoing {
    pub(crate) fn new(frame_max: usize) -> Self {
        Self { body_frame_bytes: frame_max - FRAME_OVERHEAD_BYTES, state: Mutex::default() }
    }

    pub(crate) fn reply(&self, channel: u16, method: &impl Fields) {
        self.add_reply(|state| put_method(&mut state.tail, channel, method));
    }

    pub(crate) fn heartbeat(&self) {
        self.add_reply(|state| state.tail.put_slice(&HEARTBEAT));
    }

    pub(crate) fn reply_with(&self, channel: u16, method: &impl Fields, content: Content<'_>) {
        self.add_reply(|state| state.put_message(channel, method, content, self.body_frame_bytes));
    }

    fn add_reply(&self, put: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        if !state.is_muted {
            let before = state.bytes();
            put(&mut state);
            state.reply_bytes += state.bytes() - before;
        }
    }

    /// Returns the value that [`Self::written`] has once the message is written.
    pub(crate) fn deliver(&self, channel: u16, method: &impl Fields, content: Content<'_>) -> u64 {
        let mut state = self.state.lock();
        if state.is_muted {
            return u64::MAX;
        }
        state.put_message(channel, method, content, self.body_frame_bytes);
        state.written + state.bytes()
    }

    /// From now on only [`Self::last`] adds frames.
    pub(crate) fn mute(&self) {
        let mut state = self.state.lock();
        (state.is_muted, state.reply_bytes) = (true, 0);
        state.waiting.drain(..).for_each(|(_, waker)| waker.wake());
    }

    /// Adds the connection's `close` or `close-ok`.
    pub(crate) fn last(&self, method: &impl Fields) {
        put_method(&mut self.state.lock().tail, 0, method);
    }

    pub(crate) fn is_muted(&self) -> bool {
        self.state.lock().is_muted
    }

    pub(crate) fn written(&self) -> u64 {
        self.state.lock().written
    }

    pub(crate) fn takes_replies(&self) -> bool {
        self.state.lock().reply_bytes < REPLY_BYTES_MAX
    }

    pub(crate) fn takes_deliveries(&self) -> bool {
        let state = self.state.lock();
        !state.is_muted && state.bytes() < DELIVERY_BYTES_MAX
    }

    /// Wakes a channel after the next write. Only the connection's task may call this, so no write comes in between.
    pub(crate) fn wake_after_write(&self, channel: u16, waker: &Waker) {
        let waiting = &mut self.state.lock().waiting;
        match waiting.iter_mut().find(|(known, _)| *known == channel) {
            Some((_, known)) => known.clone_from(waker),
            None => waiting.push((channel, waker.clone())),
        }
    }

    /// Ready when everything is written.
    pub(crate) fn poll_write(
        &self,
        context: &mut Context<'_>,
        socket: &mut (impl AsyncWrite + Unpin),
    ) -> Poll<io::Result<()>> {
        let mut state = self.state.lock();
        let before = state.written;
        let polled = state.poll_write(context, socket);
        if state.written > before {
            state.waiting.drain(..).for_each(|(_, waker)| waker.wake());
        }
        polled
    }
}

impl State {
    fn bytes(&self) -> u64 {
        self.chunk_bytes + self.tail.len() as u64
    }

    fn put_message(
        &mut self,
        channel: u16,
        method: &impl Fields,
        (properties, body): Content<'_>,
        body_frame_bytes: usize,
    ) {
        if self.tail.len() >= TAIL_BYTES_MAX {
            self.cut_tail();
        }
        put_method(&mut self.tail, channel, method);
        put_content_header(&mut self.tail, channel, body.len(), properties);
        for part in body.chunks(body_frame_bytes) {
            put_body_head(&mut self.tail, channel, part.len());
            if part.len() < COPIED_BELOW_BYTES {
                self.tail.put_slice(part);
            } else {
                self.cut_tail();
                self.chunk_bytes += part.len() as u64;
                self.chunks.push_back(body.slice_ref(part));
            }
            self.tail.put_u8(FRAME_END);
        }
    }

    fn cut_tail(&mut self) {
        self.chunk_bytes += self.tail.len() as u64;
        self.chunks.push_back(self.tail.split().freeze());
    }

    fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        socket: &mut (impl AsyncWrite + Unpin),
    ) -> Poll<io::Result<()>> {
        while self.bytes() > 0 {
            let written = if self.chunks.is_empty() {
                ready!(Pin::new(&mut *socket).poll_write(context, &self.tail))?
            } else {
                let parts = self.chunks.iter().map(|chunk| &chunk[..]).chain([&self.tail[..]]);
                let slices: Vec<IoSlice<'_>> = parts.take(SLICES_MAX).map(IoSlice::new).collect();
                ready!(Pin::new(&mut *socket).poll_write_vectored(context, &slices))?
            };
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.advance(written);
        }
        if self.needs_flush {
            ready!(Pin::new(socket).poll_flush(context))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    fn advance(&mut self, mut written: usize) {
        self.written += written as u64;
        self.reply_bytes = self.reply_bytes.min(self.bytes() - written as u64);
        self.needs_flush = true;
        self.chunk_bytes = self.chunk_bytes.saturating_sub(written as u64);
        while let Some(chunk) = self.chunks.front_mut() {
            if written < chunk.len() {
                return chunk.advance(written);
            }
            written -= chunk.len();
            self.chunks.pop_front();
        }
        self.tail.advance(written);
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::codec::{BasicDeliver, Frame, frame_bytes};

    #[tokio::test]
    async fn bodies_of_any_size_arrive_in_order_within_the_frame_size_through_short_writes() {
        let out = Outgoing::new(4096);
        let bodies: Vec<Bytes> = (0..200).map(|n| vec![n as u8; n * 73].into()).collect();
        let deliver = |body| out.deliver(1, &BasicDeliver::default(), (&[0, 0][..], body));
        let end = bodies.iter().map(deliver).fold(0, u64::max);
        assert!(!out.takes_deliveries() && out.takes_replies());
        let (mut socket, mut other_end) = tokio::io::duplex(999);
        let mut read = vec![0; end as usize];
        let writing = poll_fn(|context| out.poll_write(context, &mut socket));
        tokio::try_join!(writing, other_end.read_exact(&mut read)).expect("written and read");
        assert!(out.written() == end && out.takes_deliveries());

        let (mut rest, mut found) = (&read[..], Vec::<Vec<u8>>::new());
        while let Some(bytes) = frame_bytes(rest) {
            assert!(bytes <= 4096);
            match Frame::split(&rest[..bytes]).expect("a frame").1 {
                Frame::Header { .. } => found.push(Vec::new()),
                Frame::Body(part) => found.last_mut().expect("a header").extend(part),
                _ => {}
            }
            rest = &rest[bytes..];
        }
        assert!(bodies == found);
    }
}
