//! A segment's side of transactions. Its owner joins a transaction before the first batch or ack (TX2), stores the marker that the
//! coordinator sends (TX4), and asks for the outcome of those that stay unresolved (TX5).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use geminga_base::{errors::Refusal, storage_errors};
use geminga_managed_ledger::{JoinError, Joiner};
use geminga_ownership::Segment;
use geminga_proto::{
    Feature,
    internal::v1::{
        CoordinatorRequest, Participant, TransactionRef, TransactionReply,
        coordinator_request::{End, Kind},
        transaction_call::{Call, Join, Marker, Resolve},
        transaction_ref::By,
        transaction_reply::Resolution,
    },
    reason::Reason,
    txn::{TxnId, TxnOutcome},
};
use geminga_runtime::boxed;
use tokio::time::{sleep, timeout};

use crate::{Transactions, coordinator_of, coordinator_segment, create, gather};

/// The interval at which a segment asks about its unresolved transactions.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(10);
/// The longest wait for a coordinator's answer.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);
/// The most transactions in one Resolve.
const RESOLVE_MAX: usize = 1_000;

/// The transaction that a request's `txn` field names; none if it is empty.
///
/// # Errors
/// INVALID_REQUEST.
pub fn parse(text: &str) -> Result<Option<TransactionRef>, Refusal> {
    if text.is_empty() {
        return Ok(None);
    }
    let id = text.parse::<TxnId>()?;
    Ok(Some(TransactionRef { by: Some(By::Txn(id.to_bytes())) }))
}

/// The result of [`join`], if that would make no call.
pub fn joined(
    segment: &Segment,
    transaction: &TransactionRef,
    principal: &str,
    subscription: &str,
) -> Option<TxnId> {
    segment.ledger().joined(Joiner { transaction, principal, subscription })
}

/// Registers the segment with the transaction's coordinator, so that its log accepts batches and acks of the transaction until its
/// marker. `subscription` is empty for batches.
///
/// # Errors
/// The coordinator's refusal of the transaction or the principal; INVALID_REQUEST for a timeout that the policy forbids; BUSY if the call may be repeated.
#[boxed]
pub async fn join(
    context: &Arc<Transactions>,
    segment: &Arc<Segment>,
    transaction: &TransactionRef,
    principal: &str,
    subscription: &str,
) -> Result<TxnId, Refusal> {
    if let Some(id) = joined(segment, transaction, principal, subscription) {
        return Ok(id);
    }
    context.core.require(Feature::Transactions).await?;
    let coordinator = coordinator_of(transaction)?;
    // A marker cancels this Join, or else its term is in it.
    let joining = segment.ledger().begin_join();
    let join = Join {
        transaction: Some(transaction.clone()),
        participant: Some(Participant {
            topic: segment.id().topic.0,
            segment: segment.id().segment,
        }),
        tenant: segment.topic().namespace().tenant().as_str().to_owned(),
        principal: principal.to_owned(),
        subscription: subscription.to_owned(),
        term: segment.participation().term(coordinator),
    };
    let reply = ask(context, coordinator, Call::Join(join)).await.map_err(for_client)?;
    let answer = reply.joined.unwrap_or_default();
    let id = TxnId::from_bytes(&answer.txn).map_err(Refusal::internal)?;
    segment.participation().note_term(id.coordinator, answer.term, true);
    if answer.has_no_namespace {
        let limits = crate::TransactionLimits::of(&context.core, Some(segment.topic().namespace()));
        let timeout_ms = answer.deadline_ms.saturating_sub(answer.begun_at_ms);
        limits.await.map_err(for_client)?.timeout_ms(timeout_ms)?;
    }
    joining.admit(id, Joiner { transaction, principal, subscription }).map_err(|error| {
        // A holder learns from its next attempt whether it was fenced.
        match (error, &transaction.by) {
            (JoinError::Ended, Some(By::Txn(_))) => {
                Refusal::new(Reason::TxnNotOpen, error.to_string())
            }
            _ => Refusal::new(Reason::Busy, error.to_string()),
        }
    })?;
    watch(context, segment, RESOLVE_INTERVAL);
    Ok(id)
}

/// A client would take a refusal about the coordinator's segment for one about its own.
fn for_client(refusal: Refusal) -> Refusal {
    match refusal.reason {
        Reason::TxnNotOpen
        | Reason::TxnAborted
        | Reason::TxnCommitted
        | Reason::TxnUnknown
        | Reason::TxnFenced
        | Reason::TooManyTransactions
        | Reason::PermissionDenied
        | Reason::InvalidRequest => refusal,
        _ => {
            let why = refusal.message;
            let message = format!(
                "the transaction's coordinator is not available, so nothing was stored: {why}"
            );
            Refusal::new(Reason::Busy, message)
        }
    }
}

/// Stores a coordinator's marker, and returns once it is durable.
///
/// # Errors
/// The log's refusal. The coordinator sends the marker again.
pub(crate) async fn mark(segment: &Segment, marker: &Marker) -> Result<(), Refusal> {
    let id = TxnId::from_bytes(&marker.txn)?;
    segment.participation().note_term(id.coordinator, marker.term, false);
    let ended = segment.ledger().end_transaction(id, TxnOutcome::from_flag(marker.committed));
    ended.await.map_err(|error| storage_errors::of_publish(&error))
}

/// Resolves the transactions of each segment that is loaded with some. Runs until it is dropped.
pub(crate) async fn resolve_after_loads(context: Arc<Transactions>) {
    loop {
        for segment in context.core.ownership.loaded_with_transactions().await {
            watch(&context, &segment, Duration::ZERO);
        }
    }
}

/// Starts the task that resolves the segment's transactions, unless it runs. It ends with the last of them.
fn watch(context: &Arc<Transactions>, segment: &Arc<Segment>, mut pause: Duration) {
    if !segment.participation().begin_watch() {
        return;
    }
    let (shared, segment) = (Arc::clone(context), Arc::clone(segment));
    context.core.tasks.spawn("transaction resolver", async move {
        let keep_resolving = async {
            loop {
                sleep(std::mem::replace(&mut pause, RESOLVE_INTERVAL)).await;
                resolve(&shared, &segment).await;
                // A Join that ends after this line starts a task of its own, and an earlier one is seen in the next.
                segment.participation().end_watch();
                let is_done = segment.ledger().unresolved_transactions().is_empty();
                if is_done || !segment.participation().begin_watch() {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            _ = segment.fenced() => {}
            () = keep_resolving => {}
        }
    });
}

async fn resolve(context: &Arc<Transactions>, segment: &Segment) {
    let mut by_coordinator: BTreeMap<u8, Vec<TxnId>> = BTreeMap::new();
    for id in segment.ledger().unresolved_transactions() {
        by_coordinator.entry(id.coordinator).or_default().push(id);
    }
    let asked = by_coordinator.into_iter().map(|(coordinator, ids)| async move {
        for ids in ids.chunks(RESOLVE_MAX) {
            if let Err(refusal) = resolve_at(context, segment, coordinator, ids).await {
                let (topic, number) = (segment.topic(), segment.id().segment);
                tracing::info!(%topic, segment = number, coordinator, %refusal, "transactions stay unresolved");
                break;
            }
        }
    });
    join_all(asked).await;
}

/// Asks once for the abort of these transactions of a principal. One that is decided stays so, and one whose coordinator does not
/// answer ends by its timeout.
pub async fn abort(context: &Arc<Transactions>, principal: &str, ids: &[TxnId]) {
    let mut asked = Vec::new();
    for id in ids {
        let transaction = Some(TransactionRef { by: Some(By::Txn(id.to_bytes())) });
        let request = CoordinatorRequest {
            principal: principal.to_owned(),
            kind: Some(Kind::End(End { transaction, commit: false })),
            ..CoordinatorRequest::default()
        };
        asked.push(crate::request(&context.core, id.coordinator, request));
    }
    let _outcomes_come_as_markers = timeout(ANSWER_WAIT_MAX, join_all(asked)).await;
}

/// Ends those of these few transactions that are decided, without waiting for their coordinators' markers.
///
/// # Errors
/// BUSY if an outcome may be missing.
pub async fn resolve_now(
    context: &Arc<Transactions>,
    segment: &Segment,
    ids: &[TxnId],
) -> Result<(), Refusal> {
    let asked = ids.chunks(1).map(|id| resolve_at(context, segment, id[0].coordinator, id));
    let resolved: Result<(), Refusal> = join_all(asked).await.into_iter().collect();
    resolved.map_err(|refusal| {
        let why = refusal.message;
        Refusal::new(
            Reason::Busy,
            format!("the outcome of an earlier transaction is not known yet: {why}"),
        )
    })
}

/// Ends those of the transactions that are decided. A coordinator forgets a commit only after this segment has its marker, so a
/// late "aborted" for a forgotten one finds nothing open.
#[boxed]
async fn resolve_at(
    context: &Arc<Transactions>,
    segment: &Segment,
    coordinator: u8,
    ids: &[TxnId],
) -> Result<(), Refusal> {
    // A restore from an older backup may have lost the coordinators.
    create(&context.core).await?;
    let call = Call::Resolve(Resolve { txns: ids.iter().map(|id| id.to_bytes()).collect() });
    let reply = ask(context, coordinator, call).await?;
    let (ledger, mut ends) = (segment.ledger(), Vec::new());
    let unresolved = ledger.unresolved_transactions();
    for (id, resolution) in ids.iter().zip(reply.resolutions) {
        let outcome = match Resolution::try_from(resolution) {
            Ok(Resolution::Committed) => TxnOutcome::Committed,
            Ok(Resolution::Aborted) => TxnOutcome::Aborted,
            Ok(Resolution::Unspecified) | Err(_) => continue,
        };
        if unresolved.contains(id) {
            ends.push(ledger.end_transaction(*id, outcome));
        }
    }
    let ended: Result<(), _> = join_all(ends).await.into_iter().collect();
    ended.map_err(|error| storage_errors::of_publish(&error))
}

async fn ask(
    context: &Arc<Transactions>,
    coordinator: u8,
    call: Call,
) -> Result<TransactionReply, Refusal> {
    let silent = |_| Refusal::new(Reason::DeadlineExceeded, "it does not answer");
    let asked = gather::ask(context, coordinator_segment(coordinator), call, ANSWER_WAIT_MAX);
    timeout(ANSWER_WAIT_MAX, asked).await.map_err(silent)?
}
