//! REST/JSON and CloudEvents, over plain HTTP/1.1 on the port of gRPC.

use geminga_proto::v1::{Batch, Codec, PublishRequest, Record, RecordBatch};
use prost::Message;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::harness::{Cluster, Settings, batch};

const MESSAGES: &str = "/v1/topics/public/default/orders/messages";
const SUB: &str = "/v1/topics/public/default/orders/subscriptions/work";

/// One request as curl would send it: status, headers as they came, body.
pub(crate) async fn call(
    cluster: &Cluster,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> (u16, String, Value) {
    call_at(cluster.broker().address(), method, path, headers, body).await
}

pub(crate) async fn call_at(
    address: std::net::SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> (u16, String, Value) {
    let mut request = format!(
        "{method} {path} HTTP/1.1\r\nConnection: close\r\nContent-Length: {}\r\n",
        body.len()
    );
    if headers.iter().all(|(name, _)| *name != "host") {
        request += &format!("host: {address}\r\n");
    }
    for (name, value) in headers {
        request += &format!("{name}: {value}\r\n");
    }
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    stream.write_all(format!("{request}\r\n").as_bytes()).await.expect("sent");
    stream.write_all(body).await.expect("sent");
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.expect("answered");
    let answer = String::from_utf8(answer).expect("text");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    (status, head.to_ascii_lowercase(), serde_json::from_str(body).unwrap_or(Value::Null))
}

async fn get(cluster: &Cluster, path: &str) -> (u16, Value) {
    let (status, _, body) = call(cluster, "GET", path, &[], b"").await;
    (status, body)
}

pub(crate) async fn post(cluster: &Cluster, path: &str, body: Value) -> (u16, Value) {
    let headers = [("content-type", "application/json")];
    let (status, _, body) =
        call(cluster, "POST", path, &headers, body.to_string().as_bytes()).await;
    (status, body)
}

async fn shared_subscription(cluster: &Cluster) {
    let topic = json!({"name": "public/default/orders", "segments": 2});
    assert_eq!(post(cluster, "/v1/topics", topic).await.0, 200);
    let settings = json!({"type": "SUBSCRIPTION_TYPE_SHARED"});
    let create =
        json!({"name": "work", "start": "SUBSCRIPTION_START_EARLIEST", "settings": settings});
    let path = "/v1/topics/public/default/orders/subscriptions";
    let (status, body) = post(cluster, path, create).await;
    assert_eq!(status, 200, "{body}");
}

#[tokio::test]
async fn a_topic_lives_by_curl_alone() {
    let cluster = Cluster::start().await;
    shared_subscription(&cluster).await;
    let (status, topic) = get(&cluster, "/v1/topics/public/default/orders").await;
    assert_eq!((status, topic["segments"].as_array().map(Vec::len)), (200, Some(2)), "{topic}");
    let two = json!({"messages": [
        {"key": "a", "value": "first", "headers": {"n": "1"}},
        {"key": "a", "value": {"n": 2}},
    ]});
    let (status, stored) = post(&cluster, MESSAGES, two).await;
    assert_eq!(status, 200, "{stored}");
    let segment = stored["messages"][0]["segment"].clone();
    assert_eq!(
        stored["messages"][1],
        json!({
            "segment": segment, "offset": 1, "duplicate": false, "level": "DURABILITY_LEVEL_QUORUM"
        })
    );
    let pull =
        json!({"consumer_name": "curl", "messages_max": 10, "wait_ms": 5_000, "segment": segment});
    let (status, pulled) = post(&cluster, &format!("{SUB}/pull"), pull).await;
    assert_eq!(status, 200, "{pulled}");
    let messages = pulled["messages"].as_array().expect("a list");
    let values: Vec<&str> = messages.iter().filter_map(|m| m["value"].as_str()).collect();
    assert_eq!(values, ["first", r#"{"n":2}"#]);
    assert_eq!((&messages[0]["headers"]["n"], &messages[0]["attempt"]), (&json!("1"), &json!(1)));
    let accept = json!({"ranges": [{"first": 0, "last": 1}], "handle": messages[0]["handle"]});
    let settle = json!({"segment": segment, "settle": {"accept": accept}});
    let (status, settled) = post(&cluster, &format!("{SUB}/settle"), settle).await;
    assert_eq!((status, &settled["settled"]["mark_delete_next"]), (200, &json!(2)), "{settled}");
    let (status, deleted, _) = call(&cluster, "DELETE", SUB, &[], b"").await;
    assert_eq!(status, 200, "{deleted}");
}

#[tokio::test]
async fn a_repeated_call_with_a_sequence_stores_once() {
    let cluster = Cluster::start().await;
    shared_subscription(&cluster).await;
    let path = format!("{MESSAGES}?producer_name=cron&sequence=1&key=k");
    for duplicate in [false, true] {
        let (status, _, stored) =
            call(&cluster, "POST", &path, &[("content-type", "text/plain")], b"once").await;
        assert_eq!(
            (status, &stored["messages"][0]["duplicate"]),
            (200, &json!(duplicate)),
            "{stored}"
        );
    }
}

#[tokio::test]
async fn cloud_events_come_back_as_a_batch_that_can_be_settled_and_sent_again() {
    let cluster = Cluster::start().await;
    shared_subscription(&cluster).await;
    let event = json!({
        "specversion": "1.0", "id": "7", "source": "/shop", "type": "order.made", "count": 5,
        "partitionkey": "k", "datacontenttype": "application/json", "data": {"n": 1},
    });
    let as_batch = [("content-type", "application/cloudevents-batch+json")];
    let body = json!([event]).to_string();
    let (status, _, stored) = call(&cluster, "POST", MESSAGES, &as_batch, body.as_bytes()).await;
    assert_eq!(status, 200, "{stored}");
    let segment = stored["messages"][0]["segment"].as_u64().expect("a number");
    let as_events = [("accept", "application/cloudevents-batch+json")];
    let peek =
        format!("{MESSAGES}?segment={segment}&at=SUBSCRIPTION_START_EARLIEST&messages_max=10");
    let (status, head, peeked) = call(&cluster, "GET", &peek, &as_events, b"").await;
    assert_eq!((status, peeked), (200, json!([event])));
    assert!(head.contains("content-type: application/cloudevents-batch+json"), "{head}");
    assert!(head.contains("geminga-next-offset: 1"), "{head}");
    let pull = format!("{SUB}/pull?wait_ms=5000");
    let (status, _, pulled) = call(&cluster, "POST", &pull, &as_events, b"").await;
    assert_eq!((status, &pulled[0]["count"]), (200, &json!(5)), "{pulled}");
    let offset = &pulled[0]["gemingaoffset"];
    let range = json!({"first": offset, "last": offset});
    let accept = json!({"ranges": [range], "handle": pulled[0]["gemingahandle"]});
    let settle = json!({"segment": pulled[0]["gemingasegment"], "settle": {"accept": accept}});
    let (status, settled) = post(&cluster, &format!("{SUB}/settle"), settle).await;
    assert_eq!((status, &settled["settled"]["mark_delete_next"]), (200, &json!(1)), "{settled}");
    let again = pulled.to_string();
    let (status, _, stored) = call(&cluster, "POST", MESSAGES, &as_batch, again.as_bytes()).await;
    assert_eq!(status, 200, "{stored}");
    let (_, _, peeked) = call(&cluster, "GET", &peek, &as_events, b"").await;
    assert_eq!(peeked, json!([event, event]), "what the pull added is gone");
}

#[tokio::test]
async fn a_batch_that_cannot_be_decoded_is_pulled_with_its_neighbours_and_rejected() {
    let cluster = Cluster::start().await;
    shared_subscription(&cluster).await;
    let client = cluster.client().await;
    let records = vec![Record { value: Some("good".into()), ..Record::default() }];
    let good = || batch(0, 1, RecordBatch { records: records.clone() }.encode_to_vec());
    // A valid zstd frame without a batch. The broker does not decompress it, so it is stored.
    let frame = &b"\x28\xb5\x2f\xfd\x20\x0f\x79\0\0no record batch"[..];
    let codec = Codec::Zstd.into();
    let bad = Batch { codec, uncompressed_size: 15, payload: frame.into(), ..batch(0, 1, "") };
    for batch in [good(), bad, good()] {
        let topic = "public/default/orders".to_owned();
        let (segment, batch) = (Some(0), Some(batch));
        let request = PublishRequest { topic, segment, batch, ..PublishRequest::default() };
        client.publisher().publish(request).await.expect("stored as it is");
    }
    let pull = json!({"segment": 0, "wait_ms": 5_000});
    let (status, pulled) = post(&cluster, &format!("{SUB}/pull"), pull).await;
    assert_eq!(status, 200, "{pulled}");
    let messages = pulled["messages"].as_array().expect("a list");
    let values: Vec<_> = messages.iter().map(|message| message["value"].as_str()).collect();
    assert_eq!(values, [Some("good"), None, Some("good")], "{pulled}");
    assert_eq!(messages[1]["value_base64"], "KLUv/SAPeQAAbm8gcmVjb3JkIGJhdGNo");
    let range = json!({"first": 1, "last": 1});
    let reject =
        json!({"ranges": [range], "handle": messages[1]["handle"], "reason": "no message"});
    let settle = json!({"segment": 0, "settle": {"reject": reject}});
    let (status, settled) = post(&cluster, &format!("{SUB}/settle"), settle).await;
    assert_eq!(status, 200, "{settled}");
}

#[tokio::test]
async fn a_page_reaches_neither_json_nor_grpc_under_a_name_that_the_broker_does_not_have() {
    let cluster = Cluster::start_as(|settings: &mut Settings| {
        settings.broker.http_hosts = vec!["messages.example.org".to_owned()];
    })
    .await;
    shared_subscription(&cluster).await;
    let status = async |method: &str, path: &str, headers: &[(&str, &str)]| {
        call(&cluster, method, path, headers, b"").await.0
    };
    for (host, expected) in [("evil.example:25100", 403), ("messages.example.org", 200)] {
        let origin = format!("http://{host}");
        assert_eq!(
            status("POST", MESSAGES, &[("host", host), ("origin", &origin)]).await,
            expected
        );
        let page = [("host", host), ("accept-language", "en")];
        assert_eq!(status("GET", "/v1/topics/public/default/orders", &page).await, expected);
        assert_eq!(status("POST", MESSAGES, &[("host", host)]).await, 200, "a program: {host}");
    }
    // A script may post any bytes to any path, also bytes that a gRPC service would take for a request.
    let create = "/geminga.admin.v1.Admin/CreateTopic";
    let name = b"public/default/foreign";
    let frame = [&[0, 0, 0, 0, name.len() as u8 + 2, 0x0a, name.len() as u8], &name[..]].concat();
    for kind in ["text/plain", "application/grpc"] {
        let sent = call(&cluster, "POST", create, &[("content-type", kind)], &frame).await;
        assert_eq!(sent.0, 415, "{kind}: {}", sent.2);
    }
    assert_eq!(get(&cluster, "/v1/topics/public/default/foreign").await.0, 404);
    let route = "/apache.rocketmq.v2.MessagingService/QueryRoute";
    for kind in ["text/plain", "application/grpc"] {
        call(&cluster, "POST", route, &[("content-type", kind)], &[0; 5]).await;
    }
    assert_eq!(cluster.metric("geminga_broker_rocketmq_requests_total{call=\"query_route\"}"), 0);
}

#[tokio::test]
async fn json_values_and_null_are_kept_and_a_record_that_was_read_can_be_published() {
    let cluster = Cluster::start().await;
    shared_subscription(&cluster).await;
    let value = r#"{"wei":123456789012345678901234567890, "price":19.90,"b":1,"a":2}"#;
    let more = r#"[{"name":"h","value":"2"},{"name":"h","value_base64":"/w=="}]"#;
    let body = format!(
        r#"{{"messages":[
            {{"key_base64":"AP8=","value":{value},"headers":{{"h":"1"}},"more_headers":{more},"event_time_ms":7}},
            {{"key_base64":"AP8=","value":null}},
            {{"key_base64":"AP8=","value":""}}]}}"#
    );
    let json_body = [("content-type", "application/json")];
    let (status, _, stored) = call(&cluster, "POST", MESSAGES, &json_body, body.as_bytes()).await;
    assert_eq!(status, 200, "{stored}");
    let segment = &stored["messages"][0]["segment"];
    let peek =
        format!("{MESSAGES}?segment={segment}&at=SUBSCRIPTION_START_EARLIEST&messages_max=9");
    let (_, peeked) = get(&cluster, &peek).await;
    let messages = peeked["messages"].as_array().expect("a list").clone();
    let values: Vec<_> = messages.iter().map(|message| message["value"].clone()).collect();
    assert_eq!(values, [json!(value), Value::Null, json!("")]);
    let (status, stored) = post(&cluster, MESSAGES, json!({"messages": messages})).await;
    assert_eq!(status, 200, "{stored}");
    let (_, peeked) = get(&cluster, &peek).await;
    let said = |message: &Value| {
        let names = ["key", "key_base64", "value", "headers", "more_headers", "event_time_ms"];
        names.map(|name| message.get(name).cloned())
    };
    let all: Vec<_> = peeked["messages"].as_array().expect("a list").iter().map(said).collect();
    assert_eq!((all.len(), &all[..3]), (6, &all[3..]));
    assert_eq!(all[0][4], Some(serde_json::from_str(more).expect("JSON")));
}

#[tokio::test]
async fn bad_requests_say_what_to_do_next() {
    let cluster = Cluster::start_as(|settings: &mut Settings| {
        settings.broker.limits.reading_bytes_max = 64 << 20;
    })
    .await;
    shared_subscription(&cluster).await;
    let error = async |method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]| {
        let (status, _, answer) = call(&cluster, method, path, headers, body).await;
        (status, answer["error"]["reason"].as_str().unwrap_or_default().to_owned())
    };
    let json_body = [("content-type", "application/json")];
    let foreign = [("origin", "https://example.org")];
    let large = vec![b'x'; 8 << 20];
    for (method, path, headers, body, status, reason) in [
        ("GET", "/v1/topics/public/default/none", &[][..], &b""[..], 404, "TOPIC_NOT_FOUND"),
        ("GET", "/v1/topics/public/default/no%20name", &[], b"", 400, "INVALID_NAME"),
        ("GET", "/v1/topics/public/default/a%2Fb", &[], b"", 400, "INVALID_REQUEST"),
        ("POST", "/v1/topics", &json_body, b"{", 400, "INVALID_REQUEST"),
        ("POST", "/v1/topics", &json_body, b"{\"nam\":1}", 400, "INVALID_REQUEST"),
        ("POST", MESSAGES, &json_body, b"{\"messages\":[]}", 400, "INVALID_REQUEST"),
        (
            "POST",
            MESSAGES,
            &[("content-type", "application/cloudevents+json")],
            b"{}",
            400,
            "INVALID_REQUEST",
        ),
        ("POST", MESSAGES, &foreign, b"x", 403, "PERMISSION_DENIED"),
        ("POST", MESSAGES, &[], &large[..(5 << 20) + 1], 400, "MESSAGE_TOO_LARGE"),
        ("GET", "/v1/nothing", &[], b"", 404, "INVALID_REQUEST"),
        ("PUT", "/v1/topics", &[], b"", 405, "INVALID_REQUEST"),
        ("GET", "/v1/ledgers?size=1", &[], b"", 400, "INVALID_REQUEST"),
    ] {
        assert_eq!(
            error(method, path, headers, body).await,
            (status, reason.to_owned()),
            "{method} {path}"
        );
    }
}

#[tokio::test]
async fn a_client_that_sends_all_of_an_oversized_body_can_read_the_refusal() {
    let (cluster, body) = (Cluster::start().await, vec![b'x'; 33 << 20]);
    let (status, _, answer) = call(&cluster, "POST", MESSAGES, &[], &body).await;
    assert_eq!((status, answer["error"]["reason"].as_str()), (413, Some("MESSAGE_TOO_LARGE")));
}

/// A chunked publish whose body the server has begun to read.
struct Chunked(TcpStream);

impl Chunked {
    async fn begin(cluster: &Cluster) -> Self {
        let mut stream = TcpStream::connect(cluster.broker().address()).await.expect("it listens");
        let headers = "host: localhost\r\nexpect: 100-continue\r\ntransfer-encoding: chunked";
        let head = format!("POST {MESSAGES} HTTP/1.1\r\n{headers}\r\n\r\n");
        stream.write_all(head.as_bytes()).await.expect("sent");
        let mut chunked = Self(stream);
        chunked.expect("HTTP/1.1 100 Continue\r\n\r\n").await;
        chunked
    }

    async fn send(&mut self, bytes: usize) {
        let chunk = format!("{bytes:x}\r\n{}\r\n", "x".repeat(bytes));
        self.0.write_all(chunk.as_bytes()).await.expect("sent");
    }

    async fn expect(&mut self, text: &str) {
        let mut answer = vec![0; text.len()];
        self.0.read_exact(&mut answer).await.expect("answered");
        assert_eq!(String::from_utf8_lossy(&answer), text);
    }

    async fn finish(mut self, bytes: usize) {
        self.send(bytes).await;
        self.send(0).await;
        self.expect("HTTP/1.1 200").await;
    }
}

#[tokio::test]
async fn half_read_bodies_beyond_the_budget_block_neither_each_other_nor_a_small_one() {
    let cluster = Cluster::start_with(|config| config.limits.reading_bytes_max = 80_000).await;
    shared_subscription(&cluster).await;
    let mut large = Vec::new();
    for _ in 0..3 {
        let mut body = Chunked::begin(&cluster).await;
        body.send(70_000).await;
        large.push(body);
    }
    Chunked::begin(&cluster).await.finish(100).await;
    futures::future::join_all(large.into_iter().map(|body| body.finish(70_000))).await;
}

#[tokio::test]
async fn the_documentation_lists_every_path() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/rest-paths.md");
    let page = std::fs::read_to_string(path).expect("docs/reference/rest-paths.md is there");
    let (begin, end) = ("<!-- paths: made from the code -->\n", "<!-- end of paths -->");
    let (head, rest) = page.split_once(begin).expect("the marked section");
    let (_, tail) = rest.split_once(end).expect("its end");
    let table = geminga_gateway::markdown(
        &geminga_exchanges::rest_markdown_rows(),
        &geminga_mirror::rest_markdown_rows(),
    );
    let wanted = format!("{head}{begin}{table}{end}{tail}");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, &wanted).expect("written");
    } else {
        assert!(
            page == wanted,
            "run: UPDATE_DOCS=1 cargo test --workspace --test grpc documentation"
        );
    }
}

#[tokio::test]
async fn a_publish_whose_client_has_hung_up_is_neither_stored_nor_confirmed() {
    let cluster = Cluster::start().await;
    shared_subscription(&cluster).await;
    let (address, path) = (cluster.broker().address(), format!("{MESSAGES}?key=k"));
    let request =
        format!("POST {path} HTTP/1.1\r\nhost: {address}\r\ncontent-length: 4\r\n\r\nlate\n");
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    assert_eq!(get(&cluster, SUB).await.0, 200, "it has accepted the earlier connection too");
    // The broker shares this thread, so it finds the request and the end together.
    stream.write_all(request.as_bytes()).await.expect("sent");
    stream.shutdown().await.expect("closed");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("answered");
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
    let (_, _, stored) = call(&cluster, "POST", &path, &[], b"next").await;
    assert_eq!(stored["messages"][0]["offset"], 0, "{stored}");
}
