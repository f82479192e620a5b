//! The states of segments without an open ledger, which any broker can read without a load (SB5). Nothing is written to such a segment
//! before its list changes, so they are never stale.

use std::sync::Arc;

use bytes::Bytes;
use geminga_metadata::keys;
use geminga_proto::{
    ids::{Offset, SegmentId, TopicId},
    internal::v1::{SegmentState, states_request::Wanted},
};
use geminga_runtime::boxed;

use crate::{
    copied,
    cursor_log::LogState,
    error::{LoadError, StateError},
    factory::ManagedLedgers,
    list::{List, ListedState},
    load::{load_cursor_log, replay},
    read::View,
};

fn if_closed(value: &[u8]) -> Result<Option<List>, LoadError> {
    let list = List::decode(value)?;
    let is_closed = list.ledgers().all(|(_, listed)| listed.state == ListedState::Closed);
    Ok(is_closed.then_some(list))
}

fn segment_of(wanted: &Wanted) -> SegmentId {
    SegmentId { topic: TopicId(wanted.topic), segment: wanted.segment }
}

impl ManagedLedgers {
    /// As [`crate::ManagedLedger::export_state`], for the first segments up to `bytes_max`, and at least one. None for a segment that
    /// only its owner can answer for; no role for one without a list. Takes at most [`geminga_metadata::TXN_OPS_MAX`] segments.
    ///
    /// # Errors
    /// [`StateError`].
    #[boxed]
    pub async fn export_closed(
        &self,
        wanted: &[Wanted],
        with_cursors: bool,
        bytes_max: usize,
    ) -> Result<Vec<Option<SegmentState>>, StateError> {
        if wanted.is_empty() {
            return Ok(Vec::new());
        }
        let lists: Vec<_> = wanted.iter().map(segment_of).map(keys::segment_list).collect();
        let (_, found) = self.0.store.get_many(&lists).await.map_err(LoadError::from)?;
        let (mut answers, mut bytes) = (Vec::new(), 0);
        for (wanted, found) in wanted.iter().zip(found) {
            let segment = segment_of(wanted);
            let Some(found) = found else {
                answers.push(Some(copied::unchanged(segment, Offset(0), None, Bytes::new())));
                continue;
            };
            let Some(list) = if_closed(&found.value)? else {
                answers.push(None);
                continue;
            };
            let (role, known) = (Some(list.role.clone()), wanted.version.clone());
            let mut answer = copied::unchanged(segment, list.closed_end(), role, known);
            let stamp = copied::stamp(&[found.mod_revision.0.cast_unsigned()]);
            if with_cursors && !answer.version.starts_with(&stamp) {
                let Some(state) = self.closed_state(segment, &list).await? else {
                    answers.push(None);
                    continue;
                };
                copied::export(&mut answer, stamp, state, list, self.0.config.generation).await;
            }
            bytes += answer.cursors.len();
            answers.push(Some(answer));
            if bytes > bytes_max {
                break;
            }
        }
        Ok(answers)
    }

    /// The state that a load would find. None if it needs an owner: one that repairs it, or learns the outcome of a pending ack.
    #[boxed]
    async fn closed_state(
        &self,
        segment: SegmentId,
        list: &List,
    ) -> Result<Option<LogState>, LoadError> {
        let view = View::new(Arc::clone(&self.0), segment, list.clone());
        let mut state = load_cursor_log(&self.0, &view, list).await?;
        let waits = state.cursors.values().any(|it| it.pending_acks().transactions().count() > 0);
        if waits || state.lost > 0 || state.offsets_used() > list.closed_end() {
            return Ok(None);
        }
        let replayed = replay(&self.0, &view, list, &state).await?;
        state.dedup = replayed.window.snapshot(list.closed_end());
        Ok(Some(state))
    }

    /// Whether a copy certainly has this state from this phase, and so need not be loaded for it.
    #[boxed]
    pub async fn has_state(&self, segment: SegmentId, phase: u64, cursors: &[u8]) -> bool {
        let key = keys::segment_list(segment);
        let Ok((_, Some(found))) = self.0.store.get(&key).await else { return false };
        let Ok(Some(list)) = if_closed(&found.value) else { return false };
        let view = View::new(Arc::clone(&self.0), segment, list.clone());
        let Ok(state) = load_cursor_log(&self.0, &view, &list).await else { return false };
        let stored = state.copied.map(|it| (it.phase, it.digest));
        list.role.phase == phase && stored == Some((phase, copied::digest(cursors)))
    }
}
