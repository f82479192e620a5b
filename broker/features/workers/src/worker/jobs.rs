//! Turns deliveries into numbered jobs, with their order (WK5) and their expiry (WK3).

use std::mem::take;

use bytes::Bytes;
use geminga_dispatcher::{RangeSet, Run};
use geminga_messages::{DecodedMessage, DeliveredMessages, OutgoingMessage};
use geminga_ownership::dispatchers::offset_ranges;
use geminga_proto::{
    index::Schedule,
    v1::{Delivery, JobRun, Jobs, Message, Reject, settle::Verb, work_reply::Reply},
};

use super::{InlineHandle, Job, Stage, Worker, append, saturated};

/// Runs share a reply up to this size.
const REPLY_BYTES_MAX: usize = 256 << 10;

impl Worker {
    pub(super) fn on_delivery(&mut self, segment: usize, mut delivery: Delivery) {
        let Some(first_offset) = delivery.deliver.first().map(|range| range.first) else { return };
        let count: u64 = delivery.deliver.iter().map(|range| range.last + 1 - range.first).sum();
        let bytes = self.reply_bytes(&delivery, count as usize);
        if self.runs_bytes + bytes > REPLY_BYTES_MAX {
            self.flush_jobs();
        }
        for range in &delivery.deliver {
            self.feeds[segment].returned.remove(range.first, range.last + 1);
        }
        let allowed = self.admit(segment, &delivery, count);
        let has_idle_handler = self.free > self.table.waiting;
        let mut run = self.number(segment, &mut delivery, allowed);
        if delivery.deliver.is_empty() {
            if allowed > 0 {
                self.pause(segment);
            }
            return self.reserve(segment, first_offset, delivery.lot.into());
        }
        let is_over =
            |(number, _): (u64, u64)| self.table.next_waiting(number, number + 1).is_none();
        if has_idle_handler
            && (!self.is_serial || run.after.first().is_none_or(|after| *after == 0))
            && self.prefetch.probe.is_none_or(is_over)
        {
            self.prefetch.probe = Some((run.first_number, self.asked_ms(segment)));
        }
        self.lots.due_ms = None;
        (delivery.lot, delivery.follows, delivery.expires_in_ms) = Default::default();
        if !delivery.suspect {
            delivery.isolation_ms = 0;
        }
        if !self.decodes_batches {
            delivery.payload = Bytes::new();
            (delivery.priority, delivery.ttl_ms, delivery.deliver_at_ms) = Default::default();
        }
        if let Some(repeats) = &mut self.repeats {
            repeats.leave_out(&mut delivery);
        }
        run.delivery = Some(delivery);
        self.runs.push(run);
        self.runs_bytes += bytes;
    }

    fn reply_bytes(&self, delivery: &Delivery, count: usize) -> usize {
        let content = if self.decodes_batches {
            delivery.payload.len() + delivery.schedule_bytes()
        } else {
            delivery.uncompressed_size as usize + count * size_of::<Message>()
        };
        size_of::<JobRun>() + content + 8 * (delivery.follows.len() + delivery.expires_in_ms.len())
    }

    /// Makes jobs of at most `allowed` messages, and leaves only those in `deliver`. The others go back to the owner.
    fn number(&mut self, segment: usize, delivery: &mut Delivery, allowed: u64) -> JobRun {
        let first_number = self.last_number + 1;
        let mut run = JobRun { first_number, segment: segment as u32, ..JobRun::default() };
        let (handle, lot) = (InlineHandle::new(&delivery.handle), delivery.lot);
        let stage = Stage::Waiting { bytes: delivery.uncompressed_size / delivery.count.max(1) };
        let (messages, undecodable) = if self.decodes_batches || allowed == 0 {
            (Vec::new(), RangeSet::default())
        } else {
            decode(delivery)
        };
        let (mut messages, mut place) = (messages.into_iter(), 0_usize);
        let (mut surplus, mut rejected) = (RangeSet::default(), RangeSet::default());
        for range in take(&mut delivery.deliver) {
            let mut start = range.first;
            while start <= range.last {
                let next_bad = undecodable.next_inside(start).unwrap_or(u64::MAX);
                let left = allowed - (self.last_number + 1 - first_number);
                let limit = left.min(next_bad.clamp(start + 1, range.last + 1) - start) as usize;
                let after = delivery.follows.get(place..place + limit);
                let after = after.map(|distances| self.order(segment, start, distances));
                let count = after.as_ref().map_or(limit, Vec::len);
                if count == 0 || next_bad == start {
                    let others = if count == 0 { &mut surplus } else { &mut rejected };
                    others.insert(start, start + 1);
                    messages.next();
                    (start, place) = (start + 1, place + 1);
                    continue;
                }
                let (end, after) = (start + count as u64, after.unwrap_or_default());
                let shift = Some((self.last_number + 1).wrapping_sub(start));
                let job = Job { stage, shift, lot, has_failed: false, handle };
                self.table.put(segment, start, end, Some(job));
                self.block(segment, start, &after);
                self.last_number += count as u64;
                append(&mut delivery.deliver, start, end);
                run.after.extend(after);
                run.messages.extend(messages.by_ref().take(count).flatten());
                let left_ms = delivery.expires_in_ms.get(place..place + count).unwrap_or_default();
                run.expires_at_ms.extend(left_ms.iter().map(|ms| self.expires_at_ms(segment, *ms)));
                (start, place) = (end, place + count);
            }
        }
        surplus.iter().for_each(|(start, end)| self.give_back(segment, start, end));
        if !rejected.is_empty() {
            self.reject(segment, &rejected, handle);
        }
        run
    }

    /// The values of `after` for the next jobs, whose offsets begin at `start`. They end before one that the worker must not get.
    fn order(&self, segment: usize, start: u64, distances: &[u64]) -> Vec<u64> {
        let (mut all, mut place) = (Vec::new(), 0_u64);
        // The run of the last job that was followed. The next one is usually in it too.
        let mut run: Option<Run<Job>> = None;
        for &distance in distances {
            all.push(if distance == 0 {
                0
            } else if distance <= place {
                self.last_number + 1 + place - distance
            } else {
                let offset = (start + place).wrapping_sub(distance);
                if !matches!(run, Some((first, end, _)) if first <= offset && offset < end) {
                    run = self.table.segments[segment].all.get(offset);
                }
                let Some((_, _, job)) = &run else { break };
                match (job.stage, job.shift) {
                    _ if job.has_failed => break,
                    (Stage::Settling { .. } | Stage::Pending { .. }, _) => 0,
                    (_, Some(shift)) => offset.wrapping_add(shift),
                    (_, None) if self.is_serial => break,
                    (_, None) => 0,
                }
            });
            place = all.len() as u64;
        }
        all
    }

    /// Marks those of the next jobs that will have to wait for the job that they follow.
    fn block(&mut self, segment: usize, start: u64, after: &[u64]) {
        if !self.is_serial || self.is_batch {
            return;
        }
        // By the turn of a follower, a job that is further back than the worker has handlers has usually ended.
        let within = if self.is_by_key { self.free + self.table.started } else { u64::MAX };
        let (mut from, mut offset) = (start, start);
        for &earlier in after {
            if earlier == 0 || self.last_number + 1 + (offset - start) - earlier > within {
                if from < offset {
                    self.table.block(segment, from, offset);
                }
                from = offset + 1;
            }
            offset += 1;
        }
        self.table.block(segment, from, offset);
    }

    fn asked_ms(&self, segment: usize) -> u64 {
        self.asked.get(&segment).copied().unwrap_or(self.now_ms)
    }

    /// The client's clock is read too early rather than too late.
    fn expires_at_ms(&self, segment: usize, left_ms: u64) -> u64 {
        let (client_ms, own_ms) = self.clocks_ms;
        let asked_ms = client_ms.saturating_add(self.asked_ms(segment)).saturating_sub(own_ms);
        if left_ms == 0 { 0 } else { asked_ms.saturating_add(left_ms) }
    }

    /// A client that does not decode would accept these as empty messages.
    fn reject(&mut self, segment: usize, offsets: &RangeSet, handle: InlineHandle) {
        let stage = Stage::Started { deadline_ms: u64::MAX };
        let job = Job { stage, shift: None, lot: 0, has_failed: true, handle };
        offsets.iter().for_each(|(start, end)| self.table.put(segment, start, end, Some(job)));
        let (ranges, reason) =
            (offset_ranges(offsets.iter()), "the message cannot be decoded".to_owned());
        self.settle_own(segment, Verb::Reject(Reject { ranges, handle: handle.bytes(), reason }));
        self.counts.undecodable += offsets.len();
    }

    pub(super) fn flush_jobs(&mut self) {
        let ends_batch = self.is_lot_full();
        if !self.runs.is_empty() || (self.is_batch && ends_batch && !self.lots.has_ended_batch) {
            self.lots.has_ended_batch = ends_batch;
            let (runs, wait_ms) = (take(&mut self.runs), saturated(self.prefetch.wait_ms()));
            let jobs = Jobs { runs, wait_ms, ends_batch, flows_applied: self.flows };
            self.replies.push((Reply::Jobs(jobs), take(&mut self.runs_bytes)));
        }
    }
}

/// A message for each delivered offset, and the offsets that have none.
fn decode(delivery: &Delivery) -> (Vec<Option<Message>>, RangeSet) {
    let (mut messages, mut undecodable) = (Vec::new(), RangeSet::default());
    let mut decoder = DeliveredMessages::of(0, delivery);
    for offset in delivery.deliver.iter().flat_map(|range| range.first..range.last + 1) {
        let message = decoder.next().and_then(message_of);
        if message.is_none() {
            undecodable.insert(offset, offset + 1);
        }
        messages.push(message);
    }
    (messages, undecodable)
}

fn message_of(seen: DecodedMessage<'_>) -> Option<Message> {
    let Schedule { deliver_at_ms, priority, ttl_ms } = seen.schedule();
    Some(OutgoingMessage { record: seen.content.ok()?, deliver_at_ms, priority, ttl_ms }.into())
}
