//! A message that no server has delivered: its settles and replies are only recorded.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{Received, asked::Ask, handover::Handover, source::Handed};
use crate::{
    message::MessageId,
    record::{Record, StoredRecord},
};

#[derive(Debug, Default)]
pub(crate) struct Recording {
    pub(crate) asks: Mutex<Vec<Ask>>,
    pub(crate) replies: Mutex<Vec<Record>>,
}

impl Recording {
    pub(crate) fn message(record: Record, publish_time_ms: u64) -> Received {
        let id = MessageId { segment: 0, offset: 0 };
        let stored = StoredRecord { id, record, publish_time_ms, producer: "testing".into() };
        let handed = Handed { stored, attempt: 1, key: 0, work: None, expires_at: None };
        Received::new(handed, Arc::new(Handover::recording()))
    }
}
