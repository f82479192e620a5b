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

pub use dial::GrpcDial;
pub use dial::{Dial, Dialed};
pub use registration::own_address;
pub use registration::{Identity, Registration};
pub use witness::{Witness, WitnessParts};
