//! Keeps the order of a stream's frames while many of them wait for an upload or a read.

use std::{
    future::ready,
    task::{Poll, ready},
};

use futures::{
    FutureExt, Stream, StreamExt,
    future::BoxFuture,
    stream::{self, FuturesOrdered},
};
use geminga_base::errors::Refusal;

use super::PayloadCarrier;

/// Frames of one stream that wait at a time.
const FRAMES_MAX: usize = 16_384;

type Waiting<F> = BoxFuture<'static, Result<F, Refusal>>;

pub(super) enum FrameStep<F> {
    Ready(F),
    /// The future is first polled once its bytes are charged.
    Waits(u64, Waiting<F>),
}

/// The frames that `step` makes, in their order, up to the first error. Those that wait are charged, and have at most `bytes_max`.
/// Without a charge a frame waits until it is the first, so no stream waits for another.
pub(super) fn in_order<T, F: PayloadCarrier, C: Send + 'static>(
    frames: impl Stream<Item = Result<T, Refusal>> + Unpin,
    bytes_max: u64,
    charge: impl Fn(u64) -> Option<C>,
    mut step: impl FnMut(T) -> FrameStep<F>,
) -> impl Stream<Item = Result<F, Refusal>> + Unpin {
    let mut frames = Some(frames);
    let mut queue =
        FuturesOrdered::<BoxFuture<'static, (Result<F, Refusal>, u64, Option<C>)>>::new();
    let (mut queued_bytes, mut uncharged) = (0, None::<(u64, Waiting<F>)>);
    stream::poll_fn(move |context| {
        loop {
            if let Some((bytes, waiting)) = uncharged.take() {
                let fits = queued_bytes + bytes <= bytes_max && queue.len() < FRAMES_MAX;
                let charged = if fits || queue.is_empty() { charge(bytes) } else { None };
                if charged.is_some() || queue.is_empty() {
                    queued_bytes += bytes;
                    queue.push_back(waiting.map(move |frame| (frame, bytes, charged)).boxed());
                } else {
                    uncharged = Some((bytes, waiting));
                }
            }
            if !queue.is_empty()
                && let Poll::Ready(Some((frame, bytes, _charged))) = queue.poll_next_unpin(context)
            {
                queued_bytes -= bytes;
                if frame.is_err() {
                    (frames, uncharged, queue) = (None, None, FuturesOrdered::new());
                }
                return Poll::Ready(Some(frame));
            }
            let Some(source) = frames.as_mut().filter(|_| uncharged.is_none()) else {
                return if queue.is_empty() { Poll::Ready(None) } else { Poll::Pending };
            };
            match ready!(source.poll_next_unpin(context)).map(|frame| frame.map(&mut step)) {
                Some(Ok(FrameStep::Ready(frame))) if queue.is_empty() || frame.overtakes() => {
                    return Poll::Ready(Some(Ok(frame)));
                }
                Some(Ok(FrameStep::Ready(frame))) => {
                    uncharged = Some((frame.encoded_len() as u64, ready(Ok(frame)).boxed()));
                }
                Some(Ok(FrameStep::Waits(bytes, waiting))) => uncharged = Some((bytes, waiting)),
                Some(Err(refusal)) => {
                    (frames, uncharged) = (None, Some((0, ready(Err(refusal)).boxed())));
                }
                None => frames = None,
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use geminga_proto::v1::{Batch, Ping, PublishFrame, publish_frame::Frame};
    use geminga_runtime::budget::ByteBudget;
    use tokio::sync::oneshot;

    use super::*;

    type Finish = oneshot::Sender<Result<PublishFrame, Refusal>>;

    fn batch(count: u32) -> PublishFrame {
        PublishFrame { frame: Some(Frame::Batch(Batch { count, ..Batch::default() })) }
    }

    /// Three frames of 10 bytes that wait for their senders, and then these.
    fn three_waiting(
        budget: &ByteBudget,
        then: Vec<PublishFrame>,
    ) -> ([Finish; 3], impl Stream<Item = Result<PublishFrame, Refusal>> + Unpin) {
        let mut steps = Vec::new();
        let senders = [(); 3].map(|()| {
            let (sender, receiver) = oneshot::channel();
            steps.push(FrameStep::Waits(10, receiver.map(|sent| sent.expect("sent")).boxed()));
            sender
        });
        steps.extend(then.into_iter().map(FrameStep::Ready));
        let charge = move |bytes| budget.try_acquire(bytes);
        (senders, in_order(stream::iter(steps).map(Ok), 1_000, charge, |step| step))
    }

    #[tokio::test]
    async fn frames_wait_together_and_leave_in_order_and_only_a_ping_overtakes() {
        let (budget, ping) = (ByteBudget::new(100), Frame::Ping(Ping::default()));
        let ping = PublishFrame { frame: Some(ping) };
        let (senders, mut frames) = three_waiting(&budget, vec![batch(4), ping.clone()]);
        assert_eq!(frames.next().await, Some(Ok(ping)));
        assert!(budget.in_use() > 30);
        for (sender, count) in senders.into_iter().rev().zip([3, 2, 1]) {
            assert_eq!(frames.next().now_or_never(), None);
            sender.send(Ok(batch(count))).expect("it waits");
        }
        assert_eq!(frames.collect::<Vec<_>>().await, [1, 2, 3, 4].map(|count| Ok(batch(count))));
        assert_eq!(budget.in_use(), 0);
    }

    #[tokio::test]
    async fn frames_pass_one_by_one_without_a_budget_and_none_after_a_failure() {
        let budget = ByteBudget::new(100);
        let _used_up = budget.try_acquire(100);
        let (senders, frames) = three_waiting(&budget, vec![batch(4)]);
        let outcomes = [Ok(batch(1)), Err(Refusal::request("failed")), Ok(batch(3))];
        for (sender, outcome) in senders.into_iter().zip(outcomes.clone()) {
            sender.send(outcome).expect("it waits");
        }
        assert_eq!(frames.collect::<Vec<_>>().await, outcomes[..2]);
    }
}
