//! A connection of each protocol, to the topic that is named after it. None is used after its first failure.

mod amqp;
mod kafka;
mod native;
mod pulsar;
mod remoting;
mod rest;
mod rocketmq;

use std::{fmt::Debug, time::Duration};

use async_trait::async_trait;
use geminga_client::MessageId;

use super::regions::Region;

/// Its consumer copies each message to [`OUTPUTS`], in one transaction with the ack.
pub(super) const PIPELINE: &str = "pipeline";
pub(super) const OUTPUTS: &str = "outputs";
pub(super) const TOPICS: [&str; 8] =
    ["native", PIPELINE, "rest", "kafka", "pulsar", "amqp", "rocketmq", "remoting"];
pub(super) const SUBSCRIPTION: &str = "s";

/// The timeout of transactions and leases. A switch waits so long for a transaction whose client has failed.
const HOLD: Duration = Duration::from_secs(5);
const POLL_MS: u64 = 100;

pub(super) struct Failure(pub(super) String);

impl<E: Debug> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(format!("{error:?}"))
    }
}

/// The settings with which clients reach one broker.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) region: &'static str,
    token: String,
    ca_file: String,
    /// For gRPC and REST. Like the next ones it is `host:port`.
    address: String,
    kafka: String,
    pulsar: String,
    amqp: String,
    remoting: String,
}

impl Target {
    pub(super) fn of(region: &Region, broker: usize, token: &str) -> Self {
        let Region { cluster, access, .. } = region;
        let [kafka, pulsar, amqp, remoting] =
            ["kafka", "pulsar", "amqp", "rocketmq"].map(|protocol| {
                let seeds = cluster.listeners.seeds(protocol);
                seeds[broker % seeds.len()].clone()
            });
        let address = cluster.address(&cluster.brokers()[broker]).to_owned();
        let (token, ca_file) = (token.to_owned(), access.path("ca.crt"));
        Self { region: region.name, token, ca_file, address, kafka, pulsar, amqp, remoting }
    }
}

#[async_trait(?Send)]
pub(super) trait Connection {
    /// Waits for the receipt, and with `commits` for the end of the message's own transaction.
    async fn send(
        &mut self,
        value: &str,
        commits: Option<bool>,
    ) -> Result<Option<MessageId>, Failure>;

    async fn subscribe(&mut self) -> Result<(), Failure> {
        Ok(())
    }

    /// The next values, or none.
    async fn receive(&mut self) -> Result<Vec<String>, Failure>;

    /// Acknowledges the last values, and waits until the broker confirms that.
    async fn acknowledge(&mut self) -> Result<(), Failure>;
}

pub(super) async fn connect(
    topic: &'static str,
    target: &Target,
) -> Result<Box<dyn Connection>, Failure> {
    match topic {
        "rest" => Ok(rest::connect(target)),
        "kafka" => Box::pin(kafka::connect(target)).await,
        "pulsar" => Box::pin(pulsar::connect(target)).await,
        "amqp" => Box::pin(amqp::connect(target)).await,
        "rocketmq" => Box::pin(rocketmq::connect(target)).await,
        "remoting" => Box::pin(remoting::connect(target)).await,
        _ => Box::pin(native::connect(topic, target)).await,
    }
}

pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A place in a topic with one segment.
fn at(offset: i64) -> MessageId {
    MessageId { segment: 0, offset: offset.cast_unsigned() }
}
