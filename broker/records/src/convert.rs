//! A stored batch for a reader of another format. Offsets do not change.
//!
//! | Kafka | native |
//! |---|---|
//! | timestamp | event time; without one a Kafka client sees the publish time |
//! | headers | the map takes text under a new name, `more_headers` the rest; a null value is an empty one |
//! | a batch of up to 64 MiB, inflated | as many batches as that takes |
//!
//! A Pulsar message's properties become headers, and [`crate::pulsar::headers`] has the rest. An encrypted one cannot be converted,
//! nor can a chunk that should have been [joined](crate::Joiner). The chunks of a message that is too large for that are messages of their own.

use geminga_proto::{ids::Offset, records::Damaged, v1::PayloadFormat};

use crate::{
    Payload, Record, StoredBatch, damaged,
    kafka::{self, Served},
    native,
    payload::Writer,
};

/// Reads the batch in its own format and writes it in that of `W`. `new_writer` gets an estimate of the records' size.
fn convert<W: Writer>(
    stored: &StoredBatch,
    format: PayloadFormat,
    new_writer: impl FnOnce(usize) -> W,
) -> Result<W::Output, Damaged> {
    if stored.chunk_to_join(format).is_some() {
        return Err(damaged("it is a chunk of a larger message"));
    }
    let skips_damaged = W::SKIPS_DAMAGED && !stored.is_pulsar();
    let write = |writer: &mut W, record: Result<Record<'_>, Damaged>| match record {
        Ok(record) if record.place < stored.header.count => {
            writer.write(&record);
            Ok(())
        }
        _ if skips_damaged => Ok(()),
        Ok(_) => Err(damaged("it has more offsets than its entry")),
        Err(why) => Err(why),
    };
    // It may hold many times what a reader takes at once, so it is read one record at a time.
    if let Some(batch) = stored.compressed_kafka() {
        let mut writer = new_writer(stored.payload.len());
        let visit =
            |record: Record<'_>| write(&mut writer, Ok(record)).map_err(kafka::Unfit::invalid);
        batch.for_each_record(kafka::INFLATED_BYTES_MAX, visit).map_err(damaged)?;
        return Ok(writer.finish());
    }
    let mut records = stored.records()?.for_format(format);
    let mut writer = new_writer(records.bytes() + 8 * stored.header.count as usize);
    while let Some(record) = records.read() {
        write(&mut writer, record)?;
    }
    Ok(writer.finish())
}

/// The batches from `from` on in the native form, except those of the format `taken`; and whether that is all of them: no more are
/// converted once they have `bytes_max`. A batch that cannot be converted stays as it is, and its reader treats it as any batch that
/// it cannot decode.
pub fn as_native(
    batches: Vec<StoredBatch>,
    taken: PayloadFormat,
    from: Offset,
    bytes_max: usize,
    mut on_conversion: impl FnMut(),
) -> (Vec<StoredBatch>, bool) {
    let is_foreign = |batch: &StoredBatch| batch.needs_conversion(taken);
    if !batches.iter().any(is_foreign) {
        return (batches, true);
    }
    let (mut all, mut bytes) = (Vec::new(), 0);
    for batch in batches {
        if !all.is_empty() && bytes >= bytes_max {
            return (all, false);
        }
        let (end, bytes_left) = (batch.end(), bytes_max.saturating_sub(bytes));
        let converted = is_foreign(&batch).then(|| {
            on_conversion();
            let new_writer = |size| native::Parts::new(&batch, size, from, bytes_left);
            convert(&batch, PayloadFormat::Native, new_writer).ok()
        });
        let parts = converted.flatten().unwrap_or_else(|| vec![batch]);
        let is_cut = parts.last().is_some_and(|last| last.end() < end);
        for part in parts.into_iter().filter(|part| part.end() > from) {
            bytes += part.payload.len();
            all.push(part);
        }
        if is_cut {
            return (all, false);
        }
    }
    (all, true)
}

/// The batch as a Kafka client reads it. One of a Kafka producer is not touched, unless a compacted view keeps less than it holds.
/// Native messages that cannot be decoded are left out, so that the reader goes on. A Pulsar batch may be encrypted, and was stored
/// without being inflated, so its messages are marked instead.
///
/// A result without [messages](Served::messages), as of a batch for one subscription, must not be sent: some clients fail at it.
///
/// # Errors
/// [`Damaged`].
pub fn as_kafka(stored: &StoredBatch) -> Result<Served, Damaged> {
    let header = &stored.header;
    if !stored.is_for(None) {
        return Ok(Served::empty());
    }
    let Payload::Kafka(batch) = Payload::of(header, &stored.payload)? else {
        let converted =
            convert(stored, PayloadFormat::KafkaV2, |size| kafka::BatchWriter::new(stored, size));
        return Ok(converted.unwrap_or_else(|_| match stored.is_pulsar() {
            true => kafka::undecodable(stored),
            false => Served::empty(),
        }));
    };
    let is_whole = header.kept_runs.is_empty() || stored.messages() == u64::from(batch.count());
    match (!is_whole).then(|| stored.kept_flags()).flatten() {
        Some(kept) => batch.retain(&kept).map(Served),
        None => Ok(Served(stored.payload.clone())),
    }
}
