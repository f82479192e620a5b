//! The headers that are added to a dead letter: the message's origin, and the reason why it was dead-lettered.

use crate::names::SubscriptionName;

pub const ORIGIN_TOPIC: &str = "geminga-origin-topic";
pub const ORIGIN_SEGMENT: &str = "geminga-origin-segment";
pub const ORIGIN_OFFSET: &str = "geminga-origin-offset";
pub const ORIGIN_PUBLISH_TIME_MS: &str = "geminga-origin-publish-time-ms";
pub const SUBSCRIPTION: &str = "geminga-subscription";
pub const ATTEMPTS: &str = "geminga-attempts";
pub const REASON: &str = "geminga-reason";
/// `true`: the value is the stored bytes, of which no message could be made.
pub const UNDECODABLE: &str = "geminga-undecodable";
/// The offset of the dead letter that holds the bytes of this one's batch.
pub const BATCH_OFFSET: &str = "geminga-batch-offset";
/// Why the dead letter has nothing but these headers.
pub const NOT_COPIED: &str = "geminga-not-copied";

/// The [`REASON`] of a message whose TTL ran out.
pub const EXPIRED: &str = "the message expired";
/// The [`REASON`] of a message that a length limit removed.
pub const OVERFLOWED: &str = "the subscription reached its length limit";

/// Whether a header is one of them.
#[must_use]
pub fn is_note(name: &str) -> bool {
    let notes = [
        ORIGIN_TOPIC,
        ORIGIN_SEGMENT,
        ORIGIN_OFFSET,
        ORIGIN_PUBLISH_TIME_MS,
        SUBSCRIPTION,
        ATTEMPTS,
        REASON,
        UNDECODABLE,
        BATCH_OFFSET,
        NOT_COPIED,
    ];
    notes.contains(&name)
}

/// Header of a replayed message: `SEGMENT:OFFSET` of the message as it was first published.
pub const REPLAY_ORIGIN: &str = "geminga-replay-origin";
/// Header of a replayed message: `SEGMENT:OFFSET` of its dead letter in the dead-letter topic.
pub const REPLAY_LETTER: &str = "geminga-replay-letter";
/// Header of a replayed message: the subscription that had given it up.
pub const REPLAY_SUBSCRIPTION: &str = "geminga-replay-subscription";

/// The subscription of a dead-letter topic in which replayed and discarded letters are settled.
pub const REPLAY: &str = "replay";

/// The job under whose name the letters of a subscription are replayed below feature level 10; see [`crate::outputs`].
#[must_use]
pub fn replay_job(subscription: &SubscriptionName) -> String {
    format!("{subscription}~{REPLAY}")
}
