//! The admin API for exchanges, queues and bindings. Each method is the RPC of its name in `amqp.proto`, which documents it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
    time::Duration,
};

use futures::{
    StreamExt,
    future::{join, join_all},
    stream,
};
use geminga_core::{BoxedCall, Refusal, Session, extension::Needs};
use geminga_proto::{
    access::{Action, Scope},
    admin::v1::{self as pb, DeclareResponse, DeleteResponse},
    internal::v1::segment_request::CountWaiting,
    names::NamespaceName,
    reason::Reason,
};
use geminga_runtime::boxed;
use geminga_subscriptions::inboxes::QueueCounts;
use tokio::{
    task::yield_now,
    time::{Instant, timeout, timeout_at},
};

use super::{VirtualHost, exchanges::cleaned, queues::Found};
use crate::{
    arguments::{Definition, QueueDeclaration},
    context::SharedContext,
    errors::Named,
    exchange::{Binding, Exchange, ExchangeDeclaration},
    names,
    policy::{Policies, Policy},
    routing::DelayTopic,
    table::Table,
    topology::{QueueEntry, Topology},
};

/// The queues of a listing that are counted at a time, and the time for all of them.
const COUNTS_AT_ONCE: usize = 16;
const COUNTS_WITHIN: Duration = Duration::from_secs(5);
/// The time for another broker to count its exclusive queues, which it does from memory.
const EXCLUSIVE_COUNTS_WITHIN: Duration = Duration::from_secs(2);
/// A page ends once its arguments have this size.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// One page of a map, and the token of the next. A token is the last key behind a colon, since a key may be empty.
pub(super) fn page_of<V, T: prost::Message>(
    map: &BTreeMap<String, V>,
    size: usize,
    token: &str,
    show: impl Fn(&str, &V) -> Option<T>,
) -> Result<(Vec<T>, String), Refusal> {
    let after = match token.strip_prefix(':') {
        Some(last) => Bound::Excluded(last),
        None if token.is_empty() => Bound::Unbounded,
        None => {
            return Err(Refusal::request(
                "invalid page_token: use one from the previous page of this listing",
            ));
        }
    };
    let (mut items, mut bytes, mut last) = (Vec::new(), 0, "");
    for (key, value) in map.range::<str, _>((after, Bound::Unbounded)) {
        let Some(item) = show(key, value) else { continue };
        if items.len() >= size || bytes >= PAGE_BYTES_MAX {
            return Ok((items, format!(":{last}")));
        }
        (bytes, last) = (bytes + item.encoded_len(), key.as_str());
        items.push(item);
    }
    Ok((items, String::new()))
}

fn show_queue(topology: &Topology, name: &str, entry: &QueueEntry) -> pb::Queue {
    let exclusive = entry.inbox.is_some();
    let definition =
        entry.stored.declaration.as_ref().map(|stored| Definition::of_stored(stored, exclusive));
    let is_declared = definition.is_some();
    let Definition { declared, policy, .. } = definition.unwrap_or_default();
    pb::Queue {
        name: name.to_owned(),
        topic: if exclusive { String::new() } else { entry.destination.topic.to_string() },
        durable: declared.durable || !is_declared,
        auto_delete: declared.auto_delete,
        exclusive,
        arguments: declared.arguments.to_json(),
        policy: policy.to_json(),
        bindings: topology.bindings_to_queue(name) as u64,
        ..pb::Queue::default()
    }
}

/// Adds what follows from the policies. Patterns are tried outside the lock of the topology.
fn show_policies(queue: &mut pb::Queue, entry: &QueueEntry, policies: &Policies) {
    let definition = entry
        .stored
        .declaration
        .as_ref()
        .map(|stored| Definition::of_stored(stored, queue.exclusive));
    let is_quorum = definition.as_ref().is_some_and(Definition::is_quorum);
    queue.r#type = String::from(if is_quorum { "quorum" } else { "classic" });
    let Some(definition) = definition else { return };
    let matched = policies.of_queue(&definition);
    let name = |of: Option<&Policy>| of.map(|it| it.stored.name.clone()).unwrap_or_default();
    queue.policy_name = name(matched.policy);
    queue.operator_policy_name = name(matched.of_operator);
    queue.effective_definition = matched.definition().to_json();
    let (settings, _) = Definition { applied: matched.arguments(), ..definition }.settings();
    queue.delivery_limit = settings.retry.and_then(|retry| retry.attempts_max.checked_sub(1));
}

fn show_exchange(name: &str, exchange: &Exchange) -> pb::Exchange {
    let stored = &exchange.stored;
    pb::Exchange {
        name: name.to_owned(),
        r#type: stored.r#type.clone(),
        durable: stored.durable,
        auto_delete: stored.auto_delete,
        internal: stored.internal,
        arguments: Table::of_stored(&stored.arguments).to_json(),
        policy: Table::of_stored(&stored.policy).to_json(),
        built_in: exchange.is_built_in(),
        bindings: exchange.bindings().count() as u64,
        delay_topic: DelayTopic::of(name, exchange).map(|it| it.short_name()).unwrap_or_default(),
        ..pb::Exchange::default()
    }
}

fn show_policy(exchange: &mut pb::Exchange, policies: &Policies) {
    if let Some(policy) = policies.of_exchange(&exchange.name) {
        exchange.policy_name.clone_from(&policy.stored.name);
        exchange.effective_definition = policy.definition.to_json();
    }
}

/// A page size at which the effective definitions, which are added later, stay within the size of a page.
fn size_with(policies: &Policies, size: usize) -> usize {
    let largest = policies.0.values().map(|it| it.stored.definition.len()).max().unwrap_or(0);
    size.min(PAGE_BYTES_MAX / (2 * largest + 1))
}

macro_rules! binding_of {
    ($request:expr) => {
        Table::of_json("arguments", &$request.arguments).and_then(|arguments| {
            cleaned(Binding {
                source: $request.source.clone(),
                destination: $request.destination.clone(),
                to_exchange: $request.to_exchange,
                routing_key: $request.routing_key.clone(),
                arguments,
            })
        })
    };
}

/// The admin API, for one caller.
#[derive(Debug)]
pub struct ExchangesAdmin {
    pub(crate) shared: SharedContext,
    pub(crate) session: Session,
}

impl ExchangesAdmin {
    pub(super) fn host_of(&self, namespace: &str) -> Result<VirtualHost, Refusal> {
        Ok(VirtualHost::new(
            &self.shared,
            &self.session,
            namespace.to_owned(),
            self.shared.counted(NamespaceName::parse(namespace).map_err(Refusal::from))?,
        ))
    }

    /// Authorizes a call as a whole: unlike a client's declaration, it needs its permissions even if it changes nothing.
    pub(super) async fn admit_to(
        &self,
        host: &VirtualHost,
        needs: Vec<(Action, Scope)>,
        must_exist: bool,
    ) -> Result<(), Refusal> {
        let check = async {
            self.shared.services.queues.require_queues().await?;
            if must_exist {
                self.shared.core.check_namespace(host.namespace()).await?;
            }
            Ok(())
        };
        self.session.administer(&Needs(needs), check).await
    }

    pub(super) async fn list_in<T>(
        &self,
        namespace: &str,
        list: impl FnOnce(&Topology) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let host = self.host_of(namespace)?;
        self.admit_to(
            &host,
            vec![(Action::List, Scope::Namespace(host.namespace().clone()))],
            true,
        )
        .await?;
        self.shared.counted(host.read(list).await)
    }

    pub fn list_exchanges(
        &self,
        request: pb::ListExchangesRequest,
    ) -> BoxedCall<'_, pb::ListExchangesResponse> {
        Box::pin(async move {
            let size = self.shared.core.page_size(request.page_size);
            let list = |topology: &Topology| -> Result<_, Refusal> {
                let size = size_with(&topology.policies, size);
                let page = page_of(&topology.exchanges, size, &request.page_token, |name, it| {
                    Some(show_exchange(name, it))
                })?;
                Ok((page, Arc::clone(&topology.policies)))
            };
            let ((mut exchanges, next_page_token), policies) =
                self.list_in(&request.namespace, list).await?;
            for exchange in &mut exchanges {
                show_policy(exchange, &policies);
                if !policies.0.is_empty() {
                    yield_now().await;
                }
            }
            Ok(pb::ListExchangesResponse { exchanges, next_page_token })
        })
    }

    pub fn describe_exchange(
        &self,
        request: pb::DescribeExchangeRequest,
    ) -> BoxedCall<'_, pb::Exchange> {
        Box::pin(async move {
            let (host, name) = (self.host_of(&request.namespace)?, names::cleaned(&request.name)?);
            self.admit_to(&host, vec![host.on(Action::Describe, &name)], true).await?;
            let find = |topology: &Topology| -> Result<_, Refusal> {
                let found = topology.exchange(&name, &request.namespace)?;
                Ok((show_exchange(&name, found), Arc::clone(&topology.policies)))
            };
            let (mut exchange, policies) = self.shared.counted(host.read(find).await)?;
            show_policy(&mut exchange, &policies);
            Ok(exchange)
        })
    }

    pub fn declare_exchange(
        &self,
        request: pb::DeclareExchangeRequest,
    ) -> BoxedCall<'_, DeclareResponse> {
        Box::pin(async move {
            let host = self.host_of(&request.namespace)?;
            let name = names::cleaned(&request.name)?;
            self.admit_to(&host, vec![host.on(Action::Create, &name)], !request.validate_only)
                .await?;
            let policy = Table::of_json("policy", &request.policy)?;
            let asked = ExchangeDeclaration {
                name,
                kind: request.r#type,
                durable: request.durable,
                auto_delete: request.auto_delete,
                internal: request.internal,
                arguments: Table::of_json("arguments", &request.arguments)?,
            };
            let delays = self.shared.services.queues.allows_delay_topics();
            let validate = |topology: &Topology| {
                let plan = topology.declare_exchange(
                    &asked,
                    Some(&policy),
                    (1, &[]),
                    delays,
                    &request.namespace,
                );
                plan.map(|_| !topology.exchanges.contains_key(&asked.name))
            };
            let created = match request.validate_only {
                true => host.read(validate).await?,
                false => host.declare_exchange_with(asked, Some(&policy)).await?,
            };
            Ok(DeclareResponse { created })
        })
    }

    pub fn delete_exchange(
        &self,
        request: pb::DeleteExchangeRequest,
    ) -> BoxedCall<'_, DeleteResponse> {
        Box::pin(async move {
            let host = self.host_of(&request.namespace)?;
            self.admit_to(&host, vec![host.on(Action::Delete, &request.name)], true).await?;
            Ok(DeleteResponse {
                deleted: host.remove_exchange(&request.name, request.if_unused).await?,
            })
        })
    }

    pub fn list_queues(
        &self,
        request: pb::ListQueuesRequest,
    ) -> BoxedCall<'_, pb::ListQueuesResponse> {
        Box::pin(async move {
            let size = self.shared.core.page_size(request.page_size);
            let list = |topology: &Topology| -> Result<_, Refusal> {
                let size = size_with(&topology.policies, size);
                let (queues, token) =
                    page_of(&topology.queues, size, &request.page_token, |name, entry| {
                        let topic = Scope::Topic(entry.destination.topic.clone());
                        (!self.session.hides(Action::Lookup, &topic))
                            .then(|| show_queue(topology, name, entry))
                    })?;
                let entry = |queue: &pb::Queue| topology.queues.get(&queue.name).cloned();
                let entries: Vec<_> = queues.iter().filter_map(entry).collect();
                Ok((queues, entries, Arc::clone(&topology.policies), token))
            };
            let (queues, entries, policies, next_page_token) =
                self.list_in(&request.namespace, list).await?;
            let queues = self.completed(queues, entries, policies, request).await;
            Ok(pb::ListQueuesResponse { queues, next_page_token })
        })
    }

    pub fn describe_queue(&self, request: pb::DescribeQueueRequest) -> BoxedCall<'_, pb::Queue> {
        Box::pin(async move {
            let (host, name) = (self.host_of(&request.namespace)?, names::cleaned(&request.name)?);
            self.admit_to(&host, vec![host.on(Action::Describe, &name)], true).await?;
            let missing = || Named::queue(&name, &request.namespace).not_found();
            let find = |topology: &Topology| -> Result<_, Refusal> {
                let entry = topology.queues.get(&name).ok_or_else(missing)?;
                let earlier = (Bound::Unbounded, Bound::Excluded(name.as_str()));
                let before = topology.queues.range::<str, _>(earlier).next_back();
                let page = pb::ListQueuesRequest {
                    namespace: request.namespace.clone(),
                    page_size: 1,
                    page_token: before.map(|(last, _)| format!(":{last}")).unwrap_or_default(),
                };
                let queue = show_queue(topology, &name, entry);
                Ok((queue, Arc::clone(entry), Arc::clone(&topology.policies), page))
            };
            let (queue, entry, policies, page) = self.shared.counted(host.read(find).await)?;
            self.completed(vec![queue], vec![entry], policies, page).await.pop().ok_or_else(missing)
        })
    }

    /// Adds the policies and the counts to the page of queues that `request` asks for.
    #[boxed]
    async fn completed(
        &self,
        mut queues: Vec<pb::Queue>,
        entries: Vec<Arc<QueueEntry>>,
        policies: Arc<Policies>,
        request: pb::ListQueuesRequest,
    ) -> Vec<pb::Queue> {
        let mut brokers = BTreeSet::new();
        for (queue, entry) in queues.iter_mut().zip(entries) {
            show_policies(queue, &entry, &policies);
            if !policies.0.is_empty() {
                yield_now().await;
            }
            let Some(inbox) = &entry.inbox else { continue };
            if self.shared.replica.instance[..] != inbox.instance() {
                brokers.extend(self.shared.core.address_of(inbox.instance()));
            } else if let Some(QueueCounts { messages, held, consumers }) =
                self.shared.services.queues.count_inbox(inbox)
            {
                (queue.ready, queue.unacked, queue.consumers) = (Some(messages), held, consumers);
            }
        }
        // Another broker asks only for the counts of this one's exclusive queues.
        if !self.session.is_relayed() {
            queues = Box::pin(self.with_other_counts(queues, brokers, &request)).await;
        }
        queues
    }

    /// Adds the counts of the stored queues, and those of the exclusive queues on the brokers at these addresses.
    async fn with_other_counts(
        &self,
        queues: Vec<pb::Queue>,
        brokers: BTreeSet<String>,
        request: &pb::ListQueuesRequest,
    ) -> Vec<pb::Queue> {
        let deadline = Instant::now() + COUNTS_WITHIN;
        let counted: Vec<_> =
            queues.into_iter().map(|queue| Box::pin(self.with_counts(queue, deadline))).collect();
        let counted = stream::iter(counted).buffered(COUNTS_AT_ONCE).collect::<Vec<_>>();
        let asked: Vec<_> =
            brokers.into_iter().map(|broker| Box::pin(self.counted_by(broker, request))).collect();
        let (mut queues, answers) = join(counted, join_all(asked)).await;
        let answers: BTreeMap<_, _> =
            answers.iter().flatten().map(|queue| (&queue.name, queue)).collect();
        for queue in &mut queues {
            if let Some(&of) = answers.get(&queue.name) {
                (queue.ready, queue.unacked, queue.consumers) =
                    (of.ready, of.unacked, of.consumers);
            }
        }
        queues
    }

    /// The exclusive queues of this page that are on the broker at this address; none if it does not answer.
    async fn counted_by(&self, broker: String, request: &pb::ListQueuesRequest) -> Vec<pb::Queue> {
        let listed = self.shared.core.list_queues(&self.session, &broker, request.clone());
        let Ok(Ok(mut queues)) = timeout(EXCLUSIVE_COUNTS_WITHIN, listed).await else {
            return Vec::new();
        };
        queues.retain(|queue| queue.exclusive && queue.ready.is_some());
        queues
    }

    async fn with_counts(&self, queue: pb::Queue, deadline: Instant) -> pb::Queue {
        if queue.exclusive || Instant::now() >= deadline {
            return queue;
        }
        let request = CountWaiting { name: names::subscription().to_string(), is_use: false };
        let counted =
            timeout_at(deadline, self.shared.services.queues.count_waiting(&queue.topic, request))
                .await;
        let Ok(Ok(counts)) = counted else { return queue };
        pb::Queue {
            ready: Some(counts.messages),
            unacked: counts.held,
            consumers: counts.consumers,
            ..queue
        }
    }

    pub fn declare_queue(
        &self,
        request: pb::DeclareQueueRequest,
    ) -> BoxedCall<'_, DeclareResponse> {
        Box::pin(async move {
            let host = self.host_of(&request.namespace)?;
            self.admit_to(
                &host,
                vec![host.on(Action::Create, &request.name)],
                !request.validate_only,
            )
            .await?;
            if request.name.is_empty() {
                return Err(Refusal::new(Reason::InvalidName, "the queue's name is empty"));
            }
            let policy = Table::of_json("policy", &request.policy)?;
            let asked = QueueDeclaration {
                name: request.name,
                durable: request.durable,
                exclusive: false,
                auto_delete: request.auto_delete,
                arguments: Table::of_json("arguments", &request.arguments)?,
            };
            if !request.validate_only {
                return Ok(DeclareResponse {
                    created: host.declare_queue_with(asked, Some(&policy)).await?.1,
                });
            }
            let asked = host.definition(asked, Some(&policy))?;
            let Some(Found::Stored(stored)) = host.find(&asked.declared.name).await? else {
                return Ok(DeclareResponse { created: true });
            };
            if let Some(current) = stored.definition() {
                host.check_equivalent(&current, &asked).await?;
            }
            Ok(DeclareResponse { created: stored.subscription.is_none() })
        })
    }

    pub fn delete_queue(&self, request: pb::DeleteQueueRequest) -> BoxedCall<'_, DeleteResponse> {
        Box::pin(async move {
            let host = self.host_of(&request.namespace)?;
            self.admit_to(&host, vec![host.on(Action::Delete, &request.name)], true).await?;
            let removed =
                host.remove_queue(&request.name, request.if_unused, request.if_empty).await?;
            Ok(DeleteResponse { deleted: removed.is_some() })
        })
    }

    pub fn list_bindings(
        &self,
        request: pb::ListBindingsRequest,
    ) -> BoxedCall<'_, pb::ListBindingsResponse> {
        Box::pin(async move {
            let size = self.shared.core.page_size(request.page_size);
            let fits = |wanted: &str, name: &str| wanted.is_empty() || wanted == name;
            let list = |topology: &Topology| {
                page_of(&topology.bindings, size, &request.page_token, |_, binding| {
                    let is_wanted = fits(&request.source, &binding.source)
                        && fits(&request.destination, &binding.destination);
                    is_wanted.then(|| pb::Binding {
                        source: binding.source.clone(),
                        destination: binding.destination.clone(),
                        to_exchange: binding.to_exchange,
                        routing_key: binding.routing_key.clone(),
                        arguments: binding.arguments.to_json(),
                    })
                })
            };
            let (bindings, next_page_token) = self.list_in(&request.namespace, list).await?;
            Ok(pb::ListBindingsResponse { bindings, next_page_token })
        })
    }

    pub fn declare_binding(
        &self,
        request: pb::DeclareBindingRequest,
    ) -> BoxedCall<'_, DeclareResponse> {
        Box::pin(async move {
            let (host, binding) = (self.host_of(&request.namespace)?, binding_of!(request)?);
            self.admit_to(&host, host.needs_of(&binding), !request.validate_only).await?;
            let validate =
                |topology: &Topology| match topology.bind(&binding, &[], &request.namespace) {
                    Err(refusal)
                        if matches!(
                            refusal.reason,
                            Reason::ExchangeNotFound | Reason::TopicNotFound
                        ) =>
                    {
                        Ok(true)
                    }
                    plan => plan.map(|edits| !edits.is_empty()),
                };
            let created = match request.validate_only {
                true => host.read(validate).await?,
                false => host.add_binding(binding).await?,
            };
            Ok(DeclareResponse { created })
        })
    }

    pub fn delete_binding(
        &self,
        request: pb::DeleteBindingRequest,
    ) -> BoxedCall<'_, DeleteResponse> {
        Box::pin(async move {
            let (host, binding) = (self.host_of(&request.namespace)?, binding_of!(request)?);
            self.admit_to(&host, host.needs_of(&binding), true).await?;
            Ok(DeleteResponse { deleted: host.remove_binding(binding).await? })
        })
    }
}
