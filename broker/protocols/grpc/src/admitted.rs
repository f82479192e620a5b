//! Reads a large request only for a caller that could make its call (S4). Charges such a request with what is decoded from it, and
//! the messages of a publish, to the caller's tenant for as long as they are in memory.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use geminga_core::{
    ByteCharge, CallLimit, Refusal, Session, config::REQUEST_BYTES_MAX, unreadable,
};
use geminga_proto::{access::Action, reason::Reason};
use hyper::{
    Uri,
    body::{Body, Frame, Incoming},
};
use tonic::{Status, codegen::StdError};

use crate::{
    codec::PREFIX_BYTES,
    growth::{Growth, Malformed},
};

/// The gRPC methods whose requests carry messages.
const PUBLISHES: [&str; 6] =
    ["PublishStream", "Publish", "Send", "Request", "Prepare", "SendMessage"];

/// Even a small broker decodes the largest frames of the SDKs.
const GROWTH_BYTES_MIN: usize = 64 << 20;

/// The body of a gRPC request. It fails as soon as it announces more than its caller may send, and with BUSY if a message may not
/// stay in memory.
pub(crate) struct AdmittedBody {
    body: Incoming,
    check: Check,
}

struct Check {
    session: Session,
    call: CallLimit,
    is_stream: bool,
    is_publish: bool,
    /// The rest of the body needs no authorization.
    is_admitted: bool,
    /// The request is charged until its call ends.
    is_kept: bool,
    uri: Uri,
    lengths: MessageLengths,
    /// Follows the latest message, if it is large.
    growth: Option<Growth>,
}

/// Pure: follows the length prefixes in a gRPC body.
#[derive(Default)]
struct MessageLengths {
    /// The bytes of the body so far.
    received: usize,
    /// The first message's length.
    first: Option<usize>,
    /// The bytes of the next prefix so far: their number, and the last four.
    prefix_bytes: usize,
    prefix: u32,
    /// The latest message's length, and the part of it that has not arrived.
    length: usize,
    missing: usize,
}

impl MessageLengths {
    /// Calls `each` with the length of a message and the offset in it, for each of its parts in these bytes.
    fn pass<E>(
        &mut self,
        mut bytes: &[u8],
        mut each: impl FnMut(usize, usize, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.received = self.received.saturating_add(bytes.len());
        loop {
            let (part, rest) = bytes.split_at(self.missing.min(bytes.len()));
            if !part.is_empty() {
                each(self.length, self.length - self.missing, part)?;
            }
            self.missing -= part.len();
            let Some((byte, rest)) = rest.split_first() else { return Ok(()) };
            (bytes, self.prefix) = (rest, (self.prefix << 8) | u32::from(*byte));
            self.prefix_bytes = (self.prefix_bytes + 1) % PREFIX_BYTES;
            if self.prefix_bytes == 0 {
                (self.length, self.missing) = (self.prefix as usize, self.prefix as usize);
                self.first.get_or_insert(self.length);
            }
        }
    }
}

impl Check {
    fn on_bytes(&mut self, bytes: &[u8]) -> Result<(), Refusal> {
        let Self { session, call, uri, lengths, growth, .. } = self;
        let followed = lengths.pass(bytes, |length, offset, part| {
            if offset == 0 {
                let is_followed = is_large(length, *call) && !session.is_from_broker();
                *growth = is_followed.then(|| Growth::of(uri.path(), length)).flatten();
            }
            growth.as_mut().map_or(Ok(()), |growth| follow(growth, part, session))
        });
        self.is_admitted = self.is_admitted || self.admit()?;
        followed?;
        self.charge()
    }

    /// A stream that waits for its next message has passed the last one on. A unary call keeps its charge until it ends.
    fn on_no_bytes(&mut self) -> Result<(), Refusal> {
        if !self.is_publish || !self.is_stream || self.lengths.missing > 0 {
            return Ok(());
        }
        (self.lengths.length, self.growth) = (0, None);
        self.charge()
    }

    /// True if the rest of the body needs no authorization. The first message of a stream is authorized before another is read.
    fn admit(&mut self) -> Result<bool, Refusal> {
        let Some(first) = self.lengths.first else { return Ok(false) };
        let following = if self.is_stream { 0 } else { self.lengths.received - PREFIX_BYTES };
        if first.max(following) <= REQUEST_BYTES_MAX {
            return Ok(self.is_stream);
        }
        self.session.authorize_large(self.call, None)?;
        // An ack must pass during the alarm.
        let is_exempt = self.call.actions[0] == Action::Consume || self.session.is_from_broker();
        self.is_kept = is_large(first, self.call) && !self.is_stream && !is_exempt;
        Ok(true)
    }

    fn charge(&self) -> Result<(), Refusal> {
        let length = match self.lengths.first {
            // The decoder refuses a longer one.
            _ if self.is_publish => {
                self.lengths.length.min(self.session.config().limits.frame_bytes_max())
            }
            Some(first) if self.is_kept => first,
            _ => return Ok(()),
        };
        let bytes = (length + self.growth.as_ref().map_or(0, Growth::bytes)) as u64;
        let bytes = if self.is_stream { ByteCharge::in_steps(bytes) } else { bytes };
        self.session.charge_received(bytes)
    }
}

/// A message above the call's limit does not count, since the decoder refuses it unread.
fn is_large(length: usize, call: CallLimit) -> bool {
    (REQUEST_BYTES_MAX + 1..=call.bytes_max).contains(&length)
}

/// Refuses a message whose lists would take more than a quarter of the memory.
fn follow(growth: &mut Growth, part: &[u8], session: &Session) -> Result<(), Refusal> {
    let malformed = |Malformed| unreadable(&Status::internal("it is no Protobuf message"));
    growth.pass(part).map_err(malformed)?;
    let bytes_max = (session.config().limits.memory_bytes as usize / 4).max(GROWTH_BYTES_MIN);
    if growth.bytes() <= bytes_max {
        return Ok(());
    }
    let words = format!(
        "the request has so many items that it would take more than {bytes_max} bytes of memory; send fewer at once"
    );
    Err(Refusal::new(Reason::MessageTooLarge, words))
}

impl AdmittedBody {
    pub(crate) fn new(body: Incoming, session: Session, uri: Uri, is_stream: bool) -> Self {
        let path = uri.path();
        let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        let check = Check {
            call: CallLimit::of(&session.config().limits, service, method),
            is_publish: path.rsplit_once('/').is_some_and(|(_, last)| PUBLISHES.contains(&last)),
            session,
            is_stream,
            is_admitted: false,
            is_kept: false,
            uri,
            lengths: MessageLengths::default(),
            growth: None,
        };
        Self { body, check }
    }
}

impl Body for AdmittedBody {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        let Self { body, check } = self.get_mut();
        let polled = Pin::new(body).poll_frame(context);
        let checked = match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                check.on_bytes(frame.data_ref().map_or(&[], |it| &it[..]))
            }
            _ => check.on_no_bytes(),
        };
        if let Err(refusal) = checked {
            return Poll::Ready(Some(Err(Box::new(Status::from(refusal)))));
        }
        polled.map_err(StdError::from)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_and_the_latest_length_are_found_however_the_body_is_cut() {
        let body = [&[1, 0, 0, 0, 2, 9, 9][..], &[0; 5], &[0, 0, 0, 1, 4, 9]].concat();
        for size in 1..=body.len() {
            let mut lengths = MessageLengths::default();
            assert_eq!(lengths.first, None);
            let mut parts: Vec<(usize, usize)> = Vec::new();
            for piece in body.chunks(size) {
                let Ok(()) = lengths.pass(piece, |length, offset, part| {
                    parts.extend((offset..offset + part.len()).map(|at| (length, at)));
                    Ok::<(), std::convert::Infallible>(())
                });
            }
            assert_eq!(parts, [(2, 0), (2, 1), (260, 0)]);
            assert_eq!((lengths.first, lengths.received), (Some(2), body.len()));
            assert_eq!((lengths.length, lengths.missing), (260, 259));
        }
    }
}
