//! The socket for Kafka clients, and the address that they are told.

use std::{io, net::SocketAddr, time::Duration};

use tokio::{
    net::TcpListener,
    time::{Instant, sleep},
};

use geminga_core::config::{KafkaConfig, host_and_port};

/// An optional port that is in use is tried for this long, which outlasts TIME_WAIT. After that it belongs to another server, and
/// must not be taken while that one restarts.
const RETRY_FOR: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The listener, made before the broker registers.
pub struct KafkaListener {
    /// None while an optional port is in use.
    socket: Option<TcpListener>,
    address: SocketAddr,
    pub advertised: String,
}

impl KafkaListener {
    /// None if there is to be none. `own` is the address that the broker's other clients are told.
    ///
    /// # Errors
    /// The address that cannot be had, and why.
    pub async fn bind(
        config: &KafkaConfig,
        own: &str,
    ) -> Result<Option<Self>, (SocketAddr, io::Error)> {
        let Some(listen) = config.listen else { return Ok(None) };
        let bound = TcpListener::bind(listen).await;
        let (address, socket) = match bound.and_then(|socket| Ok((socket.local_addr()?, socket))) {
            Ok((address, socket)) => (address, Some(socket)),
            Err(error) if config.is_optional && error.kind() == io::ErrorKind::AddrInUse => {
                tracing::warn!(%listen, "the port for Kafka clients is taken: trying again for 2 minutes; --kafka-listen names another");
                (listen, None)
            }
            Err(error) => return Err((listen, error)),
        };
        let host = match host_and_port(own) {
            _ if !address.ip().is_unspecified() && !address.ip().is_loopback() => {
                address.ip().to_string()
            }
            // No client can go to "any address", and certificates have that name for loopback.
            Some(("0.0.0.0" | "::", _)) | None => "localhost".to_owned(),
            Some(_) if address.ip().is_loopback() => address.ip().to_string(),
            Some((host, _)) => host.to_owned(),
        };
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let advertised =
            config.advertise.clone().unwrap_or_else(|| format!("{host}:{}", address.port()));
        Ok(Some(Self { socket, address, advertised }))
    }

    /// The bound address; none while the port is in use.
    pub fn address(&self) -> Option<SocketAddr> {
        self.socket.as_ref().map(|_| self.address)
    }

    /// The socket, as soon as its port is free; none if the port stays in use.
    pub(super) async fn into_socket(self) -> Option<TcpListener> {
        let Self { mut socket, address, advertised } = self;
        let deadline = Instant::now() + RETRY_FOR;
        while socket.is_none() {
            if Instant::now() >= deadline {
                tracing::warn!(%address, "the port for Kafka clients stays taken: going on without them; --kafka-listen names another");
                return None;
            }
            sleep(RETRY_PAUSE).await;
            socket = TcpListener::bind(address).await.ok();
        }
        tracing::info!(%address, advertised, "listening for Kafka clients");
        socket
    }
}
