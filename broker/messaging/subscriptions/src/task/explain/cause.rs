//! Says why a message is not delivered, and the next step. Keys and errors are left out, since any viewer may read this.

use geminga_proto::v1::{ConsumerState, Held, HeldBy};

use crate::{
    stuck::{span, times},
    task::DispatcherTask,
};

pub(super) const RESTART_WORKER: &str =
    "Restart the worker, and see its log for the handler that hangs.";

impl DispatcherTask {
    /// The summary and the advice for the first undelivered message, or else for the first held one.
    pub(super) fn first_cause(
        &self,
        all: &[Held],
        consumers: &[ConsumerState],
    ) -> (String, String) {
        let next = all.iter().min_by_key(|held| (held.by() == HeldBy::Lease, held.first_offset));
        let Some(next) = next else { return Default::default() };
        let Some(mut why) = self.cause(next, consumers) else { return Default::default() };
        let waits_for_holder =
            matches!(next.by(), HeldBy::NoCredit | HeldBy::Key | HeldBy::UnackedLimit);
        let lease = all.iter().find(|held| held.by() == HeldBy::Lease && held.held_ms >= 1_000);
        if let Some(Held { consumer, first_offset, held_ms, .. }) =
            lease.filter(|_| waits_for_holder)
        {
            why +=
                &format!("; {consumer:?} has held message {first_offset} for {}", span(*held_ms));
        }
        (format!("message {}: {why}", next.first_offset), self.advice(next.by(), consumers))
    }

    /// None if nothing holds the class up.
    pub(super) fn cause(&self, class: &Held, consumers: &[ConsumerState]) -> Option<String> {
        let (who, left) = (&class.consumer, span(class.until_ms.saturating_sub(self.now_ms)));
        let why = match class.by() {
            HeldBy::Unspecified | HeldBy::Nothing => return None,
            HeldBy::NoConsumer => "no consumer is attached",
            HeldBy::NoCredit => &busy(who, consumers),
            HeldBy::Lease if who.is_empty() => "the previous consumer is still settling",
            HeldBy::Lease if class.held_ms >= 1_000 => {
                &format!("consumer {who:?} has held it for {}", span(class.held_ms))
            }
            HeldBy::Lease => &format!("it is with consumer {who:?}, not settled yet"),
            HeldBy::Key => "an earlier message of its key is with a consumer, or waits",
            HeldBy::Delay if class.attempts > 0 => {
                &format!("it has failed {}, and is retried in {left}", times(class.attempts))
            }
            HeldBy::Delay => &format!("it is delayed, and is due in {left}"),
            HeldBy::DeadLetter => {
                "it goes to the dead-letter topic, and its copy is not stored yet"
            }
            HeldBy::UnackedLimit => {
                "consumers hold as many messages as their prefetch windows and the limits allow"
            }
            HeldBy::SlowConnection => "no consumer reads what it was sent",
            HeldBy::Read => match &self.unreadable {
                Some(why) => &format!("it cannot be read: {why}"),
                None => "it is being read, or no copy of it can be read now",
            },
            HeldBy::Grace if who.is_empty() => "its consumer may come back",
            HeldBy::Grace => &format!("its consumer {who:?} may come back"),
            HeldBy::HolesLimit => {
                "too many messages are settled out of order, or wait for a retry; a higher memory.limit_bytes allows more retries"
            }
            HeldBy::Order => "an earlier message comes first, and waits",
            HeldBy::NotScouted => "it was not tested against the filter yet",
            HeldBy::ScoutLimit => {
                "its filter and priority are read when consumers have settled earlier messages"
            }
            HeldBy::WaitsForParent => {
                "to keep key order across a split, it waits for the parent segment's answer"
            }
            HeldBy::OpenTransaction => &waits_for("published", class),
            HeldBy::PendingAck => &waits_for("acknowledged", class),
            HeldBy::RateLimit if class.until_ms == 0 => "the delivery rate is 0",
            HeldBy::RateLimit => &format!("the delivery rate is used up for another {left}"),
        };
        Some(why.to_owned())
    }

    /// Empty if the cause passes by itself, or already names the next step.
    fn advice(&self, by: HeldBy, consumers: &[ConsumerState]) -> String {
        let (topic, name) = (self.segment.topic(), &self.name);
        match by {
            HeldBy::NoConsumer if self.external_consumer().is_none() => {
                format!("Start a consumer. If none needs these messages, run `geminga sub delete {topic} {name}`.")
            }
            HeldBy::NoCredit if takers("", consumers).all(|one| one.stalled_ms.is_some()) => {
                RESTART_WORKER.to_owned()
            }
            HeldBy::NoCredit | HeldBy::UnackedLimit => {
                "If the backlog grows, add consumers or make their handlers faster.".to_owned()
            }
            HeldBy::SlowConnection => {
                "Check the consumers' processes and network; `geminga client ls` has their addresses.".to_owned()
            }
            HeldBy::Read if self.unreadable.is_some() => String::new(),
            HeldBy::Read => "If this lasts, look for a bookie that is down with `geminga doctor`, and for errors of the object store with `geminga tier status`.".to_owned(),
            HeldBy::DeadLetter => {
                "If this lasts, see the broker's log for the dead-letter topic's refusal.".to_owned()
            }
            HeldBy::RateLimit => format!("See the limits with `geminga policy get {topic}`."),
            _ => String::new(),
        }
    }
}

/// The consumers that could get a message: the one that is named, or else all that are no standbys.
fn takers<'a>(
    named: &'a str,
    consumers: &'a [ConsumerState],
) -> impl Iterator<Item = &'a ConsumerState> {
    consumers
        .iter()
        .filter(move |one| if named.is_empty() { one.active } else { one.name == named })
}

/// Names the consumers that ask for no messages, a stalled worker first.
fn busy(named: &str, consumers: &[ConsumerState]) -> String {
    let Some(first) = takers(named, consumers).max_by_key(|one| one.stalled_ms) else {
        return "no consumer asks for messages".to_owned();
    };
    let one = match first.stalled_ms {
        Some(ms) => format!("the worker {:?} has made no progress for {}", first.name, span(ms)),
        None => format!("consumer {:?} is busy or paused, and asks for no messages", first.name),
    };
    match takers(named, consumers).count() - 1 {
        0 => one,
        1 => format!("{one}, and the other consumer is busy"),
        others => format!("{one}, and the {others} other consumers are busy"),
    }
}

fn waits_for(action: &str, Held { txn, principal, .. }: &Held) -> String {
    if txn.is_empty() {
        return "it waited for a transaction that has just ended".to_owned();
    }
    let of = if principal.is_empty() { String::new() } else { format!(" of {principal:?}") };
    format!(
        "it or an earlier message was {action} in the open transaction {txn}{of} (see `geminga txn describe {txn}`, or end it with `geminga txn abort {txn}`)"
    )
}
