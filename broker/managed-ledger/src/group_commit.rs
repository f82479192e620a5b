//! Group commit for the metadata requests of loads, of which a failover has thousands. The requests that arrive while one is in
//! flight are sent as one. If that does not succeed, each is repeated alone and gets its own outcome (MD3).

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use geminga_metadata::{
    Committed, Key, KeyValue, Op, Revision, SharedStore, StoreError, TXN_BYTES_MAX, TXN_OPS_MAX,
    Txn, TxnOutcome, commit,
};
use geminga_runtime::boxed;
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit, oneshot},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

/// The operations of one group. The store adds a few conditions of its own.
const OPS_MAX: usize = TXN_OPS_MAX - 8;
/// The longest wait for the request in flight, which may be lost.
const WAIT_MAX: Duration = Duration::from_millis(50);
/// The longest wait for a group's answer. Its leader may not be polled.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

type Found = Vec<Option<KeyValue>>;
/// A request, and the channel for its answer. If that closes, the caller sends the request alone.
type Member<Q, A> = (Q, oneshot::Sender<A>);

/// See the module's text.
#[derive(Debug)]
pub(crate) struct GroupCommit {
    store: SharedStore,
    reads: Groups<Vec<Key>, Found>,
    txns: Groups<Txn, Revision>,
}

#[derive(Debug)]
struct Groups<Q, A> {
    /// Its leader owns it, so the members of a cancelled leader go on alone.
    newest: Mutex<Weak<Mutex<Group<Q, A>>>>,
    in_flight: Semaphore,
}

#[derive(Debug)]
struct Group<Q, A> {
    members: Vec<Member<Q, A>>,
    /// None once the group is sent, so a read never gets an answer from before its call (MD2).
    free_ops: Option<usize>,
}

enum Role<'a, Q, A> {
    /// Sends its own request with these, and holds the permit meanwhile.
    Leader(Vec<Member<Q, A>>, Option<SemaphorePermit<'a>>),
    Member(Option<A>),
}

impl GroupCommit {
    pub(crate) fn new(store: SharedStore) -> Self {
        Self { store, reads: Groups::new(), txns: Groups::new() }
    }

    /// Reads a key, linearizably.
    pub(crate) async fn get(&self, key: &Key) -> Result<Option<KeyValue>, StoreError> {
        Ok(self.get_many(std::slice::from_ref(key)).await?.pop().flatten())
    }

    /// Reads keys at one revision, linearizably.
    #[boxed]
    pub(crate) async fn get_many(&self, keys: &[Key]) -> Result<Found, StoreError> {
        let mut role = self.reads.join(keys.to_vec(), keys.len()).await;
        let shared = match &mut role {
            Role::Member(answer) => answer.take(),
            Role::Leader(members, _) if members.is_empty() => None,
            Role::Leader(members, _permit) => self.read_all(keys, std::mem::take(members)).await,
        };
        match shared {
            Some(found) => Ok(found),
            None => self.store.get_many(keys).await.map(|(_, found)| found),
        }
    }

    async fn read_all(&self, own: &[Key], members: Vec<Member<Vec<Key>, Found>>) -> Option<Found> {
        let all: Vec<Key> = members.iter().flat_map(|(keys, _)| keys).chain(own).cloned().collect();
        let mut found = self.store.get_many(&all).await.ok()?.1.into_iter();
        for (keys, answer) in members {
            let _may_have_left = answer.send(found.by_ref().take(keys.len()).collect());
        }
        Some(found.collect())
    }

    /// As [`commit`], but `Refused` too may follow an attempt that has committed, or may still.
    #[boxed]
    pub(crate) async fn commit(&self, txn: &Txn, cancel: &CancellationToken) -> Committed {
        let mut role = self.txns.join(txn.clone(), ops_of(txn)).await;
        let shared = match &mut role {
            Role::Member(answer) => answer.take(),
            Role::Leader(members, _) if members.is_empty() => None,
            Role::Leader(members, _permit) => {
                let all = self.commit_all(txn.clone(), std::mem::take(members));
                cancel.run_until_cancelled(all).await.flatten()
            }
        };
        match shared {
            Some(revision) => Committed::Done(revision),
            None => commit(&self.store, txn, cancel).await,
        }
    }

    async fn commit_all(&self, own: Txn, members: Vec<Member<Txn, Revision>>) -> Option<Revision> {
        let (txns, answers): (Vec<_>, Vec<_>) = members.into_iter().unzip();
        let all = txns.into_iter().fold(own, Txn::and);
        let Ok(TxnOutcome::Done(revision)) = self.store.txn(all).await else { return None };
        for answer in answers {
            let _may_have_left = answer.send(revision);
        }
        Some(revision)
    }
}

impl<Q, A> Groups<Q, A> {
    fn new() -> Self {
        Self { newest: Mutex::new(Weak::new()), in_flight: Semaphore::new(1) }
    }

    async fn join(&self, request: Q, ops: usize) -> Role<'_, Q, A> {
        let (answer, answered) = oneshot::channel();
        let Some(group) = self.join_or_open((request, answer), ops) else {
            return Role::Member(
                timeout(ANSWER_WAIT_MAX, answered).await.ok().and_then(Result::ok),
            );
        };
        let permit = timeout(WAIT_MAX, self.in_flight.acquire()).await.ok().and_then(Result::ok);
        let mut group = group.lock();
        group.free_ops = None;
        group.members.retain(|(_, answer)| !answer.is_closed());
        Role::Leader(std::mem::take(&mut group.members), permit)
    }

    /// Returns a new group if the newest one is full or was sent.
    fn join_or_open(&self, member: Member<Q, A>, ops: usize) -> Option<Arc<Mutex<Group<Q, A>>>> {
        let mut newest = self.newest.lock();
        if let Some(group) = newest.upgrade() {
            let mut group = group.lock();
            group.free_ops = group.free_ops.and_then(|free| free.checked_sub(ops));
            if group.free_ops.is_some() {
                group.members.push(member);
                return None;
            }
        }
        let group = Group { members: Vec::new(), free_ops: OPS_MAX.checked_sub(ops) };
        let group = Arc::new(Mutex::new(group));
        *newest = Arc::downgrade(&group);
        Some(group)
    }
}

/// The part of a group that a transaction fills. Large values count as several operations.
fn ops_of(txn: &Txn) -> usize {
    let bytes = txn.changes.iter().map(|change| match change {
        Op::Put { value, .. } => value.len(),
        Op::Delete(_) => 0,
    });
    let by_size = bytes.sum::<usize>().div_ceil(TXN_BYTES_MAX / TXN_OPS_MAX);
    txn.compares.len().max(txn.changes.len()).max(by_size)
}
