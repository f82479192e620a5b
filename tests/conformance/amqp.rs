//! An unmodified AMQP client: pika, in the process of the driver in `amqp/`.

use serde_json::json;
use tokio::process::Command;

use crate::{driver::Driver, harness::program, message::Message, world::World};

const DRIVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/conformance/amqp/driver.py");

/// Installs the client on first use.
pub(crate) fn python() -> &'static str {
    program("tests/conformance/amqp/driver")
}

/// A client with one queue and one direct exchange. In a cluster it publishes at one broker, and does all else at the other.
pub(crate) struct Amqp {
    /// The full native name of the queue.
    pub(crate) topic: String,
    driver: Driver,
}

impl Amqp {
    pub(crate) async fn with_queue(world: &World, name: &str) -> Self {
        let mut command = Command::new(python());
        let driver = Driver::start(command.arg(DRIVER).args(&world.amqp_seeds), name);
        let mut amqp = Self { topic: crate::rows::topic(name), driver };
        amqp.connect().await;
        amqp.driver.order::<()>("declare", json!({})).await;
        amqp
    }

    /// Opens new connections, and declares nothing.
    pub(crate) async fn connect(&mut self) {
        self.driver.order("connect", json!({})).await
    }

    pub(crate) async fn bind(&mut self, key: &str) {
        self.driver.order("bind", json!({"key": key})).await
    }

    pub(crate) async fn unbind(&mut self, key: &str) {
        self.driver.order("unbind", json!({"key": key})).await
    }

    /// Publishes to the exchange with confirms. False if a message is returned as unroutable.
    pub(crate) async fn publish(&mut self, key: &str, messages: &[Message]) -> bool {
        self.driver.order("publish", json!({"key": key, "records": messages})).await
    }

    /// Gets messages, with their values and headers, and leaves them unacknowledged.
    pub(crate) async fn receive(&mut self, count: usize) -> Vec<Message> {
        self.driver.order("receive", json!({"count": count})).await
    }

    /// Tags count from 1 on each connection.
    pub(crate) async fn ack(&mut self, tags: &[u64]) {
        self.driver.order("ack", json!({"tags": tags})).await
    }

    /// Closes the connection that gets messages.
    pub(crate) async fn close(&mut self) {
        self.driver.order("close", json!({})).await
    }
}
