//! The owner task: applies commands in memory, makes them durable in groups, and then answers.

use std::{sync::Arc, time::Duration};

use geminga_runtime::io::Io;
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{Answer, Command, Owner, StoreView, disk::EmbeddedDisk};
use crate::{Compare, Key, Op, StoreError, state::State};

/// Commands of one group.
const GROUP_MAX: usize = 64;

/// The owner of the state.
pub(super) struct Worker {
    pub(super) shared: Arc<StoreView>,
    pub(super) disk: Arc<EmbeddedDisk>,
    pub(super) io: Io,
    pub(super) state: State,
    pub(super) start: Instant,
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.shared.visible.write().keys = None;
        self.shared.owner.send_replace(Owner::Ended);
    }
}

/// An answer that waits until everything before it is durable; called with whether it is.
type Held = Box<dyn FnOnce(bool) + Send>;

impl Worker {
    pub(super) async fn run(
        mut self,
        mut queue: mpsc::Receiver<Command>,
        shutdown: CancellationToken,
    ) {
        let mut group = Vec::with_capacity(GROUP_MAX);
        let mut closing = None;
        while closing.is_none() {
            let deadline = self.state.next_deadline().map(|deadline| self.start + deadline);
            let lease_due = async {
                match deadline {
                    Some(deadline) => tokio::time::sleep_until(deadline).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                () = lease_due => {}
                received = queue.recv_many(&mut group, GROUP_MAX) => if received == 0 { break },
            }
            let keys = keys_of(&group);
            if let Err(error) = self.load(&keys) {
                tracing::error!(%error, "embedded metadata store failed and ends");
                break;
            }
            let now = self.start.elapsed();
            self.state.expire(now);
            let mut held = Vec::with_capacity(group.len());
            for command in group.drain(..) {
                match command {
                    Command::Close(answer) => closing = Some(answer),
                    command => held.push(self.carry_out(command, now)),
                }
            }
            let durable = self.make_durable().await;
            self.unload(&keys);
            for answer in held {
                answer(durable);
            }
            if !durable {
                break;
            }
        }
        let Self { disk, io, .. } = &self;
        let (disk, io) = (Arc::clone(disk), io.clone());
        drop(self);
        io.run(move || drop(disk)).await;
        if let Some(answer) = closing {
            drop(answer.send(Ok(())));
        }
    }

    /// Only between groups: the disk must have every change of the state.
    fn load(&mut self, keys: &[Key]) -> Result<(), StoreError> {
        let (_, found) = self.shared.visible.read().get_many(keys)?;
        found.into_iter().flatten().for_each(|found| self.state.data_mut().load(found));
        Ok(())
    }

    /// The state serves no watch, so it needs no history either.
    fn unload(&mut self, keys: &[Key]) {
        let data = self.state.data_mut();
        keys.iter().for_each(|key| data.unload(key));
        data.compact(data.revision());
    }

    fn carry_out(&mut self, command: Command, now: Duration) -> Held {
        match command {
            Command::Txn(txn, answer) => hold(self.state.txn(&txn), answer),
            Command::Grant(ttl, answer) => hold(Ok(self.state.grant(now, ttl)), answer),
            Command::KeepAlive(lease, answer) => hold(self.state.keep_alive(now, lease), answer),
            Command::Revoke(lease, answer) | Command::Expire(lease, answer) => {
                hold(self.state.revoke(lease), answer)
            }
            Command::Compact(revision, answer) => {
                // Revisions that are not visible yet cannot be compacted. The files follow with the next commit.
                self.shared.visible.write().history.compact(revision);
                hold(Ok(()), answer)
            }
            Command::Close(_) => unreachable!("the loop keeps it"),
        }
    }

    /// Makes durable, then visible, what happened since the last call. False: the disk failed.
    async fn make_durable(&mut self) -> bool {
        let fresh = self.state.take_fresh();
        if fresh.is_empty() {
            return true;
        }
        let compacted = self.shared.visible.read().history.compacted();
        let (disk, batch) = (Arc::clone(&self.disk), fresh.clone());
        let committed = self.io.run(move || disk.commit(&batch, compacted, None)).await;
        #[cfg(test)]
        let committed = if self.shared.disk_fails.load(std::sync::atomic::Ordering::SeqCst) {
            Err(redb::Error::PreviousIo)
        } else {
            committed
        };
        let keys = match committed {
            Ok(keys) => keys,
            Err(error) => {
                tracing::error!(%error, "embedded metadata store failed and ends");
                return false;
            }
        };
        let mut visible = self.shared.visible.write();
        visible.keys = Some(keys);
        for applied in fresh {
            visible.history.record(applied);
        }
        drop(visible);
        self.shared.owner.send_modify(|_| ());
        true
    }
}

/// The keys that a group's transactions compare or change.
fn keys_of(group: &[Command]) -> Vec<Key> {
    let mut keys = Vec::new();
    for command in group {
        if let Command::Txn(txn, _) = command {
            let compared = txn.compares.iter().map(Compare::key);
            keys.extend(compared.chain(txn.changes.iter().map(Op::key)).cloned());
        }
    }
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// Answers with the result once everything before it is durable. After a failed commit every outcome is unknown, even a conflict:
/// it was found against changes that may be lost.
fn hold<T: Send + 'static>(result: Result<T, StoreError>, answer: Answer<T>) -> Held {
    Box::new(move |durable| {
        let failed = || StoreError::Unknown("the embedded store's disk failed".to_owned());
        // The caller may have gone.
        drop(answer.send(if durable { result } else { Err(failed()) }));
    })
}
