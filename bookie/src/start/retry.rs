//! Retries metadata store calls during startup, until the deadline.

use geminga_metadata::StoreError;
use tokio::time::Instant;

use super::StartError;

/// Waits before another try at the store, until the deadline.
pub(super) async fn pause(deadline: Instant, what: &str) -> Result<(), StartError> {
    if Instant::now() >= deadline {
        return Err(StartError::Store(format!("{what} could not be read in time")));
    }
    tracing::info!(what, "waiting for the metadata store");
    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    Ok(())
}

/// Repeats a store call while the store does not answer.
pub(super) async fn with_retries<T, F: Future<Output = Result<T, StoreError>>>(
    deadline: Instant,
    what: &str,
    mut call: impl FnMut() -> F,
) -> Result<T, StartError> {
    loop {
        match call().await {
            Ok(value) => return Ok(value),
            Err(StoreError::Unavailable(_) | StoreError::Unknown(_)) => {
                pause(deadline, what).await?
            }
            Err(error) => return Err(error.into()),
        }
    }
}
