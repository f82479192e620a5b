//! `geminga request` and `geminga reply`.

use std::io::{self, Read};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use futures::StreamExt;
use geminga_client::{Error, Reason, Record, Start, SubscriptionSettings, SubscriptionType};
use geminga_proto::inbox::REPLY_TO;
use geminga_runtime::units::Period;
use serde_json::json;
use tokio::signal::ctrl_c;

use super::{
    Failure, Format, Global, args,
    output::{self, Stream},
};

/// More than any message may have, so that the server names the limit.
const INPUT_BYTES_MAX: u64 = 6 << 20;

#[derive(Debug, clap::Args)]
pub struct RequestArgs {
    /// TENANT/NAMESPACE/TOPIC, or a topic in public/default.
    topic: String,
    /// The request. Default: all of standard input.
    value: Option<String>,
    /// The request's key.
    #[arg(short, long)]
    key: Option<String>,
    /// A header; may be repeated.
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = args::header)]
    headers: Vec<(String, String)>,
    /// The subject, which filters match.
    #[arg(long)]
    subject: Option<String>,
    /// From 0 to 31. Subscriptions with priorities deliver the highest first.
    #[arg(long, default_value_t = 0)]
    priority: u32,
    /// The time to wait for the reply, at most an hour. The request expires then.
    #[arg(long, default_value = "30s", value_name = "TIME")]
    timeout: Period,
    /// Fail at once if the topic has no subscription.
    #[arg(long)]
    needs_subscription: bool,
}

#[derive(Debug, clap::Args)]
pub struct ReplyArgs {
    /// The address in a request's header reply-to. With --subscription: the topic of the requests.
    to: String,
    /// The reply. Default: all of standard input.
    value: Option<String>,
    /// Print each request of this subscription, reply to it, and accept it. A missing subscription is created as a shared one.
    #[arg(short, long, visible_alias = "group", value_name = "NAME")]
    subscription: Option<String>,
    /// Reply with each request's own value.
    #[arg(long, requires = "subscription", conflicts_with = "value")]
    echo: bool,
    /// Stop after this many requests.
    #[arg(short = 'n', long, value_name = "COUNT", requires = "subscription")]
    count: Option<u64>,
    /// A header; may be repeated.
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = args::header)]
    headers: Vec<(String, String)>,
}

pub(crate) async fn request(args: RequestArgs, global: &Global) -> Result<(), Failure> {
    let mut request = message(args.value, args.headers)?.with_priority(args.priority);
    request.key = args.key.map(Bytes::from);
    if let Some(subject) = args.subject {
        request = request.with_subject(subject);
    }
    let client = global.client().await?;
    let reply = if args.needs_subscription {
        client.request_if_subscribed(&args.topic, request, args.timeout.0).await?
    } else {
        client.request(&args.topic, request, args.timeout.0).await?
    };
    Ok(print(global.output, &reply)?)
}

pub(crate) async fn reply(args: ReplyArgs, global: &Global) -> Result<(), Failure> {
    let value = if args.echo { Some(String::new()) } else { args.value };
    let mut reply = message(value, args.headers)?;
    let Some(subscription) = args.subscription else {
        if global.client().await?.reply(&args.to, reply).await? {
            return Ok(());
        }
        return Err(
            Error::refused(Reason::InboxGone, "nobody waits for this reply any more").into()
        );
    };
    let client = global.stream_client().await?;
    let builder = || client.consumer(&args.to, &subscription).window(16, 8 << 20);
    let mut consumer = match builder().build().await {
        Err(error)
            if matches!(
                error.reason(),
                Some(Reason::TopicNotFound | Reason::SubscriptionNotFound)
            ) =>
        {
            let shared = SubscriptionSettings {
                r#type: SubscriptionType::Shared.into(),
                ..SubscriptionSettings::default()
            };
            builder().create_topic(true).start(Start::Latest).settings(shared).build().await?
        }
        opened => opened?,
    };
    output::note(&format!("replying to the requests of {}", consumer.topic()));
    let mut interrupt = std::pin::pin!(ctrl_c());
    for _ in 0..args.count.unwrap_or(u64::MAX) {
        let next = tokio::select! {
            biased;
            _ = &mut interrupt => None,
            next = consumer.next() => next,
        };
        let Some(request) = next.transpose()? else { break };
        print(global.output, request.record())?;
        if args.echo {
            reply.value.clone_from(&request.record().value);
        }
        match request.reply(reply.clone()).await {
            Ok(true) => {}
            Ok(false) => output::note(&format!("the sender of {} has stopped waiting", request.id)),
            // One bad request must not stop the replies to the others.
            Err(error)
                if matches!(
                    error.reason(),
                    Some(Reason::InvalidRequest | Reason::PermissionDenied)
                ) =>
            {
                output::note(&format!("message {} is rejected: {error}", request.id));
                request
                    .reject(format!("its header {REPLY_TO} names no inbox that can be used"))
                    .await?;
                continue;
            }
            Err(error) => return Err(error.into()),
        }
        request.accept().await?;
    }
    Ok(consumer.close().await?)
}

fn message(value: Option<String>, headers: Vec<(String, String)>) -> io::Result<Record> {
    let mut bytes = Vec::new();
    match value {
        Some(value) => bytes = value.into_bytes(),
        None => _ = io::stdin().take(INPUT_BYTES_MAX).read_to_end(&mut bytes)?,
    }
    let add = |record: Record, (name, value): (String, String)| record.with_header(name, value);
    Ok(headers.into_iter().fold(Record::new(bytes), add))
}

/// The value and a line end, or a line of JSON.
fn print(format: Format, record: &Record) -> io::Result<()> {
    let mut out = Stream::stdout();
    if format == Format::Table {
        out.line(record.value.as_deref().unwrap_or_default())?;
        return out.flush();
    }
    let mut fields = json!({"headers": record.to_message().headers});
    for (name, bytes) in [("key", &record.key), ("value", &record.value)] {
        match bytes
            .as_deref()
            .map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes))
            .transpose()
        {
            Ok(text) => fields[name] = json!(text),
            Err(bytes) => fields[format!("{name}_base64")] = BASE64_STANDARD.encode(bytes).into(),
        }
    }
    out.element(format, &fields)?;
    out.flush()
}
