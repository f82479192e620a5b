//! Describes a payload by the pieces that it shares with a staged one, and puts it together again. Pure.
//!
//! The description is a list of: a length, that many literal bytes, the staged bytes to skip, and the staged bytes to copy. Numbers
//! are varints. Copies only move forward, so a payload is never larger than its description and its staged bytes together.

use std::ops::Range;

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};

/// A shorter piece would save less than its numbers take.
const COPY_BYTES_MIN: usize = 8;

/// The range of `staged` that the description needs, and the description. Each hint is a position in `payload` and one in `staged`,
/// around which both may be equal. Bytes are compared, so a wrong hint only saves nothing.
pub(super) fn describe(
    payload: &[u8],
    staged: &[u8],
    hints: impl IntoIterator<Item = (usize, usize)>,
) -> Option<(Range<usize>, Vec<u8>)> {
    let (mut pieces, mut first, mut done, mut staged_done) = (Vec::new(), None, 0_usize, 0_usize);
    for (at, from) in hints {
        let overlap = done.saturating_sub(at).max(staged_done.saturating_sub(from));
        let (at, from) = (at + overlap, from + overlap);
        let (Some(rest), Some(staged_rest)) = (payload.get(at..), staged.get(from..)) else {
            continue;
        };
        let earlier = payload[done..at].iter().rev().zip(staged[staged_done..from].iter().rev());
        let before = earlier.take_while(|(one, other)| one == other).count();
        let length = before + common_prefix(rest, staged_rest);
        if length >= COPY_BYTES_MIN {
            let (at, from) = (at - before, from - before);
            let skipped = from - staged_done.max(*first.get_or_insert(from));
            put(&mut pieces, &payload[done..at], skipped, length);
            (done, staged_done) = (at + length, from + length);
        }
    }
    let range = first?..staged_done;
    put(&mut pieces, &payload[done..], 0, 0);
    Some((range, pieces))
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    const STEP: usize = 32;
    let steps = one.as_chunks::<STEP>().0.iter().zip(other.as_chunks::<STEP>().0);
    let equal = STEP * steps.take_while(|(one, other)| one == other).count();
    equal + one[equal..].iter().zip(&other[equal..]).take_while(|(one, other)| one == other).count()
}

fn put(pieces: &mut Vec<u8>, literal: &[u8], skipped: usize, copied: usize) {
    encode_varint(literal.len() as u64, pieces);
    pieces.extend_from_slice(literal);
    encode_varint(skipped as u64, pieces);
    encode_varint(copied as u64, pieces);
}

/// The payload, from its description and the range of staged bytes. None if they do not fit each other.
pub(super) fn assemble(mut pieces: &[u8], mut staged: &[u8]) -> Option<Bytes> {
    let number = |pieces: &mut &[u8]| usize::try_from(decode_varint(pieces).ok()?).ok();
    let mut payload = Vec::new();
    while !pieces.is_empty() {
        let literal = number(&mut pieces)?;
        payload.extend_from_slice(pieces.split_off(..literal)?);
        staged = staged.get(number(&mut pieces)?..)?;
        payload.extend_from_slice(staged.split_off(..number(&mut pieces)?)?);
    }
    Some(payload.into_boxed_slice().into())
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn a_payload_arrives_whatever_the_hints(
            payload in vec(prop_oneof![9 => Just(0_u8), 1 => 0..3_u8], 0..200),
            staged in vec(prop_oneof![9 => Just(0_u8), 1 => 0..3_u8], 0..200),
            hints in vec((0..220_usize, 0..220_usize), 0..20),
        ) {
            if let Some((range, pieces)) = describe(&payload, &staged, hints) {
                prop_assert_eq!(assemble(&pieces, &staged[range]), Some(payload.into()));
            }
        }

        #[test]
        fn values_that_are_kept_are_not_in_the_description(
            messages in vec((vec(any::<u8>(), 64..300), any::<bool>(), vec(any::<u8>(), 0..4)), 1..20),
        ) {
            let (mut payload, mut staged, mut hints) = (Vec::new(), Vec::new(), Vec::new());
            for (value, is_kept, framing) in &messages {
                if *is_kept {
                    payload.extend(framing);
                    hints.push((payload.len(), staged.len()));
                    payload.extend(value);
                }
                staged.extend(value);
            }
            let described = describe(&payload, &staged, hints.clone());
            prop_assert_eq!(described.is_none(), hints.is_empty());
            if let Some((range, pieces)) = described {
                prop_assert!(pieces.len() <= 3 + 12 * hints.len());
                prop_assert_eq!(assemble(&pieces, &staged[range]), Some(payload.into()));
            }
        }

        #[test]
        fn any_description_gives_at_most_its_own_bytes_and_the_staged_ones(
            pieces in vec(prop_oneof![9 => 0..4_u8, 1 => any::<u8>()], 0..12),
            staged in vec(any::<u8>(), 0..8),
        ) {
            let bytes = assemble(&pieces, &staged).map_or(0, |payload| payload.len());
            prop_assert!(bytes <= pieces.len() + staged.len());
        }
    }
}
