//! The references of a data log's pending batches, and the pin of its open ledger (DL2). Most batches bring their reference (see
//! `arrivals.rs`). A batch is sent when its [`Form`] is known, and is judged again by the next ledger's pin if it moves there.

use std::{
    collections::BTreeMap,
    future::ready,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use geminga_proto::ids::{LedgerId, Offset, SegmentId};
use geminga_runtime::waits::PollOnWake;
use tokio::time::Instant;

use crate::staging::{Reference, SharedStaging};

/// The time from a failed pin to the next attempt.
const PIN_RETRY: Duration = Duration::from_secs(5);

/// The stored form of a batch in the open ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// It depends on a pin or an upload that has not ended.
    Unknown,
    Payload,
    Reference(Reference),
}

/// The state of the open ledger's pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pin {
    /// Batches wait for the first attempt.
    Awaited,
    /// The oldest generation that the ledger may refer to.
    Held(u64),
    /// No batch waits for the next attempt, which a batch begins from this time on.
    Failed(Instant),
    Retried,
}

#[derive(Clone, Debug)]
enum Upload {
    Running,
    Done(Reference),
}

/// Pure. A batch without an upload, or with a failed one, keeps its payload (DL5).
fn form(pin: Pin, upload: Option<&Upload>) -> Form {
    match (pin, upload) {
        (_, None) | (Pin::Failed(_) | Pin::Retried, _) => Form::Payload,
        (Pin::Awaited, _) | (_, Some(Upload::Running)) => Form::Unknown,
        (Pin::Held(oldest), Some(Upload::Done(reference))) => {
            match reference.object.generation >= oldest {
                true => Form::Reference(*reference),
                false => Form::Payload,
            }
        }
    }
}

/// See the module's text.
pub(super) struct Uploads {
    staging: SharedStaging,
    segment: SegmentId,
    pin: Pin,
    pinning: Option<PollOnWake<'static, Option<u64>>>,
    /// By the offsets of their batches.
    pending: BTreeMap<Offset, Upload>,
    running: FuturesUnordered<BoxFuture<'static, (Offset, Option<Reference>)>>,
    waited_until: Instant,
}

impl Uploads {
    pub(super) fn new(staging: SharedStaging, segment: SegmentId, now: Instant) -> Self {
        let (pending, running) = (BTreeMap::new(), FuturesUnordered::new());
        Self {
            staging,
            segment,
            pin: Pin::Awaited,
            pinning: None,
            pending,
            running,
            waited_until: now,
        }
    }

    pub(super) fn form(&self, offset: Offset) -> Form {
        form(self.pin, self.pending.get(&offset))
    }

    /// The last time at which a pin or an upload ended.
    pub(super) fn waited_until(&self) -> Instant {
        self.waited_until
    }

    /// Finds the payload in a staging object that the next ledger would accept too, or begins its upload. None while the ledger takes
    /// no references.
    pub(super) fn seek(
        &mut self,
        payload: &Bytes,
        now: Instant,
    ) -> Option<BoxFuture<'static, Option<Reference>>> {
        if matches!(self.pin, Pin::Failed(retry_at) if retry_at <= now) {
            self.pin = Pin::Retried;
        }
        if matches!(self.pin, Pin::Failed(_) | Pin::Retried) {
            self.staging.count_fallback(payload.len() as u64);
            return None;
        }
        let found = self.staging.find(self.segment.topic, payload);
        Some(match found.filter(|it| it.object.generation >= self.staging.oldest_accepted()) {
            Some(found) => ready(Some(found)).boxed(),
            None => self.staging.stage(self.segment, payload.clone()),
        })
    }

    /// The batch at this offset has this reference.
    pub(super) fn refer(&mut self, offset: Offset, reference: Reference) {
        self.pending.insert(offset, Upload::Done(reference));
    }

    /// Seeks a reference for the payload of the batch at this offset.
    pub(super) fn add(&mut self, offset: Offset, payload: &Bytes, now: Instant) {
        let Some(staged) = self.seek(payload, now) else { return };
        self.running.push(staged.map(move |reference| (offset, reference)).boxed());
        self.pending.insert(offset, Upload::Running);
    }

    /// The batch is durable, with this many bytes of payload in its entry. They are counted if the pin has refused its reference.
    pub(super) fn remove(&mut self, offset: Offset, stored_bytes: u64) {
        if self.pending.remove(&offset).is_some() && stored_bytes > 0 {
            self.staging.count_fallback(stored_bytes);
        }
    }

    /// Whether the open ledger may have a pin. An attempt that has failed may still commit.
    pub(super) fn may_have_pin(&self) -> bool {
        self.pin != Pin::Awaited
    }

    /// Another ledger is open from now on.
    pub(super) fn forget_pin(&mut self) {
        (self.pin, self.pinning) = (Pin::Awaited, None);
    }

    /// Begins to pin the open ledger, if that is due. A ledger that gets no reference needs no pin.
    pub(super) fn ask_for_pin(&mut self, ledger: LedgerId) {
        let is_due = match self.pin {
            Pin::Awaited => !self.pending.is_empty(),
            Pin::Retried => true,
            Pin::Held(_) | Pin::Failed(_) => false,
        };
        if is_due && self.pinning.is_none() {
            self.pinning = Some(PollOnWake::new(self.staging.pin(ledger)));
        }
    }

    /// Returns whether the pin or an upload has ended.
    pub(super) fn poll(&mut self, context: &mut Context<'_>, now: Instant) -> bool {
        let mut has_ended = false;
        if let Some(Poll::Ready(oldest)) = self.pinning.as_mut().map(|it| it.poll_unpin(context)) {
            (self.pinning, has_ended) = (None, true);
            self.pin = oldest.map_or(Pin::Failed(now + PIN_RETRY), Pin::Held);
        }
        while let Poll::Ready(Some((offset, reference))) = self.running.poll_next_unpin(context) {
            has_ended = true;
            // Without a pin the batch may have been stored meanwhile.
            if self.pending.remove(&offset).is_some() {
                self.pending.extend(reference.map(|reference| (offset, Upload::Done(reference))));
            }
        }
        if has_ended {
            self.waited_until = now;
        }
        has_ended
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::ids::TopicId;
    use proptest::prelude::*;

    use super::*;
    use crate::staging::ObjectId;

    proptest! {
        #[test]
        fn a_reference_needs_a_durable_object_under_the_pin_and_only_a_first_pin_is_awaited(
            (oldest, generation) in (0..4_u64, 0..4_u64),
            (pin, upload) in (0..4_usize, 0..2_usize),
        ) {
            let object = ObjectId { generation, time_ms: 0, nonce: 0 };
            let reference = Reference { object, object_bytes: 1, offset: 0, length: 1, crc32c: 0, topic: TopicId(1) };
            let pin = [Pin::Awaited, Pin::Held(oldest), Pin::Failed(Instant::now()), Pin::Retried][pin];
            let uploads = [Upload::Running, Upload::Done(reference)];
            let (is_held, is_durable) = (pin == Pin::Held(oldest), upload > 0);
            let found = form(pin, Some(&uploads[upload]));
            prop_assert_eq!(found == Form::Reference(reference), is_held && is_durable && generation >= oldest);
            prop_assert_eq!(found == Form::Unknown, pin == Pin::Awaited || (is_held && !is_durable));
            prop_assert_eq!(form(pin, None), Form::Payload);
        }
    }
}
