//! The listeners of a `GemingaCluster`. A new protocol needs a field in [`ListenersSpec`] and a row in `protocols`.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{GemingaClusterSpec, ServiceSpec, topic::public_default};

/// The brokers' listeners, by protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenersSpec {
    /// The listener for gRPC, REST and the console. It is always on, on port 8650.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grpc: Option<GrpcListenerSpec>,
    /// The listener for Kafka clients; absent: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka: Option<ListenerSpec>,
    /// The listener for Pulsar clients; absent: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pulsar: Option<ListenerSpec>,
    /// The listener for AMQP 0-9-1 (RabbitMQ) clients; absent: none. It takes neither addressing nor advertise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub amqp: Option<ListenerSpec>,
    /// The name server and broker for RocketMQ's remoting clients; absent: none. Its addressing is always front.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rocketmq: Option<ListenerSpec>,
}

impl ListenersSpec {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The gRPC listener has only its exposure to choose, because brokers and the operator depend on its port and addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct GrpcListenerSpec {
    /// The Service NAME-broker, which clients connect to.
    #[serde(default)]
    pub service: ServiceSpec,
}

/// A listener for the clients of one protocol, with the cluster's TLS and grants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.advertise) || (has(self.addressing) && self.addressing == 'front')")
        .message("advertise is one address for all brokers: set addressing to front, or leave advertise out"),
    validation = Rule::new("!has(self.port) || !(self.port in [8650, 8651])")
        .message("brokers use 8650 for gRPC and 8651 for metrics: choose another port")
)]
pub struct ListenerSpec {
    /// The port of the pods and of the Service; absent: the protocol's usual port, 9092 for Kafka, 6650 for Pulsar, 5672 for AMQP and 9876 for RocketMQ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1_024, max = 65_535))]
    pub port: Option<i32>,
    /// owners (each broker at its own address, inside Kubernetes) or front (one address for all). Absent: front for Pulsar. For
    /// Kafka owners, but front under `listeners` of a cluster with TLS, because owners then needs CoreDNS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub addressing: Option<Addressing>,
    /// With front: the advertised HOST:PORT; absent: that of the Service NAME-PROTOCOL. The brokers' certificate must have the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 259))]
    #[x_kube(
        validation = Rule::new(r"self.matches(r'^([A-Za-z0-9][-.A-Za-z0-9]*|\[[0-9A-Fa-f:.]+\]):[1-9][0-9]{0,4}$') && int(self.substring(self.lastIndexOf(':') + 1)) <= 65535")
            .message("write it as HOST:PORT, such as kafka.example:9092")
    )]
    pub advertise: Option<String>,
    /// The Geminga namespace, tenant/namespace, of the topics that Kafka clients name, or of AMQP's virtual host `/`. Pulsar clients name their own.
    #[serde(default = "public_default")]
    #[schemars(
        length(min = 3, max = 401),
        regex(pattern = r"^[A-Za-z0-9._~-]+/[A-Za-z0-9._~-]+$")
    )]
    pub namespace: String,
    /// Only for AMQP. true: the pods and the Service have port 15672, with RabbitMQ's management API. false: that API is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub management: Option<bool>,
    /// The Service NAME-PROTOCOL, which is the clients' bootstrap address.
    #[serde(default)]
    pub service: ServiceSpec,
}

impl ListenerSpec {
    /// With the addressing that the field `spec.kafka` has by default.
    fn with_older_default(&self) -> Self {
        Self { addressing: Some(self.addressing.unwrap_or_default()), ..self.clone() }
    }
}

/// The addresses that brokers advertise to clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Addressing {
    /// Each broker's own address.
    #[default]
    Owners,
    /// One address for all brokers. The broker that a client reaches relays its requests.
    Front,
}

/// A protocol beside gRPC, and its listener in one cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Protocol<'a> {
    /// The name of its field, its settings section and its port, and the suffix of its Service's name.
    pub(crate) name: &'static str,
    usual_port: i32,
    /// None if the protocol tells its clients no addresses.
    usual_addressing: Option<Addressing>,
    /// Whether its clients leave the namespace of their topics to the listener.
    pub(crate) has_namespace: bool,
    /// None if the protocol is off.
    pub(crate) listener: Option<&'a ListenerSpec>,
}

impl Protocol<'_> {
    pub(crate) fn port(&self) -> i32 {
        self.listener.and_then(|listener| listener.port).unwrap_or(self.usual_port)
    }

    /// The port of RabbitMQ's management API, if the spec asks for it.
    pub(crate) fn management_port(&self) -> Option<i32> {
        self.listener?.management?.then_some(15_672)
    }

    /// Whether its clients know a single broker, so that brokers have no setting for the addressing.
    pub(crate) fn is_always_front(&self) -> bool {
        self.name == "rocketmq"
    }

    pub(crate) fn addressing(&self) -> Option<Addressing> {
        let usual = self.usual_addressing?;
        Some(self.listener.and_then(|listener| listener.addressing).unwrap_or(usual))
    }
}

impl GemingaClusterSpec {
    /// Every protocol beside gRPC, whether it is on or not. Another order would replace the brokers' pods.
    pub(crate) fn protocols(&self) -> [Protocol<'_>; 4] {
        let kafka = self.listeners.kafka.as_ref().or(self.kafka.as_ref());
        // With TLS, owners needs names of pods that only CoreDNS has. The released field keeps its default.
        let is_front = self.tls.is_some() && self.kafka.is_none();
        let usual_addressing = Some(if is_front { Addressing::Front } else { Addressing::Owners });
        [
            Protocol {
                name: "kafka",
                usual_port: 9092,
                usual_addressing,
                has_namespace: true,
                listener: kafka,
            },
            Protocol {
                name: "pulsar",
                usual_port: 6650,
                usual_addressing: Some(Addressing::Front),
                has_namespace: false,
                listener: self.listeners.pulsar.as_ref(),
            },
            Protocol {
                name: "rocketmq",
                usual_port: 9876,
                usual_addressing: Some(Addressing::Front),
                has_namespace: false,
                listener: self.listeners.rocketmq.as_ref(),
            },
            Protocol {
                name: "amqp",
                usual_port: 5672,
                usual_addressing: None,
                has_namespace: true,
                listener: self.listeners.amqp.as_ref(),
            },
        ]
    }

    /// The Service of the gRPC listener, in either spelling.
    pub(crate) fn grpc_service(&self) -> &ServiceSpec {
        self.grpc_services().next().unwrap_or(&self.service)
    }

    /// The API server fills in both spellings with the default, so only other values count as given.
    fn grpc_services(&self) -> impl Iterator<Item = &ServiceSpec> {
        let listed = self.listeners.grpc.as_ref().map(|grpc| &grpc.service);
        listed.into_iter().chain([&self.service]).filter(|given| **given != ServiceSpec::default())
    }

    /// Returns an error message if two listeners have one port, or if a field would have no effect.
    pub(crate) fn check_listeners(&self) -> Result<(), String> {
        let mut ports = BTreeMap::new();
        for protocol in self.protocols() {
            let Some(listener) = protocol.listener else { continue };
            let (name, port) = (protocol.name, protocol.port());
            if let Some(other) = ports.insert(port, name) {
                return Err(format!(
                    "the listeners {other} and {name} both have port {port}: change spec.listeners.{name}.port"
                ));
            }
            if listener.management.is_some() && name != "amqp" {
                return Err(format!(
                    "only AMQP has a management port: remove spec.listeners.{name}.management"
                ));
            }
            if let Some(other) = protocol.management_port().and_then(|port| ports.get(&port)) {
                return Err(format!(
                    "port 15672 is for the management API: change spec.listeners.{other}.port"
                ));
            }
            // The schema takes `advertise` only with `addressing`.
            if protocol.addressing().is_none() && listener.addressing.is_some() {
                return Err(format!(
                    "these clients stay at the address that they dial: remove addressing and advertise from spec.listeners.{name}"
                ));
            }
            if protocol.is_always_front() && listener.addressing == Some(Addressing::Owners) {
                return Err(format!(
                    "these clients use one address for all brokers: remove spec.listeners.{name}.addressing"
                ));
            }
            if !protocol.has_namespace && listener.namespace != public_default() {
                return Err(format!(
                    "these clients name the namespace of each topic: remove spec.listeners.{name}.namespace"
                ));
            }
        }
        self.check_spellings()
    }

    /// Returns an error message if a listener is given in two spellings with different values.
    fn check_spellings(&self) -> Result<(), String> {
        let kafka = self.listeners.kafka.as_ref().zip(self.kafka.as_ref());
        let (old, new) = if kafka
            .is_some_and(|(new, old)| new.with_older_default() != old.with_older_default())
        {
            ("kafka", "kafka")
        } else if self.grpc_services().any(|given| given != self.grpc_service()) {
            ("service", "grpc.service")
        } else {
            return Ok(());
        };
        Err(format!(
            "spec.{old} and spec.listeners.{new} are two spellings of one field, and they differ: remove spec.{old}"
        ))
    }
}
