//! The names of virtual hosts, and their deletion. `tests/amqp/test_access.py` compares them with RabbitMQ's.

use geminga_proto::{
    admin::v1::{CreateNamespaceRequest, DescribeClusterRequest},
    names::NamespaceName,
};
use serde_json::json;

use super::{management::run, *};
use crate::{
    access::{ADMIN_TOKEN, on},
    newer::{kill_and_hold_level, remove_older_broker},
};

pub(super) fn with_management(config: &mut BrokerConfig) {
    listens(config);
    management::listens(config);
}

fn at(host: &'static str) -> Login {
    Login { host, ..Login::plain(ADMIN_TOKEN) }
}

/// Whether the virtual host has the queue `q`.
async fn has_queue(cluster: &Cluster, host: &'static str) -> Answer<bool> {
    Ok(Wire::connect(cluster.broker(), at(host)).await?.counts(1, "q").await.is_ok())
}

async fn create_namespace(cluster: &Cluster, name: &str) {
    let request = CreateNamespaceRequest { name: name.into(), ..Default::default() };
    cluster.client().await.admin().create_namespace(request).await.expect("created");
}

#[tokio::test]
async fn a_spelling_leads_to_its_namespace_until_it_becomes_a_virtual_host_and_never_afterwards() {
    let cluster = &Cluster::start_with(with_management).await;
    Wire::to(cluster.broker()).await.ok(1, &queue("q")).await;
    for host in ["default", "/default", "public/default"] {
        assert_eq!(has_queue(cluster, host).await, Ok(true), "{host}");
    }
    let steps = [
        (404, "DELETE vhosts/default", ""),
        (404, "DELETE vhosts/public%2Fdefault", ""),
        (201, "PUT vhosts/default", ""),
        (200, "GET vhosts?columns=name", ""),
    ];
    assert_eq!(run(cluster, &[], &steps).await, json!([{"name": "/"}, {"name": "default"}]));
    assert_eq!(has_queue(cluster, "default").await, Ok(false));
    run(cluster, &[], &[(204, "DELETE vhosts/default", "")]).await;
    assert_eq!(has_queue(cluster, "default").await, Err(530));
    for host in ["/", "public/default"] {
        assert_eq!(has_queue(cluster, host).await, Ok(true), "{host}");
    }
}

#[tokio::test]
async fn a_namespace_that_an_earlier_import_left_without_a_name_takes_the_first() {
    let cluster = &Cluster::start_with(with_management).await;
    create_namespace(cluster, "public/prod").await;
    Wire::connect(cluster.broker(), at("/prod")).await.expect("open").ok(1, &queue("q")).await;
    run(cluster, &[], &[(204, "PUT vhosts/%2Fprod", ""), (201, "PUT vhosts/prod", "")]).await;
    assert_eq!(has_queue(cluster, "/prod").await, Ok(true));
    assert_eq!(has_queue(cluster, "prod").await, Ok(false));
}

#[tokio::test]
async fn a_namespace_from_before_the_upgrade_keeps_all_its_spellings_and_a_later_one_has_one() {
    let mut cluster = Cluster::start_with(with_management).await;
    kill_and_hold_level(&mut cluster, 17).await;
    cluster.start_broker(|settings| with_management(&mut settings.broker)).await;
    let cluster = &cluster;
    run(cluster, &[], &[(201, "PUT vhosts/%2Fold", ""), (204, "PUT vhosts/old", "")]).await;
    Wire::connect(cluster.broker(), at("old")).await.expect("open").ok(1, &queue("q")).await;
    remove_older_broker(cluster).await;
    eventually("the level rises", async || {
        let mut admin = cluster.client().await.admin();
        let status = admin.describe_cluster(DescribeClusterRequest {}).await.expect("status");
        status.into_inner().feature_level >= 18
    })
    .await;

    let steps = [
        (204, "PUT vhosts/%2Fold", ""),
        (204, "PUT vhosts/old", ""),
        (201, "PUT vhosts/%2Fnew", ""),
        (201, "PUT vhosts/new", ""),
        (200, "GET vhosts/old", ""),
    ];
    assert_eq!(run(cluster, &[], &steps).await["shares_spellings"], true);
    assert!(run(cluster, &[], &[(200, "GET vhosts/new", "")]).await["shares_spellings"].is_null());
    Wire::connect(cluster.broker(), at("new")).await.expect("open").ok(1, &queue("q")).await;
    for (host, has_it) in [("old", true), ("/old", true), ("new", true), ("/new", false)] {
        assert_eq!(has_queue(cluster, host).await, Ok(has_it), "{host}");
    }
}

#[tokio::test]
async fn a_tenant_cannot_take_the_name_of_another_tenants_namespace() {
    let cluster = &Cluster::start_with(|config| {
        with_management(config);
        on(config);
    })
    .await;
    let (admin, theirs) =
        (cluster.admin().await, NamespaceName::parse("acme/prod").expect("a name"));
    admin.create_tenant(theirs.tenant()).await.expect("created");
    admin.create_namespace(&theirs, None).await.expect("created");
    Wire::connect(cluster.broker(), at("acme/prod")).await.expect("open").ok(1, &queue("q")).await;
    let token = format!("Bearer {}", cluster.user("other", &["admin public"]).await);
    let steps = [(201, "PUT vhosts/acme%2Fprod", ""), (404, "GET queues/acme%2Fprod/q", "")];
    run(cluster, &[("authorization", &token)], &steps).await;
    assert_eq!(has_queue(cluster, "acme/prod").await, Ok(true));
}

#[tokio::test]
async fn a_deletion_closes_the_connections_of_its_virtual_host_on_every_broker() {
    let pair = Pair::start(with_management).await;
    run(&pair.cluster, &[], &[(201, "PUT vhosts/a%20b", "")]).await;
    let mut wires = Vec::new();
    for broker in [pair.cluster.broker(), &pair.other] {
        let mut wire = Wire::connect(broker, at("a b")).await.expect("open");
        wire.ok(1, &queue("q")).await;
        wires.push(wire);
    }
    let mut bystander = Wire::to(&pair.other).await;
    run(&pair.cluster, &[], &[(204, "DELETE vhosts/a%20b", ""), (201, "PUT vhosts/a%20b", "")])
        .await;
    for wire in &mut wires {
        assert_eq!(wire.closed(0).await, 320);
    }
    bystander.ok(1, &queue("q")).await;
}

#[tokio::test]
async fn what_an_older_broker_would_misread_waits_for_the_upgrade() {
    let mut cluster = Cluster::start_with(with_management).await;
    kill_and_hold_level(&mut cluster, 17).await;
    cluster.start_broker(|settings| with_management(&mut settings.broker)).await;
    let steps = [
        (400, "PUT vhosts/default", ""),
        (400, "PUT vhosts/a%20b", ""),
        (201, "PUT vhosts/%2Fprod", ""),
        (400, "PUT users/boss", r#"{"tags":"administrator"}"#),
        (201, "PUT users/shop", r#"{"tags":"management"}"#),
        (400, "PUT permissions/%2F/shop", r#"{"configure":"^[a-z]+$","write":"","read":""}"#),
        (201, "PUT permissions/%2F/shop", r#"{"configure":"^shop","write":"","read":""}"#),
        (400, "PUT topic-permissions/%2F/shop", r#"{"exchange":"x","write":"","read":""}"#),
        (204, "DELETE permissions/%2F/shop", ""),
    ];
    run(&cluster, &[], &steps).await;
}

#[tokio::test]
async fn another_spelling_shows_a_virtual_host_but_deletes_no_messages_of_another_name() {
    let cluster = &Cluster::start_with(with_management).await;
    run(cluster, &[], &[(201, "PUT vhosts/%2Fnamed", "")]).await;
    create_namespace(cluster, "public/unnamed").await;
    for host in ["/named", "/unnamed"] {
        let mut wire = Wire::connect(cluster.broker(), at(host)).await.expect("open");
        wire.ok(1, &queue("q")).await;
        wire.ok(1, &ConfirmSelect::default()).await;
        wire.publish(1, "q", &["m"]).await;
        assert_eq!(wire.confirmed(1, 1).await, Ok(true));
    }
    let steps = [
        (200, "GET vhosts/default", ""),
        (200, "GET vhosts/named", ""),
        (400, "DELETE vhosts/named", ""),
        (204, "DELETE vhosts/%2Fnamed", ""),
        (204, "DELETE vhosts/%2Funnamed", ""),
    ];
    run(cluster, &[], &steps).await;
}
