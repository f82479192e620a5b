//! The messages that wait in a broker's lanes, and their outcomes. `lanes` stores them.

use std::{
    collections::{BTreeMap, VecDeque},
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::FutureExt;
use geminga_core::extension::PublishMemory;
use geminga_proto::{ids::TopicId, key_hash::key_hash, names::TopicName};
use geminga_subscriptions::inboxes::LANE_PRODUCER;
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::Instant};

use crate::spread::ChosenSegments;

/// The result of a publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoutingOutcome {
    /// Each of its queues has it; one that is not exclusive has it on disk.
    Stored,
    /// It reached no queue.
    Unroutable,
    /// It matched no queue, by bindings that the metadata store could not confirm. It must not be confirmed without being returned.
    MaybeUnroutable,
    /// One of its queues may not have it. The others keep it.
    Refused,
}

/// The pending result of a publish. The publish goes on if this is dropped.
#[derive(Debug)]
pub struct PendingConfirm {
    answer: Result<oneshot::Receiver<Answer>, RoutingOutcome>,
    refused: Option<Box<QueueRefusal>>,
}

/// The reason why a queue has not taken a message, unless that is a length limit or an exclusive queue.
#[derive(Debug)]
pub struct QueueRefusal {
    pub message: String,
    /// No queue has the message, and it breaks a rule of a topic, so it would be refused again.
    pub is_invalid: bool,
}

type Answer = (RoutingOutcome, Option<Box<QueueRefusal>>);

impl PendingConfirm {
    /// `Err` has an outcome that is known at once.
    pub(crate) fn new(answer: Result<oneshot::Receiver<Answer>, RoutingOutcome>) -> Self {
        Self { answer, refused: None }
    }

    /// The reason for its [`RoutingOutcome::Refused`], once it has resolved.
    #[must_use]
    pub fn refused(&self) -> Option<&QueueRefusal> {
        self.refused.as_deref()
    }
}

impl Future for PendingConfirm {
    type Output = RoutingOutcome;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<RoutingOutcome> {
        let (outcome, refused) = match &mut self.answer {
            Err(known) => (*known, None),
            Ok(answer) => {
                ready!(answer.poll_unpin(context)).unwrap_or((RoutingOutcome::Refused, None))
            }
        };
        self.refused = refused;
        Poll::Ready(outcome)
    }
}

/// A message as the queues behind an `x-delayed-message` exchange get it.
#[derive(Debug)]
pub(crate) struct DelayedCopy {
    pub payload: Bytes,
    pub due_ms: u64,
    /// Earlier than [`Pending::since`] by the wait for memory, during which its exchange can be deleted too.
    pub routed_at: Instant,
    /// Its other queues, in order.
    pub except: Vec<TopicName>,
}

/// A message on its way. Its lanes share it, and the last one to drop it sends the outcome.
#[derive(Debug)]
pub(crate) struct Pending {
    /// A payload of this one record.
    pub payload: Bytes,
    pub body_bytes: usize,
    pub delayed: Option<Box<DelayedCopy>>,
    pub key: Option<Bytes>,
    /// Of its connection.
    pub segments: Arc<ChosenSegments>,
    pub priority: Option<u8>,
    pub ttl_ms: Option<u64>,
    /// Its trace, if that is recorded.
    pub trace: Option<String>,
    pub since: Instant,
    /// Its client repeats it if it gets no answer.
    pub is_answered: bool,
    /// The number of its queues, of those that have stored it, and of those that are gone.
    pub queues: usize,
    pub stored: AtomicUsize,
    pub gone: AtomicUsize,
    /// Of the first queue that has refused it.
    pub refused: OnceLock<Box<QueueRefusal>>,
    /// A topic with `strict_publish` has refused it, so its publisher hears of that although other queues have it.
    pub is_strict: AtomicBool,
    pub answer: Option<oneshot::Sender<Answer>>,
    pub memory: PublishMemory,
}

impl Pending {
    /// Its payload and its delivery time in a queue.
    pub(crate) fn copy_for(&self, queue: &TopicName) -> (&Bytes, u64) {
        match &self.delayed {
            Some(copy) if copy.except.binary_search(queue).is_err() => (&copy.payload, copy.due_ms),
            _ => (&self.payload, 0),
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let outcome = match (*self.stored.get_mut(), *self.gone.get_mut()) {
            (stored, gone) if stored + gone < self.queues => RoutingOutcome::Refused,
            (0, _) => RoutingOutcome::Unroutable,
            _ => RoutingOutcome::Stored,
        };
        let is_reported = *self.stored.get_mut() == 0 || *self.is_strict.get_mut();
        let mut refused = self.refused.take().filter(|_| is_reported);
        if let Some(refused) = &mut refused {
            refused.is_invalid &= *self.stored.get_mut() == 0;
        }
        if let Some(answer) = self.answer.take() {
            let _or_unawaited = answer.send((outcome, refused));
        }
    }
}

/// A topic, by its id too, or an inbox.
type LaneKey = (Option<TopicId>, TopicName);

#[derive(Debug)]
pub(crate) struct Lanes {
    /// The waiting messages of each lane. A lane is here for as long as its task runs.
    pub waiting: Mutex<BTreeMap<LaneKey, VecDeque<Arc<Pending>>>>,
    /// Each run of a broker is one producer. Its sequences rise across all lanes, so a lane keeps no state while it is idle.
    pub producer: String,
    pub next_sequence: AtomicU64,
    /// Counts the connections that publish to split queues. Brokers begin at different numbers.
    pub turns: AtomicU32,
}

impl Lanes {
    pub(crate) fn new(instance: &[u8]) -> Self {
        let instance: String = instance.iter().map(|byte| format!("{byte:02x}")).collect();
        Self {
            waiting: Mutex::default(),
            producer: format!("{LANE_PRODUCER}{instance}"),
            next_sequence: AtomicU64::new(1),
            turns: AtomicU32::new(key_hash(instance.as_bytes())),
        }
    }
}
