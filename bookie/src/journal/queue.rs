//! Requests that wait for the journal, bounded in bytes and number (D12), in the order in which they were accepted.

use std::collections::VecDeque;

use geminga_ledger::{
    bookie_rpc::{AddReply, Unknown},
    entry::Entry,
};
use geminga_proto::ids::{EntryId, LedgerId};
use tokio::{sync::oneshot, time::Instant};

use super::format::{GROUP_HEADER_BYTES, RECORD_HEADER_BYTES};

/// Notified when everything accepted earlier is synced.
pub(crate) type Synced = oneshot::Sender<Result<(), Unknown>>;

/// One request in the queue.
#[derive(Debug)]
pub(crate) enum Item {
    /// An accepted add, pending under its ticket.
    Add {
        entry: Entry,
        recovery: bool,
        /// A recovery add, or an add that helps to free space. It is written even when space is low (D10).
        urgent: bool,
        deadline: Instant,
        ticket: u64,
        answer: AddReply,
    },
    /// A repeated add whose first copy is pending. It succeeds only if the entry is stored by the time this item is processed.
    Repeat { ledger: LedgerId, entry: EntryId, digest: u32, answer: AddReply },
    /// A fence flag.
    Fence { ledger: LedgerId, answer: Synced },
    /// The ledger was Deleted (D13).
    Tombstone { ledger: LedgerId, answer: Synced },
    /// The ledger moved away (D13).
    MovedAway { ledger: LedgerId, answer: Synced },
    /// Nothing to write: wait for what was accepted before.
    Barrier { answer: Synced },
    /// Like a barrier, but it is answered only after a sync that began after it was queued (D16).
    Probe { answer: Synced },
    /// Like a barrier, but later items go to another file. If it `rolls` and none comes, an empty group starts that file.
    Seal { answer: Synced, rolls: bool },
}

impl Item {
    /// The bytes of its entry.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Add { entry, .. } => entry.encoded_len(),
            _ => 0,
        }
    }

    /// The bytes of its record in a group; 0 if it has none.
    pub(crate) fn record_bytes(&self) -> usize {
        match self {
            Self::Add { entry, .. } => RECORD_HEADER_BYTES + entry.encoded_len(),
            Self::Fence { .. } | Self::Tombstone { .. } | Self::MovedAway { .. } => {
                RECORD_HEADER_BYTES + size_of::<u64>()
            }
            Self::Repeat { .. } | Self::Barrier { .. } | Self::Probe { .. } | Self::Seal { .. } => {
                0
            }
        }
    }
}

/// The parts of a queued add that make its record, and its ticket.
#[derive(Debug)]
pub(crate) struct QueuedAdd {
    pub(crate) entry: Entry,
    pub(crate) recovery: bool,
    pub(crate) ticket: u64,
}

/// The queue.
#[derive(Debug)]
pub(crate) struct Queue {
    items: VecDeque<Item>,
    bytes: usize,
    bytes_max: usize,
    items_max: usize,
}

impl Queue {
    pub(crate) fn new(bytes_max: usize, items_max: usize) -> Self {
        Self { items: VecDeque::new(), bytes: 0, bytes_max, items_max }
    }

    /// Whether an add of this size still fits. A single one always fits an empty queue.
    pub(crate) fn has_capacity(&self, bytes: usize) -> bool {
        self.items.len() < self.items_max
            && (self.bytes == 0 || self.bytes + bytes <= self.bytes_max)
    }

    pub(crate) fn push(&mut self, item: Item) {
        self.bytes += item.bytes();
        self.items.push_back(item);
    }

    pub(crate) fn pop(&mut self) -> Option<Item> {
        let item = self.items.pop_front()?;
        self.bytes -= item.bytes();
        Some(item)
    }

    /// Bytes of the next item.
    pub(crate) fn next_bytes(&self) -> Option<usize> {
        self.items.front().map(Item::bytes)
    }

    /// The leading adds, if they fill a group of this size, so that later requests cannot change it. They stay in the queue.
    pub(crate) fn full_group(&self, bytes_max: usize) -> Option<Vec<QueuedAdd>> {
        let mut bytes = GROUP_HEADER_BYTES;
        let count = self.items.iter().position(|item| {
            bytes += RECORD_HEADER_BYTES + item.bytes();
            bytes > bytes_max
        })?;
        let mut adds = Vec::with_capacity(count);
        for item in self.items.iter().take(count) {
            let Item::Add { entry, recovery, ticket, .. } = item else { return None };
            adds.push(QueuedAdd { entry: entry.clone(), recovery: *recovery, ticket: *ticket });
        }
        (count > 0).then_some(adds)
    }

    /// Drops all requests; their callers learn that the bookie has ended.
    pub(crate) fn clear(&mut self) {
        self.items.clear();
        self.bytes = 0;
    }
}
