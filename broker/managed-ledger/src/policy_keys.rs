//! The keys of the metadata store that a policy was read from. A watch brings a change late, so an owner checks them before it deletes.

use std::sync::Arc;

use geminga_metadata::{Key, KeyValue, Revision, SharedStore};

/// Each key with the revision of its last change; none if it did not exist. Empty for a policy that is not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyKeys(Arc<[(Key, Option<Revision>)]>);

impl PolicyKeys {
    /// Keys with what one read found for each.
    pub fn new<'a>(read: impl IntoIterator<Item = (Key, Option<&'a KeyValue>)>) -> Self {
        Self(read.into_iter().map(|(key, found)| (key, revision_of(found))).collect())
    }

    /// The last change of any of the keys.
    #[must_use]
    pub fn revision(&self) -> Option<Revision> {
        self.0.iter().filter_map(|(_, revision)| *revision).max()
    }

    /// # Errors
    /// Why the policy may be outdated.
    pub(crate) async fn check(&self, store: &SharedStore) -> Result<(), String> {
        if self.0.is_empty() {
            return Ok(());
        }
        let keys: Vec<Key> = self.0.iter().map(|(key, _)| key.clone()).collect();
        let (_, found) = store.get_many(&keys).await.map_err(|error| error.to_string())?;
        let now = found.iter().map(|found| revision_of(found.as_ref()));
        let is_current = now.eq(self.0.iter().map(|(_, revision)| *revision));
        if is_current { Ok(()) } else { Err("the policy has changed".to_owned()) }
    }
}

fn revision_of(found: Option<&KeyValue>) -> Option<Revision> {
    found.map(|found| found.mod_revision)
}
