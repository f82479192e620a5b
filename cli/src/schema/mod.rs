//! `geminga schema`: the schema registry of a namespace.

mod settings;
mod source;

use clap::{Subcommand, builder::NonEmptyStringValueParser, value_parser};
use geminga_client::{
    Reason, Schemas, namespace_name,
    schemas::{RegisteredSchema, SchemaVersion},
};
use serde_json::{Value, json};

use self::{settings::Config, source::Source};
use super::{Code, Failure, Format, Global, confirm::confirm, output};

#[derive(Debug, clap::Args)]
pub struct SchemaArgs {
    /// The namespace whose registry is used: TENANT/NAMESPACE, or a namespace in the tenant public.
    #[arg(long, global = true, default_value = "public/default")]
    namespace: String,
    #[command(subcommand)]
    command: SchemaCommand,
}

#[derive(Debug, Subcommand)]
enum SchemaCommand {
    /// Register a schema as a subject's next version. Succeeds if the subject already has it.
    Add {
        #[command(flatten)]
        source: Source,
        /// In the mode import: the schema's id in the other registry.
        #[arg(long, value_parser = value_parser!(u32).range(1..))]
        id: Option<u32>,
        /// In the mode import: its version there.
        #[arg(long, value_parser = value_parser!(u32).range(1..))]
        version: Option<u32>,
    },
    /// Print a schema. With -o json, also its id, type and references.
    Get {
        /// Such as orders-value.
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// Default: the latest.
        #[arg(long, value_parser = value_parser!(u32).range(1..))]
        version: Option<u32>,
        /// Print the schema with this id instead.
        #[arg(long, conflicts_with_all = ["subject", "version"], value_parser = value_parser!(u32).range(1..))]
        id: Option<u32>,
    },
    /// List the subjects with their latest versions, or all versions of one subject.
    Ls {
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        subject: Option<String>,
        /// Include deleted versions.
        #[arg(long)]
        deleted: bool,
    },
    /// Check whether a schema is compatible with a subject, without registering it. If it is not, the exit code is 4.
    Check {
        #[command(flatten)]
        source: Source,
        /// Compare with this version only.
        #[arg(long, value_parser = value_parser!(u32).range(1..))]
        version: Option<u32>,
    },
    /// Delete a subject or one of its versions. Messages that were written with it can still be decoded.
    Rm {
        subject: String,
        /// Only this version. Default: all of them.
        #[arg(long, value_parser = value_parser!(u32).range(1..))]
        version: Option<u32>,
        /// Remove deleted versions for good: their messages can no longer be decoded. Asks for confirmation when typed in a
        /// terminal.
        #[arg(long)]
        permanent: bool,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Show or change the compatibility mode and other settings, of a subject or of the namespace.
    Config(Config),
}

const COLUMNS: [&str; 5] = ["subject", "version", "id", "type", "created_at"];

pub(crate) async fn run(args: SchemaArgs, global: &Global) -> Result<(), Failure> {
    let (namespace, format) = (namespace_name(&args.namespace)?, global.output);
    let schemas = global.client().await?.schemas(&namespace);
    match args.command {
        SchemaCommand::Add { source, id, version } => {
            let (schema, id, version) =
                (source.read("add")?, id.unwrap_or(0), version.unwrap_or(0));
            let added = schemas.import(&source.subject, schema, id, version).await?;
            output::page(format, &COLUMNS, &row(&added))?;
        }
        SchemaCommand::Get { id: Some(id), .. } => {
            let found = schemas.get(id).await?;
            show(format, identity(&found), &found)?;
        }
        SchemaCommand::Get { subject, version, .. } => {
            let found = schemas.version(&subject.unwrap_or_default(), version).await?;
            show(format, row(&found), &found.registered.unwrap_or_default())?;
        }
        SchemaCommand::Ls { subject, deleted } => {
            let found = match subject {
                Some(subject) => schemas.versions(&subject, deleted).await?,
                None => schemas.subjects(deleted).await?,
            };
            let columns: Vec<&str> =
                COLUMNS.into_iter().chain(deleted.then_some("deleted")).collect();
            output::list(format, &columns, found.iter().map(row))?;
        }
        SchemaCommand::Check { source, version } => {
            check(&schemas, &source, version, format).await?
        }
        SchemaCommand::Rm { subject, version, permanent, yes } => {
            if permanent {
                let what = version.map_or("all versions".to_owned(), |n| format!("version {n}"));
                let question =
                    format!("Remove {what} of {subject}? Their messages can no longer be decoded.");
                confirm(yes, &question, "geminga schema rm --help")?;
            }
            let versions = schemas.delete(&subject, version, permanent).await?;
            let row = json!({"subject": subject, "versions": versions, "permanent": permanent});
            output::page(format, &["subject", "versions", "permanent"], &row)?;
        }
        SchemaCommand::Config(config) => config.run(&schemas, format).await?,
    }
    Ok(())
}

async fn check(
    schemas: &Schemas,
    source: &Source,
    version: Option<u32>,
    format: Format,
) -> Result<(), Failure> {
    let subject = &source.subject;
    let verdict = schemas.check(subject, source.read("check")?, version).await?;
    match format {
        Format::Table if verdict.compatible => output::line("compatible")?,
        Format::Table => output::line(&verdict.problems.join("\n"))?,
        Format::Json | Format::Yaml => {
            let row = json!({"compatible": verdict.compatible, "problems": verdict.problems});
            output::document(format, &row)?;
        }
    }
    if !verdict.compatible {
        let words = format!("the schema is not compatible with {subject}");
        return Err(Failure::new(Code::Refused, words, "geminga explain INCOMPATIBLE_SCHEMA"));
    }
    // A mistyped subject would pass every check.
    let latest = schemas.version(subject, None).await;
    if latest.is_err_and(|error| error.reason() == Some(Reason::SubjectNotFound)) {
        output::note(&format!("{subject} has no versions yet, so every schema is compatible"));
    }
    Ok(())
}

fn identity(registered: &RegisteredSchema) -> Value {
    json!({"id": registered.id, "guid": registered.guid, "type": registered.type_name})
}

fn row(version: &SchemaVersion) -> Value {
    let mut row = version.registered.as_ref().map_or_else(|| json!({}), identity);
    row["subject"] = version.subject.as_str().into();
    row["version"] = version.version.into();
    row["created_at"] = output::time_or_none(version.created_at_ms);
    row["deleted"] = version.deleted.into();
    row
}

/// For people the text alone, so that it can be saved to a file.
fn show(format: Format, mut row: Value, registered: &RegisteredSchema) -> Result<(), Failure> {
    let schema = registered.schema.clone().unwrap_or_default();
    if format == Format::Table {
        let references = schema.references.iter();
        let references: String = references
            .map(|to| format!(" --ref {}={}:{}", to.name, to.subject, to.version))
            .collect();
        output::note(&format!("id {}, {}{references}", registered.id, registered.type_name));
        return output::line(&schema.text);
    }
    let references = schema.references.iter();
    row["references"] = references
        .map(|to| json!({"name": to.name, "subject": to.subject, "version": to.version}))
        .collect();
    row["schema"] = schema.text.into();
    output::document(format, &row)
}
