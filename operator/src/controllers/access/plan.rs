//! Plans the steps for a Grant or a Principal. Pure.
//!
//! ```text
//! take back what is held and not wished for, unless another object holds it ─► finalizer ─► note ─► add what is missing
//! ```
//! A deletion waits indefinitely for a server that is unreachable or refuses: once the object is gone, its permission must be gone
//! too.

use std::fmt;

use geminga_runtime::clock::Timestamp;

use crate::{
    access_rule::{Rule, Rules, Ruling},
    controllers::{context::Error, marks::Marks, resource::plan::LET_GO},
    crd::{ClusterKind, Reason, StatusReport},
    server::ServerError,
};

/// The observed state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// There is no such GemingaCluster or GemingaConnection, or it is being deleted.
    pub gone: bool,
    /// The requested rules that the server already has.
    pub found: Result<Rules, ServerError>,
    /// The rules that other objects of the same cluster hold and still request.
    pub of_others: Rules,
}

/// A step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Whether the deletion of the object waits for us.
    Finalizer(bool),
    /// Writes to the status which rules are ours, before they are added: a crash in between forgets none.
    Note(Rules),
    /// Puts it on the server.
    Add(Rule),
    /// Takes it back.
    Remove(Rule),
    /// Makes the server accept the user's credentials, and then writes them to its Secret.
    Issue,
    /// Revokes the credentials that are no longer in the Secret.
    Retire,
    /// Revokes the user's passwords, secret keys and generated tokens.
    Revoke,
}

impl Action {
    /// Whether it gives a user a credential, a name or a home. A ban or a revocation waits for no mirror.
    pub(super) fn sets_user(&self) -> bool {
        matches!(
            self,
            Self::Issue | Self::Add(Rule::Token(..) | Rule::LoginName(..) | Rule::Home(..))
        )
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Finalizer(true) => f.write_str("add finalizer"),
            Self::Finalizer(false) => f.write_str("remove finalizer"),
            Self::Note(_) => f.write_str("note what it holds"),
            Self::Add(rule) => write!(f, "add {rule}"),
            Self::Remove(rule) => write!(f, "remove {rule}"),
            Self::Issue => f.write_str("issue the credentials of its Secret"),
            Self::Retire => f.write_str("revoke the replaced credentials"),
            Self::Revoke => f.write_str("revoke the credentials of its Secret"),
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
    /// The rules that the object holds afterwards.
    pub held: Rules,
}

/// The rules that an object requests now. A deleted or invalid object never grants access: only its `Disabled` rule remains.
pub(super) fn wished(object: &impl Ruling, marks: &Marks) -> Rules {
    match object.wish() {
        Ok(rules) if marks.deleting_since_ms.is_none() => rules,
        _ => object.held().into_iter().filter(|rule| matches!(rule, Rule::Disabled(_))).collect(),
    }
}

/// Decides for an object that names the user of a GemingaAccess. That object decides about grants and the home, so this one forgets
/// its own. None: it is being deleted, and has something else to take back.
pub(super) fn plan_for_tagged(object: &impl Ruling, marks: &Marks) -> Option<Plan> {
    let mut held = object.held();
    held.retain(|rule| !matches!(rule, Rule::Grant(_) | Rule::Home(..)));
    let is_empty = held.is_empty() && !object.holds_secret();
    let why = format!(
        "{} belongs to a GemingaAccess, so this object changes nothing: edit that GemingaAccess, or name another user",
        object.principal()
    );
    (is_empty || marks.deleting_since_ms.is_none()).then(|| Plan {
        actions: Vec::from_iter((is_empty && marks.finalizer).then_some(Action::Finalizer(false))),
        report: StatusReport::stalled(false, Reason::Conflict, why),
        held,
    })
}

/// Decides.
#[must_use]
pub fn plan(object: &impl Ruling, marks: &Marks, observed: &Observed, now: Timestamp) -> Plan {
    let (held, wished) = (object.held(), wished(object, marks));
    let only = |report| Plan { actions: Vec::new(), report, held: held.clone() };
    let stays = |rule: &Rule| wished.iter().any(|new| new == rule || new.replaces(rule));
    let stale = held.iter().filter(|rule| !stays(rule) && !observed.of_others.contains(rule));
    let wants_secret =
        object.secret().is_some() && object.wish().is_ok() && marks.deleting_since_ms.is_none();
    let revokes = object.holds_secret() && !wants_secret;
    let mut actions = Vec::from_iter(revokes.then_some(Action::Revoke));
    actions.extend(stale.cloned().map(Action::Remove));
    if let Some(since) = marks.deleting_since_ms {
        let deleting = only(StatusReport::working(false, Reason::Deleting, "it is being deleted"));
        if !marks.finalizer {
            return deleting;
        }
        let left_alone = marks.paused || marks.dry_run;
        // A server outlives a connection to it.
        let cut_off = observed.gone && object.cluster_ref().kind == ClusterKind::GemingaConnection;
        if cut_off && !left_alone && !actions.is_empty() && now.since(Timestamp(since)) < LET_GO {
            let why = "its GemingaConnection is gone: recreate it, or every rule in status.held stays in force";
            return only(StatusReport::stalled(false, Reason::ClusterNotFound, why));
        }
        if left_alone || observed.gone {
            actions.clear();
        }
        actions.push(Action::Finalizer(false));
        return Plan { actions, ..deleting };
    }
    if marks.paused {
        return only(StatusReport::paused());
    }
    if observed.gone {
        let why = "the cluster that spec.clusterRef names does not exist";
        return only(StatusReport::working(false, Reason::ClusterNotFound, why));
    }
    // Stale rules are removed even if their replacements cannot be added.
    let report = match (object.wish(), &observed.found) {
        (Err(why), _) => StatusReport::stalled(false, Reason::InvalidSpec, why),
        (_, Err(error)) => Error::from(error.clone()).report(),
        (Ok(_), Ok(found)) => {
            actions.extend((!marks.finalizer).then_some(Action::Finalizer(true)));
            actions.extend((!wished.is_subset(&held)).then(|| Action::Note(wished.clone())));
            // A ban comes before the tokens.
            actions.extend((&wished - found).into_iter().rev().map(Action::Add));
            return Plan { actions, report: StatusReport::ready(), held: wished };
        }
    };
    actions.extend((!marks.finalizer && !held.is_empty()).then_some(Action::Finalizer(true)));
    Plan { actions, report, held: held.into_iter().filter(stays).collect() }
}
