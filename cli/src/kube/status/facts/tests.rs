use serde_json::{Value, from_value, json};

use super::*;

fn pod(name: &str, component: &str, ready: bool) -> Value {
    let mut labels = json!({"app.kubernetes.io/component": component});
    if component != "etcd" {
        labels[CLUSTER_LABEL] = json!("demo");
    }
    json!({
        "metadata": {"name": name, "namespace": "n", "labels": labels},
        "status": {"conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }}]},
    })
}

/// The state of a cluster with three brokers and this stored Ready.
fn state(ready: &str, pods: &[Value], sets: &[Value]) -> State {
    let cluster = json!({
        "apiVersion": "geminga.io/v1alpha1", "kind": "GemingaCluster",
        "metadata": {"name": "demo", "namespace": "n", "generation": 1},
        "spec": {"image": "i", "etcd": {"endpoints": ["http://e:2379"]}, "brokers": {"replicas": 3}},
        "status": {"conditions": [{
            "type": "Ready", "status": ready, "reason": "AsSpecified", "message": "",
            "observedGeneration": 1, "lastTransitionTime": "2026-01-01T00:00:00Z",
        }]},
    });
    let pods: Vec<Pod> = from_value(json!(pods)).expect("pods");
    let sets: Vec<StatefulSet> = from_value(json!(sets)).expect("sets");
    let cluster = cluster_state(&from_value(cluster).expect("a cluster"), &[], &pods, &sets);
    State { clusters: vec![cluster], ..State::default() }
}

/// Whether it is Ready, and whether it is settled.
fn goals(pods: &[Value], sets: &[Value]) -> [bool; 2] {
    let state = state("True", pods, sets);
    [Goal::Ready, Goal::Settled].map(|goal| state.first_trouble(goal).is_none())
}

#[test]
fn waiting_lasts_until_a_change_of_etcd_has_reached_its_pods() {
    let rolled_to = |revision: &str, generation: i64| {
        json!({
            "replicas": 1, "observedGeneration": generation, "currentRevision": revision, "updateRevision": "new",
        })
    };
    for name in ["demo-etcd", "demo-etcd-ha"] {
        for (status, is_settled) in [
            (rolled_to("new", 1), false),
            (rolled_to("old", 2), false),
            (rolled_to("new", 2), true),
            (json!({"replicas": 0}), true),
        ] {
            let metadata = json!({"name": name, "namespace": "n", "generation": 2});
            let set = json!({"metadata": metadata, "status": status});
            assert_eq!(goals(&[], &[set]), [true, is_settled], "{name}: {status}");
        }
        let mut terminating = pod(&format!("{name}-0"), "etcd", true);
        terminating["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        assert_eq!(goals(&[terminating], &[]), [true, false], "{name}");
    }
}

#[test]
fn a_stored_ready_counts_only_while_the_pods_agree() {
    let of = |component: &str, ready: &[bool]| {
        let set = if component == "etcd" { "etcd-ha" } else { component };
        let one = |(at, ready): (usize, &bool)| pod(&format!("demo-{set}-{at}"), component, *ready);
        goals(&ready.iter().enumerate().map(one).collect::<Vec<_>>(), &[])
    };
    for component in ["broker", "bookie", "etcd"] {
        assert_eq!(of(component, &[false]), [false, false], "{component}");
        assert_eq!(of(component, &[true, false, true]), [true, false], "{component}");
        assert_eq!(of(component, &[]), [true, true], "{component}");
    }
    assert_eq!(of("broker", &[false, true, true, true]), [true, true], "one was evicted");
    assert_eq!(of("certificates", &[false]), [true, true], "a job has completed");
    assert_eq!(goals(&[pod("other-etcd-0", "etcd", false)], &[]), [true, true]);
}

#[test]
fn an_etcd_that_is_not_ready_is_the_cause_and_the_next_step() {
    let pods = [pod("main-bookie-0", "bookie", false), pod("demo-etcd-0", "etcd", false)];
    let state = state("False", &pods, &[]);
    let trouble = state.first_trouble(Goal::Ready).expect("not Ready");
    assert!(trouble.contains("etcd is not ready: pod demo-etcd-0"), "{trouble}");
    assert_eq!(state.next(""), "kubectl describe pod -n n demo-etcd-0");
}
