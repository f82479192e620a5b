//! The administration of dead letters.

use futures::StreamExt;
use geminga_client::{
    DeadLetterFilter, Message, Reason, Subscription, SubscriptionName,
    admin_v1::ListDeadLettersRequest, topic_name,
};

use super::{Tested, billing, listed, server};

/// More than a page.
const COUNT: usize = 205;

pub(super) async fn dead_letters_are_listed_replayed_and_discarded_over_all_pages() -> Tested {
    let server = server().start().await?;
    let client = server.client();
    let producer = client.producer("orders").build().await?;
    for number in 0..COUNT {
        drop(producer.send(Message::new("v").with_key(number.to_string())).await?);
    }
    producer.close().await?;
    let mut consumer = billing(client, "orders").await?;
    for _ in 0..COUNT {
        drop(consumer.next().await.expect("a message")?.reject("bad"));
    }
    let letters = client.admin().dead_letters_of("orders", "billing")?;
    assert!(listed(&letters, COUNT).await?.iter().all(|letter| letter.reason.contains("bad")));
    assert_eq!(letters.list(3).await?.len(), 3);

    let (admin, orders) = (client.admin(), topic_name("orders")?);
    let name = SubscriptionName::parse("billing")?;
    let described: Subscription = admin.describe_subscription(&orders, &name).await?;
    assert_eq!(admin.list_subscriptions(&orders).await?[0].id, described.id);
    let (topic, subscription) = (orders.to_string(), name.to_string());
    let page = ListDeadLettersRequest { topic, subscription, page_size: 3, ..Default::default() };
    assert_eq!(admin.list_dead_letters(page).await?.letters.len(), 3);

    let no_id =
        DeadLetterFilter { ids: Some(Vec::new()), reason: "bad".into(), ..Default::default() };
    let none = letters.clone().filter(no_id);
    let blank = letters.clone().filter(DeadLetterFilter::default());
    let refusals =
        [none.replay().await, none.discard().await, blank.replay().await, blank.discard().await];
    for refusal in refusals {
        assert_eq!(refusal.expect_err("no condition").reason(), Some(Reason::InvalidRequest));
    }

    let seventh = DeadLetterFilter { key: Some("7".into()), ..Default::default() };
    assert_eq!(letters.clone().filter(seventh).replay().await?, 1);
    let again = consumer.next().await.expect("a message")?;
    assert_eq!(again.key.as_deref(), Some(&b"7"[..]));
    again.accept().await?;
    assert_eq!(letters.discard().await?, COUNT as u64 - 1);
    listed(&letters, 0).await?;
    Ok(consumer.close().await?)
}
