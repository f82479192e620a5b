//! Cluster administration: nodes, placement, ledgers, policies and tiered storage. Any broker answers.

use geminga_proto::{admin::v1 as pb, names::TopicName, v1::Policies};
use tonic::Streaming;

use super::{Admin, PAGE_ITEMS, PAGES_MAX};
use crate::error::Error;

/// The progress of a long-running operation on a topic's data. It ends when the server has nothing more to report.
#[derive(Debug)]
pub struct TierWalk(Streaming<pb::TierProgress>);

impl TierWalk {
    /// The next report of progress; none at the end. Cancel-safe.
    ///
    /// # Errors
    /// The server refused, or the connection broke. The operation may be started again.
    pub async fn next(&mut self) -> Result<Option<pb::TierProgress>, Error> {
        Ok(self.0.message().await?)
    }
}

/// # Errors
/// Every call fails if the server refuses it or cannot be reached.
impl Admin {
    /// The cluster's status and statistics.
    pub async fn cluster(&self) -> Result<pb::Cluster, Error> {
        call!(self, describe_cluster, pb::DescribeClusterRequest {})
    }

    /// The registered brokers.
    pub async fn brokers(&self) -> Result<Vec<pb::Broker>, Error> {
        Ok(call!(self, list_brokers, pb::ListBrokersRequest {})?.brokers)
    }

    /// Starts or cancels the drain of a broker. Returns the number of bundles that it still owns.
    pub async fn drain_broker(&self, id: &str, cancel: bool) -> Result<u32, Error> {
        let request = pb::DrainBrokerRequest { id: id.to_owned(), cancel, balance: false };
        Ok(call!(self, drain_broker, request)?.bundles_left)
    }

    /// Makes the moves now that the load balancer plans in [`pb::Cluster::balance`], and returns them. Needs feature level 15.
    pub async fn balance(&self) -> Result<pb::Balance, Error> {
        let request = pb::DrainBrokerRequest { balance: true, ..Default::default() };
        Ok(call!(self, drain_broker, request)?.balance.unwrap_or_default())
    }

    /// Every bookie of the cluster, registered or not, with what is known of it.
    pub async fn bookies(&self) -> Result<Vec<pb::Bookie>, Error> {
        Ok(call!(self, list_bookies, pb::ListBookiesRequest {})?.bookies)
    }

    /// Starts or cancels the drain of a bookie, which moves its ledgers away permanently.
    pub async fn drain_bookie(&self, id: &str, cancel: bool) -> Result<pb::Bookie, Error> {
        let request = pb::DrainBookieRequest { id: id.to_owned(), cancel };
        Ok(call!(self, drain_bookie, request)?.bookie.unwrap_or_default())
    }

    /// The broker that serves each segment of a topic.
    pub async fn locate_topic(&self, name: &TopicName) -> Result<Vec<pb::SegmentPlace>, Error> {
        let request = pb::LocateTopicRequest { name: name.to_string() };
        Ok(call!(self, locate_topic, request)?.segments)
    }

    /// Lists ledgers by id, for one topic or for all. With `under_replicated`, only those that lack copies.
    pub async fn ledgers(
        &self,
        topic: Option<&TopicName>,
        under_replicated: bool,
    ) -> Result<Vec<pb::Ledger>, Error> {
        let topic = topic.map(ToString::to_string).unwrap_or_default();
        listing!(
            self,
            list_ledgers,
            ledgers,
            ListLedgersRequest { topic: topic.clone(), under_replicated: under_replicated }
        )
    }

    /// One ledger.
    pub async fn ledger(&self, id: u64) -> Result<pb::Ledger, Error> {
        call!(self, describe_ledger, pb::DescribeLedgerRequest { id })
    }

    /// The policies of a scope: the empty string for the cluster, `tenant`, `tenant/namespace`, or `tenant/namespace/topic`.
    pub async fn policies(&self, scope: &str) -> Result<pb::PoliciesResponse, Error> {
        call!(self, get_policies, pb::GetPoliciesRequest { scope: scope.to_owned() })
    }

    /// Sets the fields that are present. Fields named in `unset` are inherited from the level above again.
    pub async fn set_policies(
        &self,
        scope: &str,
        policies: Policies,
        unset: Vec<String>,
    ) -> Result<pb::PoliciesResponse, Error> {
        let request =
            pb::SetPoliciesRequest { scope: scope.to_owned(), policies: Some(policies), unset };
        call!(self, set_policies, request)
    }

    /// One page of what a scope's policies keep, or of what a change of them would delete. It changes nothing.
    pub async fn check_policies(
        &self,
        request: pb::CheckPoliciesRequest,
    ) -> Result<pb::CheckPoliciesResponse, Error> {
        call!(self, check_policies, request)
    }

    /// Reports which tier holds a topic's closed ledgers.
    pub async fn tier_status(&self, name: &TopicName) -> Result<Vec<pb::SegmentTier>, Error> {
        let request = pb::TierStatusRequest { topic: name.to_string() };
        Ok(call!(self, tier_status, request)?.segments)
    }

    /// Offloads every closed ledger of a topic now; with `roll` the open one is closed first.
    pub async fn offload_topic(&self, name: &TopicName, roll: bool) -> Result<TierWalk, Error> {
        let request = pb::OffloadTopicRequest { topic: name.to_string(), roll };
        call!(self.client, offload_topic, request, without_timeout).map(TierWalk)
    }

    /// Compacts every segment of a topic up to its present end: the latest message of each key is kept for compacted readers.
    pub async fn compact_topic(&self, name: &TopicName) -> Result<TierWalk, Error> {
        let request = pb::CompactTopicRequest { topic: name.to_string() };
        call!(self.client, compact_topic, request, without_timeout).map(TierWalk)
    }

    /// Reads every object of a topic and checks it.
    pub async fn verify_tier(&self, name: &TopicName) -> Result<TierWalk, Error> {
        let request = pb::VerifyTierRequest { topic: name.to_string() };
        call!(self.client, verify_tier, request, without_timeout).map(TierWalk)
    }
}
