//! `geminga topic half`: lists and resolves half messages.

use std::collections::BTreeMap;

use clap::Subcommand;
use geminga_client::{Admin, topic_name};
use geminga_proto::v1::HalfMessage;
use serde_json::{Value, json};

use super::{Code, Failure, Format, output};

const COLUMNS: [&str; 6] = ["id", "state", "prepared", "principal", "key", "size_bytes"];

#[derive(Debug, Subcommand)]
pub enum HalfCommand {
    /// List the undecided half messages, the oldest first, and then the dead letters. With -o json they include their headers.
    Ls {
        topic: String,
        /// Only those that no checker has decided, and that no checker is asked about again.
        #[arg(long)]
        dead_letters: bool,
    },
    /// Publish half messages to their topic. Repeating the command publishes nothing twice.
    Commit {
        topic: String,
        /// The ids, as `ls` prints them.
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// Discard half messages, so that they are never delivered.
    Rollback {
        topic: String,
        /// The ids, as `ls` prints them.
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
}

pub(super) async fn run(
    admin: &Admin,
    command: HalfCommand,
    format: Format,
) -> Result<(), Failure> {
    let mut failures: Vec<Failure> = Vec::new();
    match command {
        HalfCommand::Ls { topic, dead_letters } => {
            let listed = admin.half_messages(&topic_name(&topic)?, dead_letters).await?;
            // A table leaves the unit out of a heading, and VALUE would promise the value itself.
            let size = if format == Format::Table { "size_bytes" } else { "value_bytes" };
            let rows: Vec<Value> = listed.into_iter().map(|half| row(half, size)).collect();
            output::list(format, &COLUMNS, rows)?;
        }
        HalfCommand::Commit { topic, ids } => {
            let topic = topic_name(&topic)?;
            for id in ids {
                match admin.commit_half_message(&topic, &id).await {
                    Ok(at) => output::note(&format!(
                        "{id} is committed as message {}:{}",
                        at.segment, at.offset
                    )),
                    Err(error) => failures.push(of_id(&id, error.into())?),
                }
            }
        }
        HalfCommand::Rollback { topic, ids } => {
            let topic = topic_name(&topic)?;
            for id in ids {
                match admin.roll_back_half_message(&topic, &id).await {
                    Ok(()) => output::note(&format!("{id} is rolled back")),
                    Err(error) => failures.push(of_id(&id, error.into())?),
                }
            }
        }
    }
    failures.into_iter().next().map_or(Ok(()), Err)
}

/// Prints the failure of one id. It ends the command only if no server answers, since each other id would wait as long.
fn of_id(id: &str, mut failure: Failure) -> Result<Failure, Failure> {
    if failure.code == Code::Unavailable {
        return Err(failure);
    }
    failure.message = format!("{id}: {}", failure.message);
    let _exit_code = failure.report();
    Ok(Failure::said(failure.code))
}

fn row(half: HalfMessage, size: &str) -> Value {
    let message = half.message.unwrap_or_default();
    let key = message.key.map(|key| String::from_utf8_lossy(&key).into_owned());
    let headers: BTreeMap<String, String> = message.headers.into_iter().collect();
    json!({
        "id": half.id,
        "state": if half.dead_letter { "dead-letter" } else { "undecided" },
        "prepared": output::time(half.prepared_at_ms),
        "principal": half.principal,
        "key": key,
        "headers": headers,
        size: half.value_bytes,
        "checks": half.dead_letter.then_some(half.checks),
    })
}
