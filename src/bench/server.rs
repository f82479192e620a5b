//! The server's CPU and memory use, read from its metrics.

use std::time::Duration;

use geminga_runtime::tls::Stream;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::report::Report;
use crate::cli::{Global, credentials::Credentials, output::note};

/// The server's use of CPU from one moment on.
pub(super) struct Meter<'a> {
    address: &'a str,
    credentials: Credentials,
    before: Option<Usage>,
}

impl<'a> Meter<'a> {
    /// An empty `address` is not asked.
    pub(super) async fn start(address: &'a str, global: &Global) -> Self {
        let credentials =
            global.server().and_then(|server| global.credentials_for(&server)).unwrap_or_default();
        let before = if address.is_empty() { None } else { usage(address, &credentials).await };
        if before.is_none() && !address.is_empty() {
            note(&format!(
                "hint: no metrics at {address}; name the server's health port with --metrics, as a URL if it asks for a token"
            ));
        }
        Self { address, credentials, before }
    }

    /// Adds the CPU time that so many messages took, and the memory that the server has now.
    pub(super) async fn stop(self, messages: u64, report: &mut Report) {
        if let Some(before) = self.before
            && let Some(after) = usage(self.address, &self.credentials).await
        {
            let seconds = after.cpu_seconds - before.cpu_seconds;
            report.server_cpu_seconds_per_million =
                (messages > 0).then(|| seconds * 1e6 / messages as f64);
            report.server_rss_mb = Some(after.rss_bytes / 1e6);
        }
    }
}

/// CPU and memory of the server process at one moment.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Usage {
    cpu_seconds: f64,
    rss_bytes: f64,
}

/// Largest metrics page that is read.
const PAGE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Reads the metrics at `address`. Returns `None` if there is no answer within 5 s, or the metrics are missing.
async fn usage(address: &str, credentials: &Credentials) -> Option<Usage> {
    let ask = async {
        let (scheme, address) =
            address.trim_end_matches('/').split_once("://").unwrap_or(("", address));
        let stream = TcpStream::connect(address).await.ok()?;
        let mut stream = match scheme {
            "https" => credentials.secure(stream, address.rsplit_once(':')?.0).await?,
            _ => Stream::plain(stream),
        };
        // The token is not sent to the default address, where any process may be listening.
        let token = credentials.token().filter(|_| !scheme.is_empty());
        let shown = token
            .map(|token| format!("Authorization: Bearer {}\r\n", token.reveal()))
            .unwrap_or_default();
        let request =
            format!("GET /metrics HTTP/1.1\r\nHost: {address}\r\n{shown}Connection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.ok()?;
        stream.flush().await.ok()?;
        let mut page = Vec::new();
        stream.take(PAGE_BYTES_MAX).read_to_end(&mut page).await.ok()?;
        parse(&String::from_utf8_lossy(&page))
    };
    timeout(Duration::from_secs(5), ask).await.ok().flatten()
}

fn parse(page: &str) -> Option<Usage> {
    let value = |name: &str| {
        page.lines().find_map(|line| {
            line.strip_prefix(name)?.strip_prefix(' ')?.split(' ').next()?.parse::<f64>().ok()
        })
    };
    Some(Usage {
        cpu_seconds: value("process_cpu_seconds_total")?,
        rss_bytes: value("process_resident_memory_bytes")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_read_from_the_metrics_page() {
        let page = "HTTP/1.1 200 OK\r\n\r\n# TYPE process_cpu_seconds counter\nprocess_cpu_seconds_total 1.5\nprocess_resident_memory_bytes 2048\n# EOF\n";
        assert_eq!(parse(page), Some(Usage { cpu_seconds: 1.5, rss_bytes: 2048.0 }));
        assert_eq!(parse("nothing"), None);
    }
}
