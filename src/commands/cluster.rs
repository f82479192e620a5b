//! `geminga broker|bookie|operator`: runs one role of a cluster, unless a subcommand follows.

use geminga_cli::{
    Failure, Global,
    cluster::{self, BookieCommand, BrokerCommand},
};
use geminga_runtime::telemetry::init_logging;

use crate::{
    roles,
    settings::{BookieFlags, BrokerFlags, Effective, Flags, OperatorFlags, Reader},
};

#[derive(Debug, clap::Args)]
pub(crate) struct BrokerArgs {
    #[command(subcommand)]
    command: Option<BrokerCommand>,
    #[command(flatten)]
    flags: BrokerFlags,
}

#[derive(Debug, clap::Args)]
pub(crate) struct BookieArgs {
    #[command(subcommand)]
    command: Option<BookieCommand>,
    #[command(flatten)]
    flags: BookieFlags,
}

#[derive(Debug, clap::Args)]
pub(crate) struct OperatorArgs {
    #[command(flatten)]
    flags: OperatorFlags,
}

fn settings(role: Reader, flags: &Flags) -> Result<Effective, Failure> {
    let settings = Effective::load(role, flags, |name| std::env::var(name).ok())?;
    roles::check(role, &settings)?;
    init_logging(roles::log_format(&settings)?, settings.text("log.level").unwrap_or("info"));
    Ok(settings)
}

pub(crate) async fn broker(args: BrokerArgs, global: &Global) -> Result<(), Failure> {
    let Some(command) = args.command else {
        let settings = settings(Reader::Broker, &args.flags.0)?;
        return Box::pin(roles::broker::run(settings, global)).await;
    };
    cluster::broker(command, global).await
}

pub(crate) async fn bookie(args: BookieArgs, global: &Global) -> Result<(), Failure> {
    let Some(command) = args.command else {
        let settings = settings(Reader::Bookie, &args.flags.0)?;
        return Box::pin(roles::bookie::run(settings, global)).await;
    };
    cluster::bookie(command, global).await
}

#[cfg(feature = "kubernetes")]
pub(crate) async fn operator(args: OperatorArgs, global: &Global) -> Result<(), Failure> {
    let settings = settings(Reader::Operator, &args.flags.0)?;
    Box::pin(roles::operator::run(settings, global)).await
}
