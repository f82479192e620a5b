//! The producer names, sequences and routing with which a topic-to-topic job stores each output exactly once (TX8).

use crate::key_hash::key_hash;

/// Most outputs of one input.
pub const OUTPUTS_MAX: usize = 1 << OUTPUT_BITS;
const OUTPUT_BITS: u32 = 14;

/// The sequence of an output: rises with the input's offset, then with its index.
///
/// None beyond 2^47 messages a segment, or [`OUTPUTS_MAX`] outputs.
#[must_use]
pub fn sequence(offset: u64, index: usize) -> Option<u64> {
    let fits = offset < 1 << (61 - OUTPUT_BITS) && index < OUTPUTS_MAX;
    fits.then(|| (offset << OUTPUT_BITS | index as u64) + 1)
}

/// The producer of the outputs of one input segment. The topic's id tells it from those of all other inputs that there ever
/// were: their offsets say nothing of this one's.
#[must_use]
pub fn producer_name(job: &str, input: u64, segment: u32) -> String {
    format!("{job}~{input}~{segment}")
}

/// The name under which a producer's sequences are stored when keys choose the segment. After a topic has grown, a retried message
/// may go to a segment that has later sequences and would treat it as stored. So each layout has its own names, and the retry is
/// stored again.
#[must_use]
pub fn name_in_layout(name: &str, layout_epoch: u64) -> String {
    if layout_epoch > 1 { format!("{name}~layout{layout_epoch}") } else { name.to_owned() }
}

/// The hash that routes an output: of its key, else of its input's position.
#[must_use]
pub fn hash(key: Option<&[u8]>, segment: u32, offset: u64) -> u32 {
    key.map_or_else(|| key_hash(format!("{segment}:{offset}").as_bytes()), key_hash)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn sequences_rise_with_the_input_and_then_with_the_output(
            a in (0u64..1 << 47, 0usize..OUTPUTS_MAX),
            b in (0u64..1 << 47, 0usize..OUTPUTS_MAX),
        ) {
            let (of_a, of_b) = (sequence(a.0, a.1).expect("fits"), sequence(b.0, b.1).expect("fits"));
            prop_assert_eq!(a.cmp(&b), of_a.cmp(&of_b));
            prop_assert!((1..1 << 62).contains(&of_a));
        }
    }

    #[test]
    fn an_offset_or_index_out_of_range_has_no_sequence() {
        assert_eq!(sequence(0, OUTPUTS_MAX), None);
        assert_eq!(sequence(u64::MAX, 0), None);
        assert_eq!(sequence(1 << 47, 0), None);
    }
}
