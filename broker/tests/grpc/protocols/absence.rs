//! No request outlives a pause of its broker (O9), and a broker that is cut off sends its clients away (O8).

use geminga_proto::admin::v1::{DescribeClusterRequest, DrainBrokerRequest};

use super::*;
use crate::harness::{STALE_AFTER, eventually, notice_pauses, reason};

pub(super) async fn a_request_that_waited_while_its_broker_was_paused_changes_nothing<
    A: Adapter,
>() {
    notice_pauses();
    let cluster = one_broker::<A>(|config| config.lease_ttl = TIMEOUT).await;
    let publish = async |value| {
        let mut client = admin::<A>(cluster.broker()).await;
        let offset = client.publish(FIRST, value).await;
        (client, offset)
    };
    let (mut client, offset) = publish("before").await;
    assert_eq!(offset, Ok(0));
    // The broker shares this thread, so it finds the request as soon as it runs again.
    std::thread::sleep(STALE_AFTER);
    let late = client.publish(FIRST, "late").await;
    assert!(matches!(late, Err(Refused::Retriable | Refused::Closed)), "{late:?}");
    assert_eq!(publish("after").await.1, Ok(1));
    assert_eq!(metric(&cluster, "absences_total"), 1);
}

pub(super) async fn a_broker_without_the_store_steps_aside_for_another_and_returns<A: Adapter>() {
    let settings = |config: &mut BrokerConfig| configure::<A>(config, |_| {});
    let cluster = Cluster::start_with(settings).await;
    A::prepare(&cluster).await;
    let store = cluster.own_store();
    let (cut, _segments) =
        cluster.broker_behind("cut", &store, |it| settings(&mut it.broker)).await;
    let operator = cluster.client().await;
    eventually("both are known", async || metric(&cluster, "peers_watched") == 2).await;
    let segment = queue_at(&operator, "cut").await;
    let mut client = admin::<A>(&cut).await;
    assert_eq!(client.publish(segment, "before").await, Ok(0));

    store.set_partitioned(true);
    let why = "cut has stepped aside, because it is cut off from the metadata store";
    eventually("the other broker says why", async || {
        let described = operator.admin().describe_cluster(DescribeClusterRequest {}).await;
        described.expect("described").into_inner().advice.iter().any(|line| line.contains(why))
    })
    .await;
    assert!(!*cut.ready().borrow());
    let refused = Client::of(&cut).await.admin().describe_cluster(DescribeClusterRequest {}).await;
    let refused = refused.expect_err("it serves nothing");
    assert!(reason(&refused) == Reason::ShuttingDown && refused.message().contains(why));
    let late = client.publish(segment, "late").await;
    // The segment may end before the connection does.
    let expected = [Refused::Retriable, Refused::Closed, Reason::SegmentFenced.into()];
    assert!(expected.map(Err).contains(&late), "{late:?}");
    for port in
        [cut.kafka_address(), cut.pulsar_address(), cut.amqp_address(), cut.rocketmq_address()]
            .into_iter()
            .flatten()
    {
        tokio::net::TcpStream::connect(port).await.expect_err("its clients try their next address");
    }
    let mut elsewhere = admin::<A>(cluster.broker()).await;
    assert_eq!(retried(async || elsewhere.publish(segment, "during").await).await, 1);

    store.set_partitioned(false);
    eventually("it returns", async || *cut.ready().borrow()).await;
    let again = async || admin::<A>(&cut).await.publish(segment, "after").await;
    assert_eq!(retried(again).await, 2);
}

#[tokio::test]
async fn a_drained_broker_is_ready_while_the_only_other_one_has_stepped_aside() {
    let cluster = Cluster::start().await;
    let (store, operator) = (cluster.own_store(), cluster.client().await);
    let _cut = cluster.broker_behind("cut", &store, |_| {}).await;
    eventually("both are known", async || metric(&cluster, "peers_watched") == 2).await;
    let drain = DrainBrokerRequest { id: "broker-0".into(), ..Default::default() };
    operator.admin().drain_broker(drain).await.expect("asked");
    let is_ready = || *cluster.broker().ready().borrow();
    eventually("it drains", async || !is_ready()).await;
    store.set_partitioned(true);
    eventually("it stands in", async || is_ready()).await;
    store.set_partitioned(false);
    eventually("the other has returned", async || !is_ready()).await;
}
