//! A standalone in a child process, for one test.

use std::{
    env,
    ffi::OsString,
    fs::{self, File},
    io,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

use geminga_runtime::random::Random;
use tokio::time::{Instant, sleep};

use crate::builder::Client;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// An error quotes this many lines from the end of the log.
const QUOTED_LINES: usize = 20;
/// The server chooses its ports itself, so no other process can take them first.
const LISTENERS: [(&str, &str); 6] = [
    ("--listen", "127.0.0.1:0"),
    ("--health-listen", "127.0.0.1:0"),
    ("--kafka-listen", "off"),
    ("--pulsar-listen", "off"),
    ("--amqp-listen", "off"),
    ("--rocketmq-listen", "off"),
];

/// Prepares `geminga standalone` on free loopback ports and a temporary directory. It serves the SDKs and REST, and inherits no
/// `GEMINGA_` variable.
///
/// ```no_run
/// # async fn demo() -> Result<(), Box<dyn std::error::Error>> {
/// let server = geminga_client::testing::standalone().start().await?;
/// let producer = server.client().producer("orders").build().await?;
/// # Ok(()) }
/// ```
#[must_use]
pub fn standalone() -> StandaloneBuilder {
    StandaloneBuilder { executable: None, resources: None }
}

/// Settings of a [`Standalone`].
#[derive(Clone, Debug)]
pub struct StandaloneBuilder {
    executable: Option<OsString>,
    resources: Option<String>,
}

impl StandaloneBuilder {
    /// The server's executable. Default: the variable `GEMINGA_EXECUTABLE`, or else `geminga` on the `PATH`.
    #[must_use]
    pub fn executable(mut self, path: impl Into<PathBuf>) -> Self {
        self.executable = Some(path.into().into_os_string());
        self
    }

    /// Topics, subscriptions and schemas to create first: the text of a file for `geminga apply`.
    #[must_use]
    pub fn resources(mut self, yaml: impl Into<String>) -> Self {
        self.resources = Some(yaml.into());
        self
    }

    /// Starts the server, and returns when it is ready.
    ///
    /// # Errors
    /// The executable cannot be started. Or the server has ended, or is not ready after a minute: the error quotes its log.
    pub async fn start(self) -> io::Result<Standalone> {
        let mut process = self.spawn()?;
        let address = format!("http://{}", process.ready().await?);
        let client = Client::builder().server(&address).build().await.map_err(io::Error::other)?;
        Ok(Standalone { address, client, process })
    }

    fn spawn(self) -> io::Result<Process> {
        let named = || env::var_os("GEMINGA_EXECUTABLE").filter(|path| !path.is_empty());
        let executable = self.executable.or_else(named).unwrap_or_else(|| "geminga".into());
        let directory = Directory::create()?;
        let mut command = Command::new(&executable);
        for (name, _) in env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"GEMINGA_") {
                command.env_remove(name);
            }
        }
        command.args(["standalone", "-o", "json", "--data-dir"]).arg(directory.0.join("data"));
        for (flag, address) in LISTENERS {
            command.args([flag, address]);
        }
        if let Some(resources) = self.resources {
            let path = directory.0.join("resources.yaml");
            fs::write(&path, resources)?;
            command.arg("--apply").arg(path);
        }
        // Files, since a pipe that nobody reads would block the server.
        command.stdin(Stdio::null()).stdout(File::create(directory.0.join("output"))?);
        command.stderr(File::create(directory.0.join("log"))?);
        let child = command.spawn().map_err(|error| {
            let words = format!(
                "{} cannot be started: {error}; put geminga on the PATH, or name it in GEMINGA_EXECUTABLE",
                executable.display()
            );
            io::Error::new(error.kind(), words)
        })?;
        Ok(Process { child, directory })
    }
}

/// A running server. Closing or dropping it stops the server, and deletes its data.
#[derive(Debug)]
pub struct Standalone {
    address: String,
    client: Client,
    process: Process,
}

impl Standalone {
    /// Its address, for [`ClientBuilder::server`](crate::ClientBuilder::server).
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// A client of this server.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Stops the server, and deletes its data.
    ///
    /// # Errors
    /// The process cannot be ended, or its directory cannot be removed.
    pub fn close(mut self) -> io::Result<()> {
        self.process.stop()?;
        fs::remove_dir_all(&self.process.directory.0)
    }
}

#[derive(Debug)]
struct Process {
    child: Child,
    directory: Directory,
}

impl Process {
    /// Waits for the line that reports readiness, and returns its `host:port`.
    async fn ready(&mut self) -> io::Result<String> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            if let Some(status) = self.child.try_wait()? {
                return Err(self.failure(&format!("has ended ({status})")));
            }
            let output = self.directory.read("output");
            let rest = output.split_once(r#""listen":""#).map(|(_, rest)| rest);
            if let Some((address, _)) = rest.and_then(|rest| rest.split_once('"')) {
                return Ok(address.to_owned());
            }
            if Instant::now() >= deadline {
                return Err(self.failure(&format!("is not ready after {START_TIMEOUT:?}")));
            }
            sleep(LOOK_EVERY).await;
        }
    }

    fn failure(&self, state: &str) -> io::Error {
        let log = self.directory.read("log");
        let lines: Vec<&str> = log.lines().collect();
        let last = lines[lines.len().saturating_sub(QUOTED_LINES)..].join("\n");
        io::Error::other(format!("the standalone {state}; its log ends with:\n{last}"))
    }

    /// Its data is thrown away, so it needs no time to drain.
    fn stop(&mut self) -> io::Result<()> {
        self.child.kill()?;
        self.child.wait().map(drop)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.stop(); // only `close` can report a failure
    }
}

#[derive(Debug)]
struct Directory(PathBuf);

impl Directory {
    fn create() -> io::Result<Self> {
        let path = env::temp_dir().join(format!("geminga-{:016x}", Random::from_os().u64()));
        fs::create_dir(&path)?;
        Ok(Self(path))
    }

    fn read(&self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.0.join(name)).unwrap_or_default()).into_owned()
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0); // `close` may have removed it
    }
}
