//! The steps of a fail-back at the owners of segments (SB9). A *tail* is the part of a log that the promoted cluster never got.
//!
//! ```text
//! compare ─► save: NAMESPACE/TOPIC and its hidden topics ─► NAMESPACE-tail/TOPIC ─► adopt the other's cuts
//!                  NAMESPACE/TOPIC ◄─ republish, once it is writable ◄─┘
//! ```

mod republish;
mod save;

use geminga_managed_ledger::list::cuts;
use geminga_proto::{
    ids::SegmentId,
    internal::v1::{
        TailCall, TailReply,
        tail_call::{Compare, Step},
    },
    names::TopicName,
    reason::Reason,
    v1::OffsetRange,
};
use geminga_runtime::boxed;

pub(crate) use self::save::keeps_tails;
use crate::{context::SharedContext, errors::Refusal, ownership::Segment};

/// The size of a read, and of a batch with several messages.
const STEP_BYTES: usize = 1 << 20;
/// Covers the offsets of any topic of saved messages.
pub(crate) const ALL_SAVED: OffsetRange = OffsetRange { first: 0, last: 1 << 48 };

/// Carries out a step, which may be repeated.
///
/// # Errors
/// BUSY unless the log is final in the call's phase; others depend on the step.
#[boxed]
pub(crate) async fn serve(
    shared: &SharedContext,
    id: SegmentId,
    call: &TailCall,
) -> Result<TailReply, Refusal> {
    let segment = shared.ownership.segment_in_phase(id, call.phase).await?;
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
        Step::Save(asked) => return save::step(shared, &segment, *asked).await,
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
