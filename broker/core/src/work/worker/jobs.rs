//! Turns deliveries into numbered jobs, with their order (WK5) and their expiry (WK3).

use std::mem::take;

use bytes::Bytes;
use geminga_dispatcher::{RangeSet, Run};
use geminga_proto::{
    index::Schedule,
    v1::{Delivery, JobRun, Jobs, Message, Reject, settle::Verb, work_reply::Reply},
};

use super::{InlineHandle, Job, Stage, Worker, append, saturated};
use crate::{
    dispatchers::offset_ranges,
    messages::{Delivered, Outgoing, Seen},
};

/// Runs share a reply up to this size.
const REPLY_BYTES_MAX: usize = 256 << 10;
const PERIODS_PER_WAIT: u64 = 3;

impl Worker {
    pub(super) fn wait_ms(&self) -> u64 {
        PERIODS_PER_WAIT * self.prefetch.period_ms()
    }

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
        let (allowed, has_idle_handler) = (self.admit(segment, &delivery, count), self.idle() > 0);
        let mut run = self.number(segment, &mut delivery, allowed);
        if delivery.deliver.is_empty() {
            if allowed > 0 {
                self.pause(segment);
            }
            return self.reserve(segment, first_offset, delivery.lot.into());
        }
        if has_idle_handler
            && (!self.is_serial || run.after.first().is_none_or(|after| *after == 0))
        {
            self.prefetch.probe = Some((run.first_number, self.speed_clock.read(self.now_ms)));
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
        let bytes = delivery.uncompressed_size / delivery.count.max(1);
        // The client's clock is read too early rather than too late.
        let asked_ms = self.feeds[segment].asked_ms.unwrap_or(self.now_ms);
        let clock_ms = self.clocks_ms.0.saturating_add(asked_ms).saturating_sub(self.clocks_ms.1);
        let (mut sent, mut surplus, mut undecodable) =
            (Vec::new(), RangeSet::default(), RangeSet::default());
        let mut decoder =
            (!self.decodes_batches && allowed > 0).then(|| Delivered::of(0, delivery));
        // By the turn of a follower, a job that is further back than the worker has handlers has usually ended.
        let blocks_within = match () {
            () if !self.is_serial || self.is_batch => 0,
            () if self.is_by_key => self.free + self.table.started,
            () => u64::MAX,
        };
        // The latest jobs, which enter the table together.
        let mut last: Option<Run<Job>> = None;
        let offsets = delivery.deliver.iter().flat_map(|range| range.first..range.last + 1);
        for (place, offset) in offsets.enumerate() {
            let (number, seen) = (self.last_number + 1, decoder.as_mut().map(Iterator::next));
            let after = match delivery.follows.get(place) {
                None | Some(0) => Some(0),
                Some(distance) => {
                    self.after(segment, offset.wrapping_sub(*distance), last.as_ref())
                }
            };
            let Some(after) = after.filter(|_| number - first_number < allowed) else {
                surplus.insert(offset, offset + 1);
                continue;
            };
            if let Some(seen) = seen {
                let Some(message) = seen.and_then(message_of) else {
                    undecodable.insert(offset, offset + 1);
                    continue;
                };
                run.messages.push(message);
            }
            self.last_number = number;
            append(&mut sent, offset, offset + 1);
            if !delivery.follows.is_empty() {
                run.after.push(after);
            }
            if let Some(&left_ms) = delivery.expires_in_ms.get(place) {
                run.expires_at_ms.push(if left_ms == 0 {
                    0
                } else {
                    clock_ms.saturating_add(left_ms)
                });
            }
            let stage =
                Stage::Waiting { is_blocked: after > 0 && number - after <= blocks_within, bytes };
            if let Some(last) = last.as_mut().filter(|it| it.1 == offset && it.2.stage == stage) {
                last.1 += 1;
                continue;
            }
            let job = Job {
                stage,
                shift: Some(number.wrapping_sub(offset)),
                lot,
                has_failed: false,
                handle,
            };
            if let Some((start, end, job)) = last.replace((offset, offset + 1, job)) {
                self.table.put(segment, start, end, Some(job));
            }
        }
        if let Some((start, end, job)) = last {
            self.table.put(segment, start, end, Some(job));
        }
        drop(decoder);
        surplus.iter().for_each(|(start, end)| self.give_back(segment, start, end));
        if !undecodable.is_empty() {
            self.reject(segment, &undecodable, handle);
        }
        delivery.deliver = sent;
        run
    }

    /// The value of `after` for a message that follows this offset. None if the worker must not get it.
    fn after(&self, segment: usize, offset: u64, last: Option<&Run<Job>>) -> Option<u64> {
        let of = |job: &Job| match (job.stage, job.shift) {
            _ if job.has_failed => None,
            (Stage::Settling { .. }, _) => Some(0),
            (_, Some(shift)) => Some(offset.wrapping_add(shift)),
            (_, None) => (!self.is_serial).then_some(0),
        };
        match last {
            Some((start, end, job)) if (*start..*end).contains(&offset) => of(job),
            _ => of(&self.table.segments[segment].all.get(offset)?.2),
        }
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
            let (runs, wait_ms) = (take(&mut self.runs), saturated(self.wait_ms()));
            let jobs = Jobs { runs, wait_ms, ends_batch, flows_applied: self.flows };
            self.replies.push((Reply::Jobs(jobs), take(&mut self.runs_bytes)));
        }
    }
}

fn message_of(seen: Seen<'_>) -> Option<Message> {
    let Schedule { deliver_at_ms, priority, ttl_ms } = seen.schedule();
    Some(Outgoing { record: seen.content.ok()?, deliver_at_ms, priority, ttl_ms }.into())
}
