//! Writes consecutive stored batches into one buffer, as a client gets them. Pure.

use bytes::Buf;
use geminga_proto::ids::Offset;

use super::{
    ATTRIBUTES_AT, CONTROL, COUNT_AT, LENGTH_AT, MAGIC, MAGIC_AT, RECORDS_AT, UNCOUNTED_BYTES,
};

/// Fills `buffer` with the batches, each [at](super::Served::at) its offset, and returns their messages. None unless they fill it
/// exactly, and each is a Kafka batch with messages. The buffer must not be sent then.
#[must_use]
pub fn write_run<'a>(
    batches: impl Iterator<Item = (Offset, &'a [u8])>,
    mut buffer: &mut [u8],
) -> Option<u32> {
    let mut messages = 0_u32;
    for (base_offset, stored) in batches {
        let head = stored.get(..RECORDS_AT).filter(|head| head[MAGIC_AT] == MAGIC)?;
        let (attributes, count) =
            ((&head[ATTRIBUTES_AT..]).get_u16(), (&head[COUNT_AT..]).get_u32());
        if attributes & CONTROL != 0 || count == 0 {
            return None;
        }
        let (batch, rest) = std::mem::take(&mut buffer).split_at_mut_checked(stored.len())?;
        batch.copy_from_slice(stored);
        batch[..LENGTH_AT].copy_from_slice(&base_offset.0.to_be_bytes());
        batch[UNCOUNTED_BYTES..MAGIC_AT].fill(0xff); // no leader epoch
        (buffer, messages) = (rest, messages.checked_add(count)?);
    }
    buffer.is_empty().then_some(messages)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::{
        super::{Served, abort_marker},
        *,
    };

    /// Other bytes around the fields that are read.
    fn stored(count: u32, filler: u8, records: usize) -> Bytes {
        let mut batch = vec![filler; RECORDS_AT + records];
        batch[MAGIC_AT] = MAGIC;
        batch[ATTRIBUTES_AT..ATTRIBUTES_AT + 2].fill(0);
        batch[COUNT_AT..RECORDS_AT].copy_from_slice(&count.to_be_bytes());
        batch.into()
    }

    fn written(batch: &[u8], length: usize) -> Option<u32> {
        write_run([(Offset(0), batch)].into_iter(), &mut vec![0; length])
    }

    #[test]
    fn only_batches_with_messages_that_fill_the_buffer_are_written() {
        let (batch, marker) = (stored(3, 7, 10), abort_marker().0);
        assert_eq!(written(&batch, batch.len()), Some(3));
        assert_eq!(
            written(&batch, batch.len() + 1),
            None,
            "a byte of an earlier use would be sent"
        );
        assert_eq!(written(&batch, batch.len() - 1), None);
        assert_eq!(written(&batch[..RECORDS_AT - 1], RECORDS_AT - 1), None);
        assert_eq!(written(&stored(0, 7, 0), RECORDS_AT), None);
        assert_eq!(written(&marker, marker.len()), None);
        assert_eq!(written(&[1; RECORDS_AT], RECORDS_AT), None);
    }

    proptest! {
        #[test]
        fn a_run_has_the_bytes_of_its_batches_one_by_one_and_allocates_nothing(
            batches in prop::collection::vec((any::<u64>(), 1..1_000_u32, any::<u8>(), 0..200_usize), 1..20),
        ) {
            let batches: Vec<(Offset, Served)> = batches
                .into_iter()
                .map(|(base, count, filler, records)| (Offset(base), Served(stored(count, filler, records))))
                .collect();
            let pieces = batches.iter().flat_map(|(base, batch)| batch.clone().at(*base));
            let expected: Vec<u8> = pieces.flat_map(|piece| piece.to_vec()).collect();
            let (mut buffer, mut messages) = (vec![9_u8; expected.len()], None);
            let counted = allocation_counter::measure(|| {
                messages = write_run(batches.iter().map(|(base, batch)| (*base, &batch.0[..])), &mut buffer);
            });
            prop_assert_eq!(counted.count_total, 0);
            prop_assert_eq!(messages, Some(batches.iter().map(|(_, batch)| batch.messages()).sum::<u32>()));
            prop_assert_eq!(buffer, expected);
        }
    }
}
