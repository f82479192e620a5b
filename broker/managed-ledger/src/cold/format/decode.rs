//! Decodes and validates an object's bytes.

use bytes::{Buf, Bytes};
use geminga_ledger::entry::{ENTRY_HEADER_BYTES, Entry};
use geminga_proto::ids::{EntryId, LedgerId, Offset};

use super::{
    BLOCK_BYTES_MAX, BLOCK_HEADER_BYTES, BLOCK_MAGIC, CODEC_NONE, CODEC_ZSTD, FOOTER_BYTES,
    FOOTER_MAGIC, Footer, HEADER_BYTES, ObjectDamage, ObjectId, ROW_BYTES, ROWS_MAX, Row, VERSION,
    crc32c,
};

/// The last [`FOOTER_BYTES`] bytes of an object of `object_bytes`.
///
/// # Errors
/// [`ObjectDamage`].
pub(crate) fn decode_footer(
    id: &ObjectId,
    object_bytes: u64,
    bytes: &[u8],
) -> Result<Footer, ObjectDamage> {
    let damage = |why: &str| ObjectDamage::new(id, why);
    if bytes.len() != FOOTER_BYTES {
        return Err(damage("has a footer of the wrong length"));
    }
    let mut crc = &bytes[FOOTER_BYTES - 4..];
    if crc.get_u32_le() != crc32c(&bytes[..FOOTER_BYTES - 4]) {
        return Err(damage("has a footer with a bad checksum"));
    }
    let mut rest = bytes;
    let mut magic = [0; 8];
    rest.copy_to_slice(&mut magic);
    if magic != FOOTER_MAGIC {
        return Err(damage("has a footer of an unknown format"));
    }
    let version = rest.get_u16_le();
    if version != VERSION {
        return Err(damage(&format!("has format {version}, which a later version wrote")));
    }
    rest.advance(2);
    let rows = rest.get_u32_le();
    let ledger = LedgerId(rest.get_u64_le());
    let first_entry = EntryId(rest.get_u64_le());
    let mut uuid = [0; 16];
    rest.copy_to_slice(&mut uuid);
    if (ledger, uuid) != (id.ledger, id.uuid) {
        return Err(damage("is another ledger's"));
    }
    let index_position = rest.get_u64_le();
    let index_crc = rest.get_u32_le();
    let footer = Footer { first_entry, rows, index_position, index_crc };
    let end = index_position
        .checked_add(footer.index_bytes())
        .and_then(|end| end.checked_add(FOOTER_BYTES as u64));
    if rows as usize > ROWS_MAX || rows == 0 || end != Some(object_bytes) {
        return Err(damage("has an index that does not fit its size"));
    }
    Ok(footer)
}

/// Decodes the index that the footer points to. It must have no gaps, from the first entry and the first byte on.
///
/// # Errors
/// [`ObjectDamage`].
pub(crate) fn decode_index(
    id: &ObjectId,
    footer: &Footer,
    mut bytes: &[u8],
) -> Result<Vec<Row>, ObjectDamage> {
    let damage = |why: &str| ObjectDamage::new(id, why);
    if bytes.len() as u64 != footer.index_bytes() {
        return Err(damage("has an index of the wrong length"));
    }
    if crc32c(bytes) != footer.index_crc {
        return Err(damage("has an index with a bad checksum"));
    }
    let mut rows: Vec<Row> = Vec::with_capacity(bytes.len() / ROW_BYTES);
    let (mut next_entry, mut position) = (Some(footer.first_entry.0), HEADER_BYTES as u64);
    let mut offset = 0;
    while bytes.has_remaining() {
        let row = Row {
            first_entry: EntryId(bytes.get_u64_le()),
            first_offset: Offset(bytes.get_u64_le()),
            position: bytes.get_u64_le(),
            length: bytes.get_u32_le(),
            raw_length: bytes.get_u32_le(),
            entries: bytes.get_u32_le(),
        };
        let sane = Some(row.first_entry.0) == next_entry
            && row.position == position
            && row.first_offset.0 >= offset
            && row.entries > 0
            && row.length as usize > BLOCK_HEADER_BYTES
            && row.length as usize <= BLOCK_HEADER_BYTES + BLOCK_BYTES_MAX
            && row.raw_length as usize <= BLOCK_BYTES_MAX;
        if !sane {
            return Err(damage("has an index with a hole"));
        }
        next_entry = row.first_entry.0.checked_add(u64::from(row.entries));
        position += u64::from(row.length);
        offset = row.first_offset.0;
        rows.push(row);
    }
    if position != footer.index_position || next_entry.is_none() {
        return Err(damage("has an index that does not end where its blocks do"));
    }
    Ok(rows)
}

/// The entries of one block, each checked by its writer's digest. The digests and the index cover all the content of an uncompressed
/// block, so the block's own checksum is computed only before decompression, and to name a damage.
///
/// # Errors
/// [`ObjectDamage`].
pub(crate) fn decode_block(
    id: &ObjectId,
    row: &Row,
    bytes: Bytes,
) -> Result<Vec<Entry>, ObjectDamage> {
    let damage = |why: &str| {
        ObjectDamage::new(id, format!("has a block at byte {} that {why}", row.position))
    };
    if bytes.len() != row.length as usize || bytes.len() < BLOCK_HEADER_BYTES {
        return Err(damage("has the wrong length"));
    }
    let stored = bytes.slice(BLOCK_HEADER_BYTES..);
    let mut header = &bytes[..BLOCK_HEADER_BYTES];
    let mut magic = [0; 4];
    header.copy_to_slice(&mut magic);
    let codec = header.get_u8();
    let reserved = header.get_uint_le(3);
    let first = header.get_u64_le();
    let entries = header.get_u32_le();
    let raw_length = header.get_u32_le();
    let stored_length = header.get_u32_le() as usize;
    let checksum = header.get_u32_le();
    let verify = || {
        let mut crc = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
        crc.update(&bytes[..BLOCK_HEADER_BYTES - 4]);
        crc.update(&bytes[BLOCK_HEADER_BYTES..]);
        if checksum == crc.finalize() as u32 { Ok(()) } else { Err(damage("has a bad checksum")) }
    };
    if codec != CODEC_NONE || reserved != 0 {
        verify()?;
    }
    if magic != BLOCK_MAGIC
        || (first, entries, raw_length) != (row.first_entry.0, row.entries, row.raw_length)
        || stored_length != stored.len()
    {
        return Err(damage("is not the one in the index"));
    }
    let raw = match codec {
        CODEC_NONE => stored,
        CODEC_ZSTD => zstd::bulk::decompress(&stored, raw_length as usize)
            .map(Bytes::from)
            .map_err(|_| damage("cannot be decompressed"))?,
        _ => return Err(damage("has an unknown codec")),
    };
    if raw.len() != raw_length as usize {
        return Err(damage("decompresses to another length"));
    }
    let foreign = || damage("holds something else than its entries");
    split_entries(id, row, raw).ok_or_else(|| verify().err().unwrap_or_else(foreign))
}

fn split_entries(id: &ObjectId, row: &Row, mut raw: Bytes) -> Option<Vec<Entry>> {
    // An entry has at least a header, so the row's entry count is checked before memory is allocated for it.
    if row.entries as usize > raw.len() / ENTRY_HEADER_BYTES {
        return None;
    }
    let mut entries = Vec::with_capacity(row.entries as usize);
    for n in 0..u64::from(row.entries) {
        let mut length = raw.get(32..36)?;
        let whole = ENTRY_HEADER_BYTES.checked_add(length.get_u32_le() as usize)?;
        // Every negative LAC decodes as none, so the digest would not show damage to it.
        if whole > raw.len() || raw.get(16..24)?.get_i64_le() < -1 {
            return None;
        }
        let entry = Entry::decode(raw.split_to(whole)).ok()?;
        if (entry.ledger, entry.id) != (id.ledger, EntryId(row.first_entry.0 + n)) {
            return None;
        }
        entries.push(entry);
    }
    raw.is_empty().then_some(entries)
}
