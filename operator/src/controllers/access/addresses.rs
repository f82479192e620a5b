//! The entries of a Secret that tell clients where a cluster is. Pure.
//!
//! `type`, `host`, `port` and `uri` are those of the Service Binding specification, and Kafka's have the names of its properties.

use std::{collections::BTreeMap, fmt::Write};

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

use super::secret::{PASSWORD, USERNAME, set, text};
use crate::{
    crd::{CA_KEY, GemingaCluster, TlsMode},
    workloads::{CLIENT_PORT, broker_host, listener_service_names},
};

const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";
const AMQP_HOST: &str = "amqp-host";
const AMQP_PORT: &str = "amqp-port";

/// Every entry. Those that a cluster does not have are removed.
const KEYS: [&str; 16] = [
    "type",
    "host",
    "port",
    "uri",
    CA_KEY,
    BOOTSTRAP_SERVERS,
    "security.protocol",
    "sasl.mechanism",
    "pulsar-url",
    AMQP_HOST,
    AMQP_PORT,
    "amqp-virtual-host",
    "amqp-uri",
    "amqp-management-url",
    "rocketmq-endpoint",
    "rocketmq-name-server",
];

/// A cluster's addresses and CA.
#[derive(Clone, Debug)]
pub(super) struct Addresses {
    /// Those that are the same for every user.
    entries: BTreeMap<&'static str, String>,
    has_tls: bool,
}

impl Addresses {
    /// For the servers of a GemingaConnection, whose other listeners are unknown.
    pub(super) fn of_servers(servers: &[String], ca: Option<String>) -> Self {
        let mut entries = BTreeMap::from([("type", "geminga".into()), ("uri", servers.join(","))]);
        entries.extend(ca.map(|ca| (CA_KEY, ca)));
        Self { entries, has_tls: servers.iter().all(|server| server.starts_with("https://")) }
    }

    /// The Services of the listeners that are on.
    pub(super) fn of_cluster(cluster: &GemingaCluster, ca: Option<String>) -> Self {
        let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        // While TLS is optional, clients change to it once every broker has it.
        let throughout = cluster.status.as_ref().is_some_and(|status| status.tls_throughout);
        let tls = cluster.tls_for_clients();
        let has_tls = tls.is_some_and(|tls| throughout || tls.clients == TlsMode::Require);
        let (http, pulsar) = if has_tls { ("https", "pulsar+ssl") } else { ("http", "pulsar") };
        let host = broker_host(&namespace, &name);
        let mut entries = Self::of_servers(&[format!("{http}://{host}:{CLIENT_PORT}")], ca).entries;
        entries.insert("rocketmq-endpoint", format!("{host}:{CLIENT_PORT}"));
        entries.extend([("host", host), ("port", CLIENT_PORT.to_string())]);
        let services = listener_service_names(&name, &cluster.spec);
        for (protocol, service) in cluster.spec.protocols().into_iter().zip(services) {
            let (host, port) = (format!("{service}.{namespace}.svc"), protocol.port());
            if let Some(port) = protocol.management_port() {
                entries.insert("amqp-management-url", format!("{http}://{host}:{port}"));
            }
            entries.extend(match protocol.listener.map(|_| protocol.name) {
                Some("kafka") => vec![(BOOTSTRAP_SERVERS, format!("{host}:{port}"))],
                Some("pulsar") => vec![("pulsar-url", format!("{pulsar}://{host}:{port}"))],
                Some("rocketmq") => vec![("rocketmq-name-server", format!("{host}:{port}"))],
                Some("amqp") => vec![(AMQP_HOST, host), (AMQP_PORT, port.to_string())],
                _ => Vec::new(),
            });
        }
        Self { entries, has_tls }
    }

    /// Writes them to a Secret that already has its credentials, if it gets any. `home`: the user's home namespace.
    pub(super) fn write(&self, secret: &mut Secret, home: Option<&str>) {
        let mut entries = self.entries.clone();
        let login = text(secret, USERNAME).zip(text(secret, PASSWORD));
        if entries.contains_key(BOOTSTRAP_SERVERS) {
            let transport = if self.has_tls { "SSL" } else { "PLAINTEXT" };
            let sasl = if login.is_some() { "SASL_" } else { "" };
            entries.insert("security.protocol", format!("{sasl}{transport}"));
            entries.extend(login.map(|_| ("sasl.mechanism", "SCRAM-SHA-512".to_owned())));
        }
        if let Some((host, port)) = self.entries.get(AMQP_HOST).zip(self.entries.get(AMQP_PORT)) {
            let scheme = if self.has_tls { "amqps" } else { "amqp" };
            let virtual_host = home.unwrap_or("/");
            let user = login.map_or_else(String::new, |(name, password)| {
                format!("{}:{}@", escaped(name), escaped(password))
            });
            let uri = format!("{scheme}://{user}{host}:{port}/{}", escaped(virtual_host));
            entries.extend([("amqp-uri", uri), ("amqp-virtual-host", virtual_host.to_owned())]);
        }
        for key in KEYS {
            set(secret, key, entries.get(key).map(String::as_str));
        }
    }
}

/// For a part of a URI.
fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            escaped.push(byte.into());
        } else {
            let _never_fails = write!(escaped, "%{byte:02X}");
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn addresses(listeners: &Value, clients: Option<&str>, throughout: bool) -> Addresses {
        let tls = clients.map(|clients| {
            json!({"clients": clients, "brokerSecret": "a", "bookieSecret": "b", "caConfigMap": "c"})
        });
        let cluster = json!({
            "metadata": {"name": "demo", "namespace": "mq"},
            "spec": {"image": "geminga:1", "etcd": {"endpoints": []}, "listeners": listeners, "tls": tls},
            "status": {"tlsThroughout": throughout},
        });
        let ca = clients.map(|_| "PEM".to_owned());
        Addresses::of_cluster(&serde_json::from_value(cluster).unwrap(), ca)
    }

    fn lines(secret: &Secret) -> Vec<String> {
        let keys = secret.data.iter().flatten().map(|(key, _)| key);
        keys.map(|key| format!("{key} {}", text(secret, key).unwrap())).collect()
    }

    #[test]
    fn a_secret_has_every_listener_that_is_on_and_loses_those_that_are_off() {
        let all = json!({"kafka": {"port": 9093}, "pulsar": {}, "rocketmq": {}, "amqp": {"management": true}});
        let mut secret = Secret::default();
        set(&mut secret, USERNAME, Some("acme/a"));
        set(&mut secret, PASSWORD, Some("p@:é"));
        addresses(&all, Some("require"), false).write(&mut secret, Some("acme/shop"));
        let expected = [
            "amqp-host demo-amqp.mq.svc",
            "amqp-management-url https://demo-amqp.mq.svc:15672",
            "amqp-port 5672",
            "amqp-uri amqps://acme%2Fa:p%40%3A%C3%A9@demo-amqp.mq.svc:5672/acme%2Fshop",
            "amqp-virtual-host acme/shop",
            "bootstrap.servers demo-kafka.mq.svc:9093",
            "ca.crt PEM",
            "host demo-broker.mq.svc",
            "password p@:é",
            "port 8650",
            "pulsar-url pulsar+ssl://demo-pulsar.mq.svc:6650",
            "rocketmq-endpoint demo-broker.mq.svc:8650",
            "rocketmq-name-server demo-rocketmq.mq.svc:9876",
            "sasl.mechanism SCRAM-SHA-512",
            "security.protocol SASL_SSL",
            "type geminga",
            "uri https://demo-broker.mq.svc:8650",
            "username acme/a",
        ];
        assert_eq!(lines(&secret), expected);

        set(&mut secret, USERNAME, None);
        set(&mut secret, PASSWORD, None);
        addresses(&json!({"kafka": {}, "amqp": {}}), None, false).write(&mut secret, None);
        let expected = [
            "amqp-host demo-amqp.mq.svc",
            "amqp-port 5672",
            "amqp-uri amqp://demo-amqp.mq.svc:5672/%2F",
            "amqp-virtual-host /",
            "bootstrap.servers demo-kafka.mq.svc:9092",
            "host demo-broker.mq.svc",
            "port 8650",
            "rocketmq-endpoint demo-broker.mq.svc:8650",
            "security.protocol PLAINTEXT",
            "type geminga",
            "uri http://demo-broker.mq.svc:8650",
        ];
        assert_eq!(lines(&secret), expected);
    }

    #[test]
    fn clients_change_to_optional_tls_once_every_broker_has_it() {
        for throughout in [false, true] {
            assert_eq!(addresses(&json!({}), Some("prefer"), throughout).has_tls, throughout);
        }
    }

    #[test]
    fn clients_follow_the_stage_of_a_change_and_not_its_goal() {
        let tls = |clients: &str| json!({"clients": clients, "brokerSecret": "a", "bookieSecret": "b", "caConfigMap": "c"});
        for (goal, stage, has_tls) in
            [(tls("require"), "prefer", false), (Value::Null, "require", true)]
        {
            let cluster = json!({
                "metadata": {},
                "spec": {"image": "geminga:1", "etcd": {"endpoints": []}, "tls": goal},
                "status": {"security": {"tls": tls(stage)}},
            });
            let cluster = serde_json::from_value(cluster).unwrap();
            assert_eq!(Addresses::of_cluster(&cluster, None).has_tls, has_tls, "{stage}");
        }
    }
}
