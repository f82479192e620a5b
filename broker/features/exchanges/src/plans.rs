//! Decides the edits of a declaration, a binding or a deletion, against one version of a topology. No edits mean that nothing has
//! to change. Pure.

use geminga_core::{Refusal, regexes::may_backtrack};
use geminga_metadata::keys::AmqpEntry as Entry;
use geminga_proto::storage::v1::{
    AmqpBinding, AmqpExchange, AmqpHost, AmqpQueue, AmqpStoredPolicy,
};
use prost::Message;

use crate::{
    arguments::stored,
    errors::{Named, forbidden},
    exchange::{
        ALTERNATE, Binding, DELAYED, DELAYED_ROUTING, DELAYED_TYPE, Exchange, ExchangeDeclaration,
        Kind, ON_PUBLISH, WHEN_DUE, alternate_in,
    },
    headers::{MATCH, MATCH_MODES},
    names::{RESERVED, check_short, hash},
    policy::key_of,
    table::{FieldValue, Table},
    topology::{Edit, FORMAT, Topology},
};

/// The limits of a namespace's topology. Every broker that serves AMQP has all of them in memory.
const ENTRIES_MAX: usize = 100_000;
const BYTES_MAX: usize = 32 << 20;
/// Each declaration of a queue tries all of them.
const POLICIES_MAX: usize = 1_000;
const BACKTRACKING_MAX: usize = 32;

pub(crate) type Plan = Result<Vec<Edit>, Refusal>;

/// # Errors
/// INVALID_REQUEST for the default exchange.
pub(crate) fn not_default(exchange: &str) -> Result<(), Refusal> {
    match exchange {
        "" => Err(forbidden("operation not permitted on the default exchange")),
        _ => Ok(()),
    }
}

/// Whether a declaration asks that delayed messages are routed when they are due; none if it does not say.
fn asks_when_due(
    asked: &ExchangeDeclaration,
    allows_delay_topics: bool,
    exchange: Named<'_>,
) -> Result<Option<bool>, Refusal> {
    let value = asked.arguments.get(DELAYED_ROUTING).filter(|_| asked.kind == DELAYED);
    let why = match value.map(FieldValue::as_str) {
        None => return Ok(None),
        Some(Some(ON_PUBLISH)) => return Ok(Some(false)),
        Some(Some(WHEN_DUE)) if allows_delay_topics => return Ok(Some(true)),
        Some(Some(WHEN_DUE)) => format!("{WHEN_DUE} is not available until every node is upgraded"),
        Some(_) => format!("it must be {WHEN_DUE} or {ON_PUBLISH}"),
    };
    Err(exchange.invalid(DELAYED_ROUTING, &why))
}

impl Topology {
    /// # Errors
    /// EXCHANGE_NOT_FOUND.
    pub(crate) fn exchange(&self, name: &str, host: &str) -> Result<&Exchange, Refusal> {
        self.exchanges.get(name).ok_or_else(|| Named::exchange(name, host).not_found())
    }

    fn check_capacity(&self, host: &str) -> Result<(), Refusal> {
        let (entries, bytes) = self.size();
        if entries >= ENTRIES_MAX || bytes >= BYTES_MAX {
            return Err(Refusal::request(format!(
                "vhost '{host}' is at its limit of {ENTRIES_MAX} exchanges, queues and bindings, or of {BYTES_MAX} bytes for them: delete unused ones"
            )));
        }
        Ok(())
    }

    /// A new exchange gets `id`. Without a `policy`, an existing one keeps its own. `by` names the caller. A delaying exchange routes
    /// as its last declaration with [`DELAYED_ROUTING`] says, and otherwise when messages are due, if that was allowed at its creation.
    /// An auto-delete one must ask for that: it is created anew in normal use, so an upgrade would change it under its application.
    pub(crate) fn declare_exchange(
        &self,
        asked: &ExchangeDeclaration,
        policy: Option<&Table>,
        (id, by): (u64, &[String]),
        allows_delay_topics: bool,
        host: &str,
    ) -> Plan {
        not_default(&asked.name)?;
        let exchange = Named::exchange(&asked.name, host);
        if Kind::of(&asked.kind, &asked.arguments).is_none() {
            let known = Kind::NAMES.map(|(name, _)| name).join(", ");
            if asked.kind == DELAYED {
                return Err(exchange.invalid(DELAYED_TYPE, &format!("it must be one of {known}")));
            }
            return Err(Refusal::request(format!(
                "unknown exchange type '{}': use one of {known}, {DELAYED}",
                asked.kind
            )));
        }
        let when_due = asks_when_due(asked, allows_delay_topics, exchange)?;
        let mut alternates =
            [Some(&asked.arguments), policy].into_iter().filter_map(|table| table?.get(ALTERNATE));
        if alternates.any(|name| name.as_str().is_none()) {
            return Err(exchange.invalid(ALTERNATE, "it must be a string"));
        }
        let has_alternate =
            alternate_in(&asked.arguments).or(policy.and_then(alternate_in)).is_some();
        let alternate_by = if has_alternate { by.to_vec() } else { Vec::new() };
        let policy = policy.map(stored).transpose()?;
        let Some(current) = self.exchanges.get(&asked.name) else {
            if asked.name.starts_with(RESERVED) {
                return Err(exchange.reserved());
            }
            self.check_capacity(host)?;
            let new = AmqpExchange {
                format: FORMAT,
                id: id.max(1),
                r#type: asked.kind.clone(),
                durable: asked.durable,
                auto_delete: asked.auto_delete,
                internal: asked.internal,
                arguments: stored(&asked.arguments)?,
                policy: policy.unwrap_or_default(),
                was_bound: false,
                alternate_by,
                routes_when_due: when_due
                    .unwrap_or(asked.kind == DELAYED && allows_delay_topics && !asked.auto_delete),
            };
            return Ok(vec![Edit::put(Entry::Exchange, &asked.name, &new)]);
        };
        let is = &current.stored;
        exchange.same(
            "type",
            Some(&FieldValue::text(&asked.kind)),
            Some(&FieldValue::text(&is.r#type)),
        )?;
        exchange.same_flag("durable", asked.durable, is.durable)?;
        exchange.same_flag("auto_delete", asked.auto_delete, is.auto_delete)?;
        exchange.same_flag("internal", asked.internal, is.internal)?;
        exchange.same(
            ALTERNATE,
            asked.arguments.get(ALTERNATE),
            Table::of_stored(&is.arguments).get(ALTERNATE),
        )?;
        let mut new = is.clone();
        if let Some(policy) = policy.filter(|policy| *policy != is.policy) {
            if current.is_built_in() {
                return Err(forbidden(format!("{exchange} is built in, and cannot have a policy")));
            }
            (new.policy, new.alternate_by) = (policy, alternate_by);
        }
        if let Some(when_due) = when_due.filter(|when_due| *when_due != is.routes_when_due) {
            let (mut arguments, value) =
                (Table::of_stored(&is.arguments), if when_due { WHEN_DUE } else { ON_PUBLISH });
            arguments.set(DELAYED_ROUTING, FieldValue::text(value));
            (new.arguments, new.routes_when_due) = (stored(&arguments)?, when_due);
        }
        let edit = (new != *is).then(|| Edit::put(Entry::Exchange, &asked.name, &new));
        Ok(edit.into_iter().collect())
    }

    /// Makes `by` the declarer of an exchange's alternate, if the exchange is still as it was `seen`.
    pub(crate) fn adopt_alternate(
        &self,
        name: &str,
        seen: &AmqpExchange,
        by: &[String],
    ) -> Vec<Edit> {
        let new = AmqpExchange { alternate_by: by.to_vec(), ..seen.clone() };
        let is_due = self.exchanges.get(name).is_some_and(|is| is.stored == *seen && new != *seen);
        is_due.then(|| Edit::put(Entry::Exchange, name, &new)).into_iter().collect()
    }

    pub(crate) fn delete_exchange(&self, name: &str, if_unused: bool, host: &str) -> Plan {
        not_default(name)?;
        let exchange = Named::exchange(name, host);
        if name.starts_with(RESERVED) {
            return Err(forbidden(format!("deletion of system {exchange} not allowed")));
        }
        match self.exchanges.get(name) {
            None => Ok(Vec::new()),
            Some(found) if if_unused && found.is_bound() => Err(exchange.in_use()),
            Some(_) => Ok(vec![Edit::delete(Entry::Exchange, name)]),
        }
    }

    pub(crate) fn set_host(&self, new: &AmqpHost) -> Vec<Edit> {
        let new = AmqpHost { format: FORMAT, ..new.clone() };
        let differs = self.host.as_ref() != Some(&new);
        differs.then(|| Edit::put(Entry::Host, "settings", &new)).into_iter().collect()
    }

    pub(crate) fn set_policy(&self, new: &AmqpStoredPolicy, host: &str) -> Plan {
        let key = key_of(&new.name, new.operator_policy);
        match self.policies.0.get(&key) {
            Some(is) if is.stored == *new => return Ok(Vec::new()),
            Some(_) => {}
            None if self.policies.0.len() >= POLICIES_MAX => {
                return Err(Refusal::request(format!(
                    "vhost '{host}' is at its limit of {POLICIES_MAX} policies: delete unused ones"
                )));
            }
            None => self.check_capacity(host)?,
        }
        let others =
            self.policies.0.iter().filter(|(other, it)| it.may_backtrack && **other != key);
        if others.count() >= BACKTRACKING_MAX && may_backtrack(&new.pattern) {
            return Err(Refusal::request(format!(
                "vhost '{host}' is at its limit of {BACKTRACKING_MAX} policies with lookarounds, word boundaries or backreferences: simplify the pattern"
            )));
        }
        // That key outlasts the policy, and tells a starting broker that queues may have yet to follow a change.
        let mut edits = self.set_host(&self.host.clone().unwrap_or_default());
        edits.push(Edit::put(Entry::Policy, &key, new));
        Ok(edits)
    }

    pub(crate) fn delete_policy(&self, key: &str) -> Vec<Edit> {
        self.policies.0.get(key).map(|_| Edit::delete(Entry::Policy, key)).into_iter().collect()
    }

    /// Makes `new` the entry of a queue. It keeps the id, and so the bindings, of an entry for the same queue.
    pub(crate) fn register_queue(&self, name: &str, new: &AmqpQueue, host: &str) -> Plan {
        let mut new = AmqpQueue { format: FORMAT, ..new.clone() };
        match self.queues.get(name).map(|queue| &queue.stored) {
            None => self.check_capacity(host)?,
            Some(is) if is.inbox != new.inbox => return Err(Named::queue(name, host).locked()),
            // Ids only grow, so the caller has read a queue that was replaced since.
            Some(is) if (is.topic, is.subscription) > (new.topic, new.subscription) => {
                return Ok(Vec::new());
            }
            Some(is)
                if is.topic == new.topic && [0, new.subscription].contains(&is.subscription) =>
            {
                new.id = is.id;
                if new == *is {
                    return Ok(Vec::new());
                }
            }
            Some(_) => {}
        }
        Ok(vec![Edit::put(Entry::Queue, name, &new)])
    }

    /// Removes the entry of a queue, if `is_it` says that it is not a successor's.
    pub(crate) fn unregister_queue(
        &self,
        name: &str,
        is_it: impl Fn(&AmqpQueue) -> bool,
    ) -> Vec<Edit> {
        let found = self.queues.get(name).filter(|queue| is_it(&queue.stored));
        found.map(|_| Edit::delete(Entry::Queue, name)).into_iter().collect()
    }

    /// The id and the value of a binding; none if one of its ends is missing.
    fn stored_binding(&self, asked: &Binding) -> Result<Option<(String, AmqpBinding)>, Refusal> {
        not_default(&asked.source)?;
        if asked.to_exchange {
            not_default(&asked.destination)?;
        }
        check_short("the routing key", &asked.routing_key)?;
        // Equal arguments give equal ids, whatever their order and the widths of their numbers.
        let mut fields: Vec<_> =
            asked.arguments.0.iter().map(|(name, value)| (name.clone(), value.widened())).collect();
        fields.sort_by(|one, other| one.0.cmp(&other.0));
        let arguments = stored(&Table(fields))?;
        let ends =
            self.id_of(true, &asked.source).zip(self.id_of(asked.to_exchange, &asked.destination));
        Ok(ends.map(|(source_id, destination_id)| {
            let value = AmqpBinding {
                format: FORMAT,
                source: asked.source.clone(),
                source_id,
                destination: asked.destination.clone(),
                destination_id,
                to_exchange: asked.to_exchange,
                routing_key: asked.routing_key.clone(),
                arguments,
                bound_by: String::new(),
            };
            (hash(&value.encode_to_vec()), value)
        }))
    }

    /// `by` names the caller.
    pub(crate) fn bind(&self, asked: &Binding, by: &[String], host: &str) -> Plan {
        let binding = self.stored_binding(asked)?;
        let source = self.exchange(&asked.source, host)?;
        if source.kind == Kind::Headers
            && let Some(mode) = asked.arguments.get(MATCH)
            && !mode.as_str().is_some_and(|mode| MATCH_MODES.contains(&mode))
        {
            let why = format!("it must be one of {}", MATCH_MODES.join(", "));
            return Err(Named::exchange(&asked.source, host).invalid(MATCH, &why));
        }
        let Some((id, value)) = binding else {
            return Err(match asked.to_exchange {
                true => Named::exchange(&asked.destination, host).not_found(),
                false => Named::queue(&asked.destination, host).not_found(),
            });
        };
        if self.bindings.contains_key(&id) {
            return Ok(Vec::new());
        }
        self.check_capacity(host)?;
        let bound_by = by.first().filter(|_| asked.to_exchange).cloned().unwrap_or_default();
        let mut edits = vec![Edit::put(Entry::Binding, &id, &AmqpBinding { bound_by, ..value })];
        if source.stored.auto_delete && !source.stored.was_bound {
            let used = AmqpExchange { was_bound: true, ..source.stored.clone() };
            edits.push(Edit::put(Entry::Exchange, &asked.source, &used));
        }
        Ok(edits)
    }

    pub(crate) fn unbind(&self, asked: &Binding) -> Plan {
        let found = self.stored_binding(asked)?.filter(|(id, _)| self.bindings.contains_key(id));
        Ok(found.map(|(id, _)| Edit::delete(Entry::Binding, &id)).into_iter().collect())
    }
}
