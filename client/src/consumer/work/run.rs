//! The jobs of one stored batch. It is decompressed only when the first of them starts.

use std::time::Duration;

use bytes::Bytes;
use geminga_proto::v1::Delivery;
use parking_lot::{Mutex, MutexGuard};

use crate::{consumer::Batch, damage::Damage, record::StoredRecord};

pub(super) struct Run {
    pub(super) segment: u32,
    pub(super) handle: Bytes,
    pub(super) attempt: u32,
    /// The time for which each job must be the only one in its process.
    pub(super) isolation: Option<Duration>,
    content: Mutex<Content>,
}

struct Content {
    delivery: Option<Delivery>,
    ranges: Vec<(u64, u64)>,
    decoded: Vec<Option<Result<StoredRecord, Damage>>>,
}

impl Run {
    /// `ranges` are ascending and within the batch.
    pub(super) fn new(segment: u32, delivery: Delivery, ranges: Vec<(u64, u64)>) -> Self {
        let isolation = Duration::from_millis(delivery.isolation_ms.into());
        Self {
            segment,
            handle: delivery.handle.clone(),
            attempt: delivery.attempt.max(1),
            isolation: (!isolation.is_zero()).then_some(isolation),
            content: Mutex::new(Content { delivery: Some(delivery), ranges, decoded: Vec::new() }),
        }
    }

    /// Takes the message of the job at this position.
    pub(super) fn take(&self, index: usize) -> Result<StoredRecord, Damage> {
        self.decoded().decoded[index].take().expect("a job starts once")
    }

    /// The message key of a job that has not started.
    pub(super) fn key(&self, index: usize) -> Option<Bytes> {
        self.decoded().decoded[index].as_ref()?.as_ref().ok()?.record.key.clone()
    }

    fn decoded(&self) -> MutexGuard<'_, Content> {
        let mut content = self.content.lock();
        if let Some(delivery) = content.delivery.take() {
            let mut batch = Batch::open(delivery, std::mem::take(&mut content.ranges));
            while let Some(next) = batch.next(self.segment) {
                if let Err(damage) = &next {
                    for _ in damage.first..damage.last {
                        content.decoded.push(Some(next.clone()));
                    }
                }
                content.decoded.push(Some(next));
            }
        }
        content
    }
}
