//! The writer of one open ledger: a handle, and one owner of the state. A task of the writer polls the owner, until a caller takes
//! that over with an [`Appender`].
//!
//! ```text
//! LedgerWriter::append --queue--> Owner: WriterCore (pure) --Send--> bookies
//!     Appender::append ---------->  |        ^------ answers, registrations, the store's verdict, time
//! AppendFuture, Appender::outcome <-+ Confirm, in order
//! ```

mod appender;
mod change;
pub mod core;
mod drains;
mod memory;
mod owner;
mod slot;
mod slowness;
mod types;

use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::{Arc, Weak},
    task::Poll,
};

use geminga_metadata::LeaseStatus;
use geminga_proto::ids::{EntryId, LedgerId};
use geminga_runtime::watch;
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};

pub use self::{
    appender::Appender,
    types::{AppendError, AppendFuture, Poison, SealError, Sealed},
};
pub(crate) use self::{drains::Drains, memory::ClientMemory};
use self::{memory::Share, owner::Owner, types::Outcome};
use crate::{
    client::LedgerClient,
    config::LedgerClientConfig,
    entry::{ENTRY_HEADER_BYTES, ENTRY_PAYLOAD_BYTES_MAX, Payload},
    metadata::{LedgerMetadata, Versioned},
};

/// Handle to the writer of one ledger (W1: there is one). Clones share it; when all are gone and nothing is pending, the
/// writer's task ends. That closes nothing: an open ledger without a writer is recovered when it is needed again.
#[derive(Clone, Debug)]
pub struct LedgerWriter {
    handle: Arc<Handle>,
}

/// Dropped with the last clone.
#[derive(Debug)]
struct Handle {
    shared: Arc<AppendQueue>,
    /// The owner, while the writer's task has it.
    owner: Weak<Mutex<Option<Box<Owner>>>>,
}

#[derive(Debug)]
struct AppendQueue {
    id: LedgerId,
    bytes_max: usize,
    entries_max: usize,
    lease_status: LeaseStatus,
    state: Mutex<State>,
    /// The owner has something to do.
    wake: Notify,
    /// Notified when memory was released or granted, or the writer ended.
    capacity: Arc<Notify>,
    poison: watch::Sender<Option<Poison>>,
}

#[derive(Debug)]
struct State {
    appends: VecDeque<Append>,
    seals: Vec<oneshot::Sender<Result<Sealed, SealError>>>,
    sealed: Option<Box<Sealed>>,
    /// No more appends: sealing, poisoned, or over.
    ended: bool,
    /// The owner is gone.
    over: bool,
    /// The last handle is gone.
    abandoned: bool,
    /// A caller waits for this writer to release memory.
    awaits_capacity: bool,
    /// Bytes held.
    share: Share,
    held_entries: usize,
    lac: Option<EntryId>,
    length: u64,
    metadata: Versioned<LedgerMetadata>,
}

#[derive(Debug)]
struct Append {
    payload: Payload,
    at: Instant,
    answer: oneshot::Sender<Result<EntryId, AppendError>>,
}

/// The bytes that an entry is charged (W5).
fn charge(payload: &Payload) -> usize {
    payload.len() + ENTRY_HEADER_BYTES
}

impl LedgerWriter {
    pub(crate) fn start(
        client: &LedgerClient,
        metadata: Versioned<LedgerMetadata>,
        urgent: bool,
    ) -> Self {
        let config: &LedgerClientConfig = &client.parts.config;
        let capacity = Arc::new(Notify::new());
        let shared = Arc::new(AppendQueue {
            id: metadata.value.id,
            bytes_max: config.writer_bytes_max,
            entries_max: config.writer_entries_max,
            lease_status: client.parts.lease_status.clone(),
            state: Mutex::new(State {
                appends: VecDeque::new(),
                seals: Vec::new(),
                sealed: None,
                ended: false,
                over: false,
                abandoned: false,
                awaits_capacity: false,
                share: Share::new(Arc::clone(&client.memory), Arc::clone(&capacity)),
                held_entries: 0,
                lac: None,
                length: 0,
                metadata: metadata.clone(),
            }),
            wake: Notify::new(),
            capacity,
            poison: watch::Sender::new(None),
        });
        let owner = Owner::new(client.clone(), Arc::clone(&shared), metadata, urgent);
        let owner = Arc::new(Mutex::new(Some(Box::new(owner))));
        let handle = Arc::new(Handle { shared, owner: Arc::downgrade(&owner) });
        let run = poll_fn(move |context| {
            let mut owner = owner.lock();
            owner.take_if(|owner| owner.poll(context, Instant::now()).is_ready());
            if owner.is_some() { Poll::Pending } else { Poll::Ready(()) }
        });
        client.parts.tasks.spawn("ledger writer", run);
        Self { handle }
    }

    /// Moves the writer's work into the caller's task, and ends the writer's own. Only the first call gets an appender that can
    /// append.
    #[must_use]
    pub fn appender(self) -> Appender {
        let owner = self.handle.owner.upgrade().and_then(|owner| owner.lock().take());
        self.handle.shared.wake.notify_one();
        Appender::new(self, owner)
    }

    /// Appends an entry. Entries are written in call order (W1). This does not wait: beyond the limit of this writer, or of all
    /// writers of the client, it returns [`AppendError::Full`] and sends nothing, so await [`Self::ready`] first. The future
    /// resolves, in order, when the entry is acknowledged (W2) or has failed. Dropping it abandons the answer, not the entry.
    #[must_use]
    pub fn append(&self, payload: Payload) -> AppendFuture {
        let shared = &self.handle.shared;
        let mut state = match shared.admit(&payload) {
            Ok(state) => state,
            Err(refusal) => return AppendFuture(Outcome::Refused(refusal)),
        };
        let (answer, outcome) = oneshot::channel();
        let wake = state.appends.is_empty();
        state.appends.push_back(Append { payload, at: Instant::now(), answer });
        drop(state);
        if wake {
            shared.wake.notify_one();
        }
        AppendFuture(Outcome::Pending(outcome))
    }

    /// Waits until a payload of `bytes` may be appended (W5), or the writer has ended. If there is a single caller, the capacity
    /// stays reserved for its next append. Cancel-safe.
    pub async fn ready(&self, bytes: usize) {
        let shared = &self.handle.shared;
        let bytes = bytes + ENTRY_HEADER_BYTES;
        loop {
            let mut capacity = std::pin::pin!(shared.capacity.notified());
            capacity.as_mut().enable();
            {
                let mut state = shared.state.lock();
                if state.ended || (shared.has_capacity(&state, bytes) && state.share.reserve(bytes))
                {
                    return;
                }
                state.awaits_capacity = true;
            }
            capacity.await;
        }
    }

    /// The ledger.
    #[must_use]
    pub fn id(&self) -> LedgerId {
        self.handle.shared.id
    }

    /// Last-add-confirmed (W3).
    #[must_use]
    pub fn lac(&self) -> Option<EntryId> {
        self.handle.shared.state.lock().lac
    }

    /// Payload bytes up to the LAC.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.handle.shared.state.lock().length
    }

    /// Bytes held until every slot answered (W5).
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.handle.shared.state.lock().share.held()
    }

    /// The current metadata, as far as this writer knows.
    #[must_use]
    pub fn metadata(&self) -> Versioned<LedgerMetadata> {
        self.handle.shared.state.lock().metadata.clone()
    }

    /// Resolves when the writer is poisoned (W6); never after a clean seal. Cancel-safe.
    pub async fn poisoned(&self) -> Poison {
        let mut poison = self.handle.shared.poison.subscribe();
        let found = poison.wait_for(Option::is_some).await.ok().and_then(|found| *found);
        match found {
            Some(poison) => poison,
            None => std::future::pending().await,
        }
    }

    /// The cause, if the writer is already poisoned.
    #[must_use]
    pub fn poison(&self) -> Option<Poison> {
        *self.handle.shared.poison.borrow()
    }

    /// Ends the writer for a close. It stops adds, waits for the pending ones (up to `seal_timeout`) and briefly for the answers
    /// beyond Qa, and fails the rest with [`AppendError::NotAcknowledged`]. It never does so while a change is undecided (MD3).
    /// After a write failure it ends at the LAC at once. The ledger is closed when the returned transaction commits; on a conflict
    /// call [`crate::judge_close`]. Repeated calls give the same answer. Cancel-safe: the sealing continues.
    ///
    /// On a provisional claim no close is started (O3): this waits until the claim is confirmed, and stops nothing before.
    ///
    /// # Errors
    /// [`SealError`].
    pub async fn seal(&self) -> Result<Sealed, SealError> {
        let shared = &self.handle.shared;
        shared.may_close().await;
        let answer = {
            let mut state = shared.state.lock();
            state.end();
            if let Some(sealed) = &state.sealed {
                return Ok((**sealed).clone());
            }
            if state.over {
                return Err(shared.seal_error());
            }
            let (answer, outcome) = oneshot::channel();
            state.seals.push(answer);
            outcome
        };
        shared.wake.notify_one();
        shared.capacity.notify_waiters();
        answer.await.unwrap_or_else(|_| Err(shared.seal_error()))
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.state.lock().abandoned = true;
        self.shared.wake.notify_one();
    }
}

impl State {
    /// No more appends.
    fn end(&mut self) {
        self.ended = true;
        self.share.leave();
    }
}

impl AppendQueue {
    /// Takes the memory for an entry (W5). The lock stays held, so that no seal overtakes an entry on its way into the queue.
    fn admit(&self, payload: &Payload) -> Result<MutexGuard<'_, State>, AppendError> {
        if payload.len() > ENTRY_PAYLOAD_BYTES_MAX {
            return Err(AppendError::TooLarge);
        }
        let bytes = charge(payload);
        let mut state = self.state.lock();
        if state.ended {
            return Err(AppendError::Ended);
        }
        if !self.has_capacity(&state, bytes) || !state.share.take(bytes) {
            return Err(AppendError::Full);
        }
        state.held_entries += 1;
        Ok(state)
    }

    /// Whether the entry fits within this writer's own limits.
    fn has_capacity(&self, state: &State, bytes: usize) -> bool {
        let held = state.share.held();
        state.held_entries < self.entries_max && (held == 0 || held + bytes <= self.bytes_max)
    }

    /// Waits while a close must not be started (O3); a writer that has ended closes nothing.
    async fn may_close(&self) {
        let over = {
            let state = self.state.lock();
            state.sealed.is_some() || state.over
        };
        if over || self.lease_status.confirmed() {
            return;
        }
        let mut poison = self.poison.subscribe();
        tokio::select! {
            biased;
            () = self.lease_status.until_confirmed() => {}
            _ = poison.wait_for(|poison| matches!(poison, Some(Poison::Fenced | Poison::Stopped))) => {}
        }
    }

    fn seal_error(&self) -> SealError {
        match *self.poison.borrow() {
            Some(Poison::Fenced) => SealError::Fenced,
            _ => SealError::Ended,
        }
    }
}

#[cfg(test)]
mod tests;
