//! Lets blocking work wait for a future, also in virtual time.
//!
//! In lockstep, the work has a thread, but either that thread or its caller runs, never both. The caller awaits the work's futures
//! in its place, so a paused clock advances, and every run has the same order.

use std::{
    cell::RefCell,
    pin::{Pin, pin},
    sync::{Arc, mpsc},
    task::{Context, Wake, Waker},
    thread::{self, Thread},
};

/// A future, and a sender whose drop resumes the work.
type Wait = (Pin<Box<dyn Future<Output = ()> + Send>>, mpsc::Sender<()>);

thread_local! {
    static CALLER: RefCell<Option<mpsc::Sender<Wait>>> = const { RefCell::new(None) };
}

struct Unparks(Thread);

impl Wake for Unparks {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Blocks the work of an [`Io`](super::Io) until `future` is ready. Inline work may only wait for other threads. Work in lockstep
/// must hold no lock that others need, and stops waiting once its call is dropped.
pub fn block_on(future: impl Future<Output = ()> + Send + 'static) {
    if let Some(caller) = CALLER.with_borrow(Clone::clone) {
        let (resume, resumed) = mpsc::channel::<()>();
        let wait: Wait = (Box::pin(future), resume);
        drop(caller.send(wait));
        let _always_closed = resumed.recv();
        return;
    }
    let waker = Waker::from(Arc::new(Unparks(thread::current())));
    let mut future = pin!(future);
    while future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
        thread::park();
    }
}

/// Whether this thread runs work in lockstep.
pub(crate) fn is_in_lockstep() -> bool {
    CALLER.with_borrow(Option::is_some)
}

pub(super) async fn in_lockstep(job: super::Job) {
    let (caller, waits) = mpsc::channel::<Wait>();
    let runtime = tokio::runtime::Handle::current();
    thread::spawn(move || {
        let _clock = runtime.enter();
        CALLER.set(Some(caller));
        job();
        CALLER.set(None);
    });
    loop {
        let next = waits.recv();
        let Ok((future, _resume)) = next else { break };
        future.await;
    }
}
