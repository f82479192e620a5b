//! Reads the records of a compressed batch one at a time, so that only one of them is in memory.

use std::io::{self, BufRead, BufReader, Read};

use bytes::Bytes;
use geminga_proto::records::Damaged;

use super::{
    Batch, INFLATED_BYTES_MAX, Position, RECORDS_AT,
    inflate::{decoder, too_large},
    reader::varint,
};
use crate::{Record, damaged};

const VARINT_BYTES_MAX: usize = 10;

impl Batch<'_> {
    /// Visits the records of [`Self::inflate`], and fails for the same batches. It may have visited some records by then.
    pub(crate) fn for_each_record(
        self,
        mut visit: impl FnMut(Record<'_>) -> Result<(), Damaged>,
    ) -> Result<(), Damaged> {
        let plain = decoder(self.codec(), self.0.slice(RECORDS_AT..))?;
        let mut plain = BufReader::new(plain.take(INFLATED_BYTES_MAX as u64 + 1));
        let (records, mut position) = (self.records_in(Bytes::new()), Position::default());
        let mut encoded = Vec::new();
        loop {
            encoded.clear();
            read_record(&mut plain, &mut encoded).map_err(damaged)?;
            if plain.get_ref().limit() == 0 {
                return Err(too_large());
            }
            match records.read_first(&encoded, &mut position) {
                Some(record) => visit(record?)?,
                None => return Ok(()),
            }
        }
    }
}

/// Reads a record with its length, or as much of it as there is.
fn read_record(from: &mut impl BufRead, to: &mut Vec<u8>) -> io::Result<()> {
    for byte in from.by_ref().bytes().take(VARINT_BYTES_MAX) {
        let byte = byte?;
        to.push(byte);
        if byte < 0x80 {
            break;
        }
    }
    let length = varint(&mut &to[..]).and_then(|length| u64::try_from(length).ok());
    from.take(length.unwrap_or(0)).read_to_end(to).map(drop)
}
