//! Reads the bytes of rows into one pooled buffer, with one call for each span of adjacent rows. Blocking.
//!
//! The gaps that a span includes are at most a sixteenth of its entries. Long spans are read in whole blocks, which bypasses the
//! page cache and saves its copy. The journal wrote such entries directly too, so the cache would not have them.

use std::{io, ops::Range};

use bytes::Bytes;
use geminga_runtime::disk::{BLOCK_BYTES, DIRECT_READ_BYTES_MIN, is_refusal};

use crate::{fencing::Row, state::BookieState};

/// Short spans that are at most this far apart are requested from the device together.
const PREFETCH_GAP_BYTES_MAX: u64 = 128 << 10;

/// One call to the disk.
#[derive(Debug)]
struct Span {
    /// The indexes of its rows.
    rows: Range<usize>,
    file: u64,
    positions: Range<u64>,
    /// Its place in the buffer.
    at: usize,
}

impl Span {
    fn len(&self) -> usize {
        (self.positions.end - self.positions.start) as usize
    }

    fn is_long(&self) -> bool {
        self.len() >= DIRECT_READ_BYTES_MIN
    }
}

/// Returns the bytes of each row, which are cut short where its file ends, and the number of bytes read for them.
pub(crate) fn read(shared: &BookieState, rows: &[Row]) -> (Vec<io::Result<Bytes>>, u64) {
    let spans = plan(rows);
    prefetch(shared, &spans);
    let mut buffer = shared.buffers.take(spans.last().map_or(0, |last| last.at + last.len()));
    let fill = |span: &Span| {
        let into = &mut buffer[span.at..span.at + span.len()];
        shared.files.get(span.file)?.read_at(into, span.positions.start)
    };
    let filled: Vec<io::Result<usize>> = spans.iter().map(fill).collect();
    let buffer = buffer.freeze();
    let (mut found, mut bytes) = (Vec::with_capacity(rows.len()), 0);
    for (span, filled) in spans.into_iter().zip(filled) {
        match (filled, &rows[span.rows]) {
            (Ok(filled), rows) => {
                bytes += filled as u64;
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
    (found, bytes)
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

fn plan(rows: &[Row]) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    let mut wanted = 0;
    for (index, row) in rows.iter().enumerate() {
        wanted += u64::from(row.length);
        match spans.last_mut() {
            Some(span)
                if span.file == row.file
                    && span.positions.end <= row.position
                    && end(row) - span.positions.start <= wanted + wanted / 16 =>
            {
                (span.rows.end, span.positions.end) = (index + 1, end(row));
            }
            _ => {
                wanted = u64::from(row.length);
                let (rows, positions) = (index..index + 1, row.position..end(row));
                spans.push(Span { rows, file: row.file, positions, at: 0 });
            }
        }
    }
    let (mut at, block) = (0usize, BLOCK_BYTES as u64);
    for span in &mut spans {
        if span.is_long() {
            let Range { start, end } = span.positions;
            span.positions = start - start % block..end.next_multiple_of(block);
            at = at.next_multiple_of(BLOCK_BYTES);
        }
        span.at = at;
        at += span.len();
    }
    spans
}

/// Without this hint, each short span of a file that is not cached would wait for the device by itself.
fn prefetch(shared: &BookieState, spans: &[Span]) {
    let is_near = |a: &Span, b: &Span| {
        let gap = b.positions.start.checked_sub(a.positions.end);
        let is_close = a.file == b.file && gap.is_some_and(|gap| gap <= PREFETCH_GAP_BYTES_MAX);
        is_close && !a.is_long() && !b.is_long()
    };
    for near in spans.chunk_by(is_near) {
        if let [first, .., last] = near
            && let Ok(file) = shared.files.get(first.file)
        {
            file.prefetch(first.positions.start..last.positions.end);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn spans_cover_every_row_and_at_most_a_tenth_more(
            steps in prop::collection::vec((0..20u8, 0..5_000u64, 0..19u32), 1..60)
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
            let (spans, mut next, mut at) = (plan(&rows), 0, 0);
            for span in &spans {
                prop_assert!(span.rows.start == next && span.at >= at);
                (next, at) = (span.rows.end, span.at + span.len());
                for row in &rows[span.rows.clone()] {
                    prop_assert_eq!(row.file, span.file);
                    prop_assert!(span.positions.start <= row.position && end(row) <= span.positions.end);
                }
            }
            prop_assert_eq!(next, rows.len());
            let wanted: usize = rows.iter().map(|row| row.length as usize).sum();
            prop_assert!(spans.iter().map(Span::len).sum::<usize>() * 10 <= wanted * 11);
        }
    }
}
