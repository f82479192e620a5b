//! Reads the bytes of rows into one pooled buffer, with one call for each span of adjacent rows. Blocking.
//!
//! A span includes gaps of about a block, which the device reads anyway, and others up to a sixteenth of its entries. Long spans are
//! read in whole blocks, which bypasses the page cache and saves its copy. Short ones are requested from the device together.

use std::{io, ops::Range};

use bytes::Bytes;
use geminga_ledger::bookie_rpc::EntryRun;
use geminga_runtime::disk::{BLOCK_BYTES, Buffer, is_refusal};

use crate::{
    fencing::Row,
    journal::format::{GROUP_HEADER_BYTES, RECORD_HEADER_BYTES},
    scheduler::OPERATION_BYTES,
    state::BookieState,
};

/// A span of this length is worth waiting for by itself.
const LONG_BYTES: usize = 256 << 10;
/// The longest gap between the last entry of a group and the first of the next.
const PADDING_BYTES: u64 = (BLOCK_BYTES + GROUP_HEADER_BYTES + RECORD_HEADER_BYTES) as u64;

/// One call to the disk.
#[derive(Debug)]
struct Span {
    /// The indexes of its rows.
    rows: Range<usize>,
    file: u64,
    positions: Range<u64>,
    /// Its place in the buffer.
    at: usize,
    is_long: bool,
}

impl Span {
    fn len(&self) -> usize {
        (self.positions.end - self.positions.start) as usize
    }
}

/// The buffer after the calls to the disk.
pub(crate) struct Filled<'a> {
    rows: &'a [Row],
    spans: Vec<Span>,
    /// The bytes read for each span.
    lengths: Vec<io::Result<usize>>,
    buffer: Buffer,
}

/// Returns the bytes of each row, which are cut short where its file ends, and the number of bytes read for them.
pub(crate) fn read(shared: &BookieState, rows: &[Row]) -> (Vec<io::Result<Bytes>>, u64) {
    let filled = Filled::read(shared, rows);
    let bytes = filled.bytes();
    (filled.into_entries(shared), bytes)
}

impl<'a> Filled<'a> {
    pub(crate) fn read(shared: &BookieState, rows: &'a [Row]) -> Self {
        let piece_bytes = shared.scheduler.piece_bytes();
        let spans = plan(rows, piece_bytes.min(LONG_BYTES));
        let mut buffer = shared.buffers.take(spans.last().map_or(0, |last| last.at + last.len()));
        let lengths = fill(shared, &spans, piece_bytes, &mut buffer);
        Self { rows, spans, lengths, buffer }
    }

    /// The number of bytes that were read.
    pub(crate) fn bytes(&self) -> u64 {
        self.lengths.iter().flatten().map(|length| *length as u64).sum()
    }

    /// The place of each row in the buffer. None unless all were read whole, and `is_expected` holds for the index and the bytes of each.
    pub(crate) fn places(
        &self,
        is_expected: impl Fn(usize, &[u8]) -> bool,
    ) -> Option<Vec<Range<usize>>> {
        let mut places = Vec::with_capacity(self.rows.len());
        for (span, length) in self.spans.iter().zip(&self.lengths) {
            let read_to = span.at + *length.as_ref().ok()?;
            for index in span.rows.clone() {
                let row = &self.rows[index];
                let start = span.at + (row.position - span.positions.start) as usize;
                let place = start..start + row.length as usize;
                if place.end > read_to || !is_expected(index, &self.buffer[place.clone()]) {
                    return None;
                }
                places.push(place);
            }
        }
        Some(places)
    }

    /// The entries at these [places](Self::places).
    pub(crate) fn into_run(self, shared: &BookieState, places: Vec<Range<usize>>) -> EntryRun {
        EntryRun::new(self.buffer, places, &shared.buffers)
    }

    /// The bytes of each row, which are cut short where its file ends.
    pub(crate) fn into_entries(self, shared: &BookieState) -> Vec<io::Result<Bytes>> {
        let Self { rows, spans, lengths, buffer } = self;
        let buffer = buffer.freeze();
        let mut found: Vec<io::Result<Bytes>> = Vec::with_capacity(rows.len());
        for (span, filled) in spans.into_iter().zip(lengths) {
            match (filled, &rows[span.rows]) {
                (Ok(filled), rows) => {
                    let place =
                        |position| span.at + filled.min((position - span.positions.start) as usize);
                    let slice = |row: &Row| Ok(buffer.slice(place(row.position)..place(end(row))));
                    found.extend(rows.iter().map(slice));
                }
                (Err(error), rows) if is_refusal(&error) => {
                    found.extend(
                        rows.iter().map(|_| Err(io::Error::new(error.kind(), error.to_string()))),
                    );
                }
                (Err(error), [row]) if span.positions == (row.position..end(row)) => {
                    found.push(Err(error))
                }
                // One bad block must not make its neighbours unreadable.
                (Err(_), rows) => found.extend(rows.iter().map(|row| read_one(shared, row))),
            }
        }
        let wanted: usize = found.iter().flatten().map(Bytes::len).sum();
        if buffer.len() > wanted + wanted / 8 {
            pack(shared, &mut found, wanted);
        }
        found
    }
}

/// Returns the bytes read for each span.
fn fill(
    shared: &BookieState,
    spans: &[Span],
    piece_bytes: usize,
    buffer: &mut [u8],
) -> Vec<io::Result<usize>> {
    let mut filled: Vec<io::Result<usize>> = Vec::with_capacity(spans.len());
    while filled.len() < spans.len() {
        let rest = &spans[filled.len()..];
        let (short, cost) = short_spans(rest, piece_bytes);
        let _permit = if short == 0 { None } else { shared.scheduler.admit(cost) };
        // The kernel fetches them all at once, and does not read ahead of pages that it already has.
        for span in &rest[..short] {
            if let Ok(file) = shared.files.get(span.file) {
                file.prefetch(span.positions.clone());
            }
        }
        for span in &rest[..short.max(1)] {
            let (into, start) = (&mut buffer[span.at..span.at + span.len()], span.positions.start);
            filled.push(match shared.files.get(span.file) {
                Ok(file) if span.is_long => shared.scheduler.read(&*file, into, start),
                Ok(file) => file.read_at(into, start),
                Err(error) => Err(error),
            });
        }
    }
    filled
}

/// The number of leading short spans that fit into a piece, and their cost in bytes.
fn short_spans(spans: &[Span], piece_bytes: usize) -> (usize, usize) {
    let (mut count, mut cost) = (0, 0);
    for span in spans {
        let with_span = cost + span.len().max(OPERATION_BYTES);
        if span.is_long || with_span > piece_bytes {
            break;
        }
        (count, cost) = (count + 1, with_span);
    }
    (count, cost)
}

/// Copies entries to a buffer without gaps, since their holders are charged only for their own bytes.
fn pack(shared: &BookieState, entries: &mut [io::Result<Bytes>], bytes: usize) {
    let (mut buffer, mut at) = (shared.buffers.take(bytes), 0usize);
    for entry in entries.iter().flatten() {
        buffer[at..at + entry.len()].copy_from_slice(entry);
        at += entry.len();
    }
    let mut rest = buffer.freeze();
    for entry in entries.iter_mut().flatten() {
        *entry = rest.split_to(entry.len());
    }
}

/// Reads exactly the bytes of one row.
pub(crate) fn read_one(shared: &BookieState, row: &Row) -> io::Result<Bytes> {
    let mut buffer = shared.buffers.take(row.length as usize);
    let filled = shared.files.get(row.file)?.read_at(&mut buffer, row.position)?;
    Ok(buffer.freeze().slice(..filled))
}

fn end(row: &Row) -> u64 {
    row.position + u64::from(row.length)
}

fn plan(rows: &[Row], long_bytes: usize) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    let mut wanted = 0;
    for (index, row) in rows.iter().enumerate() {
        wanted += u64::from(row.length);
        match spans.last_mut() {
            Some(span)
                if span.file == row.file
                    && span.positions.end <= row.position
                    && (row.position - span.positions.end <= PADDING_BYTES
                        || end(row) - span.positions.start <= wanted + wanted / 16) =>
            {
                (span.rows.end, span.positions.end) = (index + 1, end(row));
            }
            _ => {
                wanted = u64::from(row.length);
                let (rows, positions) = (index..index + 1, row.position..end(row));
                spans.push(Span { rows, file: row.file, positions, at: 0, is_long: false });
            }
        }
    }
    let (mut at, block) = (0usize, BLOCK_BYTES as u64);
    for span in &mut spans {
        span.is_long = span.len() >= long_bytes;
        if span.is_long {
            let Range { start, end } = span.positions;
            span.positions = start - start % block..end.next_multiple_of(block);
            at = at.next_multiple_of(BLOCK_BYTES);
        }
        span.at = at;
        at += span.len();
    }
    spans
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn short_spans_are_requested_together_as_far_as_the_journal_allows() {
        let row = |n: u64| Row { file: 1, position: n * 100_000, length: 1_000, digest: 0 };
        let spans = plan(&(0..100).map(row).collect::<Vec<Row>>(), LONG_BYTES);
        assert!(spans.iter().all(|span| span.len() == 1_000), "without the gaps");
        assert_eq!(short_spans(&spans, usize::MAX).0, 100);
        assert_eq!(short_spans(&spans, 4 * OPERATION_BYTES).0, 4);
    }

    proptest! {
        #[test]
        fn spans_cover_every_row_and_at_most_a_tenth_more_than_their_blocks(
            steps in prop::collection::vec((0..20u8, 0..50_000u64, 0..19u32), 1..60)
        ) {
            let (mut file, mut position, mut rows) = (1, 0, Vec::new());
            for (jump, gap, bits) in steps {
                (file, position) = match jump {
                    0 => (file + 1, gap),
                    1 => (file, gap),
                    _ => (file, position + gap),
                };
                rows.push(Row { file, position, length: 40 + (1 << bits), digest: 0 });
                position += 40 + (1 << bits);
            }
            let (spans, mut next, mut at) = (plan(&rows, LONG_BYTES), 0, 0);
            for span in &spans {
                prop_assert!(span.rows.start == next && span.at >= at);
                (next, at) = (span.rows.end, span.at + span.len());
                for row in &rows[span.rows.clone()] {
                    prop_assert_eq!(row.file, span.file);
                    prop_assert!(span.positions.start <= row.position && end(row) <= span.positions.end);
                }
            }
            prop_assert_eq!(next, rows.len());
            let wanted: usize = rows.iter().map(|row| row.length as usize + PADDING_BYTES as usize).sum();
            prop_assert!(spans.iter().map(Span::len).sum::<usize>() * 10 <= wanted * 11);
        }
    }
}
