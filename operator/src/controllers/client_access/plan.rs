//! Plans the changes of a GemingaAccess's user. Pure.
//!
//! The server is the only record: the user's tag says whose it is, and it has exactly the rules that its object declares and may have.

use std::{collections::BTreeSet, fmt};

use geminga_proto::{
    access::{Grant, Principal},
    admin::v1 as pb,
};

use super::allowance::{Owner, Request};
use crate::{
    access_rule::{Rule, Rules},
    controllers::access::plan::Action,
    crd::{ClientNamespace, Reason, StatusReport},
};

/// A step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Creates the user with the tag of its owner, before it gets anything that would have to be revoked.
    CreateUser(Principal),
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
    let has = if is_ours { found.rules() } else { Rules::new() };
    let stays = |rule: &Rule| request.rules.iter().any(|new| new == rule || new.replaces(rule));
    let (kept, stale): (Rules, Rules) = has.into_iter().partition(stays);
    let mut steps: Vec<_> = stale.into_iter().map(Step::Remove).collect();
    let (mut action, mut report) = match request.refusal.clone().or(foreign).map_or(secret, Err) {
        Ok(next) => next,
        Err(report) => return Plan { steps, report, held: kept },
    };
    if !is_ours {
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

/// What the operator can see of a client namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Declared {
    /// The uids of its objects that are not being deleted. A namespace that is gone or being deleted has none.
    Objects(BTreeSet<String>),
    /// Its objects cannot be listed. This is the namespace's uid, if that can be read.
    Unknown(Option<String>),
}

/// What a user of the cluster with the id `cluster` must lose, whatever its object says and whether or not that can be read.
/// `client`: the allowance and the objects of its namespace; none if that is not allowed.
pub(super) fn revocations(
    cluster: &str,
    found: &Found,
    client: Option<(&ClientNamespace, &Declared)>,
) -> Vec<Step> {
    let Some(owner) = Owner::of(&found.record).filter(|owner| owner.cluster == cluster) else {
        return Vec::new();
    };
    let may_exist = |declared: &Declared| match declared {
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
