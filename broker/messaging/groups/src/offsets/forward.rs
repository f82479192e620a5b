//! Sends plain commits with one request for each topic and owner, which stores those that need no dispatcher.

use std::collections::BTreeMap;

use geminga_base::errors::Refusal;
use geminga_core::{Session, relay};
use geminga_proto::{
    access::Action,
    ids::SegmentId,
    internal::v1::segment_request::{CommitForward, ForwardOffset},
};
use geminga_subscriptions::{FORWARD_OFFSETS_MAX, may_commit_directly};

use super::{NewCommit, SegmentCursorRef};
use crate::ConsumerGroups;

impl ConsumerGroups {
    /// Returns for each commit whether it is durable. The others must be sent one by one, which also finds their refusals.
    pub(super) async fn commit_forward(
        &self,
        session: &Session,
        commits: &[(SegmentCursorRef<'_>, NewCommit<'_>)],
    ) -> Vec<bool> {
        let (calls, places) = self.forward_calls(session, commits);
        let calls: Vec<Result<(SegmentId, CommitForward), Refusal>> =
            calls.into_iter().map(Ok).collect();
        let replies = relay::ask_all(&self.core, calls, None).await;
        let mut are_stored = Vec::with_capacity(places.len());
        for place in places {
            let reply = place.and_then(|(call, at)| replies[call].as_ref().ok()?.get(at).copied());
            are_stored.push(reply.unwrap_or(false));
        }
        are_stored
    }

    /// The calls, and for each commit its call and its place in that.
    fn forward_calls(
        &self,
        session: &Session,
        commits: &[(SegmentCursorRef<'_>, NewCommit<'_>)],
    ) -> (Vec<(SegmentId, CommitForward)>, Vec<Place>) {
        let id_of =
            |of: &SegmentCursorRef<'_>| SegmentId { topic: of.topic.id, segment: of.segment };
        let mut ids: Vec<SegmentId> = commits.iter().map(|(of, _)| id_of(of)).collect();
        let owners = self.core.ownership.number_owners(&ids);
        let mut calls: Vec<(SegmentId, CommitForward)> = Vec::new();
        let mut places: Vec<Place> = vec![None; commits.len()];
        ids.sort_unstable();
        ids.dedup();
        // Of two commits for one segment the later counts, and the two ways of sending would not keep their order.
        if ids.len() < commits.len() {
            return (calls, places);
        }
        let (mut open, mut allowed) = (BTreeMap::new(), None);
        for (((of, commit), owner), place) in commits.iter().zip(owners).zip(&mut places) {
            let (topic, subscription) = (of.topic, of.subscription);
            if !may_commit_directly(&self.core, subscription, commit.offset, commit.metadata)
                || topic.segment(of.segment).is_err()
            {
                continue;
            }
            let cursor = (topic.id, subscription.id);
            if allowed != Some(cursor)
                && session
                    .check_subscription(Action::Consume, &topic.name, &subscription.name)
                    .is_err()
            {
                continue;
            }
            allowed = Some(cursor);
            let key = (cursor, commit.fence, owner);
            let number = *open.entry(key).or_insert(calls.len());
            if number == calls.len() {
                let (name, fence) = (subscription.name.to_string(), commit.fence);
                let call = CommitForward {
                    name,
                    subscription: subscription.id.0,
                    fence,
                    ..CommitForward::default()
                };
                calls.push((id_of(of), call));
            }
            let at = add(&mut calls[number].1, of.segment, commit);
            *place = Some((number, at));
            if at + 1 == FORWARD_OFFSETS_MAX {
                open.remove(&key);
            }
        }
        (calls, places)
    }
}

/// None for a commit that is in no call.
type Place = Option<(usize, usize)>;

/// Returns the place of the offset, which must not be negative.
fn add(call: &mut CommitForward, segment: u32, commit: &NewCommit<'_>) -> usize {
    if call.metadata.last().map(String::as_str) != Some(commit.metadata) {
        call.metadata.push(commit.metadata.to_owned());
    }
    call.offsets.push(ForwardOffset {
        segment,
        offset: commit.offset.cast_unsigned(),
        leader_epoch: commit.leader_epoch,
        metadata: call.metadata.len() as u32 - 1,
    });
    call.offsets.len() - 1
}
