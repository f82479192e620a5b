//! Tells the logs of loaded segments that they have clients, so that they work through an outage of the metadata store (O4).
//!
//! A stream counts while it is open. A client without one counts for a time after its last call. Its connection would be no evidence:
//! a Kafka producer closes an idle one, and a relayed batch comes on another broker's.

use std::time::Duration;

use tokio::{task::coop::consume_budget, time::sleep};

use super::{Ownership, Segment, has_policies};

/// A producer calls only when it has a message.
const PRODUCER_COUNTS_FOR: Duration = Duration::from_secs(24 * 3600);
/// A consumer calls again and again.
const CONSUMER_COUNTS_FOR: Duration = Duration::from_secs(60);

impl Segment {
    /// Notes a batch of a producer without a stream.
    pub(crate) fn note_producer_call(&self) {
        self.ledger().note_clients(PRODUCER_COUNTS_FOR);
    }

    /// Notes a pull, a settle or a commit.
    pub(crate) fn note_consumer_call(&self) {
        self.ledger().note_clients(CONSUMER_COUNTS_FOR);
    }
}

impl Ownership {
    /// Runs until it is dropped.
    pub(super) async fn report_streams(self) {
        loop {
            let pause = self.sample_pause();
            sleep(pause).await;
            for segment in self.inner.registry.served() {
                // A coordinator or a schema registry serves the clients of all other topics.
                if segment.has_streams() || !has_policies(segment.id(), segment.topic()) {
                    segment.ledger().note_clients(pause + CONSUMER_COUNTS_FOR);
                }
                consume_budget().await;
            }
        }
    }
}
