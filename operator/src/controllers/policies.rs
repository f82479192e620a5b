//! Compares a level's policies with the spec. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use geminga_runtime::clock::Timestamp;

use crate::crd::{PolicyValues, Reason, StatusReport};

/// The time for which a policy stays on the server after it has left the spec. The object that it moves to, such as the namespace's,
/// may be applied later, and a shorter retention would delete messages meanwhile.
const UNSET_AFTER: Duration = Duration::from_secs(300);

/// These change together: a new quota with an old action, or the reverse, could evict messages that neither spec lets go.
const QUOTA: [&str; 3] = ["backlog_action", "backlog_quota_bytes", "backlog_quota_ms"];

/// The policies that wait to be un-set, with the time at which each left the spec.
pub(crate) type Removed = BTreeMap<String, i64>;

/// The differences between the spec and the server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    /// Names that are ours, to be written down before new ones are set: a crash in between forgets none.
    pub(crate) note: Option<Vec<String>>,
    pub(crate) set: PolicyValues,
    pub(crate) unset: Vec<String>,
}

/// Fields that we set before and that have left the spec are un-set; what others set is left alone.
pub(crate) fn changes(wanted: &PolicyValues, managed: &[String], own: &PolicyValues) -> Changes {
    let managed: BTreeSet<&String> = managed.iter().collect();
    let names: BTreeSet<&String> = wanted.keys().collect();
    let set = wanted.iter().filter(|(name, value)| own.get(*name) != Some(*value));
    let unset = managed.difference(&names).filter(|name| own.contains_key(**name));
    let all = || managed.union(&names).map(|name| (*name).clone()).collect();
    Changes {
        note: (!names.is_subset(&managed)).then(all),
        set: set.map(|(name, value)| (name.clone(), *value)).collect(),
        unset: unset.map(|name| (*name).clone()).collect(),
    }
}

/// The policy changes to apply now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DueChanges {
    pub(crate) changes: Changes,
    /// The policies that begin to wait now.
    pub(crate) announce: Option<Vec<String>>,
    /// The object's policies after the changes.
    pub(crate) managed: Vec<String>,
    pub(crate) removed: Removed,
}

/// As [`changes`], but a policy is un-set [`UNSET_AFTER`] after it has left the spec. `managed` and `removed` are from the last status.
pub(crate) fn due_changes(
    wanted: &PolicyValues,
    managed: &[String],
    removed: &Removed,
    own: &PolicyValues,
    now: Timestamp,
) -> DueChanges {
    let mut changes = changes(wanted, managed, own);
    let sets_quota = changes.set.keys().any(|name| QUOTA.contains(&name.as_str()));
    let mut waiting = Removed::new();
    for name in &changes.unset {
        let since = removed.get(name).copied().unwrap_or(now.0.cast_signed());
        let is_due = now.since(Timestamp(since.cast_unsigned())) >= UNSET_AFTER
            || (sets_quota && QUOTA.contains(&name.as_str()));
        if !is_due {
            waiting.insert(name.clone(), since);
        }
    }
    changes.unset.retain(|name| !waiting.contains_key(name));
    let new = Vec::from_iter(waiting.keys().filter(|name| !removed.contains_key(*name)).cloned());
    let mut managed = Vec::from_iter(wanted.keys().chain(waiting.keys()).cloned());
    managed.sort();
    DueChanges { changes, announce: (!new.is_empty()).then_some(new), managed, removed: waiting }
}

/// The text of the event that announces these policies.
pub(crate) fn write_announcement(f: &mut fmt::Formatter<'_>, names: &[String]) -> fmt::Result {
    let minutes = UNSET_AFTER.as_secs() / 60;
    write!(f, "left the spec, and will be un-set in {minutes} minutes: {}", names.join(", "))
}

/// The object stays ready: a deployment tool may wait for that before it applies the object that the policy moves to.
pub(crate) fn mention_waiting(report: &mut StatusReport, removed: &Removed) {
    if !removed.is_empty() && report.reason == Reason::AsSpecified {
        let names = Vec::from_iter(removed.keys().map(String::as_str));
        report.message = format!("as specified; waiting to un-set {}", names.join(", "));
    }
}
