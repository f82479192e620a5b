//! Encodes the journal's next group while the current one is written, if the queue already holds all of it.
//!
//! The adds stay in the queue, and the group is used only if the writer then takes exactly those adds for the same place. So
//! deadlines, a full disk and a new file are handled as without it, and one group is outstanding at a time (D4).

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use geminga_runtime::{disk::BlockBuffer, io::Io};
use parking_lot::Mutex;

use super::Batch;
use crate::{
    journal::{
        format::GroupBuilder,
        queue::{Item, QueuedAdd},
    },
    state::BookieState,
};

/// The fields of a group's header that do not follow from its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Destination {
    pub(super) file: u64,
    pub(super) number: u64,
    pub(super) first_live: u64,
}

impl Destination {
    pub(super) fn finish(self, shared: &BookieState, group: GroupBuilder) -> BlockBuffer {
        group.finish(&shared.identity.nonce, self.file, self.number, self.first_live)
    }
}

#[derive(Debug)]
pub(super) struct Ahead {
    io: Io,
    /// Locked while a group is encoded.
    next: Arc<Mutex<Encoded>>,
}

#[derive(Debug, Default)]
struct Encoded {
    /// None if there is no group.
    destination: Option<Destination>,
    /// The ticket of each add, and the position of its entry in the group.
    adds: Vec<(u64, u32)>,
    bytes: BlockBuffer,
    /// For the write cache.
    copy: Option<Bytes>,
}

impl Ahead {
    pub(super) fn new(shared: &BookieState) -> Self {
        let has_thread = shared.journal_io.has_thread();
        let io = if has_thread { Io::thread("journal-encode") } else { Io::inline() };
        Self { io, next: Arc::default() }
    }

    /// Starts to encode the front of the queue, if that is a full group of adds, and does not wait for it.
    pub(super) fn start(&self, shared: &Arc<BookieState>, destination: Destination, copies: bool) {
        if Arc::strong_count(&self.next) > 1 {
            return; // the job before it has not ended
        }
        let Some(adds) = shared.core().queue.full_group(super::group_bytes_max(shared)) else {
            return;
        };
        let (shared, next) = (Arc::clone(shared), Arc::clone(&self.next));
        let work = move || {
            let mut next = next.lock();
            next.encode(&shared, adds, destination);
            next.copy = if copies { shared.copy_group(&next.bytes) } else { None };
        };
        let _a_queued_job_still_runs = self.io.run(work).now_or_never();
    }

    /// If this batch was encoded for this destination, swaps its group into `buffer`, records each entry's position, and returns
    /// true. `copy` then receives the group's copy, if one was made.
    pub(super) fn take(
        &self,
        destination: Destination,
        batch: &mut Batch,
        buffer: &mut BlockBuffer,
        copy: &mut Option<Bytes>,
    ) -> bool {
        let mut next = self.next.lock();
        let made = next.copy.take();
        let tickets = batch.iter().map(|(item, _)| match item {
            Item::Add { ticket, .. } => Some(*ticket),
            _ => None,
        });
        let is_same = next.destination.take() == Some(destination)
            && tickets.eq(next.adds.iter().map(|(ticket, _)| Some(*ticket)));
        if is_same {
            for ((_, place), (_, position)) in batch.iter_mut().zip(&next.adds) {
                *place = *position;
            }
            std::mem::swap(buffer, &mut next.bytes);
            *copy = made;
        }
        is_same
    }
}

impl Encoded {
    fn encode(&mut self, shared: &BookieState, adds: Vec<QueuedAdd>, destination: Destination) {
        self.destination = None;
        self.adds.clear();
        let mut group = GroupBuilder::new(std::mem::take(&mut self.bytes));
        for QueuedAdd { entry, recovery, ticket } in adds {
            self.adds.push((ticket, group.add(&entry, recovery)));
        }
        self.bytes = destination.finish(shared, group);
        self.destination = Some(destination);
    }
}
