//! Sends dead letters to the queues that the extension chooses, as AMQP's dead-letter exchanges do. A letter's number
//! is its sequence at each queue, so each stores it once, also if the letters are sent again in other batches after a crash (L1).

use std::collections::BTreeMap;

use futures::{StreamExt, stream};
use geminga_proto::{
    inbox::InboxAddress, internal::v1::segment_request::ReadProducers, key_hash::key_hash,
    names::TopicName, reason::Reason, v1::Batch,
};

use super::{Forwarder, copies};
use crate::{
    context::SharedContext,
    errors::Refusal,
    hooks::{Extension, Letters, RoutedLetter, Routes},
    relay,
};

/// Queues that are sent to at a time.
const TARGETS_AT_ONCE: usize = 16;

/// Routes the letters and stores their copies. It may be repeated.
///
/// # Errors
/// An error of the router, or of a queue. Other queues may have stored their copies.
pub(super) async fn route(shared: &SharedContext, letters: Letters) -> Result<(), Refusal> {
    let router = shared.extension()?;
    let producer = letters.producer.clone();
    let from = Origin { producer: &producer, waits: router.keeps_letters(&letters.subscription) };
    let routes = router.route_letters(letters).await?;
    for step in if from.waits { in_order(routes) } else { vec![routes] } {
        let stores: Vec<_> = step
            .into_iter()
            .map(|(to, copies)| store(shared, &*router, from, to, copies))
            .collect();
        let stored: Vec<_> = stream::iter(stores).buffer_unordered(TARGETS_AT_ONCE).collect().await;
        stored.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}

/// Runs of consecutive letters with the same queues. A letter that waits may get another queue, which would take it for a repeat if it
/// had a later one.
fn in_order(routes: Routes) -> Vec<Routes> {
    let mut by_number: BTreeMap<u64, Routes> = BTreeMap::new();
    for (to, copies) in routes {
        for copy in copies {
            by_number.entry(copy.number).or_default().push((to.clone(), vec![copy]));
        }
    }
    let mut runs: Vec<Routes> = Vec::new();
    for letter in by_number.into_values() {
        match runs.last_mut() {
            Some(run)
                if run.iter().map(|route| &route.0).eq(letter.iter().map(|route| &route.0)) =>
            {
                run.iter_mut().zip(letter).for_each(|(route, (_, copy))| route.1.extend(copy));
            }
            _ => runs.push(letter),
        }
    }
    runs
}

/// The subscription that the letters come from.
#[derive(Clone, Copy)]
struct Origin<'a> {
    producer: &'a str,
    /// Its letters wait for a queue that refuses them or is gone.
    waits: bool,
}

/// A queue that is gone takes nothing, and that is no error unless the letters wait.
async fn store(
    shared: &SharedContext,
    router: &dyn Extension,
    from: Origin<'_>,
    to: TopicName,
    copies: Vec<RoutedLetter>,
) -> Result<(), Refusal> {
    match Box::pin(store_new(shared, from, &to, &copies)).await {
        Err(refusal) if refusal.fact("broker_unregistered").is_some() && router.may_return(&to) => {
            Err(refusal)
        }
        Err(refusal)
            if !from.waits
                && matches!(
                    refusal.reason,
                    Reason::TopicNotFound
                        | Reason::NamespaceNotFound
                        | Reason::TenantNotFound
                        | Reason::InboxGone
                ) =>
        {
            Ok(())
        }
        // An earlier try arrived late. The next one starts from the queue's last sequence.
        Err(refusal)
            if matches!(refusal.reason, Reason::SequenceConflict | Reason::OutOfSequence) =>
        {
            Err(Refusal::new(Reason::Busy, refusal.message))
        }
        stored => stored,
    }
}

/// Stores the copies that the queue does not have yet. One that the queue refuses by itself is dropped unless the letters wait,
/// because a full queue then holds up the letters for all others.
async fn store_new(
    shared: &SharedContext,
    Origin { producer, waits }: Origin<'_>,
    to: &TopicName,
    copies: &[RoutedLetter],
) -> Result<(), Refusal> {
    let (mut segment, mut left) = (None, copies);
    if InboxAddress::of(to).is_none() {
        let topic = shared.catalog.topic(to).await?;
        let id = topic.segment(key_hash(producer.as_bytes()) % topic.segments_without_splits())?;
        let call = ReadProducers { names: vec![producer.to_owned()] };
        let last = relay::ask(shared, id, call).await?.first().map_or(0, |one| one.sequence);
        (segment, left) = (Some(id), &left[left.partition_point(|copy| copy.number <= last)..]);
    }
    let forwarder = Forwarder { producer, topic: to, segment, of_clients: false };
    // An inbox is not asked for its last sequence, and would store all of a batch that overlaps an earlier one.
    let mut count = if segment.is_some() { left.len() } else { 1 };
    while !left.is_empty() {
        count = count.min(left.len());
        let Err(refusal) = forwarder.store(shared, batch_of(&left[..count])).await else {
            left = &left[count..];
            continue;
        };
        let is_full = refusal.stays_full();
        if !is_full && refusal.reason != Reason::MessageTooLarge {
            return Err(refusal);
        }
        if count > 1 {
            count /= 2;
            continue;
        }
        if waits {
            return Err(refusal);
        }
        let dropped = if is_full { left.len() } else { 1 };
        tracing::debug!(topic = %to, dropped, %refusal, "a queue refused dead letters; they are dropped");
        shared.metrics.dead_letters_dropped.inc_by(dropped as u64);
        left = &left[dropped..];
    }
    Ok(())
}

fn batch_of(letters: &[RoutedLetter]) -> Batch {
    let number = |letter: Option<&RoutedLetter>| letter.map_or(0, |letter| letter.number);
    let messages = letters.iter().map(|letter| {
        let hash = letter.record.key.as_deref().map_or(0, key_hash);
        (letter.record.clone(), hash, letter.schedule)
    });
    copies::batch(messages.collect(), (number(letters.first()), number(letters.last())))
}
