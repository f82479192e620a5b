//! A Kubernetes cluster with real nodes, and the commands that a user would type.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Output},
    thread,
    time::Duration,
};

use serde_json::Value;

use crate::{
    harness::within,
    steps::{self, Step},
};

/// The time that a step may take before the test fails. Two verified drains take about four minutes.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(600);
/// Number of nodes.
pub(crate) const NODES: u32 = 3;
/// Set for the run of a test in the cluster's network.
const INSIDE: &str = "GEMINGA_NODES_INSIDE";
/// The exit code with which the script says that this machine's network, mounts or settings have changed.
const MACHINE_CHANGED: i32 = 3;

fn project() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The Kubernetes cluster, for a test that runs in its network.
pub(crate) struct Kubernetes(());

impl Kubernetes {
    /// Runs the calling test again in the cluster's network, where this returns the cluster. Outside it returns none, once that run
    /// has passed and the cluster has ended. Nothing can be downloaded in there, so get the test's tools first.
    ///
    /// The cluster is a new one, unless the selected steps lack `up`.
    pub(crate) fn enter() -> Option<Self> {
        if env::var_os(INSIDE).is_some() {
            return Some(Self(()));
        }
        let steps = steps::selected();
        if steps.as_ref().is_none_or(|steps| steps.split(',').next().map(str::trim) == Some("up")) {
            // A test that was killed may have left a cluster, and the machine may have changed since.
            let down = cluster(&["down"]).status().expect("the script runs");
            assert!(matches!(down.code(), Some(0 | MACHINE_CHANGED)), "down: {down}");
            let step = Step::begin("nodes come up");
            script(&["up", &NODES.to_string()]);
            step.end("");
        }
        let test = steps::test_name();
        let status = cluster(&["run"])
            .arg(env::current_exe().expect("the test's path"))
            .args([test.as_str(), "--exact", "--nocapture"])
            .env(INSIDE, "1")
            .status()
            .expect("the script runs");
        if env::var_os("NODES_KEEP").is_none() && steps.is_none() {
            script(&["down"]);
        }
        assert!(status.success(), "{test} failed in the cluster's network: see its output above");
        None
    }

    /// Loads an executable onto every node, as an image.
    pub(crate) fn load(&self, image: &str, executable: &Path) {
        let folder = tempfile::tempdir().expect("a folder");
        let archive = folder.path().join("image.tar");
        run(Command::new(project().join("scripts/image")).arg(executable).arg(image).arg(&archive));
        script(&["load", &archive.to_string_lossy()]);
    }

    /// Starts every node again, with its disks.
    pub(crate) fn power_on(&self) {
        script(&["up"]);
    }

    /// Ends a pod's geminga process with `kill -9`, from its node, so that Kubernetes is not notified.
    pub(crate) fn kill_process(&self, namespace: &str, pod: &str) {
        assert!(self.kill_process_if_any(namespace, pod), "{pod} has a process");
    }

    /// As [`Self::kill_process`]; returns whether the pod had one.
    pub(crate) fn kill_process_if_any(&self, namespace: &str, pod: &str) -> bool {
        let seen = self.object(namespace, &["pod", pod]);
        let uid = seen["metadata"]["uid"].as_str().expect("a uid");
        let node = seen["spec"]["nodeName"]
            .as_str()
            .and_then(|name| name.strip_prefix("node"))
            .expect("on a node");
        let kill = format!(
            "for p in $(pgrep -x geminga); do grep -q '{uid}' /proc/$p/cgroup && kill -9 $p && echo $p; done; true"
        );
        !script(&["exec", node, "bash", "-c", &kill]).trim().is_empty()
    }

    /// A command with kubectl and helm on its PATH, in the project's folder.
    pub(crate) fn command(&self, program: &str, args: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.args(args).current_dir(project());
        command.env("PATH", Self::path()).env_remove("GEMINGA_SERVER");
        command
    }

    fn path() -> String {
        let binary = Path::new(env!("CARGO_BIN_EXE_geminga")).parent().expect("a folder");
        format!("{}:{}", binary.display(), env::var("PATH").expect("a PATH"))
    }

    /// Standard output of kubectl.
    ///
    /// # Panics
    /// If it fails.
    pub(crate) fn kubectl(&self, args: &[&str]) -> String {
        run(&mut self.command("kubectl", args))
    }

    pub(crate) fn helm(&self, args: &[&str]) -> String {
        run(&mut self.command("helm", args))
    }

    /// An object, or a list of them.
    pub(crate) fn object(&self, namespace: &str, what: &[&str]) -> Value {
        let text = self.kubectl(&[&["--namespace", namespace, "get", "-o", "json"], what].concat());
        serde_json::from_str(&text).expect("JSON")
    }

    /// Applies objects, given as YAML or JSON.
    pub(crate) fn apply(&self, namespace: &str, objects: &str) {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("objects");
        fs::write(&file, objects).expect("written");
        self.kubectl(&["-n", namespace, "apply", "-f", &file.to_string_lossy()]);
    }

    /// Cuts the power of a node, and waits until Kubernetes has noticed.
    pub(crate) async fn lose(&self, node: u32) {
        script(&["kill", &node.to_string()]);
        let name = format!("node{node}");
        until(async || {
            let ready = r#"jsonpath={.status.conditions[?(@.type=="Ready")].status}"#;
            let ready = self.kubectl(&["get", "node", &name, "-o", ready]);
            (ready != "True").then_some(()).ok_or_else(|| format!("{name} counts as ready"))
        })
        .await;
    }

    /// Names of the pods with these labels that are not being deleted.
    pub(crate) fn pods(&self, namespace: &str, labels: &str) -> Vec<String> {
        let list = self.object(namespace, &["pods", "-l", labels]);
        let items = list["items"].as_array().expect("a list").iter();
        items
            .filter(|pod| pod["metadata"]["deletionTimestamp"].is_null())
            .map(|pod| pod["metadata"]["name"].as_str().expect("a name").to_owned())
            .collect()
    }

    /// Prints the state of the cluster beside the test's output.
    fn explain(&self) {
        for args in [
            &["get", "nodes,pods,pvc", "-A", "-o", "wide"][..],
            &["get", "geminga", "-A", "-o", "yaml"],
            &["get", "events", "-A", "--sort-by=.lastTimestamp"],
            &[
                "logs",
                "-n",
                "messaging",
                "-l",
                "app.kubernetes.io/name=geminga-operator",
                "--tail",
                "60",
            ],
            &[
                "logs",
                "-n",
                "messaging",
                "-l",
                "app.kubernetes.io/name=geminga",
                "--tail",
                "40",
                "--prefix",
            ],
        ] {
            let output = self.command("kubectl", args).output();
            let output = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
            eprintln!("== kubectl {}\n{}", args.join(" "), output.unwrap_or_default());
        }
    }
}

impl Drop for Kubernetes {
    fn drop(&mut self) {
        if thread::panicking() {
            self.explain();
        }
    }
}

fn cluster(args: &[&str]) -> Command {
    let mut command = Command::new(project().join("scripts/kubernetes/cluster"));
    command.args(args);
    // To shorten the test a node is lost after 16 s instead of 50 s, and its pods leave after 10 s instead of 5 min.
    command.env("GEMINGA_NODES_GRACE", "16s").env("GEMINGA_NODES_TOLERATION_S", "10");
    command
}

fn script(args: &[&str]) -> String {
    run(&mut cluster(args))
}

/// Runs a command that must succeed; returns its standard output.
pub(crate) fn run(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().expect("the command is there");
    let (out, err) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
    assert!(status.success(), "{command:?}: {status}\n{out}\n{err}");
    out.into_owned()
}

/// The executable for the image, without debug information.
pub(crate) fn executable(folder: &Path) -> PathBuf {
    let built = env::var_os("NODES_IMAGE").unwrap_or_else(|| env!("CARGO_BIN_EXE_geminga").into());
    let stripped = folder.join("geminga");
    fs::copy(built, &stripped).expect("copied");
    run(Command::new("strip").arg(&stripped));
    stripped
}

/// Waits until `condition` returns something; before that it says what is missing. Looks seldom: each one starts processes.
///
/// # Panics
/// When it does not in time.
pub(crate) async fn until<T>(condition: impl AsyncFnMut() -> Result<T, String>) -> T {
    within(STEP_TIMEOUT, Duration::from_millis(500), condition).await
}
