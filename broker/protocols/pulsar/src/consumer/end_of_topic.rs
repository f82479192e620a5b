//! Tells a consumer of a terminated partition when nothing is left. As in Pulsar, that is once everything is acknowledged: clients
//! report the end at once, also while they have prefetched messages.

use std::time::Duration;

use geminga_core::Refusal;
use geminga_proto::{ids::SegmentId, names::SubscriptionName};
use tokio::time::{Instant, sleep_until};

use super::Consumer;
use crate::{
    client::{Client, is_cpp},
    codec::{Kind, pb},
};

/// Nothing reports the acks of a subscription's other consumers, so its cursor is read this often until the end.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// A consumer's progress towards the end of its partition.
#[derive(Clone, Copy)]
pub(super) enum EndOfTopic {
    NotTerminated,
    /// With the final end, once the owner has given it.
    CheckAt(Instant, Option<u64>),
    /// The client has been notified, or cannot be.
    Done,
}

impl EndOfTopic {
    /// The C++ and Go clients do not know the command, and would close their connection.
    pub(super) fn of(client: &Client) -> Self {
        if client.is_go() || is_cpp(&client.version) { Self::Done } else { Self::NotTerminated }
    }

    /// Returns when [`Consumer::check_end`] is due.
    pub(super) async fn until_due(self, client: &Client, segment: SegmentId) {
        match self {
            Self::NotTerminated => {
                client.services().admin.until_terminated_unchecked(segment).await
            }
            Self::CheckAt(at, _) => sleep_until(at).await,
            Self::Done => std::future::pending().await,
        }
    }
}

impl Consumer {
    /// Returns the next state. A check that fails is repeated.
    pub(super) async fn check_end(&self, state: EndOfTopic) -> EndOfTopic {
        let (client, segment) = (&self.log.client, self.log.partition.segment);
        let end = match state {
            EndOfTopic::CheckAt(_, Some(end)) => Some(end),
            _ => client.services().admin.final_end_unchecked(segment).await.ok(),
        };
        if let Some(end) = end
            && self.has_reached(end).await == Ok(true)
        {
            let reached = pb::ReachedEndOfTopic { consumer_id: self.id };
            client.out.reply(Kind::ReachedEndOfTopic, &reached);
            return EndOfTopic::Done;
        }
        EndOfTopic::CheckAt(Instant::now() + CHECK_EVERY, end)
    }

    async fn has_reached(&self, end: u64) -> Result<bool, Refusal> {
        if self.is_reader() {
            let is_idle = !self.is_leaving && self.unacked.first().is_none();
            return Ok(is_idle && self.log.has_none_between(self.delivered_below, end).await?);
        }
        let name = SubscriptionName::parse(&self.log.subscription)?;
        let admin = &self.log.client.services().admin;
        admin.has_settled_unchecked(self.log.partition.segment, &name, end).await
    }
}
