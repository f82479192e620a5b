//! The addresses of pods, and the options of the Services that clients connect to.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Owner, broker_name, broker_service, listener_services};
use crate::crd::{AuthMode, GemingaClusterSpec, IpFamily, ServiceSpec};

/// The listen address for a port. In a pod, a socket on `[::]` also accepts IPv4.
pub(super) fn listen(spec: &GemingaClusterSpec, port: impl Into<i32>) -> String {
    let host = if spec.ip_families.contains(&IpFamily::IPv6) { "[::]" } else { "0.0.0.0" };
    format!("{host}:{}", port.into())
}

/// The pod's own address with a port. Images before 0.3.0 do not correct its brackets.
pub(super) fn advertise(spec: &GemingaClusterSpec, port: u16) -> String {
    match spec.ip_families.first() {
        Some(IpFamily::IPv6) => format!("[$(POD_IP)]:{port}"),
        _ => format!("$(POD_IP):{port}"),
    }
}

/// Adds a listener's options to its Service, whose first port is its own. An option that is not given is left to Kubernetes.
pub(super) fn exposed(
    mut service: Value,
    options: &ServiceSpec,
    spec: &GemingaClusterSpec,
) -> Value {
    service["metadata"]["annotations"] = json!(options.annotations);
    let fields = &mut service["spec"];
    fields["type"] = json!(options.type_);
    if let Some(class) = &options.load_balancer_class {
        fields["loadBalancerClass"] = json!(class);
    }
    if !options.load_balancer_source_ranges.is_empty() {
        fields["loadBalancerSourceRanges"] = json!(options.load_balancer_source_ranges);
    }
    if let Some(policy) = options.external_traffic_policy {
        fields["externalTrafficPolicy"] = json!(policy);
    }
    if let Some(port) = options.node_port {
        fields["ports"][0]["nodePort"] = json!(port);
    }
    if spec.brokers.prefer_client_zone {
        // The later name PreferSameZone means the same, but Kubernetes refuses it before 1.34.
        fields["trafficDistribution"] = json!("PreferClose");
    }
    if !spec.ip_families.is_empty() {
        let is_dual = spec.ip_families.len() > 1;
        fields["ipFamilies"] = json!(spec.ip_families);
        fields["ipFamilyPolicy"] = json!(if is_dual { "RequireDualStack" } else { "SingleStack" });
    }
    service
}

/// Returns an error message if the spec would open a way in without authentication, and forbids that. A way that is already open
/// stays so. `objects` are the live ones by `Kind/name`.
pub(crate) fn check_exposure(
    owner: &Owner,
    spec: &GemingaClusterSpec,
    objects: &BTreeMap<String, Value>,
) -> Result<(), String> {
    let authenticates = spec.auth.as_ref().is_some_and(|auth| auth.mode == AuthMode::On);
    if authenticates || spec.expose_without_authentication != Some(false) {
        return Ok(());
    }
    let live = |key: String, path: &str| objects.get(&key).and_then(|object| object.pointer(path));
    let brokers = format!("Deployment/{}", broker_name(&owner.name));
    let containers = live(brokers, "/spec/template/spec/containers").and_then(Value::as_array);
    let mut env =
        containers.into_iter().flatten().filter_map(|one| one["env"].as_array()).flatten();
    let did_authenticate =
        env.any(|one| one["name"] == "GEMINGA_AUTH_MODE" && one["value"] == "on");
    for service in listener_services(owner, spec).into_iter().chain([broker_service(owner, spec)]) {
        let name = service.name();
        let type_ = service.object()["spec"]["type"].as_str().unwrap_or("ClusterIP");
        let has_type = live(format!("Service/{name}"), "/spec/type").is_some_and(|t| t == type_);
        if type_ != "ClusterIP" && (did_authenticate || !has_type) {
            return Err(format!(
                "everybody who reaches the {type_} Service {name} could read, write and delete everything: turn authentication on, or set exposeWithoutAuthentication to true if the network is trusted"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_prefers_the_zone_of_its_client_only_if_the_spec_says_so() {
        for (brokers, distribution) in [
            (json!({"zones": ["a", "b", "c"]}), Value::Null),
            (json!({"preferClientZone": true}), json!("PreferClose")),
        ] {
            let etcd = json!({"endpoints": ["http://127.0.0.1:1"]});
            let spec = json!({"image": "geminga:1", "etcd": etcd, "brokers": brokers});
            let spec: GemingaClusterSpec = serde_json::from_value(spec).expect("a spec");
            let service = exposed(json!({}), &ServiceSpec::default(), &spec);
            assert_eq!(service["spec"]["trafficDistribution"], distribution);
        }
    }
}
