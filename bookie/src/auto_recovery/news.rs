//! Watches ledger changes since a full scan. The changes are only hints about where to look, and prove nothing (MD2).

use geminga_metadata::{Change, Revision, SharedStore, StoreError, Watch, WatchError, keys};

/// A watch on all ledgers that resumes where it was interrupted.
#[derive(Default)]
pub(crate) struct News {
    watch: Option<Box<dyn Watch>>,
    /// Every change up to this revision was received. None means that some changes were lost.
    reported: Option<Revision>,
}

impl News {
    /// Reports the changes after this revision, once [`Self::connect`] was called.
    pub(crate) fn after(revision: Revision) -> Self {
        Self { watch: None, reported: Some(revision) }
    }

    /// Whether changes were permanently missed, so that a full scan is needed.
    pub(crate) fn has_gap(&self) -> bool {
        self.reported.is_none()
    }

    /// Creates the watch, unless it exists. If the store does not answer, the next call retries.
    pub(crate) async fn connect(&mut self, store: &SharedStore) {
        let (None, Some(reported)) = (&self.watch, self.reported) else { return };
        match store.watch(&keys::ledgers(), Revision(reported.0 + 1)).await {
            Ok(watch) => self.watch = Some(watch),
            Err(StoreError::Compacted { .. }) => self.reported = None,
            Err(error) => tracing::debug!(%error, "cannot watch ledgers; will retry"),
        }
    }

    /// The next changes; pending while there is no watch. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Vec<Change> {
        while let Some(watch) = &mut self.watch {
            match watch.next().await {
                Ok(changes) => {
                    self.reported = changes.last().map(revision).or(self.reported);
                    return changes;
                }
                Err(WatchError::Lost) => self.watch = None,
                Err(WatchError::Compacted(_)) => *self = Self::default(),
            }
        }
        std::future::pending().await
    }
}

fn revision(change: &Change) -> Revision {
    match change {
        Change::Put(put) => put.mod_revision,
        Change::Deleted { revision, .. } => *revision,
    }
}
