//! Searches the topics of a namespace that the caller may consume, in the order of their names. Each call does a bounded part of the
//! work, and its page token holds the position, so that any broker can continue.

use std::{collections::VecDeque, fmt, sync::Arc};

use geminga_auth::{AuthenticatedCaller, RequiresPermissions};
use geminga_base::errors::Refusal;
use geminga_catalog::Topic;
use geminga_connections::listener::Connection;
use geminga_core::context::{BrokerContext, SharedContext};
use geminga_messages::DecodedMessage;
use geminga_proto::{
    SCHEDULED_SEGMENT,
    access::{Action, Scope},
    admin::v1::{
        FindMessagesRequest, FindMessagesResponse, MatchedMessage, SearchGap, SearchMessagesRequest,
    },
    names::{NamespaceName, TopicName},
    reason::Reason,
    v1::{ReadFrom, read_from::From},
};
use prost::Message;
use tokio::{task::yield_now, time::Instant};

use crate::{
    Inspector,
    filter::Filter,
    search::{ANSWER_BYTES_MAX, Choice, Scan, TIME_MAX, within},
};

/// The topics that are copied from the cache at a time.
const TOPICS_AT_ONCE: usize = 200;
const GAPS_MAX: usize = 100;

/// A request with the scopes in which its caller may read messages.
#[derive(Debug)]
pub(crate) struct FindCall {
    request: FindMessagesRequest,
    scopes: Vec<Scope>,
}

impl FindCall {
    pub(crate) fn new(
        context: &BrokerContext,
        caller: &AuthenticatedCaller,
        request: FindMessagesRequest,
    ) -> Self {
        let mut scopes = context.authorizer.scopes(caller, Action::Consume);
        scopes.retain(|scope| match scope {
            Scope::Subscription(..) => false,
            Scope::Topic(_) => !context.authorizer.hides(caller, Action::Consume, scope),
            _ => true,
        });
        Self { request, scopes }
    }
}

impl RequiresPermissions for FindCall {
    /// A grant on any topics of the namespace is enough. Each topic is checked, and audited, when it is searched.
    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        let whole = match self.request.topic.as_str() {
            "" => Scope::Namespace(NamespaceName::parse(&self.request.namespace)?),
            topic => Scope::Topic(TopicName::parse(topic)?),
        };
        let part = self.scopes.iter().find(|scope| whole.contains(scope)).cloned();
        Ok(vec![(Action::Consume, part.unwrap_or(whole))])
    }
}

/// The place at which a search continues. Its text is the page token.
#[derive(Debug)]
struct Position {
    topic: TopicName,
    segment: u32,
    /// The next offset, and the segment's end when its search began, so that producers cannot keep the search going.
    offsets: Option<(u64, u64)>,
}

impl Position {
    /// Scheduled messages come first, so that one which comes due during the search is not missed.
    fn start(shared: &BrokerContext, topic: TopicName) -> Self {
        let cache = &shared.metadata_cache;
        let has_scheduled =
            cache.topic_named(&topic).is_some_and(|it| cache.has_scheduled_log(it.id));
        Self { topic, segment: if has_scheduled { SCHEDULED_SEGMENT } else { 0 }, offsets: None }
    }

    fn parse(token: &str) -> Option<Self> {
        let mut parts = token.splitn(4, ':');
        let (topic, segment) = (TopicName::parse(parts.next()?).ok()?, parts.next()?.parse().ok()?);
        let offsets = match parts.next() {
            Some(next) => Some((next.parse().ok()?, parts.next()?.parse().ok()?)),
            None => None,
        };
        Some(Self { topic, segment, offsets })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.topic, self.segment)?;
        self.offsets.map_or(Ok(()), |(next, end)| write!(f, ":{next}:{end}"))
    }
}

/// The names of the topics to search, from the metadata cache.
struct TopicNames<'a> {
    shared: &'a SharedContext,
    namespace: &'a NamespaceName,
    caller: &'a AuthenticatedCaller,
    scopes: &'a [Scope],
    after: Option<TopicName>,
    ready: VecDeque<TopicName>,
}

impl TopicNames<'_> {
    async fn next(&mut self) -> Option<TopicName> {
        while self.ready.is_empty() {
            yield_now().await;
            let cache = &self.shared.metadata_cache;
            let topics = cache.topics_of(self.namespace, self.after.as_ref(), TOPICS_AT_ONCE);
            self.after = Some(topics.last()?.name.clone());
            for topic in topics {
                let its = Scope::Topic(topic.name.clone());
                if self.scopes.iter().any(|scope| scope.contains(&its))
                    && !self.shared.authorizer.hides(self.caller, Action::Consume, &its)
                {
                    self.ready.push_back(topic.name.clone());
                }
            }
        }
        self.ready.pop_front()
    }
}

pub(crate) async fn find(
    shared: &Arc<Inspector>,
    connection: &Connection,
    FindCall { request, scopes }: FindCall,
) -> Result<FindMessagesResponse, Refusal> {
    let mut search = Search::new(shared, connection, &request)?;
    let namespace = &NamespaceName::parse(&request.namespace)?;
    let is_whole = request.topic.is_empty();
    if is_whole && shared.core.metadata_cache.topics_in(namespace).is_none() {
        let message = "this broker has not read the list of topics yet; try again";
        return Err(Refusal::new(Reason::MetadataUnavailable, message));
    }
    let mut names = TopicNames {
        shared: &shared.core,
        namespace,
        caller: &connection.pass().caller,
        scopes: &scopes,
        after: None,
        ready: VecDeque::new(),
    };
    let mut at = if !request.page_token.is_empty() {
        Position::parse(&request.page_token).ok_or_else(|| {
            Refusal::request("page_token is not the next_page_token of an earlier call")
        })?
    } else if is_whole {
        shared.core.catalog.namespace(namespace).await?;
        let Some(first) = names.next().await else { return Ok(search.found) };
        search.found.topics = 1;
        while names.next().await.is_some() {
            search.found.topics += 1;
        }
        Position::start(&shared.core, first)
    } else {
        search.found.topics = 1;
        Position::start(&shared.core, TopicName::parse(&request.topic)?)
    };
    if at.topic.namespace() != namespace {
        return Err(Refusal::request(format!(
            "topic {} is not in namespace {namespace}",
            at.topic
        )));
    }
    names.after = Some(at.topic.clone());
    loop {
        search.conditions.topic = at.topic.to_string();
        shared.core.authorizer.check(connection.pass(), &search.conditions)?;
        let is_done = match shared.core.catalog.topic(&at.topic).await {
            Ok(topic) => search.topic(&topic, &mut at).await,
            Err(refusal) if is_whole && refusal.reason == Reason::TopicNotFound => true,
            Err(refusal) => return Err(refusal),
        };
        if is_done {
            search.found.searched_topics += 1;
            let next = if is_whole { names.next().await } else { None };
            let Some(next) = next else { return Ok(search.found) };
            at = Position::start(&shared.core, next);
        }
        if search.is_spent() {
            return Ok(FindMessagesResponse { next_page_token: at.to_string(), ..search.found });
        }
    }
}

/// One call's search.
struct Search<'a> {
    scan: Scan<'a>,
    /// Its limits are those that are left.
    conditions: SearchMessagesRequest,
    trace_id: Option<u128>,
    since_ms: Option<u64>,
    until_ms: u64,
    found: FindMessagesResponse,
}

impl<'a> Search<'a> {
    fn new(
        shared: &'a Arc<Inspector>,
        connection: &'a Connection,
        request: &FindMessagesRequest,
    ) -> Result<Self, Refusal> {
        let conditions = SearchMessagesRequest {
            key: request.key.clone(),
            header: request.header.clone(),
            header_value: request.header_value.clone(),
            text: request.text.clone(),
            messages_max: within("messages_max", request.messages_max.into(), 50, 200)? as u32,
            budget_bytes: within("budget_bytes", request.budget_bytes, 8 << 20, 64 << 20)?,
            ..SearchMessagesRequest::default()
        };
        let trace_id = trace_id(request.trace_id.trim());
        if trace_id.is_none() && !request.trace_id.is_empty() {
            let message = "a trace id has 32 hexadecimal digits; a whole traceparent works too";
            return Err(Refusal::request(message));
        }
        if Filter::new(&conditions).map_err(Refusal::request)?.takes_all() && trace_id.is_none() {
            return Err(Refusal::request("give a key, a header, a trace id or a text to find"));
        }
        let (since_ms, until_ms) = (request.since_ms, request.until_ms.unwrap_or(u64::MAX));
        if since_ms.unwrap_or(0) > until_ms {
            return Err(Refusal::request("the time range ends before it begins"));
        }
        let (scan, found) =
            (Scan::new(shared, connection, TIME_MAX), FindMessagesResponse::default());
        Ok(Self { scan, conditions, trace_id, since_ms, until_ms, found })
    }

    fn is_spent(&self) -> bool {
        self.conditions.messages_max == 0
            || self.conditions.budget_bytes == 0
            || self.found.gaps.len() >= GAPS_MAX
            || self.found.encoded_len() >= ANSWER_BYTES_MAX / 2
            || Instant::now() >= self.scan.deadline
    }

    /// Advances the position by at least one step. Returns whether the topic is finished.
    async fn topic(&mut self, topic: &Topic, at: &mut Position) -> bool {
        let exists = |segment: u32| segment == SCHEDULED_SEGMENT || topic.segment(segment).is_ok();
        while exists(at.segment) {
            at.offsets = self.segment(at).await;
            at.segment = at.segment.wrapping_add(u32::from(at.offsets.is_none()));
            if self.is_spent() {
                break;
            }
        }
        !exists(at.segment)
    }

    /// Searches a part of a segment, and returns the offsets that remain.
    async fn segment(&mut self, at: &Position) -> Option<(u64, u64)> {
        let (from, end) = match at.offsets {
            Some((next, end)) => (From::Offset(next), end),
            None => (self.since_ms.map_or(From::Offset(0), From::TimeMs), u64::MAX),
        };
        self.conditions.segment = at.segment;
        self.conditions.from = Some(ReadFrom { from: Some(from) });
        let (trace, until_ms, mut undecodable) = (self.trace_id, self.until_ms, 0_u64);
        let choose = |seen: &DecodedMessage<'_>| {
            if seen.offset >= end || seen.delivery.publish_time_ms >= until_ms {
                return Choice::Stop;
            }
            undecodable += u64::from(seen.content.is_err());
            if trace.is_none_or(|id| is_in_trace(seen, id)) { Choice::Test } else { Choice::Skip }
        };
        let page = match self.scan.select(&self.conditions, choose).await {
            Ok(page) => page,
            Err(refusal) => {
                self.note_gap(at, refusal.message);
                return None;
            }
        };
        if undecodable > 0 {
            self.note_gap(at, format!("encrypted or damaged messages: {undecodable}"));
        }
        let (left, found) = (&mut self.conditions, &mut self.found);
        left.messages_max -= page.messages.len() as u32;
        left.budget_bytes = left.budget_bytes.saturating_sub(page.searched_bytes);
        found.searched_messages += page.searched_messages;
        found.searched_bytes += page.searched_bytes;
        for message in page.messages {
            let (topic, message) = (left.topic.clone(), Some(message));
            found.messages.push(MatchedMessage { topic, segment: at.segment, message });
        }
        let end = end.min(page.next_offset);
        if page.go_on_offset < end {
            if from == From::Offset(page.go_on_offset) {
                self.note_gap(
                    at,
                    format!("nothing could be read from offset {} on", page.go_on_offset),
                );
                return None;
            }
            return Some((page.go_on_offset, end));
        }
        if self.scan.ends_at_transaction {
            self.note_gap(
                at,
                format!("an open transaction hides the messages from offset {end} on"),
            );
        }
        None
    }

    fn note_gap(&mut self, at: &Position, cause: String) {
        self.found.gaps.push(SearchGap { topic: at.topic.to_string(), segment: at.segment, cause });
    }
}

/// The id that this text is, or that it has as a W3C `traceparent`.
fn trace_id(text: &str) -> Option<u128> {
    let id = text.split('-').nth(1).unwrap_or(text);
    u128::from_str_radix(id, 16).ok().filter(|_| id.len() == 32)
}

/// A message's own trace counts. The trace of its batch stands in if it has none.
fn is_in_trace(seen: &DecodedMessage<'_>, id: u128) -> bool {
    let own = seen.content.as_ref().ok().and_then(|record| record.headers.get("traceparent"));
    trace_id(own.unwrap_or(&seen.delivery.traceparent)) == Some(id)
}
