//! The durable state, which readers and watches see: the history in memory, and the keys in the database.
//!
//! A read runs on its caller's thread, because on the store's thread it would wait for the sync of each commit. The accepted cost: a
//! page that neither redb nor the system has cached blocks the caller, as a page fault would.

use redb::StorageError;

use super::{disk::KeySnapshot, ended};
use crate::{
    Key, KeyValue, Page, RangeRequest, Revision, StoreError,
    data::{Data, start_of},
};

pub(super) struct Visible {
    /// It has no keys.
    pub(super) history: Data,
    /// As of the history's revision. None once the store has ended, so that its file closes.
    pub(super) keys: Option<KeySnapshot>,
}

impl Visible {
    fn keys(&self) -> Result<&KeySnapshot, StoreError> {
        self.keys.as_ref().ok_or_else(ended)
    }

    pub(super) fn get(&self, key: &Key) -> Result<(Revision, Option<KeyValue>), StoreError> {
        Ok((self.history.revision(), self.keys()?.get(key).map_err(unreadable)?))
    }

    pub(super) fn get_many(
        &self,
        keys: &[Key],
    ) -> Result<(Revision, Vec<Option<KeyValue>>), StoreError> {
        let stored = self.keys()?;
        let found: Result<Vec<_>, StorageError> = keys.iter().map(|key| stored.get(key)).collect();
        Ok((self.history.revision(), found.map_err(unreadable)?))
    }

    pub(super) fn range(&self, request: &RangeRequest) -> Result<Page, StoreError> {
        let mut failure = None;
        let current = self.keys()?.starting_at(start_of(request)).map_err(unreadable)?;
        let current = current.map_while(|found| found.map_err(|error| failure = Some(error)).ok());
        let page = self.history.range_over(request, current);
        failure.map_or(page, |error| Err(unreadable(error)))
    }
}

fn unreadable(error: StorageError) -> StoreError {
    StoreError::Unavailable(format!("the embedded store cannot read its file: {error}"))
}
