//! Builds the features on the core, each from those that it uses, and starts their background tasks.

use std::sync::Arc;

use geminga_admin::{AccessControl, Admin, AdminMetrics};
use geminga_core::{BrokerStartError, LEASE_DEADLINE, StartingCore, context::SharedContext};
use geminga_diskless::{Diskless, DisklessMetrics};
use geminga_groups::ConsumerGroups;
use geminga_half_messages::{HalfMessages, HalfMetrics};
use geminga_inspect::{Inspector, InspectorMetrics};
use geminga_maintenance::{Maintenance, MaintenanceMetrics};
use geminga_messages::{MessageMetrics, Messages};
use geminga_publish::{PublishMetrics, Publishing};
use geminga_registry::{SchemaMetrics, SchemaRegistry};
use geminga_standby::{StandbyMetrics, StandbyService};
use geminga_subscriptions::{QueueAccess, SubscriptionMetrics, Subscriptions};
use geminga_transactions::{TransactionMetrics, Transactions};
use geminga_workers::{WorkerMetrics, Workers};
use tokio::time::timeout;

geminga_runtime::metrics! {
    /// The metrics of the features.
    pub struct FeatureMetrics {}
    groups {
        pub transactions: TransactionMetrics;
        pub registry: SchemaMetrics;
        pub publishing: PublishMetrics;
        pub subscriptions: SubscriptionMetrics;
        pub messages: MessageMetrics;
        pub workers: WorkerMetrics;
        pub half_messages: HalfMetrics;
        pub maintenance: MaintenanceMetrics;
        pub inspector: InspectorMetrics;
        pub standby: StandbyMetrics;
        pub admin: AdminMetrics;
        pub diskless: DisklessMetrics;
    }
}

geminga_runtime::thread_safe! {
    /// All features of one broker. Each protocol gets only those that it uses.
    #[derive(Debug)]
    pub struct Features {
        pub(crate) core: SharedContext,
        pub transactions: Arc<Transactions>,
        pub registry: Arc<SchemaRegistry>,
        pub publishing: Arc<Publishing>,
        pub subscriptions: Arc<Subscriptions>,
        pub queues: Arc<QueueAccess>,
        pub messages: Arc<Messages>,
        pub groups: Arc<ConsumerGroups>,
        pub workers: Arc<Workers>,
        pub half_messages: Arc<HalfMessages>,
        pub maintenance: Arc<Maintenance>,
        pub inspector: Arc<Inspector>,
        pub standby: Arc<StandbyService>,
        pub admin: Arc<Admin>,
        pub access: Arc<AccessControl>,
        pub(crate) diskless: Arc<Diskless>,
    }
}

impl Features {
    /// # Errors
    /// [`BrokerStartError::DefaultUser`].
    pub(crate) async fn start(
        starting: &StartingCore,
        metrics: FeatureMetrics,
    ) -> Result<Arc<Self>, BrokerStartError> {
        let features = Arc::new(Self::new(starting.context(), metrics));
        starting.set_owner(features.clone());
        let created = timeout(LEASE_DEADLINE, features.access.create_default_user()).await;
        let created = created.map_err(|_| "the metadata store did not answer".to_owned());
        created
            .and_then(|created| created.map_err(|refusal| refusal.message))
            .map_err(BrokerStartError::DefaultUser)?;
        starting.start_tasks();
        features.subscriptions.start();
        features.inspector.start();
        features.maintenance.start_load_tasks();
        features.transactions.start();
        features.registry.start();
        features.maintenance.start_storage_tasks(starting.lease());
        features.diskless.start();
        Ok(features)
    }

    fn new(core: &SharedContext, metrics: FeatureMetrics) -> Self {
        let transactions = Transactions::new(core, metrics.transactions);
        let registry = SchemaRegistry::new(core, metrics.registry);
        let publishing = Publishing::new(core, &transactions, &registry, metrics.publishing);
        let subscriptions =
            Subscriptions::new(core, &transactions, &publishing, metrics.subscriptions);
        let messages =
            Messages::new(core, &transactions, &publishing, &subscriptions, metrics.messages);
        let groups = ConsumerGroups::new(core, &subscriptions, &messages);
        let maintenance = Maintenance::new(core, metrics.maintenance);
        Self {
            core: Arc::clone(core),
            queues: QueueAccess::new(core, &subscriptions),
            workers: Workers::new(core, &subscriptions, metrics.workers),
            half_messages: HalfMessages::new(
                core,
                &transactions,
                &registry,
                &publishing,
                &subscriptions,
                &messages,
                metrics.half_messages,
            ),
            inspector: Inspector::new(core, &registry, &subscriptions, metrics.inspector),
            standby: StandbyService::new(
                core,
                &transactions,
                &registry,
                &publishing,
                &subscriptions,
                &groups,
                metrics.standby,
            ),
            admin: Admin::new(
                core,
                &transactions,
                &registry,
                &subscriptions,
                &maintenance,
                metrics.admin,
            ),
            access: AccessControl::new(core),
            diskless: Diskless::new(core, metrics.diskless),
            transactions,
            registry,
            publishing,
            subscriptions,
            messages,
            groups,
            maintenance,
        }
    }
}
