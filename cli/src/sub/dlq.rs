//! `geminga sub dlq`: the dead-letter queue, which holds messages that failed too often or were rejected.

mod older;

use std::time::Duration;

use clap::{Args, Subcommand};
use geminga_client::{Admin, Client, Error, Reason, SubscriptionName, TopicName, topic_name};
use geminga_proto::{
    admin::v1::{
        DeadLetter, DeadLetterFilter, DiscardDeadLettersRequest, ListDeadLettersRequest,
        ReplayDeadLettersRequest, Subscription,
    },
    reason::Retry,
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{Failure, Global, args, listing, output};
use crate::Code;

/// The most letters that the server lists in one call.
const PAGE_LETTERS_MAX: u32 = 200;
/// A call that may be repeated is tried for so long, with this pause.
const RETRY_FOR: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(300);

#[derive(Debug, Subcommand)]
pub enum DlqCommand {
    /// List dead letters that were neither replayed nor discarded, oldest first, with their origin, attempts and reason.
    Ls {
        #[command(flatten)]
        letters: Letters,
        /// Maximum dead letters per segment.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Redeliver dead letters to their subscription, and remove them from the list. Without ids or a filter: all of them.
    ///
    /// No other subscription or reader gets them. An interrupted replay can be run again, and delivers nothing twice.
    Replay {
        #[command(flatten)]
        letters: Letters,
        /// Publish them as new messages, which every subscription, reader and table of the topic gets.
        #[arg(long)]
        all_subscriptions: bool,
    },
    /// Remove dead letters from the list without delivering them.
    Discard {
        #[command(flatten)]
        letters: Letters,
        /// Discard all dead letters of the subscription; required if there are no ids and no filter.
        #[arg(long, conflicts_with_all = ["ids", "key", "header", "reason", "since", "until"])]
        all: bool,
    },
}

/// Selects the dead letters that meet every given condition.
#[derive(Debug, Args)]
pub struct Letters {
    topic: String,
    name: String,
    /// Only the dead letters with these ids, as `ls` prints them: SEGMENT:OFFSET, or SEGMENT:FIRST-LAST.
    #[arg(value_parser = args::range)]
    ids: Vec<args::Range>,
    /// Only dead letters with this key.
    #[arg(long)]
    key: Option<String>,
    /// Only dead letters with this header.
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = args::header_condition)]
    header: Option<(String, Option<String>)>,
    /// Only dead letters whose reason contains this text.
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    reason: Option<String>,
    /// Only messages that became dead letters at or after this time, such as 2026-01-31T12:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = args::past_ms)]
    since: Option<u64>,
    /// Only messages that became dead letters before this time.
    #[arg(long, value_name = "TIME", value_parser = args::past_ms)]
    until: Option<u64>,
}

/// The dead letters of a subscription.
struct Queue {
    topic: TopicName,
    name: SubscriptionName,
    /// The dead-letter topic.
    dead: TopicName,
    /// None: all letters.
    filter: Option<DeadLetterFilter>,
    /// The cluster is below feature level 10.
    is_older: bool,
}

impl Queue {
    async fn open(admin: &Admin, letters: Letters) -> Result<Self, Failure> {
        let (topic, name) = (topic_name(&letters.topic)?, SubscriptionName::parse(&letters.name)?);
        let dead = topic_of(&admin.subscription(&topic, &name).await?)?;
        let id = |args::Range { segment, first, last }| format!("{segment}:{first}-{last}");
        let (header, header_value) = letters.header.unwrap_or_default();
        let filter = DeadLetterFilter {
            ids: letters.ids.into_iter().map(id).collect(),
            key: letters.key,
            header,
            header_value,
            reason: letters.reason.unwrap_or_default(),
            since_ms: letters.since,
            until_ms: letters.until,
        };
        let filter = Some(filter).filter(|filter| *filter != DeadLetterFilter::default());
        // An older server would ignore a replay's filter. It refuses this request, which is valid and reads no letter.
        let probe = ListDeadLettersRequest {
            topic: topic.to_string(),
            subscription: name.to_string(),
            filter: Some(DeadLetterFilter {
                ids: vec![format!("0:{}", u64::MAX)],
                ..DeadLetterFilter::default()
            }),
            ..ListDeadLettersRequest::default()
        };
        let is_older = match retried(|| admin.dead_letters(probe.clone())).await {
            Err(error) if error.reason() == Some(Reason::InvalidRequest) => true,
            listed => listed.map(|_| false)?,
        };
        Ok(Self { topic, name, dead, filter, is_older })
    }

    /// The failure of something that the cluster cannot do yet.
    fn needs_upgrade(&self, what: &str) -> Failure {
        let words = format!(
            "{what} needs feature level 10: upgrade every broker and bookie of the cluster. Until then all dead letters can be listed, and replayed with --all-subscriptions, which every subscription of the topic then gets"
        );
        Failure::new(Code::Refused, words, "geminga cluster status")
    }

    /// Fails if letters were picked by id and none was on the list.
    fn check_found(&self, found: u64) -> Result<(), Failure> {
        if found > 0 || self.filter.as_ref().is_none_or(|filter| filter.ids.is_empty()) {
            return Ok(());
        }
        let words = format!(
            "none of these ids is a matching dead letter of {} that is still on the list",
            self.name
        );
        Err(Failure::new(
            Code::NotFound,
            words,
            format!("geminga sub dlq ls {} {}", self.topic, self.name),
        ))
    }
}

pub(super) async fn run(
    command: DlqCommand,
    client: &Client,
    global: &Global,
) -> Result<(), Failure> {
    let admin = client.admin();
    match command {
        DlqCommand::Ls { letters, limit } => {
            let queue = Queue::open(&admin, letters).await?;
            let (letters, cut) = match (queue.is_older, &queue.filter) {
                (false, _) => list(&admin, &queue, limit).await?,
                (true, None) => older::list(client, &queue, limit).await?,
                (true, Some(_)) => return Err(queue.needs_upgrade("picking dead letters")),
            };
            let mut columns =
                vec!["message", "origin", "attempts", "reason", "died", "key", "value"];
            if letters.iter().any(|letter| letter.foreign) {
                columns.splice(1..1, ["topic", "subscription"]);
            }
            output::list(global.output, &columns, letters.into_iter().map(row))?;
            if cut {
                output::note(&format!(
                    "showing the first {limit} per segment; there may be more: raise --limit"
                ));
            }
        }
        DlqCommand::Replay { letters, all_subscriptions } => {
            let queue = Queue::open(&admin, letters).await?;
            let replayed = match (queue.is_older, &queue.filter) {
                (false, _) => replay(&admin, &queue, all_subscriptions).await?,
                (true, None) if all_subscriptions => older::replay(client, &queue).await?,
                (true, None) => return Err(queue.needs_upgrade("a replay to one subscription")),
                (true, Some(_)) => return Err(queue.needs_upgrade("picking dead letters")),
            };
            output::object(global.output, &json!({ "replayed": replayed }))?;
        }
        DlqCommand::Discard { letters, all } => {
            let queue = Queue::open(&admin, letters).await?;
            if queue.filter.is_none() && !all {
                let words = "say which dead letters to discard: give ids, a filter, or --all";
                return Err(Failure::usage(words, "sub dlq discard"));
            }
            if queue.is_older {
                return Err(queue.needs_upgrade("discarding dead letters"));
            }
            let discarded = discard(&admin, &queue, all).await?;
            output::object(global.output, &json!({ "discarded": discarded }))?;
        }
    }
    Ok(())
}

/// The first `limit` letters of each segment, and whether a segment may have more.
async fn list(
    admin: &Admin,
    queue: &Queue,
    limit: u32,
) -> Result<(Vec<DeadLetter>, bool), Failure> {
    let (mut letters, mut cut) = (Vec::new(), false);
    for segment in dead_segments(admin, &queue.dead).await? {
        let (mut capacity, mut page_token) = (limit, String::new());
        loop {
            let request = ListDeadLettersRequest {
                topic: queue.topic.to_string(),
                subscription: queue.name.to_string(),
                filter: queue.filter.clone(),
                segment: Some(segment),
                page_size: capacity.min(PAGE_LETTERS_MAX),
                page_token,
            };
            let page = retried(|| admin.dead_letters(request.clone())).await?;
            capacity = capacity.saturating_sub(page.letters.len() as u32);
            letters.extend(page.letters);
            page_token = page.next_page_token;
            if capacity == 0 || page_token.is_empty() {
                cut |= !page_token.is_empty();
                break;
            }
        }
    }
    Ok((letters, cut))
}

async fn replay(admin: &Admin, queue: &Queue, all_subscriptions: bool) -> Result<u64, Failure> {
    let mut request = ReplayDeadLettersRequest {
        topic: queue.topic.to_string(),
        subscription: queue.name.to_string(),
        filter: queue.filter.clone(),
        all_subscriptions,
        page_token: String::new(),
    };
    let (mut replayed, mut passed_over) = (0, 0);
    loop {
        let done = retried(|| admin.replay_dead_letters(request.clone())).await?;
        (replayed, passed_over) = (replayed + done.replayed, passed_over + done.passed_over);
        request.page_token = done.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    if passed_over > 0 {
        output::note(&format!(
            "{passed_over} more were only removed from the list: an earlier replay had handled them"
        ));
    }
    queue.check_found(replayed + passed_over).map(|()| replayed)
}

async fn discard(admin: &Admin, queue: &Queue, all: bool) -> Result<u64, Failure> {
    let mut request = DiscardDeadLettersRequest {
        topic: queue.topic.to_string(),
        subscription: queue.name.to_string(),
        filter: queue.filter.clone(),
        all,
        page_token: String::new(),
    };
    let mut discarded = 0;
    loop {
        let done = retried(|| admin.discard_dead_letters(request.clone())).await?;
        discarded += done.discarded;
        request.page_token = done.next_page_token;
        if request.page_token.is_empty() {
            return queue.check_found(discarded).map(|()| discarded);
        }
    }
}

/// Repeats a call while the server restarts, a segment moves, or another replay is in the way.
async fn retried<T, F>(call: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let deadline = Instant::now() + RETRY_FOR;
    loop {
        match call().await {
            Err(error) if error.retry() != Retry::Never && Instant::now() < deadline => {
                sleep(RETRY_PAUSE).await
            }
            answer => return answer,
        }
    }
}

fn row(letter: DeadLetter) -> Value {
    let message = letter.message.unwrap_or_default();
    let decoded = message.decoded_value.as_ref().filter(|value| value.error.is_empty());
    json!({
        "message": format!("{}:{}", letter.segment, message.offset),
        "topic": letter.topic,
        "subscription": letter.subscription,
        "origin": letter.origin,
        "attempts": if letter.attempts == 0 { String::new() } else { letter.attempts.to_string() },
        "reason": letter.reason,
        "died": output::time(message.publish_time_ms),
        "key": message.key.as_ref().map(|key| String::from_utf8_lossy(key)),
        "value": args::preview(decoded.map_or(message.value(), |value| value.json.as_bytes())),
    })
}

/// The subscription's dead-letter topic.
pub(super) fn topic_of(sub: &Subscription) -> Result<TopicName, Failure> {
    let retry = sub.settings.as_ref().and_then(|settings| settings.retry.as_ref());
    Ok(match retry.map_or("", |retry| retry.dead_letter_topic.as_str()) {
        "" => topic_name(&sub.topic)?.of_dead_letters(&SubscriptionName::parse(&sub.name)?, sub.id),
        named => topic_name(named)?,
    })
}

/// The segments of the dead-letter topic; empty before the first message died.
async fn dead_segments(admin: &Admin, dead: &TopicName) -> Result<Vec<u32>, Failure> {
    match listing::segments(admin, dead, None).await {
        Err(error) if error.reason() == Some(Reason::TopicNotFound) => Ok(Vec::new()),
        listed => Ok(listed?),
    }
}
