//! Leaves a silent server for one that answers. This is for the connections of watches, calls and relayed streams. A stream at an
//! owner is left only when the layout names another owner (`way.rs`).
//!
//! ```text
//! last read     ping         late: ask other servers     one answers: it gets     still silent:
//!     |           |          in turn, on new connections  the watches and new work  close
//!     +--0.75 s---+---0.5 s--+------------ ... ----------+---------0.7 s-----------+
//! ```
//!
//! Any byte from the server ends this sequence. So a connection is closed only after 1.2 s without an answer, when the other
//! brokers give up a broker too, and never while no other server answers.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::{connection::WeakConnections, contact::Contact, dial::CONNECT_TIMEOUT};

/// The silence after which a connection is pinged.
pub(crate) const PING_AFTER: Duration = Duration::from_millis(750);
const LATE_AFTER: Duration = Duration::from_millis(500);
const CLOSE_AFTER: Duration = Duration::from_millis(700);
/// The time for the first other server to answer. Each further one gets twice as long, up to the connect timeout.
const FIRST_ASK: Duration = Duration::from_millis(250);
const SLACK_LASTS: Duration = Duration::from_secs(60);
const SLACK_MAX: u32 = 8;

/// A factor on the time that a server has to answer. It rises for a while with a late answer and with each replacement, so that a
/// client of an overloaded cluster or behind a slow link settles down.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slack {
    factor: u32,
    since: Instant,
}

impl Slack {
    pub(crate) fn new(factor: u32) -> Self {
        Self { factor: factor.min(SLACK_MAX), since: Instant::now() }
    }

    pub(crate) fn factor(self) -> u32 {
        if self.since.elapsed() < SLACK_LASTS { self.factor } else { 1 }
    }

    /// The server was heard after this silence. If its answer was late, the next ones may take twice as long.
    pub(crate) fn on_heard(&mut self, silence: Duration) {
        let waited = silence.saturating_sub(PING_AFTER);
        if waited > LATE_AFTER {
            let needed = (2.0 * waited.div_duration_f32(LATE_AFTER)).ceil() as u32;
            *self = Self::new(needed.max(self.factor()));
        }
    }
}

/// Resolves when the connection must be closed.
pub(crate) async fn lost(contact: Arc<Contact>, pool: WeakConnections) {
    let mut since = Instant::now();
    loop {
        sleep_until(since + PING_AFTER).await;
        if is_lost(&contact, &pool, since).await {
            return;
        }
        since = contact.heard_at().filter(|at| *at > since).unwrap_or_else(Instant::now);
    }
}

async fn is_lost(contact: &Contact, pool: &WeakConnections, since: Instant) -> bool {
    let slack = contact.slack();
    let is_silent = || contact.heard_at().is_none_or(|at| at <= since);
    if !is_silent() {
        return false;
    }
    sleep(LATE_AFTER * slack).await;
    // A connection that is itself being asked has no users, and asks nobody.
    if !is_silent() || !(contact.is_retired() || pool.has(contact)) {
        return false;
    }
    let mut limit = FIRST_ASK;
    while is_silent() {
        // Each time, so that a server that only missed its short time is asked again before this one.
        contact.shun();
        let Some(other) = pool.connect(2 * slack) else { break };
        let until = Instant::now() + limit;
        if timeout_at(until, other.answers()).await == Ok(true) && is_silent() {
            tracing::debug!("a server is late, and another one answers");
            pool.adopt(other);
            contact.on_replaced();
            sleep(CLOSE_AFTER * slack).await;
            return is_silent();
        }
        drop(other);
        sleep_until(until).await;
        limit = (2 * limit).min(CONNECT_TIMEOUT);
    }
    false
}
