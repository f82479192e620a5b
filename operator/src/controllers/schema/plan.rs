//! Plans the steps for a schema. Pure.
//!
//! ```text
//! a reference is missing: wait │ settings: note, set, un-set ─► registered: ready │ new: register │ incompatible: stalled
//! ```

use std::fmt;

use serde::Deserialize;

use crate::{
    controllers::{
        Planned,
        marks::Marks,
        ownership::Ownership,
        policies::{Changes, changes},
    },
    crd::{PolicyValues, Reason, SchemaStatus, StatusReport},
    server_schema::{SchemaSeen, SchemaState, SchemaWish},
};

/// The state observed on the server.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Observed {
    /// There is no such GemingaCluster or GemingaConnection.
    Gone,
    /// It does not answer: why.
    Silent(String),
    /// It answers.
    Answers(SchemaSeen),
}

/// A step, in the order in which they are taken.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Writes to the status which settings are ours, before they are set: a crash in between forgets none.
    Note(Vec<String>),
    /// Gives the subject the settings of the spec, and un-sets these.
    Configure(SchemaWish, Vec<String>),
    /// Adds a version. If it is refused, the subject gets these settings back.
    Register(SchemaWish, Option<PolicyValues>),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Note(names) => write!(f, "note settings {}", names.join(", ")),
            Self::Configure(wish, unset) => {
                write!(f, "settings of {}:", wish.full_name())?;
                wish.settings.keys().try_for_each(|name| write!(f, " set {name}"))?;
                unset.iter().try_for_each(|name| write!(f, " un-set {name}"))
            }
            Self::Register(wish, _) => write!(f, "add a version to {}", wish.full_name()),
        }
    }
}

/// The steps to take, and what holds when all of them succeeded.
pub type Plan = Planned<Action, SchemaStatus>;

/// The report for an object about which the server need not be asked. Its deletion changes nothing there.
#[must_use]
pub fn left_alone(marks: &Marks) -> Option<StatusReport> {
    if marks.deleting_since_ms.is_some() {
        return Some(StatusReport::working(
            false,
            Reason::Deleting,
            "its versions stay on the server",
        ));
    }
    marks.paused.then(StatusReport::paused)
}

/// The report for an object whose settings contradict those of another one.
pub(super) fn conflict(part: &Ownership) -> Option<StatusReport> {
    let Ownership::Other(owner) = part else { return None };
    let why = format!(
        "the {owner} gives this subject another value of compatibility or lenient, so this object changes nothing: make them equal, or set them in one object only"
    );
    Some(StatusReport::stalled(false, Reason::Conflict, why))
}

/// Decides. `before` is the status that was last written.
#[must_use]
pub fn plan(wish: &SchemaWish, before: &SchemaStatus, observed: &Observed) -> Plan {
    let mut status = before.clone();
    let mut actions = Vec::new();
    let report = match observed {
        Observed::Gone => {
            let why = "the cluster that spec.clusterRef names does not exist";
            StatusReport::working(false, Reason::ClusterNotFound, why)
        }
        Observed::Silent(why) => StatusReport::unknown(Reason::ServerUnreachable, why.as_str()),
        Observed::Answers(SchemaSeen { state: SchemaState::Waits(why), .. }) => {
            StatusReport::working(false, Reason::ParentNotFound, why.as_str())
        }
        Observed::Answers(seen) => {
            status.server_name = wish.full_name();
            let Changes { note, set, unset } =
                changes(&wish.settings, &before.managed_settings, &seen.settings);
            let reconfigures = !set.is_empty() || !unset.is_empty();
            actions.extend(note.map(Action::Note));
            actions.extend(reconfigures.then(|| Action::Configure(wish.clone(), unset)));
            status.managed_settings = wish.settings.keys().cloned().collect();
            match &seen.state {
                SchemaState::Registered { version, id } => {
                    (status.version, status.id) = (Some(i64::from(*version)), Some(i64::from(*id)));
                    StatusReport::ready()
                }
                SchemaState::Incompatible(why) if !reconfigures => {
                    StatusReport::stalled(false, Reason::Incompatible, why.as_str())
                }
                // New settings may accept what the present ones refuse. The next reconciliation reads the version.
                _ => {
                    let undo = reconfigures.then(|| seen.settings.clone());
                    actions.push(Action::Register(wish.clone(), undo));
                    StatusReport::working(false, Reason::Applying, "a version is being added")
                }
            }
        }
    };
    Plan { actions, report, status }
}
