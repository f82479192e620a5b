//! The steps of a fail-back at the owners of segments (SB9). A *tail* is the part of a log that the promoted cluster never got.
//!
//! ```text
//! compare ─► save: NAMESPACE/TOPIC and its hidden topics ─► NAMESPACE-tail/TOPIC ─► adopt the other's cuts
//!                  NAMESPACE/TOPIC ◄─ republish, once it is writable ◄─┘
//! ```

mod republish;
mod save;

use std::sync::Arc;

use geminga_base::{errors::Refusal, storage_errors};
use geminga_core::{context::SharedContext, relay};
use geminga_managed_ledger::{StoredBatch, list::cuts, starts_of_state};
use geminga_ownership::Segment;
use geminga_proto::{
    ids::{Offset, SegmentId},
    internal::v1::{
        SegmentState, TailCall, TailReply,
        tail_call::{Compare, Step},
    },
    names::TopicName,
    reason::Reason,
    v1::OffsetRange,
};
use geminga_runtime::boxed;
use geminga_subscriptions::segment_reader::{
    BatchFilter, MissingOffsets, ReadMemory, ReadSource, SegmentReadLimits, SegmentReader,
};

pub(crate) use self::save::keeps_tails;
use crate::{StandbyService, states::wanted_state};

/// The size of a read, and of a batch with several messages.
const STEP_BYTES: usize = 1 << 20;
/// A step holds its messages as read, as decoded, and in their new batch.
const COPIES: u64 = 3;
/// Covers the offsets of any topic of saved messages.
pub(crate) const ALL_SAVED: OffsetRange = OffsetRange { first: 0, last: 1 << 48 };

/// Sends a step to the owner. A comparison loads a segment only if it may have a tail, or may not be continued.
#[boxed]
pub(crate) async fn ask(
    shared: &SharedContext,
    id: SegmentId,
    call: TailCall,
) -> Result<TailReply, Refusal> {
    if let Some(Step::Compare(theirs)) = &call.step {
        let segments = [wanted_state(id)];
        let closed = shared.ownership.managed().export_closed(&segments, true, usize::MAX).await;
        if let Some(state) = closed.ok().and_then(|mut all| all.pop()?) {
            let own = outline(state).await?;
            if is_prefix(&own, theirs) {
                return Ok(TailReply { from: own.end, end: own.end, ..TailReply::default() });
            }
        }
    }
    relay::ask(shared, id, call).await
}

/// The facts that a comparison needs from a state, which must have its cursors.
#[boxed]
pub(crate) async fn outline(state: SegmentState) -> Result<Compare, Refusal> {
    if state.is_deleted || state.role.is_none() {
        return Ok(Compare::default());
    }
    let starts = starts_of_state(state.cursors).await;
    let (first_offset, log_start) = starts.map_err(|error| storage_errors::of_state(&error))?;
    Ok(Compare { role: state.role, first_offset, log_start, end: state.end })
}

/// Whether a log ends no later than the other's next cut, and has deleted no more than the other.
fn is_prefix(own: &Compare, theirs: &Compare) -> bool {
    let mut others = theirs.role.iter().flat_map(cuts);
    own.role.iter().flat_map(cuts).all(|cut| others.next() == Some(cut))
        && others.next().is_some_and(|cut| own.end <= cut.offset)
        && own.first_offset <= theirs.first_offset.max(theirs.log_start)
        && own.log_start <= theirs.log_start
}

/// The next batches, the offset after them, and their part of the budgets for reads.
async fn read(
    shared: &SharedContext,
    segment: &Segment,
    from: u64,
) -> Result<(Vec<StoredBatch>, Offset, impl Send), Refusal> {
    let limits = SegmentReadLimits {
        bytes_max: STEP_BYTES as u64,
        messages_max: usize::MAX,
        memory: ReadMemory::Budget { copies: COPIES },
        missing: MissingOffsets::Fail,
        batches: BatchFilter::All,
    };
    let mut reader = SegmentReader::new(shared, segment, ReadSource::Uncopied, Offset(from));
    let read = reader.next(limits).await.map_err(|error| storage_errors::of_read(&error.into()))?;
    Ok((read.batches, reader.position(), (read.turn, read.permit)))
}

/// Carries out a step, which may be repeated.
///
/// # Errors
/// BUSY unless the log is final in the call's phase; others depend on the step.
#[boxed]
pub async fn serve(
    shared: &Arc<StandbyService>,
    id: SegmentId,
    call: &TailCall,
) -> Result<TailReply, Refusal> {
    let segment = shared.core.ownership.segment_in_phase(id, call.phase).await?;
    let ledger = segment.ledger();
    let not_now = |why: String| {
        Refusal::new(Reason::Busy, format!("topic {} cannot fail back yet: {why}", segment.topic()))
    };
    match call.step.as_ref().ok_or_else(|| Refusal::request("step is missing"))? {
        Step::Compare(theirs) => return Ok(compare(&segment, theirs)),
        Step::Republish(topic) => {
            republish::step(shared, &segment, &TopicName::parse(topic)?).await?
        }
        _ if !segment.is_standby() || ledger.role().phase != call.phase => {
            return Err(not_now("its role has changed".to_owned()));
        }
        _ if !ledger.unresolved_transactions().is_empty() => {
            return Err(not_now("a transaction is open".to_owned()));
        }
        Step::Save(request) => return save::step(shared, &segment, *request).await,
        Step::Adopt(theirs) => {
            ledger.adopt_cuts(theirs).await.map_err(|error| not_now(error.to_string()))?
        }
    }
    Ok(TailReply::default())
}

/// Unless a cut says where the two logs part, all of this one is its tail.
fn compare(segment: &Segment, theirs: &Compare) -> TailReply {
    let (ledger, end) = (segment.ledger(), segment.ledger().next_offset().0);
    let role = theirs.role.as_ref().filter(|role| cuts(role).next().is_some());
    let (from, cannot_continue) = match role.map(|role| (role, ledger.tail_from(role))) {
        Some((_, None)) if end <= theirs.end => (end, String::new()),
        Some((role, Some(cut))) => match ledger.can_continue(role) {
            Err(why) => (cut.0, why.to_string()),
            Ok(()) if lacks_messages(segment, theirs, cut.0) => {
                (cut.0, "it has deleted messages that the other cluster still has".to_owned())
            }
            Ok(()) => (cut.0, String::new()),
        },
        _ => (0, "the other cluster has no copy of it".to_owned()),
    };
    let skipped =
        cuts(ledger.role()).map(|cut| cut.next_offset.saturating_sub(cut.offset.max(from)));
    let offsets = end.saturating_sub(from).saturating_sub(skipped.sum());
    TailReply { from, end, offsets, cannot_continue }
}

/// A copy grows only at its end, so it would never get them.
fn lacks_messages(segment: &Segment, theirs: &Compare, cut: u64) -> bool {
    let (first, log_start) = (segment.ledger().first_offset().0, segment.ledger().log_start().0);
    theirs.first_offset.max(theirs.log_start) < first.min(cut)
        || theirs.log_start < log_start.min(cut)
        // The registry's snapshot is in its tail.
        || (segment.topic().is_of_schemas() && first > cut)
}

#[cfg(test)]
mod tests {
    use geminga_proto::storage::v1::{SegmentRole, segment_role::Cut};

    use super::*;

    #[test]
    fn only_a_log_that_is_whole_up_to_the_next_cut_needs_no_owner() {
        let log = |end: u64, cut_at: &[u64]| {
            let cut = |at: &u64| Cut { term: *at, offset: *at, next_offset: at + 10 };
            let role = SegmentRole { cuts: cut_at.iter().map(cut).collect(), ..Default::default() };
            Compare { role: Some(role), end, ..Compare::default() }
        };
        let theirs = log(40, &[3, 20]);
        for (own, expected) in [
            (Compare::default(), true),
            (log(3, &[]), true),
            (log(20, &[3]), true),
            (log(4, &[]), false),
            (log(21, &[3]), false),
            (log(12, &[2]), false),
            (Compare { first_offset: 1, ..log(3, &[]) }, false),
            (Compare { log_start: 1, ..log(3, &[]) }, false),
        ] {
            assert_eq!(is_prefix(&own, &theirs), expected, "{own:?}");
            assert!(!is_prefix(&own, &Compare::default()));
        }
    }
}
