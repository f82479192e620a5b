//! The context that all controllers share, and the conversion of errors to status reports.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use geminga_client::Reason as ServerReason;
use geminga_runtime::{clock::SharedClock, random::Random};
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::{
    Client,
    runtime::events::{Event, EventType, Recorder},
};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::ownership::Declarations;
use crate::{
    crd::{ClusterKind, ClusterRef, GemingaCluster, GemingaConnection, Reason, StatusReport},
    kubernetes::Namespace,
    metrics::Metrics,
    server::{Server, ServerError, SharedServers},
    workloads::{CLUSTER_LABEL, USER},
};

/// The requeue delay for work in progress, unless an event arrives first.
pub(crate) const SOON: Duration = Duration::from_secs(5);
/// Pause after a turn that broke off.
pub(crate) const RETRY: Duration = Duration::from_secs(5);
/// Longest `action` of an Event that the API allows.
const ACTION_MAX: usize = 128;

/// Maps a cluster's namespace and name to its brokers' address.
pub type Address = Arc<dyn Fn(&str, &str) -> String + Send + Sync>;

/// The controllers' shared dependencies.
#[derive(Clone)]
pub struct Context {
    /// The Kubernetes API.
    pub client: Client,
    /// The way to Geminga clusters.
    pub servers: SharedServers,
    /// Resolves the address of a GemingaCluster's brokers.
    pub address: Address,
    /// Wall time.
    pub clock: SharedClock,
    /// Random numbers.
    pub random: Random,
    /// Keeps two reconciliations from working on the same resource.
    pub turns: Turns,
    /// Events.
    pub recorder: Recorder,
    /// Metrics.
    pub metrics: Metrics,
    /// The interval at which every object is reconciled, even without an event.
    pub resync: Duration,
}

/// Keeps reconciliations from working on the same resource.
#[derive(Clone, Debug, Default)]
pub struct Turns {
    /// By a name of what they work at.
    locks: Arc<Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>>,
    declarations: Arc<Declarations>,
}

impl Turns {
    /// The declarations of all objects, which decide who owns a resource.
    pub(crate) fn declarations(&self) -> &Declarations {
        &self.declarations
    }

    /// Waits until no other turn works at it, and keeps others away until the guard goes. Cancel-safe.
    pub(crate) async fn begin(&self, what: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock();
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(locks.entry(what.to_owned()).or_default())
        };
        lock.lock_owned().await
    }
}

/// Why a reconciliation broke off.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The Kubernetes API.
    #[error("the Kubernetes API: {}", words(.0))]
    Kubernetes(#[from] Box<kube::Error>),
    /// The Geminga server.
    #[error("the server: {0}")]
    Server(#[from] ServerError),
    /// A Secret that is missing, or is not for this object.
    #[error("{}", .0.message)]
    Secret(StatusReport),
}

/// The API server's own words, without the answer that they came in.
fn words(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => status.message.clone(),
        error => error.to_string(),
    }
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        Self::Kubernetes(Box::new(error))
    }
}

impl Error {
    /// The status report for this error.
    #[must_use]
    pub fn report(&self) -> StatusReport {
        let words = self.to_string();
        match self {
            Self::Secret(report) => report.clone(),
            Self::Server(ServerError::Unreachable(_)) => {
                StatusReport::unknown(Reason::ServerUnreachable, words)
            }
            Self::Server(ServerError::Refused { reason, .. }) => match reason {
                ServerReason::TenantNotFound
                | ServerReason::NamespaceNotFound
                | ServerReason::ExchangeNotFound
                | ServerReason::TopicNotFound => {
                    StatusReport::working(false, Reason::ParentNotFound, words)
                }
                // A reason of its own would be refused by older definitions.
                ServerReason::Standby => StatusReport::working(false, Reason::Applying, words),
                // A subscription keeps serving with its type until its consumers have left.
                ServerReason::ConsumerExists => {
                    StatusReport::working(true, Reason::Applying, words)
                }
                ServerReason::NotEmpty => StatusReport::stalled(false, Reason::NotEmpty, words),
                ServerReason::AlreadyExists => {
                    StatusReport::stalled(false, Reason::Conflict, words)
                }
                ServerReason::IncompatibleSchema => {
                    StatusReport::stalled(false, Reason::Incompatible, words)
                }
                ServerReason::InvalidSchema => {
                    StatusReport::stalled(false, Reason::InvalidSpec, words)
                }
                // The topic serves with the segments that it has.
                ServerReason::OrderAtRisk => {
                    let words = format!("{words} (in a Topic resource, set spec.unordered: true)");
                    StatusReport::stalled(true, Reason::OrderAtRisk, words)
                }
                // More bookies may come.
                ServerReason::NotEnoughBookies => {
                    StatusReport::working(true, Reason::DrainBlocked, words)
                }
                _ => StatusReport::stalled(false, Reason::ServerRefused, words),
            },
            Self::Kubernetes(error) => match &**error {
                kube::Error::Api(status) if status.is_forbidden() || status.is_invalid() => {
                    StatusReport::stalled(false, Reason::ApiRefused, words)
                }
                _ => StatusReport::working(false, Reason::ApiRefused, words),
            },
        }
    }
}

/// A cluster that an object names.
pub(crate) enum Reached {
    /// It is not there, or is being deleted.
    Gone,
    /// Its address is of no use, or its CA or a token is not to be had.
    Silent(String),
    /// A handle; nothing was asked yet.
    Server(Arc<dyn Server>),
}

impl Reached {
    /// The handle, for callers that require one.
    pub(crate) fn server(self) -> Result<Arc<dyn Server>, ServerError> {
        match self {
            Self::Server(server) => Ok(server),
            Self::Gone => Err(ServerError::Unreachable("there is no such cluster".into())),
            Self::Silent(why) => Err(ServerError::Unreachable(why)),
        }
    }
}

impl Context {
    /// A cluster's spec, with the platform filled in where the spec leaves it open. A cluster whose pods OpenShift has admitted with
    /// the image's user keeps it, because its security context constraint may assign no group that can read the volumes.
    pub(crate) async fn on_platform(
        &self,
        namespace: &str,
        cluster: &str,
        spec: &crate::crd::GemingaClusterSpec,
    ) -> Result<crate::crd::GemingaClusterSpec, Error> {
        let mut spec = spec.clone();
        if spec.openshift.is_none() {
            let served = self.client.list_api_groups().await?.groups;
            let mut assigns_ids = served.iter().any(|group| group.name == "security.openshift.io");
            if assigns_ids {
                let selector = format!("{CLUSTER_LABEL}={cluster}");
                let pods = Namespace::new(&self.client, namespace).list::<Pod>(&selector).await?;
                let mut users =
                    pods.into_iter().filter_map(|pod| pod.spec?.security_context?.run_as_user);
                assigns_ids = !users.any(|user| user == USER);
            }
            spec.openshift = Some(assigns_ids);
        }
        Ok(spec)
    }

    /// The cluster that an object of this namespace names.
    pub(crate) async fn reach(
        &self,
        namespace: &str,
        cluster: &ClusterRef,
    ) -> Result<Reached, Error> {
        let kubernetes = Namespace::new(&self.client, namespace);
        let server = match cluster.kind {
            ClusterKind::GemingaCluster => {
                let found = kubernetes.get::<GemingaCluster>(&cluster.name).await?;
                let found = found.filter(|found| found.metadata.deletion_timestamp.is_none());
                let Some(found) = found else { return Ok(Reached::Gone) };
                self.to_cluster(&found).await
            }
            ClusterKind::GemingaConnection => {
                let found = kubernetes.get::<GemingaConnection>(&cluster.name).await?;
                let found = found.filter(|found| found.metadata.deletion_timestamp.is_none());
                let Some(found) = found else { return Ok(Reached::Gone) };
                self.to_connection(&found).await
            }
        };
        Ok(match server {
            Ok(server) => Reached::Server(server),
            Err(error) => Reached::Silent(error.to_string()),
        })
    }

    /// Writes an Event that says what was done, or what prevents it. One that cannot be written is logged and forgotten.
    pub(crate) async fn tell(
        &self,
        about: &ObjectReference,
        type_: EventType,
        reason: Reason,
        note: String,
    ) {
        let event = Event {
            type_,
            reason: format!("{reason:?}"),
            // Events of one reason and action are counted as one, whatever their notes say.
            action: note.chars().take(ACTION_MAX).collect(),
            note: Some(note.chars().take(1_000).collect()),
            secondary: None,
        };
        if let Err(error) = self.recorder.publish(&event, about).await {
            tracing::debug!(%error, "event not written");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::ConditionStatus;

    fn refused(reason: ServerReason) -> StatusReport {
        Error::from(ServerError::Refused { reason, message: "words".into() }).report()
    }

    #[test]
    fn a_missing_parent_is_waited_for_and_a_conflict_is_not() {
        let parent = refused(ServerReason::NamespaceNotFound);
        assert!(parent.reconciling && !parent.stalled);
        assert_eq!(parent.reason, Reason::ParentNotFound);
        let conflict = refused(ServerReason::AlreadyExists);
        assert!(conflict.stalled && !conflict.reconciling);
        assert_eq!(conflict.reason, Reason::Conflict);
    }

    #[test]
    fn a_change_of_a_standby_waits_for_the_promotion() {
        let report = refused(ServerReason::Standby);
        assert!(report.reconciling && !report.stalled);
    }

    #[test]
    fn a_refused_split_stalls_the_topic_and_names_the_field_that_allows_it() {
        let report = refused(ServerReason::OrderAtRisk);
        assert!(report.stalled && report.message.contains("spec.unordered"), "{}", report.message);
        assert_eq!(report.reason, Reason::OrderAtRisk);
    }

    #[tokio::test]
    async fn turns_at_one_thing_follow_each_other_and_others_go_on() {
        let turns = Turns::default();
        let first = turns.begin("a").await;
        let mut second = std::pin::pin!(turns.begin("a"));
        assert!(futures::poll!(&mut second).is_pending(), "somebody works at it");
        drop(turns.begin("b").await);
        assert!(futures::poll!(&mut second).is_pending(), "the lock of a busy thing is kept");
        drop(first);
        drop(second.await);
        drop(turns.begin("c").await);
        assert_eq!(turns.locks.lock().len(), 1, "nothing is kept of what nobody works at");
    }

    #[test]
    fn a_server_that_does_not_answer_says_nothing_about_readiness() {
        let silent = Error::from(ServerError::Unreachable("timed out".into())).report();
        assert_eq!(silent.ready, ConditionStatus::Unknown);
        assert!(silent.reconciling);
    }
}
