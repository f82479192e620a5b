//! `geminga apply`: creates or updates the resources that files declare, with the operator's code. It deletes no resource.
//!
//! A declaration takes effect as written, or the command fails with its file, line and field. `file` reads all files before anything
//! is changed; `resources` and `schemas` apply them; `changes` and `losses` describe the effect.

mod changes;
mod fields;
mod file;
mod kinds;
mod losses;
mod rabbitmq;
mod resources;
mod schemas;
mod spellings;
#[cfg(test)]
mod tests;
pub(crate) mod yaml;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::future::LocalBoxFuture;
use geminga_client::{Client, ClientBuilder, Reason};
use geminga_operator::{
    metrics::Metrics,
    server::{Clients, Server, ServerError},
    server_amqp::AmqpResource,
    server_resource::{ServerResource, Wish},
    server_schema::SchemaWish,
};
use serde_json::json;

use self::fields::Fields;
use crate::{
    Code, Failure, Format, Global,
    amqp::{self, Document, Ends, Options, Row},
    args::read_file,
    exit::code_of,
    output,
};

const CALL_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, clap::Args)]
pub struct ApplyArgs {
    /// YAML or JSON files; - is standard input. Each document is a Tenant, TopicNamespace, Topic, Subscription, Schema or Amqp kind as
    /// on Kubernetes, or RabbitMQ's definitions of exchanges, queues and bindings.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Change nothing: show what would be created or changed, and which messages that would delete.
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(args: ApplyArgs, global: &Global) -> Result<(), Failure> {
    let declarations = Declarations::read(&args.files)?;
    global.client().await?; // waits for a server that is starting
    let (client, mut rows) = (global.builder_for(&global.server()?)?, Vec::new());
    let outcome = declarations.apply(client, args.dry_run, &mut rows).await;
    if outcome.is_ok() || (global.output == Format::Table && !rows.is_empty()) {
        print(&rows, global.output)?;
    }
    for row in &rows {
        for warning in &row.warnings {
            output::note(&format!(
                "warning: {} {}: {warning}",
                row.kind,
                row.name.as_deref().unwrap_or_default()
            ));
        }
    }
    if args.dry_run {
        output::note("this was a dry run: nothing was changed");
    }
    outcome
}

fn print(rows: &[Row], format: Format) -> Result<(), Failure> {
    output::list(format, &["kind", "name", "result"], rows.iter().map(|row| json!(row)))?;
    if format != Format::Table {
        return Ok(());
    }
    let changes = Vec::from_iter(rows.iter().flat_map(|row| {
        row.changes.iter().map(|change| {
            let [from, to] = change.shown();
            json!({"kind": row.kind, "name": row.name, "field": change.field, "from": from, "to": to})
        })
    }));
    output::section("Changes:", &["kind", "name", "field", "from", "to"], &changes)
}

/// The checked content of some files.
#[derive(Debug, Default)]
pub struct Declarations {
    /// Each comes after the resource that contains it.
    resources: Vec<Declared<Wish>>,
    schemas: Vec<Declared<SchemaWish>>,
    /// The kinds and full names of `resources` and `schemas`, each with its place in the files.
    names: BTreeMap<String, String>,
    definitions: Vec<Document>,
}

#[derive(Debug)]
struct Declared<W> {
    wish: W,
    fields: Fields,
}

impl<W> Declared<W> {
    /// Adds the place in the file to a failure.
    fn locate(&self, name: &str, mut failure: Failure) -> Failure {
        let path = self.fields.named_in(&failure.message);
        failure.message =
            self.fields.mistake(path, format!("{name} cannot be applied: {}", failure.message));
        failure
    }
}

/// One run of the command.
struct Run<'a> {
    declarations: &'a Declarations,
    server: Arc<dyn Server>,
    client: Client,
    is_dry_run: bool,
}

impl Declarations {
    pub fn read(files: &[PathBuf]) -> Result<Self, Failure> {
        let mut all = Self::default();
        for path in files {
            let is_input = path == Path::new("-");
            let name =
                if is_input { "standard input".to_owned() } else { path.display().to_string() };
            let bytes = read_file(path, file::BYTES_MAX)
                .map_err(|error| format!("{name} cannot be applied: {error}"));
            bytes
                .and_then(|bytes| all.add_file(&name, &bytes))
                .map_err(|why| Failure::usage(why, "apply"))?;
        }
        Ok(all)
    }

    /// Applies them for a standalone that starts, and logs the results.
    pub async fn load(&self, client: ClientBuilder) -> Result<(), Failure> {
        let mut rows = Vec::new();
        let outcome = self.apply(client, false, &mut rows).await;
        rows.iter().for_each(Row::log);
        outcome
    }

    /// After an error, `rows` has what was applied before it, and it is safe to apply everything again.
    fn apply<'a>(
        &'a self,
        client: ClientBuilder,
        is_dry_run: bool,
        rows: &'a mut Vec<Row>,
    ) -> LocalBoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let clients = Clients::new(CALL_TIMEOUT, Metrics::default());
            let server = clients.connect_with(client.clone()).await?;
            let client = client.open_timeout(CALL_TIMEOUT).build().await?;
            let run = Run { declarations: self, server, client, is_dry_run };
            // Bindings are last, because any document may declare their exchanges and queues.
            let (bindings, others): (Vec<_>, Vec<_>) = self.resources.iter().partition(|one| {
                matches!(one.wish.resource, ServerResource::Amqp(AmqpResource::Binding(_)))
            });
            let mut ends = Ends::default();
            for declared in others {
                rows.push(run.resource(declared, &mut ends).await?);
            }
            for declared in schemas::in_order(&self.schemas) {
                rows.push(run.schema(declared).await?);
            }
            let admin = run.client.admin();
            let options = Options { is_dry_run, has_users: false, is_strict: true };
            Box::pin(amqp::apply(&admin, &self.definitions, options, &mut ends, rows)).await?;
            for declared in bindings {
                rows.push(run.resource(declared, &mut ends).await?);
            }
            Ok(())
        })
    }
}

impl From<ServerError> for Failure {
    fn from(error: ServerError) -> Self {
        let (code, next) = match &error {
            ServerError::Unreachable(_) => (Code::Unavailable, "geminga cluster status".to_owned()),
            ServerError::Refused { reason: Reason::OrderAtRisk, .. } => {
                let next = "to accept the risk, set spec.unordered: true in the Topic";
                (code_of(Reason::OrderAtRisk), next.to_owned())
            }
            ServerError::Refused { reason, .. } => {
                (code_of(*reason), format!("geminga explain {}", reason.as_str()))
            }
        };
        Self::new(code, error.to_string(), next)
    }
}

fn refused(why: impl Into<String>) -> Failure {
    Failure::new(Code::Refused, why, "geminga apply --help")
}
