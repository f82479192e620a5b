//! A consume stream, frame by frame.

use futures::{
    FutureExt, StreamExt,
    channel::mpsc::{self, UnboundedSender},
    stream,
};
use geminga_proto::{
    records::Records,
    repeats::Repeats,
    v1::{
        ConsumeFrame, ConsumeReply, Delivery, OffsetRange, OpenConsume, Record,
        consume_frame::Frame, consume_reply::Reply, subscriber_client::SubscriberClient,
    },
};
use tokio::task::coop::unconstrained;
use tonic::{Status, Streaming, body::Body, client::GrpcService};

/// Dropping it breaks the stream, as the end of a process does.
pub(crate) struct Stream {
    frames: UnboundedSender<ConsumeFrame>,
    replies: Streaming<ConsumeReply>,
    /// The reply that [`Self::readable`] has read ahead.
    ahead: Option<Result<Reply, Status>>,
    repeats: Repeats,
}

impl Stream {
    pub(crate) async fn open(
        services: impl GrpcService<Body, ResponseBody = Body>,
        open: OpenConsume,
    ) -> Result<Self, Status> {
        let (frames, outbound) = mpsc::unbounded();
        // The end of the requests would be a half-close, which the broker takes for a goodbye.
        let outbound = outbound.chain(stream::pending());
        let replies = SubscriberClient::new(services).consume(outbound).await?.into_inner();
        let stream = Self { frames, replies, ahead: None, repeats: Repeats::default() };
        stream.send(Frame::Open(open));
        Ok(stream)
    }

    pub(crate) fn send(&self, frame: Frame) {
        let _stream_has_ended = self.frames.unbounded_send(ConsumeFrame { frame: Some(frame) });
    }

    /// Waits until [`Self::take`] has something.
    pub(crate) async fn readable(&mut self) {
        if self.ahead.is_none() {
            let reply = self.replies.message().await;
            let ended = || Status::unavailable("the broker ended the stream");
            self.ahead =
                Some(reply.and_then(|reply| reply.and_then(|r| r.reply).ok_or_else(ended)));
        }
    }

    /// The next reply that has arrived, or the end of the stream as an error.
    pub(crate) fn take(&mut self) -> Option<Result<Reply, Status>> {
        unconstrained(self.readable()).now_or_never()?;
        if let Some(Ok(Reply::Delivery(delivery))) = &mut self.ahead {
            self.repeats.restore(delivery);
        }
        self.ahead.take()
    }
}

pub(crate) fn offsets(ranges: &[OffsetRange]) -> impl Iterator<Item = u64> {
    ranges.iter().flat_map(|range| range.first..=range.last)
}

/// The delivered messages, as (offset, number). A message's value is its number.
pub(crate) fn messages(delivery: &Delivery) -> Vec<(u64, u64)> {
    let (size, count) = (delivery.uncompressed_size, delivery.record_count());
    let records = Records::open(delivery.codec(), size, count, delivery.payload.clone());
    let mut records = records.expect("a batch of records");
    let records: Vec<Record> = std::iter::from_fn(|| records.read().expect("a record")).collect();
    let message = |offset: u64| {
        let value = records[delivery.place_of(offset)].value();
        (offset, u64::from_be_bytes(value.try_into().expect("the value is a number")))
    };
    offsets(&delivery.deliver).map(message).collect()
}
