//! The server's CPU and memory use, read from its metrics.

use std::time::Duration;

use geminga_cli::{Global, credentials::Credentials, output::note};
use geminga_client::Client;
use geminga_runtime::tls::Stream;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::report::Report;

/// The address of the metrics if `--metrics` names none.
pub(super) const DEFAULT_ADDRESS: &str = "127.0.0.1:8651";

/// The server's use of CPU from one moment on.
pub(super) struct Meter<'a> {
    address: &'a str,
    credentials: Credentials,
    before: Option<Usage>,
}

impl<'a> Meter<'a> {
    /// An empty `address` is not asked, and the metrics of a process that is not part of the client's cluster are not used.
    pub(super) async fn start(address: &'a str, client: &Client, global: &Global) -> Self {
        let credentials =
            global.server().and_then(|server| global.credentials_for(&server)).unwrap_or_default();
        let mut meter = Self { address, credentials, before: None };
        if address.is_empty() {
            return meter;
        }
        let cluster = client.admin().cluster().await.ok().map(|cluster| cluster.id);
        let usage = usage(address, &meter.credentials).await;
        match of_cluster(usage, cluster.as_deref(), address) {
            Ok(usage) => meter.before = Some(usage),
            Err(why) => note(&format!(
                "hint: {why}; name the server's health port with --metrics, as a URL if it asks for a token"
            )),
        }
        meter
    }

    /// Adds the CPU time that so many messages took, and the memory that the server has now.
    pub(super) async fn stop(self, messages: u64, report: &mut Report) {
        if let Some(before) = self.before
            && let Some(after) = usage(self.address, &self.credentials).await
            && after.cluster == before.cluster
        {
            let seconds = after.cpu_seconds - before.cpu_seconds;
            report.server_cpu_seconds_per_million =
                (messages > 0).then(|| seconds * 1e6 / messages as f64);
            report.server_rss_mb = Some(after.rss_bytes / 1e6);
        }
    }
}

/// CPU and memory of the server process at one moment.
#[derive(Clone, Debug, PartialEq)]
struct Usage {
    /// The id of its cluster; servers before 0.3.0 report none.
    cluster: Option<String>,
    cpu_seconds: f64,
    rss_bytes: f64,
}

/// The usage, if it is that of the cluster under test. Where either id is unknown, only an address that the user has chosen is
/// believed.
fn of_cluster(usage: Option<Usage>, cluster: Option<&str>, address: &str) -> Result<Usage, String> {
    let usage = usage.ok_or_else(|| format!("no metrics at {address}"))?;
    match usage.cluster.as_deref().zip(cluster) {
        Some((its, ours)) if its != ours => {
            Err(format!("the metrics at {address} are those of another server"))
        }
        None if address == DEFAULT_ADDRESS => {
            Err(format!("the metrics at {address} may be those of another server"))
        }
        _ => Ok(usage),
    }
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
    let cluster = page.lines().find_map(|line| line.strip_prefix("geminga_cluster_info{id=\""));
    Some(Usage {
        cluster: cluster.and_then(|rest| rest.split('"').next()).map(str::to_owned),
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
        assert_eq!(parse(page), Some(Usage { cluster: None, cpu_seconds: 1.5, rss_bytes: 2048.0 }));
        assert_eq!(parse("nothing"), None);
    }

    #[test]
    fn the_default_address_is_believed_only_if_it_names_the_cluster_under_test() {
        let used = |its: Option<&str>, ours, address| {
            let cluster = its.map(str::to_owned);
            of_cluster(Some(Usage { cluster, cpu_seconds: 1.0, rss_bytes: 1.0 }), ours, address)
                .is_ok()
        };
        for (address, if_unknown) in [(DEFAULT_ADDRESS, false), ("localhost:8651", true)] {
            assert!(used(Some("a"), Some("a"), address) && !used(Some("a"), Some("b"), address));
            assert_eq!(used(None, Some("a"), address), if_unknown);
            assert_eq!(used(Some("a"), None, address), if_unknown);
        }
    }
}
