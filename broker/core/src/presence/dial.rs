//! A dedicated connection to another broker, which stays idle after the greeting.

use std::{error::Error, fmt, io, net::SocketAddr};

use bytes::Bytes;
use futures::future::BoxFuture;
use geminga_proto::internal::v1::{PresenceRequest, segments_client::SegmentsClient};

use crate::peers::Peers;

/// The result of a dial.
pub enum Dialed {
    /// This instance answered; `broken` resolves when the connection to it ends.
    Answered { instance: Bytes, broken: BoxFuture<'static, ()> },
    /// The host refused the connection.
    Refused,
    /// Any other result, which proves nothing (T48).
    Unknown,
}

/// Connects to other brokers.
#[tonic::async_trait]
pub trait Dial: fmt::Debug + Send + Sync {
    /// Opens a new connection, and asks for the instance's identity. The caller sets the deadline.
    async fn dial(&self, address: SocketAddr) -> Dialed;
}

/// Dials over the network.
#[derive(Debug)]
pub(crate) struct GrpcDial(pub Peers);

#[tonic::async_trait]
impl Dial for GrpcDial {
    async fn dial(&self, address: SocketAddr) -> Dialed {
        let mut client = match self.0.connect(&address.to_string()).await {
            Ok(channel) => SegmentsClient::new(channel),
            Err(error) if is_refusal(&error) => return Dialed::Refused,
            Err(_) => return Dialed::Unknown,
        };
        let Ok(replies) = client.presence(PresenceRequest {}).await else { return Dialed::Unknown };
        let mut replies = replies.into_inner();
        let Ok(Some(greeting)) = replies.message().await else { return Dialed::Unknown };
        let broken = Box::pin(async move {
            let _connection = client;
            while let Ok(Some(_)) = replies.message().await {}
        });
        Dialed::Answered { instance: greeting.instance, broken }
    }
}

fn is_refusal(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| (*error).source())
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| cause.kind() == io::ErrorKind::ConnectionRefused)
}
