//! The commands of `geminga` that call a server or Kubernetes. They do not depend on the broker, so a change there does not rebuild them.
//!
//! Data goes to standard output, everything else to standard error; progress only to a terminal. Exit codes: see
//! [`exit::Code`].

// Without Kubernetes, some items that only its commands use are left over.
#![cfg_attr(not(feature = "kubernetes"), allow(dead_code, unused_imports))]

mod access;
mod admin;
mod amqp;
#[cfg(feature = "kubernetes")]
pub mod apply;
mod archive;
pub mod args;
mod balance;
mod cause;
mod check;
mod clients;
pub mod cluster;
mod confirm;
mod consume;
mod context;
pub mod credentials;
mod disk_usage;
mod doctor;
pub mod exit;
mod explain;
mod global;
mod half;
#[cfg(feature = "kubernetes")]
mod kube;
mod lines;
mod listing;
mod message;
mod mirror;
pub mod output;
mod policy;
mod produce;
mod record;
mod request;
mod schema;
mod signals;
mod split;
mod sub;
mod tier;
mod tls;
mod top;
mod txn;
pub mod user;

use clap::Subcommand;
use futures::future::LocalBoxFuture;
use geminga_runtime::telemetry::{SpanExport, init_spans};

#[cfg(feature = "kubernetes")]
pub use self::kube::as_plugin;
pub use self::{
    amqp::DefinitionsFile,
    confirm::is_typed,
    exit::{Code, Failure},
    global::Global,
    output::Format,
    produce::CompressionArg,
    signals::StopSignals,
};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the cluster's status, or check its health.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Check the cluster against the production checklist, and name the fix for each finding.
    ///
    /// It changes nothing, and exits with 7 if a check fails.
    Doctor(doctor::DoctorArgs),
    /// Inspect ledgers.
    #[command(subcommand)]
    Ledger(cluster::LedgerCommand),
    /// Show and change topic policies: retention, limits, offload, compaction, schema validation and deduplication.
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Manage tiered storage: show, offload and verify the data in object storage.
    #[command(subcommand)]
    Tier(tier::TierCommand),
    /// Manage clusters on Kubernetes: status, the operator's plan, drains and support bundles.
    #[cfg(feature = "kubernetes")]
    Kube(kube::KubeArgs),
    /// Publish the lines of standard input to a topic.
    Produce(produce::ProduceArgs),
    /// Print the messages of a topic, or consume those of a subscription.
    Consume(consume::ConsumeArgs),
    /// Publish a request to a topic, and print the reply.
    Request(request::RequestArgs),
    /// Reply to one request, or to all requests of a subscription.
    Reply(request::ReplyArgs),
    /// Create or update the topics, subscriptions and queues that files declare.
    #[cfg(feature = "kubernetes")]
    Apply(apply::ApplyArgs),
    /// Manage tenants.
    #[command(subcommand)]
    Tenant(admin::TenantCommand),
    /// Manage namespaces.
    #[command(subcommand, visible_alias = "ns")]
    Namespace(admin::NamespaceCommand),
    /// Manage topics.
    #[command(subcommand)]
    Topic(admin::TopicCommand),
    /// Manage subscriptions: consumer groups and queues.
    #[command(subcommand, visible_aliases = ["subscription", "group", "queue"])]
    Sub(sub::SubCommand),
    /// Find messages, and show their state in each subscription.
    #[command(subcommand)]
    Message(message::MessageCommand),
    /// List, describe and abort transactions.
    #[command(subcommand, visible_alias = "transaction")]
    Txn(txn::TxnCommand),
    /// Register, show, check and delete schemas.
    Schema(schema::SchemaArgs),
    /// List AMQP exchanges, queues and bindings, and import RabbitMQ's definitions.
    #[command(subcommand)]
    Amqp(amqp::AmqpCommand),
    /// Keep a standby of another Geminga cluster, or move in from Kafka, at the same offsets.
    #[command(subcommand)]
    Mirror(mirror::MirrorCommand),
    /// Show your identity, and check permissions.
    #[command(subcommand)]
    Auth(access::AuthCommand),
    /// Grant roles to principals, and revoke them (RBAC).
    #[command(subcommand)]
    Grant(access::GrantCommand),
    /// Manage the static tokens of users.
    #[command(subcommand)]
    Token(access::TokenCommand),
    /// Manage users: passwords, RocketMQ secret keys, home namespaces and login names.
    #[command(subcommand)]
    User(user::UserCommand),
    /// List, disable, enable and delete principals.
    #[command(subcommand)]
    Principal(access::PrincipalCommand),
    /// Create TLS certificates.
    #[command(subcommand)]
    Tls(tls::TlsCommand),
    /// Watch the message rates and backlogs of topics and subscriptions.
    Top(top::TopArgs),
    /// List and disconnect the connected clients of all protocols.
    #[command(subcommand, alias = "clients")]
    Client(clients::ClientCommand),
    /// Show disk usage by tenant and topic, and what keeps the messages.
    Du(disk_usage::DiskUsageArgs),
    /// Manage saved server connections.
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Explain an error reason and what to do about it; without an argument, list all reasons.
    Explain(explain::ExplainArgs),
}

/// A command that is running. It is boxed, so that only this crate compiles its code.
pub type RunningCommand<'a> = LocalBoxFuture<'a, Result<(), Failure>>;

pub fn run(command: Command, global: &Global) -> RunningCommand<'_> {
    #[cfg(feature = "kubernetes")]
    if matches!(command, Command::Kube(_)) {
        return Box::pin(dispatch(command, global)); // it has no server to ask for a cause
    }
    Box::pin(async move {
        let Err(failure) = Box::pin(dispatch(command, global)).await else { return Ok(()) };
        Err(Box::pin(cause::with_cause(failure, global)).await)
    })
}

async fn dispatch(command: Command, global: &Global) -> Result<(), Failure> {
    match command {
        Command::Cluster(command) => cluster::cluster(command, global).await,
        Command::Doctor(args) => Box::pin(doctor::run(args, global)).await,
        Command::Ledger(command) => cluster::ledger(command, global).await,
        Command::Policy(command) => Box::pin(policy::policy(command, global)).await,
        Command::Tier(command) => tier::tier(command, global).await,
        #[cfg(feature = "kubernetes")]
        Command::Kube(args) => Box::pin(kube::run(args, global)).await,
        Command::Produce(args) => Box::pin(produce::run(args, global)).await,
        Command::Consume(args) => Box::pin(consume::run(args, global)).await,
        Command::Request(args) => Box::pin(request::request(args, global)).await,
        Command::Reply(args) => Box::pin(request::reply(args, global)).await,
        #[cfg(feature = "kubernetes")]
        Command::Apply(args) => Box::pin(apply::run(args, global)).await,
        Command::Tenant(command) => admin::tenant(command, global).await,
        Command::Namespace(command) => admin::namespace(command, global).await,
        Command::Topic(command) => admin::topic(command, global).await,
        Command::Sub(command) => Box::pin(sub::run(command, global)).await,
        Command::Message(command) => Box::pin(message::run(command, global)).await,
        Command::Txn(command) => Box::pin(txn::run(command, global)).await,
        Command::Schema(args) => Box::pin(schema::run(args, global)).await,
        Command::Amqp(command) => Box::pin(amqp::run(command, global)).await,
        Command::Mirror(command) => Box::pin(mirror::run(command, global)).await,
        Command::Auth(command) => Box::pin(access::auth(command, global)).await,
        Command::Grant(command) => Box::pin(access::grant(command, global)).await,
        Command::Token(command) => Box::pin(access::token(command, global)).await,
        Command::User(command) => Box::pin(user::run(command, global)).await,
        Command::Principal(command) => Box::pin(access::principal(command, global)).await,
        Command::Tls(command) => tls::run(command, global),
        Command::Top(args) => Box::pin(top::run(args, global)).await,
        Command::Client(command) => Box::pin(clients::run(command, global)).await,
        Command::Du(args) => Box::pin(disk_usage::run(args, global)).await,
        Command::Context(command) => context::run(command, global),
        Command::Explain(args) => explain::run(&args, global.output),
    }
}

/// Exports spans if the environment names a collector, as the roles do.
pub(crate) fn init_client_spans() -> Result<(), Failure> {
    const VARIABLE: &str = "GEMINGA_TELEMETRY_OTLP_ENDPOINT";
    let Some(endpoint) = std::env::var(VARIABLE).ok().filter(|text| !text.is_empty()) else {
        return Ok(());
    };
    let instance = std::process::id().to_string();
    init_spans(SpanExport { endpoint, service: "geminga-client", instance, ratio: 1.0 })
        .map_err(|error| Failure::usage(format!("{VARIABLE}: {error}"), "produce"))
}
