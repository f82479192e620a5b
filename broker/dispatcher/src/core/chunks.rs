//! Keeps the chunks of one message with one consumer, and in order: only a consumer that gets them all can deliver the message.
//!
//! A later chunk goes to the consumer that holds the first one, even beyond its credit. Waiting for that credit would stop the other
//! consumers, and the application of this one cannot free any by processing half a message.

use super::{Batch, Chunk, Core, Delivery, State, parts::Consumer};

impl<B: Batch> Core<B> {
    fn chunk_of(&self, batch: &B) -> Option<Chunk> {
        (self.terms.whole_batches() && self.terms.is_shared()).then(|| batch.chunk())?
    }

    /// The consumer that holds the first chunk of this batch's message, and whether its connection takes more.
    pub(super) fn chunk_holder(&self, batch: &B) -> Option<(u64, bool)> {
        let chunk = self.chunk_of(batch).filter(|chunk| !chunk.is_first)?;
        let State::Held { by, .. } = self.offsets.state(self.chunks.first_of(chunk.message)?)?
        else {
            return None;
        };
        Some((by, self.members.get(by).is_some_and(Consumer::outbox_open)))
    }

    /// The consumer that gets this batch when it is the turn of `next`. None: the batch must wait.
    pub(super) fn taker_of(&mut self, batch: &B, next: u64) -> Option<u64> {
        let (consumer, is_open) = self.chunk_holder(batch).unwrap_or((next, true));
        self.chunks.is_blocked |= !is_open;
        (is_open && !self.awaits_bound(batch.end())).then_some(consumer)
    }

    /// Whether a fresh batch must wait, because an earlier chunk of its message may be among the redeliveries.
    pub(super) fn follows_redelivery(&self, batch: &B) -> bool {
        self.terms.whole_batches()
            && (self.offsets.any_ending() || self.offsets.first_ready().is_some())
            && self.chunk_of(batch).is_some_and(|chunk| !chunk.is_first)
    }

    pub(super) fn note_chunk(&mut self, batch: &B) {
        let Some(chunk) = self.chunk_of(batch) else { return };
        if self.chunk_holder(batch).is_none() {
            let offsets = &self.offsets;
            let is_held = |offset| offsets.state(offset).is_some_and(State::is_held);
            self.chunks.delivered(chunk.message, batch.base(), is_held);
        }
        if chunk.is_last {
            self.chunks.incomplete.remove(&chunk.message);
        } else if self.terms.by_key() {
            self.chunks.incomplete.insert(chunk.message);
        }
    }

    /// On a key-shared subscription, delivers a waiting chunk whose message a consumer has begun. If its key has moved, the key's new
    /// consumer would wait for that one to settle, and that one for this chunk.
    pub(super) fn deliver_waiting_chunk(&mut self) -> Option<Delivery<B>> {
        for message in self.chunks.incomplete.clone() {
            let is_held = |first: &u64| self.offsets.state(*first).is_some_and(State::is_held);
            let Some(first) = self.chunks.first_of(message).filter(is_held) else {
                self.chunks.incomplete.remove(&message);
                continue;
            };
            let Some(next) = self.keys.next_ready_of_key(first) else { continue };
            let Some(batch) = self.reading.at_hand(next) else {
                self.reading.set_missing(Some(next));
                return None;
            };
            match (self.chunk_holder(&batch), self.offsets.state(next)) {
                (Some((holder, true)), Some(State::Ready { attempt })) => {
                    return self.give(holder, batch, vec![(next, next + 1)], attempt);
                }
                (Some(_), _) => {}
                // Another message of the key comes first.
                (None, _) => _ = self.chunks.incomplete.remove(&message),
            }
        }
        None
    }
}
