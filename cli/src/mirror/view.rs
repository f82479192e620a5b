//! The output of `geminga mirror`.

use geminga_proto::admin::v1::{self as pb, MirrorState};
use serde_json::{Value, json};

use super::source::{cluster_of, kafka_of};
use crate::{Failure, Format, output};

const COLUMNS: [&str; 8] = [
    "name",
    "state",
    "source",
    "namespace",
    "standby_topics",
    "promoted_topics",
    "lag_ms",
    "lag_offsets",
];
const DETAILS: [&str; 12] = [
    "error",
    "waiting_for",
    "hold_ms",
    "round_ms",
    "selected_topics",
    "excluded_topics",
    "bytes_per_second",
    "tls",
    "sasl_mechanism",
    "schema_registry",
    "skip_acls",
    "created_at",
];
const PROBLEM: [&str; 4] = ["blocking", "kind", "name", "message"];

pub(super) fn mirrors(all: &[pb::Mirror], format: Format) -> Result<(), Failure> {
    output::list(format, &COLUMNS, all.iter().map(mirror_row))
}

pub(super) fn mirror(mirror: &pb::Mirror, format: Format) -> Result<(), Failure> {
    let topics = Vec::from_iter(mirror.topics.iter().map(topic_row));
    let is_known = topics.iter().all(|topic| !topic["lag_offsets"].is_null());
    let groups = Vec::from_iter(mirror.groups.iter().map(|group| {
        let released_at = output::time_or_none(group.released_at_ms);
        let active = (group.active || is_known).then_some(group.active);
        json!({"group": group.name, "active_at_source": active, "released_at": released_at})
    }));
    let mut row = mirror_row(mirror);
    if format != Format::Table {
        row["topics"] = topics.into();
        row["groups"] = groups.into();
        return output::document(format, &row);
    }
    output::page(format, &[&COLUMNS[..], &DETAILS[..]].concat(), &row)?;
    output::section("", &["topic", "state", "lag_offsets", "promoted_at", "error"], &topics)?;
    output::section("", &["group", "active_at_source", "released_at"], &groups)?;
    output::section("", &PROBLEM, &problem_rows(&mirror.problems))
}

pub(super) fn checked(checked: &pb::CheckMirrorResponse, format: Format) -> Result<(), Failure> {
    let problems = problem_rows(&checked.problems);
    let mut row = json!({
        "source_cluster_id": checked.source_cluster_id,
        "topics": checked.topics,
        "partitions": checked.partitions,
        "groups": checked.groups,
        "acls": checked.acls,
        "schema_versions": checked.schema_versions,
        "problems": problems,
    });
    if format != Format::Table {
        return output::document(format, &row);
    }
    for (field, count) in [
        ("topics", checked.topics.len()),
        ("groups", checked.groups.len()),
        ("problems", problems.len()),
    ] {
        row[field] = count.into();
    }
    let fields = [
        "source_cluster_id",
        "topics",
        "partitions",
        "groups",
        "acls",
        "schema_versions",
        "problems",
    ];
    output::page(format, &fields, &row)?;
    output::section("", &PROBLEM, &problems)
}

pub(super) fn promoted(
    report: &pb::PromoteMirrorResponse,
    dry_run: bool,
    format: Format,
) -> Result<(), Failure> {
    let topics = Vec::from_iter(report.topics.iter().map(|topic| {
        json!({
            "topic": topic.name,
            "uncopied_offsets": uncopied(&topic.partitions),
            "expiring_offsets": topic.expiring_offsets,
            "partitions": partition_rows(&topic.partitions),
        })
    }));
    if format == Format::Table {
        return output::list(format, &["topic", "uncopied_offsets", "expiring_offsets"], topics);
    }
    output::document(
        format,
        &json!({"dry_run": dry_run, "topics": topics, "obstacles": report.obstacles, "lag_ms": report.lag_ms, "warnings": report.warnings}),
    )
}

/// The lines to read before a promotion.
pub(super) fn warnings(preview: &pb::PromoteMirrorResponse) -> Vec<String> {
    let mut lines = Vec::from_iter(preview.obstacles.iter().map(|why| format!("obstacle: {why}")));
    for topic in &preview.topics {
        let (name, expiring) = (&topic.name, topic.expiring_offsets);
        if expiring > 0 {
            lines.push(format!(
                "warning: retention would delete {expiring} offsets of {name}. To keep those that the source still has, first raise its retention.ms or retention.bytes"
            ));
        }
        match uncopied(&topic.partitions) {
            Some(0) => {}
            Some(count) => lines.push(format!("warning: {count} offsets of {name} are not copied")),
            // The line about the lag covers all topics.
            None if preview.lag_ms > 0 => {}
            None => lines.push(format!("warning: it is unknown whether all of {name} is copied")),
        }
    }
    if preview.lag_ms > 0 {
        let seconds = preview.lag_ms.div_ceil(1_000);
        lines.push(format!(
            "warning: messages and acks of the last {seconds} s may be missing here"
        ));
    }
    lines.extend(preview.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines
}

/// None if a side did not answer.
fn uncopied(partitions: &[pb::MirrorPartition]) -> Option<u64> {
    partitions.iter().map(|at| Some(at.source_end?.saturating_sub(at.end?))).sum()
}

fn mirror_row(mirror: &pb::Mirror) -> Value {
    let spec = mirror.spec.clone().unwrap_or_default();
    let is_known = mirror.topics.iter().all(|topic| uncopied(&topic.partitions).is_some());
    let mut row = json!({
        "name": mirror.name,
        "state": state(mirror.state()),
        "error": given(&mirror.error),
        "source_cluster_id": mirror.source_cluster_id,
        "bytes_per_second": (spec.bytes_per_second > 0).then_some(spec.bytes_per_second),
        "standby_topics": mirror.standby_topics,
        "lag_ms": mirror.lag_ms,
        "lag_offsets": is_known.then_some(mirror.lag_offsets),
        "problems": problem_rows(&mirror.problems),
        "created_at": output::time(mirror.created_at_ms),
    });
    let of_source = if let Some(cluster) = cluster_of(mirror) {
        json!({
            "source": cluster.urls,
            "namespace": cluster.namespaces.join(","),
            "hold_ms": cluster.hold_ms,
            "round_ms": (cluster.round_ms > 0).then_some(cluster.round_ms),
            "waiting_for": given(&mirror.waiting_for),
        })
    } else {
        let kafka = kafka_of(&spec);
        json!({
            "source": kafka.bootstrap_servers,
            "bootstrap_servers": kafka.bootstrap_servers,
            "namespace": kafka.namespace,
            "selected_topics": if kafka.topics.is_empty() { json!(["*"]) } else { json!(kafka.topics) },
            "excluded_topics": kafka.exclude_topics,
            "tls": kafka.tls,
            "sasl_mechanism": given(&kafka.sasl_mechanism),
            "schema_registry": given(&kafka.schema_registry_url),
            "skip_acls": kafka.skip_acls,
            "promoted_topics": mirror.promoted_topics,
        })
    };
    for (name, value) in of_source.as_object().into_iter().flatten() {
        row[name] = value.clone();
    }
    row
}

fn topic_row(topic: &pb::MirrorTopic) -> Value {
    json!({
        "topic": topic.name,
        "state": state(topic.state()),
        "error": given(&topic.error),
        "lag_offsets": uncopied(&topic.partitions),
        "promoted_at": output::time_or_none(topic.promoted_at_ms),
        "partitions": partition_rows(&topic.partitions),
    })
}

fn partition_rows(partitions: &[pb::MirrorPartition]) -> Vec<Value> {
    partitions
        .iter()
        .map(|at| json!({"partition": at.partition, "end": at.end, "source_end": at.source_end}))
        .collect()
}

fn problem_rows(problems: &[pb::MirrorProblem]) -> Vec<Value> {
    let row = |of: &pb::MirrorProblem| json!({"blocking": of.blocking, "kind": of.kind, "name": of.name, "message": of.message});
    problems.iter().map(row).collect()
}

fn state(state: MirrorState) -> &'static str {
    match state {
        MirrorState::Unspecified => "unknown",
        MirrorState::Copying => "copying",
        MirrorState::Failing => "failing",
        MirrorState::Diverged => "diverged",
        MirrorState::Promoted => "promoted",
        MirrorState::Writable => "writable",
        MirrorState::Switching => "switching",
        MirrorState::Forced => "forced",
        MirrorState::NeedsFailBack => "needs-fail-back",
        MirrorState::FailingBack => "failing-back",
    }
}

pub(super) fn given(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_unknown_while_the_source_does_not_answer() {
        for (source_end, lag) in [(Some(7), json!(0)), (None, Value::Null)] {
            let partitions = vec![pb::MirrorPartition { partition: 0, end: Some(7), source_end }];
            let topics = vec![pb::MirrorTopic { partitions, ..Default::default() }];
            assert_eq!(topic_row(&topics[0])["lag_offsets"], lag);
            assert_eq!(
                mirror_row(&pb::Mirror { topics, ..Default::default() })["lag_offsets"],
                lag
            );
        }
    }

    #[test]
    fn a_promotion_first_names_what_it_would_delete_or_leave_behind() {
        let warned = |source_end: Option<u64>, expiring_offsets: u64| {
            let partitions = vec![pb::MirrorPartition { partition: 0, end: Some(7), source_end }];
            let topics =
                vec![pb::PromotedTopic { name: "orders".into(), partitions, expiring_offsets }];
            warnings(&pb::PromoteMirrorResponse { topics, ..Default::default() }).concat()
        };
        assert_eq!(warned(Some(7), 0), "");
        assert!(warned(Some(7), 5).contains("retention would delete 5 offsets of orders"));
        assert!(warned(Some(9), 0).contains("2 offsets of orders are not copied"));
        assert!(warned(None, 0).contains("unknown"));
    }
}
