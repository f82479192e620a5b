//! Chooses the broker for a segment's next stream, and decides when to leave the current stream because the segment has a new
//! owner. Pure.

use std::time::Duration;

use geminga_proto::{
    reason::Reason,
    v1::{GoAway, Route},
};
use tokio::time::Instant;

use crate::error::Error;

/// The time for a server to answer, after the layout has named another owner.
const DOUBT_MAX: Duration = Duration::from_millis(300);

/// A stream is opened at the owner that a refusal or the layout names, else at the configured server. When a named owner cannot be
/// dialed, has no metadata store, is on standby, or another cluster answers there, the configured server is asked to relay: behind a
/// load balancer or a mapped port the owners' own addresses mean nothing.
#[derive(Debug, Default)]
pub(crate) struct Way {
    owner: Option<String>,
    /// The named owner to which the present attempt went.
    went_to: Option<String>,
    relay: bool,
    always_relay: bool,
    /// The present attempt asks to be relayed.
    relays: bool,
    /// The present attempt was answered.
    is_heard: bool,
    /// Whether owners can be dialed: one has answered, or only relays have.
    direct: Option<bool>,
    /// The owner by the layout, as last seen.
    known: Option<String>,
    doubt_ends: Option<Instant>,
}

impl Way {
    pub(crate) fn always_relayed() -> Self {
        Self { always_relay: true, ..Self::default() }
    }

    /// The target of the next attempt; `known` is the owner according to the layout. None means the configured server.
    pub(crate) fn next(&mut self, known: Option<&str>) -> (Option<String>, Route) {
        (self.known, self.doubt_ends) = (known.map(ToOwned::to_owned), None);
        self.is_heard = false;
        self.relays = std::mem::take(&mut self.relay) || self.always_relay;
        if self.relays {
            self.went_to = None;
            return (None, Route::Relay);
        }
        self.went_to = self.owner.take().or_else(|| self.known.clone());
        (self.went_to.clone(), Route::Auto)
    }

    /// The attempt failed, or its stream broke. True: the next one need not wait, since the layout has named another owner meanwhile.
    pub(crate) fn on_broken(&mut self, error: &Error) -> bool {
        let moved = self.doubt_ends.take().is_some();
        self.owner = error.owner().map(ToOwned::to_owned).filter(|_| !moved);
        let is_unusable = matches!(error, Error::Unavailable(_))
            || matches!(error.reason(), Some(Reason::MetadataUnavailable | Reason::Standby));
        let only_relays = self.direct == Some(false);
        // A client that has lost its relay needs another one.
        let needs_relay = self.went_to.is_some() || (only_relays && self.is_heard);
        self.relay = if moved { only_relays } else { is_unusable && needs_relay };
        moved
    }

    /// The server asks the client to leave, and may name another owner.
    pub(crate) fn on_go_away(&mut self, go_away: GoAway) {
        self.owner = go_away.owner.map(|owner| owner.address).filter(|address| !address.is_empty());
    }

    /// Handles a layout change. Returns true if the layout names a new owner other than the one that was tried: a backoff pause
    /// then ends, and an open stream sends a ping. The layout is only a hint, so a server that answers the ping is not left (O3).
    pub(crate) fn on_layout(&mut self, known: Option<&str>, now: Instant) -> bool {
        if known.is_none() || known == self.known.as_deref() {
            return false;
        }
        self.known = known.map(ToOwned::to_owned);
        if self.known == self.went_to {
            self.doubt_ends = None;
            return false;
        }
        (self.owner, self.relay, self.doubt_ends) =
            (None, self.direct == Some(false), Some(now + DOUBT_MAX));
        true
    }

    /// Records any frame from the server, which also answers a pending ping.
    pub(crate) fn on_heard(&mut self) {
        self.end_doubt();
        self.is_heard = true;
        if self.went_to.is_some() {
            self.direct = Some(true);
        } else if self.relays {
            self.direct.get_or_insert(false);
        }
    }

    /// Cancels the wait for a ping's answer, because no attempt is in progress.
    pub(crate) fn end_doubt(&mut self) {
        self.doubt_ends = None;
    }

    /// The time at which the current attempt is abandoned, unless the server answers.
    pub(crate) fn doubt_ends(&self) -> Option<Instant> {
        self.doubt_ends
    }

    /// The reason for abandoning the current attempt, if it must be abandoned by now.
    pub(crate) fn is_lost(&self, now: Instant) -> Option<Error> {
        let silent =
            || Error::Unavailable("the server is silent, and the segment has another owner".into());
        self.doubt_ends.is_some_and(|at| at <= now).then(silent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_that_cannot_be_dialed_is_reached_through_the_configured_server() {
        let mut way = Way::default();
        assert_eq!(way.next(None), (None, Route::Auto));
        way.on_broken(&Error::Unavailable("refused".into()));
        assert_eq!(
            way.next(Some("owner:1")),
            (Some("owner:1".into()), Route::Auto),
            "nobody named was dialed before"
        );
        way.on_broken(&Error::Unavailable("refused".into()));
        assert_eq!(way.next(Some("owner:1")), (None, Route::Relay));
        way.on_broken(&Error::Unavailable("refused".into()));
        assert_eq!(
            way.next(Some("owner:1")),
            (Some("owner:1".into()), Route::Auto),
            "and around again"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_has_only_used_relays_does_not_dial_the_new_owner() {
        let (mut way, lost) = (Way::default(), Error::Unavailable("silent".into()));
        way.next(Some("a:1"));
        way.on_broken(&lost);
        way.next(Some("a:1"));
        way.on_heard();
        assert!(way.on_layout(Some("b:1"), Instant::now()) && way.on_broken(&lost));
        assert_eq!(way.next(Some("b:1")), (None, Route::Relay));
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_is_left_for_a_new_owner_only_if_it_stays_silent() {
        let (mut way, now) = (Way::default(), Instant::now());
        way.next(Some("a:1"));
        assert!(!way.on_layout(Some("a:1"), now), "another segment has moved");
        assert!(way.on_layout(Some("b:1"), now));
        way.on_heard();
        assert!(way.is_lost(now + DOUBT_MAX).is_none());
        assert!(way.on_layout(Some("c:1"), now) && way.is_lost(now).is_none());
        let silent = way.is_lost(now + DOUBT_MAX).expect("nothing was heard");
        assert!(way.on_broken(&silent), "without a pause");
        assert_eq!(way.next(Some("c:1")), (Some("c:1".into()), Route::Auto), "not through a relay");
    }
}
