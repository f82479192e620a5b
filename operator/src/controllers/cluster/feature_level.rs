//! Keeps upgrades reversible: holds the feature level after a change of image, and refuses an image below the level (U3, U4). Pure.
//!
//! The hold is a variable of the brokers. An annotation on their Deployment marks it as the operator's own, and is applied with it,
//! so that a restart of the operator cannot lose it.
//!
//! An image whose level is unknown is tried on one bookie. If it is too old, it exits before it changes anything.

use serde_json::{Value, json};

use super::maintenance::Maintenance;
use crate::{
    controllers::templates::{append, edited},
    crd::{GemingaClusterSpec, ImageLevel, TlsMode, UpgradeStatus},
    manifest::Manifest,
    server::ClusterFacts,
    workloads::broker_deployment,
};

const HELD: &str = "geminga.io/held-feature-level";
const IMAGES_MAX: usize = 8;
/// Tags of releases, each with its highest level. Release 0.2.0 also built images with the tag 0.1.0.
const RELEASES: [(&str, i64); 4] = [("0.1.0", 9), ("0.2.0", 9), ("0.3.0", 16), ("0.4.0", 17)];
/// Version 0.1.0 does not check the cluster's level, but it exits at this flag, which every later version knows.
const GUARD: &str = "--tls-internal";

/// The level that the server reports, or else the last one known.
fn level(status: &UpgradeStatus, facts: Option<&ClusterFacts>) -> i64 {
    facts.map_or(status.feature_level, |facts| i64::from(facts.feature_level))
}

/// The reason why a cluster must not change to this image, if its level is known from an earlier run or from its tag.
pub(in crate::controllers) fn too_old(
    image: &str,
    status: &UpgradeStatus,
    facts: Option<&ClusterFacts>,
) -> Option<String> {
    let by_tag = || {
        let (_, tag) = image.rsplit_once(':')?;
        let release = RELEASES.iter().find(|(version, _)| *version == tag.trim_start_matches('v'));
        release.map(|(_, highest)| *highest)
    };
    let known = status.images.iter().find(|known| known.image == image);
    let highest = known.map(|known| known.feature_level).or_else(by_tag)?;
    let level = level(status, facts);
    (highest < level).then(|| {
        format!(
            "spec.image: {image} reads feature levels up to {highest}, but the cluster is at {level}, and the level never falls: set a newer image"
        )
    })
}

/// The reason why a cluster must not change to an image with which a bookie has exited.
pub(in crate::controllers) fn did_not_start(
    image: &str,
    status: &UpgradeStatus,
    facts: Option<&ClusterFacts>,
) -> String {
    let level = level(status, facts);
    format!(
        "spec.image: a bookie did not start with {image}, which is too old for feature level {level}, and the level never falls: set a newer image"
    )
}

/// Whether the log of a process says that it is too old for the cluster.
pub(in crate::controllers) fn is_refusal(log: &str) -> bool {
    log.contains("this version reads up to") && log.contains("the cluster is at feature level")
        || log.contains(&format!("unexpected argument '{GUARD}"))
}

/// The workload whose container of this role cannot start with version 0.1.0 above level 1. The template's hash stays.
pub(in crate::controllers) fn guarded(
    workload: Manifest,
    role: &str,
    spec: &GemingaClusterSpec,
    status: &UpgradeStatus,
    facts: Option<&ClusterFacts>,
) -> Manifest {
    if level(status, facts) <= 1 {
        return workload;
    }
    // The value must change nothing. A process without a certificate refuses `require`, and takes `prefer` for plain text.
    let requires = spec.tls.as_ref().is_some_and(|tls| tls.internal == TlsMode::Require);
    let flag = format!("{GUARD}={}", if requires { "require" } else { "prefer" });
    edited(&workload, |object| append(object, role, "args", json!(flag)))
}

impl Maintenance<'_> {
    /// The brokers' Deployment with `image`, and with the hold that applies now.
    pub(super) fn held_brokers(&self, image: &str, status: &mut UpgradeStatus) -> Manifest {
        status.feature_level = level(status, self.facts.ok());
        self.record_image(status);
        let automatic = self.automatic_hold(image, status);
        status.held_feature_level = self.spec.feature_level_max.or(automatic);
        let feature_level_max = status.held_feature_level;
        let spec = GemingaClusterSpec { feature_level_max, ..self.spec.clone() };
        let brokers = broker_deployment(self.owner, &spec, image);
        let Some(held) = automatic else {
            status.finished_at_ms = None;
            return brokers;
        };
        // Brokers that cannot run get a new image before any bookie has tried it.
        let brokers = guarded(brokers, "broker", self.spec, status, self.facts.ok());
        edited(&brokers, |object| object["metadata"]["annotations"][HELD] = json!(held.to_string()))
    }

    fn automatic_hold(&self, image: &str, status: &mut UpgradeStatus) -> Option<i32> {
        let after_ms = self.spec.finalize_upgrade_after_ms();
        if self.spec.feature_level_max.is_some() || after_ms == 0 {
            return None;
        }
        let brokers = self.observed.brokers.as_ref()?;
        let held = self.live_brokers()["metadata"]["annotations"][HELD].as_str();
        let held: Option<i32> = held.and_then(|text| text.parse().ok());
        if brokers.image != self.spec.image {
            status.finished_at_ms = None;
            // Brokers that wait for the bookies hold the level by their version, and need no restart for it.
            let is_needed = image == self.spec.image || self.is_held();
            let has_served = self.facts.is_ok() || self.before.cluster_id.is_some();
            // An unknown level is held by 1, because a hold below the level only keeps it from rising.
            let level = i32::try_from(status.feature_level.max(1)).ok();
            return held.or(level.filter(|_| is_needed && has_served));
        }
        let now_ms = self.observed.maintenance.now_ms;
        if self.runs_everywhere() {
            status.finished_at_ms.get_or_insert(now_ms);
        }
        held.filter(|_| status.finished_at_ms.is_none_or(|at_ms| now_ms - at_ms < after_ms))
    }

    /// Whether the live Deployment has a hold, the user's or the operator's.
    fn is_held(&self) -> bool {
        fn items(list: &Value) -> &[Value] {
            list.as_array().map_or(&[], Vec::as_slice)
        }
        items(&self.live_brokers()["spec"]["template"]["spec"]["containers"])
            .iter()
            .flat_map(|container| items(&container["env"]))
            .any(|variable| variable["name"] == "GEMINGA_CLUSTER_FEATURE_LEVEL_MAX")
    }

    /// Whether every broker and every bookie runs the image of the Deployment.
    fn runs_everywhere(&self) -> bool {
        self.observed.brokers.as_ref().is_some_and(|brokers| {
            let mut pools = self.observed.pools.iter();
            self.brokers_are_replaced()
                && pools.all(|pool| pool.replicas == 0 || pool.image == brokers.image)
        })
    }

    /// A cluster without a hold rises to the highest level of its image, which shows what that level is.
    fn record_image(&self, status: &mut UpgradeStatus) {
        let (Some(brokers), Ok(facts)) = (&self.observed.brokers, self.facts) else { return };
        let feature_level = i64::from(facts.feature_level);
        if let Some(known) = status.images.iter_mut().find(|known| known.image == brokers.image) {
            known.feature_level = known.feature_level.max(feature_level);
        } else if self.runs_everywhere()
            && !self.is_held()
            && facts.bookies.iter().all(|bookie| bookie.registered)
        {
            status.images.push(ImageLevel { image: brokers.image.clone(), feature_level });
            if status.images.len() > IMAGES_MAX {
                status.images.remove(0);
            }
        }
    }
}
