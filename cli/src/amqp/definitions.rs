//! Pure: RabbitMQ's definitions, as `rabbitmqctl export_definitions` and the management API write them.

use std::collections::BTreeSet;

use geminga_proto::admin::v1::VirtualHostSettings;
use geminga_runtime::reread::text_of;
use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::Value;

pub(super) type Table = serde_json::Map<String, Value>;

/// In the export of one virtual host, objects have no `vhost`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Definitions {
    rabbit_version: Option<String>,
    /// This and `metadata` are in newer exports of one virtual host.
    original_vhost_name: Option<String>,
    #[serde(deserialize_with = "table")]
    metadata: Table,
    vhosts: Vec<VirtualHost>,
    pub(super) users: Vec<User>,
    pub(super) permissions: Vec<Permission>,
    pub(super) topic_permissions: Vec<TopicPermission>,
    pub(super) parameters: Vec<Parameter>,
    pub(super) policies: Vec<Policy>,
    pub(super) exchanges: Vec<Exchange>,
    pub(super) queues: Vec<Queue>,
    pub(super) bindings: Vec<Binding>,
}

/// An object as a note names it.
#[derive(Debug)]
pub(crate) struct ObjectName {
    pub(super) vhost: Option<String>,
    pub(super) kind: &'static str,
    pub(super) name: String,
}

#[derive(Debug, Deserialize)]
struct VirtualHost {
    name: String,
    default_queue_type: Option<String>,
    #[serde(default, deserialize_with = "table")]
    metadata: Table,
}

#[derive(Debug, Deserialize)]
pub(super) struct User {
    pub(super) name: String,
    pub(super) password: Option<String>,
    pub(super) password_hash: Option<String>,
    pub(super) hashing_algorithm: Option<String>,
    #[serde(default)]
    tags: Value,
    #[serde(default, deserialize_with = "table")]
    pub(super) limits: Table,
}

impl User {
    pub(super) fn tags(&self) -> Vec<&str> {
        tags_of(&self.tags)
    }
}

/// From a list, or from one text with commas.
fn tags_of(tags: &Value) -> Vec<&str> {
    let texts = tags.as_array().map_or(std::slice::from_ref(tags), Vec::as_slice);
    let all = texts.iter().filter_map(Value::as_str).flat_map(|text| text.split(','));
    all.map(str::trim).filter(|tag| !tag.is_empty()).collect()
}

#[derive(Debug, Deserialize)]
pub(super) struct Permission {
    pub(super) vhost: Option<String>,
    pub(super) user: String,
    pub(super) configure: String,
    pub(super) write: String,
    pub(super) read: String,
}

#[derive(Debug, Deserialize)]
pub(super) struct TopicPermission {
    pub(super) vhost: Option<String>,
    pub(super) user: String,
    pub(super) exchange: String,
    #[serde(default)]
    pub(super) write: String,
    #[serde(default)]
    pub(super) read: String,
}

/// A shovel, a federation upstream, a virtual host's limits, or an operator policy.
#[derive(Debug, Deserialize)]
pub(super) struct Parameter {
    pub(super) vhost: Option<String>,
    pub(super) component: String,
    pub(super) name: String,
    #[serde(default)]
    pub(super) value: Value,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Policy {
    pub(super) vhost: Option<String>,
    #[serde(default)]
    pub(super) name: String,
    pub(super) pattern: String,
    #[serde(rename = "apply-to")]
    pub(super) apply_to: Option<String>,
    #[serde(default)]
    pub(super) priority: i64,
    #[serde(deserialize_with = "table")]
    pub(super) definition: Table,
}

#[derive(Debug, Deserialize)]
pub(super) struct Exchange {
    pub(super) vhost: Option<String>,
    pub(super) name: String,
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) durable: Option<bool>,
    #[serde(default)]
    pub(super) auto_delete: bool,
    #[serde(default)]
    pub(super) internal: bool,
    #[serde(default, deserialize_with = "table")]
    pub(super) arguments: Table,
}

#[derive(Debug, Deserialize)]
pub(super) struct Queue {
    pub(super) vhost: Option<String>,
    pub(super) name: String,
    /// Only `rabbitmqctl` writes it.
    #[serde(rename = "type")]
    pub(super) kind: Option<String>,
    pub(super) durable: Option<bool>,
    #[serde(default)]
    pub(super) auto_delete: bool,
    #[serde(default, deserialize_with = "table")]
    pub(super) arguments: Table,
}

#[derive(Debug, Deserialize)]
pub(super) struct Binding {
    pub(super) vhost: Option<String>,
    pub(super) source: String,
    pub(super) destination: String,
    pub(super) destination_type: Destination,
    #[serde(default)]
    pub(super) routing_key: String,
    #[serde(default, deserialize_with = "table")]
    pub(super) arguments: Table,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Destination {
    Queue,
    Exchange,
}

pub(super) fn binding_name(source: &str, destination: &str, routing_key: &str) -> String {
    format!("{source} -> {destination} ({routing_key})")
}

/// Erlang writes some tables as lists of pairs, and some empty ones as `[]`.
pub(super) fn table_of(value: Value) -> Option<Table> {
    match value {
        Value::Object(table) => Some(table),
        Value::Null => Some(Table::new()),
        pairs => serde_json::from_value::<Vec<(String, Value)>>(pairs).ok().map(Table::from_iter),
    }
}

fn table<'de, D: Deserializer<'de>>(from: D) -> Result<Table, D::Error> {
    table_of(Value::deserialize(from)?).ok_or_else(|| D::Error::custom("expected an object"))
}

impl Definitions {
    /// Takes UTF-8 and UTF-16. An error says what is wrong with "it", the file.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        const EXPORT: &str = "export one with `rabbitmqctl export_definitions FILE.json`";
        let text = text_of(bytes);
        if !text.trim_start().starts_with('{') {
            return Err(format!("it is not a JSON object: {EXPORT}"));
        }
        if text.contains(char::REPLACEMENT_CHARACTER) && str::from_utf8(bytes).is_err() {
            return Err("it is neither UTF-8 nor UTF-16 with a byte order mark: save it as UTF-8"
                .to_owned());
        }
        let file: Self = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        let has_objects = !file.vhosts.is_empty()
            || !file.users.is_empty()
            || !file.permissions.is_empty()
            || file.hosts_of_objects().next().is_some();
        if file.rabbit_version.is_none() && !has_objects {
            return Err(format!("it has no definitions of RabbitMQ: {EXPORT}"));
        }
        Ok(file)
    }

    /// Whether RabbitMQ wrote the file. Then it may have objects that only a connection keeps, or that the server made.
    pub(super) fn is_export(&self) -> bool {
        self.rabbit_version.is_some()
    }

    /// The name of the object, in definitions that have just one.
    #[cfg(feature = "kubernetes")]
    pub(crate) fn only_object(&self) -> Option<ObjectName> {
        let of_binding = |it: &Binding| binding_name(&it.source, &it.destination, &it.routing_key);
        let kind_of = |it: &Parameter| {
            if it.component == super::policies::OPERATOR_POLICY { "policy" } else { "parameter" }
        };
        let (vhost, kind, name) =
            (self.exchanges.iter().map(|it| (&it.vhost, "exchange", it.name.clone())))
                .chain(self.queues.iter().map(|it| (&it.vhost, "queue", it.name.clone())))
                .chain(self.bindings.iter().map(|it| (&it.vhost, "binding", of_binding(it))))
                .chain(self.policies.iter().map(|it| (&it.vhost, "policy", it.name.clone())))
                .chain(self.parameters.iter().map(|it| (&it.vhost, kind_of(it), it.name.clone())))
                .chain(self.vhosts.iter().map(|it| (&None, "virtual host", it.name.clone())))
                .next()?;
        Some(ObjectName { vhost: vhost.clone(), kind, name })
    }

    fn hosts_of_objects(&self) -> impl Iterator<Item = Option<&str>> {
        (self.exchanges.iter().map(|one| &one.vhost))
            .chain(self.queues.iter().map(|one| &one.vhost))
            .chain(self.bindings.iter().map(|one| &one.vhost))
            .chain(self.policies.iter().map(|one| &one.vhost))
            .chain(self.parameters.iter().map(|one| &one.vhost))
            .map(Option::as_deref)
    }

    /// The virtual hosts to import: all, or the `chosen` one. `otherwise` names the only one of a file that does not.
    pub(crate) fn hosts<'a>(
        &'a self,
        chosen: Option<&'a str>,
        otherwise: Option<&'a str>,
    ) -> Result<Vec<&'a str>, String> {
        let listed = self.vhosts.iter().map(|host| host.name.as_str());
        let mut named = BTreeSet::from_iter(listed.chain(self.hosts_of_objects().flatten()));
        named.extend(self.original_vhost_name.as_deref());
        if named.is_empty() && self.hosts_of_objects().next().is_none() {
            named.extend(self.permissions.iter().filter_map(|one| one.vhost.as_deref()));
        }
        if named.len() > 1 && self.hosts_of_objects().any(|host| host.is_none()) {
            return Err(
                "it has several virtual hosts, and objects without a `vhost`: add that field"
                    .to_owned(),
            );
        }
        if named.is_empty() {
            let why = "it does not name its virtual host: add --virtual-host NAME, such as --virtual-host /";
            return chosen.or(otherwise).map(|host| vec![host]).ok_or_else(|| why.to_owned());
        }
        let named = Vec::from_iter(named);
        match chosen {
            None => Ok(named),
            Some(host) if named.contains(&host) => Ok(vec![host]),
            Some(host) => Err(format!(
                "it has no virtual host {host}, but {}: choose one of those, and its new place with --namespace",
                named.join(", ")
            )),
        }
    }

    /// A virtual host's `stored` settings, with those that the file has in their place.
    pub(super) fn settings(&self, host: &str, stored: &VirtualHostSettings) -> VirtualHostSettings {
        let listed = self.vhosts.iter().find(|listed| listed.name == host);
        let metadata = listed.map_or(&self.metadata, |listed| &listed.metadata);
        let kind = self.default_queue_type(host).filter(|kind| *kind != "undefined");
        let description = metadata.get("description").and_then(Value::as_str);
        let tags = metadata
            .get("tags")
            .map(|tags| Vec::from_iter(tags_of(tags).into_iter().map(str::to_owned)));
        VirtualHostSettings {
            default_queue_type: kind.unwrap_or(&stored.default_queue_type).to_owned(),
            name: stored.name.clone(),
            description: description.unwrap_or(&stored.description).to_owned(),
            tags: tags.unwrap_or_else(|| stored.tags.clone()),
        }
    }

    /// The type that a virtual host gives to queues which are declared without one.
    pub(super) fn default_queue_type(&self, host: &str) -> Option<&str> {
        let listed = self.vhosts.iter().find(|listed| listed.name == host);
        let metadata = listed.map_or(&self.metadata, |listed| &listed.metadata);
        let own = listed.and_then(|listed| listed.default_queue_type.as_deref());
        metadata.get("default_queue_type").and_then(Value::as_str).or(own)
    }
}
