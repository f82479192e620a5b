//! Applies RabbitMQ's definitions for `geminga apply`, and for a standalone that starts.

use std::path::Path;

use geminga_client::Admin;

use super::{
    definitions::{Definitions, ObjectName},
    ends::Ends,
    import::{Options, Report, import_hosts, read},
    rows::Row,
};
use crate::{Code, Failure};

/// Definitions, with their places for errors.
#[derive(Debug)]
pub(crate) struct Document {
    pub(crate) definitions: Definitions,
    pub(crate) place: String,
    pub(crate) places: Vec<(ObjectName, String)>,
    /// Each begins with its place.
    pub(crate) warnings: Vec<String>,
}

/// The definitions that a standalone loads when it starts.
pub struct DefinitionsFile(Document);

impl DefinitionsFile {
    /// # Errors
    /// A usage error that names the cause.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let place = path.display().to_string();
        let (definitions, warnings) = read(path).map_err(|why| {
            Failure::usage(format!("{place} cannot be loaded: {why}"), "standalone")
        })?;
        Ok(Self(Document { definitions, place, places: Vec::new(), warnings }))
    }

    /// Imports them with their users, and logs the results.
    ///
    /// # Errors
    /// The first definition that is refused.
    pub async fn load(&self, admin: &Admin) -> Result<(), Failure> {
        let options = Options { is_dry_run: false, has_users: true, is_strict: false };
        let mut rows = Vec::new();
        let documents = std::slice::from_ref(&self.0);
        let outcome =
            Box::pin(apply(admin, documents, options, &mut Ends::default(), &mut rows)).await;
        rows.iter().for_each(Row::log);
        outcome
    }
}

/// Imports the exchanges and queues of all documents, and then their bindings. The default virtual host is `/`.
pub(crate) async fn apply(
    admin: &Admin,
    documents: &[Document],
    options: Options,
    ends: &mut Ends,
    rows: &mut Vec<Row>,
) -> Result<(), Failure> {
    let mut reports = Vec::new();
    for Document { definitions, place, .. } in documents {
        let hosts = definitions
            .hosts(None, Some("/"))
            .map_err(|why| Failure::usage(format!("{place}: {why}"), "apply"))?;
        reports.push(import_hosts(admin, definitions, hosts, None, options, ends).await?);
    }
    for report in &mut reports {
        report.bind(admin, ends).await?;
    }
    // A binding may have failed only because of another definition, also of a later document.
    let failure = [false, true].into_iter().find_map(|of_binding| {
        let mut all = documents.iter().zip(&reports);
        all.find_map(|(document, report)| document.failure(report, of_binding))
    });
    for (document, report) in documents.iter().zip(reports) {
        let mut own = rows_of(report);
        // The warnings get no rows of their own, which scripts would take for resources.
        if let Some(first) = own.first_mut() {
            first.warnings.extend_from_slice(&document.warnings);
        }
        rows.extend(own);
    }
    failure.map_or(Ok(()), Err)
}

impl Document {
    fn failure(&self, report: &Report, of_binding: bool) -> Option<Failure> {
        let mut failures = report.notes.iter().filter(|(_, note)| note.is_failure);
        let (host, note) = failures.find(|(_, note)| (note.kind == "binding") == of_binding)?;
        let found = self.places.iter().find(|(object, _)| {
            object.kind == note.kind
                && object.name == note.name
                && (object.vhost.is_none() || object.vhost == *host)
        });
        let place = found.map_or(&self.place, |(_, place)| place);
        let message =
            format!("{place}: {} {} cannot be applied: {}", note.kind, note.name, note.why);
        Some(Failure::new(Code::Refused, message, "geminga amqp ls"))
    }
}

fn rows_of(report: Report) -> Vec<Row> {
    let mut rows = Vec::from_iter(report.imported.iter().map(|count| {
        let result = format!("{} new, {} existing", count["new"], count["existing"]);
        let name = count["namespace"].as_str().map(str::to_owned);
        Row { name, ..Row::new(count["kind"].as_str().unwrap_or_default(), "", &result) }
    }));
    rows.extend(report.updated);
    for (_, note) in report.notes.iter().filter(|(_, note)| !note.is_failure) {
        let result = format!("not imported: {}", note.why);
        rows.push(Row {
            warnings: vec![result.clone()],
            ..Row::new(note.kind, &note.name, &result)
        });
    }
    rows
}
