//! The cluster's topics, and their clients: a producer for each hot segment, and callers that keep quiet segments loaded.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use geminga_proto::{
    admin::v1::{
        CreateTopicRequest, SetPoliciesRequest, TierStatusRequest, admin_client::AdminClient,
    },
    ids::{Bundle, SegmentId, TopicId},
    v1::{Message, Policies, SendRequest, messages_client::MessagesClient},
};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::{Status, service::Routes};
use tonic_types::StatusExt;

use super::{
    brokers::{Brokers, ROLL_AGE_MIN},
    world::{SHRINK, World},
};

/// Each has a segment for every broker.
const HOT_TOPICS: usize = 5;
/// The true rate of a hot segment: 20,000 messages of 1 KiB.
const HOT_BYTES_PER_SECOND: u64 = 20_000 * 1_024;
/// A hot segment gets the messages of this time in one batch, so three in a round of the balancer.
const BATCH_INTERVAL: Duration = Duration::from_secs(10);
/// The quiet topics for each broker, those of them that clients use, and the segments of each.
const QUIET_TOPICS: usize = 100;
const USED_TOPICS: usize = 5;
const QUIET_SEGMENTS: u32 = 100;
/// The pause between two calls on a hot segment while its broker stops.
const PROBE_PAUSE: Duration = Duration::from_millis(4);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A call that has not succeeded after this time is given up.
const GIVE_UP_AFTER: Duration = Duration::from_secs(90);

/// The clients' experience in one scene.
#[derive(Clone, Debug, Default)]
pub(super) struct Experience {
    /// The calls that had to be repeated, by their error without its numbers.
    pub(super) errors: BTreeMap<String, u64>,
    pub(super) given_up: u64,
}

pub(super) struct Clients {
    world: Arc<World>,
    brokers: Arc<Brokers>,
    hot: Vec<Hot>,
    /// Whether the pauses between batches vary by half.
    pub(super) jitters: AtomicBool,
    experience: Mutex<Experience>,
}

struct Hot {
    topic: String,
    segment: u32,
    bundle: Bundle,
    /// Its rate, as a multiple of the usual one.
    weight: AtomicU32,
}

impl Hot {
    fn request(&self, bytes: u64) -> SendRequest {
        let message =
            Message { value: Some(vec![0u8; bytes as usize].into()), ..Message::default() };
        SendRequest {
            topic: self.topic.clone(),
            messages: vec![message],
            segment: Some(self.segment),
            ..SendRequest::default()
        }
    }
}

impl Clients {
    /// Creates all topics.
    pub(super) async fn new(world: &Arc<World>, brokers: &Arc<Brokers>) -> Arc<Self> {
        let (size, mut admin) = (world.size, AdminClient::new(brokers.connect(None).0));
        let (segments, mut hot) = (size.brokers as u32, Vec::new());
        for number in 0..HOT_TOPICS {
            let name = format!("public/default/hot-{number}");
            let topic = create_topic(&mut admin, &name, segments).await;
            let retention_ms = Some(size.steady.as_millis() as u64 / 2);
            let policies = Some(Policies { retention_ms, ..Policies::default() });
            let request = SetPoliciesRequest { scope: name.clone(), policies, unset: Vec::new() };
            admin.set_policies(request).await.expect("the policy is set");
            hot.extend((0..segments).map(|segment| Hot {
                topic: name.clone(),
                segment,
                bundle: SegmentId { topic, segment }.bundle(size.bundles()),
                weight: AtomicU32::new(1),
            }));
        }
        for number in 0..QUIET_TOPICS * size.brokers {
            create_topic(&mut admin, &quiet_topic(number), QUIET_SEGMENTS).await;
        }
        Arc::new(Self {
            world: Arc::clone(world),
            brokers: Arc::clone(brokers),
            hot,
            jitters: AtomicBool::new(false),
            experience: Mutex::default(),
        })
    }

    pub(super) fn experience(&self) -> MutexGuard<'_, Experience> {
        self.experience.lock().expect("no panic in here")
    }

    pub(super) fn hot_segments(&self) -> usize {
        self.hot.len()
    }

    /// The number of hot segments and of the quiet ones that clients use.
    pub(super) fn used_segments(&self) -> usize {
        self.hot.len() + USED_TOPICS * self.world.size.brokers * QUIET_SEGMENTS as usize
    }

    /// Starts the producers one after another, so that their rolls are spread evenly.
    pub(super) fn start_producers(self: &Arc<Self>) {
        for at in 0..self.hot.len() {
            let first = Instant::now() + ROLL_AGE_MIN * at as u32 / self.hot.len() as u32;
            self.world.tasks.spawn("producer", Arc::clone(self).produce(at, first));
        }
    }

    async fn produce(self: Arc<Self>, at: usize, mut next: Instant) {
        let (hot, random) = (&self.hot[at], self.world.random.fork());
        let request = hot.request(HOT_BYTES_PER_SECOND * BATCH_INTERVAL.as_secs() / SHRINK);
        loop {
            sleep_until(next).await;
            let send = |services: Routes| {
                let request = request.clone();
                async move { MessagesClient::new(services).send(request).await.map(drop) }
            };
            self.repeat(Some(hot.bundle), send).await;
            let jitters = self.jitters.load(Ordering::Relaxed);
            let percent = if jitters { 50 + random.below(101) as u32 } else { 100 };
            let pause = BATCH_INTERVAL * percent / 100 / hot.weight.load(Ordering::Relaxed);
            next = Instant::now().max(next + pause);
        }
    }

    /// Calls the hot segments of a broker until it has stopped, at their owners and at any broker. The steps of a move last for
    /// milliseconds, so the producers would seldom meet one.
    pub(super) async fn probe_until_stopped(&self, number: usize) {
        let probe = async |hot: &Hot, bundle: Option<Bundle>| {
            let request = hot.request(1);
            let send = |services: Routes| {
                let request = request.clone();
                async move { MessagesClient::new(services).send(request).await.map(drop) }
            };
            while self.brokers.numbers().contains(&number) {
                self.repeat(bundle, send).await;
                sleep(PROBE_PAUSE).await;
            }
        };
        let mut probes = Vec::new();
        for hot in &self.hot {
            if self.brokers.owner(hot.bundle).await == Some(number) {
                probes.extend([probe(hot, Some(hot.bundle)), probe(hot, None)]);
            }
        }
        join_all(probes).await;
    }

    /// Asks for the used ones of the quiet topics within this time, which loads their segments.
    pub(super) async fn load_quiet_segments(&self, within: Duration) {
        let (topics, began) = (USED_TOPICS * self.world.size.brokers, Instant::now());
        for number in 0..topics {
            sleep_until(began + within * number as u32 / topics as u32).await;
            let ask = |services: Routes| {
                let request = TierStatusRequest { topic: quiet_topic(number) };
                async move { AdminClient::new(services).tier_status(request).await.map(drop) }
            };
            self.repeat(None, ask).await;
        }
    }

    /// Repeats a call until it succeeds, at the bundle's owner or at any broker.
    async fn repeat<F>(&self, bundle: Option<Bundle>, call: impl Fn(Routes) -> F)
    where
        F: Future<Output = Result<(), Status>>,
    {
        let attempts = async {
            loop {
                let owner = match bundle {
                    Some(bundle) => self.brokers.owner(bundle).await,
                    None => None,
                };
                let (services, process) = self.brokers.connect(owner);
                let error = match process.run_until_cancelled(Box::pin(call(services))).await {
                    Some(Ok(())) => return,
                    Some(Err(status)) => {
                        let reason = status.get_details_error_info().map(|info| info.reason);
                        let message = status.message().replace(char::is_numeric, "");
                        format!("{} {message}", reason.unwrap_or_default())
                    }
                    None => "the connection broke".to_owned(),
                };
                *self.experience().errors.entry(error).or_default() += 1;
                sleep(RETRY_PAUSE).await;
            }
        };
        if timeout(GIVE_UP_AFTER, attempts).await.is_err() {
            self.experience().given_up += 1;
        }
    }

    /// The true load of each broker, in hot segments; none while one of those has no owner.
    pub(super) async fn loads(&self) -> Option<BTreeMap<usize, u32>> {
        let mut loads: BTreeMap<usize, u32> =
            self.brokers.numbers().into_iter().map(|number| (number, 0)).collect();
        for hot in &self.hot {
            let owner = self.brokers.owner(hot.bundle).await?;
            *loads.entry(owner).or_default() += hot.weight.load(Ordering::Relaxed);
        }
        Some(loads)
    }

    /// Doubles the rate of hot segments on a fifth of the brokers. Those that share their bundle with another keep their rate,
    /// so that no bundle alone overloads a broker.
    pub(super) async fn jump(&self) {
        let mut by_owner: BTreeMap<Option<usize>, Vec<&Hot>> = BTreeMap::new();
        for hot in &self.hot {
            if self.hot.iter().filter(|other| other.bundle == hot.bundle).count() == 1 {
                by_owner.entry(self.brokers.owner(hot.bundle).await).or_default().push(hot);
            }
        }
        let mut of_brokers: Vec<Vec<&Hot>> = by_owner.into_values().collect();
        of_brokers.sort_by_key(|segments| Reverse(segments.len()));
        for hot in of_brokers.iter().take(self.world.size.brokers.div_ceil(5)).flatten() {
            hot.weight.store(2, Ordering::Relaxed);
        }
    }
}

fn quiet_topic(number: usize) -> String {
    format!("public/default/quiet-{number}")
}

async fn create_topic(admin: &mut AdminClient<Routes>, name: &str, segments: u32) -> TopicId {
    let request =
        CreateTopicRequest { name: name.to_owned(), segments, ..CreateTopicRequest::default() };
    TopicId(admin.create_topic(request).await.expect("the topic is created").into_inner().id)
}
