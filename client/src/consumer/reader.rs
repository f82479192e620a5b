//! The reader: reads stored messages from a given position, without using or affecting any subscription.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::Stream;
use geminga_proto::{
    names::TopicName,
    v1::{ReadFrom, read_from},
};
use tokio::time::Instant;

use super::{
    Reached, Sources, Start, Trouble, Wanted, Window, random_name,
    segment_stream::{Settings, Target},
};
use crate::{
    builder::Parts,
    error::Error,
    layout::Known,
    message::{Stored, topic_name},
    record::StoredRecord,
};

/// The start position on each segment. A segment that the topic gains later is read from its first message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Position {
    /// The oldest retained message.
    #[default]
    Earliest,
    /// The first message published from now on.
    Latest,
    /// This offset, or the oldest retained one after it.
    Offset(u64),
    /// The first message published at or after this time, in milliseconds since the Unix epoch.
    TimeMs(u64),
}

impl Position {
    pub(crate) fn on_the_wire(self) -> ReadFrom {
        let from = match self {
            Self::Earliest => read_from::From::At(Start::Earliest.on_the_wire().into()),
            Self::Latest => read_from::From::At(Start::Latest.on_the_wire().into()),
            Self::Offset(offset) => read_from::From::Offset(offset),
            Self::TimeMs(time) => read_from::From::TimeMs(time),
        };
        ReadFrom { from: Some(from) }
    }
}

/// Settings of a [`Reader`].
#[derive(Clone, Debug)]
pub struct ReaderBuilder {
    parts: Parts,
    topic: String,
    from: Position,
    compacted: bool,
    filter: String,
    segments: Option<Vec<u32>>,
    window: Window,
}

impl ReaderBuilder {
    pub(crate) fn new(parts: Parts, topic: String) -> Self {
        let (from, window) = (Position::default(), Window::default());
        Self { parts, topic, from, compacted: false, filter: String::new(), segments: None, window }
    }

    /// The start position. Default: the oldest retained message.
    #[must_use]
    pub fn start(mut self, start: Position) -> Self {
        self.from = start;
        self
    }

    /// The same as [`Self::start`].
    #[must_use]
    pub fn from(self, from: Position) -> Self {
        self.start(from)
    }

    /// Reads only the latest message of each key below a segment's compaction horizon, and every message above it. Below the
    /// horizon, keys whose latest message is empty or null are omitted, as are messages without a key. A topic that was never
    /// compacted is read in full.
    #[must_use]
    pub fn compacted(mut self) -> Self {
        self.compacted = true;
        self
    }

    /// Reads only the messages for which this condition is true, such as `subject MATCHES 'order.*.eu' AND amount > 100`.
    /// [`Self::build`] fails with `INVALID_FILTER` for a syntax error, and with `INVALID_REQUEST` if the broker would ignore the filter.
    #[must_use]
    pub fn filter(mut self, filter: impl Into<String>) -> Self {
        self.filter = filter.into();
        self
    }

    /// Reads only these segments. Default: all, also those that the topic gains later.
    #[must_use]
    pub fn segments(mut self, segments: impl IntoIterator<Item = u32>) -> Self {
        self.segments = Some(segments.into_iter().collect());
        self
    }

    /// The prefetch window (credit) per segment: the amount that may be delivered before the application takes it. Clamped to
    /// between 1 and 100,000 messages, and between 64 KiB and 1 GiB. Default 20,000 messages and 8 MiB.
    #[must_use]
    pub fn window(mut self, messages: u64, bytes: u64) -> Self {
        self.window = Window::new(messages, bytes);
        self
    }

    /// Opens the streams of all segments.
    ///
    /// # Errors
    /// The server refused (an invalid name, a missing topic), or did not answer within the client's open timeout.
    pub async fn build(self) -> Result<Reader, Error> {
        let settings = Settings {
            topic: topic_name(&self.topic)?,
            target: Target::Reader {
                from: self.from.on_the_wire(),
                compacted: self.compacted,
                filter: self.filter,
            },
            name: random_name(&self.parts)?,
            replaces_worker: false,
            window: self.window,
            heartbeat: self.parts.heartbeat,
            open_by: Instant::now() + self.parts.open_timeout,
        };
        let wanted = self.segments.map_or(Wanted::All, Wanted::These);
        let mut sources = Sources::look_up(self.parts, &settings, false).await?;
        sources.open(settings, wanted).await?;
        Ok(Reader(sources))
    }
}

/// A stream of a topic's messages, each once and in segment order, even across reconnects. It never ends by itself: after the
/// newest message it waits for the next one. Messages that cannot be decoded are reported as [`Error::Damaged`], and the stream
/// continues after them. After a reconnect, a compacted reader may get only the latest message of a key where it would have got
/// several.
///
/// After a split, the new segment's messages come after those that its parent had at the split, so each key stays in order.
#[derive(Debug)]
pub struct Reader(Sources);

impl Reader {
    /// The topic it reads.
    #[must_use]
    pub fn topic(&self) -> &TopicName {
        &self.0.topic
    }

    /// The segments it reads.
    #[must_use]
    pub fn segments(&self) -> Vec<u32> {
        self.0.sources.keys().copied().collect()
    }

    /// Returns the next message as a complete record. The reader's `Stream` yields the same messages as [`Stored`]. Cancel-safe.
    pub async fn next_record(&mut self) -> Option<Result<StoredRecord, Error>> {
        poll_fn(|context| self.poll_record(context)).await.map(|item| Ok(item?))
    }

    pub(crate) fn poll_record(
        &mut self,
        context: &Context<'_>,
    ) -> Poll<Option<Result<StoredRecord, Trouble>>> {
        self.0.poll(context).map(|item| item.map(|(_, handed)| Ok(handed?.stored)))
    }

    /// The topic's last known layout.
    pub(crate) fn layout(&self) -> Arc<Known> {
        self.0.layout.get()
    }

    /// Messages below this offset of the segment came from its compacted view; 0: none did.
    #[must_use]
    pub fn compacted_to(&self, segment: u32) -> u64 {
        self.0.sources.get(&segment).map_or(0, |source| source.handover.compacted_to())
    }

    /// A segment's read position: everything below this offset was handed out, or omitted by a compacted view or a filter. `None` until the
    /// server has reported it; each call requests an update.
    #[must_use]
    pub fn read_to(&self, segment: u32) -> Option<u64> {
        let reached = self.reached(segment);
        self.ask_reached(segment);
        match reached {
            Reached::Upto(next) => Some(next),
            Reached::Unknown | Reached::NotReported => None,
        }
    }

    /// Asks the server how far it has read a segment.
    pub(crate) fn ask_reached(&self, segment: u32) {
        if let Some(source) = self.0.sources.get(&segment) {
            source.handover.ask_reached();
        }
    }

    /// This reader's progress in a segment.
    pub(crate) fn reached(&self, segment: u32) -> Reached {
        self.0.sources.get(&segment).map_or(Reached::Unknown, |source| source.handover.reached())
    }
}

impl Stream for Reader {
    type Item = Result<Stored, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = self.get_mut().poll_record(context);
        next.map(|item| item.map(|stored| Ok(stored?.into_stored())))
    }
}
