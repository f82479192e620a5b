//! Two clusters with authentication and TLS, and the link between them. `cargo measure standby` also includes this file.

use std::{fs, process::Stdio, time::Duration};

use futures::future::join;
use geminga_client::Client;
use geminga_proto::admin::v1::{Mirror, MirrorState};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::Command,
    task::JoinHandle,
    time::{Instant, sleep},
};

use crate::harness::{
    Access, Addressing, Balancer, BookieSpec, Cluster, ClusterSpec, Proxy, TIMEOUT, eventually_ok,
    geminga,
};

pub(super) const NAMESPACE: &str = "public/default";
pub(super) const MIRROR: &str = "dr";
pub(super) const ROUND_TRIP: Duration = Duration::from_millis(50);
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// The file with the token that the other cluster's mirror shows.
pub(super) const MIRROR_TOKEN: &str = "mirror-token";

pub(super) struct Region {
    pub(super) name: &'static str,
    pub(super) cluster: Cluster,
    pub(super) access: Access,
    /// A client of this cluster's admin.
    pub(super) client: Client,
    /// The paths from the other cluster to each broker.
    link: Vec<Proxy>,
    /// The tokens of both mirrors, which nothing may show.
    secrets: Vec<String>,
}

impl Region {
    /// East and west, without mirrors. Each has a CA of its own.
    pub(super) async fn start_both(brokers: usize, log_level: &str) -> (Self, Self) {
        Self::start_both_with(brokers, log_level, |_, _| {}).await
    }

    /// As [`Self::start_both`]. `change` gets each cluster's name.
    pub(super) async fn start_both_with(
        brokers: usize,
        log_level: &str,
        change: impl Fn(&str, &mut ClusterSpec),
    ) -> (Self, Self) {
        let [east, west] =
            ["east", "west"].map(|name| Box::pin(Self::start(name, brokers, log_level, &change)));
        let (mut east, mut west) = join(east, west).await;
        east.secrets.append(&mut west.secrets);
        west.secrets.clone_from(&east.secrets);
        (east, west)
    }

    async fn start(
        name: &'static str,
        brokers: usize,
        log_level: &str,
        change: &impl Fn(&str, &mut ClusterSpec),
    ) -> Self {
        let access = Access::new();
        let certificate = |role: &str| {
            vec![
                ("tls-cert-file", access.path(&format!("{role}.crt"))),
                ("tls-key-file", access.path(&format!("{role}.key"))),
            ]
        };
        let mut spec = ClusterSpec {
            bookies: vec![
                BookieSpec { settings: certificate("bookie"), ..BookieSpec::default() };
                3
            ],
            // The first one writes the admin's token.
            brokers: 1,
            settings: vec![
                ("tls-internal", "prefer".into()),
                ("tls-clients", "prefer".into()),
                ("tls-ca-file", access.path("ca.crt")),
                ("auth-mode", "on".into()),
                ("auth-admin-token-file", access.path("token")),
                ("log-level", log_level.into()),
            ],
            broker_settings: certificate("broker"),
            kafka: Some(Addressing::Front),
            pulsar: Some(Addressing::Front),
            has_amqp: true,
            has_remoting: true,
            ..ClusterSpec::default()
        };
        change(name, &mut spec);
        let mut cluster = Cluster::start_direct(spec).await;
        for number in 1..brokers {
            cluster.add_broker(&format!("broker-{number}")).await;
        }
        let mut link = Vec::new();
        for id in cluster.brokers() {
            cluster.ready(&id).await;
            link.push(Proxy::delayed(cluster.address(&id).to_owned(), ROUND_TRIP).await);
        }
        let token = fs::read_to_string(access.path("token")).expect("a broker wrote it");
        let client = Box::pin(client_at(&cluster.servers(), token.trim())).await;
        let mut region = Self { name, cluster, access, client, link, secrets: Vec::new() };
        let token = region.user(&format!("user:reads-{name}"), "mirror").await;
        fs::write(region.access.path(MIRROR_TOKEN), &token).expect("written");
        region.secrets.push(token);
        region
    }

    /// Creates a user with this role in the namespace, and returns its token.
    pub(super) async fn user(&self, name: &str, role: &str) -> String {
        let made = self.cli(&["token", "create", name]).await;
        self.cli(&["grant", "add", name, role, NAMESPACE]).await;
        made["token"].as_str().expect("a token").to_owned()
    }

    /// A command of the admin.
    pub(super) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::from(geminga());
        command.env("GEMINGA_SERVER", self.cluster.servers()).args(["-o", "json"]).args(args);
        command.arg("--token-file").arg(self.access.path("token"));
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// An error is all that the command has printed.
    pub(super) async fn try_cli(&self, args: &[&str]) -> Result<Value, String> {
        let output = self.command(args).output().await.expect("the binary runs");
        let (out, error) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        let all = format!("{}:\n{out}{error}", output.status);
        self.assert_no_secret(&args.join(" "), &all);
        if !output.status.success() {
            return Err(all);
        }
        Ok(serde_json::from_str(&out).unwrap_or(Value::Null))
    }

    pub(super) async fn cli(&self, args: &[&str]) -> Value {
        let result = self.try_cli(args).await;
        result.unwrap_or_else(|error| panic!("{}: geminga {}: {error}", self.name, args.join(" ")))
    }

    /// Creates this cluster's mirror of the other one.
    pub(super) async fn try_mirror(
        &self,
        other: &Self,
        token_file: &str,
        more: &[&str],
    ) -> Result<Value, String> {
        let urls =
            Vec::from_iter(other.link.iter().map(|path| format!("https://{}", path.address())));
        let source = format!("--source={}", urls.join(","));
        let token = format!("--source-token-file={token_file}");
        let ca = format!("--source-ca-file={}", other.access.path("ca.crt"));
        let args = ["mirror", "create", MIRROR, "--namespace", NAMESPACE, &source, &token, &ca];
        self.try_cli(&[&args[..], more].concat()).await
    }

    /// Makes this cluster the standby of the other one.
    pub(super) async fn stand_by(&self, source: &Self, more: &[&str]) {
        for (own, other) in [(self, source), (source, self)] {
            if let Err(error) = own.try_mirror(other, &other.access.path(MIRROR_TOKEN), more).await
            {
                panic!("{} creates no mirror: {error}", own.name);
            }
        }
    }

    /// Makes this cluster the writable one.
    pub(super) async fn switch(&self) -> Value {
        let report = self.cli(&["mirror", "switch", MIRROR, "--wait=60s", "-y"]).await;
        assert_eq!(report["done"], true, "{report}");
        report
    }

    pub(super) fn cut_link(&self, other: &Self) {
        self.link.iter().chain(&other.link).for_each(Proxy::cut);
    }

    pub(super) fn mend_link(&self, other: &Self) {
        self.link.iter().chain(&other.link).for_each(Proxy::mend);
    }

    /// The mirror, if it is in this state. Its spec is left out.
    async fn mirror_in(&self, state: MirrorState) -> Result<Mirror, String> {
        let (name, admin) = (self.name, self.client.admin());
        let mut all =
            Box::pin(admin.mirrors()).await.map_err(|error| format!("{name}: {error}"))?;
        self.assert_no_secret("the list of mirrors", &format!("{all:?}"));
        match all.pop().map(|mirror| Mirror { spec: None, ..mirror }) {
            Some(mirror) if mirror.state() == state => Ok(mirror),
            other => Err(format!("the mirror of {name} is not {state:?}: {other:#?}")),
        }
    }

    pub(super) async fn reaches(&self, state: MirrorState) -> Mirror {
        eventually_ok(async || self.mirror_in(state).await).await
    }

    /// Waits until this standby says that it has all that its source has now.
    pub(super) async fn catches_up(&self) {
        self.reaches(MirrorState::Copying).await;
        let begun = Instant::now();
        eventually_ok(async || {
            let waited = begun.elapsed();
            let mirror = self.mirror_in(MirrorState::Copying).await?;
            let is_newer = Duration::from_millis(mirror.lag_ms + 1) < waited;
            is_newer
                .then_some(())
                .ok_or_else(|| format!("{} completes no round: {mirror:#?}", self.name))
        })
        .await;
    }

    pub(super) async fn is_writable(&self) -> bool {
        is_writable(self.cluster.health("broker-0")).await
    }

    pub(super) fn members(&self) -> Vec<String> {
        [self.cluster.bookies(), self.cluster.brokers()].concat()
    }

    pub(super) async fn start_again(&mut self, members: &[String]) {
        members.iter().for_each(|id| self.cluster.start_member(id));
        for id in members {
            self.cluster.ready(id).await;
        }
    }

    fn assert_no_secret(&self, place: &str, text: &str) {
        let shown =
            text.lines().find(|line| self.secrets.iter().any(|secret| line.contains(secret)));
        assert_eq!(shown, None, "{}: {place} shows a mirror's token", self.name);
    }

    /// Looks for the mirrors' tokens in the reports and in all logs.
    pub(super) async fn assert_keeps_secrets(&mut self) {
        for verb in ["status", "check"] {
            let _whatever_it_reports = self.try_cli(&["mirror", verb, MIRROR]).await;
        }
        for id in self.members() {
            let log = self.cluster.process(&id).log();
            assert!(!log.is_empty(), "{id} has no log");
            self.assert_no_secret(&format!("the log of {id}"), &log);
        }
    }
}

impl Drop for Region {
    /// Prints the brokers' last warnings if the test fails.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for id in self.cluster.brokers() {
            let log = fs::read_to_string(self.cluster.data(&id).with_extension("log"))
                .unwrap_or_default();
            let is_warning =
                |line: &&str| ["WARN", "ERROR", "panicked"].iter().any(|word| line.contains(word));
            let warnings = Vec::from_iter(log.lines().filter(is_warning));
            let last = warnings[warnings.len().saturating_sub(10)..].join("\n");
            eprintln!("the last warnings of {id} in {}:\n{last}", self.name);
        }
    }
}

async fn client_at(servers: &str, token: &str) -> Client {
    let builder = Client::builder().server(servers).token(token).wait_for_server(TIMEOUT);
    builder.build().await.expect("a broker answers")
}

/// The head and the body of the answer to one request, such as `GET /`.
pub(super) async fn http(
    address: &str,
    request: &str,
    headers: &str,
    body: &str,
) -> std::io::Result<String> {
    let (mut stream, mut answer, length) =
        (TcpStream::connect(address).await?, String::new(), body.len());
    let request = format!(
        "{request} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n{headers}content-length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).await?;
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

async fn is_writable(health: &str) -> bool {
    let answer = http(health, &format!("GET /writable/{NAMESPACE}"), "", "").await;
    answer.is_ok_and(|answer| answer.starts_with("HTTP/1.1 200"))
}

/// One address for both clusters: a load balancer that gives new connections to the brokers that call the namespace writable.
pub(super) struct Front {
    url: String,
    probes: JoinHandle<()>,
}

impl Front {
    pub(super) async fn start(regions: [&Region; 2]) -> Self {
        let mut brokers = Vec::new();
        for Region { cluster, .. } in regions {
            for id in cluster.brokers() {
                brokers.push((cluster.health(&id).to_owned(), cluster.address(&id).to_owned()));
            }
        }
        let balancer = Balancer::start().await;
        let url = format!("http://{}", balancer.address());
        let probes = tokio::spawn(async move {
            loop {
                let mut writable = Vec::new();
                for (health, address) in &brokers {
                    if is_writable(health).await {
                        writable.push(address.clone());
                    }
                }
                balancer.replace(writable);
                sleep(PROBE_INTERVAL).await;
            }
        });
        Self { url, probes }
    }

    pub(super) async fn client(&self, token: &str) -> Client {
        Box::pin(client_at(&self.url, token)).await
    }
}

impl Drop for Front {
    fn drop(&mut self) {
        self.probes.abort();
    }
}
