//! The one place where a refusal becomes a gRPC status: reason, canonical code, and google.rpc details.

use std::{borrow::Cow, fmt, time::Duration};

use geminga_metadata::StoreError;
use geminga_proto::{
    FEATURE_LEVEL,
    ids::SegmentId,
    names::NameError,
    reason::{DOMAIN, Reason, Retry},
    txn::InvalidTxnId,
    v1::{BatchRefused, OwnerHint, SettleRefused},
};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

/// Default pause before the retry of a request that is refused only for the moment.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Pause before the retry when the store has no space.
const FULL_DELAY: Duration = Duration::from_secs(5);

const TERMINATED: &str =
    "the topic was terminated, so it takes no more messages: publish to another topic";

/// The reason why a call was refused, and what the caller can do about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The reason on the wire.
    pub reason: Reason,
    /// One sentence with the names and numbers of this case.
    pub message: String,
    /// Facts for programs, sent as `ErrorInfo.metadata`.
    pub facts: Vec<(Cow<'static, str>, String)>,
    /// The broker that serves the segment instead.
    pub owner: Option<OwnerHint>,
    /// Pause before the retry; reasons that may be retried have a default.
    pub retry_after: Option<Duration>,
}

impl Refusal {
    /// A refusal with a message.
    #[must_use]
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), facts: Vec::new(), owner: None, retry_after: None }
    }

    /// A field of a request is wrong.
    #[must_use]
    pub fn request(message: impl Into<String>) -> Self {
        Self::new(Reason::InvalidRequest, message)
    }

    /// An internal error: `what` names the assumption that did not hold.
    #[must_use]
    pub fn internal(what: impl fmt::Display) -> Self {
        tracing::error!(%what, "internal error while serving a request");
        Self::new(Reason::Internal, format!("internal server error: {what}"))
    }

    /// Adds a fact for programs.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl fmt::Display) -> Self {
        self.facts.push((Cow::Borrowed(name), value.to_string()));
        self
    }

    /// Says how long to wait before the retry.
    #[must_use]
    pub fn after(mut self, delay: Duration) -> Self {
        self.retry_after = Some(delay);
        self
    }

    /// Adds the broker that serves the segment.
    #[must_use]
    pub fn owned_by(mut self, owner: OwnerHint) -> Self {
        self.owner = Some(owner);
        self
    }

    /// Whether the same request may simply be sent again.
    #[must_use]
    pub fn retry_safe(&self) -> bool {
        self.reason.retry() == Retry::Safe
    }

    /// Whether it is likely to pass, as during a move, a takeover or an outage of the storage.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(
            self.reason,
            Reason::NotOwner
                | Reason::SegmentLoading
                | Reason::SegmentFenced
                | Reason::NotEnoughBookies
                | Reason::MetadataUnavailable
                | Reason::Busy
                | Reason::StreamSilent
                | Reason::ShuttingDown
                | Reason::DeadlineExceeded
                | Reason::AccessEnded
        )
    }

    /// Whether a whole namespace is on standby, so that its clients belong at the other cluster.
    #[must_use]
    pub fn is_of_standby_namespace(&self) -> bool {
        self.reason == Reason::Standby && self.fact("namespace").is_some()
    }

    /// Refuses a message for a terminated segment (DD7).
    #[must_use]
    pub fn terminated() -> Self {
        Self::request(TERMINATED).with("terminated", true)
    }

    /// Whether it is [`Self::terminated`]. The text decides, because a refusal inside a publish stream has no facts.
    #[must_use]
    pub fn is_terminated(&self) -> bool {
        self.reason == Reason::InvalidRequest && self.message == TERMINATED
    }

    /// Whether a queue is full, and no consumer is about to change that.
    #[must_use]
    pub fn stays_full(&self) -> bool {
        matches!(self.reason, Reason::SubscriptionFull | Reason::InboxFull)
            && self.fact("draining").is_none()
    }

    /// The fact by which [`Self::is_type_change`] knows a refusal, also a relayed one.
    pub const TYPE_CHANGED: &str = "type_changed";

    /// Whether the subscription has just taken another type.
    #[must_use]
    pub fn is_type_change(&self) -> bool {
        self.fact(Self::TYPE_CHANGED).is_some()
    }

    /// The fact by which a broker knows that another one has refused it, and not its client.
    pub const BROKER_REFUSED: &str = "broker_refused";

    /// The caller is not accepted as a broker of this cluster.
    pub fn of_calling_broker(why: &str) -> Self {
        Self::new(Reason::PermissionDenied, why).with(Self::BROKER_REFUSED, true)
    }

    /// The fact of this name.
    #[must_use]
    pub fn fact(&self, name: &str) -> Option<&str> {
        self.facts.iter().find(|fact| fact.0 == name).map(|fact| fact.1.as_str())
    }

    /// The index of the message that caused it, if the others of its batch may pass.
    pub fn record(&self) -> Option<u32> {
        self.fact("record")?.parse().ok()
    }

    /// The pause before a retry, if a retry can help.
    pub fn pause(&self) -> Option<Duration> {
        self.retry_after.or(self.retry_safe().then_some(RETRY_DELAY))
    }

    /// The refusal inside a publish stream; `pushed` is the highest sequence accepted so far.
    #[must_use]
    pub fn batch_refused(self, hi_sequence: u64, pushed: u64) -> BatchRefused {
        BatchRefused {
            hi_sequence,
            record: self.record(),
            reason: self.reason.as_str().to_owned(),
            retry_safe: self.retry_safe(),
            message: self.message,
            pushed_sequence: pushed,
        }
    }

    /// The refusal inside a consume stream.
    #[must_use]
    pub fn settle_refused(self, token: u64) -> SettleRefused {
        SettleRefused {
            token,
            reason: self.reason.as_str().to_owned(),
            retry_safe: self.retry_safe(),
            message: self.message,
        }
    }

    fn details(&self) -> ErrorDetails {
        let mut details = ErrorDetails::new();
        let mut metadata: Vec<(String, String)> =
            self.facts.iter().map(|(name, value)| (name.to_string(), value.clone())).collect();
        if let Some(owner) = &self.owner {
            metadata.push(("owner_segment".into(), owner.segment.to_string()));
            metadata.push(("owner_address".into(), owner.address.clone()));
            metadata.push(("layout_epoch".into(), owner.layout_epoch.to_string()));
        }
        details.set_error_info(
            self.reason.as_str(),
            DOMAIN,
            metadata.into_iter().collect::<Metadata>(),
        );
        if let Some(pause) = self.pause() {
            details.set_retry_info(Some(pause));
        }
        if self.reason.code() == Code::ResourceExhausted {
            details.add_quota_failure_violation(self.reason.as_str(), self.message.clone());
        }
        details
    }

    /// The cursor's fence, if a commit was refused because it had a lower one.
    #[must_use]
    pub fn fence(&self) -> Option<u64> {
        self.facts.iter().find(|(name, _)| name == FENCE)?.1.parse().ok()
    }
}

#[expect(
    clippy::disallowed_types,
    reason = "the details' builder takes one; it is encoded and read as a map"
)]
type Metadata = std::collections::HashMap<String, String>;

/// Refuses data that another version stored or sent and that this one does not know. Such data is never misread as something else.
#[must_use]
pub fn newer(what: impl fmt::Display) -> Refusal {
    let message = format!("{what}, which this version of the server does not know");
    Refusal::new(Reason::NewerVersion, message).with("feature_level", FEATURE_LEVEL)
}

/// The segment is being recovered.
pub fn loading(id: SegmentId) -> Refusal {
    let message = format!("segment {} of topic {} is being recovered", id.segment, id.topic);
    Refusal::new(Reason::SegmentLoading, message).after(Duration::from_millis(500))
}

/// Refuses a change of the store while the broker's claims are provisional (O3).
pub fn provisional() -> Refusal {
    let message = "the metadata store has not confirmed the broker's claims; changes are refused until it does";
    Refusal::new(Reason::MetadataUnavailable, message).after(Duration::from_millis(500))
}

/// Another broker serves the segment, or should.
pub fn not_owner(id: SegmentId, owner: &OwnerHint) -> Refusal {
    let message = format!("segment {} is served at {}", id.segment, owner.address);
    Refusal::new(Reason::NotOwner, message).owned_by(owner.clone())
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.reason.as_str(), self.message)
    }
}

impl std::error::Error for Refusal {}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        let details = refusal.details();
        Status::with_error_details(refusal.reason.code(), refusal.message, details)
    }
}

impl From<NameError> for Refusal {
    fn from(error: NameError) -> Self {
        Self::new(Reason::InvalidName, error.to_string())
    }
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        match error {
            // Only an operator can fix this; the message says how.
            _ if error.is_full() => {
                tracing::error!(%error, "the metadata store is refusing writes");
                Self::new(Reason::MetadataUnavailable, error.to_string()).after(FULL_DELAY)
            }
            StoreError::Refused(_) => Self::internal(error),
            StoreError::Unavailable(_)
            | StoreError::Unknown(_)
            | StoreError::LeaseGone(_)
            | StoreError::Compacted(_) => Self::new(Reason::MetadataUnavailable, error.to_string()),
        }
    }
}

/// A typed refusal for a client's frame that the transport refused to read.
#[must_use]
pub fn unreadable(status: &Status) -> Refusal {
    if let Some(own) = of_peer(status) {
        return own;
    }
    if status.code() == Code::OutOfRange && status.message().contains("message length too large") {
        let message = "the frame is larger than this call allows";
        let refusal = Refusal::new(Reason::MessageTooLarge, message);
        return match limit_in(status.message()) {
            Some(limit) => refusal.with("frame_bytes_max", limit),
            None => refusal,
        };
    }
    Refusal::request(format!("the request cannot be read: {}", status.message()))
}

/// The refusal that another broker gave; none when the status comes from the transport.
#[must_use]
pub fn of_peer(status: &Status) -> Option<Refusal> {
    let info = status.get_details_error_info()?;
    let mut refusal = Refusal::new(Reason::parse(&info.reason)?, status.message());
    let fact = |name: &str| info.metadata.get(name);
    if let (Some(segment), Some(address)) = (fact("owner_segment"), fact("owner_address"))
        && let Ok(segment) = segment.parse()
    {
        let layout_epoch = fact("layout_epoch").and_then(|epoch| epoch.parse().ok());
        let (address, layout_epoch) = (address.clone(), layout_epoch.unwrap_or(0));
        refusal.owner = Some(OwnerHint { segment, address, layout_epoch });
    }
    let of_owner = ["owner_segment", "owner_address", "layout_epoch"];
    let facts: std::collections::BTreeMap<_, _> = info.metadata.into_iter().collect();
    let kept = |name: &str| refusal.owner.is_none() || !of_owner.contains(&name);
    refusal.facts = facts
        .into_iter()
        .filter(|(name, _)| kept(name))
        .map(|(name, value)| (Cow::Owned(name), value))
        .collect();
    refusal.retry_after = status.get_details_retry_info().and_then(|info| info.retry_delay);
    Some(refusal)
}

/// The transport names its limit as the last number of its message.
fn limit_in(message: &str) -> Option<u64> {
    message.rsplit(|c: char| !c.is_ascii_digit()).find_map(|word| word.parse().ok())
}

impl From<InvalidTxnId> for Refusal {
    fn from(error: InvalidTxnId) -> Self {
        Self::request(error.to_string())
    }
}

/// The fact by which the refusal of an outdated commit names the cursor's fence.
pub const FENCE: &str = "fence";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_travels_with_its_code_and_details() {
        for reason in Reason::ALL {
            let status = Status::from(Refusal::new(*reason, "because").with("limit", 7));
            assert_eq!(status.code(), reason.code());
            let info = status.get_details_error_info().expect("error info is always there");
            assert_eq!((info.reason.as_str(), info.domain.as_str()), (reason.as_str(), DOMAIN));
            assert_eq!(info.metadata.get("limit").map(String::as_str), Some("7"));
            assert_eq!(status.get_details_retry_info().is_some(), reason.retry() == Retry::Safe);
            let exhausted = reason.code() == Code::ResourceExhausted;
            assert_eq!(status.get_details_quota_failure().is_some(), exhausted);
        }
    }

    #[test]
    fn a_refusal_that_is_passed_on_says_what_it_said() {
        let owner = OwnerHint { segment: 3, address: "h:1".into(), layout_epoch: 9 };
        let refusals = [
            Refusal::new(Reason::NotOwner, "elsewhere").owned_by(owner),
            Refusal::new(Reason::LayoutChanged, "newer").with("layout_epoch", 4),
            Refusal::new(Reason::Busy, "later").after(Duration::from_secs(3)),
        ];
        for refusal in refusals {
            let passed = of_peer(&Status::from(refusal.clone())).expect("typed");
            let delay = refusal.retry_after.unwrap_or(RETRY_DELAY);
            assert_eq!(passed, refusal.after(delay));
        }
        assert_eq!(of_peer(&Status::unavailable("transport")), None);
    }

    #[test]
    fn a_full_store_is_not_available_and_says_what_its_operator_does() {
        let full = Refusal::from(StoreError::full());
        assert_eq!(full.reason, Reason::MetadataUnavailable);
        assert!(full.message.contains("defragment") && full.message.contains("disarm"), "{full}");
        let defect = Refusal::from(StoreError::Refused("too many keys".into()));
        assert_eq!(defect.reason, Reason::Internal);
    }

    #[test]
    fn the_owner_travels_in_the_details() {
        let owner = OwnerHint { segment: 3, address: "h:1".into(), layout_epoch: 9 };
        let status = Status::from(Refusal::new(Reason::NotOwner, "elsewhere").owned_by(owner));
        let info = status.get_details_error_info().expect("error info");
        assert_eq!(info.metadata.get("owner_address").map(String::as_str), Some("h:1"));
        assert_eq!(info.metadata.get("owner_segment").map(String::as_str), Some("3"));
    }
}
