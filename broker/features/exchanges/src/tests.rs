//! Declarations, bindings and routing, against plain models.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use geminga_metadata::keys::AmqpEntry as Entry;
use geminga_proto::{names::NamespaceName, storage::v1::AmqpQueue};
use proptest::{collection::vec, prelude::*};

use crate::{
    AmqpMessage, AmqpProperties, Binding, ExchangeDeclaration, FieldValue, Table,
    plans::Plan,
    record::Copies,
    reply,
    topology::{Edit, Topology},
};

pub(crate) fn namespace() -> NamespaceName {
    NamespaceName::parse("t/n").expect("a name")
}

pub(crate) fn table(json: &str) -> Table {
    Table::of_json("the table", json).expect("an object")
}

/// A topology with its keys, changed as `changes` does it.
#[derive(Default)]
struct Host {
    topology: Topology,
    keys: BTreeMap<(Entry, String), Bytes>,
    last_id: u64,
}

fn binding(source: &str, destination: &str, routing_key: &str) -> Binding {
    Binding {
        source: source.into(),
        destination: destination.into(),
        to_exchange: destination.starts_with('x'),
        routing_key: routing_key.into(),
        arguments: Table::default(),
    }
}

impl Host {
    /// The reply code of a refusal.
    fn change(&mut self, plan: impl FnOnce(&Topology, u64) -> Plan) -> Result<(), u16> {
        self.last_id += 1;
        let mut edits = plan(&self.topology, self.last_id).map_err(|refusal| reply(&refusal).0)?;
        while !edits.is_empty() {
            for edit in edits {
                let key = (edit.entry, edit.name.clone());
                match edit.value.clone() {
                    Some(value) => self.keys.insert(key, value),
                    None => self.keys.remove(&key),
                };
                self.topology.apply(&namespace(), edit);
            }
            edits = self.topology.unused_exchanges().collect();
        }
        Ok(())
    }

    fn exchange(
        &mut self,
        name: &str,
        kind: &str,
        auto_delete: bool,
        arguments: &str,
    ) -> Result<(), u16> {
        let (name, kind, arguments) = (name.into(), kind.into(), table(arguments));
        let request = ExchangeDeclaration {
            name,
            kind,
            auto_delete,
            arguments,
            ..ExchangeDeclaration::default()
        };
        self.change(|topology, id| topology.declare_exchange(&request, None, (id, &[]), true, "/"))
    }

    fn queue(&mut self, name: &str) {
        let is_there = self.topology.queues.contains_key(name);
        let register = |topology: &Topology, id| {
            topology.register_queue(
                name,
                &AmqpQueue { id, topic: id, subscription: id, ..AmqpQueue::default() },
                "/",
            )
        };
        if !is_there {
            self.change(register).expect("registered");
        }
    }

    fn bind(&mut self, binding: &Binding) -> Result<(), u16> {
        self.change(|topology, _| topology.bind(binding, &[], "/"))
    }

    fn route(&self, exchange: &str, routing_key: &str, headers: &str) -> Vec<String> {
        let properties =
            AmqpProperties { headers: Some(table(headers)), ..AmqpProperties::default() };
        let copies = Copies::of(properties.headers.as_ref()).expect("arrays");
        let message = AmqpMessage {
            exchange: exchange.into(),
            routing_key: routing_key.into(),
            properties,
            body: Bytes::new(),
        };
        self.topology
            .route(&message, &copies, |_| None)
            .queues
            .iter()
            .map(|to| to.queue.clone())
            .collect()
    }

    /// As a broker that starts now has it.
    fn reloaded(&self) -> Self {
        let mut topology = Topology::default();
        for ((entry, name), value) in self.keys.clone() {
            topology.apply(&namespace(), Edit { entry, name, value: Some(value) });
        }
        Self { topology, ..Self::default() }
    }
}

#[test]
fn a_digest_changes_only_with_the_routing_that_its_exchange_reaches() {
    let mut host = Host::default();
    host.exchange("x0", "direct", false, r#"{"alternate-exchange": "x2"}"#).expect("declared");
    for name in ["x1", "x3"] {
        host.exchange(name, "direct", false, "{}").expect("declared");
    }
    let mut seen = BTreeSet::from([host.topology.digest("x0")]);
    host.queue("q0");
    host.bind(&binding("x1", "q0", "a")).expect("bound");
    host.bind(&binding("x3", "x0", "a")).expect("bound");
    assert!(seen.contains(&host.topology.digest("x0")));
    host.exchange("x2", "fanout", false, "{}").expect("declared");
    assert!(seen.insert(host.topology.digest("x0")));
    for (source, destination) in
        [("x0", "q0"), ("x0", "x1"), ("x1", "q0"), ("x1", "x0"), ("x2", "q0")]
    {
        host.bind(&binding(source, destination, "b")).expect("bound");
        assert!(seen.insert(host.topology.digest("x0")), "{source} {destination}");
    }
    assert_eq!(host.reloaded().topology.digest("x0"), host.topology.digest("x0"));
}

fn words(key: &str) -> Vec<&str> {
    if key.is_empty() { Vec::new() } else { key.split('.').collect() }
}

fn matches(pattern: &[&str], key: &[&str]) -> bool {
    match (pattern.split_first(), key.split_first()) {
        (None, first) => first.is_none(),
        (Some((&"#", rest)), _) => (0..=key.len()).any(|taken| matches(rest, &key[taken..])),
        (Some((word, rest)), Some((first, others))) => {
            (*word == "*" || word == first) && matches(rest, others)
        }
        (Some(_), None) => false,
    }
}

fn dotted() -> impl Strategy<Value = String> {
    vec("a|b|ab|\\*|#|", 0..5).prop_map(|words| words.join("."))
}

/// The exchanges `x0` to `x2` and the queues `q0` to `q2`, without indexes or ids.
#[derive(Default)]
struct Model {
    /// Each exchange's type and its alternate.
    exchanges: BTreeMap<String, (&'static str, String)>,
    queues: BTreeSet<String>,
    bindings: BTreeSet<(String, String, String)>,
}

impl Model {
    fn route(&self, name: &str, key: &str, reached: &mut BTreeSet<String>) {
        let Some((kind, alternate)) = self.exchanges.get(name) else { return };
        let fits =
            |bound: &str| *kind == "fanout" || bound == key || (*kind == "topic" && bound == "#");
        let matching =
            self.bindings.iter().filter(|(source, _, bound)| source == name && fits(bound));
        let mut next: Vec<&String> = matching.map(|(_, destination, _)| destination).collect();
        if next.is_empty() {
            next.push(alternate);
        }
        for destination in next {
            if reached.insert(destination.clone()) {
                self.route(destination, key, reached);
            }
        }
    }
}

proptest! {
    #[test]
    fn a_topic_exchange_matches_as_the_plain_definition_does(patterns in vec(dotted(), 1..8), key in dotted()) {
        let mut host = Host::default();
        let mut expected = Vec::new();
        for (number, pattern) in patterns.iter().enumerate() {
            let queue = format!("q{number}");
            host.queue(&queue);
            host.bind(&binding("amq.topic", &queue, pattern)).expect("bound");
            expected.extend(matches(&words(pattern), &words(&key)).then_some(queue));
        }
        prop_assert_eq!(host.route("amq.topic", &key, ""), expected);
    }

    #[test]
    fn after_any_changes_a_running_and_a_new_broker_route_as_the_model(
        steps in vec((0..10usize, "x[0-2]", "[xq][0-2]", "a|b|#", 0..3usize), 0..60),
    ) {
        let (mut host, mut model) = (Host::default(), Model::default());
        for (step, exchange, other, key, number) in steps {
            let (asked, queue) = (binding(&exchange, &other, &key), format!("q{number}"));
            match step {
                0..=2 => {
                    let new = (["direct", "fanout", "topic"][number], other.replace('q', "missing"));
                    let declared = host.exchange(&exchange, new.0, false, &format!("{{\"alternate-exchange\": \"{}\"}}", new.1));
                    let is_same = *model.exchanges.entry(exchange).or_insert(new.clone()) == new;
                    prop_assert_eq!(declared, if is_same { Ok(()) } else { Err(406) });
                }
                3 => {
                    host.queue(&queue);
                    model.queues.insert(queue);
                }
                4 => {
                    let delete = |topology: &Topology, _: u64| match asked.to_exchange {
                        true => topology.delete_exchange(&other, false, "/"),
                        false => Ok(topology.unregister_queue(&other, |_| true)),
                    };
                    host.change(delete).expect("deleted");
                    model.exchanges.remove(&other);
                    model.queues.remove(&other);
                    model.bindings.retain(|(source, destination, _)| *source != other && *destination != other);
                }
                5 => {
                    host.change(|topology, _| topology.unbind(&asked)).expect("unbound");
                    model.bindings.remove(&(exchange, other, key));
                }
                _ => {
                    let has_ends = model.exchanges.contains_key(&exchange)
                        && (model.exchanges.contains_key(&other) || model.queues.contains(&other));
                    prop_assert_eq!(host.bind(&asked), if has_ends { Ok(()) } else { Err(404) });
                    model.bindings.extend(has_ends.then_some((exchange, other, key)));
                }
            }
        }
        let reloaded = host.reloaded();
        for (exchange, key) in ["x0", "x1", "x2"].into_iter().flat_map(|name| [(name, "a"), (name, "b")]) {
            let mut reached = BTreeSet::from([exchange.to_owned()]);
            model.route(exchange, key, &mut reached);
            let expected: Vec<String> = reached.intersection(&model.queues).cloned().collect();
            prop_assert_eq!(&host.route(exchange, key, ""), &expected);
            prop_assert_eq!(&reloaded.route(exchange, key, ""), &expected);
        }
        host.change(|topology, _| Ok(topology.void_bindings().collect())).expect("swept");
        prop_assert_eq!(host.keys.len(), model.exchanges.len() + model.queues.len() + model.bindings.len());
    }
}

#[test]
fn a_pattern_of_many_wildcards_is_matched_without_trying_every_split() {
    let mut host = Host::default();
    host.queue("q");
    host.bind(&binding("amq.topic", "q", &format!("{}b", "#.a.".repeat(60)))).expect("bound");
    assert_eq!(host.route("amq.topic", &format!("{}c", "a.".repeat(120)), ""), [""; 0]);
    assert_eq!(host.route("amq.topic", &format!("{}b", "a.".repeat(120)), ""), ["q"]);
}

#[test]
fn a_headers_exchange_compares_values_and_skips_fields_with_x_unless_asked() {
    let mut host = Host::default();
    for mode in ["all", "any", "all-with-x", "any-with-x"] {
        let mut arguments = table(r#"{"present": null, "x-tag": "t"}"#);
        arguments.set("n", FieldValue::U8(1));
        arguments.set("x-match", FieldValue::text(mode));
        host.queue(mode);
        host.bind(&Binding { arguments, ..binding("amq.match", mode, "") }).expect("bound");
    }
    let route = |headers: &str| host.route("amq.match", "", headers);
    assert_eq!(route(r#"{"n": 1, "present": 0, "x-tag": "t"}"#).len(), 4);
    assert_eq!(route(r#"{"n": 1, "present": 0}"#), ["all", "any", "any-with-x"]);
    assert_eq!(route(r#"{"n": "1", "x-tag": "t"}"#), ["any-with-x"]);
    assert_eq!(route(""), [""; 0]);
    let arguments = table(r#"{"x-match": "most"}"#);
    assert_eq!(host.bind(&Binding { arguments, ..binding("amq.match", "all", "") }), Err(406));
}

#[test]
fn cc_and_bcc_are_routing_keys_and_a_queue_gets_one_copy() {
    let mut host = Host::default();
    ["a", "b", "c"].into_iter().for_each(|queue| host.queue(queue));
    assert_eq!(
        host.route("", "a", r#"{"CC": ["a", "missing", 7], "BCC": ["c", "a"]}"#),
        ["a", "c"]
    );
    assert!(Copies::of(Some(&table(r#"{"CC": 0}"#))).is_err());
}

#[test]
fn auto_delete_exchanges_go_one_after_the_other_once_they_have_lost_their_bindings() {
    let mut host = Host::default();
    for name in ["x0", "x1", "x-never-bound"] {
        host.exchange(name, "fanout", true, "").expect("declared");
    }
    host.queue("q");
    host.bind(&binding("x0", "x1", ""))
        .and_then(|()| host.bind(&binding("x1", "q", "")))
        .expect("bound");
    assert_eq!(host.change(|topology, _| topology.delete_exchange("x1", true, "/")), Err(406));
    assert_eq!(host.reloaded().topology.unused_exchanges().count(), 0);
    host.change(|topology, _| Ok(topology.unregister_queue("q", |_| true))).expect("deleted");
    let left: Vec<_> =
        host.topology.exchanges.keys().filter(|name| name.starts_with('x')).collect();
    assert_eq!(left, ["x-never-bound"]);
}

#[test]
fn the_default_exchange_and_reserved_names_are_refused() {
    let mut host = Host::default();
    host.queue("q");
    assert_eq!(host.exchange("", "direct", false, ""), Err(403));
    assert_eq!(host.exchange("amq.mine", "direct", false, ""), Err(403));
    assert_eq!(host.exchange("x", "x-delayed-message", false, ""), Err(406));
    assert_eq!(host.bind(&binding("", "q", "q")), Err(403));
    assert_eq!(
        host.change(|topology, _| topology.delete_exchange("amq.topic", false, "/")),
        Err(403)
    );
}
