//! RocketMQ's remoting protocol, with half messages and a push consumer. Its token needs TLS.

#[allow(dead_code, reason = "the broker's tests use the rest")]
#[path = "../../../../broker/tests/grpc/remoting/client.rs"]
mod client;

use async_trait::async_trait;
use bytes::Buf;
use geminga_client::MessageId;
use geminga_rocketmq::remoting::{Code, Command, Response, code};
use geminga_runtime::tls::{ClientFiles, ClientTls, Stream, Trust};
use serde_json::json;
use tokio::net::TcpStream;

use self::client::Remote;
use super::{Connection, Failure, Target, at, text};

const TOPIC: &str = "remoting";
const GROUP: &str = "pushed";
/// RocketMQ's number for 5.3.2.
const VERSION: i32 = 477;
const HALF_PROPERTIES: &str = "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}writers\u{2}";
const COMMIT: i32 = 8;
const ROLLBACK: i32 = 12;
/// The place of the body's length in a pulled message, which begins with its own length.
const BODY_LENGTH_AT: usize = 84;

struct Remoting {
    remote: Remote<Stream>,
    position: u64,
}

pub(super) async fn connect(target: &Target) -> Result<Box<dyn Connection>, Failure> {
    let tls = ClientTls::new(ClientFiles {
        trust: Trust::File(target.ca_file.clone().into()),
        identity: None,
    })?;
    let socket = TcpStream::connect(&target.remoting).await?;
    let mut remote = Remote::over(tls.connect(socket, "localhost", None).await?);
    remote.token = Some(target.token.clone());
    Ok(Box::new(Remoting { remote, position: 0 }))
}

fn about_queue(code: i32) -> Command {
    Command::new(code).with("topic", TOPIC).with("queueId", 0).with("consumerGroup", GROUP)
}

impl Remoting {
    async fn ask(&mut self, mut request: Command) -> Result<Response, Failure> {
        request.version = VERSION;
        let opaque = self.remote.start(request).await;
        let response = self.remote.try_answer(opaque).await.ok_or("closed")?;
        let fine =
            [Code::Success, Code::PullNotFound, Code::PullRetryImmediately].map(|code| code as i32);
        if fine.contains(&response.code) { Ok(response) } else { Err(response.into()) }
    }
}

#[async_trait(?Send)]
impl Connection for Remoting {
    async fn send(
        &mut self,
        value: &str,
        commits: Option<bool>,
    ) -> Result<Option<MessageId>, Failure> {
        let properties = if commits.is_some() { HALF_PROPERTIES } else { "" };
        let send =
            Command::new(code::SEND_MESSAGE_V2).with("b", TOPIC).with("e", 0).with("i", properties);
        let receipt = self.ask(send.with_body(value.to_owned())).await?;
        let Some(commits) = commits else { return Ok(Some(at(receipt.parse("queueOffset")?))) };
        let end = Command::new(code::END_TRANSACTION)
            .with("transactionId", receipt.text("transactionId")?);
        self.ask(end.with("commitOrRollback", if commits { COMMIT } else { ROLLBACK })).await?;
        Ok(None)
    }

    async fn subscribe(&mut self) -> Result<(), Failure> {
        let consumer = json!({
            "groupName": GROUP, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
            "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET",
            "subscriptionDataSet": [{ "topic": TOPIC, "subString": "*" }],
        });
        let heartbeat = json!({ "clientID": "host@1", "consumerDataSet": [consumer] });
        self.ask(Command::new(code::HEART_BEAT).with_json(&heartbeat)).await?;
        self.position =
            self.ask(about_queue(code::QUERY_CONSUMER_OFFSET)).await?.parse("offset")?;
        Ok(())
    }

    async fn receive(&mut self) -> Result<Vec<String>, Failure> {
        let pull = about_queue(code::PULL_MESSAGE).with("queueOffset", self.position);
        let pull = pull.with("maxMsgNums", 32).with("sysFlag", 0).with("suspendTimeoutMillis", 0);
        let pulled = self.ask(pull).await?;
        self.position = pulled.parse("nextBeginOffset")?;
        let (mut rest, mut values) = (pulled.body, Vec::new());
        while !rest.is_empty() {
            let bytes = rest.slice(..4).get_u32() as usize;
            let mut body = rest.split_to(bytes).slice(BODY_LENGTH_AT..);
            let bytes = body.get_u32() as usize;
            values.push(text(&body[..bytes]));
        }
        Ok(values)
    }

    async fn acknowledge(&mut self) -> Result<(), Failure> {
        let commit = about_queue(code::UPDATE_CONSUMER_OFFSET).with("commitOffset", self.position);
        self.ask(commit).await.map(drop)
    }
}
