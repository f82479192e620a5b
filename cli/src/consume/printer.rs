//! Writes messages to standard output. Those that the broker is to decode are queued, so that one call decodes many.

use std::{io, mem};

use geminga_client::{Client, MessageId, Record, TopicName, schemas::DecodedRecord};

use crate::{
    Failure, Format,
    output::{self, Stream},
    record::Shown,
};

const QUEUED_MESSAGES_MAX: usize = 200;
const QUEUED_BYTES_MAX: usize = 256 * 1024;

pub(crate) struct Printer {
    format: Format,
    out: Stream,
    /// With --decode: the client, and the topic of messages that name none.
    decodes: Option<(Client, Option<TopicName>)>,
    queued: Vec<Queued>,
    queued_bytes: usize,
}

struct Queued {
    id: MessageId,
    record: Record,
    publish_time_ms: u64,
    topic: Option<TopicName>,
    attempt: Option<u32>,
    decoded: DecodedRecord,
}

impl Printer {
    /// With `decode_with`, messages that name a schema are printed as JSON. `topic` is none if each message names its own.
    pub(crate) fn new(
        format: Format,
        decode_with: Option<&Client>,
        topic: Option<&TopicName>,
    ) -> Self {
        let decodes = decode_with.map(|client| (client.clone(), topic.cloned()));
        Self { format, out: Stream::stdout(), decodes, queued: Vec::new(), queued_bytes: 0 }
    }

    /// Writes or queues a message. It is visible after [`Self::decode`] and [`Self::flush`].
    pub(crate) fn print(&mut self, message: &Shown<'_>) -> io::Result<()> {
        if self.decodes.is_none() {
            return write(self.format, message, &mut self.out);
        }
        let Shown { id, record, publish_time_ms, topic, attempt, .. } = *message;
        self.queued_bytes += record.value.as_ref().map_or(0, |value| value.len());
        let (record, topic, decoded) = (record.clone(), topic.cloned(), DecodedRecord::default());
        self.queued.push(Queued { id, record, publish_time_ms, topic, attempt, decoded });
        Ok(())
    }

    /// Whether the queue must be flushed before the next message.
    pub(crate) fn is_full(&self) -> bool {
        self.queued.len() >= QUEUED_MESSAGES_MAX || self.queued_bytes >= QUEUED_BYTES_MAX
    }

    /// Has the broker decode the queued messages.
    pub(crate) async fn decode(&mut self) -> Result<(), Failure> {
        let Some((client, usual)) = &self.decodes else { return Ok(()) };
        let mut at = 0;
        while let Some(first) = self.queued.get(at) {
            let Some(topic) = first.topic.as_ref().or(usual.as_ref()).cloned() else { break };
            let run = self.queued[at..].iter().take_while(|next| next.topic == first.topic);
            let records: Vec<Record> = run.map(|message| message.record.clone()).collect();
            for decoded in client.schemas(topic.namespace()).to_json(&topic, &records).await? {
                self.queued[at].decoded = decoded;
                at += 1;
            }
        }
        Ok(())
    }

    /// Writes the queued messages, and flushes.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.queued_bytes = 0;
        for queued in mem::take(&mut self.queued) {
            let Queued { id, publish_time_ms, attempt, .. } = queued;
            let (record, topic, decoded) =
                (&queued.record, queued.topic.as_ref(), Some(&queued.decoded));
            let message = Shown { id, record, publish_time_ms, topic, attempt, decoded };
            write(self.format, &message, &mut self.out)?;
        }
        self.out.flush()
    }

    /// Makes all messages visible.
    pub(crate) async fn show(&mut self) -> Result<(), Failure> {
        self.decode().await?;
        Ok(self.flush()?)
    }
}

/// One message: its value and a line end, or a line of JSON.
fn write(format: Format, message: &Shown<'_>, out: &mut Stream) -> io::Result<()> {
    if format != Format::Table {
        return out.element(format, message);
    }
    match message.decoded.and_then(|decoded| decoded.value.as_ref()) {
        Some(value) if value.error.is_empty() => return out.line(value.json.as_bytes()),
        Some(value) => output::note(&format!(
            "message {} does not match schema {}, and is printed as it is: {}",
            message.id, value.schema_id, value.error
        )),
        None => {}
    }
    out.line(message.record.value.as_deref().unwrap_or_default())
}
