//! Judges the plans by the model's own paths and servers, never by the operator's declarations.

use geminga_operator::{
    crd::{DeletionPolicy, Reason, StatusReport},
    server_resource::Found,
};

use super::{Object, World, reconcile::SILENCE, server::Stored};
use crate::run::{Checked, Invariant, Run};

impl World {
    /// The objects that declare a path on a server, and are not being deleted.
    fn declaring(&self, server: usize, path: &str) -> impl Iterator<Item = &Object> {
        let all = self.objects.values().filter(|object| object.deleted_ms.is_none());
        all.filter(move |object| object.server() == server && object.path == path)
    }

    pub(super) fn check_deletion(
        &self,
        by: &Object,
        deleted: &[(String, Stored)],
        run: &mut Run,
    ) -> Checked {
        for (path, Stored { messages, .. }) in deleted {
            let said = format!("{} deletes {path} with {messages} messages", by.title());
            if by.values.deletion == DeletionPolicy::Retain {
                return Invariant::DeclaredKept.broken(format!("{said}, although it says Retain"));
            }
            if let Some(other) = self.declaring(by.server(), path).next() {
                return Invariant::DeclaredKept
                    .broken(format!("{said}, which {} declares", other.title()));
            }
            if *messages > 0 {
                run.reach("a topic with messages is deleted");
            }
        }
        Ok(())
    }

    /// Checks a state in which nothing changes any more.
    pub(super) fn check_end(&self, run: &mut Run) -> Checked {
        for object in self.objects.values() {
            let report = object.report.as_ref().expect("it was reconciled");
            if object.deleted_ms.is_some() || !self.is_true(object, report) {
                return Invariant::StatusTrue
                    .broken(format!("{} ends with {report:?}", object.title()));
            }
            match report.reason {
                Reason::AsSpecified => run.reach("it ends ready"),
                Reason::ParentNotFound => run.reach("it ends without its parent"),
                _ => {}
            }
        }
        Ok(())
    }

    fn is_true(&self, object: &Object, report: &StatusReport) -> bool {
        let (server, values) = (&self.servers[object.server()], &object.values);
        let stored = server.resources.get(object.path);
        let has = |words: &str| report.message.contains(words);
        let is_invalid = values.is_invalid && object.kind() == "Topic";
        let is_connected = self.connections[object.route].is_some();
        let mut others =
            self.declaring(object.server(), object.path).filter(|it| it.name != object.name);
        match (report.reason, stored.map(|stored| &stored.found)) {
            (Reason::AsSpecified, _) => {
                let is_ready = |other: &Object| other.report == Some(StatusReport::ready());
                is_connected
                    && !is_invalid
                    && !server.is_down
                    && !others.any(is_ready)
                    && object.has_finalizer == (values.deletion == DeletionPolicy::Delete)
                    && stored.is_some_and(|stored| is_as_specified(object, stored))
            }
            (Reason::Conflict, Some(Found::Subscription(found))) if has("spec.type") => {
                found.kind != values.type_
            }
            (Reason::Conflict, _) => others.any(|owner| {
                has(&format!("{} ", owner.title())) && !owner.status.server_name.is_empty()
            }),
            (Reason::SegmentsNeverShrink, Some(Found::Topic { segments, .. })) => {
                *segments > values.segments && has("spec.segments")
            }
            (Reason::ParentNotFound, _) => server.missing_parent(object.path).is_some_and(has),
            (Reason::InvalidSpec, _) => is_invalid && has("kafkaConfig"),
            (Reason::ClusterNotFound, _) => !is_connected && has("spec.clusterRef"),
            (Reason::ServerUnreachable, _) => server.is_down && has(SILENCE),
            _ => false,
        }
    }
}

fn is_as_specified(object: &Object, stored: &Stored) -> bool {
    let values = &object.values;
    // A policy that the spec lacks may be from an earlier owner.
    let has_policies =
        values.retention_ms.is_none_or(|ms| stored.policies.get("retention_ms") == Some(&ms));
    match &stored.found {
        Found::Subscription(found) => found.kind == values.type_,
        Found::Topic { segments, .. } => has_policies && *segments == values.segments,
        _ => has_policies,
    }
}
