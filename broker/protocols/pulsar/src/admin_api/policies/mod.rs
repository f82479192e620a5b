//! Reads and changes the policies of a namespace or a topic.

mod meaning;
mod row;
mod table;

use axum::http::StatusCode;
use geminga_core::ScopeChange;
use geminga_http::HttpError;
use geminga_proto::{
    access::Scope,
    admin::v1::{GetPoliciesRequest, PoliciesResponse, SetPoliciesRequest},
    names::{NamespaceName, TopicName},
    policies::{FIELDS, TIME_MAX_MS},
    v1::{BacklogAction, Policies},
};
use geminga_runtime::boxed;
use serde_json::{Value, json};

use self::{
    row::{Change, Effect, InForce, Row},
    table::{CLUSTERS, NEVER_LISTED, OFFLOAD, QUOTAS, ROWS, is_off},
};
use super::{
    Answer, Asked, CLUSTER, done, found, found_if_set, left_out, permissions, properties, refusal,
    schemas,
};
use crate::names::is_persistent;

#[derive(Clone, Copy)]
pub(super) enum Level<'a> {
    Namespace(&'a NamespaceName),
    Topic(&'a TopicName),
}

impl Level<'_> {
    pub(super) fn scope(self) -> Scope {
        match self {
            Self::Namespace(name) => Scope::Namespace(name.clone()),
            Self::Topic(name) => Scope::Topic(name.clone()),
        }
    }

    fn column(self) -> usize {
        usize::from(matches!(self, Self::Topic(_)))
    }
}

#[boxed]
pub(super) async fn serve<'a>(asked: &'a Asked<'_>, level: Level<'a>, path: &[&str]) -> Answer {
    let applied = asked.is_set("applied");
    let row = match (asked.method, path) {
        (_, ["permissions", rest @ ..]) => {
            return permissions::serve(asked, &level.scope(), rest).await;
        }
        (_, ["properties" | "property", ..]) => return properties::serve(asked, level, path).await,
        (_, ["schemaCompatibilityStrategy"]) => return schemas::strategy(asked, level).await,
        ("GET" | "PUT", ["schemaAutoUpdateCompatibilityStrategy"]) => {
            let new = (asked.method == "PUT").then(|| asked.parse::<String>()).transpose()?;
            return schemas::older_strategy(asked, level, new).await;
        }
        ("GET" | "POST", ["isAllowAutoUpdateSchema"]) => {
            return schemas::auto_update(asked, level).await;
        }
        ("GET" | "POST", ["exactSeeks"]) if matches!(level, Level::Topic(_)) => {
            return exact_seeks(asked, level.scope().to_string()).await;
        }
        ("GET", ["backlogQuotaMap"]) => {
            return found(quotas(&in_force(asked, level).await?, applied));
        }
        ("POST" | "PUT" | "DELETE", ["retention" | "backlogQuota"]) if matches!(level, Level::Topic(name) if !is_persistent(name)) =>
        {
            let message = "a non-persistent topic keeps no messages: use a persistent one";
            return Err(refusal(StatusCode::METHOD_NOT_ALLOWED, message));
        }
        ("POST" | "DELETE", ["backlogQuota"]) => return change_quota(asked, level).await,
        ("DELETE", ["removeOffloadPolicies"]) => Some(&OFFLOAD),
        // A single subscription has no rate of its own, so that of its topic applies.
        ("GET", [_, "dispatchRate"]) if applied => {
            ROWS.iter().find(|row| row.listed_as == "subscriptionDispatchRate")
        }
        ("GET" | "DELETE", [_, "dispatchRate"]) => {
            return in_force(asked, level).await.and_then(|_| done());
        }
        _ => ROWS.iter().find(|row| row.paths[level.column()].split('/').eq(path.iter().copied())),
    };
    let row = row.ok_or_else(|| left_out::refusal(path))?;
    let (now, mut change) = (in_force(asked, level).await?, Change::default());
    match asked.method {
        "GET" => return found_if_set(read(asked, level, row, &now)),
        "DELETE" => change = row.removal(&now),
        "POST" | "PUT" if !matches!(row.effect, Effect::Absent) => {
            // A topic's time to live is in the query.
            let body = match asked.parameter("messageTTL") {
                Some(seconds) => json!(seconds),
                None => asked.json()?,
            };
            row.read(&body, &now, &mut change)?;
            check_auto_creation(asked, &change)?;
            check_compaction(asked, level, &change).await?;
            // A native value is shown rounded and with its unset parts, which writing it back must not store, unless such a part
            // inherits a limit that the body lifts.
            let is_shown = |applied: bool| row.show(&now, applied).as_ref() == Some(&body);
            if matches!(row.effect, Effect::Fields(_)) && is_shown(false) && is_shown(true) {
                change = Change { settings: change.settings, ..Change::default() };
            }
        }
        _ => return Err(left_out::refusal(path)),
    }
    apply(asked, level, change, &now).await
}

/// A setting that Pulsar lacks. It is off on the topics from before feature level 18.
async fn exact_seeks(asked: &Asked<'_>, scope: String) -> Answer {
    let admin = &asked.services.admin;
    if asked.method == "GET" {
        return found(admin.scope_settings(asked.session, scope).await?.exact_seeks);
    }
    let is_on = asked.parse::<bool>()?;
    if is_on && !asked.has_pulsar_settings() {
        let message = "this can be set once every broker and bookie is upgraded";
        return Err(refusal(StatusCode::PRECONDITION_FAILED, message));
    }
    let change = ScopeChange { exact_seeks: Some(is_on), ..ScopeChange::default() };
    admin.change_scope_settings(asked.session, scope, change).await?;
    done()
}

fn read(asked: &Asked<'_>, level: Level<'_>, row: &Row, now: &InForce) -> Option<Value> {
    // Go's library takes no answer for "off", which Terraform's provider would send with the topic's next change.
    let needs_answer = row.paths[1] == "delayedDelivery" && !asked.is_java;
    let applied = asked.is_set("applied") || needs_answer;
    if let (Level::Topic(topic), Effect::Annotated(_)) = (level, row.effect)
        && applied
        && row.as_sent(now).is_none()
        && let Some(inherited) =
            asked.core.pulsar_policies_unchecked(topic).shown(&row.annotation(now))
    {
        return Some(inherited);
    }
    row.answer(now, applied)
}

fn check_auto_creation(asked: &Asked<'_>, change: &Change) -> Result<(), HttpError> {
    if change.settings.auto_creation.is_some_and(|creation| creation.is_allowed)
        && !asked.session.config().auto_create_topics
    {
        let message =
            "the brokers create no topics on first use: turn broker.auto_create_topics on first";
        return Err(refusal(StatusCode::PRECONDITION_FAILED, message));
    }
    Ok(())
}

/// A topic cannot turn off the compaction that it inherits.
async fn check_compaction(
    asked: &Asked<'_>,
    level: Level<'_>,
    change: &Change,
) -> Result<(), HttpError> {
    let Level::Topic(topic) = level else { return Ok(()) };
    if change.unset.contains(&"compact_after_bytes")
        && asked.session.inherited_policies(topic).await?.compact_after_bytes.is_some()
    {
        let message = "the topic inherits a compaction threshold, which 0 cannot turn off: repeat it here, or set it on single topics instead of the namespace";
        return Err(refusal(StatusCode::PRECONDITION_FAILED, message));
    }
    Ok(())
}

/// Policies that stay as they are need no grant beyond the level's, so a tenant's admin can remove a limit that is not set.
#[boxed]
async fn apply<'a>(
    asked: &'a Asked<'_>,
    level: Level<'a>,
    mut change: Change,
    now: &InForce,
) -> Answer {
    let (session, scope) = (asked.session, level.scope().to_string());
    if matches!(level, Level::Topic(_)) {
        meaning::keep_lifted(&mut change);
    }
    if asked.has_pulsar_settings() {
        meaning::set_switches(&mut change, now);
    }
    if change.alters_policies(now) {
        let request = |policies: Policies, unset: Vec<String>| SetPoliciesRequest {
            scope: scope.clone(),
            policies: Some(policies),
            unset,
        };
        // A limit is lifted by unsetting it. Only an inherited one is overridden with the maximum.
        let unset = change.unset.iter().chain(&change.lifted).map(ToString::to_string).collect();
        let inherited = asked
            .services
            .admin
            .set_policies(session, request(change.set, unset))
            .await?
            .effective
            .unwrap_or_default();
        let mut overrides = Policies::default();
        for field in FIELDS.iter().filter(|field| change.lifted.contains(&field.name)) {
            (field.set)(&mut overrides, (field.get)(&inherited).map(|_| field.value_max));
        }
        if overrides != Policies::default() {
            asked.services.admin.set_policies(session, request(overrides, Vec::new())).await?;
        }
    }
    if !asked.services.admin.stores_annotations() {
        change.settings.annotations.clear();
    }
    asked.services.admin.change_scope_settings(session, scope, change.settings).await?;
    done()
}

#[boxed]
async fn in_force<'a>(asked: &'a Asked<'_>, level: Level<'a>) -> Result<InForce, HttpError> {
    let (session, scope) = (asked.session, level.scope().to_string());
    let request = GetPoliciesRequest { scope: scope.clone() };
    let PoliciesResponse { own, effective, .. } =
        asked.services.admin.get_policies(session, request).await?;
    let effective = match level {
        Level::Namespace(_) => effective.unwrap_or_default(),
        Level::Topic(_) => with_explicit_retention(effective.unwrap_or_default()),
    };
    Ok(InForce {
        column: level.column(),
        own: own.unwrap_or_default(),
        effective,
        settings: asked.services.admin.scope_settings(session, scope).await?,
        quorum: asked.core.ledger_quorum(),
        is_upgraded: asked.has_pulsar_settings(),
    })
}

/// To Pulsar's tools no retention means that nothing is kept, and a time or a size of 0 goes with the other.
fn with_explicit_retention(effective: Policies) -> Policies {
    let deletes_acknowledged = effective.delete_acknowledged == Some(1);
    let (retention_ms, retention_bytes) = match (effective.retention_ms, effective.retention_bytes)
    {
        (None, None) if !deletes_acknowledged => (Some(TIME_MAX_MS), None),
        (Some(0), _) | (_, Some(0)) => (Some(0), Some(0)),
        limits => limits,
    };
    Policies { retention_ms, retention_bytes, ..effective }
}

/// All policies of a namespace.
#[boxed]
pub(super) async fn describe(asked: &Asked<'_>, name: &NamespaceName) -> Answer {
    let (level, applied) = (Level::Namespace(name), asked.is_set("applied"));
    let now = in_force(asked, level).await?;
    let mut all = schemas::listed(asked, level).await?;
    all["auth_policies"] = permissions::listed(asked, name, &now.settings.annotations).await?;
    all["properties"] = properties::shown(&now.settings.annotations);
    all["backlog_quota_map"] = quotas(&now, applied);
    let clusters = CLUSTERS.show(&now, false).unwrap_or_default();
    let cluster = clusters[0].as_str().unwrap_or(CLUSTER);
    for row in ROWS.iter().filter(|row| !row.listed_as.is_empty()) {
        // A count that is not set is left out here.
        let value =
            row.show(&now, applied).or(row.answer(&now, applied).filter(|default| *default != 0));
        // Rates are listed by cluster.
        if row.listed_as.ends_with("Rate") {
            all[row.listed_as] = value.map(|rate| (cluster, rate)).into_iter().collect();
        } else if let Some(value) = value {
            all[row.listed_as] = value;
        }
    }
    found(all)
}

/// Applies each policy of a new namespace as its own command would. After an error the caller deletes the namespace.
#[boxed]
pub(super) async fn apply_initial<'a>(
    asked: &'a Asked<'_>,
    level: Level<'a>,
    body: &Value,
) -> Answer {
    if body.is_null() {
        return done();
    }
    if let Some((_, path)) = NEVER_LISTED.into_iter().find(|(name, _)| !is_off(&body[*name])) {
        return Err(left_out::refusal(&[path]));
    }
    let now = in_force(asked, level).await?;
    for row in ROWS.iter().filter(|row| !row.listed_as.is_empty()) {
        set_listed(asked, level, row, &body[row.listed_as], &now).await?;
    }
    for (kind, quota) in body["backlog_quota_map"].as_object().cloned().unwrap_or_default() {
        let (now, mut change) = (in_force(asked, level).await?, Change::default());
        read_quota(quota_rows(&kind)?, quota, &now, &mut change)?;
        apply(asked, level, change, &now).await?;
    }
    schemas::apply_initial(asked, level, body).await?;
    asked.annotate(&level.scope(), properties::annotations(&body["properties"])?).await?;
    done()
}

async fn set_listed(
    asked: &Asked<'_>,
    level: Level<'_>,
    row: &Row,
    listed: &Value,
    now: &InForce,
) -> Answer {
    let value = match listed {
        Value::Object(by_cluster) if row.listed_as.ends_with("Rate") => {
            if by_cluster.len() > 1 {
                return Err(left_out::refusal(&["clusters"]));
            }
            by_cluster.values().next().cloned().unwrap_or_default()
        }
        value => value.clone(),
    };
    // Tools send every field, also those that are not set.
    if [Value::Null, json!(""), json!([]), row.answer(now, false).unwrap_or_default()]
        .contains(&value)
    {
        return done();
    }
    let mut change = Change::default();
    row.read(&value, now, &mut change)?;
    check_auto_creation(asked, &change)?;
    apply(asked, level, change, now).await
}

/// The quota of this type, and the other.
fn quota_rows(kind: &str) -> Result<(&'static Row, &'static Row), HttpError> {
    let at = QUOTAS.iter().position(|row| row.paths[0] == kind).ok_or_else(|| {
        HttpError::request("backlogQuotaType must be destination_storage or message_age")
    })?;
    Ok((&QUOTAS[at], &QUOTAS[1 - at]))
}

async fn change_quota(asked: &Asked<'_>, level: Level<'_>) -> Answer {
    let (row, other) =
        quota_rows(asked.parameter("backlogQuotaType").unwrap_or("destination_storage"))?;
    let (now, mut change) = (in_force(asked, level).await?, Change::default());
    if asked.method == "DELETE" {
        change = row.removal(&now);
        if !other.limits(&now.own) {
            change.unset.push("backlog_action");
        }
    } else {
        read_quota((row, other), asked.json()?, &now, &mut change)?;
    }
    // The quota that remains gets its own action back.
    if change.set.backlog_action.is_none()
        && other.limits(&now.own)
        && let Some(sent) = other.as_sent(&now)
    {
        other.read(&sent, &now, &mut change)?;
    }
    apply(asked, level, change, &now).await
}

/// Both quotas share one action, so neither may make the other evict, or keep it from evicting.
fn read_quota(
    (row, other): (&Row, &Row),
    mut body: Value,
    now: &InForce,
    change: &mut Change,
) -> Result<(), HttpError> {
    // Its older name.
    if body.is_object() && body["limitSize"].is_null() {
        body["limitSize"] = body["limit"].clone();
    }
    row.read(&body, now, change)?;
    let evicts = |policies: &Policies| policies.backlog_action() == BacklogAction::EvictOldest;
    let changes_action =
        change.set.backlog_action.is_some() && evicts(&now.effective) != evicts(&change.set);
    if !changes_action || !other.limits(&now.effective) {
        return Ok(());
    }
    let message = format!(
        "both backlog quotas share one action, so the {} quota, which may be inherited, would get this one's too. Turn it off here with a limit of -1, then set this one, and the other again with the same action",
        other.paths[0]
    );
    Err(refusal(StatusCode::PRECONDITION_FAILED, message))
}

fn quotas(now: &InForce, applied: bool) -> Value {
    let quota = |row: &Row| {
        let mut quota = row.show(now, applied)?;
        quota["limit"] = quota["limitSize"].clone();
        Some((row.paths[0], quota))
    };
    QUOTAS.iter().filter_map(quota).collect()
}
