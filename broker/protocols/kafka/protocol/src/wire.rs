//! Kafka's encoding of numbers, strings and arrays, and messages described as tables of their fields by version.
//!
//! In a message's *flexible* versions lengths are varints, one too high so that 0 is null, and every structure ends with tagged fields.
//! Those that a table does not name are skipped.

use std::{borrow::Cow, collections::VecDeque, fmt, io::IoSlice, ops::Deref};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use smallvec::SmallVec;

/// Items of all lists of a message together. One may take a byte on the wire, and a hundred in memory.
pub const ITEMS_MAX: usize = 100_000;
const TEXT_BYTES_MAX: usize = i16::MAX as usize;
/// The space that a list takes before it is written, so that the buffer does not grow in many small steps.
const RESERVED_ITEM_BYTES: usize = 48;
const RESERVED_ITEMS_MAX: usize = 32;
/// Smaller records are copied into a response; larger ones are written without a copy.
const COPIED_BELOW_BYTES: usize = 2_048;
/// So many copied bytes get a buffer of their own, because one that grows copies them again.
const OWN_BUFFER_BYTES: usize = 32 << 10;

/// Bytes that are not a valid message of this type and version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error("it ends in the middle")]
    Short,
    #[error("it has an invalid length")]
    Length,
    #[error("a required field is null")]
    Null,
    #[error("its lists have more than {ITEMS_MAX} items")]
    TooMany,
    #[error("its request type is not supported")]
    Kind,
}

/// A type with a wire encoding.
pub trait Wire: Sized {
    /// # Errors
    /// [`Malformed`].
    fn read(from: &mut Reader) -> Result<Self, Malformed>;

    fn write(&self, to: &mut Writer);
}

/// Decodes a message.
#[derive(Debug)]
pub struct Reader {
    rest: Bytes,
    pub(crate) version: i16,
    is_flexible: bool,
    pub(crate) items_left: usize,
}

impl Reader {
    pub(crate) fn new(rest: Bytes, version: i16, is_flexible: bool) -> Self {
        Self { rest, version, is_flexible, items_left: ITEMS_MAX }
    }

    pub(crate) fn into_rest(self) -> Bytes {
        self.rest
    }

    fn take(&mut self, length: usize) -> Result<Bytes, Malformed> {
        if length > self.rest.len() {
            Err(Malformed::Short)
        } else {
            Ok(self.rest.split_to(length))
        }
    }

    fn varint(&mut self) -> Result<usize, Malformed> {
        let mut number = 0u64;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.rest.try_get_u8().map_err(|_| Malformed::Short)?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return u32::try_from(number)
                    .map(|number| number as usize)
                    .map_err(|_| Malformed::Length);
            }
        }
        Err(Malformed::Length)
    }

    /// A length or a count that the bytes left can hold; none for null. `Plain` is its type outside flexible versions.
    fn length<Plain: Wire + Into<i32>>(&mut self) -> Result<Option<usize>, Malformed> {
        let length = match self.is_flexible {
            true => self.varint()?.checked_sub(1),
            false => usize::try_from(Plain::read(self)?.into()).ok(),
        };
        if length.is_some_and(|length| length > self.rest.len()) {
            Err(Malformed::Short)
        } else {
            Ok(length)
        }
    }

    /// The bytes of a string; none for null.
    fn text(&mut self) -> Result<Option<Bytes>, Malformed> {
        match self.length::<i16>()? {
            Some(length) if length > TEXT_BYTES_MAX => Err(Malformed::Length),
            Some(length) => self.take(length).map(Some),
            None => Ok(None),
        }
    }

    pub(crate) fn skip_tags(&mut self) -> Result<(), Malformed> {
        self.tags(|_, _| Ok(()))
    }

    /// Calls `read` with the tag and the bytes of each tagged field.
    pub(crate) fn tags(
        &mut self,
        mut read: impl FnMut(usize, &mut Self) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        for _ in 0..if self.is_flexible { self.varint()? } else { 0 } {
            let (tag, length) = (self.varint()?, self.varint()?);
            let rest = self.take(length)?;
            let mut field = Self { rest, ..*self };
            read(tag, &mut field)?;
            self.items_left = field.items_left;
        }
        Ok(())
    }
}

/// Encodes a message.
#[derive(Debug)]
pub struct Writer {
    done: Encoded,
    open: BytesMut,
    pub(crate) version: i16,
    is_flexible: bool,
}

impl Writer {
    pub(crate) fn new(version: i16, is_flexible: bool) -> Self {
        Self { done: Encoded::default(), open: BytesMut::new(), version, is_flexible }
    }

    pub(crate) fn finish(mut self) -> Encoded {
        self.done.push(self.open.freeze());
        self.done
    }

    fn length(&mut self, length: Option<usize>, plain_bytes: usize) {
        if !self.is_flexible {
            return self.open.put_int(length.map_or(-1, |length| length as i64), plain_bytes);
        }
        self.varint(length.map_or(0, |length| length + 1));
    }

    fn varint(&mut self, mut rest: usize) {
        while rest >= 0x80 {
            self.open.put_u8(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.open.put_u8(rest as u8);
    }

    /// Encodes a field for [`Self::tags`]. One with its default is left out.
    pub(crate) fn tagged<T: Wire + PartialEq>(&self, field: &T, default: &T) -> Option<Bytes> {
        let mut to = Self::new(self.version, true);
        (field != default).then(|| {
            field.write(&mut to);
            to.finish().into_bytes()
        })
    }

    /// Ends a structure with these fields, by ascending tags.
    pub(crate) fn tags(&mut self, fields: &[(usize, Option<Bytes>)]) {
        if !self.is_flexible {
            return;
        }
        let present = || fields.iter().filter_map(|(tag, field)| Some((*tag, field.as_ref()?)));
        self.varint(present().count());
        for (tag, field) in present() {
            self.varint(tag);
            self.varint(field.len());
            self.open.put_slice(field);
        }
    }

    fn text(&mut self, text: Option<&str>) {
        let text = text.map(|text| &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]);
        self.length(text.map(str::len), 2);
        self.open.put_slice(text.unwrap_or_default().as_bytes());
    }

    fn list<T: Wire>(&mut self, items: Option<&[T]>) {
        self.length(items.map(<[T]>::len), 4);
        let items = items.unwrap_or_default();
        self.open.reserve(items.len().min(RESERVED_ITEMS_MAX) * RESERVED_ITEM_BYTES);
        items.iter().for_each(|item| item.write(self));
    }
}

/// An encoded message, in pieces.
#[derive(Clone, Debug, Default)]
pub struct Encoded {
    pieces: VecDeque<Bytes>,
    bytes: usize,
}

impl Encoded {
    fn push(&mut self, piece: Bytes) {
        self.bytes += piece.len();
        self.pieces.extend((!piece.is_empty()).then_some(piece));
    }

    pub(crate) fn prepend(&mut self, piece: Bytes) {
        self.bytes += piece.len();
        self.pieces.push_front(piece);
    }

    /// The pieces that are not written yet.
    pub fn pieces(&self) -> impl Iterator<Item = &Bytes> {
        self.pieces.iter()
    }

    /// Joins the pieces into one buffer.
    #[must_use]
    pub fn into_bytes(mut self) -> Bytes {
        self.copy_to_bytes(self.bytes)
    }
}

impl From<Bytes> for Encoded {
    fn from(whole: Bytes) -> Self {
        let mut encoded = Self::default();
        encoded.push(whole);
        encoded
    }
}

impl Buf for Encoded {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map_or(&[], |piece| piece)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        slices
            .iter_mut()
            .zip(&self.pieces)
            .map(|(slice, piece)| *slice = IoSlice::new(piece))
            .count()
    }

    fn advance(&mut self, mut count: usize) {
        self.bytes -= count;
        while let Some(piece) = self.pieces.pop_front_if(|piece| piece.len() <= count) {
            count -= piece.len();
        }
        if let Some(piece) = self.pieces.front_mut() {
            piece.advance(count);
        }
    }
}

macro_rules! numbers {
    ($($number:ty),*) => {$(
        impl Wire for $number {
            fn read(from: &mut Reader) -> Result<Self, Malformed> {
                let number = Self::from_be_bytes(*from.rest.first_chunk().ok_or(Malformed::Short)?);
                from.rest.advance(size_of::<Self>());
                Ok(number)
            }

            fn write(&self, to: &mut Writer) {
                to.open.put_slice(&self.to_be_bytes());
            }
        }
    )*};
}

numbers!(i8, i16, i32, i64, u128);

/// A topic's id; 0 is none.
pub type Uuid = u128;

impl Wire for bool {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        Ok(i8::read(from)? != 0)
    }

    fn write(&self, to: &mut Writer) {
        i8::from(*self).write(to);
    }
}

impl Wire for Option<String> {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        Ok(from.text()?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    fn write(&self, to: &mut Writer) {
        to.text(self.as_deref());
    }
}

impl Wire for String {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        Option::<Self>::read(from)?.ok_or(Malformed::Null)
    }

    fn write(&self, to: &mut Writer) {
        to.text(Some(self));
    }
}

/// A string that is decoded as a slice of its message, and so keeps all of that alive.
#[derive(Clone, PartialEq, Eq)]
pub struct Text(Bytes);

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self(Bytes::from(text))
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        str::from_utf8(&self.0).unwrap_or_default() // it is always valid
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

impl Wire for Option<Text> {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        let Some(bytes) = from.text()? else { return Ok(None) };
        if let Cow::Owned(repaired) = String::from_utf8_lossy(&bytes) {
            return Ok(Some(Text::from(repaired)));
        }
        Ok(Some(Text(bytes)))
    }

    fn write(&self, to: &mut Writer) {
        to.text(self.as_deref());
    }
}

impl<T: Wire> Wire for Option<Vec<T>> {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        let Some(count) = from.length::<i32>()? else { return Ok(None) };
        from.items_left = from.items_left.checked_sub(count).ok_or(Malformed::TooMany)?;
        // The list grows with the items that are there.
        (0..count).map(|_| T::read(from)).collect::<Result<_, _>>().map(Some)
    }

    fn write(&self, to: &mut Writer) {
        to.list(self.as_deref());
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        Option::<Self>::read(from)?.ok_or(Malformed::Null)
    }

    fn write(&self, to: &mut Writer) {
        to.list(Some(self));
    }
}

/// A copy: what a group keeps must not keep its request alive. Some clients send null for none.
impl Wire for Bytes {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        let length = from.length::<i32>()?.unwrap_or(0);
        Ok(Self::copy_from_slice(&from.take(length)?))
    }

    fn write(&self, to: &mut Writer) {
        to.length(Some(self.len()), 4);
        to.open.put_slice(self);
    }
}

/// Record batches, in any number of pieces. Decoding gives one piece, a slice of the message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records(pub SmallVec<Bytes, 1>);

impl Records {
    #[must_use]
    pub fn of(piece: Bytes) -> Self {
        Self(std::iter::once(piece).collect())
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }
}

impl Wire for Records {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        let length = from.length::<i32>()?.filter(|length| *length > 0);
        Ok(Self(length.map(|length| from.take(length)).transpose()?.into_iter().collect()))
    }

    fn write(&self, to: &mut Writer) {
        to.length(Some(self.bytes()), 4);
        let lengths = self.0.iter().map(Bytes::len);
        let copied: usize = lengths.filter(|length| *length < COPIED_BELOW_BYTES).sum();
        if copied >= OWN_BUFFER_BYTES {
            to.done.push(std::mem::take(&mut to.open).freeze());
            // With space for the fields that follow.
            to.open.reserve(copied + COPIED_BELOW_BYTES);
        }
        for piece in &self.0 {
            if piece.len() < COPIED_BELOW_BYTES {
                to.open.put_slice(piece);
            } else {
                to.done.push(to.open.split().freeze());
                to.done.push(piece.clone());
            }
        }
    }
}

/// A structure that may be null.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Nullable<T>(pub Option<T>);

impl<T: Wire> Wire for Nullable<T> {
    fn read(from: &mut Reader) -> Result<Self, Malformed> {
        (i8::read(from)? >= 0).then(|| T::read(from)).transpose().map(Self)
    }

    fn write(&self, to: &mut Writer) {
        if self.0.is_some() { 1i8 } else { -1 }.write(to);
        self.0.iter().for_each(|there| there.write(to));
    }
}

/// Structures as `Name { field: Type [versions] = default, }`. In other versions a field has its default, and is not written.
/// Tagged fields follow as `+ { tag field: Type [versions] = default, }`.
macro_rules! structures {
    ($($(#[$doc:meta])* $name:ident { $($field:ident: $type:ty $([$versions:expr])? $(= $default:expr)?,)* }
        $(+ { $($tag:literal $tagged:ident: $tagged_type:ty [$tagged_versions:expr] $(= $absent:expr)?,)* })?)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name {
            $(pub $field: $type,)*
            $($(pub $tagged: $tagged_type,)*)?
        }

        impl Default for $name {
            fn default() -> Self {
                Self {
                    $($field: structures!(@default $($default)?),)*
                    $($($tagged: structures!(@default $($absent)?),)*)?
                }
            }
        }

        impl $crate::wire::Wire for $name {
            fn read(from: &mut $crate::wire::Reader) -> Result<Self, $crate::wire::Malformed> {
                let mut read = Self::default();
                $(if structures!(@has from $($versions)?) {
                    read.$field = $crate::wire::Wire::read(from)?;
                })*
                structures!(@tags from read $($($tag $tagged $tagged_versions;)*)?)?;
                Ok(read)
            }

            fn write(&self, to: &mut $crate::wire::Writer) {
                $(if structures!(@has to $($versions)?) {
                    $crate::wire::Wire::write(&self.$field, to);
                })*
                let tagged = [$($(
                    ($tag, to.tagged(&self.$tagged, &structures!(@default $($absent)?)).filter(|_| structures!(@has to $tagged_versions))),
                )*)?];
                to.tags(&tagged);
            }
        }
    )*};
    (@default) => { Default::default() };
    (@default $default:expr) => { $default };
    (@tags $from:ident $read:ident) => { $from.skip_tags() };
    (@tags $from:ident $read:ident $($tag:literal $field:ident $versions:expr;)+) => {
        $from.tags(|tag, from| match tag {
            $($tag if structures!(@has from $versions) => $crate::wire::Wire::read(from).map(|value| $read.$field = value),)+
            _ => Ok(()),
        })
    };
    (@has $wire:ident) => { true };
    (@has $wire:ident $versions:expr) => { ($versions).contains(&$wire.version) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_read_like_a_string_and_a_valid_one_is_not_copied() {
        let reader = |bytes: &'static [u8]| Reader::new(Bytes::from_static(bytes), 0, false);
        let cases: [&'static [u8]; 4] = [b"\0\x02ok", b"\0\x02\xffk", b"\0\0", b"\xff\xff"];
        for bytes in cases {
            let text = Option::<Text>::read(&mut reader(bytes)).expect("well-formed");
            let string = Option::<String>::read(&mut reader(bytes)).expect("well-formed");
            assert_eq!(text.as_deref(), string.as_deref());
        }
        let valid = Option::<Text>::read(&mut reader(cases[0])).expect("well-formed");
        assert_eq!(valid.expect("not null").as_ptr(), cases[0][2..].as_ptr());
    }
}
