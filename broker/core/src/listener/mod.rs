//! Ports, connections and their limits for every protocol, and the incoming frames and outgoing buffers of streams.

mod absences;
mod activities;
mod clients;
mod connection;
mod first_frame;
mod incoming;
mod inline;
mod life;
mod outbox;
mod port;
mod unreachable;
mod unsent;

pub(crate) use absences::{Absences, Lifetime, Period};
pub use activities::Activity;
pub(crate) use activities::{Meter, delivered};
pub(crate) use clients::ClientRegistry;
pub(crate) use connection::NOWHERE;
pub(crate) use connection::{Connection, StreamSlot, stale};
pub use first_frame::Inbound;
pub(crate) use first_frame::{first_frame, known_frames, not_opened, unknown_frame};
pub(crate) use incoming::{Incoming, ListenerParts, OpenConnections, incoming};
pub(crate) use inline::inline;
pub(crate) use life::{Due, Hearing, Life, Traffic, check_heartbeat, respite, silent};
pub(crate) use outbox::Cutter;
pub use outbox::OutboxStream;
pub(crate) use outbox::{Outbox, outbox};
pub(crate) use port::Port;
pub use unsent::UnsentBytes;
