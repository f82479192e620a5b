//! Lists and cancels delayed messages: those that the dispatcher knows, and those further on in the log.

use std::sync::Arc;

use geminga_base::{errors::Refusal, storage_errors};
use geminga_catalog::{Subscription, half};
use geminga_core::{context::SharedContext, relay};
use geminga_managed_ledger::ReadError;
use geminga_ownership::{
    Segment,
    dispatchers::{DelayedPage, DelayedQuery, DispatcherCommand, policy, runs as checked},
};
use geminga_proto::{
    SCHEDULED_SEGMENT,
    admin::v1::{
        CancelDelayedRequest, CancelDelayedResponse, DelayedMessage, ListDelayedRequest,
        ListDelayedResponse,
    },
    ids::{Offset, SegmentId},
    internal::v1::segment_request::{CancelDelayed, ListDelayed},
    names::TopicName,
    offset_set::merge_runs,
    v1::OffsetRange,
};

use crate::{
    Subscriptions,
    calls::{ask, here, subscription_of},
};

/// Messages on one page.
const DELAYED_MAX: u32 = 1_000;
/// Messages that are cancelled in one record: each may be a run of its own.
const CANCEL_MAX: u32 = 10_000;
/// Bytes of one read of the log, and messages that are looked through for one page.
const LOOK_BYTES: usize = 1 << 20;
const LOOK_MESSAGES_MAX: u64 = 200_000;

/// The segment and the subscription that have the messages of a request; none if there can be no such messages.
async fn holder(
    shared: &SharedContext,
    topic: &str,
    name: &str,
    segment: u32,
) -> Result<Option<(SegmentId, String)>, Refusal> {
    if segment == SCHEDULED_SEGMENT {
        let topic = shared.catalog.topic(&TopicName::parse(topic)?).await?;
        let id = half::scheduled_log(topic.id);
        let exists = shared.metadata_cache.has_scheduled_log(topic.id);
        return Ok(exists.then(|| (id, half::DUE.to_owned())));
    }
    let (topic, subscription) = subscription_of(shared, topic, name).await?;
    let id = topic.segment(segment)?;
    Ok(subscription.coverage.covers(segment).then(|| (id, subscription.name.to_string())))
}

/// A page of the messages that wait for a time.
pub async fn list_delayed(
    shared: &SharedContext,
    request: ListDelayedRequest,
) -> Result<ListDelayedResponse, Refusal> {
    let found = holder(shared, &request.topic, &request.subscription, request.segment).await?;
    let Some((id, name)) = found else { return Ok(ListDelayedResponse::default()) };
    let call = ListDelayed { name, page_size: request.page_size, page_token: request.page_token };
    relay::ask(shared, id, call).await
}

/// As [`list_delayed`], on a loaded segment: first the messages that the dispatcher knows, by time; then those further on in the
/// log, by offset.
///
/// # Errors
/// INVALID_REQUEST for an invalid page token; a read error.
pub async fn list_delayed_here(
    shared: &Arc<Subscriptions>,
    segment: &Arc<Segment>,
    request: &ListDelayed,
) -> Result<ListDelayedResponse, Refusal> {
    let subscription = here(&shared.core, segment, &request.name).await?;
    let limit =
        if request.page_size == 0 { DELAYED_MAX } else { request.page_size.min(DELAYED_MAX) };
    let token = Token::parse(&request.page_token)?;
    let mut response = ListDelayedResponse::default();
    let deadline = shared.core.config.limits.unary_deadline;
    let after = match token {
        Token::Known(due, offset) => (due, offset),
        Token::Unseen(_) => (u64::MAX, u64::MAX),
    };
    // One message more than fits tells whether there is another page.
    let known = DelayedQuery { after, most: limit as usize + 1 };
    let command = |answer| DispatcherCommand::Delayed(known, answer);
    let DelayedPage { known: found, in_log } =
        ask(shared, segment, &subscription, command, deadline).await?;
    for run in found {
        for offset in run.start..run.end {
            if after.0 == run.due_ms && offset <= after.1 {
                continue;
            }
            if response.messages.len() as u32 >= limit {
                let last = response.messages.last().expect("a page has at least one");
                response.next_page_token = Token::Known(last.due_ms, last.offset).to_string();
                return Ok(response);
            }
            let message = DelayedMessage { offset, due_ms: run.due_ms, attempt: run.attempt };
            response.messages.push(message);
        }
    }
    let from = match token {
        Token::Known(..) => 0,
        Token::Unseen(offset) => offset,
    };
    for (start, end) in in_log.into_iter().filter(|run| run.1 > from) {
        let start = start.max(from);
        let next =
            look_ahead(&shared.core, segment, &subscription, start, end, limit, &mut response)
                .await?;
        if let Some(next) = next {
            response.next_page_token = Token::Unseen(next).to_string();
            break;
        }
    }
    Ok(response)
}

/// The position at which a page of delayed messages ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token {
    /// After this (due, offset) among the messages that the dispatcher knows.
    Known(u64, u64),
    /// From this offset on in the log.
    Unseen(u64),
}

impl Token {
    fn parse(text: &str) -> Result<Self, Refusal> {
        if text.is_empty() {
            return Ok(Self::Known(0, 0));
        }
        let bad = || Refusal::request("invalid page token: use one from the previous page");
        let mut parts = text.split('.');
        let mut number = || parts.next().and_then(|part| part.parse().ok()).ok_or_else(bad);
        Ok(match number()? {
            1 => Self::Known(number()?, number()?),
            2 => Self::Unseen(number()?),
            _ => return Err(bad()),
        })
    }
}

impl std::fmt::Display for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Known(due, offset) => write!(f, "1.{due}.{offset}"),
            Self::Unseen(offset) => write!(f, "2.{offset}"),
        }
    }
}

/// Reads the log for waiting messages that the dispatcher has not read yet or has deferred, and lists them by offset. Returns the
/// position to continue from if there are more.
async fn look_ahead(
    shared: &SharedContext,
    segment: &Segment,
    subscription: &Subscription,
    from: u64,
    end: u64,
    limit: u32,
    response: &mut ListDelayedResponse,
) -> Result<Option<u64>, Refusal> {
    if !policy(&subscription.settings)?.kind.is_shared() {
        return Ok(None);
    }
    let ledger = segment.ledger();
    let Some((next, above)) = ledger.settled(subscription.id) else { return Ok(None) };
    let is_gone = |offset: u64| {
        offset < next.0 || above.contains(offset) || ledger.recalls().contains(offset)
    };
    let (now, end) = (shared.catalog.now_ms(), ledger.next_offset().0.min(end));
    let (mut at, mut looked) = (from, 0);
    while at < end {
        if looked >= LOOK_MESSAGES_MAX {
            return Ok(Some(at));
        }
        let messages = usize::try_from(end - at).unwrap_or(usize::MAX);
        let reads_uncommitted = ledger.reads_uncommitted(subscription.id);
        let read =
            ledger.read_to_deliver(reads_uncommitted, Offset(at), LOOK_BYTES, messages).await;
        let batches = match read {
            Ok(batches) => batches,
            Err(ReadError::Trimmed { first } | ReadError::Lost { next: first }) => {
                at = first.0.max(at + 1);
                continue;
            }
            Err(error) => return Err(storage_errors::of_read(&error)),
        };
        if batches.is_empty() {
            return Ok(None);
        }
        for batch in batches {
            let base = batch.base_offset.0;
            looked += u64::from(batch.header.count);
            let index = batch.header.index.as_ref().filter(|_| batch.txn().is_none());
            let dues = index.map_or(&[][..], |index| &index.deliver_at_ms);
            for (offset, due_ms) in (base..).zip(dues) {
                if offset < at || offset >= end || *due_ms <= now || is_gone(offset) {
                    continue;
                }
                if response.messages.len() as u32 >= limit {
                    return Ok(Some(offset));
                }
                response.messages.push(DelayedMessage { offset, due_ms: *due_ms, attempt: 1 });
            }
            at = at.max(base + u64::from(batch.header.count));
        }
    }
    Ok(None)
}

/// Settles messages that wait for a time.
pub async fn cancel_delayed(
    shared: &SharedContext,
    request: CancelDelayedRequest,
) -> Result<CancelDelayedResponse, Refusal> {
    checked(request.ranges.clone(), shared.config.limits.settle_ranges_max)?;
    let found = holder(shared, &request.topic, &request.subscription, request.segment).await?;
    let Some((id, name)) = found else { return Ok(CancelDelayedResponse::default()) };
    let call = CancelDelayed { name, ranges: request.ranges };
    let cancelled = relay::ask(shared, id, call).await?;
    Ok(CancelDelayedResponse { cancelled })
}

/// As [`cancel_delayed`], on a loaded segment: first the messages that the dispatcher knows; then those further on in the log, a
/// page at a time. A call that fails midway may be repeated: settled messages stay settled.
///
/// # Errors
/// INVALID_REQUEST; an error from reading the log or writing the cursor.
pub async fn cancel_delayed_here(
    shared: &Arc<Subscriptions>,
    segment: &Arc<Segment>,
    name: &str,
    ranges: &[OffsetRange],
) -> Result<u64, Refusal> {
    let runs = checked(ranges.to_vec(), shared.core.config.limits.settle_ranges_max)?;
    let subscription = here(&shared.core, segment, name).await?;
    let deadline = shared.core.config.limits.unary_deadline;
    let cancel = |runs, known| {
        let command = |answer| DispatcherCommand::Cancel(runs, known, answer);
        ask(shared, segment, &subscription, command, deadline)
    };
    let mut cancelled = cancel(runs.clone(), Vec::new()).await?;
    for (start, end) in runs {
        let mut next = Some(start);
        while let Some(from) = next {
            let mut page = ListDelayedResponse::default();
            next =
                look_ahead(&shared.core, segment, &subscription, from, end, CANCEL_MAX, &mut page)
                    .await?;
            let mut found: Vec<_> =
                page.messages.iter().map(|it| (it.offset, it.offset + 1)).collect();
            merge_runs(&mut found);
            if !found.is_empty() {
                // The dispatcher may know some of them by this time, so they are given as both.
                cancelled += cancel(found.clone(), found).await?;
            }
        }
    }
    Ok(cancelled)
}
