//! Translates the errors of the managed ledger into refusals for clients. Nothing else does.

use std::time::Duration;

use geminga_managed_ledger::{
    DeleteError, LengthLimit, LoadError, ProducerError, PublishError, ReadError, SettleError,
    SplitError, StateError, TierError,
};
use geminga_proto::reason::Reason;

use crate::errors::Refusal;

/// Pause before a segment that cannot be served now is asked for again.
const LOADING_DELAY: Duration = Duration::from_millis(500);

/// Whether the bundle must be claimed again before the next load.
pub fn lost_claim(error: &LoadError) -> bool {
    matches!(error, LoadError::ClaimLost)
}

pub fn of_load(error: &LoadError) -> Refusal {
    match error {
        LoadError::NotFound => Refusal::new(Reason::TopicNotFound, error.to_string()),
        LoadError::ClaimLost | LoadError::Unavailable(_) => loading(error),
        LoadError::Damaged(_) => Refusal::internal(error),
        LoadError::Newer(_) => Refusal::new(Reason::NewerVersion, error.to_string()),
        LoadError::Stopped => stopping(error),
    }
}

pub fn of_delete(error: &DeleteError) -> Refusal {
    match error {
        DeleteError::Unavailable(_) => loading(error),
        DeleteError::Damaged(_) => Refusal::internal(error),
        DeleteError::Stopped => stopping(error),
    }
}

pub fn of_producer(error: &ProducerError) -> Refusal {
    let refuse = |reason| Refusal::new(reason, error.to_string());
    match error {
        // Reports the number that the producer's next stream may use.
        ProducerError::StaleStream { last } => {
            refuse(Reason::ProducerFenced).with("stream_number", last.saturating_add(1))
        }
        ProducerError::UnknownSession => refuse(Reason::ProducerExpired),
        ProducerError::TooManyProducers { limit } => {
            refuse(Reason::TooManyProducers).with("producers_max", limit)
        }
        ProducerError::StaleEpoch { current } => {
            refuse(Reason::ProducerFenced).with("producer_epoch", current)
        }
        ProducerError::Held { .. } | ProducerError::OthersConnected => {
            refuse(Reason::ProducerExists)
        }
        ProducerError::BacklogQuota => refuse(Reason::BacklogQuota),
        ProducerError::Standby => refuse(Reason::Standby).after(LOADING_DELAY),
        ProducerError::NotNamed => refuse(Reason::InvalidRequest),
        ProducerError::NotEnoughBookies(_) => refuse(Reason::NotEnoughBookies),
        ProducerError::MetadataUnavailable => {
            refuse(Reason::MetadataUnavailable).after(LOADING_DELAY)
        }
        ProducerError::Fenced => refuse(Reason::SegmentFenced),
        ProducerError::Closed => loading(error),
    }
}

pub fn of_publish(error: &PublishError) -> Refusal {
    let refuse = |reason| Refusal::new(reason, error.to_string());
    match error {
        PublishError::OutOfSequence { pushed } => {
            refuse(Reason::OutOfSequence).with("pushed_sequence", pushed)
        }
        PublishError::SequenceConflict => refuse(Reason::SequenceConflict),
        PublishError::StaleStream | PublishError::ProducerFenced => refuse(Reason::ProducerFenced),
        PublishError::UnexpectedOffset { next } => {
            refuse(Reason::UnexpectedOffset).with("next_offset", next.0)
        }
        PublishError::UnknownProducer => refuse(Reason::ProducerExpired),
        PublishError::Invalid(_) => refuse(Reason::InvalidRequest),
        PublishError::TooLarge { .. } => refuse(Reason::MessageTooLarge),
        PublishError::NotEnoughBookies(_) => refuse(Reason::NotEnoughBookies),
        PublishError::MetadataUnavailable => {
            refuse(Reason::MetadataUnavailable).after(LOADING_DELAY)
        }
        PublishError::TxnNotOpen => refuse(Reason::TxnNotOpen),
        PublishError::LayoutChanged { split_epoch } => {
            refuse(Reason::LayoutChanged).with("layout_epoch", split_epoch)
        }
        PublishError::Standby => refuse(Reason::Standby).after(LOADING_DELAY),
        PublishError::Terminated => Refusal::terminated(),
        PublishError::Promoted => refuse(Reason::InvalidRequest).with("promoted", true),
        PublishError::Busy => refuse(Reason::Busy),
        PublishError::BacklogQuota { .. } => refuse(Reason::BacklogQuota),
        PublishError::Full { free } => subscription_full(free),
        PublishError::Fenced => refuse(Reason::SegmentFenced),
        PublishError::Closed => loading(error),
    }
}

pub fn of_split(error: &SplitError) -> Refusal {
    match error {
        SplitError::Held { .. } => Refusal::new(Reason::ProducerExists, error.to_string()),
        SplitError::NotNow(_) => loading(error),
        SplitError::Fenced => Refusal::new(Reason::SegmentFenced, error.to_string()),
    }
}

/// Refuses a batch for a subscription that has only this much capacity left.
pub fn subscription_full(free: &LengthLimit) -> Refusal {
    let left = [("free_messages", free.messages, "messages"), ("free_bytes", free.bytes, "bytes")];
    let left = left.into_iter().filter_map(|(fact, free, unit)| Some((fact, free?, unit)));
    let words: Vec<_> = left.clone().map(|(_, free, unit)| format!("{free} more {unit}")).collect();
    let message = format!(
        "the length limit of subscription {} allows {}; nothing of the batch was stored",
        free.label,
        words.join(" and ")
    );
    let refusal = Refusal::new(Reason::SubscriptionFull, message).with("subscription", &free.label);
    left.fold(refusal, |refusal, (fact, free, _)| refusal.with(fact, free))
}

pub fn of_read(error: &ReadError) -> Refusal {
    match error {
        ReadError::Trimmed { .. } | ReadError::Lost { .. } | ReadError::Unavailable(_) => {
            loading(error)
        }
        ReadError::Damaged(_) | ReadError::PayloadDamaged(_) => {
            Refusal::new(Reason::ReadDamaged, error.to_string())
        }
        ReadError::Newer(_) => Refusal::new(Reason::NewerVersion, error.to_string()),
        ReadError::Fenced => Refusal::new(Reason::SegmentFenced, error.to_string()),
    }
}

pub fn of_settle(error: &SettleError) -> Refusal {
    let refuse = |reason| Refusal::new(reason, error.to_string());
    match error {
        SettleError::UnknownCursor => refuse(Reason::SubscriptionNotFound),
        SettleError::OutOfRange { .. } => refuse(Reason::InvalidHandle),
        SettleError::TooManyHoles { limit } => refuse(Reason::CursorLimit).with("holes_max", limit),
        SettleError::NotEnoughBookies(_) => refuse(Reason::NotEnoughBookies),
        SettleError::MetadataUnavailable => {
            refuse(Reason::MetadataUnavailable).after(LOADING_DELAY)
        }
        SettleError::AlreadyDue | SettleError::TooManyRecalls { .. } => {
            refuse(Reason::InvalidRequest)
        }
        SettleError::TxnNotOpen => refuse(Reason::TxnNotOpen),
        SettleError::TxnConflict => refuse(Reason::TxnConflict),
        SettleError::Busy | SettleError::Outdated { .. } => refuse(Reason::Busy),
        SettleError::Fenced => refuse(Reason::SegmentFenced),
        SettleError::Closed => loading(error),
        SettleError::Standby => refuse(Reason::Standby),
    }
}

pub fn of_state(error: &StateError) -> Refusal {
    let refuse = |reason| Refusal::new(reason, error.to_string());
    match error {
        StateError::Outdated(_) | StateError::Ahead { .. } => refuse(Reason::MirrorNotReady),
        StateError::Unreadable(_) => refuse(Reason::NewerVersion),
        StateError::Unavailable(_) => loading(error),
        StateError::Fenced => refuse(Reason::SegmentFenced),
    }
}

pub fn of_tier(error: &TierError) -> Refusal {
    let refuse = |reason| Refusal::new(reason, error.to_string());
    match error {
        TierError::Unavailable(_) => loading(error),
        TierError::NoColdStorage | TierError::WrongStore(_) => refuse(Reason::NoColdStorage),
        TierError::Busy => refuse(Reason::Busy),
        TierError::Fenced => refuse(Reason::SegmentFenced),
    }
}

fn loading(error: &dyn std::error::Error) -> Refusal {
    Refusal::new(Reason::SegmentLoading, error.to_string()).after(LOADING_DELAY)
}

fn stopping(error: &dyn std::error::Error) -> Refusal {
    Refusal::new(Reason::ShuttingDown, error.to_string())
}
