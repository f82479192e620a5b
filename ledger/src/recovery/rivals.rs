//! Recovery in one call: entering recovery while waiting for rival recoveries (R1), and the close (R7).

use std::time::Duration;

use geminga_metadata::{Committed, KeyValue, StoreError, commit, keys};
use geminga_proto::ids::{Epoch, LedgerId};
use tokio::time::{Instant, sleep, timeout};

use super::types::{ClosedLedger, Recovered, RecoveryError};
use crate::{
    client::LedgerClient,
    metadata::{LedgerMetadata, LedgerState, RecoveryNonce, Versioned},
    verdict::{CloseVerdict, judge_recovery},
};

/// The interval at which a rival's nonce is checked.
const LOOK: Duration = Duration::from_millis(250);

/// A rival recovery, and the time since which it has been unchanged, by this node's monotonic clock.
struct RivalRecovery {
    nonce: RecoveryNonce,
    since: Instant,
}

/// See [`LedgerClient::recover_and_close`].
pub(crate) async fn recover_and_close(
    client: &LedgerClient,
    ledger: LedgerId,
    epoch: Epoch,
) -> Result<ClosedLedger, RecoveryError> {
    let give_up = Instant::now() + client.parts.config.recovery_timeout + rival_timeout(client) * 2;
    let mut rival: Option<RivalRecovery> = None;
    loop {
        let current = read(client, ledger).await?;
        match &current.value.state {
            LedgerState::Closed { .. } => return Ok(closed(&current.value)),
            LedgerState::Deleted { .. } => return Err(RecoveryError::Gone { ledger }),
            LedgerState::Open => {}
            LedgerState::InRecovery(by) => {
                // An existing nonce is replaced only by a higher epoch, or after it was unchanged for long enough. An owner with a
                // lower epoch gives up (R1). Helpers (epoch 0) always wait.
                if epoch != Epoch(0) && epoch < by.epoch {
                    return Err(RecoveryError::Superseded { ledger, by: by.epoch });
                }
                let since = match &rival {
                    Some(rival) if rival.nonce == *by => rival.since,
                    _ => Instant::now(),
                };
                rival = Some(RivalRecovery { nonce: *by, since });
                if epoch <= by.epoch && Instant::now() < since + rival_timeout(client) {
                    if Instant::now() >= give_up {
                        return Err(RecoveryError::Superseded { ledger, by: by.epoch });
                    }
                    pause(client, LOOK).await;
                    continue;
                }
            }
        }
        if let Some(closed) = take_over(client, &current, epoch).await? {
            return Ok(closed);
        }
        // The ledger has another nonce: back off with jitter and start again (R7).
        if Instant::now() >= give_up {
            let why = "rivals take turns".to_owned();
            return Err(RecoveryError::Incomplete { ledger, why });
        }
        pause(client, LOOK).await;
    }
}

/// Steps into recovery (R1), finds the end (R2 to R6) and closes there (R7). None if a rival was faster.
async fn take_over(
    client: &LedgerClient,
    current: &Versioned<LedgerMetadata>,
    epoch: Epoch,
) -> Result<Option<ClosedLedger>, RecoveryError> {
    let ledger = current.value.id;
    let Some(start) = client.begin_recovery(current, epoch) else { return Ok(None) };
    let token = client.parts.tasks.token();
    let started = match commit(&client.parts.store, &start.txn, &token).await {
        Committed::Done(revision) => current.changed(start.metadata.clone(), revision),
        Committed::Conflict { found, .. } => match ours(&found, start.nonce) {
            Some(started) => started,
            None => return Ok(None),
        },
        Committed::Undecided => return Err(RecoveryError::Stopped { ledger }),
        Committed::Refused(error) | Committed::Doubtful(error) => return Err(error.into()),
    };
    let mut recovered: Recovered = super::recover(client, started, start.nonce).await?;
    loop {
        match commit(&client.parts.store, &recovered.txn, &token).await {
            Committed::Done(_) => return Ok(Some(closed(&recovered.closed))),
            Committed::Conflict { found, .. } => {
                let found = found.first().and_then(Option::as_ref);
                match judge_recovery(found, &recovered) {
                    CloseVerdict::Ours => return Ok(Some(closed(&recovered.closed))),
                    // The same end may be stored on other bookies, so accept the stored value, not the one that would have been
                    // written.
                    CloseVerdict::SameEnd | CloseVerdict::Lost => {
                        return Ok(found.and_then(accepted));
                    }
                    CloseVerdict::Rebuild(rebuilt) => recovered = *rebuilt,
                }
            }
            Committed::Undecided => return Err(RecoveryError::Stopped { ledger }),
            Committed::Refused(error) | Committed::Doubtful(error) => return Err(error.into()),
        }
    }
}

/// A ledger that a rival closed is accepted as it is (R7).
fn accepted(found: &KeyValue) -> Option<ClosedLedger> {
    let found = LedgerMetadata::from_key_value(found).ok()?;
    found.value.is_closed().then(|| closed(&found.value))
}

/// After R1's CAS conflicted: an earlier try of it may be the reason (MD3).
fn ours(found: &[Option<KeyValue>], nonce: RecoveryNonce) -> Option<Versioned<LedgerMetadata>> {
    let found = LedgerMetadata::from_key_value(found.first()?.as_ref()?).ok()?;
    (found.value.state == LedgerState::InRecovery(nonce)).then_some(found)
}

fn closed(metadata: &LedgerMetadata) -> ClosedLedger {
    let length = match metadata.state {
        LedgerState::Closed { length, .. } => length,
        _ => 0,
    };
    let (id, last) = (metadata.id, metadata.last());
    ClosedLedger { id, last, length, metadata: metadata.clone() }
}

async fn read(
    client: &LedgerClient,
    ledger: LedgerId,
) -> Result<Versioned<LedgerMetadata>, RecoveryError> {
    let key = keys::ledger(ledger);
    let late = |_| StoreError::Unavailable("no answer in time".to_owned());
    let get = timeout(client.parts.config.read_timeout, client.parts.store.get(&key));
    let (_, found) = get.await.map_err(late)??;
    let found = found.ok_or(RecoveryError::Gone { ledger })?;
    Ok(LedgerMetadata::from_key_value(&found)?)
}

/// A rival's nonce is left alone for max(2 s, twice one's own last recovery) (R1).
fn rival_timeout(client: &LedgerClient) -> Duration {
    client.parts.config.rival_timeout.max(client.last_recovery() * 2)
}

async fn pause(client: &LedgerClient, base: Duration) {
    let jitter = client.parts.random.below(base.as_millis() as u64 + 1);
    sleep(base / 2 + Duration::from_millis(jitter)).await;
}
