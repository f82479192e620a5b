//! The replicas that a partition shows, and the requests that change their number. Only the number is stored: bookies keep the real
//! copies, and are not Kafka nodes.

use std::collections::{BTreeMap, BTreeSet};

use geminga_core::{
    REPLICAS_MAX, Refusal, Topic,
    kafka_acl::{ALTER, DESCRIBE, KafkaResource},
};
use geminga_kafka_protocol::{
    Code,
    messages::{
        AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
        ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, NewTopic, Node,
        ReassignablePartition, ReassignableTopic, ReassignedPartition, ReassignedTopic,
    },
};
use geminga_proto::{
    Feature,
    access::{Action, Scope},
    ids::SegmentId,
    storage::v1::KafkaTopic,
    v1::Policies,
};

use super::{client::Client, distinct, failure::Failure, nodes::zones};

/// Numbers of replicas, by segment.
type Counts = BTreeMap<u32, u32>;

/// One replica for each zone that has a broker.
pub(super) fn default_factor(client: &Client) -> i16 {
    zones(&client.kafka.nodes(&client.session)).len().clamp(1, REPLICAS_MAX as usize) as i16
}

/// A partition's leader and its replicas, all in sync: the leader, then its followers, which Java's consumer uses only if they are
/// listed. Others make up the number that was asked for, if any. With fewer brokers the ids repeat, since tools take an unknown id
/// for a broker that is down. `home` is the zone that the client names, if the topic is diskless.
pub(super) fn of(
    client: &Client,
    topic: &Topic,
    id: SegmentId,
    (nodes, zones): (&[Node], &BTreeSet<&str>),
    home: Option<&str>,
) -> (Option<i32>, Vec<i32>) {
    let kafka = &client.kafka;
    let leader = home.and_then(|zone| kafka.in_zone(id, zone)).or_else(|| kafka.leader(id));
    let followers = zones.iter().filter_map(|zone| match home {
        Some(_) => kafka.in_zone(id, zone).filter(|node| Some(*node) != leader),
        None => kafka.follower(id, zone),
    });
    let serving: Vec<i32> = leader.into_iter().chain(followers).collect();
    let ids = || nodes.iter().map(|node| node.node_id);
    let first = ids().position(|id| Some(&id) == serving.first()).unwrap_or(0);
    let others = ids().cycle().skip(first).take(nodes.len()).filter(|id| !serving.contains(id));
    let count = stored_count(&topic.kafka, id.segment);
    let count = count.map_or(serving.len().max(1), |count| count as usize);
    (leader, serving.iter().copied().chain(others).cycle().take(count).collect())
}

fn stored_count(kafka: &KafkaTopic, segment: u32) -> Option<u32> {
    let count = kafka.replica_counts.get(&segment).unwrap_or(&kafka.replication_factor);
    Some(*count).filter(|count| *count > 0)
}

fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(Code::INVALID_REPLICA_ASSIGNMENT, message)
}

/// The replication factor of a new topic. Its assignments may name the brokers of another cluster, since only their number counts.
pub(super) fn factor_of_new(client: &Client, asked: &NewTopic) -> Result<i16, Failure> {
    let factor = match (asked.replication_factor, asked.assignments.first()) {
        (-1, None) => default_factor(client),
        (-1, Some(first)) => first.broker_ids.len().try_into().unwrap_or(i16::MAX),
        (factor, _) => factor,
    };
    if !(1..=REPLICAS_MAX as i16).contains(&factor) {
        let message = format!("the replication factor must be 1 to {REPLICAS_MAX}, or -1");
        return Err(Failure::new(Code::INVALID_REPLICATION_FACTOR, message));
    }
    Ok(factor)
}

/// A reassignment is complete when it is answered, so none is ever in progress.
pub(super) async fn list_reassignments(
    client: &Client,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let lent = client.lent(KafkaResource::Cluster, DESCRIBE);
    let describe = |scope| lent.session.authorize(Action::Describe, scope);
    let allowed = || match &request.topics {
        None => describe(Scope::Namespace(client.namespace.clone())),
        Some(topics) => {
            let mut names = topics.iter().filter_map(|asked| client.name_of(&asked.name).ok());
            names.try_for_each(|name| describe(Scope::Topic(name)))
        }
    };
    let allowed = client.check_acl(KafkaResource::Cluster, DESCRIBE).and_then(|()| Ok(allowed()?));
    let (error_code, error_message) = client.outcome(allowed.map_err(Failure::of_cluster));
    ListPartitionReassignmentsResponse { error_code, error_message, ..Default::default() }
}

pub(super) async fn reassign(
    client: &Client,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let allow_replication_factor_change = request.allow_replication_factor_change;
    let mut responses = Vec::new();
    for asked in request.topics {
        let partitions = distinct(asked.partitions, |one| one.partition_index);
        let asked = ReassignableTopic { partitions, ..asked };
        let outcomes =
            Box::pin(reassign_topic(client, &asked, allow_replication_factor_change)).await;
        let outcomes =
            outcomes.unwrap_or_else(|failure| vec![Err(failure); asked.partitions.len()]);
        let partitions = asked.partitions.iter().zip(outcomes).map(|(one, outcome)| {
            let (error_code, error_message) = client.outcome(outcome.map_err(Failure::of_cluster));
            ReassignedPartition { partition_index: one.partition_index, error_code, error_message }
        });
        responses.push(ReassignedTopic { partitions: partitions.collect(), name: asked.name });
    }
    AlterPartitionReassignmentsResponse {
        allow_replication_factor_change,
        responses,
        ..Default::default()
    }
}

/// Stores the valid changes in one write, and returns the outcome of each partition.
async fn reassign_topic(
    client: &Client,
    asked: &ReassignableTopic,
    may_recount: bool,
) -> Result<Vec<Result<(), Failure>>, Failure> {
    let client = &*client.lent(KafkaResource::Cluster, ALTER);
    let (session, name) = (&client.session, client.name_of(&asked.name)?);
    session.authorize(Action::Configure, Scope::Topic(name.clone()))?;
    let topic = session.stored_topic(&name).await?;
    let nodes = client.kafka.nodes(session);
    let (brokers, zones): (Vec<i32>, _) =
        (nodes.iter().map(|node| node.node_id).collect(), zones(&nodes));
    let replicas = |id| of(client, &topic, id, (&nodes[..], &zones), None).1;
    let mut changes = Counts::new();
    let check = |one: &ReassignablePartition| -> Result<(), Failure> {
        let id = topic.segment(one.partition_index.cast_unsigned())?;
        let count = new_count(&replicas(id), one.replicas.as_deref(), &brokers, may_recount)?;
        changes.extend(count.map(|count| (id.segment, count)));
        Ok(())
    };
    let outcomes: Vec<_> = asked.partitions.iter().map(check).collect();
    if changes.is_empty() {
        return Ok(outcomes);
    }
    let shown: Counts =
        topic.segment_ids().map(|id| (id.segment, replicas(id).len() as u32)).collect();
    let mut tried = KafkaTopic::clone(&topic.kafka);
    recount(&mut tried, &shown, &changes);
    if !tried.replica_counts.is_empty() {
        let words = "until every node is upgraded, give all partitions of a topic the same number of replicas";
        client.kafka.core.require_feature_level(Feature::KafkaProvisioning.level(), words).await?;
    }
    let edit = |kafka: &mut KafkaTopic, _: &mut Policies| -> Result<(), Refusal> {
        recount(kafka, &shown, &changes);
        Ok(())
    };
    client.kafka.services.admin.configure_topic(session, &topic, &changes, edit).await?;
    Ok(outcomes)
}

/// The number of replicas that a reassignment asks for; none if it names those that the partition has.
fn new_count(
    now: &[i32],
    wanted: Option<&[i32]>,
    brokers: &[i32],
    may_recount: bool,
) -> Result<Option<u32>, Failure> {
    let Some(wanted) = wanted else {
        let message = "No partition reassignment is in progress.";
        return Err(Failure::new(Code::NO_REASSIGNMENT_IN_PROGRESS, message));
    };
    if !(1..=REPLICAS_MAX as usize).contains(&wanted.len()) {
        return Err(invalid(format!("a partition must have 1 to {REPLICAS_MAX} replicas")));
    }
    if let Some(id) = wanted.iter().find(|id| !brokers.contains(id)) {
        return Err(invalid(format!("no broker has the id {id}; the brokers are {brokers:?}")));
    }
    if wanted.len() == now.len() {
        let are_same = BTreeSet::from_iter(wanted) == BTreeSet::from_iter(now);
        return are_same.then_some(None).ok_or_else(|| {
            invalid("a reassignment can only change the number of replicas, since the cluster places partitions itself; to empty a broker, drain it")
        });
    }
    if !may_recount {
        let message =
            format!("The replication factor is changed from {} to {}", now.len(), wanted.len());
        return Err(Failure::new(Code::INVALID_REPLICATION_FACTOR, message));
    }
    Ok(Some(wanted.len() as u32))
}

/// The partitions that do not change keep the number that they have `shown`. As in Kafka, added ones will get that of the first.
fn recount(kafka: &mut KafkaTopic, shown: &Counts, changes: &Counts) {
    let after = |(&segment, &count): (&u32, &u32)| {
        let set = changes.get(&segment).copied().or_else(|| stored_count(kafka, segment));
        (segment, set.unwrap_or(count))
    };
    let mut counts: Counts = shown.iter().map(after).collect();
    let factor = counts.values().next().copied().unwrap_or(0);
    counts.retain(|_, count| *count != factor);
    (kafka.replication_factor, kafka.replica_counts) = (factor, counts);
}

#[cfg(test)]
mod tests {
    use proptest::{collection, prelude::*};

    use super::*;

    #[test]
    fn a_reassignment_changes_the_number_of_replicas_or_nothing() {
        let asked = |wanted: &[i32], may_recount| {
            new_count(&[1, 2], Some(wanted), &[1, 2, 3], may_recount).map_err(|why| why.code)
        };
        assert_eq!(asked(&[2, 1], false), Ok(None));
        assert_eq!(asked(&[3, 2, 1], true), Ok(Some(3)));
        assert_eq!(asked(&[3], false), Err(Code::INVALID_REPLICATION_FACTOR));
        for wrong in [&[1, 3][..], &[], &[1, 2, 4], &[1; 17]] {
            assert_eq!(asked(wrong, true), Err(Code::INVALID_REPLICA_ASSIGNMENT), "{wrong:?}");
        }
    }

    proptest! {
        #[test]
        fn each_partition_has_the_number_that_it_was_last_given(
            steps in collection::vec(collection::btree_map(0u32..4, 1u32..4, 1..5), 1..6),
        ) {
            let shown: Counts = (0..4).map(|segment| (segment, 2)).collect();
            let (mut kafka, mut expected) = (KafkaTopic::default(), shown.clone());
            for changes in steps {
                recount(&mut kafka, &shown, &changes);
                expected.extend(changes);
                for (segment, count) in &expected {
                    prop_assert_eq!(stored_count(&kafka, *segment), Some(*count));
                }
                let are_equal = expected.values().all(|count| *count == expected[&0]);
                prop_assert_eq!(kafka.replica_counts.is_empty(), are_equal);
            }
        }
    }
}
