//! The exchanges, queues and bindings of one namespace, built from their keys in the metadata store. Pure.
//!
//! A binding names the ids of both of its ends. Deleting an end voids its bindings at once, however many they are, and their keys
//! are deleted later.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
};

use bytes::Bytes;
use geminga_metadata::{Revision, keys::AmqpEntry as Entry};
use geminga_proto::{
    ids::TopicId,
    inbox::InboxAddress,
    index::PRIORITY_MAX,
    names::{NamespaceName, TopicName},
    storage::v1::{AmqpBinding, AmqpExchange, AmqpHost, AmqpQueue, AmqpStoredPolicy},
};
use parking_lot::Mutex;
use prost::Message;

use crate::{
    arguments::Definition,
    exchange::{Binding, Exchange, Hop, HopAuthor, Outbound},
    names::topic_of,
    policy::{Policies, Policy},
    table::Table,
};

/// The format of all stored values.
pub(crate) const FORMAT: u32 = 1;

/// The memory of a queue or an exchange, and of a binding, without their text.
const END_BYTES: usize = 640;
const BINDING_BYTES: usize = 1024;
/// An estimate for a policy, most of it for its compiled pattern.
const POLICY_BYTES: usize = 32 << 10;
const TEXT_COPIES: usize = 3;
/// A decoded table of tiny fields is this many times larger than its encoding.
const TABLE_GROWTH: usize = 32;

const BUILT_IN: [(&str, &str); 6] = [
    ("", "direct"),
    ("amq.direct", "direct"),
    ("amq.fanout", "fanout"),
    ("amq.headers", "headers"),
    ("amq.match", "headers"),
    ("amq.topic", "topic"),
];

/// A write of one key, or its deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Edit {
    pub entry: Entry,
    pub name: String,
    pub value: Option<Bytes>,
}

impl Edit {
    pub(crate) fn put(entry: Entry, name: &str, value: &impl Message) -> Self {
        Self { entry, name: name.to_owned(), value: Some(value.encode_to_vec().into()) }
    }

    pub(crate) fn delete(entry: Entry, name: &str) -> Self {
        Self { entry, name: name.to_owned(), value: None }
    }

    /// The memory that a broker needs for the key afterwards.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let Some(value) = &self.value else { return 0 };
        let decoded = match self.entry {
            Entry::Queue | Entry::Exchange | Entry::Host => END_BYTES,
            Entry::Policy => POLICY_BYTES + TABLE_GROWTH * value.len(),
            Entry::Binding => {
                let arguments = AmqpBinding::decode(&value[..]).unwrap_or_default().arguments;
                BINDING_BYTES + TABLE_GROWTH * arguments.len()
            }
        };
        (decoded + TEXT_COPIES * (self.name.len() + value.len())) as u64
    }
}

/// The place where a queue's messages are stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Destination {
    /// The topic, or the address of an inbox.
    pub topic: TopicName,
    /// None for an inbox.
    pub id: Option<TopicId>,
    pub queue: String,
    pub default_priority: u8,
}

impl Destination {
    /// The priority with which it stores a message that has this property.
    pub(crate) fn priority_of(&self, property: Option<u8>) -> u32 {
        u32::from(property.unwrap_or(self.default_priority)).min(PRIORITY_MAX)
    }
}

/// A queue that was declared or bound.
#[derive(Debug)]
pub(crate) struct QueueEntry {
    pub stored: AmqpQueue,
    pub destination: Arc<Destination>,
    /// The address of an exclusive queue.
    pub inbox: Option<InboxAddress>,
    /// Its subscription at this revision was seen to follow these policies, and this default ack timeout.
    pub follows: Mutex<(Revision, Weak<Policies>, u64)>,
}

#[derive(Clone, Debug)]
pub(crate) struct Topology {
    pub exchanges: BTreeMap<String, Exchange>,
    pub queues: BTreeMap<String, Arc<QueueEntry>>,
    /// Replaced at each change.
    pub policies: Arc<Policies>,
    pub host: Option<AmqpHost>,
    /// The bindings whose ends exist, by id.
    pub bindings: BTreeMap<String, Arc<Binding>>,
    /// Their ids, by whether their destination is an exchange, and its name.
    inbound: BTreeMap<(bool, String), BTreeSet<String>>,
    /// The ids of stored bindings that have lost an end.
    void: BTreeSet<String>,
    /// Auto-delete exchanges that have lost their last binding.
    unused: BTreeSet<String>,
    /// The size of each stored value with its [`Edit::memory_bytes`], and the sums of both.
    sizes: BTreeMap<(Entry, String), (usize, u64)>,
    bytes: usize,
    pub memory_bytes: u64,
    /// A key that this version cannot read. Nothing may be routed or changed then.
    pub unreadable: Option<String>,
    /// The digests of the routing from each exchange that was asked for. Replaced at each change.
    pub digests: Arc<Mutex<BTreeMap<String, u64>>>,
}

impl Default for Topology {
    fn default() -> Self {
        let built_in = BUILT_IN.iter().filter_map(|(name, kind)| {
            let stored = AmqpExchange {
                r#type: (*kind).to_owned(),
                durable: true,
                ..AmqpExchange::default()
            };
            Some(((*name).to_owned(), Exchange::new(stored)?))
        });
        Self {
            exchanges: built_in.collect(),
            queues: BTreeMap::new(),
            policies: Arc::default(),
            host: None,
            bindings: BTreeMap::new(),
            inbound: BTreeMap::new(),
            void: BTreeSet::new(),
            unused: BTreeSet::new(),
            sizes: BTreeMap::new(),
            bytes: 0,
            memory_bytes: 0,
            unreadable: None,
            digests: Arc::default(),
        }
    }
}

impl Topology {
    /// The number of its keys, and the size of their values.
    pub(crate) fn size(&self) -> (usize, usize) {
        (self.sizes.len(), self.bytes)
    }

    /// The memory of the exchanges and bindings that these edits add. A queue was admitted before, as a subscription or an inbox.
    pub(crate) fn memory_to_admit(&self, edits: &[Edit]) -> u64 {
        let is_new = |edit: &&Edit| {
            edit.entry != Entry::Queue && !self.sizes.contains_key(&(edit.entry, edit.name.clone()))
        };
        edits.iter().filter(is_new).map(Edit::memory_bytes).sum()
    }

    /// The deletions of all its keys.
    pub(crate) fn deletions(&self) -> impl Iterator<Item = Edit> {
        self.sizes.keys().map(|(entry, name)| Edit::delete(*entry, name))
    }

    /// The deletions of exchanges that are due.
    pub(crate) fn unused_exchanges(&self) -> impl Iterator<Item = Edit> {
        self.unused.iter().map(|name| Edit::delete(Entry::Exchange, name))
    }

    /// The deletions of void bindings.
    pub(crate) fn void_bindings(&self) -> impl Iterator<Item = Edit> {
        self.void.iter().map(|id| Edit::delete(Entry::Binding, id))
    }

    /// The id of an exchange or a queue.
    pub(crate) fn id_of(&self, is_exchange: bool, name: &str) -> Option<u64> {
        match is_exchange {
            true => self.exchanges.get(name).map(|exchange| exchange.stored.id),
            false => self.queues.get(name).map(|queue| queue.stored.id),
        }
    }

    pub(crate) fn bindings_to_queue(&self, name: &str) -> usize {
        self.inbound.get(&(false, name.to_owned())).map_or(0, BTreeSet::len)
    }

    /// One binding from each exchange that a queue is bound to.
    pub(crate) fn sources_of_queue(&self, name: &str) -> Vec<Binding> {
        let ids = self.inbound.get(&(false, name.to_owned())).into_iter().flatten();
        let bindings = ids.filter_map(|id| self.bindings.get(id));
        let by_source: BTreeMap<_, _> = bindings.map(|one| (&one.source, one)).collect();
        by_source.into_values().map(|one| Binding::clone(one)).collect()
    }

    /// Applies a change of the store. A binding must come after its ends.
    pub(crate) fn apply(&mut self, namespace: &NamespaceName, edit: Edit) {
        self.digests = Arc::default();
        let memory_bytes = edit.memory_bytes();
        let Edit { entry, name, value } = edit;
        let before = match &value {
            Some(value) => self.sizes.insert((entry, name.clone()), (value.len(), memory_bytes)),
            None => self.sizes.remove(&(entry, name.clone())),
        };
        let (bytes_before, memory_before) = before.unwrap_or_default();
        self.bytes = self.bytes + value.as_ref().map_or(0, Bytes::len) - bytes_before;
        self.memory_bytes = self.memory_bytes + memory_bytes - memory_before;
        let applied = match (entry, value) {
            (Entry::Exchange, Some(value)) => self.put_exchange(&name, &value),
            (Entry::Queue, Some(value)) => self.put_queue(namespace, &name, &value),
            (Entry::Binding, Some(value)) => self.put_binding(&name, &value),
            (Entry::Policy, value) => self.put_policy(&name, value),
            (Entry::Host, Some(value)) => {
                self.host = AmqpHost::decode(value).ok().filter(|stored| stored.format == FORMAT);
                self.host.is_some().then_some(())
            }
            (Entry::Host, None) => {
                self.host = None;
                Some(())
            }
            (entry, None) => {
                self.delete(entry, &name);
                Some(())
            }
        };
        if applied.is_none() {
            self.unreadable = Some(name);
        }
    }

    fn put_policy(&mut self, key: &str, value: Option<Bytes>) -> Option<()> {
        let policies = &mut Arc::make_mut(&mut self.policies).0;
        policies.remove(key);
        if let Some(value) = value {
            let stored =
                AmqpStoredPolicy::decode(value).ok().filter(|stored| stored.format == FORMAT)?;
            policies.insert(key.to_owned(), Arc::new(Policy::new(stored).ok()?));
        }
        for exchange in self.exchanges.values_mut() {
            exchange.alternate.take();
        }
        Some(())
    }

    fn put_exchange(&mut self, name: &str, value: &[u8]) -> Option<()> {
        let stored = AmqpExchange::decode(value).ok().filter(|stored| stored.format == FORMAT)?;
        let mut exchange = Exchange::new(stored)?;
        if self.id_of(true, name) != Some(exchange.stored.id) {
            self.delete(Entry::Exchange, name);
        }
        if let Some(before) = self.exchanges.remove(name) {
            exchange.inherit(before);
        }
        self.exchanges.insert(name.to_owned(), exchange);
        self.note_use(name);
        Some(())
    }

    fn put_queue(&mut self, namespace: &NamespaceName, name: &str, value: &[u8]) -> Option<()> {
        let stored = AmqpQueue::decode(value).ok().filter(|stored| stored.format == FORMAT)?;
        let inbox = match stored.inbox.as_str() {
            "" => None,
            address => Some(InboxAddress::parse(address)?),
        };
        let definition =
            stored.declaration.as_ref().map(|stored| Definition::of_stored(stored, false));
        let destination = Destination {
            topic: inbox
                .as_ref()
                .map_or_else(|| topic_of(namespace, name), |inbox| inbox.topic().clone()),
            id: inbox.is_none().then_some(TopicId(stored.topic)),
            queue: name.to_owned(),
            default_priority: definition.map_or(0, |definition| definition.default_priority()),
        };
        if self.id_of(false, name) != Some(stored.id) {
            self.delete(Entry::Queue, name);
        }
        self.queues.insert(
            name.to_owned(),
            Arc::new(QueueEntry {
                stored,
                destination: Arc::new(destination),
                inbox,
                follows: Mutex::default(),
            }),
        );
        Some(())
    }

    fn put_binding(&mut self, id: &str, value: &[u8]) -> Option<()> {
        let stored = AmqpBinding::decode(value).ok().filter(|stored| stored.format == FORMAT)?;
        let ends =
            (self.id_of(true, &stored.source), self.id_of(stored.to_exchange, &stored.destination));
        if ends != (Some(stored.source_id), Some(stored.destination_id)) {
            self.void.insert(id.to_owned());
            return Some(());
        }
        let arguments = Table::of_stored(&stored.arguments);
        let AmqpBinding { source, destination, to_exchange, routing_key, bound_by, .. } = stored;
        let hop = (!bound_by.is_empty()).then(|| {
            let (from, to) = (source.clone(), destination.clone());
            Arc::new(Hop { from, to, author: HopAuthor::Binder(bound_by) })
        });
        let binding =
            Arc::new(Binding { source, destination, to_exchange, routing_key, arguments });
        self.exchanges
            .get_mut(&binding.source)?
            .add(id, Outbound { binding: Arc::clone(&binding), hop });
        self.note_use(&binding.source);
        self.inbound
            .entry((to_exchange, binding.destination.clone()))
            .or_default()
            .insert(id.to_owned());
        self.bindings.insert(id.to_owned(), binding);
        Some(())
    }

    fn delete(&mut self, entry: Entry, name: &str) {
        if entry == Entry::Binding {
            self.unlink(name);
            self.void.remove(name);
            return;
        }
        let is_exchange = entry == Entry::Exchange;
        let mut ids = self.inbound.remove(&(is_exchange, name.to_owned())).unwrap_or_default();
        if !is_exchange {
            self.queues.remove(name);
        } else if let Some(exchange) = self.exchanges.remove(name) {
            ids.extend(exchange.bindings().map(|(id, _)| id.clone()));
            self.unused.remove(name);
        }
        for id in ids {
            self.unlink(&id);
            self.void.insert(id);
        }
    }

    fn unlink(&mut self, id: &str) {
        let Some(binding) = self.bindings.remove(id) else { return };
        if let Some(source) = self.exchanges.get_mut(&binding.source) {
            source.remove(id, &binding);
        }
        self.note_use(&binding.source);
        let destination = (binding.to_exchange, binding.destination.clone());
        let Some(ids) = self.inbound.get_mut(&destination) else { return };
        ids.remove(id);
        if ids.is_empty() {
            self.inbound.remove(&destination);
        }
    }

    fn note_use(&mut self, name: &str) {
        let exchange = self.exchanges.get(name);
        if exchange.is_some_and(|exchange| exchange.stored.was_bound && !exchange.is_bound()) {
            self.unused.insert(name.to_owned());
        } else {
            self.unused.remove(name);
        }
    }
}
