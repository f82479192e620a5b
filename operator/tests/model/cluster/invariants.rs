//! Judges the plans by what is true in the model, never by their input.

use geminga_operator::{
    controllers::pool::plan::Action,
    crd::{ConditionStatus, Reason, StatusReport},
    workloads::pod_of_claim,
};

use super::{
    World,
    kubernetes::{Pod, ordinal},
    observe::SILENCE,
    server::{ACK_QUORUM, ENSEMBLE, NO_IMAGE, TOO_FEW},
    user::{BROKERS, MISSING_IMAGE, NO_SETTING},
};
use crate::run::{Checked, Invariant, Run, read};

/// Something that only the user can put right.
#[derive(Debug, PartialEq)]
pub(super) enum Cause {
    NoCluster,
    MissingImage,
    InvalidCluster,
    InvalidPool(String),
    /// Pods have TLS, and no object names their Secrets any more.
    ForgottenTls,
    SmallerVolumes(String),
    MissingPool(String),
    TooFewBookies,
}

impl Cause {
    fn is_named_in(&self, message: &str) -> bool {
        let has = |words: &str| message.contains(words);
        match self {
            Self::NoCluster => has("no GemingaCluster"),
            Self::MissingImage => has(NO_IMAGE),
            Self::InvalidCluster | Self::InvalidPool(_) => has(NO_SETTING),
            Self::ForgottenTls => has("spec.tls") || has("spec.auth"),
            Self::SmallerVolumes(_) => has("spec.storage.size"),
            Self::MissingPool(pool) => has(&format!("no BookiePool {pool}")),
            Self::TooFewBookies => has(TOO_FEW) || has("bookies are registered"),
        }
    }
}

/// Whether it says that nothing is left to do.
fn is_done(report: &StatusReport) -> bool {
    let is_as_specified = report.ready == ConditionStatus::True || report.reason == Reason::Stopped;
    is_as_specified && !report.reconciling && !report.stalled
}

impl World {
    /// The bookies whose volumes have data, each with its pool.
    fn with_data(&self) -> impl Iterator<Item = (&String, &String)> {
        let volumes = self.kubernetes.volumes.iter().filter(|(_, volume)| volume.has_data);
        volumes.map(|(bookie, volume)| (bookie, &volume.pool))
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.values.stopped)
    }

    /// Checks an action against the state that it was planned for.
    pub(super) fn check_decision(&self, action: &Action, run: &mut Run) -> Checked {
        let kubernetes = &self.kubernetes;
        let (set, replicas): (&str, usize) = match action {
            Action::Replace { pod, .. } if kubernetes.is_registered(pod) => {
                run.reach("a serving bookie is replaced");
                return match self.with_data().find(|(other, _)| !kubernetes.is_registered(other)) {
                    Some((other, _)) => {
                        Invariant::OneBookieDown.broken(format!("{action}, while {other} is down"))
                    }
                    None => Ok(()),
                };
            }
            Action::Apply(manifest) if manifest.kind() == "StatefulSet" => {
                if manifest.object().to_string().contains("prefer") {
                    run.reach("a first stage of security");
                }
                (manifest.name(), read(&manifest.object()["spec"]["replicas"]))
            }
            Action::Scale { set, replicas } => (set, usize::try_from(*replicas).expect("a count")),
            Action::Remove { set, .. } => (set, 0),
            Action::Drain(bookie) if !kubernetes.pods.contains_key(bookie) => {
                let is_left_out = |pool: &str| {
                    kubernetes.set(pool).is_some_and(|set| ordinal(bookie) >= set.replicas())
                };
                if self.with_data().any(|(id, pool)| id == bookie && is_left_out(pool)) {
                    return Invariant::VolumesKept
                        .broken(format!("{action}, which has data and is not started"));
                }
                return Ok(());
            }
            _ => return Ok(()),
        };
        let loses_pod = |bookie: &str| {
            bookie.starts_with(set)
                && ordinal(bookie) >= replicas
                && (matches!(action, Action::Remove { .. }) || kubernetes.is_registered(bookie))
        };
        match self.with_data().find(|(bookie, _)| loses_pod(bookie)) {
            Some(_) if self.is_stopped() => run.reach("a stopped bookie has data"),
            Some((bookie, _)) if self.was_kept(bookie) => {
                return Invariant::VolumesKept.broken(format!("{action}, but {bookie} has data"));
            }
            _ => {}
        }
        Ok(())
    }

    /// False if its StatefulSet has been scaled below it already, as by a stop.
    fn was_kept(&self, bookie: &str) -> bool {
        let set = self.kubernetes.set(&self.kubernetes.volumes[bookie].pool);
        set.is_none_or(|set| set.replicas() == 0 || ordinal(bookie) < set.replicas())
    }

    /// Checks an action at the moment at which it is taken.
    pub(super) fn check_deletion(&self, action: &Action) -> Checked {
        let (Action::DeleteClaim(claim) | Action::DiscardClaim { claim, .. }) = action else {
            return Ok(());
        };
        if self.with_data().any(|(bookie, _)| pod_of_claim(claim) == Some(bookie)) {
            return Invariant::VolumesKept.broken(format!("{action}, which has data"));
        }
        Ok(())
    }

    pub(super) fn check_connections(&self) -> Checked {
        let with = |internal: &str| {
            let mut running = self.kubernetes.pods.iter().filter(|(_, pod)| pod.serves());
            running.find(|(_, pod)| pod.template.internal == internal).map(|(name, _)| name)
        };
        match (with(""), with("require")) {
            (Some(plain), Some(strict)) => Invariant::PodsConnect
                .broken(format!("{strict} requires TLS, and {plain} has no certificate")),
            _ => Ok(()),
        }
    }

    pub(super) fn causes(&self) -> Vec<Cause> {
        let Some(cluster) = &self.cluster else { return vec![Cause::NoCluster] };
        let (kubernetes, values) = (&self.kubernetes, &cluster.values);
        let mut causes = Vec::new();
        causes.extend((values.image == MISSING_IMAGE).then_some(Cause::MissingImage));
        causes.extend((values.log_level == NO_SETTING).then_some(Cause::InvalidCluster));
        let is_recorded = cluster.status.security.as_ref().is_some_and(|it| it.tls.is_some());
        let has_tls = kubernetes.pods.values().any(|pod| pod.template.internal == "require")
            || kubernetes.sets().any(|set| set.template().internal == "require");
        causes.extend((has_tls && !values.secure && !is_recorded).then_some(Cause::ForgottenTls));
        for (name, pool) in &self.pools {
            if pool.values.log_level == NO_SETTING {
                causes.push(Cause::InvalidPool(name.clone()));
            }
            let mut own = kubernetes.volumes.values().filter(|volume| volume.pool == *name);
            if own.any(|volume| volume.requested_gi > pool.values.size_gi) {
                causes.push(Cause::SmallerVolumes(name.clone()));
            }
        }
        let is_missing =
            |pool: &&String| !self.pools.contains_key(*pool) && kubernetes.set(pool).is_none();
        let missing = kubernetes.volumes.iter().filter(|(bookie, _)| self.server.knows(bookie));
        let missing = missing.map(|(_, volume)| &volume.pool).filter(is_missing);
        causes.extend(missing.cloned().map(Cause::MissingPool));
        let bookies: usize = self.pools.values().map(|pool| pool.values.replicas).sum();
        causes.extend((bookies < ENSEMBLE).then_some(Cause::TooFewBookies));
        causes
    }

    /// Whether a pod is what the user has asked for.
    fn is_as_specified(&self, name: &str, pod: &Pod) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        let (values, template) = (&cluster.values, &pod.template);
        let tls = if values.secure { "require" } else { "" };
        let is_of_role = match &pod.pool {
            None => {
                template.log_level == values.log_level && (template.auth == "on") == values.secure
            }
            Some(pool) => self.pools.get(pool).is_some_and(|pool| {
                template.log_level == pool.values.log_level
                    && ordinal(name) < pool.values.replicas
                    && self.kubernetes.volumes[name].capacity_gi == pool.values.size_gi
                    && self.server.takes_ledgers(name)
            }),
        };
        is_of_role
            && pod.serves()
            && !values.stopped
            && template.image == values.image
            && template.internal == tls
            && template.clients == tls
    }

    /// Whether a pool, or else the brokers, are what the user has asked for.
    fn is_complete(&self, pool: Option<&str>) -> bool {
        let wanted =
            pool.map_or(BROKERS, |it| self.pools.get(it).map_or(0, |it| it.values.replicas));
        let pods = Vec::from_iter(self.kubernetes.pods_of(pool));
        pods.len() == if self.is_stopped() { 0 } else { wanted }
            && pods.iter().all(|(name, pod)| self.is_as_specified(name, pod))
    }

    /// Whether a message names something else that is not as specified. That one's status leads to the cause.
    fn points_on(&self, message: &str) -> bool {
        let kubernetes = &self.kubernetes;
        let mut pods =
            kubernetes.pods.iter().filter(|(name, pod)| !self.is_as_specified(name, pod));
        let mut pools = self.pools.keys().filter(|pool| !self.is_complete(Some(pool)));
        let mut absent = kubernetes.volumes.keys().filter(|it| !kubernetes.pods.contains_key(*it));
        pods.any(|(name, _)| message.contains(name))
            || absent.any(|name| message.contains(name))
            || pools.any(|pool| message.contains(&format!("pool {pool} ")))
            || (message.contains(SILENCE) && !self.answers())
    }

    /// Checks a state in which nothing changes any more.
    pub(super) fn check_end(&self, run: &mut Run) -> Checked {
        let causes = self.causes();
        self.check_volumes(&causes)?;
        let kubernetes = &self.kubernetes;
        let is_cut_off = |pod: &Pod| self.cluster.is_some() && !kubernetes.reaches_etcd(pod);
        if let Some((name, _)) = kubernetes.pods.iter().find(|(_, pod)| is_cut_off(pod)) {
            return Invariant::PodsConnect.broken(format!("{name} stays cut off from etcd"));
        }
        let pools = self.pools.iter().map(|(name, pool)| (Some(name.as_str()), &pool.report));
        let reports = pools.chain(self.cluster.iter().map(|cluster| (None, &cluster.report)));
        let (mut waits, mut is_named) = (None, false);
        for (pool, report) in reports {
            let report = report.as_ref().expect("it was reconciled");
            let said = format!("{} ends with {report:?}", pool.unwrap_or("the cluster"));
            if is_done(report) {
                let serving = kubernetes.volumes.keys().filter(|it| kubernetes.is_registered(it));
                let works = pool.is_some() || self.is_stopped() || serving.count() >= ACK_QUORUM;
                if !self.is_complete(pool)
                    || !works
                    || self.is_stopped() != (report.reason == Reason::Stopped)
                {
                    return Invariant::StatusTrue.broken(format!("{said}, which is not true"));
                }
                continue;
            }
            let named = causes.iter().find(|cause| cause.is_named_in(&report.message));
            match named {
                Some(Cause::MissingPool(_)) => run.reach("it ends with a missing pool"),
                Some(Cause::TooFewBookies) => run.reach("it ends with too few bookies"),
                Some(Cause::MissingImage) => run.reach("it ends with a missing image"),
                None if !self.points_on(&report.message) => {
                    return Invariant::StatusTrue.broken(format!("{said}; causes: {causes:?}"));
                }
                _ => {}
            }
            is_named |= named.is_some();
            waits = Some(said);
        }
        match waits {
            Some(said) if !is_named => {
                return Invariant::StatusTrue
                    .broken(format!("{said}, and no status names one of {causes:?}"));
            }
            Some(_) => {}
            None => run.reach("it ends ready"),
        }
        Ok(())
    }

    /// A volume with data has its pod, unless the cluster is stopped or gone, or a status says that something is wrong.
    fn check_volumes(&self, causes: &[Cause]) -> Checked {
        let Some(cluster) = self.cluster.as_ref().filter(|it| !it.values.stopped) else {
            return Ok(());
        };
        for (bookie, pool) in self.with_data() {
            let is_excused = match self.pools.get(pool) {
                Some(_) => causes.iter().any(|cause| {
                    *cause == Cause::InvalidPool(pool.clone()) || *cause == Cause::ForgottenTls
                }),
                None => !causes.is_empty() && !cluster.report.as_ref().is_some_and(is_done),
            };
            if !self.kubernetes.pods.contains_key(bookie) && !is_excused {
                return Invariant::VolumesKept
                    .broken(format!("{bookie} has data, and ends without a pod"));
            }
        }
        Ok(())
    }
}
