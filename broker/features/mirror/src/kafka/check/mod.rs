//! Lists what a mirror could not copy. It changes nothing.

mod records;
mod settings;

use std::collections::BTreeSet;

use futures::future::join;
use geminga_core::{
    REPLICAS_MAX, Refusal,
    config::BrokerAuthMode,
    kafka_acl::{EVERYONE, covers, principal_of},
};
use geminga_kafka_protocol::messages::DescribeUserScramCredentialsRequest;
use geminga_proto::{
    access::Principal,
    admin::v1::{CheckMirrorResponse, ListPrincipalsRequest, MirrorProblem},
};
use geminga_runtime::boxed;

use super::{
    acls, groups,
    mirror::{Mirror, is_copy},
    schemas,
    source::{Layout, check},
    status, topics,
};
use crate::{blocking, in_words, spec, store::StoredMirror, warning};

#[boxed]
pub(crate) async fn run(
    mirror: &Mirror,
    stored: &StoredMirror,
) -> Result<CheckMirrorResponse, Refusal> {
    mirror.access.check_namespace(&mirror.namespace).await?;
    let (mut report, servers) =
        (CheckMirrorResponse::default(), mirror.spec.bootstrap_servers.join(","));
    let layout = match mirror.source.layout(None).await {
        Ok(layout) => layout,
        Err(error) => {
            report.problems.push(blocking("source", &servers, &error.message));
            return Ok(report);
        }
    };
    report.source_cluster_id.clone_from(&layout.cluster_id);
    report.topics = topics::names(mirror, stored, &layout);
    report.topics.retain(|name| {
        layout.topics.contains_key(name)
            && stored.topics.get(name).is_none_or(|record| record.promoted_at_ms == 0)
    });
    if report.topics.is_empty() {
        report.problems.push(warning(
            "source",
            &servers,
            "no topic is selected: check the patterns, and the ACLs of the mirror's user",
        ));
    }
    report.problems.extend(unmatched_patterns(mirror, stored, &layout));
    report.problems.extend(status::of_copies(stored));
    let (names, mut of_schemas) = (report.topics.clone(), Vec::new());
    // Both take their time for a large source.
    let registry = schemas::check(mirror, &names, &mut of_schemas);
    let (versions, ()) = join(registry, of_kafka(mirror, &layout, &mut report)).await;
    report.problems.extend(of_schemas);
    match versions {
        Ok(count) => report.schema_versions = count,
        Err(error) => report.problems.push(blocking("schema", "*", &error.message)),
    }
    report.problems.sort_by_key(|problem| !problem.blocking);
    let mut seen = BTreeSet::new();
    report.problems.retain(|problem| seen.insert(in_words(problem)));
    Ok(report)
}

/// A part that fails does not hold up the others. That blocks only if messages or offsets depend on the part.
#[boxed]
async fn of_kafka(mirror: &Mirror, layout: &Layout, report: &mut CheckMirrorResponse) {
    let mut users = BTreeSet::new();
    let outcomes = [
        ("topic", true, of_topics(mirror, layout, report).await),
        ("config", true, settings::of_topics(mirror, layout, &report.topics).await),
        ("group", true, of_groups(mirror, layout, report).await),
        ("group", false, settings::of_groups(mirror, &report.groups).await),
        ("acl", false, of_acls(mirror, layout, report, &mut users).await),
        ("user", false, of_users(mirror, users).await),
        ("quota", false, settings::of_quotas(mirror).await),
        ("source", true, records::run(mirror, layout, &report.topics).await),
    ];
    for (kind, blocking, outcome) in outcomes {
        report.problems.extend(outcome.unwrap_or_else(|error| {
            vec![MirrorProblem { blocking, ..warning(kind, "*", &error.message) }]
        }));
    }
}

/// These are warnings, because such a topic may be created later.
fn unmatched_patterns(
    mirror: &Mirror,
    stored: &StoredMirror,
    layout: &Layout,
) -> Vec<MirrorProblem> {
    let names = || layout.topics.keys().chain(stored.topics.keys());
    let lists = [(&mirror.spec.topics, "copied"), (&mirror.spec.exclude_topics, "excluded")];
    let mut problems = Vec::new();
    for (patterns, effect) in lists {
        for pattern in patterns.iter().filter(|one| !names().any(|name| spec::matches(one, name))) {
            let why = format!(
                "no topic at the source matches it, so nothing is {effect} by it: check its spelling, and the ACLs of the mirror's user"
            );
            problems.push(warning("topic", pattern, &why));
        }
    }
    problems
}

#[boxed]
async fn of_topics(
    mirror: &Mirror,
    layout: &Layout,
    report: &mut CheckMirrorResponse,
) -> Result<Vec<MirrorProblem>, Refusal> {
    let (limit, mut problems) = (mirror.access.config().limits.segments_max, Vec::new());
    for name in &report.topics {
        let (partitions, replicas) =
            (layout.topics[name].partitions, &layout.topics[name].replicas);
        report.partitions += partitions;
        if replicas.values().any(|count| *count > REPLICAS_MAX) {
            let why = format!(
                "it will show only {REPLICAS_MAX} replicas: declare that number in your tools"
            );
            problems.push(warning("topic", name, &why));
        }
        let why = match mirror.topic(name).await {
            Err(error) => error.message,
            Ok(Some(topic)) if !is_copy(&topic, &mirror.name) => topics::NAME_TAKEN.to_owned(),
            Ok(_) if partitions > limit => format!(
                "it has {partitions} partitions, and the limit is {limit}: raise kafka.partitions_max"
            ),
            Ok(_) => continue,
        };
        problems.push(blocking("topic", name, &why));
    }
    Ok(problems)
}

#[boxed]
async fn of_groups(
    mirror: &Mirror,
    layout: &Layout,
    report: &mut CheckMirrorResponse,
) -> Result<Vec<MirrorProblem>, Refusal> {
    let found = mirror.source.groups(layout).await?;
    let mut problems = Vec::from_iter(groups::refused(&found));
    for group in found {
        let name = &group.name;
        if group.is_share_group {
            problems.push(warning(
                "group",
                name,
                "a share group's state and settings are not copied: let it finish its messages at the source",
            ));
        }
        let (inside, outside): (Vec<&String>, Vec<&String>) =
            group.commits.keys().partition(|topic| report.topics.binary_search(topic).is_ok());
        if inside.is_empty() {
            continue;
        }
        if let Err(error) = groups::subscription_of(name) {
            problems.push(blocking("group", name, &error.message));
        }
        if let Some(topic) = outside.first() {
            problems.push(warning(
                "group",
                name,
                &format!("it also has offsets in {topic}, which is not being copied"),
            ));
        }
        report.groups.push(name.clone());
    }
    Ok(problems)
}

/// Adds the users that the copied entries name.
#[boxed]
async fn of_acls(
    mirror: &Mirror,
    layout: &Layout,
    report: &mut CheckMirrorResponse,
    users: &mut BTreeSet<String>,
) -> Result<Vec<MirrorProblem>, Refusal> {
    let Some(found) = acls::read(mirror, &report.topics).await? else { return Ok(Vec::new()) };
    report.acls = found.wanted.len() as u32;
    let mut problems = found.problems;
    if mirror.access.config().auth.mode != BrokerAuthMode::On {
        problems.push(warning("acl", "*", "the source has access control, and here everyone can read the copies: set auth.mode = on"));
    }
    for acl in &found.unwanted {
        let is_unused = !layout.topics.keys().any(|topic| covers(acl, topic));
        if is_unused && spec::selects(&mirror.spec, &acl.resource_name) {
            let why = "no topic matches it yet: add it here if one is to be created after the move";
            problems.push(acls::not_copied(acl, why));
        }
    }
    let entries =
        found.wanted.values().filter(|(acl, it)| acl.principal != EVERYONE && !it.is_denial());
    let named = entries.filter_map(|(acl, _)| Some(principal_of(&acl.principal)?.to_string()));
    users.extend(named.filter(|name| name.starts_with("user:")));
    Ok(problems)
}

/// Names those of these users, and of the source's SCRAM users, that could not log in here.
#[boxed]
async fn of_users(mirror: &Mirror, named: BTreeSet<String>) -> Result<Vec<MirrorProblem>, Refusal> {
    let (mut users, mut problems) = (named, Vec::new());
    let listed =
        mirror.source.call_any(&DescribeUserScramCredentialsRequest::default()).await.and_then(
            |(answer, _)| {
                check(answer.error_code, "DescribeUserScramCredentials").map(|()| answer.results)
            },
        );
    match listed {
        Ok(all) => {
            for login in
                all.iter().map(|one| &one.user).filter(|login| !mirror.source.logs_in_as(login))
            {
                match mirror
                    .access_control
                    .user_named(login)
                    .or_else(|_| Principal::user(login).map_err(Refusal::from))
                {
                    Ok(user) => users.extend([user.to_string()]),
                    Err(error) => problems.push(warning("user", login, &error.message)),
                }
            }
        }
        Err(error) => {
            let why = format!(
                "passwords are not copied, and listing the SCRAM users needs Kafka 2.7 and Describe on the cluster: {}",
                error.message
            );
            problems.push(warning("user", "*", &why));
        }
    }
    for name in users {
        let request = ListPrincipalsRequest { name: name.clone(), ..Default::default() };
        let here =
            mirror.access_control.list_principals(&mirror.session, request).await?.principals;
        if here.iter().all(|user| user.credentials.is_empty() && user.tokens.is_empty()) {
            problems.push(warning(
                "user",
                &name,
                "it has no password here, and Kafka exports none: set one before its clients move, unless they show a certificate or a JWT",
            ));
        }
    }
    Ok(problems)
}
