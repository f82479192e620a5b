//! Hands an inbox's dead letters to the router.

use std::{
    io,
    sync::{Arc, OnceLock},
};

use geminga_catalog::{Start, State, Subscription, SubscriptionFlags};
use geminga_core::hooks::{DeadLetterBatch, OutgoingDeadLetter};
use geminga_metadata::Revision;
use geminga_proto::{
    ids::TopicId,
    inbox::InboxAddress,
    names::{SubscriptionName, TopicName},
};
use geminga_records::StoredBatch;
use geminga_runtime::backoff::Backoff;
use prost::Message;
use tokio::time::{Instant, sleep};

use super::{
    Inbox, NewInbox,
    queue::{Dead, DeadBatch, ID},
};
use crate::{
    Subscriptions, copies,
    copies::{Extent, Origin, Source},
    router,
};

/// The byte limit of several letters that are routed together.
const BYTES_MAX: usize = 1 << 20;
const BACKOFF: Backoff = Backoff::from_millis(100, 5_000);

/// The inbox as the router sees it: a subscription of the topic that is its address.
pub(super) struct Route {
    topic: TopicName,
    subscription: Subscription,
    producer: String,
    /// When letters first had to wait after the end of the inbox.
    waits_since: OnceLock<Instant>,
}

impl Route {
    /// `number` is random. It names the producer of the copies, which their consumers see.
    pub(super) fn new(
        address: &InboxAddress,
        new: &NewInbox,
        letters_by: Vec<String>,
        number: u64,
    ) -> Self {
        let subscription = Subscription {
            id: ID,
            topic: TopicId(0),
            name: SubscriptionName::parse("inbox").expect("a valid name"),
            start: Start::Earliest,
            state: State::Ready,
            created_at_ms: 0,
            settings: new.settings.clone(),
            queue: new.queue.clone(),
            earlier_ttls: geminga_catalog::EarlierTtls::default(),
            batch_resets: Box::default(),
            attributes: new.attributes.clone(),
            letters_by,
            group_seen_at_ms: None,
            used_by_group: false,
            coverage: geminga_catalog::SegmentCoverage::default(),
            flags: SubscriptionFlags { routes_dead_letters: true, ..SubscriptionFlags::default() },
            revision: Revision::default(),
        };
        Self {
            topic: address.topic().clone(),
            subscription,
            producer: format!("inbox~{number:016x}~dlq"),
            waits_since: OnceLock::new(),
        }
    }

    /// Routes the first of these letters, and returns the number of the last one that is done. A failure is retried until the
    /// inbox ends. Beyond that, letters wait `letter_timeout` for a queue's rate or schema check, and have as long again to be set aside.
    pub(super) async fn send(&self, shared: &Arc<Subscriptions>, inbox: &Inbox, dead: Dead) -> u64 {
        let mut letters = match self.first_letters(&dead).await {
            Ok(letters) => letters,
            Err((number, error)) => {
                inbox.queue.lock().note_unreadable(&error);
                shared.metrics.dead_letters_dropped.inc();
                return number;
            }
        };
        let (last, mut backoff) =
            (letters.letters.last().map_or(0, |letter| letter.number), BACKOFF);
        let timeout = shared.core.config.limits.letter_timeout;
        loop {
            letters.subscription.attributes = inbox.queue.lock().attributes.clone();
            let waited = self.waits_since.get().map(Instant::elapsed);
            let overdue = waited.is_some_and(|waited| waited >= timeout);
            let Err(refusal) = router::route(shared, letters.clone(), overdue).await else {
                return last;
            };
            shared.core.metrics.refuse(refusal.reason);
            let goes_on = waited.map_or(router::is_wait(&refusal), |waited| waited / 2 < timeout);
            let has_ended = inbox.queue.lock().has_ended;
            if has_ended && goes_on {
                self.waits_since.get_or_init(Instant::now);
            } else if has_ended {
                tracing::warn!(%refusal, "failed to store the dead letters of an inbox that has ended; they are dropped");
                shared.metrics.dead_letters_dropped.inc_by(dead.len() as u64);
                return dead.last().map_or(last, |(letter, _)| letter.number);
            }
            let pause = router::rate_pause(&refusal).unwrap_or_else(|| {
                tracing::warn!(%refusal, "failed to store the dead letters of an inbox; will retry");
                backoff.next_pause()
            });
            inbox.change(|queue| queue.is_routing.send_replace(false));
            sleep(pause).await;
        }
    }

    /// # Errors
    /// The first letter, which has this number, cannot be read.
    async fn first_letters(&self, dead: &Dead) -> Result<DeadLetterBatch, (u64, io::Error)> {
        let origin =
            Origin { topic: &self.topic, segment: 0, subscription: &self.subscription.name };
        let (mut letters, mut source, mut bytes) = (Vec::new(), None::<Source>, 0);
        let mut read = Vec::new();
        for (letter, batch) in dead {
            if !source.as_ref().is_some_and(|source| source.has(letter.offset)) {
                source = match batch_at(letter.offset, batch, &mut read).await {
                    Ok(stored) => Some(Source::new(stored)),
                    Err(error) if letters.is_empty() => return Err((letter.number, error)),
                    Err(_) => break,
                };
            }
            let copy = copies::copy(origin, letter, source.as_ref(), None, &Extent::Bare);
            bytes += copy.record.encoded_len();
            if bytes > BYTES_MAX && !letters.is_empty() {
                break;
            }
            letters.push(OutgoingDeadLetter {
                number: letter.number,
                reason: letter.reason.clone(),
                attempts: letter.attempt,
                record: copy.record,
                schedule: copy.schedule,
                publish_time_ms: copy.publish_time_ms,
            });
        }
        let (topic, subscription) = (self.topic.clone(), self.subscription.clone());
        Ok(DeadLetterBatch { topic, subscription, producer: self.producer.clone(), letters })
    }
}

/// The batch of a message. `read` has the batches that were last read from the spill file.
async fn batch_at(
    offset: u64,
    batch: &DeadBatch,
    read: &mut Vec<StoredBatch>,
) -> io::Result<StoredBatch> {
    let has_it = |stored: &&StoredBatch| (stored.base_offset.0..stored.end().0).contains(&offset);
    match batch {
        DeadBatch::Memory(stored) => return Ok(StoredBatch::clone(stored)),
        DeadBatch::Spilled(..) if read.iter().any(|stored| has_it(&stored)) => {}
        DeadBatch::Spilled(extent, offsets) => *read = extent.clone().read(offsets.clone()).await?,
    }
    read.iter().find(has_it).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
}
