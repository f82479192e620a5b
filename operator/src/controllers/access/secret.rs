//! Decides which Secrets a Principal or a GemingaAccess may use, what its own contains, and its next step. Pure.
//!
//! ```text
//! the Secret or the server differs ─► Issue: old and new credentials are valid ─► graceMs later, Retire: only the new ones
//! ```

use std::collections::BTreeMap;

use geminga_proto::{
    access::TokenHash,
    admin::v1::{self as pb, CredentialKind},
};
use geminga_runtime::clock::Timestamp;
use k8s_openapi::{
    ByteString, api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::OwnerReference,
};
use kube::ResourceExt;

use super::plan::Action;
use crate::crd::{Reason, SecretKeyRef, SecretSpec, SecretStatus, StatusReport};

/// An annotation by which the owner of a Secret lets one Principal read it.
const READER: &str = "geminga.io/principal";
/// Annotations of a generated Secret.
const GENERATED_FOR: &str = "geminga.io/generated-for";
const ROTATION: &str = "geminga.io/rotation";
/// The keys of the labels and annotations that came from the spec, and are removed when they leave it.
const LABELS: &str = "geminga.io/labels";
const ANNOTATIONS: &str = "geminga.io/annotations";

/// The server's limit on a user's passwords and secret keys.
const CREDENTIALS_MAX: usize = 8;

pub(super) const USERNAME: &str = "username";
const JAAS: &str = "sasl.jaas.config";
pub(super) const PASSWORD: &str = "password";
pub(super) const SECRET_KEY: &str = "secret-key";
pub(super) const TOKEN: &str = "token";

pub(crate) fn text<'a>(secret: &'a Secret, key: &str) -> Option<&'a str> {
    str::from_utf8(&secret.data.as_ref()?.get(key)?.0).ok().filter(|text| !text.is_empty())
}

pub(super) fn set(secret: &mut Secret, key: &str, text: Option<&str>) {
    let data = secret.data.get_or_insert_default();
    match text {
        Some(text) => data.insert(key.to_owned(), ByteString(text.as_bytes().to_vec())),
        None => data.remove(key),
    };
}

/// The value that a Secret offers to this Principal. The error tells nothing about a Secret that does not name it.
pub(super) fn offered(
    source: Option<Secret>,
    SecretKeyRef { name, key }: &SecretKeyRef,
    reader: &str,
) -> Result<String, StatusReport> {
    let source = source.filter(|it| it.annotations().get(READER).is_some_and(|it| it == reader));
    source.as_ref().and_then(|source| text(source, key)).map(str::to_owned).ok_or_else(|| {
        let why = format!("waiting for a Secret {name} with the annotation {READER}={reader} and UTF-8 text in {key}");
        StatusReport::working(false, Reason::ParentNotFound, why)
    })
}

/// The live Secret, which is empty if there is none, and the same with the metadata that it should have.
pub(super) fn claim(
    owner: &OwnerReference,
    spec: &SecretSpec,
    live: Option<Secret>,
) -> Result<(Secret, Secret), StatusReport> {
    let reserved = [GENERATED_FOR, ROTATION, LABELS, ANNOTATIONS];
    if let Some(key) = reserved.into_iter().find(|key| spec.annotations.contains_key(*key)) {
        let why = format!("the operator sets {key}: remove it from spec.secret.annotations");
        return Err(StatusReport::stalled(false, Reason::InvalidSpec, why));
    }
    let generated_for = match owner.kind.as_str() {
        "Principal" => owner.name.clone(),
        kind => format!("{kind}/{}", owner.name),
    };
    // A Secret that was restored from a backup has no owner.
    let is_ours = |live: &Secret| {
        live.annotations().get(GENERATED_FOR) == Some(&generated_for)
            && live.owner_references().iter().all(|other| other.uid == owner.uid)
    };
    if !live.as_ref().is_none_or(is_ours) {
        let why = format!(
            "the Secret {} was not generated for this object, and is left alone: change spec.secret.name",
            spec.name
        );
        return Err(StatusReport::stalled(false, Reason::Conflict, why));
    }
    let live = live.unwrap_or_default();
    let mut wanted = live.clone();
    wanted.metadata.name = Some(spec.name.clone());
    wanted.metadata.owner_references = Some(vec![owner.clone()]);
    let before = |list: &str| live.annotations().get(list).map_or("", String::as_str);
    replace(wanted.labels_mut(), before(LABELS), &spec.labels);
    // The API server returns no empty map.
    wanted.metadata.labels.take_if(|labels| labels.is_empty());
    let annotations = wanted.annotations_mut();
    replace(annotations, before(ANNOTATIONS), &spec.annotations);
    for (list, given) in [(LABELS, &spec.labels), (ANNOTATIONS, &spec.annotations)] {
        let keys: Vec<&str> = given.keys().map(String::as_str).collect();
        annotations.remove(list);
        annotations.extend((!keys.is_empty()).then(|| (list.to_owned(), keys.join(","))));
    }
    annotations.insert(GENERATED_FOR.to_owned(), generated_for);
    annotations.insert(ROTATION.to_owned(), spec.rotation.to_string());
    Ok((live, wanted))
}

/// Replaces the entries whose keys `before` lists. Those of other tools stay.
fn replace(all: &mut BTreeMap<String, String>, before: &str, given: &BTreeMap<String, String>) {
    all.retain(|key, _| !before.split(',').any(|old| old == key));
    all.extend(given.clone());
}

pub(super) fn remove_credentials(secret: &mut Secret) {
    for key in [USERNAME, PASSWORD, SECRET_KEY, TOKEN, JAAS] {
        set(secret, key, None);
    }
}

pub(super) fn has_same_credentials(one: &Secret, other: &Secret) -> bool {
    [PASSWORD, SECRET_KEY, TOKEN].into_iter().all(|key| text(one, key) == text(other, key))
}

/// A generated Secret and its user. It has no `Debug`, since it holds credentials.
pub(super) struct Seen {
    /// An empty one if there is none.
    pub(super) live: Secret,
    /// Without a token if the server has to create one.
    pub(super) wanted: Secret,
    pub(super) user: pb::Principal,
}

impl Seen {
    /// Keeps those credentials of the live Secret that are not to be replaced.
    pub(super) fn new(
        owner: &OwnerReference,
        spec: &SecretSpec,
        live: Option<Secret>,
        user: pb::Principal,
    ) -> Result<Self, StatusReport> {
        let (live, mut wanted) = claim(owner, spec, live)?;
        let hash = text(&live, TOKEN).map(TokenHash::of);
        let token = hash.and_then(|hash| user.tokens.iter().find(|it| it.hash == hash.as_str()));
        let is_void = token.is_some_and(|token| token.created_at_ms < user.tokens_after_ms);
        let rotates =
            is_void || live.annotations().get(ROTATION) != wanted.annotations().get(ROTATION);
        for (key, stays) in
            [(PASSWORD, true), (SECRET_KEY, spec.rocketmq), (TOKEN, token.is_some())]
        {
            if rotates || !stays {
                set(&mut wanted, key, None);
            }
        }
        Ok(Self { live, wanted, user })
    }

    /// Adds the entries that follow from the user's name and its password.
    pub(super) fn name_user(&mut self, name: &str) {
        let escaped =
            |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        let jaas = format!(
            "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{}\" password=\"{}\";",
            escaped(name),
            escaped(text(&self.wanted, PASSWORD).unwrap_or_default()),
        );
        set(&mut self.wanted, USERNAME, Some(name));
        set(&mut self.wanted, JAAS, Some(&jaas));
    }

    pub(super) fn credentials(&self) -> Vec<pb::NewCredential> {
        let kinds = [(CredentialKind::Password, PASSWORD), (CredentialKind::SecretKey, SECRET_KEY)];
        kinds
            .into_iter()
            .filter_map(|(kind, key)| Some(pb::NewCredential::new(kind, text(&self.wanted, key)?)))
            .collect()
    }

    /// Keeps the old credentials, since writing the Secret may fail. Without a grace period the oldest are removed, so that the
    /// server's limit never blocks a rotation after a leak.
    pub(super) fn issue_request(&self, name: &str, grace_ms: i64) -> pb::SetUserRequest {
        let (credentials, old) = (self.credentials(), &self.user.credentials);
        let excess = (old.len() + credentials.len()).saturating_sub(CREDENTIALS_MAX);
        let replaced = old.iter().enumerate().filter(|(place, it)| {
            grace_ms <= 0 && old[place + 1..].iter().any(|newer| newer.kind == it.kind)
        });
        pb::SetUserRequest {
            name: name.to_owned(),
            credentials,
            keep_others: true,
            remove_credentials: replaced.take(excess).map(|(_, it)| it.id.clone()).collect(),
            ..Default::default()
        }
    }

    /// Versions and ids show drift, so the server hashes no password while nothing changes.
    pub(super) fn next(
        &self,
        spec: &SecretSpec,
        noted: Option<&SecretStatus>,
        now: Timestamp,
    ) -> (Option<Action>, StatusReport) {
        let current = noted.filter(|noted| {
            self.live == self.wanted
                && self.live.metadata.resource_version.as_ref() == Some(&noted.version)
                && ids(&self.user) == noted.credentials
        });
        let Some(noted) = current else {
            // The next turn sees whether anything was replaced.
            let why = "the credentials are being issued";
            return (Some(Action::Issue), StatusReport::working(false, Reason::Applying, why));
        };
        let mut report = StatusReport::ready();
        if noted.token_hashes.len() > 1 || noted.credentials.len() > self.credentials().len() {
            let end_ms = noted.changed_at_ms.saturating_add(spec.grace_ms);
            if end_ms <= now.0.cast_signed() {
                return (Some(Action::Retire), report);
            }
            let end = jiff::Timestamp::from_second(end_ms / 1_000).unwrap_or(jiff::Timestamp::MAX);
            report.message = format!("as specified; replaced credentials are valid until {end}");
        }
        (None, report)
    }
}

/// The ids of a user's passwords and secret keys.
pub(super) fn ids(user: &pb::Principal) -> Vec<String> {
    user.credentials.iter().map(|credential| credential.id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn owner(kind: &str) -> OwnerReference {
        OwnerReference { kind: kind.into(), name: "a".into(), ..OwnerReference::default() }
    }

    fn spec(entries: &[&str]) -> SecretSpec {
        let map: BTreeMap<_, _> = entries.iter().map(|key| (*key, "1")).collect();
        serde_json::from_value(json!({"name": "a", "labels": map, "annotations": map})).unwrap()
    }

    #[test]
    fn labels_and_annotations_follow_the_spec_and_those_of_others_stay() {
        let next = |entries, live| claim(&owner("Principal"), &spec(entries), live).unwrap().1;
        let plain = next(&[], None);
        let mut secret = next(&["x", "y"], Some(plain.clone()));
        assert_eq!(next(&[], Some(secret.clone())), plain);
        secret.labels_mut().insert("other".into(), "1".into());
        let secret = next(&["y"], Some(secret));
        assert_eq!(secret.labels().keys().collect::<Vec<_>>(), ["other", "y"]);
        assert_eq!(["x", "y"].map(|key| secret.annotations().contains_key(key)), [false, true]);
        let refusal = claim(&owner("Principal"), &spec(&[ROTATION]), None).unwrap_err();
        assert_eq!(refusal.reason, Reason::InvalidSpec);
    }

    #[test]
    fn a_restored_secret_belongs_to_one_kind() {
        let mut restored = claim(&owner("Principal"), &spec(&[]), None).unwrap().1;
        restored.metadata.owner_references = None;
        let takes = |kind| claim(&owner(kind), &spec(&[]), Some(restored.clone())).is_ok();
        assert_eq!(["Principal", "GemingaAccess"].map(takes), [true, false]);
    }

    #[test]
    fn issuing_keeps_the_current_password_even_without_a_grace_period() {
        for (count, grace_ms, removed) in [(1, 0, ""), (8, 1, ""), (8, 0, "0")] {
            let (mut wanted, mut user) = (Secret::default(), pb::Principal::default());
            set(&mut wanted, PASSWORD, Some("new"));
            user.credentials.resize_with(count, Default::default);
            for (id, credential) in user.credentials.iter_mut().enumerate() {
                credential.id = id.to_string();
            }
            let seen = Seen { live: Secret::default(), wanted, user };
            let request = seen.issue_request("user:a", grace_ms);
            assert!(request.keep_others);
            assert_eq!(request.remove_credentials.concat(), removed);
        }
    }
}
