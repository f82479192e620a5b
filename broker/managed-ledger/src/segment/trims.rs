//! Trims remove the oldest ledgers from the list, after the snapshot that a load would start from has been read back.

use std::sync::Arc;

use futures::FutureExt;
use geminga_ledger::{LedgerWriter, bookie_rpc::EntryRange, entry::Entry};
use geminga_proto::ids::{EntryId, LedgerId};

use super::{
    changes::Job,
    jobs::Done,
    offload::{OldLedgersChanged, Step},
    owner::Owner,
};
use crate::{
    change::ChangeError,
    cursor_log::Fold,
    list::{Counts, LEDGERS_PER_CHANGE, Log},
    policy_keys::PolicyKeys,
};

/// The reason given when a trim is cancelled while it is still reading.
pub(super) const PREEMPTED: &str = "a more urgent change of the list waits";

impl Owner {
    /// Reads back the snapshot in the open cursor log up to its `last` entry, then deletes the ledgers before it (C4).
    pub(super) fn trim_cursor_log(&mut self, writer: LedgerWriter, last: EntryId) -> Job {
        let preempt = self.changes.preemptible();
        let (changer, current) = (self.changer(), self.changes.current());
        let shared = Arc::clone(&self.shared);
        async move {
            let range = EntryRange { first: EntryId(0), last };
            let read = shared.view.read_back(&writer, range);
            let Some(read) = preempt.run_until_cancelled(read).await else {
                return Done::Trimmed(Err(not_now(PREEMPTED)), None);
            };
            if fold(&read.unwrap_or_default()).is_none_or(|fold| fold.complete() == 0) {
                return Done::Trimmed(Err(not_now("the snapshot cannot be read back")), None);
            }
            let listed = current.list.cursor_log.iter().map(|listed| listed.id);
            let superseded: Vec<LedgerId> =
                listed.filter(|id| *id != writer.id()).take(LEDGERS_PER_CHANGE).collect();
            Done::Trimmed(changer.drop_cursor_ledgers(current, &superseded, Vec::new()).await, None)
        }
        .boxed()
    }

    /// An empty ledger takes the place of the last one, which can be trimmed then (M3).
    pub(super) fn follow_last(&self) -> Job {
        let (changer, current, log) = (self.changer(), self.changes.current(), Log::Data);
        async move {
            let (current, writer) = match changer.open_empty(current).await {
                Ok(opened) => opened,
                failed => return Done::Opened(log, failed),
            };
            match writer.seal().await {
                Ok(sealed) => Done::Closed(
                    log,
                    changer.close(current, log, sealed, Counts::default(), false).await,
                ),
                sealed => Done::Sealed { log, open_next: false, sealed },
            }
        }
        .boxed()
    }

    /// Deletes the first `count` data ledgers (M3). They count as deleted from now until the change finishes.
    pub(super) fn trim_data(&mut self, count: usize, planned_by: PolicyKeys) -> Job {
        let preempt = self.changes.preemptible();
        let end = self.changes.list().data[count - 1].end();
        self.shared.view.set_floor(end);
        let (changer, current) = (self.changer(), self.changes.current());
        let (shared, state_at) = (Arc::clone(&self.shared), self.replay.at());
        let open_log = self.settling.lane.writer().cloned();
        async move {
            let trimmed =
                |result| Done::OldLedgers(OldLedgersChanged { step: Step::Trim(count), result });
            // The state from which a load would replay must be readable before older entries are deleted (C4).
            if let Some((ledger, range)) = state_at {
                let listed = current.list.cursor_log.iter().find(|listed| listed.id == ledger);
                let read = async {
                    match (open_log.filter(|writer| writer.id() == ledger), listed) {
                        (Some(writer), _) => shared.view.read_back(&writer, range).await,
                        (None, Some(listed)) => shared.view.read_back_closed(listed, range).await,
                        (None, None) => Ok(Vec::new()),
                    }
                };
                let Some(read) = preempt.run_until_cancelled(read).await else {
                    return trimmed(Err(not_now(PREEMPTED)));
                };
                let entries = read.unwrap_or_default();
                if entries.is_empty() || fold(&entries).is_none() {
                    return trimmed(Err(not_now("the deduplication snapshot cannot be read back")));
                }
            }
            let check = preempt.run_until_cancelled(planned_by.check(&shared.resources.store));
            if let Err(why) = check.await.unwrap_or_else(|| Err(PREEMPTED.to_owned())) {
                return trimmed(Err(ChangeError::NotNow(why)));
            }
            trimmed(changer.trim(current, count).await)
        }
        .boxed()
    }
}

fn not_now(why: &str) -> ChangeError {
    ChangeError::NotNow(why.to_owned())
}

/// The state in these entries of the cursor log; none if one of them cannot be decoded.
fn fold(entries: &[Entry]) -> Option<Fold> {
    let mut fold = Fold::default();
    let whole = entries.iter().all(|entry| fold.apply(&entry.payload.to_bytes()).is_ok());
    whole.then_some(fold)
}
