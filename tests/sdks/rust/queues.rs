use std::time::Duration;

use futures::StreamExt;
use geminga_client::{
    Client, Error, QueueSettings, Record, Start, SubscriptionSettings, SubscriptionType,
};

async fn first_task_in_europe(client: &Client) -> Result<Option<Record>, Error> {
    let producer = client.producer("tasks").build().await?;
    let elsewhere = Record::new("elsewhere").with_subject("task.mail.us");
    let urgent = Record::new("urgent").with_subject("task.call.eu").with_priority(9);
    for task in [elsewhere, urgent.with_ttl(Duration::from_secs(600))] {
        producer.send_record(task).await?.await?;
    }
    let r#type = SubscriptionType::Shared.into();
    let settings = SubscriptionSettings { r#type, ..Default::default() };
    let queue = QueueSettings {
        filter: "subject MATCHES 'task.*.eu'".into(),
        priority_max: 9,
        ..Default::default()
    };
    let builder = client.consumer("tasks", "eu").start(Start::Earliest);
    let mut consumer = builder.settings(settings).queue(queue).build().await?;
    let Some(task) = consumer.next().await.transpose()? else { return Ok(None) };
    task.accept().await?;
    consumer.close().await?;
    Ok(Some(task.record().clone()))
}
