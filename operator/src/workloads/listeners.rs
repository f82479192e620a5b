//! The settings, container ports and Services of the listeners beside gRPC.
//!
//! Clients verify the name that a broker advertises, and no certificate has a pod's address. Pods of a Deployment have no
//! names of their own in DNS; but CoreDNS names each endpoint of a headless Service by its address with dashes, which one
//! wildcard covers.

use serde_json::{Value, json};

use super::{Owner, labels, network, plain, selector};
use crate::{
    crd::{Addressing, GemingaClusterSpec},
    manifest::Manifest,
};

/// The Service that is the bootstrap address of a protocol's clients.
fn bootstrap_name(cluster: &str, protocol: &str) -> String {
    format!("{cluster}-{protocol}")
}

/// The headless Service, which all protocols share.
fn pods_name(cluster: &str) -> String {
    format!("{cluster}-broker-pods")
}

/// Every Service that these listeners may have or have had.
pub(crate) fn listener_service_names(cluster: &str, spec: &GemingaClusterSpec) -> Vec<String> {
    let bootstraps = spec.protocols().map(|protocol| bootstrap_name(cluster, protocol.name));
    bootstraps.into_iter().chain([pods_name(cluster)]).collect()
}

/// Adds each listener's settings and port to the brokers' container.
pub(super) fn add_to_container(
    owner: &Owner,
    spec: &GemingaClusterSpec,
    env: &mut Vec<Value>,
    ports: &mut Vec<Value>,
) {
    for protocol in spec.protocols() {
        let Some(listener) = protocol.listener else { continue };
        let (name, port) = (protocol.name, protocol.port());
        let within = |service: String| format!("{service}.{}.svc:{port}", owner.namespace);
        let advertise = match protocol.addressing() {
            None => None,
            Some(Addressing::Front) => Some(
                (listener.advertise.clone())
                    .unwrap_or_else(|| within(bootstrap_name(&owner.name, name))),
            ),
            // The broker fills in its address. Without TLS it advertises the address itself, which works with any DNS.
            Some(Addressing::Owners) => {
                spec.tls.is_some().then(|| format!("{{ip}}.{}", within(pods_name(&owner.name))))
            }
        };
        let variable = |setting: &str| format!("GEMINGA_{}_{setting}", name.to_uppercase());
        env.push(plain(&variable("LISTEN"), network::listen(spec, port)));
        env.extend(
            protocol
                .addressing()
                .filter(|_| !protocol.is_always_front())
                .map(|mode| json!({"name": variable("ADDRESSING"), "value": mode})),
        );
        if protocol.has_namespace {
            env.push(plain(&variable("NAMESPACE"), &listener.namespace));
        }
        env.extend(advertise.map(|address| plain(&variable("ADVERTISE"), address)));
        ports.push(json!({"name": name, "containerPort": port, "protocol": "TCP"}));
        if let Some(port) = protocol.management_port() {
            env.push(plain(&variable("MANAGEMENT_LISTEN"), network::listen(spec, port)));
            ports.push(json!({"name": "management", "containerPort": port, "protocol": "TCP"}));
        } else if listener.management.is_some() {
            env.push(plain(&variable("MANAGEMENT_LISTEN"), "off"));
        }
    }
}

/// The Services of the listeners that are on, and the headless Service.
#[must_use]
pub fn listener_services(owner: &Owner, spec: &GemingaClusterSpec) -> Vec<Manifest> {
    let service = |name: String, ports: &[Value]| {
        json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": owner.metadata(&name, &labels(&owner.name, "broker", None)),
            "spec": {"selector": selector(&owner.name, "broker", None), "ports": ports},
        })
    };
    let (mut services, mut pod_ports) = (Vec::new(), Vec::new());
    for protocol in spec.protocols() {
        let Some(listener) = protocol.listener else { continue };
        let name = protocol.name;
        // The target is the port's name, so that a rolling update sends no client to a pod that does not listen yet.
        let port = |name: &str, number: i32| json!({"name": name, "port": number, "targetPort": name, "protocol": "TCP", "appProtocol": "tcp"});
        let mut ports = vec![port(name, protocol.port())];
        pod_ports.extend_from_slice(&ports);
        ports.extend(protocol.management_port().map(|number| port("management", number)));
        let bootstrap = service(bootstrap_name(&owner.name, name), &ports);
        services.push(Manifest::new(network::exposed(bootstrap, &listener.service, spec)));
    }
    // Brokers and clients dial pod addresses. Istio uses mTLS for those only if a headless Service has the port as TCP.
    pod_ports.push(json!({"name": "grpc", "port": super::CLIENT_PORT, "targetPort": "grpc", "protocol": "TCP", "appProtocol": "tcp"}));
    let mut pods = service(pods_name(&owner.name), &pod_ports);
    pods["spec"]["clusterIP"] = json!("None");
    // A broker owns segments before the kubelet has seen it ready, and while it hands them over.
    pods["spec"]["publishNotReadyAddresses"] = json!(true);
    services.push(Manifest::new(pods));
    services
}
