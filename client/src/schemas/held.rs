//! The versions whose ids an application may put into messages. A forced promotion can lose them, so a client registers them again,
//! with their ids, before it publishes in another term (SB8). Only a paired cluster names a term. If the cluster lacks one
//! and refuses it, the messages that name it fail.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use geminga_proto::{
    TERM_HEADER,
    reason::{DOMAIN, Reason, Retry},
    v1::{Message, RegisterSchemaRequest, SchemaVersion},
};
use parking_lot::Mutex;
use tonic::{Code, Response, Status};
use tonic_types::{ErrorDetails, StatusExt};

use super::{
    KEY_HEADER, VALUE_HEADER,
    framing::{Name, take_name},
    get_request, last_header,
};
use crate::{connection::Connections, error::Error, record::Record, request::received};

/// The namespace, the id and the subject. In this order a schema follows those that it refers to.
type Key = (String, u32, String);

#[derive(Clone, Debug)]
struct Held {
    request: RegisterSchemaRequest,
    names: [Name; 2],
    /// The last term that has answered for it; none if the cluster is to be asked again.
    term: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct HeldSchemas {
    versions: Mutex<BTreeMap<Key, Held>>,
    /// By namespace, the names that the cluster lacks and refuses: their version, and the text of the error.
    lost: Mutex<BTreeMap<(String, Name), Lost>>,
}

type Lost = (Key, String);

fn key_of(request: &RegisterSchemaRequest) -> Key {
    (request.namespace.clone(), request.id, request.subject.clone())
}

fn term_of<T>(answer: &Response<T>) -> Option<u64> {
    answer.metadata().get(TERM_HEADER)?.to_str().ok()?.parse().ok()
}

/// The registry's final refusal, or none if it agrees. It fails if the call is to be repeated.
fn refusal_in<T>(
    term: u64,
    id: u32,
    answer: Result<Response<T>, Status>,
) -> Result<Option<Error>, Status> {
    match answer.map_err(Error::from) {
        Ok(answer) if term_of(&answer) == Some(term) => Ok(None),
        Ok(_) => Err(Status::unavailable("the cluster is changing sides")),
        Err(error)
            if error.retry() == Retry::Never && error.reason() != Some(Reason::Unauthenticated) =>
        {
            Ok(Some(error))
        }
        Err(error) => Err(Status::unavailable(format!("schema {id} is not confirmed: {error}"))),
    }
}

impl HeldSchemas {
    pub(super) fn note(&self, namespace: &str, answer: &Response<SchemaVersion>) {
        let (version, term) = (answer.get_ref(), term_of(answer));
        let Some(registered) = &version.registered else { return };
        let names = [Name::Id(registered.id), Name::Guid(registered.guid.clone())];
        self.lost.lock().retain(|(of, name), _| of != namespace || !names.contains(name));
        if term.is_some() && !version.deleted {
            let (namespace, subject) = (namespace.to_owned(), version.subject.clone());
            let (schema, id) = (registered.schema.clone(), registered.id);
            let request = RegisterSchemaRequest { namespace, subject, schema, id, version: 0 };
            self.put(Held { request, names, term });
        }
    }

    fn put(&self, held: Held) {
        self.versions.lock().insert(key_of(&held.request), held);
    }

    fn has_any(&self, topic: &str) -> bool {
        self.versions.lock().keys().any(|(namespace, ..)| is_in(topic, namespace))
    }

    fn unconfirmed(&self, topic: &str, term: u64) -> Vec<Held> {
        let is_due = |one: &&Held| one.term != Some(term) && is_in(topic, &one.request.namespace);
        self.versions.lock().values().filter(is_due).cloned().collect()
    }

    pub(crate) fn has_lost(&self) -> bool {
        !self.lost.lock().is_empty()
    }

    /// The text of `SCHEMA_NOT_FOUND`, if the message names a lost schema. The next call or stream then asks the cluster again.
    pub(crate) fn refuse(&self, topic: &str, record: &Record) -> Option<String> {
        let (namespace, _) = topic.rsplit_once('/')?;
        let lost = self.lost.lock();
        let parts = [(&record.key, KEY_HEADER), (&record.value, VALUE_HEADER)];
        let (_, words) = parts.into_iter().find_map(|(bytes, header)| {
            let (bytes, header) = (bytes.as_ref()?, last_header(record, header));
            let name = take_name(&mut header.unwrap_or(bytes).clone(), header.is_some())?;
            lost.get(&(namespace.to_owned(), name))
        })?;
        // All of them, since it may refer to the others.
        for (key, _) in lost.values() {
            self.versions.lock().entry(key.clone()).and_modify(|held| held.term = None);
        }
        Some(words.clone())
    }
}

fn is_in(topic: &str, namespace: &str) -> bool {
    topic.strip_prefix(namespace).is_some_and(|rest| rest.starts_with('/'))
}

impl Connections {
    /// Precedes a call that publishes this message. The caller limits the time, and retries.
    pub(crate) async fn confirm_schemas(
        &self,
        topic: &str,
        message: Option<&Message>,
    ) -> Result<(), Status> {
        if self.held_schemas().has_any(topic)
            && let Some(term) = self.term().await?
        {
            self.confirm_schemas_in(topic, term).await?;
        }
        let held = self.held_schemas();
        let record = message.filter(|_| held.has_lost()).cloned().map(received);
        let Some(words) = record.and_then(|record| held.refuse(topic, &record)) else {
            return Ok(());
        };
        let (mut details, reason) = (ErrorDetails::new(), Reason::SchemaNotFound.as_str());
        details.set_error_info(reason, DOMAIN, [("topic".to_owned(), topic.to_owned())]);
        Err(Status::with_error_details(Code::NotFound, words, details))
    }

    /// Registers the schemas that this term has not answered for, and records those that are lost.
    pub(crate) fn confirm_schemas_in<'a>(
        &'a self,
        topic: &'a str,
        term: u64,
    ) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            let schemas = self.held_schemas();
            for held in schemas.unconfirmed(topic, term) {
                let RegisterSchemaRequest { namespace, subject, id, .. } = &held.request;
                let refusal =
                    refusal_in(term, *id, self.schemas().register(held.request.clone()).await)?;
                for name in &held.names {
                    let place = (namespace.clone(), name.clone());
                    // The cluster may have a schema that this client may not register.
                    if let Some(error) = &refusal
                        && refusal_in(
                            term,
                            *id,
                            self.schemas().get(get_request(namespace, name)).await,
                        )?
                        .is_some()
                    {
                        let words = format!(
                            "the message names schema {id} of the subject {subject}, which this cluster lacks and refuses ({error}): remove that cause or import the schema, then get a new writer"
                        );
                        schemas.lost.lock().insert(place, (key_of(&held.request), words));
                    } else {
                        schemas.lost.lock().remove(&place);
                    }
                }
                schemas.put(Held { term: Some(term), ..held });
            }
            Ok(())
        })
    }
}
