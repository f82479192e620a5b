//! The streams of consumers.

use std::{pin::pin, task::Poll};

use futures::{StreamExt, future::BoxFuture};
use geminga_base::errors::Refusal;
use geminga_catalog::queue_settings::if_set;
use geminga_connections::listener::{StreamLiveness, StreamOutbox};
use geminga_dispatcher::{AttachRefused, DispatchKind, DispatcherSettings};
use geminga_ownership::dispatchers::{AttachRequest, CommandReply, ConsumeFrames, ConsumerSpec};
use geminga_proto::{
    reason::Reason,
    v1::{ConsumeFrame, ConsumeOpened, ConsumeReply, GoAway, Home, Roam, consume_reply::Reply},
};
use tokio::task::coop::unconstrained;

use super::{
    DispatcherTask,
    inbox::{Source, SourceWaker},
    lives::Ending,
};
use crate::consumers::ConsumerStream;

/// This many times more workers float than other consumers, because an idle feed holds no messages and needs no client connection.
const FLOATING_FEEDS: u32 = 8;

/// A consumer's stream.
pub(super) struct Member {
    /// Distinguishes the streams of a feed, so that none gets the answers of an earlier one.
    pub(super) stream: u64,
    pub(super) is_feed: bool,
    pub(super) outbox: StreamOutbox<ConsumeReply>,
    ended: CommandReply<()>,
    pub(super) outbox_waker: SourceWaker,
    /// None after the last frame.
    frames: Option<ConsumeFrames>,
    frames_waker: SourceWaker,
    /// The frames are not read until [`Self::resume`].
    is_paused: bool,
    /// An ack in a transaction waits, and the later frames with it.
    pub(super) waits_for_ack: bool,
    pub(super) principal: String,
    /// The frames that were read since the outbox last had free space.
    read_while_full: usize,
    /// Settles that were not answered yet.
    pub(super) settles: usize,
    pub(super) ending: Option<Ending>,
    pub(super) life: StreamLiveness,
}

impl ConsumerStream for Member {
    fn outbox(&self) -> &StreamOutbox<ConsumeReply> {
        &self.outbox
    }

    fn is_ending(&self) -> bool {
        self.ending.is_some()
    }
}

impl Member {
    pub(super) fn push(&self, reply: Reply) {
        self.outbox.reply(reply);
    }

    pub(super) fn drained(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.outbox.drained())
    }

    pub(super) fn is_client_behind(&self) -> bool {
        self.outbox.is_client_behind()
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
        // Other dispatchers may have used up the task's budget, and a client's last frames are read only once.
        let frame = self.frames_waker.poll(|context| {
            frames.map_or(Poll::Pending, |frames| pin!(unconstrained(frames.next())).poll(context))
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

impl DispatcherTask {
    pub(super) fn attach(&mut self, attach: AttachRequest) {
        let AttachRequest { spec, principal, life, layout_epoch, segments, frames, outbox, ended } =
            attach;
        if outbox.is_gone() {
            // The client left while its stream was handed over: it must not replace another consumer.
            let _gone = ended.send(Ok(()));
            return;
        }
        let (stream, is_feed) = (self.shared.core.random.u64(), spec.feed.is_some());
        let consumer = self.members.feed_id(&spec, &principal).unwrap_or(stream);
        let opened = match self.attach_to_dispatcher(consumer, &spec, &principal, segments) {
            Ok(opened) => opened,
            Err(refusal) => {
                outbox.finish(Err(refusal.clone()));
                let _gone = ended.send(Err(refusal));
                return;
            }
        };
        if is_feed {
            self.finish(consumer, Err(outdated()));
        }
        self.adopt();
        let homes = if is_feed { segments.div_ceil(FLOATING_FEEDS) } else { segments };
        let stays_home = spec.home != Home::Unspecified
            && matches!(self.dispatcher.kind(), DispatchKind::Shared | DispatchKind::KeyShared)
            && !self.affinity.join(consumer, homes, spec.home == Home::Stayed);
        let member = Member {
            stream,
            is_feed,
            outbox,
            ended,
            frames: Some(frames),
            frames_waker: self.inbox.source(Source::Frames(consumer)),
            outbox_waker: self.inbox.urgent_source(Source::Outbox(consumer)),
            is_paused: false,
            waits_for_ack: false,
            principal,
            read_while_full: 0,
            settles: 0,
            ending: None,
            life,
        };
        member.outbox.register(member.outbox_waker.waker().clone());
        member.push(Reply::Opened(ConsumeOpened {
            mark_delete_next: self.dispatcher.backlog().mark_delete(),
            layout_epoch,
            settings: Some(self.settings.clone()),
            // Clients that asked for queue settings take their absence for a broker that is too old.
            queue: if_set(&self.queue)
                .or_else(|| (!spec.warning.is_empty()).then(Default::default)),
            warning: spec.warning.clone(),
            stays_home,
            instance: if self.mode.takes_whole_batches() { consumer } else { 0 },
            ..opened
        }));
        self.lives.extend(member.life.next().map(|at| (at, consumer)));
        self.members.insert(consumer, &spec, member);
    }

    fn attach_to_dispatcher(
        &mut self,
        consumer: u64,
        spec: &ConsumerSpec,
        principal: &str,
        segments: u32,
    ) -> Result<ConsumeOpened, Refusal> {
        self.refuse_beside_external()?;
        self.check_isolation(true)?;
        if self.must_yield(spec) {
            return Err(taken(&spec.name));
        }
        if let Some(others) = self.members.excluding(&self.dispatcher, spec) {
            let message = format!("subscription {} has {others}", self.name);
            return Err(Refusal::new(Reason::ConsumerExists, message));
        }
        self.admit(spec)?;
        let limits = &self.shared.core.config.limits;
        let claims = self.members.claims(&self.dispatcher, spec, limits)?;
        self.dispatcher
            .configure(DispatcherSettings { segments: Some(segments), ..Default::default() });
        self.check_replaced(&spec.acks, principal)?;
        let earlier = crate::consumers::replaced_in(spec, &self.dispatcher);
        let fits = self.dispatcher.check_key_slots(spec.key_slots.as_ref(), earlier);
        fits.map_err(|refused| crate::sticky::refusal(&refused))?;
        if let Some(earlier) = earlier.filter(|earlier| *earlier != consumer) {
            self.affinity.leave(earlier);
        }
        let attached = self.members.attach(&mut self.dispatcher, consumer, spec, &claims, limits);
        attached.map_err(|refused| match refused {
            AttachRefused::Taken(by) => taken(&by),
            AttachRefused::TooMany(_) => self.too_many_consumers(),
            AttachRefused::Outdated => outdated(),
        })
    }

    /// Whether this is the feed of an unused worker, and the stream with its name may be that worker's successor (WK7).
    fn must_yield(&self, spec: &ConsumerSpec) -> bool {
        spec.feed.is_some_and(|feed| feed.yields)
            && crate::consumers::replaced_in(spec, &self.dispatcher)
                .and_then(|earlier| self.members.get(&earlier))
                .is_some_and(|member| !member.is_feed)
    }

    /// Consumers that stayed on their home segment replace floating consumers that are gone.
    pub(super) fn send_floating(&mut self) {
        while let Some(consumer) = self.affinity.next_floating(self.passed_ms) {
            self.members.reply(consumer, Reply::Roam(Roam {}));
        }
    }

    pub(super) fn too_many_consumers(&self) -> Refusal {
        let message = "the subscription has consumers on this segment";
        self.consumers_max.reached(Reason::TooManyConsumers, "consumers_max", message)
    }

    /// The broker stops: each stream ends once the settles that it has sent are answered.
    pub(super) fn send_all_away(&mut self, go_away: &GoAway) {
        for consumer in self.members.ids() {
            self.members.take_back_unsent(&mut self.dispatcher, consumer);
            self.ends(consumer, Ending::TimeOver);
        }
        for member in self.members.streams() {
            member.push(Reply::GoAway(go_away.clone()));
        }
    }

    /// The consumer's outbox has opened, or its client has left.
    pub(super) fn look_at_outbox(&mut self, consumer: u64) {
        let Some(member) = self.members.get_mut(&consumer) else { return };
        if !member.outbox.is_gone() {
            member.read_while_full = 0;
            member.resume();
            return self.dispatcher.on_outbox(consumer, member.outbox.is_open());
        }
        if member.ending == Some(Ending::HalfClosed) && member.outbox.has_ended() {
            self.dispatcher.detach(consumer, true);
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
        self.members.take_back_unsent(&mut self.dispatcher, consumer);
        self.dispatcher.detach(consumer, false);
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
        for consumer in self.members.ids() {
            self.dispatcher.detach(consumer, false);
            self.finish(consumer, Err(why.clone()));
        }
        self.end_pulls(why);
        for (_, answer) in self.counts.drain(..) {
            let _gone = answer.send(Err(why.clone()));
        }
        self.splits.end(why);
        for (_, to) in std::mem::take(&mut self.answers) {
            self.answer(to, Err(why.clone()));
        }
    }
}

fn taken(by: &str) -> Refusal {
    let message = format!("the subscription is consumed by {by:?}");
    Refusal::new(Reason::ConsumerExists, message).with("consumer", by)
}

fn outdated() -> Refusal {
    Refusal::new(Reason::ConsumerReplaced, AttachRefused::Outdated.to_string())
}
