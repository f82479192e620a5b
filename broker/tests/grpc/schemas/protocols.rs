//! One subject, with clients of several protocols.

use geminga_proto::v1::{PulsarSchema, Schema};
use geminga_pulsar::codec::pb::{self, subscribe::Sharing};

use super::{NAMESPACE, avro};
use crate::{
    harness::Cluster,
    pulsar::{
        client::{Wire, consumer},
        listens,
    },
};

#[tokio::test]
async fn a_consumers_schema_is_registered_only_on_a_topic_without_messages() {
    let cluster = Cluster::start_with(listens).await;
    let (client, mut wire) = (cluster.client().await, Wire::to(cluster.broker()).await);
    client.producer("public/default/used").await.publish(1, "x").await;
    for (id, topic, is_free) in [(0, "used", true), (1, "new", false)] {
        let schema = Some(pb::Schema { kind: 1, ..Default::default() });
        let request = pb::Subscribe { schema, ..consumer(id, topic, Sharing::Shared) };
        wire.subscribe(&request, 1).await.expect("subscribed");
        let added = client.register(NAMESPACE, &format!("{topic}-value"), avro("\"int\"")).await;
        assert_eq!(added.is_ok(), is_free, "{topic}");
    }
}

#[tokio::test]
async fn a_later_version_from_pulsar_leaves_the_subject_backward_compatible() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let pulsar = Some(PulsarSchema { r#type: 4, data: "\"long\"".into(), ..Default::default() });
    for schema in [avro("\"int\""), Schema { pulsar, ..Schema::default() }, avro("\"double\"")] {
        client.register(NAMESPACE, "t-value", schema).await.expect("registered");
    }
}
