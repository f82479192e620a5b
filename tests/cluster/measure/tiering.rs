//! Offload, and reading one segment from its start: from bookies, from object storage, and by plain GETs of the same objects.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::StreamExt;
use geminga_client::{Message, Start, topic_name};
use geminga_harness::{self as harness, Cluster, ClusterSpec, S3, eventually};
use rand::{Rng, SeedableRng, rngs::SmallRng};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    time::{Instant, sleep},
};

use crate::number;

#[tokio::test(flavor = "multi_thread")]
async fn local_store() {
    measure(None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn distant_store() {
    measure(Some(Duration::from_millis(number("LATENCY_MS", 30)))).await;
}

async fn measure(latency: Option<Duration>) {
    let count = number("COUNT", 500_000);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (mut s3, gets) = (S3::start(directory.path()).await, Arc::new(AtomicU64::new(0)));
    if let Some(latency) = latency {
        s3.client_port = delay_gets(s3.client_port, latency, Arc::clone(&gets)).await;
    }
    let spec = ClusterSpec {
        brokers: 1,
        settings: vec![
            ("tier-url", "s3://geminga/cold".to_owned()),
            ("ledger-roll-bytes", (64 << 20).to_string()),
        ],
        environment: s3.environment(),
        ..ClusterSpec::default()
    };
    let mut cluster = Cluster::start(spec).await;
    let keep = ["--retention-ms", "86400000", "--retention-bytes", "1000000000000"];
    cluster.cli(&[&["policy", "set"], &keep[..]].concat()).await;
    let client = harness::client(&cluster).await;
    client.admin().create_topic(&topic_name("cold").expect("a name"), 1).await.expect("created");
    let producer = client.producer("cold").build().await.expect("opened");
    // Objects are compressed, so only incompressible values give honest measurements.
    let (mut noise, mut last) = (SmallRng::seed_from_u64(7), None);
    for _ in 0..count {
        let mut value = vec![0; 1024];
        noise.fill_bytes(&mut value);
        last = Some(producer.send(Message::new(value)).await.expect("taken"));
    }
    last.expect("one at least").await.expect("stored");
    let megabytes = (count * 1024) as f64 / 1e6;

    restart_broker(&mut cluster).await; // nothing in its cache
    let from_bookies = read_all(&cluster, "from-bookies", count).await;
    let begun = Instant::now();
    cluster.cli(&["tier", "offload", "cold", "--roll"]).await;
    let offload = begun.elapsed().as_secs_f64();
    cluster.cli(&["policy", "set", "--delete-lag-ms", "0", "--offload-after-ms", "0"]).await;
    eventually("bookies hold none of it", async || {
        let tier = cluster.cli(&["tier", "status", "cold"]).await;
        let only = tier[0]["object_only"].as_u64()?;
        // The restart has closed every ledger with messages. An empty open one is never offloaded.
        (only > 0 && tier[0]["bytes_bookies"].as_u64()? == 0).then_some(())
    })
    .await;
    restart_broker(&mut cluster).await;
    gets.store(0, Ordering::Relaxed);
    let from_objects = read_all(&cluster, "from-objects", count).await;
    let gets = gets.load(Ordering::Relaxed);
    let (bytes, get) = s3.get_all().await;
    let rate = |seconds: f64| megabytes / seconds;
    println!(
        "{count} messages of 1 KiB, {megabytes:.0} MB; {:.0} MB in objects",
        bytes as f64 / 1e6
    );
    println!("offload: {offload:.2} s, {:.0} MB/s", rate(offload));
    println!("catch-up read from bookies: {:.0} MB/s", rate(from_bookies));
    println!("catch-up read from objects: {:.0} MB/s", rate(from_objects));
    println!(
        "plain GETs of the same objects, 16 of 8 MiB at a time: {:.0} MB/s; the catch-up read has {:.2}x their rate",
        bytes as f64 / 1e6 / get,
        get / from_objects
    );
    if latency.is_some() {
        println!("GETs of the catch-up read: {:.2} per MiB", gets as f64 / (bytes >> 20) as f64);
    }
}

pub(crate) async fn restart_broker(cluster: &mut Cluster) {
    cluster.terminate("broker-0").await;
    cluster.start_member("broker-0");
    cluster.ready("broker-0").await;
}

/// Seconds until a new subscription has received this many messages of `cold`.
async fn read_all(cluster: &Cluster, subscription: &str, count: u64) -> f64 {
    let client = harness::client(cluster).await;
    let begun = Instant::now();
    let mut consumer = client
        .consumer("cold", subscription)
        .start(Start::Earliest)
        .window(100_000, 64 << 20)
        .build()
        .await
        .expect("opened");
    for n in 0..count {
        let message = consumer.next().await.expect("goes on").expect("delivered");
        if n % 1_000 == 999 || n + 1 == count {
            let _confirmed_later = message.accept_up_to();
        }
    }
    let seconds = begun.elapsed().as_secs_f64();
    consumer.close().await.expect("settled");
    seconds
}

/// Starts a proxy to a local port that counts and delays each GET. Returns its port.
async fn delay_gets(to: u16, latency: Duration, gets: Arc<AtomicU64>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("bound").port();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, to, latency, Arc::clone(&gets)));
        }
    });
    port
}

async fn relay(
    client: TcpStream,
    to: u16,
    latency: Duration,
    gets: Arc<AtomicU64>,
) -> std::io::Result<()> {
    const BUFFER_BYTES: usize = 256 << 10;
    let server = TcpStream::connect(("127.0.0.1", to)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut requests, mut to_client) = client.into_split();
    let (answers, mut to_server) = server.into_split();
    let mut answers = BufReader::with_capacity(BUFFER_BYTES, answers);
    tokio::spawn(async move { tokio::io::copy_buf(&mut answers, &mut to_client).await });
    let mut buffer = vec![0_u8; BUFFER_BYTES];
    loop {
        let count = requests.read(&mut buffer).await?;
        if count == 0 {
            return Ok(());
        }
        if buffer[..count].starts_with(b"GET /") {
            gets.fetch_add(1, Ordering::Relaxed);
            sleep(latency).await;
        }
        to_server.write_all(&buffer[..count]).await?;
    }
}
