//! Routes the dead letters of a queue through its dead-letter exchange. The core stores the copies, once in each queue.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use futures::future::BoxFuture;
use geminga_dispatcher::Cause;
use geminga_proto::{index::Schedule, names::TopicName, reason::Reason};

use super::{
    arguments::Definition,
    deaths::{self, Death, REJECTED},
    names::generated_name,
    queues::{check_publish, unlisted},
    record::{Copies, Message},
    replica::{Lease, Replica, outdated, read_under},
};
use crate::{
    auth::{Caller, Pass},
    catalog::Subscription,
    context::{Context, SharedContext, shutting_down},
    errors::{Refusal, newer},
    listener::NOWHERE,
    subscription::{DeadLetterRouter, Letters, RoutedLetter},
};

type Routes = Vec<(TopicName, Vec<RoutedLetter>)>;

/// The broker's router. The context owns it.
#[derive(Debug)]
pub(crate) struct DeadLetterExchanges(pub Weak<Context>);

impl DeadLetterRouter for DeadLetterExchanges {
    fn route(&self, letters: Letters) -> BoxFuture<'static, Result<Routes, Refusal>> {
        let shared = self.0.upgrade();
        Box::pin(async move { route(&shared.ok_or_else(shutting_down)?, letters).await })
    }

    fn keeps_letters(&self, subscription: &Subscription) -> bool {
        Definition::of_attributes(&subscription.attributes)
            .is_some_and(|is| is.keeps_dead_letters())
    }

    fn may_return(&self, inbox: &TopicName) -> bool {
        self.0.upgrade().is_some_and(|shared| Replica::of(&shared).has_router_of(inbox))
    }
}

fn reason_of(text: &str) -> &'static str {
    match Cause::of(text) {
        Cause::Rejected => REJECTED,
        Cause::Expired => "expired",
        Cause::Overflowed => "maxlen",
        Cause::OutOfAttempts => "delivery_limit",
    }
}

/// The letters wait while the caller that declared the queue may not publish to the exchange (S1).
async fn route(shared: &SharedContext, letters: Letters) -> Result<Routes, Refusal> {
    let Letters { topic, subscription, letters, .. } = letters;
    let definition = Definition::of_attributes(&subscription.attributes).unwrap_or_default();
    let Some(exchange) = definition.dead_letter_exchange() else { return Ok(Vec::new()) };
    let declarer = match subscription.letters_by.as_slice() {
        [] => None,
        names => Some(Pass::new(
            Caller::of_names(names).ok_or_else(|| newer("a kind of principal"))?,
            NOWHERE,
        )),
    };
    // The attributes of an inbox were fixed before it had its address.
    let (named, generated) = (definition.declared.name.as_str(), generated_name(&topic));
    let (namespace, queue) =
        (topic.namespace(), if named.is_empty() { generated.as_str() } else { named });
    let time_s = shared.catalog.now_ms() / 1_000;
    let (mut routes, mut dropped) = (BTreeMap::<TopicName, Vec<RoutedLetter>>::new(), 0);
    for letter in letters {
        // AMQP has no null and no milliseconds, which another protocol's message keeps.
        let (is_null, event_time_ms) = (letter.record.value.is_none(), letter.record.event_time_ms);
        let (mut message, mut copies) = Message::of_record(letter.record, queue);
        deaths::record(
            &mut message,
            &mut copies,
            Death { queue, reason: reason_of(&letter.reason), time_s },
        );
        exchange.clone_into(&mut message.exchange);
        if let Some(key) = definition.dead_letter_key() {
            key.clone_into(&mut message.routing_key);
            copies = Copies { passed: copies.passed, ..Copies::default() };
        }
        let (mut queues, lease) = read_under(shared, namespace, |topology| {
            Ok(topology.route(&message, &copies, |key| unlisted(shared, namespace, key)))
        })
        .await?;
        if queues.is_empty() && lease == Lease::Brokers {
            return Err(outdated());
        }
        if queues.is_empty() && definition.keeps_dead_letters() {
            let key = &message.routing_key;
            let why = format!(
                "the dead-letter exchange {exchange:?} has no queue for the routing key {key:?}: bind one"
            );
            return Err(Refusal::new(Reason::TopicNotFound, why));
        }
        queues.retain(|to| !copies.passed.contains(&to.queue));
        if let Some(declarer) = &declarer {
            check_publish(shared, declarer, (namespace, exchange), &queues)?;
        }
        dropped += u64::from(queues.is_empty());
        let mut record = message.record(&copies);
        record.value.take_if(|_| is_null);
        record.event_time_ms = event_time_ms;
        for to in queues.iter().map(Arc::as_ref) {
            let schedule = Schedule {
                priority: to.priority_of(message.properties.priority),
                ..Schedule::default()
            };
            let copy = RoutedLetter { number: letter.number, record: record.clone(), schedule };
            routes.entry(to.topic.clone()).or_default().push(copy);
        }
    }
    if dropped > 0 {
        tracing::debug!(%topic, exchange, dropped, "dead letters reached no queue, or would go round for ever; they are dropped");
        shared.metrics.exchanges.count_routed("dead_letter_dropped", dropped);
    }
    Ok(routes.into_iter().collect())
}
