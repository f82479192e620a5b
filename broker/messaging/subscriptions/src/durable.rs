//! Translates between the dispatcher and the managed ledger.

use geminga_dispatcher::{
    DeadLetter, DispatchKind, KeyRange, MessageLease, PoisonSuspect, RecordedChange, Redelivery,
    RestoredSubscription,
};
use geminga_managed_ledger::{
    DeadLetter as StoredDeadLetter, KeyOwner, LeaseRecord, ManagedLedger,
    Redelivery as StoredRedelivery, Settlement,
};
use geminga_proto::{
    ids::{Offset, SubscriptionId},
    storage::v1::Suspect as StoredSuspect,
};

/// The subscription's state as it is durable; none when it has no cursor.
#[must_use]
pub fn restored(ledger: &ManagedLedger, id: SubscriptionId) -> Option<RestoredSubscription> {
    // Read first: acks whose transaction commits between the reads must be in one of the results.
    let pending_acks = ledger.pending_acks(id).map(|all| {
        all.into_iter().map(|(txn, acked)| (txn, acked.into_iter().map(lease).collect())).collect()
    });
    let (mark_delete, settled) = ledger.settled(id)?;
    let view = ledger.redelivery(id)?;
    let pending = view.pending.into_iter().map(|of| Redelivery {
        start: of.first.0,
        end: of.last.0 + 1,
        attempt: of.attempt,
        due_ms: of.due_ms,
        suspected_poison: of.suspect.map(|StoredSuspect { losses, losses_alone, lot }| {
            PoisonSuspect { losses, losses_alone, reduced_prefetch: lot }
        }),
    });
    let leases = view.leases.into_iter().map(lease);
    let dead = view.dead.into_iter().map(|letter| DeadLetter {
        number: letter.number,
        offset: letter.offset.0,
        attempt: letter.attempt,
        reason: letter.reason,
    });
    let keys = view.keys.into_iter().map(|of| KeyRange {
        first: of.first,
        last: of.last,
        consumer: of.consumer,
    });
    Some(RestoredSubscription {
        mark_delete: mark_delete.0,
        settled,
        pending: pending.collect(),
        leases: leases.collect(),
        are_leases_exact: view.leases_exact,
        dead: dead.collect(),
        dead_letters: view.dead_letters,
        keys: keys.collect(),
        pending_acks,
    })
}

fn lease(record: LeaseRecord) -> MessageLease {
    MessageLease {
        consumer: record.consumer,
        name: record.name,
        runs: half_open(&record.ranges),
        attempt: record.attempt,
        left_ms: record.left_ms,
    }
}

/// The record that the cursor log gets for a change.
#[must_use]
pub fn settlement(change: RecordedChange) -> Settlement {
    match change {
        RecordedChange::Accept(runs) => Settlement::Accept(inclusive(&runs)),
        RecordedChange::UpTo(end) => Settlement::UpTo(Offset(end.saturating_sub(1))),
        RecordedChange::Pending(txn, acked) => {
            Settlement::PendingAck { txn, acked: acked.into_iter().map(lease_record).collect() }
        }
        RecordedChange::Redeliver(items) => {
            let stored =
                items.into_iter().map(|item| StoredRedelivery {
                    first: Offset(item.start),
                    last: Offset(item.end - 1),
                    attempt: item.attempt,
                    due_ms: item.due_ms,
                    suspect: item.suspected_poison.map(
                        |PoisonSuspect { losses, losses_alone, reduced_prefetch: lot }| {
                            StoredSuspect { losses, losses_alone, lot }
                        },
                    ),
                });
            Settlement::Redeliver(stored.collect())
        }
        RecordedChange::DeadLetter(letters) => {
            let stored = letters.into_iter().map(|letter| StoredDeadLetter {
                number: letter.number,
                offset: Offset(letter.offset),
                attempt: letter.attempt,
                reason: letter.reason,
            });
            Settlement::DeadLetter(stored.collect())
        }
        RecordedChange::Keys(table) => {
            let stored = table.into_iter().map(|range| KeyOwner {
                first: range.first,
                last: range.last,
                consumer: range.consumer,
            });
            Settlement::Keys(stored.collect())
        }
        RecordedChange::Reset(to) => Settlement::Reset(Offset(to)),
        RecordedChange::BarrierOpened => Settlement::BarrierOpened,
    }
}

/// The exact lease table for a clean end (L4), if the next owner needs it. On a failover subscription it names the consumer to wait for.
pub(super) fn exact_leases(leases: Vec<MessageLease>, kind: DispatchKind) -> Option<Settlement> {
    let is_needed = kind.is_shared() || (kind == DispatchKind::Failover && !leases.is_empty());
    is_needed.then(|| Settlement::Leases(leases.into_iter().map(lease_record).collect()))
}

/// Clears leases and keys in the cursor log: a later dispatcher would wait for the consumers that are named there.
/// If a shared or key-shared dispatcher is `next`, lasting leases stay, since their callers still work on the messages.
pub async fn forget_consumers(
    ledger: &ManagedLedger,
    id: SubscriptionId,
    next: Option<DispatchKind>,
) {
    let Some(known) = ledger.redelivery(id) else { return };
    let count = known.leases.len();
    let stays = |one: &MessageLease| next.is_some_and(DispatchKind::is_shared) && one.is_lasting();
    let kept: Vec<_> =
        known.leases.into_iter().map(lease).filter(stays).map(lease_record).collect();
    let leases = (kept.len() < count).then_some(Settlement::Leases(kept));
    let keys = (!known.keys.is_empty()).then(|| Settlement::Keys(Vec::new()));
    futures::future::join_all(leases.into_iter().chain(keys).map(|none| ledger.settle(id, none)))
        .await;
}

/// Logs leases without waiting for the record (L2).
pub(super) fn log_leases(ledger: &ManagedLedger, id: SubscriptionId, leases: Vec<MessageLease>) {
    ledger.log_leases(id, leases.into_iter().map(lease_record).collect());
}

/// A lease as the cursor log holds it.
#[must_use]
pub fn lease_record(lease: MessageLease) -> LeaseRecord {
    LeaseRecord {
        consumer: lease.consumer,
        name: lease.name,
        ranges: inclusive(&lease.runs),
        attempt: lease.attempt,
        left_ms: lease.left_ms,
    }
}

fn inclusive(runs: &[(u64, u64)]) -> Vec<(Offset, Offset)> {
    runs.iter().map(|(start, end)| (Offset(*start), Offset(end - 1))).collect()
}

fn half_open(ranges: &[(Offset, Offset)]) -> Vec<(u64, u64)> {
    ranges.iter().map(|(first, last)| (first.0, last.0 + 1)).collect()
}
