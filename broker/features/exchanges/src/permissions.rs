//! The permissions that AMQP's operations need.
//!
//! A grant on a topic also covers the exchange of that name. A grant on `TENANT/NS/amqp/NAME` follows RabbitMQ's rules instead. Each
//! check asks for the second kind if the caller has it, and otherwise for the first.

use geminga_core::extension::{CoreAccess, ExtensionCaller, remember_amqp_name};
use geminga_proto::{
    access::{Action, Pattern, ResourceKind, Scope},
    names::NamespaceName,
};

use crate::names::{self, GENERATED};

pub(crate) type Permission = (Action, Scope);

/// One caller's permissions in a virtual host. The default exchange has the empty name.
pub(crate) struct Permissions<'a> {
    pub core: &'a CoreAccess,
    pub caller: ExtensionCaller<'a>,
    pub namespace: &'a NamespaceName,
}

impl Permissions<'_> {
    fn on_topic(&self, action: Action, name: &str) -> Permission {
        (action, Scope::Topic(names::topic_of(self.namespace, name)))
    }

    fn on_pattern(&self, action: Action, pattern: &str) -> Permission {
        (
            action,
            Scope::Matching(
                self.namespace.clone(),
                ResourceKind::Amqp,
                Pattern::of_request(pattern),
            ),
        )
    }

    fn on_name(&self, action: Action, name: &str) -> Permission {
        let topic = names::topic_of(self.namespace, name);
        remember_amqp_name(topic.topic(), name);
        self.on_pattern(action, topic.topic())
    }

    /// Whether the caller moves messages here only by RabbitMQ's permissions. Each operation then needs just what it does there.
    pub(crate) fn are_rabbitmqs(&self) -> bool {
        !self.core.is_open()
            && self.core.has_amqp_expressions(self.caller, self.namespace)
            && self.on_inboxes().1.is_amqp()
    }

    /// As [`Self::on`]. The empty name is that of a queue which the server has yet to name.
    pub(crate) fn on_queue(&self, action: Action, name: &str) -> Permission {
        match name {
            "" => self.on_pattern(action, &format!("{GENERATED}*")),
            _ => self.on(action, name),
        }
    }

    /// The permission on an AMQP name, if a grant on such names gives it.
    pub(crate) fn by_name(&self, action: Action, name: &str) -> Option<Permission> {
        self.core.by_amqp_grant(self.caller, &|| self.on_name(action, name))
    }

    /// For an action on the exchange or the queue of this name.
    pub(crate) fn on(&self, action: Action, name: &str) -> Permission {
        self.by_name(action, name).unwrap_or_else(|| self.on_topic(action, name))
    }

    /// To have an inbox. Its scope is an AMQP name only if no other grant allows that.
    fn on_inboxes(&self) -> Permission {
        self.core.any_within(self.caller, self.namespace, &[Action::Publish, Action::Consume])
    }

    /// To publish through the default exchange, where no queue's name counts: one that cannot be guessed, or is not known yet.
    pub(crate) fn publish_to_unnamed(&self) -> Permission {
        let any = self.on_inboxes();
        if any.1.is_amqp() { self.on_name(Action::Publish, "") } else { any }
    }

    /// To publish to a queue through the default exchange.
    pub(crate) fn publish_to_queue(&self, name: &str) -> Permission {
        self.by_name(Action::Publish, "").unwrap_or_else(|| self.on_topic(Action::Publish, name))
    }

    /// To publish to an exchange with any routing key.
    pub(crate) fn publish_to_exchange(&self, name: &str) -> Permission {
        match self.on(Action::Publish, name) {
            (action, Scope::Topic(_)) if name.is_empty() => {
                (action, Scope::Namespace(self.namespace.clone()))
            }
            permission => permission,
        }
    }

    /// To give a queue a dead-letter exchange, which reads the queue and publishes in its declarer's name.
    pub(crate) fn dead_letters(
        &self,
        stored_queue: Option<&str>,
        exchange: &str,
        key: Option<&str>,
    ) -> Vec<Permission> {
        let publishes = match (exchange, key) {
            ("", None) => self.publish_to_unnamed(),
            ("", Some(queue)) => self.publish_to_queue(queue),
            _ => self.publish_to_exchange(exchange),
        };
        let reads = stored_queue.map(|name| {
            (
                Action::Consume,
                Scope::Subscription(names::topic_of(self.namespace, name), names::subscription()),
            )
        });
        [publishes].into_iter().chain(reads).collect()
    }

    /// To have an exclusive queue, which gets what is published to its name. Its consumers need nothing else, except with
    /// RabbitMQ's permissions.
    pub(crate) fn exclusive_queue(&self, name: &str) -> Vec<Permission> {
        if self.are_rabbitmqs() {
            return vec![self.on_queue(Action::Create, name)];
        }
        let actions = [Action::Create, Action::Consume];
        if !name.is_empty() && !name.starts_with(GENERATED) {
            return match actions.map(|action| self.by_name(action, name)) {
                [Some(creates), Some(consumes)] => vec![creates, consumes],
                _ => vec![self.on_topic(Action::Consume, name)],
            };
        }
        if !self.on_inboxes().1.is_amqp() {
            return Vec::new();
        }
        actions.map(|action| self.on_pattern(action, &format!("{GENERATED}*"))).to_vec()
    }

    /// A binding reads its source, and changes its destination. An exclusive queue belongs to the caller, but one that refuses
    /// publishers changes the source. `own_refuses` is none for every other destination.
    pub(crate) fn binding(
        &self,
        source: &str,
        destination: &str,
        own_refuses: Option<bool>,
    ) -> Vec<Permission> {
        let reads = self.on(Action::Consume, source);
        // Otherwise a binding would be a way around a DENY entry.
        let feeds = self.on_topic(Action::Publish, destination);
        if self.core.denies(self.caller, &feeds) {
            return vec![reads, feeds];
        }
        match (self.by_name(Action::Publish, destination), own_refuses) {
            (Some(writes), _) => vec![reads, writes],
            (None, None) => vec![reads, self.on_topic(Action::Configure, destination)],
            (None, Some(true)) => vec![reads, self.on_topic(Action::Configure, source)],
            (None, Some(false)) => vec![self.on_topic(Action::Consume, source)],
        }
    }
}
