//! The settings that the caller changes while a dispatcher exists.

use geminga_proto::due_index::DueIndex;

use crate::{DeliveryPolicy, DispatchBatch, DispatchKind, Dispatcher};

/// A change of a dispatcher's settings. A field that is `None` keeps its value, so the default changes nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct DispatcherSettings<'a> {
    /// The [number of seeks](Dispatcher::seeks) of the previous dispatcher, whose handles so stay valid. Set it first.
    pub seeks_before: Option<u8>,
    /// The topic's name, by which the failover consumers of many topics share them. Set it before the first consumer attaches.
    pub topic: Option<&'a str>,
    /// Only for the child of a split: the state of its barrier in the cursor. Set it before the first step.
    pub is_barrier_open: Option<bool>,
    /// The runs that earlier owners may have delivered. A queue never mixes their messages with others in one delivery.
    pub delivered_before: Option<&'a [(u64, u64)]>,
    /// The index that all subscriptions of the segment share.
    pub due_index: Option<&'a DueIndex>,
    /// The subscription's changed settings. Its type never changes.
    pub policy: Option<DeliveryPolicy>,
    /// The topic's number of segments, which failover consumers share.
    pub segments: Option<u32>,
    /// Whether consumers that attach from now on get a prefetch window, on shared and key-shared subscriptions (L8). Windows
    /// grow with time, so the caller must advance the clock.
    pub prefetch_windows: Option<bool>,
    /// The maximum number of consumers. Attached consumers stay.
    pub consumers_max: Option<usize>,
    /// No message from this offset on is delivered, until the caller raises it to the
    /// [wanted bound](crate::BacklogView::wanted_bound). There is initially no bound.
    pub delivery_bound: Option<u64>,
    /// The cursor's number of runs whose attempts ended. The cursor always accepts one more, so the dispatcher must limit them.
    pub pending_runs: Option<usize>,
    /// The cursor's maximum number of settled runs. At that limit no fresh message is delivered, so that delivered messages
    /// can still be settled.
    pub holes_max: Option<usize>,
    /// The maximum number of runs or dead letters in a record that the dispatcher creates by itself.
    pub record_runs_max: Option<usize>,
    /// The memory limit for batches with messages that are due soon. It is initially `read_ahead_bytes_max`.
    pub timer_bytes_max: Option<u64>,
    /// The limit on timers in memory. It is initially `parked_messages_max`, and never more.
    pub timers_max: Option<u64>,
    /// After timers of delayed messages have fired, the next ones wait this many microseconds for each of them, and 40 ms at most.
    /// So dense messages of one batch share a delivery. It applies to shared subscriptions without rules, and is initially 0.
    pub timer_gathering_us: Option<u64>,
    /// The number of [retries](crate::TimersView::retries) at which new messages wait, as they do at the limit of ack holes.
    pub retries_max: Option<u64>,
}

impl<B: DispatchBatch> Dispatcher<B> {
    /// Applies the given settings. They cause no action before the next step.
    #[inline]
    pub fn configure(&mut self, settings: DispatcherSettings<'_>) {
        if let Some(seeks_before) = settings.seeks_before {
            self.effects.records.continue_at(seeks_before.into());
        }
        if let Some(topic) = settings.topic
            && self.kind() == DispatchKind::Failover
        {
            self.tracker.assignment.set_topic(topic);
        }
        if let Some(is_barrier_open) = settings.is_barrier_open {
            self.split_barrier.on_parent(is_barrier_open);
        }
        if let Some(delivered_before) = settings.delivered_before {
            self.delivery_hold.on_delivered_before(delivered_before);
        }
        if let Some(due_index) = settings.due_index {
            self.timers.on_due_index(due_index.clone());
        }
        if let Some(policy) = settings.policy {
            self.tracker.terms.set_policy(policy);
        }
        if let Some(segments) = settings.segments {
            self.tracker.assignment.topic_has(segments);
        }
        if let Some(prefetch_windows) = settings.prefetch_windows {
            self.tracker.members.set_windows(prefetch_windows && self.tracker.terms.is_shared());
        }
        if let Some(consumers_max) = settings.consumers_max {
            self.tracker.terms.set_consumers_max(consumers_max);
        }
        if let Some(delivery_bound) = settings.delivery_bound {
            self.delivery_hold.on_delivery_bound(Some(delivery_bound));
        }
        if let Some(pending_runs) = settings.pending_runs {
            self.tracker.offsets.cursor_has_pending(pending_runs);
        }
        if let Some(holes_max) = settings.holes_max {
            self.tracker.offsets.cursor_takes(holes_max);
        }
        if let Some(record_runs_max) = settings.record_runs_max {
            self.effects.records.set_runs_max(record_runs_max);
        }
        if let Some(timer_bytes_max) = settings.timer_bytes_max {
            self.tracker.reading.timed_mut().set_bytes_max(timer_bytes_max);
        }
        if let Some(timers_max) = settings.timers_max {
            self.timers.on_timers_max(timers_max, &self.tracker.terms);
        }
        if let Some(gathering_us) = settings.timer_gathering_us {
            self.timers.set_gathering_us(gathering_us);
        }
        if let Some(retries_max) = settings.retries_max {
            self.tracker.offsets.set_retries_max(retries_max);
        }
    }
}
