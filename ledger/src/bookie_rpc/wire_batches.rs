//! The frames of protocol version 2, each of which has many requests or answers. Pure; the numbers are the format.
//!
//! ```text
//! Writes   adds:    (id, to, remaining ms, flags, entry bytes, [trace bytes, trace])...    payload: the entries
//!          lacs:    (to, ledger, lac)...                                                   they apply after the adds
//! Stored   adds:    id...                                                                  each is answered OK
//! ```
//! Numbers are varints, and an id is the difference to the one before. Any answer but OK has an `AddReply` of its own.

use bytes::{Buf, Bytes};
use geminga_proto::ids::{Incarnation, LedgerId};
use geminga_runtime::telemetry::TraceContext;
use prost::{
    Message,
    encoding::{decode_varint, encode_varint},
};
use tokio::time::Instant;

use super::{
    AddRequest,
    frame::{Frame, FrameError, Kind, Outbox},
    wire::{Request, deadline, message, put_entry, remaining_ms},
    wire_values::entry_id,
};
use crate::entry::{ENTRY_HEADER_BYTES, ENTRY_PAYLOAD_BYTES_MAX, Entry};

/// The protocol version that has these frames.
pub(super) const BATCHES_SINCE: u16 = 2;
/// The most requests in a frame. It bounds their memory, and the time for which they hold a bookie's lock.
pub(super) const WRITES_MAX: usize = 1_024;

const RECOVERY: u64 = 1;
const URGENT: u64 = 2;
const TRACED: u64 = 4;
const BAD: FrameError = FrameError::Malformed("a list of requests or answers");

#[derive(Clone, PartialEq, Message)]
struct BatchHeader {
    #[prost(bytes = "bytes", tag = "1")]
    adds: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    lacs: Bytes,
}

/// Whether the request can share a frame.
pub(super) fn is_write(request: &Request) -> bool {
    match request {
        Request::Add(add) => add.entry.payload.len() <= ENTRY_PAYLOAD_BYTES_MAX,
        Request::WriteLac { .. } => true,
        _ => false,
    }
}

/// Puts one frame into the outbox, for requests that pass [`is_write`]. After an error nothing was put.
pub(super) fn encode_writes(
    writes: &[(u64, Request)],
    now: Instant,
    out: &mut Outbox,
) -> Result<(), FrameError> {
    let (mut adds, mut lacs) = (Vec::<u8>::with_capacity(8 * writes.len() + 8), Vec::<u8>::new());
    let (mut last, mut payload, mut copied) = (0u64, 0usize, 0usize);
    for (id, request) in writes {
        match request {
            Request::Add(add) => {
                encode_varint(id.wrapping_sub(last), &mut adds);
                encode_add(add, now, &mut adds);
                last = *id;
                payload += add.entry.encoded_len();
                copied += ENTRY_HEADER_BYTES
                    + Outbox::copied_of(&add.entry.payload.head)
                    + Outbox::copied_of(&add.entry.payload.body);
            }
            Request::WriteLac { to, ledger, lac } => {
                for number in [u64::from(to.0), ledger.0, lac.0] {
                    encode_varint(number, &mut lacs);
                }
            }
            _ => return Err(BAD),
        }
    }
    let header = BatchHeader { adds: adds.into(), lacs: lacs.into() };
    out.reserve(header.encoded_len() + copied);
    out.begin(Kind::Writes, &header, payload)?;
    for (_, request) in writes {
        if let Request::Add(add) = request {
            put_entry(&add.entry, out);
        }
    }
    Ok(())
}

fn encode_add(add: &AddRequest, now: Instant, out: &mut Vec<u8>) {
    let trace = add.entry.payload.trace.map(|trace| trace.to_string());
    let flags = u64::from(add.recovery) * RECOVERY
        + u64::from(add.urgent) * URGENT
        + u64::from(trace.is_some()) * TRACED;
    let bytes = add.entry.encoded_len() as u64;
    for number in [u64::from(add.to.0), remaining_ms(add.deadline, now), flags, bytes] {
        encode_varint(number, out);
    }
    if let Some(trace) = trace {
        encode_varint(trace.len() as u64, out);
        out.extend_from_slice(trace.as_bytes());
    }
}

/// Appends the requests of a `Writes` frame to `writes`. The id of a WRITE_LAC is 0. Digests are left to the caller.
pub(super) fn decode_writes(
    frame: Frame,
    now: Instant,
    writes: &mut Vec<(u64, Request)>,
) -> Result<(), FrameError> {
    let header: BatchHeader = message(frame.header)?;
    let (mut adds, mut lacs, mut payload) = (&header.adds[..], &header.lacs[..], frame.payload);
    let mut id = 0u64;
    for _ in 0..=WRITES_MAX {
        if !adds.is_empty() {
            id = id.wrapping_add(number(&mut adds)?);
            writes.push((id, Request::Add(decode_add(&mut adds, &mut payload, now)?)));
        } else if !lacs.is_empty() {
            let (to, ledger) = (incarnation(&mut lacs)?, LedgerId(number(&mut lacs)?));
            writes.push((0, Request::WriteLac { to, ledger, lac: entry_id(number(&mut lacs)?)? }));
        } else {
            return if payload.is_empty() { Ok(()) } else { Err(BAD) };
        }
    }
    Err(FrameError::Malformed("too many requests"))
}

fn decode_add(
    adds: &mut &[u8],
    payload: &mut Bytes,
    now: Instant,
) -> Result<AddRequest, FrameError> {
    let (to, deadline) = (incarnation(adds)?, deadline(number(adds)?, now));
    let (flags, bytes) = (number(adds)?, number(adds)?);
    if flags > RECOVERY + URGENT + TRACED || bytes > payload.len() as u64 {
        return Err(BAD);
    }
    let mut entry = Entry::parse(payload.split_to(bytes as usize)).map_err(|_| BAD)?;
    entry_id(entry.id.0)?;
    if flags & TRACED != 0 {
        let bytes = usize::try_from(number(adds)?).map_err(|_| BAD)?;
        let text = std::str::from_utf8(adds.get(..bytes).ok_or(BAD)?);
        entry.payload.trace = TraceContext::parse(text.unwrap_or_default()).ok();
        adds.advance(bytes);
    }
    let (recovery, urgent) = (flags & RECOVERY != 0, flags & URGENT != 0);
    Ok(AddRequest { to, entry, recovery, urgent, deadline })
}

/// The ids of a `Stored` frame that is being built.
#[derive(Debug, Default)]
pub(super) struct StoredIds {
    ids: Vec<u8>,
    last: u64,
}

impl StoredIds {
    pub(super) fn push(&mut self, id: u64) {
        encode_varint(id.wrapping_sub(self.last), &mut self.ids);
        self.last = id;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    pub(super) fn encode(self, out: &mut Outbox) -> Result<(), FrameError> {
        out.begin(Kind::Stored, &BatchHeader { adds: self.ids.into(), lacs: Bytes::new() }, 0)
    }
}

/// Calls `stored` with each id of a `Stored` frame.
pub(super) fn decode_stored(
    frame: Frame,
    mut stored: impl FnMut(u64) -> Result<(), FrameError>,
) -> Result<(), FrameError> {
    let header: BatchHeader = message(frame.header)?;
    if !frame.payload.is_empty() {
        return Err(BAD);
    }
    let (mut ids, mut id) = (&header.adds[..], 0u64);
    while !ids.is_empty() {
        id = id.wrapping_add(number(&mut ids)?);
        stored(id)?;
    }
    Ok(())
}

#[inline]
fn number(bytes: &mut &[u8]) -> Result<u64, FrameError> {
    decode_varint(bytes).map_err(|_| BAD)
}

fn incarnation(bytes: &mut &[u8]) -> Result<Incarnation, FrameError> {
    u32::try_from(number(bytes)?).map(Incarnation).map_err(|_| BAD)
}
