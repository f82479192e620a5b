//! An exchange, and the bindings that match a message there. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::{Arc, OnceLock},
};

use geminga_proto::{key_hash::key_hash, storage::v1::AmqpExchange};

use crate::{
    headers::{HeaderIndex, has_headers},
    table::Table,
};

pub(crate) const ALTERNATE: &str = "alternate-exchange";
/// The type that delays messages, and its argument with the type by which it routes them.
pub(crate) const DELAYED: &str = "x-delayed-message";
pub(crate) const DELAYED_TYPE: &str = "x-delayed-type";
/// The argument of such an exchange with the moment at which it routes, and its values.
pub(crate) const DELAYED_ROUTING: &str = "x-delayed-routing";
pub(crate) const WHEN_DUE: &str = "when-due";
pub(crate) const ON_PUBLISH: &str = "on-publish";

/// The fields of `exchange.declare`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExchangeDeclaration {
    pub name: String,
    /// The field `type`.
    pub kind: String,
    pub durable: bool,
    pub auto_delete: bool,
    pub internal: bool,
    pub arguments: Table,
}

/// The fields of `queue.bind`, `exchange.bind` and their opposites.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Binding {
    pub source: String,
    pub destination: String,
    /// The destination is an exchange; otherwise a queue.
    pub to_exchange: bool,
    pub routing_key: String,
    pub arguments: Table,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Direct,
    Fanout,
    Topic,
    Headers,
    /// One of the bindings, by the hash of the routing key.
    ModulusHash,
}

impl Kind {
    pub(crate) const NAMES: [(&'static str, Self); 5] = [
        ("direct", Self::Direct),
        ("fanout", Self::Fanout),
        ("topic", Self::Topic),
        ("headers", Self::Headers),
        ("x-modulus-hash", Self::ModulusHash),
    ];

    /// The routing of an exchange with this type and these arguments.
    pub(crate) fn of(kind: &str, arguments: &Table) -> Option<Self> {
        let text = if kind == DELAYED { arguments.get(DELAYED_TYPE)?.as_str()? } else { kind };
        Self::NAMES.iter().find(|(name, _)| *name == text).map(|(_, kind)| *kind)
    }
}

/// The alternate exchange that the arguments or the policy of an exchange name.
pub(crate) fn alternate_in(table: &Table) -> Option<&str> {
    table.get(ALTERNATE)?.as_str()
}

/// A step from one exchange to another.
#[derive(Debug)]
pub(crate) struct Hop {
    pub from: String,
    pub to: String,
    pub author: HopAuthor,
}

/// The caller that has set a hop up.
#[derive(Debug)]
pub(crate) enum HopAuthor {
    /// Of an alternate exchange: the principal, then its groups. Empty if it is unknown, or a policy names that exchange.
    Declarer(Vec<String>),
    /// Of a binding: the principal.
    Binder(String),
}

/// A binding at its source.
#[derive(Clone, Debug)]
pub(crate) struct Outbound {
    pub binding: Arc<Binding>,
    /// Of a binding to an exchange, if its author is known.
    pub hop: Option<Arc<Hop>>,
}

/// The part of a routing's digest that changes only with one exchange's bindings.
#[derive(Clone, Debug)]
pub(crate) struct OwnRouting {
    pub digest: u64,
    /// The destinations that are exchanges.
    pub exchanges: BTreeSet<String>,
}

/// An exchange with the bindings whose source it is.
#[derive(Clone, Debug)]
pub(crate) struct Exchange {
    pub stored: AmqpExchange,
    pub(crate) kind: Kind,
    /// Resolved at its first use after a change of the policies.
    pub(crate) alternate: OnceLock<Option<Arc<Hop>>>,
    /// Computed at its first use after a change of the bindings.
    pub(crate) own_routing: OnceLock<OwnRouting>,
    /// The bindings by their routing keys, then by their ids. A topic exchange has each word of a key with a dot behind it, so
    /// that the keys with the same first words are neighbours, and the map serves as a trie.
    bindings: BTreeMap<String, BTreeMap<String, Outbound>>,
    /// Empty unless it routes by headers.
    by_header: HeaderIndex,
}

impl Exchange {
    /// None for a type that this version does not know.
    pub(crate) fn new(stored: AmqpExchange) -> Option<Self> {
        Some(Self {
            kind: Kind::of(&stored.r#type, &Table::of_stored(&stored.arguments))?,
            alternate: OnceLock::new(),
            own_routing: OnceLock::new(),
            stored,
            bindings: BTreeMap::new(),
            by_header: HeaderIndex::default(),
        })
    }

    /// Takes over the bindings of its earlier state.
    pub(crate) fn inherit(&mut self, before: Self) {
        (self.bindings, self.by_header) = (before.bindings, before.by_header);
    }

    /// The default exchange and `amq.*` are not stored, and have no id.
    pub(crate) fn is_built_in(&self) -> bool {
        self.stored.id == 0
    }

    pub(crate) fn is_bound(&self) -> bool {
        !self.bindings.is_empty()
    }

    /// Each binding with its id.
    pub(crate) fn bindings(&self) -> impl Iterator<Item = (&String, &Outbound)> {
        self.bindings.values().flatten()
    }

    fn index_key(&self, binding: &Binding) -> String {
        match self.kind {
            Kind::Direct => binding.routing_key.clone(),
            Kind::Topic if !binding.routing_key.is_empty() => format!("{}.", binding.routing_key),
            _ => String::new(),
        }
    }

    pub(crate) fn add(&mut self, id: &str, outbound: Outbound) {
        self.own_routing.take();
        if self.kind == Kind::Headers {
            self.by_header.add(id, &outbound.binding.arguments);
        }
        let key = self.index_key(&outbound.binding);
        self.bindings.entry(key).or_default().insert(id.to_owned(), outbound);
    }

    pub(crate) fn remove(&mut self, id: &str, binding: &Binding) {
        self.own_routing.take();
        if self.kind == Kind::Headers {
            self.by_header.remove(id, &binding.arguments);
        }
        let key = self.index_key(binding);
        let Some(of_key) = self.bindings.get_mut(&key) else { return };
        of_key.remove(id);
        if of_key.is_empty() {
            self.bindings.remove(&key);
        }
    }

    /// The bindings that match a message with these routing keys and headers. One may occur several times.
    pub(crate) fn matching(&self, keys: &[&str], headers: Option<&Table>) -> Vec<&Outbound> {
        let under = |key: &str| self.bindings.get(key).into_iter().flat_map(BTreeMap::values);
        match self.kind {
            Kind::Direct => keys.iter().flat_map(|key| under(key)).collect(),
            Kind::Fanout => under("").collect(),
            Kind::Topic => {
                let patterns: BTreeSet<String> =
                    keys.iter().flat_map(|key| self.patterns_for(key)).collect();
                patterns.iter().flat_map(|pattern| under(pattern)).collect()
            }
            Kind::Headers => {
                let ids = self.by_header.candidates(headers).into_iter();
                let candidates = ids.filter_map(|id| self.bindings.get("")?.get(id));
                candidates.filter(|one| has_headers(&one.binding.arguments, headers)).collect()
            }
            Kind::ModulusHash => {
                let hash = key_hash(keys.first().copied().unwrap_or("").as_bytes()) as usize;
                let at = hash.checked_rem(self.bindings.get("").map_or(0, BTreeMap::len));
                at.and_then(|at| under("").nth(at)).into_iter().collect()
            }
        }
    }

    /// The patterns that match a routing key, and beginnings of patterns that do. Each beginning is visited once for each number
    /// of words, however many `#` it has.
    fn patterns_for(&self, key: &str) -> Vec<String> {
        let words: Vec<&str> = if key.is_empty() { Vec::new() } else { key.split('.').collect() };
        let longer = |beginning: &str, word: &str| {
            let longer = [beginning, word, "."].concat();
            let from = (Bound::Included(longer.as_str()), Bound::Unbounded);
            let (next, _) = self.bindings.range::<str, _>(from).next()?;
            next.starts_with(&longer).then_some(longer)
        };
        let (mut open, mut after_hash, mut found) =
            (vec![(String::new(), 0)], BTreeSet::new(), Vec::new());
        while let Some((beginning, matched)) = open.pop() {
            if let Some(any) = longer(&beginning, "#") {
                // The states with more words were added together with the first one that is there already.
                let states = (matched..=words.len()).map(|matched| (any.clone(), matched));
                open.extend(states.take_while(|state| after_hash.insert(state.clone())));
            }
            let Some(&word) = words.get(matched) else {
                found.push(beginning);
                continue;
            };
            let literal = Some(word).filter(|word| !matches!(*word, "*" | "#"));
            let next = literal.into_iter().chain(["*"]).filter_map(|word| longer(&beginning, word));
            open.extend(next.map(|next| (next, matched + 1)));
        }
        found
    }
}
