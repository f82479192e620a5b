//! Broker liveness. Each broker registers under its lease, and revokes the lease of a broker that has provably crashed, so that
//! nobody waits for it to expire (O5).
//!
//! ```text
//! registration      this broker's key
//! failure_detector  keeps a connection to each other broker; when one breaks it dials again, and revokes
//! evidence          decides whether the dials prove a crash (pure)
//! dial              the connection, over gRPC
//! ```

mod dial;
mod evidence;
mod failure_detector;
mod registration;

pub(crate) use dial::GrpcDial;
pub use dial::{Dial, Dialed};
pub use failure_detector::{FailureDetector, FailureDetectorParts};
pub(crate) use registration::own_address;
pub(crate) use registration::{Addresses, addresses_of};
pub use registration::{Identity, Registration};
