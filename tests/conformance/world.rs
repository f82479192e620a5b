//! The processes that a row runs against, and the ways to harm them.

use std::{process::Stdio, time::Duration};

use geminga_proto::admin::v1::{DrainBrokerRequest, ListTenantsRequest, LocateTopicRequest};
use rustix::process::Signal;
use serde_json::Value;
use tokio::{
    io::AsyncWriteExt,
    sync::{Mutex, RwLock},
    time::{Instant, sleep},
};
use tonic::transport::Channel;

use crate::{
    client::{Client, retrying},
    diskless::{Policy, Store},
    harness::{
        Addressing, Cluster, ClusterSpec, Listeners, Standalone, TIMEOUT, eventually, geminga,
    },
    http::{self, Answer},
};

/// The two shapes of a Geminga server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// One process.
    Standalone,
    /// etcd, three bookies, two brokers.
    Cluster,
}

/// The processes' setup for clients of other protocols, and for diskless topics.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Setup {
    /// None: no listener.
    pub(crate) kafka: Option<Addressing>,
    pub(crate) pulsar: Option<Addressing>,
    pub(crate) has_amqp: bool,
    /// After which an idle group expires; none: the default.
    pub(crate) expires_ms: Option<u64>,
    /// None: no object store.
    pub(crate) diskless: Option<Policy>,
}

/// Running processes of one shape.
pub(crate) struct World {
    shape: Shape,
    standalone: Option<Mutex<Standalone>>,
    cluster: Option<RwLock<Cluster>>,
    /// The addresses with which a Kafka client begins.
    pub(crate) kafka_seeds: Vec<String>,
    pub(crate) pulsar_seeds: Vec<String>,
    pub(crate) amqp_seeds: Vec<String>,
    /// Of a standalone; a cluster has its own.
    listeners: Option<Listeners>,
    pub(crate) store: Option<Store>,
}

impl World {
    /// Starts the processes and waits until they answer.
    pub(crate) async fn start(shape: Shape, setup: Setup) -> Self {
        let Setup { kafka, pulsar, has_amqp, expires_ms, diskless } = setup;
        let mut store = diskless.map(Store::new);
        let mut settings =
            Vec::from_iter(expires_ms.map(|ms| ("kafka-expires-ms", ms.to_string())));
        settings.extend(store.iter().flat_map(|store| store.settings(shape)));
        let (mut standalone, mut cluster, mut own) = (None, None, None);
        let seeds =
            |listeners: &Listeners| ["kafka", "pulsar", "amqp"].map(|name| listeners.seeds(name));
        let [kafka_seeds, pulsar_seeds, amqp_seeds] = match shape {
            Shape::Standalone => {
                let listeners = own.insert(Listeners::new(kafka, pulsar, has_amqp).await);
                let mut flags = listeners.add();
                flags.extend(settings.iter().map(|(key, value)| format!("--{key}={value}")));
                let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
                standalone = Some(Mutex::new(Standalone::start(&flags).await));
                seeds(listeners)
            }
            Shape::Cluster => {
                let spec = ClusterSpec {
                    broker_settings: settings,
                    kafka,
                    pulsar,
                    has_amqp,
                    ..ClusterSpec::default()
                };
                let started = cluster.insert(RwLock::new(Cluster::start(spec).await));
                seeds(&started.get_mut().listeners)
            }
        };
        let world = Self {
            shape,
            standalone,
            cluster,
            kafka_seeds,
            pulsar_seeds,
            amqp_seeds,
            listeners: own,
            store: None,
        };
        world.answers().await;
        if let Some(store) = &mut store {
            store.begin(&world).await;
        }
        Self { store, ..world }
    }

    pub(crate) fn shape(&self) -> Shape {
        self.shape
    }

    /// `host:port` of every server.
    pub(crate) async fn addresses(&self) -> Vec<String> {
        if let Some(standalone) = &self.standalone {
            return vec![standalone.lock().await.address.clone()];
        }
        let servers = self.cluster().read().await.servers();
        servers.split(',').map(|url| url.trim_start_matches("http://").to_owned()).collect()
    }

    /// Sends one request with a body to a server, as curl would.
    pub(crate) async fn post(&self, path: &str, content_type: &str, body: &Value) -> Answer {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let address = self.addresses().await.remove(0);
        http::call(&address, "POST", path, &[("Content-Type", content_type)], &body).await
    }

    /// Gets a page in this format.
    pub(crate) async fn get_as(&self, path: &str, accept: &str) -> Answer {
        let address = self.addresses().await.remove(0);
        http::call(&address, "GET", path, &[("Accept", accept)], "").await
    }

    /// Runs a client command that must succeed, with this standard input; returns the JSON documents that it prints.
    pub(crate) async fn cli(&self, args: &[&str], input: &str) -> Vec<Value> {
        let mut command = tokio::process::Command::from(geminga());
        command.env("GEMINGA_SERVER", format!("http://{}", self.addresses().await.remove(0)));
        command.env("XDG_CONFIG_HOME", concat!(env!("CARGO_TARGET_TMPDIR"), "/no-contexts"));
        command.args(["-o", "json"]).args(args).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the binary starts");
        let mut stdin = child.stdin.take().expect("piped");
        let feed = async move { stdin.write_all(input.as_bytes()).await };
        let (_or_unread, output) = tokio::join!(feed, child.wait_with_output());
        let output = output.expect("it ends");
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        let documents = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
        documents.collect::<Result<_, _>>().expect("JSON")
    }

    fn cluster(&self) -> &RwLock<Cluster> {
        self.cluster.as_ref().expect("one of the two shapes")
    }

    async fn answers(&self) {
        drop(self.client().await);
    }

    /// A connection to a server that answers.
    pub(crate) async fn client(&self) -> Client {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            for address in self.addresses().await {
                let Some(client) = Client::connect(&address).await else { continue };
                if client.admin().list_tenants(ListTenantsRequest::default()).await.is_ok() {
                    return client;
                }
            }
            assert!(Instant::now() < deadline, "no server answers");
            sleep(PAUSE).await;
        }
    }

    /// A connection to the owner of a segment, so that nothing is relayed.
    pub(crate) async fn owner(&self, topic: &str, segment: u32) -> Client {
        let client = self.client().await;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let request = LocateTopicRequest { name: topic.to_owned() };
            if let Ok(located) = client.admin().locate_topic(request).await {
                let mut places = located.into_inner().segments.into_iter();
                let place = places.find(|place| place.segment == segment).expect("it exists");
                if let Some(owner) = Client::connect(&place.address).await {
                    return owner;
                }
            }
            assert!(Instant::now() < deadline, "the owner of {topic} does not answer");
            sleep(PAUSE).await;
        }
    }

    /// Ends the owner of the topic's first segment with `kill -9`. A standalone is started again; in a cluster the other broker
    /// takes over, and the killed one comes back.
    pub(crate) async fn kill_owner(&self, topic: &str) {
        if let Some(standalone) = &self.standalone {
            let mut standalone = standalone.lock().await;
            standalone.process.kill();
            standalone.start_again().await;
        } else {
            let mut cluster = self.cluster().write().await;
            let owner = cluster.owner(topic).await;
            cluster.kill(&owner);
            cluster.start_member(&owner);
            cluster.ready(&owner).await;
        }
        self.answers().await;
    }

    /// Ends the broker with this index, or the standalone, with `kill -9`, and starts it again.
    pub(crate) async fn kill_broker(&self, index: usize) {
        if let Some(standalone) = &self.standalone {
            let mut standalone = standalone.lock().await;
            standalone.process.kill();
            standalone.start_again().await;
        } else {
            let mut cluster = self.cluster().write().await;
            let broker = cluster.brokers().into_iter().nth(index).expect("two brokers");
            cluster.kill(&broker);
            cluster.start_member(&broker);
            cluster.ready(&broker).await;
        }
        self.answers().await;
    }

    /// Moves the topic's first segment cleanly: in a cluster its owner is drained, a standalone is stopped and started again.
    pub(crate) async fn move_owner(&self, topic: &str) {
        if let Some(standalone) = &self.standalone {
            let mut standalone = standalone.lock().await;
            standalone.process.signal(Signal::TERM);
            standalone.process.ended().await;
            standalone.start_again().await;
        } else {
            let cluster = self.cluster().read().await;
            let owner = cluster.owner(topic).await;
            cluster.cli(&["broker", "drain", &owner]).await;
            eventually("the topic has moved", async || {
                (cluster.owner(topic).await != owner).then_some(())
            })
            .await;
            cluster.cli(&["broker", "drain", &owner, "--cancel"]).await;
        }
        self.answers().await;
    }

    /// Has the balancer of Kafka or Pulsar clients lose answers, or pass them again. False if there is none.
    pub(crate) async fn lose_answers(&self, on: bool) -> bool {
        match &self.listeners {
            Some(listeners) => listeners.lose_answers(on),
            None => self.cluster().read().await.listeners.lose_answers(on),
        }
    }

    /// Drains the owner of the topic's first segment until the other broker of the cluster serves everything. Returns its id.
    pub(crate) async fn empty_owner(&self, topic: &str) -> String {
        let owner = self.cluster().read().await.owner(topic).await;
        self.empty(&owner).await;
        owner
    }

    /// Drains a broker until it serves nothing.
    pub(crate) async fn empty(&self, id: &str) {
        eventually("the broker is empty", async || {
            (self.drain(id, false).await == 0).then_some(())
        })
        .await;
    }

    /// Ends the broker that serves everything with `kill -9`. The empty one takes over, and then the killed one comes back.
    pub(crate) async fn kill_all_but(&self, empty: &str, topic: &str) {
        let mut brokers = self.cluster().read().await.brokers().into_iter();
        let full = brokers.find(|id| id != empty).expect("two brokers");
        self.cluster().write().await.kill(&full);
        self.drain(empty, true).await;
        let mut cluster = self.cluster().write().await;
        eventually("the other takes over", async || {
            (cluster.owner(topic).await == empty).then_some(())
        })
        .await;
        cluster.start_member(&full);
        cluster.ready(&full).await;
    }

    /// Returns the number of bundles that the broker still has.
    async fn drain(&self, id: &str, cancel: bool) -> u32 {
        let request = DrainBrokerRequest { id: id.to_owned(), cancel, balance: false };
        let drain = async || self.client().await.admin().drain_broker(request.clone()).await;
        retrying("drain", drain).await.bundles_left
    }
}

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(50);
/// The connection timeout.
const CONNECT: Duration = Duration::from_secs(5);

/// A channel to an address.
pub(crate) async fn channel(address: &str) -> Option<Channel> {
    let endpoint = Channel::from_shared(format!("http://{address}")).ok()?;
    endpoint.connect_timeout(CONNECT).connect().await.ok()
}
