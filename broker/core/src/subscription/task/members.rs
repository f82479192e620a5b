//! The streams of consumers.

use std::{collections::BTreeMap, task::Poll};

use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture};
use geminga_proto::{
    reason::Reason,
    v1::{ConsumeFrame, ConsumeOpened, ConsumeReply, GoAway, Home, Roam, consume_reply::Reply},
};

use super::{
    super::{
        consumers::opened,
        handle::{Handle, Signer},
    },
    Dispatcher,
    inbox::{Source, SourceWaker},
    lives::Ending,
};
use crate::{
    catalog::queue_settings::if_set,
    dispatchers::{Answer, Attach, Frames},
    errors::Refusal,
    listener::{Life, Outbox},
};
use geminga_dispatcher::{AttachRefused, Kind};

/// A consumer's stream.
pub(super) struct Member {
    pub(super) outbox: Outbox<ConsumeReply>,
    ended: Answer<()>,
    pub(super) outbox_waker: SourceWaker,
    /// None after the last frame.
    frames: Option<Frames>,
    frames_waker: SourceWaker,
    /// The frames are not read until [`Self::resume`].
    is_paused: bool,
    /// An ack in a transaction waits, and the later frames with it.
    pub(super) waits_for_ack: bool,
    pub(super) principal: String,
    /// It has sent `Stop`.
    pub(super) is_stopped: bool,
    pub(super) as_queue: bool,
    /// The frames that were read since the outbox last had free space.
    read_while_full: usize,
    /// Settles that were not answered yet.
    pub(super) settles: usize,
    pub(super) ending: Option<Ending>,
    pub(super) life: Life,
    /// The encoded handles, by seeks and attempt.
    handles: BTreeMap<(u8, u32), Bytes>,
}

/// Encoded handles that are kept for each consumer.
const HANDLES_MAX: usize = 16;

impl Member {
    pub(super) fn push(&self, reply: Reply) {
        self.outbox.reply(reply);
    }

    fn encoded(&mut self, signer: &Signer, handle: Handle) -> Bytes {
        if let Some(made) = self.handles.get(&(handle.seeks, handle.attempt)) {
            return made.clone();
        }
        let made = signer.encode(handle);
        if self.handles.len() >= HANDLES_MAX {
            self.handles.clear();
        }
        self.handles.insert((handle.seeks, handle.attempt), made.clone());
        made
    }

    pub(super) fn drained(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.outbox.drained())
    }

    /// The attempt of a handle that this stream got since the last seek, if it is still kept. This saves computing its signature.
    pub(super) fn attempt_of(&self, handle: &[u8], seeks: u8) -> Option<u32> {
        let found = self.handles.iter().find(|(of, made)| of.0 == seeks && made[..] == *handle);
        found.map(|(of, _)| of.1)
    }

    /// The next frame, or the end of the frames, if either has come. A consumer is paused while it has too many settles in flight,
    /// or has sent as many frames without reading its replies. So it blocks only itself, and its replies take bounded memory.
    pub(super) fn poll_frame(
        &mut self,
        settles_max: usize,
    ) -> Option<Option<Result<ConsumeFrame, Refusal>>> {
        self.is_paused =
            self.waits_for_ack || self.settles.max(self.read_while_full) >= settles_max;
        let listens =
            !self.is_paused && !matches!(self.ending, Some(Ending::TimeOver | Ending::Moved));
        let frames = self.frames.as_mut().filter(|_| listens);
        let frame = self.frames_waker.poll(|context| {
            frames.map_or(Poll::Pending, |frames| frames.poll_next_unpin(context))
        })?;
        if !matches!(frame, Some(Ok(_))) {
            self.frames = None;
        }
        self.read_while_full = if self.outbox.is_open() { 0 } else { self.read_while_full + 1 };
        Some(frame)
    }

    /// Checks again whether a paused consumer's frames may be read.
    pub(super) fn resume(&self) {
        if self.is_paused {
            self.frames_waker.wake();
        }
    }
}

impl Dispatcher {
    pub(super) fn attach(&mut self, attach: Attach) {
        let Attach { spec, principal, life, layout_epoch, segments, frames, outbox, ended } =
            attach;
        if outbox.is_gone() {
            // The client left while its stream was handed over: it must not replace another consumer.
            let _gone = ended.send(Ok(()));
            return;
        }
        let consumer = self.shared.random.u64();
        let attached = self
            .refuse_beside_external()
            .and_then(|()| self.check_alone(&spec))
            .and_then(|()| self.admit(&spec))
            .and_then(|()| {
                let (epoch, seeks) = (self.segment.epoch(), self.core.seeks());
                spec.claims(&self.shared.config.limits, |handle| {
                    self.signer.check(handle, self.id, epoch, seeks)
                })
            })
            .and_then(|claims| {
                let name = spec.name_in(&self.core, consumer);
                self.core.on_segments(segments);
                let replaced = self.replaced_by(&spec.acks, &principal)?;
                if let Some(earlier) = replaced.or_else(|| self.core.named(&name)) {
                    self.take_back_unsent(earlier);
                    self.affinity.leave(earlier);
                }
                let attached = spec.attach(&mut self.core, consumer, &name, &claims);
                attached.map_err(|refused| match refused {
                    AttachRefused::Taken(by) => {
                        let message = format!("the subscription is consumed by {by:?}");
                        Refusal::new(Reason::ConsumerExists, message).with("consumer", by)
                    }
                    AttachRefused::TooMany(_) => self.too_many_consumers(),
                })
            });
        let attached = match attached {
            Ok(attached) => attached,
            Err(refusal) => {
                outbox.finish(Err(refusal.clone()));
                let _gone = ended.send(Err(refusal));
                return;
            }
        };
        self.has_queue_consumers |= spec.as_queue;
        if spec.alone && !spec.stopped {
            self.alone = Some(consumer);
        }
        self.adopt();
        let stays_home = spec.home != Home::Unspecified
            && matches!(self.core.kind(), Kind::Shared | Kind::KeyShared)
            && !self.affinity.join(consumer, segments, spec.home == Home::Stayed);
        let member = Member {
            outbox,
            ended,
            frames: Some(frames),
            frames_waker: self.inbox.source(Source::Frames(consumer)),
            outbox_waker: self.inbox.urgent_source(Source::Outbox(consumer)),
            is_paused: false,
            waits_for_ack: false,
            is_stopped: spec.stopped,
            as_queue: spec.as_queue,
            principal,
            read_while_full: 0,
            settles: 0,
            ending: None,
            life,
            handles: BTreeMap::new(),
        };
        member.outbox.register(member.outbox_waker.waker().clone());
        let handle =
            |attempt| self.signer.encode(self.handle(consumer, attempt, self.core.seeks()));
        member.push(Reply::Opened(ConsumeOpened {
            mark_delete_next: self.core.mark_delete(),
            layout_epoch,
            epoch: self.segment.epoch().0,
            settings: Some(self.settings.clone()),
            queue: if_set(&self.queue),
            stays_home,
            instance: if self.mode.takes_whole_batches() { consumer } else { 0 },
            ..opened(attached, &self.shared.config.limits, handle)
        }));
        self.lives.extend(member.life.next().map(|at| (at, consumer)));
        self.members.insert(consumer, member);
    }

    /// Consumers that stayed on their home segment replace floating consumers that are gone.
    pub(super) fn send_floating(&mut self) {
        while let Some(consumer) = self.affinity.next_floating(self.passed_ms) {
            if let Some(member) = self.members.get(&consumer) {
                member.push(Reply::Roam(Roam {}));
            }
        }
    }

    pub(super) fn too_many_consumers(&self) -> Refusal {
        let message = "the subscription has consumers on this segment";
        self.consumers_max.reached(Reason::TooManyConsumers, "consumers_max", message)
    }

    fn handle(&self, consumer: u64, attempt: u32, seeks: u8) -> Handle {
        Handle { epoch: self.segment.epoch(), subscription: self.id, consumer, attempt, seeks }
    }

    /// The encoded handle for what a consumer gets under an attempt.
    pub(super) fn encoded_handle(&mut self, consumer: u64, attempt: u32, seeks: u8) -> Bytes {
        let handle = self.handle(consumer, attempt, seeks);
        match self.members.get_mut(&consumer) {
            Some(member) => member.encoded(&self.signer, handle),
            None => self.signer.encode(handle),
        }
    }

    /// The broker stops: each stream ends once the settles that it has sent are answered.
    pub(super) fn send_all_away(&mut self, go_away: &GoAway) {
        for consumer in self.members.keys().copied().collect::<Vec<_>>() {
            self.take_back_unsent(consumer);
            self.ends(consumer, Ending::TimeOver);
        }
        for member in self.members.values() {
            member.push(Reply::GoAway(go_away.clone()));
        }
    }

    /// The consumer's outbox has opened, or its client has left.
    pub(super) fn look_at_outbox(&mut self, consumer: u64) {
        let Some(member) = self.members.get_mut(&consumer) else { return };
        if !member.outbox.is_gone() {
            member.read_while_full = 0;
            member.resume();
            return self.core.on_outbox(consumer, member.outbox.is_open());
        }
        if member.ending == Some(Ending::HalfClosed) && member.outbox.has_ended() {
            self.core.detach(consumer, true);
        } else {
            if !member.outbox.is_cut() {
                self.take_last_frames(consumer);
            }
            self.lose(consumer);
        }
        self.finish(consumer, Ok(()));
    }

    /// A consumer's stream broke; the consumer may come back.
    pub(super) fn lose(&mut self, consumer: u64) {
        self.take_back_unsent(consumer);
        self.core.detach(consumer, false);
    }

    pub(super) fn take_back_unsent(&mut self, consumer: u64) {
        let Some(member) = self.members.get(&consumer) else { return };
        member.outbox.take_back_unsent(&mut self.core, consumer);
    }

    /// Ends a consumer's stream with this result.
    pub(super) fn finish(&mut self, consumer: u64, result: Result<(), Refusal>) {
        if let Some(member) = self.members.remove(&consumer) {
            if let Some(at) = member.life.next() {
                self.lives.remove(&(at, consumer));
            }
            self.leavers.remove(&consumer);
            self.affinity.leave(consumer);
            member.outbox.finish(result.clone());
            let _gone = member.ended.send(result);
        }
    }

    /// Ends all streams and calls for this reason.
    pub(super) fn end(&mut self, why: &Refusal) {
        let all: Vec<u64> = self.members.keys().copied().collect();
        for consumer in all {
            self.core.detach(consumer, false);
            self.finish(consumer, Err(why.clone()));
        }
        self.end_pulls(why);
        self.waiters.end(why);
        self.splits.end(why);
        for (_, to) in std::mem::take(&mut self.answers) {
            self.answer(to, Err(why.clone()));
        }
    }
}
