//! Decides the TLS and authentication that pods get now. Pure.
//!
//! TLS between nodes, TLS for clients and authentication each have three levels: off, tolerant (`prefer`, `observe`) and strict.
//! Pods work together if their levels are neighbors, so **no pod gets a level that is two steps from that of any member**. The
//! stage follows from the spec and the members alone. The cluster and its pools therefore agree on it, and it survives a restart of
//! the operator and any edit half-way. The status only keeps the Secrets and issuers that a spec without security no longer names.

use std::collections::BTreeSet;

use super::members::{Member, MembersSeen};
use crate::crd::{
    AuthMode, AuthSpec, GemingaClusterSpec, GemingaClusterStatus, SecurityStatus, TlsMode, TlsSpec,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Off,
    Tolerant,
    Strict,
}

impl Level {
    fn of_tls(mode: Option<TlsMode>) -> Self {
        match mode {
            None => Self::Off,
            Some(TlsMode::Prefer) => Self::Tolerant,
            Some(TlsMode::Require) => Self::Strict,
        }
    }

    fn of_auth(mode: Option<AuthMode>) -> Self {
        match mode {
            None | Some(AuthMode::Open) => Self::Off,
            Some(AuthMode::Observe) => Self::Tolerant,
            Some(AuthMode::On) => Self::Strict,
        }
    }

    fn tls_mode(self) -> TlsMode {
        if self == Self::Strict { TlsMode::Require } else { TlsMode::Prefer }
    }
}

/// One of the three settings.
struct Setting {
    wanted: Level,
    running: BTreeSet<Level>,
}

impl Setting {
    /// Whether a member could not work with a pod of the wanted level.
    fn is_blocked(&self) -> bool {
        match self.wanted {
            Level::Off => self.running.contains(&Level::Strict),
            Level::Tolerant => false,
            Level::Strict => self.running.contains(&Level::Off),
        }
    }

    /// While `waits`, a setting that no member has taken past the tolerant level stays there, so that all advance in one roll.
    fn level(&self, waits: bool) -> Level {
        let is_half_way =
            self.running.contains(&Level::Tolerant) && !self.running.contains(&self.wanted);
        if self.is_blocked() || (waits && is_half_way) { Level::Tolerant } else { self.wanted }
    }
}

/// The spec that pods are made from now. `recorded` is from the cluster's status.
///
/// # Errors
/// The change has no safe stages. The message has the next step.
pub fn staged(
    spec: &GemingaClusterSpec,
    recorded: Option<&SecurityStatus>,
    members: &MembersSeen,
) -> Result<GemingaClusterSpec, String> {
    let mut staged = spec.clone();
    if spec.stopped {
        return Ok(staged);
    }
    check_authorities(spec, members)?;
    let of_tls = |wanted: fn(&TlsSpec) -> TlsMode, running: fn(&Member) -> Option<TlsMode>| {
        let running = members.all.iter().map(running).map(Level::of_tls).collect();
        Setting { wanted: Level::of_tls(spec.tls.as_ref().map(wanted)), running }
    };
    let settings = [
        of_tls(|tls| tls.internal, |member| member.internal),
        of_tls(|tls| tls.clients, |member| member.clients),
        Setting {
            wanted: Level::of_auth(spec.auth.as_ref().map(|auth| auth.mode)),
            running: members.brokers().map(|broker| Level::of_auth(broker.auth)).collect(),
        },
    ];
    let waits = members.brokers_roll || settings.iter().any(Setting::is_blocked);
    let [internal, clients, auth] = settings.map(|setting| setting.level(waits));
    let unknown = |field: &str| {
        format!(
            "spec.{field} was removed before the operator had recorded it, and pods still need it: put it back, and remove it once the cluster is ready"
        )
    };
    if internal.max(clients) > Level::Off {
        let tls = staged.tls.or_else(|| recorded?.tls.clone()).ok_or_else(|| unknown("tls"))?;
        staged.tls =
            Some(TlsSpec { internal: internal.tls_mode(), clients: clients.tls_mode(), ..tls });
    }
    if auth == Level::Tolerant {
        let auth = staged.auth.or_else(|| recorded?.auth.clone()).ok_or_else(|| unknown("auth"))?;
        staged.auth = Some(AuthSpec { mode: AuthMode::Observe, ..auth });
    }
    Ok(staged)
}

/// Old and new pods must trust each other, so another ConfigMap must have a CA of the one that it replaces.
fn check_authorities(spec: &GemingaClusterSpec, members: &MembersSeen) -> Result<(), String> {
    let Some(new) = spec.tls.as_ref().map(|tls| &tls.ca_config_map) else { return Ok(()) };
    let certificates = |map: &String| -> BTreeSet<String> {
        let pem = members.authorities.get(map).map_or("", String::as_str);
        let blocks = pem.split("-----BEGIN CERTIFICATE-----").skip(1);
        blocks
            .filter_map(|block| Some(block.split_once('-')?.0.split_whitespace().collect()))
            .collect()
    };
    let mut maps = members.all.iter().filter_map(|member| member.ca_config_map.as_ref());
    match maps.find(|old| *old != new && certificates(old).is_disjoint(&certificates(new))) {
        Some(old) => Err(format!(
            "spec.tls.caConfigMap: {new} has no CA of {old}, which the pods use, so old and new pods would not trust each other: put both CAs into both ConfigMaps, or set spec.stopped for this change"
        )),
        None => Ok(()),
    }
}

/// The stage and a member that it waits for, while security changes.
pub(in crate::controllers) fn progress(
    spec: &GemingaClusterSpec,
    staged: &GemingaClusterSpec,
    members: &MembersSeen,
) -> Option<String> {
    let tls = staged.tls.as_ref();
    let (internal, clients) = (tls.map(|tls| tls.internal), tls.map(|tls| tls.clients));
    let auth = staged.auth.as_ref().map(|auth| auth.mode);
    let behind = members.all.iter().find(|member| {
        (member.internal, member.clients) != (internal, clients)
            || (member.is_broker && Level::of_auth(member.auth) != Level::of_auth(auth))
    });
    let is_last = spec.tls == staged.tls && spec.auth == staged.auth;
    let waits = match behind {
        Some(member) => format!("{} does not have it yet", member.name),
        None if is_last => return None,
        None => "the brokers are being replaced".to_owned(),
    };
    let word = |mode: serde_json::Value| mode.as_str().unwrap_or("off").to_owned();
    Some(format!(
        "{} stage is tls.internal={}, tls.clients={}, auth.mode={}: {waits}",
        if is_last { "the last" } else { "the first" },
        word(serde_json::json!(internal)),
        word(serde_json::json!(clients)),
        word(serde_json::json!(auth)),
    ))
}

/// Records what the next stage and the operator's own connection need. `rolled`: every broker has the present template.
pub(super) fn record(
    staged: &GemingaClusterSpec,
    members: &MembersSeen,
    rolled: bool,
    status: &mut GemingaClusterStatus,
) {
    let old = status.security.take().unwrap_or_default();
    let has_tls = members.all.iter().any(|member| member.internal.is_some());
    let has_auth = members.brokers().any(|broker| broker.auth.is_some());
    let audiences = members.brokers().filter_map(|broker| broker.audience.clone());
    let audiences: BTreeSet<String> =
        audiences.chain(staged.auth.as_ref().map(|auth| auth.audience.clone())).collect();
    status.security = Some(SecurityStatus {
        tls: staged.tls.clone().or(old.tls.filter(|_| has_tls)),
        auth: staged.auth.clone().or(old.auth.filter(|_| has_auth)),
        audiences: audiences.into_iter().collect(),
    });
    let requires = |mode| mode == Some(TlsMode::Require);
    let is_required = requires(staged.tls.as_ref().map(|tls| tls.clients))
        || members.brokers().any(|broker| requires(broker.clients));
    status.tls_throughout = staged.tls.is_some()
        && members.brokers().all(|broker| broker.clients.is_some())
        && (status.tls_throughout || rolled || is_required);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Every combination of TLS and authentication.
    fn specs() -> Vec<GemingaClusterSpec> {
        let tls = |internal: &str, clients: &str| json!({"internal": internal, "clients": clients, "brokerSecret": "a", "bookieSecret": "b", "caConfigMap": "c"});
        let modes = ["prefer", "require"];
        let all_tls = modes.into_iter().flat_map(|a| modes.map(|b| tls(a, b))).chain([json!(null)]);
        let mut specs = Vec::new();
        for tls in all_tls {
            for auth in [json!(null), json!({"mode": "observe"}), json!({"mode": "on"})] {
                let spec =
                    json!({"image": "i", "etcd": {"endpoints": []}, "tls": tls, "auth": auth});
                specs.push(serde_json::from_value(spec).expect("a spec"));
            }
        }
        specs
    }

    fn member(spec: &GemingaClusterSpec, is_broker: bool) -> Member {
        Member {
            is_broker,
            internal: spec.tls.as_ref().map(|tls| tls.internal),
            clients: spec.tls.as_ref().map(|tls| tls.clients),
            auth: spec.auth.as_ref().filter(|_| is_broker).map(|auth| auth.mode),
            ..Member::default()
        }
    }

    /// Two bookies and two brokers.
    struct Cluster(MembersSeen, GemingaClusterStatus);

    impl Cluster {
        fn new(spec: &GemingaClusterSpec) -> Self {
            let all = [false, true, false, true].map(|is_broker| member(spec, is_broker)).into();
            let mut cluster = Self(
                MembersSeen { all, ..MembersSeen::default() },
                GemingaClusterStatus::default(),
            );
            assert!(!cluster.step(spec), "nothing is staged for a spec that all members have");
            cluster
        }

        /// Replaces one outdated member, and checks that all still work together. Returns false if none is outdated.
        fn step(&mut self, spec: &GemingaClusterSpec) -> bool {
            let Self(members, status) = self;
            let now = staged(spec, status.security.as_ref(), members).expect("it has stages");
            record(&now, members, false, status);
            let outdated = members.all.iter_mut().find(|one| **one != member(&now, one.is_broker));
            let Some(outdated) = outdated else { return false };
            *outdated = member(&now, outdated.is_broker);
            let levels: [Vec<Level>; 3] = [
                members.all.iter().map(|one| Level::of_tls(one.internal)).collect(),
                members.all.iter().map(|one| Level::of_tls(one.clients)).collect(),
                members.brokers().map(|one| Level::of_auth(one.auth)).collect(),
            ];
            for levels in levels {
                let clash = levels.contains(&Level::Off) && levels.contains(&Level::Strict);
                assert!(!clash, "{members:?}");
            }
            let refuses = if status.tls_throughout { None } else { Some(TlsMode::Require) };
            assert!(members.brokers().all(|one| one.clients != refuses), "reachable: {members:?}");
            true
        }
    }

    #[test]
    fn any_change_and_any_second_one_half_way_ends_in_two_rolls_with_pods_that_work_together() {
        let specs = specs();
        for (first, second) in specs.iter().flat_map(|a| specs.iter().map(move |b| (a, b))) {
            for (last, steps) in specs.iter().flat_map(|c| (0..8).map(move |steps| (c, steps))) {
                let mut cluster = Cluster::new(first);
                for _ in 0..steps {
                    cluster.step(second);
                }
                let replaced = (0..9).take_while(|_| cluster.step(last)).count();
                assert!(replaced <= 8, "{:?}", cluster.0);
                assert_eq!(cluster.0, Cluster::new(last).0);
            }
        }
    }
}
