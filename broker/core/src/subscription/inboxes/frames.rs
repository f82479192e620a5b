//! The consumers of an inbox, and their frames.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use geminga_dispatcher::{Action, AttachRefused, Decision, Presented, Verb};
use geminga_proto::{
    ids::Epoch,
    inbox::InboxAddress,
    reason::Reason,
    v1::{
        Assigned, ConsumeOpened, ConsumeReply, Credit, Delivery, Revoked, Settle, Settled, Stopped,
        Taken, consume_frame::Frame, consume_reply::Reply,
    },
};
use tokio::{sync::oneshot, time::Instant};

use super::{
    super::{
        consumers::opened,
        handle::{Handle, invalid},
        reader::delivery_of,
        task::{Queued, refusal},
    },
    gone,
    queue::{ID, Queue},
};
use crate::{
    catalog::queue_settings::if_set,
    dispatchers::{ConsumerSpec, SettleWanted, offset_ranges},
    errors::Refusal,
    listener::Outbox,
};

const EPOCH: Epoch = Epoch(1);

pub(super) struct Consumer {
    outbox: Arc<Outbox<ConsumeReply>>,
    /// Ends its stream. Dropped with the inbox.
    end: oneshot::Sender<Refusal>,
    is_stopped: bool,
    is_alone: bool,
    as_queue: bool,
}

impl Queue {
    /// Attaches a consumer, and answers its open frame. The receiver resolves when its stream must end.
    ///
    /// # Errors
    /// INBOX_GONE, CONSUMER_EXISTS, TOO_MANY_CONSUMERS, INVALID_HANDLE.
    pub(super) fn attach(
        &mut self,
        address: &InboxAddress,
        spec: &ConsumerSpec,
        outbox: Arc<Outbox<ConsumeReply>>,
    ) -> Result<(u64, oneshot::Receiver<Refusal>), Refusal> {
        if self.has_ended {
            return Err(gone());
        }
        let (id, limits) = (self.shared.random.u64(), &self.shared.config.limits);
        let claims = spec.claims(limits, |handle| self.presented(handle).map(Some))?;
        let name = spec.name_in(&self.core, id);
        let earlier = self.core.named(&name);
        let mut others = self.consumers.iter().filter(|(id, _)| Some(**id) != earlier);
        if !spec.stopped
            && others.any(|(_, other)| !other.is_stopped && (spec.alone || other.is_alone))
        {
            let words =
                "an exclusive consumer cannot share the inbox with another: close that one first";
            return Err(Refusal::new(Reason::ConsumerExists, words));
        }
        if let Some(earlier) = earlier {
            self.take_back_unsent(earlier);
        }
        let attached = spec.attach(&mut self.core, id, &name, &claims).map_err(|refused| {
            let is_taken = matches!(refused, AttachRefused::Taken(_));
            let reason = if is_taken { Reason::ConsumerExists } else { Reason::TooManyConsumers };
            Refusal::new(reason, refused.to_string())
        })?;
        let opened = ConsumeOpened {
            mark_delete_next: self.core.mark_delete(),
            epoch: EPOCH.0,
            settings: Some(self.settings.clone()),
            queue: if_set(&self.rules),
            inbox: address.to_string(),
            ..opened(attached, &self.shared.config.limits, |attempt| self.handle(id, attempt))
        };
        let (end, ended) = oneshot::channel();
        let (is_stopped, is_alone, as_queue) = (spec.stopped, spec.alone, spec.as_queue);
        self.consumers.insert(id, Consumer { outbox, end, is_stopped, is_alone, as_queue });
        self.push(id, Reply::Opened(opened));
        Ok((id, ended))
    }

    /// Removes a consumer. Unless it has left `cleanly`, it may come back for its messages.
    pub(super) fn detach(&mut self, id: u64, cleanly: bool) {
        self.take_back_unsent(id);
        let Some(consumer) = self.consumers.remove(&id) else { return };
        self.core.detach(id, cleanly);
        if !consumer.is_stopped {
            self.used = Instant::now();
        }
    }

    /// Handles a frame that leaves the stream open.
    ///
    /// # Errors
    /// UNEXPECTED_FRAME.
    pub(super) fn frame(&mut self, id: u64, frame: Option<Frame>) -> Result<(), Refusal> {
        let Some(consumer) = self.consumers.get_mut(&id) else { return Ok(()) };
        match frame {
            Some(Frame::Credit(Credit { messages, bytes })) => {
                self.core.on_credit(id, messages, bytes)
            }
            Some(Frame::Ping(ping)) => self.push(id, Reply::Pong(ping)),
            Some(Frame::Flush(_)) => {}
            Some(Frame::Settle(settle)) => {
                let token = settle.token;
                let reply = match self.settle(id, settle) {
                    Ok(()) => {
                        Reply::Settled(Settled { token, mark_delete_next: self.log.mark_delete() })
                    }
                    Err(refusal) => {
                        self.shared.metrics.refuse(refusal.reason);
                        Reply::SettleRefused(refusal.settle_refused(token))
                    }
                };
                self.push(id, reply);
            }
            Some(Frame::Stop(_)) => {
                (consumer.is_stopped, self.used) = (true, Instant::now());
                self.core.on_stop(id);
                self.push(id, Reply::Stopped(Stopped {}));
            }
            Some(Frame::Take(_)) if consumer.is_stopped && !self.takers.contains(&id) => {
                self.core.set_credit(id, 1, u64::MAX);
                self.takers.push(id);
            }
            _ => {
                let words = "the frame is unknown, a second open frame, or a Take before Stop or beside another";
                return Err(Refusal::new(Reason::UnexpectedFrame, words));
            }
        }
        Ok(())
    }

    /// Answers each `Take` that has got its message, or for which no read will find one.
    pub(super) fn answer_takers(&mut self) {
        for id in std::mem::take(&mut self.takers) {
            // Dead letters that are being retried may hold deliveries up for ever.
            let is_busy = self.reads_pending > 0 || *self.is_routing.borrow();
            if is_busy && self.core.has_credit(id) && self.core.expects_more() {
                self.takers.push(id);
                continue;
            }
            self.core.set_credit(id, 0, 0);
            let (waiting, ..) = self.counts(true);
            self.push(id, Reply::Taken(Taken { waiting }));
        }
    }

    /// Returns when the settle is recorded, so that its answer precedes the deliveries that it causes.
    fn settle(&mut self, id: u64, settle: Settle) -> Result<(), Refusal> {
        if !settle.txn.is_empty() {
            return Err(Refusal::request("an inbox's messages cannot be settled in a transaction"));
        }
        let wanted = SettleWanted::parse(settle, self.shared.config.limits.settle_ranges_max)?;
        let who = self.presented(&wanted.handle)?;
        if who.consumer != id {
            return Err(invalid("the handle belongs to another consumer"));
        }
        let frees_memory =
            matches!(wanted.verb, Verb::Accept { .. } | Verb::UpTo { .. } | Verb::Reject { .. });
        let decided = self.core.settle(who, wanted.verb).map_err(|refused| refusal(&refused))?;
        self.full_since.take_if(|_| frees_memory);
        if let Decision::Recorded(record) = decided {
            self.run_until(Some(record));
        }
        Ok(())
    }

    /// Carries out an action of the core that is for a consumer.
    pub(super) fn notify(&mut self, action: Action<Queued>) {
        match action {
            Action::Deliver(delivery) => {
                let Some(consumer) = self.consumers.get(&delivery.consumer) else { return };
                let (attempt, stored) = (delivery.attempt, &delivery.batch.stored);
                let is_known = attempt > 1 || self.core.has_suspects(&delivery);
                let message = Delivery {
                    attempt,
                    handle: self.handle(delivery.consumer, attempt),
                    lease_ms: delivery.lease_ms,
                    redelivered: consumer.as_queue && is_known,
                    ..delivery_of(stored, offset_ranges(delivery.runs))
                };
                let bytes = stored.payload.len() + message.schedule_bytes();
                let reply = ConsumeReply { reply: Some(Reply::Delivery(message)) };
                consumer.outbox.push(reply, bytes);
                if !consumer.outbox.is_open() {
                    self.core.on_outbox(delivery.consumer, false);
                }
            }
            Action::Revoke { consumer, attempt, runs, .. } => {
                let (handle, ranges) = (self.handle(consumer, attempt), offset_ranges(runs));
                self.push(consumer, Reply::Revoked(Revoked { ranges, handle, all: false }));
            }
            Action::Assign { consumer, active, epoch } => {
                self.push(consumer, Reply::Assigned(Assigned { active, epoch }));
            }
            Action::Replaced { consumer } => {
                if let Some(replaced) = self.consumers.remove(&consumer) {
                    let words = "a consumer of the same name took its place";
                    let _gone = replaced.end.send(Refusal::new(Reason::ConsumerReplaced, words));
                }
            }
            _ => {}
        }
    }

    /// The messages that wait, those that are held, and the consumers.
    pub(super) fn counts(&mut self, is_use: bool) -> (u64, u64, u32) {
        if is_use {
            self.used = Instant::now();
        }
        let (length, consumers) = (self.core.length(), self.consuming());
        (length.messages, length.held, u32::try_from(consumers).unwrap_or(u32::MAX))
    }

    pub(super) fn idle_for(&self) -> Option<Duration> {
        (self.consuming() == 0).then(|| self.used.elapsed())
    }

    fn consuming(&self) -> usize {
        self.consumers.values().filter(|consumer| !consumer.is_stopped).count()
    }

    fn push(&self, id: u64, reply: Reply) {
        if let Some(consumer) = self.consumers.get(&id) {
            consumer.outbox.reply(reply);
        }
    }

    fn take_back_unsent(&mut self, id: u64) {
        let Some(consumer) = self.consumers.get(&id) else { return };
        consumer.outbox.take_back_unsent(&mut self.core, id);
    }

    fn handle(&self, consumer: u64, attempt: u32) -> Bytes {
        self.signer.encode(Handle { epoch: EPOCH, subscription: ID, consumer, attempt, seeks: 0 })
    }

    fn presented(&self, handle: &[u8]) -> Result<Presented, Refusal> {
        let Handle { consumer, attempt, .. } = self.signer.decode(handle)?;
        Ok(Presented { consumer, attempt, earlier: false })
    }
}
