use futures::StreamExt;
use geminga_client::{Client, Error, Message, Start};

async fn bill_sale(client: &Client) -> Result<(), Error> {
    client.producer("sales").build().await?.send(Message::new("tea")).await?.await?;
    let mut sales = client.consumer("sales", "billing").start(Start::Earliest).build().await?;
    let bills = client.producer("bills").build().await?;
    let sale = sales.next().await.ok_or(Error::Closed)??;
    let txn = client.transaction().begin().await?; // dropping it aborts
    txn.accept(&sale);
    let bill = format!("bill for {}", String::from_utf8_lossy(&sale.value));
    txn.send(&bills, Message::new(bill)).await?;
    txn.commit().await?;
    sales.close().await
}
