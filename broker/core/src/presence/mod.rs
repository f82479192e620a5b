//! Which brokers are there: each registers under its lease, and ends the lease of another one that has provably crashed, so that nobody
//! waits for it to run out (O5).
//!
//! ```text
//! registration   this broker's key
//! witness        keeps a line to each other broker; when one breaks it dials again, and revokes
//! evidence       when what the dials found is enough (pure)
//! dial           the line, over gRPC
//! ```

mod dial;
mod evidence;
mod registration;
mod witness;

pub(crate) use dial::GrpcDial;
pub use dial::{Dial, Dialed};
pub(crate) use registration::own_address;
pub(crate) use registration::{Addresses, addresses_of};
pub use registration::{Identity, Registration};
pub use witness::{Witness, WitnessParts};
