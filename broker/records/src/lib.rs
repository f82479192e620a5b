//! One reader and one writer for each stored format of a batch, without I/O.
//!
//! A batch is stored in the format in which its producer sent it: [`native`], [`kafka`] or [`pulsar`]. Code that looks into a
//! batch uses [`Payload`] and does not know the format:
//!
//! | operation | used by |
//! |---|---|
//! | [`Payload::records`] reads borrowed [`Record`]s | conversion, compaction, search by timestamp, placement of keys |
//! | [`filter::Filter`] tests their headers | subscriptions and readers with a filter |
//! | [`Payload::retain`] leaves records out and keeps format, codec and offsets | compaction, reads of a compacted view |
//! | `Writer::write` takes a record of any format | conversion: [`as_native`], [`kafka::as_kafka`] |
//! | [`StoredBatch::decoded_bytes`] finds the size of the records | readers, which are charged before a conversion |
//! | [`Joiner`] makes one message of its chunks | readers of other formats, before the conversion |
//! | [`pulsar::entries`] writes native messages one by one | Pulsar consumers, which get their own format as it is stored |
//!
//! A new format needs a variant of [`Payload`] and a `Writer`; it then converts from and to every other format.
//! This crate does not know ledgers, topics or connections.

mod convert;
mod decoded_size;
mod envelope;
pub mod filter;
pub mod kafka;
pub mod kept_runs;
pub mod native;
mod payload;
pub mod pulsar;
mod sequence;
mod stored;

use geminga_proto::records::Damaged;

pub use self::{
    convert::as_native,
    decoded_size::why_unconverted,
    envelope::{Chunk, Envelope},
    payload::{Payload, Record, Records, Retained, has_append_time, with_append_time},
    pulsar::Joiner,
    sequence::{SequenceRule, WrappingSequence},
    stored::StoredBatch,
};

#[cold]
fn damaged(why: impl std::fmt::Display) -> Damaged {
    Damaged(why.to_string())
}
