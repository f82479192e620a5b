//! Reads the messages of a delivery one at a time, so that only the batch in use is inflated. Pure.

use std::collections::VecDeque;

use geminga_proto::{
    index::Schedule,
    records::{Damaged, Records},
    v1::{Codec, Delivery, OffsetRange, PayloadFormat, Record},
};
use geminga_subscriptions::conversion::why_unconverted;

pub(super) struct Batch {
    delivery: Delivery,
    unread: VecDeque<OffsetRange>,
    /// The records from this offset on, once the batch is open.
    records: Option<(u64, Result<Records, Damaged>)>,
}

impl Batch {
    pub(super) fn new(mut delivery: Delivery) -> Self {
        let unread = std::mem::take(&mut delivery.deliver).into();
        Self { delivery, unread, records: None }
    }

    pub(super) fn payload_bytes(&self) -> u64 {
        self.delivery.payload.len() as u64
    }

    /// Its memory once it is open.
    pub(super) fn inflated_bytes(&self) -> usize {
        self.delivery.payload.len().max(self.delivery.uncompressed_size as usize)
    }

    /// The known number of earlier deliveries, if there may have been any.
    pub(super) fn redeliveries(&self) -> Option<u32> {
        let earlier = self.delivery.attempt.saturating_sub(1);
        (earlier > 0 || self.delivery.redelivered).then_some(earlier)
    }

    pub(super) fn schedule(&self, offset: u64) -> Schedule {
        self.delivery.schedule(offset)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unread.is_empty()
    }

    /// The next message, and its offset.
    pub(super) fn read(&mut self) -> Option<(u64, Result<Record, Damaged>)> {
        let range = self.unread.front_mut()?;
        let offset = range.first;
        if offset < range.last {
            range.first += 1;
        } else {
            self.unread.pop_front();
        }
        let delivery = &self.delivery;
        let (next, records) =
            self.records.get_or_insert_with(|| (delivery.base_offset, open(delivery)));
        let skipped = offset.checked_sub(std::mem::replace(next, offset + 1));
        let record = match records {
            Ok(records) => read_after(records, skipped),
            Err(why) => Err(Damaged(why.0.clone())),
        };
        Some((offset, record))
    }
}

/// The core converts every batch that it can read to the native format.
fn open(delivery: &Delivery) -> Result<Records, Damaged> {
    if delivery.format != i32::from(PayloadFormat::Native) {
        return Err(why_unconverted(delivery));
    }
    let codec = Codec::try_from(delivery.codec)
        .map_err(|_| Damaged(format!("the payload's codec {} is unknown", delivery.codec)))?;
    Records::open(codec, delivery.uncompressed_size, delivery.count, delivery.payload.clone())
}

fn read_after(records: &mut Records, skipped: Option<u64>) -> Result<Record, Damaged> {
    let missing = || Damaged("the message is not in its batch".to_owned());
    let skipped = skipped.and_then(|skipped| u32::try_from(skipped).ok()).ok_or_else(missing)?;
    if skipped > 0 {
        records.skip_many(skipped)?;
    }
    records.read()?.ok_or_else(missing)
}
