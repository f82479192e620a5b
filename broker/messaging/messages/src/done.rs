//! Implements `Done` with one settle for each delivery and verb. A settle is atomic, so if one is refused because of a late
//! message, its ids are retried one by one.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt, stream};
use geminga_base::errors::Refusal;
use geminga_catalog::{Subscription, Topic};
use geminga_connections::listener::Connection;
use geminga_ownership::dispatchers::TxnAck;
use geminga_proto::{
    reason::Reason,
    v1::{
        Accept, DoneRequest, DoneResponse, Extend, OffsetRange, Outcome, Reject, Release, Settle,
        SettleRequest, settle,
    },
};
use geminga_subscriptions::{TopicSubscription, settle_admitted, subscription_on};
use tokio::time::{Instant, timeout_at};

use crate::{CONCURRENT, Messages, ReceivedId, at_most};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verb {
    Accept,
    Release { delay_ms: Option<u64>, counts: bool, reason: String },
    Reject(String),
    Extend(u64),
}

/// The fields that ids must share to go into one settle.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Alike {
    segment: u32,
    handle: Bytes,
    verb: Verb,
}

/// A settle, with each message's index in the call and its offset.
type Group = (Alike, Vec<(usize, u64)>);

pub(crate) async fn done(
    shared: &Arc<Messages>,
    connection: &Connection,
    request: DoneRequest,
) -> Result<DoneResponse, Refusal> {
    let DoneRequest { topic, subscription, accept, release, reject, extend, txn } = request;
    if !txn.is_empty() {
        TxnAck::txn(&txn)?;
    }
    at_most("the number of ids", accept.len() + release.len() + reject.len() + extend.len())?;
    let release = release.into_iter().map(|asked| {
        let (delay_ms, counts, reason) = (asked.delay_ms, !asked.give_back, asked.reason);
        (asked.id, Verb::Release { delay_ms, counts, reason })
    });
    let asked = (accept.into_iter().map(|id| (id, Verb::Accept)))
        .chain(release)
        .chain(reject.into_iter().map(|asked| (asked.id, Verb::Reject(asked.reason))))
        .chain(extend.into_iter().map(|asked| (asked.id, Verb::Extend(asked.lease_ms))));
    let (mut outcomes, mut refused) = (Vec::new(), Vec::new());
    let mut groups: BTreeMap<Alike, Vec<(usize, u64)>> = BTreeMap::new();
    for (place, (id, verb)) in asked.enumerate() {
        match ReceivedId::parse(&id) {
            Some(ReceivedId { segment, offset, handle }) => {
                groups.entry(Alike { segment, handle, verb }).or_default().push((place, offset));
            }
            None => {
                refused.push((place, Refusal::new(Reason::InvalidHandle, "the id is invalid")));
            }
        }
        outcomes.push(Outcome { id, ..Outcome::default() });
    }
    let mut segments: Vec<u32> = groups.keys().map(|alike| alike.segment).collect();
    segments.dedup();
    let of = subscription_on(&shared.core, connection, &topic, &subscription, &segments).await?;
    let deadline = Instant::now() + shared.core.config.limits.unary_deadline;
    let settler = Settler { shared, connection, of, txn, deadline };
    // Releases run last: they take back later messages with the same keys, which may already be processed.
    let (releases, others) =
        groups.into_iter().partition(|(alike, _)| matches!(alike.verb, Verb::Release { .. }));
    for groups in [others, releases] {
        refused.extend(settler.each_for_itself(groups).await);
    }
    for (place, refusal) in refused {
        shared.core.count_refusal(&refusal);
        let outcome = &mut outcomes[place];
        outcome.reason = refusal.reason.as_str().to_owned();
        outcome.retry_safe = refusal.retry_safe();
        outcome.message = refusal.message;
    }
    Ok(DoneResponse { outcomes })
}

struct Settler<'a> {
    shared: &'a Arc<Messages>,
    connection: &'a Connection,
    of: (Topic, Subscription),
    /// The transaction of the accepts; empty: none.
    txn: String,
    deadline: Instant,
}

impl Settler<'_> {
    /// The indexes of the messages that were not settled, with the reasons.
    async fn each_for_itself(&self, mut groups: Vec<Group>) -> Vec<(usize, Refusal)> {
        let mut refused = Vec::new();
        while !groups.is_empty() {
            let settles = std::mem::take(&mut groups)
                .into_iter()
                .map(|(alike, messages)| self.settle(alike, messages));
            let ended: Vec<_> = stream::iter(settles).buffer_unordered(CONCURRENT).collect().await;
            for ((alike, messages), refusal) in ended.into_iter().flatten() {
                if matches!(refusal.reason, Reason::InvalidHandle | Reason::TxnConflict)
                    && messages.len() > 1
                {
                    groups.extend(messages.into_iter().map(|one| (alike.clone(), vec![one])));
                } else {
                    refused.extend(messages.into_iter().map(|(place, _)| (place, refusal.clone())));
                }
            }
        }
        refused
    }

    /// Returns the messages if they are refused, with the reason.
    async fn settle(&self, alike: Alike, messages: Vec<(usize, u64)>) -> Option<(Group, Refusal)> {
        let request = SettleRequest {
            topic: self.of.0.name.to_string(),
            segment: alike.segment,
            subscription: self.of.1.name.to_string(),
            settle: Some(Settle {
                token: 0,
                unawaited: false,
                verb: Some(on_the_wire(&alike, &messages)),
                txn: if alike.verb == Verb::Accept { self.txn.clone() } else { String::new() },
            }),
        };
        let of = TopicSubscription { topic: &self.of.0, subscription: &self.of.1 };
        let settled = settle_admitted(&self.shared.subscriptions, self.connection, of, request);
        let late = |_| Err(Refusal::new(Reason::DeadlineExceeded, "the request timed out"));
        let settled = timeout_at(self.deadline, settled).await.unwrap_or_else(late);
        settled.err().map(|refusal| ((alike, messages), refusal))
    }
}

fn on_the_wire(alike: &Alike, messages: &[(usize, u64)]) -> settle::Verb {
    let ranges = messages.iter().map(|(_, at)| OffsetRange { first: *at, last: *at }).collect();
    let handle = alike.handle.clone();
    match alike.verb.clone() {
        Verb::Accept => settle::Verb::Accept(Accept { ranges, handle }),
        Verb::Release { delay_ms, counts, reason } => settle::Verb::Release(Release {
            ranges,
            handle,
            delay_ms,
            counts,
            reason,
            backs_off: false,
            to_back: false,
        }),
        Verb::Reject(reason) => settle::Verb::Reject(Reject { ranges, handle, reason }),
        Verb::Extend(lease_ms) => settle::Verb::Extend(Extend { ranges, handle, lease_ms }),
    }
}
