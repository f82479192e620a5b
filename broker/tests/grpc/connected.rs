//! The list of connected clients: grants, pages, rates and bad input. `protocols/clients.rs` has what each protocol must do.

use std::time::Duration;

use geminga_proto::{
    admin::v1::{
        ConnectedClient, CreateNamespaceRequest, CreateTenantRequest, DisconnectClientRequest,
        ListClientsRequest,
    },
    reason::Reason,
    v1::{OpenConsume, Route},
};

use crate::{
    access::on,
    console::console,
    harness::{Client, Cluster, Pair, eventually, open_consume, reason, refused},
    types::TOPIC,
};

pub(crate) async fn listed(client: &Client, request: ListClientsRequest) -> Vec<ConnectedClient> {
    console(client).list_clients(request).await.expect("listed").into_inner().clients
}

pub(crate) async fn disconnect(client: &Client, id: &str) -> Result<bool, Reason> {
    let done = console(client).disconnect_client(DisconnectClientRequest { id: id.into() }).await;
    done.map(|done| done.into_inner().disconnected).map_err(|status| reason(&status))
}

fn of_topic() -> ListClientsRequest {
    ListClientsRequest { topic: TOPIC.into(), ..ListClientsRequest::default() }
}

#[tokio::test]
async fn a_tenant_s_admin_sees_and_ends_only_that_tenant_s_clients() {
    let cluster = Cluster::start_with(on).await;
    let admin = cluster.client().await;
    admin.admin().create_tenant(CreateTenantRequest { name: "b".into() }).await.expect("created");
    let namespace = CreateNamespaceRequest { name: "b/n".into(), ..Default::default() };
    admin.admin().create_namespace(namespace).await.expect("created");
    admin.topic(TOPIC, 1).await;
    admin.topic("b/n/t", 1).await;
    let boss = cluster.showing(&cluster.user("boss", &["admin b"]).await).await;
    let viewer = cluster.showing(&cluster.user("viewer", &["view public"]).await).await;
    let app = cluster.client().await;
    let mut consumer = app.consumer(TOPIC, "s").await;

    let id = listed(&viewer, of_topic()).await.remove(0).id;
    assert_eq!(disconnect(&viewer, &id).await, Err(Reason::PermissionDenied));
    assert_eq!(listed(&boss, ListClientsRequest::default()).await, []);
    assert_eq!(disconnect(&boss, &id).await, Ok(false));

    let _producer = app.producer("b/n/t").await;
    let seen = listed(&boss, ListClientsRequest::default()).await.remove(0);
    assert_eq!((&seen.id, seen.activity_count, &*seen.activities[0].topic), (&id, 1, "b/n/t"));
    assert_eq!(disconnect(&boss, &id).await, Err(Reason::PermissionDenied));
    consumer.round_trip().await;
    assert_eq!(disconnect(&admin, &id).await, Ok(true));
    while let Ok(Some(_)) = consumer.reply().await {}
}

#[tokio::test]
async fn pages_have_the_clients_of_all_brokers_and_no_broker() {
    let pair = Pair::start(|_| {}).await;
    let clients = [pair.cluster.client().await, Client::of(&pair.other).await];
    clients[0].topic(TOPIC, 1).await;
    let mut consumers = Vec::new();
    for (client, name) in clients.iter().zip(["a", "b"]) {
        let open = OpenConsume { route: Route::Relay.into(), ..open_consume(TOPIC, name) };
        consumers.push(client.open_consumer(open).await.expect("opened"));
    }
    let all = async || listed(&clients[1], ListClientsRequest::default()).await;
    eventually("only these two are listed", async || all().await.len() == 2).await;
    let mut page_token = String::new();
    for broker in ["broker-0", "broker-1"] {
        let request = ListClientsRequest { page_size: 1, page_token, ..of_topic() };
        let page = console(&clients[1]).list_clients(request).await.expect("listed").into_inner();
        assert_eq!((page.total, page.clients.len(), &*page.clients[0].broker), (2, 1, broker));
        page_token = page.next_page_token;
    }
    assert_eq!(page_token, "");
    drop(consumers);
    eventually("closed streams go", async || listed(&clients[0], of_topic()).await.is_empty())
        .await;
}

#[tokio::test]
async fn a_producer_has_a_rate_and_bad_requests_are_refused() {
    let cluster =
        Cluster::start_with(|config| config.sample_interval = Duration::from_millis(100)).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let producer = tokio::sync::Mutex::new(client.producer(TOPIC).await);
    eventually("it has a rate", async || {
        producer.lock().await.publish(1, "x").await;
        listed(&client, of_topic()).await[0].published_messages_per_s > 0.0
    })
    .await;
    for request in [
        ListClientsRequest { page_size: 201, ..of_topic() },
        ListClientsRequest { page_token: "x.y".into(), ..of_topic() },
        ListClientsRequest { order: 9, ..of_topic() },
    ] {
        assert_eq!(refused(console(&client).list_clients(request).await), Reason::InvalidRequest);
    }
    assert_eq!(disconnect(&client, "").await, Err(Reason::InvalidRequest));
}
