//! The table view: the latest value of each key of a topic. A reader loads the existing messages, then follows every change.
//!
//! Compacted segments are read from their compacted view, which is shorter and yields the same table: an omitted message is either
//! superseded by a later one with its key, or deleted. Because a view may omit its last messages, the reader asks the server for
//! its read position to know when the table is complete.

use std::{collections::BTreeMap, future::poll_fn, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use geminga_proto::{names::TopicName, reason::Reason};
use tokio::time::{Instant, timeout};

use crate::{
    builder::Client,
    consumer::{Position, Reached, Reader, Trouble},
    damage::Damage,
    error::Error,
    layout::Known,
    message::{MessageId, Stored},
    record::StoredRecord,
};

/// The default limit on a table's keys.
const KEYS_MAX: usize = 10_000_000;
/// A loading table fails after receiving nothing for this long.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The most damaged ranges that a table lists; with more it fails.
const DAMAGES_MAX: usize = 1_000;
/// The table of a grown topic remembers at least this many removals, and at most twice as many.
const REMOVALS_KEPT: usize = 500_000;
/// While no message arrives, the server is asked for its read position this often.
const ASK_EVERY: Duration = Duration::from_millis(50);
/// The server's names for Kafka producers begin with this. No client can choose a name with a colon.
const KAFKA_PRODUCER: &str = "session:kafka:";

/// Settings of a [`Table`].
#[derive(Clone, Debug)]
pub struct TableBuilder {
    client: Client,
    topic: String,
    keys_max: usize,
}

impl TableBuilder {
    pub(crate) fn new(client: Client, topic: String) -> Self {
        Self { client, topic, keys_max: KEYS_MAX }
    }

    /// The maximum number of keys. Beyond it the table fails, because an incomplete table would give wrong answers. Default 10
    /// million.
    #[must_use]
    pub fn keys_max(mut self, keys: usize) -> Self {
        self.keys_max = keys;
        self
    }

    /// Reads everything that is in the topic now.
    ///
    /// # Errors
    /// The server refused, did not answer, or sent nothing for a minute although more messages exist. Also fails with too many
    /// keys, or with more than a thousand ranges that cannot be decoded.
    pub async fn build(self) -> Result<Table, Error> {
        match self.read(true).await? {
            Some(table) => Ok(table),
            // The server cannot report when a compacted reader is complete, so the whole log is read, up to its last offset.
            None => self.read(false).await?.ok_or(Error::Closed),
        }
    }

    /// Reads the current table; none if the server does not report the position that shows when everything was read.
    async fn read(&self, compacted: bool) -> Result<Option<Table>, Error> {
        let reader = self.client.reader(&self.topic).from(Position::Earliest);
        let reader = if compacted { reader.compacted() } else { reader };
        let reader = reader.build().await?;
        let mut missing = BTreeMap::new();
        for segment in reader.segments() {
            let ends = self.client.peek(&self.topic, segment, Position::Earliest, 1).await?;
            let end = End { offset: ends.next_offset, kept: ends.first_offset < ends.next_offset };
            missing.insert(segment, end);
        }
        let latest = Latest::new(self.keys_max);
        let mut table = Table { reader, latest, damaged: Vec::new() };
        let mut heard_at = Instant::now();
        loop {
            let reader = &table.reader;
            missing.retain(|segment, end| !end.is_reached(reader, *segment));
            if missing.is_empty() {
                return Ok(Some(table));
            }
            let unknowable = |segment| {
                reader.compacted_to(segment) > 0 && reader.reached(segment) == Reached::NotReported
            };
            if missing.keys().any(|segment| unknowable(*segment)) {
                return Ok(None);
            }
            match timeout(ASK_EVERY, next_or_end(&mut table.reader, &missing)).await {
                Ok(None) => {}
                Ok(Some(read)) => {
                    heard_at = Instant::now();
                    let (segment, last) = match read.ok_or(Error::Closed)? {
                        Ok(stored) => {
                            table.take_in(&stored)?;
                            (stored.id.segment, stored.id.offset)
                        }
                        Err(Trouble::Damage(damage)) => {
                            let place = (damage.segment, damage.last);
                            table.pass_by(damage)?;
                            place
                        }
                        Err(Trouble::End(error)) => return Err(error),
                    };
                    if missing.get(&segment).is_some_and(|end| last + 1 >= end.offset) {
                        missing.remove(&segment);
                    }
                }
                Err(_) if heard_at.elapsed() >= SILENCE_MAX => {
                    let words = "the topic was not read to its end: nothing comes; an open transaction may hold it up (geminga txn ls)";
                    return Err(Error::Unavailable(words.into()));
                }
                Err(_) => missing.keys().for_each(|segment| table.reader.ask_reached(*segment)),
            }
        }
    }
}

/// A segment's end offset when the table started loading.
#[derive(Clone, Copy, Debug)]
struct End {
    offset: u64,
    /// Whether its log has messages, beside what its compacted view may have.
    kept: bool,
}

impl End {
    /// Whether everything below the end is read, according to the server. The arrival of the last message shows that too.
    fn is_reached(self, reader: &Reader, segment: u32) -> bool {
        self.offset == 0
            || match reader.reached(segment) {
                Reached::Upto(next) => next >= self.offset,
                Reached::NotReported => !self.kept && reader.compacted_to(segment) == 0,
                Reached::Unknown => false,
            }
    }
}

/// The next message, or nothing as soon as a segment's end is reached. Cancel-safe.
async fn next_or_end(
    reader: &mut Reader,
    missing: &BTreeMap<u32, End>,
) -> Option<Option<Result<StoredRecord, Trouble>>> {
    poll_fn(|context| match reader.poll_record(context) {
        Poll::Ready(item) => Poll::Ready(Some(item)),
        Poll::Pending if missing.iter().any(|(segment, end)| end.is_reached(reader, *segment)) => {
            Poll::Ready(None)
        }
        Poll::Pending => Poll::Pending,
    })
    .await
}

/// The latest value of each key. Messages without a key are skipped. A null value removes its key, and so does an empty one unless
/// a Kafka producer wrote it.
///
/// Within a segment, the message with the higher offset is the later one. The child of a split is later than its parent up to
/// the cut. Across other segments, it is the one with the later publish time.
#[derive(Debug)]
pub struct Table {
    reader: Reader,
    latest: Latest,
    damaged: Vec<Damage>,
}

/// One change of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Update {
    /// The key has this value now.
    Put(Stored),
    /// The key is gone.
    Removed(Bytes),
}

impl Table {
    /// The latest message of this key.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&Stored> {
        self.latest.entries.get(key)
    }

    /// All keys with their latest messages, in the order of the keys.
    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &Stored)> {
        self.latest.entries.iter()
    }

    /// The number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.latest.entries.len()
    }

    /// Whether there is no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.latest.entries.is_empty()
    }

    /// The table's topic.
    #[must_use]
    pub fn topic(&self) -> &TopicName {
        self.reader.topic()
    }

    /// The messages that could not be decoded, in the order in which they were found. Their keys keep their earlier values.
    #[must_use]
    pub fn damaged(&self) -> &[Damage] {
        &self.damaged
    }

    fn take_in(&mut self, stored: &StoredRecord) -> Result<Option<Update>, Error> {
        let (is_removal, stored) = (is_tombstone(stored), stored.to_stored());
        self.latest.layout = self.reader.layout();
        if !is_removal {
            return self.latest.put(stored);
        }
        if self.latest.layout.table.has_grown() {
            self.latest.remember_removal(&stored);
        }
        Ok(self.latest.remove(&stored))
    }

    fn pass_by(&mut self, damage: Damage) -> Result<(), Error> {
        if self.damaged.len() >= DAMAGES_MAX {
            return Err(damage.into());
        }
        self.damaged.push(damage);
        Ok(())
    }

    /// Waits for the next change and applies it. Cancel-safe.
    ///
    /// # Errors
    /// [`Error::Damaged`] for messages that cannot be decoded; the next call continues after them. After any other reader error, or
    /// too many keys, the table stops updating.
    pub async fn next_update(&mut self) -> Result<Update, Error> {
        loop {
            let next = poll_fn(|context| self.reader.poll_record(context)).await;
            let stored = match next.ok_or(Error::Closed)? {
                Ok(stored) => stored,
                Err(Trouble::Damage(damage)) => {
                    self.pass_by(damage.clone())?;
                    return Err(damage.into());
                }
                Err(Trouble::End(error)) => return Err(error),
            };
            if let Some(update) = self.take_in(&stored)? {
                return Ok(update);
            }
        }
    }
}

/// An empty value means what it means in its producer's protocol: native and Pulsar producers delete with it, and Kafka's do not.
fn is_tombstone(stored: &StoredRecord) -> bool {
    let is_kafka = stored.producer.starts_with(KAFKA_PRODUCER);
    stored.record.value.as_ref().is_none_or(|value| value.is_empty() && !is_kafka)
}

/// The table itself. Pure.
#[derive(Debug)]
struct Latest {
    entries: BTreeMap<Bytes, Stored>,
    keys_max: usize,
    /// The newer and the older removals. A key's value on its former segment may be read after its removal.
    removals: [BTreeMap<Bytes, When>; 2],
    layout: Arc<Known>,
}

/// A message's position, and the time at which the server accepted it.
type When = (MessageId, u64);

fn when(stored: &Stored) -> When {
    (stored.id, stored.publish_time_ms)
}

impl Latest {
    fn new(keys_max: usize) -> Self {
        Self {
            entries: BTreeMap::new(),
            keys_max,
            removals: Default::default(),
            layout: Arc::default(),
        }
    }

    /// Remembers a removal, so that earlier values of its key are ignored.
    fn remember_removal(&mut self, removal: &Stored) {
        let Some(key) = &removal.key else { return };
        if self.is_removed_later(key, removal) {
            return;
        }
        let [newer, older] = &mut self.removals;
        if newer.len() >= REMOVALS_KEPT {
            *older = std::mem::take(newer);
        }
        // A copy: the key itself would keep its whole batch in memory.
        newer.insert(Bytes::copy_from_slice(key), when(removal));
    }

    fn is_removed_later(&self, key: &[u8], stored: &Stored) -> bool {
        let last = self.removals.iter().find_map(|removals| removals.get(key));
        last.is_some_and(|removal| self.is_later(*removal, when(stored)))
    }

    /// Applies a tombstone, and returns the change, if any.
    fn remove(&mut self, removal: &Stored) -> Option<Update> {
        let key = removal.key.as_ref()?;
        if self.is_later(when(self.entries.get(key)?), when(removal)) {
            return None;
        }
        self.entries.remove(key).map(|_| Update::Removed(key.clone()))
    }

    /// Applies a value, and returns the change, if any.
    fn put(&mut self, stored: Stored) -> Result<Option<Update>, Error> {
        let Some(key) = stored.key.clone() else { return Ok(None) };
        let before = self.entries.get(&key);
        if before.is_some_and(|before| self.is_later(when(before), when(&stored))) {
            return Ok(None);
        }
        if self.is_removed_later(&key, &stored) {
            return Ok(None);
        }
        if before.is_none() && self.entries.len() >= self.keys_max {
            let words = format!("the topic has more than {} keys", self.keys_max);
            return Err(Error::refused(Reason::InvalidRequest, words));
        }
        self.entries.insert(key, stored.clone());
        Ok(Some(Update::Put(stored)))
    }

    /// Whether `one` is later than `other`, of the same key. The brokers' clocks decide only where the logs do not.
    fn is_later(&self, (one, one_ms): When, (other, other_ms): When) -> bool {
        if one.segment == other.segment {
            return one.offset > other.offset;
        }
        let table = &self.layout.table;
        table.precedes(other, one.segment)
            || (!table.precedes(one, other.segment)
                && (one_ms, one.segment) > (other_ms, other.segment))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn stored(segment: u32, offset: u64, key: Option<u8>, value: &str) -> Stored {
        Stored {
            id: MessageId { segment, offset },
            key: key.map(|key| Bytes::from(vec![key])),
            value: value.to_owned().into(),
            headers: BTreeMap::new(),
            event_time_ms: None,
            publish_time_ms: offset,
            producer: "p".into(),
        }
    }

    proptest! {
        /// Segments are read in any order against each other; the table is the same.
        #[test]
        fn the_latest_of_each_key_stays_however_segments_are_interleaved(
            log in prop::collection::vec((0u8..5, 0u32..3, "[a-c]?"), 1..60),
            order in prop::collection::vec(0u32..3, 0..120),
        ) {
            let mut segments: [Vec<Stored>; 3] = Default::default();
            let mut model = BTreeMap::new();
            for (time, (key, segment, value)) in (0u64..).zip(log) {
                let message = stored(segment, time, Some(key), &value);
                model.insert(Bytes::from(vec![key]), message.clone());
                segments[segment as usize].push(message);
            }
            model.retain(|_, message| !message.value.is_empty());
            let mut read = segments.map(Vec::into_iter);
            let mut latest = Latest::new(100);
            for segment in order.into_iter().chain([0, 1, 2].repeat(60)) {
                if let Some(message) = read[segment as usize].next() {
                    if message.value.is_empty() {
                        latest.remember_removal(&message);
                        latest.remove(&message);
                    } else {
                        latest.put(message).expect("few keys");
                    }
                }
            }
            prop_assert_eq!(latest.entries, model);
        }
    }

    #[test]
    fn a_tombstone_removes_its_key_and_the_limit_is_an_error() {
        let mut latest = Latest::new(1);
        assert_eq!(latest.put(stored(0, 0, None, "x")), Ok(None));
        assert!(matches!(latest.put(stored(0, 1, Some(1), "x")), Ok(Some(Update::Put(_)))));
        assert!(latest.put(stored(0, 2, Some(2), "x")).is_err());
        let removed = latest.remove(&stored(0, 3, Some(1), ""));
        assert_eq!(removed, Some(Update::Removed(Bytes::from_static(&[1]))));
        assert_eq!(latest.remove(&stored(0, 4, Some(1), "")), None);
    }
}
