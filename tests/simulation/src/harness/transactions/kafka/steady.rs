//! Kafka producers without KIP-890 that repeat a request at their next broker and go on, as librdkafka does. Its first copy may still
//! arrive later (O9, TX18).

use super::{Holder, Link, plain_record, produce_request};
use crate::harness::transactions::{
    events::{OUTPUTS, Topic},
    partitions::take_note,
};

impl Link {
    /// Sends one record as a producer that is not idempotent, until it has a receipt.
    pub(in crate::harness::transactions) async fn produce(
        &mut self,
        topic: Topic,
        value: u64,
    ) -> Option<()> {
        let record = plain_record(&self.client, "key".to_owned(), value);
        let request = produce_request(None, topic, record);
        self.succeed(request, |it| it.responses[0].partition_responses[0].error_code)
            .await
            .map(drop)
    }

    /// Sends the values 0, 1, 2 and so on, one at a time. Runs until it is dropped.
    pub(in crate::harness::transactions) async fn count_up(
        &mut self,
        topic: Topic,
        receipts_ms: &mut Vec<u64>,
    ) -> Option<()> {
        loop {
            self.produce(topic, receipts_ms.len() as u64).await?;
            take_note(&self.client, receipts_ms).await;
        }
    }

    /// Writes to both outputs in each transaction, and commits or aborts. It keeps its epoch until a request is refused.
    pub(in crate::harness::transactions) async fn transfer(
        &mut self,
        receipts_ms: &mut Vec<u64>,
    ) -> Option<()> {
        let mut holder = Holder::take(self).await?;
        loop {
            let txn = holder.begin();
            for topic in OUTPUTS {
                holder.produce(&txn, topic).await?;
                take_note(&holder.link.client, receipts_ms).await;
            }
            let is_committed = holder.link.client.random.chance(0.5);
            holder.end(txn, is_committed).await?;
        }
    }
}
