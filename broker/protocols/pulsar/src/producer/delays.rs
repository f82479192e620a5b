//! Applies a topic's delayed-delivery policy to a send.

use geminga_core::CoreHandle;
use geminga_proto::{names::TopicName, v1::Batch};
use geminga_records::pulsar::Frame;

use crate::{codec::pb::ServerError, failure::Failure};

/// Removes the batch's delay if delays are off, and refuses one that is too long. As in Pulsar, that counts from the publish time.
pub(super) fn apply(
    core: &CoreHandle,
    topic: &TopicName,
    batch: &mut Batch,
) -> Result<(), Failure> {
    let Some(index) = batch.index.as_mut().filter(|index| !index.deliver_at_ms.is_empty()) else {
        return Ok(());
    };
    let Some(policy) = core.pulsar_policies_unchecked(topic).delays else { return Ok(()) };
    if !policy.is_active {
        index.deliver_at_ms.clear();
    } else if let Ok(most_ms @ 1..) = u64::try_from(policy.delay_ms_max)
        && let Ok(sent) = Frame::of(&batch.payload).map(Frame::metadata)
        && sent.deliver_at_ms.saturating_sub(sent.publish_time_ms) > most_ms
    {
        let message = format!("Exceeds max allowed delivery delay of {most_ms} milliseconds");
        return Err(Failure::new(ServerError::NotAllowedError, message));
    }
    Ok(())
}
