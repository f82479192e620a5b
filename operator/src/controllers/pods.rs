//! Explains why a pod is not working, using Kubernetes' own messages.

use std::time::Duration;

use geminga_runtime::clock::Timestamp;
use k8s_openapi::{
    api::core::v1::{ContainerState, ContainerStateTerminated, ContainerStatus, Pod},
    apimachinery::pkg::apis::meta::v1::Time,
};
use kube::{Resource, ResourceExt};

/// The time allowed for transient states: a pod that waits for its volume to be created or attached, or that is being deleted.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A pod that is not ready after so many restarts is in trouble.
const RESTARTS_MIN: i32 = 3;
/// Longest part of a message that others wrote, characters.
const WORDS_MAX: usize = 300;

/// Whether Kubernetes counts it as ready.
#[must_use]
pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_deref());
    conditions.unwrap_or_default().iter().any(|c| c.type_ == "Ready" && c.status == "True")
}

/// Whether a container is the broker or the bookie. A sidecar may come before it.
fn is_ours(container: &str) -> bool {
    matches!(container, "broker" | "bookie")
}

/// The image of a pod's broker or bookie.
#[must_use]
pub fn image(pod: &Pod) -> Option<String> {
    pod.spec.as_ref()?.containers.iter().find(|container| is_ours(&container.name))?.image.clone()
}

/// Why a pod does not serve, however short the time: what its containers wait for or ended of, else what its conditions say.
#[must_use]
pub fn why_not_ready(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    if is_ready(pod) {
        return None;
    }
    let containers = || status.container_statuses.iter().flatten();
    let waits = containers().find_map(|one| {
        let waiting = one.state.as_ref()?.waiting.as_ref()?;
        Some(with_words(waiting.reason.as_deref()?, waiting.message.as_deref()))
    });
    let condition = || {
        let conditions = status.conditions.as_deref().unwrap_or_default();
        let failing = conditions.iter().find(|condition| condition.status == "False")?;
        Some(with_words(failing.reason.as_deref()?, failing.message.as_deref()))
    };
    let why = match pod.metadata.deletion_timestamp {
        Some(_) => "Terminating".to_owned(),
        None => waits.or_else(condition).unwrap_or_else(|| "NotReady".to_owned()),
    };
    let before = containers().find_map(|one| one.last_state.as_ref()?.terminated.as_ref());
    Some(match before {
        Some(end) => format!("{why}; ended before: {}", ended(end)),
        None => why,
    })
}

/// `pod NAME: REASON: words`; none if nothing is wrong, or if it passes by itself.
pub(super) fn trouble(pod: &Pod, now: Timestamp) -> Option<String> {
    Some(format!("pod {}: {}", pod.name_any(), why(pod, now)?))
}

/// Whether Kubernetes says that no process of it runs: where it does not say, one may.
pub(super) fn stopped(pod: &Pod) -> bool {
    let Some(status) = &pod.status else { return false };
    let containers = status.container_statuses.as_deref().unwrap_or_default();
    // A sidecar that runs does not count.
    let ours = containers.iter().find(|container| is_ours(&container.name));
    let containers = ours.map_or(containers, std::slice::from_ref);
    match status.phase.as_deref() {
        Some("Failed" | "Succeeded") => true,
        Some("Pending") => containers.iter().all(stands),
        Some("Running") => !containers.is_empty() && containers.iter().all(stands),
        _ => false,
    }
}

/// The end of the log of a pod's broker or bookie that has failed, unless it is ready again.
pub(super) fn last_words(pod: &Pod) -> Option<&str> {
    last_end(pod)?.message.as_deref()
}

/// The latest end of a pod's broker or bookie, unless it is ready again.
pub(super) fn last_end(pod: &Pod) -> Option<&ContainerStateTerminated> {
    let containers = pod.status.as_ref()?.container_statuses.as_ref()?;
    let ours = containers.iter().find(|one| is_ours(&one.name) && !one.ready)?;
    let mut states = ours.state.iter().chain(&ours.last_state);
    states.find_map(|state| state.terminated.as_ref())
}

/// Whether a pod became ready less than `time` ago.
pub(super) fn is_newly_ready(pod: &Pod, now: Timestamp, time: Duration) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_deref());
    let ready = conditions.unwrap_or_default().iter().find(|c| c.type_ == "Ready");
    let since = ready.and_then(|ready| ready.last_transition_time.as_ref());
    is_ready(pod) && since.is_some_and(|since| age(since, now) < time)
}

fn stands(container: &ContainerStatus) -> bool {
    container.state.as_ref().is_none_or(|state| state.running.is_none())
}

fn why(pod: &Pod, now: Timestamp) -> Option<String> {
    let status = pod.status.as_ref()?;
    if let Some(end) = &pod.meta().deletion_timestamp {
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or("none");
        return long_ago(end, now).then(|| {
            format!(
                "Terminating: node {node} has not confirmed the termination, which was due at {}; if the node is gone for good, delete it or taint it with node.kubernetes.io/out-of-service",
                end.0
            )
        });
    }
    if status.phase.as_deref() == Some("Failed") {
        let reason = status.reason.as_deref().unwrap_or("Failed");
        return Some(with_words(reason, status.message.as_deref()));
    }
    let conditions = status.conditions.as_deref().unwrap_or_default();
    let unplaced = conditions.iter().find(|c| c.type_ == "PodScheduled" && c.status == "False");
    if let Some(unplaced) = unplaced {
        let late = unplaced.last_transition_time.as_ref().is_some_and(|at| long_ago(at, now));
        let reason = unplaced.reason.as_deref().unwrap_or("Unschedulable");
        return late.then(|| with_words(reason, unplaced.message.as_deref()));
    }
    let late = status.start_time.as_ref().is_some_and(|at| long_ago(at, now));
    let all = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    all.filter(|container| !container.ready).find_map(|container| of_container(container, late))
}

fn of_container(container: &ContainerStatus, late: bool) -> Option<String> {
    let state = container.state.clone().unwrap_or_default();
    let last = container.last_state.as_ref().and_then(|last| last.terminated.as_ref());
    match state {
        ContainerState { waiting: Some(waiting), .. } => match waiting.reason.as_deref() {
            Some("CrashLoopBackOff") => Some(match last {
                Some(last) => format!("CrashLoopBackOff, it ended with {}", ended(last)),
                None => "CrashLoopBackOff".into(),
            }),
            None | Some("ContainerCreating" | "PodInitializing") => late.then(|| {
                "ContainerCreating for long: a volume or a secret may be missing, kubectl describe pod tells which".into()
            }),
            Some(reason) => Some(with_words(reason, waiting.message.as_deref())),
        },
        ContainerState { terminated: Some(now), .. } => Some(format!("it ended with {}", ended(&now))),
        _ => last
            .filter(|last| {
                container.restart_count >= RESTARTS_MIN || last.reason.as_deref() == Some("OOMKilled")
            })
            .map(|last| format!("{} restarts, it ended with {}", container.restart_count, ended(last))),
    }
}

fn ended(end: &ContainerStateTerminated) -> String {
    let reason =
        format!("{} (exit code {})", end.reason.as_deref().unwrap_or("Error"), end.exit_code);
    with_words(&reason, end.message.as_deref().and_then(cause))
}

/// The last line of a log that is not a hint at the next step.
fn cause(log: &str) -> Option<&str> {
    log.lines().map(str::trim).rfind(|line| !line.is_empty() && !line.starts_with("next: "))
}

fn with_words(reason: &str, words: Option<&str>) -> String {
    match words.map(str::trim).filter(|words| !words.is_empty()) {
        Some(words) => format!("{reason}: {}", words.chars().take(WORDS_MAX).collect::<String>()),
        None => reason.to_owned(),
    }
}

fn long_ago(time: &Time, now: Timestamp) -> bool {
    age(time, now) >= TIMEOUT
}

fn age(time: &Time, now: Timestamp) -> Duration {
    now.since(Timestamp(u64::try_from(time.0.as_millisecond()).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// At 1970-01-01T01:00:00Z.
    const NOW: Timestamp = Timestamp(3_600_000);

    fn pod(status: Value) -> Pod {
        serde_json::from_value(json!({
            "metadata": {"name": "p-0"}, "spec": {"nodeName": "n1", "containers": []}, "status": status,
        }))
        .expect("a pod")
    }

    fn waits(reason: &str, words: &str, last: Value) -> Value {
        let waiting = json!({"reason": reason, "message": words});
        json!({"phase": "Pending", "startTime": "1970-01-01T00:59:30Z", "containerStatuses": [{
            "name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 4,
            "state": {"waiting": waiting}, "lastState": last,
        }]})
    }

    fn runs(restarts: i32, last: &str) -> Value {
        json!({"phase": "Running", "containerStatuses": [{
            "name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": restarts,
            "state": {"running": {}}, "lastState": {"terminated": {"reason": last, "exitCode": 137}},
        }]})
    }

    #[test]
    fn a_pod_that_cannot_run_is_named_with_the_reason_and_the_words_of_kubernetes() {
        let unplaced = |at: &str| {
            json!({"phase": "Pending", "conditions": [{
                "type": "PodScheduled", "status": "False", "reason": "Unschedulable",
                "message": "0/3 nodes are available", "lastTransitionTime": at,
            }]})
        };
        let crashed =
            json!({"terminated": {"reason": "Error", "exitCode": 1, "message": "a\nlast words\n"}});
        for (status, expected) in [
            (
                waits("ImagePullBackOff", "Back-off pulling", json!({})),
                "ImagePullBackOff: Back-off pulling",
            ),
            (
                waits("CreateContainerConfigError", "secret \"s\" not found", json!({})),
                "secret \"s\" not found",
            ),
            (
                waits("CrashLoopBackOff", "back-off 10s", crashed),
                "CrashLoopBackOff, it ended with Error (exit code 1): last words",
            ),
            (runs(1, "OOMKilled"), "1 restarts, it ended with OOMKilled (exit code 137)"),
            (runs(3, "Error"), "3 restarts"),
            (unplaced("1970-01-01T00:58:00Z"), "Unschedulable: 0/3 nodes"),
            (
                json!({"phase": "Failed", "reason": "Evicted", "message": "low on memory"}),
                "Evicted: low on memory",
            ),
        ] {
            let said = trouble(&pod(status.clone()), NOW).unwrap_or_default();
            assert!(said.starts_with("pod p-0: ") && said.contains(expected), "{said}: {status}");
        }
        for passes in [
            unplaced("1970-01-01T00:59:30Z"),
            waits("ContainerCreating", "", json!({})),
            runs(1, "Error"),
            json!({"phase": "Pending"}),
        ] {
            assert_eq!(trouble(&pod(passes.clone()), NOW), None, "{passes}");
        }
        let mut slow = waits("ContainerCreating", "", json!({}));
        slow["startTime"] = json!("1970-01-01T00:50:00Z");
        assert!(trouble(&pod(slow), NOW).is_some_and(|said| said.contains("volume")));
    }

    #[test]
    fn the_cause_of_an_exit_is_quoted_and_not_the_hint_after_it() {
        let log = "starting\nerror: the disk is lost\nnext: geminga bookie ls\n";
        let crashed = json!({"terminated": {"exitCode": 1, "message": log}});
        let said = trouble(&pod(waits("CrashLoopBackOff", "", crashed)), NOW).expect("it fails");
        assert!(said.ends_with("(exit code 1): error: the disk is lost"), "{said}");
    }

    #[test]
    fn a_pod_stuck_on_a_dead_node_is_reported_with_its_node_after_its_grace_period() {
        let mut going = pod(runs(0, "Error"));
        going.metadata.deletion_timestamp =
            serde_json::from_value(json!("1970-01-01T00:59:30Z")).ok();
        assert_eq!(trouble(&going, NOW), None);
        going.metadata.deletion_timestamp =
            serde_json::from_value(json!("1970-01-01T00:50:00Z")).ok();
        let said = trouble(&going, NOW).expect("late");
        assert!(said.contains("node n1") && said.contains("out-of-service"), "{said}");
    }

    #[test]
    fn only_what_kubernetes_says_does_not_run_is_stopped() {
        assert!(stopped(&pod(waits("ImagePullBackOff", "", json!({})))));
        assert!(stopped(&pod(json!({"phase": "Pending"}))));
        assert!(stopped(&pod(json!({"phase": "Failed"}))));
        assert!(!stopped(&pod(runs(9, "Error"))));
        assert!(!stopped(&pod(json!({"phase": "Unknown"}))));
        assert!(!stopped(&pod(json!({"phase": "Running"}))), "nothing is said of its container");
        assert!(!stopped(&Pod::default()));
        let mut meshed = runs(0, "Error");
        let mut bookie = waits("CrashLoopBackOff", "", json!({}))["containerStatuses"][0].clone();
        bookie["name"] = json!("bookie");
        meshed["containerStatuses"].as_array_mut().expect("a list").push(bookie);
        assert!(stopped(&pod(meshed)), "only its sidecar runs");
    }
}
