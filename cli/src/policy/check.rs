//! Reports what policies keep, and what a change of them deletes.

use std::time::Duration;

use geminga_client::{Admin, Error};
use geminga_proto::admin::v1::{CheckPoliciesRequest, TopicRetention};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::{Code, Failure, Format, output};

/// The longest that a change waits for the count of what it deletes.
pub(crate) const EFFECT_WITHIN: Duration = Duration::from_secs(5);

/// Appends the topics of all pages.
pub(crate) async fn read_pages(
    admin: &Admin,
    mut request: CheckPoliciesRequest,
    topics: &mut Vec<TopicRetention>,
) -> Result<(), Error> {
    loop {
        let page = admin.check_policies(request.clone()).await?;
        topics.extend(page.topics);
        if page.next_page_token.is_empty() {
            return Ok(());
        }
        request.page_token = page.next_page_token;
    }
}

async fn all_topics(
    admin: &Admin,
    request: CheckPoliciesRequest,
) -> Result<Vec<TopicRetention>, Failure> {
    let mut topics = Vec::new();
    read_pages(admin, request, &mut topics).await?;
    topics.sort_by(|one, other| one.topic.cmp(&other.topic));
    Ok(topics)
}

/// `geminga policy check`.
pub(super) async fn check(admin: &Admin, scope: String, format: Format) -> Result<(), Failure> {
    let topics = all_topics(admin, CheckPoliciesRequest { scope, ..Default::default() }).await?;
    if !matches!(format, Format::Table) {
        let row = |topic: &TopicRetention| {
            let notes =
                topic.notes.iter().map(|it| json!({"text": it.text, "command": it.command}));
            json!({
                "topic": topic.topic,
                "stored_messages": topic.stored_messages,
                "stored_bytes": topic.stored_bytes,
                "kept_by": topic.kept_by,
                "notes": Vec::from_iter(notes),
            })
        };
        output::document(format, &Vec::from_iter(topics.iter().map(row)))?;
        return all_checked(&topics);
    }
    for topic in &topics {
        let (name, messages, size) = (
            &topic.topic,
            output::messages(topic.stored_messages),
            output::size(topic.stored_bytes),
        );
        let kept_by = match topic.kept_by.join(", ") {
            none if none.is_empty() => none,
            reasons => format!("; the oldest is kept by: {reasons}"),
        };
        output::line(&format!("{name}: {messages}, {size}{kept_by}"))?;
        for note in &topic.notes {
            output::line(&format!("  {}\n    {}", note.text, note.command))?;
        }
    }
    if topics.is_empty() {
        output::note("Every topic follows its retention.");
    }
    all_checked(&topics)
}

/// `geminga policy set --dry-run`.
pub(super) async fn dry_run(
    admin: &Admin,
    change: CheckPoliciesRequest,
    format: Format,
) -> Result<(), Failure> {
    let topics = all_topics(admin, change).await?;
    let row = |topic: &TopicRetention| {
        json!({
            "topic": topic.topic,
            "stored_messages": topic.stored_messages,
            "deleted_messages": topic.deleted_messages,
            "deleted_bytes": topic.deleted_bytes,
            "unacknowledged_messages": topic.unacknowledged_messages,
            "keeps_latest_values": topic.keeps_latest_values,
        })
    };
    let rows: Vec<Value> = topics.iter().map(row).collect();
    let columns = [
        "topic",
        "stored_messages",
        "deleted_messages",
        "deleted_bytes",
        "unacknowledged_messages",
    ];
    if !rows.is_empty() || !matches!(format, Format::Table) {
        output::list(format, &columns, rows)?;
    }
    all_checked(&topics)?;
    output::note(&format!("Nothing was changed. The change would delete {}.", losses(&topics)));
    Ok(())
}

/// A sentence about what a change deletes, if anything. The change does not depend on this count.
pub(super) async fn effect(admin: &Admin, change: CheckPoliciesRequest) -> Option<String> {
    let mut topics = Vec::new();
    let read = timeout(EFFECT_WITHIN, read_pages(admin, change, &mut topics)).await;
    if matches!(read, Ok(Ok(()))) && all_checked(&topics).is_ok() {
        return (!topics.is_empty()).then(|| format!("This deletes {}.", losses(&topics)));
    }
    Some(format!(
        "Not every topic could be checked. Of the others, this deletes {}.",
        losses(&topics)
    ))
}

fn losses(topics: &[TopicRetention]) -> String {
    let sum = |of: fn(&TopicRetention) -> u64| topics.iter().map(of).sum::<u64>();
    let (messages, size) =
        (sum(|it| it.deleted_messages), output::size(sum(|it| it.deleted_bytes)));
    let mut text = match messages {
        0 => "no stored message".to_owned(),
        1 => format!("1 stored message ({size})"),
        _ => format!("{messages} stored messages ({size})"),
    };
    if messages > 0 && topics.iter().any(|topic| topic.keeps_latest_values) {
        text += ", except each key's latest value on compacted topics";
    }
    match sum(|it| it.unacknowledged_messages) {
        0 => text,
        1 => format!("{text}, and 1 unacknowledged message from a subscription"),
        lost => format!("{text}, and {lost} unacknowledged messages from subscriptions"),
    }
}

fn all_checked(topics: &[TopicRetention]) -> Result<(), Failure> {
    let mut failed = topics.iter().filter(|topic| !topic.problem.is_empty());
    let Some(TopicRetention { topic, problem, .. }) = failed.next() else { return Ok(()) };
    let message =
        format!("{topic} and {} other topics could not be checked: {problem}", failed.count());
    Err(Failure::new(Code::Unavailable, message, "geminga cluster status"))
}
