//! A process of a test. Its output goes to a file, signals reach it by its pid, and it ends with the test.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};

use super::eventually;

/// A running process.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts it; standard output and error are appended to `<directory>/<name>.log`.
    pub fn start(name: &str, mut command: Command, directory: &Path) -> Self {
        let log = directory.join(format!("{name}.log"));
        let open = || File::options().create(true).append(true).open(&log).expect("a log file");
        let child = command
            .stdin(Stdio::null())
            .stdout(open())
            .stderr(open())
            .spawn()
            .unwrap_or_else(|error| panic!("{name} does not start: {error}"));
        Self { name: name.to_owned(), child, log }
    }

    /// The CPU time that it has used so far.
    pub fn cpu_seconds(&self) -> f64 {
        let stat =
            std::fs::read_to_string(format!("/proc/{}/stat", self.child.id())).expect("it lives");
        let ticks: f64 = stat
            .split(' ')
            .skip(13)
            .take(2)
            .map(|ticks| ticks.parse::<f64>().expect("a number"))
            .sum();
        ticks / rustix::param::clock_ticks_per_second() as f64
    }

    pub fn resident_megabytes(&self) -> f64 {
        let statm =
            fs::read_to_string(format!("/proc/{}/statm", self.child.id())).expect("it lives");
        let pages: f64 =
            statm.split(' ').nth(1).and_then(|pages| pages.parse().ok()).expect("a number");
        pages * rustix::param::page_size() as f64 / 1e6
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("it lives");
    }

    /// `kill -9`, and waits until it is gone.
    pub fn kill(&mut self) {
        self.child.kill().expect("it can be killed");
        self.child.wait().expect("it can be waited for");
    }

    /// Sends SIGTERM, and waits for the end.
    ///
    /// # Panics
    /// If it does not end, or not with success.
    pub async fn terminate(&mut self) {
        self.signal(Signal::TERM);
        let code = self.ended().await;
        assert_eq!(code, Some(0), "{} ends orderly:\n{}", self.name, self.log());
    }

    /// Waits for the end; returns the exit code.
    pub async fn ended(&mut self) -> Option<i32> {
        let what = format!("{} ends", self.name);
        let child = &mut self.child;
        eventually(&what, async || child.try_wait().expect("it can be waited for")).await.code()
    }

    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("it can be waited for").is_some()
    }

    /// Everything that was written under this name so far, also by earlier runs.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Waits until the process has written this text.
    pub async fn wrote(&mut self, text: &str) {
        let what = format!("{} writes {text:?}", self.name);
        let log = self.log.clone();
        let deadline = tokio::time::Instant::now() + super::TIMEOUT;
        while !fs::read_to_string(&log).unwrap_or_default().contains(text) {
            assert!(!self.has_ended(), "{what}, but it ended:\n{}", self.log());
            assert!(tokio::time::Instant::now() < deadline, "not in time: {what}\n{}", self.log());
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // SIGKILL also ends a stopped process.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
