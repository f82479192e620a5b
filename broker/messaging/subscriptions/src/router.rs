//! Sends dead letters to the queues that the extension chooses, as AMQP's dead-letter exchanges do. A letter's number
//! is its sequence at each queue, so each stores it once, also if the letters are sent again in other batches after a crash (L1).
//!
//! After a change of the routing, a letter may get a queue that has a later one, and that would take it for a repeat. So either the
//! producer's name carries a digest of the routing, and such a change repeats the batch; or the letters are stored in order.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use geminga_base::errors::Refusal;
use geminga_catalog::DelayOwner;
use geminga_connections::listener::Connection;
use geminga_core::hooks::{
    CoreExtension, DeadLetterBatch, DeadLetterRoutes, RoutedDeadLetter, RoutedLetters,
};
use geminga_proto::{
    Feature,
    inbox::InboxAddress,
    key_hash::key_hash,
    names::{SubscriptionName, TopicName},
    reason::Reason,
    v1::{Batch, PublishRequest},
};
use geminga_runtime::backoff::Backoff;
use tokio::time::sleep;

use crate::{
    ForwardVerdict, ForwardedKind, MessageForwarder, QueueWriter, Subscriptions, copies,
    dead_letter_topic, delay_topic,
};

/// Queues that are sent to at a time.
const TARGETS_AT_ONCE: usize = 16;
/// So that letters notice a raised rate.
const RATE_PAUSE_MAX: Duration = Duration::from_secs(5);
const DUE_BACKOFF: Backoff = Backoff::from_millis(50, 5_000);

/// Whether a queue's rate or schema check asks its letters to wait.
pub(super) fn is_wait(refusal: &Refusal) -> bool {
    matches!(refusal.reason, Reason::RateLimited | Reason::Busy)
}

/// The pause that a queue's rate asks for. A backoff would make the letters slower than that rate.
pub(super) fn rate_pause(refusal: &Refusal) -> Option<Duration> {
    let pause = refusal.retry_after.filter(|_| refusal.reason == Reason::RateLimited)?;
    Some(pause.min(RATE_PAUSE_MAX))
}

/// Routes the letters and stores their copies. It may be repeated. An inbox's letters that are `overdue` are set aside where they
/// would have to wait.
///
/// # Errors
/// An error of the router, or of a queue. Other queues may have stored their copies. SCHEMA_VIOLATION only if no
/// queue failed for another reason, and never for the letters of an inbox.
pub(super) async fn route(
    shared: &Arc<Subscriptions>,
    letters: DeadLetterBatch,
    overdue: bool,
) -> Result<(), Refusal> {
    let owner = letters.subscription.delay_owner(&letters.topic);
    if let Some(DelayOwner::Queue(queue)) = &owner
        && delay_topic::has_other_queue(&shared.core, &letters.topic, queue)
    {
        return Ok(()); // they have gone with their queue
    }
    let router = shared.core.extension()?;
    let base = letters.producer.clone();
    let inbox = InboxAddress::of(&letters.topic).map(|_| letters.subscription.name.clone());
    let waits = router.keeps_letters(&letters.subscription);
    let are_due = matches!(owner, Some(DelayOwner::Exchange(_)));
    let RoutedLetters { routes, digest, has_detour } = router.route_letters(letters).await?;
    // An older owner would not look for the copies under such a name.
    let has_digests = shared.core.feature_level.get() >= Feature::DelayTopics.level();
    let digest = digest.filter(|_| has_digests && !waits);
    let producer = match digest {
        Some(digest) => RoutedLetters::producer(&base, digest),
        None => base,
    };
    let from = Origin { producer: &producer, waits, inbox: inbox.as_ref(), overdue, are_due };
    let steps = if digest.is_some() && !has_detour { vec![routes] } else { in_order(routes) };
    for step in steps {
        let stores: Vec<_> = step
            .into_iter()
            .map(|(to, copies)| store(shared, &*router, from, to, copies))
            .collect();
        let stored: Vec<_> = stream::iter(stores).buffer_unordered(TARGETS_AT_ONCE).collect().await;
        let refusals = stored.into_iter().filter_map(Result::err);
        if let Some(refusal) = refusals.min_by_key(|one| one.reason == Reason::SchemaViolation) {
            return Err(refusal);
        }
    }
    Ok(())
}

/// Runs of consecutive letters with the same queues, of which each is stored before the next.
fn in_order(routes: DeadLetterRoutes) -> Vec<DeadLetterRoutes> {
    let mut by_number: BTreeMap<u64, DeadLetterRoutes> = BTreeMap::new();
    for (to, copies) in routes {
        for copy in copies {
            by_number.entry(copy.number).or_default().push((to.clone(), vec![copy]));
        }
    }
    let mut runs: Vec<DeadLetterRoutes> = Vec::new();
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
    /// Its name, if it is an inbox, which has no dead-letter topic of its own.
    inbox: Option<&'a SubscriptionName>,
    overdue: bool,
    /// It belongs to an exchange's delay topic.
    are_due: bool,
}

/// Due messages keep their queue through a failure that passes, and go to its delay topic if it is terminated, or refuses them
/// for its rate or quota.
async fn store(
    shared: &Arc<Subscriptions>,
    router: &dyn CoreExtension,
    from: Origin<'_>,
    to: TopicName,
    copies: Vec<RoutedDeadLetter>,
) -> Result<(), Refusal> {
    let (mut backoff, mut has_refused, mut is_in_doubt) = (DUE_BACKOFF, false, false);
    loop {
        let waits_in = match from.are_due {
            true => delay_topic::of_queue(&shared.core, &to, has_refused).await,
            false => Ok(None),
        };
        let stored = match waits_in {
            Ok(Some(name)) => {
                Box::pin(store_before(shared, from.producer, &to, &name, &copies)).await
            }
            Ok(None) => Box::pin(store_in_queue(shared, router, from, &to, &copies)).await,
            Err(refusal) => Err(refusal),
        };
        let Err(refusal) = stored else { return Ok(()) };
        match refusal.reason {
            _ if !from.are_due => return Err(refusal),
            // A rate is checked before the sequence, so it does not show whether an attempt without an answer is still on its way.
            Reason::RateLimited => has_refused |= !is_in_doubt,
            Reason::BacklogQuota => has_refused = true,
            _ if refusal.is_terminated() => has_refused = true,
            Reason::InboxFull => {}
            _ if refusal.is_transient() => is_in_doubt |= !refusal.retry_safe(),
            _ => return Err(refusal),
        }
        shared.core.metrics.refuse(refusal.reason);
        tracing::warn!(topic = %to, %refusal, "failed to store due messages; will retry");
        sleep(backoff.next_pause()).await;
    }
}

/// Stores the copies that a queue does not have yet in its delay topic.
async fn store_before(
    shared: &Arc<Subscriptions>,
    producer: &str,
    queue: &TopicName,
    waits_in: &TopicName,
    copies: &[RoutedDeadLetter],
) -> Result<(), Refusal> {
    let mut forwarder = MessageForwarder::new(ForwardedKind::Routed, copies);
    forwarder.resume(&shared.core, producer, queue).await?;
    store_once(shared, producer, waits_in, forwarder.remaining()).await
}

/// Stores the copies that the queue does not have yet. Unless the dead letters wait, those that it refuses by themselves are dropped,
/// because a full or missing queue would hold up all others. One that its schema refuses is never dropped.
async fn store_in_queue(
    shared: &Arc<Subscriptions>,
    router: &dyn CoreExtension,
    Origin { producer, waits, inbox, overdue, .. }: Origin<'_>,
    to: &TopicName,
    copies: &[RoutedDeadLetter],
) -> Result<(), Refusal> {
    let kind = ForwardedKind::Routed;
    let mut forwarder = MessageForwarder::new(kind, copies);
    let segment = match forwarder.resume(&shared.core, producer, to).await {
        Err(refusal) if !waits && kind.is_queue_missing(refusal.reason) => return Ok(()),
        segment => segment?,
    };
    let writer = QueueWriter { producer, topic: to, segment, of_clients: false };
    while !forwarder.remaining().is_empty() {
        let Err(refusal) = Box::pin(writer.store(shared, batch_of(forwarder.batch()))).await else {
            forwarder.on_stored();
            continue;
        };
        if refusal.reason == Reason::SchemaViolation || (overdue && is_wait(&refusal)) {
            let Some(inbox) = inbox else { return Err(refusal) };
            if forwarder.on_refusal(&refusal, || false) != ForwardVerdict::Halved {
                let aside = to.of_dead_letters(inbox, segment.map_or(0, |id| id.topic.0));
                Box::pin(set_aside(shared, producer, &aside, forwarder.batch())).await?;
                forwarder.on_stored();
            }
            continue;
        }
        let dropped = match forwarder.on_refusal(&refusal, || router.may_return(to)) {
            ForwardVerdict::Halved => continue,
            ForwardVerdict::SequenceChanged => {
                return Err(Refusal::new(Reason::Busy, refusal.message));
            }
            ForwardVerdict::QueueMissing if !waits => break,
            ForwardVerdict::QueueFull if !waits => forwarder
                .overflowing(&refusal, |copy| copy.record.value.as_deref().map_or(0, <[u8]>::len)),
            ForwardVerdict::MessageRejected if !waits => 1,
            _ => return Err(refusal),
        };
        tracing::debug!(topic = %to, dropped, %refusal, "a queue refused dead letters; they are dropped");
        shared.metrics.dead_letters_dropped.inc_by(dropped as u64);
        forwarder.skip(dropped);
    }
    Ok(())
}

/// Stores copies once in a dead-letter topic, which is created if it is missing.
async fn set_aside(
    shared: &Arc<Subscriptions>,
    producer: &str,
    name: &TopicName,
    copies: &[RoutedDeadLetter],
) -> Result<(), Refusal> {
    dead_letter_topic::prepare(&shared.core, name, None).await?;
    store_once(shared, producer, name, copies).await
}

/// Stores the copies that a topic of the broker's does not have yet. No rate limits them.
async fn store_once(
    shared: &Arc<Subscriptions>,
    producer: &str,
    name: &TopicName,
    copies: &[RoutedDeadLetter],
) -> Result<(), Refusal> {
    let mut forwarder = MessageForwarder::new(ForwardedKind::Routed, copies);
    let segment = forwarder.resume(&shared.core, producer, name).await?;
    if forwarder.remaining().is_empty() {
        return Ok(());
    }
    let request = PublishRequest {
        topic: name.to_string(),
        segment: segment.map(|id| id.segment),
        producer_name: producer.to_owned(),
        batch: Some(batch_of(forwarder.remaining())),
        sequences_have_gaps: true,
    };
    let own = Connection::internal(&shared.core.config.limits);
    geminga_publish::publish_admitted(&shared.publishing, &own, request).await.map(drop)
}

pub(super) fn batch_of(letters: &[RoutedDeadLetter]) -> Batch {
    let number = |letter: Option<&RoutedDeadLetter>| letter.map_or(0, |letter| letter.number);
    let messages = letters.iter().map(|letter| {
        let hash = letter.record.key.as_deref().map_or(0, key_hash);
        (letter.record.clone(), hash, letter.schedule)
    });
    copies::batch(messages.collect(), number(letters.first())..=number(letters.last()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_pause_as_long_as_a_rate_asks_and_other_refusals_leave_that_to_the_backoff() {
        let pause = |reason, pause| rate_pause(&Refusal::new(reason, "refused").after(pause));
        let short = Duration::from_millis(7);
        assert_eq!(pause(Reason::RateLimited, short), Some(short));
        assert_eq!(pause(Reason::RateLimited, Duration::MAX), Some(RATE_PAUSE_MAX));
        assert_eq!(pause(Reason::Busy, short), None);
    }

    #[test]
    fn a_producer_has_the_same_base_name_under_every_digest() {
        for base in ["amqp~7~0~dlq", "amqp.1~7~0~dlq", "a~dlq.1~7~0~dlq", "inbox~00ff~dlq"] {
            assert_eq!(RoutedLetters::base_of(base), base);
            assert_eq!(RoutedLetters::base_of(&RoutedLetters::producer(base, 17)), base);
        }
    }
}
