//! The topics and headers of the messages that a mirror's fail-back has saved.

use crate::{
    key_hash::key_hash,
    names::{NamespaceName, TopicName, part},
};

/// The beginning of all these headers. A republished message keeps only [`ORIGIN`].
pub const PREFIX: &str = "geminga-tail-";
/// `SEGMENT:OFFSET` at the old source. For a scheduled or half message, that is in a hidden topic.
pub const ORIGIN: &str = "geminga-tail-origin";
/// [`MESSAGE`], [`SCHEDULED`] or [`HALF`].
pub const KIND: &str = "geminga-tail-kind";
pub const PUBLISH_TIME_MS: &str = "geminga-tail-publish-time-ms";
/// The segment that the message was in, or was meant for.
pub const SEGMENT: &str = "geminga-tail-segment";
pub const DELIVER_AT_MS: &str = "geminga-tail-deliver-at-ms";
pub const TTL_MS: &str = "geminga-tail-ttl-ms";
/// The only subscription that was to get the message.
pub const SUBSCRIPTION_ID: &str = "geminga-tail-subscription-id";
/// Of a half message, like the next.
pub const PRINCIPAL: &str = "geminga-tail-principal";
pub const CHECKER_GROUP: &str = "geminga-tail-checker-group";

pub const MESSAGE: &str = "message";
pub const SCHEDULED: &str = "scheduled";
/// It was neither committed nor rolled back.
pub const HALF: &str = "half";

/// `TENANT/NAMESPACE-tail`. If that is too long, a hash replaces the end of the name.
#[must_use]
pub fn namespace(of: &NamespaceName) -> NamespaceName {
    NamespaceName::parse(&format!("{of}-tail")).unwrap_or_else(|_| {
        let (start, hash) = (part(of.namespace()), key_hash(of.namespace().as_bytes()));
        NamespaceName::parse(&format!("{}/{start}~{hash:x}-tail", of.tenant()))
            .expect("a short name")
    })
}

/// The topic that keeps the messages of this one, and of its hidden topics.
#[must_use]
pub fn topic(of: &TopicName) -> TopicName {
    of.owner_of_half_log().as_ref().unwrap_or(of).moved_to(namespace(of.namespace()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_topic_has_its_own_place_for_saved_messages() {
        let of = |name: &str| topic(&TopicName::parse_stored(name).expect("valid")).to_string();
        assert_eq!([of("a/b/t"), of("a/b/t$scheduled")], ["a/b-tail/t"; 2]);
        let long = "x".repeat(199);
        assert_ne!(of(&format!("a/{long}1/t")), of(&format!("a/{long}2/t")));
    }
}
