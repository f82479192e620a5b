//! Finds this broker's unloaded segments, and has those loaded whose summary is missing or outdated. It reads a segment's ledger list
//! once for each [`BundleTenure`], and visits only the topics that have changed, unless policies or owners have.

use std::{collections::BTreeMap, time::Duration};

use geminga_base::store_watch::pause_after_sample;
use geminga_core::context::{BrokerContext, SharedContext};
use geminga_managed_ledger::StoredSummary;
use geminga_metadata::{StoreError, TXN_OPS_MAX};
use geminga_ownership::{BundleTenure, LoadReason, UnloadedSegment};
use geminga_proto::{
    ids::{Bundle, SegmentId, TopicId},
    names::{NamespaceName, TopicName},
    v1::ExpiredAction,
};
use tokio::{
    task::coop::consume_budget,
    time::{Instant, sleep},
};

use super::{now_ms, policies_hash, schedule_by_wall_clock};

const TIMERS_PAUSE: Duration = Duration::from_millis(500);
/// The other topics are scanned this often in `unasked_interval`.
const SCANS_PER_INTERVAL: u32 = 20;
/// For each broker of the cluster: after a restart or the loss of a zone they all need the store at once.
const STORE_PAUSE: Duration = Duration::from_millis(10);
/// A queue that leaves the TTL to its messages is loaded as if it had this one.
const ASSUMED_TTL_MS: u64 = 60_000;
/// All longer ones count as this one.
const TTL_MS_MAX: u64 = 3_600_000;

/// The topics of a scan. The many others must not delay those with timers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Topics {
    /// A subscription has a filter, an expiry or a length limit, or the topic has scheduled messages.
    WithTimers,
    Others,
}

struct Scan<'a> {
    context: &'a BrokerContext,
    tenures: BTreeMap<Bundle, Option<BundleTenure>>,
    hashes: BTreeMap<NamespaceName, Option<u32>>,
}

/// Runs until it is dropped.
pub(super) async fn run(shared: SharedContext, which: Topics) {
    let (cache, ownership) = (&shared.metadata_cache, &shared.ownership);
    let interval = match which {
        Topics::WithTimers => TIMERS_PAUSE,
        Topics::Others => shared.config.unasked_interval / SCANS_PER_INTERVAL,
    };
    let sources = [
        shared.policies.version.subscribe(),
        ownership.members().version(),
        shared.catalog.pairings().changes(),
    ];
    let (mut scanned, mut count) = (None, 0);
    let (mut changes_read, mut departures_read) = (0, 0);
    loop {
        sleep(pause_after_sample(interval, count)).await;
        if !shared.lease_status.confirmed() {
            ownership.unloaded().note_outage();
            continue;
        }
        if !cache.is_loaded() {
            continue;
        }
        let versions = Some(sources.each_ref().map(|it| *it.borrow()));
        let is_same = scanned.take() == versions;
        let changed = cache.changed_topics(&mut changes_read);
        let changed = changed.zip(ownership.departures(&mut departures_read)).filter(|_| is_same);
        let mut scan = Scan { context: &shared, tenures: BTreeMap::new(), hashes: BTreeMap::new() };
        let mut topics: Vec<TopicId> = match (changed, which) {
            (Some((stored, departed)), _) => [stored, departed].concat(),
            (None, Topics::WithTimers) => cache.always_on_topics(),
            // Those that the cache lacks are deleted.
            (None, Topics::Others) => {
                let known = ownership.unloaded().all().into_iter();
                known.map(|(id, _)| id.topic.visible()).chain(cache.topic_ids()).collect()
            }
        };
        topics.sort_unstable();
        topics.dedup();
        let has_timers = |id: TopicId| cache.has_always_on(id) || cache.has_scheduled_log(id);
        topics.retain(|id| has_timers(*id) == (which == Topics::WithTimers));
        count = topics.len();
        match scan.visit(topics, which).await {
            Ok(()) => scanned = versions,
            Err(error) => {
                tracing::debug!(%error, "failed to read the summaries of segments; will retry")
            }
        }
    }
}

/// The pause after a read or a load that nobody waits for.
pub(super) fn store_pause(context: &BrokerContext) -> Duration {
    STORE_PAUSE * context.ownership.members().with(|view| view.brokers.len()) as u32
}

impl Scan<'_> {
    async fn visit(&mut self, topics: Vec<TopicId>, which: Topics) -> Result<(), StoreError> {
        let (context, mut unread) = (self.context, Vec::new());
        let ownership = &context.ownership;
        for topic in topics {
            let ids = context.metadata_cache.segment_ids(topic);
            if ids.is_empty() {
                ownership.unloaded().remove_topic(topic);
            }
            let mut urgency = (which == Topics::Others).then_some(0);
            for id in ids {
                consume_budget().await;
                let bundle = id.bundle(context.catalog.bundles());
                let tenure =
                    *self.tenures.entry(bundle).or_insert_with(|| ownership.tenure(bundle));
                match (tenure, ownership.unloaded().get(id)) {
                    _ if ownership.is_in_memory(id) => {}
                    (None, _) => ownership.unloaded().remove(id),
                    (Some(tenure), Some(known)) if known.tenure == tenure => self.check(id, &known),
                    (Some(tenure), _) => {
                        unread.push((
                            id,
                            tenure,
                            *urgency.get_or_insert_with(|| self.urgency(topic)),
                        ));
                    }
                }
            }
        }
        // After a start, a retry must not wait for the summaries of all other queues.
        unread.sort_by_key(|(_, _, urgency)| *urgency);
        for some in unread.chunks(TXN_OPS_MAX) {
            let ids: Vec<SegmentId> = some.iter().map(|(id, ..)| *id).collect();
            let read_at = Instant::now();
            let stored = ownership.managed().summaries(&ids).await?;
            for (&(id, tenure, _), stored) in some.iter().zip(stored) {
                consume_budget().await;
                self.remember(id, tenure, stored, read_at);
            }
            if which == Topics::Others {
                sleep(store_pause(context)).await;
            }
        }
        Ok(())
    }

    fn remember(
        &mut self,
        id: SegmentId,
        tenure: BundleTenure,
        stored: StoredSummary,
        read_at: Instant,
    ) {
        let (cache, ownership) = (&self.context.metadata_cache, &self.context.ownership);
        let Some(topic) = self.name_of(id.topic) else { return };
        let mut summary = match stored {
            StoredSummary::Unloaded(summary) => Some(summary),
            // Only its cursors know the dead letters of earlier messages.
            StoredSummary::Empty(summary)
                if summary.next_offset == 0 || cache.subscriptions_of(id.topic) == Some(0) =>
            {
                Some(summary)
            }
            StoredSummary::Empty(_) | StoredSummary::Unknown => None,
        };
        if let Some(summary) = &mut summary {
            summary.cursors.shrink_to_fit();
        }
        let segment = UnloadedSegment::new(topic, summary, tenure);
        if let Some(known) = ownership.note_unloaded(id, segment, read_at) {
            schedule_by_wall_clock(self.context, id, &known);
            self.check(id, &known);
        }
    }

    /// Has the segment loaded unless its summary is of the present settings.
    fn check(&mut self, id: SegmentId, segment: &UnloadedSegment) {
        let (context, namespace) = (self.context, segment.topic.namespace());
        let (cache, unloaded) = (&context.metadata_cache, context.ownership.unloaded());
        let (summary, revision) =
            (segment.summary.as_ref(), cache.settings_revision(id.topic.visible()));
        // A summary from the time on standby has no timers.
        let writable = context.catalog.pairings().get(namespace).filter(|it| !it.is_standby);
        let phase = writable.map_or(0, |pairing| pairing.phase);
        let has_changed = summary.is_none_or(|it| {
            it.phase < phase || revision.is_some_and(|now| now.0 > it.settings_revision)
        });
        if has_changed && (cache.has_always_on(id.topic) || id.topic.is_scheduled_log()) {
            return unloaded.schedule(id, LoadReason::UnknownTimers, self.urgency(id.topic));
        }
        let hash = *self
            .hashes
            .entry(namespace.clone())
            .or_insert_with(|| policies_hash(context, namespace));
        let may_have_work = summary.is_none_or(|summary| {
            summary.stored_bytes + summary.compacted_bytes > 0
                && (has_changed || hash.is_some_and(|hash| hash != summary.policies_hash))
        });
        if may_have_work {
            unloaded.schedule(id, LoadReason::Maintenance, now_ms(context));
        }
    }

    /// A time long past, and the earlier the sooner a timer matters. Applications wait for the dead letters of a queue with a short TTL.
    fn urgency(&self, topic: TopicId) -> u64 {
        let cache = &self.context.metadata_cache;
        if cache.has_scheduled_log(topic.visible()) {
            return 0;
        }
        let names = cache.subscription_names(topic);
        let queues = names.iter().filter_map(|name| Some(cache.subscription(topic, name)?.queue));
        let routing = queues.filter(|queue| queue.expired() == ExpiredAction::DeadLetter);
        routing.map(|queue| queue.ttl_ms.unwrap_or(ASSUMED_TTL_MS)).fold(TTL_MS_MAX, u64::min)
    }

    fn name_of(&self, id: TopicId) -> Option<TopicName> {
        let hidden = id.visible().hidden_logs().iter().position(|log| *log == id);
        self.context.metadata_cache.with_topic(id.visible(), |topic| match hidden {
            Some(index) => topic.name.hidden_logs()[index].clone(),
            None => topic.name.clone(),
        })
    }
}
