//! The storage operations of a segment's handle: policy, offload and compaction.

use std::sync::{Arc, atomic::Ordering};

use geminga_runtime::boxed;
use tokio::sync::{mpsc, oneshot};

use super::{Command, ManagedLedger, Shared};
use crate::{
    error::TierError,
    list::{Listed, ListedState, Stage},
    offload::verify::verify,
    policy::{CompactionPolicy, TierPolicy},
    types::{CompactionStatus, TierProgress, TierStatus},
};

/// The number of progress steps that are buffered for a slow watcher.
const PROGRESS_MAX: usize = 1_024;

impl ManagedLedger {
    /// Sets how long messages are kept and where. Until this was called once nothing is trimmed, offloaded or deleted:
    /// call it after all subscriptions have their cursors (C6). Takes effect at once.
    pub fn set_policy(&self, policy: TierPolicy) {
        let policy = if self.role().is_standby { policy.keeping_all() } else { policy };
        self.delete_below(policy.deleted_below);
        self.shared.policy.send_if_modified(|set| {
            let changed = set.as_ref() != Some(&policy);
            *set = Some(policy);
            changed
        });
    }

    /// Removes the policy: nothing is trimmed, offloaded or deleted from now on, as before a policy was set. An upload in progress
    /// still finishes, which only adds a copy. Ledgers with references are still offloaded (DL7).
    pub fn clear_policy(&self) {
        self.shared.policy.send_if_modified(|set| set.take().is_some());
    }

    /// The policy in force; none if no policy was set yet.
    #[must_use]
    pub fn policy(&self) -> Option<TierPolicy> {
        self.shared.policy.borrow().clone()
    }

    /// Waits until a policy with these rules for compaction is in force. Cancel-safe.
    #[boxed]
    pub async fn until_compacts_by(&self, rules: CompactionPolicy) {
        let has_rules =
            |set: &Option<TierPolicy>| set.as_ref().is_some_and(|set| set.compaction == rules);
        // The sender lives as long as `self`.
        drop(self.shared.policy.subscribe().wait_for(has_rules).await);
    }

    /// The storage tiers of the segment's closed ledgers.
    #[must_use]
    pub fn tier_status(&self) -> TierStatus {
        let list = self.shared.view.list();
        let mut status = TierStatus {
            first_offset: self.first_offset(),
            next_offset: *self.shared.end.borrow(),
            last_error: {
                let errors = self.shared.errors.lock();
                let all = [&errors.upload, &errors.check, &errors.change];
                all.into_iter().find(|why| !why.is_empty()).cloned().unwrap_or_default()
            },
            ledgers: 0,
            ledgers_uploading: 0,
            ledgers_uploaded: 0,
            ledgers_object_only: 0,
            bytes_bookies: 0,
            bytes_objects: 0,
        };
        let count = |ledgers: u64| u32::try_from(ledgers).unwrap_or(u32::MAX);
        for listed in &list.data {
            status.ledgers += count(listed.ledgers());
            status.ledgers_object_only += count(listed.object_only());
            match listed.stage() {
                Some(Stage::Uploading) => status.ledgers_uploading += 1,
                Some(Stage::Uploaded) => status.ledgers_uploaded += 1,
                None | Some(Stage::LedgerDeleted) => {}
            }
            if listed.state == ListedState::Closed {
                status.bytes_bookies += listed.bookie_bytes();
            }
            status.bytes_objects += listed.object_bytes();
        }
        status
    }

    /// The newest ledger that cannot be offloaded, because one of its staging objects is missing or damaged.
    #[must_use]
    pub fn ledger_with_damaged_staging(&self) -> Option<Listed> {
        let list = self.shared.view.list();
        let errors = self.shared.errors.lock();
        list.data.iter().rfind(|row| errors.damaged_staging.contains(&row.id)).cloned()
    }

    /// Offloads every closed ledger now, whatever the policy says; with `roll` the open one is closed first, if it holds
    /// anything. Objects of ledgers that bookies still hold are read back, and uploaded again if they are damaged. The channel
    /// ends when all is done; a step with a `problem` is a ledger that was not offloaded. Dropping the receiver stops nothing.
    /// Steps are lost if the receiver is behind.
    ///
    /// # Errors
    /// [`TierError`].
    pub fn offload_now(&self, roll: bool) -> Result<mpsc::Receiver<TierProgress>, TierError> {
        self.shared.resources.cold.as_ref().ok_or(TierError::NoColdStorage)?;
        let (sender, receiver) = mpsc::channel(PROGRESS_MAX);
        self.commands.try_send(Command::Offload(roll, sender)).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => TierError::Busy,
            mpsc::error::TrySendError::Closed(_) => TierError::Fenced,
        })?;
        Ok(receiver)
    }

    /// Copies the cursors to cold storage, unless an identical copy is there or the segment has nothing else there. Returns whether
    /// it copied them.
    ///
    /// # Errors
    /// [`TierError`].
    #[boxed]
    pub async fn copy_cursors(&self) -> Result<bool, TierError> {
        let Shared { resources, segment, epoch, view, .. } = &*self.shared;
        let cold = resources.cold_storage().ok_or(TierError::NoColdStorage)?;
        if view.list().data.iter().all(|listed| listed.object_bytes() == 0) {
            return Ok(false);
        }
        let mut copies = self.shared.cursor_copies.lock().await;
        let (answer, state) = oneshot::channel();
        self.commands.send(Command::State(answer)).await.map_err(|_| TierError::Fenced)?;
        let mut state = state.await.map_err(|_| TierError::Fenced)?;
        // A position in a ledger is meaningless once the bookies are gone.
        (state.dedup.ledger, state.dedup.entries) = (0, 0);
        // They may be about offsets that a restored log gives to other messages.
        state.due_blocks.clear();
        let written = copies.write(cold, *segment, *epoch, state).await;
        Ok(written?)
    }

    /// Reads every object of the segment and checks every byte of it; a step with a `problem` is a damaged one. Changes
    /// nothing. The channel ends when all is done; dropping the receiver stops the walk.
    ///
    /// # Errors
    /// [`TierError`].
    pub fn verify_tier(&self) -> Result<mpsc::Receiver<TierProgress>, TierError> {
        let resources = &self.shared.resources;
        let reader = Arc::clone(resources.cold.as_ref().ok_or(TierError::NoColdStorage)?);
        let (sender, receiver) = mpsc::channel(16);
        let walk = verify(Arc::clone(resources), reader, Arc::clone(&self.shared.view), sender);
        resources.tasks.spawn("verify-tier", walk);
        Ok(receiver)
    }
    /// Compacts the segment up to its current end, regardless of the policy. The channel reports bytes read out of bytes to read,
    /// without a ledger, and closes when the compaction is done. A step with a `problem` says why it failed: call again. A second
    /// call follows the running compaction. Dropping the receiver stops nothing. Steps are lost if the receiver does not read them.
    ///
    /// # Errors
    /// [`TierError`], but not [`TierError::NoColdStorage`].
    pub fn compact_now(&self) -> Result<mpsc::Receiver<TierProgress>, TierError> {
        let (sender, receiver) = mpsc::channel(PROGRESS_MAX);
        self.commands.try_send(Command::Compact(sender)).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => TierError::Busy,
            mpsc::error::TrySendError::Closed(_) => TierError::Fenced,
        })?;
        Ok(receiver)
    }

    /// The status of the segment's compaction.
    #[must_use]
    pub fn compaction(&self) -> CompactionStatus {
        let list = self.shared.view.list();
        let (messages, bytes) = list.view_counts();
        let last_error = self.shared.errors.lock().compaction.clone();
        let is_running = self.shared.is_compacting.load(Ordering::Relaxed);
        CompactionStatus {
            compacted_to: list.compacted_to,
            messages,
            bytes,
            is_running,
            last_error,
        }
    }
}
