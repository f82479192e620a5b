//! Decides how far to read ahead of a reader, and in requests of what size. All sizes are bytes of memory.

use geminga_proto::ids::Offset;

use super::super::{DECODED_BYTES, scaled};

/// A reader that has come no further than this may be a peek or a redelivery. Its window is a small part of its distance, so little
/// is wasted if it stops. All further distance adds to the window in full.
const SHORT_DISTANCE_BYTES: u64 = 1 << 20;
const SHORT_DISTANCE_PART: u64 = 16;
/// The stored bytes of a full request. An object store charges for each request, and takes tens of milliseconds to begin one.
const BOOKIE_REQUEST_BYTES: u64 = 2 << 20;
const OBJECT_REQUEST_BYTES: u64 = 8 << 20;
/// Beside publishers, a window grows by this part of a read that waited.
const THROTTLED_GROWTH_PART: u64 = 4;
/// The largest window, in full requests.
const REQUESTS_MAX: u64 = 16;

/// The storage that a reader's next batches are in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Bookies,
    Objects { block_bytes: u64 },
}

/// The memory for the runs and the requests from a reader's position on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Window {
    pub(super) bytes: u64,
    request_min: u64,
    request_max: u64,
}

impl Window {
    /// The size of the next request, if so much of the window is free.
    pub(super) fn request(&self, free: u64) -> Option<u64> {
        (free >= self.request_min).then_some(free.min(self.request_max))
    }

    pub(super) fn request_max(&self) -> u64 {
        self.request_max
    }
}

/// One read of a reader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) source: Source,
    /// The average size of the batches around it.
    pub(super) batch_bytes: u64,
    pub(super) bytes: u64,
    /// The part of `bytes` that continues an earlier read.
    pub(super) new_bytes: u64,
    pub(super) has_waited: bool,
    /// A request to bookies is no larger than this or the read.
    pub(super) burst_bytes: Option<u64>,
}

/// The history of a reader.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    /// The bytes that it has read in sequence after its first read.
    pub(super) distance: u64,
    /// Whether it would have a window if it were the only reader.
    pub(super) wants_window: bool,
    /// It has repeated a read, so it may be several readers that keep in step.
    pub(super) is_shared: bool,
    window_bytes: u64,
    /// The end of the log at its last read, and the offsets that it lacks to be twice as fast as that end.
    log_end: Option<Offset>,
    lacks: u64,
}

impl Progress {
    /// Counts the new offsets of a read. Returns whether the reader has advanced at least twice as fast as the log's end.
    pub(super) fn gains(&mut self, offsets: u64, log_end: Offset) -> bool {
        let grown = log_end.0.saturating_sub(self.log_end.replace(log_end).unwrap_or(log_end).0);
        self.lacks = self.lacks.saturating_add(grown.saturating_mul(2)).saturating_sub(offsets);
        self.lacks == 0
    }

    /// The window after a read. It holds two requests, and doubles whenever the reader had to wait, so it approaches the reader's
    /// rate times the storage's latency. It stays within the reader's distance and its `share` of the cache.
    pub(super) fn advance(&mut self, step: Step, share: u64) -> Option<Window> {
        let (block, request) = match step.source {
            Source::Bookies => (0, BOOKIE_REQUEST_BYTES),
            Source::Objects { block_bytes } => (block_bytes, OBJECT_REQUEST_BYTES),
        };
        // Beside publishers, a window that doubled would fill the very queue in which the reader has waited.
        let (request, growth) = match step.burst_bytes.filter(|_| step.source == Source::Bookies) {
            Some(burst) => {
                (request.min(burst.max(step.bytes)), step.new_bytes / THROTTLED_GROWTH_PART)
            }
            None => (request, self.window_bytes),
        };
        let batch = step.batch_bytes;
        let in_memory =
            |stored: u64| scaled(stored, batch, batch.saturating_sub(DECODED_BYTES)).max(batch);
        let (unit, request) = (in_memory(block), in_memory(request));
        // A smaller request would cut the reader's next read short.
        let useful = unit.max(step.bytes.min(request));

        self.distance += step.new_bytes;
        let earned = (self.distance / SHORT_DISTANCE_PART)
            .max(self.distance.saturating_sub(SHORT_DISTANCE_BYTES));
        let wanted = self.window_bytes + if step.has_waited { growth } else { 0 };
        let bytes = wanted.clamp(2 * request, REQUESTS_MAX * request).min(earned).min(share);
        (self.wants_window, self.window_bytes) = (earned / 2 >= useful, bytes);
        let request_max = request.min(bytes / 2);
        let request_min = unit.max(request_max / 4 * 3);
        (request_max >= useful).then_some(Window { bytes, request_min, request_max })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MIB: u64 = 1 << 20;
    const OBJECTS: Source = Source::Objects { block_bytes: MIB };

    #[test]
    fn only_a_reader_that_waits_gets_more_than_two_requests() {
        let mut progress = Progress { distance: 1 << 30, ..Progress::default() };
        let requests = [false, false, true, false, true, true, true].map(|has_waited| {
            let step = Step {
                source: OBJECTS,
                batch_bytes: MIB,
                bytes: MIB,
                new_bytes: MIB,
                has_waited,
                burst_bytes: None,
            };
            let window = progress.advance(step, u64::MAX).expect("it has come far");
            window.bytes / window.request_max
        });
        assert_eq!(requests, [2, 2, 4, 4, 8, 16, 16]);
    }

    proptest! {
        #[test]
        fn a_window_holds_two_requests_and_stays_within_the_distance_and_the_share(
            steps in prop::collection::vec((512..4 * MIB, 1..9u64, any::<(bool, bool)>(), 0..200 * MIB), 1..50),
            burst_bytes in prop::option::of(0..4 * MIB),
        ) {
            let mut progress = Progress::default();
            for (batch_bytes, batches, (has_waited, is_cold), share) in steps {
                let source = if is_cold { OBJECTS } else { Source::Bookies };
                let bytes = batches * batch_bytes;
                let step = Step { source, batch_bytes, bytes, new_bytes: bytes, has_waited, burst_bytes };
                if let Some(window) = progress.advance(step, share) {
                    prop_assert!(progress.wants_window && window.bytes <= share.min(progress.distance));
                    prop_assert!(window.request(window.bytes - window.request_max) >= Some(batch_bytes));
                }
            }
        }
    }
}
