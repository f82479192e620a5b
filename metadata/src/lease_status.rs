//! The lease status: whether this process's claims were confirmed recently (O3).

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use geminga_runtime::{waits::PollOnWake, watch};

/// Read side: asked before a metadata change is *started*. Clones share it.
#[derive(Clone, Debug)]
pub struct LeaseStatus {
    confirmed: watch::Receiver<bool>,
    /// The same value, without the channel's lock: every batch asks for it.
    current: Arc<AtomicBool>,
    /// Keeps the channel of [`LeaseStatus::always`] open.
    fixed: Option<Arc<watch::Sender<bool>>>,
}

/// The write side, for the task that confirms the claims. When all clones are dropped, the last value remains.
#[derive(Clone, Debug)]
pub struct LeaseStatusSetter(watch::Sender<bool>, Arc<AtomicBool>);

impl LeaseStatus {
    /// Confirmed, for ever: for processes that claim nothing, and for an embedded store, which ends only with its process.
    #[must_use]
    pub fn always() -> Self {
        let (sender, confirmed) = watch::channel(true);
        Self { confirmed, current: Arc::new(AtomicBool::new(true)), fixed: Some(Arc::new(sender)) }
    }

    /// Confirmed until the setter says otherwise.
    #[must_use]
    pub fn new() -> (LeaseStatusSetter, Self) {
        let (sender, confirmed) = watch::channel(true);
        let current = Arc::new(AtomicBool::new(true));
        (LeaseStatusSetter(sender, Arc::clone(&current)), Self { confirmed, current, fixed: None })
    }

    /// False: the claims are provisional, and no roll, ensemble change, creation, load or takeover may be started (O3).
    #[must_use]
    pub fn confirmed(&self) -> bool {
        self.current.load(SeqCst)
    }

    /// False for [`Self::always`].
    #[must_use]
    pub fn may_lapse(&self) -> bool {
        self.fixed.is_none()
    }

    /// Waits until it is confirmed (again). For ever if the setter was dropped while it was not. Cancel-safe.
    pub async fn until_confirmed(&self) {
        let mut confirmed = self.confirmed.clone();
        if confirmed.wait_for(|confirmed| *confirmed).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Resolves when [`Self::confirmed`] is no longer `known`.
    pub fn turns(&self, known: bool) -> PollOnWake<'static, ()> {
        let lease_status = self.clone();
        PollOnWake::new(async move {
            match known {
                true => lease_status.until_provisional().await,
                false => lease_status.until_confirmed().await,
            }
        })
    }

    /// Waits until it is provisional; for ever if that never comes. Cancel-safe.
    pub async fn until_provisional(&self) {
        let mut confirmed = self.confirmed.clone();
        if confirmed.wait_for(|confirmed| !*confirmed).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl Default for LeaseStatus {
    fn default() -> Self {
        Self::always()
    }
}

impl LeaseStatusSetter {
    /// Sets whether the claims are confirmed.
    pub fn set(&self, confirmed: bool) {
        self.0.send_if_modified(|now| {
            self.1.store(confirmed, SeqCst);
            std::mem::replace(now, confirmed) != confirmed
        });
    }
}
