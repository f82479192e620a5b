//! Tracks standard output as a pipe, so that `consume | head -3` does not accept messages that `head` never read.

use std::{io, os::fd::AsFd, time::Duration};

use rustix::{
    fs::{FileType, fstat},
    io::{Errno, ioctl_fionread, write},
};
use tokio::{
    io::Interest,
    net::unix::pipe::Sender,
    signal::ctrl_c,
    time::{Instant, sleep},
};

/// The time for which the pipe is polled without a pause. A reader that is waiting for a line reads it within this time.
const SPIN: Duration = Duration::from_micros(200);
/// On macOS the writing end of a pipe has no `FIONREAD` count, and no error event when the reader leaves.
const IS_MACOS: bool = cfg!(target_os = "macos");
const MACOS_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The other end of standard output.
pub(super) struct Pipe {
    /// The pipe; none for a file or a terminal, which take everything.
    out: Option<Sender>,
    /// The time for which the reader may leave lines unread in the pipe; `None` means no limit.
    timeout: Option<Duration>,
}

/// The state of the lines that were flushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flushed {
    /// The reader has them, or the file.
    Taken,
    /// They are still in the pipe; the reader may be waiting for the command to end.
    Waiting,
    /// The reader has left.
    Left,
}

impl Pipe {
    /// `timeout`: for a command that ends by itself, since its reader may wait for that end before it reads.
    pub(super) fn of_stdout(timeout: Option<Duration>) -> Self {
        let is_pipe = fstat(io::stdout())
            .is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Fifo);
        // This handle only watches the pipe; lines are written through standard output as usual.
        let watch = || Sender::from_owned_fd_unchecked(io::stdout().as_fd().try_clone_to_owned()?);
        Self { out: is_pipe.then(watch).and_then(Result::ok), timeout }
    }

    /// Whether the pipe tells which lines were taken, so that they should go one by one.
    pub(super) fn tells(&self) -> bool {
        self.out.is_some() && self.timeout != Some(Duration::ZERO)
    }

    /// Resolves when the reader has left. Cancel-safe.
    pub(super) async fn left(&self) {
        let Some(out) = &self.out else { return std::future::pending().await };
        if IS_MACOS {
            while !refuses_empty_write() {
                sleep(MACOS_POLL_INTERVAL).await;
            }
        } else if out.ready(Interest::ERROR).await.is_err() {
            std::future::pending().await // nothing is known: the next write tells
        }
    }

    /// Waits until the reader has taken what was flushed.
    pub(super) async fn taken(&mut self) -> Flushed {
        if self.out.is_none() {
            return Flushed::Taken;
        }
        if !self.tells() {
            return Flushed::Waiting;
        }
        let begun = Instant::now();
        let mut interrupted = std::pin::pin!(ctrl_c());
        while has_unread() {
            let waited = begun.elapsed();
            if self.timeout.is_some_and(|timeout| waited >= timeout) {
                self.timeout = Some(Duration::ZERO);
                return Flushed::Waiting;
            }
            if waited < SPIN {
                std::thread::yield_now();
                continue;
            }
            tokio::select! {
                biased;
                // The reader may have taken the last lines before it left.
                () = self.left() => {
                    return if has_unread() { Flushed::Left } else { Flushed::Taken };
                }
                // Interrupted: the reader is not known to have taken them.
                _ = &mut interrupted => return Flushed::Left,
                () = sleep(Duration::from_millis(1)) => {}
            }
        }
        Flushed::Taken
    }
}

/// Whether the reader has not taken everything. If the system cannot report how much a pipe holds, it is treated as empty.
fn has_unread() -> bool {
    if IS_MACOS {
        // The size becomes 0 when the reader leaves, so the last line then counts as unread.
        return fstat(io::stdout()).is_ok_and(|stat| stat.st_size > 0) || refuses_empty_write();
    }
    ioctl_fionread(io::stdout()).is_ok_and(|bytes| bytes > 0)
}

/// On macOS: whether the reader has left.
fn refuses_empty_write() -> bool {
    write(io::stdout(), &[]) == Err(Errno::PIPE)
}
