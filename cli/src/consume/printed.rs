//! Prints messages. Each is written, flushed and read from the pipe before it is settled.

use std::{collections::BTreeMap, io, time::Duration};

use geminga_client::{Error, Received, SubscriptionType, TopicName};
use tokio::signal::ctrl_c;

use super::{
    ConsumeArgs, Printer, Then,
    pipe::{Flushed, Pipe},
};
use crate::{Failure, output, record::Shown};

/// Messages written before they are settled, at most.
const SETTLE_EVERY: usize = 1_000;
/// The first messages go one by one into a pipe, so that `head -3` takes exactly three from the subscription. A reader that takes
/// more than this many probably reads all.
const ONE_BY_ONE: u64 = 1_000;
/// The time that a self-terminating command waits for a reader that reads nothing, since the reader may be waiting for the command
/// to end.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The next item from a source.
pub(super) enum Next {
    /// A message, with its topic if there are several.
    Message(Box<Received>, Option<TopicName>),
    /// Nothing to print; the source goes on.
    Nothing,
    Failed(Failure),
    End,
}

/// A source of messages.
pub(super) trait Source {
    /// The next message, if it is there already.
    fn ready(&mut self) -> Option<Next>;
    /// Waits for the next message, or for a reason to stop; `count` messages were printed. Cancel-safe.
    async fn wait(&mut self, count: u64) -> Result<Next, Failure>;
    /// Refuses a topic whose messages may not be settled.
    async fn admit(&mut self, _topic: &TopicName) -> Result<(), Failure> {
        Ok(())
    }
    /// Returns when everything settled is confirmed.
    async fn close(self) -> Result<(), Error>;
}

/// Prints and settles until enough is printed, nothing more comes, the user stops it, or the reader has left.
pub(super) async fn print_all(
    mut source: impl Source,
    mut printed: Printed<'_>,
) -> Result<(), Failure> {
    let done = printed.print_from(&mut source).await;
    // Printed and settled messages are confirmed even if printing failed in the end.
    let closed = source.close().await;
    done?;
    closed?;
    output::note(&printed.words());
    Ok(())
}

pub(super) struct Printed<'a> {
    args: &'a ConsumeArgs,
    /// Whether order holds; then the last message of each segment accepts those before it.
    ordered: bool,
    out: Printer,
    pipe: Pipe,
    /// Messages that are written and not settled.
    waiting: Vec<Received>,
    /// Messages that are settled, or stay in the backlog on purpose.
    count: u64,
    /// Whether the reader of standard output has left.
    left: bool,
}

impl<'a> Printed<'a> {
    /// `kind`: the subscription's type; none with several topics, which have no order among them.
    pub(super) fn new(args: &'a ConsumeArgs, out: Printer, kind: Option<SubscriptionType>) -> Self {
        let ordered = [SubscriptionType::Exclusive, SubscriptionType::Failover];
        let ends = args.count.is_some() || args.exit_when_empty || args.idle_timeout.is_some();
        Self {
            args,
            ordered: kind.is_some_and(|kind| ordered.contains(&kind)),
            out,
            pipe: Pipe::of_stdout(ends.then_some(TIMEOUT)),
            waiting: Vec::new(),
            count: 0,
            left: false,
        }
    }

    async fn print_from(&mut self, source: &mut impl Source) -> Result<(), Failure> {
        let mut interrupted = std::pin::pin!(ctrl_c());
        while self.count() < self.args.count.unwrap_or(u64::MAX) {
            let next = match source.ready() {
                Some(next) => next,
                None => {
                    // No message is waiting: show and settle what was printed, then wait.
                    if !self.settle().await? {
                        return Ok(());
                    }
                    tokio::select! {
                        biased;
                        _ = &mut interrupted => Next::End,
                        () = self.pipe.left() => Next::End,
                        next = source.wait(self.count()) => next?,
                    }
                }
            };
            match next {
                Next::Message(received, topic) => {
                    if let Some(topic) = &topic
                        && let Err(refusal) = source.admit(topic).await
                    {
                        self.settle().await?;
                        return Err(refusal);
                    }
                    if !self.add(*received, topic).await? {
                        return Ok(());
                    }
                }
                Next::Nothing => {}
                Next::Failed(error) => {
                    self.settle().await?;
                    return Err(error);
                }
                Next::End => break,
            }
        }
        self.settle().await?;
        Ok(())
    }

    /// Messages written so far.
    fn count(&self) -> u64 {
        self.count + self.waiting.len() as u64
    }

    /// Writes a message, and settles the earlier ones if they are many; false when the reader has left.
    async fn add(&mut self, received: Received, topic: Option<TopicName>) -> Result<bool, Failure> {
        let span = received.process_span();
        let (id, record) = (received.id, received.record());
        let (publish_time_ms, attempt) = (received.publish_time_ms, Some(received.attempt));
        let shown =
            Shown { id, record, publish_time_ms, topic: topic.as_ref(), attempt, decoded: None };
        let written = self.out.print(&shown);
        drop(span);
        self.waiting.push(received);
        let alone = self.pipe.tells() && self.count < ONE_BY_ONE;
        if self.goes_on(written)?
            && (alone || self.out.is_full() || self.waiting.len() >= SETTLE_EVERY)
        {
            return self.settle().await;
        }
        Ok(!self.left)
    }

    /// Flushes what was written, and settles it once the reader took it; false when the reader has left.
    async fn settle(&mut self) -> Result<bool, Failure> {
        self.out.decode().await?;
        let flushed = self.out.flush();
        if !self.goes_on(flushed)? || self.pipe.taken().await == Flushed::Left {
            self.left = true;
            return Ok(false);
        }
        self.count += self.waiting.len() as u64;
        let then = self.args.then();
        let mut last: BTreeMap<u32, Received> = BTreeMap::new();
        // Closing the consumer waits for the answers to these.
        for message in self.waiting.drain(..) {
            match then {
                Then::Leave => {}
                Then::Accept if self.ordered => drop(last.insert(message.id.segment, message)),
                Then::Accept => drop(message.accept()),
                Then::Release => drop(message.release()),
                Then::Reject => drop(message.reject(self.args.reason())),
            }
        }
        for message in last.into_values() {
            drop(message.accept_up_to());
        }
        Ok(true)
    }

    fn goes_on(&mut self, written: io::Result<()>) -> io::Result<bool> {
        match written {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => self.left = true,
            written => written?,
        }
        Ok(!self.left)
    }

    /// A summary for the user.
    fn words(&self) -> String {
        let messages = output::messages(self.count);
        match self.waiting.len() {
            0 => format!("consumed {messages}"),
            _ => format!(
                "consumed {messages}; the output was closed, and unread messages stay in the backlog"
            ),
        }
    }
}
