//! The chunks of one message stay with one consumer, and in order: only a consumer that gets them all can deliver the message.
//!
//! A later chunk goes to the consumer that holds the first one, even beyond its credit. Waiting for that credit would stop the other
//! consumers, and the application of this one cannot free any by processing half a message.
//!
//! For the same reason, the chunks of a message count against Pulsar's limits on unacknowledged messages only once the last one is delivered.

use std::collections::{BTreeMap, BTreeSet};

use super::{Consumer, DeliveryHold, DispatchTerms, MessageState, OffsetStates};
use crate::{DispatchBatch, core::tracker::DeliveryTracker};

/// Fewer messages than this are never searched for stale ones.
const PRUNED_FROM: usize = 64;

/// An entry means something only while a consumer holds its offset. The others are removed whenever the map has doubled.
#[derive(Debug, Default)]
pub(crate) struct ChunkRouting {
    first: BTreeMap<u32, u64>,
    prune_at: usize,
    /// The number of delivered chunks of each message whose last one is still to come.
    begun: BTreeMap<u32, u64>,
    /// On key-shared subscriptions: the messages whose last chunk was not delivered yet.
    incomplete: BTreeSet<u32>,
    /// The next chunk waits for its consumer's connection.
    is_blocked: bool,
}

/// A chunk that is to go to the consumer that holds the first one of its message.
pub(crate) struct WaitingChunk<B> {
    pub(crate) holder: u64,
    pub(crate) batch: B,
    pub(crate) offset: u64,
    pub(crate) attempt: u32,
}

impl ChunkRouting {
    pub(crate) fn first_of(&self, message: u32) -> Option<u64> {
        self.first.get(&message).copied()
    }

    pub(crate) fn delivered(&mut self, message: u32, offset: u64, is_held: impl Fn(u64) -> bool) {
        if self.first.len() >= self.prune_at.max(PRUNED_FROM) {
            self.first.retain(|_, offset| is_held(*offset));
            self.begun.retain(|message, _| self.first.contains_key(message));
            self.prune_at = 2 * self.first.len();
        }
        self.first.insert(message, offset);
    }

    /// The consumer that holds the first chunk of this batch's message, and whether its connection takes more.
    pub(crate) fn chunk_holder<B: DispatchBatch>(
        &self,
        batch: &B,
        tracker: &DeliveryTracker<B>,
    ) -> Option<(u64, bool)> {
        let chunk = tracker.terms.chunk_of(batch).filter(|chunk| !chunk.is_first)?;
        let MessageState::Held { by, .. } = tracker.offsets.state(self.first_of(chunk.message)?)?
        else {
            return None;
        };
        Some((by, tracker.members.get(by).is_some_and(Consumer::outbox_open)))
    }

    /// The consumer that gets this batch when it is the turn of `next`. None: the batch must wait.
    pub(crate) fn taker_of<B: DispatchBatch>(
        &mut self,
        batch: &B,
        next: u64,
        tracker: &DeliveryTracker<B>,
        delivery_hold: &mut DeliveryHold,
    ) -> Option<u64> {
        let (consumer, is_open) = self.chunk_holder(batch, tracker).unwrap_or((next, true));
        self.is_blocked |= !is_open;
        (is_open && !delivery_hold.awaits_bound(batch.end())).then_some(consumer)
    }

    pub(crate) fn note_chunk<B: DispatchBatch>(&mut self, batch: &B, tracker: &DeliveryTracker<B>) {
        let Some(chunk) = tracker.terms.chunk_of(batch) else { return };
        let is_held =
            |offset: u64| tracker.offsets.state(offset).is_some_and(MessageState::is_held);
        let is_begun = self.first_of(chunk.message).is_some_and(is_held);
        let earlier = self.begun.remove(&chunk.message).filter(|_| is_begun).unwrap_or(0);
        if self.chunk_holder(batch, tracker).is_none() {
            self.delivered(chunk.message, batch.base(), is_held);
        }
        if chunk.is_last {
            self.incomplete.remove(&chunk.message);
            return;
        }
        self.begun.insert(chunk.message, earlier + 1);
        if tracker.terms.by_key() {
            self.incomplete.insert(chunk.message);
        }
    }

    /// The chunks that consumers hold and cannot acknowledge yet.
    pub(crate) fn count_begun(&mut self, offsets: &OffsetStates) -> u64 {
        let is_held = |offset: &u64| offsets.state(*offset).is_some_and(MessageState::is_held);
        self.begun.retain(|message, _| self.first.get(message).is_some_and(is_held));
        self.begun.values().sum()
    }

    pub(crate) fn unblock(&mut self) {
        self.is_blocked = false;
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// On a key-shared subscription, finds a waiting chunk whose message a consumer has begun. If its key has moved, the key's new
    /// consumer would wait for that one to settle, and that one for this chunk.
    pub(crate) fn next_waiting<B: DispatchBatch>(
        &mut self,
        tracker: &mut DeliveryTracker<B>,
    ) -> Option<WaitingChunk<B>> {
        for message in self.incomplete.clone() {
            let is_held =
                |first: &u64| tracker.offsets.state(*first).is_some_and(MessageState::is_held);
            let Some(first) = self.first_of(message).filter(is_held) else {
                self.incomplete.remove(&message);
                continue;
            };
            let Some(next) = tracker.keys.next_ready_of_key(first) else { continue };
            let Some(batch) = tracker.reading.at_hand(next) else {
                tracker.reading.set_missing(Some(next));
                return None;
            };
            match (self.chunk_holder(&batch, tracker), tracker.offsets.state(next)) {
                (Some((holder, true)), Some(MessageState::Ready { attempt })) => {
                    return Some(WaitingChunk { holder, batch, offset: next, attempt });
                }
                (Some(_), _) => {}
                // Another message of the key comes first.
                (None, _) => _ = self.incomplete.remove(&message),
            }
        }
        None
    }
}

/// Whether a fresh batch must wait, because an earlier chunk of its message may be among the redeliveries.
pub(crate) fn follows_redelivery<B: DispatchBatch>(
    batch: &B,
    terms: &DispatchTerms,
    offsets: &OffsetStates,
) -> bool {
    terms.whole_batches()
        && (offsets.any_ending() || offsets.first_ready().is_some())
        && terms.chunk_of(batch).is_some_and(|chunk| !chunk.is_first)
}
