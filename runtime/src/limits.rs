//! Limits that the operating system sets for this process: raised once, when a role starts.

use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};

/// With fewer files than this a busy role meets its limit.
const FILES_FEW: u64 = 4_096;

/// Lets the process open as many files and connections as it may: the limit it starts with is often far below. Also makes a write
/// past the limit of file sizes an error, which would otherwise end the process. Call within a runtime.
pub fn raise() {
    let found = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: found.maximum, ..found };
    let files = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => found.maximum,
        Err(error) => {
            tracing::warn!(%error, "the limit of open files cannot be raised");
            found.current
        }
    };
    match files {
        Some(files) if files < FILES_FEW => {
            tracing::warn!(
                files,
                "the limit of open files is low: raise the hard limit (ulimit -Hn, LimitNOFILE)"
            );
        }
        files => tracing::debug!(files, "limit of open files"),
    }
    // By default this signal ends the process; once there is a listener it does not, even after the listener is gone.
    if let Err(error) = signal(SignalKind::from_raw(Signal::XFSZ.as_raw())) {
        tracing::warn!(%error, "cannot handle SIGXFSZ: a write beyond the file size limit would kill this process");
    }
}

/// Bytes of memory that this process may use: what its control group allows, else what the machine has. 0 if neither tells.
#[must_use]
pub fn memory() -> u64 {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let groups = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
    let allowed = groups.iter().filter_map(|path| read(path).trim().parse::<u64>().ok());
    let machine = read("/proc/meminfo");
    let total = machine.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let total = total.and_then(|rest| rest.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok());
    allowed.chain(total.map(|kib| kib * 1024)).min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_soft_limit_becomes_the_hard_one() {
        let hard = getrlimit(Resource::Nofile).maximum;
        let few = Rlimit { current: hard.map(|hard| hard.min(256)), maximum: hard };
        setrlimit(Resource::Nofile, few).expect("less is allowed");
        raise();
        assert_eq!(getrlimit(Resource::Nofile).current, hard);
    }
}
