//! Reads the records of a compressed batch one at a time. Only one record and the [decoder's](decoder) own state are in memory.

use std::io::{self, BufRead, BufReader, Read};

use bytes::Bytes;

use super::{Batch, Position, RECORDS_AT, Unfit, inflate::decoder, reader::varint};
use crate::{Record, damaged};

const VARINT_BYTES_MAX: usize = 10;

impl Batch<'_> {
    /// Visits the records of [`Self::inflate`], and returns their size. It may have visited some of them when it fails.
    pub(crate) fn for_each_record(
        self,
        bytes_max: usize,
        visit: impl FnMut(Record<'_>) -> Result<(), Unfit>,
    ) -> Result<usize, Unfit> {
        let plain = decoder(self.codec(), self.0.slice(RECORDS_AT..), bytes_max);
        let plain = plain.map_err(Unfit::invalid)?.ok_or(Unfit::InflatesTooFar)?;
        let mut plain = BufReader::new(plain.take(bytes_max as u64 + 1));
        let visited = self.visit_all(&mut plain, visit).map_err(unreadable)?;
        // A flaw of the whole batch is named before one of a record.
        if visited.is_err() {
            io::copy(&mut plain, &mut io::sink()).map_err(unreadable)?;
        }
        match plain.get_ref().limit() as usize {
            0 => Err(Unfit::InflatesTooFar),
            left => visited.map(|()| bytes_max + 1 - left),
        }
    }

    fn visit_all(
        self,
        plain: &mut impl BufRead,
        mut visit: impl FnMut(Record<'_>) -> Result<(), Unfit>,
    ) -> io::Result<Result<(), Unfit>> {
        let (records, mut position) = (self.records_in(Bytes::new()), Position::default());
        let mut encoded = Vec::new();
        loop {
            encoded.clear();
            read_record(plain, &mut encoded)?;
            let Some(record) = records.read_first(&encoded, &mut position) else {
                return Ok(Ok(()));
            };
            if let Err(unfit) = record.map_err(Unfit::invalid).and_then(&mut visit) {
                return Ok(Err(unfit));
            }
        }
    }
}

fn unreadable(error: io::Error) -> Unfit {
    Unfit::invalid(damaged(error))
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
