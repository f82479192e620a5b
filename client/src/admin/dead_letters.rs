//! The dead-letter queue. Each call handles one page: repeat it with the response's `next_page_token` until that is empty.

use geminga_proto::admin::v1::{self as pb, console_client::ConsoleClient};

use super::Admin;
use crate::{connection::Channel, error::Error};

impl Admin {
    pub(super) fn console(&self) -> ConsoleClient<Channel> {
        self.connections.console()
    }

    /// One page of the dead letters of a subscription that were neither replayed nor discarded. [`Self::dead_letters_of`] lists,
    /// replays and discards over all pages, with retries.
    pub async fn list_dead_letters(
        &self,
        request: pb::ListDeadLettersRequest,
    ) -> Result<pb::ListDeadLettersResponse, Error> {
        self.dead_letters(request).await
    }

    /// The same as [`Self::list_dead_letters`].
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
