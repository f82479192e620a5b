//! Routes the dead letters of a queue through its dead-letter exchange. The core stores the copies, once in each queue.

use std::{collections::BTreeMap, sync::Arc};

use geminga_core::{
    DelayOwner, Refusal,
    extension::{
        DeadLetterBatch, DeadLetterIdentity, OutgoingDeadLetter, RoutedDeadLetter, RoutedLetters,
    },
};
use geminga_dispatcher::DeadLetterCause;
use geminga_proto::{index::Schedule, names::TopicName, reason::Reason};

use crate::{
    arguments::Definition,
    context::{SharedContext, read_under},
    deaths::{self, Death, REJECTED},
    delay::is_marked,
    delay_topics,
    digest::Fields,
    hops,
    names::generated_name,
    queues::{check_denials, check_publish, unlisted},
    record::{AmqpMessage, Copies},
    replica::{Lease, outdated},
    routing::Route,
};

fn reason_of(text: &str) -> &'static str {
    match DeadLetterCause::of(text) {
        DeadLetterCause::Rejected => REJECTED,
        DeadLetterCause::Expired => "expired",
        DeadLetterCause::Overflowed => "maxlen",
        DeadLetterCause::OutOfAttempts => "delivery_limit",
    }
}

/// A letter as it enters the dead-letter exchange.
struct Entering {
    number: u64,
    message: AmqpMessage,
    copies: Copies,
    /// AMQP has no null and no milliseconds, which another protocol's message keeps.
    is_null: bool,
    event_time_ms: Option<u64>,
    deliver_at_ms: u64,
}

impl Entering {
    /// `key` replaces its routing keys.
    fn new(
        letter: OutgoingDeadLetter,
        queue: &str,
        (exchange, key): (&str, Option<&str>),
        time_s: u64,
    ) -> Self {
        let OutgoingDeadLetter { number, reason, record, schedule, .. } = letter;
        let (is_null, event_time_ms) = (record.value.is_none(), record.event_time_ms);
        let (mut message, mut copies) = AmqpMessage::of_record(record, queue);
        let death = Death { queue, reason: reason_of(&reason), time_s };
        deaths::record(&mut message, &mut copies, death);
        exchange.clone_into(&mut message.exchange);
        if let Some(key) = key {
            key.clone_into(&mut message.routing_key);
            copies = Copies { passed: copies.passed, ..Copies::default() };
        }
        Self {
            number,
            message,
            copies,
            is_null,
            event_time_ms,
            deliver_at_ms: schedule.deliver_at_ms,
        }
    }
}

/// Adds a queue's own settings to the digest of its dead-letter exchange.
fn with_settings(digest: u64, key: Option<&str>, reaches_topics: bool) -> u64 {
    let mut fields = Fields::default();
    fields.push(&digest.to_be_bytes());
    fields.push(&[u8::from(key.is_some()), u8::from(reaches_topics)]);
    fields.push(key.unwrap_or_default().as_bytes());
    fields.digest()
}

/// The letters wait while the caller that declared the queue may not publish to the exchange (S1). An exchange that a policy names
/// was authorized with that policy. They also wait while a step to a further exchange is not allowed.
pub(crate) async fn route(
    shared: &SharedContext,
    letters: DeadLetterBatch,
) -> Result<RoutedLetters, Refusal> {
    let topic = letters.topic.clone();
    let are_due = letters.subscription.is_of_delay_topic();
    let outcome = if are_due { "unroutable" } else { "dead_letter_dropped" };
    // The segment may have learned of a switch before this broker, whose lease is then of the earlier phase.
    shared.services.standby.cached_pairings().check_writable(topic.namespace())?;
    let (routes, dropped) = choose_queues(shared, letters, true).await?;
    if dropped > 0 {
        tracing::debug!(%topic, dropped, "dead letters or due messages reached no queue, or would go round for ever; they are dropped");
        shared.metrics.count_routed(outcome, dropped);
    }
    Ok(routes)
}

/// The copies for each queue, and the number of letters that reach none. If they `are_stored`, missing delay topics are created.
pub(crate) async fn choose_queues(
    shared: &SharedContext,
    letters: DeadLetterBatch,
    are_stored: bool,
) -> Result<(RoutedLetters, u64), Refusal> {
    let DeadLetterBatch { topic, subscription, letters, .. } = letters;
    match subscription.delay_owner(&topic) {
        Some(DelayOwner::Queue(queue)) => {
            let routes = vec![(queue, delay_topics::pass_on(shared, letters))];
            return Ok((RoutedLetters { routes, ..RoutedLetters::default() }, 0));
        }
        Some(DelayOwner::Exchange(exchange)) => {
            return delay_topics::route_due(shared, &topic, &exchange, letters, are_stored).await;
        }
        None => {}
    }
    let definition = Definition::of_attributes(&subscription.attributes).unwrap_or_default();
    let Some(exchange) = definition.dead_letter_exchange() else {
        return Ok((RoutedLetters::default(), 0));
    };
    let declarer =
        DeadLetterIdentity::of(&subscription)?.filter(|_| !definition.has_exchange_of_policy());
    // The attributes of an inbox were fixed before it had its address.
    let generated = generated_name(&topic, shared.services.queues.allows_dotted_inboxes());
    let named = definition.declared.name.as_str();
    let (namespace, queue) =
        (topic.namespace(), if named.is_empty() { generated.as_str() } else { named });
    // Otherwise a publisher could choose any topic by its routing key, under the rights of a policy's author.
    let reaches_topics =
        !definition.has_exchange_of_policy() || definition.dead_letter_key().is_some();
    let now_ms = shared.core.handle().now_ms();
    let own_key = definition.dead_letter_key();
    let enter = |letter| Entering::new(letter, queue, (exchange, own_key), now_ms / 1_000);
    let letters: Vec<Entering> = letters.into_iter().map(enter).collect();
    // One read, so that the digest holds for every letter.
    let ((ways, digest), lease) = read_under(shared, namespace, |topology| {
        let unlisted = |key: &str| {
            unlisted(shared, namespace, key).filter(|to| reaches_topics || to.id.is_none())
        };
        let ways = letters.iter().map(|Entering { message, copies, .. }| {
            let route = topology.route(message, copies, unlisted);
            (topology.delay(message, copies, &route, unlisted), route)
        });
        Ok((ways.collect::<Vec<_>>(), topology.digest(exchange)))
    })
    .await?;
    let (mut routes, mut dropped) = (BTreeMap::<TopicName, Vec<RoutedDeadLetter>>::new(), 0);
    for (letter, (delay, route)) in letters.into_iter().zip(ways) {
        let Entering { number, message, copies, is_null, event_time_ms, deliver_at_ms: own_ms } =
            letter;
        let Route { mut queues, hops, waits_in, when_due } = route;
        let is_unroutable = queues.is_empty() && waits_in.is_empty();
        if is_unroutable && lease == Lease::Brokers {
            return Err(outdated());
        }
        if is_unroutable && definition.keeps_dead_letters() {
            let key = &message.routing_key;
            let why = format!(
                "the dead-letter exchange {exchange:?} has no queue for the routing key {key:?}: bind one"
            );
            return Err(Refusal::new(Reason::TopicNotFound, why));
        }
        queues.retain(|to| !copies.passed.contains(&to.queue));
        if let Some(declarer) = &declarer {
            check_publish(shared, declarer.caller(), namespace, exchange, &queues)?;
            check_denials(shared, declarer.caller(), &when_due)?;
        }
        hops::check(shared, declarer.as_ref().map(DeadLetterIdentity::caller), namespace, &hops)?;
        dropped += u64::from(queues.is_empty() && waits_in.is_empty());
        for topic in &waits_in {
            queues.push(match are_stored {
                true => delay_topics::destination(shared, namespace, topic).await?,
                false => Arc::new(delay_topics::named(namespace, topic)),
            });
        }
        let publisher = declarer.as_ref().filter(|_| !waits_in.is_empty());
        let publisher = publisher.map(|it| shared.core.names_of(it.caller())).unwrap_or_default();
        let copies = Copies { publisher, ..copies };
        let record_of = |message: &AmqpMessage| {
            let mut record = message.record(&copies);
            record.value.take_if(|_| is_null);
            record.event_time_ms = event_time_ms;
            record
        };
        let mut plain = record_of(&message);
        message.forget_publisher(&copies, &mut plain);
        let delayed = delay.map(|delay| (record_of(&delay.marked(&message)), delay));
        // A length limit or a topic's quota can remove a message before its time. Only an exchange's delay outlasts that.
        let waits = own_ms > now_ms && is_marked(message.properties.headers.as_ref());
        let own_ms = if waits { own_ms } else { 0 };
        for to in queues.iter().map(Arc::as_ref) {
            let (record, deliver_at_ms) = match &delayed {
                Some((marked, delay)) if delay.except.binary_search(&to.topic).is_err() => {
                    (marked, delay.due_ms(now_ms).max(own_ms))
                }
                _ => (&plain, own_ms),
            };
            let schedule = Schedule {
                deliver_at_ms,
                priority: to.priority_of(message.properties.priority),
                ..Schedule::default()
            };
            let copy = RoutedDeadLetter { number, record: record.clone(), schedule };
            routes.entry(to.topic.clone()).or_default().push(copy);
        }
    }
    let digest = Some(with_settings(digest, own_key, reaches_topics));
    Ok((RoutedLetters { routes: routes.into_iter().collect(), digest, has_detour: false }, dropped))
}
