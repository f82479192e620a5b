//! The core's calls for the features that keep state of their own in the metadata store: the exchanges and the mirrors.
//!
//! ```text
//! BrokerCore::extend ─► CoreAccess ─► the extension's own state and tasks
//! stop, namespace deletion, another broker's call, dead letters ─► CoreExtension
//! ```
//! Unlike a [`Session`](crate::Session), a [`CoreAccess`] authorizes nothing by itself: the extension checks its callers first.
//!
//! | job | module | main methods |
//! |---|---|---|
//! | authorize and limit callers | `admission` | [`CoreAccess::check`], [`CoreAccess::publish_quota`] |
//! | the metadata store and the catalog | `metadata` | [`CoreAccess::commit`], [`follow`], [`CoreAccess::find_topic`] |
//! | other brokers | `brokers` | [`CoreAccess::registered_brokers`], [`CoreAccess::await_topology`] |
//! | RabbitMQ's permissions and virtual hosts | `rabbitmq` | [`CoreAccess::check_routing_keys`], [`CoreAccess::until_deleted`] |
//! | encrypt stored secrets | `secrets` | [`CoreAccess::encrypt`] |

mod admission;
mod brokers;
mod metadata;
mod rabbitmq;
mod secrets;

pub use geminga_auth::{Needs, RequiresPermissions, remember_amqp_name};
use geminga_base::config::BrokerConfig;
pub use geminga_base::{
    errors::newer,
    store_watch::{RangeUpdate, follow, read_all},
};
pub use geminga_catalog::{CatalogImportOutcome, CopyFence, MirrorPairings, topics_of_catalog};

pub use self::{
    admission::{DeadLetterIdentity, ExtensionCaller, PublishMemory, PublishQuota},
    brokers::ConnectedPeriod,
};
pub use crate::hooks::{
    CoreExtension, DeadLetterBatch, DeadLetterRoutes, OutgoingDeadLetter, RoutedDeadLetter,
    RoutedLetters,
};
use crate::session::CoreHandle;

/// The extension's calls to the core. Only the [`BrokerCore`](crate::BrokerCore) makes one.
#[derive(Debug)]
pub struct CoreAccess(pub(crate) CoreHandle);

impl CoreAccess {
    /// The calls that protocols have too.
    #[must_use]
    pub fn handle(&self) -> &CoreHandle {
        &self.0
    }

    #[must_use]
    pub fn config(&self) -> &BrokerConfig {
        self.0.config()
    }

    /// Runs a background task until the broker stops.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.0.shared.tasks.spawn(name, task);
    }
}
