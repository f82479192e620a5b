//! Decides the number of bookies. A volume that holds data gets its bookie until its drain is confirmed (DC1). Pure.

use super::{
    plan::{Action, View, Work, bookie, ordinal},
    stop::was_stopped,
};
use crate::{
    crd::{DrainNote, Reason},
    server::{BookieFacts, ClusterFacts},
    workloads::pod_of_claim,
};

impl View<'_> {
    /// Returns the number of bookies to run now, and plans drain notes, drains, and the deletion of removed bookies' volumes.
    pub(super) fn members(&self, wanted: i32, work: &mut Work) -> i32 {
        work.notes.clone_from(&self.before.drains);
        self.adopt_drains(wanted, work);
        let Some(set) = self.observed.set.as_ref().filter(|_| !was_stopped(self.observed)) else {
            return self.first_members(work, wanted);
        };
        let facts = match self.same_cluster() {
            Ok(facts) => facts,
            // Adding bookies needs no confirmation from the server.
            Err(_) if set.replicas <= wanted && work.notes.is_empty() => return wanted,
            Err((reason, why)) => {
                work.working.push((reason, why));
                return set.replicas; // neither fewer nor, while a removal may be half done, more
            }
        };
        self.refresh(facts, work);
        // A bookie whose drain is confirmed is removed whatever the spec now says. Higher ordinals are removed first, each through
        // its own drain.
        let wanted = wanted.min(self.lowest_proven(&work.notes));
        let mut replicas = set.replicas.max(wanted);
        self.take_back(facts, replicas.min(wanted), work);
        // A confirmed bookie that is gone must not start again on its old volume, so that volume is deleted first.
        let with_data = self.with_data(&work.notes);
        let is_removing = work.notes.iter().any(|note| {
            let ordinal = ordinal(&self.set, &note.bookie);
            note.proven && ordinal.is_some_and(|ordinal| (replicas..with_data).contains(&ordinal))
        });
        if with_data > replicas && !is_removing {
            replicas = with_data;
            let why =
                format!("{} is started, because its volume holds data", self.name(replicas - 1));
            work.working.push((Reason::Starting, why));
        } else if replicas > wanted {
            replicas = self.drain_highest(facts, replicas, work);
        } else {
            self.drain_strays(facts, replicas, work);
        }
        self.delete_claims(facts, work);
        let known = |notes: &[DrainNote]| -> Vec<(String, bool)> {
            notes.iter().map(|note| (note.bookie.clone(), note.proven)).collect()
        };
        if known(&work.notes) != known(&self.before.drains) {
            work.noted.push(Action::Note(work.notes.clone()));
        }
        replicas
    }

    /// An uninstall deletes the notes, but not the server's drains. So a pool that first meets its server notes the drains of the
    /// bookies that it wants, in order to cancel them.
    fn adopt_drains(&self, wanted: i32, work: &mut Work) {
        let (None, Ok(facts)) = (&self.before.cluster_id, self.facts) else { return };
        for found in (0..wanted).filter_map(|ordinal| bookie(facts, &self.name(ordinal))) {
            let is_noted = work.notes.iter().any(|note| note.bookie == found.id);
            if !is_noted && found.drain.as_ref().is_some_and(|drain| !drain.proven) {
                work.note(&found.id, 0, 0, "", false);
            }
        }
    }

    fn lowest_proven(&self, notes: &[DrainNote]) -> i32 {
        let proven = notes.iter().filter(|note| note.proven);
        proven.filter_map(|note| ordinal(&self.set, &note.bookie)).min().unwrap_or(i32::MAX)
    }

    /// The number of bookies that gives every volume with data its bookie. Without the server's word, any volume may hold data.
    fn with_data(&self, notes: &[DrainNote]) -> i32 {
        let holds_data = |name: &&str| {
            let is_known = |facts| {
                bookie(facts, name).is_some_and(|own| !own.drain.as_ref().is_some_and(|d| d.proven))
            };
            !notes.iter().any(|note| note.proven && note.bookie == *name)
                && self.same_cluster().map_or(true, is_known)
        };
        let claims = self.observed.claims.iter().filter(|claim| !claim.terminating);
        let bookies = claims.filter_map(|claim| pod_of_claim(&claim.name)).filter(holds_data);
        bookies.filter_map(|name| ordinal(&self.set, name)).max().map_or(0, |highest| highest + 1)
    }

    /// Without a StatefulSet that runs: a new, reinstalled or stopped pool, or one whose set was orphaned for larger volumes or
    /// deleted by a user. It comes back with as many as there were, or as its volumes need: fewer is a matter of drains.
    fn first_members(&self, work: &mut Work, wanted: i32) -> i32 {
        let there = self.observed.pods.iter().filter_map(|pod| ordinal(&self.set, &pod.name)).max();
        let there = there.map_or(0, |highest| highest + 1).max(self.before.replicas);
        wanted.min(self.lowest_proven(&work.notes)).max(there).max(self.with_data(&work.notes))
    }

    /// Updates the drain notes. If the operator requested a bookie's drain and its cookie is gone, the drain is confirmed.
    fn refresh(&self, facts: &ClusterFacts, work: &mut Work) {
        for note in &mut work.notes {
            match bookie(facts, &note.bookie) {
                Some(BookieFacts { drain: Some(drain), .. }) => {
                    note.bytes_left = i64::try_from(drain.bytes_left).unwrap_or(i64::MAX);
                    note.ledgers_left = i64::try_from(drain.ledgers_left).unwrap_or(i64::MAX);
                    note.blocked.clone_from(&drain.blocked);
                    note.proven |= drain.proven;
                }
                // One that has joined again after its confirmation may hold data again.
                Some(found) => {
                    note.proven &= found.registered || self.pod(&found.id).is_some();
                }
                None => {
                    note.proven = true;
                    (note.bytes_left, note.ledgers_left) = (0, 0);
                    note.blocked.clear();
                }
            }
        }
        // The pod, then its volume; then the ordinal is free, and the note has done its work.
        let gone = |name: &str| self.pod(name).is_none() && self.claims(name).is_empty();
        work.notes.retain(|note| {
            !(note.proven && gone(&note.bookie) && bookie(facts, &note.bookie).is_none())
        });
    }

    /// Cancels the drains of bookies that are wanted after all.
    fn take_back(&self, facts: &ClusterFacts, wanted: i32, work: &mut Work) {
        for ordinal in 0..wanted {
            let name = self.name(ordinal);
            let Some(found) = bookie(facts, &name) else { continue };
            let noted = work.notes.iter().position(|note| note.bookie == name && !note.proven);
            match noted {
                Some(_) if found.draining => work.then.push(Action::CancelDrain(name)),
                Some(noted) => drop(work.notes.remove(noted)), // taken back, and seen to be
                // An administrator's drain is left alone, but a blocked one keeps the bookie from taking ledgers for good.
                None => {
                    if let Some(drain) = found.drain.as_ref().filter(|it| !it.blocked.is_empty()) {
                        let why = format!(
                            "the drain of {name}, which this pool did not request, is blocked: {}; add bookies, or cancel the drain",
                            drain.blocked
                        );
                        work.working.push((Reason::DrainBlocked, why));
                    }
                }
            }
        }
    }

    /// One bookie at a time, from the highest ordinal down; returns how many there are to be now.
    fn drain_highest(&self, facts: &ClusterFacts, current: i32, work: &mut Work) -> i32 {
        let name = self.name(current - 1);
        let Some(found) = bookie(facts, &name) else {
            // The bookie never joined. Its pod may go; its volume stays, since no server can say what is on it.
            return current - 1;
        };
        if self.drain(found, work) { current - 1 } else { current }
    }

    /// Drains bookies that have a cookie, but neither an ordinal nor a volume with data to start on. Their ledgers are re-replicated from the other bookies' copies, as in any drain.
    fn drain_strays(&self, facts: &ClusterFacts, replicas: i32, work: &mut Work) {
        let stray = |bookie: &&BookieFacts| {
            ordinal(&self.set, &bookie.id).is_some_and(|ordinal| ordinal >= replicas)
                && !bookie.registered
                && self.pod(&bookie.id).is_none()
                && (bookie.drain.as_ref().is_some_and(|drain| drain.proven)
                    || self.claims(&bookie.id).iter().all(|claim| claim.terminating))
        };
        let highest = facts.bookies.iter().filter(stray).max_by_key(|b| ordinal(&self.set, &b.id));
        if let Some(highest) = highest {
            self.drain(highest, work);
        }
    }

    /// Advances a drain by one step, and returns whether it is confirmed.
    fn drain(&self, found: &BookieFacts, work: &mut Work) -> bool {
        let name = found.id.as_str();
        match &found.drain {
            Some(drain) if drain.proven => {
                work.note(name, 0, 0, "", true);
                return true;
            }
            Some(drain) if !drain.blocked.is_empty() => {
                work.note(name, drain.bytes_left, drain.ledgers_left, &drain.blocked, false);
                let why = format!("the drain of {name} is blocked: {}", drain.blocked);
                work.working.push((Reason::DrainBlocked, why));
            }
            Some(drain) => {
                work.note(name, drain.bytes_left, drain.ledgers_left, "", false);
                let why = match (drain.ledgers_left, drain.bytes_left) {
                    (0, _) => format!(
                        "{name} is draining: no ledger references it; a second scan, a minute later, confirms that"
                    ),
                    (ledgers, bytes) => {
                        format!("{name} is draining: {ledgers} ledgers and {bytes} bytes are left")
                    }
                };
                work.working.push((Reason::Draining, why));
            }
            None => {
                work.note(name, 0, 0, "", false);
                work.then.push(Action::Drain(name.to_owned()));
                work.working.push((Reason::Draining, format!("{name} is to be drained")));
            }
        }
        false
    }

    /// Deletes the volumes of bookies whose drain is confirmed, once the pod is gone and the server no longer lists them.
    fn delete_claims(&self, facts: &ClusterFacts, work: &mut Work) {
        for note in work.notes.iter().filter(|note| note.proven) {
            if self.pod(&note.bookie).is_none() && bookie(facts, &note.bookie).is_none() {
                let claims =
                    self.claims(&note.bookie).into_iter().filter(|claim| !claim.terminating);
                work.then.extend(claims.map(|claim| Action::DeleteClaim(claim.name.clone())));
            }
            let why =
                format!("{} is confirmed empty: its pod is deleted, then its volume", note.bookie);
            work.working.push((Reason::Draining, why));
        }
    }
}
