//! One reconciliation: asks the real index of declarations and the real plan, and takes the actions in the model.

use std::collections::BTreeMap;

use geminga_operator::{
    controllers::{
        marks::Marks,
        ownership::{ClusterIdentity, Declaration, Index, ObjectId, Ownership, Spared},
        resource::plan::{Action, Observed, Target, plan},
    },
    crd::{Reason, ResourceStatus, StatusReport, Subscription, Tenant, Topic, TopicNamespace},
    server_resource::{Described, Wish},
};
use serde_json::{Value, json};

use super::{Object, ROUTES, World};
use crate::run::{Checked, DIES_BEFORE_STATUS, DIES_IN_PLAN, Mutant, Run, Violation, read};

pub(super) const SILENCE: &str = "the server does not answer";

fn wish(kind: &str, object: &Value) -> Result<Wish, String> {
    let wish = match kind {
        "Tenant" => read::<Tenant>(object).wish(),
        "TopicNamespace" => read::<TopicNamespace>(object).wish(),
        "Topic" => read::<Topic>(object).wish(),
        _ => read::<Subscription>(object).wish(),
    };
    wish.map_err(|error| error.to_string())
}

fn declaration(object: &Object) -> Declaration {
    let json = object.json();
    Declaration::of(object.kind(), &read(&json["metadata"]), &json).expect("it declares")
}

/// The operator's index, and the objects as it last saw them.
#[derive(Default)]
pub(super) struct Watch {
    index: Index,
    seen: BTreeMap<String, Object>,
}

impl World {
    pub(super) fn reconcile_connection(&mut self, route: usize) {
        if let Some(connection) = &mut self.connections[route] {
            connection.has_id |= !self.servers[ROUTES[route].server].is_down;
        }
    }

    fn update(&self, Watch { index, seen }: &mut Watch) {
        for (route, connection) in ROUTES.iter().zip(&self.connections) {
            let (namespace, name) = (route.namespace.into(), route.name.into());
            let key = ObjectId { namespace, name, kind: "GemingaConnection".into() };
            index.remove(&key);
            let Some(connection) = connection else { continue };
            let id =
                (connection.has_id || connection.is_learned).then(|| format!("c{}", route.server));
            let object = json!({"spec": {"servers": [route.address]}, "status": {"clusterId": id}});
            index.put_cluster(key, ClusterIdentity::of(&object, None));
        }
        for (_, gone) in seen.extract_if(.., |name, _| !self.objects.contains_key(name)) {
            index.remove(&declaration(&gone).id);
        }
        for (name, object) in &self.objects {
            if seen.get(name) != Some(object) {
                index.put(declaration(object));
                seen.insert(name.clone(), object.clone());
            }
        }
    }

    fn observe(
        &mut self,
        object: &Object,
        is_valid: bool,
        watch: &mut Watch,
        run: &mut Run,
    ) -> Observed {
        let (me, server) = (declaration(object), &self.servers[object.server()]);
        let mut observed = Observed::nothing(match &mut self.connections[object.route] {
            None => Target::Gone,
            Some(_) if server.is_down => Target::Silent(SILENCE.into()),
            Some(connection) => {
                // An object asks for the server's id before it claims its resource.
                connection.is_learned |= is_valid && !me.is_owner && !me.is_deleting;
                Target::Answers
            }
        });
        self.update(watch);
        let index = &watch.index;
        if !me.is_deleting
            && run.mutant != Some(Mutant::HideOwner)
            && let Some(owner) = index.owner(&me)
        {
            if owner.namespace != me.id.namespace {
                run.reach("a conflict across namespaces");
            }
            observed.ownership = Ownership::Other(owner.to_string());
        } else if observed.target == Target::Answers
            && let Some(stored) = server.resources.get(object.path)
        {
            observed.found = Some(stored.found.clone());
            observed.own_policies.clone_from(&stored.policies);
            if me.is_deleting && run.mutant != Some(Mutant::HideDeclarations) {
                observed.spared = index.spares(&me);
            }
        }
        observed
    }

    pub(super) fn reconcile(&mut self, name: &str, watch: &mut Watch, run: &mut Run) -> Checked {
        let object = self.objects[name].clone();
        let (json, title) = (object.json(), object.title());
        let (wish, marks) = (wish(object.kind(), &json), Marks::of(&read(&json["metadata"])));
        let observed = self.observe(&object, wish.is_ok(), watch, run);
        let planned = plan(&wish, &marks, &object.status, &observed, run.now);
        let full_name =
            wish.map_or(object.status.server_name.clone(), |it| it.resource.full_name());
        let mut report = planned.report;
        let mut status = ResourceStatus {
            server_name: if planned.is_owner { full_name.clone() } else { String::new() },
            managed_policies: planned.managed_policies,
            removed_policies: planned.removed_policies,
            ..ResourceStatus::default()
        };
        let mut has_changed = false;
        for (at, action) in planned.actions.iter().enumerate() {
            if at > 0 && self.operator_dies(DIES_IN_PLAN, run) {
                return Ok(());
            }
            run.log(format!("    {title}: {action}"));
            note_situation(action, &observed, run);
            if let Some(refusal) = self.take(&object, action, run)? {
                (status, report) = (self.objects[name].status.clone(), refusal);
                if has_changed {
                    status.server_name = full_name;
                }
                break;
            }
            has_changed |= matches!(action, Action::Create(_) | Action::Update(_));
        }
        if self.operator_dies(DIES_BEFORE_STATUS, run) {
            return Ok(());
        }
        let Some(object) = self.objects.get_mut(name) else { return Ok(()) };
        let was_duplicate = object.report.as_ref().is_some_and(|it| it.message.contains(" owns "));
        if was_duplicate && report.reason == Reason::AsSpecified {
            run.reach("a duplicate takes over");
        }
        status.conditions = report.conditions(&object.status.conditions, marks.generation, run.now);
        status.observed_generation = marks.generation;
        object.status = status;
        run.report(&title, report, &mut object.report);
        Ok(())
    }

    fn operator_dies(&mut self, point: &'static str, run: &mut Run) -> bool {
        let dies = run.dies(point);
        for connection in self.connections.iter_mut().flatten() {
            connection.is_learned &= !dies;
        }
        dies
    }

    /// Returns the report if the server refuses.
    fn take(
        &mut self,
        object: &Object,
        action: &Action,
        run: &mut Run,
    ) -> Result<Option<StatusReport>, Violation> {
        let server = &mut self.servers[object.server()];
        let live = self.objects.get_mut(&object.name).expect("it is let go last");
        match action {
            Action::AddFinalizer => live.has_finalizer = true,
            Action::RemoveFinalizer if live.deleted_ms.is_none() => live.has_finalizer = false,
            Action::RemoveFinalizer => drop(self.objects.remove(&object.name)),
            Action::Note(names) => {
                live.status.managed_policies.retain(|name| name.starts_with("spec."));
                live.status.managed_policies.extend_from_slice(names);
            }
            Action::Announce(_) | Action::Keep(_) => {}
            Action::Create(resource) | Action::Update(resource) => {
                return Ok(server.put(resource).err());
            }
            Action::SetPolicies { scope, set, unset } => {
                let policies = &mut server.resources.get_mut(scope).expect("it exists").policies;
                policies.extend(set.clone());
                policies.retain(|name, _| !unset.contains(name));
            }
            Action::Delete { resource, last_try } => match server.delete(resource) {
                Ok(deleted) => self.check_deletion(object, &deleted, run)?,
                Err(refusal) => return Ok((!last_try).then_some(refusal)),
            },
            other => panic!("no spec of the model asks for this: {other}"),
        }
        Ok(None)
    }
}

fn note_situation(action: &Action, observed: &Observed, run: &mut Run) {
    match (action, &observed.spared, &observed.target) {
        (Action::Keep(_), Some(Spared::Declared(_)), _) => {
            run.reach("a deletion spares what another object declares");
        }
        (Action::Keep(_), Some(Spared::Needed(_)), _) => {
            run.reach("a deletion spares a part that another object declares");
        }
        (Action::RemoveFinalizer, _, Target::Silent(_))
            if observed.ownership == Ownership::Owner =>
        {
            run.reach("a finalizer is removed without an answer");
        }
        _ => {}
    }
}
