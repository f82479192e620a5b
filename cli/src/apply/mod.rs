//! `geminga apply`: creates or updates the resources that files declare, with the operator's code. It deletes no resource.

mod file;

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use futures::future::LocalBoxFuture;
use geminga_client::{ClientBuilder, Reason};
use geminga_operator::{
    metrics::Metrics,
    server::{Clients, Server, ServerError},
    server_resource::{Compared, Wish},
};
use serde_json::{Value, json};

use crate::{
    Code, Failure, Global,
    amqp::{self, Definitions},
    args::read_file,
    exit::code_of,
    output,
};

const CALL_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, clap::Args)]
pub struct ApplyArgs {
    /// YAML or JSON files; - is standard input. Each document is a Tenant, TopicNamespace, Topic, Subscription or Amqp kind as on
    /// Kubernetes, or RabbitMQ's definitions of exchanges, queues and bindings. A shorter retention or TTL deletes messages: preview it with
    /// geminga policy set --dry-run.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
}

pub(crate) async fn run(args: ApplyArgs, global: &Global) -> Result<(), Failure> {
    let declarations = Declarations::read(&args.files)?;
    global.client().await?; // waits for a server that is starting
    let rows = declarations.apply(global.builder_for(&global.server()?)?).await?;
    output::list(global.output, &["kind", "name", "result"], rows)
}

/// The checked content of some files.
#[derive(Debug, Default)]
pub struct Declarations {
    /// Each comes after the resource that contains it.
    resources: Vec<Wish>,
    /// The kinds and full names of `resources`.
    names: BTreeSet<String>,
    definitions: Vec<Definitions>,
}

impl Declarations {
    pub fn read(files: &[PathBuf]) -> Result<Self, Failure> {
        let mut all = Self::default();
        for path in files {
            let bytes = read_file(path, file::BYTES_MAX).map_err(|error| error.to_string());
            bytes.and_then(|bytes| all.add_file(&bytes)).map_err(|why| {
                Failure::usage(format!("{} cannot be applied: {why}", path.display()), "apply")
            })?;
        }
        Ok(all)
    }

    /// Returns rows with the fields `kind`, `name` and `result`. After an error, it is safe to apply them again.
    pub fn apply(&self, client: ClientBuilder) -> LocalBoxFuture<'_, Result<Vec<Value>, Failure>> {
        Box::pin(async move {
            let clients = Clients::new(CALL_TIMEOUT, Metrics::default());
            let server = clients.connect_with(client.clone()).await.map_err(failure)?;
            let mut rows = Vec::new();
            for wish in &self.resources {
                let resource = &wish.resource;
                let result = apply_one(&*server, wish).await.map_err(|mut failure| {
                    failure.message = format!("{resource} cannot be applied: {}", failure.message);
                    failure
                })?;
                rows.push(json!({"kind": resource.kind(), "name": resource.full_name(), "result": result}));
            }
            let admin = client.open_timeout(CALL_TIMEOUT).build().await?.admin();
            for definitions in &self.definitions {
                rows.extend(Box::pin(amqp::apply(&admin, definitions, false)).await?);
            }
            Ok(rows)
        })
    }
}

async fn apply_one(server: &dyn Server, wish: &Wish) -> Result<String, Failure> {
    const UNCHANGED: &str = "unchanged";
    let resource = &wish.resource;
    let found = server.find(resource).await.map_err(failure)?;
    let result = match found.map(|found| resource.compare(&found)) {
        None => server.create(resource).await.map(|()| "created").map_err(failure)?,
        Some(Compared::Changed) => {
            server.update(resource).await.map(|()| "updated").map_err(failure)?
        }
        Some(Compared::Same) => UNCHANGED,
        Some(Compared::Outgrown(_)) => "has more segments than declared, and keeps them",
        Some(Compared::Conflict(why)) => {
            return Err(Failure::new(Code::Refused, why, "geminga apply --help"));
        }
    };
    let scope = resource.full_name();
    let mut changed = Vec::new();
    if !wish.kafka_config.is_empty() {
        changed = server
            .configure_kafka(&scope, &wish.kafka_config, &[], false)
            .await
            .map_err(failure)?;
    }
    if !wish.policies.is_empty() {
        let own = server.policies(&scope).await.map_err(failure)?;
        let mut differing = wish.policies.clone();
        differing.retain(|name, value| own.get(name) != Some(&*value));
        if !differing.is_empty() {
            server.set_policies(&scope, &wish.policies, &[]).await.map_err(failure)?;
        }
        changed.extend(differing.into_keys());
    }
    if changed.is_empty() {
        return Ok(result.to_owned());
    }
    let changed = changed.join(", ");
    Ok(format!("{}; set {changed}", if result == UNCHANGED { "updated" } else { result }))
}

fn failure(error: ServerError) -> Failure {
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
    Failure::new(code, error.to_string(), next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_split_names_the_field_that_allows_it() {
        let refused = ServerError::Refused { reason: Reason::OrderAtRisk, message: String::new() };
        assert!(failure(refused).next.contains("spec.unordered"));
    }
}
