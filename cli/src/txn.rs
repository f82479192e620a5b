//! `geminga txn`: finds and aborts transactions, and recovers a coordinator.

use clap::Subcommand;
use geminga_client::{TxnId, namespace_name, topic_name};
use geminga_proto::{
    txn::COORDINATORS,
    v1::{AbortReason, Transaction, TransactionState},
};
use serde_json::{Value, json};

use super::{Failure, Global, output};

#[derive(Debug, Subcommand)]
pub enum TxnCommand {
    /// List the transactions that are open or still ending, the oldest first.
    Ls {
        /// TENANT, TENANT/NAMESPACE or a topic. Default: all that you may see.
        scope: Option<String>,
    },
    /// Show a transaction's state, owner and participants, and why it was aborted.
    Describe {
        /// The transaction's id, such as 3-0-1-42.
        #[arg(required_unless_present = "transactional_id")]
        txn: Option<TxnId>,
        /// Show the open or last transaction of this transactional id instead.
        #[arg(long, value_name = "ID", conflicts_with = "txn")]
        transactional_id: Option<String>,
        /// The namespace of the transactional id.
        #[arg(long, default_value = "public/default")]
        namespace: String,
    },
    /// Abort a transaction: its messages are never delivered, and the messages that it acknowledged are redelivered.
    Abort {
        /// The transaction's id, such as 3-0-1-42.
        txn: TxnId,
    },
    /// Start a coordinator whose log is damaged, without the unreadable entries.
    ///
    /// Its open transactions are aborted, and the holders of its transactional ids are fenced. Changes nothing if the log is whole.
    Recover {
        /// The coordinator: the first number of a transaction's id.
        #[arg(value_parser = clap::value_parser!(u32).range(..i64::from(COORDINATORS)))]
        coordinator: u32,
        /// Accept that a transaction whose commit was in an unreadable entry may take effect in part.
        #[arg(long, required = true)]
        accept_loss: bool,
    },
}

const COLUMNS: [&str; 7] =
    ["txn", "state", "namespace", "transactional_id", "principal", "begun", "deadline"];

pub(crate) async fn run(command: TxnCommand, global: &Global) -> Result<(), Failure> {
    let admin = global.client().await?.admin();
    let described = match command {
        TxnCommand::Ls { scope } => {
            let scope = scope.unwrap_or_default();
            let mut listed = admin.transactions(&scope).await?;
            // One word is a tenant, or the short name of a topic.
            if listed.is_empty() && !scope.is_empty() && !scope.contains('/') {
                listed = admin.transactions(&topic_name(&scope)?.to_string()).await?;
            }
            return output::list(global.output, &COLUMNS, listed.iter().map(row));
        }
        TxnCommand::Recover { coordinator, .. } => {
            let report = admin.recover_transactions(coordinator).await?;
            let row = json!({
                "coordinator": coordinator,
                "entries_lost": report.entries_lost,
                "aborted": report.aborted,
            });
            return output::object(global.output, &row);
        }
        TxnCommand::Abort { txn } => {
            admin.abort_transaction(txn).await?;
            output::note(&format!("transaction {txn} is aborted"));
            return Ok(());
        }
        TxnCommand::Describe { txn: Some(txn), .. } => admin.transaction(txn).await?,
        TxnCommand::Describe { txn: None, transactional_id, namespace } => {
            let id = transactional_id.unwrap_or_default();
            admin.transaction_of(&namespace_name(&namespace)?, &id).await?
        }
    };
    let mut more = vec!["abort_reason", "producer_id", "epoch"];
    more.extend((!described.participants.is_empty()).then_some("participants"));
    output::page(global.output, &[&COLUMNS[..], &more[..]].concat(), &row(&described))
}

/// The last word of an enum value's name.
fn word(name: &str) -> String {
    name.rsplit('_').next().unwrap_or(name).to_lowercase()
}

fn row(of: &Transaction) -> Value {
    let text = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let (state, reason, has_id) = (of.state(), of.abort_reason(), !of.transactional_id.is_empty());
    let participants = of.participants.iter().map(|one| {
        json!({"topic": text(&one.topic), "segment": one.segment, "outcome_stored": one.confirmed})
    });
    json!({
        "txn": text(&of.txn),
        "state": if state == TransactionState::Unspecified { "none".into() } else { word(state.as_str_name()) },
        "abort_reason": (reason != AbortReason::Unspecified).then(|| word(reason.as_str_name())),
        "namespace": of.namespace,
        "transactional_id": text(&of.transactional_id),
        "principal": of.principal,
        "begun": output::time_or_none(of.begun_at_ms),
        "deadline": (of.begun_at_ms > 0).then(|| output::time(of.deadline_ms)),
        "producer_id": (has_id && of.producer_id >= 0).then_some(of.producer_id),
        "epoch": has_id.then_some(of.epoch),
        "participants": participants.collect::<Vec<_>>(),
    })
}
