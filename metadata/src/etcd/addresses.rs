//! The addresses of etcd's host names. A zone that fails can take an etcd member and a DNS server with it. Lookups then take
//! longer than a lease lasts, so connecting to the next member must not depend on them.

use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc, time::Duration, vec};

use futures::{FutureExt, future::BoxFuture};
use geminga_runtime::tasks::Tasks;
use hyper_util::client::legacy::connect::dns::Name;
use parking_lot::Mutex;
use tokio::{
    net::lookup_host,
    time::{Instant, timeout},
};

/// The interval between lookups of every host.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// After this time without an answer, a connection uses the last known addresses.
const LOOKUP_WAIT: Duration = Duration::from_millis(200);
/// Older addresses are not used, since another server may have them by now.
const AGE_MAX: Duration = Duration::from_secs(300);

type Found = io::Result<Vec<SocketAddr>>;
type Lookup = Arc<dyn Fn(String) -> BoxFuture<'static, Found> + Send + Sync>;

/// A DNS resolver that remembers its answers; clones share them.
#[derive(Clone)]
pub(super) struct Resolver {
    lookup: Lookup,
    known: Arc<Mutex<BTreeMap<String, Known>>>,
}

struct Known {
    addresses: Vec<SocketAddr>,
    at: Instant,
}

impl Default for Resolver {
    fn default() -> Self {
        let lookup = |host: String| async { Ok(lookup_host((host, 0)).await?.collect()) }.boxed();
        Self { lookup: Arc::new(lookup), known: Arc::default() }
    }
}

impl Resolver {
    pub(super) async fn resolve(self, name: Name) -> io::Result<vec::IntoIter<SocketAddr>> {
        let mut lookup = Box::pin(self.look_up(name.as_str()));
        let found = match timeout(LOOKUP_WAIT, &mut lookup).await {
            Ok(Err(error)) if is_temporary(&error) => self.recent(name.as_str()).ok_or(error)?,
            Ok(found) => found?,
            Err(_elapsed) => match self.recent(name.as_str()) {
                Some(known) => known,
                None => lookup.await?,
            },
        };
        Ok(found.into_iter())
    }

    async fn look_up(&self, host: &str) -> Found {
        let addresses = (self.lookup)(host.to_owned()).await?;
        let known = Known { addresses: addresses.clone(), at: Instant::now() };
        self.known.lock().insert(host.to_owned(), known);
        Ok(addresses)
    }

    fn recent(&self, host: &str) -> Option<Vec<SocketAddr>> {
        let known = self.known.lock();
        Some(known.get(host).filter(|known| known.at.elapsed() < AGE_MAX)?.addresses.clone())
    }
}

/// Whether DNS failed, rather than said that the name has no address. Only the C library's text for EAI_AGAIN tells them apart.
fn is_temporary(error: &io::Error) -> bool {
    let text = error.to_string();
    text.contains("Temporary failure") || text.contains("Try again")
}

/// Keeps a resolver's answers current, also for the hosts that are not in use.
pub(super) struct Refresher {
    resolver: Resolver,
    hosts: Vec<String>,
    due: Mutex<Instant>,
    tasks: Tasks,
}

impl Refresher {
    pub(super) fn new(resolver: Resolver, hosts: Vec<String>) -> Self {
        Self { resolver, hosts, due: Mutex::new(Instant::now()), tasks: Tasks::new("etcd") }
    }

    /// Looks up every host in the background, unless that was done recently.
    pub(super) fn refresh(&self) {
        let (mut due, now) = (self.due.lock(), Instant::now());
        if now < *due {
            return;
        }
        *due = now + REFRESH_INTERVAL;
        for host in &self.hosts {
            let (resolver, host) = (self.resolver.clone(), host.clone());
            self.tasks.spawn("lookup", async move {
                if let Err(error) = resolver.look_up(&host).await {
                    tracing::debug!(host, %error, "failed to look up an etcd endpoint");
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_dns_server_does_not_hide_a_host_that_was_never_used() {
        let answer: Arc<Mutex<Option<Result<u8, &str>>>> = Arc::default();
        let address = |last: u8| SocketAddr::from(([127, 0, 0, last], 0));
        let server = Arc::clone(&answer);
        let lookup = move |_: String| match *server.lock() {
            Some(answer) => {
                async move { Ok(vec![address(answer.map_err(io::Error::other)?)]) }.boxed()
            }
            None => pending().boxed(),
        };
        let resolver = Resolver { lookup: Arc::new(lookup), known: Arc::default() };
        let refresher = Refresher::new(resolver.clone(), vec!["etcd-2".to_owned()]);
        let resolve = async || {
            let found = resolver.clone().resolve("etcd-2".parse().expect("a name"));
            Some(timeout(2 * LOOKUP_WAIT, found).await.ok()?.map(Vec::from_iter).map_err(drop))
        };
        for last in [1, 2] {
            *answer.lock() = Some(Ok(last));
            refresher.refresh();
            sleep(REFRESH_INTERVAL).await;
            *answer.lock() = None;
            assert_eq!(resolve().await, Some(Ok(vec![address(last)])));
        }
        *answer.lock() = Some(Err("Temporary failure in name resolution"));
        assert_eq!(resolve().await, Some(Ok(vec![address(2)])));
        *answer.lock() = Some(Err("Name or service not known"));
        assert_eq!(resolve().await, Some(Err(())), "an answer counts, even if it has no address");
        *answer.lock() = None;
        sleep(AGE_MAX).await;
        assert_eq!(resolve().await, None, "an old address is not used");
    }
}
