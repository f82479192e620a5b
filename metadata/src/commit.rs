//! Repeats a transaction whose outcome is unknown, unchanged, until it is done or conflicts (MD3).

use geminga_runtime::{backoff::Backoff, boxed};
use tokio_util::sync::CancellationToken;

use crate::{KeyValue, Revision, SharedStore, StoreError, Txn, TxnOutcome};

/// The outcome of [`commit`].
#[derive(Clone, Debug)]
pub enum Committed {
    /// The changes are committed at this revision.
    Done(Revision),
    /// A condition does not hold. An *earlier attempt of this same call may be the reason*, so look for your nonce in the found
    /// values (MD3) before you attribute them to another writer.
    Conflict {
        /// The revision of the comparison.
        revision: Revision,
        /// The value of every compared key, in the order of the conditions.
        found: Vec<Option<KeyValue>>,
    },
    /// Cancelled while a try was under way or after one without an answer: it may have happened, or may still. This
    /// caller will never know; it must not clean up, acknowledge, or reuse what the transaction was about.
    Undecided,
    /// The store permanently refused the last attempt, but an earlier one was unanswered and may have committed, or may still. A
    /// caller that continues must read the current state, and use conditions that the open attempt would break. Always
    /// [`StoreError::Unknown`].
    Doubtful(StoreError),
    /// The transaction did not happen and will not: the store refuses it for good (limits, a lease that is gone), or the
    /// caller cancelled before any try could have reached it (`Unavailable`). With `LeaseGone`, an earlier try may have
    /// stood while the lease lived.
    Refused(StoreError),
}

/// Executes a transaction until it succeeds or conflicts. An unanswered attempt is never treated as failed (MD3).
///
/// Repeats after `Unavailable` and `Unknown`, with pauses of 10 ms, doubling up to 1 s, for as long as `cancel` lets it.
/// A transaction must therefore carry conditions that its own success breaks (a modify revision, an absence).
///
/// Cancel-safe in this sense: cancelling the token, or dropping the future, is the same as [`Committed::Undecided`].
#[boxed]
pub async fn commit(store: &SharedStore, txn: &Txn, cancel: &CancellationToken) -> Committed {
    let mut backoff = Backoff::from_millis(10, 1_000);
    let mut undecided = false;
    loop {
        if cancel.is_cancelled() {
            return stopped(undecided);
        }
        let earlier = undecided;
        let answer = tokio::select! {
            biased; // an answer that has come settles more than a cancellation
            answer = attempt(store, txn, &mut undecided) => Some(answer),
            () = cancel.cancelled() => None,
        };
        let Some(answer) = answer else { return stopped(undecided) };
        match answer {
            Ok(TxnOutcome::Done(revision)) => return Committed::Done(revision),
            Ok(TxnOutcome::Conflict { revision, found }) => {
                return Committed::Conflict { revision, found };
            }
            Err(StoreError::Unavailable(reason)) => {
                tracing::debug!(reason, "metadata transaction waits for the store");
            }
            Err(StoreError::Unknown(reason)) => {
                tracing::debug!(reason, "metadata transaction without an answer is repeated");
            }
            Err(StoreError::Refused(reason)) if earlier => {
                return Committed::Doubtful(StoreError::Unknown(reason));
            }
            Err(error) => return Committed::Refused(error),
        }
        tokio::select! {
            biased;
            () = cancel.cancelled() => return stopped(undecided),
            () = tokio::time::sleep(backoff.next_pause()) => {}
        }
    }
}

/// One try. `undecided` is true from the moment the request may have left until an answer says that nothing happened.
async fn attempt(
    store: &SharedStore,
    txn: &Txn,
    undecided: &mut bool,
) -> Result<TxnOutcome, StoreError> {
    let earlier = std::mem::replace(undecided, true);
    let answer = store.txn(txn.clone()).await;
    if matches!(answer, Err(StoreError::Unavailable(_))) {
        *undecided = earlier;
    }
    answer
}

fn stopped(undecided: bool) -> Committed {
    if undecided {
        Committed::Undecided
    } else {
        Committed::Refused(StoreError::Unavailable(
            "cancelled before the store was reached".to_owned(),
        ))
    }
}
