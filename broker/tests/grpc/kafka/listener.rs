//! The listener's port.

use geminga_kafka_protocol::Code;
use tokio::net::{TcpListener, TcpStream};

use super::{ListenerConfig, Wire, listener};
use crate::harness::{Cluster, eventually};

#[tokio::test]
async fn an_optional_port_that_was_in_use_at_the_start_is_served_once_it_is_free() {
    // No other test binds this loopback address, so none can take the port in between.
    let taken = TcpListener::bind("127.0.0.92:0").await.expect("a free port");
    let address = taken.local_addr().expect("bound");
    let cluster = Cluster::start_with(|config| {
        config.set_listener(ListenerConfig { listen: address, is_optional: true, ..listener() });
    })
    .await;
    assert_eq!(cluster.broker().kafka_address(), None);
    drop(taken);
    eventually("it listens", async || TcpStream::connect(address).await.is_ok()).await;
    let mut wire = Wire(TcpStream::connect(address).await.expect("connected"));
    assert_eq!(wire.create("orders", 1, &[]).await, Code::NONE);
}
