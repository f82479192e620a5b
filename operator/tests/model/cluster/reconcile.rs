//! One reconciliation: asks the real plan, and takes its actions in the model. The world moves on meanwhile, and the operator may die.

use geminga_operator::{
    controllers::{
        Planned,
        cluster::{self, plan::Action as ClusterAction},
        marks::Marks,
        pool::{self, plan::Action},
    },
    crd::{Reason, StatusReport},
    workloads::{Owner, pod_of_claim},
};
use serde_json::json;

use super::{World, kubernetes::gibibytes, observe::SILENCE, user::CLUSTER};
use crate::run::{Checked, DIES_BEFORE_STATUS, DIES_IN_PLAN, Run, Violation};

fn owner(kind: &'static str, name: &str, uid: &str) -> Owner {
    Owner { kind, name: name.into(), namespace: "ns".into(), uid: uid.into() }
}

fn failed(action: &impl ToString, why: &str) -> StatusReport {
    StatusReport::stalled(false, Reason::ServerRefused, format!("{}: {why}", action.to_string()))
}

impl World {
    /// Reconciles a pool, or else the cluster.
    pub(super) fn reconcile(&mut self, pool: Option<String>, run: &mut Run) -> Checked {
        match pool {
            Some(pool) => self.reconcile_pool(&pool, run),
            None => self.reconcile_cluster(run),
        }
    }

    fn reconcile_pool(&mut self, name: &str, run: &mut Run) -> Checked {
        let object = &self.pools[name];
        let marks = Marks { generation: object.generation, ..Marks::default() };
        let Planned { actions, mut status, mut report } = pool::plan::plan(
            &owner("BookiePool", name, &object.uid),
            &object.values.spec(),
            &marks,
            &object.status,
            &self.observe_pool(name, run),
        );
        actions.iter().try_for_each(|action| self.check_decision(action, run))?;
        for (at, action) in actions.iter().enumerate() {
            if !self.goes_on(at, run)? {
                return Ok(());
            }
            run.log(format!("    pool {name}: {action}"));
            self.check_deletion(action)?;
            if let Action::Note(drains) = action {
                self.pools.get_mut(name).expect("it exists").status.drains.clone_from(drains);
            } else if let Err(why) = self.take(action, run) {
                (status, report) = (self.pools[name].status.clone(), failed(action, &why));
                break;
            }
        }
        if !run.dies(DIES_BEFORE_STATUS) {
            let object = self.pools.get_mut(name).expect("it exists");
            status.observed_generation = marks.generation;
            object.status = status;
            run.report(&format!("pool {name}"), report, &mut object.report);
        }
        Ok(())
    }

    fn reconcile_cluster(&mut self, run: &mut Run) -> Checked {
        let Some(object) = &self.cluster else { return Ok(()) };
        let marks = Marks { generation: object.generation, ..Marks::default() };
        let Planned { actions, mut status, mut report } = cluster::plan::plan(
            &owner("GemingaCluster", CLUSTER, &object.uid),
            &object.values.spec(self.bundles_etcd),
            &marks,
            &object.status,
            &self.observe_cluster(&object.uid, run),
            run.now,
        );
        for action in &actions {
            if let ClusterAction::DeletedPool { step, .. } = action {
                self.check_decision(step, run)?;
            }
        }
        for (at, action) in actions.iter().enumerate() {
            if !self.goes_on(at, run)? {
                return Ok(());
            }
            run.log(format!("    cluster: {action}"));
            let written = &mut self.cluster.as_mut().expect("it exists").status;
            let done = match action {
                ClusterAction::Apply(manifest) => self.kubernetes.apply(manifest.object(), run),
                ClusterAction::DeletedPool { pool, step: Action::Note(drains) } => {
                    for note in written.deleted_pools.iter_mut().filter(|note| note.name == *pool) {
                        note.drains.clone_from(drains);
                    }
                    Ok(())
                }
                ClusterAction::DeletedPool { step, .. } => {
                    self.check_deletion(step)?;
                    if matches!(step, Action::DeleteClaim(_)) {
                        run.reach("a deleted pool is drained");
                    }
                    self.take(step, run)
                }
                other => panic!("no spec of the model asks for this: {other}"),
            };
            let Err(why) = done else { continue };
            // A refused drain stops no other step.
            if !matches!(action, ClusterAction::DeletedPool { step: Action::Drain(_), .. }) {
                status.clone_from(&self.cluster.as_ref().expect("it exists").status);
                report = failed(action, &why);
                break;
            } else if report.reason == Reason::Draining {
                report = failed(action, &why);
            }
        }
        if !run.dies(DIES_BEFORE_STATUS) {
            let object = self.cluster.as_mut().expect("it exists");
            status.observed_generation = marks.generation;
            object.status = status;
            run.report("cluster", report, &mut object.report);
        }
        Ok(())
    }

    /// Lets the world move on before the action with this index. Returns whether the operator survives it.
    fn goes_on(&mut self, at: usize, run: &mut Run) -> Result<bool, Violation> {
        if !run.is_calm && run.random.chance(0.2) {
            self.tick(run)?;
        }
        Ok(at == 0 || !run.dies(DIES_IN_PLAN))
    }

    fn take(&mut self, action: &Action, run: &mut Run) -> Result<(), String> {
        let answers = self.answers();
        let kubernetes = &mut self.kubernetes;
        match action {
            Action::Apply(manifest) => kubernetes.apply(manifest.object(), run)?,
            Action::Drain(_) | Action::CancelDrain(_) if !answers => return Err(SILENCE.into()),
            Action::Drain(bookie) => self.server.drain(bookie, false, kubernetes)?,
            Action::CancelDrain(bookie) => {
                self.server.drain(bookie, true, kubernetes)?;
                run.reach("a drain is cancelled");
            }
            Action::Replace { pod, uid } => {
                if let Some(pod) = kubernetes.pods.get_mut(pod).filter(|pod| pod.uid == *uid) {
                    pod.is_terminating = true;
                }
            }
            Action::Orphan(set) => {
                if let Some(set) = kubernetes.objects.remove(&format!("StatefulSet/{set}")) {
                    for pod in kubernetes.pods.values_mut() {
                        pod.owner.take_if(|owner| owner == set.uid());
                    }
                }
            }
            Action::Grow { claim, size } => {
                if let Some(volume) =
                    pod_of_claim(claim).and_then(|it| kubernetes.volumes.get_mut(it))
                {
                    volume.requested_gi = gibibytes(size);
                    run.reach("a volume grows");
                }
            }
            Action::DeleteClaim(claim) => {
                if let Some(volume) =
                    pod_of_claim(claim).and_then(|it| kubernetes.volumes.get_mut(it))
                {
                    volume.is_terminating = true;
                    run.reach("a volume is deleted");
                }
            }
            Action::DiscardClaim { uid, .. } => {
                for volume in kubernetes.volumes.values_mut().filter(|volume| volume.uid == *uid) {
                    volume.is_terminating = true;
                    run.reach("a drained volume is replaced");
                }
            }
            Action::Scale { set, replicas } => {
                let live = kubernetes.objects.get_mut(&format!("StatefulSet/{set}"));
                live.ok_or("not found")?.edit()["spec"]["replicas"] = json!(replicas);
            }
            Action::Remove { set_uid, service_uid, .. } => {
                let is_meant =
                    |uid: &str| !uid.is_empty() && (uid == set_uid || uid == service_uid);
                kubernetes.objects.retain(|_, live| !is_meant(live.uid()));
            }
            other => panic!("no step of the model asks for this: {other}"),
        }
        Ok(())
    }
}
