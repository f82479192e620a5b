//! Plans the step for a mirror. Pure.

use std::fmt;

use geminga_proto::{
    access::{Grant, Role},
    admin::v1::{self as pb, MirrorState, mirror_spec::Source},
};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;

use crate::{
    controllers::{Planned, access::secret::text},
    crd::{Mirror, MirrorSpec, MirrorStatus, Reason, StatusReport},
};

/// An annotation by which the owner of a Secret lets one Mirror read it.
const READER: &str = "geminga.io/mirror";

/// It has no `Debug`, since it holds credentials.
#[derive(Default)]
pub(super) struct Observed {
    pub(super) found: Option<pb::Mirror>,
    pub(super) ca_pem: String,
    pub(super) secret: Option<Secret>,
}

/// Creates or updates the mirror.
pub(crate) struct Action {
    pub(super) request: pb::UpdateMirrorRequest,
    pub(super) exists: bool,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} mirror {}", if self.exists { "update" } else { "create" }, self.request.name)
    }
}

pub(super) type Plan = Planned<Action, MirrorStatus>;

pub(super) fn plan(object: &Mirror, Observed { found, ca_pem, secret }: Observed) -> Plan {
    let (name, exists) = (object.name_any(), found.is_some());
    let found = found.unwrap_or_default();
    let mut status = MirrorStatus {
        // Each change of the status begins another turn, so milliseconds would never come to rest.
        lag_seconds: exists.then_some((found.lag_ms / 1_000).cast_signed()),
        state: exists.then(|| {
            found
                .state()
                .as_str_name()
                .replace("MIRROR_STATE_", "")
                .replace('_', "-")
                .to_lowercase()
        }),
        standby_topics: found.standby_topics.into(),
        promoted_topics: found.promoted_topics.into(),
        ..object.status.clone().unwrap_or_default()
    };
    let secret = secret.filter(|it| it.annotations().get(READER) == Some(&name));
    let version = secret.as_ref().and_then(ResourceExt::resource_version);
    let spec = Some(on_the_wire(&object.spec, ca_pem));
    let mut actions = Vec::new();
    let report = if let (Some(wanted), None) = (object.spec.credentials_secret(), &secret) {
        let why = format!("waiting for a Secret {wanted} with the annotation {READER}={name}");
        StatusReport::working(false, Reason::ParentNotFound, why)
    } else if found.spec != spec || status.secret_version != version {
        // Credentials that somebody else has set stay.
        let are_ours = version.is_some() || status.secret_version.is_some();
        let credentials = are_ours.then(|| credentials(&secret.unwrap_or_default()));
        let request = pb::UpdateMirrorRequest { name, spec, credentials };
        actions.push(Action { request, exists });
        status.secret_version = version;
        StatusReport::working(false, Reason::Applying, "the mirror is being set up")
    } else {
        match found.state() {
            MirrorState::Failing => {
                StatusReport::working(false, Reason::MirrorFailing, found.error)
            }
            MirrorState::Diverged => {
                StatusReport::stalled(false, Reason::MirrorFailing, found.error)
            }
            MirrorState::Forced => {
                let why =
                    "this cluster was promoted by force, and the other one may still be writable";
                StatusReport::working(true, Reason::MirrorFailing, why)
            }
            MirrorState::NeedsFailBack => {
                let why = format!(
                    "the other cluster was promoted by force; run: geminga mirror failback {name}"
                );
                StatusReport::stalled(false, Reason::MirrorFailing, why)
            }
            MirrorState::Switching | MirrorState::FailingBack => {
                StatusReport::working(true, Reason::Applying, found.waiting_for)
            }
            _ => StatusReport::ready(),
        }
    };
    Plan { actions, status, report }
}

/// Whether nothing may be created under this full name of a topic or a namespace, because it would block the Mirror's copy.
pub(super) fn reserves(mirror: &Mirror, full_name: &str) -> bool {
    let (namespace, name) = full_name.rsplit_once('/').unwrap_or_default();
    if let Some(source) = &mirror.spec.geminga {
        // Once it has the mirror, a standby refuses changes by itself.
        return mirror.status.as_ref().is_none_or(|it| it.state.is_none())
            && source.namespaces.iter().any(|it| it == full_name || it == namespace);
    }
    let matches = |pattern: &str| {
        pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
    };
    let includes =
        |pattern: &str| matches(pattern) && pattern.starts_with('_') == name.starts_with('_');
    let Some(source) = &mirror.spec.kafka else { return false };
    let is_included = match &source.topics[..] {
        [] => includes("*"),
        patterns => patterns.iter().any(|pattern| includes(pattern)),
    };
    mirror.spec.namespace == namespace
        && is_included
        && !source.exclude_topics.iter().any(|pattern| matches(pattern))
        && mirror.status.as_ref().is_none_or(|it| it.standby_topics > 0 || it.promoted_topics == 0)
}

/// The namespaces that are on standby here, or may be.
pub(super) fn standby_namespaces(mirror: &Mirror) -> &[String] {
    let state = mirror.status.as_ref().and_then(|it| it.state.as_deref());
    match &mirror.spec.geminga {
        Some(source) if !matches!(state, Some("writable" | "forced")) => &source.namespaces,
        _ => &[],
    }
}

/// Whether the grant makes its user one of this cluster, which no copy replaces (SB11).
pub(super) fn is_local(grant: &Grant, mirrors: &[Mirror]) -> bool {
    let is_copied = |name: String| mirrors.iter().any(|it| standby_namespaces(it).contains(&name));
    grant.role == Role::Mirror
        || !grant.scope.namespace().map(ToString::to_string).is_some_and(is_copied)
}

fn on_the_wire(spec: &MirrorSpec, ca_pem: String) -> pb::MirrorSpec {
    let source = match (spec.geminga.clone(), spec.kafka.clone()) {
        (Some(cluster), _) => Some(Source::Geminga(pb::GemingaSource {
            urls: cluster.urls,
            namespaces: cluster.namespaces,
            ca_pem,
            hold_ms: cluster.hold_ms.map(i64::unsigned_abs),
            round_ms: cluster.round_ms.map_or(0, i32::unsigned_abs),
        })),
        (None, Some(kafka)) => Some(Source::Kafka(pb::KafkaSource {
            bootstrap_servers: kafka.bootstrap_servers,
            namespace: spec.namespace.clone(),
            topics: kafka.topics,
            exclude_topics: kafka.exclude_topics,
            tls: kafka.tls,
            ca_pem,
            sasl_mechanism: kafka.sasl_mechanism.unwrap_or_default(),
            schema_registry_url: kafka.schema_registry_url.unwrap_or_default(),
            skip_acls: kafka.skip_acls,
        })),
        (None, None) => None,
    };
    pb::MirrorSpec { source, bytes_per_second: spec.bytes_per_second.map_or(0, i64::unsigned_abs) }
}

fn credentials(secret: &Secret) -> pb::MirrorCredentials {
    let entry = |key: &str| text(secret, key).unwrap_or_default().to_owned();
    pb::MirrorCredentials {
        token: entry("token").trim().to_owned(),
        username: entry("username"),
        password: entry("password"),
        certificate_pem: entry("tls.crt"),
        key_pem: entry("tls.key"),
        schema_registry_username: entry("schema-registry-username"),
        schema_registry_password: entry("schema-registry-password"),
    }
}
