//! Errors that say what the caller may do next.

use std::time::Duration;

use geminga_proto::{
    Feature,
    access::{Grant, MISSING_GRANT},
    names::NameError,
    reason::{DOMAIN, Reason, Retry},
    records::Damaged,
};
use tonic::{Code, Status};
use tonic_types::StatusExt;

/// An error from the SDK.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The server, or the SDK on its behalf, refused the request. It had no effect, unless the reason says otherwise.
    #[error("{0}")]
    Refused(Box<Refused>),
    /// No server answered. Nothing is known to have happened; opening and reading may be retried.
    #[error("no connection to the server: {0}")]
    Unavailable(String),
    /// The request timed out before it was sent. It had no effect, and never will.
    #[error("not sent within {within:?}, nothing was stored{}", because(trouble.as_deref()))]
    NotSent {
        /// The timeout.
        within: Duration,
        /// The last error from the server or the connection.
        trouble: Option<String>,
    },
    /// The request was sent, but it timed out or the connection broke, so it may or may not have been stored. Sending it again as a
    /// new message can store it twice.
    #[error("the outcome is indeterminate, it may or may not have been stored: {0}")]
    Indeterminate(String),
    /// This consumer no longer holds the message: its lease expired, the server revoked it, it was not granted after a reconnect,
    /// or it was already settled. This settle had no effect. An unsettled message is redelivered to some consumer.
    #[error("{0}")]
    NotHeld(String),
    /// This producer, consumer or client was closed.
    #[error("closed")]
    Closed,
    /// Data from the server cannot be decoded, or is larger than declared.
    #[error("a delivered batch cannot be decoded: {0}")]
    Damaged(String),
}

/// A typed refusal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", reason.as_str())]
pub struct Refused {
    /// The reason, one of the documented enum.
    pub reason: Reason,
    /// A description for people.
    pub message: String,
    /// The delay that the server suggests before a retry.
    pub retry_after: Option<Duration>,
    /// `host:port` of the broker that serves the segment, where the refusal names one.
    pub owner: Option<String>,
}

/// The end of an error message, which names the cause.
pub(crate) fn because(trouble: Option<&str>) -> String {
    trouble.map_or_else(String::new, |trouble| format!(": {trouble}"))
}

impl Error {
    /// Like [`Self::missing_permission`], but `None` if [`crate::access`] lacks the role or scope.
    #[must_use]
    pub fn missing_grant(&self) -> Option<crate::access::Grant> {
        crate::access::Grant::of_full(self.missing_permission()?).ok()
    }

    /// The smallest grant that would allow a denied request.
    #[must_use]
    pub fn missing_permission(&self) -> Option<Grant> {
        Grant::of_text(self.to_string().rsplit_once(MISSING_GRANT)?.1)
    }

    /// A refusal.
    #[must_use]
    pub fn refused(reason: Reason, message: impl Into<String>) -> Self {
        Self::Refused(Box::new(Refused {
            reason,
            message: printable(&message.into()),
            retry_after: None,
            owner: None,
        }))
    }

    /// The refusal to use something that an older broker would ignore.
    pub(crate) fn needs_upgrade(feature: &str) -> Self {
        let words = format!(
            "{feature} needs feature level {level}: upgrade every broker and bookie, and check with `geminga cluster status`",
            level = Feature::Queues.level()
        );
        Self::refused(Reason::InvalidRequest, words)
    }

    pub(crate) fn not_held() -> Self {
        let words = "the message is not held by this consumer any more: it was settled, revoked, or accepted in a transaction";
        Self::NotHeld(words.into())
    }

    /// The reason, for a refusal.
    #[must_use]
    pub fn reason(&self) -> Option<Reason> {
        match self {
            Self::Refused(refused) => Some(refused.reason),
            Self::NotHeld(_) => Some(Reason::InvalidHandle),
            _ => None,
        }
    }

    /// Whether the same request may be retried.
    #[must_use]
    pub fn retry(&self) -> Retry {
        match self {
            Self::Refused(refused) => refused.reason.retry(),
            Self::Unavailable(_) | Self::NotSent { .. } => Retry::Safe,
            Self::Indeterminate(_) => Retry::SameSequence,
            Self::Closed | Self::Damaged(_) | Self::NotHeld(_) => Retry::Never,
        }
    }

    /// The same kind of error, with its description changed.
    pub(crate) fn reworded(mut self, change: impl FnOnce(&str) -> String) -> Self {
        let text = match &mut self {
            Self::Refused(refused) => &mut refused.message,
            Self::NotSent { trouble, .. } => trouble.get_or_insert_with(|| "timed out".into()),
            Self::Unavailable(text)
            | Self::Indeterminate(text)
            | Self::NotHeld(text)
            | Self::Damaged(text) => text,
            Self::Closed => return self,
        };
        *text = change(text);
        self
    }

    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Refused(refused) => refused.retry_after,
            _ => None,
        }
    }

    pub(crate) fn owner(&self) -> Option<&str> {
        match self {
            Self::Refused(refused) => refused.owner.as_deref(),
            _ => None,
        }
    }

    /// A refusal inside a stream, whose reason travels as text.
    pub(crate) fn in_stream(reason: &str, message: String, retry_safe: bool) -> Self {
        let fallback = if retry_safe { Reason::Busy } else { Reason::InvalidRequest };
        Self::refused(Reason::parse(reason).unwrap_or(fallback), message)
    }
}

/// The server's last refusal among the attempts of one request. The last attempt often only times out, which would hide the cause.
#[derive(Debug, Default)]
pub(crate) struct LastRefusal(Option<(Reason, String)>);

impl LastRefusal {
    /// Remembers a refusal that names a cause, and adds the last one to any other error. The error keeps its kind, which says
    /// whether the attempt may have had an effect.
    pub(crate) fn explain(&mut self, error: Error) -> Error {
        match (error.reason(), &self.0) {
            (None | Some(Reason::DeadlineExceeded | Reason::OutOfSequence), Some((_, last))) => {
                error.reworded(|text| format!("{text}; the last refusal was {last}"))
            }
            (None | Some(Reason::DeadlineExceeded | Reason::OutOfSequence), None) => error,
            (Some(reason), _) => {
                self.0 = Some((reason, error.to_string()));
                error
            }
        }
    }

    pub(crate) fn reason(&self) -> Option<Reason> {
        self.0.as_ref().map(|(reason, _)| *reason)
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        let info = status.get_details_error_info().filter(|info| info.domain == DOMAIN);
        let known = info.as_ref().and_then(|info| Reason::parse(&info.reason));
        let reason = match (known, status.code()) {
            (Some(reason), _) => reason,
            // Without details the answer comes from the transport or from something in between.
            (None, Code::OutOfRange) => Reason::MessageTooLarge,
            (None, Code::NotFound) => Reason::TopicNotFound,
            (None, Code::PermissionDenied | Code::Unauthenticated) => Reason::PermissionDenied,
            (None, Code::InvalidArgument | Code::Unimplemented | Code::FailedPrecondition) => {
                Reason::InvalidRequest
            }
            (None, Code::ResourceExhausted) => Reason::Busy,
            (None, Code::DeadlineExceeded) => Reason::DeadlineExceeded,
            (None, _) => return Self::Unavailable(printable(&transport_words(&status))),
        };
        Self::Refused(Box::new(Refused {
            reason,
            message: printable(status.message()),
            retry_after: status.get_details_retry_info().and_then(|retry| retry.retry_delay),
            owner: info
                .and_then(|info| info.metadata.get("owner_address").cloned())
                .filter(|owner| !owner.is_empty()),
        }))
    }
}

/// The number of the last stream of a named producer, where a refusal names it.
pub(crate) fn last_stream(status: &Status) -> Option<u64> {
    let info = status.get_details_error_info().filter(|info| info.domain == DOMAIN)?;
    info.metadata.get("stream_number")?.parse().ok()
}

impl From<Damaged> for Error {
    fn from(Damaged(why): Damaged) -> Self {
        Self::Damaged(why)
    }
}

impl From<NameError> for Error {
    fn from(error: NameError) -> Self {
        Self::refused(Reason::InvalidName, error.to_string())
    }
}

/// The innermost cause of a transport error, since "transport error" alone explains nothing.
fn transport_words(status: &Status) -> String {
    match std::error::Error::source(status) {
        Some(source) => innermost(source),
        None => status.message().to_owned(),
    }
}

/// The message of the root cause.
pub(crate) fn innermost(error: &dyn std::error::Error) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    printable(&innermost.to_string())
}

/// At most 1,000 characters without control characters: server text goes to terminals and logs.
fn printable(text: &str) -> String {
    text.chars()
        .take(1_000)
        .flat_map(|c| if c.is_control() { Escaped::of(c) } else { Escaped::As(Some(c)) })
        .collect()
}

/// A character, as it is or escaped.
enum Escaped {
    As(Option<char>),
    Default(std::char::EscapeDefault),
}

impl Escaped {
    fn of(c: char) -> Self {
        Self::Default(c.escape_default())
    }
}

impl Iterator for Escaped {
    type Item = char;
    fn next(&mut self) -> Option<char> {
        match self {
            Self::As(c) => c.take(),
            Self::Default(escaped) => escaped.next(),
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic_types::ErrorDetails;

    use super::*;

    fn status(reason: &str, domain: &str) -> Status {
        let mut details = ErrorDetails::new();
        details.set_error_info(reason, domain, [("owner_address".to_owned(), "host:1".to_owned())]);
        details.set_retry_info(Some(Duration::from_millis(250)));
        Status::with_error_details(Code::Unavailable, "a\u{1b}[31m message", details)
    }

    #[test]
    fn every_reason_is_read_from_the_details() {
        for reason in Reason::ALL {
            let error = Error::from(status(reason.as_str(), DOMAIN));
            assert_eq!(error.reason(), Some(*reason));
            assert_eq!(error.retry(), reason.retry());
            assert_eq!(error.retry_after(), Some(Duration::from_millis(250)));
            assert_eq!(error.owner(), Some("host:1"));
            assert!(!error.to_string().contains('\u{1b}'), "no control characters: {error}");
        }
    }

    #[test]
    fn a_timeout_keeps_its_kind_and_names_the_last_refusal() {
        let (mut last, late) = (LastRefusal::default(), Error::Unavailable("late".into()));
        assert_eq!(last.explain(late.clone()), late);
        for refusal in [Reason::Busy, Reason::NotEnoughBookies].map(|it| Error::refused(it, "full"))
        {
            assert_eq!(last.explain(refusal.clone()), refusal);
        }
        let expected = "late; the last refusal was NOT_ENOUGH_BOOKIES: full";
        for _ in 0..2 {
            assert_eq!(last.explain(late.clone()), Error::Unavailable(expected.into()));
        }
    }

    #[test]
    fn a_status_of_a_stranger_is_no_reason_of_ours() {
        assert!(matches!(
            Error::from(status("NOT_OWNER", "elsewhere.example")),
            Error::Unavailable(_)
        ));
        assert!(matches!(Error::from(Status::unknown("h2 went away")), Error::Unavailable(_)));
    }
}
