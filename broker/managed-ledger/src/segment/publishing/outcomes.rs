//! Outcomes of batches: they become durable or certainly fail, the log's end moves, and the waiting callers are answered.

use std::sync::atomic::Ordering;

use geminga_ledger::LedgerWriter;
use geminga_proto::{
    ids::{EntryId, Offset},
    txn::{TxnId, TxnOutcome},
};

use super::{super::lane::Appended, Answer, Item, Publishing, streams::Opening};
use crate::{
    due_blocks,
    dues::{self, Due},
    error::{ProducerError, PublishError},
    list::Counts,
    types::{Stored, StoredBatch},
};

/// An idle segment keeps space for this many receipts.
const RECEIPTS_KEPT: usize = 16;

/// Batches that became durable together. They are answered only after the end has moved, so a client with a receipt can read its
/// message.
#[derive(Default)]
struct Confirmed {
    /// The last entry, and the offset after it.
    last: Option<(EntryId, Offset)>,
    granted: Vec<Opening>,
    markers: Vec<(TxnId, TxnOutcome, Answer<(), PublishError>)>,
    news: News,
}

/// Information for the owner about batches that became durable.
#[derive(Default)]
pub(in crate::segment) struct News {
    /// Payload bytes.
    pub(in crate::segment) bytes: u64,
    /// The delayed messages among them.
    pub(in crate::segment) dues: Vec<Due>,
    pub(in crate::segment) markers: u64,
    /// The outcome of an append is unknown: the segment cannot be served any more.
    pub(in crate::segment) indeterminate: bool,
}

impl Publishing {
    /// The oldest entry sent has an outcome, and perhaps later ones too. Moves the end, then answers the waiting callers.
    pub(in crate::segment) fn appended(&mut self, outcome: Appended) -> News {
        // Cache batches only if the segment has consumers here.
        let keep = !self.shared.cursors.lock().is_empty() || self.shared.is_followed();
        let mut confirmed = Confirmed::default();
        let mut outcome = Some(outcome);
        while let Some(appended) = outcome {
            match appended {
                Appended::Stored(entry) => self.confirm(entry, keep, &mut confirmed),
                Appended::Begun(entry) => self.counts.entries = entry.0 + 1,
                // The lane's poisoned writer starts the roll that sends it again (M2).
                Appended::NotStored => {}
                Appended::Indeterminate => {
                    confirmed.news.indeterminate = true;
                    break;
                }
            }
            outcome = self.lane.appended();
        }
        if let Some((entry, end)) = confirmed.last {
            let counts = Counts { bytes: self.length(), ..self.counts };
            *self.shared.open_counts.lock() = counts;
            self.shared.view.confirmed(entry, counts.staged);
            for (id, outcome, _) in &confirmed.markers {
                self.marked(*id, *outcome);
            }
            let stable = self.first_open.map_or(end, |first| first.min(end));
            self.shared.end.send_if_modified(|known| {
                *known = end;
                self.shared.stable.store(stable.0, Ordering::Release);
                false
            });
        }
        for (_, _, answer) in confirmed.markers {
            confirmed.news.markers += 1;
            self.shared.markers.fetch_add(1, Ordering::Release);
            let _ = answer.send(Ok(()));
        }
        for (answer, stored) in self.receipts.drain(..) {
            let _ = answer.send(Ok(stored));
        }
        self.receipts.shrink_to(RECEIPTS_KEPT);
        // Readers are woken last, so they run first, and a connection writes the receipt and the delivery together.
        if confirmed.last.is_some() {
            self.shared.announce_end();
        }
        for opening in confirmed.granted {
            self.retry(opening);
        }
        self.retry_openings();
        confirmed.news
    }

    /// The oldest entry of the lane is durable.
    fn confirm(&mut self, entry: EntryId, keep: bool, confirmed: &mut Confirmed) {
        let Some(item) = self.lane.pop() else { return };
        let before = confirmed.last.map_or(Offset(0), |(_, end)| end);
        let mut batch = match item {
            Item::Batch(batch) => batch,
            Item::Control(_, opening) => {
                confirmed.granted.extend(opening);
                return self.confirm_control(entry, before, confirmed);
            }
            Item::Marker(header, id, outcome, answer) => {
                confirmed.news.dues.extend(dues::of(&header, 0));
                confirmed.markers.push((id, outcome, answer));
                return self.confirm_control(entry, before, confirmed);
            }
        };
        let Some(ledger) = self.lane.writer().map(LedgerWriter::id) else { return };
        let (base, count) = (Offset(batch.header.base_offset), batch.header.count);
        let end = base.advance(u64::from(count));
        if batch.producer.is_empty() {
            self.window.replay_batch(&batch.header); // a copy
        }
        self.window.on_stored(&batch.producer, batch.hi, base);
        self.window.keep_checkpoint(&batch.producer, &batch.header.checkpoint);
        if let Some(id) = batch.txn() {
            self.stored_in(id, &batch.header, &batch.producer);
        }
        self.shared.view.place(ledger, base, entry);
        self.confirm_references(&mut batch.header, &batch.payload);
        let counts = &mut self.counts;
        counts.entries = entry.0 + 1;
        counts.records += u64::from(count);
        counts.last_publish_ms = batch.header.publish_time_ms;
        counts.time_bound_ms = batch.header.time_bound_ms;
        if counts.first_publish_ms == 0 {
            counts.first_publish_ms = batch.header.publish_time_ms;
        }
        confirmed.news.dues.extend(dues::of(&batch.header, batch.payload.len()));
        confirmed.news.bytes += batch.payload.len() as u64;
        self.shared.traffic.note_batch(batch.payload.len() as u64);
        let metrics = self.shared.metrics();
        metrics.appends.inc();
        let took = self.lane.now() - batch.taken_at;
        metrics.append_duration.observe(took);
        self.shared.resources.throttle.note_publish(
            batch.payload.len() as u64,
            took,
            self.lane.now(),
        );
        let publish_time_ms = Some(batch.header.publish_time_ms);
        let stored =
            StoredBatch { base_offset: base, header: batch.header, payload: batch.payload };
        due_blocks::note(&self.shared.due_index, &stored, stored.header.publish_time_ms);
        if keep {
            self.shared.view.keep_at_tail(stored);
        }
        let stored = Stored { base_offset: Some(base), count, duplicate: false, publish_time_ms };
        self.receipts.push((batch.answer, stored));
        let duplicate = Stored { duplicate: true, ..stored };
        self.receipts.extend(batch.attached.into_iter().map(|answer| (answer, duplicate)));
        confirmed.last = Some((entry, end.max(before)));
    }

    fn confirm_control(&mut self, entry: EntryId, before: Offset, confirmed: &mut Confirmed) {
        self.counts.entries = entry.0 + 1;
        confirmed.last = Some((entry, before.max(*self.shared.end.borrow())));
    }

    /// No ledger could be created, so no pending batch is or will be stored. Offsets and sequences continue from the stored ones
    /// (DD1).
    pub(in crate::segment) fn forget_pending(&mut self, closed_end: Offset, error: &PublishError) {
        self.next_offset = closed_end;
        self.window.forget_pending();
        self.fail(error);
    }

    /// Fails all accepted batches; the caller knows what that means for each.
    pub(in crate::segment) fn fail(&mut self, error: &PublishError) {
        // Their offsets may be given to other payloads.
        self.uploads = None;
        for item in self.lane.take_pending() {
            match item {
                Item::Batch(batch) => {
                    for answer in batch.attached.into_iter().chain([batch.answer]) {
                        let _ = answer.send(Err(error.clone()));
                    }
                }
                Item::Marker(.., answer) => drop(answer.send(Err(error.clone()))),
                Item::Control(_, None) => {}
                Item::Control(_, Some(opening)) => {
                    let error = match error {
                        PublishError::NotEnoughBookies(why) => {
                            ProducerError::NotEnoughBookies(why.clone())
                        }
                        _ => ProducerError::Fenced,
                    };
                    self.give_up(opening, error);
                }
            }
        }
        self.retry_openings();
    }
}
