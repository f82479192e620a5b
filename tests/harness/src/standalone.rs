//! A standalone that keeps its address and its data when it is started again.

#![allow(dead_code, reason = "each test target uses a part of the harness")]

use tempfile::TempDir;

use super::{Process, eventually, geminga, http_get, ports};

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
        let directory = tempfile::tempdir().expect("a temporary directory");
        let [address, health] = [(); 2].map(|()| format!("127.0.0.1:{}", ports::free()));
        let data = directory.path().join("data").display().to_string();
        let flags = ["--bookies", "3", "--log-format", "json", "--listen", &address];
        let flags = [&flags[..], &["--health-listen", &health, "--data-dir", &data], more].concat();
        let flags: Vec<String> = flags.into_iter().map(str::to_owned).collect();
        let process = Self::launch(&flags, &directory);
        let standalone = Self { process, address, health, flags, directory };
        standalone.ready().await;
        standalone
    }

    /// Starts it again after its end, and waits until it is ready.
    pub async fn start_again(&mut self) {
        self.process = Self::launch(&self.flags, &self.directory);
        self.ready().await;
    }

    fn launch(flags: &[String], directory: &TempDir) -> Process {
        let mut command = geminga();
        // A flag wins over the variable.
        command.env("GEMINGA_PULSAR_LISTEN", "off").env("GEMINGA_AMQP_LISTEN", "off");
        command.env("GEMINGA_KAFKA_LISTEN", "off").arg("standalone").args(flags);
        Process::start("standalone", command, directory.path())
    }

    async fn ready(&self) {
        eventually("the standalone is ready", async || {
            http_get(&self.health, "/readyz").await.filter(|text| text == "ready\n")
        })
        .await;
    }
}
