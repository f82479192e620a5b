//! Conditions: `Ready`, `Reconciling`, `Stalled`, each with a reason of one enum.

use std::time::Duration;

use geminga_runtime::clock::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The type of a condition.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum ConditionType {
    /// The resource matches its spec, and works.
    Ready,
    /// The operator is working on the resource, or is waiting for something that needs no intervention.
    Reconciling,
    /// The resource makes no progress without intervention.
    Stalled,
}

/// Whether the condition holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ConditionStatus {
    /// The condition holds.
    True,
    /// The condition does not hold.
    False,
    /// The state is currently unknown.
    Unknown,
}

/// The reason for a condition's status. Events use the same reasons.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Reason {
    /// Everything matches the spec.
    AsSpecified,
    /// The object carries geminga.io/paused: nothing is done.
    Paused,
    /// The object carries geminga.io/dry-run: the planned steps are in status.plan.
    DryRun,
    /// The spec cannot be carried out; the message names the field.
    InvalidSpec,
    /// The cluster or connection that the spec names does not exist.
    ClusterNotFound,
    /// The server does not answer; the operator retries.
    ServerUnreachable,
    /// The server refused a change; the message has its reason.
    ServerRefused,
    /// The Kubernetes API refused a change; the message has its error.
    ApiRefused,
    /// The server at this address belongs to a different cluster than before, so its answers are ignored.
    ClusterChanged,
    /// The parent tenant, namespace or topic, or a schema that is referred to, does not exist yet.
    ParentNotFound,
    /// Another object declares the same resource, or it exists on the server with parameters that cannot be changed.
    Conflict,
    /// The schema is not compatible with its subject's versions; the message says which change breaks which reader.
    Incompatible,
    /// It cannot be deleted because it is not empty.
    NotEmpty,
    /// Objects are being created or corrected, or that waits for a mirror.
    Applying,
    /// Pods are starting.
    Starting,
    /// A pod cannot start, crashes, or does not terminate; the message names the pod and the cause.
    PodFailing,
    /// Pods are being replaced, one at a time.
    Rolling,
    /// The rolling update waits until all ledgers are fully replicated and every bookie is available.
    RollBlocked,
    /// Brokers keep their image until every bookie runs the new one.
    WaitingForBookies,
    /// A bookie's ledgers are being moved away.
    Draining,
    /// A drain is blocked; the message names the cause.
    DrainBlocked,
    /// Volumes are growing.
    GrowingVolumes,
    /// The spec asks for smaller volumes than the existing ones, but volumes never shrink.
    VolumesNeverShrink,
    /// The topic has grown beyond the segments of the spec, and never shrinks.
    SegmentsNeverShrink,
    /// The topic was not split, because the clients that the message names could lose the order of keys; or it refuses the keys of other protocols.
    OrderAtRisk,
    /// A mirror cannot copy everything; the message names the cause.
    MirrorFailing,
    /// Clients cannot use some segments, because their brokers cannot load them; the message has the cause and the next step.
    SegmentsUnavailable,
    /// Replicas share a node, because too few nodes have a bookie.
    SharedNode,
    /// Volumes that hold data belong to a pool that does not exist; the message names them.
    PoolMissing,
    /// TLS or authentication is being turned on or off in stages; the message names the stage.
    ChangingSecurity,
    /// The cluster's pods are being stopped.
    Stopping,
    /// The cluster is stopped, and keeps its volumes.
    Stopped,
    /// Something that the spec refers to does not exist; the message names it.
    ReferenceNotFound,
    /// The cluster does not allow this namespace what the spec asks for.
    NotAllowed,
    /// The object is being deleted.
    Deleting,
}

impl Reason {
    /// Whether this reason is reported as a warning although the object is not stalled. It may resolve by itself, but often does
    /// not.
    pub(crate) fn warns(self) -> bool {
        matches!(
            self,
            Self::PodFailing | Self::DrainBlocked | Self::MirrorFailing | Self::SegmentsUnavailable
        )
    }
}

/// One condition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// The type of the condition.
    #[serde(rename = "type")]
    pub type_: ConditionType,
    /// Whether the condition holds.
    pub status: ConditionStatus,
    /// The generation of the spec that this condition describes.
    pub observed_generation: i64,
    /// When the status of this condition last changed.
    #[schemars(extend("format" = "date-time"))]
    pub last_transition_time: String,
    /// The reason, as one word.
    pub reason: Reason,
    /// The reason, as a sentence.
    pub message: String,
}

impl Condition {
    /// The time since the condition's status last changed.
    pub(crate) fn lasted(&self, now: Timestamp) -> Duration {
        let since = self.last_transition_time.parse::<jiff::Timestamp>();
        let since = since.map_or(now, |since| {
            Timestamp(u64::try_from(since.as_millisecond()).unwrap_or_default())
        });
        now.since(since)
    }
}

/// A plan's assessment of its object, from which the conditions are derived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusReport {
    /// Whether it is as the spec says, and works.
    pub ready: ConditionStatus,
    /// Work under way, or something that is waited for.
    pub reconciling: bool,
    /// Somebody has to help.
    pub stalled: bool,
    /// The weightiest reason.
    pub reason: Reason,
    /// The case in words.
    pub message: String,
}

/// Longest message of a condition, characters.
const MESSAGE_MAX: usize = 1_000;

impl StatusReport {
    /// As specified.
    #[must_use]
    pub fn ready() -> Self {
        Self {
            ready: ConditionStatus::True,
            reconciling: false,
            stalled: false,
            reason: Reason::AsSpecified,
            message: "as specified".into(),
        }
    }

    /// Stopped, as the spec says.
    #[must_use]
    pub fn stopped() -> Self {
        let message =
            "no pod runs, and the volumes are kept: remove spec.stopped of the cluster to start it"
                .into();
        Self { ready: ConditionStatus::False, reason: Reason::Stopped, message, ..Self::ready() }
    }

    /// Under way.
    #[must_use]
    pub fn working(ready: bool, reason: Reason, message: impl Into<String>) -> Self {
        let ready = if ready { ConditionStatus::True } else { ConditionStatus::False };
        Self { ready, reconciling: true, stalled: false, reason, message: message.into() }
    }

    /// Not to be known now; it is looked at again.
    #[must_use]
    pub fn unknown(reason: Reason, message: impl Into<String>) -> Self {
        Self {
            ready: ConditionStatus::Unknown,
            reconciling: true,
            stalled: false,
            reason,
            message: message.into(),
        }
    }

    /// Stuck until somebody helps.
    #[must_use]
    pub fn stalled(ready: bool, reason: Reason, message: impl Into<String>) -> Self {
        let ready = if ready { ConditionStatus::True } else { ConditionStatus::False };
        Self { ready, reconciling: false, stalled: true, reason, message: message.into() }
    }

    /// Of an object that the operator must leave alone.
    #[must_use]
    pub fn paused() -> Self {
        Self::idle(Reason::Paused, "geminga.io/paused is set")
    }

    /// Nothing is done and nothing is claimed.
    #[must_use]
    pub fn idle(reason: Reason, message: impl Into<String>) -> Self {
        Self {
            ready: ConditionStatus::Unknown,
            reconciling: false,
            stalled: false,
            reason,
            message: message.into(),
        }
    }

    /// As conditions; a condition whose status is as in `before` keeps its time. A stopped object has no `Ready`: it serves no
    /// client, and Helm and Flux would wait for as long as that condition is false.
    #[must_use]
    pub fn conditions(
        &self,
        before: &[Condition],
        generation: i64,
        now: Timestamp,
    ) -> Vec<Condition> {
        let truth = |holds| if holds { ConditionStatus::True } else { ConditionStatus::False };
        [
            (ConditionType::Ready, self.ready),
            (ConditionType::Reconciling, truth(self.reconciling)),
            (ConditionType::Stalled, truth(self.stalled)),
        ]
        .into_iter()
        .filter(|(type_, _)| *type_ != ConditionType::Ready || self.reason != Reason::Stopped)
        .map(|(type_, status)| {
            let same = before.iter().find(|c| c.type_ == type_ && c.status == status);
            Condition {
                type_,
                status,
                observed_generation: generation,
                last_transition_time: same
                    .map_or_else(|| rfc3339(now), |c| c.last_transition_time.clone()),
                reason: self.reason,
                message: self.message.chars().take(MESSAGE_MAX).collect(),
            }
        })
        .collect()
    }
}

/// A time as Kubernetes writes it: seconds, in UTC.
fn rfc3339(time: Timestamp) -> String {
    let seconds = i64::try_from(time.0 / 1_000).unwrap_or(i64::MAX);
    jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_keeps_its_time_while_its_status_stays() {
        let first = StatusReport::working(false, Reason::Starting, "1 of 3 pods are ready")
            .conditions(&[], 1, Timestamp(1_000));
        assert_eq!(first[0].last_transition_time, "1970-01-01T00:00:01Z");
        let second = StatusReport::working(true, Reason::Rolling, "2 of 3 pods are replaced")
            .conditions(&first, 2, Timestamp(9_000));
        assert_eq!(second[0].last_transition_time, "1970-01-01T00:00:09Z", "ready changed");
        assert_eq!(second[1].last_transition_time, "1970-01-01T00:00:01Z", "still reconciling");
        assert!(second.iter().all(|c| c.observed_generation == 2 && c.reason == Reason::Rolling));
        assert_eq!(second[1].lasted(Timestamp(9_500)), Duration::from_millis(8_500));
        assert_eq!(second[1].lasted(Timestamp(0)), Duration::ZERO, "a clock that was set back");
    }

    #[test]
    fn a_stopped_object_is_neither_ready_nor_waited_for() {
        let conditions = StatusReport::stopped().conditions(&[], 1, Timestamp(0));
        let types: Vec<_> = conditions.iter().map(|it| (it.type_, it.status)).collect();
        let no = ConditionStatus::False;
        assert_eq!(types, [(ConditionType::Reconciling, no), (ConditionType::Stalled, no)]);
    }

    #[test]
    fn a_long_message_is_cut() {
        let long = "x".repeat(5_000);
        let report = StatusReport::stalled(false, Reason::ServerRefused, long);
        assert_eq!(report.conditions(&[], 1, Timestamp(0))[0].message.len(), MESSAGE_MAX);
    }
}
