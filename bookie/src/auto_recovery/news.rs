//! The changes of ledgers since a full scan, as the store tells them. They are hints about where to look, and prove nothing (MD2).

use geminga_metadata::{Change, Revision, SharedStore, StoreError, Watch, WatchError, keys};

/// A watch on all ledgers that goes on where it was cut off.
#[derive(Default)]
pub(crate) struct News {
    watch: Option<Box<dyn Watch>>,
    /// Every change up to this revision was told. None: some never will be.
    told: Option<Revision>,
}

impl News {
    /// What comes after this revision, once [`Self::connect`] was called.
    pub(crate) fn after(revision: Revision) -> Self {
        Self { watch: None, told: Some(revision) }
    }

    /// Whether changes are missing for good: only a full scan helps then.
    pub(crate) fn has_gap(&self) -> bool {
        self.told.is_none()
    }

    /// Makes the watch, unless it stands. If the store does not answer, the next call tries again.
    pub(crate) async fn connect(&mut self, store: &SharedStore) {
        let (None, Some(told)) = (&self.watch, self.told) else { return };
        match store.watch(&keys::ledgers(), Revision(told.0 + 1)).await {
            Ok(watch) => self.watch = Some(watch),
            Err(StoreError::Compacted { .. }) => self.told = None,
            Err(error) => tracing::debug!(%error, "ledgers are watched later"),
        }
    }

    /// The next changes; pending while there is no watch. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Vec<Change> {
        while let Some(watch) = &mut self.watch {
            match watch.next().await {
                Ok(changes) => {
                    self.told = changes.last().map(revision).or(self.told);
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
