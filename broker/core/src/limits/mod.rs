//! What policies limit on a segment: rates and counts.
//!
//! - `segment`: the limits of one segment, as the policy keeper sets them; `publish`: producers wait for their turn;
//! - `producers`: how many producers a segment has.
//!
//! A stream over its rate waits and is not refused. The core of the dispatcher limits deliveries.

mod producers;
mod publish;
mod segment;
mod shares;

pub use producers::{ProducerSlot, Producers};
pub use publish::PublishRate;
pub use segment::{SegmentLimits, limits_of};
pub use shares::{Pool, Share, Shares, Tenant};
