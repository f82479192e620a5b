//! The offsets of groups.

use crate::{Code, wire::Text};

structures! {
    OffsetCommitRequest {
        group_id: String,
        generation_id_or_member_epoch: i32,
        member_id: String,
        group_instance_id: Option<String> [7..],
        retention_time_ms: i64 [..=4] = -1,
        topics: Vec<CommitTopic>,
    }
    CommitTopic { name: String, partitions: Vec<CommitPartition>, }
    CommitPartition {
        partition_index: i32,
        committed_offset: i64,
        committed_leader_epoch: i32 [6..] = -1,
        committed_metadata: Option<Text>,
    }
    OffsetCommitResponse { throttle_time_ms: i32 [3..], topics: Vec<TopicCodes>, }
    TopicCodes { name: String, partitions: Vec<PartitionCode>, }
    PartitionCode { partition_index: i32, error_code: Code, }

    OffsetFetchRequest {
        group_id: String [..=7],
        topics: Option<Vec<TopicIndexes>> [..=7],
        groups: Vec<OffsetFetchGroup> [8..],
        require_stable: bool [7..],
    }
    OffsetFetchGroup {
        group_id: String,
        member_id: Option<String> [9..],
        member_epoch: i32 [9..] = -1,
        topics: Option<Vec<TopicIndexes>>,
    }
    TopicIndexes { name: String, partition_indexes: Vec<i32>, }
    OffsetFetchResponse {
        throttle_time_ms: i32 [3..],
        topics: Vec<CommittedTopic> [..=7],
        error_code: Code [2..=7],
        groups: Vec<CommittedGroup> [8..],
    }
    CommittedGroup { group_id: String, topics: Vec<CommittedTopic>, error_code: Code, }
    CommittedTopic { name: String, partitions: Vec<CommittedPartition>, }
    CommittedPartition {
        partition_index: i32,
        committed_offset: i64 = -1,
        committed_leader_epoch: i32 [5..] = -1,
        metadata: Option<String>,
        error_code: Code,
    }

    OffsetDeleteRequest { group_id: String, topics: Vec<TopicIndexes>, }
    OffsetDeleteResponse { error_code: Code, throttle_time_ms: i32, topics: Vec<TopicCodes>, }
}
