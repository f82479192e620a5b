//! Plans the steps for a tenant, namespace, topic, subscription or AMQP resource. Pure.
//!
//! ```text
//! being deleted ──► Retain, or declared by another object: let go │ others declare a part: wait │ Delete: wait for GRACE, delete, let go
//!                   │ cluster gone, or waited for LET_GO: let go
//! otherwise     ──► another object owns it: conflict │ finalizer as the deletion policy needs it ─► create │ update │ conflict
//!                   ─► policies: note, set, un-set later
//! ```

use std::{collections::BTreeMap, fmt, time::Duration};

use geminga_proto::names::TopicName;
use geminga_runtime::clock::Timestamp;
use serde::Deserialize;

use super::keys;
use crate::{
    controllers::marks::Marks,
    controllers::ownership::{Ownership, Spared},
    controllers::policies::{
        Changes, DueChanges, due_changes, mention_waiting, write_announcement,
    },
    crd::{
        ConditionStatus, ConditionType, DeletionPolicy, Partitioner, PolicyValues, Reason,
        ResourceStatus, StatusReport, SubscriptionKind,
    },
    server_amqp::AmqpResource,
    server_resource::{Compared, Found, KAFKA_POLICIES, KafkaConfig, ServerResource, Wish},
};

/// The time that a deletion waits for an unreachable or refusing server, or for other objects, before the finalizer is removed anyway.
pub const LET_GO: Duration = Duration::from_secs(300);

/// The time between the deletion of an object and that of its data. Argo CD prunes a renamed object before it applies the new one.
pub const GRACE: Duration = Duration::from_secs(15);

/// In the status, the names of Kafka's configuration stand among the policies, behind this prefix.
const KAFKA: &str = "kafka:";

/// Among the policies in the status: the spec's partitioner Kafka has been applied. The server does not show whether it has.
const PARTITIONER: &str = "spec.partitioner";
/// Among the policies in the status: the subscription has its type from this object, which may therefore give it the default again.
const TYPE: &str = "spec.type";

/// Whether the cluster that the object names can be asked.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Target {
    /// There is no such GemingaCluster or GemingaConnection, or it is being deleted.
    Gone,
    /// It does not answer: why.
    Silent(String),
    /// It answers.
    Answers,
}

/// The state observed on the server.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Observed {
    /// The cluster.
    pub target: Target,
    /// The resource that exists under this name.
    #[serde(default)]
    pub found: Option<Found>,
    /// Policies that its level has set.
    #[serde(default)]
    pub own_policies: PolicyValues,
    /// The names of Kafka's configuration that differ from the spec, or have left it and are still set.
    #[serde(default)]
    pub kafka_changes: Vec<String>,
    /// Kafka or Pulsar producers have placed the topic's keys by a hash of their own.
    #[serde(default)]
    pub custom_key_placement: bool,
    /// The object's part in the resource.
    #[serde(default)]
    pub ownership: Ownership,
    /// The object that keeps the resource from being deleted.
    #[serde(default)]
    pub spared: Option<Spared>,
    /// A sentence about something that the spec refers to, and that does not exist.
    #[serde(default)]
    pub missing: Option<String>,
}

impl Observed {
    /// Nothing is known of the resource.
    #[must_use]
    pub fn nothing(target: Target) -> Self {
        Self {
            target,
            found: None,
            own_policies: PolicyValues::new(),
            kafka_changes: Vec::new(),
            custom_key_placement: false,
            ownership: Ownership::Owner,
            spared: None,
            missing: None,
        }
    }
}

/// A step, in the order in which they are taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// From now on the deletion of the object waits for us.
    AddFinalizer,
    /// The deletion of the object does not wait for us.
    RemoveFinalizer,
    /// Writes to the status which policies are ours, before they are set: a crash in between forgets none.
    Note(Vec<String>),
    /// Changes nothing. Its event says that these policies have left the spec, and will be un-set.
    Announce(Vec<String>),
    /// Changes nothing. Its event says why the resource is not deleted.
    Keep(String),
    /// Ends the refusal of keys on a topic whose Kafka producers have used a partitioner of their own.
    UseKafkaPartitioner(TopicName),
    /// Creates it.
    Create(ServerResource),
    /// Changes what can be changed.
    Update(ServerResource),
    /// Sets and un-sets policies of a scope.
    SetPolicies {
        /// As the contract names it.
        scope: String,
        /// Fields to set.
        set: PolicyValues,
        /// Fields to be taken from the level above again.
        unset: Vec<String>,
    },
    /// Changes Kafka's configuration of a topic.
    ConfigureKafka {
        /// Its full name.
        topic: String,
        /// The whole configuration in the spec.
        set: KafkaConfig,
        /// Names that return to their defaults.
        unset: Vec<String>,
    },
    /// Deletes it with everything in it.
    Delete {
        /// The resource to delete.
        resource: ServerResource,
        /// The last try: the object is let go even if the server refuses.
        last_try: bool,
    },
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddFinalizer => f.write_str("add finalizer"),
            Self::RemoveFinalizer => f.write_str("remove finalizer"),
            Self::Note(names) => write!(f, "note policies {}", names.join(", ")),
            Self::Announce(names) => write_announcement(f, names),
            Self::Keep(why) => f.write_str(why),
            Self::UseKafkaPartitioner(topic) => write!(f, "switch {topic} to Kafka's partitioner"),
            Self::Create(resource) => write!(f, "create {resource}"),
            Self::Update(resource) => write!(f, "update {resource}"),
            Self::SetPolicies { scope, set, unset } => {
                write!(f, "policies of {scope}:")?;
                for (name, value) in set {
                    write!(f, " {name}={value}")?;
                }
                unset.iter().try_for_each(|name| write!(f, " un-set {name}"))
            }
            Self::ConfigureKafka { topic, set, unset } => {
                write!(f, "Kafka configuration of {topic}:")?;
                set.iter().try_for_each(|(name, value)| write!(f, " {name}={value}"))?;
                unset.iter().try_for_each(|name| write!(f, " un-set {name}"))
            }
            Self::Delete { resource, last_try: false } => write!(f, "delete {resource}"),
            Self::Delete { resource, last_try: true } => write!(f, "try to delete {resource}"),
        }
    }
}

/// The steps to take, and the status to report afterwards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// In order; each is only taken when those before it succeeded.
    pub actions: Vec<Action>,
    /// The status when all of them succeeded.
    pub report: StatusReport,
    /// The object's policies when all of them succeeded.
    pub managed_policies: Vec<String>,
    /// Those of them that wait to be un-set, with the time at which each left the spec.
    pub removed_policies: BTreeMap<String, i64>,
    /// Whether the object owns the resource when all of them succeeded.
    pub is_owner: bool,
}

/// Decides. `before` is the status that was last written.
#[must_use]
pub fn plan(
    wish: &Result<Wish, String>,
    marks: &Marks,
    before: &ResourceStatus,
    observed: &Observed,
    now: Timestamp,
) -> Plan {
    let wanted = wish.as_ref().map(wanted).unwrap_or_default();
    let mut managed = before.managed_policies.clone();
    let applied = wish.as_ref().ok().and_then(|wish| applied_field(&wish.resource));
    // An older operator has applied this spec, and recorded no field.
    if let Some(field) = applied
        && is_settled(before, marks)
        && !managed.iter().any(|name| name == field)
    {
        managed.push(field.to_owned());
    }
    let may_own = observed.ownership == Ownership::Owner;
    let is_owner = may_own && !before.server_name.is_empty();
    let mut removed = before.removed_policies.clone();
    removed.retain(|name, _| !wanted.contains_key(name));
    let only = |report| Plan {
        actions: Vec::new(),
        report,
        managed_policies: managed.clone(),
        removed_policies: removed.clone(),
        is_owner,
    };
    if let Some(since) = marks.deleting_since_ms {
        let waited = now.since(Timestamp(since));
        let (actions, report) = deletion(wish.as_ref().ok(), marks, observed, waited);
        return Plan { actions, removed_policies: BTreeMap::new(), ..only(report) };
    }
    if let Some(report) = observed.ownership.conflict() {
        // Without the finalizer its deletion deletes nothing, even if the owner goes at the same time.
        let actions =
            Vec::from_iter((marks.finalizer && !marks.paused).then_some(Action::RemoveFinalizer));
        return Plan { actions, ..only(report) };
    }
    if marks.paused {
        return only(StatusReport::paused());
    }
    let wish = match wish {
        Ok(wish) => wish,
        Err(why) => return only(StatusReport::stalled(false, Reason::InvalidSpec, why)),
    };
    match &observed.target {
        Target::Gone => {
            let why = "the cluster that spec.clusterRef names does not exist";
            return only(StatusReport::working(false, Reason::ClusterNotFound, why));
        }
        Target::Silent(why) => {
            return only(StatusReport::unknown(Reason::ServerUnreachable, why.as_str()));
        }
        Target::Answers => {}
    }
    let mut actions = finalizer(wish.deletion, marks);
    let mut report = StatusReport::ready();
    match &observed.found {
        None => actions.push(Action::Create(wish.resource.clone())),
        Some(found) => {
            let recorded = |field: &str| managed.iter().any(|name| name == field);
            match compare(&wish.resource, found, recorded(TYPE)) {
                Compared::Same => {}
                Compared::Changed => actions.push(Action::Update(wish.resource.clone())),
                Compared::Outgrown(why) => {
                    report = StatusReport::stalled(true, Reason::SegmentsNeverShrink, why);
                }
                Compared::Conflict(why) => {
                    return only(StatusReport::stalled(false, Reason::Conflict, why));
                }
            }
            let (switch, refusal) =
                keys::plan(&wish.resource, observed, is_owner && !recorded(PARTITIONER));
            actions.extend(switch);
            if !report.stalled {
                report = refusal.unwrap_or(report);
            }
        }
    }
    if let Some(missing) = &observed.missing {
        report = StatusReport::working(false, Reason::ReferenceNotFound, missing.as_str());
    }
    if let Some(Found::Amqp { ignored, .. }) = &observed.found
        && !ignored.is_empty()
    {
        report.message = format!("as specified; without effect: {}", ignored.join(", "));
    }
    let policies = Vec::from_iter(managed.iter().filter(|name| !is_field(name)).cloned());
    let DueChanges {
        changes: Changes { note, mut set, mut unset },
        announce,
        managed: mut managed_policies,
        removed: removed_policies,
    } = due_changes(&wanted, &policies, &removed, &own(wish, observed), now);
    actions.extend(note.map(Action::Note));
    if set.keys().chain(&unset).any(|name| name.starts_with(KAFKA)) {
        actions.push(Action::ConfigureKafka {
            topic: wish.resource.full_name(),
            set: wish.kafka_config.clone(),
            unset: kafka_names(&unset),
        });
        // It may change policies, and those in the spec win.
        set.clone_from(&wish.policies);
        unset.retain(|name| !name.starts_with(KAFKA));
    }
    if let Some(scope) = wish.resource.policy_scope()
        && !(set.is_empty() && unset.is_empty())
    {
        actions.push(Action::SetPolicies { scope, set, unset });
    }
    actions.extend(announce.map(Action::Announce));
    mention_waiting(&mut report, &removed_policies);
    managed_policies.extend(applied.map(str::to_owned));
    Plan { actions, report, managed_policies, removed_policies, is_owner: may_own }
}

/// The steps and the status of an object that reaches another cluster than the one that accepted it. Nothing that it has recorded
/// holds there, and its deletion must delete nothing there.
pub(super) fn after_move(marks: &Marks, before: ResourceStatus) -> (Vec<Action>, ResourceStatus) {
    let is_deleting = marks.deleting_since_ms.is_some();
    let actions = Vec::from_iter(marks.finalizer.then_some(Action::RemoveFinalizer));
    match (is_deleting, marks.paused) {
        (true, _) => (actions, before),
        (false, true) => (Vec::new(), before),
        (false, false) => (actions, ResourceStatus::default()),
    }
}

/// Whether this name among the policies of a status stands for a field of the spec.
pub(super) fn is_field(name: &str) -> bool {
    name == PARTITIONER || name == TYPE
}

/// The field that the status records once this resource has been applied.
fn applied_field(resource: &ServerResource) -> Option<&'static str> {
    match resource {
        ServerResource::Topic { partitioner: Some(Partitioner::Kafka), .. } => Some(PARTITIONER),
        ServerResource::Subscription { settings, .. } => {
            (settings.kind != SubscriptionKind::default()).then_some(TYPE)
        }
        _ => None,
    }
}

/// Whether the last status says that the present spec is ready.
fn is_settled(before: &ResourceStatus, marks: &Marks) -> bool {
    before.conditions.iter().any(|condition| {
        (condition.type_, condition.status, condition.observed_generation)
            == (ConditionType::Ready, ConditionStatus::True, marks.generation)
    })
}

fn compare(resource: &ServerResource, found: &Found, has_set_type: bool) -> Compared {
    match (resource.compare(found), found) {
        (Compared::Conflict(_), Found::Subscription(_)) if has_set_type => Compared::Changed,
        (compared, _) => compared,
    }
}

/// Kafka's names among those of a status.
pub(super) fn kafka_names(names: &[String]) -> Vec<String> {
    names.iter().filter_map(|name| name.strip_prefix(KAFKA)).map(str::to_owned).collect()
}

/// The policies in the spec, and Kafka's names. The server compares the values of those, so only their presence counts here.
fn wanted(wish: &Wish) -> PolicyValues {
    let kafka = wish.kafka_config.keys().map(|name| (format!("{KAFKA}{name}"), 0));
    kafka.chain(wish.policies.clone()).collect()
}

/// As [`wanted`], on the server.
fn own(wish: &Wish, observed: &Observed) -> PolicyValues {
    let (config, changes) = (&wish.kafka_config, &observed.kafka_changes);
    let equal = config.keys().filter(|name| observed.found.is_some() && !changes.contains(name));
    let left = changes.iter().filter(|name| !config.contains_key(*name));
    let mut own = observed.own_policies.clone();
    own.extend(equal.chain(left).map(|name| (format!("{KAFKA}{name}"), 0)));
    // A retention that moves to its other spelling is never un-set.
    for (name, policy) in KAFKA_POLICIES {
        if config.contains_key(name) {
            own.remove(policy);
        } else if wish.policies.contains_key(policy) {
            own.remove(&format!("{KAFKA}{name}"));
        }
    }
    own
}

fn finalizer(deletion: DeletionPolicy, marks: &Marks) -> Vec<Action> {
    match (deletion, marks.finalizer) {
        (DeletionPolicy::Delete, false) => vec![Action::AddFinalizer],
        (DeletionPolicy::Retain, true) => vec![Action::RemoveFinalizer],
        _ => Vec::new(),
    }
}

/// A deletion waits unless the object's spec has everything that it deletes. The period counts from the object's own deletion, so
/// those of a tree that is deleted together overlap.
pub(super) fn grace(resource: &ServerResource) -> Duration {
    match resource {
        ServerResource::Amqp(AmqpResource::Binding(_) | AmqpResource::Policy(_)) => Duration::ZERO,
        _ => GRACE,
    }
}

/// The finalizer is always removed eventually: at once if there is nothing to delete or no server to ask, otherwise after
/// [`LET_GO`].
fn deletion(
    wish: Option<&Wish>,
    marks: &Marks,
    observed: &Observed,
    waited: Duration,
) -> (Vec<Action>, StatusReport) {
    let plan = |actions: Vec<Action>, message: &str| {
        (actions, StatusReport::working(false, Reason::Deleting, message))
    };
    if !marks.finalizer {
        return plan(Vec::new(), "nothing waits for the operator");
    }
    let let_go = |message: &str| plan(vec![Action::RemoveFinalizer], message);
    let Some(wish) = wish.filter(|wish| wish.deletion == DeletionPolicy::Delete) else {
        return let_go("the resource stays on the server");
    };
    if marks.paused || marks.dry_run {
        return let_go("paused or dry-run: the resource stays on the server");
    }
    let keep = |why: String| {
        let why = format!("keep {}: {why}", wish.resource);
        plan(vec![Action::Keep(why), Action::RemoveFinalizer], "the resource stays on the server")
    };
    match (&observed.target, &observed.found) {
        (Target::Gone, _) => let_go("the cluster is gone, together with its resources"),
        (Target::Silent(_), _) if waited >= LET_GO => {
            let_go("the server does not answer: the resource stays on it")
        }
        (Target::Silent(why), _) => {
            (Vec::new(), StatusReport::working(false, Reason::ServerUnreachable, why.as_str()))
        }
        (Target::Answers, None) => let_go("it is not on the server any more"),
        (Target::Answers, Some(_)) => {
            match &observed.spared {
                Some(Spared::Declared(other)) => return keep(format!("the {other} declares it")),
                Some(Spared::Needed(other)) if waited >= LET_GO => {
                    return keep(format!("the {other} still needs it"));
                }
                // They may be deleted together, in any order.
                Some(Spared::Needed(other)) => {
                    let why = format!(
                        "the {other} declares something that this deletion could delete: delete that object too, or the resource stays on the server after {} minutes",
                        LET_GO.as_secs() / 60
                    );
                    return plan(Vec::new(), &why);
                }
                None if waited < grace(&wish.resource) => {
                    let why = format!(
                        "the {} is deleted {} seconds after this object, unless another object declares it by then",
                        wish.resource,
                        GRACE.as_secs()
                    );
                    return plan(Vec::new(), &why);
                }
                None => {}
            }
            let delete =
                Action::Delete { resource: wish.resource.clone(), last_try: waited >= LET_GO };
            plan(vec![delete, Action::RemoveFinalizer], "deleted on the server")
        }
    }
}

#[cfg(test)]
mod tests {
    use kube::api::ObjectMeta;

    use super::*;

    #[test]
    fn an_object_takes_neither_its_policies_nor_its_deletion_to_another_cluster() {
        let before = ResourceStatus {
            server_name: "public/default/orders".into(),
            cluster_id: Some("2".into()),
            managed_policies: vec!["ttl_ms".into()],
            ..ResourceStatus::default()
        };
        let marks = || Marks { finalizer: true, ..Marks::of(&ObjectMeta::default()) };
        let after = |marks: Marks| after_move(&marks, before.clone());
        assert_eq!(after(marks()), (vec![Action::RemoveFinalizer], ResourceStatus::default()));
        let deleted = Marks { deleting_since_ms: Some(0), ..marks() };
        assert_eq!(after(deleted).0, [Action::RemoveFinalizer]);
        assert_eq!(after(Marks { paused: true, ..marks() }), (Vec::new(), before.clone()));
    }
}
