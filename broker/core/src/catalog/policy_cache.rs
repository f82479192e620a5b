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
    /// Of the levels above the topics, and of the topic. None after a change through this broker.
    version: Option<(u64, Option<Revision>)>,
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
        let (version, is_topic) = (Some((*self.version.borrow(), revision)), revision.is_some());
        let mut has_fallback = is_topic;
        if let Some(entry) = self.entries.lock().get_mut(&key) {
            let is_due = entry.is_fallback && entry.read_at.elapsed() >= RETRY_AFTER;
            if entry.version == version && !is_due {
                return entry.result.clone();
            }
            // Only this caller repeats a failed read.
            entry.read_at = Instant::now();
            has_fallback = true;
        }
        let read = match scope {
            PoliciesOf::Namespace(None) => catalog.configured_policies_at(&Scope::Cluster),
            PoliciesOf::Namespace(Some(name)) => catalog.configured_policies_in(name),
            PoliciesOf::Topic(topic) => catalog.configured_policies(topic),
        };
        let read = if has_fallback {
            let late =
                |_| Err(Refusal::new(Reason::MetadataUnavailable, "policies cannot be read"));
            timeout(READ_TIMEOUT, read).await.unwrap_or_else(late)
        } else {
            read.await
        };
        let is_fallback = matches!(read, Err(Refusal { reason: Reason::MetadataUnavailable, .. }));
        let (mut entries, read_at) = (self.entries.lock(), Instant::now());
        // Another caller may have read later policies meanwhile.
        let result = match entries.remove(&key) {
            Some(last) if is_fallback && !is_topic => last.result,
            _ => read.map(Arc::new),
        };
        if is_topic {
            entries.retain(|(_, id), old| id.is_none() || read_at < old.read_at + TOPIC_KEPT_FOR);
        }
        if result.is_ok() || (is_fallback && is_topic) {
            let entry = CacheEntry { result: result.clone(), is_fallback, version, read_at };
            entries.insert(key, entry);
        }
        result
    }

    /// Makes a change through this broker apply at once. The entries stay, for an outage of the store.
    pub(crate) fn invalidate(&self) {
        self.entries.lock().values_mut().for_each(|entry| entry.version = None);
    }

    pub(crate) fn forget(&self, deleted: &NamespaceName) {
        self.entries.lock().remove(&(Some(deleted.clone()), None));
    }
}
