//! A cluster: etcd, bookies, brokers.

use std::{collections::BTreeMap, path::PathBuf, process::Command};

use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{Addressing, Etcd, Listeners, Network, Process, Proxy, network::Host};

const ZONES: [&str; 3] = ["a", "b", "c"];

/// The members that a cluster starts with.
#[derive(Clone, Debug)]
pub struct ClusterSpec {
    pub etcd_members: usize,
    pub bookies: Vec<BookieSpec>,
    pub brokers: usize,
    /// Whether the brokers are in the zones a, b and c, in turn.
    pub has_zones: bool,
    /// Settings of every process, as flags without their dashes.
    pub settings: Vec<(&'static str, String)>,
    /// Further settings of the brokers alone.
    pub broker_settings: Vec<(&'static str, String)>,
    /// Further variables of every process.
    pub environment: Vec<(&'static str, String)>,
    /// The way in which Kafka clients reach the brokers; none if they do not.
    pub kafka: Option<Addressing>,
    /// The same for Pulsar clients.
    pub pulsar: Option<Addressing>,
    /// Whether the brokers listen for AMQP clients.
    pub has_amqp: bool,
    /// The same for RocketMQ's remoting clients.
    pub has_remoting: bool,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            etcd_members: 1,
            bookies: vec![BookieSpec::default(); 3],
            brokers: 2,
            has_zones: false,
            settings: Vec::new(),
            broker_settings: Vec::new(),
            environment: Vec::new(),
            kafka: None,
            pulsar: None,
            has_amqp: false,
            has_remoting: false,
        }
    }
}

/// One bookie.
#[derive(Clone, Debug, Default)]
pub struct BookieSpec {
    pub zone: &'static str,
    /// The directory of its data; none: one that the test makes.
    pub data: Option<PathBuf>,
    pub settings: Vec<(&'static str, String)>,
}

/// A member that may be down.
#[derive(Debug)]
struct Member {
    process: Option<Process>,
    host: Host,
    command: Vec<String>,
    address: String,
    health: String,
    data: PathBuf,
    /// For a bookie the path from all other processes, for a broker its path to etcd.
    proxy: Proxy,
}

/// A running cluster. All its processes end when it is dropped.
#[derive(Debug)]
pub struct Cluster {
    pub etcd: Etcd,
    members: BTreeMap<String, Member>,
    settings: Vec<(&'static str, String)>,
    broker_settings: Vec<(&'static str, String)>,
    environment: Vec<(&'static str, String)>,
    directory: TempDir,
    /// Whether the members go round their proxies.
    direct: bool,
    has_zones: bool,
    /// None if all members are on loopback.
    network: Option<Network>,
    pub listeners: Listeners,
}

impl Cluster {
    /// Starts all members and waits until they are ready.
    pub async fn start(spec: ClusterSpec) -> Self {
        Self::start_as(spec, false, None).await
    }

    /// As [`Self::start`], without paths that can be cut: their proxies would be part of a measured time.
    pub async fn start_direct(spec: ClusterSpec) -> Self {
        Self::start_as(spec, true, None).await
    }

    /// Three zones, each with an etcd member, a bookie and a broker. Each of these has a host in the network, named like it: `etcd-0`,
    /// `bookie-0`, `broker-0` and so on. Kafka clients reach each broker by its own address.
    pub async fn start_in_zones(network: Network) -> Self {
        let spec = ClusterSpec {
            etcd_members: ZONES.len(),
            bookies: ZONES.map(|zone| BookieSpec { zone, ..BookieSpec::default() }).into(),
            brokers: ZONES.len(),
            has_zones: true,
            kafka: Some(Addressing::Owners),
            ..ClusterSpec::default()
        };
        Self::start_as(spec, true, Some(network)).await
    }

    async fn start_as(spec: ClusterSpec, direct: bool, mut network: Option<Network>) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let host = |number| new_host(&mut network, &format!("etcd-{number}"));
        let hosts: Vec<Host> = (0..spec.etcd_members).map(host).collect();
        let etcd = Etcd::start_on(directory.path(), &hosts).await;
        let mut cluster = Self {
            etcd,
            members: BTreeMap::new(),
            settings: spec.settings.clone(),
            broker_settings: spec.broker_settings.clone(),
            environment: spec.environment.clone(),
            directory,
            direct,
            has_zones: spec.has_zones,
            network,
            listeners: Listeners::new(spec.kafka, spec.pulsar, spec.has_amqp).await,
        };
        if spec.has_remoting {
            cluster.listeners.add_remoting();
        }
        for (number, bookie) in spec.bookies.iter().enumerate() {
            cluster.add_bookie(&format!("bookie-{number}"), bookie).await;
        }
        for number in 0..spec.brokers {
            cluster.add_broker(&format!("broker-{number}")).await;
        }
        let ids: Vec<String> = cluster.members.keys().cloned().collect();
        for id in ids {
            cluster.ready(&id).await;
        }
        cluster
    }

    pub async fn add_bookie(&mut self, id: &str, spec: &BookieSpec) {
        let host = new_host(&mut self.network, id);
        let (listen, health) = (host.free_address(), host.free_address());
        let proxy = Proxy::start(listen.clone()).await;
        let address = if self.direct { listen.clone() } else { proxy.address().to_owned() };
        let data = spec.data.clone().unwrap_or_else(|| self.directory.path().join(id));
        let mut command = vec![
            "bookie".to_owned(),
            flag("bookie-id", id),
            flag("bookie-data-dir", &data.to_string_lossy()),
            flag("bookie-listen", &listen),
            flag("bookie-advertise", &address),
            flag("bookie-health-listen", &health),
            flag("bookie-zone", spec.zone),
            flag("metadata-endpoints", &self.etcd.endpoints()),
        ];
        command.extend(self.settings_for("broker-").chain(&spec.settings).map(|(k, v)| flag(k, v)));
        let member = Member { process: None, host, command, address, health, data, proxy };
        self.members.insert(id.to_owned(), member);
        self.start_member(id);
    }

    /// Adds a broker. If there is one etcd member, the broker's path to it can be cut.
    pub async fn add_broker(&mut self, id: &str) {
        let host = new_host(&mut self.network, id);
        let (address, health) = (host.free_address(), host.free_address());
        let proxy = Proxy::start(self.etcd.address(0)).await;
        let endpoints = if self.direct || self.etcd.endpoints().contains(',') {
            self.etcd.endpoints()
        } else {
            format!("http://{}", proxy.address())
        };
        let mut command = vec![
            "broker".to_owned(),
            flag("broker-id", id),
            flag("broker-listen", &address),
            flag("broker-health-listen", &health),
            flag("metadata-endpoints", &endpoints),
        ];
        command.extend(self.settings_for("bookie-").map(|(k, v)| flag(k, v)));
        command.extend(self.broker_settings.iter().map(|(k, v)| flag(k, v)));
        command.extend(self.listeners.add_on(host));
        if self.has_zones {
            command.push(flag("broker-zone", ZONES[self.brokers().len() % ZONES.len()]));
        }
        let data = self.directory.path().join(id);
        let member = Member { process: None, host, command, address, health, data, proxy };
        self.members.insert(id.to_owned(), member);
        self.start_member(id);
    }

    /// All settings except those of the other role.
    fn settings_for<'a>(
        &'a self,
        not: &'static str,
    ) -> impl Iterator<Item = &'a (&'static str, String)> + 'a {
        let broker_only = not == "broker-";
        self.settings.iter().filter(move |(key, _)| {
            !key.starts_with(not)
                && !(broker_only
                    && (key.starts_with("tier-")
                        || key.starts_with("auth-")
                        || key.starts_with("backup-")
                        || key.starts_with("kafka-")
                        || key.starts_with("ledger-idle")
                        || key.starts_with("ledger-roll")))
        })
    }

    /// Starts a member that is down, with the command it had.
    pub fn start_member(&mut self, id: &str) {
        let directory = self.directory.path().to_owned();
        let member = self.members.get_mut(id).expect("a member");
        let mut command = geminga();
        command.args(&member.command).envs(self.environment.iter().cloned());
        member.process = Some(Process::start(id, member.host.place(command), &directory));
    }

    /// As [`Self::start_member`], with further flags for this start only.
    pub fn start_member_with(&mut self, id: &str, flags: &[(&str, &str)]) {
        let directory = self.directory.path().to_owned();
        let member = self.members.get_mut(id).expect("a member");
        let mut command = geminga();
        command.envs(self.environment.iter().cloned());
        command.args(&member.command).args(flags.iter().map(|(key, value)| flag(key, value)));
        member.process = Some(Process::start(id, member.host.place(command), &directory));
    }

    /// Waits until a member calls itself ready.
    pub async fn ready(&mut self, id: &str) {
        let member = self.members.get_mut(id).expect("a member");
        let deadline = tokio::time::Instant::now() + super::TIMEOUT;
        loop {
            if http_get(&member.health, "/readyz").await.is_some_and(|text| text == "ready\n") {
                return;
            }
            let process = member.process.as_mut().expect("it was started");
            assert!(!process.has_ended(), "{id} ended:\n{}", process.log());
            assert!(
                tokio::time::Instant::now() < deadline,
                "{id} does not get ready:\n{}",
                process.log()
            );
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    }

    /// The process of a member that runs.
    pub fn process(&mut self, id: &str) -> &mut Process {
        self.members.get_mut(id).and_then(|m| m.process.as_mut()).expect("it runs")
    }

    /// `kill -9`.
    pub fn kill(&mut self, id: &str) {
        self.process(id).kill();
        self.members.get_mut(id).expect("a member").process = None;
    }

    /// Sends SIGTERM, and waits for an end with success.
    pub async fn terminate(&mut self, id: &str) {
        self.process(id).terminate().await;
        self.members.get_mut(id).expect("a member").process = None;
    }

    /// The path of a member that a test can cut: for a bookie from all others, for a broker to etcd.
    pub fn path(&self, id: &str) -> &Proxy {
        assert!(!self.direct, "a direct cluster has no path to cut");
        &self.members[id].proxy
    }

    pub fn network(&self) -> &Network {
        self.network.as_ref().expect("the cluster was started in zones")
    }

    /// `host:port` of a member.
    pub fn address(&self, id: &str) -> &str {
        &self.members[id].address
    }

    /// `host:port` of a member's listener for health and metrics.
    pub fn health(&self, id: &str) -> &str {
        &self.members[id].health
    }

    /// The answer of a member's `/readyz`; none if it gives none.
    pub async fn is_ready(&self, id: &str) -> Option<bool> {
        Some(http_get(&self.members[id].health, "/readyz").await? == "ready\n")
    }

    /// The sum of a metric over all brokers, once each has answered.
    pub async fn sum_of_brokers(&self, name: &str) -> f64 {
        let mut sum = 0.0;
        for broker in self.brokers() {
            sum += super::eventually(name, async || self.metric(&broker, name).await).await;
        }
        sum
    }

    pub fn data(&self, id: &str) -> &std::path::Path {
        &self.members[id].data
    }

    pub fn brokers(&self) -> Vec<String> {
        self.members.keys().filter(|id| id.starts_with("broker")).cloned().collect()
    }

    pub fn bookies(&self) -> Vec<String> {
        self.members.keys().filter(|id| id.starts_with("bookie")).cloned().collect()
    }

    /// Addresses of all brokers, in the form that clients take.
    pub fn servers(&self) -> String {
        let of_brokers = self.members.iter().filter(|(id, _)| id.starts_with("broker"));
        let urls: Vec<String> = of_brokers.map(|(_, m)| format!("http://{}", m.address)).collect();
        urls.join(",")
    }

    /// One value of a member's `/metrics`; none if it is missing.
    pub async fn metric(&self, id: &str, name: &str) -> Option<f64> {
        metric(&self.members[id].health, name).await
    }

    /// A member's whole `/metrics` page.
    pub async fn metrics(&self, id: &str) -> Option<String> {
        http_get(&self.members[id].health, "/metrics").await
    }

    /// Runs a client command that must succeed; returns its output as JSON.
    pub async fn cli(&self, args: &[&str]) -> Value {
        let output = self.cli_output(args).await;
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{args:?}: {error}");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        serde_json::from_str(&text).unwrap_or(Value::String(text))
    }

    /// Runs a client command to its end.
    pub async fn cli_output(&self, args: &[&str]) -> std::process::Output {
        let mut command = geminga();
        command.envs(self.environment.iter().cloned());
        command.env("GEMINGA_SERVER", self.servers()).args(["-o", "json"]).args(args);
        tokio::task::spawn_blocking(move || command.output().expect("the binary runs"))
            .await
            .expect("it does not panic")
    }

    /// Runs a command that works on the metadata store itself, with backups at this URL.
    ///
    /// # Errors
    /// The standard error of a command that failed.
    pub async fn on_store(&self, url: &str, args: &[&str]) -> Result<Value, String> {
        let endpoints = format!("--metadata-endpoints={}", self.etcd.endpoints());
        let url = format!("--backup-url={url}");
        let output = self.cli_output(&[args, &[&endpoints, &url]].concat()).await;
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        eprintln!("{args:?}: {error}");
        if !output.status.success() {
            return Err(error);
        }
        Ok(serde_json::from_slice(&output.stdout).expect("JSON"))
    }

    /// The broker that serves a topic's first segment.
    pub async fn owner(&self, topic: &str) -> String {
        super::eventually("the topic has an owner", async || {
            let output = self.cli_output(&["topic", "where", topic]).await;
            let places: Value = serde_json::from_slice(&output.stdout).ok()?;
            let broker = places[0]["broker"].as_str()?.to_owned();
            (!broker.is_empty()).then_some(broker)
        })
        .await
    }
}

impl Drop for Cluster {
    /// Keeps the logs of all processes if the test fails.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.directory.disable_cleanup(true);
            eprintln!("the logs of this cluster are in {}", self.directory.path().display());
        }
    }
}

fn new_host(network: &mut Option<Network>, name: &str) -> Host {
    network.as_mut().map_or(Host::LOCAL, |network| network.add_host(name))
}

fn flag(key: &str, value: &str) -> String {
    format!("--{key}={value}")
}

/// The command, without inherited configuration.
pub fn geminga() -> Command {
    let mut command = Command::new(crate::executable());
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("GEMINGA_")) {
        command.env_remove(name);
    }
    command
}

/// The sum over all labels of one metric at an address.
pub(super) async fn metric(address: &str, name: &str) -> Option<f64> {
    let page = http_get(address, "/metrics").await?;
    let lines = page.lines().filter(|line| !line.starts_with('#'));
    let values: Vec<f64> = lines
        .filter(|line| line.split([' ', '{']).next() == Some(name))
        .filter_map(|line| line.rsplit(' ').next()?.parse().ok())
        .collect();
    (!values.is_empty()).then(|| values.iter().sum())
}

/// The body of the answer to a plain HTTP GET; none without an answer within a second.
pub async fn http_get(address: &str, path: &str) -> Option<String> {
    http(address, &format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n"))
        .await
}

pub(crate) async fn http_post(address: &str, path: &str, body: &str) -> Option<String> {
    let length = body.len();
    http(
        address,
        &format!(
            "POST {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
        ),
    )
    .await
}

async fn http(address: &str, request: &str) -> Option<String> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await.ok()?;
        stream.write_all(request.as_bytes()).await.ok()?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.ok()?;
        let answer = String::from_utf8_lossy(&answer).into_owned();
        let (head, body) = answer.split_once("\r\n\r\n")?;
        Some(if head.to_lowercase().contains("transfer-encoding: chunked") {
            unchunk(body)
        } else {
            body.to_owned()
        })
    };
    tokio::time::timeout(std::time::Duration::from_secs(1), exchange).await.ok()?
}

fn unchunk(mut body: &str) -> String {
    let mut whole = String::new();
    while let Some((length, rest)) = body.split_once("\r\n") {
        let Ok(length) = usize::from_str_radix(length.trim(), 16) else { break };
        let Some(chunk) = rest.get(..length).filter(|_| length > 0) else { break };
        whole.push_str(chunk);
        body = rest[length..].trim_start_matches("\r\n");
    }
    whole
}
