//! Each request needs what the native call needs that does the same, also where it is passed on (S1, S2).

use geminga_proto::{
    internal::v1::{KafkaCall, kafka_relay_client::KafkaRelayClient},
    reason::Reason,
};

use super::{front::front, *};
use crate::{
    access::on,
    harness::{Cluster, Pair, refused},
};

fn asks_for_names(config: &mut BrokerConfig) {
    on(config);
    listens(config);
}

pub(super) async fn logged_in(broker: &Broker, user: &str, token: &str) -> Result<Wire, Code> {
    let mut wire = Wire::to(broker).await;
    assert_eq!(
        wire.ask(SaslHandshakeRequest { mechanism: "PLAIN".into() }).await.error_code,
        Code::NONE
    );
    match wire
        .ask(SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0{token}").into() })
        .await
        .error_code
    {
        Code::NONE => Ok(wire),
        code => {
            assert_eq!(wire.answer().await, None, "the connection ends");
            Err(code)
        }
    }
}

pub(super) fn join(group: &str, topic: &str) -> JoinGroupRequest {
    let metadata =
        [&[0, 0, 0, 0, 0, 1, 0, topic.len() as u8], topic.as_bytes(), &[0xff; 4]].concat().into();
    let protocols = vec![Protocol { name: "range".into(), metadata }];
    JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols,
        ..Default::default()
    }
}

/// The requests about topic `t` and group `g` that are not refused for a grant.
async fn allowed(wire: &mut Wire, index: i32) -> String {
    let (name, group_id) = (|| "t".to_owned(), || "g".to_owned());
    let at = |timestamp| {
        let partitions =
            vec![ListOffsetsPartition { partition_index: index, timestamp, ..Default::default() }];
        ListOffsetsRequest {
            topics: vec![ListOffsetsTopic { name: name(), partitions }],
            ..Default::default()
        }
    };
    let cut = vec![DeleteRecordsTopic {
        name: name(),
        partitions: vec![DeleteRecordsPartition { partition_index: index, offset: 0 }],
    }];
    let resource =
        ConfigResource { resource_type: 2, resource_name: name(), configuration_keys: None };
    let altered = ChangedConfigs { resource_type: 2, resource_name: name(), configs: Vec::new() };
    let named = Some(vec![MetadataTopic { name: Some(name()), topic_id: 0 }]);
    let more = vec![MorePartitions { name: name(), count: 2, assignments: None }];
    let codes = [
        (
            "lookup",
            wire.ask(MetadataRequest { topics: named, ..Default::default() }).await.topics[0]
                .error_code,
        ),
        ("ends", wire.ask(at(-1)).await.topics[0].partitions[0].error_code),
        ("id", wire.ask(InitProducerIdRequest::default()).await.error_code),
        ("produce", wire.produce("t", index, plain(&["x"])).await.0),
        ("fetch", wire.fetch("t", index, 0).await.error_code),
        ("time", wire.ask(at(5)).await.topics[0].partitions[0].error_code),
        ("join", wire.ask(join("g", "t")).await.error_code),
        ("commit", wire.commit("g", "t", index, 0).await),
        ("offsets", wire.committed("g", "t", index).await.0),
        (
            "describe",
            wire.ask(DescribeGroupsRequest { groups: vec![group_id()], ..Default::default() })
                .await
                .groups[0]
                .error_code,
        ),
        (
            "configs",
            wire.ask(DescribeConfigsRequest { resources: vec![resource], ..Default::default() })
                .await
                .results[0]
                .error_code,
        ),
        (
            "alter",
            wire.ask(IncrementalAlterConfigsRequest {
                resources: vec![altered],
                validate_only: false,
            })
            .await
            .responses[0]
                .error_code,
        ),
        ("create", wire.create("t", 1, &[]).await),
        (
            "grow",
            wire.ask(CreatePartitionsRequest { topics: more, ..Default::default() }).await.results
                [0]
            .error_code,
        ),
        (
            "cut",
            wire.ask(DeleteRecordsRequest { topics: cut, timeout_ms: 0 }).await.topics[0]
                .partitions[0]
                .error_code,
        ),
        (
            "forget",
            wire.ask(DeleteGroupsRequest { groups_names: vec![group_id()] }).await.results[0]
                .error_code,
        ),
        (
            "delete",
            wire.ask(DeleteTopicsRequest {
                topics: vec![NameOrId { name: Some("u".into()), topic_id: 0 }],
                ..Default::default()
            })
            .await
            .responses[0]
                .error_code,
        ),
    ];
    let refusals = Code::TOPIC_AUTHORIZATION_FAILED..=Code::CLUSTER_AUTHORIZATION_FAILED;
    codes
        .iter()
        .filter(|(_, code)| !refusals.contains(code))
        .map(|(what, _)| *what)
        .collect::<Vec<_>>()
        .join(" ")
}

#[tokio::test]
async fn each_role_may_do_just_its_part_at_the_owner_and_behind_a_front() {
    let pair = Pair::start(|config| {
        on(config);
        front(config);
    })
    .await;
    pair.cluster.client().await.topic("public/default/t", 16).await;
    let index = pair.segment_of_other("public/default/t").await.cast_signed();
    let consumes = "lookup ends fetch time join commit offsets describe configs";
    let manages = "lookup ends id produce fetch time join commit offsets describe configs alter create grow cut forget delete";
    for (user, grant, expected) in [
        ("other", "consume public/elsewhere", ""),
        ("view", "view public", "lookup ends offsets describe configs"),
        ("publish", "publish public/default/t", "lookup ends id produce"),
        ("consume", "consume public/default/t", consumes),
        ("member", "consume public/default/t:g", "lookup ends join commit offsets describe"),
        ("manage", "manage public/default", manages),
    ] {
        let token = pair.cluster.user(user, &[grant]).await;
        for broker in [pair.cluster.broker(), &pair.other] {
            let mut wire = logged_in(broker, user, &token).await.expect("let in");
            assert_eq!(allowed(&mut wire, index).await, expected, "{user}");
            let listed = wire.ask(MetadataRequest::default()).await.topics;
            assert_eq!(
                listed.iter().any(|topic| topic.name.as_deref() == Some("t")),
                !expected.is_empty(),
                "{user}"
            );
        }
    }
    let direct =
        KafkaRelayClient::new(pair.cluster.client().await.channel).call(KafkaCall::default()).await;
    assert_eq!(refused(direct), Reason::PermissionDenied, "not even an admin passes for a broker");
}

#[tokio::test]
async fn a_client_cannot_join_a_group_that_reads_topics_that_it_may_not() {
    let cluster = Cluster::start_with(asks_for_names).await;
    let (ours, theirs) = (
        cluster.user("ours", &["consume public/default/t"]).await,
        cluster.user("theirs", &["consume public/default/u"]).await,
    );
    let mut member = logged_in(cluster.broker(), "ours", &ours).await.expect("let in");
    let member_id = member.ask(join("g", "t")).await.member_id;
    assert_eq!(
        member.ask(JoinGroupRequest { member_id, ..join("g", "t") }).await.error_code,
        Code::NONE
    );
    let mut other = logged_in(cluster.broker(), "theirs", &theirs).await.expect("let in");
    assert_eq!(other.ask(join("g", "u")).await.error_code, Code::GROUP_AUTHORIZATION_FAILED);
    assert_eq!(other.ask(ListGroupsRequest::default()).await.groups, []);
}

#[tokio::test]
async fn a_group_is_closed_to_other_tenants_and_subscriptions_and_one_of_workers_to_all_but_its_namespace()
 {
    let cluster = Cluster::start_with(asks_for_names).await;
    let wire = async |user: &str, grant: &str| {
        let token = cluster.user(user, &[grant]).await;
        logged_in(cluster.broker(), user, &token).await.expect("let in")
    };
    let denied = Code::GROUP_AUTHORIZATION_FAILED;
    let mut foreign = wire("foreign", "consume acme").await;
    assert_eq!(foreign.ask(join("g", "acme/prod/own")).await.error_code, denied);
    let mut small = wire("small", "consume public/default/t:other").await;
    assert_eq!(small.ask(join("g", "no topic")).await.error_code, denied);

    let mut worker = wire("worker", "consume public/default").await;
    let work = JoinGroupRequest { protocol_type: "connect".into(), ..join("g", "") };
    let member_id = worker.ask(work.clone()).await.member_id;
    let joined = worker.ask(JoinGroupRequest { member_id, ..work }).await;
    assert_eq!(joined.error_code, Code::NONE);
    let mut reader = wire("reader", "consume public/default/t").await;
    let leave = LeaveGroupRequest { group_id: "g".into(), ..Default::default() };
    assert_eq!(reader.ask(leave).await.error_code, denied);
}

#[tokio::test]
async fn a_large_request_reserves_no_memory_without_a_grant_for_it() {
    let cluster = Cluster::start_with(asks_for_names).await;
    for (user, grants, bytes) in [("none", &[][..], 1 << 20), ("view", &["view public"], 9 << 20)] {
        let token = cluster.user(user, grants).await;
        let mut wire = logged_in(cluster.broker(), user, &token).await.expect("let in");
        assert_eq!(wire.produce("t", 0, plain(&["a"])).await.0, Code::TOPIC_AUTHORIZATION_FAILED);
        wire.send(&produce("t", 0, vec![0; bytes].into())).await;
        assert_eq!(wire.answer().await, None, "{user}");
    }
}

#[tokio::test]
async fn a_connection_without_valid_credentials_ends() {
    let cluster = Cluster::start_with(asks_for_names).await;
    assert_eq!(
        logged_in(cluster.broker(), "app", "wrong").await.err(),
        Some(Code::SASL_AUTHENTICATION_FAILED)
    );
    let mut nobody = Wire::to(cluster.broker()).await;
    nobody.send(&MetadataRequest::default()).await;
    assert_eq!(nobody.answer().await, None);

    let token = cluster.user("app", &["manage public"]).await;
    let mut wire =
        logged_in(cluster.broker(), "app@public/elsewhere", &token).await.expect("let in");
    assert_eq!(
        wire.create("t", 1, &[]).await,
        Code::POLICY_VIOLATION,
        "its names lie in the namespace that it named"
    );
    let gone = geminga_proto::admin::v1::DeletePrincipalRequest { name: "user:app".into() };
    geminga_proto::admin::v1::access_client::AccessClient::new(cluster.client().await.channel)
        .delete_principal(gone)
        .await
        .expect("deleted");
    assert_eq!(wire.answer().await, None, "it ends without a further request");
}
