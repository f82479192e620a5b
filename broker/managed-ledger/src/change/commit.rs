//! Commits a list change as one transaction, repeats it if answers are lost (MD3), and resolves conflicts (M1).

use geminga_ledger::{CloseVerdict, LedgerWriter, NewLedger, Sealed, judge_close};
use geminga_metadata::{Committed, Compare, Key, KeyValue, Op, Revision, Txn, commit, keys};
use geminga_proto::ids::LedgerId;
use geminga_runtime::{backoff::Backoff, boxed};

use super::{ChangeError, Changer, Current, lists, not_now};
use crate::list::List;

const TRIES_MAX: u32 = 16;

enum Concluded {
    Done(Revision),
    /// A condition failed, but the list is as it was read.
    ListUnmoved,
}

impl Changer {
    /// One transaction {Open -> Closed; the next ledger, if any; list}, rebuilt as long as only a replicator changes the key.
    /// `lost` gives the error for a ledger that another node closed.
    pub(super) async fn commit_close(
        &self,
        read_at: Revision,
        list: List,
        mut sealed: Sealed,
        next: Option<NewLedger>,
        lost: fn(LedgerId) -> ChangeError,
    ) -> Result<(Current, Option<LedgerWriter>), ChangeError> {
        let value = encode(&list)?;
        let shows = |stored: &List| {
            next.as_ref().map_or_else(|| *stored == list, |new| lists(stored, new.id))
        };
        let mut close_txn = sealed.txn.clone();
        for _ in 0..TRIES_MAX {
            let mut txn = Txn::new()
                .when(Compare::ModRevision(self.list_key(), read_at))
                .then(Op::put(self.list_key(), value.clone()))
                .and(close_txn.clone());
            if let Some(new) = &next {
                txn = txn.and(new.txn.clone());
            }
            match self.conclude(&txn, read_at, &list, &shows).await? {
                Concluded::Done(revision) => {
                    let writer =
                        next.map(|new: NewLedger| self.resources.client.writer_of(new, revision));
                    return Ok((Current { list, revision }, writer));
                }
                Concluded::ListUnmoved => {
                    // Only the ledger's key moved: the replicator changed it, or the ledger is not ours any more.
                    let found = self.get(&keys::ledger(sealed.id)).await?;
                    match judge_close(found.as_ref(), &sealed) {
                        CloseVerdict::Ours | CloseVerdict::SameEnd => close_txn = Txn::new(),
                        CloseVerdict::Rebuild(again) => {
                            sealed = *again;
                            close_txn = sealed.txn.clone();
                        }
                        CloseVerdict::Lost => return Err(lost(sealed.id)),
                    }
                }
            }
        }
        Err(ChangeError::Fenced("the ledger's metadata keeps changing".to_owned()))
    }

    /// One transaction {list; more}, with which only another owner can conflict.
    pub(super) async fn commit_list(
        &self,
        read_at: Revision,
        list: &List,
        more: Txn,
        shows: impl Fn(&List) -> bool,
    ) -> Result<Revision, ChangeError> {
        let txn = Txn::new()
            .when(Compare::ModRevision(self.list_key(), read_at))
            .then(Op::put(self.list_key(), encode(list)?))
            .and(more);
        match self.conclude(&txn, read_at, list, &shows).await? {
            Concluded::Done(revision) => Ok(revision),
            Concluded::ListUnmoved => {
                Err(ChangeError::NotNow("a ledger's metadata moved meanwhile".to_owned()))
            }
        }
    }

    /// Drives a transaction that writes `written` to a result (MD3), and interprets a conflict (M1). A list that shows the change
    /// is this owner's only if it has this owner's epoch, because a later owner's list still names the ledgers that this one
    /// opened.
    async fn conclude(
        &self,
        txn: &Txn,
        read_at: Revision,
        written: &List,
        shows: &impl Fn(&List) -> bool,
    ) -> Result<Concluded, ChangeError> {
        let ours = |stored: &List| {
            (stored.epoch, stored.epoch_nonce) == (written.epoch, written.epoch_nonce)
                && shows(stored)
        };
        match commit(&self.resources.store, txn, &self.resources.tasks.token()).await {
            Committed::Done(revision) => Ok(Concluded::Done(revision)),
            Committed::Conflict { .. } => {
                let now = self.get(&self.list_key()).await?;
                match now {
                    Some(now) if now.mod_revision == read_at => Ok(Concluded::ListUnmoved),
                    Some(now) if List::decode(&now.value).is_ok_and(|list| ours(&list)) => {
                        Ok(Concluded::Done(now.mod_revision))
                    }
                    _ => Err(ChangeError::Fenced(
                        "another owner changed the segment's list".to_owned(),
                    )),
                }
            }
            Committed::Undecided => Err(ChangeError::Fenced(
                "stopped while the outcome of a change was unknown".to_owned(),
            )),
            // The change may commit late, among others that do not know of it. The next load of the segment reads the stored state.
            Committed::Doubtful(error) => Err(ChangeError::Fenced(error.to_string())),
            Committed::Refused(error) => Err(ChangeError::NotNow(error.to_string())),
        }
    }

    /// Reads until the store answers, because without an answer the outcome of the change is unknown (M1).
    #[boxed]
    async fn get(&self, key: &Key) -> Result<Option<KeyValue>, ChangeError> {
        let cancel = self.resources.tasks.token();
        let mut backoff = Backoff::from_millis(10, 1_000);
        loop {
            match self.resources.store.get(key).await {
                Ok((_, found)) => return Ok(found),
                Err(error) => {
                    tracing::debug!(%error, "waiting for the metadata store");
                    tokio::select! {
                        biased;
                        () = cancel.cancelled() => return Err(ChangeError::Fenced("stopped".to_owned())),
                        () = tokio::time::sleep(backoff.next_pause()) => {}
                    }
                }
            }
        }
    }
}

fn encode(list: &List) -> Result<Vec<u8>, ChangeError> {
    list.encode().map_err(not_now)
}
