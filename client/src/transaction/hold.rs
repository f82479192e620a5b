//! Keeps a `Hold` call open, without which the server aborts a held transaction after 5 s.

use std::time::Duration;

use geminga_proto::{reason::Reason, txn::TxnId, v1::HoldTransactionRequest};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{builder::Parts, connection::Connections, error::Error};

/// Most transactions end sooner, and need no call.
const OPEN_AFTER: Duration = Duration::from_millis(500);
const REOPEN_AFTER: Duration = Duration::from_millis(100);
/// The server replies every second.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Holds the transaction until the result is dropped.
pub(super) fn start(parts: &Parts, id: TxnId) -> DropGuard {
    let (ended, connections) = (CancellationToken::new(), parts.connections.clone());
    let guard = ended.clone().drop_guard();
    parts.tasks.spawn("transaction hold", async move {
        ended.run_until_cancelled(keep(connections, id)).await;
    });
    guard
}

async fn keep(connections: Connections, id: TxnId) {
    use Reason::{InvalidRequest, PermissionDenied, TxnNotOpen, TxnUnknown};
    sleep(OPEN_AFTER).await;
    loop {
        let contact = connections.contact();
        match Box::pin(call(&connections, id)).await.map(|error| error.reason()) {
            // The commit or the abort reports the outcome.
            Some(Some(InvalidRequest | PermissionDenied | TxnNotOpen | TxnUnknown)) => return,
            Some(_) => {}
            None => contact.leave(),
        }
        sleep(REOPEN_AFTER).await;
    }
}

/// Returns the error that has ended the call; none if the server is silent.
async fn call(connections: &Connections, id: TxnId) -> Option<Error> {
    let (mut client, _slot) = connections.transaction_stream();
    let opening = client.hold(HoldTransactionRequest { txn: id.to_string() });
    let mut replies = match timeout(SILENCE_MAX, opening).await.ok()? {
        Ok(replies) => replies.into_inner(),
        Err(status) => return Some(connections.error(status)),
    };
    loop {
        match timeout(SILENCE_MAX, replies.message()).await.ok()? {
            Ok(Some(_)) => {}
            Ok(None) => return Some(Error::Closed),
            Err(status) => return Some(connections.error(status)),
        }
    }
}
