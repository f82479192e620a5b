//! The consume streams of one worker. Each is served here or relayed, and is opened again when it ends.

use std::{
    mem::replace,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use geminga_base::errors::Refusal;
use geminga_core::Session;
use geminga_ownership::dispatchers;
use geminga_proto::{
    Feature,
    reason::Reason,
    v1::{
        ConsumeFrame, ConsumeOpened, Home, OpenConsume, consume_frame::Frame, consume_reply::Reply,
    },
};
use geminga_runtime::{
    backoff::Backoff,
    waits::{SourceWaker, WakeQueue},
};
use geminga_subscriptions::{LocalConsume, Subscriptions};
use tokio::time::sleep;

use crate::worker::{Phase, Worker};

/// A stream that has lasted this long is replaced without a pause.
const PAUSE_MAX: Duration = Duration::from_secs(1);

type FeedStream = LocalConsume<()>;
type Opening = Result<(FeedStream, ConsumeOpened), Refusal>;

enum Link {
    Closed,
    Opening(BoxFuture<'static, Opening>),
    Open(FeedStream),
}

struct Feed {
    link: Link,
    waker: SourceWaker<usize>,
    backoff: Backoff,
    /// The stream is replaced as soon as its settles are answered.
    is_old: bool,
    has_opened: bool,
    /// Its present attempt to open replaces a stream that had the worker's name before the worker.
    is_replacing: bool,
    /// That of its stream's owner.
    feature_level: u32,
    /// The attempts to open it.
    opens: u32,
    /// The lasting refusal that keeps it closed.
    failed_for: Option<Refusal>,
}

pub(super) struct Feeds {
    subscriptions: Arc<Subscriptions>,
    session: Session,
    /// The fields that all open frames share.
    template: OpenConsume,
    all: Vec<Feed>,
    woken: WakeQueue<usize>,
    /// The segment whose owner decides whether the worker consumes the others too.
    home: usize,
    is_floating: bool,
    /// The worker's open frame is answered.
    is_answered: bool,
    /// The first answer to an open frame.
    pub opened: Option<ConsumeOpened>,
    pub last_refusal: Option<Refusal>,
}

impl Feeds {
    pub(crate) fn new(
        subscriptions: Arc<Subscriptions>,
        session: Session,
        template: OpenConsume,
        home: usize,
    ) -> Self {
        let (all, woken) = Default::default();
        Self {
            subscriptions,
            session,
            template,
            all,
            woken,
            home,
            is_floating: false,
            is_answered: false,
            opened: None,
            last_refusal: None,
        }
    }

    pub(super) fn grow(&mut self, segments: usize, worker: &mut Worker) {
        worker.grow(segments);
        for segment in self.all.len()..segments {
            self.all.push(Feed {
                link: Link::Closed,
                waker: self.woken.source(segment),
                backoff: Backoff::new(Duration::from_millis(50), PAUSE_MAX),
                is_old: false,
                has_opened: false,
                is_replacing: false,
                feature_level: 0,
                opens: 0,
                failed_for: None,
            });
            if self.is_floating || segment == self.home {
                worker.needed.insert(segment);
            }
        }
    }

    pub(super) fn float(&mut self, worker: &mut Worker) {
        if !replace(&mut self.is_floating, true) {
            worker.needed.extend(0..self.all.len());
        }
    }

    pub(super) fn has_opened_home(&self) -> bool {
        self.all[self.home].has_opened
    }

    pub(super) fn is_any_opening(&self) -> bool {
        self.all.iter().any(|feed| matches!(feed.link, Link::Opening(_)))
    }

    /// The answer to the worker's open frame waits for such a feed, which could otherwise replace the client's next stream (WK7).
    pub(super) fn is_any_replacing(&self) -> bool {
        self.all.iter().any(|feed| feed.is_replacing && matches!(feed.link, Link::Opening(_)))
    }

    /// The refusal of a segment that another consumer has.
    pub(super) fn rival(&self) -> Option<&Refusal> {
        let mut refusals = self.all.iter().filter_map(|feed| feed.failed_for.as_ref());
        refusals.find(|refusal| refusal.reason == Reason::ConsumerExists)
    }

    /// No later stream creates the subscription, which may have been deleted by then.
    pub(super) fn on_answered(&mut self) {
        self.is_answered = true;
        self.template.create_at = None;
    }

    /// Whether nothing is left to do for a worker whose stream ends.
    pub(super) fn have_ended(&self, worker: &Worker) -> bool {
        self.all.iter().enumerate().all(|(segment, feed)| match feed.link {
            Link::Closed => true,
            Link::Opening(_) => !is_wanted(segment, worker),
            Link::Open(_) => worker.phase() == Phase::Moving && !worker.awaits_answers(segment),
        })
    }

    /// Carries out the worker's output for the feeds.
    pub(super) fn send(&mut self, worker: &mut Worker) {
        while let Some(segment) = worker.needed.pop_first() {
            if matches!(self.all[segment].link, Link::Closed) {
                self.open(segment, Duration::ZERO, worker);
            }
        }
        for (segment, frame) in worker.frames.drain(..) {
            let Feed { link, feature_level, .. } = &self.all[segment];
            // An older owner would end the stream.
            let is_known = !matches!(frame, Frame::Stalled(_))
                || *feature_level >= Feature::StalledWorkers.level();
            if let Link::Open(stream) = link
                && is_known
            {
                stream.send(ConsumeFrame { frame: Some(frame) }, None);
            }
        }
    }

    fn open(&mut self, segment: usize, pause: Duration, worker: &mut Worker) {
        let feed = &mut self.all[segment];
        let old = match replace(&mut feed.link, Link::Closed) {
            Link::Open(stream) => Some(stream),
            Link::Closed | Link::Opening(_) => None,
        };
        worker.on_closed(segment);
        if !is_wanted(segment, worker) {
            return;
        }
        let mut open = OpenConsume {
            segment: segment as u32,
            claims: worker.claims(segment),
            ..self.template.clone()
        };
        open.claims.truncate(self.session.config().limits.claims_max);
        open.resumes |= feed.has_opened;
        feed.opens = feed.opens.saturating_add(1);
        if let Some(fields) = &mut open.feed {
            fields.stream_number = feed_stream_number(fields.stream_number, feed.opens);
            fields.stalled = worker.is_stalled();
            fields.yields = !feed.is_replacing && !worker.has_asked();
        }
        if segment == self.home {
            open.set_home(if feed.has_opened && !self.is_floating {
                Home::Stayed
            } else {
                Home::ReadyToRoam
            });
        }
        let (subscriptions, session) = (Arc::clone(&self.subscriptions), self.session.clone());
        feed.link = Link::Opening(Box::pin(async move {
            // It stays open until then, or a temporary subscription would be without a consumer.
            let _old = old;
            if !pause.is_zero() {
                sleep(pause).await;
            }
            FeedStream::open_consume(&subscriptions, &session, &open).await
        }));
        feed.waker.wake();
    }

    /// Polls one feed that has woken, and passes its event to the worker.
    ///
    /// # Errors
    /// A refusal that ends the worker's stream.
    pub(super) fn poll_one(
        &mut self,
        context: &Context<'_>,
        worker: &mut Worker,
    ) -> Poll<Result<(), Refusal>> {
        let Some(segment) = self.woken.next(context.waker()) else { return Poll::Pending };
        let Feed { link, waker, .. } = &mut self.all[segment];
        let result = match link {
            Link::Closed => {
                waker.reset();
                None
            }
            Link::Opening(opening) => {
                let polled = waker.poll(|context| opening.poll_unpin(context));
                polled.map(|opening| self.on_opened(segment, opening, worker))
            }
            Link::Open(stream) => {
                let polled = waker.poll(|context| stream.poll_reply(context));
                polled.map(|reply| reply.map(|reply| self.on_reply(segment, reply.reply, worker)))
            }
        };
        Poll::Ready(match result {
            Some(Err(refusal)) => self.on_ended(segment, refusal, worker),
            _ => Ok(()),
        })
    }

    fn on_opened(
        &mut self,
        segment: usize,
        opening: Opening,
        worker: &mut Worker,
    ) -> Result<(), Refusal> {
        let (stream, opened) = opening?;
        let feed = &mut self.all[segment];
        (feed.link, feed.is_old, feed.has_opened) = (Link::Open(stream), false, true);
        feed.is_replacing = false;
        feed.feature_level = opened.feature_level;
        feed.failed_for.take_if(|refusal| refusal.reason == Reason::ConsumerExists);
        if let Some(Ok(policy)) = opened.settings.as_ref().map(dispatchers::policy) {
            worker.on_settings(policy);
        }
        worker.on_opened(segment, &opened.granted);
        if segment == self.home && !opened.stays_home {
            self.float(worker);
        }
        self.opened.get_or_insert(ConsumeOpened { granted: Vec::new(), ..opened });
        Ok(())
    }

    fn on_reply(&mut self, segment: usize, reply: Option<Reply>, worker: &mut Worker) {
        self.all[segment].is_old |= matches!(reply, Some(Reply::GoAway(_)));
        match reply {
            Some(Reply::Roam(_)) => self.float(worker),
            Some(reply) => worker.on_reply(segment, reply),
            None => {}
        }
        if self.all[segment].is_old && !worker.awaits_answers(segment) {
            self.reopen(segment, worker);
        }
    }

    fn on_ended(
        &mut self,
        segment: usize,
        refusal: Refusal,
        worker: &mut Worker,
    ) -> Result<(), Refusal> {
        let has_yielded = refusal.reason == Reason::ConsumerExists
            && refusal.fact("consumer") == Some(self.template.consumer_name.as_str());
        // Before the answer, a stream with the worker's name cannot be its successor.
        self.all[segment].is_replacing = has_yielded && !self.is_answered;
        match refusal.reason {
            _ if has_yielded || !is_wanted(segment, worker) => {}
            // The first segment decides between rivals, and the loser leaves the others.
            Reason::ConsumerExists if segment == 0 || !self.is_floating => return Err(refusal),
            // A segment that cannot be read must not stop the others.
            reason @ (Reason::ConsumerExists | Reason::ReadDamaged | Reason::NewerVersion) => {
                let before = self.all[segment].failed_for.replace(refusal.clone());
                if before.is_none_or(|before| before.reason != reason) {
                    tracing::warn!(segment, %refusal, "a worker gets no jobs of a segment; will retry");
                }
            }
            // The claims predate a restore, or belong to an earlier subscription of this name. The client learns only of the revocation.
            Reason::InvalidHandle => {
                worker.revoke_all(segment);
                self.reopen(segment, worker);
                return Ok(());
            }
            // The owner may not know the latest layout yet.
            reason if reason == Reason::SegmentNotFound || refusal.is_transient() => {
                tracing::debug!(segment, %refusal, "a worker's feed has ended; opening it again");
            }
            _ => return Err(refusal),
        }
        self.last_refusal = Some(refusal);
        self.reopen(segment, worker);
        Ok(())
    }

    fn reopen(&mut self, segment: usize, worker: &mut Worker) {
        let feed = &mut self.all[segment];
        let pause = match &feed.link {
            Link::Open(stream) if stream.opened_at.elapsed() >= PAUSE_MAX => {
                feed.backoff.reset();
                Duration::ZERO
            }
            _ => feed.backoff.next_pause(),
        };
        self.open(segment, pause, worker);
    }
}

/// Rises with each attempt to open a feed, so that a delayed one cannot replace a later one.
fn feed_stream_number(of_worker: u64, opens: u32) -> u64 {
    (of_worker << u32::BITS) | u64::from(opens)
}

fn is_wanted(segment: usize, worker: &Worker) -> bool {
    match worker.phase() {
        Phase::Working | Phase::Stopping => true,
        Phase::Leaving => worker.has_settles(segment),
        Phase::Lost | Phase::Moving => false,
    }
}

#[cfg(test)]
mod tests {
    use super::feed_stream_number;

    #[test]
    fn a_feeds_streams_are_ordered_by_the_workers_stream_and_then_by_attempt() {
        assert!(feed_stream_number(1, 1) < feed_stream_number(1, 2));
        assert!(feed_stream_number(1, u32::MAX) < feed_stream_number(2, 1));
    }
}
