//! Cuts between processes, as TCP shows them. No connection opens across a cut. Bytes that are sent during one arrive in order after
//! it, at the next retransmission, even if their sender has hung up.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, split},
    sync::Notify,
    time::{Instant, sleep_until},
};

use crate::harness::{coverage::Seen, history::History, network::TimedRandom};

/// A connection goes on at most this long after a cut, and at most as long as the cut has lasted.
const RETRANSMISSION_MS_MAX: u64 = 8_000;

/// One direction between two processes: the sender and the receiver.
pub(super) type Way = (u64, u64);

#[derive(Debug)]
pub(super) struct Cuts {
    random: TimedRandom,
    history: History,
    /// The start and the end of each way's last cut.
    times: Mutex<BTreeMap<Way, (Instant, Option<Instant>)>>,
    healed: Notify,
}

/// One direction of a connection.
#[derive(Clone, Debug)]
pub(super) struct Line {
    cuts: Arc<Cuts>,
    pub(super) way: Way,
    opened: Instant,
    retransmission: Duration,
}

impl Cuts {
    pub(super) fn new(random: TimedRandom, history: History) -> Arc<Self> {
        Arc::new(Self { random, history, times: Mutex::default(), healed: Notify::new() })
    }

    fn times(&self) -> MutexGuard<'_, BTreeMap<Way, (Instant, Option<Instant>)>> {
        self.times.lock().expect("no panic in here")
    }

    pub(super) fn cut(&self, ways: impl IntoIterator<Item = Way>) {
        self.times().extend(ways.into_iter().map(|way| (way, (Instant::now(), None))));
    }

    pub(super) fn heal(&self) {
        for (_, end) in self.times().values_mut() {
            end.get_or_insert_with(Instant::now);
        }
        self.healed.notify_waiters();
    }

    pub(super) fn is_cut(&self, way: Way) -> bool {
        self.times().get(&way).is_some_and(|(_, end)| end.is_none())
    }

    /// Waits until both directions pass.
    pub(super) async fn handshake(&self, (from, to): Way) {
        loop {
            let healed = self.healed.notified();
            if !self.is_cut((from, to)) && !self.is_cut((to, from)) {
                return;
            }
            healed.await;
        }
    }

    pub(super) fn open(self: &Arc<Self>, way: Way) -> Line {
        let retransmission = self.random.now(way).below(RETRANSMISSION_MS_MAX);
        let retransmission = Duration::from_millis(retransmission);
        Line { cuts: Arc::clone(self), way, opened: Instant::now(), retransmission }
    }
}

impl Line {
    pub(super) fn back(&self) -> Self {
        Self { way: (self.way.1, self.way.0), ..self.clone() }
    }

    /// Waits until bytes that are sent now arrive. Returns whether they were held up.
    pub(super) async fn pass(&self) -> bool {
        let sent = Instant::now();
        loop {
            let healed = self.cuts.healed.notified();
            let last = self.cuts.times().get(&self.way).copied();
            let arrival = match last {
                Some((_, None)) => {
                    healed.await;
                    continue;
                }
                Some((start, Some(end))) if self.opened < end => {
                    end + self.retransmission.min(end - start)
                }
                _ => sent,
            };
            if arrival <= Instant::now() {
                return self.cuts.history.saw_if(sent < Instant::now(), Seen::HeldByCut);
            }
            sleep_until(arrival).await;
        }
    }

    /// Carries bytes in both directions, until both ends have closed.
    pub(super) async fn carry(self, client: DuplexStream, server: DuplexStream) {
        let ((requests, to_client), (answers, to_server)) = (split(client), split(server));
        let back = self.back();
        futures::future::join(self.copy(requests, to_server), back.copy(answers, to_client)).await;
    }

    async fn copy(&self, mut from: ReadHalf<DuplexStream>, mut to: WriteHalf<DuplexStream>) {
        let mut bytes = vec![0; 1 << 12];
        loop {
            let count = from.read(&mut bytes).await.unwrap_or(0);
            self.pass().await;
            if count == 0 || to.write_all(&bytes[..count]).await.is_err() {
                return drop(to.shutdown().await);
            }
        }
    }
}
