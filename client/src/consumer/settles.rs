//! The application's requests (accept, release, reject, extend) that the server has not answered yet. Pure.
//!
//! A settle is sent with the handle under which its message is held *now* ([`Holds`]). When a stream breaks, requests wait for the
//! next stream, whose open reply says which messages are still held, and under which handles.
//! - Messages that the application has not seen are redelivered without counting an attempt. Servers of the first release would
//!   count one, so with those they are claimed like the others and then given back.
//! - Messages that the next stream grants were not settled before the break, so their requests are sent again.
//! - Messages that it does not grant are no longer held. An accept of such a message is sent once more under its old handle,
//!   because the server reports success for an accept that it applied before the break. Other requests fail with
//!   [`Error::NotHeld`], or with [`Error::Indeterminate`] if they were in flight during the break. So does an accept that a new
//!   owner refuses: that owner knows what is settled, but not by which consumer.
//!
//! An ack in a transaction is repeated like an accept, but only the server's answer confirms it: a message that is settled was
//! settled by somebody else. If the server refuses it, the message is released, as after an abort.
//!
//! Only requests for messages that are not held are answered locally, from the last mark-delete position that the server reported.
//! That position says nothing about deliveries from before a seek, a revocation or a break.
//!
//! ```text
//! request -> waiting -> frame (token) -> settled: answered, held no more
//!               ^          |-> refused for now: waiting again
//!               |          `-> refused: one of several is not held: halves of it wait again; alone: NotHeld
//!               `-- a break: under the new handle
//! ```

use std::{
    collections::{BTreeMap, btree_map::Entry as Slot},
    time::Duration,
};

use bytes::Bytes;
use geminga_proto::{
    reason::{Reason, Retry},
    v1::{
        Accept, AcceptUpTo, Claim, Extend, OffsetRange, Reject, Release, Settle, Started,
        settle::Verb,
    },
};
use tokio::time::Instant;

use super::{
    asked::{Ask, At, Entry, Request, Table, Waiter},
    holds::Holds,
};
use crate::error::Error;

/// Time for requests that no caller waits for.
pub(super) const NEVER: Duration = Duration::from_secs(30 * 24 * 3600);

/// All requests of one segment that are not answered, and what is held there.
#[derive(Debug, Default)]
pub(crate) struct Settles {
    holds: Holds,
    /// Requests by offset: those that settle one message, cumulative accepts, and lease extensions.
    ends: Table,
    ups: Table,
    extends: Table,
    mark_delete_next: u64,
    /// Deliveries up to this key predate a loss of held messages: by a seek, a revocation or a broken stream.
    lost: u64,
    /// Up to here each message that was held has a request of its own.
    each_up_to: u64,
    /// Rises whenever all held messages are lost.
    life: u32,
    /// The highest offset delivered on the present stream, plus one: a delivery below it repeats one.
    frontier: u64,
    fresh: Option<(u64, Bytes)>,
    next_key: u64,
    next_token: u64,
    /// The offsets of each frame in flight.
    tokens: BTreeMap<u64, (Kind, Vec<OffsetRange>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    End,
    Up,
    Extend,
    /// An automatic lease extension; no caller waits for it.
    Renewal,
}

impl Settles {
    /// Takes a request for a message that was handed out.
    pub(crate) fn request(&mut self, request: Request) {
        let Request { offset, key, ask, deadline, waiter } = request;
        if ask == Ask::AcceptUpTo {
            return self.request_up_to((offset, key), deadline, waiter);
        }
        let keeps = matches!(ask, Ask::Extend(_) | Ask::Start { .. });
        let table = if keeps { &mut self.extends } else { &mut self.ends };
        let free = match table.entries.entry((offset, key)) {
            Slot::Vacant(free) => free,
            Slot::Occupied(known) if known.get().ask == ask => {
                return known.into_mut().join(waiter, deadline);
            }
            // It is settled in another way already.
            Slot::Occupied(_) => return waiter.send(Err(Error::not_held())),
        };
        let Some(run) = self.holds.get(offset).filter(|run| run.key == key) else {
            let settled = ask == Ask::Accept && self.is_settled((offset, key));
            let answer = if settled { Ok(()) } else { Err(Error::not_held()) };
            return waiter.send(answer);
        };
        free.insert(Entry::new(ask, run.handle.clone(), deadline, Some(waiter)));
        table.waiting.insert((offset, key));
    }

    /// Whether a message that is not held is known to be settled.
    fn is_settled(&self, (offset, key): At) -> bool {
        offset < self.mark_delete_next && key > self.lost
    }

    /// Sent with the highest held message at or below the offset: the messages in between are settled, or not ours to settle.
    fn request_up_to(&mut self, (offset, key): At, deadline: Instant, waiter: Waiter) {
        let of_before = |of: u64| of <= self.lost;
        let is_lost = match self.holds.get(offset) {
            Some(run) => of_before(key) && !of_before(run.key),
            None => of_before(key),
        };
        let (offset, run) = match self.holds.at_or_below(offset) {
            Some(held) if !is_lost => held,
            _ => {
                let settled = self.is_settled((offset, key));
                let answer = if settled { Ok(()) } else { Err(Error::not_held()) };
                return waiter.send(answer);
            }
        };
        if self.ends_differ_below(offset) {
            return self.accept_each((offset, run.key), deadline, waiter);
        }
        let at = (offset, run.key);
        let new = || Entry::new(Ask::AcceptUpTo, run.handle.clone(), deadline, None);
        let entry = self.ups.entries.entry(at).or_insert_with(new);
        entry.join(waiter, deadline);
        if entry.sent.is_none() {
            self.ups.waiting.insert(at);
        }
    }

    /// Whether a release or reject up to here is not answered yet: an accept of everything would overtake it.
    fn ends_differ_below(&self, offset: u64) -> bool {
        self.ends.within(0, offset).any(|(_, entry)| entry.ask != Ask::Accept)
    }

    /// Accepts, one by one, the held messages up to here that were not settled in another way. The last one has the waiter, since
    /// frames are answered in order.
    fn accept_each(&mut self, (last, key): At, deadline: Instant, waiter: Waiter) {
        let held = self.holds.messages(self.each_up_to, last);
        for (offset, key, handle) in held {
            let entry = || Entry::new(Ask::Accept, handle, deadline, None);
            if let Slot::Vacant(free) = self.ends.entries.entry((offset, key)) {
                free.insert(entry());
                self.ends.waiting.insert((offset, key));
            }
        }
        self.each_up_to = last + 1;
        let answer = match self.ends.entries.get_mut(&(last, key)) {
            Some(entry) if entry.ask == Ask::Accept => return entry.join(waiter, deadline),
            Some(_) => Err(Error::not_held()), // settled in another way already
            None => Ok(()),
        };
        waiter.send(answer);
    }

    /// Records that a delivered message is no longer held, and will be redelivered.
    fn on_lost(&mut self) {
        (self.lost, self.each_up_to) = (self.next_key, 0);
        self.fresh = None;
        self.life = self.life.wrapping_add(u32::from(self.holds.is_empty()));
    }

    /// Rises whenever all held messages are lost, which invalidates positions in earlier deliveries.
    pub(crate) fn life(&self) -> u32 {
        self.life
    }

    /// Handles a stream that was left or broke. Its deliveries can be claimed on the next stream; `unseen` are those that the
    /// application has not seen and will not see.
    pub(crate) fn on_broken(&mut self, unseen: &[(u64, u64)]) {
        self.holds.on_unseen(unseen);
        self.tokens.clear();
        for table in [&mut self.ends, &mut self.ups, &mut self.extends] {
            for (at, entry) in &mut table.entries {
                entry.uncertain |= entry.sent.take().is_some();
                table.waiting.insert(*at);
            }
        }
    }

    /// The claims that this consumer presents when it reconnects (L4), within `bytes_max`.
    pub(crate) fn claims(&self, bytes_max: usize, with_unseen: bool) -> Vec<Claim> {
        self.holds.claims(bytes_max, with_unseen)
    }

    /// Whether this delivery of a message is held.
    pub(super) fn is_held(&self, (offset, key): At) -> bool {
        self.holds.get(offset).is_some_and(|run| run.key == key)
    }

    /// Whether anything is held.
    pub(crate) fn holds_any(&self) -> bool {
        !self.holds.is_empty()
    }

    /// Drops all claims, because the server knows none of them: it has a different subscription of the same name.
    pub(crate) fn disown(&mut self) {
        self.holds.clear();
        self.on_lost();
    }

    /// Handles an opened stream: everything below `mark_delete_next` is settled, and the given claims are granted.
    ///
    /// # Errors
    /// A message, if the server granted more than was claimed.
    pub(crate) fn on_opened(
        &mut self,
        mark_delete_next: u64,
        granted: &[Claim],
        now: Instant,
    ) -> Result<(), &'static str> {
        self.frontier = 0;
        self.fresh = None;
        let denied = self.holds.regrant(granted, now)?;
        self.settled_below(mark_delete_next);
        if denied.last().is_some_and(|(_, last)| *last >= mark_delete_next) {
            self.on_lost();
        }
        let holds = &self.holds;
        for table in [&mut self.ends, &mut self.ups, &mut self.extends] {
            for ((offset, key), entry) in &mut table.entries {
                if let Some(run) = holds.get(*offset).filter(|run| run.key == *key) {
                    entry.handle = run.handle.clone();
                    entry.uncertain = false; // still held, so the earlier request had no effect
                }
            }
            let gone = table.extract(|(offset, key), entry| {
                let is_repeated = entry.ask.accepts() || entry.ask.txn().is_some();
                !is_repeated && holds.get(offset).is_none_or(|run| run.key != key)
            });
            for (_, entry) in gone {
                entry.not_held();
            }
        }
        self.give_back_unseen(now);
        Ok(())
    }

    /// Releases the messages that the application has not seen, without counting an attempt. They are redelivered to any consumer.
    fn give_back_unseen(&mut self, now: Instant) {
        for (offset, run) in self.holds.unseen() {
            // These requests are for a delivery before the one that is given back.
            for (_, earlier) in self.ends.extract_within(offset, offset, |_, _| true) {
                earlier.not_held();
            }
            let ask = Ask::Release { delay_ms: None, counts: false, reason: None };
            let entry = Entry::new(ask, run.handle.clone(), now + NEVER, None);
            self.ends.entries.insert((offset, run.key), entry);
            self.ends.waiting.insert((offset, run.key));
        }
    }

    /// Records a delivery, and returns its key. All of it is handed out: requests for an earlier delivery of the same message are
    /// answered for that delivery.
    pub(crate) fn on_delivered(
        &mut self,
        ranges: &[(u64, u64)],
        handle: &Bytes,
        lease: Duration,
        now: Instant,
    ) -> u64 {
        let first = ranges.first().map_or(0, |range| range.0);
        let last = ranges.last().map_or(0, |range| range.1);
        if first < self.mark_delete_next {
            self.on_sought(first);
        }
        let key = match &self.fresh {
            Some((key, of)) if first >= self.frontier && of == handle => *key,
            _ => {
                self.next_key += 1;
                self.next_key
            }
        };
        if first >= self.frontier {
            self.fresh = Some((key, handle.clone()));
        }
        self.frontier = self.frontier.max(last.saturating_add(1));
        for range in ranges {
            self.holds.insert(*range, key, handle, lease, now);
            self.on_delivered_again(*range);
        }
        key
    }

    /// Handles a backward seek: messages from this offset on are no longer known to be settled.
    fn on_sought(&mut self, mark_delete_next: u64) {
        self.mark_delete_next = mark_delete_next;
        self.on_lost();
    }

    /// Answers the requests for the previous delivery. A release in flight has taken effect, although its answer may arrive later.
    /// An accept whose answer was lost had no effect, because a settled message is not redelivered. An unsent request is obsolete.
    fn on_delivered_again(&mut self, (first, last): (u64, u64)) {
        for table in [&mut self.ends, &mut self.extends] {
            for (_, mut entry) in table.extract_within(first, last, |_, entry| {
                entry.sent.is_none() || entry.ask.releases()
            }) {
                let released = entry.sent.is_some() || entry.waiters.is_empty();
                if released {
                    entry.answer(&Ok(()));
                } else {
                    entry.uncertain &= !matches!(entry.ask, Ask::Accept | Ask::AcceptIn(_));
                    entry.not_held();
                }
            }
        }
    }

    /// Handles a revocation: unsent requests end, and the server answers those in flight. Returns the messages that were held until
    /// now, and the highest affected key.
    pub(crate) fn on_revoked(
        &mut self,
        ranges: &[OffsetRange],
        handle: &Bytes,
    ) -> (Vec<(u64, u64)>, u64) {
        let mut revoked = Vec::new();
        for range in ranges {
            revoked.extend(self.holds.take(range.first, range.last, |run| run.handle == *handle));
            for table in [&mut self.ends, &mut self.extends] {
                let gone = table.extract_within(range.first, range.last, |_, entry| {
                    entry.handle == *handle && entry.sent.is_none()
                });
                for (_, entry) in gone {
                    entry.not_held();
                }
            }
            let within = (range.first, 0)..=(range.last.max(range.first), u64::MAX);
            for (_, entry) in self.ends.entries.range_mut(within) {
                entry.is_revoked |= entry.handle == *handle;
            }
        }
        let key_max = self.next_key;
        if !revoked.is_empty() {
            self.on_lost();
        }
        (revoked, key_max)
    }

    /// Records messages as handed out: they stay leased for as long as the application has asked.
    pub(crate) fn on_handed_out(&mut self, ranges: &[(u64, u64)], until: Instant) {
        self.holds.on_handed_out(ranges, until);
    }

    /// The interval at which to call [`Self::renewal`]; `None` while no lease is held.
    pub(crate) fn lease_tick(&self) -> Option<Duration> {
        self.holds.tick()
    }

    /// A frame that keeps leases from running out, if one is due.
    pub(crate) fn renewal(&mut self, now: Instant, slack: Duration) -> Option<Settle> {
        // The server would refuse the whole frame for a message whose settle is in flight, and would shorten an extension that is
        // in flight.
        let asked =
            self.tokens.values().filter(|(kind, _)| matches!(kind, Kind::End | Kind::Extend));
        for (_, ranges) in asked {
            self.holds.put_off(ranges, now + 2 * slack + Duration::from_millis(1));
        }
        let (handle, ranges) = self.holds.due(now, slack)?;
        self.next_token += 1;
        self.tokens.insert(self.next_token, (Kind::Renewal, ranges.clone()));
        let verb = Verb::Extend(Extend { ranges, handle, lease_ms: 0 });
        Some(Settle {
            token: self.next_token,
            unawaited: false,
            verb: Some(verb),
            txn: String::new(),
        })
    }

    /// The next frame to send, if anything waits.
    pub(crate) fn frame(&mut self) -> Option<Settle> {
        let (token, mut txn) = (self.next_token + 1, None);
        let (kind, ranges, verb) = self
            .up_to_verb(token)
            .or_else(|| {
                let (handle, ask, ranges) = self.ends.gather(token)?;
                txn = ask.txn();
                Some((Kind::End, ranges.clone(), verb(ask, handle, ranges)))
            })
            .or_else(|| {
                let (handle, ask, ranges) = self.extends.gather(token)?;
                Some((Kind::Extend, ranges.clone(), verb(ask, handle, ranges)))
            })?;
        self.next_token = token;
        self.tokens.insert(token, (kind, ranges));
        let txn = txn.map(|txn| txn.to_string()).unwrap_or_default();
        Some(Settle { token, unawaited: false, verb: Some(verb), txn })
    }

    /// Only the highest is sent: it covers the others.
    fn up_to_verb(&mut self, token: u64) -> Option<(Kind, Vec<OffsetRange>, Verb)> {
        let highest = *self.ups.waiting.last()?;
        let (offset, handle) = (highest.0, self.ups.entries.get(&highest)?.handle.clone());
        for covered in std::mem::take(&mut self.ups.waiting) {
            if let Some(entry) = self.ups.entries.get_mut(&covered) {
                entry.sent = Some(token);
            }
        }
        let ranges = vec![OffsetRange { first: 0, last: offset }];
        Some((Kind::Up, ranges, Verb::AcceptUpTo(AcceptUpTo { offset, handle })))
    }

    /// The frame with this token is durable (C3).
    pub(crate) fn on_settled(&mut self, token: u64, mark_delete_next: u64, now: Instant) {
        let Some((kind, ranges)) = self.tokens.remove(&token) else { return };
        self.take(kind, token, &ranges, |holds, (offset, key), entry| {
            match &entry.ask {
                Ask::Extend(ms) => holds.on_extended(offset, key, millis(*ms), now),
                Ask::Start { .. } => {}
                _ if offset < mark_delete_next => {} // removed below, all at once
                Ask::AcceptUpTo => holds.remove(0, offset, |_| true),
                // Matched by handle, since the server distinguishes deliveries by nothing else.
                _ => holds.remove(offset, offset, |run| run.handle == entry.handle),
            }
            // Its transaction must not commit: an earlier message is redelivered after an abort, and comes first.
            let is_out_of_order = entry.is_revoked && entry.ask.txn().is_some();
            entry.answer(&if is_out_of_order { Err(Error::not_held()) } else { Ok(()) });
        });
        self.settled_below(mark_delete_next);
    }

    /// Handles the refusal of the frame with this token. After a temporary refusal it is resent. If one of several messages may no
    /// longer be held, it is resent in halves. Otherwise its requests fail.
    pub(crate) fn on_refused(&mut self, token: u64, error: &Error, now: Instant) {
        let Some((kind, ranges)) = self.tokens.remove(&token) else { return };
        if kind == Kind::Renewal {
            return self.holds.on_extension_refused(&ranges, now);
        }
        let again = error.retry() != Retry::Never;
        let not_held = error.reason() == Some(Reason::InvalidHandle);
        let wishes = self.table(kind).in_frame(token, &ranges);
        // Some of the frame's requests may be answered by now, and one of those could have caused the refusal.
        let named =
            ranges.iter().map(|range| (range.last - range.first).saturating_add(1)).sum::<u64>();
        if again || (not_held && kind != Kind::Up && named > 1) {
            let half = if again { usize::MAX } else { wishes.len().div_ceil(2).max(1) };
            let table = self.table(kind);
            for at in wishes {
                if let Some(entry) = table.entries.get_mut(&at) {
                    entry.together_max = entry.together_max.min(half);
                }
                table.wait(at);
            }
            return;
        }
        let mut unsettled = Vec::new();
        self.take(kind, token, &ranges, |holds, (offset, key), entry| {
            if not_held {
                holds.remove(offset, offset, |run| run.key == key);
                entry.not_held();
            } else {
                unsettled.extend(entry.ask.txn().map(|_| (offset, key)));
                entry.answer(&Err(error.clone()));
            }
        });
        // The application has left these to their transaction, so nobody else would settle them.
        for (offset, key) in unsettled {
            let Some(run) = self.holds.get(offset).filter(|run| run.key == key) else { continue };
            let ask = Ask::Release { delay_ms: None, counts: true, reason: None };
            let entry = Entry::new(ask, run.handle.clone(), now + NEVER, None);
            self.ends.entries.insert((offset, key), entry);
            self.ends.waiting.insert((offset, key));
        }
    }

    fn table(&mut self, kind: Kind) -> &mut Table {
        match kind {
            Kind::End | Kind::Renewal => &mut self.ends,
            Kind::Up => &mut self.ups,
            Kind::Extend => &mut self.extends,
        }
    }

    /// Removes the requests of the frame with this token, and passes each to `each`.
    fn take(
        &mut self,
        kind: Kind,
        token: u64,
        ranges: &[OffsetRange],
        mut each: impl FnMut(&mut Holds, At, Entry),
    ) {
        let table = match kind {
            Kind::Renewal => return,
            Kind::End => &mut self.ends,
            Kind::Up => &mut self.ups,
            Kind::Extend => &mut self.extends,
        };
        table.take_frame(token, ranges, |at, entry| each(&mut self.holds, at, entry));
    }

    fn settled_below(&mut self, mark_delete_next: u64) {
        if mark_delete_next < self.mark_delete_next {
            self.on_sought(mark_delete_next);
        }
        self.mark_delete_next = mark_delete_next;
        let Some(last) = mark_delete_next.checked_sub(1) else { return };
        self.holds.remove(0, last, |_| true);
        for table in [&mut self.ends, &mut self.ups, &mut self.extends] {
            for (at, entry) in table.entries.extract_if(..(mark_delete_next, 0), |_, _| true) {
                table.waiting.remove(&at);
                match entry.ask {
                    Ask::Accept | Ask::AcceptUpTo => entry.answer(&Ok(())),
                    _ => entry.not_held(),
                }
            }
        }
    }

    /// Tells callers whose deadline has passed that the outcome is unknown. Their settles stay queued: nothing else would settle
    /// those messages, and they would be claimed again after every reconnect.
    pub(crate) fn expire(&mut self, now: Instant) {
        for table in [&mut self.ends, &mut self.ups, &mut self.extends] {
            let late = table.entries.values_mut().filter(|entry| entry.deadline <= now);
            for entry in late.filter(|entry| !entry.waiters.is_empty()) {
                let error = Error::Indeterminate("the settle was not confirmed in time".into());
                std::mem::take(&mut entry.waiters).answer(&Err(error));
            }
        }
        self.extends.extract(|_, entry| entry.deadline <= now);
    }

    /// Fails all requests, because nothing can be settled any more.
    pub(crate) fn fail(&mut self, error: &Error) {
        for table in [&mut self.ends, &mut self.ups, &mut self.extends] {
            for (_, entry) in table.extract(|_, _| true) {
                entry.answer(&Err(error.clone()));
            }
        }
    }

    /// Whether every caller has been answered. Unseen messages that are being given back are ignored, because a consumer that
    /// leaves gives them back anyway.
    pub(crate) fn is_empty(&self) -> bool {
        let tables = [&self.ends, &self.ups, &self.extends];
        tables.iter().flat_map(|table| table.entries.values()).all(|entry| entry.waiters.is_empty())
    }

    /// The number of ranges in the frame with this token.
    pub(crate) fn ranges_in(&self, token: u64) -> usize {
        self.tokens.get(&token).map_or(0, |(_, ranges)| ranges.len())
    }

    /// Whether the frame with this token is in flight.
    pub(crate) fn is_unanswered(&self, token: u64) -> bool {
        self.tokens.contains_key(&token)
    }
}

fn verb(ask: Ask, handle: Bytes, ranges: Vec<OffsetRange>) -> Verb {
    match ask {
        Ask::Accept | Ask::AcceptUpTo | Ask::AcceptIn(_) => Verb::Accept(Accept { ranges, handle }),
        Ask::Release { delay_ms, counts, reason } => {
            let reason = reason.as_deref().unwrap_or_default().to_owned();
            Verb::Release(Release {
                ranges,
                handle,
                delay_ms,
                counts,
                reason,
                backs_off: false,
                to_back: false,
            })
        }
        Ask::Fail(reason) => {
            let (reason, usual) = (reason.to_string(), Release::default());
            Verb::Release(Release {
                ranges,
                handle,
                counts: true,
                reason,
                backs_off: true,
                ..usual
            })
        }
        Ask::Reject(reason) => Verb::Reject(Reject { ranges, handle, reason: reason.to_string() }),
        Ask::Start { isolated } => Verb::Started(Started { ranges, handle, isolated }),
        Ask::Extend(lease_ms) => Verb::Extend(Extend { ranges, handle, lease_ms }),
    }
}

/// Converts a time from a server or an application, capped so that adding it to a clock cannot overflow.
pub(super) fn millis(ms: u64) -> Duration {
    const LONGEST: Duration = Duration::from_secs(30 * 24 * 3600);
    Duration::from_millis(ms).min(LONGEST)
}

#[cfg(test)]
#[path = "settles_tests.rs"]
mod tests;
