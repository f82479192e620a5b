//! The two releases that docs/operate/kubernetes.md installs, and the operations on them.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use serde_json::Value;

use crate::{
    harness::Etcd,
    kubernetes::{Kubernetes, executable, run, until},
};

/// The namespace, and the name of the cluster's release.
pub(crate) const NAMESPACE: &str = "messaging";
pub(crate) const CLUSTER: &str = "demo";
pub(crate) const CHART: &str = "charts/geminga-cluster";
/// The image that the charts ask for, and its successor.
pub(crate) const IMAGE: &str = concat!("geminga:", env!("CARGO_PKG_VERSION"));
pub(crate) const NEXT_IMAGE: &str = "geminga:next";

/// Labels of pods. The members are the brokers and the bookies.
pub(crate) const MEMBERS: &str = "geminga.io/cluster=demo";
pub(crate) const BROKERS: &str = "geminga.io/cluster=demo,app.kubernetes.io/component=broker";
pub(crate) const BOOKIES: &str = "geminga.io/cluster=demo,app.kubernetes.io/component=bookie";
pub(crate) const OPERATOR: &str = "app.kubernetes.io/name=geminga-operator";
pub(crate) const ETCD: &str = "app.kubernetes.io/component=etcd";

/// Loads the images that the charts ask for onto the nodes: Geminga's and etcd's.
pub(crate) fn load_images(kubernetes: &Kubernetes) {
    let folder = tempfile::tempdir().expect("a folder");
    kubernetes.load(IMAGE, &executable(folder.path()));
    let values = include_str!("../../charts/geminga-cluster/values.yaml");
    let values: Value = serde_saphyr::from_str(values).expect("YAML");
    let image = &values["etcd"]["bundled"]["image"];
    let part = |name: &str| image[name].as_str().expect("text").to_owned();
    kubernetes.load(&format!("{}:{}", part("repository"), part("tag")), Path::new(Etcd::binary()));
}

/// The folder with the charts and the executable of a released version. The first call builds it.
pub(crate) fn released(commit: &str) -> String {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/kubernetes/released");
    run(Command::new(script).arg(commit)).trim().to_owned()
}

/// The `sh` blocks of the section "Install", command by command.
pub(crate) fn commands() -> Vec<String> {
    commands_of(include_str!("../../docs/operate/kubernetes.md"), "Install")
}

/// The `sh` blocks of a section of the manual, command by command.
pub(crate) fn commands_of(page: &str, heading: &str) -> Vec<String> {
    let section = page.split(&format!("## {heading}\n")).nth(1).expect("the section");
    let section = section.split("\n## ").next().expect("its end");
    let blocks =
        section.split("```sh\n").skip(1).map(|block| block.split("```").next().expect("closed"));
    let text: String = blocks.collect();
    text.replace("\\\n", " ")
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(ToOwned::to_owned)
        .collect()
}

/// Upgrades a release with these values, and keeps all others.
pub(crate) fn upgrade(kubernetes: &Kubernetes, release: &str, chart: &str, values: &[&str]) {
    let mut args = vec!["upgrade", release, chart, "--namespace", NAMESPACE, "--reuse-values"];
    for value in values {
        args.extend(["--set", value]);
    }
    kubernetes.helm(&args);
}

/// Runs a command of the manual as printed. Its notes on what it waits for are shown at once.
pub(crate) fn shell(kubernetes: &Kubernetes, command: &str) -> String {
    run(kubernetes.command("bash", &["-euo", "pipefail", "-c", command]).stderr(Stdio::inherit()))
}

pub(crate) fn condition<'a>(object: &'a Value, type_: &str) -> Option<&'a Value> {
    object["status"]["conditions"].as_array()?.iter().find(|condition| condition["type"] == type_)
}

/// The reason why the release has not settled yet, if any. The cluster and its pools must be Ready for their present spec, with
/// nothing in progress.
pub(crate) fn unsettled(kubernetes: &Kubernetes) -> Option<String> {
    for kind in ["gemingaclusters", "bookiepools"] {
        let list = kubernetes.object(NAMESPACE, &[kind]);
        for object in list["items"].as_array().expect("a list") {
            let generation = &object["metadata"]["generation"];
            let holds = |type_: &str, status: &str| {
                condition(object, type_).is_some_and(|condition| {
                    condition["status"] == status && condition["observedGeneration"] == *generation
                })
            };
            if !(holds("Ready", "True") && holds("Reconciling", "False")) {
                return Some(format!(
                    "{kind} {}: {}",
                    object["metadata"]["name"], object["status"]
                ));
            }
        }
    }
    None
}

/// Waits until nothing is unsettled.
pub(crate) async fn settled(kubernetes: &Kubernetes) {
    until(async || unsettled(kubernetes).map_or(Ok(()), Err)).await;
}

/// The pool, with the status that the operator writes.
pub(crate) fn pool(kubernetes: &Kubernetes) -> Value {
    kubernetes.object(NAMESPACE, &["bookiepool", "demo-main"])
}

/// The names of the bookies' volume claims.
pub(crate) fn claims(kubernetes: &Kubernetes) -> Vec<String> {
    let list = kubernetes.object(NAMESPACE, &["pvc", "-l", BOOKIES]);
    let claims = list["items"].as_array().expect("a list").iter();
    claims.map(|claim| claim["metadata"]["name"].as_str().expect("a name").to_owned()).collect()
}
