//! `geminga kube`: manages clusters on Kubernetes, with the user's own kubeconfig and permissions. Installed as `kubectl-geminga`
//! on the PATH, it runs as `kubectl geminga`.

mod access;
mod certificates;
mod drain;
mod etcd;
mod forward;
mod plan;
mod plugin;
mod replace;
mod report;
mod status;

use clap::Subcommand;

use self::access::Access;
use super::{Failure, Global};

pub use self::plugin::as_plugin;

const AFTER_HELP: &str = "\
As a kubectl plugin:  geminga kube plugin install
                      kubectl geminga status";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct KubeArgs {
    #[command(flatten)]
    place: Place,
    #[command(subcommand)]
    command: KubeCommand,
}

/// The Kubernetes context and namespace to use.
#[derive(Clone, Debug, clap::Args)]
struct Place {
    /// The Kubernetes namespace. Default: the namespace of the kubeconfig's context.
    #[arg(short, long, global = true, value_name = "NAMESPACE")]
    namespace: Option<String>,
    /// All namespaces.
    #[arg(short = 'A', long, global = true, conflicts_with = "namespace")]
    all_namespaces: bool,
    /// The kubeconfig context. Default: the current context.
    #[arg(long, global = true, value_name = "CONTEXT")]
    context: Option<String>,
}

#[derive(Debug, Subcommand)]
enum KubeCommand {
    /// Show clusters, work in progress, and anything that blocks it. Exits with 0 only if everything is Ready.
    Status(status::StatusArgs),
    /// Show what the operator would do now, or with another spec, without doing it.
    Plan(plan::PlanArgs),
    /// Remove bookies from a pool: move their ledgers to other bookies, then delete their pods and volumes.
    Drain(drain::DrainArgs),
    /// Replace a bookie's lost disk: delete its volume and pod, and start it again on an empty volume.
    Replace(replace::ReplaceArgs),
    /// Collect objects, events, logs and metrics in one support bundle. Secrets are never included.
    Report(report::ReportArgs),
    /// Maintain a CA and certificates in Secrets: create missing ones, and renew those that expire soon.
    Certificates(certificates::CertificatesArgs),
    /// Start and maintain the members of the chart's etcd. The chart runs these commands.
    #[command(subcommand)]
    Etcd(etcd::EtcdCommand),
    /// Install the kubectl plugin.
    #[command(subcommand)]
    Plugin(plugin::PluginCommand),
}

pub(crate) async fn run(args: KubeArgs, global: &Global) -> Result<(), Failure> {
    let KubeArgs { place, command } = args;
    let (open, format) = (|| Access::open(&place), global.output);
    match command {
        KubeCommand::Status(args) => status::run(&args, &open().await?, format).await,
        KubeCommand::Plan(args) => Box::pin(plan::run(&args, &open().await?, global)).await,
        KubeCommand::Drain(args) => drain::run(&args, &open().await?, format).await,
        KubeCommand::Replace(args) => Box::pin(replace::run(&args, &open().await?, format)).await,
        KubeCommand::Report(args) => Box::pin(report::run(&args, &open().await?, format)).await,
        KubeCommand::Certificates(args) => {
            Box::pin(certificates::run(&args, &open().await?, format)).await
        }
        KubeCommand::Etcd(command) => Box::pin(etcd::run(&command, &place, format)).await,
        KubeCommand::Plugin(command) => plugin::run(&command, format),
    }
}
