//! Dispatches requests by type, whether they come from a client or from a relaying broker.

use bytes::Bytes;
use futures::future::BoxFuture;
use geminga_kafka_protocol::{
    Kind, RequestHeader,
    wire::{Encoded, Malformed},
};
use geminga_runtime::budget::Permit;

use super::{
    acls, client::Client, configs, elections, features, fetch, groups, list_offsets, log_dirs,
    metadata, quotas, replicas, share, topics, transactions, users,
};

/// The body of an answer, and what that holds of a budget until it is written.
pub(super) struct Answer {
    pub(super) body: Encoded,
    pub(super) held: Vec<Permit>,
}

impl From<Encoded> for Answer {
    fn from(body: Encoded) -> Self {
        Self { body, held: Vec::new() }
    }
}

/// # Errors
/// [`Malformed`], also for the kinds that belong to a connection.
pub(super) fn answer<'a>(
    client: &'a Client,
    header: &'a RequestHeader,
    body: Bytes,
) -> BoxFuture<'a, Result<Answer, Malformed>> {
    let (Some(kind), version) = (header.kind(), header.version) else {
        return Box::pin(async { Err(Malformed::Kind) });
    };
    // A future of its own for each kind: one for all would be as large as the largest.
    macro_rules! by {
        ($handler:path $(, $more:expr)*) => {
            Box::pin(async move {
                let own = client.for_kind(kind);
                let client = own.as_deref().unwrap_or(client);
                Ok(kind.encode(&$handler(client, kind.decode(body, version)? $(, $more)*).await, version).into())
            })
        };
    }
    match kind {
        Kind::Fetch => Box::pin(async move {
            let fetch::Fetched { response, held, .. } =
                quotas::fetch(client, kind.decode(body, version)?, header).await;
            Ok(Answer { body: kind.encode(&response, version), held })
        }),
        Kind::ListOffsets => by!(list_offsets::list_offsets, header),
        Kind::InitProducerId => by!(transactions::init_producer_id, version),
        Kind::AddPartitionsToTxn => by!(transactions::add_partitions, version),
        Kind::AddOffsetsToTxn => by!(transactions::add_offsets, version),
        Kind::EndTxn => by!(transactions::end, version),
        Kind::TxnOffsetCommit => by!(groups::commit_in_transaction, header),
        Kind::DescribeProducers => by!(transactions::describe_producers, header),
        Kind::DescribeTransactions => by!(transactions::describe),
        Kind::ListTransactions => by!(transactions::list),
        Kind::Metadata => by!(metadata::metadata, header),
        Kind::DescribeCluster => by!(metadata::describe_cluster),
        Kind::FindCoordinator => by!(metadata::find_coordinator, version),
        Kind::JoinGroup => by!(groups::join, header),
        Kind::SyncGroup => by!(groups::sync, header),
        Kind::Heartbeat => by!(groups::heartbeat, header),
        Kind::LeaveGroup => by!(groups::leave, header),
        Kind::ConsumerGroupHeartbeat => by!(groups::consumer_heartbeat, header),
        Kind::OffsetCommit => by!(groups::commit, header),
        Kind::OffsetFetch => by!(groups::fetch_offsets, header),
        Kind::OffsetDelete => by!(groups::delete_offsets, header),
        Kind::ListGroups => by!(groups::list, header),
        Kind::DescribeGroups => by!(groups::describe, header),
        Kind::ConsumerGroupDescribe => by!(groups::describe_consumers, header),
        Kind::DeleteGroups => by!(groups::delete, header),
        Kind::ShareGroupHeartbeat => by!(share::heartbeat, header),
        Kind::ShareGroupDescribe => by!(share::describe, header),
        Kind::ShareFetch => Box::pin(async move {
            let (response, held) =
                quotas::share_fetch(client, kind.decode(body, version)?, header).await;
            Ok(Answer { body: kind.encode(&response, version), held })
        }),
        Kind::ShareAcknowledge => by!(share::acknowledge),
        Kind::DescribeShareGroupOffsets => by!(share::describe_offsets, header),
        Kind::AlterShareGroupOffsets => by!(share::alter_offsets, header),
        Kind::DeleteShareGroupOffsets => by!(share::delete_offsets, header),
        Kind::CreateTopics => by!(topics::create),
        Kind::DeleteTopics => by!(topics::delete),
        Kind::CreatePartitions => by!(topics::grow),
        Kind::AlterPartitionReassignments => by!(replicas::reassign),
        Kind::ListPartitionReassignments => by!(replicas::list_reassignments),
        Kind::ElectLeaders => by!(elections::elect),
        Kind::UpdateFeatures => by!(features::update),
        Kind::DeleteRecords => by!(topics::delete_records, header),
        Kind::DescribeLogDirs => by!(log_dirs::describe),
        Kind::DescribeAcls => by!(acls::describe),
        Kind::CreateAcls => by!(acls::create),
        Kind::DeleteAcls => by!(acls::delete),
        Kind::DescribeClientQuotas => by!(quotas::describe),
        Kind::AlterClientQuotas => by!(quotas::alter),
        Kind::DescribeUserScramCredentials => by!(users::describe),
        Kind::AlterUserScramCredentials => by!(users::alter),
        Kind::DescribeConfigs => by!(configs::describe),
        Kind::AlterConfigs => by!(configs::replace),
        Kind::IncrementalAlterConfigs => by!(configs::change),
        Kind::Produce | Kind::ApiVersions | Kind::SaslHandshake | Kind::SaslAuthenticate => {
            Box::pin(async { Err(Malformed::Kind) })
        }
    }
}
