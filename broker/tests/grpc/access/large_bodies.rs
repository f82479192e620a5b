//! Large requests, on every path and RPC: none is read for a caller without a grant, and none is decoded beyond its limits (S4).

use std::{convert::Infallible, future::poll_fn, net::SocketAddr, pin::Pin};

use axum::{body::HttpBody, http};
use bytes::Bytes;
use futures::{StreamExt, stream};
use geminga_broker::config::{AMQP_MANAGEMENT, ListenerConfig, REQUEST_BYTES_MAX};
use geminga_proto::{
    FILE_DESCRIPTOR_SET,
    reason::Reason,
    v1::{Batch, PublishRequest, RecordIndex},
};
use prost_reflect::DescriptorPool;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tonic::{Status, client::GrpcService};

use super::{ADMIN_TOKEN, TOPIC, on};
use crate::{
    harness::{Client, Cluster, TIMEOUT, eventually, reason},
    rest,
};

const MESSAGES: &str = "/v1/topics/public/default/t/messages";
/// The paths that are no row of a table. Each API of another product has one handler.
const OTHER_PATHS: [(&str, &str); 8] = [
    ("POST", MESSAGES),
    ("GET", MESSAGES),
    ("POST", "/v1/topics/public/default/t/request"),
    ("POST", "/v1/topics/public/default/t/subscriptions/s/pull"),
    ("POST", "/subjects/s/versions"),
    ("PUT", "/registry/public/default/config"),
    ("PUT", "/admin/v2/tenants/t"),
    ("POST", "/admin/v2/schemas/public/default/t/schema"),
];

/// The bytes of requests beyond each connection's own 64 KiB.
fn reading_bytes(cluster: &Cluster) -> u64 {
    let page = cluster.registry.encode();
    let samples = page.lines().filter(|line| line.contains(r#"kind="reading""#));
    samples.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
}

fn rest_paths() -> Vec<(String, String)> {
    let table = geminga_gateway::markdown(
        &geminga_exchanges::rest_markdown_rows(),
        &geminga_mirror::rest_markdown_rows(),
    );
    let rows = table.lines().skip(2).map(|row| {
        let cells: Vec<&str> = row.split('|').map(|cell| cell.trim_matches([' ', '`'])).collect();
        (cells[1].to_owned(), cells[2].replace(['{', '}'], ""))
    });
    rows.chain(OTHER_PATHS.map(|(method, path)| (method.to_owned(), path.to_owned()))).collect()
}

async fn begin(address: SocketAddr, request: &str, token: &str, framing: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let headers = format!("host: localhost\r\nauthorization: Bearer {token}\r\n{framing}");
    let head = format!("{request} HTTP/1.1\r\ncontent-type: application/json\r\n{headers}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.expect("sent");
    stream
}

async fn status_of(mut stream: TcpStream) -> u16 {
    let mut line = [0; "HTTP/1.1 200".len()];
    timeout(TIMEOUT, stream.read_exact(&mut line)).await.expect("in time").expect("answered");
    String::from_utf8_lossy(&line[9..]).parse().expect("a status")
}

async fn post(cluster: &Cluster, token: &str, path: &str, body: &str) -> (u16, Value) {
    let bearer = format!("Bearer {token}");
    let headers = [("content-type", "application/json"), ("authorization", bearer.as_str())];
    let (status, _, answer) = rest::call(cluster, "POST", path, &headers, body.as_bytes()).await;
    (status, answer)
}

/// Announces a message, and sends none of its bytes.
async fn announce(client: &Client, path: &str, bytes: usize) -> Status {
    let prefix = Bytes::from([&[0][..], &(bytes as u32).to_be_bytes()].concat());
    let frames = stream::iter([Ok::<_, Infallible>(prefix)]).chain(stream::pending());
    let request = http::Request::post(path)
        .version(http::Version::HTTP_2)
        .header("content-type", "application/grpc")
        .body(tonic::body::Body::new(axum::body::Body::from_stream(frames)))
        .expect("a request");
    let mut channel = client.channel.clone();
    poll_fn(|context| GrpcService::<tonic::body::Body>::poll_ready(&mut channel, context))
        .await
        .expect("connected");
    let (parts, mut body) = channel.call(request).await.expect("answered").into_parts();
    let mut headers = parts.headers;
    loop {
        if let Some(status) = Status::from_header_map(&headers) {
            return status;
        }
        let frame = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
        headers = frame.expect("a status").expect("a frame").into_trailers().unwrap_or_default();
    }
}

#[tokio::test]
async fn no_path_and_no_rpc_keeps_a_large_request_of_a_caller_without_a_grant() {
    let cluster = Cluster::start_with(|config| {
        on(config);
        config.set_listener(ListenerConfig::new(AMQP_MANAGEMENT, ([127, 0, 0, 1], 0).into()));
    })
    .await;
    let (broker, token) = (cluster.broker(), cluster.user("nobody", &[]).await);
    let mut requests: Vec<_> = rest_paths()
        .into_iter()
        .map(|(method, path)| (broker.address(), format!("{method} {path}")))
        .collect();
    let management = broker.amqp_management_address().expect("it listens");
    requests.push((management, "PUT /api/queues/%2F/q".to_owned()));
    let body = format!(r#"{{"credentials":[{}{{}}]}}"#, "{},".repeat(REQUEST_BYTES_MAX));
    for (address, request) in requests {
        // Confluent's and RabbitMQ's APIs have their own statuses for a body beyond the limit.
        let (is_registry, is_management) = (
            request.contains(" /subjects") || request.contains(" /registry"),
            address == management,
        );
        let too_large = if is_management { 400 } else { 413 };

        // The server never asks for a body that it would refuse.
        for (bytes, statuses) in [
            (body.len(), [403, too_large]),
            (33 << 20, [if is_registry { 422 } else { too_large }; 2]),
        ] {
            let framing = format!("expect: 100-continue\r\ncontent-length: {bytes}");
            let status = status_of(begin(address, &request, &token, &framing).await).await;
            assert!(statuses.contains(&status), "{request} with {bytes} bytes: {status}");
        }

        let mut stream = begin(address, &request, &token, "transfer-encoding: chunked").await;
        stream.write_all(format!("{:x}\r\n{body}\r\n", body.len()).as_bytes()).await.expect("sent");
        // The broker shares this thread, so it reads those bytes meanwhile.
        post(&cluster, ADMIN_TOKEN, "/v1/policies/check", "").await;
        assert_eq!(reading_bytes(&cluster), 0, "{request}");
        stream.write_all(b"0\r\n\r\n").await.expect("sent");
        let status = status_of(stream).await;
        assert!([403, too_large].contains(&status), "{request} in chunks: {status}");
    }

    let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET).expect("sound");
    let methods = pool.services().flat_map(|service| service.methods().collect::<Vec<_>>());
    let paths = methods
        .map(|method| format!("/{}/{}", method.parent_service().full_name(), method.name()))
        .chain([format!("/{}/SendMessage", geminga_rocketmq::SERVICE_NAME)]);
    let client = cluster.showing(&token).await;
    for path in paths {
        let refused = timeout(TIMEOUT, announce(&client, &path, REQUEST_BYTES_MAX + 1)).await;
        let refused = refused.unwrap_or_else(|_| panic!("{path} waits for the message"));
        assert_eq!(reason(&refused), Reason::PermissionDenied, "{path}");
    }
}

#[tokio::test]
async fn a_large_body_needs_its_action_on_the_topic_in_its_path() {
    let cluster = Cluster::start_with(on).await;
    cluster.client().await.topic(TOPIC, 1).await;
    let message = json!({"value": "x".repeat(REQUEST_BYTES_MAX)}).to_string();
    let writer = cluster.user("writer", &["publish public/default/t"]).await;
    assert_eq!(post(&cluster, &writer, MESSAGES, &message).await.0, 200);

    // It is not even JSON.
    let (other, body) = ("/v1/topics/public/default/u", "x".repeat(REQUEST_BYTES_MAX + 1));
    for path in ["messages", "half-messages", "subscriptions/s/done"] {
        let (status, answer) = post(&cluster, &writer, &format!("{other}/{path}"), &body).await;
        let missing = answer["error"]["details"]["missing_grant"].as_str().unwrap_or_default();
        assert!(status == 403 && missing.contains("public/default/u"), "{path}: {answer}");
    }
    assert_eq!(post(&cluster, &writer, "/v1/users", &body).await.0, 403);
}

#[tokio::test]
async fn json_is_counted_before_it_is_decoded_and_may_be_larger_than_protobuf() {
    let cluster = Cluster::start_with(on).await;
    let many = format!(r#"{{"credentials":[{}{{}}]}}"#, "{},".repeat(REQUEST_BYTES_MAX));
    let (status, answer) = post(&cluster, ADMIN_TOKEN, "/v1/users", &many).await;
    assert_eq!(status, 413, "{answer}");
    assert!(answer["error"]["message"].to_string().contains("JSON values"), "{answer}");
    let indented = format!(r#"{{{}"name":"acme"}}"#, " ".repeat(7 * REQUEST_BYTES_MAX));
    assert_eq!(post(&cluster, ADMIN_TOKEN, "/v1/tenants", &indented).await.0, 200);

    let names = Vec::from_iter((0..10_000).map(|number| format!("{number:0255}")));
    let permissions = json!({
        "principal": "user:app", "namespace": "public/default", "names": names, "validate_only": true,
    });
    let viewer = cluster.user("viewer", &["view public"]).await;
    let (status, answer) =
        post(&cluster, &viewer, "/v1/amqp-permissions", &permissions.to_string()).await;
    assert_eq!(status, 200, "{answer}");
}

#[tokio::test]
async fn a_large_request_and_what_is_decoded_from_it_are_charged_while_the_call_lasts() {
    let cluster = Cluster::start_with(on).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let subscriptions = "/v1/topics/public/default/t/subscriptions";
    let create = json!({"name": "s", "settings": {"type": "SUBSCRIPTION_TYPE_SHARED"}}).to_string();
    assert_eq!(post(&cluster, ADMIN_TOKEN, subscriptions, &create).await.0, 200);

    let bytes = 1 << 20;
    let pull = format!(r#"{{"consumer_name":"c","wait_ms":30000{}}}"#, " ".repeat(bytes));
    let path = format!("{subscriptions}/s/pull");
    tokio::select! {
        answer = post(&cluster, ADMIN_TOKEN, &path, &pull) => panic!("{answer:?}"),
        () = eventually("it is charged", async || reading_bytes(&cluster) > 2 * bytes as u64) => {}
    }
    assert_eq!(post(&cluster, ADMIN_TOKEN, MESSAGES, "{}").await.0, 200);
    eventually("it is released", async || reading_bytes(&cluster) == 0).await;
    tokio::select! {
        status = announce(&client, "/geminga.v1.Schemas/Register", bytes) => panic!("{status:?}"),
        () = eventually("it is charged", async || reading_bytes(&cluster) == bytes as u64) => {}
    }
}

#[tokio::test]
async fn a_publish_that_would_grow_beyond_a_quarter_of_the_memory_is_refused_before_it_is_decoded()
{
    let cluster = Cluster::start_with(|config| config.limits.memory_bytes = 256 << 20).await;
    let client = cluster.client().await;
    client.topic(TOPIC, 1).await;
    let index = RecordIndex { deliver_at_ms: vec![0; 9 << 20], ..RecordIndex::default() };
    let batch = Batch { index: Some(index), ..Batch::default() };
    let request =
        PublishRequest { topic: TOPIC.to_owned(), batch: Some(batch), ..PublishRequest::default() };
    let refused = client.publisher().publish(request).await.expect_err("it is refused");
    assert_eq!(reason(&refused), Reason::MessageTooLarge);
    assert!(refused.message().contains("so many items"), "{refused:?}");
}
