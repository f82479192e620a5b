//! Data that a newer version wrote. It is neither damage nor the end of a file, so a bookie that finds it does not start, and
//! changes nothing (U3).

use std::io;

/// Something in a bookie's directory that this version does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{what} has the number {found}, which this version does not know: a newer one wrote it, start that one"
)]
pub struct Newer {
    /// A format or a kind of record.
    pub what: &'static str,
    pub found: u32,
}

impl From<Newer> for io::Error {
    fn from(newer: Newer) -> Self {
        Self::new(io::ErrorKind::Unsupported, newer)
    }
}

/// Whether the error is [`Newer`].
pub(crate) fn is_newer(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Newer>())
}

/// The number in a magic word that differs from `ours` only in that number, as in `GMINDEX2`. None if the difference is a single
/// flipped bit: that is damage, and no later format gets such a number.
pub(crate) fn number_of(found: &[u8], ours: &[u8]) -> Option<u32> {
    let ((number, name), (own_number, own_name)) = (found.split_last()?, ours.split_last()?);
    let is_other = (number ^ own_number).count_ones() > 1;
    (name == own_name && number.is_ascii_digit() && is_other).then(|| u32::from(number - b'0'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_magic_word_of_a_later_format_is_distinguished_from_a_damaged_one() {
        assert_eq!(number_of(b"GMINDEX2", b"GMINDEX1"), Some(2));
        assert_eq!(number_of(b"GMCHECK2", b"GMINDEX1"), None);
        for bit in 0..64 {
            let mut flipped = *b"GMINDEX1";
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(number_of(&flipped, b"GMINDEX1"), None, "{bit}");
        }
    }
}
