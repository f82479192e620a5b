//! The listeners of a release whose broker really runs. Names are verified, not resolved: every connection goes to loopback.

use std::io;

use geminga_runtime::tls::{ClientFiles, ClientTls, Trust};
use k8s_openapi::api::core::v1::Service;
use kube::{ResourceExt, api::ListParams};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{certificates::published, harness::eventually, secure::Release};

/// Metadata, version 1, of no topic: length, kind, version, number of the request, no client id, count of topics.
const METADATA: [u8; 18] = [0, 0, 0, 14, 0, 3, 0, 1, 0, 0, 0, 7, 255, 255, 0, 0, 0, 0];

/// Pulsar's Connect: frame size, command size, type 2, and its fields client version `t` and protocol version 21.
const CONNECT: [u8; 17] = [0, 0, 0, 13, 0, 0, 0, 9, 8, 2, 18, 5, 10, 1, b't', 32, 21];

/// Sends a request as a client that believes it has reached this host.
async fn send(
    release: &Release,
    (host, port): (&str, u16),
    request: &[u8],
) -> io::Result<impl AsyncRead + Unpin + use<>> {
    let trust = Trust::Pem(published(&release.kubernetes, "demo").await);
    let tls = ClientTls::new(ClientFiles { trust, identity: None }).expect("a sound CA");
    let stream = TcpStream::connect(("127.0.0.1", port)).await?;
    let mut stream = tls.connect(stream, host, None).await?;
    stream.write_all(request).await?;
    stream.flush().await?;
    Ok(stream)
}

/// Whether Pulsar's listener answers Connect with Connected, whose type is 3.
async fn connects(release: &Release, host: &str) -> io::Result<bool> {
    let mut head = [0; 10];
    send(release, (host, release.pulsar), &CONNECT).await?.read_exact(&mut head).await?;
    Ok(head.ends_with(&[8, 3]))
}

/// Whether AMQP's listener answers the protocol header with connection.start: class 10, method 10.
async fn starts(release: &Release, host: &str) -> io::Result<bool> {
    let mut head = [0; 11];
    send(release, (host, release.amqp), b"AMQP\0\0\x09\x01").await?.read_exact(&mut head).await?;
    Ok(head.ends_with(&[0, 10, 0, 10]))
}

/// The answer to a RocketMQ client's request for a route.
async fn route(release: &Release, host: &str) -> io::Result<String> {
    let header = br#"{"code":105,"language":"JAVA","version":475,"opaque":1,"flag":0,"extFields":{"topic":"TBW102"}}"#;
    let length = header.len() as u32;
    let frame = [&(length + 4).to_be_bytes()[..], &length.to_be_bytes()[..], &header[..]].concat();
    let mut stream = send(release, (host, release.rocketmq), &frame).await?;
    let mut answer = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut answer).await?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

/// The first broker that is advertised to a Kafka client.
async fn reported(release: &Release, host: &str) -> io::Result<(String, u32)> {
    let mut stream = send(release, (host, release.kafka), &METADATA).await?;
    // Length, number of the request, count of brokers, id of the first.
    stream.read_exact(&mut [0; 16]).await?;
    let mut name = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut name).await?;
    Ok((String::from_utf8_lossy(&name).into_owned(), stream.read_u32().await?))
}

async fn has_services(release: &Release, expected: &[&str]) {
    let of_brokers = ListParams::default().labels("app.kubernetes.io/component=broker");
    eventually(&format!("the Services are {expected:?}"), async || {
        let found = release.kubernetes.api::<Service>().list(&of_brokers).await.ok()?;
        found.iter().map(ResourceExt::name_any).eq(expected.iter().copied()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_verify_every_advertised_name_and_the_services_follow_the_values() {
    const TLS: &str = "tls.internal=require,tls.hosts={127.0.0.1}";
    const BOOTSTRAP: &str = "demo-kafka.messaging.svc";
    let mut release = Release::new().await;
    let front = ",kafka.addressing=front,kafka.advertise=kafka.example:443";
    for (more, host, port, services) in [
        (
            "",
            "127-0-0-1.demo-broker-pods.messaging.svc",
            9092,
            &["demo-broker", "demo-broker-pods", "demo-kafka"][..],
        ),
        (front, "kafka.example", 443, &["demo-broker", "demo-broker-pods", "demo-kafka"]),
    ] {
        release.set(&format!("{TLS},kafka.enabled=true{more}")).await;
        release.roll().await;
        for reached in [BOOTSTRAP, host] {
            assert_eq!(reported(&release, reached).await.expect(reached), (host.to_owned(), port));
        }
        assert!(reported(&release, "other.messaging.svc").await.is_err(), "names are verified");
        has_services(&release, services).await;
    }
    release.start_bookies().await;
    release.kubernetes.settles("GemingaCluster", "demo", "True", "AsSpecified").await;

    let pulsar = "listeners.pulsar.enabled=true,listeners.pulsar.advertise=pulsar.example:443";
    release.set(&format!("{TLS},{pulsar},listeners.amqp.enabled=true")).await;
    release.roll().await;
    assert!(reported(&release, "demo-broker.messaging.svc").await.is_err(), "nothing listens");
    for reached in ["demo-pulsar.messaging.svc", "pulsar.example"] {
        assert!(connects(&release, reached).await.expect(reached));
    }
    assert!(connects(&release, "other.messaging.svc").await.is_err(), "names are verified");
    assert!(starts(&release, "demo-amqp.messaging.svc").await.expect("the name is certified"));
    has_services(&release, &["demo-amqp", "demo-broker", "demo-broker-pods", "demo-pulsar"]).await;

    release.set(&format!("{TLS},listeners.rocketmq.enabled=true")).await;
    release.roll().await;
    let answer = route(&release, "demo-rocketmq.messaging.svc").await.expect("a certified name");
    assert!(answer.contains("demo-rocketmq.messaging.svc:9876"), "{answer}");
    has_services(&release, &["demo-broker", "demo-broker-pods", "demo-rocketmq"]).await;
}
