//! Gives a producer that takes over a name its first sequence number.
//!
//! The number after the last stored one would not do: a call of the earlier producer may still be on its way with it, and the new
//! producer's message would count as a duplicate. So the number is far above the stored ones. It also rises with the clock, faster than a
//! producer counts, because the earlier producer may have stored nothing yet.

use std::sync::Arc;

use geminga_base::errors::Refusal;
use geminga_connections::listener::Connection;
use geminga_core::{lifecycle, relay};
use geminga_proto::{
    internal::v1::segment_request::ReadProducers,
    names::{ProducerName, TopicName},
    v1::{SendRequest, SendResponse},
};

use crate::{Messages, send::send};

/// The least distance from the last stored number.
const GAP: u64 = 1 << 32;
const NUMBERS_PER_MS: u64 = 1 << 20;

/// Whether a call without messages asks for that number.
pub(crate) fn is_asked(request: &SendRequest) -> bool {
    request.layout_epoch != 0 && request.first_sequence == 0 && !request.producer_name.is_empty()
}

pub(crate) async fn answer(
    shared: &Arc<Messages>,
    connection: &Connection,
    request: &SendRequest,
) -> Result<SendResponse, Refusal> {
    ProducerName::parse(&request.producer_name)?;
    let unnamed = SendRequest { producer_name: String::new(), ..request.clone() };
    let response = Box::pin(send(shared, connection, &unnamed, &[])).await?;
    let (core, name) = (&shared.core, TopicName::parse(&request.topic)?);
    let topic = lifecycle::topic_for(core, connection, &name, false).await?;
    let call = ReadProducers { names: vec![request.producer_name.clone()] };
    let stored = relay::ask_each(core, &topic, call).await?;
    let last = stored.iter().flatten().map(|of_segment| of_segment.sequence).max().unwrap_or(0);
    let lowest = last.saturating_add(GAP).max(core.catalog.now_ms().saturating_mul(NUMBERS_PER_MS));
    // Two producers may ask in the same millisecond.
    let next_sequence = lowest.saturating_add(core.random.u64() % (NUMBERS_PER_MS / 2));
    Ok(SendResponse { next_sequence, ..response })
}
