//! The limits that policies set on a segment: rates and counts.
//!
//! - `segment`: the limits of one segment, as the policy keeper sets them; `rates`: throttles producers and consumers;
//! - `producers`: how many producers a segment has; `totals`: what each tenant uses in the whole cluster;
//! - `large_reads`: how many large batches the whole broker reads at once;
//! - `remote_waits`: how many of its requests wait at other brokers;
//! - `shares`: divides the broker among tenants; `requests`: the memory of the requests that it reads.
//!
//! A stream over its rate waits and is not refused.

mod large_reads;
mod producers;
mod rates;
mod remote_waits;
mod requests;
mod segment;
mod shares;
mod totals;

pub(crate) use crate::threads::{TenantThreads, Threads};
pub(crate) use large_reads::{BatchReader, LargeReads, is_large};
pub(crate) use producers::{ProducerSlot, Producers};
pub(crate) use rates::{
    Brokers, DeliveryThrottle, PublishRate, RECHECK_MS, RateLimits, Rates, SegmentRates,
};
pub(crate) use remote_waits::RemoteWaits;
pub use requests::{RequestBudget, RequestKind, RequestMemory};
pub(crate) use segment::{SegmentLimits, limits_of};
pub(crate) use shares::{ALARM_TICK, Object, Pool, Shares, Tenant};
pub use shares::{ByteCharge, Charge, GroupMemory, OBJECTS_BYTES_MAX, Share};
pub(crate) use totals::{TenantConnection, Totals};
