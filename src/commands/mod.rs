//! Parses the command line, runs one command, and returns an exit code. The commands that only call a server are in [`geminga_cli`].

mod backup;
mod cluster;
mod completion;
mod config;
mod greeting;
mod health;
mod serve;
mod tips;
mod tree;

use std::{ffi::OsString, process::ExitCode, time::Duration};

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use geminga_cli::{Code, Failure, Global, exit, output};
use geminga_runtime::telemetry::{flush_spans, spans_are_lost};

/// A cloud-native messaging platform: durable topics on quorum ledgers, in one binary.
#[derive(Debug, Parser)]
#[command(name = "geminga", version, max_term_width = 110, after_help = AFTER_HELP)]
struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
    /// The command deletes something, so it must not advise to create what is missing.
    #[arg(skip)]
    is_deletion: bool,
}

const AFTER_HELP: &str = "\
Start here:  geminga demo
             geminga standalone &
             echo hello | geminga produce orders
             geminga consume orders -n 1
             geminga COMMAND --help

Exit codes:  0 ok, 1 failed, 2 wrong usage, 3 not found, 4 refused, 5 server unavailable (retry), 6 data proof failed,
             7 not ready yet";

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a broker, bookies and the metadata store in one process.
    Standalone(Box<serve::StandaloneArgs>),
    /// Run a broker of a cluster, or list and drain brokers.
    #[command(args_conflicts_with_subcommands = true)]
    Broker(cluster::BrokerArgs),
    /// Run a bookie (storage node) of a cluster, or list and drain bookies.
    #[command(args_conflicts_with_subcommands = true)]
    Bookie(cluster::BookieArgs),
    /// Run the Kubernetes operator, which manages clusters from custom resources.
    #[cfg(feature = "kubernetes")]
    Operator(cluster::OperatorArgs),
    /// Show the settings that a broker, bookie or operator would run with.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Exit with 0 if a standalone, broker, bookie or operator is ready, and otherwise with 1.
    Health(health::HealthArgs),
    /// Publish 336,776 real flights, kill a bookie halfway, consume, and verify that nothing was lost.
    Demo(crate::demo::Args),
    #[command(flatten)]
    Client(Box<geminga_cli::Command>),
    /// Create, list and verify backups of the metadata store.
    Backup(backup::BackupArgs),
    /// Restore a cluster whose metadata store was lost.
    Restore(Box<backup::RestoreArgs>),
    /// Print a shell completion script.
    Completion(completion::CompletionArgs),
    /// Benchmark a server, or the machine's disk and network.
    #[command(subcommand)]
    Bench(crate::bench::Command),
    /// Estimate the brokers, bookies, disks and network that a workload needs.
    Size(crate::size::Args),
}

/// Parses the command line, runs the command, prints an error with the next command to try.
pub(crate) fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().collect();
    #[cfg(feature = "kubernetes")]
    let arguments = geminga_cli::as_plugin(arguments);
    if arguments.len() <= 1 {
        // clap would take a variable such as GEMINGA_SERVER for an argument, and print an error in place of the help.
        output::note(command_line().render_help().to_string().trim_end());
        return ExitCode::from(Code::Usage as u8);
    }
    let cli = match parse(arguments) {
        Ok(cli) => cli,
        Err(error) => {
            let code = error.exit_code();
            // Help and version go to standard output, errors to standard error; if that is closed, this must not panic.
            match exit::without_tokens(&error.to_string()) {
                masked if error.use_stderr() && masked != error.to_string() => {
                    output::note(masked.trim_end())
                }
                _ => drop(error.print()),
            }
            return ExitCode::from(u8::try_from(code).unwrap_or(2));
        }
    };
    match run(cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn command_line() -> clap::Command {
    tree::with_grouped_help(tree::with_synonyms(Cli::command()))
}

fn parse(arguments: Vec<OsString>) -> Result<Cli, clap::Error> {
    let mut command = command_line();
    if tree::creates_queue(&arguments) {
        command = tree::with_shared_default(command);
    }
    let parsed = command.try_get_matches_from_mut(&arguments);
    let mut matches = parsed.map_err(|error| tips::with_tips(error, arguments))?;
    let is_deletion = tree::is_deletion(&matches);
    let cli =
        Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))?;
    Ok(Cli { is_deletion, ..cli })
}

fn run(cli: Cli) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::failed(format!("the runtime did not start: {error}")))?;
    let (global, is_deletion) = (cli.global.clone(), cli.is_deletion);
    let done = runtime.block_on(Box::pin(dispatch(cli))).map_err(|failure| {
        global.named(if is_deletion { failure.without_advice_to_create() } else { failure })
    });
    flush_spans();
    if spans_are_lost() {
        output::note("the trace collector accepted no spans: they are lost");
    }
    // A blocking read of standard input must not keep the process alive.
    runtime.shutdown_timeout(Duration::from_millis(100));
    done
}

async fn dispatch(cli: Cli) -> Result<(), Failure> {
    let Cli { global, command, .. } = cli;
    match command {
        Command::Standalone(args) => Box::pin(serve::run(*args, &global)).await,
        Command::Broker(args) => Box::pin(cluster::broker(args, &global)).await,
        Command::Bookie(args) => Box::pin(cluster::bookie(args, &global)).await,
        #[cfg(feature = "kubernetes")]
        Command::Operator(args) => Box::pin(cluster::operator(args, &global)).await,
        Command::Config(command) => config::run(command, &global),
        Command::Health(args) => health::run(args).await,
        Command::Demo(args) => Box::pin(crate::demo::run(args, &global)).await,
        Command::Backup(args) => Box::pin(backup::backup(args, &global)).await,
        Command::Restore(args) => Box::pin(backup::restore(*args, &global)).await,
        Command::Completion(args) => completion::run(&args),
        Command::Bench(command) => Box::pin(crate::bench::run(command, &global)).await,
        Command::Size(args) => crate::size::run(&args, global.output),
        Command::Client(command) => geminga_cli::run(*command, &global).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        command_line().debug_assert();
    }
}
