//! The watched layout of a topic: read once before anything is routed, then kept current by a task.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use geminga_proto::{
    names::{SubscriptionName, TopicName},
    reason::Reason,
    v1::{WatchReply, WatchRequest, discovery_client::DiscoveryClient},
};
use geminga_runtime::{random::Random, tasks::Tasks, waits::Changed, watch};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{
    backoff::Backoff,
    connection::{Connections, Opening, Owner, Watching},
    error::{Error, LastRefusal},
    routing::Table,
};

/// One answer of the server, prepared for use.
#[derive(Clone, Debug, Default)]
pub(crate) struct Known {
    pub(crate) table: Table,
    /// The id of the topic that has the name now.
    pub(crate) topic_id: u64,
    /// Segment to `host:port`, where known.
    owners: BTreeMap<u32, String>,
    cluster: String,
}

impl Known {
    /// The segment's last known owner, as a hint.
    pub(crate) fn owner(&self, segment: u32) -> Option<&str> {
        self.owners.get(&segment).map(String::as_str).filter(|address| !address.is_empty())
    }

    /// The owner at this address, which must be of the layout's cluster.
    pub(crate) fn owner_at(&self, address: String) -> Owner {
        Owner { address, cluster: self.cluster.clone() }
    }

    fn of(reply: &WatchReply) -> Option<Self> {
        let table = Table::new(reply.layout.as_ref()?);
        let owners = reply.owners.iter().map(|hint| (hint.segment, hint.address.clone())).collect();
        Some(Self { table, topic_id: reply.topic_id, owners, cluster: reply.cluster.clone() })
    }
}

/// The last received layout; clones share it. The task that keeps it current belongs to the given owner.
#[derive(Clone, Debug)]
pub(crate) struct LayoutWatch(watch::Receiver<Arc<Known>>, Arc<Learner>);

/// Decides which of the server's answers is the layout.
#[derive(Debug)]
struct Learner {
    known: watch::Sender<Arc<Known>>,
    /// The server's last answer, if it had a lower epoch: that broker lags, or a restore has lost a change.
    older: Mutex<Option<Known>>,
}

impl Learner {
    fn learn(&self, news: Known) {
        let mut older = self.older.lock();
        let now = Arc::clone(&self.known.borrow());
        if news.table.epoch < now.table.epoch && news.topic_id == now.topic_id {
            *older = Some(news);
        } else {
            *older = None;
            self.known.send_replace(Arc::new(news));
        }
    }
}

/// The purpose of a lookup. The server checks that permission, so a refusal names the right grant.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose<'a> {
    Publish,
    /// Without a subscription: a reader.
    Consume(Option<&'a SubscriptionName>),
}

/// Time for one attempt to get a first answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

impl LayoutWatch {
    /// Reads the layout; a server that does not answer is asked again until `deadline`.
    ///
    /// # Errors
    /// The refusal, or the error that kept the layout from being read in time.
    pub(crate) async fn start(
        connections: &Connections,
        topic: &TopicName,
        create_if_missing: bool,
        purpose: Purpose<'_>,
        random: &Random,
        tasks: &Tasks,
        deadline: Instant,
    ) -> Result<Self, Error> {
        let (action, subscription) = match purpose {
            Purpose::Publish => ("publish", None),
            Purpose::Consume(subscription) => ("consume", subscription),
        };
        let request = WatchRequest {
            topic: topic.to_string(),
            create_if_missing,
            action: action.to_owned(),
            subscription: subscription.map(ToString::to_string).unwrap_or_default(),
            zone: connections.zone().to_owned(),
        };
        let mut backoff = Backoff::new(random.clone());
        let mut refusal = LastRefusal::default();
        let (stream, first) = loop {
            let error = match timeout_at(deadline, open(connections, &request)).await {
                Ok(Ok(opened)) => break opened,
                Ok(Err(error)) => error,
                Err(_) => Error::Unavailable("the server did not answer in time".into()),
            };
            let error = refusal.explain(error);
            let pause = backoff.pause(error.retry_after());
            if connections.is_hopeless(&error) || Instant::now() + pause >= deadline {
                return Err(error);
            }
            sleep(pause).await;
        };
        let (known, watch) = watch::channel(Arc::new(first));
        let learner = Arc::new(Learner { known, older: Mutex::default() });
        let keeper = keep(
            connections.clone(),
            WatchRequest { create_if_missing: false, ..request },
            backoff,
            stream,
            Arc::clone(&learner),
        );
        let stop = tasks.token();
        tasks.spawn("layout", async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = keeper => {}
            }
        });
        Ok(Self(watch, learner))
    }

    /// Adopts a layout with a lower epoch, once a server has refused a stream for the present one.
    pub(crate) fn on_refused(&self, error: &Error) {
        if matches!(error.reason(), Some(Reason::LayoutChanged | Reason::SegmentNotFound)) {
            let mut older = self.1.older.lock();
            if let Some(known) = older.take() {
                self.1.known.send_replace(Arc::new(known));
            }
        }
    }

    pub(crate) fn get(&self) -> Arc<Known> {
        Arc::clone(&self.0.borrow())
    }

    /// Notifies of layout changes.
    pub(crate) fn changed(&self) -> Changed<Arc<Known>> {
        Changed::new(self.0.clone())
    }

    /// Calls `look` with the layout. It must not block.
    pub(crate) fn with<T>(&self, look: impl FnOnce(&Known) -> T) -> T {
        look(&self.0.borrow())
    }
}

async fn open(
    connections: &Connections,
    request: &WatchRequest,
) -> Result<(Watching<WatchReply>, Known), Error> {
    let request = request.clone();
    let call = |mut client: DiscoveryClient<_>| -> Opening<_> {
        Box::pin(async move { client.watch(request).await })
    };
    let mut stream = connections.watch(ANSWER_TIMEOUT, call).await?;
    let first = async {
        while let Some(reply) =
            stream.message().await.map_err(|status| connections.error(status))?
        {
            if let Some(known) = Known::of(&reply) {
                return Ok(known);
            }
        }
        Err(Error::Unavailable("the server ended the watch without an answer".into()))
    };
    let known = timeout(ANSWER_TIMEOUT, first).await.unwrap_or_else(|_| {
        Err(Error::Unavailable("the server did not say the topic's layout in time".into()))
    })?;
    Ok((stream, known))
}

/// Follows changes; after a break it reads everything again.
async fn keep(
    connections: Connections,
    request: WatchRequest,
    mut backoff: Backoff,
    mut stream: Watching<WatchReply>,
    learner: Arc<Learner>,
) {
    loop {
        while let Ok(Some(reply)) = stream.message().await {
            if let Some(news) = Known::of(&reply) {
                learner.learn(news);
            }
        }
        stream = loop {
            sleep(backoff.pause(None)).await;
            if let Ok((stream, news)) = open(&connections, &request).await {
                learner.learn(news);
                backoff.reset();
                break stream;
            }
        };
    }
}
