//! The content of a payload field between two brokers that have agreed on references. Pure.
//!
//! ```text
//! any bytes that do not begin with MAGIC      the payload
//! MAGIC 0 payload                             a payload that begins with MAGIC
//! MAGIC 1 reference                           the place of the payload in a staging object
//! MAGIC 2 reference pieces                    a payload that shares pieces with the bytes at that place
//! ```

use bytes::{Buf, Bytes};
use geminga_managed_ledger::staging::Reference;

use super::pieces;

const MAGIC: &[u8] = b"\xffgeminga";
const ESCAPED: u8 = 0;
const REFERENCE: u8 = 1;
const PIECES: u8 = 2;

/// A field begins with the magic bytes, and has none of the forms.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MalformedField;

/// Turns a payload into its field. Most payloads without a reference stay as they are.
pub(super) fn write(payload: &mut Bytes, reference: Option<Reference>) {
    match reference {
        Some(reference) => *payload = [MAGIC, &[REFERENCE], &reference.encode()].concat().into(),
        None if payload.starts_with(MAGIC) => {
            *payload = [MAGIC, &[ESCAPED], &payload[..]].concat().into();
        }
        None => {}
    }
}

/// The field for a payload that is [described](pieces::describe) by the bytes at the reference.
pub(super) fn of_pieces(reference: Reference, pieces: &[u8]) -> Bytes {
    [MAGIC, &[PIECES], &reference.encode(), pieces].concat().into()
}

/// The reference in a field; none if the field has the payload.
pub(super) fn reference_in(field: &[u8]) -> Result<Option<Reference>, MalformedField> {
    match field.strip_prefix(MAGIC) {
        None | Some([ESCAPED, ..]) => Ok(None),
        Some([REFERENCE, encoded @ ..]) => {
            Reference::decode(encoded).map(Some).ok_or(MalformedField)
        }
        Some([PIECES, rest @ ..]) => {
            rest.get(..Reference::BYTES).and_then(Reference::decode).map(Some).ok_or(MalformedField)
        }
        Some(_) => Err(MalformedField),
    }
}

/// Turns a field back into its payload. A reference takes the next of the resolved payloads.
pub(super) fn read(
    field: &mut Bytes,
    resolved: &mut impl Iterator<Item = Bytes>,
) -> Result<(), MalformedField> {
    if reference_in(field)?.is_some() {
        let staged = resolved.next().ok_or(MalformedField)?;
        *field = match &field[MAGIC.len()..] {
            [PIECES, rest @ ..] => {
                pieces::assemble(&rest[Reference::BYTES..], &staged).ok_or(MalformedField)?
            }
            _ => staged,
        };
    } else if field.starts_with(MAGIC) {
        field.advance(MAGIC.len() + 1);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use geminga_managed_ledger::staging::ObjectId;
    use proptest::prelude::*;

    use super::*;

    fn reference(nonce: u64) -> Reference {
        let object = ObjectId { generation: 1, time_ms: 2, nonce };
        Reference {
            object,
            object_bytes: 900,
            offset: 100,
            length: 800,
            crc32c: 3,
            topic: geminga_proto::ids::TopicId(4),
        }
    }

    /// Any bytes, after up to three layers of what a broker writes and some of the magic bytes.
    fn payloads() -> impl Strategy<Value = Bytes> {
        let layers = proptest::collection::vec(any::<Option<u64>>(), 0..3);
        (0..=MAGIC.len(), any::<Vec<u8>>(), layers).prop_map(|(magic, rest, layers)| {
            let mut payload = Bytes::from([&MAGIC[..magic], &rest].concat());
            for nonce in layers {
                write(&mut payload, nonce.map(reference));
            }
            payload
        })
    }

    proptest! {
        #[test]
        fn every_payload_arrives_and_none_is_taken_for_a_reference(payload in payloads(), nonce: Option<u64>) {
            let (mut field, sent) = (payload.clone(), nonce.map(reference));
            write(&mut field, sent);
            prop_assert_eq!(reference_in(&field), Ok(sent));
            if sent.is_none() && !payload.starts_with(MAGIC) {
                prop_assert_eq!(field.as_ptr(), payload.as_ptr());
            }
            let mut resolved = sent.map(|_| payload.clone()).into_iter();
            prop_assert_eq!(read(&mut field, &mut resolved), Ok(()));
            prop_assert_eq!(field, payload);
        }

        #[test]
        fn a_payload_with_a_piece_of_a_staged_one_arrives(before in payloads(), after in payloads()) {
            let (staged, sent) = (Bytes::from_iter(0..=u8::MAX), reference(1));
            let payload = [&before[..], &staged[50..150], &after[..]].concat();
            let (range, pieces) = pieces::describe(&payload, &staged, [(before.len(), 50)]).unwrap();
            let mut field = of_pieces(sent, &pieces);
            prop_assert_eq!(reference_in(&field), Ok(Some(sent)));
            prop_assert_eq!(read(&mut field, &mut std::iter::once(staged.slice(range))), Ok(()));
            prop_assert_eq!(field, payload);
        }
    }

    #[test]
    fn a_field_with_the_magic_bytes_and_no_known_form_is_refused() {
        for rest in [&[][..], &[3, 0], &[PIECES, 0], &[REFERENCE, 0]] {
            assert_eq!(reference_in(&[MAGIC, rest].concat()), Err(MalformedField));
        }
    }
}
