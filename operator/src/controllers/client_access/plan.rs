//! Plans the changes of a GemingaAccess's user. Pure.
//!
//! The server is the only record: the user's tag says whose it is, and it has exactly the rules that its object declares and may have.

use std::{collections::BTreeSet, fmt};

use geminga_proto::{
    access::{Grant, Principal, Scope},
    admin::v1 as pb,
};

use super::allowance::{Owner, Request};
use crate::{
    access_rule::{Rule, Rules},
    controllers::{access::plan::Action, marks::Marks},
    crd::{ClientNamespace, Reason, StatusReport},
};

/// A step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Creates the user with the tag of its owner, before it gets anything that would have to be revoked.
    CreateUser(Principal),
    /// Gives the copy of another cluster's user the tag of its owner here. Its credentials count as replaced ones.
    AdoptUser(Principal),
    /// Deletes the user with its credentials and grants.
    DeleteUser(Principal),
    /// Puts a rule on the server.
    Add(Rule),
    /// Takes it back.
    Remove(Rule),
    /// Issues or retires the credentials of the Secret.
    Credentials(Action),
    /// Writes the Secret for a cluster without authentication.
    WriteAddresses,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateUser(user) => write!(f, "create {user}"),
            Self::AdoptUser(user) => write!(f, "adopt {user}"),
            Self::DeleteUser(user) => write!(f, "delete {user}"),
            Self::Add(rule) => write!(f, "add {rule}"),
            Self::Remove(rule) => write!(f, "remove {rule}"),
            Self::Credentials(action) => write!(f, "{action}"),
            Self::WriteAddresses => f.write_str("write the addresses to its Secret"),
        }
    }
}

/// A user on the server.
#[derive(Clone, Debug)]
pub(super) struct Found {
    pub(super) name: Principal,
    /// An empty one if there is none.
    pub(super) record: pb::Principal,
    pub(super) grants: Vec<Grant>,
}

impl Found {
    /// Whether the operator of another cluster than this one created it.
    pub(super) fn is_copy(&self, cluster: &str) -> bool {
        Owner::of(&self.record).is_some_and(|owner| owner.cluster != cluster)
    }

    /// Whether one of these mirrors may still copy it, because it is on standby for the user's cluster or for one of its grants.
    pub(super) fn is_mirrored(&self, mirrors: &[pb::Mirror]) -> bool {
        let creator = Owner::of(&self.record).map(|owner| owner.cluster);
        let is_granted = |namespace: Scope| {
            let mut scopes = self.grants.iter().map(|grant| &grant.scope);
            scopes.any(|scope| scope.contains(&namespace) || namespace.contains(scope))
        };
        mirrors.iter().any(|mirror| {
            let source = mirror.spec.as_ref().and_then(|spec| spec.source.as_ref());
            let Some(pb::mirror_spec::Source::Geminga(source)) = source else { return false };
            let mut namespaces = source.namespaces.iter().filter_map(|it| Scope::parse(it).ok());
            !matches!(mirror.state(), pb::MirrorState::Writable | pb::MirrorState::Forced)
                && (creator.as_ref() == Some(&mirror.source_cluster_id)
                    || namespaces.any(is_granted))
        })
    }

    fn rules(&self) -> Rules {
        let home = Some(self.record.home_namespace.clone()).filter(|home| !home.is_empty());
        let home = home.map(|home| Rule::Home(self.name.clone(), home));
        self.grants.iter().cloned().map(Rule::Grant).chain(home).collect()
    }
}

/// The steps to take, and the status to report afterwards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) report: StatusReport,
    /// The rules that the user has afterwards.
    pub(super) held: Rules,
}

/// The next step of the Secret, or why it cannot be written.
pub(super) type SecretPlan = Result<(Option<Action>, StatusReport), StatusReport>;

/// Decides for the object with the uid `object` in the cluster with the id `cluster`. A spec with a fault gains nothing, and keeps
/// the rest: a mistyped grant must not stop an application.
pub(super) fn plan(
    cluster: &str,
    object: &str,
    request: &Request,
    found: &Found,
    secret: SecretPlan,
) -> Plan {
    let (owner, user) = (Owner::of(&found.record), &found.name);
    let is_ours = owner.as_ref().is_some_and(|it| it.cluster == cluster && it.object == object);
    let is_foreign = owner.is_none() && !found.record.name.is_empty();
    let foreign = is_foreign.then(|| {
        let why = format!(
            "the cluster has a {user} that the operator did not create, and it is left alone: give this object another name"
        );
        StatusReport::stalled(false, Reason::Conflict, why)
    });
    let is_copy = found.is_copy(cluster);
    let has = if is_ours || is_copy { found.rules() } else { Rules::new() };
    let stays = |rule: &Rule| request.rules.iter().any(|new| new == rule || new.replaces(rule));
    let (kept, stale): (Rules, Rules) = has.into_iter().partition(stays);
    let mut steps: Vec<_> = stale.into_iter().map(Step::Remove).collect();
    let (mut action, mut report) = match request.refusal.clone().or(foreign).map_or(secret, Err) {
        Ok(next) => next,
        // A copy loses nothing before it is adopted.
        Err(report) if is_copy => return Plan { steps: Vec::new(), report, held: Rules::new() },
        Err(report) => return Plan { steps, report, held: kept },
    };
    if is_copy {
        // Applications fail over with the source's Secret.
        steps.insert(0, Step::AdoptUser(user.clone()));
        action = Some(Action::Issue);
        report = StatusReport::working(false, Reason::Applying, "its user is being adopted");
    } else if !is_ours {
        // It inherits nothing from an earlier object of this name.
        let has_remains = owner.is_some() || !found.grants.is_empty();
        steps.extend(has_remains.then(|| Step::DeleteUser(user.clone())));
        steps.push(Step::CreateUser(user.clone()));
        action = Some(Action::Issue);
        report = StatusReport::working(false, Reason::Applying, "its user is being created");
    }
    steps.extend((&request.rules - &kept).into_iter().map(Step::Add));
    // The Secret comes last, so that no client logs in before its user has its grants.
    steps.extend(action.map(Step::Credentials));
    Plan { steps, report, held: request.rules.clone() }
}

/// The report for steps that the annotations of their cluster forbid.
pub(super) fn on_hold(cluster: &Marks) -> Option<StatusReport> {
    let (reason, annotation) = match cluster {
        Marks { paused: true, .. } => (Reason::Paused, "paused"),
        Marks { dry_run: true, .. } => (Reason::DryRun, "dry-run"),
        _ => return None,
    };
    Some(StatusReport::idle(reason, format!("geminga.io/{annotation} is set on the cluster")))
}

/// A client namespace, as far as the operator can see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Declared {
    /// The uids of its objects that are not being deleted. A namespace that is gone or being deleted has none.
    Objects(BTreeSet<String>),
    /// Its objects cannot be listed. This is the namespace's uid, if that can be read.
    Unknown(Option<String>),
}

/// The revocations for a user of the cluster with the id `cluster` that no mirror copies, whatever its object says and whether or not that can be read.
/// `client`: the allowance and the objects of its namespace; none if that is not allowed.
pub(super) fn revocations(
    cluster: &str,
    found: &Found,
    client: Option<(&ClientNamespace, &Declared)>,
) -> Vec<Step> {
    let Some(owner) = Owner::of(&found.record) else { return Vec::new() };
    // A promotion must not lock out the applications of a namespace that only the source allows.
    if owner.cluster != cluster && client.is_none() {
        return Vec::new();
    }
    let may_exist = |declared: &Declared| match declared {
        // The object of a copy is in the other cluster's Kubernetes.
        _ if owner.cluster != cluster => true,
        Declared::Objects(uids) => uids.contains(&owner.object),
        // A namespace that was created again has none of the earlier objects.
        Declared::Unknown(Some(uid)) => owner.namespace.is_empty() || owner.namespace == *uid,
        Declared::Unknown(None) => true,
    };
    let Some((allowed, _)) = client.filter(|(_, declared)| may_exist(declared)) else {
        return vec![Step::DeleteUser(found.name.clone())];
    };
    let beyond = found.grants.iter().filter(|grant| !allowed.allows(grant));
    beyond.map(|grant| Step::Remove(Rule::Grant(grant.clone()))).collect()
}
