//! Implements `Read`. A round asks all owners for the ends of their segments, and reads those with news in turn. Without a message, the
//! call waits until an end moves. All state is in the position, so a failed call has changed nothing.

mod answer;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use geminga_base::errors::Refusal;
use geminga_catalog::Topic;
use geminga_connections::listener::{ActivityName, Connection, delivered};
use geminga_core::{
    context::{SharedContext, shutting_down},
    lifecycle,
    relay::{self, ends, ends::LogEnds},
};
use geminga_ownership::SegmentLocation;
use geminga_proto::{
    Feature,
    ids::SegmentId,
    internal::v1::{
        LogRead, ReadPosition, ReaderView, read_position::Place, segment_request::ReadLog,
    },
    names::TopicName,
    reason::Reason,
    v1::{Delivery, ReadFrom, ReadRequest, ReadResponse, SubscriptionStart, read_from},
};
use geminga_subscriptions::AnswerMemory;
use prost::Message;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use self::answer::Answer;
use crate::at_most;

const WAIT_MS_MAX: u64 = 30_000;
/// The messages of a call that does not say how many.
const MESSAGES: u32 = 100;
/// Enough for the most segments that a topic can have.
const POSITION_BYTES_MAX: usize = 128 * 1024;
/// A call that has found messages reads each segment at most this often.
const PASSES_MAX: u32 = 8;
/// Even a call without a wait may spend this long on messages that it omits.
const SKIP_MAX: Duration = Duration::from_secs(2);
/// A waiting call looks for new segments this often.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The pause for a segment that has messages but gave none, as under a delivery rate, or that has lost its owner.
const RETRY_AFTER: Duration = Duration::from_millis(100);

const EARLIEST: read_from::From = read_from::From::At(SubscriptionStart::Earliest as i32);

/// A read that passed the permission check.
pub(crate) async fn read(
    core: &SharedContext,
    connection: &Connection,
    request: &ReadRequest,
) -> Result<ReadResponse, Refusal> {
    at_most("messages_max", request.messages_max as usize)?;
    if request.wait_ms > WAIT_MS_MAX {
        let message = format!("wait_ms must be at most {WAIT_MS_MAX}");
        return Err(Refusal::request(message).with("wait_ms_max", WAIT_MS_MAX));
    }
    core.require(Feature::ReadCalls).await?;
    core.check_stream(connection)?;
    let _slot = core.stream_slot(connection)?;
    let name = TopicName::parse(&request.topic)?;
    let topic = lifecycle::topic_for(core, connection, &name, false).await?;
    let reading = Box::pin(Reading::new(core, connection, request, topic)?.run());
    tokio::select! {
        biased;
        response = reading => response,
        why = core.authorizer.lapsed(connection.pass()) => Err(why),
        () = core.draining.started() => Err(shutting_down()),
    }
}

fn start_of(request: &ReadRequest) -> Result<read_from::From, Refusal> {
    match (request.offset, request.time_ms, request.latest) {
        (None, None, false) => Ok(EARLIEST),
        (Some(offset), None, false) => Ok(read_from::From::Offset(offset)),
        (None, Some(time), false) => Ok(read_from::From::TimeMs(time)),
        (None, None, true) => Ok(read_from::From::At(SubscriptionStart::Latest.into())),
        _ => Err(Refusal::request(
            "a read has one start: set only one of offset, time_ms and latest",
        )),
    }
}

/// One call.
struct Reading<'a> {
    core: &'a SharedContext,
    connection: &'a Connection,
    request: &'a ReadRequest,
    topic: Arc<Topic>,
    /// The segments that the request names.
    named: BTreeSet<u32>,
    /// The start in a segment that has no place yet.
    start: read_from::From,
    places: BTreeMap<u32, Place>,
    /// The ends of the segments when this round began.
    ends: BTreeMap<u32, LogEnds>,
    /// The segment that is read first.
    turn: u32,
    answer: Answer,
    /// The batches of the answer, and the one charge for them all. It lasts as that of a pull does.
    opened: Vec<Delivery>,
    memory: Option<AnswerMemory>,
}

impl<'a> Reading<'a> {
    fn new(
        core: &'a SharedContext,
        connection: &'a Connection,
        request: &'a ReadRequest,
        topic: Topic,
    ) -> Result<Self, Refusal> {
        let named: BTreeSet<u32> = request.segments.iter().copied().collect();
        if let Some(highest) = named.last() {
            topic.segment(*highest)?;
        }
        let (start, position) = match &request.position {
            Some(bytes) => (EARLIEST, parse_position(bytes, &topic)?),
            None => (start_of(request)?, ReadPosition::default()),
        };
        let messages_max = if request.messages_max == 0 { MESSAGES } else { request.messages_max };
        Ok(Self {
            core,
            connection,
            request,
            topic: Arc::new(topic),
            named,
            start,
            places: position.places.into_iter().map(|place| (place.segment, place)).collect(),
            ends: BTreeMap::new(),
            turn: position.turn,
            answer: Answer::new(messages_max),
            opened: Vec::new(),
            memory: None,
        })
    }

    async fn run(mut self) -> Result<ReadResponse, Refusal> {
        let began = Instant::now();
        let deadline = began + Duration::from_millis(self.request.wait_ms);
        let skip_until = deadline.max(began + SKIP_MAX);
        let mut has_moved = true;
        loop {
            self.find_ends(has_moved).await?;
            let mut passes = 1;
            while self.pass().await?
                && (self.answer.messages.is_empty() || passes < PASSES_MAX)
                && Instant::now() < skip_until
            {
                passes += 1;
            }
            if !self.answer.messages.is_empty() || Instant::now() >= deadline {
                return Ok(self.into_response());
            }
            has_moved = self.wait(deadline).await;
            if let Some(seen) = self.core.metadata_cache.topic_named(&self.topic.name)
                && seen.id == self.topic.id
                && seen.segments.len() > self.topic.segments.len()
            {
                self.topic = seen;
            }
        }
    }

    /// Gives each segment of the call its place and its ends, with one call to each owner. Unless an end `has_moved`, only those
    /// are asked that the wait has not watched.
    async fn find_ends(&mut self, has_moved: bool) -> Result<(), Refusal> {
        let mut segments = self.segments();
        self.places.retain(|segment, _| segments.binary_search(segment).is_ok());
        segments.retain(|segment| {
            has_moved || !self.ends.contains_key(segment) || self.waits_for_parent(*segment)
        });
        let mut calls = Vec::with_capacity(segments.len());
        for &segment in &segments {
            calls.push(self.topic.segment(segment).map(|id| (id, self.call(segment, 0))));
        }
        let within = Some(self.core.config.limits.unary_deadline);
        let reads = relay::ask_all(self.core, calls, within).await;
        for (segment, read) in segments.into_iter().zip(reads) {
            let LogRead { next, horizon, stable_offset, log_end, .. } = read?;
            self.places.insert(segment, Place { segment, next, horizon });
            self.ends.insert(segment, LogEnds { stable_offset, log_end });
        }
        // Everything in a later segment is newer than the reader.
        self.start = EARLIEST;
        Ok(())
    }

    /// Replaces the answer's charge by one that includes these batches. With two, a call could wait for memory that it has itself.
    async fn charge(&mut self, deliveries: &[Delivery]) -> Result<(), Refusal> {
        if deliveries.is_empty() {
            return Ok(());
        }
        self.opened.extend_from_slice(deliveries);
        drop(self.memory.take());
        let (connection, tenant) = (self.connection, self.connection.tenant());
        let memory = AnswerMemory::for_pull(self.core, connection, &tenant, &self.opened).await?;
        self.memory = Some(memory);
        Ok(())
    }

    /// Reads each segment once that has news. True if a place has moved, and the answer can take more.
    async fn pass(&mut self) -> Result<bool, Refusal> {
        let mut segments = self.segments();
        let before_turn = segments.partition_point(|segment| *segment < self.turn);
        segments.rotate_left(before_turn);
        let mut has_moved = false;
        for segment in segments {
            if !self.is_readable(segment) {
                continue;
            }
            let read = self.ask(segment, self.answer.free).await?;
            self.charge(&read.deliveries).await?;
            let activity = ActivityName::consumer(&self.topic.name, "", "");
            self.connection.client().call(activity, delivered(&read.deliveries));
            let count = self.answer.messages.len();
            let next = self.answer.add(segment, &read.deliveries).unwrap_or(read.next);
            has_moved |= next > self.places[&segment].next;
            self.places.insert(segment, Place { segment, next, horizon: read.horizon });
            if self.answer.messages.len() > count {
                self.turn = segment + 1;
            }
            if self.answer.free == 0 {
                return Ok(false);
            }
        }
        Ok(has_moved)
    }

    /// The read of a segment from its place. For 0 messages the owner only finds the offset and the ends.
    fn call(&self, segment: u32, messages_max: u32) -> ReadLog {
        let place = self.places.get(&segment);
        let from = place.map_or(self.start, |place| read_from::From::Offset(place.next));
        ReadLog {
            from: Some(ReadFrom { from: Some(from) }),
            messages_max,
            client: self.connection.pass().address.to_string(),
            reader: Some(ReaderView {
                filter: self.request.filter.clone(),
                compacted: self.request.compacted,
                horizon: place.and_then(|place| place.horizon),
            }),
            ..ReadLog::default()
        }
    }

    async fn ask(&self, segment: u32, messages_max: u32) -> Result<LogRead, Refusal> {
        let call = self.call(segment, messages_max);
        let asked = relay::ask(self.core, self.topic.segment(segment)?, call);
        match timeout(self.core.config.limits.unary_deadline, asked).await {
            Ok(read) => read,
            Err(_) => {
                let message = format!("the read of segment {segment} timed out");
                Err(Refusal::new(Reason::DeadlineExceeded, message))
            }
        }
    }

    /// Waits until another round may find messages. False if only the time has passed, and no watched end has moved.
    async fn wait(&self, deadline: Instant) -> bool {
        let mut moves = FuturesUnordered::new();
        for segment in self.segments() {
            if self.is_readable(segment) {
                sleep_until(deadline.min(Instant::now() + RETRY_AFTER)).await;
                return true;
            }
            if !self.waits_for_parent(segment) {
                let id = SegmentId { topic: self.topic.id, segment };
                moves.push(moved(self.core, id, self.ends[&segment]));
            }
        }
        timeout_at(deadline.min(Instant::now() + LOOK_EVERY), moves.next()).await.is_ok()
    }

    /// The segments of the call, in the order of their numbers.
    fn segments(&self) -> Vec<u32> {
        let all = self.topic.segment_ids().map(|id| id.segment);
        all.filter(|segment| self.named.is_empty() || self.named.contains(segment)).collect()
    }

    fn has_news(&self, segment: u32) -> bool {
        self.places[&segment].next < self.ends[&segment].stable_offset
    }

    fn is_readable(&self, segment: u32) -> bool {
        self.has_news(segment) && !self.waits_for_parent(segment)
    }

    /// Whether an ancestor that the call reads has messages left from before its split. They precede those of the same keys here.
    fn waits_for_parent(&self, mut segment: u32) -> bool {
        while let Some(split) = self.topic.range_of(segment).and_then(|range| range.split) {
            if self.places.get(&split.parent).is_some_and(|parent| parent.next < split.cut) {
                return true;
            }
            segment = split.parent;
        }
        false
    }

    fn into_response(self) -> ReadResponse {
        let at_end = !self.places.keys().any(|segment| self.has_news(*segment));
        let places = self.places.into_values().collect();
        let position = ReadPosition { topic: self.topic.id.0, places, turn: self.turn };
        let position = position.encode_to_vec().into();
        ReadResponse { messages: self.answer.messages, position, at_end }
    }
}

fn parse_position(bytes: &[u8], topic: &Topic) -> Result<ReadPosition, Refusal> {
    let decoded = (bytes.len() <= POSITION_BYTES_MAX).then(|| ReadPosition::decode(bytes).ok());
    let Some(position) = decoded.flatten().filter(|position| !position.places.is_empty()) else {
        return Err(Refusal::request("position is invalid: use that of a response unchanged"));
    };
    if position.topic != topic.id.0 {
        let message = format!(
            "the position is not of the present topic {}, but of a deleted or another one: start reading again",
            topic.name
        );
        return Err(Refusal::new(Reason::TopicNotFound, message));
    }
    Ok(position)
}

/// Resolves when an end of the segment may be beyond `seen`, or it may have another owner.
async fn moved(core: &SharedContext, id: SegmentId, seen: LogEnds) {
    match Box::pin(core.ownership.find(id)).await {
        Ok(SegmentLocation::Here(segment)) => {
            if !ends::moved(&segment, seen).await {
                sleep(RETRY_AFTER).await;
            }
        }
        Ok(SegmentLocation::Elsewhere(owner)) => {
            ends::watch_owner(core, &owner.address, id).moved(seen).await;
        }
        Err(_) => sleep(RETRY_AFTER).await,
    }
}
