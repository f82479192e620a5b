//! The events that the clients of transactions see. A message's value is the number of the event in which it was sent.

use std::ops::Range;

use crate::harness::history::EventNumber;

/// The short name of a topic with one segment.
pub(crate) type Topic = &'static str;
/// The topic that consume-transform-produce reads.
pub(crate) const INPUT: Topic = "input";
pub(crate) const OUTPUTS: [Topic; 2] = ["left", "right"];
pub(crate) const TOPICS: [Topic; 3] = [INPUT, OUTPUTS[0], OUTPUTS[1]];

/// The id of a native transaction, or a Kafka client's own name for one.
pub(crate) type Txn = String;
pub(crate) type Message = EventNumber;

/// The consumers of [`INPUT`]. Each group processes every message once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Group {
    Native,
    Kafka,
}

/// The order in which a group processes its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Any,
    ByKey,
    Total,
}

/// A way to read committed messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reader {
    /// From any offset, at any time.
    Peek,
    Fetch,
    /// A subscription of each output.
    Ordered,
    Shared,
    Processor,
    /// The whole log at the end of a run, by Peek, by Kafka's Fetch, and as compacted.
    LastPeek,
    LastFetch,
    Table,
}

#[derive(Clone, Debug)]
pub(crate) enum TxnEvent {
    /// The group takes part in this run.
    Promised {
        group: Group,
        order: Order,
    },
    Begun {
        txn: Txn,
    },
    /// A message is about to be sent, in a transaction or without one.
    Sending {
        txn: Option<Txn>,
        topic: Topic,
        key: Option<u64>,
    },
    /// The message has a receipt.
    Stored {
        message: Message,
        offset: Option<u64>,
    },
    /// An ack or an offset commit of this input has a receipt.
    Acked {
        txn: Txn,
        group: Group,
        message: Message,
    },
    /// The client has every receipt, and is about to commit.
    Committing {
        txn: Txn,
    },
    /// A broker has answered with the outcome.
    Ended {
        txn: Txn,
        is_committed: bool,
    },
    /// A reader got these (offset, message). It was promised every committed message within `covers`.
    Read {
        reader: Reader,
        topic: Topic,
        messages: Vec<(u64, Message)>,
        covers: Range<u64>,
    },
    /// A client is about to ask. Only answers that no fenced owner can have given refer to this event.
    Asking,
    /// The last stable offset, if the answer has it, and the log end.
    Bounds {
        topic: Topic,
        asked: EventNumber,
        stable: Option<u64>,
        end: u64,
    },
    /// The native group got this input.
    Offered {
        asked: EventNumber,
        message: Message,
    },
    /// Every transaction had time to complete, and these have not.
    Overdue {
        open: Vec<String>,
    },
    /// A restore has reported that the group is newer than the backup. It processes every input again.
    Lost {
        group: Group,
    },
    /// All readers and groups had time to finish.
    Drained,
    /// A run without subscriptions has peeked at the whole log, with no transaction open.
    Peeked,
    /// The size of the largest entry that was written during one of several equal rounds of aborts.
    LargestEntry {
        bytes: usize,
    },
}
