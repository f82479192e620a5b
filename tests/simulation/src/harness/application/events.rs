//! The events that the users of a topic see. Times are milliseconds since the run began; subscriptions, workers and messages are
//! numbered.

use geminga_proto::v1::SubscriptionType;

/// The settings of a subscription that tell its users what to expect.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    pub(crate) kind: SubscriptionType,
    /// 0: no limit.
    pub(crate) attempts_max: u32,
    /// The longest pause before another attempt.
    pub(crate) backoff_ms_max: u64,
    /// The topic's TTL, or the age at which its quota evicts a message.
    pub(crate) expires_ms: Option<u64>,
    /// The time that a worker usually needs for each message, all its handlers together.
    pub(crate) interval_ms: u64,
    pub(crate) reports_starts: bool,
    pub(crate) rules: Rules,
}

/// A subscription's filter, priorities, TTL and length limit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rules {
    /// The filter leaves out the messages of this [`region`].
    pub(crate) without_region: Option<u64>,
    pub(crate) priority_max: u32,
    pub(crate) ttl_ms: Option<u64>,
    /// Messages that expire, or that the length limit removes, become dead letters.
    pub(crate) dead_letters: bool,
    pub(crate) length_max: Option<u64>,
    /// At the length limit sends are refused, and nothing is removed.
    pub(crate) refuses: bool,
}

/// The value of a message's header `region`.
pub(crate) fn region(message: u64) -> u64 {
    message % 3
}

/// A message's own priority and TTL.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Marks {
    pub(crate) priority: u32,
    pub(crate) ttl_ms: Option<u64>,
}

/// The outcome of a handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Accept,
    /// It failed; the message is to come again after `delay_ms`, or after the backoff.
    Release {
        delay_ms: Option<u64>,
    },
    Reject,
    /// It ended the worker's process.
    Crash,
}

/// The way in which a worker's process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// It finished its handlers and sent `Leave`.
    Graceful,
    /// `kill -9`, or a SIGTERM that it does not handle.
    Killed,
    /// One of its handlers ended it.
    Crashed,
}

/// An event of the application.
#[derive(Clone, Debug)]
pub(crate) enum AppEvent {
    /// The next subscription was created.
    Subscribed(Terms),
    /// A message is stored. `due_ms` is 0 if it has no delay.
    Sent { message: u64, offset: u64, key: Option<u64>, due_ms: u64 },
    /// The message that was just sent has these marks.
    Marked { message: u64, marks: Marks },
    /// The broker says that this many messages of the subscription wait only for a worker.
    Waiting { subscription: usize, messages: u64 },
    /// The subscription and the number of a worker, and what happened to it.
    Worker(usize, usize, WorkerEvent),
    /// The message was found in the subscription's dead-letter topic.
    Dead { subscription: usize, message: u64 },
    /// The subscription was moved to this offset.
    Sought { subscription: usize, offset: u64 },
    /// A replay of all dead letters of the subscription begins.
    ReplayBegun { subscription: usize },
    /// `whole`: every call of the replay succeeded.
    ReplayEnded { subscription: usize, whole: bool },
    /// The broker was stopped, and serves again.
    BrokerRestarted,
    /// The time to look for messages that wait without a reason.
    Inspected,
    /// The broker reports no backlog, and all dead letters were read.
    Drained,
    /// The messages that a reader of the compacted topic got, in order.
    TableRead { messages: Vec<u64> },
}

/// An event of one worker. `delivery` numbers the messages that the worker has received.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WorkerEvent {
    Connected,
    /// Its stream ended; it keeps its messages and connects again.
    Disconnected,
    /// A message is in its prefetch buffer.
    Received {
        delivery: u64,
        message: u64,
        attempt: u32,
    },
    /// The worker has reported that it starts this suspect.
    Reported {
        delivery: u64,
    },
    /// A handler has the message.
    Began {
        delivery: u64,
    },
    Ended {
        delivery: u64,
        outcome: Outcome,
    },
    /// The broker confirmed the outcome.
    Confirmed {
        delivery: u64,
    },
    /// The broker revoked the message, refused its settle or did not grant its claim.
    TakenBack {
        delivery: u64,
    },
    Exited(Exit),
}
