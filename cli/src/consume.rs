//! `geminga consume`: prints the messages of a subscription, or of a topic without one, one per line.

mod pattern;
mod pipe;
mod printed;
mod printer;
mod reading;

use std::time::Duration;

use clap::ValueEnum;
use futures::{FutureExt, StreamExt};
use geminga_client::{
    Client, Consumer, ConsumerBuilder, Position, QueueSettings, Reason, Received, Retry, Start,
    SubscriptionName, SubscriptionSettings, SubscriptionType, TopicName, topic_name,
};
use geminga_runtime::{
    telemetry::{LogFormat, init_logging},
    units::Period,
};
use tokio::time::{Instant, sleep, timeout};

use self::printed::{Next, Printed, Source, print_all};
pub(crate) use self::printer::Printer;
use super::{
    Code, Failure, Format, Global, args, output,
    sub::{self, Kind},
};

/// Silence after which the server is asked whether the backlog is empty.
const QUIET: Duration = Duration::from_millis(300);
/// Credit per segment for a consumer that stops after some messages.
const WINDOW_MESSAGES: u64 = 20_000;
const WINDOW_BYTES: u64 = 8 * 1024 * 1024;
/// The time to wait for a missing dead-letter topic, which is created shortly after the first reject.
const DEAD_LETTERS_WAIT: Duration = Duration::from_secs(5);
/// The idle time after which `--exit-when-empty` reports what it is still waiting for.
const TELL_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Default, clap::Args)]
pub struct ConsumeArgs {
    /// TENANT/NAMESPACE/TOPIC, or a topic in public/default.
    #[arg(required_unless_present = "pattern")]
    topic: Option<String>,
    /// The subscription, which records the messages that were accepted (acknowledged). Without one, the command prints the topic's
    /// messages, waits for more, and changes nothing.
    #[arg(short, long, visible_alias = "group", value_name = "NAME")]
    subscription: Option<String>,
    /// Read without a subscription: no message is acknowledged, and no position is stored. This is the default without -s.
    #[arg(long, conflicts_with_all = ["subscription", "kind", "then", "no_ack", "name"])]
    reader: bool,
    /// Without a subscription: read only the latest message of each key up to the compaction horizon, and every message after it.
    #[arg(long, conflicts_with = "subscription")]
    compacted: bool,
    /// Instead of one topic, consume all topics in the namespace whose whole name matches this regular expression, from their first
    /// message. Includes topics that are created later.
    #[arg(long, value_name = "REGEX", conflicts_with_all = ["topic", "reader", "from", "name", "exit_when_empty", "segments"])]
    pattern: Option<String>,
    /// The namespace for --pattern: TENANT/NAMESPACE, or a namespace in the tenant public. Default: public/default.
    #[arg(long, value_name = "NAMESPACE")]
    namespace: Option<String>,
    /// Create a missing subscription at this position: earliest or latest. Without a subscription, the start position: earliest
    /// (the default), latest, an offset, a time such as 2026-01-31T12:00:00Z, or a relative time such as 15m-ago.
    #[arg(long, value_name = "WHERE", value_parser = args::position)]
    from: Option<Position>,
    /// Create a missing topic without printing a note. By default -s with --from creates it, if its namespace allows that, and
    /// prints a note.
    #[arg(long, requires = "from")]
    create_topic: bool,
    /// Fail if the topic is missing, for example because its name is mistyped.
    #[arg(long, conflicts_with = "create_topic")]
    no_create_topic: bool,
    /// The subscription's type, if it has to be created.
    #[arg(long = "type", value_enum)]
    kind: Option<Kind>,
    /// Only messages for which this is true, such as "subject MATCHES 'order.*.eu'". With a subscription: its filter, if it has to be
    /// created; one that exists with another filter is refused.
    #[arg(long, value_name = "CONDITION")]
    filter: Option<String>,
    /// A name for this consumer; it replaces another one of the same name.
    #[arg(long)]
    name: Option<String>,
    /// Stop after this many messages.
    #[arg(short = 'n', long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Print messages that name a registered schema as JSON. With -o json, that is in the field decoded.
    #[arg(long)]
    decode: bool,
    /// The action to take on each printed message of a subscription. Default: accept.
    #[arg(long, value_enum)]
    then: Option<Then>,
    /// The reason to record with `--then reject`. Default: rejected by geminga consume.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Do not accept messages: they stay in the backlog. The same as `--then leave`.
    #[arg(long, conflicts_with = "then")]
    no_ack: bool,
    /// Stop when everything published so far is consumed. Without a subscription: when everything published before the start is read.
    #[arg(long)]
    exit_when_empty: bool,
    /// Stop when no message arrives for this long, such as 5s.
    #[arg(long, value_name = "TIME")]
    idle_timeout: Option<Period>,
    /// Only these segments.
    #[arg(long, value_delimiter = ',')]
    segments: Option<Vec<u32>>,
    /// Use segment affinity, for hundreds or thousands of consumers on a shared or key-shared subscription: most consumers then
    /// read only one segment each.
    #[arg(long, conflicts_with_all = ["reader", "pattern", "segments"])]
    crowd: bool,
    /// A reader prints its topic with each message.
    #[arg(skip)]
    names_topic: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Then {
    /// Acknowledge the message.
    #[default]
    Accept,
    /// Leave the message in the backlog, without counting a delivery attempt.
    Leave,
    /// Nack the message: it is redelivered after the subscription's backoff, until it has no attempts left.
    Release,
    /// Send the message to the dead-letter topic.
    Reject,
}

impl ConsumeArgs {
    fn then(&self) -> Then {
        if self.no_ack { Then::Leave } else { self.then.unwrap_or_default() }
    }

    fn reason(&self) -> &str {
        self.reason.as_deref().unwrap_or("rejected by geminga consume")
    }

    /// Refuses a flag that would have no effect without a subscription. `--reader` has its own conflicts, and tolerates the rest.
    fn check_subscription_flags(&self) -> Result<(), Failure> {
        if self.subscription.is_some() || self.reader {
            return Ok(());
        }
        let flags = [
            ("--pattern", self.pattern.is_some()),
            ("--type", self.kind.is_some()),
            ("--then", self.then.is_some()),
            ("--reason", self.reason.is_some()),
            ("--no-ack", self.no_ack),
            ("--name", self.name.is_some()),
            ("--create-topic", self.create_topic),
            ("--crowd", self.crowd),
        ];
        if let Some((flag, _)) = flags.into_iter().find(|(_, is_given)| *is_given) {
            let why =
                format!("{flag} needs a subscription: without one, consume only reads a topic");
            return Err(Failure::new(Code::Usage, why, "the same command with -s NAME"));
        }
        if self.namespace.is_some() {
            let why =
                "--namespace applies only to --pattern: put the namespace into the topic's name";
            return Err(Failure::new(Code::Usage, why, "geminga consume TENANT/NAMESPACE/TOPIC"));
        }
        Ok(())
    }

    fn queue(&self) -> Option<QueueSettings> {
        self.filter.clone().map(|filter| QueueSettings { filter, ..QueueSettings::default() })
    }

    /// An existing subscription keeps its own filter, so the command would settle messages that `--filter` excludes.
    async fn check_filter(&self, client: &Client, topic: &TopicName) -> Result<(), Failure> {
        use Reason::{SubscriptionNotFound, TopicNotFound};
        let (Some(filter), Some(name)) = (&self.filter, &self.subscription) else { return Ok(()) };
        let name = SubscriptionName::parse(name)?;
        let stored = match client.admin().subscription(topic, &name).await {
            Err(error) if matches!(error.reason(), Some(TopicNotFound | SubscriptionNotFound)) => {
                return Ok(());
            }
            found => found?.queue.unwrap_or_default().filter,
        };
        if stored == *filter {
            return Ok(());
        }
        let why = format!(
            "subscription {name} of {topic} exists with the filter {stored:?}: leave out --filter, use --reader, or change the subscription"
        );
        Err(Failure::new(Code::Refused, why, "geminga sub update --help"))
    }
}

pub(crate) async fn run(args: ConsumeArgs, global: &Global) -> Result<(), Failure> {
    args.check_subscription_flags()?;
    let creates = args.from.is_some() || args.pattern.is_some();
    if args.filter.is_some() && args.subscription.is_some() && !creates {
        let words = "--filter applies only when the subscription is created: add --from, or change it with geminga sub update";
        return Err(Failure::usage(words, "consume"));
    }
    if args.kind.is_some() && !creates {
        let words = "--type applies only when the subscription is created: add --from with its start position";
        return Err(Failure::usage(words, "consume"));
    }
    if args.crowd && args.from.is_some() && args.kind.is_none() {
        let words = "--from would create an exclusive subscription, which does not support `--crowd`: add --type shared or --type key-shared";
        return Err(Failure::usage(words, "consume"));
    }
    // The SDK warns of what it waits out, such as damaged messages.
    init_logging(LogFormat::Pretty, "geminga_client=warn");
    super::init_client_spans()?;
    let client = global.stream_client().await?;
    let topic = args.topic.as_deref().unwrap_or_default();
    let Some(subscription) = &args.subscription else {
        return reading::run(&args, topic, &client, global.output).await;
    };
    if let Some(pattern) = &args.pattern {
        return pattern::run(&args, pattern, subscription, &client, global.output).await;
    }
    let mut builder = client.consumer(topic, subscription);
    if let Some(from) = args.from {
        let start = match from {
            Position::Earliest => Start::Earliest,
            Position::Latest => Start::Latest,
            Position::Offset(_) | Position::TimeMs(_) => {
                let words =
                    "a subscription begins at earliest or latest; move it with geminga sub seek";
                return Err(Failure::usage(words, "consume"));
            }
        };
        builder = builder.start(start).create_topic(args.create_topic);
    }
    if let Some(kind) = args.kind {
        let r#type = SubscriptionType::from(kind).into();
        builder = builder.settings(SubscriptionSettings { r#type, ..Default::default() });
    }
    if let Some(queue) = args.queue() {
        builder = builder.queue(queue);
    }
    if let Some(name) = &args.name {
        builder = builder.name(name);
    }
    if let Some(segments) = &args.segments {
        builder = builder.segments(segments.iter().copied());
    }
    if args.crowd {
        builder = builder.crowd();
    }
    if let Some(count) = args.count {
        // Messages that are not wanted stay with the server, for other consumers.
        builder = builder.window(count.min(WINDOW_MESSAGES), WINDOW_BYTES);
    }
    Box::pin(args.check_filter(&client, &topic_name(topic)?)).await?;
    let consumer = open(builder, topic, args.from.is_some() && !args.no_create_topic).await?;
    let out = Printer::new(global.output, args.decode.then_some(&client), Some(consumer.topic()));
    let printed = Printed::new(&args, out, Some(consumer.settings().r#type()));
    let source = Subscribed { args: &args, subscription, client: &client, consumer };
    Box::pin(print_all(source, printed)).await
}

/// Prints all that a topic has now, as one of several topics.
pub(crate) async fn print_topic(
    client: &Client,
    topic: &str,
    format: Format,
) -> Result<(), Failure> {
    let from = Some(Position::Earliest);
    let args = ConsumeArgs { from, exit_when_empty: true, names_topic: true, ..Default::default() };
    reading::run(&args, topic, client, format).await
}

/// Opens the consumer. If it `creates` a missing topic, it says so, since the name may be mistyped.
async fn open(builder: ConsumerBuilder, topic: &str, creates: bool) -> Result<Consumer, Failure> {
    let wait = if topic.ends_with("~dlq") { DEAD_LETTERS_WAIT } else { Duration::ZERO };
    let deadline = Instant::now() + wait;
    let is_missing = |error: &geminga_client::Error| error.reason() == Some(Reason::TopicNotFound);
    loop {
        match builder.clone().build().await {
            Err(error) if is_missing(&error) && Instant::now() < deadline => sleep(QUIET).await,
            Err(error) if is_missing(&error) && creates => {
                let consumer = builder.create_topic(true).build().await?;
                let topic = consumer.topic();
                output::note(&format!("created topic {topic}; --no-create-topic fails instead"));
                return Ok(consumer);
            }
            Err(error) if error.reason() == Some(Reason::SubscriptionNotFound) => {
                let mut failure = Failure::from(error).without_advice_to_create();
                failure.next = "the same command with --from earliest, to create it".to_owned();
                return Err(failure);
            }
            opened => return Ok(opened?),
        }
    }
}

/// The messages of one subscription.
struct Subscribed<'a> {
    args: &'a ConsumeArgs,
    subscription: &'a str,
    client: &'a Client,
    consumer: Consumer,
}

fn next_of(item: Option<Result<Received, geminga_client::Error>>) -> Next {
    match item {
        Some(Ok(received)) => Next::Message(Box::new(received), None),
        Some(Err(error)) => Next::Failed(error.into()),
        None => Next::End,
    }
}

impl Source for Subscribed<'_> {
    fn ready(&mut self) -> Option<Next> {
        self.consumer.next().now_or_never().map(next_of)
    }

    async fn wait(&mut self, count: u64) -> Result<Next, Failure> {
        let Self { args, subscription, client, consumer } = self;
        let mut idle = Duration::ZERO;
        let mut notified = false;
        loop {
            let limit = args.idle_timeout.as_ref().map(|period| period.0.saturating_sub(idle));
            let pause = match (args.exit_when_empty, limit) {
                (true, Some(limit)) => QUIET.min(limit),
                (true, None) => QUIET,
                (false, Some(limit)) => limit,
                (false, None) => return Ok(next_of(consumer.next().await)),
            };
            if let Ok(item) = timeout(pause, consumer.next()).await {
                return Ok(next_of(item));
            }
            idle += pause;
            let over = args.idle_timeout.as_ref().is_some_and(|period| idle >= period.0);
            if over
                || (args.exit_when_empty
                    && is_empty(args, subscription, client, consumer, count).await?)
            {
                return Ok(Next::End);
            }
            if args.exit_when_empty && idle >= TELL_AFTER && !std::mem::replace(&mut notified, true)
            {
                let segments =
                    client.explain(&consumer.topic().to_string(), subscription, None).await?;
                output::note(&format!("still waiting: {}", sub::held(&segments)));
            }
        }
    }

    async fn close(self) -> Result<(), geminga_client::Error> {
        self.consumer.close().await
    }
}

/// Whether the server has nothing left for this subscription.
async fn is_empty(
    args: &ConsumeArgs,
    subscription: &str,
    client: &Client,
    consumer: &Consumer,
    count: u64,
) -> Result<bool, Failure> {
    let name = SubscriptionName::parse(subscription)?;
    let described = match client.admin().subscription(consumer.topic(), &name).await {
        // The server cannot answer at the moment. The consumer outlasts that, and so does this question.
        Err(error) if error.retry() == Retry::Safe => return Ok(false),
        described => described?,
    };
    let ours =
        |segment: u32| args.segments.as_ref().is_none_or(|segments| segments.contains(&segment));
    let backlog: u64 = described
        .cursors
        .iter()
        .filter(|cursor| ours(cursor.segment))
        .map(|cursor| cursor.backlog_messages)
        .sum();
    // Messages that are not accepted stay in the backlog, also those that were printed.
    Ok(if args.then() == Then::Leave { backlog <= count } else { backlog == 0 })
}
