//! The adapter for REST, on one HTTP/1.1 connection that stays open.

use std::{net::SocketAddr, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use geminga_broker::Broker;
use geminga_proto::{policies::TIME_MAX_MS, reason::Reason};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::{Instant, timeout},
};

use super::{Adapter, Message, Refused, Segment, application::*, grpc::unset_with};
use crate::{
    harness::{Cluster, TIMEOUT},
    schemas::NAMESPACE,
};

/// The broker closes a connection that is idle for 30 s. Like a connection pool, the adapter replaces it before that.
const IDLE_MAX: Duration = Duration::from_secs(20);

async fn open(address: SocketAddr) -> Result<BufReader<TcpStream>, Refused> {
    let stream = TcpStream::connect(address).await.map_err(|_| Refused::Closed)?;
    stream.set_nodelay(true).map_err(|_| Refused::Closed)?;
    Ok(BufReader::new(stream))
}

pub(super) struct Rest {
    address: SocketAddr,
    stream: BufReader<TcpStream>,
    idle_since: Option<Instant>,
    /// The header lines of every request.
    headers: String,
}

impl Rest {
    async fn request(&mut self, method: &str, path: &str, body: &str) -> Result<(), Refused> {
        if self.idle_since.take().is_some_and(|since| since.elapsed() > IDLE_MAX) {
            self.stream = open(self.address).await?;
        }
        let (headers, length) = (&self.headers, body.len());
        let request =
            format!("{method} {path} HTTP/1.1\r\n{headers}content-length: {length}\r\n\r\n{body}");
        self.stream.write_all(request.as_bytes()).await.map_err(|_| Refused::Closed)
    }

    async fn response(&mut self) -> Result<Value, Refused> {
        let body = timeout(TIMEOUT, self.body()).await.expect("a response or an end");
        let body: Value = serde_json::from_slice(&body.ok_or(Refused::Closed)?).expect("JSON");
        self.idle_since = Some(Instant::now());
        match body.get("error") {
            None => Ok(body),
            Some(error) => {
                Err(error["reason"].as_str().and_then(Reason::parse).expect("typed").into())
            }
        }
    }

    /// Waits for the first bytes of a response, and leaves the rest unread.
    pub(super) async fn until_response(&mut self) {
        timeout(TIMEOUT, self.stream.fill_buf()).await.expect("in time").expect("open");
    }

    async fn post(&mut self, path: &str, body: Value) -> Result<Value, Refused> {
        self.request("POST", path, &body.to_string()).await?;
        self.response().await
    }

    /// The body of the next response; none if the connection has ended.
    async fn body(&mut self) -> Option<Vec<u8>> {
        let (mut body, mut line) = (Vec::new(), String::new());
        while line != "\r\n" {
            line.clear();
            self.stream.read_line(&mut line).await.ok().filter(|bytes| *bytes > 0)?;
            if let Some(length) = line.strip_prefix("content-length:") {
                body.resize(length.trim().parse().expect("a number"), 0);
            }
        }
        self.stream.read_exact(&mut body).await.ok()?;
        Some(body)
    }
}

fn messages(Segment { topic, number }: Segment) -> String {
    format!("/v1/topics/{topic}/messages?segment={number}")
}

impl Adapter for Rest {
    async fn connect(broker: &Broker, token: Option<&str>) -> Result<Self, Refused> {
        let address = broker.address();
        let mut headers = format!("host: {address}\r\ncontent-type: application/json\r\n");
        headers.extend(token.map(|token| format!("authorization: Bearer {token}\r\n")));
        Ok(Self { address, stream: open(address).await?, idle_since: None, headers })
    }

    async fn create_topic(&mut self, topic: &str) -> Result<(), Refused> {
        self.post("/v1/topics", json!({"name": topic, "segments": 1})).await.map(drop)
    }

    async fn send(&mut self, to: Segment, message: Message<'_>) -> Result<(), Refused> {
        let mut body = json!({"value": message.value});
        if let Some(traceparent) = message.traceparent {
            body["headers"] = json!({"traceparent": traceparent});
        }
        self.request("POST", &messages(to), &body.to_string()).await
    }

    async fn receipt(&mut self) -> Result<u64, Refused> {
        Ok(self.response().await?["messages"][0]["offset"].as_u64().expect("an offset"))
    }

    async fn read(&mut self, from: Segment, offset: u64) -> Result<String, Refused> {
        self.request("GET", &format!("{}&offset={offset}", messages(from)), "").await?;
        Ok(self.response().await?["messages"][0]["value"].as_str().expect("a value").to_owned())
    }
}

/// The key or the value of a message, which is text or base64.
fn field(message: &Value, name: &str) -> Option<String> {
    match message[format!("{name}_base64")].as_str() {
        Some(encoded) => Some(text(&BASE64_STANDARD.decode(encoded).expect("base64"))),
        None => message[name].as_str().map(str::to_owned),
    }
}

impl Application for Rest {
    const DEFAULT_RETENTION_MS: u64 = FOR_EVER;
    const HAS_RETENTION_API: bool = true;

    async fn create_partitioned(
        &mut self,
        _: &Cluster,
        topic: &str,
        partitions: u32,
    ) -> Result<(), Refused> {
        self.post("/v1/topics", json!({"name": topic, "segments": partitions})).await.map(drop)
    }

    async fn write(&mut self, topic: &str, sent: &Sent) -> Result<(), Refused> {
        let (path, mut message) =
            (format!("/v1/topics/{topic}/messages"), json!({"value": sent.value()}));
        if let Some(key) = &sent.key {
            message["key"] = json!(key);
        }
        let Some(commits) = sent.commits else { return self.post(&path, message).await.map(drop) };
        let begun =
            self.post(&format!("/v1/transactions?namespace={NAMESPACE}"), json!({})).await?;
        let (txn, end) =
            (begun["txn"].as_str().expect("an id"), if commits { "commit" } else { "abort" });
        self.post(&format!("{path}?txn={txn}"), message).await?;
        self.post(&format!("/v1/transactions/{txn}/{end}"), json!({})).await.map(drop)
    }

    async fn stall(&mut self, _: &Cluster, on: &Subscription) -> Result<(), Refused> {
        let path = messages(Segment { topic: on.topic, number: 0 });
        for offset in 0..3 {
            self.request("GET", &format!("{path}&offset={offset}"), "").await?;
        }
        Ok(())
    }

    async fn subscribe(&mut self, _: &Cluster, to: &Subscription) -> Result<(), Refused> {
        let settings = json!({"type": "SUBSCRIPTION_TYPE_SHARED"});
        let body =
            json!({"name": to.name, "start": "SUBSCRIPTION_START_EARLIEST", "settings": settings});
        let created = self.post(&format!("/v1/topics/{}/subscriptions", to.topic), body).await;
        unless_it_exists(created.map(drop))
    }

    async fn receive(&mut self, from: &Subscription) -> Result<Vec<Seen>, Refused> {
        let path =
            format!("/v1/topics/{}/subscriptions/{}/pull?wait_ms={POLL_MS}", from.topic, from.name);
        self.request("POST", &path, "").await?;
        let pulled = self.response().await?;
        let seen = |message: &Value| {
            let raw = field(message, "value").unwrap_or_default();
            let value = match message["decoded"]["value"]["text"].as_str() {
                _ if !from.is_typed => raw,
                Some(text) => text.to_owned(),
                None => undecodable("not decoded", &raw),
            };
            let partition = pulled["segment"].as_u64().map(|segment| segment as u32);
            let handle = message["received_id"].as_str().expect("an id").to_owned().into();
            Seen { partition, key: field(message, "key"), value, id: 0, handle }
        };
        Ok(pulled["messages"].as_array().into_iter().flatten().map(seen).collect())
    }

    async fn acknowledge(&mut self, from: &Subscription, seen: &Seen) -> Result<(), Refused> {
        let path = format!("/v1/topics/{}/subscriptions/{}/done", from.topic, from.name);
        self.post(&path, json!({"accept": [text(&seen.handle)]})).await.map(drop)
    }

    async fn retention_ms(&mut self, _: &Cluster, topic: &str) -> Result<u64, Refused> {
        self.request("GET", &format!("/v1/policies?scope={topic}"), "").await?;
        Ok(or_for_ever(self.response().await?["effective"]["retention_ms"].as_u64()))
    }

    async fn set_retention(
        &mut self,
        _: &Cluster,
        scope: &str,
        ms: Option<u64>,
    ) -> Result<(), Refused> {
        let policies = ms.map_or(json!({}), |ms| json!({"retention_ms": ms.min(TIME_MAX_MS)}));
        let body = json!({"scope": scope, "policies": policies, "unset": unset_with(ms)});
        self.request("PATCH", "/v1/policies", &body.to_string()).await?;
        self.response().await.map(drop)
    }
}
