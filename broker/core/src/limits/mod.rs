//! The limits that policies set on a segment: rates and counts.
//!
//! - `segment`: the limits of one segment, as the policy keeper sets them; `publish`: throttles producers;
//! - `producers`: how many producers a segment has; `readers`: the delivery rate of readers without a stream;
//! - `large_reads`: how many large batches the whole broker reads at once; `threads`: for work that takes long;
//! - `remote_waits`: how many of its requests wait at other brokers;
//! - `shares`: divides the broker among tenants; `requests`: the memory of the requests that it reads.
//!
//! A stream over its rate waits and is not refused. The core of the dispatcher limits deliveries.

mod large_reads;
mod producers;
mod publish;
mod readers;
mod remote_waits;
mod requests;
mod segment;
mod shares;
mod threads;

pub(crate) use large_reads::{BatchReader, LargeReads, is_large};
pub(crate) use producers::{ProducerSlot, Producers};
pub(crate) use publish::PublishRate;
pub(crate) use readers::ReaderRates;
pub(crate) use remote_waits::RemoteWaits;
pub use requests::{RequestBudget, RequestKind, RequestMemory};
pub(crate) use segment::{SegmentLimits, limits_of};
pub(crate) use shares::{ALARM_TICK, Object, Pool, Shares, Tenant};
pub use shares::{ByteCharge, Charge, GroupMemory, OBJECTS_BYTES_MAX, Share};
pub(crate) use threads::{TenantThreads, Threads};
