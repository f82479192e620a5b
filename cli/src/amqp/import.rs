//! `geminga amqp import`: reads the file, declares each virtual host's plan, and reports.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use futures::{StreamExt, stream};
use geminga_client::{Admin, Error, NamespaceName, Reason, namespace_name};
use serde_json::{Value, json};

use super::{
    definitions::Definitions,
    plan::{BUILT_IN, Note, Plan, name_of, quoted},
};
use crate::{Code, Failure, Format, Global, args::read_file, exit::code_of, output};

const FILE_BYTES_MAX: usize = 128 << 20;
const DECLARED_AT_ONCE: usize = 16;

#[derive(Debug, clap::Args)]
pub struct ImportArgs {
    /// The JSON file of `rabbitmqctl export_definitions` or of the management UI, for all virtual hosts or one; - is standard input.
    file: PathBuf,
    /// Change nothing: show what would be created or changed, and what would be refused.
    #[arg(long)]
    dry_run: bool,
    /// Import only this virtual host. For a file that does not name its virtual host: that name.
    #[arg(long, visible_alias = "vhost", value_name = "NAME")]
    virtual_host: Option<String>,
    /// Import the one virtual host into this namespace. Default: the namespace that clients get when they ask for it.
    #[arg(long, value_name = "TENANT/NAMESPACE")]
    namespace: Option<String>,
}

/// The results for the virtual hosts so far.
#[derive(Default)]
struct Report {
    imported: Vec<Value>,
    /// The existing exchanges and queues that get another policy.
    changed: Vec<Value>,
    /// With their virtual host, if they have one.
    notes: Vec<(Option<String>, Note)>,
}

pub(super) async fn run(args: ImportArgs, global: &Global) -> Result<(), Failure> {
    let unusable = |why: String| {
        Failure::usage(format!("{} cannot be imported: {why}", args.file.display()), "amqp import")
    };
    let file = read(&args.file).and_then(|bytes| Definitions::parse(&bytes)).map_err(unusable)?;
    let hosts =
        file.hosts(args.virtual_host.as_deref(), args.namespace.as_deref()).map_err(unusable)?;
    let target = args.namespace.as_deref().map(namespace_name).transpose()?;
    if target.is_some() && hosts.len() > 1 {
        let why = format!(
            "--namespace takes one virtual host: choose one of {} with --virtual-host",
            hosts.join(", ")
        );
        return Err(unusable(why));
    }

    let admin = global.client().await?.admin();
    import_hosts(&admin, &file, hosts, target, args.dry_run)
        .await?
        .print(global.output, args.dry_run)
}

/// Imports a document of `geminga apply`, and returns that command's rows. The default virtual host is `/`.
pub(crate) async fn apply(admin: &Admin, file: &Definitions) -> Result<Vec<Value>, Failure> {
    let hosts = file.hosts(None, Some("/")).map_err(|why| {
        Failure::usage(
            format!("a document with RabbitMQ's definitions cannot be applied: {why}"),
            "apply",
        )
    })?;
    let report = import_hosts(admin, file, hosts, None, false).await?;
    let mut rows = Vec::from_iter(report.imported.iter().map(|row| {
        let result = format!("{} new, {} existing", row["new"], row["existing"]);
        json!({"kind": row["kind"], "name": row["namespace"], "result": result})
    }));
    rows.extend(
        report
            .changed
            .iter()
            .map(|row| json!({"kind": row["kind"], "name": row["name"], "result": "updated"})),
    );
    for (_, note) in &report.notes {
        if note.is_failure {
            let message = format!("{} {} cannot be applied: {}", note.kind, note.name, note.why);
            return Err(Failure::new(Code::Refused, message, "geminga amqp ls"));
        }
        let result = format!("not imported: {}", note.why);
        rows.push(json!({"kind": note.kind, "name": note.name, "result": result}));
    }
    Ok(rows)
}

async fn import_hosts(
    admin: &Admin,
    file: &Definitions,
    hosts: Vec<&str>,
    target: Option<NamespaceName>,
    is_dry_run: bool,
) -> Result<Report, Failure> {
    let (mut report, mut used) = (Report::default(), BTreeSet::new());
    for host in hosts {
        let namespace = match &target {
            Some(namespace) => Ok(namespace.clone()),
            None => refusal(admin.virtual_host(host).await)?,
        };
        let notes = match namespace {
            Ok(namespace) if used.insert(namespace.clone()) => {
                let plan = Plan::new(file, host, &namespace.to_string(), is_dry_run);
                let mut import =
                    Import { host, namespace: &namespace, report: &mut report, notes: Vec::new() };
                import.run(admin, plan, is_dry_run).await?;
                import.notes
            }
            found => {
                let why = found.map_or_else(
                    |why| why,
                    |namespace| format!("another virtual host has {namespace}"),
                );
                let why = format!("{why}; import it alone, with --virtual-host and --namespace");
                vec![Note::failure("virtual host", host, why)]
            }
        };
        report.notes.extend(notes.into_iter().map(|note| (Some(host.to_owned()), note)));
    }
    for user in &file.users {
        let principal = quoted(&format!("user:{}", user.name));
        let why = format!("its password becomes a token; run: geminga token create {principal}");
        report.notes.push((None, Note::new("user", &user.name, why)));
    }
    Ok(report)
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let bytes = read_file(path, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(format!(
            "it has more than {} MiB: export each virtual host by itself",
            FILE_BYTES_MAX >> 20
        ));
    }
    Ok(bytes)
}

/// Separates the refusal of one object, as its text, from an error that ends the import.
fn refusal<T>(answer: Result<T, Error>) -> Result<Result<T, String>, Failure> {
    let is_of_object = |reason: Reason| {
        reason != Reason::Unauthenticated
            && !matches!(code_of(reason), Code::Unavailable | Code::Failed)
    };
    match answer {
        Ok(value) => Ok(Ok(value)),
        Err(error) if error.reason().is_some_and(is_of_object) => Ok(Err(error.to_string())),
        Err(error) => {
            let mut failure = Failure::from(error);
            failure.message += "\n  The import may be incomplete. Running it again is safe.";
            Err(failure)
        }
    }
}

/// Returns whether the namespace is new.
async fn ensure_namespace(
    admin: &Admin,
    namespace: &NamespaceName,
    is_dry_run: bool,
) -> Result<bool, Error> {
    let is_missing = |error: &Error| {
        matches!(error.reason(), Some(Reason::TenantNotFound | Reason::NamespaceNotFound))
    };
    match admin.namespace(namespace).await {
        Err(error) if is_missing(&error) => {}
        described => return described.map(|_| false),
    }
    if !is_dry_run && let Err(error) = admin.create_namespace(namespace, None).await {
        if !is_missing(&error) {
            return Err(error);
        }
        admin.create_tenant(namespace.tenant()).await?;
        admin.create_namespace(namespace, None).await?;
    }
    Ok(true)
}

/// The policy of each exchange or queue, as JSON; empty if it has none.
type Policies = BTreeMap<String, String>;

/// The import of one virtual host.
struct Import<'a> {
    host: &'a str,
    namespace: &'a NamespaceName,
    report: &'a mut Report,
    notes: Vec<Note>,
}

impl Import<'_> {
    async fn run(&mut self, admin: &Admin, plan: Plan, is_dry_run: bool) -> Result<(), Failure> {
        let Plan { exchanges, queues, bindings, notes } = plan;
        let namespace = self.namespace;
        let creation = (namespace.to_string(), ensure_namespace(admin, namespace, is_dry_run));
        if self.declare("namespace", [creation]).await?.is_empty() {
            return Ok(());
        }
        // In a dry run the namespace may be missing.
        let existing = refusal(admin.exchanges(namespace).await)?.unwrap_or_default();
        let existing: Policies = existing.into_iter().map(|one| (one.name, one.policy)).collect();
        let planned = exchanges.iter().map(|one| (one.name.clone(), one.policy.clone())).collect();
        let calls =
            exchanges.into_iter().map(|one| (one.name.clone(), admin.declare_exchange(one)));
        let mut exchanges = self.declare("exchange", calls).await?;
        self.note_changes("exchange", &exchanges, (&existing, &planned));
        exchanges.extend(existing.into_keys().chain(BUILT_IN.map(str::to_owned)));

        let existing = refusal(admin.queues(namespace).await)?.unwrap_or_default();
        let existing = existing.into_iter().map(|one| (one.name, one.policy)).collect();
        let planned = queues.iter().map(|one| (one.name.clone(), one.policy.clone())).collect();
        let calls = queues.into_iter().map(|one| (one.name.clone(), admin.declare_queue(one)));
        let queues = self.declare("queue", calls).await?;
        self.note_changes("queue", &queues, (&existing, &planned));

        let mut calls = Vec::new();
        for binding in bindings {
            let ends = [Some(&binding.source), binding.to_exchange.then_some(&binding.destination)];
            let missing = ends.into_iter().flatten().find(|name| !exchanges.contains(*name));
            let why = match missing {
                Some(name) => format!(
                    "there is no exchange {name}. If it is internal, export with the management UI: rabbitmqctl leaves those out"
                ),
                None if binding.to_exchange || queues.contains(&binding.destination) => {
                    calls.push(binding);
                    continue;
                }
                None => "its queue was refused".to_owned(),
            };
            self.notes.push(Note::failure("binding", &name_of(&binding), why));
        }
        self.declare(
            "binding",
            calls.into_iter().map(|one| (name_of(&one), admin.declare_binding(one))),
        )
        .await?;
        self.notes.extend(notes);
        Ok(())
    }

    fn note_changes(
        &mut self,
        kind: &str,
        names: &BTreeSet<String>,
        (old, new): (&Policies, &Policies),
    ) {
        let parsed = |text: &String| super::table(text);
        for name in names {
            if let (Some(from), Some(to)) = (old.get(name).map(parsed), new.get(name).map(parsed))
                && from != to
            {
                let host = self.host;
                self.report.changed.push(json!({"virtual_host": host, "kind": kind, "name": name, "from": from, "to": to}));
            }
        }
    }

    /// Runs calls that answer whether their object is new. Returns the names of the objects that were not refused.
    async fn declare<F: Future<Output = Result<bool, Error>>>(
        &mut self,
        kind: &'static str,
        calls: impl IntoIterator<Item = (String, F)>,
    ) -> Result<BTreeSet<String>, Failure> {
        let named = calls.into_iter().map(|(name, call)| async move { (name, call.await) });
        let mut answers = stream::iter(named).buffered(DECLARED_AT_ONCE);
        let (mut accepted, mut created, mut existing) = (BTreeSet::new(), 0_u64, 0_u64);
        while let Some((name, answer)) = answers.next().await {
            match refusal(answer)? {
                Ok(is_new) => {
                    created += u64::from(is_new);
                    existing += u64::from(!is_new);
                    accepted.insert(name);
                }
                Err(why) => self.notes.push(Note::failure(kind, &name, why)),
            }
        }
        self.report.imported.push(json!({
            "virtual_host": self.host,
            "namespace": self.namespace.to_string(),
            "kind": kind,
            "new": created,
            "existing": existing,
        }));
        Ok(accepted)
    }
}

impl Report {
    fn print(self, format: Format, is_dry_run: bool) -> Result<(), Failure> {
        let row = |(host, note): &(Option<String>, Note)| json!({"virtual_host": host, "kind": note.kind, "name": note.name, "failed": note.is_failure, "why": note.why});
        let left_out = Vec::from_iter(self.notes.iter().map(row));
        if format == Format::Table {
            let columns = ["virtual_host", "namespace", "kind", "new", "existing"];
            output::list(format, &columns, self.imported)?;
            let columns = ["virtual_host", "kind", "name", "from", "to"];
            output::section("Changed policies:", &columns, &self.changed)?;
            let columns = ["virtual_host", "kind", "name", "failed", "why"];
            output::section("Not imported:", &columns, &left_out)?;
        } else {
            let report = json!({"dry_run": is_dry_run, "imported": self.imported, "changed_policies": self.changed, "not_imported": left_out});
            output::document(format, &report)?;
        }
        if is_dry_run {
            output::note("this was a dry run: nothing was changed");
        }
        match self.notes.iter().filter(|(_, note)| note.is_failure).count() {
            0 => Ok(()),
            failed => Err(Failure::new(
                Code::Refused,
                format!(
                    "{failed} of the definitions failed: correct or remove them in the file, and import it again"
                ),
                "geminga amqp import FILE --dry-run",
            )),
        }
    }
}
