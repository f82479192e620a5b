//! The delay topics of `x-delayed-message` exchanges. A message waits in one, and is routed when it is due, by the bindings that an
//! exchange of that name has then. So the topic outlives its exchange, until its last message has left.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use geminga_core::{
    DelayOwner, Refusal, Topic,
    extension::{DeadLetterIdentity, OutgoingDeadLetter, RoutedDeadLetter, RoutedLetters},
};
use geminga_proto::{
    ids::TopicId,
    index::Schedule,
    names::{NamespaceName, TopicName},
    reason::Reason,
};
use geminga_runtime::boxed;
use tokio::time::{sleep, timeout};

use crate::{
    context::{SharedContext, read, read_under},
    hops,
    queues::{check_denials, unlisted},
    record::{AmqpMessage, Copies},
    replica::{Lease, outdated},
    routing::DelayTopic,
    topology::{Destination, Topology},
};

/// The place of an exchange's delayed messages, which is created if it is missing.
///
/// # Errors
/// A limit of the namespace or the tenant; an error of the metadata store.
#[boxed]
pub(crate) async fn destination(
    shared: &SharedContext,
    namespace: &NamespaceName,
    of: &DelayTopic,
) -> Result<Arc<Destination>, Refusal> {
    let mut to = named(namespace, of);
    to.id = Some(shared.services.queues.delay_topic(&to.topic, &of.exchange).await?);
    Ok(Arc::new(to))
}

/// As [`destination`], only by its name.
pub(crate) fn named(namespace: &NamespaceName, of: &DelayTopic) -> Destination {
    Destination { topic: of.name(namespace), id: None, queue: of.short_name(), default_priority: 0 }
}

/// Creates the delay topic of a declared exchange, so that its first message needs no metadata store.
#[boxed]
pub(crate) async fn prepare(shared: &SharedContext, namespace: &NamespaceName, exchange: &str) {
    if let Ok(Some(of)) = find(shared, namespace, exchange).await
        && let Err(refusal) = destination(shared, namespace, &of).await
    {
        tracing::warn!(%namespace, exchange, %refusal, "failed to create an exchange's delay topic; its first delayed message tries again");
    }
}

#[boxed]
async fn find(
    shared: &SharedContext,
    namespace: &NamespaceName,
    exchange: &str,
) -> Result<Option<DelayTopic>, Refusal> {
    let look = |topology: &Topology| -> Result<_, Refusal> {
        Ok(topology.exchanges.get(exchange).and_then(|it| DelayTopic::of(exchange, it)))
    };
    read(shared, namespace, look).await
}

/// The copies of the messages in a queue's delay topic.
pub(crate) fn pass_on(
    shared: &SharedContext,
    due: Vec<OutgoingDeadLetter>,
) -> Vec<RoutedDeadLetter> {
    let now_ms = shared.core.handle().now_ms();
    let copies = due.into_iter().map(|OutgoingDeadLetter { number, record, schedule, .. }| {
        RoutedDeadLetter { number, record, schedule: without_past_delay(schedule, now_ms) }
    });
    copies.collect()
}

/// A TTL or a quota that somebody has set on a delay topic releases a message early. It then waits in its queues.
fn without_past_delay(schedule: Schedule, now_ms: u64) -> Schedule {
    let deliver_at_ms = if schedule.deliver_at_ms > now_ms { schedule.deliver_at_ms } else { 0 };
    Schedule { deliver_at_ms, ..schedule }
}

/// A message may have got these queues after its publish, so its publisher's DENY entries are checked again.
fn check_publisher(
    shared: &SharedContext,
    copies: &Copies,
    queues: &[Arc<Destination>],
) -> Result<(), Refusal> {
    // Only a client that writes to the delay topic itself can store an invalid name, and no entry denies that client.
    let Ok(Some(publisher)) = DeadLetterIdentity::of_names(&copies.publisher) else {
        return Ok(());
    };
    check_denials(shared, publisher.caller(), queues)
        .map_err(|refusal| Refusal::new(Reason::PermissionDenied, refusal.message))
}

/// The copies of due messages for each queue, and the number of those that reach none. One whose step to an alternate exchange is
/// refused, or whose publisher is denied a queue, goes to the exchange's second delay topic. That is created if the copies `are_stored`.
///
/// # Errors
/// PERMISSION_DENIED for such a message in that topic; METADATA_UNAVAILABLE; a limit of the namespace or the tenant.
#[boxed]
pub(crate) async fn route_due(
    shared: &SharedContext,
    from: &TopicName,
    exchange: &str,
    due: Vec<OutgoingDeadLetter>,
    are_stored: bool,
) -> Result<(RoutedLetters, u64), Refusal> {
    let (namespace, now_ms) = (from.namespace(), shared.core.handle().now_ms());
    let were_refused = from.topic().ends_with(DelayTopic::ENDING_OF_REFUSED);
    let (mut routes, mut dropped) = (BTreeMap::<TopicName, Vec<RoutedDeadLetter>>::new(), 0);
    let messages: Vec<_> =
        due.iter().map(|one| AmqpMessage::of_record(one.record.clone(), "")).collect();
    // One read, so that the digest holds for every message.
    let ((ways, id, digest), lease) = read_under(shared, namespace, |topology| {
        let unlisted = |key: &str| unlisted(shared, namespace, key);
        let ways = messages.iter().map(|(message, copies)| {
            (topology.route_due(exchange, message, copies, unlisted), message.properties.priority)
        });
        Ok((ways.collect::<Vec<_>>(), topology.id_of(true, exchange), topology.digest(exchange)))
    })
    .await?;
    let mut has_detour = false;
    for ((one, (message, copies)), (route, priority)) in due.into_iter().zip(messages).zip(ways) {
        let OutgoingDeadLetter { number, mut record, schedule, .. } = one;
        if route.queues.is_empty() && lease == Lease::Brokers {
            return Err(outdated());
        }
        let schedule = without_past_delay(schedule, now_ms);
        let checked = hops::check(shared, None, namespace, &route.hops)
            .and_then(|()| check_publisher(shared, &copies, &route.queues));
        if let Err(refusal) = checked {
            let id = id.filter(|_| !were_refused && refusal.reason == Reason::PermissionDenied);
            let Some(id) = id else { return Err(refusal) };
            let to = DelayTopic { exchange: exchange.to_owned(), id }.name_of_refused(namespace);
            if are_stored && !routes.contains_key(&to) {
                shared.services.queues.delay_topic(&to, exchange).await?;
            }
            routes.entry(to).or_default().push(RoutedDeadLetter { number, record, schedule });
            has_detour = true;
            continue;
        }
        dropped += u64::from(route.queues.is_empty());
        message.forget_publisher(&copies, &mut record);
        for to in &route.queues {
            let schedule = Schedule { priority: to.priority_of(priority), ..schedule };
            let copy = RoutedDeadLetter { number, record: record.clone(), schedule };
            routes.entry(to.topic.clone()).or_default().push(copy);
        }
    }
    let routes = routes.into_iter().collect();
    Ok((RoutedLetters { routes, digest: Some(digest), has_detour }, dropped))
}

/// On the first router, deletes the empty delay topics of deleted exchanges and queues. It takes two rounds, so that this broker has the time
/// to see a new exchange, and every message has arrived unless its lane finds it late.
pub(crate) async fn run_cleanup(shared: SharedContext) {
    let (limits, replica) = (&shared.core.config().limits, &shared.replica);
    let mut unused = BTreeSet::<TopicId>::new();
    loop {
        sleep(limits.subscription_stall).await;
        let before = std::mem::take(&mut unused);
        let is_first = replica.state.read().is_first_router(&replica.instance);
        if !is_first {
            continue;
        }
        for (topic, owner) in shared.services.queues.delay_topics() {
            let check = async {
                if is_unused(&shared, &topic, &owner).await? {
                    unused.insert(topic.id);
                    if before.contains(&topic.id) {
                        shared.services.queues.delete_delay_topic_if_empty(&topic).await?;
                    }
                }
                Ok::<(), Refusal>(())
            };
            if let Ok(Err(refusal)) = timeout(limits.unary_deadline, check).await {
                tracing::debug!(topic = %topic.name, %refusal, "failed to check a delay topic; will retry");
            }
        }
    }
}

/// Whether no message can enter a delay topic any more. An exchange that routes on publish for now may return to it.
#[boxed]
async fn is_unused(
    shared: &SharedContext,
    topic: &Topic,
    owner: &DelayOwner,
) -> Result<bool, Refusal> {
    let namespace = topic.name.namespace();
    if shared.services.standby.cached_pairings().is_standby(namespace) {
        return Ok(false);
    }
    let exchange = match owner {
        DelayOwner::Exchange(exchange) => exchange.as_str(),
        DelayOwner::Queue(queue) => {
            return Ok(!shared.services.queues.delays_for_queue(&topic.name, queue));
        }
    };
    let look = |topology: &Topology| -> Result<_, Refusal> { Ok(topology.id_of(true, exchange)) };
    let current = read(shared, namespace, look).await?;
    let current = current.map(|id| DelayTopic { exchange: exchange.to_owned(), id });
    Ok(current.is_none_or(|it| {
        ![it.name(namespace), it.name_of_refused(namespace)].contains(&topic.name)
    }))
}
