//! The versions whose ids an application may put into messages. A forced promotion can lose them, so a client registers them again,
//! with their ids, before it publishes in another term (SB8). Only a paired cluster names a term.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use geminga_proto::{
    reason::{Reason, Retry},
    v1::{RegisterSchemaRequest, SchemaVersion},
};
use parking_lot::Mutex;
use tonic::{Response, Status};

use crate::{connection::Connections, error::Error, framing::TERM_HEADER};

/// The namespace, the id and the subject. In this order a schema follows those that it refers to.
type Key = (String, u32, String);

/// Each version's registration, and the last term that had it.
#[derive(Debug, Default)]
pub(crate) struct HeldSchemas(Mutex<BTreeMap<Key, (RegisterSchemaRequest, u64)>>);

fn term_of(answer: &Response<SchemaVersion>) -> Option<u64> {
    answer.metadata().get(TERM_HEADER)?.to_str().ok()?.parse().ok()
}

impl HeldSchemas {
    pub(super) fn note(&self, namespace: &str, answer: &Response<SchemaVersion>) {
        let version = answer.get_ref();
        if let (Some(term), Some(registered)) = (term_of(answer), &version.registered)
            && !version.deleted
        {
            let (namespace, subject) = (namespace.to_owned(), version.subject.clone());
            let (schema, id) = (registered.schema.clone(), registered.id);
            self.put(RegisterSchemaRequest { namespace, subject, schema, id, version: 0 }, term);
        }
    }

    fn put(&self, request: RegisterSchemaRequest, term: u64) {
        let key = (request.namespace.clone(), request.id, request.subject.clone());
        self.0.lock().insert(key, (request, term));
    }

    fn has_any(&self, topic: &str) -> bool {
        self.0.lock().keys().any(|(namespace, ..)| is_in(topic, namespace))
    }

    fn unconfirmed(&self, topic: &str, term: u64) -> Option<RegisterSchemaRequest> {
        let held = self.0.lock();
        let found = held.values().find(|(one, seen)| *seen != term && is_in(topic, &one.namespace));
        found.map(|(request, _)| request.clone())
    }
}

fn is_in(topic: &str, namespace: &str) -> bool {
    topic.strip_prefix(namespace).is_some_and(|rest| rest.starts_with('/'))
}

impl Connections {
    /// Precedes a call that publishes to this topic. The caller limits the time, and retries.
    pub(crate) async fn confirm_schemas(&self, topic: &str) -> Result<(), Status> {
        if self.held_schemas().has_any(topic)
            && let Some(term) = self.term().await?
        {
            self.confirm_schemas_in(topic, term).await?;
        }
        Ok(())
    }

    /// As [`Self::confirm_schemas`], for a stream that has named its term.
    pub(crate) fn confirm_schemas_in<'a>(
        &'a self,
        topic: &'a str,
        term: u64,
    ) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            while let Some(request) = self.held_schemas().unconfirmed(topic, term) {
                let (subject, id) = (request.subject.as_str(), request.id);
                let answer = self.schemas().register(request.clone()).await;
                match answer.map_err(Error::from) {
                    Ok(answer) if term_of(&answer) == Some(term) => {}
                    Ok(_) => return Err(Status::unavailable("the cluster is changing sides")),
                    // The application may no longer use it, so its messages are not held back.
                    Err(error)
                        if error.retry() == Retry::Never
                            && error.reason() != Some(Reason::Unauthenticated) =>
                    {
                        tracing::warn!(subject, id, %error, "this cluster refuses a schema's id: import it if messages use it");
                    }
                    Err(error) => {
                        return Err(Status::unavailable(format!(
                            "schema {id} is not confirmed: {error}"
                        )));
                    }
                }
                self.held_schemas().put(request, term);
            }
            Ok(())
        })
    }
}
