//! Field tables and their encoding, with RabbitMQ's type codes. Pure.
//!
//! No length is trusted: a value is a slice of the bytes that were received, and nesting is limited.

use bytes::{Buf, BufMut, Bytes, TryGetError};

/// The deepest nesting of tables and arrays.
pub(crate) const DEPTH_MAX: usize = 64;
/// The longest short string: a name, a routing key, or the key of a field.
pub(crate) const SHORT_BYTES_MAX: usize = 255;

/// Bytes that are not what they should encode.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct MalformedAmqp(pub &'static str);

const TRUNCATED: MalformedAmqp = MalformedAmqp("a field is longer than the bytes that remain");

impl From<TryGetError> for MalformedAmqp {
    fn from(_: TryGetError) -> Self {
        TRUNCATED
    }
}

/// A field table. It keeps the order and the types of its fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table(pub Vec<(String, FieldValue)>);

/// The value of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldValue {
    Bool(bool),
    I8(i8),
    U8(u8),
    I16(i16),
    U16(u16),
    I32(i32),
    U32(u32),
    /// With the code `l`.
    I64(i64),
    /// With the code `L` of the specification, which some clients read differently.
    SpecI64(i64),
    /// The number's bits.
    F32(u32),
    /// The number's bits.
    F64(u64),
    /// The number of decimal places, and the digits.
    Decimal(u8, u32),
    /// A long string. It need not be UTF-8.
    Text(Bytes),
    Bytes(Bytes),
    Array(Vec<FieldValue>),
    /// Seconds since the Unix epoch.
    Timestamp(u64),
    Table(Table),
    Void,
}

impl Table {
    /// The first field of this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&FieldValue> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value)
    }

    /// Replaces the field of this name, or adds it.
    pub fn set(&mut self, name: &str, value: FieldValue) {
        match self.0.iter_mut().find(|(key, _)| key == name) {
            Some(field) => field.1 = value,
            None => self.0.push((name.to_owned(), value)),
        }
    }

    /// Removes every field of this name, and returns the first.
    pub fn remove(&mut self, name: &str) -> Option<FieldValue> {
        let first = self.0.iter().position(|(key, _)| key == name)?;
        let (_, value) = self.0.remove(first);
        self.0.retain(|(key, _)| key != name);
        Some(value)
    }

    /// Reads a table with its length, and advances past it.
    ///
    /// # Errors
    /// [`MalformedAmqp`].
    pub fn read(from: &mut Bytes) -> Result<Self, MalformedAmqp> {
        Self::read_at(from, 1)
    }

    fn read_at(from: &mut Bytes, depth: usize) -> Result<Self, MalformedAmqp> {
        let (mut rest, mut fields) = (read_nested(from, depth)?, Vec::new());
        while rest.has_remaining() {
            fields.push((read_name(&mut rest)?, FieldValue::read(&mut rest, depth)?));
        }
        Ok(Self(fields))
    }

    /// Writes the table with its length.
    pub fn write(&self, to: &mut impl BufMut) {
        let mut bytes = Vec::new();
        self.append(&mut bytes);
        to.put_slice(&bytes);
    }

    pub(crate) fn append(&self, to: &mut Vec<u8>) {
        with_length(to, |to| {
            for (name, value) in &self.0 {
                write_short(name.as_bytes(), to);
                value.append(to);
            }
        });
    }

    /// The table as it is stored in metadata: no bytes if it is empty.
    pub(crate) fn to_stored(&self) -> Bytes {
        let mut bytes = Vec::new();
        if !self.0.is_empty() {
            self.append(&mut bytes);
        }
        bytes.into()
    }

    /// Reads what [`Self::to_stored`] wrote.
    pub(crate) fn of_stored(bytes: &Bytes) -> Self {
        Self::read(&mut bytes.clone()).unwrap_or_default()
    }
}

impl FieldValue {
    /// A long string.
    #[must_use]
    pub fn text(text: &str) -> Self {
        Self::Text(Bytes::copy_from_slice(text.as_bytes()))
    }

    /// The text of a long string, if it is UTF-8.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::Text(bytes) => std::str::from_utf8(bytes).ok(),
            _ => None,
        }
    }

    /// An integer of any width.
    #[must_use]
    pub fn as_integer(&self) -> Option<i64> {
        Some(match *self {
            Self::I8(number) => number.into(),
            Self::U8(number) => number.into(),
            Self::I16(number) => number.into(),
            Self::U16(number) => number.into(),
            Self::I32(number) => number.into(),
            Self::U32(number) => number.into(),
            Self::I64(number) | Self::SpecI64(number) => number,
            _ => return None,
        })
    }

    /// The same value in the one type that stands for all equal ones.
    pub(crate) fn widened(&self) -> Self {
        match self {
            Self::F32(bits) => Self::F64(f64::from(f32::from_bits(*bits)).to_bits()),
            Self::Bytes(bytes) => Self::Text(bytes.clone()),
            other => other.as_integer().map_or_else(|| other.clone(), Self::I64),
        }
    }

    fn read(from: &mut Bytes, depth: usize) -> Result<Self, MalformedAmqp> {
        Ok(match from.try_get_u8()? {
            b't' => Self::Bool(from.try_get_u8()? != 0),
            b'b' => Self::I8(from.try_get_i8()?),
            b'B' => Self::U8(from.try_get_u8()?),
            b's' => Self::I16(from.try_get_i16()?),
            b'u' => Self::U16(from.try_get_u16()?),
            b'I' => Self::I32(from.try_get_i32()?),
            b'i' => Self::U32(from.try_get_u32()?),
            b'l' => Self::I64(from.try_get_i64()?),
            b'L' => Self::SpecI64(from.try_get_i64()?),
            b'f' => Self::F32(from.try_get_u32()?),
            b'd' => Self::F64(from.try_get_u64()?),
            b'D' => Self::Decimal(from.try_get_u8()?, from.try_get_u32()?),
            b'S' => Self::Text(read_long(from)?),
            b'x' => Self::Bytes(read_long(from)?),
            b'T' => Self::Timestamp(from.try_get_u64()?),
            b'F' => Self::Table(Table::read_at(from, depth + 1)?),
            b'V' => Self::Void,
            b'A' => {
                let (mut rest, mut items) = (read_nested(from, depth + 1)?, Vec::new());
                while rest.has_remaining() {
                    items.push(Self::read(&mut rest, depth + 1)?);
                }
                Self::Array(items)
            }
            _ => return Err(MalformedAmqp("a field has an unknown type")),
        })
    }

    pub(crate) fn append(&self, to: &mut Vec<u8>) {
        let mut put = |code: u8, bytes: &[u8]| {
            to.push(code);
            to.extend_from_slice(bytes);
        };
        match self {
            Self::Bool(flag) => put(b't', &[u8::from(*flag)]),
            Self::I8(number) => put(b'b', &number.to_be_bytes()),
            Self::U8(number) => put(b'B', &number.to_be_bytes()),
            Self::I16(number) => put(b's', &number.to_be_bytes()),
            Self::U16(number) => put(b'u', &number.to_be_bytes()),
            Self::I32(number) => put(b'I', &number.to_be_bytes()),
            Self::U32(number) => put(b'i', &number.to_be_bytes()),
            Self::I64(number) => put(b'l', &number.to_be_bytes()),
            Self::SpecI64(number) => put(b'L', &number.to_be_bytes()),
            Self::F32(bits) => put(b'f', &bits.to_be_bytes()),
            Self::F64(bits) => put(b'd', &bits.to_be_bytes()),
            Self::Timestamp(seconds) => put(b'T', &seconds.to_be_bytes()),
            Self::Void => put(b'V', &[]),
            Self::Decimal(places, digits) => {
                put(b'D', &[*places]);
                to.put_u32(*digits);
            }
            Self::Text(bytes) | Self::Bytes(bytes) => {
                put(if matches!(self, Self::Text(_)) { b'S' } else { b'x' }, &[]);
                with_length(to, |to| to.extend_from_slice(bytes));
            }
            Self::Table(table) => {
                put(b'F', &[]);
                table.append(to);
            }
            Self::Array(items) => {
                put(b'A', &[]);
                with_length(to, |to| items.iter().for_each(|item| item.append(to)));
            }
        }
    }
}

fn read_bytes(from: &mut Bytes, length: usize) -> Result<Bytes, MalformedAmqp> {
    if length > from.len() { Err(TRUNCATED) } else { Ok(from.split_to(length)) }
}

pub(crate) fn read_short(from: &mut Bytes) -> Result<Bytes, MalformedAmqp> {
    let length = from.try_get_u8()?;
    read_bytes(from, length.into())
}

pub(crate) fn read_long(from: &mut Bytes) -> Result<Bytes, MalformedAmqp> {
    let length = from.try_get_u32()?;
    read_bytes(from, length as usize)
}

pub(crate) fn read_name(from: &mut Bytes) -> Result<String, MalformedAmqp> {
    String::from_utf8(read_short(from)?.to_vec()).map_err(|_| MalformedAmqp("a name is not UTF-8"))
}

fn read_nested(from: &mut Bytes, depth: usize) -> Result<Bytes, MalformedAmqp> {
    if depth > DEPTH_MAX {
        return Err(MalformedAmqp("tables and arrays are nested more than 64 levels deep"));
    }
    read_long(from)
}

/// Bytes beyond the limit are cut off.
pub(crate) fn write_short(bytes: &[u8], to: &mut Vec<u8>) {
    let bytes = &bytes[..bytes.len().min(SHORT_BYTES_MAX)];
    to.push(bytes.len() as u8);
    to.extend_from_slice(bytes);
}

/// Puts the length of what `write` appends in front of it.
fn with_length(to: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    to.put_u32(0);
    let start = to.len();
    write(to);
    let length = (to.len() - start) as u32;
    to[start - 4..start].copy_from_slice(&length.to_be_bytes());
}
