//! The rim: connections and their bounds, outgoing buffers, and typed answers to what the transport itself refuses.

mod connection;
mod first_frame;
mod incoming;
mod life;
mod outbox;
mod typed_errors;

pub use connection::NOWHERE;
pub use connection::{Connection, StreamSlot};
pub use first_frame::{first_frame, known_frames, not_opened, unknown_frame};
pub use incoming::{ListenerParts, OpenConnections, incoming};
pub use life::{Due, Hearing, Life, Traffic, check_heartbeat, respite, silent};
pub use outbox::{Cutter, OutboxNews};
pub use outbox::{Outbox, OutboxStream, outbox};
pub use typed_errors::TypedErrors;
