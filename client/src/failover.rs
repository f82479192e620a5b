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
/// A replacement gets twice the time of the connection that it replaced, so that a client of an overloaded cluster or behind a
/// congested link settles down. That lasts for a while, and has a limit.
const SLACK_LASTS: Duration = Duration::from_secs(60);
const SLACK_MAX: u32 = 8;

/// Resolves when the connection must be closed. `slack` multiplies the time that its server has to answer.
pub(crate) async fn lost(contact: Arc<Contact>, pool: WeakConnections, slack: u32) {
    let began = Instant::now();
    let mut since = began;
    loop {
        sleep_until(since + PING_AFTER).await;
        let slack = if began.elapsed() < SLACK_LASTS { slack } else { 1 };
        if is_lost(&contact, &pool, since, slack).await {
            return;
        }
        since = contact.heard_at().filter(|at| *at > since).unwrap_or_else(Instant::now);
    }
}

async fn is_lost(contact: &Contact, pool: &WeakConnections, since: Instant, slack: u32) -> bool {
    let is_silent = || contact.heard_at().is_none_or(|at| at <= since);
    if !is_silent() {
        return false;
    }
    sleep(LATE_AFTER * slack).await;
    // A connection that is itself being asked has no users, and asks nobody.
    if !is_silent() || !(contact.is_retired() || pool.has(contact)) {
        return false;
    }
    contact.shun();
    let mut limit = FIRST_ASK;
    while is_silent() {
        let Some(other) = pool.connect((2 * slack).min(SLACK_MAX)) else { break };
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
