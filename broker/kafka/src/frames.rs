//! Reads request frames from a connection. A declared length is accepted only within a limit, a memory budget and a deadline (S4,
//! S6).

use std::{io, time::Duration};

use bytes::{BufMut, Bytes};
use futures::future::OptionFuture;
use geminga_kafka_protocol::Kind;
use geminga_proto::access::Action;
use geminga_runtime::budget::Permit;
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    time::{Instant, timeout, timeout_at},
};

use super::client::Client;
use geminga_core::{RequestBytes, config::REQUEST_BYTES_MAX};

/// As Kafka's `socket.request.max.bytes`, which clients rely on.
pub(super) const PRODUCE_BYTES_MAX: usize = 100 << 20;
/// The size limit of all other requests. The assignment of a large group is the largest.
pub(super) const CALL_BYTES_MAX: usize = 8 << 20;
/// Once a request has begun, it must deliver this many bytes in each step's time, or its connection ends.
const STEP_BYTES: usize = 256 << 10;
const STEP_MAX: Duration = Duration::from_secs(10);
/// The longest time that a request waits for memory.
const RESERVATION_WAIT_MAX: Duration = Duration::from_secs(60);

/// The first bytes of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Beginning {
    bytes: usize,
    key: i16,
}

/// The share of the budgets that a request holds until it is answered.
pub(super) struct Reservation {
    _of_caller: RequestBytes,
    _of_all: Option<Permit>,
}

pub(super) fn unreadable(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

impl Beginning {
    pub(super) async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let (bytes, key) = (from.read_u32().await? as usize, from.read_i16().await?);
        match bytes.to_be_bytes()[size_of::<usize>() - 4..] {
            [0x16, 3, ..] => {
                Err(unreadable("the client speaks TLS, and this broker has no certificate"))
            }
            _ if Kind::of(key).is_none() => {
                Err(unreadable(format!("requests with the API key {key} are not supported")))
            }
            _ => Ok(Self { bytes, key }),
        }
    }

    /// Whether it may come before the client has logged in.
    pub(super) fn is_greeting(self) -> bool {
        matches!(
            Kind::of(self.key),
            Some(Kind::ApiVersions | Kind::SaslHandshake | Kind::SaslAuthenticate)
        )
    }

    pub(super) fn is_produce(self) -> bool {
        self.key == Kind::Produce as i16
    }

    fn check(self) -> io::Result<()> {
        let most = match Kind::of(self.key) {
            _ if self.is_greeting() => REQUEST_BYTES_MAX,
            Some(Kind::Produce) => PRODUCE_BYTES_MAX,
            _ => CALL_BYTES_MAX,
        };
        match (2..=most).contains(&self.bytes) {
            true => Ok(()),
            false => Err(unreadable(format!(
                "a request has {} bytes, at most {most} are allowed",
                self.bytes
            ))),
        }
    }

    /// Waits for memory. Small requests use none of the broker's budget, so that heartbeats never wait behind batches. The largest
    /// have a budget of their own, which is reserved before their bytes arrive.
    pub(super) async fn reservation(self, client: &Client) -> io::Result<Reservation> {
        self.check()?;
        let (bytes, session) = (self.bytes as u64, &client.session);
        let (budget, needs) = match self.bytes {
            ..=REQUEST_BYTES_MAX => (None, Action::Lookup),
            bytes if bytes <= CALL_BYTES_MAX => (Some(&client.kafka.frames), Action::Lookup),
            _ => (Some(&client.kafka.largest_frames), Action::Publish),
        };
        if budget.is_some() && !session.may_somewhere(needs) {
            let why = format!("no grant allows a request of {bytes} bytes");
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        }
        let take = async {
            Reservation {
                _of_caller: session.reserve_request(bytes, self.is_produce()).await,
                _of_all: OptionFuture::from(budget.map(|budget| budget.acquire(bytes))).await,
            }
        };
        Ok(timeout(RESERVATION_WAIT_MAX, take).await?)
    }

    /// Reads the request, from its API key on.
    pub(super) async fn rest(self, from: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
        self.check()?;
        let mut frame = Vec::with_capacity(self.bytes);
        frame.put_i16(self.key);
        let mut step = (STEP_BYTES, Instant::now() + STEP_MAX);
        while frame.len() < self.bytes {
            let left = self.bytes - frame.len();
            if timeout_at(step.1, from.read_buf(&mut (&mut frame).limit(left))).await?? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if frame.len() >= step.0 {
                step = (frame.len() + STEP_BYTES, Instant::now() + STEP_MAX);
            }
        }
        Ok(frame.into())
    }
}
