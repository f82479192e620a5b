//! Translates one of Pulsar's policies, in both directions. Pure.
//!
//! Several values mean the same here, such as 0 and -1 for no limit. So the value that was sent is kept as an annotation, and is shown for
//! as long as sending it again would change nothing.

use axum::http::StatusCode;
use geminga_core::{AutoCreation, ScopeChange, ScopeSettings};
use geminga_http::HttpError;
use geminga_proto::{
    policies::{FIELDS, Field},
    v1::{BacklogAction, Policies},
};
use serde_json::{Map, Value, json};

use super::table::{QUOTAS, is_off};
use crate::admin_api::{left_out, refusal};

const ACTIONS: [(&str, BacklogAction); 3] = [
    ("producer_exception", BacklogAction::Reject),
    ("producer_request_hold", BacklogAction::Hold),
    ("consumer_backlog_eviction", BacklogAction::EvictOldest),
];
const QUORUM: [&str; 3] = ["bookkeeperEnsemble", "bookkeeperWriteQuorum", "bookkeeperAckQuorum"];
/// Without an override, the broker's setting alone decides.
const AS_THE_BROKER: AutoCreation = AutoCreation { is_allowed: true, partitions: 0 };
const MINUTE_MS: u64 = 60_000;

/// One of Pulsar's policies. Pairs are for a namespace and for a topic.
#[derive(Clone, Copy)]
pub(super) struct Row {
    /// The end of its path; empty where it does not exist.
    pub(super) paths: [&'static str; 2],
    /// Its name among a namespace's policies, or empty.
    pub(super) listed_as: &'static str,
    /// The value that applies while no level sets one, as JSON. It also gives the fields and types of any other value.
    pub(super) default: &'static str,
    /// A read answers the default instead of "not set".
    pub(super) shows_default: [bool; 2],
    pub(super) effect: Effect,
}

#[derive(Clone, Copy)]
pub(super) enum Effect {
    /// It sets native policies.
    Fields(&'static [Part]),
    /// As `Fields`, but the body may have further fields, which must name no store.
    Offload(&'static [Part]),
    Quota(Part),
    SubscriptionExpiry,
    AutoCreation,
    /// It may ask for as many copies as the brokers write.
    Quorum,
    /// It may have the values that describe what the broker does anyway.
    Fixed(fn(&Value) -> bool),
    /// Brokers act on its annotation. Older ones do not, so until they are upgraded it is as `Fixed`.
    Annotated(fn(&Value) -> bool),
    /// It can only be read and removed.
    Absent,
}

/// A value within a policy.
#[derive(Clone, Copy)]
pub(super) struct Part {
    /// Its name in the body; empty if it is the whole body.
    pub(super) name: &'static str,
    pub(super) field: &'static str,
    pub(super) kind: Kind,
    /// It is absent from the body while its field is not set.
    pub(super) is_optional: bool,
}

/// A `unit` is the number of our units in one of Pulsar's.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Flag,
    /// True keeps a stricter mode that is in force. False unsets the field, so it lifts no rule of a level above.
    Switch,
    /// -1 keeps everything, which is stored as the field's maximum.
    Retention {
        unit: u64,
    },
    /// `off` and less lift the limit, also that of a level above.
    Limit {
        unit: u64,
        off: i64,
    },
    /// `off` and less unset the field. Its maximum would not mean "off": it would stop trimming.
    Threshold {
        unit: u64,
        off: i64,
    },
}

/// All that is in force on a namespace or a topic.
#[derive(Default)]
pub(super) struct InForce {
    /// The index into a row's pairs.
    pub(super) column: usize,
    pub(super) own: Policies,
    pub(super) effective: Policies,
    pub(super) settings: ScopeSettings,
    /// Ensemble, write quorum and ack quorum.
    pub(super) quorum: [usize; 3],
    /// Every broker acts on annotations.
    pub(super) is_upgraded: bool,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Change {
    pub(super) set: Policies,
    pub(super) unset: Vec<&'static str>,
    /// Limits that are to be off.
    pub(super) lifted: Vec<&'static str>,
    pub(super) settings: ScopeChange,
}

fn limits(field: &Field, policies: &Policies) -> bool {
    (field.get)(policies).is_some_and(|value| value < field.value_max)
}

impl Change {
    pub(super) fn alters_policies(&self, now: &InForce) -> bool {
        FIELDS.iter().any(|field| {
            let (own, set) = ((field.get)(&now.own), (field.get)(&self.set));
            (set.is_some() && set != own)
                || (own.is_some() && self.unset.contains(&field.name))
                || (limits(field, &now.effective) && self.lifted.contains(&field.name))
        })
    }

    fn is_in_force(&self, now: &InForce) -> bool {
        let (new, old) = (&self.settings, &now.settings);
        !self.alters_policies(now)
            && new.auto_creation.is_none_or(|creation| creation == old.auto_creation)
            && new.subscription_expires_ms.is_none_or(|ms| ms == old.subscription_expires_ms)
    }
}

/// Pulsar also takes a number in quotes.
fn whole_number(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok())
}

/// The value with the fields and types of `model`, whose null stands for an optional field. None if it has another type.
fn shaped_like(model: &Value, value: &Value) -> Option<Value> {
    match (model, value) {
        (Value::Object(model), Value::Object(_)) => {
            let mut fields = Map::new();
            for (name, default) in model {
                let field = match &value[name.as_str()] {
                    Value::Null => default.clone(),
                    given => shaped_like(default, given)?,
                };
                if !field.is_null() {
                    fields.insert(name.clone(), field);
                }
            }
            Some(Value::Object(fields))
        }
        (Value::Number(model), _) if model.is_f64() => value.as_f64().map(Value::from),
        (Value::Number(_), _) => whole_number(value).map(Value::from),
        (Value::Array(_), Value::Array(items)) => {
            items.iter().all(Value::is_string).then(|| value.clone())
        }
        (Value::Null, Value::Number(_))
        | (Value::Null | Value::String(_), Value::String(_))
        | (Value::Bool(_), Value::Bool(_)) => Some(value.clone()),
        _ => None,
    }
}

impl Part {
    fn field(&self) -> &'static Field {
        FIELDS.iter().find(|field| field.name == self.field).expect("a test reads every row")
    }

    fn read(&self, body: &Value, now: &InForce, change: &mut Change) -> Result<(), HttpError> {
        let value = if self.name.is_empty() { body } else { &body[self.name] };
        let number = whole_number(value).or(value.as_bool().map(i64::from));
        let number = number
            .ok_or_else(|| HttpError::request(format!("{} must be a whole number", self.name)))?;
        let field = self.field();
        let mut set = |value: u64| (field.set)(&mut change.set, Some(value.min(field.value_max)));
        match self.kind {
            Kind::Retention { .. } if number < 0 => set(u64::MAX),
            Kind::Limit { off, .. } if number <= off => change.lifted.push(field.name),
            Kind::Threshold { off, .. } if number <= off => change.unset.push(field.name),
            Kind::Switch if number == 0 => change.unset.push(field.name),
            Kind::Switch => set((field.get)(&now.effective).unwrap_or(0).max(1)),
            Kind::Retention { unit } | Kind::Limit { unit, .. } | Kind::Threshold { unit, .. } => {
                set(number.unsigned_abs().saturating_mul(unit))
            }
            Kind::Flag => set(number.unsigned_abs()),
        }
        Ok(())
    }

    fn show(&self, policies: &Policies) -> Value {
        let value = (self.field().get)(policies);
        match (self.kind, value.filter(|value| *value < self.field().value_max)) {
            (Kind::Flag | Kind::Switch, _) => json!(value.unwrap_or(0) > 0),
            (
                Kind::Retention { unit } | Kind::Limit { unit, .. } | Kind::Threshold { unit, .. },
                Some(value),
            ) => {
                json!(value.div_ceil(unit))
            }
            (Kind::Retention { .. }, None) => json!(-1),
            (Kind::Limit { off, .. } | Kind::Threshold { off, .. }, None) => json!(off),
        }
    }
}

impl Row {
    fn parts(&self) -> &[Part] {
        match &self.effect {
            Effect::Fields(parts) | Effect::Offload(parts) => parts,
            Effect::Quota(part) => std::slice::from_ref(part),
            _ => &[],
        }
    }

    pub(super) fn annotation(&self, now: &InForce) -> String {
        format!("pulsar/policy/{}", self.paths[now.column])
    }

    fn default_value(&self) -> Value {
        serde_json::from_str(self.default).expect("a test reads every row")
    }

    /// Adds the policy in a request's body to a change.
    pub(super) fn read(
        &self,
        body: &Value,
        now: &InForce,
        change: &mut Change,
    ) -> Result<(), HttpError> {
        let mut value = shaped_like(&self.default_value(), body).ok_or_else(|| {
            HttpError::request(format!("the body must be JSON like {}", self.default))
        })?;
        for part in self.parts() {
            if part.is_optional && body[part.name].is_null() {
                change.unset.push(part.field);
            } else {
                part.read(body, now, change)?;
            }
        }
        let is_written = |(name, copies): (&str, usize)| value[name] == 0 || value[name] == copies;
        match self.effect {
            Effect::Fields(_) => check_fields(&value, &change.set)?,
            Effect::Quota(part) => {
                let action = ACTIONS.iter().find(|(name, _)| value["policy"] == *name).ok_or_else(|| {
                    HttpError::request(
                        "policy must be producer_exception, producer_request_hold or consumer_backlog_eviction",
                    )
                })?;
                // A quota that is off leaves the action to the other.
                if !change.lifted.contains(&part.field) {
                    change.set.backlog_action = Some(action.1.into());
                }
            }
            Effect::SubscriptionExpiry => {
                let minutes = value.as_u64().ok_or_else(|| {
                    HttpError::request("the time must not be negative; 0 means never")
                })?;
                change.settings.subscription_expires_ms = Some(minutes.saturating_mul(MINUTE_MS));
            }
            Effect::AutoCreation => change.settings.auto_creation = Some(auto_creation(&value)?),
            Effect::Quorum if QUORUM.into_iter().zip(now.quorum).all(is_written) => {}
            Effect::Offload(_) if names_no_store(body) => value.clone_from(body),
            Effect::Fixed(holds) if holds(&value) => {}
            Effect::Annotated(holds) => {
                if !now.is_upgraded && !holds(&value) {
                    let message = "this can be set once every broker and bookie is upgraded";
                    return Err(refusal(StatusCode::PRECONDITION_FAILED, message));
                }
            }
            _ => return Err(left_out::refusal(&[self.paths[now.column]])),
        }
        change.settings.annotations.push((self.annotation(now), Some(value.to_string())));
        Ok(())
    }

    pub(super) fn removal(&self, now: &InForce) -> Change {
        let settings = ScopeChange {
            annotations: vec![(self.annotation(now), None)],
            auto_creation: matches!(self.effect, Effect::AutoCreation).then_some(AS_THE_BROKER),
            subscription_expires_ms: matches!(self.effect, Effect::SubscriptionExpiry).then_some(0),
            exact_seeks: None,
        };
        let unset = self.parts().iter().map(|part| part.field).collect();
        Change { unset, settings, ..Change::default() }
    }

    /// Whether a part is set below its maximum, which means no limit.
    pub(super) fn limits(&self, policies: &Policies) -> bool {
        self.parts().iter().any(|part| limits(part.field(), policies))
    }

    /// The level's own value, or with `applied` also an inherited one.
    pub(super) fn show(&self, now: &InForce, applied: bool) -> Option<Value> {
        let own = self.translated(&now.own, now);
        let inherited = self
            .translated(&now.effective, now)
            .filter(|value| applied && Some(value) != own.as_ref());
        inherited.or_else(|| self.as_sent(now)).or(own)
    }

    /// As [`Self::show`], with the default where Pulsar's tools expect one.
    pub(super) fn answer(&self, now: &InForce, applied: bool) -> Option<Value> {
        let shows_default = self.shows_default[now.column] || (applied && now.column == 1);
        let mut default = self.default_value();
        if matches!(self.effect, Effect::Quorum) {
            for (name, copies) in QUORUM.into_iter().zip(now.quorum) {
                default[name] = json!(copies);
            }
        }
        self.show(now, applied).or((shows_default && !default.is_null()).then_some(default))
    }

    /// The value that was last sent, and the effect of sending it again.
    fn sent(&self, now: &InForce) -> Option<(Value, Change)> {
        let text = now.settings.annotations.get(&self.annotation(now))?;
        let (sent, mut again) = (serde_json::from_str::<Value>(text).ok()?, Change::default());
        self.read(&sent, now, &mut again).ok()?;
        Some((sent, again))
    }

    pub(super) fn as_sent(&self, now: &InForce) -> Option<Value> {
        let (sent, mut again) = self.sent(now)?;
        // Holding is rejecting after a short wait, so the action of one such quota stands for that of the other.
        let stops_producers = |change: &Change| {
            matches!(change.set.backlog_action(), BacklogAction::Reject | BacklogAction::Hold)
        };
        let mut quotas = QUOTAS.iter().filter_map(|quota| quota.sent(now));
        if stops_producers(&again)
            && quotas.any(|(_, quota)| stops_producers(&quota) && quota.is_in_force(now))
        {
            again.set.backlog_action = None;
        }
        again.is_in_force(now).then_some(sent)
    }

    /// The native value in Pulsar's form; none if it is not set.
    fn translated(&self, policies: &Policies, now: &InForce) -> Option<Value> {
        let mut value = self.default_value();
        match self.effect {
            Effect::SubscriptionExpiry => {
                let ms = now.settings.subscription_expires_ms;
                return (ms > 0).then(|| json!(ms.div_ceil(MINUTE_MS)));
            }
            // Every other value comes from this API, with its annotation.
            Effect::AutoCreation => {
                let is_forbidden = !now.settings.auto_creation.is_allowed;
                return is_forbidden.then(|| json!({"allowAutoTopicCreation": false}));
            }
            Effect::Quota(_) => {
                let action =
                    ACTIONS.iter().find(|(_, known)| *known == now.effective.backlog_action());
                value["policy"] = Value::from(action.map_or(ACTIONS[0].0, |(name, _)| *name));
            }
            _ => {}
        }
        self.parts().iter().find_map(|part| (part.field().get)(policies))?;
        for part in self.parts() {
            match part.name {
                "" => value = part.show(policies),
                _ if part.is_optional && (part.field().get)(policies).is_none() => {}
                name => value[name] = part.show(policies),
            }
        }
        Some(value)
    }
}

fn check_fields(value: &Value, set: &Policies) -> Result<(), HttpError> {
    if value["ratePeriodInSecond"].as_i64().is_some_and(|period| period > 1)
        || value["relativeToPublishRate"] == true
    {
        return Err(HttpError::request("a rate is absolute and per second: use a period of 1"));
    }
    if (set.retention_ms == Some(0)) != (set.retention_bytes == Some(0)) {
        return Err(HttpError::request(
            "a retention time or size of 0 keeps nothing: set both to 0, or use -1 for no limit",
        ));
    }
    Ok(())
}

/// A cluster has one object store, so offload policies may give no place or credential. Tools always send these other texts.
fn names_no_store(policies: &Value) -> bool {
    const WITHOUT_EFFECT: [&str; 4] = [
        "managedLedgerOffloadDriver",
        "managedLedgerOffloadedReadPriority",
        "offloadersDirectory",
        "s3ManagedLedgerOffloadRoleSessionName",
    ];
    policies.as_object().into_iter().flatten().all(|(name, field)| {
        field.is_number()
            || field.is_boolean()
            || is_off(field)
            || WITHOUT_EFFECT.contains(&name.as_str())
    })
}

fn auto_creation(value: &Value) -> Result<AutoCreation, HttpError> {
    let is_allowed = value["allowAutoTopicCreation"] == true;
    let count = value["defaultNumPartitions"].as_u64().and_then(|count| u32::try_from(count).ok());
    let partitions = match (value["topicType"].as_str(), count) {
        _ if !is_allowed => 0,
        (Some("non-partitioned"), _) => 0,
        (Some("partitioned"), Some(count @ 1..)) => count,
        _ => {
            return Err(HttpError::request(
                "topicType must be non-partitioned, or partitioned with a defaultNumPartitions of at least 1",
            ));
        }
    };
    Ok(AutoCreation { is_allowed, partitions })
}

#[cfg(test)]
mod tests {
    use geminga_proto::policies::{BYTES_MAX, TIME_MAX_MS};

    use super::*;
    use crate::admin_api::policies::table::{RETENTION, ROWS, TTL};

    fn read(row: &Row, body: &Value) -> Option<Change> {
        let mut change = Change::default();
        row.read(body, &InForce::default(), &mut change).ok().map(|()| change)
    }

    #[test]
    fn every_native_value_is_shown_as_it_was_set_also_without_its_annotation() {
        for row in ROWS.iter().chain(QUOTAS).filter(|row| !row.parts().is_empty()) {
            assert_eq!(row.show(&InForce::default(), true), None);
            let mut body = row.default_value();
            for (part, number) in row.parts().iter().zip(7_i64..) {
                match (part.kind, part.name) {
                    (Kind::Flag | Kind::Switch, _) => body = json!(true),
                    (_, "") => body = json!(number),
                    (_, name) => body[name] = json!(number),
                }
            }
            if matches!(row.effect, Effect::Quota(_)) {
                body["policy"] = json!("producer_request_hold");
            }
            let own = read(row, &body).expect("valid").set;
            let now = InForce { own, effective: own, ..InForce::default() };
            assert_eq!(row.show(&now, false), Some(body));
        }
    }

    #[test]
    fn every_policy_takes_its_default_and_no_value_of_another_type() {
        for row in ROWS {
            let is_taken = read(row, &row.default_value()).is_some();
            assert_eq!(is_taken, !matches!(row.effect, Effect::Absent), "{:?}", row.paths);
            for wrong in [json!("soon"), json!([[]]), Value::Null] {
                assert_eq!(read(row, &wrong), None, "{:?}", row.paths);
            }
        }
    }

    #[test]
    fn no_limit_never_becomes_a_limit_of_zero() {
        let kept = |time: i64, size: i64| {
            let body = json!({"retentionTimeInMinutes": time, "retentionSizeInMB": size});
            read(&RETENTION, &body)
                .map(|change| (change.set.retention_ms, change.set.retention_bytes))
        };
        assert_eq!(kept(-1, -1), Some((Some(TIME_MAX_MS), Some(BYTES_MAX))));
        assert_eq!(kept(2, i64::MAX), Some((Some(120_000), Some(BYTES_MAX))));
        assert_eq!(kept(0, 0), Some((Some(0), Some(0))));
        assert_eq!(kept(60, 0), None);
        assert_eq!(read(&RETENTION, &json!({})), None);
        for row in ROWS {
            assert_eq!(read(row, &json!(-1)).unwrap_or_default().set, Policies::default());
        }
        assert_eq!(read(&TTL, &json!(0)).expect("valid").lifted, ["ttl_ms"]);
    }
}
