//! Catches the signals that ask a process to stop, so that it can clean up first.

use std::{future::poll_fn, io, task::Poll};

use tokio::signal::unix::{Signal, SignalKind, signal};

/// SIGTERM and SIGINT (Ctrl-C). One that comes while nothing waits is kept for the next wait.
pub struct StopSignals(Vec<Signal>);

impl StopSignals {
    pub fn catch() -> io::Result<Self> {
        Ok(Self(vec![signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?]))
    }

    /// Also catches SIGHUP, which comes when the terminal closes.
    pub fn with_hangup(mut self) -> io::Result<Self> {
        self.0.push(signal(SignalKind::hangup())?);
        Ok(self)
    }

    /// Waits for the next signal. Cancel-safe.
    pub async fn recv(&mut self) {
        poll_fn(|context| {
            let has_come = self.0.iter_mut().any(|signal| signal.poll_recv(context).is_ready());
            if has_come { Poll::Ready(()) } else { Poll::Pending }
        })
        .await
    }
}
