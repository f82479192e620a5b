//! The payload fields of the messages between brokers that may hold a reference. Both ends must list the same ones.

use bytes::Bytes;
use geminga_proto::{
    internal::v1::{KafkaBatch, SegmentReply, SegmentRequest, segment_request::Verb},
    v1::{
        ConsumeReply, Delivery, PeekRequest, PeekResponse, PublishFrame, PublishRequest,
        PublishResponse, PullRequest, PullResponse, SettleRequest, SettleResponse, consume_reply,
        publish_frame,
    },
};

/// A request, a reply or a frame between brokers.
pub trait PayloadCarrier: prost::Message + 'static {
    /// A request or a frame has at most one.
    fn payloads(&mut self) -> impl Iterator<Item = &mut Bytes> {
        self.deliveries().map(|delivery| &mut delivery.payload)
    }

    /// For a reply: the deliveries, which have all of its payloads.
    fn deliveries(&mut self) -> impl Iterator<Item = &mut Delivery> {
        std::iter::empty()
    }

    /// For a request: whether it or its reply may have payloads.
    fn moves_payloads(&self) -> bool {
        true
    }

    /// For a frame: whether it may pass earlier ones that wait.
    fn overtakes(&self) -> bool {
        false
    }
}

impl PayloadCarrier for PublishFrame {
    fn payloads(&mut self) -> impl Iterator<Item = &mut Bytes> {
        let payload = match &mut self.frame {
            Some(publish_frame::Frame::Batch(batch)) => Some(&mut batch.payload),
            _ => None,
        };
        payload.into_iter()
    }

    fn overtakes(&self) -> bool {
        matches!(self.frame, Some(publish_frame::Frame::Ping(_)))
    }
}

/// No reply overtakes: a pong tells a consumer that all earlier deliveries have arrived.
impl PayloadCarrier for ConsumeReply {
    fn deliveries(&mut self) -> impl Iterator<Item = &mut Delivery> {
        let delivery: Option<&mut Delivery> = match &mut self.reply {
            Some(consume_reply::Reply::Delivery(delivery)) => Some(delivery),
            _ => None,
        };
        delivery.into_iter()
    }
}

impl PayloadCarrier for KafkaBatch {
    fn payloads(&mut self) -> impl Iterator<Item = &mut Bytes> {
        std::iter::once(&mut self.batch)
    }
}

impl PayloadCarrier for PublishRequest {
    fn payloads(&mut self) -> impl Iterator<Item = &mut Bytes> {
        self.batch.iter_mut().map(|batch| &mut batch.payload)
    }
}

impl PayloadCarrier for PullResponse {
    fn deliveries(&mut self) -> impl Iterator<Item = &mut Delivery> {
        self.deliveries.iter_mut()
    }
}

impl PayloadCarrier for PeekResponse {
    fn deliveries(&mut self) -> impl Iterator<Item = &mut Delivery> {
        self.deliveries.iter_mut()
    }
}

impl PayloadCarrier for SegmentRequest {
    fn payloads(&mut self) -> impl Iterator<Item = &mut Bytes> {
        let batch = match &mut self.verb {
            Some(Verb::StoreRouted(routed)) => routed.batch.as_mut(),
            _ => None,
        };
        batch.into_iter().map(|batch| &mut batch.payload)
    }

    fn moves_payloads(&self) -> bool {
        matches!(self.verb, Some(Verb::StoreRouted(_) | Verb::ReadLog(_)))
    }
}

impl PayloadCarrier for SegmentReply {
    fn deliveries(&mut self) -> impl Iterator<Item = &mut Delivery> {
        self.log_read.iter_mut().flat_map(|read| &mut read.deliveries)
    }
}

impl PayloadCarrier for SettleRequest {
    fn moves_payloads(&self) -> bool {
        false
    }
}

impl PayloadCarrier for SettleResponse {}
impl PayloadCarrier for PublishResponse {}
impl PayloadCarrier for PullRequest {}
impl PayloadCarrier for PeekRequest {}
