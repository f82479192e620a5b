//! Transactions through the gRPC services.

mod access;
mod acks;
mod coordinator;
mod cut_off;
mod held;
mod publish;
mod readers;
mod rest;
mod restored;

use geminga_proto::v1::{
    Batch, BeginTransactionRequest, EndTransactionRequest, PeekRequest, ReadFrom, Receipt,
    publish_frame, read_from, transactions_client::TransactionsClient,
};
use tonic::Status;

use crate::harness::{Channel, Client, Producer, eventually};

pub(crate) const NAMESPACE: &str = "public/default";

impl Client {
    pub(crate) fn transactions(&self) -> TransactionsClient<Channel> {
        TransactionsClient::new(self.channel.clone())
    }

    /// Begins a transaction in [`NAMESPACE`] that outlasts any test, and returns its id.
    pub(crate) async fn begin(&self) -> String {
        self.begin_for(600_000).await
    }

    pub(crate) async fn begin_for(&self, timeout_ms: u64) -> String {
        let namespace = NAMESPACE.into();
        let request = BeginTransactionRequest { namespace, timeout_ms, ..Default::default() };
        self.transactions().begin(request).await.expect("begun").into_inner().txn
    }

    /// The markers may follow the answer: see [`Self::until_stable`].
    pub(crate) async fn end(&self, txn: &str, commit: bool) -> Result<(), Status> {
        self.transactions().end(EndTransactionRequest { txn: txn.into(), commit }).await.map(drop)
    }

    pub(crate) async fn commit(&self, txn: &str) {
        self.end(txn, true).await.expect("committed");
    }

    pub(crate) async fn abort(&self, txn: &str) {
        self.end(txn, false).await.expect("aborted");
    }

    /// The offsets that a peek at a small segment returns, and its last stable offset.
    pub(crate) async fn committed(&self, topic: &str, segment: u32) -> (Vec<u64>, u64) {
        let from = Some(ReadFrom { from: Some(read_from::From::Offset(0)) });
        let request = PeekRequest {
            topic: topic.into(),
            segment,
            from,
            messages_max: 1_000,
            ..PeekRequest::default()
        };
        let peeked = self.subscriber().peek(request).await.expect("peeked").into_inner();
        let ranges = peeked.deliveries.iter().flat_map(|delivery| &delivery.deliver);
        let offsets = ranges.flat_map(|range| range.first..=range.last).collect();
        (offsets, peeked.stable_offset.expect("the broker knows transactions"))
    }

    /// Waits until the segment's last stable offset has reached `offset`, and returns the committed offsets.
    pub(crate) async fn until_stable(&self, topic: &str, segment: u32, offset: u64) -> Vec<u64> {
        let is_stable = async || self.committed(topic, segment).await.1 >= offset;
        eventually("the markers are stored", is_stable).await;
        self.committed(topic, segment).await.0
    }
}

impl Producer {
    /// With an empty `txn` the batch is outside any transaction.
    pub(crate) async fn send_in(&mut self, txn: &str, messages: u32, value: &str) {
        let batch = Batch { txn: txn.into(), ..self.next_batch(messages, value.to_owned()) };
        self.raw.send(publish_frame::Frame::Batch(batch)).await;
    }

    pub(crate) async fn publish_in(&mut self, txn: &str, messages: u32, value: &str) -> Receipt {
        self.send_in(txn, messages, value).await;
        self.receipt().await
    }
}
