//! Publishes a message to an exchange.

use geminga_core::{ActivityName, Refusal, Session, extension::ExtensionCaller};
use geminga_proto::access::Action;

use super::VirtualHost;
use crate::{
    context, delay_topics,
    errors::{self, Named},
    hops,
    lanes::{self, Routed, Sender},
    pending::PendingConfirm,
    queues,
    record::{AmqpMessage, Copies},
    routing::Route,
};

impl VirtualHost {
    /// Routes a message, and queues it behind the earlier ones for the same queues. It waits only for memory, and while this broker
    /// cannot be sure that its bindings are current. It also works while the broker drains. Cancel-safe: nothing is queued then.
    ///
    /// Unless the message `is_answered`, by a confirm or a commit, its client will not repeat it. It is then stored even after an
    /// absence of this broker (O9).
    ///
    /// # Errors
    /// PERMISSION_DENIED, EXCHANGE_NOT_FOUND, MESSAGE_TOO_LARGE; INVALID_REQUEST for an internal exchange, or for the message's
    /// `expiration`, `CC` or `BCC`; METADATA_UNAVAILABLE.
    pub async fn publish(
        &self,
        message: &AmqpMessage,
        is_answered: bool,
    ) -> Result<PendingConfirm, Refusal> {
        let (session, shared) = (self.session(), &self.0.shared);
        let (copies, routed) = shared.counted(self.route(&session, message).await)?;
        self.take_redeclared(&message.exchange);
        for queue in &routed.queues {
            session.note_activity(
                ActivityName::producer(&queue.topic),
                1,
                message.body.len() as u64,
            );
        }
        let sender = Sender(&session, &self.0.quota, &self.0.segments);
        shared.counted(lanes::enqueue(shared, sender, message, &copies, is_answered, routed).await)
    }

    /// The checks of [`Self::publish`], for a message that waits for its transaction's commit.
    ///
    /// # Errors
    /// As [`Self::publish`], except for the size.
    pub async fn check_publish(&self, message: &AmqpMessage) -> Result<(), Refusal> {
        let (session, shared) = (self.session(), &self.0.shared);
        shared.counted(self.route(&session, message).await.and_then(|_| message.ttl_ms()).map(drop))
    }

    async fn route(
        &self,
        session: &Session,
        message: &AmqpMessage,
    ) -> Result<(Copies, Routed), Refusal> {
        loop {
            let refusal = match self.try_route(session, message).await {
                Err(refusal) => refusal,
                routed => return routed,
            };
            if !self.declare_again(&[message.exchange.as_str()], &refusal).await {
                return Err(refusal);
            }
        }
    }

    async fn try_route(
        &self,
        session: &Session,
        message: &AmqpMessage,
    ) -> Result<(Copies, Routed), Refusal> {
        let (shared, namespace, host) = (&self.0.shared, &self.0.namespace, self.0.name.as_str());
        let caller = ExtensionCaller::of(session);
        queues::check_publish(shared, caller, namespace, &message.exchange, &[])?;
        let copies = Copies::of(message.properties.headers.as_ref())?;
        if self.limits_keys(session, &message.exchange) {
            let mut keys = vec![message.routing_key.as_str()];
            keys.extend(copies.cc.iter().chain(&copies.bcc).map(String::as_str));
            self.check_keys(Action::Publish, &message.exchange, &keys).await?;
        }
        let routed = context::read_under(shared, namespace, |topology| {
            if topology.exchange(&message.exchange, host)?.stored.internal {
                let exchange = Named::exchange(&message.exchange, host);
                return Err(errors::forbidden(format!("cannot publish to internal {exchange}")));
            }
            let unlisted = |key: &str| queues::unlisted(shared, namespace, key);
            let route = topology.route(message, &copies, unlisted);
            Ok((topology.delay(message, &copies, &route, unlisted), route))
        });
        let ((delay, Route { mut queues, hops, waits_in, when_due }), lease) = routed.await?;
        hops::check(shared, Some(caller), namespace, &hops)?;
        if message.exchange.is_empty() {
            if queues.is_empty() {
                self.check_exchange_first(Action::Publish, "")?;
            }
            queues::check_publish(shared, caller, namespace, &message.exchange, &queues)?;
        } else {
            queues::check_denials(
                shared,
                caller,
                if waits_in.is_empty() { &queues } else { &when_due },
            )?;
        }
        for topic in &waits_in {
            queues.push(delay_topics::destination(shared, namespace, topic).await?);
        }
        let publisher = if waits_in.is_empty() { Vec::new() } else { shared.core.names_of(caller) };
        Ok((Copies { publisher, ..copies }, Routed { queues, delay, lease }))
    }
}
