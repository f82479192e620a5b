//! Plays the kubelet: a pod's container becomes a process on loopback, with the arguments, variables and files of its spec.

use std::{fs, path::Path, process::Command};

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use serde_json::{Value, json};

use crate::{
    apiserver::{Kubernetes, NAMESPACE},
    harness::{Etcd, geminga},
};

/// A container whose volumes are there.
pub(crate) struct Container {
    is_etcd: bool,
    args: Vec<String>,
    env: Vec<(String, String)>,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The spec of a template's pods, with the values of the variables that come from its annotations.
pub(crate) fn pod_spec(template: &Value) -> Value {
    let mut spec = template["spec"].clone();
    for variable in spec["containers"][0]["env"].as_array_mut().into_iter().flatten() {
        let path = text(&variable["valueFrom"]["fieldRef"]["fieldPath"]);
        let key =
            path.strip_prefix("metadata.annotations['").and_then(|key| key.strip_suffix("']"));
        if let Some(value) = key.map(|key| template["metadata"]["annotations"][key].clone()) {
            variable["value"] = value;
        }
    }
    spec
}

impl Container {
    /// `ports`: addresses in the spec, and the ports of loopback that stand for them.
    pub(crate) async fn of(
        kubernetes: &Kubernetes,
        name: &str,
        pod: &Value,
        ports: &[(&str, u16)],
    ) -> Self {
        let (root, container) = (kubernetes.directory().join(name), &pod["containers"][0]);
        let account = pod["serviceAccountName"].as_str().unwrap_or("default");
        let mut changes =
            vec![("$(POD_NAME)", name.to_owned()), ("$(POD_IP)", "0.0.0.0".to_owned())];
        for variable in items(&container["env"]).filter(|one| one["name"] == "ALSO_LISTEN") {
            changes.push(("$(ALSO_LISTEN)", text(&variable["value"]).to_owned()));
        }
        for (address, port) in
            ports.iter().copied().chain([("kubernetes.default.svc", kubernetes.port)])
        {
            changes.push((address, format!("127.0.0.1:{port}")));
        }
        for mount in items(&container["volumeMounts"]) {
            assert!(mount["subPath"].is_null(), "it would never be renewed: {mount}");
            let directory = root.join(text(&mount["name"]));
            fs::create_dir_all(&directory).expect("made");
            for volume in items(&pod["volumes"]).filter(|volume| volume["name"] == mount["name"]) {
                for source in items(&volume["projected"]["sources"]).chain([volume]) {
                    fill(kubernetes, &directory, source, account).await;
                }
            }
            changes.push((text(&mount["mountPath"]), directory.display().to_string()));
        }
        let here = |value: &Value| {
            let here = changes
                .iter()
                .fold(text(value).to_owned(), |text, (from, to)| text.replace(from, to));
            assert!(
                !here.contains("0.0.0.0") && !here.contains(".svc:"),
                "not on loopback: {here}"
            );
            here
        };
        let mut env: Vec<_> = items(&container["env"])
            .map(|one| match text(&one["name"]) {
                // Only advertised to clients: nothing listens there, and the broker does not connect to it.
                name @ ("GEMINGA_KAFKA_ADVERTISE"
                | "GEMINGA_PULSAR_ADVERTISE"
                | "GEMINGA_ROCKETMQ_ADVERTISE") => (name.into(), text(&one["value"]).into()),
                name => (name.to_owned(), here(&one["value"])),
            })
            .collect();
        if pod["automountServiceAccountToken"] != false {
            let file = root.with_extension("kubeconfig");
            fs::write(&file, kubernetes.kubeconfig_of(account).await).expect("written");
            env.push(("KUBECONFIG".into(), file.display().to_string()));
        }
        Self {
            is_etcd: container["command"][0] == "etcd",
            args: items(&container["args"]).map(here).collect(),
            env,
        }
    }

    /// The command that the container runs.
    pub(crate) fn command(&self) -> Command {
        let mut command = self.exec(&[]);
        command.args(&self.args);
        command
    }

    /// As `kubectl exec`.
    pub(crate) fn exec(&self, args: &[&str]) -> Command {
        let mut command = if self.is_etcd { Command::new(Etcd::binary()) } else { geminga() };
        command.args(args).envs(self.env.clone());
        command
    }
}

async fn fill(kubernetes: &Kubernetes, directory: &Path, source: &Value, account: &str) {
    // Atomically, as a kubelet does: a container that is starting would keep a CA that it read half written.
    let write = |name: &str, bytes: &[u8]| {
        let file = tempfile::NamedTempFile::new_in(directory).expect("created");
        fs::write(&file, bytes).expect("written");
        file.persist(directory.join(name)).expect("renamed");
    };
    if let Some(name) = source["secret"]["secretName"].as_str() {
        let only = &source["secret"]["items"];
        let secret = kubernetes.api::<Secret>().get_opt(name).await.expect(name);
        assert!(secret.is_some() || source["secret"]["optional"] == true, "no Secret {name}");
        for (key, bytes) in secret.and_then(|secret| secret.data).unwrap_or_default() {
            if only.is_null() || items(only).any(|item| item["key"] == key) {
                write(&key, &bytes.0);
            }
        }
    }
    if let Some(name) = source["configMap"]["name"].as_str() {
        for (key, text) in
            kubernetes.api::<ConfigMap>().get(name).await.expect(name).data.expect(name)
        {
            write(&key, text.as_bytes());
        }
    }
    if let Some(wish) = source.get("serviceAccountToken") {
        let token = kubernetes.token(account, wish["audience"].as_str()).await;
        write(text(&wish["path"]), token.as_bytes());
    }
}

/// Makes these accounts, and what the controller manager puts into every namespace.
pub(crate) async fn furnish(kubernetes: &Kubernetes, accounts: &[&str]) {
    let object = |kind: &str, name: &str| {
        let metadata = json!({"name": name, "namespace": NAMESPACE});
        json!({"apiVersion": "v1", "kind": kind, "metadata": metadata})
    };
    for account in accounts.iter().chain(&["default"]) {
        kubernetes.make(&object("ServiceAccount", account)).await;
    }
    let mut root = object("ConfigMap", "kube-root-ca.crt");
    root["data"] = json!({"ca.crt": kubernetes.ca});
    kubernetes.make(&root).await;
}
