//! Lists and replays dead letters on the client side, for clusters below feature level 10. Those clusters cannot filter dead
//! letters, or deliver them to a single subscription.

use std::sync::Arc;

use geminga_client::{Admin, Client, Position, Reason, Start, Stored, SubscriptionName, TopicName};
use geminga_proto::{
    admin::v1::{DeadLetter, FoundMessage},
    dead_letter::{self, REPLAY},
};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::{Failure, Queue, dead_segments};
use crate::{Code, listing};

/// The interval at which a replay checks whether any dead letter is left.
const REPLAY_LOOK: std::time::Duration = std::time::Duration::from_millis(300);

/// The first `limit` letters of each segment, and whether a segment may have more.
pub(super) async fn list(
    client: &Client,
    queue: &Queue,
    limit: u32,
) -> Result<(Vec<DeadLetter>, bool), Failure> {
    let (mut letters, mut cut) = (Vec::new(), false);
    for (segment, from) in outstanding(&client.admin(), &queue.dead).await? {
        let found = client.peek(&queue.dead.to_string(), segment, from, limit).await?.messages;
        cut |= found.len() >= limit as usize;
        letters.extend(found.iter().map(|letter| listed(queue, letter)));
    }
    Ok((letters, cut))
}

fn listed(queue: &Queue, letter: &Stored) -> DeadLetter {
    let header = |name: &str| letter.headers.get(name).cloned().unwrap_or_default();
    let (topic, subscription) =
        (header(dead_letter::ORIGIN_TOPIC), header(dead_letter::SUBSCRIPTION));
    DeadLetter {
        segment: letter.id.segment,
        message: Some(FoundMessage {
            offset: letter.id.offset,
            publish_time_ms: letter.publish_time_ms,
            key: letter.key.clone(),
            value: Some(letter.value.clone()),
            ..FoundMessage::default()
        }),
        foreign: topic != queue.topic.to_string() || subscription != queue.name.as_str(),
        topic,
        subscription,
        origin: format!(
            "{}:{}",
            header(dead_letter::ORIGIN_SEGMENT),
            header(dead_letter::ORIGIN_OFFSET)
        ),
        attempts: header(dead_letter::ATTEMPTS).parse().unwrap_or(0),
        reason: header(dead_letter::REASON),
    }
}

/// The first dead letter on each segment that no replay has settled; empty before the first message died.
async fn outstanding(admin: &Admin, dead: &TopicName) -> Result<Vec<(u32, Position)>, Failure> {
    let segments = dead_segments(admin, dead).await?;
    if segments.is_empty() {
        return Ok(Vec::new());
    }
    let cursors = match admin.subscription(dead, &SubscriptionName::parse(REPLAY)?).await {
        Ok(replay) => replay.cursors,
        Err(error) if error.reason() == Some(Reason::SubscriptionNotFound) => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    let from = |segment: u32| {
        let cursor = cursors.iter().find(|cursor| cursor.segment == segment);
        cursor.map_or(Position::Earliest, |cursor| Position::Offset(cursor.mark_delete_next))
    };
    Ok(segments.into_iter().map(|segment| (segment, from(segment))).collect())
}

/// Publishes dead letters again, under a named producer. The place in the dead-letter topic is the sequence, so each one is
/// published once, however often a replay is started.
pub(super) async fn replay(client: &Client, queue: &Queue) -> Result<u64, Failure> {
    let Queue { topic, name, dead, .. } = queue;
    if dead_segments(&client.admin(), dead).await?.is_empty() {
        return Ok(0);
    }
    let stop = CancellationToken::new();
    let foreign: Arc<Mutex<Option<String>>> = Arc::default();
    let processor = client
        .processor(dead.to_string(), REPLAY, topic.to_string())
        .producer_name(dead_letter::replay_job(name))
        .start(Start::Earliest)
        .stop(stop.clone());
    let run = processor.run_records(|received| {
        let mut record = received.record().clone();
        let header = |name| received.headers.get(name).cloned().unwrap_or_default();
        let (origin, of) = (header(dead_letter::ORIGIN_TOPIC), header(dead_letter::SUBSCRIPTION));
        let ours = origin == topic.to_string() && of == name.as_str();
        if !ours {
            *foreign.lock() =
                Some(format!("{} comes from {origin}, subscription {of}", received.id));
        }
        record.headers.retain(|(name, _)| !dead_letter::is_note(name));
        std::future::ready(if ours { Ok(vec![record]) } else { Err(geminga_client::Error::Closed) })
    });
    let empty = async {
        let replay = SubscriptionName::parse(REPLAY)?;
        loop {
            tokio::time::sleep(REPLAY_LOOK).await;
            match client.admin().subscription(dead, &replay).await {
                Ok(found) if listing::backlog_of(&found) == 0 => return Ok::<(), Failure>(()),
                Ok(_) => {}
                // The processor creates the subscription, or ends with the reason.
                Err(error) if error.reason() == Some(Reason::SubscriptionNotFound) => {}
                Err(error) => return Err(error.into()),
            }
        }
    };
    let mut run = Box::pin(run);
    let done = tokio::select! {
        done = &mut run => done,
        looked = empty => {
            stop.cancel();
            looked?;
            run.await
        }
    };
    if let Some(words) = foreign.lock().take() {
        let words = format!("{dead} has dead letters of others, which are left alone: {words}");
        return Err(Failure::new(
            Code::Refused,
            words,
            format!("geminga sub dlq ls {topic} {name}"),
        ));
    }
    Ok(done?.outputs)
}
