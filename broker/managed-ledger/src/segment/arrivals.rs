//! A batch waits for its upload before it gets its offset, in order with the earlier commands of its sender only (DL1). To the rest
//! of the segment that wait is like a delay in the network: a marker, a split, a termination or another producer's grant overtakes
//! the batch, and may have it refused. Only a close waits for it.

use std::{
    collections::{BTreeMap, VecDeque},
    task::{Context, Poll},
};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::FuturesUnordered,
};
use geminga_records::{WrappingSequence, has_append_time};

use super::{owner::SegmentTask, publishing::Answer};
use crate::{
    dedup::ProducerId,
    error::{ProducerError, PublishError},
    staging::Reference,
    types::{ProducerIdentity, ProducerOpen, ProducerOpened, PublishBatch, Stored},
};

/// A producer, and a connection if the producer stands for all that have no identity.
type Sender = (ProducerId, u64);
type Upload = BoxFuture<'static, Option<Reference>>;

enum Waiting {
    Batch(Box<PublishBatch>, Answer<Stored, PublishError>),
    /// A stream learns what its producer has stored, so it opens behind the producer's batches.
    Open(ProducerOpen, Answer<ProducerOpened, ProducerError>),
}

/// The waiting commands. It exists only while there are some. If it is dropped, their callers learn that the segment is fenced.
#[derive(Default)]
pub(super) struct Arrivals {
    queues: BTreeMap<Sender, Queue>,
    /// The upload of each queue's first command. The other uploads run without being polled.
    first: FuturesUnordered<BoxFuture<'static, (Sender, Option<Reference>)>>,
    count: usize,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<(Waiting, Option<Upload>)>,
    /// The highest sequence that got an upload, so that a repeat gets none.
    uploaded: u64,
}

impl Arrivals {
    fn push(&mut self, sender: Sender, waiting: Waiting, upload: Option<Upload>) {
        let queue = self.queues.entry(sender.clone()).or_default();
        if let Waiting::Batch(batch, _) = &waiting
            && upload.is_some()
            && !is_anonymous(batch)
        {
            queue.uploaded = batch.hi;
        }
        queue.waiting.push_back((waiting, upload));
        self.count += 1;
        if queue.waiting.len() == 1 {
            self.await_first(sender);
        }
    }

    fn await_first(&mut self, sender: Sender) {
        let Some((_, upload)) = self.queues.get_mut(&sender).and_then(|it| it.waiting.front_mut())
        else {
            return drop(self.queues.remove(&sender));
        };
        let ended = OptionFuture::from(upload.take());
        self.first.push(ended.map(|reference| (sender, reference.flatten())).boxed());
    }

    fn pop(&mut self, context: &mut Context<'_>) -> Option<(Waiting, Option<Reference>)> {
        let Poll::Ready(Some((sender, reference))) = self.first.poll_next_unpin(context) else {
            return None;
        };
        let (waiting, _) = self.queues.get_mut(&sender)?.waiting.pop_front()?;
        self.count -= 1;
        self.await_first(sender);
        Some((waiting, reference))
    }
}

impl SegmentTask {
    pub(super) fn batch_arrives(
        &mut self,
        batch: Box<PublishBatch>,
        answer: Answer<Stored, PublishError>,
    ) {
        if self.life.is_closing() {
            return drop(answer.send(Err(PublishError::Closed)));
        }
        let queue = self.arrivals.as_ref().and_then(|it| it.queues.get(&sender_of(&batch)));
        let (must_wait, is_repeat) =
            (queue.is_some(), queue.is_some_and(|queue| batch.hi <= queue.uploaded));
        let is_worth_uploading = self.publishing.is_to_stage(&batch.payload)
            && !has_append_time(batch.format, &batch.payload)
            && !(is_repeat || self.quota.rejects())
            && !(self.shared.is_standby() || self.shared.is_terminated());
        let upload = is_worth_uploading.then(|| self.publishing.seek(&batch.payload)).flatten();
        if !must_wait && upload.is_none() {
            return self.publish(batch, None, answer);
        }
        let arrivals = self.arrivals.get_or_insert_default();
        arrivals.push(sender_of(&batch), Waiting::Batch(batch, answer), upload);
    }

    pub(super) fn open_arrives(
        &mut self,
        open: ProducerOpen,
        answer: Answer<ProducerOpened, ProducerError>,
    ) {
        let Some(arrivals) = &mut self.arrivals else { return self.open_producer(open, answer) };
        let sender = match &open.identity {
            ProducerIdentity::Named(name) => Some((ProducerId::from(name.as_str().to_owned()), 0)),
            ProducerIdentity::Resume(token) => Some((token.clone(), 0)),
            ProducerIdentity::Session => None,
        };
        match sender.filter(|sender| arrivals.queues.contains_key(sender)) {
            Some(sender) => arrivals.push(sender, Waiting::Open(open, answer), None),
            None => self.open_producer(open, answer),
        }
    }

    /// Applies the commands whose wait has ended. Returns whether there was one.
    pub(super) fn poll_arrivals(&mut self, context: &mut Context<'_>) -> bool {
        let mut any = false;
        while let Some((waiting, reference)) = self.arrivals.as_mut().and_then(|it| it.pop(context))
        {
            any = true;
            match waiting {
                // It would be held, and a closing segment holds nothing.
                Waiting::Batch(_, answer) if self.life.is_closing() && self.holds_batches() => {
                    drop(answer.send(Err(PublishError::Closed)));
                    self.refuse_arrivals();
                }
                Waiting::Batch(batch, answer) => self.publish(batch, reference, answer),
                Waiting::Open(open, answer) => self.open_producer(open, answer),
            }
        }
        self.arrivals.take_if(|arrivals| arrivals.count == 0);
        any
    }

    pub(super) fn arriving(&self) -> usize {
        self.arrivals.as_ref().map_or(0, |arrivals| arrivals.count)
    }

    /// Refuses all that wait, because the segment closes.
    pub(super) fn refuse_arrivals(&mut self) {
        let Some(arrivals) = self.arrivals.take() else { return };
        for (waiting, _) in arrivals.queues.into_values().flat_map(|queue| queue.waiting) {
            match waiting {
                Waiting::Batch(_, answer) => drop(answer.send(Err(PublishError::Closed))),
                Waiting::Open(_, answer) => drop(answer.send(Err(ProducerError::Closed))),
            }
        }
    }
}

fn is_anonymous(batch: &PublishBatch) -> bool {
    batch.producer == WrappingSequence::ANONYMOUS
}

fn sender_of(batch: &PublishBatch) -> Sender {
    (batch.producer.clone(), if is_anonymous(batch) { batch.connection } else { 0 })
}
