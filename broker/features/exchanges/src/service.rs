//! The entry points for protocols and for the core.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::future::BoxFuture;
use geminga_core::{
    BoxedCall, Session, Subscription,
    extension::{
        CopyFence, CoreAccess, CoreExtension, DeadLetterBatch, DeadLetterRoutes, RangeUpdate,
        RoutedLetters, follow,
    },
};
use geminga_metadata::{Key, keys};
use geminga_proto::{
    internal::v1::AwaitTopologyRequest,
    names::{NamespaceName, TopicName},
};

use crate::{
    arguments::Definition,
    changes,
    context::{Context, ExchangeServices, SharedContext},
    copy, dead_letters, delay_topics, enforce,
    host::{ExchangesAdmin, VirtualHost},
    maintain, membership, memory,
    metrics::ExchangeMetrics,
    pending::Lanes,
    replica::Replica,
};

/// The exchanges of one broker. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Exchanges(SharedContext);

impl Exchanges {
    /// For [`BrokerCore::extend`](geminga_core::BrokerCore::extend). It follows the store only from the first use on.
    #[must_use]
    pub fn start(core: CoreAccess, services: ExchangeServices, metrics: ExchangeMetrics) -> Self {
        core.resolve_long_queue_names();
        let instance = core.instance();
        let shared = Arc::new(Context {
            metrics,
            lanes: Lanes::new(&instance),
            replica: Replica::new(instance),
            spawn_tasks,
            core,
            services,
        });
        shared.core.spawn("AMQP topology count", memory::charge_stored(Arc::clone(&shared)));
        Self(shared)
    }

    /// Opens the virtual host of this name (`host_names`). The caller needs a grant on anything in its namespace.
    pub fn virtual_host<'a>(
        &'a self,
        session: &'a Session,
        name: &'a str,
    ) -> BoxedCall<'a, VirtualHost> {
        Box::pin(VirtualHost::open(&self.0, session, name))
    }

    #[must_use]
    pub fn admin(&self, session: Session) -> ExchangesAdmin {
        ExchangesAdmin { shared: Arc::clone(&self.0), session }
    }
}

fn spawn_tasks(shared: &SharedContext) {
    let (core, follower) = (&shared.core, Arc::clone(shared));
    let watch = follow(core.store().clone(), keys::amqp(), move |seen: RangeUpdate<'_>| {
        let entries = follower.replica.apply(seen);
        follower.metrics.entries.set(entries as i64);
        memory::charge(&follower);
    });
    core.spawn("AMQP topology watch", watch);
    core.spawn("AMQP routing lease", membership::keep_lease(Arc::clone(shared)));
    core.spawn("AMQP routing pause", membership::leave_while_aside(Arc::clone(shared)));
    core.spawn("AMQP policy enforcement", enforce::run(Arc::clone(shared)));
    core.spawn("AMQP topology maintenance", maintain::run(Arc::clone(shared)));
    core.spawn("AMQP delay topic cleanup", delay_topics::run_cleanup(Arc::clone(shared)));
}

impl CoreExtension for Exchanges {
    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(membership::leave(&self.0))
    }

    fn forget_namespace<'a>(&'a self, namespace: &'a NamespaceName) -> BoxedCall<'a, ()> {
        Box::pin(changes::forget_namespace(&self.0, namespace))
    }

    fn copy_namespace<'a>(
        &'a self,
        fence: &'a CopyFence,
        namespace: &'a NamespaceName,
        wanted: BTreeMap<Key, Bytes>,
    ) -> BoxedCall<'a, usize> {
        Box::pin(copy::copy_namespace(&self.0, fence, namespace, wanted))
    }

    fn await_topology<'a>(&'a self, request: &'a AwaitTopologyRequest) -> BoxedCall<'a, ()> {
        Box::pin(changes::serve_await(&self.0, request))
    }

    fn route_letters(&self, letters: DeadLetterBatch) -> BoxedCall<'_, RoutedLetters> {
        Box::pin(dead_letters::route(&self.0, letters))
    }

    fn preview_routes(&self, letters: DeadLetterBatch) -> BoxedCall<'_, DeadLetterRoutes> {
        Box::pin(
            async move { Ok(dead_letters::choose_queues(&self.0, letters, false).await?.0.routes) },
        )
    }

    fn keeps_letters(&self, subscription: &Subscription) -> bool {
        Definition::of_attributes(&subscription.attributes)
            .is_some_and(|is| is.keeps_dead_letters())
    }

    fn may_return(&self, inbox: &TopicName) -> bool {
        self.0.replica.has_router_of(inbox)
    }
}
