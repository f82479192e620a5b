//! Keeps the entries of queues in step with the catalog, and checks who may publish to them.
//!
//! A queue's subscription decides whether the queue exists. Its entry in the topology is written after it, and removed after it.

use std::sync::Arc;

use geminga_core::{
    Refusal, State, Subscription, Topic,
    extension::{CoreAccess, ExtensionCaller, Needs},
};
use geminga_proto::{
    access::{Action, Scope},
    inbox::InboxAddress,
    names::NamespaceName,
    storage::v1::AmqpQueue,
};
use geminga_runtime::boxed;

use crate::{
    arguments::Definition,
    changes::change,
    context::{SharedContext, read},
    eviction::evict,
    names::{inbox_of, subscription, topic_of},
    permissions::Permissions,
    plans::Plan,
    topology::{Destination, QueueEntry, Topology},
};

/// A queue that is not exclusive.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub topic: Topic,
    /// None for a topic of another protocol, which can be bound and published to, but has not been declared.
    pub subscription: Option<Subscription>,
}

impl Stored {
    /// None unless AMQP created its subscription.
    pub(crate) fn definition(&self) -> Option<Definition> {
        Definition::of_attributes(&self.subscription.as_ref()?.attributes)
    }
}

/// The queue of an entry, if the cache has it.
pub(crate) fn cached(core: &CoreAccess, entry: &QueueEntry) -> Option<(Topic, Subscription)> {
    let topic = core.cached_topic(entry.destination.id?).filter(|topic| !topic.deleting)?;
    let found = core.cached_subscription(topic.id, &subscription())?;
    (found.id.0 == entry.stored.subscription && found.state == State::Ready)
        .then_some((topic, found))
}

/// Reads a queue from the store, or from the cache while the store is unavailable. An entry of that name is removed if its queue is
/// gone, or its broker.
///
/// # Errors
/// An error of the metadata store.
#[boxed]
pub(crate) async fn find_stored(
    shared: &SharedContext,
    namespace: &NamespaceName,
    name: &str,
) -> Result<Option<Stored>, Refusal> {
    // The entry is read first, so a queue that does not match it is newer than it.
    let entry = read(shared, namespace, |topology| Ok(topology.queues.get(name).cloned())).await?;
    if let Some(inbox) = entry.as_ref().and_then(|entry| entry.inbox.as_ref()) {
        // After a crash a client is back, and declares its exclusive queue again, before the next round of maintenance.
        evict(shared, Some(inbox.instance())).await?;
    }
    let core = &shared.core;
    let find = async {
        let topic =
            core.find_topic(&topic_of(namespace, name)).await?.filter(|topic| !topic.deleting);
        let found = match &topic {
            Some(topic) => core.find_subscription(topic.id, &subscription()).await?,
            None => None,
        };
        Ok::<_, Refusal>((topic, found.filter(|found| found.state == State::Ready)))
    };
    // A cached queue matches the entry, so it causes no change (MD2).
    let seen = || cached(core, entry.as_deref()?).map(|(topic, found)| (Some(topic), Some(found)));
    let (topic, found) = Box::pin(core.found_or_cached(find, seen)).await?;
    let ids =
        (topic.as_ref().map(|topic| topic.id.0), found.as_ref().map_or(0, |found| found.id.0));
    let stale = entry.filter(|entry| match &entry.inbox {
        Some(inbox) => !shared.replica.state.read().is_router(&inbox.instance()),
        None => {
            ids.0 != Some(entry.stored.topic) || ![0, ids.1].contains(&entry.stored.subscription)
        }
    });
    if let Some(stale) = stale {
        let is_it = |is: &AmqpQueue| {
            (is.id, is.subscription) == (stale.stored.id, stale.stored.subscription)
        };
        let remove = |topology: &Topology| -> Plan { Ok(topology.unregister_queue(name, is_it)) };
        Box::pin(change(shared, namespace, remove)).await?;
    }
    let stored = topic.map(|topic| Stored { topic, subscription: found });
    Ok(stored.filter(|stored| stored.subscription.is_some() || !stored.topic.is_of_queue))
}

/// Gives a queue its entry, unless it has that.
///
/// # Errors
/// CONSUMER_EXISTS if an exclusive queue has the name; INVALID_REQUEST if the topology is full; as [`change`].
pub(crate) async fn register(
    shared: &SharedContext,
    name: &str,
    queue: &Stored,
    host: &str,
) -> Result<(), Refusal> {
    let (namespace, entry) = (
        queue.topic.name.namespace(),
        AmqpQueue {
            id: shared.core.handle().random().u64(),
            topic: queue.topic.id.0,
            subscription: queue.subscription.as_ref().map_or(0, |found| found.id.0),
            declaration: queue.definition().map(|definition| definition.to_stored()),
            ..AmqpQueue::default()
        },
    );
    let plan = |topology: &Topology| topology.register_queue(name, &entry, host);
    if !read(shared, namespace, plan).await?.is_empty() {
        Box::pin(change(shared, namespace, plan)).await?;
    }
    Ok(())
}

/// Removes the entries of these exclusive queues.
///
/// # Errors
/// As [`change`].
pub(crate) async fn unregister_inboxes(
    shared: &SharedContext,
    namespace: &NamespaceName,
    queues: &[(String, InboxAddress)],
) -> Result<(), Refusal> {
    let remove = |topology: &Topology| -> Plan {
        let mut edits = Vec::new();
        for (name, inbox) in queues {
            edits.extend(topology.unregister_queue(name, |is| is.inbox == inbox.to_string()));
        }
        Ok(edits)
    };
    while !queues.is_empty() && Box::pin(change(shared, namespace, remove)).await? {}
    Ok(())
}

/// The inbox or the topic that a routing key of the default exchange names, if no queue of the topology has that name.
pub(crate) fn unlisted(
    shared: &SharedContext,
    namespace: &NamespaceName,
    key: &str,
) -> Option<Destination> {
    let (topic, id) = match inbox_of(namespace, key) {
        Some(inbox) => (inbox.topic().clone(), None),
        None => {
            let core = &shared.core;
            let topic =
                core.cached_topic_named(&topic_of(namespace, key)).filter(|_| !key.is_empty())?;
            let is_ready = |found: Subscription| found.state == State::Ready;
            if topic.is_of_queue
                && !core.cached_subscription(topic.id, &subscription()).is_some_and(is_ready)
            {
                return None;
            }
            (topic.name.clone(), Some(topic.id))
        }
    };
    Some(Destination { topic, id, queue: key.to_owned(), default_priority: 0 })
}

/// The permission to have an inbox in a namespace, and to send to one.
pub(crate) fn on_inboxes(
    shared: &SharedContext,
    caller: ExtensionCaller<'_>,
    namespace: &NamespaceName,
) -> (Action, Scope) {
    shared.core.any_within(caller, namespace, &[Action::Publish, Action::Consume])
}

/// Checks that a caller may publish to an exchange. For the default exchange, its `queues` count instead (S1).
///
/// # Errors
/// PERMISSION_DENIED.
pub(crate) fn check_publish(
    shared: &SharedContext,
    caller: ExtensionCaller<'_>,
    namespace: &NamespaceName,
    exchange: &str,
    queues: &[Arc<Destination>],
) -> Result<(), Refusal> {
    if shared.core.is_open() {
        return Ok(());
    }
    let permissions = Permissions { core: &shared.core, caller, namespace };
    let of_queue = |queue: &Arc<Destination>| match queue.id {
        Some(_) => (Action::Publish, Scope::Topic(queue.topic.clone())),
        // A name that has the inbox's address cannot be guessed.
        None if inbox_of(namespace, &queue.queue).is_some_and(|it| *it.topic() == queue.topic) => {
            permissions.publish_to_unnamed()
        }
        None => (Action::Publish, Scope::Topic(topic_of(namespace, &queue.queue))),
    };
    let needs = match exchange {
        "" if queues.is_empty() => Vec::new(),
        "" => match permissions.by_name(Action::Publish, exchange) {
            Some(to_every_queue) => vec![to_every_queue],
            None => queues.iter().map(of_queue).collect(),
        },
        _ => vec![permissions.publish_to_exchange(exchange)],
    };
    shared.core.check(caller, &Needs(needs))?;
    check_denials(shared, caller, queues)
}

/// A DENY entry on a queue's topic also holds for a message that an exchange routes there.
///
/// # Errors
/// PERMISSION_DENIED.
pub(crate) fn check_denials(
    shared: &SharedContext,
    caller: ExtensionCaller<'_>,
    queues: &[Arc<Destination>],
) -> Result<(), Refusal> {
    let mut topics = queues.iter().map(|queue| Scope::Topic(queue.topic.clone()));
    shared.core.check_denials(caller, Action::Publish, &mut topics)
}
