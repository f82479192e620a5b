//! Routes between exchanges whose authors have lost their grants.

use super::*;

pub(super) async fn user(cluster: &Cluster, name: &str, grants: &[&str]) -> VirtualHost {
    let token = Secret::new(cluster.user(name, grants).await);
    log_in(cluster.broker(), ClientCredentials::Token(token)).await.expect("opened")
}

/// The exchange `pay` fills the queue `ledger`. Returns their owner, and a user that may publish there and manage `shop*`.
async fn owner_and_shop(cluster: &Cluster) -> (VirtualHost, VirtualHost) {
    let owner = user(cluster, "owner", &["manage public/default"]).await;
    let pay = ExchangeDeclaration { kind: "fanout".into(), ..direct("pay") };
    owner.declare_exchange(pay).await.expect("declared");
    owner.declare_queue(durable("ledger", &[])).await.expect("declared");
    owner.bind(binding("pay", "ledger", "")).await.expect("bound");
    let grants = ["manage public/default/shop*", "publish public/default/amqp/pay"];
    (owner, user(cluster, "shop", &grants).await)
}

const TO_PAY: &str = "user:shop publish public/default/amqp/pay";

fn with_alternate() -> ExchangeDeclaration {
    let arguments = Table(vec![("alternate-exchange".to_owned(), FieldValue::text("pay"))]);
    ExchangeDeclaration { arguments, ..direct("shop") }
}

async fn reply_to(host: &VirtualHost, routing_key: &str) -> u16 {
    code(host.check_publish(&message("shop", routing_key, "")).await)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alternate_exchange_ends_with_its_declarers_grant_until_another_user_takes_it_over() {
    let cluster = Cluster::start_with(on).await;
    let (owner, shop) = owner_and_shop(&cluster).await;
    let guest = user(&cluster, "guest", &["publish public/default/shop"]).await;
    shop.declare_exchange(with_alternate()).await.expect("declared");
    shop.declare_queue(durable("shop.orders", &[])).await.expect("declared");
    shop.bind(binding("shop", "shop.orders", "bound")).await.expect("bound");
    assert_eq!(publish(&guest, "shop", "other").await, RoutingOutcome::Stored);

    cluster.revoke(TO_PAY).await;
    for host in [&shop, &guest] {
        host.declare_exchange(with_alternate()).await.expect("it changes nothing");
        assert_eq!(code(host.publish(&message("shop", "other", ""), true).await), 403);
        assert_eq!(reply_to(host, "bound").await, 200);
    }
    assert_eq!(reply_to(&owner, "other").await, 200, "it may publish to both");

    owner.declare_exchange(with_alternate()).await.expect("taken over");
    assert_eq!(publish(&guest, "shop", "other").await, RoutingOutcome::Stored);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_wait_at_an_alternate_exchange_that_has_ended() {
    let cluster = Cluster::start_with(on).await;
    let (owner, shop) = owner_and_shop(&cluster).await;
    shop.declare_exchange(with_alternate()).await.expect("declared");
    let expiring = [
        ("x-message-ttl", FieldValue::U8(0)),
        ("x-dead-letter-exchange", FieldValue::text("shop")),
    ];
    shop.declare_queue(durable("shop.orders", &expiring)).await.expect("declared");
    cluster.revoke(TO_PAY).await;
    let refusals = || cluster.metric("geminga_broker_auth_refusals_total");
    let before = refusals();
    assert_eq!(publish(&shop, "", "shop.orders").await, RoutingOutcome::Stored);
    eventually("the letter is refused", async || refusals() > before).await;

    owner.declare_exchange(with_alternate()).await.expect("taken over");
    assert_eq!(bodies(&receive(cluster.broker(), &owner, "ledger", 1).await), ["body"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_due_message_waits_at_an_alternate_exchange_that_has_ended_and_holds_up_no_other() {
    let cluster = Cluster::start_with(on).await;
    let (owner, shop) = owner_and_shop(&cluster).await;
    let mut later = ExchangeDeclaration { kind: "x-delayed-message".into(), ..with_alternate() };
    later.arguments.set("x-delayed-type", FieldValue::text("direct"));
    shop.declare_exchange(later.clone()).await.expect("declared");
    owner.bind(binding("shop", "ledger", "bound")).await.expect("bound");
    cluster.revoke(TO_PAY).await;
    for key in ["other", "bound"] {
        let sent = super::delays::delayed(message("shop", key, key), 1);
        assert_eq!(
            owner.publish(&sent, true).await.expect("accepted").await,
            RoutingOutcome::Stored
        );
    }
    assert_eq!(bodies(&receive(cluster.broker(), &owner, "ledger", 1).await), ["bound"]);

    owner.declare_exchange(later).await.expect("taken over");
    assert_eq!(bodies(&receive(cluster.broker(), &owner, "ledger", 1).await), ["other"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_binding_to_an_exchange_ends_with_its_authors_grant_only_for_that_author() {
    let cluster = Cluster::start_with(on).await;
    let (_owner, shop) = owner_and_shop(&cluster).await;
    let guest = user(&cluster, "guest", &["publish public/default/shop"]).await;
    shop.declare_exchange(direct("shop")).await.expect("declared");
    let to_pay = Binding { to_exchange: true, ..binding("shop", "pay", "k") };
    shop.bind(to_pay).await.expect("bound");
    assert_eq!(publish(&shop, "shop", "k").await, RoutingOutcome::Stored);
    cluster.revoke(TO_PAY).await;
    assert_eq!((reply_to(&shop, "k").await, reply_to(&shop, "other").await), (403, 200));
    assert_eq!(publish(&guest, "shop", "k").await, RoutingOutcome::Stored);
}
