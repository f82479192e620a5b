//! Kafka's protocol, as far as it needs no I/O: requests and answers, the membership of groups, SASL.
//!
//! Promise: nothing that comes from the network allocates before it is checked against the bytes that are there (S4), and nothing of it
//! panics.
//!
//! It knows no topics, segments or principals: what a request does is in the broker's `kafka/`, the format of a batch in the managed
//! ledger's.

#[macro_use]
pub mod wire;

mod code;
pub mod group;
mod kinds;
pub mod messages;
pub mod sasl;
pub mod share;

pub use code::Code;
pub use kinds::{Kind, Request, RequestHeader};
