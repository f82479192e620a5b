//! A stream does not outlive its right, and goes on where its next token is good.

use std::time::Duration;

use futures::StreamExt;
use geminga_client::{Error, Message, Start};
use geminga_proto::{
    access::TokenHash,
    admin::v1::UpdatePrincipalRequest,
    reason::Reason,
    v1::{OpenPublish, WatchRequest, publish_reply::Reply},
};
use geminga_runtime::secret::Secret;
use tokio::time::timeout;

use super::{TOPIC, grant, name, on};
use crate::harness::{Cluster, TIMEOUT, eventually, reason, refused};

async fn started() -> Cluster {
    let cluster = Cluster::start_with(on).await;
    cluster.client().await.topic(TOPIC, 1).await;
    cluster
}

#[tokio::test]
async fn every_way_to_take_a_right_ends_every_kind_of_stream_and_no_other_s() {
    let cluster = started().await;
    let admin = cluster.admin().await;
    let mut other = cluster
        .showing(&cluster.user("other", &["publish public"]).await)
        .await
        .producer(TOPIC)
        .await;
    for way in ["grant", "token", "disabled", "void", "deleted"] {
        let (token, user) =
            (cluster.user(way, &["manage public"]).await, name(&format!("user:{way}")));
        let client = cluster.showing(&token).await;
        let (mut producer, mut consumer) =
            (client.producer(TOPIC).await, client.consumer(TOPIC, way).await);
        let watch = client
            .discovery()
            .watch(WatchRequest {
                topic: TOPIC.into(),
                create_if_missing: false,
                ..Default::default()
            })
            .await;
        let mut watch = watch.expect("opened").into_inner();
        watch.message().await.expect("the layout");
        match way {
            "grant" => cluster.revoke("user:grant manage public").await,
            "token" => {
                assert!(admin.revoke_token(&user, &TokenHash::of(&token)).await.expect("done"))
            }
            "deleted" => assert!(admin.delete_principal(&user).await.expect("done")),
            _ => {
                let (name, disabled) = (user.to_string(), Some(way == "disabled"));
                admin
                    .update_principal(UpdatePrincipalRequest {
                        name,
                        disabled,
                        void_tokens: way == "void",
                        add_token_hashes: Vec::new(),
                    })
                    .await
                    .expect("done");
            }
        }
        eventually("they end though the client reads nothing", async || {
            cluster.broker().held().streams == 1
        })
        .await;
        assert_eq!(
            [
                refused(producer.raw.reply().await),
                refused(consumer.reply().await),
                refused(watch.message().await)
            ],
            [Reason::AccessEnded; 3],
            "{way}"
        );
        eventually("its consumer is gone", async || {
            cluster.subscription(TOPIC, way).await.cursors[0].consumer.is_none()
        })
        .await;
    }
    other.publish(1, "x").await;
}

#[tokio::test]
async fn a_stream_must_reconnect_before_its_token_expires_and_is_ended_if_it_reuses_it() {
    let cluster = started().await;
    cluster.grant("user:a publish public").await;
    let made =
        cluster.admin().await.create_token(&name("user:a"), Some(Duration::from_secs(6))).await;
    let client = cluster.showing(&made.expect("made").token).await;
    assert!(matches!(client.producer(TOPIC).await.raw.reply().await, Ok(Some(Reply::GoAway(_)))));
    let last = loop {
        match client.producer(TOPIC).await.raw.reply().await {
            Ok(Some(Reply::GoAway(_))) => {}
            last => break last,
        }
    };
    assert_eq!(refused(last), Reason::AccessEnded);
    assert_eq!(
        refused(client.open_producer(OpenPublish::default()).await),
        Reason::Unauthenticated
    );
}

#[tokio::test]
async fn the_sdk_goes_on_with_a_renewed_token_and_names_the_grant_that_it_has_lost() {
    let (cluster, directory) = (started().await, tempfile::tempdir().expect("made"));
    let (file, old) = (
        directory.path().join("token"),
        cluster.user("a", &["publish public", "consume public"]).await,
    );
    Secret::new(&old).save(&file).expect("written");
    let client = cluster.sdk().token_file(&file).build().await.expect("a client");
    let producer = client.producer(TOPIC).build().await.expect("opened");
    let mut consumer =
        client.consumer(TOPIC, "s").start(Start::Earliest).build().await.expect("opened");
    let send = async || producer.send(Message::new("x")).await?.await;
    send().await.expect("stored");
    let held = consumer.next().await.expect("one").expect("delivered");
    Secret::new(cluster.user("a", &[]).await).save(&file).expect("written");
    cluster.admin().await.revoke_token(&name("user:a"), &TokenHash::of(&old)).await.expect("done");
    eventually("both streams were ended", async || {
        cluster.registry.encode().contains(r#"reason="ACCESS_ENDED"} 2"#)
    })
    .await;
    send().await.expect("stored");
    held.accept().await.expect("it is still held");
    assert_eq!(consumer.next().await.expect("one").expect("delivered").id.offset, 1);

    cluster.revoke("user:a consume public").await;
    let error = timeout(TIMEOUT, consumer.next())
        .await
        .expect("in time")
        .expect("one")
        .expect_err("refused");
    assert_eq!(
        error.missing_permission(),
        Some(grant("user:a consume public/default/t:s")),
        "{error}"
    );
    // A batch sent before the end may be stored, and must not be reported as refused.
    cluster.cut_bookies_off(true);
    let pending = producer.send(Message::new("in doubt")).await.expect("taken");
    eventually("it is on its way", async || cluster.broker().held().publish_bytes > 0).await;
    cluster.revoke("user:a publish public").await;
    let error = timeout(TIMEOUT, pending).await.expect("in time").expect_err("no receipt");
    assert!(matches!(error, Error::Indeterminate(_)), "{error:?}");
    assert_eq!(
        send().await.expect_err("refused").missing_permission(),
        Some(grant("user:a publish public/default/t"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_held_beyond_its_token_only_with_a_new_one() {
    let (cluster, directory) = (started().await, tempfile::tempdir().expect("made"));
    let (file, lasting) =
        (directory.path().join("token"), cluster.user("a", &["publish public"]).await);
    let admin = cluster.admin().await;
    let brief = async |seconds: u64| {
        let made = admin.create_token(&name("user:a"), Some(Duration::from_secs(seconds))).await;
        made.expect("made").token
    };
    let begin = async |builder: geminga_client::ClientBuilder| {
        let client = builder.build().await.expect("a client");
        let producer = client.producer(TOPIC).build().await.expect("opened");
        let transaction = client.transaction().timeout(Duration::from_secs(600));
        let mut transaction = transaction.begin().await.expect("begun");
        drop(transaction.send(&producer, Message::new("x")).await.expect("taken"));
        transaction.flush().await.expect("stored");
        transaction
    };
    // Without a new token, the second transaction would end before the first.
    let (longer, shorter) = (brief(7).await, brief(5).await);
    Secret::new(&shorter).save(&file).expect("written");
    let _expired = begin(cluster.sdk().token(longer)).await;
    let renewed = begin(cluster.sdk().token_file(&file)).await;
    eventually("the token has expired", async || {
        cluster
            .showing(&shorter)
            .await
            .open_producer(OpenPublish { topic: TOPIC.into(), ..Default::default() })
            .await
            .is_err()
    })
    .await;
    Secret::new(&lasting).save(&file).expect("written");
    let reader = cluster.client().await;
    assert!(reader.until_stable(TOPIC, 0, 1).await.is_empty());
    renewed.commit().await.expect("it is still open");
    assert_eq!(reader.until_stable(TOPIC, 0, 2).await, [1]);
}

#[tokio::test]
async fn a_tenant_that_takes_all_streams_and_connections_that_it_gets_leaves_some_to_the_next() {
    for (streams_max, connections_max, full) in
        [(27, 100, Reason::TooManyStreams), (100, 54, Reason::Busy)]
    {
        let cluster = Cluster::start_with(|config| {
            on(config);
            (config.limits.streams_max, config.limits.connections_max) =
                (streams_max, connections_max);
        })
        .await;
        let (admin, quiet) =
            (cluster.admin().await, geminga_client::topic_name("quiet/a/t").expect("a name"));
        admin.create_tenant(quiet.namespace().tenant()).await.expect("made");
        admin.create_namespace(quiet.namespace(), Some(true)).await.expect("made");
        let mut flood = Vec::new();
        let refusal = loop {
            match cluster
                .client()
                .await
                .open_producer(OpenPublish { topic: TOPIC.into(), ..OpenPublish::default() })
                .await
            {
                Ok(producer) => flood.push(producer),
                Err(status) => break reason(&status),
            }
        };
        assert!(refusal == full && flood.len() > 20, "{refusal:?} after {}", flood.len());
        cluster.client().await.producer("quiet/a/t").await.publish(1, "x").await;
    }
}
