use std::time::Duration;

use geminga_client::{CancellationToken, Client, Error, Received};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::builder().server(std::env::var("GEMINGA_SERVER")?).build().await?;
    let consumer = client.consumer("jobs", "workers").build().await?;
    let stop = CancellationToken::new();
    let pool = consumer.run(8, stop.clone(), |job: Received| async move {
        println!("started {}", String::from_utf8_lossy(&job.value));
        tokio::time::sleep(Duration::from_secs(1)).await; // the work
        println!("finished {}", String::from_utf8_lossy(&job.value));
        Ok::<(), Error>(())
    });
    let mut sigterm = signal(SignalKind::terminate())?;
    tokio::spawn(async move {
        sigterm.recv().await;
        stop.cancel();
    });
    pool.await?; // it closes the consumer
    Ok(())
}
