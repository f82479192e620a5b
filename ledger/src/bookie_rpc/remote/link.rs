//! The callers' side of one connection. Under its lock they only append to a list, which the connection's task takes whole.

use std::{
    fmt,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker},
    thread::ThreadId,
};

use geminga_proto::ids::Incarnation;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    RemoteParts,
    calls::{Waiter, charge},
    connection::{Connection, FLUSH_BYTES},
};
use crate::bookie_rpc::{Unknown, wire::Request};

/// The parts that all connections to one bookie share.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) incarnation: Incarnation,
    pub(super) shared: Arc<RemoteParts>,
    /// The charges of its unanswered requests.
    pub(super) bytes: AtomicUsize,
    /// The frames with answers so far.
    pub(super) answers: AtomicU64,
}

impl Peer {
    /// Charges a request if it fits. Adds fill at most 15/16 of the capacity, because a backlog of adds must not keep out the
    /// fences and reads of a recovery.
    fn admit(&self, request: &Request) -> bool {
        let (bytes, bytes_max) = (charge(request), self.shared.config.bytes_max);
        let limit = bytes_max - if matches!(request, Request::Add(_)) { bytes_max / 16 } else { 0 };
        let add = |held: usize| (held == 0 || held + bytes <= limit).then_some(held + bytes);
        self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
    }
}

/// One ordered stream to a bookie, which outlives its connections.
pub(super) struct Link {
    pub(super) peer: Arc<Peer>,
    pub(super) state: Mutex<LinkState>,
}

#[derive(Default)]
pub(super) struct LinkState {
    pub(super) submitted: Vec<(Request, Waiter)>,
    /// The connection's task.
    pub(super) waker: Option<Waker>,
    /// Since that task went to sleep: the charges of the requests, and the thread that submitted the last one.
    gathered_bytes: usize,
    last_sender: Option<ThreadId>,
    /// A task owns the connection, or is about to open it.
    pub(super) connected: bool,
    /// No connection is attempted before this time.
    pub(super) retry_at: Option<Instant>,
    pub(super) failures: u32,
}

impl Link {
    /// Enqueues a request, or answers it with the reason for refusing it.
    pub(super) fn send(self: &Arc<Self>, request: Request, waiter: Waiter) {
        let (shared, thread) = (&self.peer.shared, std::thread::current().id());
        let mut state = self.state.lock();
        if !state.connected && state.retry_at.is_some_and(|at| Instant::now() < at) {
            return waiter.tell_unknown(Unknown::Disconnected);
        }
        if !self.peer.admit(&request) {
            shared.metrics.busy.inc();
            return waiter.tell_unknown(Unknown::Busy);
        }
        state.gathered_bytes = state.gathered_bytes.saturating_add(charge(&request));
        state.submitted.push((request, waiter));
        let was_connected = std::mem::replace(&mut state.connected, true);
        // Each thread wakes the task for its own requests, so none waits for another thread's work. A full frame waits for nothing.
        let is_full = state.gathered_bytes >= FLUSH_BYTES;
        let is_first = state.last_sender.replace(thread) != Some(thread);
        let waker = match (is_full, is_first) {
            (true, _) => state.waker.take(),
            (false, true) => state.waker.clone(),
            (false, false) => None,
        };
        drop(state);
        if !was_connected {
            shared.tasks.spawn("bookie connection", Connection::new(Arc::clone(self)).run());
        } else if let Some(waker) = waker {
            if is_full { waker.wake() } else { wake_after_ready_tasks(&waker) }
        }
    }

    /// Ready while requests are submitted.
    pub(super) fn poll_submitted(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if !state.submitted.is_empty() {
            return Poll::Ready(());
        }
        state.gathered_bytes = 0;
        state.last_sender = None;
        if !state.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            state.waker = Some(context.waker().clone());
        }
        Poll::Pending
    }
}

/// Yields on behalf of another task, which is thereby woken when this thread next polls for I/O. The requests of the current task
/// and of other ready ones so share a frame, and none waits for a timer. A plain wake-up would start another thread at the first.
fn wake_after_ready_tasks(waker: &Waker) {
    let _pending = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(waker));
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Link").field("incarnation", &self.peer.incarnation).finish_non_exhaustive()
    }
}
