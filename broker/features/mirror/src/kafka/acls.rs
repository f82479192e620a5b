//! Copies ACL entries as CreateAcls would store them. It never gives more than the source does, and removes only its own entries.
//!
//! A DENY entry is in place before the ALLOW entries that it restricts, and is removed after them.

use std::collections::{BTreeMap, BTreeSet};

use geminga_core::{
    Refusal,
    kafka_acl::{
        ALLOW, ANY, EVERYONE, GROUP, PREFIXED, StoredKafkaAcl, TOPIC, covers, kafka_principal,
        to_entry, to_stored,
    },
};
use geminga_kafka_protocol::{
    Code,
    messages::{AclResource, DescribeAclsRequest},
};
use geminga_proto::{
    Feature,
    admin::v1::MirrorProblem,
    names::NamespaceName,
    storage::v1::{KafkaAcl, MirroredAcl, mirror_value::Part},
};
use geminga_runtime::boxed;

use super::{mirror::Mirror, source::check};
use crate::{
    store::{self, StoredMirror},
    warning,
};

/// The source's entries, by the parts of their keys.
#[derive(Debug, Default)]
pub(crate) struct SourceAcls {
    /// Those about the mirror's topics and about other resources than topics, and the DENY entries that restrict them.
    pub wanted: BTreeMap<String, (KafkaAcl, StoredKafkaAcl)>,
    /// Also those about other topics.
    accepted: BTreeSet<String>,
    /// The ALLOW entries about other topics.
    pub unwanted: Vec<KafkaAcl>,
    pub problems: Vec<MirrorProblem>,
}

const RESTRICTED: &str =
    "a DENY entry that cannot be copied restricts it: add narrower grants with geminga grant add";

fn part_of(acl: &KafkaAcl, stored: &StoredKafkaAcl) -> String {
    let kind = if stored.is_denial() { "deny." } else { "" };
    let KafkaAcl { resource_type, resource_name, pattern_type, principal, operation, .. } = acl;
    format!(
        "{}{kind}{resource_type}.{pattern_type}.{operation}.{principal:?}.{resource_name}",
        store::ACL
    )
}

/// Whether a DENY entry may take something from an ALLOW entry. One operation can imply another, so they are not compared.
fn restricts(deny: &KafkaAcl, allow: &KafkaAcl) -> bool {
    deny.resource_type == allow.resource_type
        && (deny.principal == allow.principal
            || deny.principal == EVERYONE
            || allow.principal == EVERYONE)
        && (covers(deny, &allow.resource_name) || covers(allow, &deny.resource_name))
}

/// Pure. `has_denials` says whether this cluster can store DENY entries yet.
fn select(
    resources: &[AclResource],
    topics: &[String],
    namespace: &NamespaceName,
    has_denials: bool,
) -> SourceAcls {
    let mut entries = Vec::new();
    for resource in resources {
        for one in &resource.acls {
            let acl = KafkaAcl {
                resource_type: resource.resource_type.into(),
                resource_name: resource.resource_name.clone(),
                pattern_type: resource.pattern_type.into(),
                principal: one.principal.clone(),
                operation: one.operation.into(),
                is_enforced: false,
            };
            let is_denial = one.permission_type != ALLOW;
            let mapped = if is_denial && !has_denials {
                Err("a DENY entry cannot be stored until every node is upgraded".to_owned())
            } else {
                to_stored(&acl, one.permission_type, &one.host, namespace)
            };
            entries.push((acl, is_denial, mapped));
        }
    }
    // Whether a DENY entry is wanted depends on the ALLOW entries.
    entries.sort_by_key(|(_, is_denial, _)| *is_denial);
    let refused = entries.iter().filter(|(_, is_denial, mapped)| *is_denial && mapped.is_err());
    let refused: Vec<KafkaAcl> = refused.map(|(acl, ..)| acl.clone()).collect();
    let mut found = SourceAcls::default();
    for (acl, is_denial, mut mapped) in entries {
        if !is_denial && mapped.is_ok() && refused.iter().any(|deny| restricts(deny, &acl)) {
            mapped = Err(RESTRICTED.to_owned());
        }
        found.accepted.extend(mapped.as_ref().ok().map(|stored| part_of(&acl, stored)));
        // The topics are sorted, and the wildcard sorts before every name.
        let first = topics.get(topics.partition_point(|topic| *topic < acl.resource_name));
        let is_wanted = acl.resource_type != i32::from(TOPIC)
            || first.is_some_and(|topic| covers(&acl, topic))
            || (is_denial
                && found
                    .wanted
                    .values()
                    .any(|(other, stored)| !stored.is_denial() && restricts(&acl, other)));
        match mapped {
            _ if !is_wanted => found.unwanted.extend((!is_denial).then_some(acl)),
            Ok(stored) => found.wanted.extend([(part_of(&acl, &stored), (acl, stored))]),
            Err(why) if is_denial => found.problems.push(denial_not_copied(&acl, &why)),
            Err(why) => found.problems.push(not_copied(&acl, &why)),
        }
    }
    found
}

/// It has a name of its own, since an ALLOW entry may have the same principal and resource.
fn denial_not_copied(acl: &KafkaAcl, why: &str) -> MirrorProblem {
    let problem = not_copied(acl, why);
    MirrorProblem { name: format!("DENY {}", problem.name), ..problem }
}

pub(crate) fn not_copied(acl: &KafkaAcl, why: &str) -> MirrorProblem {
    let star = if acl.pattern_type == i32::from(PREFIXED) { "*" } else { "" };
    warning(
        "acl",
        &format!("{} on {}{star}", acl.principal, acl.resource_name),
        &format!("not copied: {why}"),
    )
}

/// None if they are skipped, or the source has no authorizer. `topics` are sorted.
#[boxed]
pub(crate) async fn read(
    mirror: &Mirror,
    topics: &[String],
) -> Result<Option<SourceAcls>, Refusal> {
    if mirror.spec.skip_acls {
        return Ok(None);
    }
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        pattern_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    let (mut answer, _) = mirror.source.call_any(&request).await?;
    if answer.error_code == Code::SECURITY_DISABLED {
        return Ok(None);
    }
    check(answer.error_code, "DescribeAcls")?;
    for acl in answer.resources.iter_mut().flat_map(|resource| &mut resource.acls) {
        if let Some(user) = acl
            .principal
            .strip_prefix("User:")
            .and_then(|login| mirror.access_control.user_named(login).ok())
        {
            acl.principal = kafka_principal(&user);
        }
    }
    let has_denials = mirror.access.handle().feature_level() >= Feature::KafkaAuthorizer.level();
    Ok(Some(select(&answer.resources, topics, &mirror.namespace, has_denials)))
}

/// Whether applications may rely on an entry here. A cleanup at the source must not lock them out.
fn has_moved(stored: &StoredMirror, acl: &KafkaAcl) -> bool {
    let mut promoted = stored.topics.values().filter(|topic| topic.promoted_at_ms != 0);
    match acl.resource_type as i8 {
        TOPIC => promoted.any(|topic| covers(acl, &topic.name)),
        GROUP if stored.released.keys().any(|group| covers(acl, group)) => true,
        _ => promoted.next().is_some(),
    }
}

/// A failure is a warning, since no message depends on it.
pub(crate) async fn copy(
    mirror: &Mirror,
    stored: &StoredMirror,
    topics: &[String],
) -> Vec<MirrorProblem> {
    try_copy(mirror, stored, topics)
        .await
        .unwrap_or_else(|refusal| vec![warning("acl", "*", &refusal.message)])
}

#[boxed]
async fn try_copy(
    mirror: &Mirror,
    stored: &StoredMirror,
    topics: &[String],
) -> Result<Vec<MirrorProblem>, Refusal> {
    let Some(SourceAcls { wanted, mut accepted, mut problems, .. }) = read(mirror, topics).await?
    else {
        return Ok(Vec::new());
    };
    let (session, namespace) = (&mirror.session, &mirror.namespace);
    let mut here = BTreeMap::<String, (KafkaAcl, StoredKafkaAcl)>::new();
    for one in mirror.access_control.administered_acls(session, namespace).await? {
        here.extend(to_entry(&one, namespace).map(|acl| (part_of(&acl, &one), (acl, one))));
    }
    let mut additions = Vec::from_iter(&wanted);
    additions.sort_by_key(|(_, (_, mapped))| !mapped.is_denial());
    // The DENY entries that are not in place.
    let mut missing = Vec::<&KafkaAcl>::new();
    for (part, (acl, mapped)) in additions {
        let (is_recorded, is_denial) = (stored.acls.contains_key(part), mapped.is_denial());
        if is_recorded && has_moved(stored, acl) {
            missing.extend((is_denial && !here.contains_key(part)).then_some(acl));
            continue;
        }
        if !is_denial && missing.iter().any(|deny| restricts(deny, acl)) {
            accepted.remove(part);
            problems.push(not_copied(acl, RESTRICTED));
            continue;
        }
        if here.contains_key(part) {
            continue;
        }
        if !is_recorded {
            let KafkaAcl {
                resource_type, resource_name, pattern_type, principal, operation, ..
            } = acl.clone();
            let record =
                MirroredAcl { resource_type, resource_name, pattern_type, principal, operation };
            mirror.write(part, Some(Part::Acl(record))).await?;
        }
        match mirror.access_control.set_acl(session, namespace, mapped, true).await {
            Ok(()) => {}
            Err(refusal) if is_denial => {
                missing.push(acl);
                problems.push(denial_not_copied(acl, &refusal.message));
            }
            Err(refusal) => problems.push(not_copied(acl, &refusal.message)),
        }
    }
    let mut removals = Vec::from_iter(stored.acls.keys().filter(|part| !accepted.contains(*part)));
    removals.sort_by_key(|part| here.get(*part).is_some_and(|(_, own)| own.is_denial()));
    for part in removals {
        if let Some((acl, own)) = here.get(part) {
            // An ALLOW entry that stays keeps its limits.
            let keeps = |(other, its): &(KafkaAcl, StoredKafkaAcl)| {
                !its.is_denial() && restricts(acl, other) && has_moved(stored, other)
            };
            let stays = has_moved(stored, acl) || (own.is_denial() && here.values().any(keeps));
            if !stays {
                mirror.access_control.set_acl(session, namespace, own, false).await?;
            }
        }
        mirror.write(part, None).await?;
    }
    Ok(problems)
}

#[cfg(test)]
mod tests {
    use geminga_core::kafka_acl::{DENY, LITERAL, READ};
    use geminga_kafka_protocol::messages::AclDescription;

    use super::*;

    #[test]
    fn an_entry_is_copied_only_if_it_reaches_a_copied_topic_and_its_denials_are_copied_too() {
        let resources = [
            ("a", ALLOW, LITERAL, "*"),
            ("a", DENY, PREFIXED, "secret"),
            ("c", DENY, LITERAL, "other"),
            ("b", ALLOW, PREFIXED, "ord"),
            ("c", ALLOW, LITERAL, "other"),
            ("d", ALLOW, LITERAL, "x/y/orders"),
            ("e", ALLOW, LITERAL, "*"),
            ("*", ALLOW, LITERAL, "audit"),
            ("*", ALLOW, LITERAL, "orders"),
            ("elsewhere", DENY, LITERAL, "orders"),
        ];
        let resources = resources.map(|(user, permission_type, pattern_type, name)| {
            let acls = vec![AclDescription {
                principal: format!("User:{user}"),
                host: if user == "elsewhere" { "192.0.2.1" } else { "*" }.into(),
                operation: READ,
                permission_type,
            }];
            AclResource { resource_type: TOPIC, resource_name: name.into(), pattern_type, acls }
        });
        let namespace = NamespaceName::parse("t/n").expect("a name");
        let [older, found] = [false, true].map(|has_denials| {
            select(&resources, &["audit".into(), "orders".into()], &namespace, has_denials)
        });
        assert!(older.wanted.values().all(|(acl, _)| acl.principal != "User:a"));
        let users = |is_denial: bool| {
            let entries = found.wanted.values().filter(|(_, it)| it.is_denial() == is_denial);
            BTreeSet::from_iter(entries.map(|(acl, _)| acl.principal.as_str()))
        };
        assert_eq!(users(false), BTreeSet::from(["User:*", "User:a", "User:b", "User:e"]));
        assert_eq!(users(true), BTreeSet::from(["User:a"]));
        assert_eq!(
            Vec::from_iter(found.problems.iter().map(|one| one.name.as_str())),
            ["User:* on orders", "DENY User:elsewhere on orders"]
        );
    }
}
