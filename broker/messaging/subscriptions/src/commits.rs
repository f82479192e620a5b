//! Stores and reads the committed offsets of external consumers, at the segment's owner.

use std::{sync::Arc, time::Duration};

use geminga_base::{errors::Refusal, storage_errors};
use geminga_catalog::{State, Subscription};
use geminga_core::{
    context::{BrokerContext, SharedContext},
    relay::calls::{CommitReply, ReadCommitReply},
};
use geminga_managed_ledger::{ManagedLedger, SettleError, Settlement, Stamp};
use geminga_ownership::{
    Segment,
    dispatchers::{CommitCommand, DispatcherCommand, deleted},
    open_cursor,
};
use geminga_proto::{
    ids::{Offset, SubscriptionId},
    internal::v1::segment_request::{CommitOffset, ReadCommit},
    names::SubscriptionName,
    storage::v1::Commit,
    v1::{ReadFrom, read_from::From as Place},
};
use geminga_transactions::participant;
use tokio::time::{Instant, timeout_at};

use crate::{Subscriptions, calls, coverage, reader};

/// The longest wait of a stable read for pending commits. The outcome of a transaction that has just ended comes far sooner.
const PENDING_WAIT_MAX: Duration = Duration::from_millis(500);

/// Uses the metadata cache if possible, because groups commit constantly.
pub(super) async fn find(
    shared: &SharedContext,
    segment: &Arc<Segment>,
    name: &str,
    id: u64,
) -> Result<Subscription, Refusal> {
    let is_it = |found: &Subscription| found.id == SubscriptionId(id);
    let seen =
        shared.metadata_cache.subscription(segment.id().topic, &SubscriptionName::parse(name)?);
    match seen.filter(|seen| is_it(seen) && seen.state == State::Ready) {
        Some(seen) => Ok(seen),
        None => Some(calls::here(shared, segment, name).await?).filter(is_it).ok_or_else(deleted),
    }
}

/// Answers once the commit is durable.
///
/// Reads of the offset are stamped only from a cursor's first commit in a transaction on, so that other groups write nothing. That
/// commit starts the stamping and is not stored. The group's coordinator then confirms its fence, which covers the earlier reads.
///
/// # Errors
/// CONSUMER_EXISTS if native consumers are attached; any other reason why the commit failed.
pub async fn commit_here(
    shared: &Arc<Subscriptions>,
    segment: &Arc<Segment>,
    request: &CommitOffset,
) -> Result<CommitReply, Refusal> {
    let ledger = segment.ledger();
    let (unchanged, lease_reads) =
        (ledger.unchanged_commits(), shared.core.ownership.lease_reads());
    let mut subscription = find(&shared.core, segment, &request.name, request.subscription).await?;
    let (mut commit, mut txn) = (request.commit.clone().unwrap_or_default(), None);
    if request.is_copy {
        if !(subscription.flags.is_held && ledger.is_standby()) {
            return Ok(CommitReply::default());
        }
        subscription.flags.is_held = false; // for this commit alone (MR4)
        commit.offset = commit.offset.min(ledger.next_offset().0.cast_signed());
    }
    // The stamp of a transaction would keep later copies out.
    subscription.check_released(ledger.is_standby())?;
    coverage::widen(&shared.core, &subscription).await?;
    if let Some(transaction) = &request.transaction {
        let join = participant::join(
            &shared.transactions,
            segment,
            transaction,
            &request.principal,
            &request.name,
        );
        txn = Some(Box::pin(join).await?);
        open_cursor(&shared.core.catalog, segment, &subscription).await?;
        let stamp = segment.ledger().stamp(subscription.id);
        if !stamp.is_some_and(|stamp| stamp.is_confirmed) {
            let is_confirmed = request.confirmed && stamp.is_some();
            let stamp = Stamp { fence: if is_confirmed { commit.fence } else { 0 }, is_confirmed };
            log_stamp(segment.ledger(), subscription.id, stamp).await?;
            if !is_confirmed {
                return Ok(CommitReply::default());
            }
        }
    }
    let moves_to = match request.moves_to.map(|start| ReadFrom { from: Some(Place::At(start)) }) {
        None => None,
        to => Some(Box::pin(reader::offset_of(segment, to)).await?),
    };
    let commit = CommitCommand { commit, txn, moves_to, only_forward: request.only_forward };
    let command = |answer| DispatcherCommand::Commit(Box::new(commit), answer);
    let deadline = shared.core.config.limits.unary_deadline;
    let mark_delete_next = calls::ask(shared, segment, &subscription, command, deadline).await?;
    if ledger.unchanged_commits() != unchanged {
        confirm_unchanged(&shared.core, segment, subscription.id, lease_reads).await?;
    }
    Ok(CommitReply { is_stored: true, mark_delete_next })
}

/// A successor may have stored another offset. Only the store or a write shows that there is none (C7). `lease_reads` is from before the
/// commit.
pub(super) async fn confirm_unchanged(
    shared: &SharedContext,
    segment: &Segment,
    id: SubscriptionId,
    lease_reads: u64,
) -> Result<(), Refusal> {
    if !(shared.ownership.owns_after(segment.id(), lease_reads).await && segment.serves()) {
        let written = segment.ledger().settle(id, Settlement::Accept(Vec::new())).await;
        written.map_err(|error| storage_errors::of_settle(&error))?;
    }
    Ok(())
}

async fn log_stamp(
    ledger: &ManagedLedger,
    id: SubscriptionId,
    stamp: Stamp,
) -> Result<(), Refusal> {
    let logged = ledger.settle(id, Settlement::Stamp(stamp)).await;
    logged.map(drop).map_err(|error| storage_errors::of_settle(&error))
}

/// The group's offset, if it has one, and the cursor's position.
///
/// # Errors
/// The reason why the offset cannot be read.
pub async fn read_commit_here(
    shared: &SharedContext,
    segment: &Arc<Segment>,
    request: &ReadCommit,
) -> Result<ReadCommitReply, Refusal> {
    let subscription = find(shared, segment, &request.name, request.subscription).await?;
    let (ledger, id) = (segment.ledger(), subscription.id);
    // A consumer waits for the release, while tools see the copied offsets.
    if request.stable {
        subscription.check_released(ledger.is_standby())?;
    }
    if !subscription.coverage.covers(segment.id().segment) && ledger.mark_delete_next(id).is_none()
    {
        // The group's first commit creates the cursor here. A tool that only looks must not.
        let mark_delete_next = ledger.first_offset_with_view().0;
        return Ok(ReadCommitReply { mark_delete_next, ..ReadCommitReply::default() });
    }
    open_cursor(&shared.catalog, segment, &subscription).await?;
    let mut commit_is_pending = false;
    if request.stable && ledger.stamp(id).is_some() {
        // Also a stamp that does not rise is written: a fenced owner must not answer.
        log_stamp(ledger, id, Stamp { fence: request.stamp, is_confirmed: false }).await?;
        commit_is_pending = stays_pending(ledger, id).await;
    } else if request.stable && !shared.lease_status.confirmed() {
        // A successor may have stored the first commit of a transaction. Where nothing can be written, groups still read (O3).
        if let Err(fenced @ SettleError::Fenced) =
            ledger.settle(id, Settlement::Accept(Vec::new())).await
        {
            return Err(storage_errors::of_settle(&fenced));
        }
    }
    let mark_delete_next = ledger.mark_delete_next(id).ok_or_else(deleted)?.0;
    let mut commit = ledger.committed(id);
    if let Some(commit) = &mut commit {
        skip_messages_for_others(ledger, id, commit);
    }
    let start = ledger.group_start(id).filter(|_| predates_switch(shared, segment, &subscription));
    let group_start = start.map(|start| start.max(ledger.first_offset_with_view()).0);
    Ok(ReadCommitReply { commit, mark_delete_next, commit_is_pending, group_start })
}

/// Whether a recent switch has made the subscription's consumers start again. Without an offset they might begin at the end (SB7).
fn predates_switch(shared: &BrokerContext, segment: &Segment, subscription: &Subscription) -> bool {
    let (catalog, role) = (&shared.catalog, segment.ledger().role());
    catalog.pairings().get(segment.topic().namespace()).is_some_and(|pairing| {
        let since_ms = pairing.writable_since_ms;
        // A copied subscription has its time from the other cluster's clock.
        let is_older =
            subscription.created_at_ms <= since_ms || !catalog.is_in_own_range(subscription.id.0);
        // The asking broker may have seen the switch before this one.
        let is_behind = role.is_standby || pairing.phase < role.phase;
        is_behind || (is_older && catalog.time_since(since_ms) < shared.config.kafka.expires)
    })
}

/// Waits briefly for the outcomes of pending commits. Returns whether any is left.
async fn stays_pending(ledger: &ManagedLedger, id: SubscriptionId) -> bool {
    let (mut changes, deadline) = (ledger.end(), Instant::now() + PENDING_WAIT_MAX);
    while ledger.has_pending_commit(id) {
        if Instant::now() >= deadline {
            return true;
        }
        let _checked_again = timeout_at(deadline, changes.changed()).await;
    }
    false
}

/// Moves a commit past the messages for other subscriptions that follow it. Its client never gets them, so they are no lag, also in
/// the tools that compute lag from this offset. A negative offset is unchanged.
pub(super) fn skip_messages_for_others(
    ledger: &ManagedLedger,
    id: SubscriptionId,
    commit: &mut Commit,
) {
    if let Ok(offset) = u64::try_from(commit.offset) {
        commit.offset = ledger.next_own_offset(id, Offset(offset)).0.cast_signed();
    }
}
