//! Takes over a segment (O2, O4): two transactions with a recovery between them. Nothing is served until they are done.
//!
//! ```text
//! read list ──► TK1 {epoch+1, nonce; each open ledger -> InRecovery} ──► recover all (R2..R6) ──► TK2 {each -> Closed; list with counts}
//! ```
//! The old owner is harmless from TK1 on: its list changes conflict (M1), and its ledgers are being fenced.

use std::time::Duration;

use futures::future::try_join_all;
use geminga_ledger::{
    CloseVerdict, LedgerMetadata, LedgerState, ReadError as LedgerReadError, Recovered,
    RecoveryError, RecoveryStart, Versioned, bookie_rpc::EntryRange, judge_recovery,
};
use geminga_metadata::{Committed, Compare, KeyValue, Op, Revision, Txn, keys};
use geminga_proto::{
    ids::{EntryId, Epoch, LedgerId, Offset, SegmentId, generation_base_64},
    storage::v1::{EntryHeader, SegmentSummary},
};
use geminga_runtime::boxed;
use tokio::time::Instant;

use crate::{
    entry_header::{self, HeaderError},
    error::LoadError,
    list::{Counts, HandleKey, List, Listed, ListedState, Log, Staged},
    resources::Resources,
    types::Claim,
};

/// The number of offsets that are skipped when a segment's end is unknown. It exceeds the number of messages that can be missing
/// (G5).
pub(crate) const OFFSETS_OF_UNKNOWN_END: u64 = 1 << 32;
/// The maximum number of restarts of TK1 after a conflict with another node.
const TRIES_MAX: u32 = 8;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A segment that this broker has taken over, with all listed ledgers closed.
#[derive(Debug)]
pub(crate) struct Taken {
    pub(crate) list: List,
    /// The list key's revision.
    pub(crate) revision: Revision,
    /// Present if the last owner has unloaded the segment while it was idle.
    pub(crate) summary: Option<Box<SegmentSummary>>,
}

/// A ledger to recover, as of TK1.
struct Started {
    log: Log,
    base_offset: Offset,
    current: Versioned<LedgerMetadata>,
    start: Option<RecoveryStart>,
}

/// Runs a takeover to its end. May be repeated after any error.
#[boxed]
pub(crate) async fn take_over(
    resources: &Resources,
    segment: SegmentId,
    claim: Option<&Claim>,
) -> Result<Taken, LoadError> {
    let deadline = Instant::now() + resources.config.load_timeout;
    let takeover = Takeover { resources, segment, claim, deadline };
    for _ in 0..TRIES_MAX {
        match takeover.attempt().await? {
            Some(taken) => return Ok(taken),
            None if Instant::now() >= deadline => break,
            None => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
    Err(LoadError::unavailable("the segment's metadata keeps changing"))
}

/// A takeover under way.
struct Takeover<'a> {
    resources: &'a Resources,
    segment: SegmentId,
    /// None if the segment is to be deleted, regardless of which broker owns the bundle.
    claim: Option<&'a Claim>,
    deadline: Instant,
}

impl Takeover<'_> {
    /// One try. None means that another node changed the keys that were read; try again.
    async fn attempt(&self) -> Result<Option<Taken>, LoadError> {
        let Self { segment, claim, .. } = *self;
        let store = &self.resources.grouped;
        let list_key = keys::segment_list(segment);
        // The last owner may just have stored a jump of its clock, which no watch has delivered yet (MD2).
        let mut found = store.get_many(&[list_key.clone(), keys::clock()]).await?;
        if let Some(jump) = found.pop().flatten() {
            self.resources.time.learn(&jump);
        }
        let Some(found) = found.pop().flatten() else { return Err(LoadError::NotFound) };
        let mut list = List::decode(&found.value)?;
        let read_epoch = list.epoch;

        let mut started = self.read_open_ledgers(&list).await?;
        let nonce = self.resources.random.uuid();
        let generation = Epoch(generation_base_64(self.resources.config.generation));
        list.epoch = Epoch(read_epoch.max(generation).0 + 1); // O2
        list.epoch_nonce = nonce;
        if !list.has_handle_key() {
            let random = &self.resources.random;
            let key = [random.uuid(), random.uuid()].concat();
            list.handle_key = HandleKey(key.try_into().expect("16 + 16"));
        }
        let mut txn = Txn::new();
        if let Some(claim) = claim {
            txn = txn.when(Compare::CreateRevision(claim.key.clone(), claim.create_revision));
        }
        txn = txn.when(Compare::ModRevision(list_key.clone(), found.mod_revision));
        for one in &mut started {
            one.start = self.resources.client.begin_recovery(&one.current, list.epoch);
            if let Some(start) = &one.start {
                list.recover(one.current.value.id);
                txn = txn.and(start.txn.clone());
            }
        }
        txn = txn.then(Op::put(list_key.clone(), encode(&list)?));

        let revision = match store.commit(&txn, &self.resources.tasks.token()).await {
            Committed::Done(revision) => revision,
            Committed::Conflict { found, .. } => {
                if claim.is_some_and(|claim| !holds(found.first(), claim)) {
                    return Err(LoadError::ClaimLost);
                }
                // The conflict may be an earlier attempt at this same transaction (MD3), which its nonce shows.
                let now = store.get(&list_key).await?;
                match now {
                    Some(now) if carries(&now, &nonce) => now.mod_revision,
                    _ => return Ok(None),
                }
            }
            Committed::Undecided => return Err(LoadError::Stopped),
            Committed::Refused(error) | Committed::Doubtful(error) => {
                return Err(LoadError::unavailable(error));
            }
        };
        tracing::info!(
            topic = segment.topic.0,
            segment = segment.segment,
            epoch = list.epoch.0,
            ledgers = started.len(),
            "segment taken over"
        );

        let recovered =
            try_join_all(started.iter().map(|one| self.recover_one(one, revision))).await?;
        let taken = self.close_all(&list_key, list, revision, recovered).await?;
        Ok(Some(Taken { summary: List::summary_in(&found.value).map(Box::new), ..taken }))
    }

    /// The listed ledgers that are not closed.
    async fn read_open_ledgers(&self, list: &List) -> Result<Vec<Started>, LoadError> {
        let open: Vec<(Log, &Listed)> =
            list.ledgers().filter(|(_, listed)| listed.state != ListedState::Closed).collect();
        let ledger_keys: Vec<_> = open.iter().map(|(_, listed)| keys::ledger(listed.id)).collect();
        if ledger_keys.is_empty() {
            return Ok(Vec::new());
        }
        let found = self.resources.grouped.get_many(&ledger_keys).await?;
        let started = open.into_iter().zip(found).map(|((log, listed), found)| {
            let missing = || format!("listed ledger {} does not exist", listed.id);
            let found = found.ok_or_else(|| LoadError::Damaged(missing()))?;
            let current = LedgerMetadata::from_key_value(&found).map_err(LoadError::damaged)?;
            Ok(Started { log, base_offset: listed.base_offset, current, start: None })
        });
        started.collect()
    }

    /// Recovers a ledger (R2 to R6), again and again until the deadline, and counts what it holds.
    async fn recover_one(
        &self,
        one: &Started,
        tk1: Revision,
    ) -> Result<(Closing, Counts), LoadError> {
        let Some(start) = &one.start else {
            // Closed meanwhile by a helper: accept it.
            let counts = self.count(one, &one.current.value).await?;
            return Ok((Closing::Closed(one.current.value.clone()), counts));
        };
        let as_of_tk1 = one.current.changed(start.metadata.clone(), tk1);
        let recovered = loop {
            match self.resources.client.recover(as_of_tk1.clone(), start.nonce).await {
                Ok(recovered) => break recovered,
                Err(RecoveryError::Incomplete { ledger, why })
                    if Instant::now() < self.deadline =>
                {
                    tracing::warn!(ledger = ledger.0, why, "ledger not recovered yet");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(RecoveryError::Superseded { .. }) => return Err(LoadError::ClaimLost),
                Err(error) => return Err(LoadError::unavailable(error)),
            }
        };
        let counts = self.count(one, &recovered.closed).await?;
        Ok((Closing::Recovered(Box::new(recovered)), counts))
    }

    /// The counts of a closed ledger, from the headers of its first and last entries.
    async fn count(&self, one: &Started, metadata: &LedgerMetadata) -> Result<Counts, LoadError> {
        let LedgerState::Closed { last, length } = metadata.state else {
            return Err(LoadError::Damaged(format!("ledger {} is not closed", metadata.id)));
        };
        let Some(last) = last else { return Ok(Counts::default()) };
        let mut counts = Counts { entries: last.0 + 1, bytes: length, ..Counts::default() };
        if one.log == Log::Cursor {
            return Ok(counts);
        }
        // Each entry at the end that nobody can read counts as one message: how many it held is not known.
        let mut unreadable = 0;
        while unreadable < counts.entries {
            let Some(end) = self.header(metadata, EntryId(last.0 - unreadable)).await? else {
                unreadable += 1;
                continue;
            };
            counts.records = end.base_offset + u64::from(end.count) - one.base_offset.0;
            counts.last_publish_ms = end.publish_time_ms;
            counts.staged = Staged::of(&end);
            counts.bytes = counts.staged.with_payloads(length);
            break;
        }
        counts.records += unreadable;
        // Receipts named the offsets of a lost batch, so new messages must not get them.
        if unreadable > 0 && self.is_lost(metadata, last).await? {
            counts.records += OFFSETS_OF_UNKNOWN_END;
        }
        let first = self.header(metadata, EntryId(0)).await?;
        counts.first_publish_ms = first.map_or(counts.last_publish_ms, |one| one.publish_time_ms);
        Ok(counts)
    }

    /// Whether every holder of an entry has answered, and none has a good copy.
    async fn is_lost(&self, metadata: &LedgerMetadata, id: EntryId) -> Result<bool, LoadError> {
        let reader = self.resources.client.reader(metadata.id);
        match reader.read(metadata, EntryRange { first: id, last: id }, 1).await {
            Ok(_) => Ok(false),
            Err(LedgerReadError::Damaged { .. }) => Ok(true),
            Err(error) => Err(LoadError::unavailable(error)),
        }
    }

    /// The header of an entry; none if nobody can read it.
    async fn header(
        &self,
        metadata: &LedgerMetadata,
        id: EntryId,
    ) -> Result<Option<EntryHeader>, LoadError> {
        let reader = self.resources.client.reader(metadata.id);
        let entries = reader.read(metadata, EntryRange { first: id, last: id }, usize::MAX).await;
        let skip = |why: String| {
            self.resources.metrics.unreadable_entries.inc();
            tracing::error!(ledger = metadata.id.0, entry = id.0, why, "entry skipped");
            Ok(None)
        };
        let entries = match entries {
            Ok(entries) => entries,
            Err(error @ LedgerReadError::Damaged { .. }) => return skip(error.to_string()),
            Err(error @ LedgerReadError::Unavailable { .. }) => {
                return Err(LoadError::unavailable(error));
            }
            Err(error) => return Err(LoadError::damaged(error)),
        };
        let entry = entries.first().ok_or_else(|| LoadError::unavailable("an empty answer"))?;
        match entry_header::header_of(&entry.payload) {
            Ok(header) => Ok(Some(header)),
            Err(HeaderError::Newer(newer)) => Err(newer.into()),
            Err(HeaderError::Damaged(why)) => skip(why),
            Err(error @ HeaderError::Reference) => Err(LoadError::unavailable(error)),
        }
    }

    /// Writes the list with what every recovered ledger holds, and each of these as Closed, in one transaction (TK2).
    async fn close_all(
        &self,
        list_key: &geminga_metadata::Key,
        mut list: List,
        revision: Revision,
        mut recovered: Vec<(Closing, Counts)>,
    ) -> Result<Taken, LoadError> {
        if recovered.is_empty() {
            return Ok(Taken { list, revision, summary: None });
        }
        for (closing, counts) in &recovered {
            list.close(closing.id(), *counts);
        }
        let value = encode(&list)?;
        for _ in 0..TRIES_MAX {
            let mut txn = Txn::new()
                .when(Compare::ModRevision(list_key.clone(), revision))
                .then(Op::put(list_key.clone(), value.clone()));
            for (closing, _) in &recovered {
                if let Closing::Recovered(recovered) = closing {
                    txn = txn.and(recovered.txn.clone());
                }
            }
            match self.resources.grouped.commit(&txn, &self.resources.tasks.token()).await {
                Committed::Done(revision) => return Ok(Taken { list, revision, summary: None }),
                Committed::Conflict { found, .. } => {
                    let now = found.first().cloned().flatten();
                    match now {
                        Some(now) if now.mod_revision == revision => {}
                        // An earlier attempt has committed: the epoch nonce is the same, and everything is closed.
                        Some(now) if carries(&now, &list.epoch_nonce) => {
                            return Ok(Taken { list, revision: now.mod_revision, summary: None });
                        }
                        _ => return Err(LoadError::ClaimLost),
                    }
                    self.rebuild(&mut recovered).await?;
                }
                Committed::Undecided => return Err(LoadError::Stopped),
                Committed::Refused(error) | Committed::Doubtful(error) => {
                    return Err(LoadError::unavailable(error));
                }
            }
        }
        Err(LoadError::unavailable("ledgers keep changing while they are closed"))
    }

    /// The list is unchanged, so a ledger's key has changed. After a replicator's change the transaction is rebuilt. A rival
    /// helper's close is accepted, or the takeover gives up.
    async fn rebuild(&self, recovered: &mut [(Closing, Counts)]) -> Result<(), LoadError> {
        for (closing, _) in recovered {
            let Closing::Recovered(one) = closing else { continue };
            let (_, found) = self.resources.store.get(&keys::ledger(one.id)).await?;
            match judge_recovery(found.as_ref(), one) {
                CloseVerdict::Ours => *closing = Closing::Closed(one.closed.clone()),
                // The same end may be stored on other bookies, so the stored metadata is accepted.
                CloseVerdict::SameEnd => {
                    let stands = found.as_ref().expect("its end was compared");
                    let stands =
                        LedgerMetadata::from_key_value(stands).map_err(LoadError::damaged)?;
                    *closing = Closing::Closed(stands.value);
                }
                CloseVerdict::Rebuild(again) => *closing = Closing::Recovered(again),
                // A rival closed it at another entry: recover again from the stored metadata (R7).
                CloseVerdict::Lost => {
                    return Err(LoadError::unavailable(format!(
                        "ledger {} was closed by a rival",
                        one.id
                    )));
                }
            }
        }
        Ok(())
    }
}

/// The way in which TK2 closes a ledger.
enum Closing {
    Recovered(Box<Recovered>),
    /// The ledger is already closed.
    Closed(LedgerMetadata),
}

impl Closing {
    fn id(&self) -> LedgerId {
        match self {
            Self::Recovered(recovered) => recovered.id,
            Self::Closed(metadata) => metadata.id,
        }
    }
}

pub(crate) fn encode(list: &List) -> Result<Vec<u8>, LoadError> {
    list.encode().map_err(LoadError::damaged)
}

fn holds(found: Option<&Option<KeyValue>>, claim: &Claim) -> bool {
    matches!(found, Some(Some(found)) if found.create_revision == claim.create_revision)
}

/// Whether a ledger list carries our epoch nonce.
pub(crate) fn carries(found: &KeyValue, nonce: &[u8; 16]) -> bool {
    List::decode(&found.value).is_ok_and(|list| list.epoch_nonce == *nonce)
}
