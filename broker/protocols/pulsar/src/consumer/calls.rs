//! A consumer's commands, and those of them that ask for something or end it: last id, statistics, seek, unsubscribe and close.

use std::time::Duration;

use geminga_core::Refusal;
use geminga_proto::{
    access::{Action, Scope},
    admin::v1::{CursorState, DeleteSubscriptionRequest, DescribeSubscriptionRequest},
    names::SubscriptionName,
    reason::Reason,
    v1::{ReadFrom, read_from::From as Place},
};
use tokio::time::{Instant, timeout_at};

use super::{Consumer, Ending, acks, open, positions::at};
use crate::{
    client::Client,
    codec::{
        Kind,
        pb::{self, ServerError, subscribe::Sharing},
    },
    failure::Failure,
    incoming::Held,
    router::Inbox,
    spelling::shown,
};

/// The time for a client to unsubscribe too, after its subscription was deleted.
const UNSUBSCRIBE_WITHIN: Duration = Duration::from_secs(2);

pub(crate) enum Command {
    Flow(pb::Flow),
    Ack(pb::Ack),
    Redeliver(pb::Redeliver),
    Seek(pb::Seek),
    LastId(pb::LastId),
    ConsumerStats(pb::ConsumerStats),
    Unsubscribe(pb::Unsubscribe),
    CloseConsumer(pb::CloseConsumer),
}

impl Command {
    /// Answers a command for a consumer that is not open.
    pub(crate) fn answer_for_closed(self, client: &Client) {
        let why = "the consumer is not open on this connection; try again after it has reconnected";
        let failure = Failure::new(ServerError::ConsumerNotFound, why);
        match self {
            Self::Flow(_) | Self::Redeliver(_) => {}
            Self::Ack(ack) => {
                if let Some(response) = acks::response_to(&ack) {
                    acks::respond(client, response, Some(failure));
                }
            }
            Self::Seek(pb::Seek { request_id, .. })
            | Self::LastId(pb::LastId { request_id, .. })
            | Self::Unsubscribe(pb::Unsubscribe { request_id, .. }) => {
                client.fail(request_id, failure)
            }
            Self::ConsumerStats(request) => fail_stats(client, request.request_id, failure),
            Self::CloseConsumer(request) => client.succeed(request.request_id),
        }
    }
}

fn fail_stats(client: &Client, request_id: u64, failure: Failure) {
    let (error, message) = Some(client.error(failure)).unzip();
    let response = pb::ConsumerStatsResponse { request_id, error, message, ..Default::default() };
    client.out.reply(Kind::ConsumerStatsResponse, &response);
}

impl Consumer {
    pub(super) async fn take(
        &mut self,
        command: Command,
        held: Held,
    ) -> Result<Option<Ending>, Refusal> {
        match command {
            Command::Flow(flow) => self.on_flow(flow, held),
            Command::Ack(ack) if !self.is_persistent => {
                if let Some(response) = acks::response_to(&ack) {
                    acks::respond(&self.log.client, response, None);
                }
            }
            Command::Redeliver(request) if !self.is_persistent => {
                self.epoch = request.epoch.or(self.epoch);
            }
            // As in Pulsar, it has no effect.
            Command::Seek(request) if !self.is_persistent => {
                self.log.client.succeed(request.request_id)
            }
            Command::Ack(ack) => self.on_ack(ack, held).await?,
            Command::Redeliver(request) => self.on_redeliver(request, held).await?,
            Command::LastId(request) => Box::pin(self.last_id(request.request_id)).await,
            Command::ConsumerStats(request) => Box::pin(self.statistics(request.request_id)).await,
            Command::Seek(request) => match Box::pin(self.position_for(&request)).await {
                Ok(to) => return Ok(Some(Ending::Seek(request.request_id, to))),
                Err(refusal) => self.log.client.fail(request.request_id, refusal),
            },
            Command::Unsubscribe(request) if self.is_durable => {
                match Box::pin(self.may_unsubscribe(request.force())).await {
                    Ok(()) => return Ok(Some(Ending::Unsubscribe(request))),
                    Err(refusal) => self.log.client.fail(request.request_id, refusal),
                }
            }
            Command::Unsubscribe(pb::Unsubscribe { request_id, .. })
            | Command::CloseConsumer(pb::CloseConsumer { request_id, .. }) => {
                return Ok(Some(Ending::Closed(request_id)));
            }
        }
        Ok(None)
    }

    /// Finishes after the stream has ended. Returns the position that a reader has sought.
    pub(super) async fn end(&self, ending: Ending) -> Option<ReadFrom> {
        let client = &self.log.client;
        let (request_id, done, sought) = match ending {
            // An application that restarts expects all messages again. From the latest message on, it misses less if the
            // subscription stays for a while.
            Ending::Disconnected => {
                if self.from_earliest || !self.is_persistent {
                    self.delete_if_non_durable().await;
                }
                return None;
            }
            Ending::Closed(request_id) => {
                self.delete_if_non_durable().await;
                (request_id, Ok(()), None)
            }
            Ending::Seek(request_id, to) => {
                let done = if self.is_reader() {
                    Ok(())
                } else {
                    open::seek(&self.log, &self.named, to).await
                };
                // Clients discard their prefetched messages when they reconnect, and expect that before the answer.
                self.ask_to_reconnect();
                (request_id, done, self.is_reader().then_some(to))
            }
            Ending::Unsubscribe(request) => {
                let done = self.unsubscribe(request.force()).await;
                (request.request_id, done.inspect_err(|_| self.ask_to_reconnect()), None)
            }
        };
        match done {
            Ok(()) => client.succeed(request_id),
            Err(refusal) => client.fail(request_id, refusal),
        }
        sought
    }

    async fn delete_if_non_durable(&self) {
        if !self.is_durable {
            open::delete_if_unused(&self.log, &self.log.subscription).await;
        }
    }

    async fn last_id(&self, request_id: u64) {
        match self.log.last_ids(self.settled_below).await {
            Ok(ids) => {
                let [id, mark_delete] = ids.map(Some);
                let response = pb::LastIdResponse { id, request_id, mark_delete };
                self.log.client.out.reply(Kind::LastIdResponse, &response);
            }
            Err(refusal) => self.log.client.fail(request_id, refusal),
        }
    }

    async fn position_for(&self, request: &pb::Seek) -> Result<ReadFrom, Refusal> {
        let to = match (&request.id, request.time_ms) {
            (Some(id), _) => self.log.position_of(id).await?,
            (None, Some(time_ms)) => at(Place::TimeMs(u64::try_from(time_ms).unwrap_or(0))),
            (None, None) => return Err(Refusal::request("a seek needs a message id or a time")),
        };
        // An older owner finds a time for a subscription only in the seek itself: a search would pass batches that are addressed to it.
        if !self.is_reader() && (request.id.is_some() || !self.log.has_exact_seeks().await?) {
            return Ok(to);
        }
        let to = self.log.fixed(to).await?;
        if self.is_reader() && request.id.is_none() {
            open::leave_position(self, to).await?;
        }
        Ok(to)
    }

    /// The subscription's state on each partition; none for a reader.
    async fn cursors(&self) -> Result<Vec<CursorState>, Refusal> {
        if self.is_reader() {
            return Ok(Vec::new());
        }
        let (topic, name) =
            (self.log.partition.name.topic.to_string(), self.log.subscription.clone());
        let (request, session) =
            (DescribeSubscriptionRequest { topic, name }, self.log.client.session());
        match self
            .log
            .client
            .retrying(|| {
                self.log.client.services().admin.describe_subscription(&session, request.clone())
            })
            .await
        {
            Err(refusal) if refusal.reason == Reason::SubscriptionNotFound => Ok(Vec::new()),
            described => Ok(described?.cursors),
        }
    }

    async fn own_cursor(&self) -> Result<CursorState, Refusal> {
        let (cursors, segment) = (self.cursors().await?, self.log.partition.segment.segment);
        Ok(cursors.into_iter().find(|cursor| cursor.segment == segment).unwrap_or_default())
    }

    async fn statistics(&self, request_id: u64) {
        let client = &self.log.client;
        let cursor = match self.own_cursor().await {
            Ok(cursor) => cursor,
            Err(refusal) => return fail_stats(client, request_id, refusal.into()),
        };
        let sharing = match self.sharing {
            Sharing::Exclusive => "Exclusive",
            Sharing::Shared => "Shared",
            Sharing::Failover => "Failover",
            Sharing::KeyShared => "Key_Shared",
        };
        let response = pb::ConsumerStatsResponse {
            request_id,
            name: Some(shown(&self.again.consumer_name)),
            permits: Some(u64::try_from(self.permits).unwrap_or(0)),
            unacked_messages: Some(self.unacked.messages()),
            address: Some(client.peer.to_string()),
            sharing: Some(sharing.to_owned()),
            backlog: Some(cursor.backlog_messages),
            ..pb::ConsumerStatsResponse::default()
        };
        client.out.reply(Kind::ConsumerStatsResponse, &response);
    }

    /// Checked while the consumer is open, so that a refusal leaves it so.
    async fn may_unsubscribe(&self, force: bool) -> Result<(), Refusal> {
        let name = SubscriptionName::parse(&self.log.subscription)?;
        let scope = Scope::Subscription(self.log.partition.name.topic.clone(), name);
        if !self.log.client.session().may(Action::Delete, &scope) {
            return self.unsubscribe(true).await; // gives the right refusal
        }
        if !force && self.own_cursor().await?.consumers > 1 {
            let why =
                "the subscription has other consumers; close them first, or unsubscribe with force";
            return Err(Refusal::request(why));
        }
        Ok(())
    }

    /// Deletes the subscription on this partition only.
    async fn unsubscribe(&self, force: bool) -> Result<(), Refusal> {
        let (topic, name) =
            (self.log.partition.name.topic.to_string(), self.log.subscription.clone());
        let (client, segment) = (&self.log.client, self.log.partition.segment.segment);
        let (request, session) = (DeleteSubscriptionRequest { topic, name }, client.session());
        let deleted = async {
            if client
                .retrying(|| {
                    client.services().subscriptions.delete_cursor(
                        &session,
                        request.clone(),
                        segment,
                    )
                })
                .await?
            {
                return Ok(());
            }
            // It can only be deleted whole, which is left to its last consumer.
            if force || self.cursors().await?.iter().all(|cursor| cursor.consumers == 0) {
                client
                    .retrying(|| {
                        client.services().admin.delete_subscription(&session, request.clone())
                    })
                    .await?;
            }
            Ok::<(), Refusal>(())
        };
        match deleted.await {
            Err(refusal) if refusal.reason != Reason::SubscriptionNotFound => Err(refusal),
            _ => Ok(()),
        }
    }

    /// Whether the client of a deleted subscription ends this consumer too. One that reconnects would create the subscription again.
    pub(super) async fn unsubscribes_too(&self, inbox: &mut Inbox<Command>) -> bool {
        let (client, deadline) = (&self.log.client, Instant::now() + UNSUBSCRIBE_WITHIN);
        while let Ok(Some((command, _))) = timeout_at(deadline, inbox.recv()).await {
            match command {
                Command::Unsubscribe(pb::Unsubscribe { request_id, .. })
                | Command::CloseConsumer(pb::CloseConsumer { request_id, .. }) => {
                    client.succeed(request_id);
                    return true;
                }
                other => other.answer_for_closed(client),
            }
        }
        false
    }
}
