//! `geminga mirror`: keeps a standby of another Geminga cluster, or moves in from Kafka.

mod source;
mod standby;
mod view;

use clap::Subcommand;
use geminga_client::Admin;
use geminga_proto::admin::v1::{self as pb, MirrorCredentials, MirrorSpec, MirrorState};
use serde_json::json;

use self::{
    source::{SourceArgs, cluster_of},
    standby::{FailBackArgs, SwitchArgs, TailArgs},
};
use super::{Code, Failure, Format, Global, args, confirm::confirm, output};

#[derive(Debug, Subcommand)]
pub enum MirrorCommand {
    /// List what would not work. It changes nothing, and exits with 7 if something cannot be copied.
    ///
    /// It takes the flags of `create`. Without any, it checks the existing mirror of this name.
    Check(Box<MirrorArgs>),
    /// Start copying namespaces from Geminga (--source), or topics from Kafka (--bootstrap-server). Succeeds if it already exists with the same settings.
    ///
    /// The topics are on standby: they can be read, but take no publishes until `switch` or `promote`. Two Geminga clusters
    /// each need a mirror that names the other: create the standby's first.
    Create(Box<MirrorArgs>),
    /// Change a mirror. Settings that you leave out stay as they are.
    ///
    /// Credentials are replaced together: give all or none. Give them again when you change the servers, TLS, SASL or the registry.
    Update {
        #[command(flatten)]
        mirror: Box<MirrorArgs>,
        /// Remove the stored credentials.
        #[arg(long, conflicts_with_all = ["username", "source_token_file", "source_cert_file", "schema_registry_username"])]
        no_credentials: bool,
    },
    /// List mirrors.
    Ls,
    /// Show a mirror's lag, topics, groups and problems. It exits with 7 if the mirror is failing or has diverged, or
    /// awaits the other steps of a forced promotion.
    #[command(alias = "describe")]
    Status { name: String },
    /// Copy a Kafka group's offsets for the last time, so that it can consume here. Stop it at the source first.
    ///
    /// It exits with 7 while the group has members at the source, or is ahead of the copy.
    Release { name: String, group: String },
    /// Stop copying topics, and make them writable. Stop their clients at the source first.
    ///
    /// It cannot be undone, and retention begins with it. It exits with 7 while the source is in use or the copy is behind. Asks for
    /// confirmation when typed in a terminal, but not in a script.
    ///
    /// With a Geminga source it needs --force, and is for a source that is lost. Otherwise use `switch`.
    Promote(PromoteArgs),
    /// Make this standby writable, and its Geminga source a standby, without loss.
    ///
    /// Asks for confirmation when typed in a terminal, but not in a script.
    Switch(SwitchArgs),
    /// Make this cluster the standby of one that was promoted by force. The messages that only this one has are saved first.
    ///
    /// Its topics, subscriptions and schemas are replaced. Asks for confirmation when typed in a terminal, but not in a script.
    #[command(alias = "fail-back")]
    Failback(FailBackArgs),
    /// List, print or publish again the messages that `failback` has saved.
    Tail(TailArgs),
    /// Delete a mirror and its credentials. Promoted topics, grants and schemas stay.
    Delete {
        name: String,
        /// Also delete the topics that are on standby here. At a writable cluster it gives up a lost standby, and deletes no topic.
        /// Asks for confirmation when typed in a terminal, but not in a script.
        #[arg(long)]
        delete_standby_topics: bool,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Debug, clap::Args)]
pub struct MirrorArgs {
    /// The mirror's name.
    name: String,
    #[command(flatten)]
    source: SourceArgs,
}

#[derive(Debug, clap::Args)]
pub struct PromoteArgs {
    name: String,
    /// Names, or prefixes such as 'orders*', separated by commas. Default: all topics of the mirror.
    #[arg(long, value_name = "TOPICS", value_delimiter = ',', value_parser = source::pattern)]
    topics: Vec<String>,
    /// Show the obstacles and what retention would delete, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Promote despite obstacles. Messages that are not copied stay only at the source.
    #[arg(long)]
    force: bool,
    /// The time for which the source must get no message, at most 20s; a bare number means seconds. Default: 10s.
    #[arg(long, value_name = "TIME", value_parser = args::seconds, conflicts_with = "force")]
    quiet_for: Option<u64>,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(crate) async fn run(command: MirrorCommand, global: &Global) -> Result<(), Failure> {
    let (admin, format) = (global.client().await?.admin(), global.output);
    match command {
        MirrorCommand::Check(mirror) => {
            let MirrorArgs { name, source } = *mirror;
            let is_new = source != SourceArgs::default();
            let spec = is_new.then(|| source.spec(&MirrorSpec::default())).transpose()?;
            let request = pb::CheckMirrorRequest { name, spec, credentials: source.credentials()? };
            let checked = admin.check_mirror(request).await?;
            view::checked(&checked, format)?;
            ready_unless(checked.problems.iter().any(|problem| problem.blocking))
        }
        MirrorCommand::Create(mirror) => {
            let MirrorArgs { name, source } = *mirror;
            let spec = Some(source.spec(&MirrorSpec::default())?);
            let request =
                pb::CreateMirrorRequest { name, spec, credentials: source.credentials()? };
            let created = admin.create_mirror(request).await?;
            view::mirror(&created, format)?;
            output::note(&format!(
                "to follow the copy, run: geminga mirror status {}",
                created.name
            ));
            Ok(())
        }
        MirrorCommand::Update { mirror, no_credentials } => {
            let MirrorArgs { name, source } = *mirror;
            let spec = Some(source.spec(&listed(&admin, &name).await?.spec.unwrap_or_default())?);
            let credentials =
                source.credentials()?.or(no_credentials.then(MirrorCredentials::default));
            let request = pb::UpdateMirrorRequest { name, spec, credentials };
            view::mirror(&admin.update_mirror(request).await?, format)
        }
        MirrorCommand::Ls => view::mirrors(&admin.mirrors().await?, format),
        MirrorCommand::Status { name } => {
            let found = admin.mirror(&name).await?;
            view::mirror(&found, format)?;
            ready_unless(matches!(
                found.state(),
                MirrorState::Failing
                    | MirrorState::Diverged
                    | MirrorState::Forced
                    | MirrorState::NeedsFailBack
            ))
        }
        MirrorCommand::Release { name, group } => {
            let request = pb::ReleaseGroupRequest { name, group: group.clone() };
            let released = admin.release_group(request).await?;
            let rows = released.offsets.iter().map(
                |at| json!({"topic": at.topic, "partition": at.partition, "offset": at.offset}),
            );
            output::list(format, &["topic", "partition", "offset"], rows)?;
            output::note(&format!(
                "the group {group} is released: start it with Geminga's address"
            ));
            Ok(())
        }
        MirrorCommand::Promote(args) => promote(&admin, args, format).await,
        MirrorCommand::Switch(args) => Box::pin(standby::switch(&admin, args, format)).await,
        MirrorCommand::Failback(args) => Box::pin(standby::fail_back(&admin, args, format)).await,
        MirrorCommand::Tail(args) => Box::pin(standby::tail(&admin, args, global)).await,
        MirrorCommand::Delete { name, delete_standby_topics, yes } => {
            if delete_standby_topics {
                let count = listed(&admin, &name).await?.standby_topics;
                let question = format!(
                    "Delete {name} and its {count} standby topics, with their subscriptions and group offsets?"
                );
                confirm(yes, &question, "repeat the command with --yes")?;
            }
            admin
                .delete_mirror(pb::DeleteMirrorRequest {
                    name: name.clone(),
                    delete_standby_topics,
                })
                .await?;
            output::note(&format!("deleted mirror {name}"));
            Ok(())
        }
    }
}

fn ready_unless(has_problem: bool) -> Result<(), Failure> {
    if has_problem { Err(Failure::said(Code::NotReady)) } else { Ok(()) }
}

/// Finds a mirror without waiting for its source, which may be gone.
async fn listed(admin: &Admin, name: &str) -> Result<pb::Mirror, Failure> {
    let missing =
        || Failure::new(Code::NotFound, format!("there is no mirror {name}"), "geminga mirror ls");
    admin.mirrors().await?.into_iter().find(|mirror| mirror.name == name).ok_or_else(missing)
}

async fn promote(admin: &Admin, args: PromoteArgs, format: Format) -> Result<(), Failure> {
    let PromoteArgs { name, topics, dry_run, force, quiet_for, yes } = args;
    let is_pair = cluster_of(&listed(admin, &name).await?).is_some();
    if is_pair && !force {
        let why = "promoting a standby cluster may lose messages, so it needs --force. While the source runs, a switch loses none";
        return Err(Failure::new(Code::Refused, why, format!("geminga mirror switch {name}")));
    }
    let quiet_ms =
        quiet_for.map(|seconds| u32::try_from(seconds.saturating_mul(1_000)).unwrap_or(u32::MAX));
    let request = pb::PromoteMirrorRequest { name, topics, force, validate_only: true, quiet_ms };
    let preview = admin.promote_mirror(request.clone()).await?;
    for warning in view::warnings(&preview) {
        output::note(&warning);
    }
    if dry_run {
        view::promoted(&preview, true, format)?;
        output::note("dry run: nothing was changed");
        return ready_unless(!force && !preview.obstacles.is_empty());
    }
    let count = preview.topics.len();
    let question = if is_pair {
        format!(
            "Make {count} topics writable without their uncopied messages? The other cluster then needs a fail-back."
        )
    } else {
        format!("Stop copying {count} topics for good, and make them writable?")
    };
    confirm(yes, &question, "repeat the command with --yes")?;
    if !force {
        output::note("checking that the source gets no more messages");
    }
    let promoted =
        admin.promote_mirror(pb::PromoteMirrorRequest { validate_only: false, ..request }).await?;
    view::promoted(&promoted, false, format)?;
    output::note(if is_pair {
        "promoted: keep clients away from the other cluster. When it is back, run `geminga mirror failback` there"
    } else {
        "promoted: start the producers with Geminga's address"
    });
    Ok(())
}
