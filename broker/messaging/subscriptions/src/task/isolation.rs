//! Subscriptions that read uncommitted messages (TX10). For them every transaction counts as committed.
//!
//! A dispatcher has one level, and ends when that changes: so nothing that it has read ahead or parked outlasts the level.

use geminga_base::errors::Refusal;
use geminga_dispatcher::DispatchKind;
use geminga_managed_ledger::ManagedLedger;
use geminga_proto::ids::SubscriptionId;

use super::{DispatcherTask, modes::other_type};

/// The segment decides, since the call that starts a dispatcher may have read the subscription before a change.
pub(super) fn reads_uncommitted(
    ledger: &ManagedLedger,
    id: SubscriptionId,
    kind: DispatchKind,
) -> bool {
    kind == DispatchKind::Shared && ledger.reads_uncommitted(id)
}

impl DispatcherTask {
    /// Only a group changes its level, so other subscriptions take no lock here.
    pub(super) fn has_other_isolation(&self) -> bool {
        (self.reads_uncommitted || self.commits.is_of_group)
            && self.reads_uncommitted
                != reads_uncommitted(self.segment.ledger(), self.id, self.dispatcher.kind())
    }

    /// The end of the messages that wait for no outcome.
    pub(super) fn decided_end(&self) -> u64 {
        let ledger = self.segment.ledger();
        if self.reads_uncommitted { ledger.next_offset().0 } else { ledger.stable_offset().0 }
    }

    /// Refuses every consumer once the level has changed, and one that is not of a share group if it would get uncommitted messages.
    pub(super) fn check_isolation(&self, is_native: bool) -> Result<(), Refusal> {
        if self.has_other_isolation() {
            return Err(other_type());
        }
        if is_native && self.reads_uncommitted {
            let message = format!(
                "subscription {} is of a Kafka share group that reads uncommitted messages: set its share.isolation.level to read_committed, or use another subscription",
                self.name
            );
            return Err(Refusal::request(message));
        }
        Ok(())
    }
}
