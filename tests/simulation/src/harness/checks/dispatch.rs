//! Checks what consumers of a subscription get: in order (I11), all of it (I12), with the right attempts (I14).

use std::collections::{BTreeMap, BTreeSet};

use super::{Verdict, must};
use crate::harness::history::Event;

/// The changes that were reported to a dispatcher as durable.
#[derive(Clone, Debug, Default)]
struct Reported {
    accepted: BTreeSet<u64>,
    /// By offset: the owner that was notified, the lowest attempt of the next delivery, and when it is due.
    failures: BTreeMap<u64, (u32, u32, u64)>,
    /// Dead letters, which are never delivered again.
    dead: BTreeSet<u64>,
    /// By offset, the consumer that holds it, as this owner knows.
    with: BTreeMap<u64, u64>,
}

/// The known state of the run's one subscription.
#[derive(Default)]
pub(crate) struct DispatchChecks {
    promises: Promises,
    reported: Reported,
    /// By owner: the state that was durable when its load began, and the changes reported to it since.
    of_owner: BTreeMap<u32, Reported>,
    /// Deliveries by offset and attempt.
    deliveries: BTreeMap<(u64, u32), u64>,
    /// Deliveries of an offset, and how often it was given back without counting.
    totals: BTreeMap<u64, u64>,
    given_back: BTreeMap<u64, u64>,
    keys: BTreeMap<u64, u32>,
    /// Messages with a delivery time: later ones of their key may go first.
    delayed: BTreeSet<u64>,
    /// By key, the highest offset whose accept was confirmed; by offset, what that was when its accept was asked for.
    highest: BTreeMap<u32, u64>,
    when_asked: BTreeMap<u64, Option<u64>>,
    asked: BTreeSet<u64>,
    /// By offset, the owners that may have settled it or made it a dead letter. A later owner may find that done or not.
    ends_at: BTreeMap<u64, BTreeSet<u32>>,
    copies: BTreeMap<u64, u64>,
    copied: BTreeSet<u64>,
}

/// The subscription's guarantees.
#[derive(Clone, Copy, Debug, Default)]
struct Promises {
    key_order: bool,
    in_order: bool,
    /// 0: no limit.
    attempts_max: u32,
    deliver_at: bool,
}

impl DispatchChecks {
    pub(super) fn observe(&mut self, event: &Event) -> Verdict {
        match event {
            Event::Promised { key_order, in_order, attempts_max, deliver_at } => {
                let (key_order, in_order) = (*key_order, *in_order);
                let (attempts_max, deliver_at) = (*attempts_max, *deliver_at);
                self.promises = Promises { key_order, in_order, attempts_max, deliver_at };
                Ok(())
            }
            Event::LoadBegun { owner, .. } => {
                self.of_owner.insert(*owner, self.reported.clone());
                Ok(())
            }
            Event::Dispatched { owner, consumer, attempt, now_ms, messages } => {
                for message in messages {
                    self.in_order(*owner, *consumer, message.0)?;
                    self.dispatched(*owner, *attempt, *now_ms, *message)?;
                    self.keep(*owner, *consumer, message.0);
                    if *attempt == self.promises.attempts_max {
                        self.ends_at.entry(message.0).or_default().insert(*owner);
                    }
                }
                Ok(())
            }
            Event::Kept { owner, consumer, offsets } => {
                offsets.iter().for_each(|offset| self.keep(*owner, *consumer, *offset));
                Ok(())
            }
            Event::LetGo { owner, offsets, ends } => {
                for offset in offsets {
                    self.of_owner.entry(*owner).or_default().with.remove(offset);
                    if *ends {
                        self.ends_at.entry(*offset).or_default().insert(*owner);
                    }
                }
                Ok(())
            }
            Event::GivenBack { offsets } => {
                for offset in offsets {
                    *self.given_back.entry(*offset).or_default() += 1;
                }
                Ok(())
            }
            Event::AcceptAsked { owner, offset, key } => {
                self.ends_at.entry(*offset).or_default().insert(*owner);
                self.asked.insert(*offset);
                self.when_asked.insert(*offset, self.highest.get(key).copied());
                Ok(())
            }
            Event::AcceptReported { owner, offsets } => {
                offsets.iter().try_for_each(|offset| self.accepted(*owner, *offset))
            }
            Event::FailureReported { owner, items } => {
                let own = self.of_owner.entry(*owner).or_default();
                for reported in [own, &mut self.reported] {
                    for (start, end, attempt, due) in items {
                        for offset in *start..*end {
                            // The answer to an earlier owner may come after one to a later owner.
                            let known = reported.failures.entry(offset).or_default();
                            if known.0 <= *owner {
                                *known = (*owner, *attempt, *due);
                            }
                        }
                    }
                }
                Ok(())
            }
            Event::DeadReported { owner, offsets } => {
                self.of_owner.entry(*owner).or_default().dead.extend(offsets);
                Ok(())
            }
            Event::DeadCopied { owner, number, offset, attempt, rejected } => {
                self.copied(*owner, (*number, *offset), *attempt, *rejected)
            }
            Event::AllDispatched { end } => self.all(*end),
            _ => Ok(()),
        }
    }

    fn keep(&mut self, owner: u32, consumer: u64, offset: u64) {
        self.of_owner.entry(owner).or_default().with.insert(offset, consumer);
    }

    /// Every earlier message is done, or held by the same consumer.
    fn in_order(&mut self, owner: u32, consumer: u64, offset: u64) -> Verdict {
        if !self.promises.in_order {
            return Ok(());
        }
        let known = self.of_owner.entry(owner).or_default();
        for earlier in 0..offset {
            let done = known.accepted.contains(&earlier) || known.dead.contains(&earlier);
            let ends_at = self.ends_at.get(&earlier);
            let elsewhere = ends_at.is_some_and(|owners| owners.iter().any(|at| *at != owner));
            let with = known.with.get(&earlier);
            must!(
                "I11",
                done || elsewhere || with == Some(&consumer),
                "{offset} is delivered to {consumer} by owner {owner} before {earlier}, which is with {with:?}"
            );
        }
        Ok(())
    }

    fn dispatched(
        &mut self,
        owner: u32,
        attempt: u32,
        now_ms: u64,
        (offset, key, deliver_at): (u64, u32, u64),
    ) -> Verdict {
        let reported = self.of_owner.entry(owner).or_default();
        must!(
            "I14",
            !reported.accepted.contains(&offset),
            "{offset} is delivered by owner {owner} though its accept was confirmed before"
        );
        must!(
            "I14",
            !reported.dead.contains(&offset),
            "{offset} is delivered by owner {owner} though it was a dead letter before"
        );
        if let Some((_, least, due)) = reported.failures.get(&offset) {
            must!(
                "I14",
                attempt >= *least,
                "{offset} is delivered as attempt {attempt}, and {least} was to be the next"
            );
            // Wall clocks go back: a message that was due and delivered once may be delivered again before its time.
            let again = self.deliveries.contains_key(&(offset, attempt));
            must!(
                "I14",
                attempt > *least || now_ms >= *due || again,
                "{offset} is delivered at {now_ms}, and was not due before {due}"
            );
        }
        must!(
            "I14",
            !self.promises.deliver_at || now_ms >= deliver_at || self.totals.contains_key(&offset),
            "{offset} is delivered at {now_ms}, and not to be before {deliver_at}"
        );
        must!(
            "I14",
            attempt == 1 || self.has_had(offset, attempt - 1),
            "{offset} is delivered as attempt {attempt}, and never was as the one before"
        );
        self.keys.insert(offset, key);
        self.delayed.extend((deliver_at > 0).then_some(offset));
        *self.deliveries.entry((offset, attempt)).or_default() += 1;
        let total = self.totals.entry(offset).or_default();
        *total += 1;
        let max = self.promises.attempts_max;
        let more = self.of_owner.len() as u64 + self.given_back.get(&offset).copied().unwrap_or(0);
        must!(
            "I14",
            max == 0 || *total <= u64::from(max) + more,
            "{offset} is delivered {total} times, at most {max} are allowed and {more} by crashes and give-backs"
        );
        must!(
            "I14",
            max == 0 || attempt <= max,
            "{offset} is delivered as attempt {attempt} of {max}"
        );
        Ok(())
    }

    /// Whether a message was delivered as this attempt. Losses that were not counted at first may be counted together later (L7).
    fn has_had(&self, offset: u64, attempt: u32) -> bool {
        let lost = self.given_back.get(&offset).is_some_and(|times| *times > 0);
        let total = self.totals.get(&offset).copied().unwrap_or(0);
        self.deliveries.contains_key(&(offset, attempt)) || (lost && total >= u64::from(attempt))
    }

    fn accepted(&mut self, owner: u32, offset: u64) -> Verdict {
        let own = self.of_owner.entry(owner).or_default();
        own.accepted.insert(offset);
        self.reported.accepted.insert(offset);
        let Some(key) = self.keys.get(&offset).copied().filter(|_| self.asked.contains(&offset))
        else {
            return Ok(());
        };
        let before = self.when_asked.get(&offset).copied().flatten();
        must!(
            "I11",
            !self.promises.key_order
                || self.delayed.contains(&offset)
                || before.is_none_or(|before| before <= offset),
            "{offset} was accepted after {before:?} of its key"
        );
        let highest = self.highest.entry(key).or_default();
        *highest = (*highest).max(offset);
        Ok(())
    }

    fn copied(
        &mut self,
        owner: u32,
        (number, offset): (u64, u64),
        attempt: u32,
        rejected: bool,
    ) -> Verdict {
        let attempts_max = self.promises.attempts_max;
        let of = self.copies.insert(number, offset).unwrap_or(offset);
        must!("I14", of == offset, "dead letter {number} is {of}, and then {offset}");
        let known = self.copies.iter().find(|(n, o)| **o == offset && **n != number);
        must!("I14", known.is_none(), "{offset} is dead letter {number}, and {known:?}");
        must!(
            "I14",
            rejected || (attempts_max > 0 && attempt >= attempts_max),
            "{offset} is a dead letter after attempt {attempt} of {attempts_max}"
        );
        for before in 1..=attempt {
            must!(
                "I14",
                self.has_had(offset, before),
                "{offset} is a dead letter after {attempt} attempts, and {before} never was"
            );
        }
        self.copied.insert(offset);
        self.reported.dead.insert(offset);
        self.of_owner.entry(owner).or_default().dead.insert(offset);
        Ok(())
    }

    /// At the end every message below `end` is accepted or dead.
    fn all(&self, end: u64) -> Verdict {
        for offset in 0..end {
            must!(
                "I12",
                self.totals.contains_key(&offset),
                "{offset} was settled, and never delivered to anybody"
            );
            must!(
                "I12",
                self.asked.contains(&offset) || self.copied.contains(&offset),
                "{offset} was settled, though nobody accepted it and it is no dead letter"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "dispatch_tests.rs"]
mod tests;
