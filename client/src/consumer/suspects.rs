//! Hands out suspects: messages that were held when a consumer was lost (L7).
//!
//! The server learns of each one before the application gets it, so that a crash counts only for started messages. A suspect that
//! was in work during a crash is also *isolated*: it waits until the process has settled its other messages, and no consumer of the
//! process hands out another until it is settled. Both waits end after the time that the server names, because the application may
//! be collecting a batch.

use std::{
    future::Future,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    time::{Instant, Sleep, sleep_until},
};

use super::handover::Settling;

/// The application gets a suspect after this time even if the server has not answered the report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which a waiting consumer checks for its turn. Waits are rare, so other messages pay for no wake-up.
const CHECK_EVERY: Duration = Duration::from_millis(5);
/// Longer isolations apply only to consumers with a longer processing time. They would stall an application that collects batches.
const ISOLATION_MAX: Duration = Duration::from_secs(300);

/// A crash ends all clients of a process, so they share this state.
static ISOLATION: Isolation = Isolation {
    in_work: AtomicUsize::new(0),
    turns: AtomicUsize::new(0),
    state: Mutex::new(State { turn: 0, closed: None, waived: None }),
};

struct Isolation {
    /// Messages that the application has received and neither settled nor dropped.
    in_work: AtomicUsize,
    /// The turns that exist, including those that have timed out.
    turns: AtomicUsize,
    state: Mutex<State>,
}

struct State {
    /// The number of the latest turn.
    turn: u64,
    /// The length and the end of the current isolation.
    closed: Option<(Duration, Instant)>,
    /// An isolation of this length has timed out. Until this time, no other one of at most that length waits for messages in work.
    waived: Option<(Duration, Instant)>,
}

impl State {
    fn is_open(&mut self, now: Instant) -> bool {
        if let Some((length, _)) = self.closed.filter(|(_, until)| *until <= now) {
            self.waived = Some((length, now + length));
            self.closed = None;
        }
        self.closed.is_none()
    }
}

/// Whether a suspect may be isolated at present.
pub(super) fn is_any_isolated() -> bool {
    ISOLATION.turns.load(SeqCst) > 0
}

/// The right of one suspect to be the only message in work. Dropping it ends the isolation.
#[derive(Debug)]
pub(super) struct Turn {
    number: u64,
    length: Duration,
    /// Once handed out, the suspect is in work until it is settled. An application may drop it, and accept it with a later one.
    work: Option<Arc<Count>>,
}

impl Turn {
    /// Pending: another suspect has the turn. None: this one is not isolated.
    fn take(length: Duration, now: Instant) -> Poll<Option<Self>> {
        let mut state = ISOLATION.state.lock();
        if !state.is_open(now) {
            return Poll::Pending;
        }
        let is_waived = state.waived.is_some_and(|(most, until)| length <= most && now < until);
        if length.is_zero() || (is_waived && ISOLATION.in_work.load(SeqCst) > 0) {
            return Poll::Ready(None);
        }
        state.turn += 1;
        state.closed = Some((length, now + length));
        ISOLATION.turns.fetch_add(1, SeqCst);
        Poll::Ready(Some(Self { number: state.turn, length, work: None }))
    }

    /// Whether the turn still lasts. If so, and with `from`, its length begins again then.
    fn lasts(&self, now: Instant, from: Option<Instant>) -> bool {
        let mut state = ISOLATION.state.lock();
        let lasts = !state.is_open(now) && state.turn == self.number;
        if let Some(from) = from.filter(|_| lasts) {
            state.closed = Some((self.length, from + self.length));
        }
        lasts
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut state = ISOLATION.state.lock();
        if state.turn == self.number {
            state.closed = None;
        }
        ISOLATION.turns.fetch_sub(1, SeqCst);
    }
}

/// Counts a message as in work, until it is settled or dropped.
#[derive(Clone, Debug)]
pub(super) enum InWork {
    Own(Count),
    /// The count is shared with the suspect's turn.
    Isolated(Arc<Count>),
}

impl InWork {
    /// None while a suspect is isolated. The message is counted first, so that a suspect that takes the turn now sees it.
    fn if_open() -> Option<Self> {
        let work = Self::Own(Count::new(true));
        (!is_any_isolated() || ISOLATION.state.lock().is_open(Instant::now())).then_some(work)
    }

    pub(super) fn end(&self) {
        let count = match self {
            Self::Own(count) => count,
            Self::Isolated(count) => count.as_ref(),
        };
        if count.0.swap(false, SeqCst) {
            ISOLATION.in_work.fetch_sub(1, SeqCst);
        }
    }
}

/// One unit of `Isolation::in_work`, while it is true.
#[derive(Debug)]
pub(super) struct Count(AtomicBool);

impl Count {
    fn new(counts: bool) -> Self {
        if counts {
            ISOLATION.in_work.fetch_add(1, SeqCst);
        }
        Self(AtomicBool::new(counts))
    }
}

impl Clone for Count {
    fn clone(&self) -> Self {
        Self::new(self.0.load(SeqCst))
    }
}

impl Drop for Count {
    fn drop(&mut self) {
        if *self.0.get_mut() {
            ISOLATION.in_work.fetch_sub(1, SeqCst);
        }
    }
}

/// Decides when the next message of one segment may be handed out.
#[derive(Debug)]
pub(super) struct Admission {
    stage: Stage,
    isolation_max: Duration,
    timer: Option<Pin<Box<Sleep>>>,
    /// Kept because messages may be polled from outside this runtime.
    runtime: Handle,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    New,
    /// The suspect waits for the other messages in work.
    Draining(Turn),
    Reporting(Option<Turn>, Settling, Instant),
    Reported(Option<Turn>),
}

impl Admission {
    pub(super) fn new(processing_time_max: Duration) -> Self {
        let has_long_jobs = processing_time_max > ISOLATION_MAX;
        let isolation_max = if has_long_jobs { Duration::MAX } else { ISOLATION_MAX };
        Self { stage: Stage::New, isolation_max, timer: None, runtime: Handle::current() }
    }

    /// Whether a suspect is on its way. The consumer then serves no other segment, which would delay a message that the server
    /// believes to be started.
    pub(super) fn has_begun(&self) -> bool {
        !matches!(self.stage, Stage::New)
    }

    /// The message will not be handed out.
    pub(super) fn cancel(&mut self) {
        self.stage = Stage::New;
    }

    /// Waits until the message may be handed out. `suspect` is the length of its isolation, if it is a suspect. `report` tells the
    /// server that it starts, and whether it is isolated. Keep the turn until the message is held no more.
    pub(super) fn poll(
        &mut self,
        suspect: Option<Duration>,
        report: impl Fn(bool) -> Settling,
        context: &Context<'_>,
    ) -> Poll<(InWork, Option<Turn>)> {
        let mut context = Context::from_waker(context.waker());
        loop {
            let admitted = match suspect {
                None => InWork::if_open().map(|work| (work, None)),
                Some(length) => self.advance(length, &report, &mut context),
            };
            if let Some(admitted) = admitted {
                return Poll::Ready(admitted);
            }
            let _inside = self.runtime.enter();
            let timer = self.timer.insert(Box::pin(sleep_until(Instant::now() + CHECK_EVERY)));
            ready!(timer.as_mut().poll(&mut context));
        }
    }

    /// Waits until a message that is no suspect may be handed out.
    pub(super) fn poll_open(&mut self, context: &Context<'_>) -> Poll<InWork> {
        let report = |_: bool| -> Settling { unreachable!("only a suspect is reported") };
        self.poll(None, report, context).map(|(work, _)| work)
    }

    fn advance(
        &mut self,
        length: Duration,
        report: &impl Fn(bool) -> Settling,
        context: &mut Context<'_>,
    ) -> Option<(InWork, Option<Turn>)> {
        let now = Instant::now();
        let by = now + REPORT_TIMEOUT;
        let length = if length > self.isolation_max { Duration::ZERO } else { length };
        loop {
            let (stage, waits) = match std::mem::take(&mut self.stage) {
                Stage::New => match Turn::take(length, now) {
                    Poll::Pending => (Stage::New, true),
                    Poll::Ready(Some(turn)) => (Stage::Draining(turn), false),
                    Poll::Ready(None) => (Stage::Reporting(None, report(false), by), false),
                },
                Stage::Draining(turn) => {
                    let is_drained = ISOLATION.in_work.load(SeqCst) == 0;
                    match (turn.lasts(now, is_drained.then_some(by)), is_drained) {
                        (true, true) => (Stage::Reporting(Some(turn), report(true), by), false),
                        (true, false) => (Stage::Draining(turn), true),
                        (false, _) => (Stage::New, false),
                    }
                }
                Stage::Reporting(turn, mut answer, by) => {
                    if now < by && Pin::new(&mut answer).poll(context).is_pending() {
                        (Stage::Reporting(turn, answer, by), true)
                    } else {
                        (Stage::Reported(turn), false)
                    }
                }
                Stage::Reported(Some(mut turn)) if turn.lasts(now, Some(now)) => {
                    let count = Arc::clone(turn.work.insert(Arc::new(Count::new(true))));
                    return Some((InWork::Isolated(count), Some(turn)));
                }
                Stage::Reported(_) => match InWork::if_open() {
                    Some(work) => return Some((work, None)),
                    None => (Stage::Reported(None), true),
                },
            };
            self.stage = stage;
            if waits {
                return None;
            }
        }
    }
}
