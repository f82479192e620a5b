//! Monitors the store's size. A full store blocks every metadata change until an operator acts, so the warning comes early.

use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::SharedStore;

/// The pause between two checks.
const EVERY: Duration = Duration::from_secs(60);

/// The store's size and quota. All fields are 0 if the store does not report them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreSpace {
    /// Bytes of the member that answered, as the quota counts them.
    pub used: u64,
    /// The used bytes that hold live data.
    pub live: u64,
    pub quota: u64,
}

impl StoreSpace {
    /// Advice for the operator, once the store is four fifths full.
    #[must_use]
    pub fn advice(&self) -> Option<&'static str> {
        let is_much = |bytes: u64| self.quota > 0 && bytes >= self.quota / 5 * 4;
        match (is_much(self.used), is_much(self.live)) {
            (false, _) => None,
            (true, false) => Some("etcd is nearly full: defragment each member"),
            (true, true) => Some(
                "etcd is nearly full: compact its history and defragment each member, or raise --quota-backend-bytes",
            ),
        }
    }
}

/// Checks the size periodically, and warns when an operator should act, until cancelled.
pub async fn watch_space(store: SharedStore, cancelled: CancellationToken) {
    let mut said = None;
    loop {
        if let Ok(space) = store.space().await {
            let advice = space.advice();
            if let Some(next) = advice.filter(|_| advice != said) {
                let StoreSpace { used, live, quota } = space;
                tracing::warn!(used, live, quota, next, "the metadata store is filling up");
            }
            said = advice;
        }
        if cancelled.run_until_cancelled(sleep(EVERY)).await.is_none() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_is_given_from_four_fifths_on() {
        let advice = |used, live, quota| StoreSpace { used, live, quota }.advice();
        assert_eq!(advice(79, 79, 100), None);
        assert_eq!(advice(1 << 40, 1 << 40, 0), None, "without a quota");
        let defragment = advice(80, 20, 100).expect("much is used");
        assert!(!defragment.contains("quota"), "{defragment}");
        assert!(advice(90, 80, 100).is_some_and(|advice| advice.contains("quota")));
    }
}
