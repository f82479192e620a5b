//! A standalone that keeps its address and its data when it is started again.

#![allow(dead_code, reason = "each test target uses a part of the harness")]

use std::path::PathBuf;

use tempfile::TempDir;

use super::{Process, eventually, free_address, geminga, http_get};

pub struct Standalone {
    pub process: Process,
    /// `host:port`.
    pub address: String,
    health: String,
    flags: Vec<String>,
    directory: TempDir,
}

/// Its log goes with its directory, so a test that fails shows the end of it.
impl Drop for Standalone {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.process.log();
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(20)..].join("\n");
            eprintln!("the standalone (ended: {}) wrote:\n{end}", self.process.has_ended());
        }
    }
}

impl Standalone {
    /// Starts one with three bookies and these further flags, and waits until it is ready.
    pub async fn start(more: &[&str]) -> Self {
        let standalone = Self::spawn(&[&["--bookies", "3"], more].concat());
        standalone.ready().await;
        standalone
    }

    /// Starts one with these further flags, and does not wait.
    pub fn spawn(more: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let [address, health] = [(); 2].map(|()| free_address());
        let data = directory.path().join("data").display().to_string();
        let flags = ["--log-format", "json", "--listen", &address];
        let flags = [&flags[..], &["--health-listen", &health, "--data-dir", &data], more].concat();
        let flags: Vec<String> = flags.into_iter().map(str::to_owned).collect();
        let process = Self::launch(&flags, &directory);
        Self { process, address, health, flags, directory }
    }

    /// Starts it again after its end, and waits until it is ready.
    pub async fn start_again(&mut self) {
        self.spawn_again();
        self.ready().await;
    }

    pub fn spawn_again(&mut self) {
        self.process = Self::launch(&self.flags, &self.directory);
    }

    /// Its data directory.
    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn launch(flags: &[String], directory: &TempDir) -> Process {
        let mut command = geminga();
        // A flag wins over the variable.
        command
            .env("GEMINGA_PULSAR_LISTEN", "off")
            .env("GEMINGA_AMQP_LISTEN", "off")
            .env("GEMINGA_ROCKETMQ_LISTEN", "off");
        command.env("GEMINGA_KAFKA_LISTEN", "off").arg("standalone").args(flags);
        Process::start("standalone", command, directory.path())
    }

    pub async fn is_ready(&self) -> bool {
        http_get(&self.health, "/readyz").await.is_some_and(|text| text == "ready\n")
    }

    async fn ready(&self) {
        eventually("the standalone is ready", async || self.is_ready().await.then_some(())).await;
    }
}
