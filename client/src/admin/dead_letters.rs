//! The dead-letter queue. Each call handles one page: repeat it with the response's `next_page_token` until that is empty.

use geminga_proto::admin::v1::{self as pb, console_client::ConsoleClient};

use super::Admin;
use crate::{connection::Channel, error::Error};

impl Admin {
    pub(super) fn console(&self) -> ConsoleClient<Channel> {
        self.connections.console()
    }

    /// Dead letters of a subscription that were neither replayed nor discarded.
    pub async fn dead_letters(
        &self,
        request: pb::ListDeadLettersRequest,
    ) -> Result<pb::ListDeadLettersResponse, Error> {
        call!(self.console, list_dead_letters, request)
    }

    /// Redelivers dead letters to their subscription, each once, and removes them from the list. A failed call may be retried.
    ///
    /// A server below feature level 10 may ignore the filter, and replay to all subscriptions. Such a server refuses
    /// [`Self::dead_letters`], so call that first if the cluster may contain one.
    pub async fn replay_dead_letters(
        &self,
        request: pb::ReplayDeadLettersRequest,
    ) -> Result<pb::ReplayDeadLettersResponse, Error> {
        call!(self.console, replay_dead_letters, request)
    }

    /// Removes dead letters from the list without delivering them.
    pub async fn discard_dead_letters(
        &self,
        request: pb::DiscardDeadLettersRequest,
    ) -> Result<pb::DiscardDeadLettersResponse, Error> {
        call!(self.console, discard_dead_letters, request)
    }
}
