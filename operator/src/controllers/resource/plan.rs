//! Plans the steps for a tenant, namespace, topic, subscription or AMQP resource. Pure.
//!
//! ```text
//! being deleted ──► Retain: let go │ Delete: delete, then let go │ cluster gone, or silent for LET_GO: let go
//! otherwise     ──► finalizer as the deletion policy needs it ─► create │ update │ conflict ─► policies: note, set, un-set later
//! ```

use std::{collections::BTreeMap, fmt, time::Duration};

use geminga_runtime::clock::Timestamp;
use serde::Deserialize;

use crate::{
    controllers::marks::Marks,
    controllers::policies::{
        Changes, DueChanges, due_changes, mention_waiting, write_announcement,
    },
    crd::{DeletionPolicy, PolicyValues, Reason, ResourceStatus, StatusReport},
    server_resource::{Compared, Found, KAFKA_POLICIES, KafkaConfig, ServerResource, Wish},
};

/// The time that a deletion waits for an unreachable or refusing server before the finalizer is removed anyway.
pub const LET_GO: Duration = Duration::from_secs(300);

/// In the status, the names of Kafka's configuration stand among the policies, behind this prefix.
const KAFKA: &str = "kafka:";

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
    let managed = before.managed_policies.clone();
    let mut removed = before.removed_policies.clone();
    removed.retain(|name, _| !wanted.contains_key(name));
    let only = |report| Plan {
        actions: Vec::new(),
        report,
        managed_policies: managed.clone(),
        removed_policies: removed.clone(),
    };
    if let Some(since) = marks.deleting_since_ms {
        return deletion(wish.as_ref().ok(), marks, observed, now.since(Timestamp(since)), managed);
    }
    if marks.paused {
        return only(StatusReport::idle(Reason::Paused, "geminga.io/paused is set"));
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
        Some(found) => match wish.resource.compare(found) {
            Compared::Same => {}
            Compared::Changed => actions.push(Action::Update(wish.resource.clone())),
            Compared::Outgrown(why) => {
                report = StatusReport::stalled(true, Reason::SegmentsNeverShrink, why);
            }
            Compared::Conflict(why) => {
                return only(StatusReport::stalled(false, Reason::Conflict, why));
            }
        },
    }
    if let Some(Found::Amqp { ignored, .. }) = &observed.found
        && !ignored.is_empty()
    {
        report.message = format!("as specified; without effect: {}", ignored.join(", "));
    }
    let DueChanges {
        changes: Changes { note, mut set, mut unset },
        announce,
        managed: managed_policies,
        removed: removed_policies,
    } = due_changes(&wanted, &managed, &removed, &own(wish, observed), now);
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
    Plan { actions, report, managed_policies, removed_policies }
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

/// The finalizer is always removed eventually: at once if there is nothing to delete or no server to ask, otherwise after
/// [`LET_GO`].
fn deletion(
    wish: Option<&Wish>,
    marks: &Marks,
    observed: &Observed,
    waited: Duration,
    managed_policies: Vec<String>,
) -> Plan {
    let plan = |actions, message: &str| Plan {
        actions,
        report: StatusReport::working(false, Reason::Deleting, message),
        managed_policies: managed_policies.clone(),
        removed_policies: BTreeMap::new(),
    };
    if !marks.finalizer {
        return plan(Vec::new(), "nothing waits for the operator");
    }
    let let_go = |message| plan(vec![Action::RemoveFinalizer], message);
    let Some(wish) = wish.filter(|wish| wish.deletion == DeletionPolicy::Delete) else {
        return let_go("the resource stays on the server");
    };
    if marks.paused || marks.dry_run {
        return let_go("paused or dry-run: the resource stays on the server");
    }
    match (&observed.target, &observed.found) {
        (Target::Gone, _) => let_go("the cluster is gone, together with its resources"),
        (Target::Silent(_), _) if waited >= LET_GO => {
            let_go("the server does not answer: the resource stays on it")
        }
        (Target::Silent(why), _) => Plan {
            actions: Vec::new(),
            report: StatusReport::working(false, Reason::ServerUnreachable, why.as_str()),
            managed_policies,
            removed_policies: BTreeMap::new(),
        },
        (Target::Answers, None) => let_go("it is not on the server any more"),
        (Target::Answers, Some(_)) => {
            let delete =
                Action::Delete { resource: wish.resource.clone(), last_try: waited >= LET_GO };
            plan(vec![delete, Action::RemoveFinalizer], "deleted on the server")
        }
    }
}
