//! Loading a segment: it is taken over; then its cursor log is read, and the deduplication window and the offset index are
//! replayed from the data log (O4, C5, DD2).

mod overrun;

use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use geminga_proto::{
    due_index::DueIndex,
    ids::{EntryId, LedgerId, Offset, SegmentId},
    storage::v1::entry_header::control::Kind,
    txn::{TxnId, TxnOutcome},
    v1::PayloadFormat,
};
use tokio::time::Instant;

use crate::{
    birth::Lineage,
    change::Current,
    cursor_log::{Fold, LogState},
    dedup::{ProducerId, Window},
    due_blocks,
    dues::{self, Dues},
    entry_header::Body,
    error::LoadError,
    list::{List, Listed, cuts},
    newer,
    read::View,
    resources::Resources,
    segment::{self, Loaded, ManagedLedger},
    takeover::take_over,
    transactions::Transactions,
    types::{Claim, Origin, StoredBatch},
};

/// Takes the segment over and loads it. Nothing is served before this is done.
pub(crate) async fn load(
    resources: &Arc<Resources>,
    segment: SegmentId,
    claim: &Claim,
    origin: Origin,
) -> Result<ManagedLedger, LoadError> {
    let begun = Instant::now();
    let mut taken = take_over(resources, segment, Some(claim)).await?;
    let view_of = |list: &List| Arc::new(View::new(Arc::clone(resources), segment, list.clone()));
    let mut view = view_of(&taken.list);
    let mut state = load_cursor_log(resources, &view, &taken.list).await?;
    // A new message below the log start would count as expired.
    let used = state.offsets_used().max(taken.list.log_start).max(taken.list.external_log_start);
    if overrun::skip_used_offsets(resources, segment, &mut taken, used).await? {
        view = view_of(&taken.list);
    }
    let copied = state.copied.take().map(Box::new).filter(|copied| {
        taken.list.role.is_standby || crate::copied::owed_horizon(&taken.list, copied).is_some()
    });
    view.raise_log_start(Offset(copied.as_ref().map_or(0, |copied| copied.log_start)));
    // A cursor that damage reset to the beginning (C4) starts at the first retained offset.
    let first = view.first_offset_with_view();
    state.cursors.values_mut().for_each(|cursor| cursor.settle_trimmed(first));
    let Replayed { mut window, dues, transactions, bytes } =
        replay(resources, &view, &taken.list, &state).await?;
    if resources.client.lease_status().may_lapse() {
        view.locate_closed(&taken.list).await;
    }
    // An idle segment had no streams, so its producers were last seen when the log says.
    if taken.summary.is_none() {
        window.begin_absences(view.moment().now_ms);
    }
    tracing::info!(
        topic = segment.topic.0,
        segment = segment.segment,
        epoch = taken.list.epoch.0,
        end = taken.list.closed_end().0,
        cursors = state.cursors.len(),
        producers = window.len(),
        "segment loaded"
    );
    let current = Current { list: taken.list, revision: taken.revision };
    let dedup_next = Offset(state.dedup.next_offset);
    let lineage = Lineage::new(segment, current.list.epoch, origin, resources.config.quorum);
    let loaded = Loaded {
        current,
        window,
        dues,
        transactions,
        replayed_bytes: bytes,
        dedup_next,
        lost: state.lost,
        copied,
        summary: taken.summary,
    };
    let ledger = segment::start(Arc::clone(resources), segment, view, state, loaded, lineage);
    if !ledger.role().cuts.is_empty() {
        for ids in ledger.subscriptions().chunks(resources.config.commands_max) {
            let settled = Vec::from_iter(ids.iter().map(|id| ledger.cross_cuts(*id)));
            try_join_all(settled).await.map_err(LoadError::unavailable)?;
        }
    }
    resources.metrics.load_duration.observe(begun.elapsed().as_secs_f64());
    Ok(ledger)
}

/// Reads the state of all cursors: the inline snapshot, then every entry of the log's ledgers, in order (C5, C6).
pub(crate) async fn load_cursor_log(
    resources: &Resources,
    view: &View,
    list: &List,
) -> Result<LogState, LoadError> {
    let mut fold = Fold::default();
    let damaged = &resources.metrics.damaged_cursor_entries;
    if !list.inline_snapshot.is_empty() && fold.apply(&list.inline_snapshot).is_err() {
        return Err(match newer::in_log_entry(&list.inline_snapshot) {
            Some(newer) => newer.into(),
            None => LoadError::Damaged("the inline cursor snapshot cannot be read".to_owned()),
        });
    }
    let mut newer = None;
    for listed in &list.cursor_log {
        let each = |entry: Option<&geminga_ledger::entry::Entry>| {
            let Some(entry) = entry.map(|entry| entry.payload.to_bytes()) else {
                fold.skip();
                damaged.inc();
                return;
            };
            if fold.apply(&entry).is_err() {
                newer = newer.or_else(|| newer::in_log_entry(&entry));
                damaged.inc();
            }
        };
        view.log_entries(listed, each).await?;
        if let Some(newer) = newer {
            return Err(newer.into());
        }
    }
    Ok(fold.into_state())
}

/// Whether the snapshot has seen every entry of this one of the ledgers.
fn covered(ledgers: &[Listed], listed: &Listed, state: &LogState) -> bool {
    let place = |id| ledgers.iter().position(|listed| listed.id == id);
    let (at, here) = (place(LedgerId(state.dedup.ledger)), place(listed.id));
    listed.counts.entries == 0
        || here < at
        || (here == at && state.dedup.entries >= listed.counts.entries)
}

/// The result of replaying the data log.
pub(crate) struct Replayed {
    pub(crate) window: Window,
    dues: Dues,
    transactions: Transactions,
    /// Payload bytes that were replayed.
    bytes: u64,
}

/// Replays every entry after the snapshot of the deduplication state into that state (DD2, TX10).
pub(crate) async fn replay(
    resources: &Resources,
    view: &View,
    list: &List,
    state: &LogState,
) -> Result<Replayed, LoadError> {
    let mut bytes = 0;
    let mut transactions = Transactions::restore(&state.dedup, list.first_offset);
    view.restore_aborts(&state.dedup);
    let from = Offset(state.dedup.next_offset.max(list.first_offset.0));
    let mut window = Window::restore(&state.dedup, from);
    let mut dues = Dues::unseen_below(from, &state.dedup.delayed);
    cuts(&list.role).for_each(|cut| dues.addressed.note_cut(cut.offset, cut.next_offset));
    dues.forget_below(list.first_offset);
    let now_ms = view.moment().now_ms;
    dues.index = DueIndex::new(Arc::clone(&resources.due_indexes), &state.due_blocks, now_ms);
    let ledgers = view.ledgers(list, move |listed| listed.end() >= from).await?;
    for listed in &ledgers {
        // A ledger that ends where the snapshot does may hold grants and markers from after it.
        if listed.end() == from && covered(&ledgers, listed, state) {
            continue;
        }
        let seen = if listed.id == LedgerId(state.dedup.ledger) { state.dedup.entries } else { 0 };
        let mut next = from.max(listed.base_offset);
        view.replay(listed, next, EntryId(seen), |header, body| {
            let payload_bytes = body.payload_bytes();
            let (payload, is_left_out) = match body {
                Body::Payload(payload) => (payload, false),
                Body::Reference(_) => (Bytes::new(), true),
            };
            let batch = StoredBatch { base_offset: Offset(header.base_offset), header, payload };
            if batch.base_offset > next {
                dues.note(dues::lost(next, batch.base_offset));
            }
            next = next.max(batch.end());
            bytes += payload_bytes as u64;
            dues::of(&batch.header, payload_bytes).into_iter().for_each(|due| dues.note(due));
            // Only its payload shows whether a batch is a chunk, which must stay out of the index.
            let may_be_chunk = is_left_out
                && batch.header.count == 1
                && batch.header.format() == PayloadFormat::Pulsar;
            if !may_be_chunk {
                due_blocks::note(&dues.index, &batch, now_ms);
            }
            let control = batch.header.control.as_ref().and_then(|control| control.kind.as_ref());
            if let Some(Kind::Grant(grant)) = control {
                window.replay_grant(grant, batch.header.publish_time_ms);
            }
            if let Some(Kind::Marker(marker)) = control
                && let Some(open) =
                    TxnId::from_bytes(&marker.txn).ok().and_then(|id| transactions.end(id))
            {
                let outcome = TxnOutcome::from_flag(marker.committed);
                view.note_outcome(open.id, outcome, open.first_offset, open.last_offset);
            }
            window.replay_batch(&batch.header);
            if let (Some(txn), Some(producer)) = (batch.txn(), &batch.header.producer) {
                transactions.stored(txn, &batch.header, &ProducerId::from(producer.name.clone()));
            }
        })
        .await?;
    }
    transactions.open().flat_map(|open| &open.producers).for_each(|id| window.pin(id));
    Ok(Replayed { window, dues, transactions, bytes })
}
