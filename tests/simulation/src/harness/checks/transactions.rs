//! The invariants of transactions: I18, I19 and I21 to I24.
//!
//! A transaction counts as committed once a broker has answered so, or a reader has got one of its messages.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use super::{Verdict, must};
use crate::harness::{
    history::EventNumber,
    transactions::events::{Group, INPUT, Message, Order, Reader, Topic, Txn, TxnEvent},
};

/// An entry may vary by this much between rounds of aborts, beyond half the size that it had in the first one.
const ENTRY_SLACK_BYTES: usize = 512;

#[derive(Default)]
pub(crate) struct TransactionChecks {
    groups: BTreeMap<Group, Order>,
    txns: BTreeMap<Txn, Known>,
    messages: BTreeMap<Message, Sent>,
    /// The transactions that have acked each input, with the events of their receipts.
    acks: BTreeMap<(Group, Message), Vec<(Txn, EventNumber)>>,
    /// The inputs that the native group got, with the last event before which it had asked.
    offered: BTreeMap<Message, EventNumber>,
    /// The offsets that each read covered, and its messages.
    covered: Vec<(Topic, Range<u64>, BTreeSet<Message>)>,
    stable: BTreeMap<Topic, Rising>,
    /// The offset behind the messages of all commits that were answered.
    committed_end: BTreeMap<Topic, Rising>,
    first_entry_bytes: Option<usize>,
}

#[derive(Default)]
struct Known {
    committing: Option<EventNumber>,
    /// The outcome that a broker has answered.
    answered: Option<bool>,
    was_read: bool,
    messages: Vec<Message>,
}

impl Known {
    fn is_committed(&self) -> bool {
        self.was_read || self.answered == Some(true)
    }
}

struct Sent {
    txn: Option<Txn>,
    topic: Topic,
    key: Option<u64>,
    has_receipt: bool,
    offset: Option<u64>,
    readers: BTreeSet<Reader>,
}

/// The highest value up to each event.
#[derive(Default)]
struct Rising(BTreeMap<EventNumber, u64>);

impl Rising {
    fn raise(&mut self, number: EventNumber, value: u64) {
        self.0.insert(number, value.max(self.before(EventNumber::MAX)));
    }

    fn before(&self, number: EventNumber) -> u64 {
        self.0.range(..number).next_back().map_or(0, |(_, value)| *value)
    }
}

impl TransactionChecks {
    pub(super) fn observe(&mut self, number: EventNumber, event: &TxnEvent) -> Verdict {
        match event {
            TxnEvent::Promised { group, order } => {
                self.groups.insert(*group, *order);
            }
            TxnEvent::Begun { txn } => {
                let known = self.txns.entry(txn.clone()).or_default();
                must!("I18", known.messages.is_empty(), "the id {txn} is given twice");
            }
            TxnEvent::Sending { txn, topic, key } => {
                if let Some(txn) = txn {
                    self.txns.entry(txn.clone()).or_default().messages.push(number);
                }
                let (txn, topic, key, readers) = (txn.clone(), *topic, *key, BTreeSet::new());
                let sent = Sent { txn, topic, key, has_receipt: false, offset: None, readers };
                self.messages.insert(number, sent);
            }
            TxnEvent::Stored { message, offset } => {
                self.locate(*message, *offset)?.has_receipt = true
            }
            TxnEvent::Acked { txn, group, message } => {
                self.acks.entry((*group, *message)).or_default().push((txn.clone(), number));
            }
            TxnEvent::Committing { txn } => {
                self.txns.entry(txn.clone()).or_default().committing = Some(number);
            }
            TxnEvent::Ended { txn, is_committed } => self.ended(number, txn, *is_committed)?,
            TxnEvent::Read { reader, topic, messages, covers } => {
                for (offset, message) in messages {
                    self.read(*reader, *offset, *message)?;
                }
                let messages = messages.iter().map(|(_, message)| *message);
                self.covered.push((*topic, covers.clone(), messages.collect()));
            }
            TxnEvent::Asking => {}
            TxnEvent::Lost { group } => self.acks.retain(|(of, _), _| of != group),
            TxnEvent::Bounds { topic, asked, stable, end } => {
                let least = self.committed_end.entry(*topic).or_default().before(*asked);
                must!("I24", *end >= least, "{topic} ends at {end} after a commit up to {least}");
                if let Some(stable) = *stable {
                    let seen = self.stable.entry(*topic).or_default();
                    let was = seen.before(*asked);
                    must!("I22", stable >= was, "the LSO of {topic} falls from {was} to {stable}");
                    seen.raise(number, stable);
                }
            }
            TxnEvent::Offered { asked, message } => {
                let last = self.offered.entry(*message).or_default();
                *last = (*last).max(*asked);
            }
            TxnEvent::Overdue { open } => must!("I22", open.is_empty(), "not complete: {open:?}"),
            TxnEvent::Drained => {
                self.check_inputs()?;
                self.check_reads()?;
            }
            TxnEvent::Peeked => {
                for (message, Sent { txn, topic, readers, .. }) in self.committed() {
                    let has_it = readers.contains(&Reader::LastPeek);
                    must!("I18", has_it, "{topic} lacks {message} of {txn:?}");
                }
            }
            TxnEvent::LargestEntry { bytes } => {
                let first = *self.first_entry_bytes.get_or_insert(*bytes);
                let is_bounded = *bytes <= first + first / 2 + ENTRY_SLACK_BYTES;
                must!(
                    "I19",
                    is_bounded,
                    "aborts have grown an entry from {first} to {bytes} bytes"
                );
            }
        }
        Ok(())
    }

    /// Whether the groups and the subscriptions have every message that is known to be committed.
    pub(crate) fn is_consumed(&self) -> bool {
        self.committed().all(|(message, sent)| match sent.topic {
            INPUT => self.groups.keys().all(|group| !self.processors(*group, message).is_empty()),
            _ => [Reader::Ordered, Reader::Shared].iter().all(|by| sent.readers.contains(by)),
        })
    }

    fn locate(
        &mut self,
        message: Message,
        offset: Option<u64>,
    ) -> Result<&mut Sent, super::Violation> {
        must!("I21", self.messages.contains_key(&message), "nobody has sent message {message}");
        let sent = self.messages.get_mut(&message).expect("it is there");
        let known = sent.offset.or(offset);
        let is_once = offset.is_none() || offset == known;
        must!("I18", is_once, "message {message} is at {known:?} and at {offset:?}");
        sent.offset = known;
        Ok(sent)
    }

    fn ended(&mut self, number: EventNumber, txn: &Txn, is_committed: bool) -> Verdict {
        let known = self.txns.entry(txn.clone()).or_default();
        let first = *known.answered.get_or_insert(is_committed);
        must!("I18", first == is_committed, "{txn} is reported as committed and as aborted");
        must!("I21", is_committed || !known.was_read, "{txn} was read, and is aborted");
        // A transaction that only the administrator has seen by its id is a Kafka client's.
        let is_wanted = known.committing.is_some() || known.messages.is_empty();
        must!("I18", !is_committed || is_wanted, "{txn} is committed, and nobody asked for that");
        for sent in known.messages.iter().map(|message| &self.messages[message]) {
            if let Some(offset) = sent.offset.filter(|_| is_committed) {
                self.committed_end.entry(sent.topic).or_default().raise(number, offset + 1);
            }
        }
        Ok(())
    }

    fn read(&mut self, reader: Reader, offset: u64, message: Message) -> Verdict {
        let sent = self.locate(message, Some(offset))?;
        sent.readers.insert(reader);
        let Some(txn) = sent.txn.clone() else { return Ok(()) };
        let known = self.txns.entry(txn.clone()).or_default();
        must!("I21", known.answered != Some(false), "{reader:?} gets {message} of aborted {txn}");
        must!("I21", known.committing.is_some(), "{reader:?} gets {message} of uncommitted {txn}");
        known.was_read = true;
        Ok(())
    }

    /// The messages that every reader must get.
    fn committed(&self) -> impl Iterator<Item = (Message, &Sent)> {
        let all = self.messages.iter().map(|(message, sent)| (*message, sent));
        all.filter(|(_, sent)| match &sent.txn {
            Some(txn) => self.txns[txn].is_committed(),
            None => sent.has_receipt || !sent.readers.is_empty(),
        })
    }

    /// The committed transactions that have acked an input.
    fn processors(&self, group: Group, message: Message) -> Vec<&(Txn, EventNumber)> {
        let acks = self.acks.get(&(group, message)).into_iter().flatten();
        acks.filter(|(txn, _)| self.txns.get(txn).is_some_and(Known::is_committed)).collect()
    }

    fn check_inputs(&self) -> Verdict {
        let mut inputs: Vec<_> = self.committed().filter(|(_, sent)| sent.topic == INPUT).collect();
        inputs.sort_by_key(|(_, sent)| sent.offset);
        for (group, order) in &self.groups {
            // By key, or for all: the commit that processed the input before.
            let mut last: BTreeMap<Option<u64>, Option<EventNumber>> = BTreeMap::new();
            for &(message, sent) in &inputs {
                let acks = self.processors(*group, message);
                must!("I18", !acks.is_empty(), "no commit of {group:?} has processed {message}");
                must!("I23", acks.len() == 1, "input {message} is committed twice: {acks:?}");
                let (txn, acked) = acks[0];
                let is_again = *group == Group::Native && self.offered.get(&message) > Some(acked);
                must!("I23", !is_again, "input {message} is delivered after its ack in {txn}");
                let committing = self.txns[txn].committing;
                let key = sent.key.filter(|_| *order == Order::ByKey);
                let is_in_order = last.insert(key, committing).flatten() <= committing;
                let is_allowed = is_in_order || *order == Order::Any;
                must!("I23", is_allowed, "{txn} commits input {message} before an earlier one");
            }
        }
        Ok(())
    }

    fn check_reads(&self) -> Verdict {
        let mut latest = BTreeMap::new();
        for (message, sent) in self.committed() {
            let Sent { txn, topic, offset, .. } = sent;
            let all = [Reader::LastPeek, Reader::LastFetch, Reader::Ordered, Reader::Shared];
            for reader in &all[..if *topic == INPUT { 2 } else { 4 }] {
                let has_it = sent.readers.contains(reader);
                must!("I18", has_it, "{reader:?} never gets {message} of {txn:?} in {topic}");
            }
            for (_, covers, got) in self.covered.iter().filter(|(of, ..)| of == topic) {
                let skips =
                    offset.is_some_and(|at| covers.contains(&at)) && !got.contains(&message);
                must!("I18", !skips, "a read of {topic} at {covers:?} skips {message} of {txn:?}");
            }
            if let Some(key) = sent.key {
                let last = latest.entry((*topic, key)).or_insert((*offset, message));
                *last = (*last).max((*offset, message));
            }
        }
        for ((topic, key), (_, message)) in latest {
            let has_it = self.messages[&message].readers.contains(&Reader::Table);
            must!("I21", has_it, "the table of {topic} lacks {message}, the latest of key {key}");
        }
        Ok(())
    }
}
