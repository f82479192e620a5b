//! Chooses the next pod to replace: one at a time, and only while all data is fully replicated (U1). Pure.

use geminga_proto::Feature;

use super::plan::{Action, PodSeen, View, Work, bookie, count, ordinal};
use crate::{controllers::cluster::members::host, crd::Reason, server::ClusterFacts};

impl View<'_> {
    /// Replaces at most one pod at a time, and only if the safety check passes (U1).
    pub(super) fn rolls(&self, template: &str, replicas: i32, work: &mut Work) {
        let mut pods: Vec<(i32, &PodSeen)> = self
            .observed
            .pods
            .iter()
            .filter_map(|pod| Some((ordinal(&self.set, &pod.name)?, pod)))
            .filter(|(ordinal, _)| *ordinal < replicas)
            .collect();
        pods.sort_by_key(|(ordinal, _)| *ordinal);
        let replacing = work.replacing.clone();
        // The node is not in the template's hash. It is worth a restart once every bookie would use it.
        let uses_nodes =
            self.facts.is_ok_and(|facts| facts.feature_level >= Feature::LockedCopies.level());
        let outdated = |(_, pod): &&(i32, &PodSeen)| {
            (pod.template != template || (pod.lacks_node && uses_nodes))
                && replacing.as_ref() != Some(&pod.name)
        };
        let left = pods.iter().filter(outdated).count();
        if left == 0 {
            return;
        }
        let so_far = format!("{left} of {} pods are to be replaced", pods.len());
        if let Some((_, pod)) = pods.iter().find(|(_, pod)| pod.terminating) {
            work.working.push((Reason::Rolling, format!("{so_far}; {} is terminating", pod.name)));
            return;
        }
        // Replacing a pod that is down loses nothing, and its old template may be the reason why it is down.
        let is_down = |pod: &PodSeen| !pod.ready && (pod.stopped || !self.serves(pod));
        let down = pods.iter().rev().filter(outdated).find(|(_, pod)| is_down(pod));
        // A bookie that is cut off may be about to return, so these go one at a time. A new pod that fails holds nothing up if the
        // server says that the next one does not serve either.
        let is_starting = |(_, pod): &(i32, &PodSeen)| {
            pod.template == template && !pod.ready && (pod.trouble.is_none() || self.facts.is_err())
        };
        let is_settled = count(pods.len()) == replicas && !pods.iter().any(is_starting);
        let cut_off = pods.iter().rev().filter(outdated).find(|(_, pod)| self.is_cut_off(pod));
        let down = down.or(cut_off.filter(|_| is_settled));
        let next = match (down, self.readiness_check(&pods, replicas)) {
            (Some((_, pod)), _) => pod,
            (None, Some(why)) => {
                work.working.push((Reason::RollBlocked, format!("{so_far}; waiting: {why}")));
                return;
            }
            (None, None) => match pods.iter().rev().find(outdated) {
                Some((_, pod)) => pod,
                None => return,
            },
        };
        work.then.push(Action::Replace { pod: next.name.clone(), uid: next.uid.clone() });
        work.working.push((Reason::Rolling, format!("{so_far}; {} is next", next.name)));
    }

    /// Whether a bookie runs without serving its cluster. Its readiness proves nothing, because images before 0.5.0 stay ready
    /// without etcd. If no server can tell, a bookie is cut off if it has other etcd endpoints than the spec, and is not ready. A
    /// ready one is cut off only if its etcd is on other hosts, and no broker is ready: a host may still serve its old port.
    fn is_cut_off(&self, pod: &PodSeen) -> bool {
        if self.facts.is_ok() {
            return self.same_cluster().is_ok() && !self.serves(pod);
        }
        let (Some(own), Some(cluster)) = (&pod.etcd, &self.observed.cluster) else { return false };
        let wanted = &cluster.etcd.endpoints;
        if !pod.ready {
            return own != wanted;
        }
        let shares_host = own.iter().any(|own| wanted.iter().any(|new| host(own) == host(new)));
        !shares_host && !self.observed.members.brokers().any(|broker| broker.ready)
    }

    /// Whether the bookie of a pod holds its lease. If the server does not answer, it is taken to.
    pub(super) fn serves(&self, pod: &PodSeen) -> bool {
        self.facts.map_or(true, |facts| bookie(facts, &pod.name).is_some_and(|b| b.registered))
    }

    /// The reason why the next pod cannot be replaced yet, if any (U1).
    fn readiness_check(&self, pods: &[(i32, &PodSeen)], replicas: i32) -> Option<String> {
        if self.observed.waits_for_cluster {
            return Some("the operator was upgraded, and it is not this cluster's turn yet".into());
        }
        let facts = match self.same_cluster() {
            Ok(facts) => facts,
            Err((_, why)) => return Some(why),
        };
        if let Some(why) = facts.missing_copies() {
            return Some(why);
        }
        if count(pods.len()) < replicas {
            return Some(format!("{} of {replicas} pods are there", pods.len()));
        }
        if let Some((_, pod)) = pods.iter().find(|(_, pod)| !pod.ready) {
            return Some(format!("pod {} is not ready", pod.name));
        }
        if let Some((_, pod)) = pods.iter().find(|(_, pod)| bookie(facts, &pod.name).is_none()) {
            return Some(format!("bookie {} has not joined yet", pod.name));
        }
        self.observed.others.clone()
    }
}

impl ClusterFacts {
    /// The reason why the cluster cannot spare a bookie now, if any (U1).
    pub(in crate::controllers) fn missing_copies(&self) -> Option<String> {
        if self.under_replicated > 0 {
            return Some(format!("{} ledgers are under-replicated", self.under_replicated));
        }
        if self.lost > 0 {
            return Some(format!(
                "{} bookies are lost and their ledgers not yet copied",
                self.lost
            ));
        }
        if let Some(away) = self.bookies.iter().find(|bookie| !bookie.registered) {
            return Some(format!("bookie {} is not registered", away.id));
        }
        let limbo = self.bookies.iter().find(|bookie| bookie.limbo)?;
        Some(format!("bookie {} is in limbo", limbo.id))
    }
}
