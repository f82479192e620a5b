//! `geminga sub delayed`: lists and cancels messages whose delivery time has not come.

use clap::Subcommand;
use geminga_client::{Admin, SubscriptionName, topic_name};
use geminga_proto::{SCHEDULED_SEGMENT, reason::Reason};
use serde_json::{Value, json};

use super::{Failure, Global, args, listing, output};

#[derive(Debug, Subcommand)]
pub enum DelayedCommand {
    /// List delayed messages, the next due first.
    Ls {
        topic: String,
        name: String,
        /// Only this segment, or `scheduled` for the messages that enter the topic when they are due.
        #[arg(long, value_parser = args::segment_or_scheduled)]
        segment: Option<u32>,
        /// Maximum messages per segment.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Cancel delayed messages, so that they are never delivered.
    Cancel {
        topic: String,
        name: String,
        /// Message ids as `ls` prints them: SEGMENT:OFFSET, or SEGMENT:FIRST-LAST. A scheduled message is cancelled for all subscriptions.
        #[arg(required = true, value_parser = args::range)]
        messages: Vec<args::Range>,
    },
}

pub(super) async fn run(
    command: DelayedCommand,
    admin: &Admin,
    global: &Global,
) -> Result<(), Failure> {
    match command {
        DelayedCommand::Ls { topic, name, segment, limit } => {
            let (topic, name) = (topic_name(&topic)?, SubscriptionName::parse(&name)?);
            let mut rows: Vec<(u64, Value)> = Vec::new();
            let segments = match segment {
                Some(segment) => vec![segment],
                None => [listing::segments(admin, &topic, None).await?, vec![SCHEDULED_SEGMENT]]
                    .concat(),
            };
            for segment in segments {
                let found = match admin.delayed(&topic, &name, segment, limit as usize).await {
                    // Servers before 0.4.0 have no scheduled messages.
                    Err(error)
                        if segment == SCHEDULED_SEGMENT
                            && error.reason() == Some(Reason::SegmentNotFound) =>
                    {
                        Vec::new()
                    }
                    found => found?,
                };
                rows.extend(found.iter().map(|message| {
                    let row = json!({
                        "message": args::id_text(segment, message.offset),
                        "due": output::time(message.due_ms),
                        "attempt": message.attempt,
                    });
                    (message.due_ms, row)
                }));
            }
            rows.sort_by_key(|(due, _)| *due);
            let rows = rows.into_iter().map(|(_, row)| row);
            output::list(global.output, &["message", "due", "attempt"], rows)
        }
        DelayedCommand::Cancel { topic, name, messages } => {
            let (topic, name) = (topic_name(&topic)?, SubscriptionName::parse(&name)?);
            let mut cancelled = 0;
            for args::Range { segment, first, last } in messages {
                let ranges = [(first, last)];
                cancelled += admin.cancel_delayed(&topic, &name, segment, &ranges).await?;
            }
            output::object(global.output, &json!({ "cancelled": cancelled }))
        }
    }
}
