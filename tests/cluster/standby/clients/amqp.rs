//! AMQP. Only a transaction confirms an ack.

#[allow(dead_code, reason = "the broker's tests use the rest")]
#[path = "../../../../broker/tests/grpc/amqp/client.rs"]
mod client;

use async_trait::async_trait;
use geminga_broker::amqp::codec::{
    BasicAck, ConfirmSelect, Method, TxCommit, TxRollback, TxSelect,
};
use geminga_client::MessageId;
use tokio::net::TcpStream;

use self::client::{Login, Wire, consumer, prefetch, queue};
use super::{Connection, Failure, Target};

const QUEUE: &str = "amqp";
/// The two channels.
const CONFIRMED: u16 = 1;
const TRANSACTIONAL: u16 = 2;

struct Amqp {
    wire: Wire,
    published: u64,
    delivery_tag: u64,
}

pub(super) async fn connect(target: &Target) -> Result<Box<dyn Connection>, Failure> {
    let socket = TcpStream::connect(&target.amqp).await?;
    let mut wire = Wire::log_in_on(socket, Login::plain(&target.token)).await?;
    wire.open_host("/").await?;
    wire.call(CONFIRMED, &queue(QUEUE)).await?;
    wire.call(CONFIRMED, &ConfirmSelect::default()).await?;
    wire.call(TRANSACTIONAL, &TxSelect {}).await?;
    Ok(Box::new(Amqp { wire, published: 0, delivery_tag: 0 }))
}

#[async_trait(?Send)]
impl Connection for Amqp {
    async fn send(
        &mut self,
        value: &str,
        commits: Option<bool>,
    ) -> Result<Option<MessageId>, Failure> {
        let Some(commits) = commits else {
            self.wire.publish(CONFIRMED, QUEUE, &[value]).await;
            self.published += 1;
            let is_stored = self.wire.confirmed(CONFIRMED, self.published).await?;
            return if is_stored { Ok(None) } else { Err("basic.nack".into()) };
        };
        self.wire.publish(TRANSACTIONAL, QUEUE, &[value]).await;
        match commits {
            true => self.wire.call(TRANSACTIONAL, &TxCommit {}).await?,
            false => self.wire.call(TRANSACTIONAL, &TxRollback {}).await?,
        };
        Ok(None)
    }

    async fn subscribe(&mut self) -> Result<(), Failure> {
        self.wire.call(TRANSACTIONAL, &consumer(QUEUE)).await?;
        Ok(())
    }

    async fn receive(&mut self) -> Result<Vec<String>, Failure> {
        // Its round trip reads the messages that have arrived.
        self.wire.call(CONFIRMED, &prefetch(0)).await?;
        let mut values = Vec::new();
        while let Some(received) = self.wire.later.pop_front() {
            match received.method {
                Method::BasicDeliver(deliver) => self.delivery_tag = deliver.delivery_tag,
                other => return Err(other.into()),
            }
            values.push(received.body);
        }
        Ok(values)
    }

    async fn acknowledge(&mut self) -> Result<(), Failure> {
        let ack = BasicAck { delivery_tag: self.delivery_tag, multiple: true };
        self.wire.send(TRANSACTIONAL, &ack).await;
        self.wire.call(TRANSACTIONAL, &TxCommit {}).await?;
        Ok(())
    }
}
