//! Frames of the data plane, and the two buffers they pass through. Pure: no socket here.
//!
//! ```text
//! 0        4          8         9      10       12       16
//! | length | headers  | version | kind | zero   | crc    | header ... | payload ...
//! | u32 le | u32 le   | u8      | u8   | u16    | u32 le |  `headers`   `length` bytes together
//! ```
//! `length` covers the header and the payload. The header is prost, and the payload is raw entry bytes with their own digests.
//! `crc` is CRC32C over bytes 0..12 and the header, so that an answer corrupted in transit is never accepted.

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use geminga_runtime::disk::{Buffer, Buffers};
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Bytes in front of the header.
pub const PRELUDE_BYTES: usize = 16;
/// The largest frame with its prelude, bytes. Checked before anything is allocated for it.
pub const FRAME_BYTES_MAX: usize = 22 * 1024 * 1024;
/// The largest header, bytes: a LIST answer of about two million runs.
pub const HEADER_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The version of the prelude. The protocol version, which the handshake negotiates, decides the kinds that may be sent.
pub const FRAME_VERSION: u8 = 1;

/// Payload parts below this are copied next to their headers: cheaper than a vector element of their own, bytes.
const COPIED_BELOW: usize = 512;
/// A read from the socket asks for this much, bytes.
const READ_CHUNK: usize = 64 * 1024;
/// After a large frame a read asks for only this much, because the start of another large frame has to be copied.
const READ_CHUNK_AFTER_LARGE: usize = 1024;
/// A frame of at least this many bytes is read straight into a pooled buffer of its size. Beyond the pool, only pages that bytes have
/// reached cost memory, so a peer that announces a large frame but sends little uses little.
const LARGE_FRAME_BYTES: usize = 32 * 1024;

/// The kind of a frame. The numbers are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    Add = 1,
    WriteLac = 2,
    Fence = 3,
    Read = 4,
    ReadLac = 5,
    List = 6,
    Ledgers = 7,
    Writes = 8,
    AddReply = 17,
    FenceReply = 19,
    ReadReply = 20,
    ReadLacReply = 21,
    ListReply = 22,
    LedgersReply = 23,
    Stored = 24,
    Ping = 32,
    Pong = 33,
}

impl Kind {
    const ALL: [Self; 17] = [
        Self::Writes,
        Self::Stored,
        Self::Add,
        Self::WriteLac,
        Self::Fence,
        Self::Read,
        Self::ReadLac,
        Self::List,
        Self::Ledgers,
        Self::AddReply,
        Self::FenceReply,
        Self::ReadReply,
        Self::ReadLacReply,
        Self::ListReply,
        Self::LedgersReply,
        Self::Ping,
        Self::Pong,
    ];

    fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// A peer sent bytes that are not a valid frame. That connection must be closed; others continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// More than the limits allow.
    #[error("a frame of {length} bytes with a header of {header} bytes is beyond the limits")]
    TooLarge { length: usize, header: usize },
    /// Frames of a version that the handshake did not agree on.
    #[error("frame version {0}, only {FRAME_VERSION} was agreed on")]
    Version(u8),
    /// No kind has this number.
    #[error("unknown frame kind {0}")]
    Kind(u8),
    /// The header was corrupted in transit.
    #[error("a frame's header fails its checksum")]
    Checksum,
    /// The header or the payload is invalid for the frame's kind.
    #[error("malformed frame: {0}")]
    Malformed(&'static str),
}

/// One frame as it arrived; both parts are slices of the receive buffer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    pub kind: Kind,
    pub header: Bytes,
    pub payload: Bytes,
}

/// Bytes that have arrived and are not yet taken as frames.
#[derive(Debug, Default)]
pub struct Inbox {
    buffer: BytesMut,
    buffers: Buffers,
    /// The large frame that is arriving.
    large: Option<Large>,
    was_large: bool,
}

#[derive(Debug)]
struct Large {
    kind: Kind,
    header: usize,
    bytes: Buffer,
    filled: usize,
}

impl Inbox {
    /// An empty inbox that takes the memory for large frames from this pool.
    #[must_use]
    pub fn new(buffers: Buffers) -> Self {
        Self { buffers, ..Self::default() }
    }

    /// The next whole frame; none if more bytes have to come.
    ///
    /// # Errors
    /// [`FrameError`]: the rest of the stream cannot be understood.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        if self.large.is_none() {
            let Some((kind, header, length)) = self.prelude()? else { return Ok(None) };
            self.was_large = length >= LARGE_FRAME_BYTES;
            if self.buffer.len() >= length {
                return frame(kind, header, self.buffer.split_to(length).freeze()).map(Some);
            }
            let large = || Large { kind, header, bytes: self.buffers.take(length), filled: 0 };
            self.large = self.was_large.then(large);
        }
        if let Some(Large { bytes, filled, .. }) = &mut self.large {
            let arrived = self.buffer.len().min(bytes.len() - *filled);
            self.buffer.copy_to_slice(&mut bytes[*filled..*filled + arrived]);
            *filled += arrived;
        }
        let whole = self.large.take_if(|large| large.filled == large.bytes.len());
        whole.map(|large| frame(large.kind, large.header, large.bytes.freeze())).transpose()
    }

    /// The kind of the next frame, and the bytes of its header and of the whole frame.
    fn prelude(&self) -> Result<Option<(Kind, usize, usize)>, FrameError> {
        if self.buffer.len() < PRELUDE_BYTES {
            return Ok(None);
        }
        let mut prelude = &self.buffer[..PRELUDE_BYTES];
        let (length, header) = (prelude.get_u32_le() as usize, prelude.get_u32_le() as usize);
        let (version, kind, zero) = (prelude.get_u8(), prelude.get_u8(), prelude.get_u16_le());
        if version != FRAME_VERSION {
            return Err(FrameError::Version(version));
        }
        check_lengths(length, header)?;
        let kind = Kind::from_byte(kind).ok_or(FrameError::Kind(kind))?;
        if zero != 0 {
            return Err(FrameError::Malformed("reserved bytes are set"));
        }
        Ok(Some((kind, header, PRELUDE_BYTES + length)))
    }

    /// Reads once, after [`Self::next_frame`] returned none. Returns the number of bytes; 0 at the end of the stream. Cancel-safe.
    ///
    /// # Errors
    /// Those of the reader.
    pub async fn read_from(&mut self, reader: &mut (impl AsyncRead + Unpin)) -> io::Result<usize> {
        if let Some(Large { bytes, filled, .. }) = &mut self.large {
            let count = reader.read(&mut bytes[*filled..]).await?;
            *filled += count;
            return Ok(count);
        }
        let limit = if self.was_large { READ_CHUNK_AFTER_LARGE } else { usize::MAX };
        reader.read_buf(&mut self.spare_mut().limit(limit)).await
    }

    /// The buffer for the next bytes, with spare capacity.
    pub fn spare_mut(&mut self) -> &mut BytesMut {
        if self.buffer.capacity() - self.buffer.len() < READ_CHUNK / 4 {
            self.buffer.reserve(READ_CHUNK);
        }
        &mut self.buffer
    }

    /// The memory in use, in bytes.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.buffer.capacity() + self.large.as_ref().map_or(0, |large| large.filled)
    }
}

/// Checks a whole frame with its prelude, and splits it.
fn frame(kind: Kind, header: usize, mut bytes: Bytes) -> Result<Frame, FrameError> {
    let head = &bytes[..PRELUDE_BYTES + header];
    if checksum(&head[..12], &head[PRELUDE_BYTES..]) != (&head[12..]).get_u32_le() {
        return Err(FrameError::Checksum);
    }
    bytes.advance(PRELUDE_BYTES);
    Ok(Frame { kind, header: bytes.split_to(header), payload: bytes })
}

/// Outgoing data: a queue of byte slices, written with as few vectored writes as the socket allows.
#[derive(Debug, Default)]
pub struct Outbox {
    whole: VecDeque<Bytes>,
    /// The tail, still growing.
    tail: BytesMut,
    remaining: usize,
}

impl Outbox {
    /// Begins a frame whose payload, `payload` bytes of it, follows by [`Self::put`] and [`Self::put_slice`].
    ///
    /// # Errors
    /// [`FrameError::TooLarge`]. Nothing was added to the buffer then.
    pub fn begin(
        &mut self,
        kind: Kind,
        header: &impl Message,
        payload: usize,
    ) -> Result<(), FrameError> {
        let headers = header.encoded_len();
        let length = headers.saturating_add(payload);
        check_lengths(length, headers)?;
        let mut prelude = [0u8; 12];
        let mut out = &mut prelude[..];
        out.put_u32_le(length as u32);
        out.put_u32_le(headers as u32);
        out.put_u8(FRAME_VERSION);
        out.put_u8(kind as u8);
        self.tail.reserve(PRELUDE_BYTES + headers);
        self.tail.put_slice(&prelude);
        let crc_at = self.tail.len();
        self.tail.put_u32_le(0);
        header.encode_raw(&mut self.tail);
        let crc = checksum(&prelude, &self.tail[crc_at + 4..]);
        self.tail[crc_at..crc_at + 4].copy_from_slice(&crc.to_le_bytes());
        self.remaining += PRELUDE_BYTES + headers;
        Ok(())
    }

    /// Allocates for a frame of which this many bytes are copied.
    pub fn reserve(&mut self, bytes: usize) {
        self.tail.reserve(PRELUDE_BYTES + bytes);
    }

    /// The bytes that [`Self::put`] copies of this part.
    #[must_use]
    pub fn copied_of(part: &Bytes) -> usize {
        if part.len() < COPIED_BELOW { part.len() } else { 0 }
    }

    /// A part of the payload; not copied unless it is small.
    pub fn put(&mut self, part: &Bytes) {
        if part.len() < COPIED_BELOW {
            return self.put_slice(part);
        }
        if !self.tail.is_empty() {
            self.whole.push_back(self.tail.split().freeze());
        }
        self.whole.push_back(part.clone());
        self.remaining += part.len();
    }

    /// A small part of the payload, copied.
    pub fn put_slice(&mut self, part: &[u8]) {
        self.tail.put_slice(part);
        self.remaining += part.len();
    }
}

impl Buf for Outbox {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        self.whole.front().map_or(&self.tail, |first| first)
    }

    fn chunks_vectored<'a>(&'a self, into: &mut [IoSlice<'a>]) -> usize {
        let tail = Some(&self.tail[..]).filter(|tail| !tail.is_empty());
        let parts = self.whole.iter().map(|part| &part[..]).chain(tail);
        let mut filled = 0;
        for (slice, part) in into.iter_mut().zip(parts) {
            *slice = IoSlice::new(part);
            filled += 1;
        }
        filled
    }

    fn advance(&mut self, mut count: usize) {
        self.remaining -= count;
        while let Some(first) = self.whole.front_mut() {
            if first.len() > count {
                return first.advance(count);
            }
            count -= first.len();
            self.whole.pop_front();
        }
        self.tail.advance(count);
    }
}

fn check_lengths(length: usize, header: usize) -> Result<(), FrameError> {
    if length > FRAME_BYTES_MAX - PRELUDE_BYTES || header > HEADER_BYTES_MAX || header > length {
        return Err(FrameError::TooLarge { length, header });
    }
    Ok(())
}

fn checksum(prelude: &[u8], header: &[u8]) -> u32 {
    let mut crc = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    crc.update(prelude);
    crc.update(header);
    crc.finalize() as u32
}
