//! Describes a stuck message to a caller.
//!
//! A key or a handler's error may quote the message (S1). So a segment's owner writes sentences without them, and the called broker
//! adds them for a caller who may consume the subscription.

use geminga_core::context::SharedContext;
use geminga_ownership::Segment;
use geminga_proto::v1::{StuckCause, StuckMessage};
use tokio::time::{Duration, timeout};

use crate::{dead_letters, stored_messages};

const KEY_BYTES_MAX: usize = 256;

/// Writes the summary, after removing the key and the error unless the caller `may_consume`.
pub fn describe_stuck(stuck: &mut StuckMessage, may_consume: bool) {
    if !may_consume {
        (stuck.key, stuck.last_error) = (None, String::new());
    }
    let key = stuck.key.as_ref().map(|key| format!(" (key {})", String::from_utf8_lossy(key)));
    let message = format!("Message {}:{}{}", stuck.segment, stuck.offset, key.unwrap_or_default());
    let failures = stuck.attempts.saturating_sub(u32::from(stuck.held_ms > 0));
    let failed = match stuck.last_error.trim_end_matches(['.', ' ', '\n']) {
        "" => format!("has failed {}.", times(failures)),
        error => format!("has failed {}: {error}.", times(failures)),
    };
    let (consumer, held) = (&stuck.consumer, span(stuck.held_ms));
    let mut sentences = vec![match stuck.cause() {
        StuckCause::HeldTooLong => format!("{message} has been held by {consumer:?} for {held}."),
        StuckCause::WorkerStalled => {
            format!("{message} waits for the worker {consumer:?}, which makes no progress.")
        }
        StuckCause::KeepsFailing | StuckCause::Unspecified => format!("{message} {failed}"),
    }];
    if failures > 0 && matches!(stuck.cause(), StuckCause::HeldTooLong | StuckCause::WorkerStalled)
    {
        sentences.push(format!("It {failed}"));
    }
    match stuck.messages_behind {
        0 => {}
        1 => sentences.push("1 waits behind it.".to_owned()),
        behind => sentences.push(format!("{behind} wait behind it.")),
    }
    // A line end in a key or an error could pass for a line of the explanation.
    stuck.summary = sentences.join(" ").replace(char::is_control, " ");
}

/// Reads the key of a stuck message. It stays absent if the read fails or takes longer than `limit`.
pub(crate) async fn read_key(
    context: &SharedContext,
    segment: &Segment,
    stuck: &mut StuckMessage,
    limit: Duration,
) {
    let Ok(Ok(Some(batch))) =
        timeout(limit, dead_letters::read(context, segment, None, stuck.offset)).await
    else {
        return;
    };
    let key = stored_messages(vec![batch], stuck.offset).next().and_then(|first| first.record.key);
    stuck.key = key.map(|key| key.slice(..key.len().min(KEY_BYTES_MAX)));
}

pub(crate) fn times(count: u32) -> String {
    if count == 1 { "once".to_owned() } else { format!("{count} times") }
}

/// A length of time for people, rounded down.
pub(crate) fn span(ms: u64) -> String {
    match ms / 1_000 {
        0 => format!("{ms} ms"),
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_is_one_line_whatever_the_key_and_the_error() {
        let (key, last_error) = (Some("a\nb".into()), "c\nnext: d".into());
        let mut stuck = StuckMessage { key, last_error, attempts: 5, ..StuckMessage::default() };
        describe_stuck(&mut stuck, true);
        assert_eq!(stuck.summary, "Message 0:0 (key a b) has failed 5 times: c next: d.");
    }
}
