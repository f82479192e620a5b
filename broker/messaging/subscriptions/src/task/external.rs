//! An external consumer on the subscription: it reads by itself, and only its commits come here. It and native consumers exclude each
//! other.

use std::{collections::BTreeMap, time::Duration};

use geminga_base::{
    errors::{FENCE, Refusal},
    storage_errors,
};
use geminga_catalog::Subscription;
use geminga_dispatcher::BacklogExplanation;
use geminga_managed_ledger::{SettleError, Settlement};
use geminga_ownership::dispatchers::{CommandReply, CommitCommand};
use geminga_proto::{
    ids::Offset,
    reason::Reason,
    storage::v1::Commit,
    v1::{ConsumerState, HeldBy, SegmentExplained},
};
use tokio::time::{Instant, sleep};

use super::{DispatcherTask, Done, carry_out::AnswerTo};
use crate::{commits::skip_messages_for_others, direct_commits::may_commit_directly};

const ADOPT_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// Commits on their way to the cursor log.
pub(super) struct Commits {
    /// Commits that reset the cursor, by the dispatcher's record of the corresponding seek.
    back: BTreeMap<u64, Commit>,
    /// The target offset of the last commit.
    last: u64,
    /// The highest fence among them.
    fence: u64,
    /// The number of those that belong to transactions.
    pending: usize,
    subscription: Subscription,
    /// The store may say that an external consumer uses the subscription.
    pub(super) is_of_group: bool,
    /// The next commit will need no dispatcher, so this one ends as soon as it is idle.
    pub(super) may_go_direct: bool,
}

impl Commits {
    pub(super) fn new(subscription: &Subscription) -> Self {
        let is_of_group = subscription.group_seen_at_ms.is_some() || subscription.used_by_group;
        let subscription = subscription.clone();
        Self {
            back: BTreeMap::new(),
            last: 0,
            fence: 0,
            pending: 0,
            subscription,
            is_of_group,
            may_go_direct: false,
        }
    }

    /// The settlement to write for a record of the dispatcher, if that record is a commit.
    pub(super) fn settlement_of(&mut self, record: u64) -> Option<Settlement> {
        self.back.remove(&record).map(|commit| Settlement::Commit { commit, back: true })
    }
}

impl DispatcherTask {
    pub(super) fn commit(
        &mut self,
        CommitCommand { mut commit, txn, moves_to, only_forward }: CommitCommand,
        answer: CommandReply<u64>,
    ) {
        if self.dispatcher.consumers().unstopped() > 0
            || self.dispatcher.transactions().has_pending_acks()
        {
            let message = format!(
                "subscription {} has native consumers; a consumer group takes it over once they have left",
                self.name
            );
            return drop(answer.send(Err(Refusal::new(Reason::ConsumerExists, message))));
        }
        // Such an offset is of an earlier log, from before a restore or a deletion. It would settle messages that nobody has got.
        let end = self.segment.ledger().next_offset().0;
        if self.dispatcher.kind().is_shared() && commit.offset > end.cast_signed() {
            let message = format!("offset {} is beyond the segment's end, {end}", commit.offset);
            return drop(answer.send(Err(Refusal::request(message))));
        }
        let direct = self.segment.dispatchers().direct_commit(self.id);
        let fence = self.segment.ledger().commit_fence(self.id);
        let fence = fence.max(self.commits.fence).max(direct.fence);
        // A coordinator before feature level 11 sends no fence.
        if (1..fence).contains(&commit.fence) {
            let message = format!(
                "subscription {} has a commit of a later generation of its Kafka group",
                self.name
            );
            return drop(answer.send(Err(Refusal::new(Reason::Busy, message).with(FENCE, fence))));
        }
        (self.commits.fence, self.commits.is_of_group) = (fence.max(commit.fence), true);
        let (ledger, to) = (self.segment.ledger(), AnswerTo::Call(answer, Instant::now()));
        let on_its_way =
            direct.offset.max(if self.records.is_empty() { 0 } else { self.commits.last });
        self.commits.last = on_its_way;
        self.segment.dispatchers().forget_direct_commit(self.id);
        // Commits without a fence are of consumers that never send direct ones.
        self.commits.may_go_direct = txn.is_none()
            && commit.fence > 0
            && may_commit_directly(
                &self.shared.core,
                &self.commits.subscription,
                commit.offset,
                &commit.metadata,
            )
            && ledger.plain_cursor(self.id).is_some();
        skip_messages_for_others(ledger, self.id, &mut commit);
        if let Some(txn) = txn {
            self.commits.pending += 1;
            let commit = Box::new(commit);
            let settled = ledger.settle(self.id, Settlement::PendingCommit { txn, commit });
            let done =
                async move { Done::Committed { to, result: settled.await, is_pending: true } };
            return self.records.push(Box::pin(done));
        }
        if let Some(offset) = moves_to.or(u64::try_from(commit.offset).ok()) {
            let offset = offset.min(ledger.next_offset().0).max(ledger.first_offset_with_view().0);
            self.commits.last = offset;
            let reached = on_its_way.max(ledger.mark_delete_next(self.id).map_or(0, |next| next.0));
            if only_forward {
                let at_cursor = ledger.mark_delete_next(self.id).map_or(0, |next| next.0);
                commit.offset = offset.max(at_cursor).cast_signed();
                self.commits.last = offset.max(reached);
            } else if moves_to.is_some() || offset < reached {
                let record = self.dispatcher.reset(offset);
                self.commits.back.insert(record, Commit { left_at: offset, ..commit });
                self.answers.insert(record, to);
                return;
            }
        }
        let settled = ledger.settle(self.id, Settlement::Commit { commit, back: false });
        let done = async move { Done::Committed { to, result: settled.await, is_pending: false } };
        self.records.push(Box::pin(done));
    }

    pub(super) fn committed(
        &mut self,
        to: AnswerTo,
        result: Result<Offset, SettleError>,
        is_pending: bool,
    ) {
        self.commits.pending -= usize::from(is_pending);
        if let Ok(next) = result {
            self.dispatcher.on_cursor(next.0);
            // The commit of a transaction may have moved the cursor since.
            self.acks_ended = self.acks_ended.filter(|ended| *ended == 0);
        }
        let refusal = |error| match error {
            SettleError::Outdated { fence } => storage_errors::of_settle(&error).with(FENCE, fence),
            error => storage_errors::of_settle(&error),
        };
        self.answer(to, result.map(|next| next.0).map_err(refusal));
    }

    pub(super) fn external_consumer(&self) -> Option<String> {
        self.segment.dispatchers().external_consumer(self.id)
    }

    /// Checks that a native consumer may attach. It would repeat the work of a transaction that is about to commit its offset.
    pub(super) fn refuse_beside_external(&mut self) -> Result<(), Refusal> {
        self.refuse_beside_member()?;
        if self.commits.pending > 0 || self.segment.ledger().has_pending_commit(self.id) {
            let message = "an open transaction of a Kafka client commits this subscription's offset; wait for its end, or see: geminga txn ls";
            return Err(Refusal::new(Reason::ConsumerExists, message));
        }
        if self.commits.is_of_group {
            // A direct commit may have become durable since this dispatcher started.
            self.cursor_due = self.now;
            self.look_at_cursor();
        }
        self.look_at_outcomes();
        Ok(())
    }

    /// Group members keep their own position: they would undo a seek, and repeat the work of a native consumer.
    pub(super) fn refuse_beside_member(&self) -> Result<(), Refusal> {
        let Some(member) = self.external_consumer() else { return Ok(()) };
        let message = format!(
            "the subscription is consumed by the client {member:?}; stop the members of its group first"
        );
        Err(Refusal::new(Reason::ConsumerExists, message).with("consumer", member))
    }

    /// A native consumer uses the subscription: from now on it does not expire, and a group's tools cannot delete it.
    pub(super) fn adopt(&mut self) {
        self.commits.may_go_direct = false;
        self.segment.ledger().set_external(self.id, false);
        self.segment.ledger().set_share_group(self.id, false);
        if !std::mem::take(&mut self.commits.is_of_group) {
            return;
        }
        let (catalog, subscription) =
            (self.shared.core.catalog.clone(), self.commits.subscription.clone());
        self.shared.core.streams.spawn("adoption", async move {
            while let Err(refusal) = catalog.note_group(&subscription, None).await {
                tracing::warn!(subscription = %subscription.name, %refusal, "failed to mark the subscription as native; it can still expire with its Kafka group");
                sleep(ADOPT_AGAIN_AFTER).await;
            }
        });
    }

    /// The dispatcher reads nothing for an external consumer, so only the ledger knows the messages that are for another subscription.
    pub(super) fn without_messages_for_others(
        &self,
        mut explained: BacklogExplanation,
    ) -> BacklogExplanation {
        if !self.commits.is_of_group && self.external_consumer().is_none() {
            return explained;
        }
        // An external consumer reads the log itself, so the barrier of a split does not hold it up.
        for held in &mut explained.held {
            if held.by == geminga_dispatcher::HeldBy::WaitsForParent {
                held.by = geminga_dispatcher::HeldBy::NoConsumer;
            }
        }
        if let [held] = explained.held.as_mut_slice()
            && held.by == geminga_dispatcher::HeldBy::NoConsumer
            && let Some((first, messages)) = self.segment.ledger().own_unsettled(self.id)
        {
            (held.first, held.messages) = (first.0, messages);
            (explained.mark_delete, explained.end) = (first.0, explained.end.max(first.0));
            explained.held.retain(|held| held.messages > 0);
        }
        explained
    }

    /// Shows the messages that have no native consumer as held by the external one.
    pub(super) fn with_external_consumer(
        &self,
        mut explained: SegmentExplained,
    ) -> SegmentExplained {
        let Some(name) = self.external_consumer() else { return explained };
        let mut held_messages = 0;
        for held in explained.held.iter_mut().filter(|held| held.by() == HeldBy::NoConsumer) {
            (held.by, held.consumer) = (HeldBy::Lease.into(), name.clone());
            held_messages += held.messages;
            explained.summary = format!(
                "message {}: the client {name:?} has not committed it yet",
                held.first_offset
            );
        }
        explained.consumers.push(ConsumerState {
            name,
            active: true,
            connected: true,
            held_messages,
            ..ConsumerState::default()
        });
        explained
    }
}
