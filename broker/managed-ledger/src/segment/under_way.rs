//! A slot for at most one running future.

use futures::future::BoxFuture;

/// The outcome of the future that is under way; it is gone then. Cancel-safe; pending for ever if there is none.
pub(super) async fn take_outcome<T>(future: &mut Option<BoxFuture<'static, T>>) -> T {
    let Some(under_way) = future else { return std::future::pending().await };
    let outcome = under_way.await;
    *future = None;
    outcome
}
