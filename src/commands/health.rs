//! `geminga health`: asks `/readyz`. It is the health check of the image, which has neither a shell nor curl.

use std::{io, time::Duration};

use geminga_broker::config::without_wildcard;
use geminga_cli::{Code, Failure, args::bare};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

const TIMEOUT: Duration = Duration::from_secs(4);
const READY: &[u8; 12] = b"HTTP/1.1 200";

#[derive(Debug, clap::Args)]
pub(crate) struct HealthArgs {
    /// The process's address for metrics and health checks. Default: that of a role's variable, such as GEMINGA_HEALTH_LISTEN or
    /// GEMINGA_BOOKIE_HEALTH_LISTEN, else 127.0.0.1:8651.
    #[arg(value_name = "HOST:PORT")]
    address: Option<String>,
}

pub(crate) async fn run(args: HealthArgs) -> Result<(), Failure> {
    let of_role = |role: &str| std::env::var(format!("GEMINGA_{role}HEALTH_LISTEN")).ok();
    let given = args
        .address
        .or_else(|| ["", "BROKER_", "BOOKIE_", "OPERATOR_"].into_iter().find_map(of_role));
    let address = without_wildcard(given.as_deref().map_or("127.0.0.1:8651", bare));
    let why = match timeout(TIMEOUT, is_ready(&address)).await {
        Ok(Ok(true)) => return Ok(()),
        Ok(Ok(false)) => "is not ready: see its log".to_owned(),
        Ok(Err(error)) => format!("does not answer: {error}"),
        Err(_) => format!("does not answer within {TIMEOUT:?}"),
    };
    // A health check may only exit with 0 or 1.
    Err(Failure::new(Code::Failed, format!("{address} {why}"), "geminga health --help"))
}

async fn is_ready(address: &str) -> io::Result<bool> {
    let mut stream = TcpStream::connect(address).await?;
    stream
        .write_all(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        .await?;
    let mut status = [0_u8; READY.len()];
    stream.read_exact(&mut status).await?;
    Ok(status == *READY)
}
