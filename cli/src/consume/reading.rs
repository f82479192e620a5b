//! `geminga consume` without `-s`: the messages of a topic without a subscription.

use std::{collections::BTreeMap, time::Duration};

use futures::FutureExt;
use geminga_client::{Client, MessageId, Position, Reader, topic_name};
use tokio::{signal::ctrl_c, time::timeout};

use super::{ConsumeArgs, Printer, pipe::Pipe};
use crate::{Failure, Format, output, record::Shown};

/// The interval at which an idle reader asks the server for its read position.
const ASK_EVERY: Duration = Duration::from_millis(50);

/// Prints messages until enough are printed, the end is reached, nothing came for long, or the user stops it.
pub(super) async fn run(
    args: &ConsumeArgs,
    topic: &str,
    client: &Client,
    format: Format,
) -> Result<(), Failure> {
    let from = args.from.unwrap_or_default();
    crate::args::check_offset(client, topic, None, from).await?;
    let mut builder = client.reader(topic).from(from);
    if args.compacted {
        builder = builder.compacted();
    }
    if let Some(filter) = &args.filter {
        builder = builder.filter(filter);
    }
    if let Some(segments) = &args.segments {
        builder = builder.segments(segments.iter().copied());
    }
    let mut reader = builder.build().await?;
    let mut ends = match args.exit_when_empty {
        true => Some(Ends::of(client, topic, &reader).await?),
        false => None,
    };
    let name = topic_name(topic)?;
    if !args.reader && ends.is_none() && args.count.is_none() && args.idle_timeout.is_none() {
        output::note(&format!("reading {name} without a subscription, until you press Ctrl-C"));
    }
    let mut out = Printer::new(format, args.decode.then_some(client), Some(&name));
    let (pipe, mut count) = (Pipe::of_stdout(None), 0);
    let idle_max = args.idle_timeout.as_ref().map_or(Duration::MAX, |period| period.0);
    let mut idle = Duration::ZERO;
    let mut interrupted = std::pin::pin!(ctrl_c());
    while count < args.count.unwrap_or(u64::MAX) {
        let item = match reader.next_record().now_or_never() {
            Some(item) => item,
            None if ends.as_mut().is_some_and(|ends| ends.reached(&reader)) => break,
            None => {
                out.show().await?;
                let left = idle_max.saturating_sub(idle);
                let pause = if ends.is_some() { left.min(ASK_EVERY) } else { left };
                tokio::select! {
                    biased;
                    _ = &mut interrupted => break,
                    () = pipe.left() => break,
                    item = timeout(pause, reader.next_record()) => match item {
                        Ok(item) => item,
                        Err(_) if pause == left => break,
                        Err(_) => {
                            idle += pause;
                            continue;
                        }
                    },
                }
            }
        };
        if out.is_full() || matches!(item, Some(Err(_))) {
            out.show().await?;
        }
        let Some(stored) = item.transpose()? else { break };
        out.print(&Shown { topic: args.names_topic.then_some(&name), ..Shown::from(&stored) })?;
        (count, idle) = (count + 1, Duration::ZERO);
        if let Some(ends) = &mut ends {
            ends.saw(stored.id);
        }
    }
    out.show().await?;
    output::note(&format!("read {}", output::messages(count)));
    Ok(())
}

/// The end offset of each segment when reading began. A segment is removed once it has been read that far.
struct Ends(BTreeMap<u32, u64>);

impl Ends {
    async fn of(client: &Client, topic: &str, reader: &Reader) -> Result<Self, Failure> {
        let mut ends = BTreeMap::new();
        for segment in reader.segments() {
            let found = client.peek(topic, segment, Position::Latest, 1).await?;
            ends.insert(segment, found.next_offset);
        }
        Ok(Self(ends))
    }

    fn saw(&mut self, id: MessageId) {
        if self.0.get(&id.segment).is_some_and(|end| id.offset + 1 >= *end) {
            self.0.remove(&id.segment);
        }
    }

    /// Whether everything is read. A compacted view or a filter may leave the last messages out, so the server says how far it has read.
    fn reached(&mut self, reader: &Reader) -> bool {
        self.0.retain(|segment, end| reader.read_to(*segment).is_none_or(|next| next < *end));
        self.0.is_empty()
    }
}
