//! Reaches a cluster's brokers from this machine: a local port, forwarded to a pod through the Kubernetes API.

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc, time::Duration};

use async_trait::async_trait;
use geminga_client::ClientBuilder;
use geminga_operator::{
    controllers::pods::is_ready,
    metrics::Metrics,
    server::{Clients, Server, ServerError, Servers, Way},
    workloads::{CLIENT_PORT, CLUSTER_LABEL, COMPONENT_LABEL},
};
use geminga_runtime::tasks::Tasks;
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client, ResourceExt};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::Mutex,
};

use super::access::{all, words};

/// The timeout for a call to a Geminga server.
const SERVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Prefix of addresses that are reached by forwarding; the namespace and the name of a cluster follow.
const SCHEME: &str = "forward://";

/// Reaches servers from outside of Kubernetes: at the address that the user named, else by a port forwarded to a broker.
pub(super) struct Outside {
    kubernetes: Client,
    given: Option<Result<Arc<dyn Server>, ServerError>>,
    clients: Clients,
    forwards: Mutex<BTreeMap<String, Result<Forward, String>>>,
}

impl Outside {
    /// `given`: how the brokers of every GemingaCluster are reached, if the user named a server. The user's own credentials go
    /// nowhere else.
    pub(super) async fn new(kubernetes: Client, given: Option<ClientBuilder>) -> Self {
        let clients =
            Clients::new(SERVER_TIMEOUT, Metrics::default()).with_accounts(kubernetes.clone());
        let given = match given {
            Some(builder) => Some(clients.connect_with(builder).await),
            None => None,
        };
        Self { kubernetes, given, clients, forwards: Mutex::default() }
    }

    /// The address of a GemingaCluster, for [`Servers::connect`].
    pub(super) fn address(namespace: &str, name: &str) -> String {
        format!("{SCHEME}{namespace}/{name}")
    }
}

#[async_trait]
impl Servers for Outside {
    async fn connect(&self, way: &Way) -> Result<Arc<dyn Server>, ServerError> {
        let addresses = &way.addresses;
        let place = addresses.strip_prefix(SCHEME).and_then(|place| place.split_once('/'));
        let Some((namespace, cluster)) = place else {
            // The user may get tokens that the operator may not, and somebody else wrote the address.
            if way.account.is_some() {
                let why =
                    "only the operator acts as a connection's account: see geminga.io/dry-run";
                return Err(ServerError::Unreachable(why.into()));
            }
            return self.clients.connect(way).await;
        };
        if let Some(given) = &self.given {
            return given.clone();
        }
        let mut forwards = self.forwards.lock().await;
        if !forwards.contains_key(addresses) {
            let made = Forward::to(&self.kubernetes, namespace, cluster).await;
            forwards.insert(addresses.to_owned(), made);
        }
        let forward =
            forwards[addresses].as_ref().map_err(|why| ServerError::Unreachable(why.clone()))?;
        let scheme = if way.ca.is_some() { "https" } else { "http" };
        let addresses = format!("{scheme}://{}", forward.address);
        self.clients.connect(&Way { addresses, ..way.clone() }).await
    }
}

/// A local port that leads to a broker; it is closed when this is dropped.
struct Forward {
    address: String,
    tasks: Tasks,
}

impl Drop for Forward {
    fn drop(&mut self) {
        self.tasks.abort();
    }
}

impl Forward {
    /// Forwards to a ready broker of the cluster.
    async fn to(client: &Client, namespace: &str, cluster: &str) -> Result<Self, String> {
        let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
        let selector = format!("{COMPONENT_LABEL}=broker,{CLUSTER_LABEL}={cluster}");
        let found = all(&pods, &selector).await.map_err(|error| words(&error))?;
        let serves = |pod: &&Pod| is_ready(pod) && pod.metadata.deletion_timestamp.is_none();
        let pod = found.iter().find(serves).map(ResourceExt::name_any);
        let pod = pod.ok_or_else(|| format!("no broker of {cluster} is ready"))?;
        // Tried once, so that a refusal is reported here and not as a broken connection later.
        let tried = pods.portforward(&pod, &[CLIENT_PORT]).await;
        tried
            .map_err(|error| format!("no port can be forwarded to {pod}: {}", words(&error)))?
            .abort();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.map_err(|error| error.to_string())?;
        let address = listener.local_addr().map_err(|error| error.to_string())?;
        let tasks = Tasks::new("forward");
        let connections = tasks.clone();
        tasks.spawn("forward", async move {
            while let Ok((local, _)) = listener.accept().await {
                connections.spawn("connection", carry(pods.clone(), pod.clone(), local));
            }
        });
        Ok(Self { address: address.to_string(), tasks })
    }
}

/// Carries one connection. When either side ends it, the client's own error tells why.
async fn carry(pods: Api<Pod>, pod: String, mut local: TcpStream) {
    let mut forwarder = match pods.portforward(&pod, &[CLIENT_PORT]).await {
        Ok(forwarder) => forwarder,
        Err(error) => return tracing::debug!(%error, pod, "not forwarded"),
    };
    if let Some(mut remote) = forwarder.take_stream(CLIENT_PORT) {
        let _ = copy_bidirectional(&mut local, &mut remote).await;
    }
    forwarder.abort();
}
