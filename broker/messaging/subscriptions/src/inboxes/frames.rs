//! The consumers of an inbox, and their frames.

use std::{sync::Arc, time::Duration};

use geminga_base::errors::Refusal;
use geminga_catalog::queue_settings::if_set;
use geminga_connections::listener::StreamOutbox;
use geminga_dispatcher::{AttachRefused, DispatcherAction, SettleDecision, SettleVerb};
use geminga_ownership::dispatchers::{ConsumerSpec, SettleCommand};
use geminga_proto::{
    inbox::InboxAddress,
    reason::Reason,
    v1::{
        Assigned, ConsumeOpened, ConsumeReply, Credit, Settle, Settled, Stopped,
        consume_frame::Frame, consume_reply::Reply,
    },
};
use tokio::{sync::oneshot, time::Instant};

use super::{gone, queue::Queue};
use crate::{
    consumers::ConsumerStream,
    task::{Queued, refusal},
};

pub(super) struct InboxStream {
    outbox: Arc<StreamOutbox<ConsumeReply>>,
    /// Ends its stream. Dropped with the inbox.
    end: oneshot::Sender<Refusal>,
}

impl ConsumerStream for InboxStream {
    fn outbox(&self) -> &StreamOutbox<ConsumeReply> {
        &self.outbox
    }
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
        outbox: Arc<StreamOutbox<ConsumeReply>>,
    ) -> Result<(u64, oneshot::Receiver<Refusal>), Refusal> {
        if self.has_ended {
            return Err(gone());
        }
        let (id, limits) = (self.shared.core.random.u64(), &self.shared.core.config.limits);
        let claims = self.consumers.claims(&self.dispatcher, spec, limits)?;
        if self.consumers.excluding(&self.dispatcher, spec).is_some() {
            let message =
                "an exclusive consumer cannot share the inbox with another: close that one first";
            return Err(Refusal::new(Reason::ConsumerExists, message));
        }
        let attached = self.consumers.attach(&mut self.dispatcher, id, spec, &claims, limits);
        let opened = attached.map_err(|refused| {
            let is_taken = matches!(refused, AttachRefused::Taken(_));
            let reason = if is_taken { Reason::ConsumerExists } else { Reason::TooManyConsumers };
            Refusal::new(reason, refused.to_string())
        })?;
        outbox.reply(Reply::Opened(ConsumeOpened {
            mark_delete_next: self.dispatcher.backlog().mark_delete(),
            settings: Some(self.settings.clone()),
            queue: if_set(&self.rules),
            inbox: address.to_string(),
            ..opened
        }));
        let (end, ended) = oneshot::channel();
        self.consumers.insert(id, spec, InboxStream { outbox, end });
        Ok((id, ended))
    }

    /// Removes a consumer. Unless it has left `cleanly`, it may come back for its messages.
    pub(super) fn detach(&mut self, id: u64, cleanly: bool) {
        self.consumers.take_back_unsent(&mut self.dispatcher, id);
        if self.consumers.is_consuming(id) {
            self.used = Instant::now();
        }
        if self.consumers.remove(&id).is_some() {
            self.dispatcher.detach(id, cleanly);
        }
    }

    /// Handles a frame that leaves the stream open.
    ///
    /// # Errors
    /// UNEXPECTED_FRAME.
    pub(super) fn frame(&mut self, id: u64, frame: Option<Frame>) -> Result<(), Refusal> {
        let Some(stream) = self.consumers.get(&id) else { return Ok(()) };
        match frame {
            Some(Frame::Credit(Credit { messages, bytes })) => {
                self.dispatcher.on_credit(id, messages, bytes)
            }
            Some(Frame::Ping(ping)) => stream.outbox.reply(Reply::Pong(ping)),
            Some(Frame::Flush(_)) => {}
            Some(Frame::Settle(settle)) => {
                let token = settle.token;
                let reply = match self.settle(id, settle) {
                    Ok(()) => {
                        Reply::Settled(Settled { token, mark_delete_next: self.log.mark_delete() })
                    }
                    Err(refusal) => {
                        self.shared.core.metrics.refuse(refusal.reason);
                        Reply::SettleRefused(refusal.settle_refused(token))
                    }
                };
                self.consumers.reply(id, reply);
            }
            Some(Frame::Stop(_)) => {
                self.used = Instant::now();
                self.consumers.stop(&mut self.dispatcher, id);
                self.consumers.reply(id, Reply::Stopped(Stopped {}));
            }
            Some(Frame::Take(_))
                if self.consumers.take_one(&mut self.dispatcher, id, Instant::now()) => {}
            _ => {
                let message = "the frame is unknown, a second open frame, or a Take before Stop or beside another";
                return Err(Refusal::new(Reason::UnexpectedFrame, message));
            }
        }
        Ok(())
    }

    /// Answers each `Take` that has got its message, or for which no read will find one.
    pub(super) fn answer_takers(&mut self) {
        // Dead letters that are being retried may hold deliveries up for ever.
        let is_busy = |_| self.reads_pending > 0 || *self.is_routing.borrow();
        if self.consumers.answer_takes(&mut self.dispatcher, is_busy) {
            self.used = Instant::now();
        }
    }

    /// Returns when the settle is recorded, so that its answer precedes the deliveries that it causes.
    fn settle(&mut self, id: u64, settle: Settle) -> Result<(), Refusal> {
        if !settle.txn.is_empty() {
            return Err(Refusal::request("an inbox's messages cannot be settled in a transaction"));
        }
        let wanted =
            SettleCommand::parse(settle, self.shared.core.config.limits.settle_ranges_max)?;
        let who = self.consumers.presented(&self.dispatcher, &wanted.handle, Some(id))?;
        let frees_memory = matches!(
            wanted.verb,
            SettleVerb::Accept { .. } | SettleVerb::UpTo { .. } | SettleVerb::Reject { .. }
        );
        let decided =
            self.dispatcher.settle(who, wanted.verb).map_err(|refused| refusal(&refused))?;
        self.full_since.take_if(|_| frees_memory);
        if let SettleDecision::Recorded(record) = decided {
            self.run_until(Some(record));
        }
        Ok(())
    }

    /// Carries out an action of the dispatcher that is for a consumer.
    pub(super) fn notify(&mut self, action: DispatcherAction<Queued>) {
        match action {
            DispatcherAction::Deliver(mut delivery) => {
                for message in self.consumers.messages(&self.dispatcher, &mut delivery, false) {
                    self.consumers.deliver(&mut self.dispatcher, delivery.consumer, message, None);
                }
            }
            DispatcherAction::Revoke { consumer, attempt, seeks, runs } => {
                self.consumers.revoke(consumer, attempt, seeks, runs);
            }
            DispatcherAction::Assign { consumer, active, epoch } => {
                self.consumers.reply(consumer, Reply::Assigned(Assigned { active, epoch }));
            }
            DispatcherAction::Replaced { consumer } => {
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
        let length = self.dispatcher.backlog().length();
        (length.messages, length.held, self.consumers.count_consuming())
    }

    pub(super) fn idle_for(&self) -> Option<Duration> {
        (self.consumers.count_consuming() == 0).then(|| self.used.elapsed())
    }
}
