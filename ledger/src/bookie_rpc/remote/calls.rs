//! The requests of one connection that wait to be sent or to be answered. Pure.
//!
//! ```text
//! push --> queue --next--> in flight ---answer--> completed
//!            |                 |
//!            +--- expire, fail_all: completed as unknown
//! ```

use std::{
    collections::{BTreeMap, VecDeque},
    task::Waker,
    time::Duration,
};

use geminga_proto::ids::Incarnation;
use tokio::{sync::oneshot, time::Instant};

use crate::bookie_rpc::{
    AddAnswer, AddReply, FenceAnswer, LacAnswer, LedgersAnswer, ListAnswer, RunAnswer, Unknown,
    wire::{Reply, Request},
};

/// The bytes that a request is charged besides its payload.
const CALL_BYTES: usize = 256;
/// A WRITE_LAC that could not be sent for this long is dropped, since a later one supersedes it.
const WRITE_LAC_FOR: Duration = Duration::from_secs(5);
/// The calls in a [`Block`].
const BLOCK_CALLS: u64 = 32;
/// The requests for which a list keeps memory after a burst.
pub(super) const IDLE_CAPACITY: usize = 128;

/// The bytes that a request is charged until it is answered.
pub(super) fn charge(request: &Request) -> usize {
    match request {
        Request::Add(add) => CALL_BYTES + add.entry.encoded_len(),
        _ => CALL_BYTES,
    }
}

/// The caller that waits for an answer.
#[derive(Debug)]
pub(super) enum Waiter {
    Add(AddReply),
    Fence(oneshot::Sender<FenceAnswer>),
    Read(oneshot::Sender<RunAnswer>),
    ReadLac(oneshot::Sender<LacAnswer>),
    List(oneshot::Sender<ListAnswer>),
    Ledgers(oneshot::Sender<LedgersAnswer>),
    /// A request that has no answer.
    Nobody,
}

impl Waiter {
    /// False if the answer is to another kind of request.
    fn answer(self, reply: Reply, wakers: &mut Vec<Waker>) -> bool {
        // Sending fails if the caller has dropped the future: it wants no answer.
        match (self, reply) {
            (Self::Add(mut waiter), Reply::Add(answer)) => wakers.extend(waiter.leave(answer)),
            (Self::Fence(waiter), Reply::Fence(answer)) => drop(waiter.send(answer)),
            (Self::Read(waiter), Reply::Read(answer)) => {
                drop(waiter.send(RunAnswer::Entries(answer)))
            }
            (Self::Read(waiter), Reply::Run(run)) => drop(waiter.send(RunAnswer::Run(run))),
            (Self::ReadLac(waiter), Reply::ReadLac(answer)) => drop(waiter.send(answer)),
            (Self::List(waiter), Reply::List(answer)) => drop(waiter.send(answer)),
            (Self::Ledgers(waiter), Reply::Ledgers(answer)) => drop(waiter.send(answer)),
            (other, _) => {
                other.tell_unknown(Unknown::Disconnected);
                return false;
            }
        }
        true
    }

    pub(super) fn tell_unknown(self, why: Unknown) {
        match self {
            Self::Add(waiter) => waiter.send(AddAnswer::Unknown(why)),
            Self::Fence(waiter) => drop(waiter.send(FenceAnswer::Unknown(why))),
            Self::Read(waiter) => drop(waiter.send(RunAnswer::unknown(why))),
            Self::ReadLac(waiter) => drop(waiter.send(LacAnswer::Unknown(why))),
            Self::List(waiter) => drop(waiter.send(ListAnswer::Unknown(why))),
            Self::Ledgers(waiter) => drop(waiter.send(LedgersAnswer::Unknown(why))),
            Self::Nobody => {}
        }
    }
}

#[derive(Debug)]
struct Call {
    /// The incarnation the request names; usually, not always, that of the connection.
    to: Incarnation,
    waiter: Waiter,
    deadline: Instant,
    bytes: usize,
}

/// Calls with consecutive ids. They share one allocation, and one check of their deadlines.
#[derive(Debug)]
struct Block {
    calls: Vec<Option<Call>>,
    ended: u64,
    /// No call here has an earlier deadline.
    earliest: Instant,
}

/// The pending requests of one connection; see the module documentation.
#[derive(Debug, Default)]
pub(super) struct Calls {
    next_id: u64,
    /// By id, divided by [`BLOCK_CALLS`].
    blocks: BTreeMap<u64, Block>,
    /// The newest requests, which are not sent yet. None for one that has expired.
    queue: VecDeque<Option<Request>>,
    waiting: usize,
    /// No call has an earlier deadline.
    earliest: Option<Instant>,
    /// Since when at least one request waits, without a break.
    waiting_since: Option<Instant>,
    /// The charges of the calls that have ended, for the owner to take.
    pub(super) freed_bytes: usize,
    /// The senders of answered adds, for the owner to wake.
    pub(super) wakers: Vec<Waker>,
}

impl Calls {
    /// Enqueues a request.
    pub(super) fn push(&mut self, request: Request, waiter: Waiter, now: Instant) {
        let (to, deadline) = match &request {
            Request::Add(add) => (add.to, add.deadline),
            Request::Fence(fence) => (fence.to, fence.deadline),
            Request::Read(read) => (read.to, read.deadline),
            Request::ReadLac { to, deadline, .. }
            | Request::List { to, deadline, .. }
            | Request::Ledgers { to, deadline, .. } => (*to, *deadline),
            Request::WriteLac { to, .. } => (*to, now + WRITE_LAC_FOR),
        };
        let block = self.blocks.entry(self.next_id / BLOCK_CALLS).or_insert_with(|| Block {
            calls: Vec::with_capacity(BLOCK_CALLS as usize),
            ended: 0,
            earliest: deadline,
        });
        block.calls.push(Some(Call { to, waiter, deadline, bytes: charge(&request) }));
        block.earliest = block.earliest.min(deadline);
        self.earliest = Some(self.earliest.map_or(deadline, |earliest| earliest.min(deadline)));
        self.queue.push_back(Some(request));
        self.next_id += 1;
        self.waiting += 1;
        self.waiting_since.get_or_insert(now);
    }

    /// The next request to send, with its id.
    pub(super) fn next(&mut self) -> Option<(u64, Request)> {
        loop {
            let id = self.first_queued();
            let Some(request) = self.queue.pop_front()? else { continue };
            if matches!(request, Request::WriteLac { .. }) {
                self.remove(id);
            }
            return Some((id, request));
        }
    }

    /// Hands an answer out; false if it is of another kind than the request. An answer to an expired request is ignored.
    #[inline]
    pub(super) fn answer(&mut self, id: u64, reply: Reply) -> bool {
        self.remove(id).is_none_or(|call| call.waiter.answer(reply, &mut self.wakers))
    }

    /// Whether the request that waits under this id names the incarnation.
    pub(super) fn is_for(&self, id: u64, incarnation: Incarnation) -> bool {
        let block = self.blocks.get(&(id / BLOCK_CALLS));
        let call = block.and_then(|block| block.calls.get((id % BLOCK_CALLS) as usize));
        matches!(call, Some(Some(call)) if call.to == incarnation)
    }

    /// Ends one request with `Unknown`.
    pub(super) fn fail(&mut self, id: u64, why: Unknown) {
        if let Some(call) = self.remove(id) {
            call.waiter.tell_unknown(why);
        }
    }

    /// Ends the requests whose deadline has passed with `Unknown`.
    pub(super) fn expire(&mut self, now: Instant) {
        if self.earliest.is_none_or(|earliest| earliest > now) {
            return;
        }
        let mut expired: Vec<u64> = Vec::new();
        for (number, block) in self.blocks.iter_mut().filter(|(_, block)| block.earliest <= now) {
            let calls = (*number * BLOCK_CALLS..).zip(&block.calls);
            let deadlines = calls.filter_map(|(id, call)| Some((id, call.as_ref()?.deadline)));
            expired.extend(deadlines.clone().filter(|(_, at)| *at <= now).map(|(id, _)| id));
            let earliest = deadlines.map(|(_, at)| at).filter(|at| *at > now).min();
            block.earliest = earliest.unwrap_or(now);
        }
        self.earliest = self.blocks.values().map(|b| b.earliest).filter(|at| *at > now).min();
        for id in expired {
            self.fail(id, Unknown::Timeout);
        }
    }

    /// Ends all requests with `Unknown`.
    pub(super) fn fail_all(&mut self, why: &Unknown) {
        let numbers: Vec<u64> = self.blocks.keys().copied().collect();
        for id in numbers.into_iter().flat_map(|n| n * BLOCK_CALLS..(n + 1) * BLOCK_CALLS) {
            self.fail(id, why.clone());
        }
    }

    /// A time before which [`Self::expire`] has nothing to do.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.earliest
    }

    /// Since when at least one request waits, without a break; none if none does.
    pub(super) fn waiting_since(&self) -> Option<Instant> {
        self.waiting_since
    }

    fn first_queued(&self) -> u64 {
        self.next_id - self.queue.len() as u64
    }

    fn remove(&mut self, id: u64) -> Option<Call> {
        let block = self.blocks.get_mut(&(id / BLOCK_CALLS))?;
        let call = block.calls.get_mut((id % BLOCK_CALLS) as usize)?.take()?;
        block.ended += 1;
        if block.ended == BLOCK_CALLS {
            self.blocks.remove(&(id / BLOCK_CALLS));
        }
        if let Some(at) = id.checked_sub(self.first_queued()) {
            self.queue[at as usize] = None;
            while let Some(None) = self.queue.front() {
                self.queue.pop_front();
            }
        }
        self.freed_bytes += call.bytes;
        self.waiting -= 1;
        if self.waiting == 0 {
            (self.earliest, self.waiting_since) = (None, None);
            self.queue.shrink_to(IDLE_CAPACITY);
        }
        Some(call)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use geminga_proto::ids::{EntryId, LedgerId};
    use proptest::prelude::*;

    use super::*;
    use crate::{
        bookie_rpc::AddRequest,
        entry::{Entry, Payload},
    };

    fn add(entry: u64, bytes: usize, deadline: Instant) -> Request {
        let payload = Payload::from(bytes::Bytes::from(vec![0u8; bytes]));
        let entry = Entry::seal(LedgerId(1), EntryId(entry), None, 0, payload);
        Request::Add(AddRequest {
            to: Incarnation(1),
            entry,
            recovery: false,
            urgent: false,
            deadline,
        })
    }

    proptest! {
        /// For any sequence of events: every call gets exactly one answer, by its deadline at the latest; requests are sent in call
        /// order; and the charge equals the waiting requests.
        #[test]
        fn every_call_is_answered_once_and_sent_in_order(steps in prop::collection::vec((0u8..6, 0u64..40), 1..400)) {
            let mut now = Instant::now();
            let mut calls = Calls::default();
            let mut waiting = Vec::new();
            let (mut sent, mut pushed, mut charged) = (Vec::new(), 0, 0usize);
            for (step, n) in steps {
                match step {
                    0 | 1 => {
                        let deadline = now + Duration::from_millis(n);
                        let (sender, receiver) = oneshot::channel();
                        let request = add(pushed, n as usize * 10, deadline);
                        charged += charge(&request);
                        calls.push(request, Waiter::Add(sender.into()), now);
                        waiting.push((deadline, receiver));
                        pushed += 1;
                    }
                    2 => if let Some((id, Request::Add(request))) = calls.next() {
                        prop_assert!(sent.last().is_none_or(|(_, last)| *last < request.entry.id.0));
                        sent.push((id, request.entry.id.0));
                    },
                    3 if !sent.is_empty() => {
                        let (id, _) = sent[n as usize % sent.len()];
                        prop_assert!(calls.answer(id, Reply::Add(AddAnswer::Ok)), "late ones are ignored");
                    }
                    4 => {
                        now += Duration::from_millis(n);
                        calls.expire(now);
                    }
                    5 if n == 0 => calls.fail_all(&Unknown::Disconnected),
                    _ => {}
                }
                for (deadline, receiver) in &mut waiting {
                    let answer = receiver.now_or_never();
                    prop_assert!(!matches!(answer, Some(Err(_))), "nobody is dropped without a word");
                    if answer.is_some() {
                        let (_, never) = oneshot::channel();
                        *receiver = never;
                        *deadline = now + Duration::from_secs(3_600);
                    } else {
                        prop_assert!(*deadline > now || step != 4, "answered by the deadline");
                    }
                }
                waiting.retain(|(deadline, _)| *deadline < now + Duration::from_secs(3_000));
                let left: Vec<&Call> = calls.blocks.values().flat_map(|block| block.calls.iter().flatten()).collect();
                prop_assert_eq!(waiting.len(), left.len());
                prop_assert_eq!(charged - calls.freed_bytes, left.iter().map(|call| call.bytes).sum::<usize>());
                prop_assert!(left.iter().all(|call| calls.next_deadline().is_some_and(|at| at <= call.deadline)));
                prop_assert!(calls.blocks.len() <= left.len() + 1);
                prop_assert_eq!(calls.waiting_since().is_some(), !left.is_empty());
            }
        }
    }

    #[test]
    fn an_answer_of_another_kind_is_noticed() {
        let now = Instant::now();
        let mut calls = Calls::default();
        let (sender, receiver) = oneshot::channel();
        calls.push(add(0, 1, now), Waiter::Add(sender.into()), now);
        let (id, _) = calls.next().expect("queued");
        assert!(!calls.answer(id, Reply::ReadLac(LacAnswer::Known(None))));
        let receiver = receiver.now_or_never().expect("reported").expect("reported");
        assert_eq!(receiver, AddAnswer::Unknown(Unknown::Disconnected));
    }
}
