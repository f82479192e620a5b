//! Policies for requests that should not wait for the metadata store. They are read again after a watch has reported a change. No
//! change is missed, because the version is taken before the read. The result is a hint (MD2).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use geminga_metadata::Revision;
use geminga_proto::{ids::TopicId, names::NamespaceName, reason::Reason};
use geminga_runtime::watch;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::{Catalog, ConfiguredPolicies, Scope, Topic};
use crate::errors::Refusal;

/// The time that the store has to answer before a scope's fallback is used, and the time until it is asked again.
const READ_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Older entries of topics are evicted, so that those of deleted topics do not pile up.
const TOPIC_KEPT_FOR: Duration = Duration::from_secs(60);

/// Whose policies are read, and what happens if they may have changed and the store does not answer.
#[derive(Clone, Copy)]
pub(crate) enum PoliciesOf<'a> {
    /// A namespace, or else the cluster. The last known policies apply; without any, the caller waits for the store.
    Namespace(Option<&'a NamespaceName>),
    /// METADATA_UNAVAILABLE: the caller can ask the topic's owner instead.
    Topic(&'a Topic),
}

type CacheKey = (Option<NamespaceName>, Option<TopicId>);
type PolicyResult = Result<Arc<ConfiguredPolicies>, Refusal>;

struct CacheEntry {
    result: PolicyResult,
    is_fallback: bool,
    /// Of the levels above the topics, and of the topic.
    version: (u64, Option<Revision>),
    read_at: Instant,
}

pub(crate) struct PolicyCache {
    /// The watches of the cluster's policies, the tenants and the namespaces raise it.
    pub version: watch::Sender<u64>,
    entries: Mutex<BTreeMap<CacheKey, CacheEntry>>,
}

impl PolicyCache {
    pub(crate) fn new() -> Self {
        Self { version: watch::Sender::new(0), entries: Mutex::default() }
    }

    pub(crate) async fn get(&self, catalog: &Catalog, scope: PoliciesOf<'_>) -> PolicyResult {
        let (key, revision) = match scope {
            PoliciesOf::Namespace(name) => ((name.cloned(), None), None),
            PoliciesOf::Topic(topic) => ((None, Some(topic.id)), Some(topic.revision)),
        };
        let version = (*self.version.borrow(), revision);
        let mut known = None;
        if let Some(entry) = self.entries.lock().get_mut(&key) {
            let is_due = entry.is_fallback && entry.read_at.elapsed() >= RETRY_AFTER;
            if entry.version == version && !is_due {
                return entry.result.clone();
            }
            // Only this caller repeats a failed read.
            entry.read_at = Instant::now();
            known = Some(entry.result.clone());
        }
        let (read, fallback) = match scope {
            PoliciesOf::Namespace(None) => (catalog.configured_policies_at(&Scope::Cluster), known),
            PoliciesOf::Namespace(Some(name)) => (catalog.configured_policies_in(name), known),
            PoliciesOf::Topic(topic) => {
                let refusal = Refusal::new(Reason::MetadataUnavailable, "policies cannot be read");
                (catalog.configured_policies(topic), Some(Err(refusal)))
            }
        };
        let (result, is_fallback) = match fallback {
            None => (read.await.map(Arc::new), false),
            Some(fallback) => match timeout(READ_TIMEOUT, read).await {
                Ok(Err(Refusal { reason: Reason::MetadataUnavailable, .. })) | Err(_) => {
                    (fallback, true)
                }
                Ok(result) => (result.map(Arc::new), false),
            },
        };
        let (mut entries, read_at) = (self.entries.lock(), Instant::now());
        entries.retain(|(_, topic), old| topic.is_none() || read_at < old.read_at + TOPIC_KEPT_FOR);
        if result.is_ok() || is_fallback {
            entries
                .insert(key, CacheEntry { result: result.clone(), is_fallback, version, read_at });
        } else {
            entries.remove(&key);
        }
        result
    }

    /// Makes a change through this broker apply at once.
    pub(crate) fn clear(&self) {
        self.entries.lock().clear();
    }
}
