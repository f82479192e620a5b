//! `geminga standalone`: starts, reports readiness, runs until a signal, and drains.

use std::{
    convert::Infallible,
    io::{self, IsTerminal},
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::ValueEnum;
use geminga_broker::{BrokerConfig, config::DevContainer};
#[cfg(feature = "kubernetes")]
use geminga_cli::apply::Declarations;
use geminga_cli::{
    Code, DefinitionsFile, Failure, Format, Global, StopSignals, args::bare, is_typed, output,
};
use geminga_client::ClientBuilder;
use geminga_runtime::telemetry::{LogFormat, init_logging};
use serde_json::json;

use super::greeting::Greeting;
use crate::{
    roles,
    settings::{Effective, Reader, SettingsError, StandaloneFlags},
    standalone::{BOOKIES_MAX, Settings, Standalone, StartError},
};

/// Time for streams to drain after a signal. A second signal ends the process at once.
const DRAIN: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
pub(crate) struct StandaloneArgs {
    /// Run as a development container, as the image does: listen on all addresses without authentication, and serve the clients
    /// of the host and of other containers. Other settings override these defaults.
    #[arg(long, env = "GEMINGA_DEV_CONTAINER")]
    dev_container: bool,
    /// Files with topics, subscriptions and queues to create before the standalone reports ready, separated by commas; see geminga
    /// apply.
    #[arg(long, env = "GEMINGA_APPLY", value_name = "FILES", value_delimiter = ',', value_parser = path)]
    apply: Vec<PathBuf>,
    /// RabbitMQ's definitions file, to import with its users and permissions before the standalone reports ready; see geminga amqp
    /// import.
    #[arg(long, env = "GEMINGA_LOAD_DEFINITIONS", value_name = "FILE", value_parser = path)]
    load_definitions: Option<PathBuf>,
    /// The data directory; created if it is missing.
    #[arg(long, env = "GEMINGA_DATA_DIR", default_value = "./geminga-data", value_name = "DIR", value_parser = path)]
    data_dir: PathBuf,
    /// Number of bookies in this process. With 1, a receipt means one synced copy; with 3, two of three. Default: as many as the
    /// data directory has, or 1.
    #[arg(long, env = "GEMINGA_BOOKIES", value_name = "N", value_parser = bookies)]
    bookies: Option<u32>,
    /// Listen address for metrics and health checks.
    #[arg(
        long,
        env = "GEMINGA_HEALTH_LISTEN",
        default_value = "127.0.0.1:8651",
        default_value_if("dev_container", "true", "0.0.0.0:8651"),
        value_name = "ADDRESS",
        value_parser = address
    )]
    health_listen: SocketAddr,
    /// Object storage for tiered storage: s3://bucket/prefix, gs://, az:// or file:///dir; see geminga tier and geminga policy.
    #[arg(long, env = "GEMINGA_TIER_URL", value_name = "URL", value_parser = text)]
    tier_url: Option<String>,
    /// Host names under which browsers may reach this server, separated by commas. Requests from pages of other sites are refused.
    #[arg(long, env = "GEMINGA_BROKER_HTTP_HOSTS", value_name = "NAMES", value_delimiter = ',', value_parser = text)]
    http_hosts: Vec<String>,
    /// Allow empty directories to replace bookies whose disks are permanently lost. Their data is re-replicated from the other
    /// bookies.
    #[arg(long, env = "GEMINGA_TAKE_NEW_INCARNATION")]
    take_new_incarnation: bool,
    /// Format of the log on standard error. Default: pretty. Typed in a terminal, a standalone logs only warnings and errors, unless
    /// this or GEMINGA_LOG is set.
    #[arg(long, env = "GEMINGA_LOG_FORMAT", value_enum)]
    log_format: Option<LogFormatArg>,
    #[command(flatten)]
    access: StandaloneFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum LogFormatArg {
    Json,
    Pretty,
}

/// A value of the environment without the quotes that it may have kept, as in the settings of the roles.
fn text(text: &str) -> Result<String, Infallible> {
    Ok(bare(text).to_owned())
}

fn path(text: &str) -> Result<PathBuf, Infallible> {
    Ok(bare(text).into())
}

fn bookies(text: &str) -> Result<u32, String> {
    let count = bare(text).parse().ok().filter(|count| (1..=BOOKIES_MAX).contains(count));
    count.ok_or_else(|| format!("expected 1 to {BOOKIES_MAX}"))
}

fn address(text: &str) -> Result<SocketAddr, String> {
    bare(text).parse().map_err(|_| "expected an address such as 127.0.0.1:8650".to_owned())
}

pub(crate) async fn run(args: StandaloneArgs, global: &Global) -> Result<(), Failure> {
    // Scripts and containers read the log and the line of readiness, also from a terminal.
    let greets = global.output == Format::Table && io::stdout().is_terminal() && is_typed();
    match args.log_format {
        Some(LogFormatArg::Json) => init_logging(LogFormat::Json, "info"),
        None if greets => init_logging(LogFormat::Pretty, "warn"),
        Some(LogFormatArg::Pretty) | None => init_logging(LogFormat::Pretty, "info"),
    }
    let mut signals = StopSignals::catch()?;
    let unusable = |error: SettingsError| Failure::usage(error.to_string(), "standalone");
    let access = load_settings(&args)?;
    let definitions = args.load_definitions.as_deref().filter(|file| !file.as_os_str().is_empty());
    let definitions = definitions.map(DefinitionsFile::read).transpose()?;
    #[cfg(feature = "kubernetes")]
    let declarations = declarations(args.apply)?;
    #[cfg(not(feature = "kubernetes"))]
    if !args.apply.is_empty() {
        let why = "--apply needs the feature kubernetes, which `cargo demo` leaves out";
        return Err(Failure::new(Code::Usage, why, "cargo build"));
    }
    let links = roles::links(&access, None).map_err(unusable)?;
    let listeners = roles::listeners(&access).map_err(unusable)?;
    let defaults = BrokerConfig::new("standalone", listeners[0].listen);
    let mut broker = BrokerConfig {
        listeners,
        feature_level_max: roles::feature_level_max(&access).map_err(unusable)?,
        unload_after: access.time("broker.unload_ms").map_err(unusable)?,
        http_hosts: args.http_hosts,
        dev_container: args.dev_container.then(DevContainer::default),
        links,
        ..defaults
    };
    roles::configure_protocols(&access, &mut broker).map_err(unusable)?;
    roles::configure_access(&access, &mut broker).map_err(unusable)?;
    roles::export_spans(&access, "geminga-standalone", &broker.id).map_err(unusable)?;
    let settings = Settings {
        data_dir: args.data_dir.clone(),
        bookies: args.bookies,
        broker,
        memory: roles::Memory::of_standalone(&access).map_err(unusable)?,
        catch_up_bytes_per_second_min: access
            .bytes("broker.catch_up_bytes_per_second")
            .map_err(unusable)?,
        is_auth_chosen: access.is_given("auth.mode"),
        health_listen: Some(args.health_listen),
        tier_url: args.tier_url,
        take_new_incarnation: args.take_new_incarnation,
    };
    settings.memory.watch(settings.broker.limits.parts.alarm.clone());
    let has_tls = settings.broker.links.tls.is_some();
    let standalone = Standalone::start(settings).await?;
    let serve = async {
        #[cfg(feature = "kubernetes")]
        if let Some(declarations) = &declarations {
            declarations.load(own_client(&standalone, has_tls, global)?).await?;
        }
        if let Some(definitions) = &definitions {
            let client = own_client(&standalone, has_tls, global)?.build().await?;
            definitions.load(&client.admin()).await?;
        }
        standalone.set_ready();
        match greets {
            true => greet(&standalone, has_tls, &args.data_dir, global)?,
            false => say_ready(&standalone, has_tls, global.output)?,
        }
        Err::<(), _>(Failure::new(Code::Failed, standalone.failed().await, "geminga standalone"))
    };
    let outcome = tokio::select! {
        biased;
        () = signals.recv() => Ok(()),
        outcome = serve => outcome,
    };
    tracing::info!("stopping: draining streams; a second signal exits at once");
    tokio::select! {
        biased;
        () = standalone.shutdown(DRAIN) => {}
        () = signals.recv() => {}
    }
    outcome
}

fn load_settings(args: &StandaloneArgs) -> Result<Effective, SettingsError> {
    let environment = |name: &str| std::env::var(name).ok();
    let mut flags = args.access.0.clone();
    if args.dev_container
        && !Effective::load(Reader::Standalone, &flags, environment)?.is_given("grpc.listen")
    {
        flags.values.insert("grpc.listen", "0.0.0.0:8650".to_owned());
    }
    Effective::load(Reader::Standalone, &flags, environment)
}

/// An empty variable names no file.
#[cfg(feature = "kubernetes")]
fn declarations(mut files: Vec<PathBuf>) -> Result<Option<Declarations>, Failure> {
    files.retain(|file| !file.as_os_str().is_empty());
    (!files.is_empty()).then(|| Declarations::read(&files)).transpose()
}

/// The standalone calls its own API, as its admin.
fn own_client(
    standalone: &Standalone,
    has_tls: bool,
    global: &Global,
) -> Result<ClientBuilder, Failure> {
    let client = global.builder_for(&local_url(standalone.broker.address(), has_tls))?;
    Ok(match &standalone.admin_token_file {
        Some(file) => client.token_file(file),
        None => client,
    })
}

/// The URL of the gRPC port, for clients on this machine.
fn local_url(listen: SocketAddr, has_tls: bool) -> String {
    let (ip, port) = (listen.ip(), listen.port());
    // Certificates have that name, and no browser goes to 0.0.0.0.
    let is_local = ip.is_unspecified() || (has_tls && ip.is_loopback());
    let host = if is_local { format!("localhost:{port}") } else { listen.to_string() };
    format!("{}://{host}", if has_tls { "https" } else { "http" })
}

fn greet(
    standalone: &Standalone,
    has_tls: bool,
    data_dir: &Path,
    global: &Global,
) -> Result<(), Failure> {
    let listen = standalone.broker.address();
    let url = local_url(listen, has_tls);
    let greeting = Greeting {
        listen,
        url: &url,
        is_default_server: global.is_default_server(&url),
        protocols: &roles::broker::protocol_addresses(&standalone.broker),
        health: standalone.health,
        data_dir,
        admin_token_file: standalone.admin_token_file.as_deref(),
    };
    output::line(&greeting.text())
}

fn say_ready(standalone: &Standalone, has_tls: bool, format: Format) -> Result<(), Failure> {
    let listen = standalone.broker.address();
    let console = format!("{}/console/", local_url(listen, has_tls));
    let mut text = format!("geminga is ready on {listen}");
    let mut object =
        json!({"ready": true, "listen": listen, "health": standalone.health, "console": console});
    for (protocol, address) in roles::broker::protocol_addresses(&standalone.broker) {
        text.extend(address.map(|address| format!("; {protocol} clients connect to {address}")));
        object[protocol.to_lowercase().replace(' ', "_")] = json!(address);
    }
    match format {
        Format::Table => output::line(&format!("{text}; its console is {console}")),
        Format::Json | Format::Yaml => output::line(&object.to_string()),
    }
}

impl From<StartError> for Failure {
    fn from(error: StartError) -> Self {
        let (code, next) = match &error {
            StartError::InUse { .. } => {
                (Code::Refused, "geminga standalone --data-dir OTHER-DIRECTORY".to_owned())
            }
            StartError::FewerBookies { found, .. } => {
                (Code::Refused, format!("geminga standalone --bookies {found}"))
            }
            StartError::Broker(geminga_broker::BrokerStartError::Listen { protocol, .. }) => {
                let is_main = *protocol == geminga_broker::config::GRPC;
                let flag = if is_main { "listen".to_owned() } else { format!("{protocol}-listen") };
                (Code::Failed, format!("geminga standalone --{flag} 127.0.0.1:0"))
            }
            StartError::Exposed(_) => (Code::Usage, "the same command with --auth on".to_owned()),
            StartError::NoDirectory => {
                (Code::Usage, "geminga standalone --data-dir DIRECTORY".to_owned())
            }
            StartError::Cold(_) => {
                (Code::Usage, "geminga standalone --tier-url file:///DIRECTORY".to_owned())
            }
            StartError::Health { .. } => {
                (Code::Failed, "geminga standalone --health-listen 127.0.0.1:0".to_owned())
            }
            _ => (Code::Failed, "geminga standalone --help".to_owned()),
        };
        Self::new(code, error.to_string(), next)
    }
}
