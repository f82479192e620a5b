//! The policies that limit transactions. They are cached, so that a Begin does not wait for the metadata store.

use std::{collections::BTreeMap, time::Duration};

use geminga_proto::{names::NamespaceName, reason::Reason};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::{
    catalog::{Limit, TRANSACTION_TIMEOUT_MS_MAX, TRANSACTIONS_MAX},
    context::Context,
    errors::Refusal,
};

/// The timeout of a transaction that asks for none.
const TIMEOUT_MS: u64 = 60_000;
/// The bound of the policy `transaction_timeout_ms_max`.
const TIMEOUT_MS_MAX: usize = 24 * 3_600 * 1_000;
/// A change that was made through another broker takes this long to apply here.
const FRESH_FOR: Duration = Duration::from_secs(5);
/// The time that the store has to answer before the cached limits are used.
const REFRESH_MAX: Duration = Duration::from_millis(500);

/// The limits of the transactions in one namespace, or of those without one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TransactionLimits {
    pub timeout_ms_max: Limit,
    /// For the whole tenant; without a namespace, for each principal.
    pub open_max: Limit,
}

impl TransactionLimits {
    /// The timeout of a transaction that asks for this one; 0 asks for the default.
    ///
    /// # Errors
    /// INVALID_REQUEST if the policy forbids it.
    pub(crate) fn timeout_ms(&self, asked_ms: u64) -> Result<u64, Refusal> {
        let Limit { most, level } = self.timeout_ms_max;
        let timeout_ms = if asked_ms == 0 { TIMEOUT_MS.min(most).max(1) } else { asked_ms };
        if timeout_ms > most {
            let message = format!(
                "a transaction timeout of {timeout_ms} ms is too long: transaction_timeout_ms_max is {most} (set by: {level})"
            );
            let refusal = Refusal::request(message).with("transaction_timeout_ms_max", most);
            return Err(refusal.with("level", level));
        }
        Ok(timeout_ms)
    }
}

/// The limits of each namespace that has used transactions here, with the time of the last attempt to read them.
type Cached = BTreeMap<Option<NamespaceName>, (Instant, TransactionLimits)>;

#[derive(Debug, Default)]
pub(crate) struct LimitCache(Mutex<Cached>);

impl LimitCache {
    /// While the store is unavailable, the last known limits apply.
    ///
    /// # Errors
    /// NAMESPACE_NOT_FOUND, TENANT_NOT_FOUND; an error of the metadata store if nothing is cached.
    pub(crate) async fn get(
        &self,
        context: &Context,
        namespace: Option<&NamespaceName>,
    ) -> Result<TransactionLimits, Refusal> {
        let key = namespace.cloned();
        let cached = match self.0.lock().get_mut(&key) {
            Some((at, limits)) if at.elapsed() < FRESH_FOR => return Ok(*limits),
            // Only this caller waits for the store.
            Some((at, limits)) => {
                *at = Instant::now();
                Some(*limits)
            }
            None => None,
        };
        let read = Box::pin(async {
            match namespace {
                Some(namespace) => context.catalog.configured_policies_in(namespace).await,
                None => context.catalog.configured_policies_of_cluster().await,
            }
        });
        let read = match cached {
            None => read.await,
            Some(cached) => match timeout(REFRESH_MAX, read).await {
                Ok(Err(Refusal { reason: Reason::MetadataUnavailable, .. })) | Err(_) => {
                    return Ok(cached);
                }
                Ok(read) => read,
            },
        };
        let set = read.inspect_err(|_| {
            self.0.lock().remove(&key);
        })?;
        let limit = |name, most| set.limit(name).unwrap_or(Limit { most, level: "default" });
        let limits = TransactionLimits {
            timeout_ms_max: match namespace {
                Some(_) => limit("transaction_timeout_ms_max", TRANSACTION_TIMEOUT_MS_MAX),
                // Each participant applies its own namespace's.
                None => Limit::of_server(TIMEOUT_MS_MAX),
            },
            open_max: limit("transactions_max", TRANSACTIONS_MAX),
        };
        self.0.lock().insert(key, (Instant::now(), limits));
        Ok(limits)
    }

    /// Makes a change through this broker apply at once.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}
