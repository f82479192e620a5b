//! Detects data that a later version stored in an unknown form. It is reported by its number and never guessed at. Pure.
//!
//! Protobuf skips unknown fields. Without this check a record of an unknown kind would look empty, and be mistaken for damage.

use geminga_proto::storage::v1::{CursorLogEntry, CursorRecord};
use prost::{
    Message,
    encoding::{WireType, decode_key, decode_varint},
};

/// Data that a newer version wrote; see the module's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} {number} was written by a later version than this one: upgrade this broker")]
pub struct Newer {
    pub what: &'static str,
    pub number: u64,
}

/// The newest format of cursor-log entries.
const LOG_FORMAT: u32 = 1;
/// `records` of a cursor-log entry.
const RECORDS_FIELD: u32 = 2;

/// The unknown content of a cursor-log entry, if any.
pub(crate) fn in_log_entry(entry: &[u8]) -> Option<Newer> {
    let decoded = CursorLogEntry::decode(entry).ok()?;
    if decoded.format > LOG_FORMAT {
        let number = decoded.format.into();
        return Some(Newer { what: "the format of cursor-log entries", number });
    }
    let records = fields(entry).into_iter().filter(|(field, _)| *field == RECORDS_FIELD);
    let unknown = records.into_iter().find_map(|(_, record)| {
        let known = CursorRecord::decode(record).is_ok_and(|record| record.record.is_some());
        (!known).then(|| kind(record)).flatten()
    });
    Some(Newer { what: "the cursor record of kind", number: unknown?.into() })
}

/// The number of a message's first field: of a `oneof`, which kind it is.
pub(crate) fn kind(message: &[u8]) -> Option<u32> {
    fields(message).first().map(|(field, _)| *field)
}

/// The numbers and bytes of an encoded message's fields; numeric fields have no bytes. Stops at the first unreadable field.
pub(crate) fn fields(mut message: &[u8]) -> Vec<(u32, &[u8])> {
    let mut fields = Vec::new();
    while let Ok((field, wire_type)) = decode_key(&mut message) {
        let length = match wire_type {
            WireType::Varint => decode_varint(&mut message).map(|_| 0),
            WireType::LengthDelimited => decode_varint(&mut message),
            WireType::SixtyFourBit => Ok(8),
            WireType::ThirtyTwoBit => Ok(4),
            WireType::StartGroup | WireType::EndGroup => break,
        };
        let length = length.ok().and_then(|length| usize::try_from(length).ok());
        let Some((bytes, rest)) = length.and_then(|length| message.split_at_checked(length)) else {
            break;
        };
        fields.push((field, bytes));
        message = rest;
    }
    fields
}

#[cfg(test)]
mod tests {
    use geminga_proto::storage::v1::{Acked, cursor_record::Record};
    use proptest::prelude::*;

    use super::*;

    fn entry(format: u32, records: &[&[u8]]) -> Vec<u8> {
        let mut entry = CursorLogEntry { format, records: Vec::new() }.encode_to_vec();
        for record in records {
            entry.extend([RECORDS_FIELD as u8 * 8 + 2, record.len() as u8]);
            entry.extend(*record);
        }
        entry
    }

    #[test]
    fn a_record_of_an_unknown_kind_and_a_later_format_are_named_by_their_number() {
        let acked = Record::Acked(Acked { subscription: 7, ..Acked::default() });
        let acked = CursorRecord { record: Some(acked) }.encode_to_vec();
        // Field 50 of a record, with a message of two bytes.
        let unknown = [0x92, 0x03, 2, 8, 1];
        assert_eq!(in_log_entry(&entry(1, &[&acked])), None);
        let found = in_log_entry(&entry(1, &[&acked, &unknown])).expect("unknown");
        assert_eq!(found.number, 50);
        let found = in_log_entry(&entry(9, &[&acked])).expect("later");
        assert_eq!((found.number, found.to_string().contains("format")), (9, true));
        assert_eq!(in_log_entry(b"\xff\xff"), None, "damage is something else");
    }

    proptest! {
        #[test]
        fn foreign_bytes_never_panic(bytes: Vec<u8>) {
            drop((fields(&bytes), in_log_entry(&bytes)));
        }
    }
}
