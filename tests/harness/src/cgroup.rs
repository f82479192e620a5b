//! A cgroup that limits one process of a test.

use std::{
    env, fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use rustix::fs::{major, minor};

use super::Process;

/// A new child of this test's own cgroup, or of the one that `CGROUP` names. The parent is not changed. Drop it after its process,
/// or it stays.
pub struct Cgroup(PathBuf);

impl Cgroup {
    pub(crate) fn limit_memory(process: &Process, limit_bytes: u64) -> Option<Self> {
        let (cgroup, limit) = (Self::new("memory", process)?, limit_bytes.to_string());
        // Version 2, or else version 1.
        cgroup.set("memory.max", &limit).or_else(|| cgroup.set("memory.limit_in_bytes", &limit))?;
        cgroup.set("memory.swap.max", "0").or_else(|| cgroup.set("memory.swappiness", "0"))?;
        cgroup.around(process)
    }

    /// Limits the operations and bytes a second on the device of `path`. The kernel counts reads and writes separately. None if the
    /// machine does not allow it.
    pub fn limit_disk(process: &Process, path: &Path, iops: u64, bps: u64) -> Option<Self> {
        let (cgroup, device) = (Self::new("blkio", process)?, device_of(path)?);
        let all = format!("{device} riops={iops} wiops={iops} rbps={bps} wbps={bps}");
        if cgroup.set("io.max", &all).is_none() {
            for (name, limit) in
                [("read_iops", iops), ("write_iops", iops), ("read_bps", bps), ("write_bps", bps)]
            {
                cgroup
                    .set(&format!("blkio.throttle.{name}_device"), &format!("{device} {limit}"))?;
            }
        }
        cgroup.around(process)
    }

    fn new(controller: &str, process: &Process) -> Option<Self> {
        let parent: PathBuf = match env::var_os("CGROUP") {
            Some(named) if named == "off" => return None,
            Some(named) => named.into(),
            None => own_cgroup(controller, &fs::read_to_string("/proc/self/cgroup").ok()?)?,
        };
        let directory = parent.join(format!("geminga-{}", process.pid().as_raw_nonzero()));
        fs::create_dir(&directory).ok()?;
        Some(Self(directory))
    }

    fn around(self, process: &Process) -> Option<Self> {
        self.set("cgroup.procs", &process.pid().as_raw_nonzero().to_string())?;
        Some(self)
    }

    fn set(&self, name: &str, value: &str) -> Option<()> {
        let file = Some(self.0.join(name)).filter(|file| file.exists())?;
        fs::write(file, value).ok()
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _or_its_process_still_runs = fs::remove_dir(&self.0);
    }
}

fn own_cgroup(controller: &str, listed: &str) -> Option<PathBuf> {
    let below = |root: &str, marker: &str| {
        listed.lines().find_map(|line| Some(Path::new(root).join(line.split_once(marker)?.1)))
    };
    below(&format!("/sys/fs/cgroup/{controller}"), &format!(":{controller}:/"))
        .or_else(|| below("/sys/fs/cgroup", "0::/"))
}

/// The numbers of the whole device that holds `path`, since a partition takes no limit.
fn device_of(path: &Path) -> Option<String> {
    let number = fs::metadata(path).ok()?.dev() as rustix::fs::Dev;
    let device = PathBuf::from(format!("/sys/dev/block/{}:{}", major(number), minor(number)));
    let name = if device.join("partition").exists() { "../dev" } else { "dev" };
    Some(fs::read_to_string(device.join(name)).ok()?.trim().to_owned())
}
