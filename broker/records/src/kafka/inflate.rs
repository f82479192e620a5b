//! Kafka's four compression codecs. Sizes that a batch declares are never trusted (S5). Pure.

use std::io::{self, BufRead, Read};

use bytes::{Buf, Bytes};
use geminga_proto::records::Damaged;

use super::damaged;

/// Java's producer bounds a batch by its compressed size, and reckons with a twentieth at best.
pub const INFLATED_BYTES_MAX: usize = 64 << 20;
/// The window that zstd's highest level requires when it does not know the input size.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;
/// Java frames snappy: this, two versions of 4 bytes, then blocks behind their lengths. librdkafka sends one bare block.
pub(super) const XERIAL: &[u8] = b"\x82SNAPPY\0";
/// Three bytes of snappy stand for 64 at most.
const SNAPPY_RATIO_MAX: usize = 22;

/// None if it is more than [`INFLATED_BYTES_MAX`].
pub(super) fn inflate(codec: u16, packed: Bytes) -> Result<Option<Bytes>, Damaged> {
    inflate_within(codec, packed, INFLATED_BYTES_MAX)
}

/// None if compressed bytes inflate to more than `max`.
///
/// # Errors
/// [`Damaged`].
pub fn inflate_within(codec: u16, packed: Bytes, max: usize) -> Result<Option<Bytes>, Damaged> {
    match codec {
        0 => Ok(Some(packed)),
        1 => read_all(flate2::bufread::MultiGzDecoder::new(&packed[..]), max),
        2 => snappy(&packed, max),
        3 => read_all(lz4_flex::frame::FrameDecoder::new(&packed[..]), max),
        4 => read_all(zstd_decoder(&packed[..]).map_err(damaged)?, max),
        _ => Err(damaged("its compression is unknown")),
    }
}

/// The bytes that [`inflate`] produces before it ends or fails. They are not kept. It stops at `max`.
pub(super) fn measure(codec: u16, packed: &[u8], max: usize) -> usize {
    let bytes = match codec {
        1 => count_all(flate2::bufread::MultiGzDecoder::new(packed), max),
        2 => snappy_declared(packed),
        3 => count_all(lz4_flex::frame::FrameDecoder::new(packed), max),
        4 => zstd_decoder(packed).map_or(0, |from| count_all(from, max)),
        _ => packed.len(),
    };
    bytes.min(max)
}

/// The decompressed bytes. Snappy has no decoder for a stream and is decompressed as a whole: none if that gives more than `max`.
pub(super) fn decoder(
    codec: u16,
    packed: Bytes,
    max: usize,
) -> Result<Option<Box<dyn Read>>, Damaged> {
    Ok(Some(match codec {
        1 => Box::new(flate2::bufread::MultiGzDecoder::new(packed.reader())),
        3 => Box::new(lz4_flex::frame::FrameDecoder::new(packed.reader())),
        4 => Box::new(zstd_decoder(packed.reader()).map_err(damaged)?),
        _ => match inflate_within(codec, packed, max)? {
            Some(plain) => Box::new(plain.reader()),
            None => return Ok(None),
        },
    }))
}

fn zstd_decoder(packed: impl BufRead) -> io::Result<impl Read> {
    let mut decoder = zstd::stream::read::Decoder::with_buffer(packed)?;
    decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
    Ok(decoder)
}

fn count_all(from: impl Read, max: usize) -> usize {
    let mut from = from.take(max as u64);
    let _ends_at_damage = io::copy(&mut from, &mut io::sink());
    max - from.limit() as usize
}

/// A block that inflates to another size than it declares is refused.
fn snappy_declared(packed: &[u8]) -> usize {
    let declared = |block: &[u8]| snap::raw::decompress_len(block).unwrap_or(0);
    let Some(framed) = packed.strip_prefix(XERIAL) else { return declared(packed) };
    let (mut rest, mut bytes) = (framed.get(8..).unwrap_or_default(), 0usize);
    while let Some((length, after)) = rest.split_first_chunk()
        && let Some((block, after)) = after.split_at_checked(u32::from_be_bytes(*length) as usize)
    {
        (rest, bytes) = (after, bytes.saturating_add(declared(block)));
    }
    bytes
}

pub(super) fn too_large() -> Damaged {
    damaged(format_args!("it inflates to more than {INFLATED_BYTES_MAX} bytes"))
}

fn read_all(from: impl Read, max: usize) -> Result<Option<Bytes>, Damaged> {
    let mut plain = Vec::new();
    let mut from = from.take(max as u64);
    from.read_to_end(&mut plain).map_err(damaged)?;
    let is_more = from.limit() == 0 && from.into_inner().read(&mut [0]).map_err(damaged)? > 0;
    Ok((!is_more).then(|| plain.into()))
}

fn snappy(packed: &[u8], max: usize) -> Result<Option<Bytes>, Damaged> {
    // Growing would copy it. The declared size is not believed beyond what the input can hold.
    let expected = snappy_declared(packed).min(packed.len() * SNAPPY_RATIO_MAX).min(max);
    let mut plain = Vec::with_capacity(expected);
    let Some(framed) = packed.strip_prefix(XERIAL) else {
        return Ok(snappy_block(packed, &mut plain, max)?.then(|| plain.into()));
    };
    let cut = || damaged("its snappy frame ends in the middle");
    let mut rest = framed.get(8..).ok_or_else(cut)?;
    while !rest.is_empty() {
        let (length, after) = rest.split_first_chunk().ok_or_else(cut)?;
        let (block, after) =
            after.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or_else(cut)?;
        if !snappy_block(block, &mut plain, max)? {
            return Ok(None);
        }
        rest = after;
    }
    Ok(Some(plain.into()))
}

/// False if the block exceeds the bound.
fn snappy_block(block: &[u8], plain: &mut Vec<u8>, max: usize) -> Result<bool, Damaged> {
    let (before, declared) = (plain.len(), snap::raw::decompress_len(block).map_err(damaged)?);
    if declared > block.len() * SNAPPY_RATIO_MAX {
        return Err(damaged("a snappy block declares more than it can hold"));
    }
    if before + declared > max {
        return Ok(false);
    }
    plain.resize(before + declared, 0);
    snap::raw::Decoder::new().decompress(block, &mut plain[before..]).map(|_| true).map_err(damaged)
}
