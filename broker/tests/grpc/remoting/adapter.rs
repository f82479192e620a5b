//! The adapter for the suite in `protocols/`: an asynchronous producer, and a push consumer that has all queues.

use std::collections::VecDeque;

use geminga_broker::{Broker, BrokerConfig};
use geminga_proto::{key_hash::key_hash, reason::Reason};
use geminga_rocketmq::remoting::{Code, Command, Response, code};
use serde_json::{Value, json};

use super::{
    NEW_JAVA, Remote, listening,
    pull::{Got, decode},
    send::{COMMIT, ROLLBACK, end},
};
use crate::{
    harness::Cluster,
    protocols::{Adapter, Message, Refused, Segment, application::*},
};

/// Bits of a pull's `sysFlag`.
const SUSPENDS: i32 = 2;
const HAS_FILTER: i32 = 4;

pub(crate) struct RocketMq {
    remote: Remote,
    id: String,
    unanswered: VecDeque<i32>,
    group: String,
    /// The consumer's next offset, by queue.
    positions: Vec<u64>,
}

/// `a/b/t` is `a|b%t`.
fn named(topic: &str) -> String {
    topic.replacen('/', "|", 1).replace('/', "%")
}

/// A group is in the namespace of its topic.
fn beside(topic: &str, group: &str) -> String {
    named(&format!("{}{group}", topic.trim_end_matches(|letter| letter != '/')))
}

fn about(code: i32, Segment { topic, number }: Segment, group: &str) -> Command {
    let request = Command::new(code).with("topic", named(topic)).with("queueId", number);
    request.with("consumerGroup", beside(topic, group))
}

fn pull(from: Segment, group: &str, offset: u64, flags: i32) -> Command {
    let request = about(code::PULL_MESSAGE, from, group).with("queueOffset", offset);
    request.with("maxMsgNums", 32).with("sysFlag", flags).with("suspendTimeoutMillis", POLL_MS)
}

pub(crate) fn send(topic: &str, queue: u32, properties: &[(&str, Option<&str>)]) -> Command {
    let pair = |&(name, text): &(&str, Option<&str>)| Some(format!("{name}\u{1}{}\u{2}", text?));
    let request = Command::new(code::SEND_MESSAGE_V2).with("b", named(topic)).with("e", queue);
    request.with("i", String::from_iter(properties.iter().filter_map(pair)))
}

fn check(response: Option<Response>) -> Result<Response, Refused> {
    let response = response.ok_or(Refused::Closed)?;
    let is = |code: Code| response.code == code as i32;
    if is(Code::Success) || is(Code::PullNotFound) || is(Code::PullRetryImmediately) {
        return Ok(response);
    }
    let name = response.remark.split(':').next();
    Err(match Reason::ALL.iter().copied().find(|reason| Some(reason.as_str()) == name) {
        Some(Reason::AccessEnded) => Refused::Denied,
        _ if is(Code::ServiceNotAvailable) => Refused::Retriable,
        Some(reason) => reason.into(),
        None => Refused::Other(format!("{}: {}", response.code, response.remark)),
    })
}

impl RocketMq {
    async fn ask(&mut self, mut request: Command) -> Result<Response, Refused> {
        request.version = NEW_JAVA;
        let opaque = self.remote.start(request).await;
        check(self.remote.try_answer(opaque).await)
    }

    async fn beat(&mut self, consumers: &[Value]) -> Result<(), Refused> {
        let body = json!({ "clientID": self.id, "consumerDataSet": consumers });
        self.ask(Command::new(code::HEART_BEAT).with_json(&body)).await.map(drop)
    }

    /// Only a send creates a topic. That of an empty batch is refused afterwards, and so stores nothing.
    async fn create(&mut self, topic: &str, queues: u32) -> Result<(), Refused> {
        let opaque = self.remote.start(send(topic, 0, &[]).with("d", queues).with("m", true)).await;
        match self.remote.try_answer(opaque).await {
            Some(response) if response.code == Code::MessageIllegal as i32 => Ok(()),
            other => check(other).map(drop),
        }
    }

    async fn assign_new_queues(&mut self, of: &Subscription) -> Result<(), Refused> {
        let route = Command::new(code::GET_ROUTEINFO_BY_TOPIC).with("topic", named(of.topic));
        let route: Value = self.ask(route).await?.json().expect("JSON");
        let queues = route["queueDatas"][0]["readQueueNums"].as_u64().expect("a number");
        for number in self.positions.len() as u32..queues as u32 {
            let queue = Segment { topic: of.topic, number };
            let found = self.ask(about(code::QUERY_CONSUMER_OFFSET, queue, &of.name)).await?;
            self.positions.push(found.parse("offset").expect("a number"));
        }
        Ok(())
    }
}

impl Adapter for RocketMq {
    const JOINS_SENDS: bool = true;
    const CREATES_BY_PUBLISHING: bool = true;

    fn configure(config: &mut BrokerConfig) {
        listening(config);
    }

    async fn connect(broker: &Broker, token: Option<&str>) -> Result<Self, Refused> {
        let mut remote = Remote::to(broker).await;
        remote.token = token.map(str::to_owned);
        let id = format!("host@{}", remote.socket.local_addr().expect("bound").port());
        let (unanswered, group, positions) = (VecDeque::new(), String::new(), Vec::new());
        let mut client = Self { remote, id, unanswered, group, positions };
        client.beat(&[]).await?;
        Ok(client)
    }

    async fn create_topic(&mut self, topic: &str) -> Result<(), Refused> {
        self.create(topic, 1).await
    }

    async fn send(&mut self, to: Segment, message: Message<'_>) -> Result<(), Refused> {
        let request = send(to.topic, to.number, &[("traceparent", message.traceparent)]);
        let opaque = self.remote.start(request.with_body(message.value.to_owned())).await;
        self.unanswered.push_back(opaque);
        Ok(())
    }

    async fn receipt(&mut self) -> Result<u64, Refused> {
        let opaque = self.unanswered.pop_front().expect("a send");
        Ok(check(self.remote.try_answer(opaque).await)?.parse("queueOffset").expect("a number"))
    }

    async fn read(&mut self, from: Segment, offset: u64) -> Result<String, Refused> {
        let pulled = self.ask(pull(from, "reader", offset, HAS_FILTER)).await?;
        Ok(decode(&pulled).remove(0).body)
    }
}

impl Application for RocketMq {
    const DEFAULT_RETENTION_MS: u64 = FOR_EVER;

    async fn create_partitioned(
        &mut self,
        _: &Cluster,
        topic: &str,
        partitions: u32,
    ) -> Result<(), Refused> {
        self.create(topic, partitions).await
    }

    /// Like a producer without the topic's route, it chooses among four queues, whatever the key.
    async fn write(&mut self, topic: &str, sent: &Sent) -> Result<(), Refused> {
        let properties = [
            ("__SHARDINGKEY", sent.key.as_deref()),
            ("TRAN_MSG", sent.commits.map(|_| "true")),
            ("PGROUP", sent.commits.map(|_| "writers")),
        ];
        let request = send(topic, key_hash(sent.text.as_bytes()) % 4, &properties);
        let receipt = self.ask(request.with_body(sent.value())).await?;
        let Some(commits) = sent.commits else { return Ok(()) };
        self.ask(end(&receipt, if commits { COMMIT } else { ROLLBACK })).await.map(drop)
    }

    async fn stall(&mut self, _: &Cluster, on: &Subscription) -> Result<(), Refused> {
        for offset in 0..3 {
            let from = Segment { topic: on.topic, number: 0 };
            self.remote.start(pull(from, &on.name, offset, HAS_FILTER)).await;
        }
        Ok(())
    }

    async fn subscribe(&mut self, _: &Cluster, to: &Subscription) -> Result<(), Refused> {
        self.group = beside(to.topic, &to.name);
        let consumer = json!({
            "groupName": self.group, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
            "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET",
            "subscriptionDataSet": [{ "topic": named(to.topic), "subString": "*" }],
        });
        self.beat(&[consumer]).await?;
        self.assign_new_queues(to).await
    }

    async fn receive(&mut self, from: &Subscription) -> Result<Vec<Seen>, Refused> {
        self.assign_new_queues(from).await?;
        for (number, offset) in (0_u32..).zip(self.positions.clone()) {
            let queue = Segment { topic: from.topic, number };
            let pulled = self.ask(pull(queue, &from.name, offset, SUSPENDS)).await?;
            self.positions[number as usize] = pulled.parse("nextBeginOffset").expect("a number");
            let seen = |mut got: Got| Seen {
                partition: Some(number),
                key: got.properties.remove("__SHARDINGKEY"),
                value: from.value_without_registry(&got.body),
                id: got.offset,
                ..Seen::default()
            };
            if !pulled.body.is_empty() {
                return Ok(decode(&pulled).into_iter().map(seen).collect());
            }
        }
        Ok(Vec::new())
    }

    async fn acknowledge(&mut self, from: &Subscription, seen: &Seen) -> Result<(), Refused> {
        let queue = Segment { topic: from.topic, number: seen.partition.unwrap_or(0) };
        let commit = about(code::UPDATE_CONSUMER_OFFSET, queue, &from.name);
        self.ask(commit.with("commitOffset", seen.id + 1)).await.map(drop)
    }

    async fn leave(&mut self) -> Result<(), Refused> {
        let request = Command::new(code::UNREGISTER_CLIENT).with("clientID", &self.id);
        let request = request.with("consumerGroup", &self.group);
        self.ask(request).await.map(drop)
    }
}
