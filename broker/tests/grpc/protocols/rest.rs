//! The adapter for REST, on one HTTP/1.1 connection that stays open.

use geminga_broker::Broker;
use geminga_proto::reason::Reason;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::timeout,
};

use super::{Adapter, Message, Refused, Segment};
use crate::harness::TIMEOUT;

pub(super) struct Rest {
    stream: BufReader<TcpStream>,
    /// The header lines of every request.
    headers: String,
}

impl Rest {
    async fn request(&mut self, method: &str, path: &str, body: &str) -> Result<(), Refused> {
        let (headers, length) = (&self.headers, body.len());
        let request =
            format!("{method} {path} HTTP/1.1\r\n{headers}content-length: {length}\r\n\r\n{body}");
        self.stream.write_all(request.as_bytes()).await.map_err(|_| Refused::Closed)
    }

    async fn response(&mut self) -> Result<Value, Refused> {
        let body = timeout(TIMEOUT, self.body()).await.expect("a response or an end");
        let body: Value = serde_json::from_slice(&body.ok_or(Refused::Closed)?).expect("JSON");
        match body.get("error") {
            None => Ok(body),
            Some(error) => {
                Err(error["reason"].as_str().and_then(Reason::parse).expect("typed").into())
            }
        }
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
        let stream = TcpStream::connect(broker.address()).await.map_err(|_| Refused::Closed)?;
        stream.set_nodelay(true).map_err(|_| Refused::Closed)?;
        let mut headers =
            format!("host: {}\r\ncontent-type: application/json\r\n", broker.address());
        headers.extend(token.map(|token| format!("authorization: Bearer {token}\r\n")));
        Ok(Self { stream: BufReader::new(stream), headers })
    }

    async fn create_topic(&mut self, topic: &str) -> Result<(), Refused> {
        let body = json!({"name": topic, "segments": 1});
        self.request("POST", "/v1/topics", &body.to_string()).await?;
        self.response().await.map(drop)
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
