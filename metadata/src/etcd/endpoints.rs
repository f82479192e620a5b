//! Endpoint failover: connects to one endpoint at a time, enforces call deadlines, and moves to the next endpoint when one fails.
//!
//! The first call that needs the current endpoint connects to it. A call that fails because of the endpoint (no connection, no
//! answer) drops the connection for all further calls, which start with the next endpoint. So does the connection's monitor
//! (`link.rs`), which also ends its calls and watches. An election is no failure of the endpoint: calls wait for the new leader.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
};

use geminga_runtime::tasks::Tasks;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::{
    addresses::{Refresher, Resolver},
    api::ResponseHeader,
    client::Client,
    config::EtcdConfig,
    fate::{Fate, fate},
    link::{Link, LinkParts},
};

/// Whether a call may be sent again while its first try may still be carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repeat {
    /// Reads, renewals: doing it twice does no harm.
    Harmless,
    /// Changes: sent once, then the caller decides (MD3).
    Never,
}

pub(super) struct Endpoints {
    parts: Arc<LinkParts>,
    addresses: Refresher,
    current: Mutex<Current>,
    /// Whether the last call was answered. Only a change of that is logged.
    answering: AtomicBool,
    /// The etcd cluster that answered first; 0 before that.
    cluster: AtomicU64,
}

struct Current {
    index: usize,
    link: Option<Arc<Link>>,
}

impl Current {
    /// A late failure of an earlier link does not count against this one.
    fn take_if_it_is(&mut self, link: &Arc<Link>) -> bool {
        self.link.take_if(|current| Arc::ptr_eq(current, link)).is_some()
    }
}

impl fmt::Debug for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoints")
            .field("endpoints", &self.parts.config.endpoints)
            .finish_non_exhaustive()
    }
}

impl Endpoints {
    pub(super) fn new(config: EtcdConfig) -> Self {
        let (index, resolver) = (config.first % config.endpoints.len(), Resolver::default());
        let (revision, tasks) = (AtomicI64::new(0), Tasks::new("etcd"));
        Self {
            addresses: Refresher::new(resolver.clone(), config.host_names()),
            parts: Arc::new(LinkParts { config, resolver, revision, tasks }),
            current: Mutex::new(Current { index, link: None }),
            answering: AtomicBool::new(false),
            cluster: AtomicU64::new(0),
        }
    }

    /// Makes a call, within the request deadline. A call that surely was not carried out is tried on every endpoint; one
    /// that may have been, only if its repetition is harmless.
    ///
    /// A call that is dropped may have been carried out, or may still be.
    pub(super) async fn call<T, F>(
        &self,
        repeat: Repeat,
        send: impl FnMut(Client) -> F,
    ) -> Result<T, Fate>
    where
        F: Future<Output = Result<T, Status>>,
    {
        self.call_with_link(repeat, send).await.map(|(answer, _)| answer)
    }

    /// As [`Self::call`], and also returns the link that answered.
    pub(super) async fn call_with_link<T, F>(
        &self,
        repeat: Repeat,
        mut send: impl FnMut(Client) -> F,
    ) -> Result<(T, Arc<Link>), Fate>
    where
        F: Future<Output = Result<T, Status>>,
    {
        self.addresses.refresh();
        let start = Instant::now();
        let deadline = start + self.parts.config.request_deadline;
        let mut tries_left = self.parts.config.endpoints.len();
        let mut logged_in_again = false;
        loop {
            // A repeatable call does not spend all its time on an endpoint that may be hung.
            let until = match repeat {
                Repeat::Harmless if tries_left > 1 => {
                    let now = Instant::now();
                    now + deadline.saturating_duration_since(now) / 2
                }
                _ => deadline,
            };
            let (link, sent) = (self.link()?, AtomicBool::new(false));
            let attempt = async {
                let client = link.client().await?;
                sent.store(true, Ordering::Relaxed);
                send(client).await.map_err(|error| fate(&error))
            };
            let answer = tokio::select! {
                biased;
                answer = timeout_at(until, attempt) => answer.unwrap_or_else(|_| Err(no_answer(start))),
                fate = link.interruption() => Err(fate),
            };
            let was_sent = sent.load(Ordering::Relaxed);
            let fate = match answer {
                Ok(answer) => {
                    if !self.answering.swap(true, Ordering::Relaxed) {
                        tracing::info!("etcd answers");
                    }
                    return Ok((answer, link));
                }
                Err(Fate::Unsure(reason)) if !was_sent => Fate::NotDone(reason),
                Err(fate) => fate,
            };
            let may_repeat = repeat == Repeat::Harmless || !was_sent;
            let again = match &fate {
                Fate::NoLeader => {
                    if self.answering.swap(false, Ordering::Relaxed) {
                        tracing::warn!("the etcd member has no leader");
                    }
                    link.await_election(deadline).await
                }
                Fate::LeaderChanged => may_repeat,
                // The next link to the same endpoint logs in.
                Fate::LoggedOut(_) if !logged_in_again => {
                    logged_in_again = true;
                    self.current.lock().take_if_it_is(&link);
                    true
                }
                Fate::NotDone(_) | Fate::Unsure(_) | Fate::LoggedOut(_) => {
                    self.leave(&link, &fate);
                    tries_left -= 1;
                    tries_left > 0 && (may_repeat || matches!(fate, Fate::NotDone(_)))
                }
                _ => false,
            };
            if !again || Instant::now() >= deadline {
                return Err(fate);
            }
        }
    }

    pub(super) fn prefix(&self) -> &str {
        &self.parts.config.prefix
    }

    /// The answer's header, if it came from the etcd cluster that answered first. Endpoints of two clusters in one list
    /// would be two stores in one; so would an etcd restored from a backup under a running process (T27).
    pub(super) fn same_cluster(
        &self,
        header: Option<ResponseHeader>,
    ) -> Result<ResponseHeader, Fate> {
        let header = header.ok_or_else(|| Fate::Unsure("an answer has no header".to_owned()))?;
        let first = self.cluster.compare_exchange(
            0,
            header.cluster_id,
            Ordering::Relaxed,
            Ordering::Relaxed,
        );
        match first {
            Err(known) if known != header.cluster_id => {
                tracing::error!(known, found = header.cluster_id, "another etcd cluster answered");
                let fate = Fate::Unsure(format!(
                    "an endpoint belongs to etcd cluster {:x}, the first to {known:x}",
                    header.cluster_id
                ));
                let link = self.current.lock().link.clone();
                if let Some(link) = link {
                    self.leave(&link, &fate);
                }
                Err(fate)
            }
            _ => {
                self.parts.revision.store(header.revision, Ordering::Relaxed);
                Ok(header)
            }
        }
    }

    /// The link for the next call; opens it if there is none.
    fn link(&self) -> Result<Arc<Link>, Fate> {
        let mut current = self.current.lock();
        if let Some(link) = current.link.clone() {
            match link.successor() {
                None => return Ok(link),
                Some(index) => *current = Current { index, link: None },
            }
        }
        let link = Link::open(&self.parts, current.index);
        let link = Arc::new(link.map_err(|error| Fate::NotDone(error.to_string()))?);
        current.link = Some(Arc::clone(&link));
        Ok(link)
    }

    /// Goes on to the next endpoint, unless another caller did so already. Watches stay until the link's monitor ends them.
    fn leave(&self, link: &Arc<Link>, fate: &Fate) {
        let (endpoints, mut current) = (&self.parts.config.endpoints, self.current.lock());
        if !current.take_if_it_is(link) {
            return;
        }
        let endpoint = &endpoints[current.index];
        if self.answering.swap(false, Ordering::Relaxed) {
            tracing::warn!(endpoint, ?fate, "etcd endpoint failed; trying the next one");
        } else {
            tracing::debug!(endpoint, ?fate, "etcd endpoint does not answer");
        }
        current.index = link.successor().unwrap_or((current.index + 1) % endpoints.len());
    }
}

fn no_answer(since: Instant) -> Fate {
    Fate::Unsure(format!("no answer within {} ms", since.elapsed().as_millis()))
}
