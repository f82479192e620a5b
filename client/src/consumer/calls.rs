//! A pool's handler calls and their processing time. One timer serves all of them.
//!
//! ```text
//! running ─ processing time ─► overdue: cancelled ─ stop timeout ─► hung
//! ```
//! Cancelling drops a handler's future when it next yields, so only a handler that blocks its thread stays overdue.

use std::{
    collections::BTreeSet,
    task::{Context, Poll, ready},
    time::Duration,
};

use geminga_runtime::waits::Alarm;
use tokio::{
    task::{AbortHandle, JoinSet},
    time::Instant,
};

use super::{
    PROCESSING_TIME_DEFAULT,
    received::{OrderKey, Settler},
};
use crate::message::MessageId;

/// The shortest time between two sweeps, each of which visits every call.
const SWEEP_GAP: Duration = Duration::from_millis(10);
/// A sweep that is this late follows a pause of the process, in which no handler could end. They get this long again.
const PAUSE: Duration = Duration::from_secs(1);

/// The treatment of a handler that takes long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    None,
    /// The first one is reported after the default processing time.
    Warn,
    Cancel(Duration),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Running,
    Overdue { hangs_at: Instant, had_pause: bool },
    Hung,
}

pub(super) struct Call {
    /// Never empty.
    pub(super) settlers: Vec<Settler>,
    /// None for a batch.
    pub(super) key: Option<OrderKey>,
    /// Of the first message.
    pub(super) attempt: u32,
    pub(super) stage: Stage,
    pub(super) started_at: Instant,
    task: AbortHandle,
}

pub(super) enum Event {
    /// Without a result it was cancelled.
    Ended(Call, Option<Result<(), String>>),
    /// The call in this slot has passed [`Limit::Warn`].
    Slow(usize),
    /// The call in this slot must be [cancelled](Call::cancel).
    Overdue(usize, Duration),
    Hung(usize),
}

impl Call {
    /// Its messages stop counting as in work, because a suspect that must run alone cannot wait for a handler that may never end.
    pub(super) fn cancel(&self) {
        self.settlers.iter().for_each(Settler::end_work);
        self.task.abort();
    }

    fn deadline(&self, limit: Duration) -> Instant {
        let extended = self.settlers.iter().filter_map(|it| it.watched()?.extended_until(limit));
        extended.max().unwrap_or(self.started_at + limit)
    }
}

/// Dropping it cancels the handlers.
pub(super) struct Calls {
    tasks: JoinSet<(usize, Result<(), String>)>,
    slots: Vec<Option<Call>>,
    vacant: Vec<usize>,
    /// The slots of the overdue and the hung calls.
    overdue: BTreeSet<usize>,
    hung: usize,
    limit: Limit,
    stop_timeout: Duration,
    sweep_at: Option<Instant>,
    alarm: Alarm,
    /// The findings of the last sweep.
    events: Vec<Event>,
}

impl Calls {
    pub(super) fn new(limit: Limit, stop_timeout: Duration) -> Self {
        Self {
            tasks: JoinSet::new(),
            slots: Vec::new(),
            vacant: Vec::new(),
            overdue: BTreeSet::new(),
            hung: 0,
            limit,
            stop_timeout,
            sweep_at: None,
            alarm: Alarm::default(),
            events: Vec::new(),
        }
    }

    pub(super) fn spawn(
        &mut self,
        (settlers, key, attempt): (Vec<Settler>, Option<OrderKey>, u32),
        handler: impl Future<Output = Result<(), String>> + Send + 'static,
    ) {
        let slot = self.vacant.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        let started_at = Instant::now();
        let task = self.tasks.spawn(futures::FutureExt::map(handler, move |result| (slot, result)));
        self.slots[slot] =
            Some(Call { settlers, key, attempt, stage: Stage::Running, started_at, task });
        if let Some(time) = self.time() {
            self.sweep_by(started_at + time);
        }
    }

    /// The call that an event names.
    pub(super) fn get(&self, slot: usize) -> &Call {
        self.slots[slot].as_ref().expect("a sweep's events come before the next end of a call")
    }

    /// The number of overdue calls, including the hung ones.
    pub(super) fn overdue(&self) -> usize {
        self.overdue.len()
    }

    pub(super) fn hung(&self) -> usize {
        self.hung
    }

    /// Whether no call is left that is worth waiting for.
    pub(super) fn is_drained(&self) -> bool {
        self.tasks.len() == self.hung
    }

    /// The stage of the overdue or hung call with this key.
    pub(super) fn overdue_stage(&self, key: &OrderKey) -> Option<Stage> {
        self.overdue_calls().find(|call| call.key.as_ref() == Some(key)).map(|call| call.stage)
    }

    pub(super) fn hung_messages(&self) -> impl Iterator<Item = MessageId> {
        let hung = self.overdue_calls().filter(|call| call.stage == Stage::Hung);
        hung.flat_map(|call| call.settlers.iter().map(Settler::id))
    }

    fn overdue_calls(&self) -> impl Iterator<Item = &Call> {
        self.overdue.iter().map(|slot| self.get(*slot))
    }

    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Event> {
        loop {
            if let Some(event) = self.events.pop() {
                return Poll::Ready(event);
            }
            if let Poll::Ready(Some(joined)) = self.tasks.poll_join_next(context) {
                let (slot, result) = match joined {
                    Ok((slot, result)) => (Some(slot), Some(result)),
                    Err(error) => {
                        let is_it = |call: &Call| call.task.id() == error.id();
                        (self.slots.iter().position(|it| it.as_ref().is_some_and(is_it)), None)
                    }
                };
                let call = self.remove(slot.expect("each task has a slot"));
                return Poll::Ready(Event::Ended(call, result));
            }
            let Some(at) = self.sweep_at else { return Poll::Pending };
            // The clock comes first, because a busy pool may have no budget left to poll a timer.
            if Instant::now() < at {
                ready!(self.alarm.poll_until(context, Some(at)));
            }
            self.sweep(at, Instant::now());
        }
    }

    fn remove(&mut self, slot: usize) -> Call {
        let call = self.slots[slot].take().expect("a task ends once");
        self.vacant.push(slot);
        self.overdue.remove(&slot);
        self.hung -= usize::from(call.stage == Stage::Hung);
        call
    }

    fn time(&self) -> Option<Duration> {
        match self.limit {
            Limit::None => None,
            Limit::Warn => Some(PROCESSING_TIME_DEFAULT),
            Limit::Cancel(time) => Some(time),
        }
    }

    fn sweep_by(&mut self, at: Instant) {
        self.sweep_at = Some(self.sweep_at.map_or(at, |earlier| earlier.min(at)));
    }

    fn sweep(&mut self, planned: Instant, now: Instant) {
        self.sweep_at = None;
        let Some(time) = self.time() else { return };
        for slot in 0..self.slots.len() {
            let Some(call) = &mut self.slots[slot] else { continue };
            let next = match call.stage {
                Stage::Running if now < call.deadline(time) => call.deadline(time),
                Stage::Running if self.limit == Limit::Warn => {
                    self.limit = Limit::None;
                    return self.events.push(Event::Slow(slot));
                }
                Stage::Running => {
                    let hangs_at = now + self.stop_timeout;
                    call.stage = Stage::Overdue { hangs_at, had_pause: false };
                    self.overdue.insert(slot);
                    self.events.push(Event::Overdue(slot, time));
                    hangs_at
                }
                Stage::Overdue { hangs_at, .. } if now < hangs_at => hangs_at,
                Stage::Overdue { had_pause: false, .. } if now > planned + PAUSE => {
                    call.stage = Stage::Overdue { hangs_at: now + PAUSE, had_pause: true };
                    now + PAUSE
                }
                Stage::Overdue { .. } => {
                    call.stage = Stage::Hung;
                    self.hung += 1;
                    self.events.push(Event::Hung(slot));
                    continue;
                }
                Stage::Hung => continue,
            };
            self.sweep_by(next.max(now + SWEEP_GAP));
        }
    }
}
