//! `geminga consume --pattern`: prints the messages of all matching topics in a namespace, including topics created later.

use std::{collections::BTreeSet, time::Duration};

use futures::{FutureExt, StreamExt};
use geminga_client::{
    Client, Error, PatternConsumer, Received, SubscriptionSettings, SubscriptionType, TopicName,
};
use tokio::time::timeout;

use super::{
    ConsumeArgs, Printer, WINDOW_BYTES, WINDOW_MESSAGES,
    printed::{Next, Printed, Source, print_all},
};
use crate::{Failure, Format, output};

/// Consumes until the wanted number is printed, nothing comes for the idle time, or the user stops it.
pub(super) async fn run(
    args: &ConsumeArgs,
    pattern: &str,
    subscription: &str,
    client: &Client,
    format: Format,
) -> Result<(), Failure> {
    let namespace = args.namespace.as_deref().unwrap_or("public/default");
    let mut builder = client.pattern(namespace, pattern, subscription);
    if let Some(kind) = args.kind {
        let r#type = SubscriptionType::from(kind).into();
        builder = builder.settings(SubscriptionSettings { r#type, ..Default::default() });
    }
    if let Some(queue) = args.queue() {
        builder = builder.queue(queue);
    }
    if let Some(count) = args.count {
        // Messages that are not wanted stay with the server, for other consumers.
        builder = builder.window(count.min(WINDOW_MESSAGES), WINDOW_BYTES);
    }
    let consumer = builder.build().await?;
    let idle = args.idle_timeout.as_ref().map_or(Duration::MAX, |period| period.0);
    let topics = BTreeSet::from_iter(consumer.topics().cloned());
    let mut source = Matching { args, client, consumer, checked: BTreeSet::new(), idle };
    for topic in &topics {
        if let Err(refusal) = source.admit(topic).await {
            source.close().await?;
            return Err(refusal);
        }
    }
    let out = Printer::new(format, args.decode.then_some(client), None);
    print_all(source, Printed::new(args, out, None)).await
}

/// The messages of all topics that match.
struct Matching<'a> {
    args: &'a ConsumeArgs,
    client: &'a Client,
    consumer: PatternConsumer,
    /// The topics whose stored filter was compared with `--filter`.
    checked: BTreeSet<TopicName>,
    /// Silence after which the command ends.
    idle: Duration,
}

fn next_of(item: Option<(TopicName, Result<Received, Error>)>) -> Next {
    match item {
        None => Next::End,
        Some((topic, Ok(received))) => Next::Message(Box::new(received), Some(topic)),
        // A topic that fails must not end the others: its error is shown, and it is tried again.
        Some((topic, Err(error))) => {
            output::note(&format!("{topic}: {error}"));
            Next::Nothing
        }
    }
}

impl Source for Matching<'_> {
    fn ready(&mut self) -> Option<Next> {
        self.consumer.next().now_or_never().map(next_of)
    }

    async fn wait(&mut self, _count: u64) -> Result<Next, Failure> {
        Ok(timeout(self.idle, self.consumer.next()).await.map_or(Next::End, next_of))
    }

    async fn admit(&mut self, topic: &TopicName) -> Result<(), Failure> {
        if self.args.filter.is_some() && !self.checked.contains(topic) {
            Box::pin(self.args.check_filter(self.client, topic)).await?;
            self.checked.insert(topic.clone());
        }
        Ok(())
    }

    async fn close(self) -> Result<(), Error> {
        self.consumer.close().await
    }
}
