//! Explains why messages are not delivered. Every unsettled message is in one class, and the classes add up to the backlog.

pub(super) mod message;

use std::collections::BTreeMap;

use geminga_proto::txn::TxnId;

use super::{
    Batch, Core, Kind, State,
    parts::{Link, StateRun},
};

/// The reason why messages are held up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeldBy {
    /// The messages are deliverable, or being delivered.
    Nothing,
    NoConsumer,
    NoCredit,
    Lease,
    Key,
    Delay,
    DeadLetter,
    UnackedLimit,
    SlowConnection,
    Read,
    Grace,
    HolesLimit,
    RateLimit,
    /// With ordered delivery: an earlier message waits for its due time, or the end of its attempt is being recorded.
    Order,
    /// The messages, or earlier ones that they must follow, were published in a transaction that is open.
    OpenTransaction,
    /// The messages, or earlier ones that they must follow, were acknowledged in a transaction that is open.
    PendingAck,
    /// The scout has not tested the messages against the filter yet.
    NotScouted,
    /// The scout waits before the messages, because its findings fill their memory or the cursor.
    ScoutLimit,
    /// The segment is the child of a split, and its barrier is closed (SP4).
    WaitsForParent,
}

/// A group of messages that are held up for the same reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldUp {
    pub by: HeldBy,
    pub messages: u64,
    pub first: u64,
    /// The name of the consumer that has the first of them.
    pub consumer: String,
    /// The time at which the first of them becomes available; 0: unknown.
    pub until_ms: u64,
    /// The transaction that holds the first of them up. None for messages behind the last stable offset: it is the oldest one.
    pub txn: Option<TxnId>,
}

/// A snapshot of a consumer's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerSeen {
    pub name: String,
    pub active: bool,
    pub connected: bool,
    pub credit_messages: u64,
    pub credit_bytes: u64,
    pub held: u64,
}

/// The explanation of why messages are held up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Explained {
    pub mark_delete: u64,
    pub end: u64,
    pub held: Vec<HeldUp>,
    pub consumers: Vec<ConsumerSeen>,
}

/// Classes of messages by their reason.
#[derive(Default)]
struct Classes(BTreeMap<HeldBy, HeldUp>);

impl Classes {
    fn add(&mut self, by: HeldBy, (start, end): (u64, u64), consumer: &str, until_ms: u64) {
        let messages = end.saturating_sub(start);
        if messages == 0 {
            return;
        }
        let class = self.0.entry(by).or_insert_with(|| HeldUp {
            by,
            messages: 0,
            first: u64::MAX,
            consumer: String::new(),
            until_ms: 0,
            txn: None,
        });
        class.messages += messages;
        if start < class.first {
            (class.first, class.until_ms) = (start, until_ms);
            consumer.clone_into(&mut class.consumer);
        }
    }
}

impl<B: Batch> Core<B> {
    /// Explains, for the unsettled messages, which consumer holds them or why none does.
    #[must_use]
    pub fn explain(&self) -> Explained {
        let mut classes = Classes::default();
        let (mark_delete, end) = (self.offsets.mark_delete(), self.offsets.end());
        let reason = self.why_no_taker();
        for run in self.offsets.all().take_while(|run| run.0 < end) {
            self.classify(&mut classes, run, reason);
        }
        self.classify_deferred(&mut classes, reason);
        // There may be millions of runs between deferred messages, or after everything that was read. The latter form one class.
        let frontier = self.offsets.frontier();
        let has_no_gaps = !self.offsets.deferred().offsets().is_empty() && self.drops.purges == 0;
        let from = if has_no_gaps { frontier } else { mark_delete };
        let read = self.reading.queue().map(Batch::end).fold(frontier, u64::max).min(end);
        let stable = self.readable_end().max(read);
        let known = Some(self.offsets.barrier()).filter(|at| *at < stable).unwrap_or(0).max(read);
        let unscouted = self.why_not_scouted();
        let scouted = unscouted.map_or(stable, |_| self.next_to_scout().max(known).min(stable));
        if let Some((by, run)) = unscouted.zip(self.fresh_as_one_run(scouted, stable)) {
            classes.add(by, run, "", 0);
        }
        for run in self.offsets.fresh(from, known).chain(self.fresh_as_one_run(known, scouted)) {
            let rest = self.classify_behind(&mut classes, run, reason);
            self.classify_fresh(&mut classes, rest, reason);
        }
        if let Some(run) = self.fresh_as_one_run(stable, end) {
            classes.add(HeldBy::OpenTransaction, run, "", 0);
        }
        if let Some(class) = classes.0.get_mut(&HeldBy::OpenTransaction) {
            class.txn = self.undecided.txn_at(class.first);
        }
        if let Some(class) = classes.0.get_mut(&HeldBy::PendingAck) {
            let of_key = || self.pending_acks.txn_at(self.keys.key_holder(class.first)?.0);
            class.txn = self.pending_acks.txn_at(class.first).or_else(of_key);
        }
        let consumers = self.members.iter().map(|(id, consumer)| {
            let active = match self.terms.kind() {
                Kind::Failover => self.assignment.active() == Some(id),
                _ => consumer.is_here() && !consumer.is_in_line(),
            };
            consumer.seen(active)
        });
        Explained {
            mark_delete,
            end,
            held: classes.0.into_values().collect(),
            consumers: consumers.collect(),
        }
    }

    /// A run that begins at the first fresh offset of `[from, until)`, and is as long as there are such offsets.
    fn fresh_as_one_run(&self, from: u64, until: u64) -> Option<(u64, u64)> {
        let (first, _) = self.offsets.next_fresh(from, until)?;
        Some((first, first + self.offsets.count_fresh(first) - self.offsets.count_fresh(until)))
    }

    /// Deferred messages wait for their due time. If that time may have come, they wait to be read.
    fn classify_deferred(&self, classes: &mut Classes, general: HeldBy) {
        let deferred = self.offsets.deferred();
        // They are not read while too many ready messages wait for their keys.
        let by =
            if general == HeldBy::Nothing && self.terms.by_key() { HeldBy::Key } else { general };
        let mut waiting = deferred.offsets().len();
        for run in deferred.unread(0, u64::MAX) {
            classes.add(by, run, "", self.until_of(by));
            waiting -= run.1 - run.0;
        }
        if let Some((first, until)) = deferred.first_waiting() {
            classes.add(HeldBy::Delay, (first, first + waiting), "", until);
        }
    }

    /// With ordered delivery, a waiting message blocks the messages after it, unless there is no consumer anyway. Returns the rest
    /// of the run.
    fn classify_behind(&self, classes: &mut Classes, run: (u64, u64), by: HeldBy) -> (u64, u64) {
        if matches!(by, HeldBy::NoConsumer | HeldBy::Grace | HeldBy::WaitsForParent) {
            return run;
        }
        let barrier = self.offsets.barrier();
        let until = match self.offsets.state(barrier) {
            Some(State::Waiting { due, .. }) => due,
            _ => 0,
        };
        let cut = barrier.clamp(run.0, run.1);
        classes.add(self.why_behind_barrier(), (cut, run.1), "", until);
        (run.0, cut)
    }

    /// Classifies fresh messages under this reason, except those that were read ahead and are known to wait for their due time.
    fn classify_fresh(&self, classes: &mut Classes, run: (u64, u64), reason: HeldBy) {
        let until = self.until_of(reason);
        let mut at = run.0;
        if self.terms.is_shared() {
            let read = self.reading.queue().filter(|batch| batch.has_delays());
            for batch in read.filter(|batch| batch.base() < run.1 && batch.end() > run.0) {
                for offset in batch.base().max(run.0)..batch.end().min(run.1) {
                    let due = batch.deliver_at((offset - batch.base()) as u32);
                    if due > self.terms.now() {
                        classes.add(reason, (at, offset), "", until);
                        classes.add(HeldBy::Delay, (offset, offset + 1), "", due);
                        at = offset + 1;
                    }
                }
            }
        }
        classes.add(reason, (at, run.1), "", until);
    }

    /// The time at which messages blocked for this reason continue, by the core's clock; 0 if unknown.
    fn until_of(&self, by: HeldBy) -> u64 {
        let wait = self.rate.wait_ms().filter(|_| by == HeldBy::RateLimit);
        wait.map_or(0, |wait| self.terms.now().saturating_add(wait))
    }

    fn classify(&self, classes: &mut Classes, (start, end, state): StateRun, general: HeldBy) {
        let run = (start, end);
        match state {
            State::Held { by, until, .. } => {
                let link = self.members.get(by).map(super::parts::Consumer::link);
                let (reason, until) = match link {
                    Some(Link::Broken { since }) => (HeldBy::Grace, self.terms.grace_from(since)),
                    _ => (HeldBy::Lease, until),
                };
                classes.add(reason, run, self.members.name_of(by), until);
            }
            State::Settling { by, .. } => {
                classes.add(HeldBy::Lease, run, self.members.name_of(by), 0);
            }
            State::Ending { .. } | State::Gone | State::Dropped => {
                classes.add(HeldBy::Nothing, run, "", 0)
            }
            State::Waiting { due, .. } => classes.add(HeldBy::Delay, run, "", due),
            State::Kept { by, .. } => {
                let (name, until) = (self.members.earlier_name(by), self.members.grace_until());
                classes.add(HeldBy::Grace, run, name, until);
            }
            State::Undecided => classes.add(HeldBy::OpenTransaction, run, "", 0),
            State::Acked { by, .. } => {
                classes.add(HeldBy::PendingAck, run, self.members.name_of(by), 0);
            }
            State::Dead => classes.add(HeldBy::DeadLetter, run, "", 0),
            State::Ready { .. } if self.terms.by_key() => {
                for offset in start..end {
                    let (by, consumer) = self.why_not_by_key(offset, general);
                    classes.add(by, (offset, offset + 1), consumer, self.until_of(by));
                }
            }
            State::Ready { .. } => {
                let run = self.classify_behind(classes, run, general);
                classes.add(general, run, "", self.until_of(general));
            }
        }
    }
}
