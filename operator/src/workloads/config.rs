//! A role's `config`: checked against the settings table, and passed as environment variables. Pure.

// The executable depends on this crate, so both compile the table's file. Here it is a symbolic link, which `cargo package` follows.
#[allow(dead_code, reason = "the executable uses the rest")]
mod table;

use std::collections::BTreeMap;

use geminga_runtime::units::ByteSize;
use serde_json::Value;

use self::table::{Reader, Setting, Unit};
use super::plain;
use crate::crd::Fields;

/// The variables for a role's `config`, sorted by key. `role`: broker or bookie.
pub(super) fn variables(role: &str, config: &Fields) -> Vec<Value> {
    let known =
        flat(config).into_iter().filter_map(|(key, value)| variable(role, &key, value).ok());
    known.collect()
}

/// Names the first key that cannot be set, and the next step.
pub(super) fn check(role: &str, config: &Fields) -> Result<(), String> {
    flat(config).into_iter().try_for_each(|(key, value)| {
        variable(role, &key, value).map(drop).map_err(|why| format!("config: {key} {why}"))
    })
}

/// Both `log.level: debug` and `log: {level: debug}`, which `helm --set` writes, by the key `log.level`.
fn flat(config: &Fields) -> BTreeMap<String, &Value> {
    let mut flat = BTreeMap::new();
    for (key, value) in &config.0 {
        match value.as_object() {
            Some(section) => {
                flat.extend(section.iter().map(|(name, value)| (format!("{key}.{name}"), value)));
            }
            None => flat.extend([(key.clone(), value)]),
        }
    }
    flat.retain(|_, value| !value.is_null());
    flat
}

fn variable(role: &str, key: &str, value: &Value) -> Result<Value, String> {
    let reader = if role == "broker" { Reader::Broker } else { Reader::Bookie };
    let Some(setting) = table::find(key).filter(|setting| setting.is_for(reader)) else {
        return Err(format!(
            "is not a setting of a {role}: `geminga config show {role}` lists them"
        ));
    };
    if let Some(source) = owned(key) {
        return Err(format!("belongs to the operator, which {source}: remove it"));
    }
    let text = match value {
        Value::String(text) => text.clone(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        _ => return Err("must be a string, a number or a boolean".to_owned()),
    };
    check_unit(setting, &text).map_err(|why| format!("cannot be {text:?}: {why}"))?;
    Ok(plain(&setting.variable(), text))
}

fn check_unit(setting: Setting, text: &str) -> Result<(), String> {
    match setting.unit() {
        _ if text == setting.default => Ok(()),
        Unit::Time => table::time(text).map(drop).map_err(|error| error.to_string()),
        Unit::Size => text.parse::<ByteSize>().map(drop).map_err(|error| error.to_string()),
        Unit::None => Ok(()),
    }
}

/// The operator's source for a setting that it owns.
fn owned(key: &str) -> Option<&'static str> {
    Some(match key.split_once('.')? {
        ("metadata", "lease_ttl_ms") => return None,
        ("metadata", _) => "takes it from spec.etcd",
        ("cluster", "feature_level_max") => "takes it from spec.featureLevelMax",
        ("broker", "http_hosts" | "auto_create_topics" | "drain_grace_ms") => {
            "takes it from spec.brokers"
        }
        ("kafka" | "pulsar" | "amqp", "addressing" | "namespace" | "listen" | "advertise")
        | ("rocketmq", "listen" | "advertise")
        | ("amqp", "management_listen") => "takes it from spec.listeners",
        (_, "id" | "listen" | "advertise" | "health_listen" | "data_dir" | "node") => {
            "derives it from the pod"
        }
        ("broker", "zone") => "takes it from the pod's node if spec.brokers.zones is set",
        ("bookie", "extra_data_dirs") => "takes it from the pool's spec.storage.disks",
        ("bookie", "zone") => "takes it from the pool's spec.zone",
        ("bookie", "take_new_incarnation") => "lets `geminga kube replace` decide it for one pod",
        ("ledger", "ensemble" | "write_quorum" | "ack_quorum") => "takes it from spec.ledgers",
        ("tier", _) => "takes it from spec.tiering",
        ("backup", _) => "takes it from spec.backup",
        ("tls", _) => "takes it from spec.tls",
        ("auth", _) | ("shares", "weights") => "takes it from spec.auth",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::workloads::{Owner, bookie_set, broker_deployment};

    #[test]
    fn config_cannot_replace_a_setting_that_the_operator_derives_from_the_spec() {
        let store = json!({"url": "s3://b", "credentialFilesSecret": "s", "caConfigMap": "c"});
        let cluster = serde_json::from_value(json!({
            "image": "i", "etcd": {"endpoints": ["http://e"], "credentialsSecret": "s", "tlsSecret": "s"},
            "brokers": {"httpHosts": ["h"]}, "kafka": {"addressing": "front"}, "featureLevelMax": 9,
            "listeners": {"pulsar": {}, "rocketmq": {}, "amqp": {"management": true}}, "tiering": store, "backup": store, "auth": {"weights": {"a": 2}},
            "tls": {"brokerSecret": "a", "bookieSecret": "b", "caConfigMap": "c", "publicSecret": "p"},
        }))
        .expect("a spec");
        let pool = json!({"cluster": "c", "storage": {"size": "1Gi"}});
        let pool = serde_json::from_value(pool).expect("a spec");
        let owner = Owner { kind: "K", name: "c".into(), namespace: "n".into(), uid: "u".into() };
        let pods =
            [broker_deployment(&owner, &cluster, "i"), bookie_set(&owner, "c", &cluster, &pool, 1)];
        let text = json!([pods[0].object(), pods[1].object()]).to_string();
        let set = table::spellings(Reader::All)
            .filter(|setting| text.contains(&format!("\"{}\"", setting.variable())));
        let free: Vec<&str> = set.map(|s| s.key).filter(|key| owned(key).is_none()).collect();
        assert_eq!(free, ["log.format"]);
    }
}
