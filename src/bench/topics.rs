//! The topics of one benchmark: created before it, and deleted after it however it ends.

use std::{cell::OnceCell, future::ready};

use futures::{StreamExt, TryStreamExt, stream};
use geminga_cli::{Failure, Global, output::note};
use geminga_client::{Client, Error, Reason, Start, SubscriptionName, topic_name};
use geminga_runtime::random::Random;

use super::{CommonArgs, interrupt::Interrupts, report::Report};

/// Calls that are under way at a time while a bench sets up or cleans up.
const CALLS_MAX: usize = 32;

/// Runs `bench` on `count` new topics.
pub(super) async fn on_topics(
    count: u32,
    segments: u32,
    args: &CommonArgs,
    global: &Global,
    bench: impl AsyncFnOnce(&Client, &[String]) -> Result<Report, Failure>,
) -> Result<Report, Failure> {
    let client = global.stream_client().await?;
    let interrupts = Interrupts::catch()?;
    let prefix = format!("public/default/bench-{:016x}", Random::from_os().u64());
    let (mut topics, refusal) = (Vec::new(), OnceCell::new());
    // A creation under way is awaited: dropped, it could land after its topic's deletion.
    let create = stream::iter(0..count)
        .take_while(|_| ready(refusal.get().is_none() && !interrupts.first.is_cancelled()))
        .map(|n| format!("{prefix}-{n}"))
        .inspect(|topic| topics.push(topic.clone()))
        .for_each_concurrent(CALLS_MAX, async |topic| {
            if let Err(error) = create(&client, &topic, segments).await {
                refusal.get_or_init(|| error);
            }
        });
    interrupts.second.run_until_cancelled(create).await;
    let run = async {
        refusal.into_inner().map_or(Ok(()), Err)?;
        let idle = topics.iter().flat_map(|topic| {
            (0..args.idle_subscriptions).map(move |n| (topic, format!("idle-{n}")))
        });
        all(idle.map(async |(topic, name)| subscribe(&client, topic, &name).await)).await?;
        bench(&client, &topics).await
    };
    let report = interrupts.end(Box::pin(run)).await;
    if !args.keep {
        let deleted = interrupts.second.run_until_cancelled(delete(&client, &topics)).await;
        if let Err(why) = deleted.unwrap_or_else(|| Err("interrupted again".to_owned())) {
            note(&format!("topics {prefix}-* may be left ({why}); see geminga topic ls"));
        }
    }
    report
}

/// Makes the calls, some at a time, up to the first that fails; the answers keep their order.
pub(super) async fn all<T, E>(
    calls: impl Iterator<Item = impl Future<Output = Result<T, E>>>,
) -> Result<Vec<T>, E> {
    stream::iter(calls).buffered(CALLS_MAX).try_collect().await
}

pub(super) async fn subscribe(client: &Client, topic: &str, name: &str) -> Result<(), Error> {
    let (topic, name) = (topic_name(topic)?, SubscriptionName::parse(name)?);
    client.admin().create_subscription(&topic, &name, Start::Earliest).await.map(drop)
}

async fn create(client: &Client, topic: &str, segments: u32) -> Result<(), Error> {
    client.admin().create_topic(&topic_name(topic)?, segments).await.map(drop)
}

/// Continues after a refusal, but does not wait for an unreachable server once per topic.
async fn delete(client: &Client, topics: &[String]) -> Result<(), String> {
    let deletions = topics.iter().map(async |topic| {
        match client.admin().delete_topic(&topic_name(topic)?).await {
            Err(error @ Error::Refused(_)) => {
                if error.reason() != Some(Reason::TopicNotFound) {
                    note(&format!("{topic} is still there: {error}"));
                }
                Ok(())
            }
            other => other,
        }
    });
    all(deletions).await.map(drop).map_err(|error| error.to_string())
}
