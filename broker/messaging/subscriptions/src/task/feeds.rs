//! The frames of feeds, through which brokers take the jobs of workers.

use geminga_base::errors::Refusal;
use geminga_connections::limits::MessageAmount;
use geminga_dispatcher::{FeedOffer, FeedTake};
use geminga_ownership::dispatchers;
use geminga_proto::{
    reason::Reason,
    v1,
    v1::{OffsetRange, Ready, consume_frame::Frame},
};

use super::{DispatcherTask, lives::Ending};

impl DispatcherTask {
    /// Handles a feed's `Take`, `Lost`, `BatchFailed`, `Stalled` or `Credit`.
    pub(super) fn feed_frame(&mut self, consumer: u64, frame: Frame) -> Result<(), Refusal> {
        match frame {
            Frame::Take(take) => self.take_jobs(consumer, take)?,
            Frame::Lost(lost) => {
                self.dispatcher.on_worker_lost(consumer, &runs(lost.sent)?, lost.total);
                if lost.silent {
                    self.dispatcher.on_worker_silent(consumer);
                    self.abort_transactions_of(consumer);
                }
                self.ends(consumer, Ending::TimeOver);
            }
            Frame::BatchFailed(batch) => self.dispatcher.on_batch_failed(consumer, batch.total),
            Frame::Stalled(frame) => self.dispatcher.on_stalled(consumer, frame.stalled),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn count_worker_stalls(&self, stalls: u64) {
        if stalls == 0 {
            return;
        }
        self.shared.metrics.worker_stalls.inc_by(stalls);
        let (id, workers) = (self.segment.id(), self.dispatcher.consumers().failing_workers());
        tracing::warn!(
            topic = %id.topic, segment = id.segment, subscription = %self.name, ?workers,
            "a worker makes no progress because its every job fails, so its segments and keys pass to other workers"
        );
    }

    fn take_jobs(&mut self, consumer: u64, take: v1::Take) -> Result<(), Refusal> {
        let v1::Take { messages, followers, bytes, returned } = take;
        if !returned.is_empty() {
            let (messages, bytes) = self.dispatcher.on_returned(consumer, &runs(returned)?);
            self.throttle.give_back(MessageAmount { messages, bytes });
            self.dispatcher.on_rate_wait(self.throttle.wait_ms());
        }
        let bytes = if bytes == 0 { u64::MAX } else { bytes };
        let take = FeedTake { messages: messages.into(), followers: followers.into(), bytes };
        // A feed that has left is unknown to the dispatcher.
        if self.dispatcher.on_take(consumer, take) || !self.dispatcher.consumers().is_feed(consumer)
        {
            return Ok(());
        }
        Err(Refusal::new(Reason::UnexpectedFrame, "send the next Take only after Taken"))
    }
}

/// The size of a frame limits the number of ranges.
fn runs(ranges: Vec<OffsetRange>) -> Result<Vec<(u64, u64)>, Refusal> {
    if ranges.is_empty() { Ok(Vec::new()) } else { dispatchers::runs(ranges, usize::MAX) }
}

pub(super) fn ready(FeedOffer { priority, messages, only_followers }: FeedOffer) -> Ready {
    let messages = u32::try_from(messages).unwrap_or(u32::MAX);
    Ready { priority: priority.into(), messages, only_followers }
}
