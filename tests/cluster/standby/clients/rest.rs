//! REST, with a connection for each request.

use async_trait::async_trait;
use geminga_client::MessageId;
use serde_json::{Value, json};

use super::{Connection, Failure, HOLD, POLL_MS, SUBSCRIPTION, Target, at};
use crate::standby::regions::{NAMESPACE, http};

const TOPIC: &str = "topics/public/default/rest";

struct Rest {
    target: Target,
    held: Vec<Value>,
}

pub(super) fn connect(target: &Target) -> Box<dyn Connection> {
    Box::new(Rest { target: target.clone(), held: Vec::new() })
}

impl Rest {
    async fn post(&self, path: &str, body: Option<Value>) -> Result<Value, Failure> {
        let headers = format!(
            "content-type: application/json\r\nauthorization: Bearer {}\r\n",
            self.target.token
        );
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let answer =
            http(&self.target.address, &format!("POST /v1/{path}"), &headers, &body).await?;
        let (head, body) = answer.split_once("\r\n\r\n").ok_or("closed")?;
        if !head.starts_with("HTTP/1.1 2") {
            return Err(Failure(format!("{path}: {body}")));
        }
        Ok(serde_json::from_str(body)?)
    }
}

#[async_trait(?Send)]
impl Connection for Rest {
    async fn send(
        &mut self,
        value: &str,
        commits: Option<bool>,
    ) -> Result<Option<MessageId>, Failure> {
        let message = Some(json!({"value": value}));
        let Some(commits) = commits else {
            let sent = self.post(&format!("{TOPIC}/messages"), message).await?;
            return Ok(Some(at(sent["messages"][0]["offset"].as_i64().expect("an offset"))));
        };
        let settings = json!({"timeout_ms": HOLD.as_millis() as u64});
        let begun =
            self.post(&format!("transactions?namespace={NAMESPACE}"), Some(settings)).await?;
        let (txn, end) =
            (begun["txn"].as_str().expect("an id"), if commits { "commit" } else { "abort" });
        self.post(&format!("{TOPIC}/messages?txn={txn}"), message).await?;
        self.post(&format!("transactions/{txn}/{end}"), Some(json!({}))).await?;
        Ok(None)
    }

    async fn receive(&mut self) -> Result<Vec<String>, Failure> {
        let path =
            format!("{TOPIC}/subscriptions/{SUBSCRIPTION}/pull?messages_max=100&wait_ms={POLL_MS}");
        self.held =
            self.post(&path, None).await?["messages"].as_array().cloned().unwrap_or_default();
        Ok(self
            .held
            .iter()
            .map(|message| message["value"].as_str().expect("text").to_owned())
            .collect())
    }

    async fn acknowledge(&mut self) -> Result<(), Failure> {
        let ids = Vec::from_iter(self.held.iter().map(|message| &message["received_id"]));
        let path = format!("{TOPIC}/subscriptions/{SUBSCRIPTION}/done");
        let done = self.post(&path, Some(json!({"accept": ids}))).await?;
        let is_fine = |outcome: &Value| outcome["reason"].as_str().is_none_or(str::is_empty);
        let are_stored = done["outcomes"].as_array().expect("outcomes").iter().all(is_fine);
        if are_stored { Ok(()) } else { Err(Failure(done.to_string())) }
    }
}
