//! Locates segments, here or at another broker, for callers that can be redirected or that relay.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use geminga_base::{errors::Refusal, followers::FollowedKeys};
use geminga_proto::{
    ids::{Bundle, SegmentId},
    reason::Reason,
    v1::OwnerHint,
};
use geminga_runtime::{boxed, waits::PollOnWake};
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

use crate::{CachedClaim, LOOK_AGAIN, Ownership, Segment, hint, registry::Turn};

/// For this long after the connection to an owner broke, callers wait for its claims to end instead of being redirected to it (O5).
const VERDICT_MAX: Duration = Duration::from_millis(600);

/// The location of a segment.
#[derive(Clone, Debug)]
pub enum SegmentLocation {
    Here(Arc<Segment>),
    Elsewhere(OwnerHint),
}

impl Ownership {
    /// Locates a segment: loaded here, or at the broker that claims it or should. A cached claim is enough to redirect a client,
    /// even while the store is unavailable; without one the store is read.
    ///
    /// # Errors
    /// As [`Self::segment`], without NOT_OWNER.
    pub async fn find(&self, id: SegmentId) -> Result<SegmentLocation, Refusal> {
        if let Some(to) = self.leaving(id) {
            return Ok(SegmentLocation::Elsewhere(to));
        }
        if let Some(segment) = self.used(id) {
            return Ok(SegmentLocation::Here(segment));
        }
        let news = Arc::new(Notify::new());
        let _following = self.follow([id].into_iter(), &news);
        while let Some(owner) = self.claimed_elsewhere(id) {
            let claim = self.inner.members.claim_of(self.bundle(id));
            let broke_at =
                claim.and_then(|claim| self.inner.failure_detector.broke_at(&claim.broker));
            if broke_at.is_none_or(|at| at.elapsed() >= VERDICT_MAX) {
                return Ok(SegmentLocation::Elsewhere(owner));
            }
            let _or_no_news = timeout(LOOK_AGAIN, news.notified()).await;
        }
        self.find_again(id).await
    }

    /// The segments that [`Self::find`] would find here without a wait. Its locks are taken once for all of them.
    pub fn used_all(&self, ids: &[SegmentId]) -> Vec<Option<Arc<Segment>>> {
        let leaving: BTreeSet<Bundle> = self.inner.leaving.read().keys().copied().collect();
        let mut found = self.inner.registry.used_all(ids);
        if !leaving.is_empty() {
            for segment in &mut found {
                segment.take_if(|segment| leaving.contains(&self.bundle(segment.id())));
            }
        }
        found
    }

    /// A number for each segment, which is the same for those that seem to have the same owner.
    pub fn number_owners(&self, ids: &[SegmentId]) -> Vec<usize> {
        self.inner.members.number_owners(ids.iter().map(|id| self.bundle(*id)))
    }

    /// The addresses of the other brokers that own these bundles, without those that move from or to this one or whose owner may have
    /// crashed. Its locks are taken once for all of them, or for each owner.
    pub fn settled_owners(&self, mut bundles: BTreeSet<Bundle>) -> BTreeMap<Bundle, String> {
        if bundles.is_empty() {
            return BTreeMap::new();
        }
        let (inner, now) = (&self.inner, Instant::now());
        for bundle in inner.leaving.read().keys() {
            bundles.remove(bundle);
        }
        for (bundle, until) in inner.expected.read().iter() {
            if *until > now {
                bundles.remove(bundle);
            }
        }
        let mut broke_at = BTreeMap::<String, Option<Instant>>::new();
        let claims = inner.members.claims_of_others(bundles).into_iter();
        let owners = claims.filter_map(|(bundle, CachedClaim { broker, address, .. })| {
            let at =
                broke_at.entry(broker).or_insert_with_key(|id| inner.failure_detector.broke_at(id));
            at.is_none().then_some((bundle, address))
        });
        owners.collect()
    }

    /// Begins the load that [`Self::find`] would begin, so that those of one request run together.
    pub fn begin_load(&self, id: SegmentId) {
        if self.claimed_elsewhere(id).is_none()
            && self.leaving(id).is_none()
            && matches!(self.inner.registry.ask(id), Turn::Load(_))
        {
            self.inner.parts.tasks.spawn("segment load", self.clone().load(id));
        }
    }

    /// As [`Self::find`], but uses only the store: for callers that the cache misled.
    ///
    /// # Errors
    /// As [`Self::find`].
    #[boxed]
    pub async fn find_again(&self, id: SegmentId) -> Result<SegmentLocation, Refusal> {
        match self.segment(id).await {
            Ok(segment) => Ok(SegmentLocation::Here(segment)),
            Err(Refusal { reason: Reason::NotOwner, owner: Some(owner), .. }) => {
                Ok(SegmentLocation::Elsewhere(owner))
            }
            Err(refusal) => Err(refusal),
        }
    }

    /// The registered broker, other than this one, with a cached claim on the segment's bundle. None if it has announced that it is
    /// handing the bundle to this one.
    pub fn claimed_elsewhere(&self, id: SegmentId) -> Option<OwnerHint> {
        if self.expects(self.bundle(id)) {
            return None;
        }
        self.inner.members.claim_of_other(self.bundle(id)).map(|claim| hint(id, claim.address))
    }

    /// The broker that clients should use for a segment: the one that claims its bundle, otherwise the preferred one.
    pub fn hint(&self, id: SegmentId, layout_epoch: u64) -> OwnerHint {
        let members = &self.inner.members;
        let claimed = members.claim_of(self.bundle(id)).map(|claim| claim.address);
        let placed = || members.preferred(self.bundle(id), false).map(|(_, member)| member.address);
        let address = claimed.or_else(placed).unwrap_or_else(|| self.inner.parts.address.clone());
        OwnerHint { segment: id.segment, address, layout_epoch }
    }

    /// From here on `updates` is notified when the answer of [`Self::hint`] for one of these segments may have changed.
    pub fn follow(
        &self,
        segments: impl Iterator<Item = SegmentId>,
        updates: &Arc<Notify>,
    ) -> FollowedKeys<Bundle> {
        self.inner.members.follow(segments.map(|id| self.bundle(id)), updates)
    }

    /// Waits for the answer of a segment's owner, but not beyond its lease: a lost host never answers, and another broker has the segment
    /// by then.
    ///
    /// # Errors
    /// An error of `answer`; SEGMENT_FENCED, with an unknown outcome, if the owner is gone.
    pub async fn while_there<T>(
        &self,
        id: SegmentId,
        address: &str,
        answer: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        let gone = pin!(PollOnWake::new(self.inner.members.gone(self.bundle(id), address)));
        unless_gone(gone, pin!(answer)).await.unwrap_or_else(|| {
            let message = format!("the owner at {address} has lost its lease, and does not answer");
            Err(Refusal::new(Reason::SegmentFenced, message))
        })
    }
}

/// None if `gone` resolves before the answer. Both are pinned elsewhere, so this future holds no copy of them.
pub async fn unless_gone<T>(
    gone: impl Future<Output = ()> + Unpin,
    answer: impl Future<Output = T> + Unpin,
) -> Option<T> {
    tokio::select! {
        biased;
        answer = answer => Some(answer),
        () = gone => None,
    }
}
