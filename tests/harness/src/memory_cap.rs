//! Ends a process that exceeds a memory limit, as a container's limit does.

use std::{
    fmt, fs,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{self, RecvTimeoutError},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use super::{Cgroup, Process};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// A new cgroup where one can be made, and otherwise a watchdog. Drop it after its process, or the cgroup stays.
pub struct MemoryCap {
    cgroup: Option<Cgroup>,
    peak_bytes: Arc<AtomicU64>,
    sampler: JoinHandle<()>,
    _stops_sampler: mpsc::Sender<()>,
}

impl MemoryCap {
    /// Call it right after the start: a cgroup does not count the memory that a process brings along.
    pub fn on(process: &Process, limit_bytes: u64) -> Self {
        let pid = process.pid();
        let cgroup = Cgroup::limit_memory(process, limit_bytes);
        let (peak_bytes, is_watchdog) = (Arc::new(AtomicU64::new(0)), cgroup.is_none());
        let (peak, (stops_sampler, stopped)) = (Arc::clone(&peak_bytes), mpsc::channel());
        let sampler = thread::spawn(move || {
            while stopped.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout)
                && let Some(bytes) = anonymous_bytes(pid)
            {
                peak.fetch_max(bytes, Relaxed);
                if is_watchdog && bytes > limit_bytes {
                    let _or_it_has_ended = kill_process(pid, Signal::KILL);
                    return;
                }
            }
        });
        Self { cgroup, peak_bytes, sampler, _stops_sampler: stops_sampler }
    }

    /// The highest `RssAnon` since the last call.
    pub fn take_peak_bytes(&self) -> u64 {
        self.peak_bytes.swap(0, Relaxed)
    }

    /// Waits until the process ends, for whatever reason.
    pub async fn process_ended(&self) {
        while !self.sampler.is_finished() {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }
}

impl fmt::Display for MemoryCap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.cgroup.is_some() { "a cgroup" } else { "a watchdog on RssAnon" })
    }
}

/// The memory that the kernel cannot reclaim without swap. None once the process has ended.
fn anonymous_bytes(pid: Pid) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}
