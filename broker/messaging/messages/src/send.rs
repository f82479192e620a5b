//! Implements `Send`: segments are written concurrently, and the batches of one segment in order. Messages that a split
//! refuses are routed again once all batches of their layout have an outcome (SP3). A caller that names a layout does that itself, because it
//! must give them new sequences.

use std::sync::Arc;

use futures::{StreamExt, stream};
use geminga_base::{config::BrokerLimits, errors::Refusal};
use geminga_catalog::Topic;
use geminga_connections::listener::Connection;
use geminga_core::{context::SharedContext, lifecycle};
use geminga_proto::{
    Feature,
    inbox::InboxAddress,
    key_hash::key_hash,
    names::{ProducerName, TopicName},
    reason::{Reason, Retry},
    v1::{Partitioner, PublishRequest, PublishResponse, SendRequest, SendResponse, Sent},
};
use geminga_publish::{RuleCheck, check_layout};
use geminga_subscriptions::publish_anywhere;

use crate::{
    CONCURRENT, Messages, OutgoingMessage, at_most,
    batches::batch_of,
    compressed::{self, compress},
    parts::{Part, split},
    sent,
};

/// The most layouts that one call tries.
const LAYOUTS_MAX: u32 = 16;

/// The indexes of a batch's messages in the call, and the batch's outcome.
type Ended = (Vec<usize>, Result<PublishResponse, Refusal>);

/// Sends `messages`, and ignores those in `request`. They are borrowed, because a split or the caller may need them again.
pub async fn send(
    shared: &Arc<Messages>,
    connection: &Connection,
    request: &SendRequest,
    messages: &[OutgoingMessage],
) -> Result<SendResponse, Refusal> {
    let limits = &shared.core.config.limits;
    check(request, messages, limits)?;
    let name = TopicName::parse(&request.topic)?;
    let (count, epoch) = (messages.len(), request.layout_epoch);
    if epoch != 0 {
        let message = "Send does not accept a layout_epoch until every node is upgraded";
        shared
            .core
            .feature_level
            .check(Feature::SendLayout.level(), message, shared.core.catalog.store())
            .await?;
    }
    let (mut places, mut ended): (Vec<usize>, Vec<Ended>) = ((0..count).collect(), Vec::new());
    if InboxAddress::of(&name).is_some() {
        let parts = split(messages, &places, |_| 0, limits.batch_bytes_max).pop();
        let parts = parts.unwrap_or_default();
        let ended = store(shared, connection, request, None, 0, messages, parts).await;
        return response(&shared.core, request, count, epoch, ended);
    }
    // The cache is enough: a segment refuses a batch that was routed before its split.
    let mut topic = match shared.core.metadata_cache.topic_named(&name) {
        Some(seen) if seen.layout_epoch >= epoch => seen,
        _ => Arc::new(lifecycle::topic_for(&shared.core, connection, &name, true).await?),
    };
    if request.segment.is_none()
        && !topic.knows_layout(epoch)
        && let Err(refusal) = check_layout(&topic, epoch)
    {
        return response(
            &shared.core,
            request,
            count,
            topic.layout_epoch,
            vec![(places, Err(refusal))],
        );
    }
    let is_misrouted =
        |(_, end): &Ended| end.as_ref().is_err_and(|refusal| needs_new_layout(request, refusal));
    for _ in 0..LAYOUTS_MAX {
        let round = store_by(shared, connection, request, &topic, messages, &places).await;
        // The refusals of the round before are replaced by this one's outcomes.
        ended.retain(|end| !is_misrouted(end));
        ended.extend(round);
        places =
            ended.iter().filter(|end| is_misrouted(end)).flat_map(|end| end.0.clone()).collect();
        if places.is_empty() || epoch != 0 {
            break;
        }
        let Ok(stored) = lifecycle::topic_for(&shared.core, connection, &name, false).await else {
            break;
        };
        places.sort_unstable();
        topic = Arc::new(stored);
    }
    response(&shared.core, request, count, topic.layout_epoch, ended)
}

fn needs_new_layout(request: &SendRequest, refusal: &Refusal) -> bool {
    request.segment.is_none()
        && matches!(refusal.reason, Reason::LayoutChanged | Reason::SegmentNotFound)
}

/// Stores the messages at `places` by one layout.
async fn store_by(
    shared: &Arc<Messages>,
    connection: &Connection,
    request: &SendRequest,
    topic: &Topic,
    messages: &[OutgoingMessage],
    places: &[usize],
) -> Vec<Ended> {
    let is_named = !request.producer_name.is_empty();
    let keyless = match is_named {
        true => key_hash(request.producer_name.as_bytes()), // a retry is routed the same way
        false => shared.core.random.u64() as u32,
    };
    let mut request = request.clone();
    let layout_epoch = match request.segment {
        Some(_) => 0,
        None if is_named => request.layout_epoch,
        None => topic.layout_epoch,
    };
    if is_named && layout_epoch == 0 && request.segment.is_none() {
        request.producer_name = topic.name_of_sequences(&request.producer_name);
    }
    let segment_of = |message: &OutgoingMessage| {
        let key = message.record.key.as_deref();
        request.segment.unwrap_or_else(|| {
            let segment =
                key.map_or_else(|| topic.segment_of(keyless), |key| topic.segment_of_key(key));
            match layout_epoch {
                0 if is_named => topic.home_of_sequences(segment),
                _ if layout_epoch == topic.layout_epoch => segment,
                _ => topic.segment_in_layout(segment, layout_epoch),
            }
        })
    };
    let segments = split(messages, places, segment_of, shared.core.config.limits.batch_bytes_max);
    // Each batch names its segment. The exception is a batch without a producer name and keys on a topic with ranges, which goes
    // round robin.
    let fixed = |parts: &[Part]| {
        let mut all = parts.iter().flat_map(|part| &part.places);
        let is_fixed = is_named
            || topic.partitioner != Partitioner::Unspecified
            || all.any(|place| messages[*place].record.key.is_some());
        is_fixed.then(|| segment_of(&messages[parts[0].places[0]])).or(request.segment)
    };
    let mut segments = segments.into_iter().map(|parts| {
        store(shared, connection, &request, fixed(&parts), layout_epoch, messages, parts)
    });
    if segments.len() == 1 {
        return segments.next().expect("counted").await;
    }
    stream::iter(segments).buffer_unordered(CONCURRENT).concat().await
}

/// The receipts of a call with so many messages, and the latest layout that this broker or a segment knows.
fn response(
    shared: &SharedContext,
    request: &SendRequest,
    count: usize,
    mut latest_epoch: u64,
    ended: Vec<Ended>,
) -> Result<SendResponse, Refusal> {
    let names_layout = request.layout_epoch != 0;
    // A caller that ignores receipts still learns that nothing was stored.
    if !names_layout && ended.iter().all(|(_, end)| end.is_err()) {
        let refusals = ended.into_iter().filter_map(|(_, end)| end.err());
        let gravest = refusals.max_by_key(|refusal| refusal.reason.retry() == Retry::SameSequence);
        return Err(gravest.expect("there is a message"));
    }
    let mut receipts = vec![Sent::default(); count];
    for (places, end) in ended {
        if let Err(refusal) = &end {
            shared.count_refusal(refusal);
            let of_segment =
                refusal.fact("layout_epoch").and_then(|epoch| epoch.parse::<u64>().ok());
            latest_epoch = latest_epoch.max(of_segment.unwrap_or(0));
        }
        for (n, place) in (0..).zip(places) {
            let mut sent = receipt(&end, n);
            if names_layout && let Err(refusal) = &end {
                sent.resend = needs_new_layout(request, refusal)
                    || refusal.record().is_some_and(|invalid| invalid as usize != place);
                sent.repeat = !sent.resend && refusal.reason.retry() != Retry::Never;
            }
            receipts[place] = sent;
        }
    }
    let layout_epoch = if names_layout { latest_epoch } else { 0 };
    let takes_compressed = shared.feature_level.get() >= compressed::LEVEL;
    Ok(SendResponse { receipts, layout_epoch, takes_compressed, next_sequence: 0 })
}

/// Refuses the whole call for errors that can be detected before anything is stored.
pub(super) fn check(
    request: &SendRequest,
    messages: &[OutgoingMessage],
    limits: &BrokerLimits,
) -> Result<(), Refusal> {
    if messages.is_empty() && request.layout_epoch == 0 {
        return Err(Refusal::request("there is no message to send"));
    }
    if !messages.is_empty() && request.layout_epoch != 0 && request.producer_name.is_empty() {
        let message = "layout_epoch needs a producer_name: leave it out, and the broker follows splits itself";
        return Err(Refusal::request(message));
    }
    at_most("the number of messages", messages.len())?;
    if request.producer_name.is_empty() != (request.first_sequence == 0) {
        let words =
            "producer_name and first_sequence (from 1) go together: they make a repeated call safe";
        return Err(Refusal::request(words));
    }
    if !request.producer_name.is_empty() {
        ProducerName::parse(&request.producer_name)?;
        // One batch per segment: with two, a repeated call could not distinguish the first from an overtaken batch.
        let (bytes, limit) =
            (messages.iter().map(OutgoingMessage::bytes).sum::<u64>(), limits.batch_bytes_max);
        if bytes > limit {
            let words = format!("the messages have {bytes} bytes, at most {limit} are allowed");
            return Err(Refusal::new(Reason::MessageTooLarge, words).with("batch_bytes_max", limit));
        }
    }
    if request.first_sequence.checked_add(messages.len() as u64).is_none() {
        return Err(Refusal::request("first_sequence is too large for this number of messages"));
    }
    let bytes_max = limits.message_bytes_max;
    match messages
        .iter()
        .map(OutgoingMessage::bytes)
        .enumerate()
        .find(|(_, bytes)| *bytes > bytes_max)
    {
        None => Ok(()),
        Some((n, bytes)) => {
            let words = format!("messages[{n}] has {bytes} bytes, at most {bytes_max} are allowed");
            let refusal = Refusal::new(Reason::MessageTooLarge, words).with(RuleCheck::RECORD, n);
            Err(refusal.with("message_bytes_max", bytes_max))
        }
    }
}

/// Stores the parts of one segment. Parts after a refused one get the same refusal, since they would overtake it.
async fn store(
    shared: &Arc<Messages>,
    connection: &Connection,
    request: &SendRequest,
    segment: Option<u32>,
    layout_epoch: u64,
    messages: &[OutgoingMessage],
    parts: Vec<Part>,
) -> Vec<Ended> {
    let mut ended: Vec<Ended> = Vec::with_capacity(parts.len());
    for Part { places, .. } in parts {
        if let Some((_, Err(refusal))) = ended.last() {
            ended.push((places, Err(refusal.clone())));
            continue;
        }
        let sequence = |place: usize| request.first_sequence + place as u64;
        let sequences = sequence(places[0])..=sequence(places[places.len() - 1]);
        let mut batch = batch_of(places.iter().map(|place| &messages[*place]), sequences);
        if let Some(compressed) = &request.compressed {
            batch = Box::pin(compress(batch, compressed.codec())).await;
        }
        let publish = PublishRequest {
            topic: request.topic.clone(),
            segment,
            producer_name: request.producer_name.clone(),
            batch: Some(geminga_proto::v1::Batch {
                txn: request.txn.clone(),
                layout_epoch,
                ..batch
            }),
            sequences_have_gaps: !request.producer_name.is_empty(),
        };
        let end = publish_anywhere(&shared.subscriptions, connection, publish).await;
        let end = end.map_err(|refusal| with_index_in_call(refusal, &places));
        ended.push((places, end));
    }
    ended
}

/// A segment names an invalid message by its index in the batch, which the caller does not know.
fn with_index_in_call(mut refusal: Refusal, places: &[usize]) -> Refusal {
    let invalid = refusal.record().and_then(|record| places.get(record as usize));
    refusal.facts.retain(|(name, _)| name != RuleCheck::RECORD);
    match invalid {
        Some(place) => refusal.with(RuleCheck::RECORD, place),
        None => refusal,
    }
}

/// The receipt of the `n`th message of a batch.
fn receipt(end: &Result<PublishResponse, Refusal>, n: u64) -> Sent {
    match end {
        Ok(published) => sent(published, n),
        Err(refusal) => Sent {
            reason: refusal.reason.as_str().to_owned(),
            message: refusal.message.clone(),
            retry_safe: refusal.retry_safe(),
            retry_after_ms: refusal.pause().map_or(0, |pause| pause.as_millis() as u64),
            details: refusal
                .facts
                .iter()
                .map(|(name, value)| (name.to_string(), value.clone()))
                .collect(),
            ..Sent::default()
        },
    }
}
