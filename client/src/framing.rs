//! The gRPC framing of publish and consume streams. tonic's own copies every payload, once in each direction.
//!
//! A large payload goes to HTTP/2 as a chunk of its own, and one that arrives within one chunk is used where it lies.

use std::{
    collections::VecDeque,
    convert::Infallible,
    future::poll_fn,
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::{Stream, StreamExt};
use geminga_proto::{
    CLUSTER_HEADER, TERM_HEADER,
    v1::{ConsumeFrame, PublishFrame, WorkFrame, publish_frame},
};
use http_body::{Body as _, Frame};
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint},
};
use tonic::{
    Code, Status,
    body::Body,
    codegen::http::{self, HeaderValue, StatusCode, header},
};
use tower::ServiceExt;

use crate::connection::{Channel, FRAME_BYTES_MAX};

/// The compression flag and the length that precede each message.
const PREFIX_BYTES: usize = 5;
/// Shorter payloads are copied: that is cheaper than a chunk of their own, and they do not keep a connection's buffer alive.
const SHARED_BYTES_MIN: usize = 16 * 1024;
/// Received chunks below this size are joined, which bounds their number.
const CHUNK_BYTES_MIN: usize = 256;
/// The field numbers of `PublishFrame.batch` and `Batch.payload`.
const BATCH_FIELD: u32 = 2;
const PAYLOAD_FIELD: u32 = 9;

/// A frame that a client sends.
pub(crate) trait Encode: Message + Sized + 'static {
    /// Appends the frame with its prefix. Returns its last bytes instead of copying them, if they are many.
    fn put(self, buffer: &mut BytesMut) -> Option<Bytes> {
        put_whole(&self, buffer)
    }
}

impl Encode for ConsumeFrame {}

impl Encode for WorkFrame {}

impl Encode for PublishFrame {
    fn put(mut self, buffer: &mut BytesMut) -> Option<Bytes> {
        let batch = match &mut self.frame {
            Some(publish_frame::Frame::Batch(batch)) if batch.payload.len() >= SHARED_BYTES_MIN => {
                batch
            }
            _ => return put_whole(&self, buffer),
        };
        let batch_bytes = batch.encoded_len();
        let payload = std::mem::take(&mut batch.payload);
        let bytes = 1 + encoded_len_varint(batch_bytes as u64) + batch_bytes;
        put_prefix(bytes, bytes - payload.len(), buffer);
        encode_key(BATCH_FIELD, WireType::LengthDelimited, buffer);
        encode_varint(batch_bytes as u64, buffer);
        batch.encode_raw(buffer);
        encode_key(PAYLOAD_FIELD, WireType::LengthDelimited, buffer);
        encode_varint(payload.len() as u64, buffer);
        Some(payload)
    }
}

fn put_whole(frame: &impl Message, buffer: &mut BytesMut) -> Option<Bytes> {
    let bytes = frame.encoded_len();
    put_prefix(bytes, bytes, buffer);
    frame.encode_raw(buffer);
    None
}

/// Begins a message of `bytes`, of which `copied` will follow in the buffer.
fn put_prefix(bytes: usize, copied: usize, buffer: &mut BytesMut) {
    buffer.reserve(PREFIX_BYTES + copied);
    buffer.put_u8(0);
    buffer.put_u32(bytes as u32); // the limits of batches and claims are far lower
}

/// The body of a request. Small frames that are ready together share a chunk.
struct Encoded<S> {
    /// None after their end.
    frames: Option<S>,
    /// Reused once the connection has written it.
    buffer: BytesMut,
    /// The payload that follows the last chunk.
    payload: Option<Bytes>,
}

impl<S: Stream<Item: Encode> + Unpin> http_body::Body for Encoded<S> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Self { frames, buffer, payload } = self.get_mut();
        if let Some(payload) = payload.take() {
            return Poll::Ready(Some(Ok(Frame::data(payload))));
        }
        while payload.is_none()
            && buffer.len() < 2 * SHARED_BYTES_MIN
            && let Some(Poll::Ready(frame)) = frames.as_mut().map(|of| of.poll_next_unpin(context))
        {
            match frame {
                Some(frame) => *payload = frame.put(buffer),
                None => *frames = None,
            }
        }
        match (buffer.is_empty(), frames) {
            (false, _) => Poll::Ready(Some(Ok(Frame::data(buffer.split().freeze())))),
            (true, Some(_)) => Poll::Pending,
            (true, None) => Poll::Ready(None),
        }
    }
}

/// Starts the call of a method that streams in both directions. Returns the cluster that the server names, and its replies.
///
/// # Errors
/// The refusal, or the error that kept the call from starting.
pub(crate) async fn call<R>(
    channel: Channel,
    method: &'static str,
    frames: impl Stream<Item: Encode> + Unpin + Send + 'static,
) -> Result<(Option<HeaderValue>, Replies<R>), Status> {
    let body = Encoded { frames: Some(frames), buffer: BytesMut::new(), payload: None };
    let request = http::Request::post(method)
        .version(http::Version::HTTP_2)
        .header(header::TE, "trailers")
        .header(header::CONTENT_TYPE, "application/grpc")
        .body(Body::new(body))
        .expect("a method is a path");
    let response =
        channel.oneshot(request).await.map_err(|error| Status::from_error(error.into()))?;
    match Status::from_header_map(response.headers()) {
        Some(status) if status.code() == Code::Ok => Ok((None, Replies::new(None))),
        Some(status) => Err(status),
        None if response.status() == StatusCode::OK => {
            let cluster = response.headers().get(CLUSTER_HEADER).cloned();
            let term = response.headers().get(TERM_HEADER);
            let term = term.and_then(|term| term.to_str().ok()?.parse::<u64>().ok());
            Ok((cluster, Replies { term, ..Replies::new(Some(Body::new(response.into_body()))) }))
        }
        None => Err(status_of(response.status())),
    }
}

/// gRPC's mapping for an answer without a status of its own, with the text that tonic gives to other calls.
fn status_of(http: StatusCode) -> Status {
    let code = match http.as_u16() {
        400 => Code::Internal,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::Unimplemented,
        429 | 502..=504 => Code::Unavailable,
        _ => Code::Unknown,
    };
    let words =
        format!("grpc-status header missing, mapped from HTTP status code {}", http.as_u16());
    Status::new(code, words)
}

/// The messages of a response.
pub(crate) struct Replies<R> {
    /// The value of [`TERM_HEADER`].
    pub(crate) term: Option<u64>,
    /// None after its end.
    body: Option<Body>,
    received: Chunks,
    /// The length of the message whose prefix was read.
    expected: Option<usize>,
    reply: PhantomData<fn() -> R>,
}

impl<R> Replies<R> {
    fn new(body: Option<Body>) -> Self {
        Self { term: None, body, received: Chunks::default(), expected: None, reply: PhantomData }
    }
}

impl<R: Message + Default> Replies<R> {
    /// The next message; none once the stream has ended. Cancel-safe.
    ///
    /// # Errors
    /// The status with which the stream ended, once.
    pub(crate) fn message(&mut self) -> impl Future<Output = Result<Option<R>, Status>> {
        poll_fn(|context| {
            let next = ready!(self.poll_message(context));
            if !matches!(next, Ok(Some(_))) {
                *self = Self::new(None);
            }
            Poll::Ready(next)
        })
    }

    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<R>, Status>> {
        loop {
            if let Some(message) = self.decode()? {
                return Poll::Ready(Ok(Some(message)));
            }
            let Some(body) = &mut self.body else { return Poll::Ready(Ok(None)) };
            let trailers = match ready!(Pin::new(body).poll_frame(context)).transpose()? {
                Some(frame) => match frame.into_data() {
                    Ok(chunk) => {
                        self.received.push(chunk);
                        continue;
                    }
                    Err(frame) => frame.into_trailers().ok(),
                },
                None => None,
            };
            return Poll::Ready(match trailers.as_ref().and_then(Status::from_header_map) {
                Some(status) if status.code() != Code::Ok => Err(status),
                _ if self.expected.is_some() || self.received.has_remaining() => {
                    Err(Status::internal("the stream ended within a message"))
                }
                Some(_) => Ok(None),
                None => Err(Status::unknown("the stream ended without a status")),
            });
        }
    }

    fn decode(&mut self) -> Result<Option<R>, Status> {
        if self.expected.is_none() && self.received.remaining() >= PREFIX_BYTES {
            let (flag, bytes) = (self.received.get_u8(), self.received.get_u32() as usize);
            if flag != 0 {
                return Err(Status::internal("a message is compressed, or is not gRPC"));
            }
            if bytes > FRAME_BYTES_MAX {
                let words =
                    format!("a message has {bytes} bytes, at most {FRAME_BYTES_MAX} are allowed");
                return Err(Status::out_of_range(words));
            }
            self.expected = Some(bytes);
        }
        let Some(bytes) = self.expected.take_if(|bytes| *bytes <= self.received.remaining()) else {
            return Ok(None);
        };
        let message = R::decode((&mut self.received).take(bytes));
        message.map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}

/// Received bytes, in the chunks in which they came. No chunk is empty.
#[derive(Default)]
struct Chunks {
    chunks: VecDeque<Bytes>,
    bytes: usize,
}

impl Chunks {
    fn push(&mut self, chunk: Bytes) {
        self.bytes += chunk.len();
        match self.chunks.back_mut() {
            _ if chunk.is_empty() => {}
            Some(last) if last.len() + chunk.len() < CHUNK_BYTES_MIN => {
                *last = [&last[..], &chunk[..]].concat().into();
            }
            _ => self.chunks.push_back(chunk),
        }
    }
}

impl Buf for Chunks {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.chunks.front().map_or(&[], |chunk| chunk)
    }

    fn advance(&mut self, mut bytes: usize) {
        self.bytes -= bytes;
        while let Some(chunk) = self.chunks.front_mut() {
            if bytes < chunk.len() {
                return chunk.advance(bytes);
            }
            bytes -= chunk.len();
            self.chunks.pop_front();
        }
    }

    fn copy_to_bytes(&mut self, bytes: usize) -> Bytes {
        if let Some(chunk) = self.chunks.front()
            && (SHARED_BYTES_MIN..=chunk.len()).contains(&bytes)
        {
            let shared = chunk.slice(..bytes);
            self.advance(bytes);
            return shared;
        }
        let mut copy = Vec::with_capacity(bytes);
        copy.put(Buf::take(self, bytes));
        copy.into()
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, stream};
    use geminga_proto::v1::{Batch, Ping};
    use proptest::prelude::*;

    use super::*;

    /// A response of these frames.
    struct Scripted(VecDeque<Frame<Bytes>>);

    impl http_body::Body for Scripted {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            Poll::Ready(self.0.pop_front().map(Ok))
        }
    }

    fn frame(payload: Bytes) -> PublishFrame {
        let frame = if payload.is_empty() {
            publish_frame::Frame::Ping(Ping { token: 7 })
        } else {
            let batch = Batch { payload, count: 3, expected_offset: Some(9), ..Batch::default() };
            publish_frame::Frame::Batch(batch)
        };
        PublishFrame { frame: Some(frame) }
    }

    fn encode(frames: Vec<PublishFrame>) -> Vec<Bytes> {
        let frames = Some(stream::iter(frames));
        let mut body = Encoded { frames, buffer: BytesMut::new(), payload: None };
        let next = || poll_fn(|context| Pin::new(&mut body).poll_frame(context)).now_or_never()?;
        std::iter::from_fn(next).map(|frame| frame.unwrap().into_data().unwrap()).collect()
    }

    /// The messages, and the code of the end.
    fn decode(chunks: Vec<Bytes>, status: Option<Status>) -> (Vec<PublishFrame>, Code) {
        let trailers = status.map(|status| status.into_http::<()>().headers().clone());
        let frames = chunks.into_iter().map(Frame::data).chain(trailers.map(Frame::trailers));
        let mut replies = Replies::new(Some(Body::new(Scripted(frames.collect()))));
        let mut messages = Vec::new();
        let code = loop {
            match replies.message().now_or_never().expect("all is there") {
                Ok(Some(message)) => messages.push(message),
                Ok(None) => break Code::Ok,
                Err(status) => break status.code(),
            }
        };
        assert!(matches!(replies.message().now_or_never(), Some(Ok(None))));
        (messages, code)
    }

    proptest! {
        #[test]
        fn frames_arrive_whole_however_their_bytes_are_cut(
            sizes in prop::collection::vec(prop_oneof![0usize..300, 16_000usize..17_000], 0..8),
            cuts in prop::collection::vec(prop_oneof![0usize..9, 0usize..20_000], 0..30),
        ) {
            let payload = |size| (0..size).map(|at| at as u8).collect();
            let frames: Vec<_> = sizes.into_iter().map(|size| frame(payload(size))).collect();
            let mut bytes = Bytes::from(encode(frames.clone()).concat());
            let mut chunks: Vec<_> = cuts.into_iter().map(|cut| bytes.split_to(cut.min(bytes.len()))).collect();
            chunks.push(bytes);
            prop_assert_eq!(decode(chunks, Some(Status::ok(""))), (frames, Code::Ok));
        }
    }

    #[test]
    fn a_large_payload_is_never_copied() {
        let payload = Bytes::from(vec![7; SHARED_BYTES_MIN]);
        let (frames, _) = decode(encode(vec![frame(payload.clone())]), None);
        let Some(publish_frame::Frame::Batch(batch)) = &frames[0].frame else { panic!("a batch") };
        assert_eq!(batch.payload.as_ptr(), payload.as_ptr());
    }

    #[test]
    fn a_stream_that_does_not_end_in_order_ends_with_an_error() {
        let ok = || Some(Status::ok(""));
        for (bytes, status, code) in [
            (&b""[..], Some(Status::aborted("")), Code::Aborted),
            (b"", None, Code::Unknown),
            (b"\0\0", ok(), Code::Internal),
            (b"\0\0\0\0\x09", ok(), Code::Internal),
            (b"<html>", ok(), Code::Internal),
            (b"\0\0\0\0\x01\xff", ok(), Code::Internal),
            (b"\0\xff\0\0\0", ok(), Code::OutOfRange),
        ] {
            assert_eq!(decode(vec![bytes.into()], status), (Vec::new(), code), "{bytes:?}");
        }
    }
}
