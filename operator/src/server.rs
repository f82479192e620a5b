//! The typed interface through which controllers call a Geminga cluster. [`Clients`] is the real implementation; tests script their
//! own.

mod admin;
mod amqp;
mod clients;
mod rules;
mod schemas;
mod users;
mod way;

use std::sync::Arc;

use async_trait::async_trait;
use geminga_client::{Error, Reason as ServerReason};
use geminga_proto::{
    access::{Action, Principal, Scope},
    admin::v1 as pb,
    names::TopicName,
};
use geminga_runtime::secret::Secret;
use serde::{Deserialize, Serialize};

pub use self::{
    clients::Clients,
    users::Users,
    way::{Account, Way},
};
use crate::{
    access_rule::Rule,
    crd::PolicyValues,
    server_resource::{Found, KafkaConfig, ServerResource},
    server_schema::{SchemaSeen, SchemaWish},
};

/// Why a call gave nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServerError {
    /// No server answered, or it cannot now: the same call may succeed later. A change may have happened.
    #[error("{0}")]
    Unreachable(String),
    /// The server refused; nothing happened.
    #[error("{}: {message}", reason.as_str())]
    Refused {
        /// Why.
        reason: ServerReason,
        /// The case in words.
        message: String,
    },
}

impl From<Error> for ServerError {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(refused) if !passes(refused.reason) => {
                let (reason, mut message) = (refused.reason, refused.message);
                // gRPC's answer to an unknown method.
                if reason == ServerReason::InvalidRequest && message.is_empty() {
                    message.push_str("it does not have this call: upgrade the cluster");
                }
                Self::Refused { reason, message }
            }
            error => Self::Unreachable(error.to_string()),
        }
    }
}

/// Refusals that come from the state of the moment, not from what was asked.
fn passes(reason: ServerReason) -> bool {
    matches!(
        reason,
        ServerReason::MetadataUnavailable
            | ServerReason::SegmentLoading
            | ServerReason::NotOwner
            | ServerReason::SegmentFenced
            | ServerReason::Busy
            | ServerReason::ShuttingDown
            | ServerReason::DeadlineExceeded
            | ServerReason::Internal
    )
}

/// The cluster as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterFacts {
    /// The id in the cluster's record.
    pub id: String,
    /// Ledgers that lack copies.
    pub under_replicated: u64,
    /// Incarnations of bookies that were declared lost.
    pub lost: u32,
    /// Ledgers that have two replicas on one node.
    pub misplaced: u64,
    /// Segments that their owners cannot load.
    pub unavailable: u64,
    /// The name and error of one of them, and the next step.
    pub unavailable_cause: String,
    /// The cluster's feature level.
    pub feature_level: u32,
    /// Every bookie that has a cookie or is registered.
    pub bookies: Vec<BookieFacts>,
}

/// A bookie, as the cluster knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BookieFacts {
    /// Its id: the name of its pod.
    pub id: String,
    /// The node that it runs on; empty if it does not say.
    pub node: String,
    /// It holds its lease.
    pub registered: bool,
    /// It is registered but takes no new ledgers, as when its disk is full.
    pub read_only: bool,
    /// It cannot vouch for all of its entries.
    pub limbo: bool,
    /// Its incarnation was declared lost, and still has ledgers to be copied.
    pub lost: bool,
    /// It is to give its ledgers away.
    pub draining: bool,
    /// The progress of its drain.
    pub drain: Option<DrainFacts>,
}

/// The progress of a drain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DrainFacts {
    /// Bytes still to be moved.
    pub bytes_left: u64,
    /// Ledgers that still name it.
    pub ledgers_left: u64,
    /// The reason why the drain is blocked; empty if it is not.
    pub blocked: String,
    /// No ledger names it, by full scans (DC1).
    pub proven: bool,
}

/// A resource, with the state that no spec declares.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inspected {
    /// None if it does not exist.
    pub found: Option<Found>,
    /// Kafka or Pulsar producers have placed the topic's keys by a hash of their own.
    pub custom_key_placement: bool,
}

/// One cluster. Every call ends within the timeout it was made with.
#[async_trait]
pub trait Server: Users + Send + Sync {
    /// The cluster and its bookies.
    async fn cluster(&self) -> Result<ClusterFacts, ServerError>;
    /// Asks that a bookie's ledgers are moved away for good, or takes that back (DC1).
    async fn drain_bookie(&self, id: &str, cancel: bool) -> Result<(), ServerError>;
    /// Returns the resource that exists on the server under this resource's name.
    async fn find(&self, resource: &ServerResource) -> Result<Option<Found>, ServerError>;
    /// As [`Self::find`], with the resource's state.
    async fn inspect(&self, resource: &ServerResource) -> Result<Inspected, ServerError> {
        Ok(Inspected { found: self.find(resource).await?, ..Inspected::default() })
    }
    /// Creates it. Idempotent for equal parameters.
    async fn create(&self, resource: &ServerResource) -> Result<(), ServerError>;
    /// Changes what can be changed.
    async fn update(&self, resource: &ServerResource) -> Result<(), ServerError>;
    /// Tells the server that every producer of the topic follows Kafka's partitioner from now on.
    async fn use_kafka_partitioner(&self, topic: &TopicName) -> Result<(), ServerError> {
        Err(ServerError::Unreachable(format!("the partitioner of {topic} cannot be changed")))
    }
    /// Whether the server would let the caller do this.
    async fn may(&self, _action: Action, _scope: &Scope) -> Result<bool, ServerError> {
        Ok(true)
    }
    /// Deletes it with everything in it; one that is gone is no error.
    async fn delete(&self, resource: &ServerResource) -> Result<(), ServerError>;
    /// Returns the policies that a level sets itself.
    async fn policies(&self, scope: &str) -> Result<PolicyValues, ServerError>;
    /// Sets and un-sets fields of a level.
    async fn set_policies(
        &self,
        scope: &str,
        set: &PolicyValues,
        unset: &[String],
    ) -> Result<(), ServerError>;
    /// Changes Kafka's configuration of a topic. Returns the names that differed.
    async fn configure_kafka(
        &self,
        topic: &str,
        set: &KafkaConfig,
        unset: &[String],
        validate_only: bool,
    ) -> Result<Vec<String>, ServerError>;
    /// A user's record; an empty one if there is none.
    async fn user(&self, name: &Principal) -> Result<pb::Principal, ServerError>;
    /// Changes a user's passwords and secret keys. Idempotent.
    async fn set_user(&self, request: pb::SetUserRequest) -> Result<pb::Principal, ServerError>;
    /// Gives a user a new token.
    async fn create_token(&self, user: &Principal) -> Result<Secret, ServerError>;
    /// Whether it has this rule of access.
    async fn has_rule(&self, rule: &Rule) -> Result<bool, ServerError>;
    /// Adds a rule of access, or takes it back. Idempotent.
    async fn set_rule(&self, rule: &Rule, present: bool) -> Result<(), ServerError>;
    /// Every mirror, without its topics and groups.
    async fn mirrors(&self) -> Result<Vec<pb::Mirror>, ServerError>;
    /// Creates a mirror, or updates one that exists. Idempotent.
    async fn set_mirror(
        &self,
        request: pb::UpdateMirrorRequest,
        exists: bool,
    ) -> Result<(), ServerError>;
    /// Whether the subject has this schema, or would accept it.
    async fn schema(&self, wish: &SchemaWish) -> Result<SchemaSeen, ServerError>;
    /// Adds the schema to its subject. Idempotent.
    async fn register_schema(&self, wish: &SchemaWish) -> Result<(), ServerError>;
    /// Gives the subject the wish's settings, and un-sets others.
    async fn configure_subject(
        &self,
        wish: &SchemaWish,
        unset: &[String],
    ) -> Result<(), ServerError>;
}

/// Connects to servers.
#[async_trait]
pub trait Servers: Send + Sync {
    /// A handle to the cluster, good for a turn. Nothing is connected.
    ///
    /// # Errors
    /// An address or a CA that is none, and a token that is not to be had.
    async fn connect(&self, way: &Way) -> Result<Arc<dyn Server>, ServerError>;
}

/// Shared handle to the way to servers.
pub type SharedServers = Arc<dyn Servers>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_of_the_moment_is_no_refusal_of_the_request() {
        let of = |reason| ServerError::from(Error::refused(reason, "words"));
        assert!(matches!(of(ServerReason::MetadataUnavailable), ServerError::Unreachable(_)));
        let unknown = ServerError::from(Error::refused(ServerReason::InvalidRequest, ""));
        assert!(unknown.to_string().ends_with("upgrade the cluster"));
        assert!(matches!(of(ServerReason::NotEmpty), ServerError::Refused { .. }));
        assert!(matches!(of(ServerReason::NotEnoughBookies), ServerError::Refused { .. }));
    }
}
