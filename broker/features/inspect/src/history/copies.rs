//! Searches for the dead letter of a settled message, and for its replay. A cursor keeps only the number of its dead letters, so the
//! copies are the evidence. Their absence counts only if the search was complete; otherwise the error says what was missed.

use std::{collections::BTreeMap, sync::Arc};

use geminga_base::errors::Refusal;
use geminga_catalog::{Subscription, Topic};
use geminga_connections::listener::Connection;
use geminga_core::{
    hooks::{DeadLetterBatch, OutgoingDeadLetter, RoutedLetters},
    relay,
};
use geminga_messages::DecodedMessage;
use geminga_proto::{
    access::{Action, Scope},
    admin::v1::{MessagePosition, MessageState, MessageStatus, SearchMessagesRequest},
    dead_letter,
    inbox::InboxAddress,
    index::Schedule,
    internal::v1::{InspectedMessage, segment_request::TakeOffLetters},
    names::TopicName,
    v1::{OffsetRange, ReadFrom, Record, read_from::From},
};
use tokio::time::Instant;

use crate::{
    Inspector,
    letters::note,
    search::{Choice, Scan},
};

/// A search begins this long before the original's time, because the copy has the time of another broker.
const CLOCK_SKEW_MS: u64 = 5_000;
const SCAN_BYTES_MAX: u64 = 8 << 20;
const REASON_BYTES_MAX: usize = 1_024;
/// The headers in which a dead-letter exchange gives the last and the first reason.
const ROUTED_REASONS: [&str; 2] = ["x-last-death-reason", "x-first-death-reason"];

/// The message whose copies are sought.
pub(super) struct Original {
    pub(super) segment: u32,
    pub(super) offset: u64,
    pub(super) publish_time_ms: u64,
    pub(super) record: Record,
}

struct FoundCopy {
    position: MessagePosition,
    publish_time_ms: u64,
    record: Record,
}

enum Outcome {
    Found(Box<FoundCopy>),
    /// The topic has all its messages since the given time, and none is the copy.
    Absent,
    /// None of its messages is the copy, but they begin after the given time.
    BeginsLater,
}

/// The searches of one call, which share its budget.
pub(super) struct CopySearch<'a> {
    scan: Scan<'a>,
    topic: &'a Topic,
    original: &'a Original,
    budget_bytes: u64,
}

impl<'a> CopySearch<'a> {
    pub(super) fn new(
        shared: &'a Arc<Inspector>,
        connection: &'a Connection,
        topic: &'a Topic,
        original: &'a Original,
        budget_bytes: u64,
    ) -> Self {
        let scan = Scan::new(shared, connection, shared.core.config.limits.unary_deadline / 3);
        Self { scan, topic, original, budget_bytes }
    }

    /// None if the message has no dead letter.
    ///
    /// # Errors
    /// The cause for which that is unknown.
    pub(super) async fn dead_letter(
        &mut self,
        subscription: &Subscription,
        cursor: &InspectedMessage,
    ) -> Result<Option<MessageStatus>, Refusal> {
        if subscription.flags.routes_dead_letters {
            return self.routed(subscription, cursor).await;
        }
        let name = TopicName::parse(&subscription.dead_letter_topic(&self.topic.name))?;
        let letters = self.readable(&name).await?;
        let (offset, mut others, mut has_unnamed) =
            (self.original.offset.to_string(), 0_u64, false);
        // The copies for a consumer that pulls by offset are not numbered by a cursor.
        let notes = [
            (dead_letter::ORIGIN_TOPIC, self.topic.name.to_string()),
            (dead_letter::ORIGIN_SEGMENT, self.original.segment.to_string()),
            (dead_letter::ORIGIN_OFFSET, offset.clone()),
            (dead_letter::SUBSCRIPTION, subscription.name.to_string()),
        ];
        let is_copy = |seen: &DecodedMessage<'_>| {
            if seen.delivery.producer_name != cursor.dead_letter_producer {
                return !seen.delivery.producer_name.ends_with("~dlq")
                    && notes.iter().all(|(name, text)| note(seen, name) == text.as_str());
            }
            let origin = note(seen, dead_letter::ORIGIN_OFFSET);
            (others, has_unnamed) = (others + 1, has_unnamed || origin.is_empty());
            origin == offset
        };
        let letter = match self.first(&letters, self.original.publish_time_ms, is_copy).await? {
            Outcome::Found(letter) => letter,
            _ if has_unnamed => {
                return Err(unknown(&name, "has copies that do not name their origin"));
            }
            Outcome::BeginsLater if others < cursor.dead_letters => {
                return Err(unknown(&name, "no longer has all dead letters of that time"));
            }
            Outcome::Absent | Outcome::BeginsLater => return Ok(None),
        };
        let attempts = letter.record.headers.get(dead_letter::ATTEMPTS);
        let mut status = MessageStatus {
            state: MessageState::DeadLettered.into(),
            attempts: attempts.and_then(|attempts| attempts.parse().ok()),
            last_error: reason(&letter.record, dead_letter::REASON),
            dead_letters: vec![letter.position.clone()],
            ..MessageStatus::default()
        };
        status.summary = match self.replay(subscription, &letters, &letter).await {
            Ok(None) => "its dead letter was neither replayed nor discarded".to_owned(),
            Ok(Some(Outcome::Found(copy))) => {
                status.set_state(MessageState::Replayed);
                status.replayed_as = Some(copy.position);
                "its dead letter was replayed; the new copy has a state of its own".to_owned()
            }
            Ok(Some(_)) => {
                "its dead letter was removed from the list, and no replayed copy is stored"
                    .to_owned()
            }
            Err(refusal) => format!("whether it was replayed is unknown: {}", refusal.message),
        };
        Ok(Some(status))
    }

    /// None while the dead letter is on the list.
    async fn replay(
        &mut self,
        subscription: &Subscription,
        letters: &Topic,
        letter: &FoundCopy,
    ) -> Result<Option<Outcome>, Refusal> {
        let (segment, offset) = (letter.position.segment, letter.position.offset);
        let within = vec![OffsetRange { first: offset, last: offset }];
        let call = TakeOffLetters { take_off: Vec::new(), within };
        if relay::ask(&self.scan.shared.core, letters.segment(segment)?, call).await?.count > 0 {
            return Ok(None);
        }
        let id = format!("{segment}:{offset}");
        let is_copy = |seen: &DecodedMessage<'_>| {
            note(seen, dead_letter::REPLAY_LETTER) == id
                && note(seen, dead_letter::REPLAY_SUBSCRIPTION) == subscription.name.as_str()
        };
        self.first(self.topic, letter.publish_time_ms, is_copy).await.map(Some)
    }

    /// As [`Self::dead_letter`], in the queues that the extension would choose now. Their copies do not name their origin, and some
    /// may have been dropped.
    async fn routed(
        &mut self,
        subscription: &Subscription,
        cursor: &InspectedMessage,
    ) -> Result<Option<MessageStatus>, Refusal> {
        let publish_time_ms = self.original.publish_time_ms;
        let letters = DeadLetterBatch {
            topic: self.topic.name.clone(),
            subscription: subscription.clone(),
            producer: cursor.dead_letter_producer.clone(),
            letters: vec![OutgoingDeadLetter {
                number: 0,
                reason: String::new(),
                attempts: 0,
                record: self.original.record.clone(),
                schedule: Schedule::default(),
                publish_time_ms,
            }],
        };
        let extension = self.scan.shared.core.extension()?;
        let routes = extension.preview_routes(letters).await?;
        let mut status = MessageStatus {
            state: MessageState::DeadLettered.into(),
            summary: "it went to the dead-letter exchange, unless the copy is that of an identical message".to_owned(),
            ..MessageStatus::default()
        };
        let mut doubt = Refusal::request("no queue of its dead-letter exchange has a copy now");
        for (name, copies) in routes {
            let Some(expected) = copies.first().filter(|_| InboxAddress::of(&name).is_none())
            else {
                continue;
            };
            // By producer name, since a letter may be repeated under another one.
            let mut others = BTreeMap::<String, u64>::new();
            let is_copy = |seen: &DecodedMessage<'_>| {
                let producer = &seen.delivery.producer_name;
                let is_own = RoutedLetters::base_of(producer) == cursor.dead_letter_producer;
                let is_like = seen.content.as_ref().is_ok_and(|it| is_same(it, &expected.record));
                if is_own && !is_like {
                    *others.entry(producer.clone()).or_default() += 1;
                }
                is_own && is_like && seen.delivery.publish_time_ms >= publish_time_ms
            };
            let outcome = match self.readable(&name).await {
                Ok(queue) => self.first(&queue, publish_time_ms, is_copy).await,
                Err(refusal) => Err(refusal),
            };
            match outcome {
                Ok(Outcome::Found(copy)) => {
                    status.last_error = reason(&copy.record, ROUTED_REASONS[0]);
                    status.dead_letters.push(copy.position);
                }
                Ok(_) if others.values().copied().max().unwrap_or(0) >= cursor.dead_letters => {
                    return Ok(None);
                }
                Ok(_) => {}
                Err(refusal) => doubt = refusal,
            }
        }
        if status.dead_letters.is_empty() { Err(doubt) } else { Ok(Some(status)) }
    }

    /// A missing grant is no refused request, so it is not audited.
    async fn readable(&self, name: &TopicName) -> Result<Topic, Refusal> {
        let (shared, pass) = (self.scan.shared, self.scan.connection.pass());
        let (scopes, its) = (
            shared.core.authorizer.scopes(&pass.caller, Action::Consume),
            Scope::Topic(name.clone()),
        );
        if !scopes.iter().any(|scope| scope.contains(&its)) {
            return Err(Refusal::request(
                "you lack the role consume on the topic of its dead letters",
            ));
        }
        let search = SearchMessagesRequest { topic: name.to_string(), ..Default::default() };
        shared.core.authorizer.check(pass, &search)?;
        shared.core.catalog.topic(name).await
    }

    /// Finds the first copy since a time. The segment with the original's number is the likeliest, and comes first.
    async fn first(
        &mut self,
        topic: &Topic,
        since_ms: u64,
        mut is_copy: impl FnMut(&DecodedMessage<'_>) -> bool + Send,
    ) -> Result<Outcome, Refusal> {
        let (count, mut outcome) = (topic.segments.len() as u32, Outcome::Absent);
        for step in 0..count {
            let segment = (self.original.segment + step) % count;
            let mut from = From::TimeMs(since_ms.saturating_sub(CLOCK_SKEW_MS));
            let (mut first_later, mut found) = (u64::MAX, None);
            let page = loop {
                if self.budget_bytes == 0 || Instant::now() >= self.scan.deadline {
                    return Err(unknown(
                        &topic.name,
                        "was not searched to its end within the budget",
                    ));
                }
                let request = SearchMessagesRequest {
                    topic: topic.name.to_string(),
                    segment,
                    from: Some(ReadFrom { from: Some(from) }),
                    budget_bytes: self.budget_bytes.min(SCAN_BYTES_MAX),
                    ..SearchMessagesRequest::default()
                };
                let choose = |seen: &DecodedMessage<'_>| {
                    let (offset, publish_time_ms) = (seen.offset, seen.delivery.publish_time_ms);
                    if publish_time_ms >= since_ms {
                        first_later = first_later.min(offset);
                    }
                    if !is_copy(seen) {
                        return Choice::Skip;
                    }
                    let position =
                        MessagePosition { topic: request.topic.clone(), segment, offset };
                    let record = seen.content.as_ref().ok().cloned().unwrap_or_default();
                    found = Some(Box::new(FoundCopy { position, publish_time_ms, record }));
                    Choice::Stop
                };
                let page = self.scan.select(&request, choose).await?;
                self.budget_bytes = self.budget_bytes.saturating_sub(page.searched_bytes);
                if page.go_on_offset >= page.next_offset {
                    break page;
                }
                from = From::Offset(page.go_on_offset);
            };
            if let Some(copy) = found {
                return Ok(Outcome::Found(copy));
            }
            if self.scan.ends_at_transaction {
                return Err(unknown(&topic.name, "has messages behind an open transaction"));
            }
            let has_earlier = first_later.min(page.next_offset) > page.first_offset;
            if !has_earlier && (page.first_offset > 0 || topic.created_at_ms > since_ms) {
                outcome = Outcome::BeginsLater;
            }
        }
        Ok(outcome)
    }
}

fn unknown(topic: &TopicName, why: &str) -> Refusal {
    Refusal::request(format!("{topic} {why}"))
}

fn reason(record: &Record, header: &str) -> String {
    let text = record.headers.get(header).map_or("", String::as_str);
    text[..text.floor_char_boundary(REASON_BYTES_MAX)].to_owned()
}

/// Whether a routed copy is the expected one, whatever its reason.
fn is_same(copy: &Record, expected: &Record) -> bool {
    (&copy.key, &copy.value, copy.event_time_ms, copy.headers.len())
        == (&expected.key, &expected.value, expected.event_time_ms, expected.headers.len())
        && expected.headers.iter().all(|(name, value)| {
            ROUTED_REASONS.contains(&name.as_str()) || copy.headers.get(name) == Some(value)
        })
}
