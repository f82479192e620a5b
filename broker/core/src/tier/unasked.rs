//! Loads segments that no client asks for. Policies act only on loaded segments, and after a restart or a crash a segment may never
//! be requested. So each broker loads those that are placed on it, have a policy and hold messages, one at a time since nobody is
//! waiting.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use geminga_metadata::Revision;
use geminga_proto::{
    ids::{Bundle, SegmentId, TopicId},
    names::TopicName,
};
use tokio::{
    task::coop::consume_budget,
    time::{Instant, sleep},
};

use super::{abandoned, policies::policy_of};
use crate::{
    catalog::{Hint, PolicyCache, TOPICS_PER_READ, Topic},
    context::{Context, SharedContext},
    errors::Refusal,
    half::Logs,
};

/// Segments for which there was nothing to do, with the hints from before that was read: they cost the store nothing until these
/// change.
type Needless = BTreeMap<SegmentId, (Hint, Tenure)>;

/// Once in this many rounds they are read again anyway: one may have been loaded, written to and fenced between two rounds. Each
/// round does that for another part of the bundles.
const ROUNDS_KEPT: u32 = 60;

/// The pause between two reads, for each broker of the cluster: after a restart or the loss of a zone they all read at once.
const READ_PAUSE: Duration = Duration::from_millis(20);

/// While this stays the same, no other broker has written to a bundle's segments, as far as the cache knows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tenure {
    /// This broker holds the claim that was created at this revision.
    Claimed(Revision),
    /// It holds no claim, and the brokers have been the same since this time.
    Unclaimed(Instant),
}

/// The segments that are placed on this broker. Finding them takes a pass over all topics, so they are kept until the topics or the
/// bundles change.
#[derive(Default)]
struct Placed {
    topics_version: u64,
    bundles: BTreeSet<Bundle>,
    segments: Vec<SegmentId>,
    /// The topics that exist only for queues, also if their deletion has begun.
    of_queues: Vec<TopicId>,
}

/// While this stays the same, so do the hints and tenures of all placed segments.
#[derive(Default, PartialEq, Eq)]
struct Versions {
    topics: u64,
    levels: u64,
    tenures: Vec<(Bundle, Tenure)>,
}

struct Candidate {
    id: SegmentId,
    topic: TopicName,
    hints: (Hint, Tenure),
}

/// Runs until it is dropped.
pub(super) async fn keep_loading(shared: SharedContext, levels: PolicyCache) {
    let (mut needless, mut placed) = (Needless::new(), Placed::default());
    let (bundles, mut versions) = (shared.catalog.bundles(), Versions::default());
    for round in (0..ROUNDS_KEPT).cycle() {
        sleep(shared.config.unasked_interval).await;
        needless.retain(|id, _| id.bundle(bundles).0 % ROUNDS_KEPT != round);
        placed.update(&shared).await;
        let now = placed.versions(&shared, &levels);
        let doubtful =
            if now == versions { Needless::new() } else { std::mem::take(&mut needless) };
        versions = now;
        let found = candidates(&shared, &levels, &placed.segments, doubtful, &mut needless).await;
        for some in found.chunks(TOPICS_PER_READ) {
            if let Err(refusal) = load(&shared, some, &mut needless).await {
                tracing::debug!(%refusal, "failed to check for segments that no client has loaded; will retry");
                break;
            }
            let brokers = shared.ownership.members().with(|view| view.brokers.len());
            sleep(READ_PAUSE * brokers as u32).await;
        }
        abandoned::delete_among(&shared, &placed.of_queues).await;
    }
}

impl Placed {
    async fn update(&mut self, context: &Context) {
        let topics_version = *context.metadata_cache.version().borrow();
        let count = context.catalog.bundles();
        let is_placed_here = |bundle: &Bundle| context.ownership.is_bundle_placed_here(*bundle);
        let bundles: BTreeSet<Bundle> = (0..count).map(Bundle).filter(is_placed_here).collect();
        if topics_version == self.topics_version && bundles == self.bundles {
            return;
        }
        let (mut segments, mut of_queues, mut last) = (Vec::new(), Vec::new(), None);
        while let Some(topic) = context.metadata_cache.topic_after(last) {
            consume_budget().await;
            last = Some(topic.id);
            let is_here = |id: &SegmentId| bundles.contains(&id.bundle(count));
            let first = SegmentId { topic: topic.id, segment: 0 };
            if abandoned::is_disposable(&topic) && is_here(&first) {
                of_queues.push(topic.id);
            }
            if topic.deleting {
                continue;
            }
            segments.extend(topic.segment_ids().filter(is_here));
            if context.metadata_cache.has_half_logs(topic.id) {
                let Logs { prepared, dead_letters, outcomes } = Logs::of(topic.id);
                segments.extend([prepared, dead_letters, outcomes].into_iter().filter(is_here));
            }
        }
        *self = Self { topics_version, bundles, segments, of_queues };
    }

    fn versions(&self, context: &Context, levels: &PolicyCache) -> Versions {
        let tenures = self.bundles.iter().map(|bundle| (*bundle, tenure(context, *bundle)));
        Versions {
            topics: self.topics_version,
            levels: *levels.version.borrow(),
            tenures: tenures.collect(),
        }
    }
}

fn tenure(context: &Context, bundle: Bundle) -> Tenure {
    let members = context.ownership.members();
    match members.claim_of(bundle) {
        Some(claim) if claim.instance == context.ownership.instance() => {
            Tenure::Claimed(claim.create_revision)
        }
        _ => Tenure::Unclaimed(members.stable_since()),
    }
}

/// The segments to check. Those that needed no work are skipped while nothing about them has changed: those of `doubtful`
/// return to `needless` if their hints are still the same.
async fn candidates(
    context: &Context,
    levels: &PolicyCache,
    placed: &[SegmentId],
    doubtful: Needless,
    needless: &mut Needless,
) -> Vec<Candidate> {
    for segment in context.ownership.served() {
        needless.remove(&segment.id());
    }
    let (bundles, mut found) = (context.catalog.bundles(), Vec::new());
    for &id in placed {
        consume_budget().await;
        if needless.contains_key(&id) || context.ownership.loaded(id).is_some() {
            continue;
        }
        let owner = id.topic.owner_of_half_log().unwrap_or(id.topic);
        let named = |topic: &Topic| match owner.half_logs().iter().position(|log| *log == id.topic)
        {
            Some(index) => (topic.name.half_logs()[index].clone(), topic.revision),
            None => (topic.name.clone(), topic.revision),
        };
        let Some((topic, revision)) = context.metadata_cache.with_topic(owner, named) else {
            continue;
        };
        let hints = (levels.hint(&topic, Some(revision)), tenure(context, id.bundle(bundles)));
        if doubtful.get(&id) == Some(&hints) {
            needless.insert(id, hints);
        } else {
            found.push(Candidate { id, topic, hints });
        }
    }
    found
}

async fn load(
    context: &Context,
    some: &[Candidate],
    needless: &mut Needless,
) -> Result<(), Refusal> {
    let topics: Vec<_> = some.iter().map(|one| (one.id.topic, one.topic.clone())).collect();
    let policies = context.catalog.configured_policies_of(&topics).await?;
    let mut with_policy = Vec::new();
    for (one, set) in some.iter().zip(policies) {
        if set.is_some_and(|set| policy_of(&set, one.id.segment).is_some()) {
            with_policy.push(one);
        } else {
            needless.insert(one.id, one.hints);
        }
    }
    let ids: Vec<SegmentId> = with_policy.iter().map(|one| one.id).collect();
    let keep_messages = context.ownership.managed().keep_messages(&ids).await?;
    for (one, keeps_messages) in with_policy.into_iter().zip(keep_messages) {
        if keeps_messages {
            // A failed load logs its own error, and the next round tries again.
            drop(context.ownership.segment(one.id).await);
        } else {
            needless.insert(one.id, one.hints);
        }
    }
    Ok(())
}
