//! The cluster's generation of staging objects, as this broker knows it, and the pins of its ledgers (DL2).

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use geminga_base::store_watch::{RangeUpdate, follow};
use geminga_core::context::SharedContext;
use geminga_metadata::{Change, KeyValue, SharedStore, StoreError, TxnOutcome, keys};
use geminga_proto::ids::LedgerId;
use geminga_runtime::{backoff::Backoff, tasks::Tasks, watch};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use crate::pins::{self, StagingState, StoredState};

/// The longest wait for the metadata store. Payloads wait behind it, and go to the bookies afterwards.
const STORE_WAIT_MAX: Duration = Duration::from_secs(1);

/// A broker's access to the generation and the pins. It makes no request before its first use.
#[derive(Debug)]
pub(crate) struct Generations {
    store: SharedStore,
    /// The first generation since the last restore (DL4).
    base: u64,
    known: watch::Sender<Known>,
    first_use: Notify,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Known {
    NotYet,
    /// The store did not answer in time, so later callers do not wait for it.
    Overdue,
    Generation(u64),
}

impl Generations {
    pub(crate) fn new(core: &SharedContext) -> Arc<Self> {
        let base = core.catalog.cluster().generation_base_64();
        Self::over(core.catalog.store().clone(), base, &core.tasks)
    }

    pub(crate) fn over(store: SharedStore, base: u64, tasks: &Tasks) -> Arc<Self> {
        let known = watch::Sender::new(Known::NotYet);
        let this = Arc::new(Self { store, base, known, first_use: Notify::new() });
        tasks.spawn("staging generation watch", Arc::clone(&this).run());
        this
    }

    /// The generation for a new object: the last known one, which an owner may find too old. None until the store has the state's
    /// key, without which no collector would look for the object.
    pub(crate) async fn current(&self) -> Option<u64> {
        if *self.known.borrow() == Known::NotYet {
            self.first_use.notify_one();
            let mut known = self.known.subscribe();
            let answered = async { known.wait_for(|known| *known != Known::NotYet).await.is_ok() };
            if timeout(STORE_WAIT_MAX, answered).await.is_err() {
                self.learn(Known::Overdue);
            }
        }
        match *self.known.borrow() {
            Known::Generation(generation) => Some(generation),
            Known::NotYet | Known::Overdue => None,
        }
    }

    /// See [`Staging::oldest_accepted`](geminga_managed_ledger::staging::Staging::oldest_accepted).
    pub(crate) fn oldest_accepted(&self) -> u64 {
        match *self.known.borrow() {
            Known::Generation(generation) => {
                StagingState { generation, ..StagingState::default() }.oldest_accepted()
            }
            Known::NotYet | Known::Overdue => 0,
        }
    }

    /// See [`Staging::pin`](geminga_managed_ledger::staging::Staging::pin). A pin that commits after its caller has given up only
    /// delays deletions, and a later call finds it.
    pub(crate) fn pin(self: &Arc<Self>, ledger: LedgerId) -> BoxFuture<'static, Option<u64>> {
        let this = Arc::clone(self);
        this.first_use.notify_one();
        Box::pin(async move {
            let mut backoff = Backoff::from_millis(5, 200);
            let pinned = async {
                loop {
                    match this.try_pin(ledger).await {
                        Ok(Some(generation)) => return Some(generation),
                        Ok(None) => {}
                        Err(StoreError::Unavailable(_) | StoreError::Unknown(_)) => {}
                        Err(error) => {
                            tracing::debug!(%ledger, %error, "failed to pin a ledger");
                            return None;
                        }
                    }
                    sleep(backoff.next_pause()).await;
                }
            };
            timeout(STORE_WAIT_MAX, pinned).await.ok().flatten()
        })
    }

    /// None if the store has changed meanwhile.
    async fn try_pin(&self, ledger: LedgerId) -> Result<Option<u64>, StoreError> {
        let read = [keys::staging_state(), keys::staging_pin(ledger), keys::ledger(ledger)];
        let (_, found) = self.store.get_many(&read).await?;
        let [state, pin, metadata] = [0, 1, 2].map(|at| found.get(at).and_then(Option::as_ref));
        if metadata.is_none() {
            return Err(StoreError::Refused("the ledger has no metadata".to_owned()));
        }
        let Some(state) = state else { return self.create_state().await.map(|()| None) };
        let stored = StoredState::read(Some(state), self.base)?;
        self.learn(Known::Generation(stored.state.generation));
        if let Some(pin) = pin {
            return pins::decode_pin(pin).map(Some);
        }
        let generation = stored.state.oldest_accepted();
        Ok(match self.store.txn(stored.pin(ledger, generation)).await? {
            TxnOutcome::Done(_) => Some(generation),
            TxnOutcome::Conflict { .. } => None,
        })
    }

    /// Makes sure that the state's key exists.
    async fn create_state(&self) -> Result<(), StoreError> {
        let absent = StoredState::read(None, self.base)?;
        self.store.txn(absent.replace(absent.state)).await.map(drop)
    }

    async fn run(self: Arc<Self>) {
        self.first_use.notified().await;
        let mut backoff = Backoff::from_millis(50, 2_000);
        while let Err(error) = self.create_state().await {
            tracing::debug!(%error, "failed to create the state of staging objects; will retry");
            sleep(backoff.next_pause()).await;
        }
        let apply = |update: RangeUpdate<'_>| match update {
            RangeUpdate::All(all, _) => all.iter().for_each(|found| self.observe(found)),
            RangeUpdate::Changes(changes) => {
                for change in changes {
                    if let Change::Put(found) = change {
                        self.observe(found);
                    }
                }
            }
        };
        follow(self.store.clone(), keys::staging_state(), apply).await;
    }

    fn observe(&self, found: &KeyValue) {
        if let Ok(state) = StagingState::decode(found) {
            self.learn(Known::Generation(state.since_restore(self.base).generation));
        }
    }

    fn learn(&self, new: Known) {
        self.known.send_if_modified(|known| {
            let is_newer = new > *known;
            *known = new.max(*known);
            is_newer
        });
    }
}
