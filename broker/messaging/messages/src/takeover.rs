//! Gives a producer that takes over a name its first sequence number.
//!
//! The number after the last stored one would not do: a call of the earlier producer may still be on its way with it, and the new
//! producer's message would count as a duplicate. So the number is far above the stored ones. It also rises with the clock, faster than a
//! producer counts, because the earlier producer may have stored nothing yet. The answer waits until the clock has passed its number, so
//! the next takeover gets a higher one.

use std::{sync::Arc, time::Duration};

use geminga_base::errors::Refusal;
use geminga_connections::listener::Connection;
use geminga_core::{lifecycle, relay};
use geminga_proto::{
    internal::v1::segment_request::ReadProducers,
    names::{ProducerName, TopicName},
    v1::{SendRequest, SendResponse},
};
use tokio::time::sleep;

use crate::{Messages, send::send};

const NUMBERS_PER_MS: u64 = 1 << 20;
/// The least distance from the last stored number, in milliseconds of the clock.
const GAP_MS: u64 = 16;
/// Numbers that are further ahead come from a clock that was wrong. No answer waits for them.
const WAIT_MS_MAX: u64 = 2_000;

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
    let now_ms = core.catalog.now_ms();
    let at_ms = now_ms.max(last / NUMBERS_PER_MS + 1 + GAP_MS);
    let at_ms = if at_ms - now_ms <= WAIT_MS_MAX {
        sleep(Duration::from_millis(at_ms - now_ms + 1)).await;
        at_ms
    } else {
        at_ms + WAIT_MS_MAX
    };
    let lowest = at_ms.saturating_mul(NUMBERS_PER_MS);
    // Two producers may ask in the same millisecond.
    let next_sequence = lowest.saturating_add(core.random.u64() % (NUMBERS_PER_MS / 2));
    Ok(SendResponse { next_sequence, ..response })
}
