//! The state that a connection keeps between its Fetches, with or without a fetch session (KIP-227). A session ends with its
//! connection: clients begin a new one after they reconnect.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    sync::Arc,
    task::{Poll, Waker},
    time::Duration,
};

use geminga_core::{ByteCharge, SegmentRedirects};
use geminga_kafka_protocol::{Code, messages::FetchRequest};
use geminga_proto::ids::SegmentId;
use geminga_runtime::metrics::Counted;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use super::{
    partitions::{Key, Partitions},
    waits::Waits,
};
use crate::client::Client;

/// The epochs of a full request that asks for a new session, and for none.
const NEW_SESSION: i32 = 0;
const NO_SESSION: i32 = -1;
/// All waits end this often. So a client that has stopped keeps no segment loaded, and the owners of idle partitions see the others.
const REFRESH_EVERY: Duration = Duration::from_secs(20);
/// A client that returns from a follower sooner is served here, since it may not reach the follower.
const REDIRECT_EVERY: Duration = Duration::from_secs(120);
const REDIRECT_BYTES: usize = 64;

pub(crate) type Slot = Arc<Mutex<FetchState>>;

#[derive(Default)]
pub(crate) struct FetchState {
    pub(super) partitions: Partitions,
    pub(super) to_owners: SegmentRedirects,
    waits: Waits,
    /// The epoch of the session's next request.
    session: Option<(i32, Counted)>,
    last_session_id: i32,
    redirected: BTreeMap<SegmentId, Instant>,
    charge: ByteCharge,
    /// The partitions outlast the Fetch.
    is_kept: bool,
    has_timer: bool,
}

pub(super) fn is_full(request: &FetchRequest) -> bool {
    matches!(request.session_epoch, NEW_SESSION | NO_SESSION)
}

impl FetchState {
    /// Applies a request. Returns the id of its session, or 0.
    pub(super) fn begin(&mut self, client: &Client, request: &FetchRequest) -> Result<i32, Code> {
        let (metrics, is_full) = (&client.kafka.metrics, is_full(request));
        match self.session.as_mut().filter(|_| request.session_id == self.last_session_id) {
            _ if is_full => {}
            None => return Err(Code::FETCH_SESSION_ID_NOT_FOUND),
            Some((epoch, _)) if *epoch == request.session_epoch => {
                *epoch = epoch.checked_add(1).unwrap_or(1)
            }
            Some(_) => return Err(Code::INVALID_FETCH_SESSION_EPOCH),
        }
        for key in self.partitions.update(request, is_full) {
            self.waits.remove(&key);
        }
        let bytes = self.partitions.bytes() + self.redirected.len() * REDIRECT_BYTES;
        self.is_kept = !client.session.is_relayed()
            && client.session.charge_optional(&mut self.charge, bytes as u64);
        if is_full || !self.is_kept {
            self.session = None;
        }
        if !self.is_kept && request.session_epoch != NO_SESSION {
            metrics.fetch_sessions_refused.inc();
        } else if request.session_epoch == NEW_SESSION {
            self.last_session_id = self.last_session_id.checked_add(1).unwrap_or(1);
            self.session = Some((1, Counted::new(&metrics.fetch_sessions)));
        }
        // A wake-up may still be on its way, and this request cannot wait for it.
        if is_full && (request.max_wait_ms <= 0 || request.min_bytes <= 0) {
            self.partitions.wake_all();
        }
        self.take_woken();
        Ok(self.session.as_ref().map_or(0, |_| self.last_session_id))
    }

    /// Called when the response is complete.
    pub(super) fn finish(&mut self, client: &Client) {
        if !self.is_kept {
            self.partitions = Partitions::default();
            self.refresh();
            self.charge.resize((self.redirected.len() * REDIRECT_BYTES) as u64);
        } else if !std::mem::replace(&mut self.has_timer, true) {
            let slot = Arc::downgrade(&client.fetches);
            let timer = async move {
                sleep(REFRESH_EVERY).await;
                let Some(slot) = slot.upgrade() else { return };
                let mut state = slot.lock().await;
                state.has_timer = false;
                state.refresh();
            };
            client.kafka.core.spawn("kafka fetch refresh", Box::pin(timer));
        }
    }

    fn refresh(&mut self) {
        self.waits = Waits::default();
        self.partitions.wake_all();
        self.redirected.retain(|_, at| at.elapsed() < REDIRECT_EVERY);
    }

    /// True, unless the client was sent to this segment's follower lately.
    pub(super) fn try_redirect(&mut self, id: SegmentId) -> bool {
        let is_due = self.redirected.get(&id).is_none_or(|at| at.elapsed() >= REDIRECT_EVERY);
        self.redirected.extend(is_due.then(|| (id, Instant::now())));
        is_due
    }

    /// The partition is due when `wait` resolves. It replaces any earlier wait.
    pub(super) fn wake_after(
        &mut self,
        key: &Key,
        wait: impl Future<Output = ()> + Send + 'static,
    ) {
        self.waits.set(key, wait);
    }

    /// Resolves when a partition is due. Cancel-safe.
    pub(super) async fn woken(&mut self) {
        let waits = &mut self.waits;
        let key =
            poll_fn(|context| waits.next_ended(context.waker()).map_or(Poll::Pending, Poll::Ready))
                .await;
        self.partitions.wake(key);
        self.take_woken();
    }

    fn take_woken(&mut self) {
        while let Some(key) = self.waits.next_ended(Waker::noop()) {
            self.partitions.wake(key);
        }
    }
}
