//! The commands that exist only for a mirror between two Geminga clusters.

use std::time::Duration;

use geminga_client::{Admin, Error, topic_name};
use geminga_proto::admin::v1 as pb;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::view::given;
use crate::{Code, Failure, Format, Global, args, confirm::confirm, consume::print_topic, output};

const TAIL: [&str; 4] = ["topic", "saved_in", "messages", "republished"];
const WITH_YES: &str = "repeat the command with --yes";
/// A command whose broker is lost looks for another one for this long.
const RECONNECT_WITHIN: Duration = Duration::from_secs(10);
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
pub struct SwitchArgs {
    name: String,
    /// Abort the source's open transactions instead of waiting for them. That loses prepared ones, such as Flink's.
    #[arg(long)]
    abort_transactions: bool,
    /// Give up a switch that has not finished. The source becomes writable again.
    #[arg(long, conflicts_with = "abort_transactions")]
    cancel: bool,
    /// Exit with 7 after about this long; a bare number means seconds. The switch goes on.
    #[arg(long, value_name = "TIME", value_parser = args::seconds, default_value = "10m")]
    wait: u64,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, clap::Args)]
pub struct FailBackArgs {
    name: String,
    /// Show what would be saved, deleted and copied anew, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Exit with 7 after about this long; a bare number means seconds. The fail-back goes on.
    #[arg(long, value_name = "TIME", value_parser = args::seconds, default_value = "10m")]
    wait: u64,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, clap::Args)]
pub struct TailArgs {
    name: String,
    /// The original topics, separated by commas. Default: all.
    #[arg(long, value_name = "TENANT/NS/TOPIC", value_delimiter = ',')]
    topics: Vec<String>,
    /// Print the saved messages. With -o json, their headers name their origin.
    #[arg(long, conflicts_with = "republish")]
    print: bool,
    /// Publish each saved message to its original topic, once however often you repeat it. This cluster must be writable.
    #[arg(long)]
    republish: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn switch(admin: &Admin, args: SwitchArgs, format: Format) -> Result<(), Failure> {
    let SwitchArgs { name, abort_transactions, cancel, wait, yes } = args;
    if !cancel {
        confirm(yes, "Make this cluster writable, and the other one its standby?", WITH_YES)?;
        output::note(&format!(
            "switching, even if you interrupt this command. To give up, run: geminga mirror switch {name} --cancel"
        ));
    }
    let mut request =
        pb::SwitchMirrorRequest { name, abort_transactions, cancel, only_wait: false };
    let began = Instant::now();
    let report = loop {
        let report = at_any_broker(|| admin.switch_mirror(request.clone())).await?;
        request.only_wait = true;
        if report.done || !keeps_waiting(&report.waiting_for, began, wait) {
            break report;
        }
    };
    for warning in &report.warnings {
        output::note(&format!("warning: {warning}"));
    }
    let row = json!({
        "done": report.done,
        "cancelled": cancel,
        "pause_ms": (report.done && !cancel).then_some(report.pause_ms),
        "waiting_for": given(&report.waiting_for),
        "warnings": report.warnings,
    });
    output::page(format, &["done", "pause_ms", "waiting_for"], &row)?;
    let outcome = if cancel {
        "cancelled: this cluster stays the standby"
    } else {
        "switched: this cluster is writable, so the applications' address must lead here"
    };
    finish(report.done, &request.name, outcome)
}

pub(super) async fn fail_back(
    admin: &Admin,
    args: FailBackArgs,
    format: Format,
) -> Result<(), Failure> {
    let FailBackArgs { name, dry_run, wait, yes } = args;
    let mut request =
        pb::FailBackMirrorRequest { name: name.clone(), validate_only: true, only_wait: false };
    let preview = admin.fail_back_mirror(request.clone()).await?;
    request.validate_only = false;
    for topic in &preview.deleted_topics {
        output::note(&format!(
            "warning: the other cluster lacks {topic}, so its messages will be saved and the topic deleted"
        ));
    }
    for topic in &preview.recopied_topics {
        output::note(&format!("warning: {topic} will be copied anew"));
    }
    if dry_run {
        show_fail_back(&preview, true, format)?;
        output::note("dry run: nothing was changed");
        return Ok(());
    }
    let messages: u64 = preview.tails.iter().map(|tail| tail.messages).sum();
    let question = format!(
        "Save up to {messages} messages that only this cluster has, and replace its topics, subscriptions and schemas with the other cluster's?"
    );
    confirm(yes, &question, WITH_YES)?;
    let began = Instant::now();
    let report = loop {
        let report = at_any_broker(|| admin.fail_back_mirror(request.clone())).await?;
        request.only_wait = true;
        if report.done || !keeps_waiting(&report.waiting_for, began, wait) {
            break report;
        }
    };
    show_fail_back(&report, false, format)?;
    let outcome = format!(
        "this cluster is now the standby. To make it writable, run: geminga mirror switch {name}"
    );
    finish(report.done, &name, &outcome)
}

pub(super) async fn tail(admin: &Admin, args: TailArgs, global: &Global) -> Result<(), Failure> {
    let TailArgs { name, topics, print, republish, yes } = args;
    let mut request = pb::MirrorTailRequest { name, topics: Vec::new(), republish: false };
    for topic in &topics {
        request.topics.push(topic_name(topic)?.to_string());
    }
    let mut found = admin.mirror_tail(request.clone()).await?;
    if print {
        let client = global.stream_client().await?;
        for tail in &found.tails {
            Box::pin(print_topic(&client, &tail.saved_in, global.output)).await?;
        }
        return Ok(());
    }
    if republish {
        let question = format!(
            "Publish {} saved messages? Consumers may have processed some before the promotion.",
            unpublished(&found.tails)
        );
        confirm(yes, &question, WITH_YES)?;
        request.republish = true;
        loop {
            found = at_any_broker(|| admin.mirror_tail(request.clone())).await?;
            if found.done {
                break;
            }
            output::note(&format!("{} messages are left", unpublished(&found.tails)));
        }
    }
    output::list(global.output, &TAIL, found.tails.iter().map(tail_row))
}

/// Repeats a call whose broker was lost. It must be one whose progress is stored in the cluster, so that any broker continues it.
async fn at_any_broker<T, F>(call: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut lost_at = None;
    loop {
        let began = Instant::now();
        let error = match call().await {
            Err(error @ Error::Unavailable(_)) => error,
            answer => return answer,
        };
        if lost_at.is_none() {
            output::note(&format!("{error}; trying again"));
        }
        // The attempt that a silent address has held up is not the last one.
        if began.saturating_duration_since(*lost_at.get_or_insert_with(Instant::now))
            >= RECONNECT_WITHIN
        {
            return Err(error);
        }
        sleep(RECONNECT_PAUSE).await;
    }
}

/// Reports the step under way. Each call waits at the server, so the caller needs no pause.
fn keeps_waiting(step: &str, began: Instant, seconds: u64) -> bool {
    output::note(&format!("waiting for {step}"));
    began.elapsed() < Duration::from_secs(seconds)
}

fn finish(done: bool, name: &str, outcome: &str) -> Result<(), Failure> {
    if !done {
        let why = "it has not finished yet, and the cluster goes on with it";
        return Err(Failure::new(Code::NotReady, why, format!("geminga mirror status {name}")));
    }
    output::note(outcome);
    Ok(())
}

fn show_fail_back(
    report: &pb::FailBackMirrorResponse,
    dry_run: bool,
    format: Format,
) -> Result<(), Failure> {
    let tails = Vec::from_iter(report.tails.iter().map(tail_row));
    if format == Format::Table {
        return output::list(format, &TAIL, tails);
    }
    let row = json!({
        "dry_run": dry_run,
        "done": report.done,
        "tails": tails,
        "deleted_topics": report.deleted_topics,
        "recopied_topics": report.recopied_topics,
    });
    output::document(format, &row)
}

fn tail_row(tail: &pb::TailTopic) -> Value {
    json!({"topic": tail.topic, "saved_in": tail.saved_in, "messages": tail.messages, "republished": tail.republished})
}

fn unpublished(tails: &[pb::TailTopic]) -> u64 {
    tails.iter().map(|tail| tail.messages.saturating_sub(tail.republished)).sum()
}
