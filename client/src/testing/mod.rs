//! Helps to test an application: [`received`] makes a message without a server, and [`standalone()`] starts a server.
//!
//! ```
//! use geminga_client::{Message, testing::{self, Outcome}};
//!
//! let message = testing::received(Message::new("not an order").with_key("customer-7"));
//! drop(message.reject("no order")); // the handler
//! assert_eq!(testing::outcome(&message), Some(Outcome::Rejected { reason: "no order".into() }));
//! ```

mod server;

use std::time::Duration;

use geminga_runtime::clock::{Clock, SystemClock};

pub use self::server::{Standalone, StandaloneBuilder, standalone};
use crate::{
    consumer::{Ask, Received, Recording},
    record::Record,
};

/// The way in which a message was settled.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// By [`Received::accept`] or [`Received::accept_up_to`].
    Accepted,
    /// By [`Received::release`] or one of its variants.
    Released {
        /// None: the subscription's backoff.
        delay: Option<Duration>,
        /// The reason, if one was given.
        reason: Option<String>,
    },
    /// By [`Received::give_back`].
    GivenBack {
        /// The time until the redelivery.
        delay: Duration,
    },
    /// By [`Received::reject`].
    Rejected {
        /// The dead letter's reason.
        reason: String,
    },
}

/// A message as a consumer would receive it in its first attempt. Its fields, such as `attempt` and `id`, may be changed.
///
/// Its settles and replies succeed, and its clones share their record: see [`outcome`] and [`replies`]. It belongs to no client, so
/// no transaction takes it.
#[must_use]
pub fn received(message: impl Into<Record>) -> Received {
    Recording::message(message.into(), SystemClock.now().0)
}

/// The first settle of a message from [`received`], which is the one that a server would apply. None if it is not settled.
///
/// # Panics
/// If a consumer has received the message.
#[must_use]
pub fn outcome(message: &Received) -> Option<Outcome> {
    recording(message).asks.lock().iter().find_map(outcome_of)
}

/// The replies to a message from [`received`], in their order.
///
/// # Panics
/// If a consumer has received the message.
#[must_use]
pub fn replies(message: &Received) -> Vec<Record> {
    recording(message).replies.lock().clone()
}

fn recording(message: &Received) -> &Recording {
    message.recording().expect("only a message from testing::received is recorded")
}

fn outcome_of(ask: &Ask) -> Option<Outcome> {
    Some(match ask {
        Ask::Accept | Ask::AcceptUpTo | Ask::AcceptIn(_) => Outcome::Accepted,
        Ask::Release { delay_ms, counts: true, reason } => Outcome::Released {
            delay: delay_ms.map(Duration::from_millis),
            reason: reason.as_deref().map(str::to_owned),
        },
        Ask::Release { delay_ms, .. } => {
            Outcome::GivenBack { delay: Duration::from_millis(delay_ms.unwrap_or(0)) }
        }
        Ask::Fail(reason) => Outcome::Released { delay: None, reason: Some(reason.to_string()) },
        Ask::Reject(reason) => Outcome::Rejected { reason: reason.to_string() },
        Ask::Extend(_) | Ask::Start { .. } => return None,
    })
}
