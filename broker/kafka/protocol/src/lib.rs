//! Kafka's protocol, as far as it needs no I/O: requests and answers, and the membership of groups.
//!
//! Promise: nothing that comes from the network allocates before it is checked against the bytes that are there (S4), and nothing of it
//! panics.
//!
//! It knows no topics, segments or principals: the crate `geminga-kafka` serves the requests, and `geminga-records` has the format
//! of a batch.

#[macro_use]
pub mod wire;

mod code;
pub mod group;
mod kinds;
pub mod messages;
pub mod share;

pub use code::Code;
pub use kinds::{Kind, Request, RequestHeader};
