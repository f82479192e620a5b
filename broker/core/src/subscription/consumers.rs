//! The steps of the consume protocol that are the same for a subscription's task and for an inbox.

use bytes::Bytes;
use geminga_dispatcher::{AttachRefused, Attached, Batch, Claimed, Core, Presented};
use geminga_proto::v1::{Claim, ConsumeOpened, ConsumeReply, OffsetRange, consume_reply::Reply};

use crate::{
    config::Limits,
    dispatchers::{self, Acks, ConsumerSpec, offset_ranges},
    errors::Refusal,
    listener::Outbox,
};

impl ConsumerSpec {
    /// The consumer's name. Consumers of whole batches may repeat a name, and replace nobody.
    pub(super) fn name_in(&self, core: &Core<impl Batch>, id: u64) -> String {
        match self.name.as_str() {
            "" => format!("consumer-{id:016x}"),
            name if matches!(self.acks, Acks::ByBatch { .. }) && core.named(name).is_some() => {
                format!("{name}~{id:016x}")
            }
            name => name.to_owned(),
        }
    }

    /// Checks the claims. An invalid handle refuses them all; a revoked one, for which `check_handle` gives none, is left out.
    pub(super) fn claims(
        &self,
        limits: &Limits,
        check_handle: impl Fn(&[u8]) -> Result<Option<Presented>, Refusal>,
    ) -> Result<Vec<Claimed>, Refusal> {
        let Acks::ByHandle { claims, .. } = &self.acks else { return Ok(Vec::new()) };
        let mut checked = Vec::with_capacity(claims.len());
        for claim in claims {
            let runs = dispatchers::runs(claim.ranges.clone(), limits.settle_ranges_max)?;
            let presented = check_handle(&claim.handle)?;
            checked.extend(presented.map(|presented| Claimed { presented, runs }));
        }
        Ok(checked)
    }

    /// Attaches the consumer to the core, and applies its options.
    pub(super) fn attach(
        &self,
        core: &mut Core<impl Batch>,
        id: u64,
        name: &str,
        claims: &[Claimed],
    ) -> Result<Attached, AttachRefused> {
        let attached = match self.acks {
            Acks::ByBatch { replaces: Some(earlier) } => {
                core.take_over(id, earlier).map(|()| Attached::default())?
            }
            Acks::ByHandle { resumes: true, .. } => core.resume(id, name, claims)?,
            _ => core.attach(id, name, claims)?,
        };
        if self.reports_starts {
            core.on_reports_starts(id);
        }
        core.on_priority(id, self.priority);
        if self.as_queue {
            core.on_as_queue(id);
        }
        if self.stopped {
            core.on_stop(id);
        }
        Ok(attached)
    }
}

impl Outbox<ConsumeReply> {
    /// Pushes a reply that has no payload.
    pub(super) fn reply(&self, reply: Reply) {
        self.push(ConsumeReply { reply: Some(reply) }, 0);
    }

    /// Takes back deliveries that the consumer's connection never took: nobody saw them, so no attempt has failed.
    pub(super) fn take_back_unsent(&self, core: &mut Core<impl Batch>, consumer: u64) {
        for unsent in self.take_back(|reply| matches!(reply.reply, Some(Reply::Delivery(_)))) {
            if let Some(Reply::Delivery(delivery)) = unsent.reply {
                core.take_back(consumer, delivery.attempt, &runs(&delivery.deliver));
            }
        }
    }
}

/// The common fields of the answer to an open frame. `handle` encodes the consumer's handle for an attempt.
pub(super) fn opened(
    attached: Attached,
    limits: &Limits,
    handle: impl Fn(u32) -> Bytes,
) -> ConsumeOpened {
    let claim = |(attempt, runs)| Claim { handle: handle(attempt), ranges: offset_ranges(runs) };
    ConsumeOpened {
        max_outstanding_messages: u32::try_from(limits.unacked_messages_max).unwrap_or(u32::MAX),
        granted: attached.granted.into_iter().map(claim).collect(),
        feature_level: geminga_proto::FEATURE_LEVEL,
        ..ConsumeOpened::default()
    }
}

/// Ranges of the wire as half-open runs.
pub(super) fn runs(ranges: &[OffsetRange]) -> Vec<(u64, u64)> {
    ranges.iter().map(|range| (range.first, range.last + 1)).collect()
}
