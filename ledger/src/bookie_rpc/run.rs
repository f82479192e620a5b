//! Consecutive entries in one buffer: a bookie reads them together, a connection sends them in few pieces, and the receiver checks
//! them in place. Pure.
//!
//! The bytes between entries are never sent. They belong to the bookie's files, and may hold its nonce (D4) or other ledgers' entries.

use std::ops::Range;

use bytes::Bytes;
use geminga_proto::ids::{EntryId, LedgerId};
use geminga_runtime::disk::{Buffer, Buffers};

use super::{EntryAnswer, EntryRange, ReadAnswer, Unknown};
use crate::entry::{ENTRY_HEADER_BYTES, Entry};

/// A smaller entry is moved next to the one before it, which is cheaper than a piece of its own in a write.
const MOVED_BELOW_BYTES: usize = 16 << 10;

/// Answers to [`super::BookieRpc::read_run`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunAnswer {
    /// The bookie has these entries, from the first of the range on. The receiver checks their digests.
    Run(EntryRun),
    Entries(ReadAnswer),
}

/// The encodings of consecutive entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryRun {
    bytes: Bytes,
    places: Vec<Range<usize>>,
}

impl RunAnswer {
    /// One `Unknown` for the first entry asked for.
    #[must_use]
    pub fn unknown(why: Unknown) -> Self {
        Self::Entries(ReadAnswer::unknown(why))
    }

    /// A verdict for each entry.
    #[must_use]
    pub fn into_answer(self) -> ReadAnswer {
        match self {
            Self::Run(run) => run.to_answer(),
            Self::Entries(answer) => answer,
        }
    }
}

impl EntryRun {
    /// The entries at these places, which ascend and do not overlap. If more than an eighth as much lies around them, they get
    /// another buffer from `pool`, since their holders are charged only for their own bytes.
    #[must_use]
    pub fn new(mut buffer: Buffer, mut places: Vec<Range<usize>>, pool: &Buffers) -> Self {
        let wanted: usize = places.iter().map(Range::len).sum();
        if buffer.len() > wanted + wanted / 8 {
            let (mut packed, mut end) = (pool.take(wanted), 0_usize);
            for place in &mut places {
                let to = end..end + place.len();
                packed[to.clone()].copy_from_slice(&buffer[place.clone()]);
                (end, *place) = (to.end, to);
            }
            return Self { bytes: packed.freeze(), places };
        }
        let mut end = places.first().map_or(0, |first| first.start);
        for place in &mut places {
            if end < place.start && place.len() < MOVED_BELOW_BYTES {
                buffer.copy_within(place.clone(), end);
                *place = end..end + place.len();
            }
            end = place.end;
        }
        Self { bytes: buffer.freeze(), places }
    }

    /// The entries at these places of a frame's payload.
    pub(super) fn received(bytes: Bytes, places: Vec<Range<usize>>) -> Self {
        Self { bytes, places }
    }

    /// Whether it has at least one entry, and all are those of the range from its first on, with the right digests.
    pub(super) fn is_good(&self, ledger: LedgerId, range: EntryRange) -> bool {
        let mut ids = (range.first.0..=range.last.0).map(EntryId);
        let is_next = |place: &Range<usize>| {
            ids.next()
                .is_some_and(|id| Entry::is_encoding_of(&self.bytes[place.clone()], ledger, id))
        };
        !self.places.is_empty() && self.places.iter().all(is_next)
    }

    /// The entry with this index. Its payload is a slice of the buffer.
    pub(crate) fn get(&self, index: usize) -> Option<Entry> {
        Entry::parse(self.bytes.slice(self.places.get(index)?.clone())).ok()
    }

    /// The number of entries.
    #[must_use]
    pub fn count(&self) -> usize {
        self.places.len()
    }

    /// The bytes of each encoding.
    pub(super) fn lengths(&self) -> impl Iterator<Item = usize> {
        self.places.iter().map(Range::len)
    }

    /// The bytes of each payload.
    pub(crate) fn payload_lengths(&self) -> impl DoubleEndedIterator<Item = usize> {
        self.places.iter().map(|place| place.len().saturating_sub(ENTRY_HEADER_BYTES))
    }

    /// The encodings. Adjacent ones are one piece.
    pub(super) fn pieces(&self) -> impl Iterator<Item = Bytes> {
        let adjacent = self.places.chunk_by(|before, after| before.end == after.start);
        adjacent.map(|places| self.bytes.slice(places[0].start..places[places.len() - 1].end))
    }

    /// The payloads are slices of the buffer.
    pub(super) fn to_answer(&self) -> ReadAnswer {
        let verdict = |place: &Range<usize>| match Entry::parse(self.bytes.slice(place.clone())) {
            Ok(entry) => EntryAnswer::Held(entry),
            // Not `Damaged`: the bookie has not judged its stored bytes so.
            Err(damage) => EntryAnswer::Unknown(Unknown::Io(damage.to_string())),
        };
        ReadAnswer { entries: self.places.iter().map(verdict).collect() }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Buf;
    use proptest::prelude::*;

    use super::{
        super::{frame::Outbox, wire::Reply},
        *,
    };

    /// A run of entries with these gaps before them and these payload bytes, and the same answer entry by entry.
    fn run_of(sizes: &[(usize, usize)]) -> (EntryRun, ReadAnswer) {
        let (mut stored, mut places, mut entries) = (Vec::<u8>::new(), Vec::new(), Vec::new());
        for (id, &(gap, length)) in (0_u64..).zip(sizes) {
            let payload: Bytes = (0..length).map(|at| (at as u64 + id) as u8).collect();
            let entry = Entry::seal(LedgerId(1), EntryId(id), None, 0, payload.into());
            stored.resize(stored.len() + gap, 0xee);
            places.push(stored.len()..stored.len() + entry.encoded_len());
            entry.encode(&mut stored);
            entries.push(EntryAnswer::Held(entry));
        }
        let pool = Buffers::default();
        let mut buffer = pool.take(stored.len());
        buffer.copy_from_slice(&stored);
        (EntryRun::new(buffer, places, &pool), ReadAnswer { entries })
    }

    fn frame(reply: &Reply) -> Bytes {
        let mut out = Outbox::default();
        reply.encode(7, &mut out).expect("within the limits");
        let bytes = out.remaining();
        out.copy_to_bytes(bytes)
    }

    #[test]
    fn small_entries_are_one_piece_and_large_ones_stay_in_place() {
        assert_eq!(run_of(&[(8, 1_000); 1_000]).0.pieces().count(), 1);
        assert_eq!(run_of(&[(8, MOVED_BELOW_BYTES); 3]).0.pieces().count(), 3);
    }

    #[test]
    fn a_run_is_good_only_in_its_own_place_and_with_every_digest() {
        let range = |first, last| EntryRange { first: EntryId(first), last: EntryId(last) };
        let (run, answer) = run_of(&[(8, 100); 3]);
        assert!(run.is_good(LedgerId(1), range(0, 2)) && run.is_good(LedgerId(1), range(0, 9)));
        assert!(!run.is_good(LedgerId(1), range(0, 1)) && !run.is_good(LedgerId(1), range(1, 9)));
        assert!(!run.is_good(LedgerId(2), range(0, 9)));
        let mut damaged = run.bytes.to_vec();
        damaged[run.places[2].end - 1] ^= 1;
        let damaged = EntryRun::received(damaged.into(), run.places.clone());
        assert!(!damaged.is_good(LedgerId(1), range(0, 9)));

        let entries = crate::Entries::of_verified(run);
        assert_eq!((entries.last_id(), entries.payload_bytes()), (Some(EntryId(2)), 300));
        assert_eq!(entries.each().map(EntryAnswer::Held).collect::<Vec<_>>(), answer.entries);
        assert_eq!(entries.each().collect::<Vec<_>>(), entries.clone().into_vec());
    }

    #[test]
    fn a_run_beyond_a_frame_is_cut_as_other_answers_are() {
        let (run, answer) = run_of(&[(8, 3 << 20), (8, 10 << 20)]);
        let sent = frame(&Reply::Run(run));
        assert!(sent.len() < 4 << 20 && sent == frame(&Reply::Read(answer)));
    }

    proptest! {
        #[test]
        fn a_run_is_sent_as_its_entries_are_and_keeps_little_else_in_memory(
            sizes in prop::collection::vec(
                (prop_oneof![Just(0_usize), Just(8_usize), 0..5_000_usize], prop_oneof![0..2_000_usize, 16_000..17_000_usize]),
                1..12,
            ),
        ) {
            let (run, answer) = run_of(&sizes);
            let wanted: usize = run.lengths().sum();
            prop_assert!(run.bytes.len() <= wanted + wanted / 8);
            prop_assert!(run.to_answer() == answer);
            prop_assert!(frame(&Reply::Run(run)) == frame(&Reply::Read(answer)));
        }
    }
}
