//! I28 to I33 for a namespace in two clusters, and I11 to I14, I18, I21, I23 and I27 across their changes of sides.
//!
//! A forced promotion may repeat work on the messages that were sent before its fail-back. It may lose none of them.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::{Verdict, Violation, must};

/// The position of a fact among all facts.
pub(crate) type Moment = u64;
/// A message's value: the moment of its [`Fact::Sending`]. A dead letter keeps it.
pub(crate) type Message = Moment;
/// A topic, a segment and an offset.
pub(crate) type Place = (Topic, u32, u64);
/// The committed messages of one cluster.
pub(crate) type Logs = BTreeMap<Place, Message>;

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    East,
    West,
}

impl Side {
    pub(crate) const BOTH: [Self; 2] = [Self::East, Self::West];

    pub(crate) fn other(self) -> Self {
        Self::BOTH[1 - self as usize]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    Input,
    Output,
    DeadLetters,
}

/// The subscriptions of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Group {
    /// Acks each message in a transaction with one output.
    Processor,
    /// Acks out of order, and always fails on poison.
    Workers,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Plain,
    Poison,
    Delayed {
        due_ms: u64,
    },
    /// Of the one named producer.
    Named,
    WithSchema {
        id: u32,
    },
    Half {
        commits: bool,
    },
    InTxn {
        txn: Moment,
    },
    Output {
        txn: Moment,
        of: Message,
    },
}

impl Kind {
    pub(crate) fn topic(&self) -> Topic {
        if matches!(self, Self::Output { .. }) { Topic::Output } else { Topic::Input }
    }

    fn txn(&self) -> Option<Moment> {
        match self {
            Self::InTxn { txn } | Self::Output { txn, .. } => Some(*txn),
            _ => None,
        }
    }
}

/// `asked` is the moment at which the call began.
#[derive(Clone, Debug)]
pub(crate) enum Fact {
    /// A cluster has stored its role, with this number of forced promotions.
    Role {
        side: Side,
        is_writable: bool,
        terms: usize,
    },
    Sending(Kind),
    Receipt {
        side: Side,
        asked: Moment,
        message: Message,
        at: Option<(u32, u64)>,
    },
    Prepared {
        side: Side,
        asked: Moment,
        message: Message,
    },
    /// A transaction is known by the moment of this fact.
    Begun,
    /// Its client has every receipt.
    Committing {
        txn: Moment,
    },
    Ended {
        txn: Moment,
        is_committed: bool,
    },
    Delivered(Offer),
    Acked {
        group: Group,
        message: Message,
    },
    /// A worker's failure was confirmed.
    Failed {
        message: Message,
        attempt: u32,
    },
    Registered {
        id: u32,
        guid: String,
    },
    /// The answer of a cluster that has a message with this schema.
    Schema {
        side: Side,
        id: u32,
        guid: Option<String>,
    },
    /// A standby shows the child of a split, for which the source has reported this cut.
    Child {
        side: Side,
        cut: u64,
        parent_end: u64,
    },
    Forcing,
    /// With all messages that this cluster has saved so far.
    FailedBack {
        side: Side,
        tail: Vec<(Topic, Message)>,
    },
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Offer {
    pub(crate) side: Side,
    pub(crate) asked: Moment,
    pub(crate) group: Group,
    pub(crate) message: Message,
    pub(crate) at: (u32, u64),
    pub(crate) attempt: u32,
    pub(crate) now_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct MirrorChecks {
    now: Moment,
    /// Whether each cluster is writable, and its number of terms.
    roles: BTreeMap<Side, (bool, usize)>,
    /// The moment from which a standby has had a writable source.
    passive_since: BTreeMap<Side, Moment>,
    sent: BTreeMap<Message, Kind>,
    /// Every place that either cluster has named in any answer.
    places: Logs,
    receipts: BTreeMap<(Message, Side), (Moment, Option<Place>)>,
    prepared: BTreeMap<Message, Side>,
    committing: BTreeSet<Moment>,
    outcomes: BTreeMap<Moment, (Moment, bool)>,
    worked_on: BTreeSet<Message>,
    acked: BTreeMap<(Group, Message), Moment>,
    failed: BTreeMap<Message, (Moment, u32)>,
    schemas: BTreeMap<u32, String>,
    /// A forced promotion may repeat the work on earlier messages.
    exact_from: Message,
    tails: BTreeSet<(Side, Topic, Message)>,
}

impl MirrorChecks {
    pub(crate) fn now(&self) -> Moment {
        self.now
    }

    pub(crate) fn kind(&self, message: Message) -> Option<Kind> {
        self.sent.get(&message).cloned()
    }

    pub(crate) fn is_paired(&self) -> bool {
        self.roles.len() == 2
    }

    /// None while both clusters are writable, or neither.
    pub(crate) fn writer(&self) -> Option<Side> {
        let mut writable = self.roles.iter().filter(|(_, role)| role.0).map(|(side, _)| *side);
        writable.next().filter(|_| writable.next().is_none())
    }

    pub(crate) fn is_processed(&self, message: Message) -> bool {
        self.acked.contains_key(&(Group::Processor, message))
    }

    pub(crate) fn observe(&mut self, fact: Fact) -> Verdict {
        let now = self.now;
        self.now += 1;
        match fact {
            Fact::Role { side, is_writable, terms } => self.role(side, is_writable, terms)?,
            Fact::Sending(kind) => {
                self.sent.insert(now, kind);
            }
            Fact::Receipt { side, asked, message, at } => {
                self.acted(side, asked, message)?;
                let place = at.map(|at| (self.sent[&message].topic(), at.0, at.1));
                self.receipts.entry((message, side)).or_insert((now, place));
                place.map_or(Ok(()), |place| self.named(side, place, message))?;
            }
            Fact::Prepared { side, asked, message } => {
                self.acted(side, asked, message)?;
                self.prepared.insert(message, side);
            }
            Fact::Begun => {}
            Fact::Committing { txn } => {
                self.committing.insert(txn);
            }
            Fact::Ended { txn, is_committed } => {
                self.outcomes.insert(txn, (now, is_committed));
            }
            Fact::Delivered(offer) => self.delivered(offer)?,
            Fact::Acked { group, message } => {
                self.acked.entry((group, message)).or_insert(now);
            }
            Fact::Failed { message, attempt } => {
                self.failed.insert(message, (now, attempt));
            }
            Fact::Registered { id, guid } => {
                let first = self.schemas.entry(id).or_insert_with(|| guid.clone());
                must!("I32", *first == guid, "schema id {id} names {first} and {guid}");
            }
            Fact::Schema { side, id, guid } => {
                let wanted = self.schemas.get(&id);
                let is_same = guid.as_ref() == wanted;
                must!("I32", is_same, "schema {id} is {wanted:?}, but {side:?} has {guid:?}");
            }
            Fact::Child { side, cut, parent_end: end } => {
                must!("I33", end >= cut, "{side:?} shows a split at {cut} of a log of {end}");
            }
            Fact::Forcing => self.exact_from = Message::MAX,
            Fact::FailedBack { side, tail } => {
                self.exact_from = now;
                self.saved(side, tail)?;
            }
        }
        Ok(())
    }

    fn role(&mut self, side: Side, is_writable: bool, terms: usize) -> Verdict {
        self.roles.insert(side, (is_writable, terms));
        if is_writable {
            self.passive_since.remove(&side);
            match self.roles.get(&side.other()).filter(|role| role.1 == terms) {
                Some((true, _)) => return Err(Violation::new("I29", "both clusters are writable")),
                Some(_) => {
                    self.passive_since.entry(side.other()).or_insert(self.now);
                }
                None => {}
            }
        } else if self.roles.get(&side.other()) == Some(&(true, terms)) {
            self.passive_since.entry(side).or_insert(self.now);
        }
        Ok(())
    }

    fn acted(&self, side: Side, asked: Moment, message: Message) -> Verdict {
        let may_act = self.passive_since.get(&side).is_none_or(|since| asked < *since);
        must!("I29", may_act, "{side:?} is on standby, and stores or delivers #{message}");
        Ok(())
    }

    fn named(&mut self, side: Side, place: Place, message: Message) -> Verdict {
        let first = *self.places.entry(place).or_insert(message);
        must!("I28", first == message, "{place:?} was #{first}, and is #{message} at {side:?}");
        Ok(())
    }

    /// A reader or a tail has this message.
    fn shown(&self, message: Message) -> Verdict {
        must!("I28", self.sent.contains_key(&message), "nobody has sent #{message}");
        if let Some(txn) = self.sent[&message].txn() {
            let outcome = self.outcomes.get(&txn).map(|outcome| outcome.1);
            let may_show = self.committing.contains(&txn) && outcome != Some(false);
            must!("I21", may_show, "#{message} shows, but transaction #{txn} has not committed");
        }
        Ok(())
    }

    fn delivered(&mut self, offer: Offer) -> Verdict {
        let Offer { side, asked, group, message, at, attempt, now_ms } = offer;
        self.acted(side, asked, message)?;
        self.named(side, (Topic::Input, at.0, at.1), message)?;
        self.shown(message)?;
        if let Kind::Delayed { due_ms } = self.sent[&message] {
            must!("I14", now_ms >= due_ms, "#{message} arrives {} ms early", due_ms - now_ms);
        }
        if group == Group::Workers {
            self.worked_on.insert(message);
        }
        if message < self.exact_from {
            return Ok(());
        }
        let is_open = self.acked.get(&(group, message)).is_none_or(|acked| asked <= *acked);
        must!("I14", is_open, "{side:?} delivers #{message} to {group:?} after its ack");
        let failed = self.failed.get(&message).filter(|_| group == Group::Workers);
        let is_counted = failed.is_none_or(|failed| asked <= failed.0 || attempt > failed.1);
        must!("I14", is_counted, "{side:?} has forgotten attempt {attempt} of #{message}");
        Ok(())
    }

    fn saved(&mut self, side: Side, tail: Vec<(Topic, Message)>) -> Verdict {
        self.tails.retain(|saved| saved.0 != side);
        for (topic, message) in tail {
            self.shown(message)?;
            let is_new = self.tails.insert((side, topic, message));
            let is_fine = is_new || self.may_be_stored_again(topic, message);
            must!("I30", is_fine, "the tail of {side:?} has #{message} twice");
        }
        Ok(())
    }

    /// A forced promotion can undo the decision that led to a dead letter, or to the commit of a half message.
    fn may_be_stored_again(&self, topic: Topic, message: Message) -> bool {
        let is_half = matches!(self.sent[&message], Kind::Half { .. });
        message < self.exact_from && (is_half || topic == Topic::DeadLetters)
    }

    /// Judges the whole logs of a cluster, which must have all that was promised before `since`.
    pub(crate) fn check_logs(&mut self, side: Side, logs: &Logs, since: Moment) -> Verdict {
        let (mut found, mut outputs, mut last_named) =
            (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
        for (&place, &message) in logs {
            self.named(side, place, message)?;
            self.shown(message)?;
            let (topic, segment, _) = place;
            let is_fine =
                found.insert((topic, message)) || self.may_be_stored_again(topic, message);
            must!("I13", is_fine, "{side:?} has #{message} again at {place:?}");
            match self.sent[&message] {
                Kind::Named if topic == Topic::Input => {
                    let last = last_named.insert(segment, message).unwrap_or(0);
                    must!("I11", last <= message, "#{message} follows #{last} at {place:?}");
                }
                Kind::Half { commits } => {
                    must!("I27", commits, "nobody has committed #{message} at {place:?}");
                }
                Kind::Output { of, .. } => {
                    let is_fine = outputs.insert(of) || of < self.exact_from;
                    must!("I23", is_fine, "#{of} has a second output at {place:?}");
                }
                _ => {}
            }
        }
        for (&(message, from), &(at, place)) in &self.receipts {
            let kind = &self.sent[&message];
            let promise =
                kind.txn().map_or(Some((at, true)), |txn| self.outcomes.get(&txn).copied());
            let is_there = match place {
                Some(place) => logs.contains_key(&place),
                None => found.contains(&(kind.topic(), message)),
            };
            if promise.is_some_and(|(at, holds)| holds && at < since) && !is_there {
                must!(
                    "I30",
                    self.tails.contains(&(from, kind.topic(), message)),
                    "{side:?} and the tail lack #{message} ({kind:?}), which {from:?} stored at {place:?}"
                );
            }
        }
        Ok(())
    }

    /// Holds for the writable cluster once its consumers have finished. Call it after [`Self::check_logs`].
    pub(crate) fn check_drained(&self, logs: &Logs) -> Verdict {
        let found: BTreeSet<_> = logs.iter().map(|(place, message)| (place.0, *message)).collect();
        let saved = self.tails.iter().map(|saved| saved.2);
        let kept: BTreeSet<Message> = logs.values().copied().chain(saved).collect();
        let committed: BTreeSet<_> = kept.iter().filter_map(|it| self.sent[it].txn()).collect();
        for (message, kind) in &self.sent {
            if let Some(txn) = kind.txn().filter(|txn| committed.contains(txn)) {
                must!("I18", kept.contains(message), "transaction #{txn} lacks #{message}");
            }
            if let (Kind::Half { commits: true }, Some(side)) = (kind, self.prepared.get(message)) {
                let is_saved = self.tails.contains(&(*side, Topic::Input, *message));
                let is_kept = is_saved || found.contains(&(Topic::Input, *message));
                must!("I27", is_kept, "#{message}, which {side:?} prepared, is never committed");
            }
        }
        let input_of = |message: &Message| match self.sent[message] {
            Kind::Output { of, .. } => Some(of),
            _ => None,
        };
        let processed: BTreeSet<Message> = logs.values().filter_map(input_of).collect();
        for (place, message) in logs.iter().filter(|(place, _)| place.0 == Topic::Input) {
            must!("I31", processed.contains(message), "#{message} at {place:?} has no output");
            if !found.contains(&(Topic::DeadLetters, *message)) {
                let is_healthy = self.sent[message] != Kind::Poison;
                must!("I31", is_healthy, "poison #{message} at {place:?} has no dead letter");
                must!("I12", self.worked_on.contains(message), "no worker got #{message}");
            }
        }
        Ok(())
    }

    /// The logs of a cluster before and after it has published its tail again.
    pub(crate) fn check_republished(&self, side: Side, before: &Logs, after: &Logs) -> Verdict {
        for &(_, topic, message) in self.tails.iter().filter(|saved| saved.0 == side) {
            let [before, after] = [before, after].map(|logs| {
                logs.iter().filter(|(place, it)| place.0 == topic && **it == message).count()
            });
            let is_fine = after == before + 1 || self.may_be_stored_again(topic, message);
            must!("I30", is_fine, "#{message} had {before} copies, and republished has {after}");
        }
        Ok(())
    }
}
