//! The listener for Kafka clients.

use std::{net::SocketAddr, str::FromStr, time::Duration};

use geminga_proto::names::NamespaceName;

/// Its settings. A broker without a listener still serves what others pass on.
#[derive(Clone, Debug)]
pub struct KafkaConfig {
    /// None: there is no listener.
    pub listen: Option<SocketAddr>,
    /// If that address is in use the broker starts without it, and tries it again for a while.
    pub is_optional: bool,
    /// `host:port` that clients are told; none: the host of the broker's own address, with the listener's port.
    pub advertise: Option<String>,
    pub addressing: Addressing,
    /// Where short topic names lie, unless a client names another one when it logs in.
    pub namespace: NamespaceName,
    /// Of a topic that is made without a number.
    pub partitions: u32,
    /// The default of `max.message.bytes`.
    pub message_bytes: u64,
    /// An idempotent producer is forgotten so long after its last batch.
    pub producer_expires: Duration,
    /// What a group has committed is deleted when it was away for so long.
    pub expires: Duration,
}

impl KafkaConfig {
    /// The highest value of `message_bytes`: no larger batch is stored.
    pub const MESSAGE_BYTES_MAX: u64 = geminga_managed_ledger::kafka::BYTES_MAX as u64;
}

impl Default for KafkaConfig {
    fn default() -> Self {
        Self {
            listen: None,
            is_optional: false,
            advertise: None,
            addressing: Addressing::Owners,
            namespace: NamespaceName::parse("public/default").expect("a name"),
            partitions: 1,
            message_bytes: 5 << 20,
            producer_expires: Duration::from_secs(24 * 3600),
            expires: Duration::from_secs(7 * 24 * 3600),
        }
    }
}

/// How clients reach the brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addressing {
    /// Each by its own address.
    Owners,
    /// All by one: whichever is reached passes requests on.
    Front,
}

impl FromStr for Addressing {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "owners" => Ok(Self::Owners),
            "front" => Ok(Self::Front),
            _ => Err("expected owners or front"),
        }
    }
}

/// The parts of `host:port`, an IPv6 address without its brackets.
#[must_use]
pub fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_host = bare.is_some() || !(host.is_empty() || host.contains([':', '/', ' ']));
    Some((bare.unwrap_or(host), port.parse().ok().filter(|port| is_host && *port > 0)?))
}
