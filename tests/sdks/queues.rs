//! The example of filters, priorities and TTL in docs/clients/queues.md.

use crate::harness::Standalone;

include!("rust/queues.rs");

pub(crate) async fn the_queue_of_the_page_delivers_its_match() -> Result<(), Error> {
    let server = Standalone::start(&[]).await;
    let client = Client::builder().server(&server.address).build().await?;
    let task = Box::pin(first_task_in_europe(&client)).await?.ok_or(Error::Closed)?;
    assert_eq!(task.subject(), Some("task.call.eu"));
    Ok(())
}
