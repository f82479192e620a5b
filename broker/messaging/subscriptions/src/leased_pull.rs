//! A leased pull at the segment's owner, for a Kafka share group's member. The dispatcher leases messages as it does for any pull. It has
//! them in the native format only, so the records are read again as they are stored: a Kafka producer's arrive unchanged.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use geminga_base::{errors::Refusal, storage_errors};
use geminga_catalog::Subscription;
use geminga_connections::limits::{ConversionMemory, is_large};
use geminga_core::{ciphertext::check_not_encrypted, context::SharedContext};
use geminga_dispatcher::{RetryBackoff, SettleVerb};
use geminga_managed_ledger::ReadError;
use geminga_ownership::{
    Segment,
    dispatchers::{DispatcherCommand, PullCommand, SettleCommand},
};
use geminga_proto::{
    ids::Offset,
    internal::v1::segment_request::PullForKafka,
    reason::Reason,
    v1::{Delivery, PayloadFormat},
};
use geminga_records::kafka::as_kafka;

use crate::{Subscriptions, calls::ask, commits::find, conversion::measure, read_budget};

/// An answer ends at this many times the bytes of a pull, so that a slightly larger format does not cut it short.
const CONVERTED_TIMES: usize = 2;

/// Leased messages, and their records in the order of their offsets.
#[derive(Default)]
struct Pulled {
    leased: Vec<Delivery>,
    batches: Vec<Bytes>,
    /// Deliveries of batches that Kafka's format cannot hold, because they are damaged.
    damaged: Vec<Delivery>,
    /// Deliveries whose messages a compaction has removed since the dispatcher read them.
    gone: Vec<Delivery>,
    /// Deliveries for which the answer has no memory. They are released, and use up no attempt.
    postponed: Vec<Delivery>,
}

/// The deliveries without their payloads, and the Kafka batches that hold exactly their messages.
///
/// # Errors
/// Any reason why the subscription is not served, or its messages cannot be read. Nothing stays leased then.
pub async fn pull_leased_here(
    shared: &Arc<Subscriptions>,
    segment: &Arc<Segment>,
    request: &PullForKafka,
) -> Result<(Vec<Delivery>, Vec<Bytes>), Refusal> {
    let subscription = find(&shared.core, segment, &request.name, request.subscription).await?;
    crate::coverage::widen(&shared.core, &subscription).await?;
    let limits = &shared.core.config.limits;
    let pull = PullCommand {
        consumer_name: request.consumer.clone(),
        messages_max: request.messages_max.into(),
        bytes_max: request.bytes_max.min(limits.outbox_bytes_max as u64),
        wait_ms: 0,
        lease_ms: 0,
        is_native: false,
        has_lasting_leases: false,
        expiry_counts: false,
        backoff: RetryBackoff::Stored,
        caller: None,
    };
    let command = |answer| DispatcherCommand::Pull(pull, answer);
    let mut deliveries =
        ask(shared, segment, &subscription, command, limits.unary_deadline).await?;
    deliveries.iter_mut().for_each(|delivery| delivery.payload = Bytes::new());
    deliveries.sort_unstable_by_key(first);
    match read(&shared.core, segment, deliveries.clone().into(), limits.outbox_bytes_max).await {
        Ok(Pulled { leased, batches, damaged, gone, postponed }) => {
            settle(shared, segment, &subscription, postponed, unseen).await;
            settle(shared, segment, &subscription, gone, |runs| SettleVerb::Accept { runs }).await;
            let reason = || "the message cannot be decoded".to_owned();
            settle(shared, segment, &subscription, damaged, |runs| SettleVerb::Reject {
                runs,
                reason: reason(),
            })
            .await;
            Ok((leased, batches))
        }
        Err(refusal) => {
            settle(shared, segment, &subscription, deliveries, unseen).await;
            Err(refusal)
        }
    }
}

fn unseen(runs: Vec<(u64, u64)>) -> SettleVerb {
    let reason = String::new();
    SettleVerb::Release { runs, delay_ms: None, counts: false, reason, backs_off: false }
}

fn first(delivery: &Delivery) -> u64 {
    delivery.deliver.first().map_or(delivery.base_offset, |range| range.first)
}

/// The delivery's offsets as half-open runs.
fn runs(delivery: &Delivery) -> impl Iterator<Item = (u64, u64)> {
    delivery.deliver.iter().map(|range| (range.first, range.last + 1))
}

/// Each delivery is within one stored batch. The dispatcher has counted compressed bytes, so the answer may end early. It waits for memory
/// only while it is empty, and without the stored batches.
async fn read(
    shared: &SharedContext,
    segment: &Segment,
    mut unread: VecDeque<Delivery>,
    bytes_max: usize,
) -> Result<Pulled, Refusal> {
    let (ledger, mut pulled) = (segment.ledger(), Pulled::default());
    let memory = ConversionMemory::of(&shared.shares, read_budget::reader_of(segment, None).tenant);
    let (mut answer_bytes, mut awaited, mut has_waited) = (0, None, false);
    while let Some(from) = unread.front().map(first) {
        let messages: u64 = unread.iter().flat_map(runs).map(|(start, end)| end - start).sum();
        // The dispatcher has judged the transactions of the leased messages.
        let read = ledger.read_uncommitted_as_stored(Offset(from), bytes_max, messages as usize);
        let batches = match read.await {
            Err(ReadError::Trimmed { first }) if first.0 > from => {
                pulled.gone.extend(below(&mut unread, first));
                continue;
            }
            read => read.map_err(|error| storage_errors::of_read(&error))?,
        };
        if batches.last().is_none_or(|last| last.end().0 <= from) {
            return Err(Refusal::new(Reason::Busy, format!("message {from} cannot be read now")));
        }
        let mut lacking = None;
        for stored in batches {
            pulled.gone.extend(below(&mut unread, stored.base_offset));
            let own = below(&mut unread, stored.end());
            if own.is_empty() {
                continue;
            }
            let converts = stored.only(own.iter().flat_map(runs)).needs_conversion_to_kafka();
            let decoded = if converts { measure(shared, &stored).await as u64 } else { 0 };
            let is_full = answer_bytes >= CONVERTED_TIMES * bytes_max;
            let needs_charge = is_large(decoded) && !is_full;
            let charge = needs_charge.then(|| memory.try_charge(decoded, awaited.take())).flatten();
            if is_full || (needs_charge && charge.is_none()) {
                own.into_iter().rev().for_each(|delivery| unread.push_front(delivery));
                lacking = Some(decoded);
                break;
            }
            let joined = ledger.join_chunks(vec![stored], PayloadFormat::KafkaV2, bytes_max).await;
            let mut joined = joined.map_err(|error| storage_errors::of_read(&error))?;
            let Some(stored) = joined.pop().filter(|stored| !stored.is_stand_in()) else {
                pulled.gone.extend(own);
                continue;
            };
            let leased = stored.only(own.iter().flat_map(runs));
            let _decoding = shared.large_reads.turn_to_decode(decoded).await;
            match check_not_encrypted(shared, segment, &leased).and_then(|()| as_kafka(&leased)) {
                Ok(served) if served.messages() > 0 => {
                    answer_bytes += served.bytes();
                    let [head, mut rest] = served.at(stored.base_offset);
                    if let Some(charge) = charge {
                        charge.attach(&mut rest);
                    }
                    pulled.batches.extend([head, rest]);
                    pulled.leased.extend(own);
                }
                _ if leased.messages() == 0 => pulled.gone.extend(own),
                _ => pulled.damaged.extend(own),
            }
        }
        if let Some(bytes) = lacking {
            if pulled.batches.is_empty() && !std::mem::replace(&mut has_waited, true) {
                awaited = memory.charge(bytes).await;
            }
            if awaited.is_none() || !pulled.batches.is_empty() {
                break;
            }
        }
    }
    pulled.postponed = unread.into();
    Ok(pulled)
}

/// Takes the deliveries that begin below an offset.
fn below(unread: &mut VecDeque<Delivery>, end: Offset) -> Vec<Delivery> {
    let count = unread.partition_point(|delivery| first(delivery) < end.0);
    unread.drain(..count).collect()
}

/// If a settle fails, its messages come again when their leases end.
async fn settle(
    shared: &Arc<Subscriptions>,
    segment: &Arc<Segment>,
    subscription: &Subscription,
    deliveries: Vec<Delivery>,
    verb: impl Fn(Vec<(u64, u64)>) -> SettleVerb,
) {
    for delivery in deliveries {
        let verb = verb(runs(&delivery).collect());
        let request = SettleCommand { token: 0, handle: delivery.handle, verb };
        let command = |answer| DispatcherCommand::Settle(request, answer);
        let deadline = shared.core.config.limits.unary_deadline;
        if let Err(refusal) = ask(shared, segment, subscription, command, deadline).await {
            return tracing::debug!(%refusal, "failed to release undelivered messages; they stay leased");
        }
    }
}
