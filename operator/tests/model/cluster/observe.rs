//! The plans' input from the model, as the controllers' `observe.rs` would read it.

use geminga_operator::{
    controllers::{
        cluster::{
            self,
            health::LeftClaim,
            maintenance::MaintenanceSeen,
            members::{Member, MembersSeen},
            plan::{BrokersSeen, PoolSeen},
        },
        pool::{
            deleted::DeletedSeen,
            plan::{ClaimSeen, Observed, PodSeen, ServerSeen, SetSeen},
        },
    },
    crd::GemingaClusterStatus,
};
use serde_json::Value;

use super::{
    World,
    kubernetes::{DEPLOYMENT, Pod, State},
    server::DRAINED,
    user::BROKERS,
};
use crate::run::{Mutant, Run, read};

pub(super) const SILENCE: &str = "no broker answers";

fn count(number: usize) -> i32 {
    i32::try_from(number).expect("a small number")
}

fn trouble(name: &str, pod: &Pod) -> Option<String> {
    let State::Failing(why) = pod.state else { return None };
    (!pod.is_terminating).then(|| format!("pod {name}: {why}"))
}

impl World {
    /// Whether a broker accepts the connection that the operator makes by the cluster's status.
    pub(super) fn answers(&self) -> bool {
        let Some(cluster) = self.cluster.as_ref().filter(|it| !it.values.stopped) else {
            return false;
        };
        let GemingaClusterStatus { security, tls_throughout, .. } = &cluster.status;
        let secure = cluster.values.secure;
        let uses_tls = match security {
            Some(recorded) => *tls_throughout && (recorded.tls.is_some() || secure),
            None => secure,
        };
        let has_token = secure || security.as_ref().is_some_and(|it| !it.audiences.is_empty());
        self.kubernetes.pods_of(None).any(|(_, broker)| {
            broker.serves()
                && broker.template.clients != if uses_tls { "" } else { "require" }
                && (has_token || broker.template.auth != "on")
        })
    }

    fn server_seen(&self) -> ServerSeen {
        match self.answers() {
            true => ServerSeen::Answers(self.server.facts(&self.kubernetes)),
            false => ServerSeen::Silent(SILENCE.into()),
        }
    }

    fn brokers(&self) -> Option<BrokersSeen> {
        let kubernetes = &self.kubernetes;
        let live = kubernetes.objects.get(DEPLOYMENT)?;
        let sets = &kubernetes.replica_sets;
        let of = |uid: &String| {
            let all = kubernetes.pods.values().filter(|pod| !pod.is_terminating);
            Vec::from_iter(all.filter(|pod| pod.owner.as_ref() == Some(uid)))
        };
        let pods: Vec<&Pod> = sets.iter().flat_map(|set| of(&set.uid)).collect();
        let ready = pods.iter().filter(|pod| pod.is_ready()).count();
        let updated = sets.last().map_or(0, |newest| of(&newest.uid).len());
        let trouble = kubernetes.pods_of(None).find_map(|(name, pod)| trouble(name, pod));
        Some(BrokersSeen {
            image: read(&live.0["metadata"]["annotations"]["geminga.io/image"]),
            replicas: count(pods.len()),
            ready: count(ready),
            updated: count(updated),
            settled: kubernetes.seen_deployment.as_ref() == Some(live),
            trouble: trouble.filter(|_| ready.min(updated) < BROKERS),
        })
    }

    fn members(&self, run: &Run) -> MembersSeen {
        if run.mutant == Some(Mutant::HideMembers) {
            return MembersSeen::default();
        }
        let kubernetes = &self.kubernetes;
        let pods = kubernetes.pods.iter().filter_map(|(name, pod)| {
            Member::of_pod(format!("pod {name}"), &pod.template.json["spec"], pod.is_ready())
        });
        let workloads = kubernetes.objects.get(DEPLOYMENT).into_iter().chain(kubernetes.sets());
        let templates =
            workloads.filter_map(|live| Member::of_workload(live.0["kind"].as_str()?, &live.0));
        let resting = kubernetes
            .sets()
            .filter(|set| !self.is_stopped() && !self.pools.contains_key(set.pool()));
        let resting = resting.filter_map(|set| Member::of_deleted_pool(&set.0));
        MembersSeen {
            all: pods.chain(templates).chain(resting).collect(),
            brokers_roll: self.brokers().is_some_and(|it| !it.settled || it.updated < it.replicas),
            ..MembersSeen::default()
        }
    }

    /// The pool itself need not exist.
    fn workload(&self, pool: &str) -> Observed {
        let kubernetes = &self.kubernetes;
        let objects = ["StatefulSet", "Service"].into_iter().filter_map(|kind| {
            let live = kubernetes.objects.get(&format!("{kind}/{pool}-bookie"))?;
            Some((kind.to_owned(), Value::clone(&live.0)))
        });
        let pods = kubernetes.pods_of(Some(pool)).map(|(name, pod)| PodSeen {
            name: name.clone(),
            uid: pod.uid.clone(),
            template: read(&pod.template.json["metadata"]["annotations"]["geminga.io/template"]),
            image: pod.template.image.clone(),
            etcd: Some(vec![pod.template.etcd.clone()]),
            // Its probe fails only some time after the signal.
            ready: matches!(pod.state, State::Serving | State::CutOff),
            terminating: pod.is_terminating,
            stopped: matches!(pod.state, State::Pending | State::Failing(_)),
            decommissioned: pod.state == State::Failing(DRAINED),
            trouble: trouble(name, pod),
            ..PodSeen::default()
        });
        let volumes = kubernetes.volumes.iter().filter(|(_, volume)| volume.pool == pool);
        let claims = volumes.map(|(pod, volume)| ClaimSeen {
            name: format!("data-{pod}"),
            uid: volume.uid.clone(),
            requested: format!("{}Gi", volume.requested_gi),
            capacity: format!("{}Gi", volume.capacity_gi),
            growth: None,
            terminating: volume.is_terminating,
        });
        let set = kubernetes.set(pool);
        Observed {
            set: set
                .map(|it| SetSeen { replicas: count(it.replicas()), storage: it.storage().into() }),
            objects: objects.collect(),
            pods: pods.collect(),
            claims: claims.collect(),
            ..Observed::default()
        }
    }

    pub(super) fn observe_pool(&self, pool: &str, run: &Run) -> Observed {
        let mut observed = self.workload(pool);
        if let Some(cluster) = &self.cluster {
            observed.cluster = Some(cluster.values.spec(self.bundles_etcd));
            observed.cluster_uid = Some(cluster.uid.clone());
            observed.members = self.members(run);
            observed.upgrade = cluster.status.upgrade.clone();
            observed.security.clone_from(&cluster.status.security);
            let deleted = cluster.status.deleted_pools.iter().find(|deleted| deleted.name == pool);
            observed.inherited_drains = deleted.map(|it| it.drains.clone()).unwrap_or_default();
        }
        observed.others = self.kubernetes.sets().filter(|set| set.pool() != pool).find_map(|set| {
            let mut pods = (0..set.replicas()).map(|ordinal| format!("{}-{ordinal}", set.name()));
            let down =
                pods.find(|pod| !self.kubernetes.pods.get(pod).is_some_and(Pod::is_ready))?;
            Some(format!("{down} is not ready"))
        });
        observed.server = self.server_seen();
        mutate(&mut observed, run.mutant);
        observed
    }

    pub(super) fn observe_cluster(&self, uid: &str, run: &Run) -> cluster::plan::Observed {
        let objects = self.kubernetes.objects.iter().filter(|(_, live)| live.pool().is_empty());
        let pools = self.pools.iter().map(|(name, pool)| PoolSeen {
            name: name.clone(),
            replicas: count(pool.values.replicas),
            image: pool.status.image.clone(),
        });
        cluster::plan::Observed {
            brokers: self.brokers(),
            objects: objects.map(|(key, live)| (key.clone(), Value::clone(&live.0))).collect(),
            members: self.members(run),
            pools: pools.collect(),
            server: self.server_seen(),
            maintenance: self.maintenance(uid, run),
            ..cluster::plan::Observed::default()
        }
    }

    fn maintenance(&self, uid: &str, run: &Run) -> MaintenanceSeen {
        let mut seen = MaintenanceSeen {
            now_ms: i64::try_from(run.now.0).expect("a time"),
            drain_delay_ms: 60_000,
            ..MaintenanceSeen::default()
        };
        for (name, pool) in &self.pools {
            let status = &pool.status;
            if status.ready < status.replicas.min(count(pool.values.replicas)) {
                seen.unready_pool = Some(name.clone());
            }
            seen.new_pools.extend(status.cluster_id.is_none().then(|| name.clone()));
            seen.has_outdated_pool |= status.updated < status.replicas;
        }
        for (pod, volume) in self.kubernetes.volumes.iter().filter(|(_, it)| !it.is_terminating) {
            let pool = volume.pool.clone();
            if !self.pools.contains_key(&pool) && self.kubernetes.set(&pool).is_none() {
                seen.left_claims.push(LeftClaim { name: format!("data-{pod}"), pool });
            }
        }
        for set in self.kubernetes.sets().filter(|set| set.owners().any(|owner| owner == uid)) {
            if !self.pools.contains_key(set.pool()) {
                let (name, left) = (set.pool().to_owned(), self.workload(set.pool()));
                seen.deleted_pools.push(DeletedSeen { name, left });
            }
        }
        seen
    }
}

fn mutate(observed: &mut Observed, mutant: Option<Mutant>) {
    match (mutant, &mut observed.server) {
        (Some(Mutant::HideClaims), _) => observed.claims.clear(),
        (Some(Mutant::ConfirmDrains), ServerSeen::Answers(facts)) => {
            for drain in facts.bookies.iter_mut().filter_map(|bookie| bookie.drain.as_mut()) {
                drain.proven = true;
            }
        }
        (Some(Mutant::HideOutages), ServerSeen::Answers(facts)) => {
            (facts.under_replicated, observed.others) = (0, None);
            facts.bookies.iter_mut().for_each(|bookie| bookie.registered = true);
            observed.pods.iter_mut().for_each(|pod| pod.ready = true);
        }
        _ => {}
    }
}
