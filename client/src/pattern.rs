//! Pattern subscriptions: one subscription name on every topic of a namespace whose name matches.
//!
//! The server reports topics as they are created and deleted. A new topic is consumed from its first message, and a deleted one is
//! dropped. A topic that is recreated under the same name is a different topic, and is consumed from the start.
//!
//! ```text
//! WatchTopics -> topics.rs: creations and deletions -> discovery.rs: a consumer for each -> PatternConsumer
//! ```

mod discovery;
mod matcher;
mod topics;

use std::{
    collections::BTreeMap,
    future::Future,
    ops::Bound::{Excluded, Included, Unbounded},
    pin::Pin,
    task::{Context, Poll},
};

use futures::Stream;
use geminga_proto::{
    names::TopicName,
    reason::Reason,
    v1::{QueueSettings, SubscriptionSettings},
};
use geminga_runtime::tasks::Tasks;
use tokio::{sync::mpsc, time::Instant};

use self::{
    discovery::{Discovery, News},
    matcher::Pattern,
};
use crate::{
    backoff::Backoff,
    builder::Client,
    consumer::{Consumer, Received, Start, window::Window},
    error::Error,
    message::namespace_name,
};

/// The capacity of the queue of topic updates.
const NEWS_MAX: usize = 16;

/// Settings of a [`PatternConsumer`].
#[derive(Clone, Debug)]
pub struct PatternBuilder {
    client: Client,
    namespace: String,
    pattern: String,
    opener: Opener,
}

/// The settings for opening the consumer of one topic.
#[derive(Clone, Debug)]
struct Opener {
    client: Client,
    subscription: String,
    /// The consumers' name: the same on every topic, and unique to one pattern consumer. On a recreated topic the new consumer
    /// replaces the one that still has the name.
    name: String,
    settings: Option<SubscriptionSettings>,
    queue: Option<QueueSettings>,
    window: Window,
}

impl Opener {
    fn open(
        &self,
        topic: &TopicName,
    ) -> impl Future<Output = Result<Consumer, Error>> + Send + use<> {
        let mut builder = self
            .client
            .consumer(topic.to_string(), self.subscription.clone())
            .name(self.name.clone())
            .start(Start::Earliest)
            .with_window(self.window);
        if let Some(settings) = &self.settings {
            builder = builder.settings(settings.clone());
        }
        if let Some(queue) = &self.queue {
            builder = builder.queue(queue.clone());
        }
        builder.build()
    }
}

impl PatternBuilder {
    pub(crate) fn new(client: Client, namespace: String, pattern: String, sub: String) -> Self {
        let opener = Opener {
            client: client.clone(),
            name: String::new(),
            subscription: sub,
            settings: None,
            queue: None,
            window: Window::adaptive(1_000, 1 << 20),
        };
        Self { client, namespace, pattern, opener }
    }

    /// Type, retry policy and lease of the subscriptions that are created. Default: exclusive.
    #[must_use]
    pub fn settings(mut self, settings: SubscriptionSettings) -> Self {
        self.opener.settings = Some(settings);
        self
    }

    /// Filter, priorities, TTL, length limits and idle expiry of the subscriptions that are created.
    #[must_use]
    pub fn queue(mut self, queue: QueueSettings) -> Self {
        self.opener.queue = Some(queue);
        self
    }

    /// The prefetch window (credit) per segment of each topic. Default: as for a [`Consumer`], but a window has at most 1,000
    /// messages and 1 MiB.
    #[must_use]
    pub fn window(mut self, messages: u64, bytes: u64) -> Self {
        self.opener.window = Window::new(messages, bytes);
        self
    }

    /// Opens a consumer on every topic that matches now, and tracks later creations and deletions. At most 10,000 topics at a time.
    ///
    /// # Errors
    /// The pattern is invalid, the server refused the namespace or a topic, or it did not list the topics within the client's open
    /// timeout.
    pub async fn build(mut self) -> Result<PatternConsumer, Error> {
        self.opener.name = format!("pattern-{:016x}", self.client.random().u64());
        let namespace = namespace_name(&self.namespace)?;
        let pattern = Pattern::new(&self.pattern)?;
        let deadline = Instant::now() + self.client.open_timeout();
        let backoff = Backoff::new(self.client.random());
        let connections = self.client.connections();
        let mut discovery = Discovery::new(connections, backoff, namespace, pattern, self.opener);
        let consumers = discovery.first(deadline).await?;
        let (found, news) = mpsc::channel(NEWS_MAX);
        let tasks = Tasks::new("pattern");
        tasks.spawn("pattern", discovery.run(found));
        Ok(PatternConsumer { consumers, turn: None, news, tasks })
    }
}

/// A stream of the messages of all topics that match, each with its topic. It does not end by itself.
#[derive(Debug)]
pub struct PatternConsumer {
    consumers: BTreeMap<TopicName, Consumer>,
    /// The topic that was served last.
    turn: Option<TopicName>,
    news: mpsc::Receiver<News>,
    tasks: Tasks,
}

impl Drop for PatternConsumer {
    fn drop(&mut self) {
        self.tasks.abort();
    }
}

impl PatternConsumer {
    /// The topics that are consumed now.
    pub fn topics(&self) -> impl Iterator<Item = &TopicName> {
        self.consumers.keys()
    }

    /// As [`Consumer::close`], of all topics.
    ///
    /// # Errors
    /// The error of the first consumer that could not confirm its settles.
    pub async fn close(mut self) -> Result<(), Error> {
        let consumers = std::mem::take(&mut self.consumers);
        let closed = futures::future::join_all(consumers.into_values().map(Consumer::close)).await;
        closed.into_iter().collect()
    }

    /// Applies topic creations and deletions. Returns the error of a topic that could not be opened.
    fn poll_news(&mut self, context: &mut Context<'_>) -> Option<(TopicName, Error)> {
        while let Poll::Ready(Some(news)) = self.news.poll_recv(context) {
            match news {
                News::Opened(name, consumer) => drop(self.consumers.insert(name, *consumer)),
                News::Gone(name) => drop(self.consumers.remove(&name)),
                News::Failed(name, error) => return Some((name, error)),
            }
        }
        None
    }
}

/// Whether a consumer ended because its topic was deleted, or because another one of its name takes its place.
fn is_gone(error: &Error) -> bool {
    matches!(error.reason(), Some(Reason::TopicNotFound | Reason::ConsumerReplaced))
}

impl Stream for PatternConsumer {
    type Item = (TopicName, Result<Received, Error>);

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if let Some((name, error)) = this.poll_news(context) {
            return Poll::Ready(Some((name, Err(error))));
        }
        // Round robin, starting after the topic that was served last.
        let last = this.turn.clone();
        let behind = (last.as_ref().map_or(Unbounded, Excluded), Unbounded);
        let up_to = (Unbounded, last.as_ref().map_or(Unbounded, Included));
        let mut gone = Vec::new();
        let mut found = None;
        'topics: for range in [behind, up_to] {
            for (name, consumer) in this.consumers.range_mut::<TopicName, _>(range) {
                loop {
                    match Pin::new(&mut *consumer).poll_next(context) {
                        Poll::Pending => break,
                        Poll::Ready(None) => {
                            gone.push(name.clone());
                            break;
                        }
                        Poll::Ready(Some(Err(error))) if is_gone(&error) => {} // of a segment; the others say so too
                        Poll::Ready(Some(item)) => {
                            found = Some((name.clone(), item));
                            break 'topics;
                        }
                    }
                }
            }
        }
        for name in gone {
            this.consumers.remove(&name);
        }
        match found {
            Some((name, item)) => {
                this.turn = Some(name.clone());
                Poll::Ready(Some((name, item)))
            }
            None => Poll::Pending,
        }
    }
}
