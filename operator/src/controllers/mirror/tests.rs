use geminga_proto::admin::v1::{self as pb, MirrorState};
use serde_json::{Value, json};

use super::plan::{Observed, Plan, plan, reserves};
use crate::crd::{Mirror, MirrorStatus, Reason};

fn mirror(mut kafka: Value) -> Mirror {
    kafka["bootstrapServers"] = json!(["kafka.example:9092"]);
    let spec = json!({"clusterRef": {"name": "demo"}, "kafka": kafka});
    Mirror::new("old", serde_json::from_value(spec).expect("a spec"))
}

/// The password is hunter2.
fn with_secret(found: Option<pb::Mirror>, reader: &str, version: &str) -> Observed {
    let metadata =
        json!({"resourceVersion": version, "annotations": {"geminga.io/mirror": reader}});
    let secret = json!({"metadata": metadata, "data": {"password": "aHVudGVyMg=="}});
    Observed { secret: Some(serde_json::from_value(secret).expect("a Secret")), ..seen(found) }
}

fn seen(found: Option<pb::Mirror>) -> Observed {
    Observed { found, ..Observed::default() }
}

fn stored(planned: &Plan) -> pb::Mirror {
    pb::Mirror { spec: planned.actions[0].request.spec.clone(), ..Default::default() }
}

fn password(planned: &Plan) -> Option<&str> {
    planned.actions[0].request.credentials.as_ref().map(|it| it.password.as_str())
}

#[test]
fn a_secret_that_does_not_name_the_mirror_looks_like_a_missing_one() {
    let object = mirror(json!({"credentialsSecret": "login"}));
    let (foreign, missing) =
        (plan(&object, with_secret(None, "other", "1")), plan(&object, seen(None)));
    assert!(foreign.actions.is_empty());
    assert_eq!((foreign.report, foreign.status), (missing.report, missing.status));
}

#[test]
fn credentials_follow_their_secret_and_are_shown_nowhere() {
    let mut object = mirror(json!({"credentialsSecret": "login"}));
    let first = plan(&object, with_secret(None, "old", "1"));
    assert_eq!(password(&first), Some("hunter2"));
    let shown = format!("{} {:?} {:?}", first.actions[0], first.status, first.report);
    assert!(shown.starts_with("create mirror old") && !shown.contains("hunter2"), "{shown}");

    object.status = Some(first.status.clone());
    let found = || Some(stored(&first));
    assert!(plan(&object, with_secret(found(), "old", "1")).actions.is_empty());
    assert_eq!(password(&plan(&object, with_secret(found(), "old", "2"))), Some("hunter2"));
    object.spec.kafka.as_mut().expect("its source").credentials_secret = None;
    assert_eq!(password(&plan(&object, seen(found()))), Some(""), "they leave with the Secret");
    (object.status, object.spec.bytes_per_second) = (None, Some(4_096));
    assert_eq!(password(&plan(&object, seen(found()))), None, "an adopted mirror keeps its own");
}

#[test]
fn the_state_of_a_mirror_is_reported_and_never_corrected() {
    let object = mirror(json!({}));
    let made = stored(&plan(&object, seen(None)));
    for (state, reason, is_stalled) in [
        (MirrorState::Copying, Reason::AsSpecified, false),
        (MirrorState::Promoted, Reason::AsSpecified, false),
        (MirrorState::Writable, Reason::AsSpecified, false),
        (MirrorState::Switching, Reason::Applying, false),
        (MirrorState::Forced, Reason::MirrorFailing, false),
        (MirrorState::NeedsFailBack, Reason::MirrorFailing, true),
        (MirrorState::Failing, Reason::MirrorFailing, false),
        (MirrorState::Diverged, Reason::MirrorFailing, true),
    ] {
        let found = pb::Mirror { state: state.into(), lag_ms: 7_900, ..made.clone() };
        let Plan { actions, status, report } = plan(&object, seen(Some(found)));
        assert!(actions.is_empty());
        assert_eq!(
            (report.reason, report.stalled, status.lag_seconds),
            (reason, is_stalled, Some(7))
        );
    }
}

#[test]
fn a_mirror_reserves_the_topics_that_it_selects_until_it_is_promoted() {
    let reserved = |object: &Mirror| {
        ["a", "abc", "b", "_a"].map(|name| reserves(object, &format!("public/default/{name}")))
    };
    assert_eq!(reserved(&mirror(json!({}))), [true, true, true, false]);
    let mut object = mirror(json!({"topics": ["a*", "_a"], "excludeTopics": ["ab*"]}));
    assert_eq!(reserved(&object), [true, false, false, true]);
    assert!(!reserves(&object, "acme/shop/a"));
    object.status = Some(MirrorStatus { promoted_topics: 1, ..MirrorStatus::default() });
    assert_eq!(reserved(&object), [false; 4]);
}

#[test]
fn a_mirror_between_clusters_reserves_its_namespaces_until_the_server_has_it() {
    let geminga = json!({"urls": ["https://east.example:8650"], "namespaces": ["acme/shop"]});
    let spec = json!({"clusterRef": {"name": "demo"}, "geminga": geminga});
    let mut object = Mirror::new("dr", serde_json::from_value(spec).expect("a spec"));
    let names = ["acme/shop", "acme/shop/orders", "acme/shop-tail/orders", "public/default/a"];
    let first = plan(&object, seen(None));
    let found = pb::Mirror { state: MirrorState::Writable.into(), ..stored(&first) };
    object.status = Some(first.status);
    assert_eq!(names.map(|name| reserves(&object, name)), [true, true, false, false]);

    let status = plan(&object, seen(Some(found))).status;
    assert_eq!(status.state.as_deref(), Some("writable"));
    object.status = Some(status);
    assert_eq!(names.map(|name| reserves(&object, name)), [false; 4]);
}
