//! The brokers and bookies of a cluster, each with the settings by which the others reach it. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use crate::crd::{AuthMode, TlsMode};

/// Everything of a cluster that runs, or that Kubernetes may start at any moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MembersSeen {
    /// The pods, and the templates of the workloads that have replicas, or that will get them back unchanged.
    pub all: Vec<Member>,
    /// The brokers' Deployment may still make pods from an earlier template.
    pub brokers_roll: bool,
    /// The CA certificates as PEM by their ConfigMaps. They are read only if a member has another ConfigMap than the spec.
    pub authorities: BTreeMap<String, String>,
}

/// A pod, or a workload's template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Member {
    /// Its kind and name, such as `pod demo-main-bookie-0`.
    pub name: String,
    /// Otherwise it is a bookie.
    pub is_broker: bool,
    /// It is a pod that is ready.
    pub ready: bool,
    /// Its etcd endpoints.
    pub etcd: Vec<String>,
    /// TLS between nodes; none: plaintext.
    pub internal: Option<TlsMode>,
    /// TLS for clients; none: plaintext.
    pub clients: Option<TlsMode>,
    /// The ConfigMap with the CAs that it trusts.
    pub ca_config_map: Option<String>,
    /// A broker's authentication.
    pub auth: Option<AuthMode>,
    /// The audience of the tokens that a broker accepts.
    pub audience: Option<String>,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn variable<T: DeserializeOwned>(container: &Value, name: &str) -> Option<T> {
    let found = items(&container["env"]).find(|one| one["name"] == name)?;
    T::deserialize(&found["value"]).ok()
}

impl Member {
    /// Reads the spec of a pod. Returns none if it has neither a broker nor a bookie.
    #[must_use]
    pub fn of_pod(name: String, pod: &Value, ready: bool) -> Option<Self> {
        let container = items(&pod["containers"])
            .find(|one| one["name"] == "broker" || one["name"] == "bookie")?;
        let endpoints: String = variable(container, "GEMINGA_METADATA_ENDPOINTS")?;
        let ca = items(&pod["volumes"]).find(|volume| volume["name"] == "ca");
        Some(Self {
            name,
            is_broker: container["name"] == "broker",
            ready,
            etcd: endpoints.split(',').map(str::to_owned).collect(),
            internal: variable(container, "GEMINGA_TLS_INTERNAL"),
            clients: variable(container, "GEMINGA_TLS_CLIENTS"),
            ca_config_map: ca.and_then(|ca| ca["configMap"]["name"].as_str()).map(str::to_owned),
            auth: variable(container, "GEMINGA_AUTH_MODE"),
            audience: variable(container, "GEMINGA_AUTH_AUDIENCE"),
        })
    }

    /// Reads the template of a Deployment or StatefulSet. Returns none if it has no replicas.
    #[must_use]
    pub fn of_workload(kind: &str, workload: &Value) -> Option<Self> {
        let name = format!("{kind} {}", workload["metadata"]["name"].as_str()?);
        let spec = Some(&workload["spec"]).filter(|spec| spec["replicas"] != 0)?;
        Self::of_pod(name, &spec["template"]["spec"], false)
    }

    /// Reads the template of a deleted pool's StatefulSet that has no replicas. After a stop its bookies start from that template
    /// for their drain, because no spec is left to make another.
    #[must_use]
    pub fn of_deleted_pool(set: &Value) -> Option<Self> {
        let name = format!("StatefulSet {}", set["metadata"]["name"].as_str()?);
        let spec = Some(&set["spec"]).filter(|spec| spec["replicas"] == 0)?;
        Self::of_pod(name, &spec["template"]["spec"], false)
    }

    /// Whether one of its etcd endpoints is on the host of one of these.
    pub(in crate::controllers) fn shares_etcd_host(&self, endpoints: &[String]) -> bool {
        self.etcd.iter().any(|own| endpoints.iter().any(|other| host(own) == host(other)))
    }
}

/// The host of `scheme://host:port`.
pub(in crate::controllers) fn host(endpoint: &str) -> &str {
    let address = endpoint.split_once("://").map_or(endpoint, |(_, address)| address);
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

impl MembersSeen {
    pub(in crate::controllers) fn brokers(&self) -> impl Iterator<Item = &Member> {
        self.all.iter().filter(|member| member.is_broker)
    }
}
