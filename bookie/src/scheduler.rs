//! Puts the journal before the other users of its disk. Blocking.
//!
//! A journal write never waits here, but the device serves it after the operations that it already has. So while the journal is in
//! use, reads and maintenance go to the device in pieces, and only a window of bytes at a time. The window grows until a piece takes
//! a third longer than the smallest one does, so the device's speed need not be known.

use std::{collections::VecDeque, io, ops::Range, time::Duration};

use futures::{FutureExt, channel::oneshot};
use geminga_runtime::{
    disk::{BLOCK_BYTES, DIRECT_READ_BYTES_MIN, DiskFile},
    io::block_on,
};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;

/// A shorter operation counts as this many bytes, because devices also limit the number of operations.
pub(crate) const OPERATION_BYTES: usize = 32 << 10;
/// Smaller pieces would go through the page cache, so their time would say nothing about the device.
const PIECE_BYTES_MIN: usize = DIRECT_READ_BYTES_MIN;
/// A larger window is shared by up to four pieces, which hide each other's latency.
const SHARED_FROM_BYTES: usize = 256 << 10;
const WINDOW_BYTES_MAX: usize = 4 << 20;
/// The journal counts as in use for this long after a write.
const IN_USE_FOR: Duration = Duration::from_secs(10);
/// Shorter delays cannot be distinguished from those of the process's threads.
const DELAY_MIN: Duration = Duration::from_micros(500);
/// The window starts again after this many pieces, since the device and the journal's load change.
const ROUND_PIECES: usize = 512;
/// The first pieces of a round have the smallest size. The others are compared with their median.
const PROBE_PIECES: usize = 15;

/// The scheduler of one disk.
#[derive(Debug)]
pub(crate) struct Scheduler {
    state: Mutex<State>,
    waits: Counter,
}

#[derive(Debug, Default)]
struct State {
    journal_wrote_at: Option<Instant>,
    window: Window,
    /// In the order of arrival, at most one for each I/O thread. Those at the device come first.
    operations: VecDeque<Operation>,
    next_ticket: u64,
}

#[derive(Debug)]
struct Operation {
    ticket: u64,
    bytes: usize,
    /// Dropped when the operation may begin.
    waiting: Option<oneshot::Sender<()>>,
}

/// A share of the window, until it is dropped.
pub(crate) struct Permit<'a> {
    scheduler: &'a Scheduler,
    ticket: u64,
}

impl Scheduler {
    pub(crate) fn new(waits: Counter) -> Self {
        Self { state: Mutex::default(), waits }
    }

    pub(crate) fn note_journal_write(&self, at: Instant) {
        self.state.lock().journal_wrote_at = Some(at);
    }

    /// The bytes that one caller may send to the device at once.
    pub(crate) fn piece_bytes(&self) -> usize {
        let state = self.state.lock();
        if state.is_journal_in_use() { state.window.piece_bytes() } else { usize::MAX }
    }

    /// Waits for a share of the window. None is needed while the journal is idle. The caller must hold no other permit.
    pub(crate) fn admit(&self, bytes: usize) -> Option<Permit<'_>> {
        let mut state = self.state.lock();
        if !state.is_journal_in_use() {
            return None;
        }
        let ticket = state.next_ticket;
        state.next_ticket += 1;
        let ahead: usize = state.operations.iter().map(|operation| operation.bytes).sum();
        let must_wait = !state.window.admits(ahead, bytes);
        let (waiting, admitted) = must_wait.then(oneshot::channel::<()>).unzip();
        state.operations.push_back(Operation { ticket, bytes, waiting });
        drop(state);
        if let Some(admitted) = admitted {
            self.waits.inc();
            block_on(admitted.map(drop));
        }
        Some(Permit { scheduler: self, ticket })
    }

    /// As [`DiskFile::read_at`], for whole blocks.
    pub(crate) fn read(
        &self,
        file: &dyn DiskFile,
        into: &mut [u8],
        position: u64,
    ) -> io::Result<usize> {
        self.in_pieces(into.len(), |Range { start, end }| {
            file.read_at(&mut into[start..end], position + start as u64)
        })
    }

    /// As [`DiskFile::write_unsynced_at`], for whole blocks.
    pub(crate) fn write(&self, file: &dyn DiskFile, bytes: &[u8], position: u64) -> io::Result<()> {
        let write = |Range { start, end }: Range<usize>| {
            file.write_unsynced_at(&bytes[start..end], position + start as u64)
                .map(|()| end - start)
        };
        self.in_pieces(bytes.len(), write).map(drop)
    }

    /// Returns the bytes transferred. A piece that is cut short is the last.
    fn in_pieces(
        &self,
        length: usize,
        mut transfer: impl FnMut(Range<usize>) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let mut done = 0;
        while done < length {
            let bytes_max = self.piece_bytes();
            let bytes = next_piece(length - done, bytes_max);
            let permit = self.admit(bytes.max(OPERATION_BYTES));
            let begun = Instant::now();
            let transferred = transfer(done..done + bytes)?;
            done += transferred;
            if transferred < bytes {
                break;
            }
            if permit.is_some() && bytes >= PIECE_BYTES_MIN {
                self.state.lock().window.observe(begun.elapsed(), bytes >= bytes_max);
            }
        }
        Ok(done)
    }
}

impl State {
    fn is_journal_in_use(&self) -> bool {
        self.journal_wrote_at.is_some_and(|at| at.elapsed() < IN_USE_FOR)
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut state = self.scheduler.state.lock();
        let State { operations, window, .. } = &mut *state;
        operations.retain(|operation| operation.ticket != self.ticket);
        let mut ahead = 0;
        for operation in operations {
            if window.admits(ahead, operation.bytes) {
                drop(operation.waiting.take());
            }
            ahead += operation.bytes;
        }
    }
}

/// The length of the next piece. It never leaves a rest below the smallest piece.
fn next_piece(left: usize, bytes_max: usize) -> usize {
    if left <= bytes_max || left < 2 * PIECE_BYTES_MIN {
        left
    } else {
        bytes_max.min(left - PIECE_BYTES_MIN)
    }
}

/// The bytes that may be at the device together. Pure.
#[derive(Debug)]
struct Window {
    bytes: usize,
    /// The pieces of this round, and the times of its first ones in ascending order.
    pieces: usize,
    probes: Vec<Duration>,
}

impl Default for Window {
    fn default() -> Self {
        Self { bytes: PIECE_BYTES_MIN, pieces: 0, probes: Vec::new() }
    }
}

impl Window {
    fn admits(&self, ahead: usize, bytes: usize) -> bool {
        ahead == 0 || ahead + bytes <= self.bytes
    }

    fn piece_bytes(&self) -> usize {
        let bytes = self.bytes.min(SHARED_FROM_BYTES).max(self.bytes / 4);
        bytes - bytes % BLOCK_BYTES
    }

    /// Adapts to the time of a piece. Only one of the full size shows that the device can take more.
    fn observe(&mut self, took: Duration, is_full: bool) {
        self.pieces += 1;
        if self.pieces <= PROBE_PIECES {
            self.probes.push(took);
            self.probes.sort();
            return;
        }
        let usual = self.probes[PROBE_PIECES / 2];
        if self.pieces == ROUND_PIECES {
            *self = Self::default();
        } else if took > usual + DELAY_MIN.max(usual / 3) {
            self.bytes = (self.bytes - self.bytes / 8).max(PIECE_BYTES_MIN);
        } else if is_full {
            self.bytes = (self.bytes + self.bytes / 16).min(WINDOW_BYTES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_window_is_what_a_device_transfers_in_the_allowed_delay(
            bytes_per_us in 50..2_000usize, latency_us in 50..4_000usize
        ) {
            let (mut window, mut largest) = (Window::default(), 0usize);
            for _ in 0..2 * ROUND_PIECES {
                let took = latency_us + window.bytes / bytes_per_us;
                window.observe(Duration::from_micros(took as u64), true);
                largest = largest.max(window.bytes);
            }
            let delay_us = ((latency_us + PIECE_BYTES_MIN / bytes_per_us) / 3).max(500);
            let expected = PIECE_BYTES_MIN + delay_us * bytes_per_us;
            prop_assert!((expected * 9 / 10..expected * 11 / 10).contains(&largest));
        }

        #[test]
        fn no_piece_of_a_long_read_is_too_short_to_bypass_the_page_cache(
            blocks in 16..2_000usize, blocks_max in 16..256usize
        ) {
            let (mut left, bytes_max) = (blocks * BLOCK_BYTES, blocks_max * BLOCK_BYTES);
            while left > 0 {
                let piece = next_piece(left, bytes_max);
                prop_assert!((PIECE_BYTES_MIN..=bytes_max.max(2 * PIECE_BYTES_MIN)).contains(&piece));
                left -= piece;
            }
        }
    }
}
