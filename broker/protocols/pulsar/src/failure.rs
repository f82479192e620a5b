//! Maps refusals to Pulsar's errors. Clients decide by the code whether to retry. Pure.

use geminga_core::Refusal;
use geminga_proto::reason::{Reason, Retry};

use crate::codec::pb::ServerError;

#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub code: ServerError,
    pub message: String,
}

impl Failure {
    pub(crate) fn new(code: ServerError, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        if refusal.is_terminated() {
            return Self::new(ServerError::TopicTerminatedError, refusal.message);
        }
        let message = match refusal.reason {
            // Their messages name the next step, or their advice is for other clients.
            Reason::InvalidRequest
            | Reason::NotEnoughBookies
            | Reason::PermissionDenied
            | Reason::Unauthenticated => refusal.to_string(),
            reason => format!("{refusal}. {}", reason.advice()),
        };
        Self { code: code_of(refusal.reason), message }
    }
}

fn code_of(reason: Reason) -> ServerError {
    match reason {
        Reason::TenantNotFound
        | Reason::NamespaceNotFound
        | Reason::TopicNotFound
        | Reason::SegmentNotFound => ServerError::TopicNotFound,
        Reason::SubscriptionNotFound => ServerError::SubscriptionNotFound,
        Reason::Unauthenticated => ServerError::AuthenticationError,
        Reason::PermissionDenied => ServerError::AuthorizationError,
        Reason::ConsumerExists | Reason::TooManyConsumers => ServerError::ConsumerBusy,
        Reason::ProducerExists | Reason::TooManyProducers => ServerError::ProducerBusy,
        Reason::ProducerFenced => ServerError::ProducerFenced,
        Reason::BacklogQuota | Reason::StorageQuota | Reason::SubscriptionFull => {
            ServerError::ProducerBlockedQuotaExceededException
        }
        Reason::IncompatibleSchema | Reason::InvalidSchema => ServerError::IncompatibleSchema,
        Reason::TxnNotOpen | Reason::TxnAborted | Reason::TxnCommitted | Reason::TxnFenced => {
            ServerError::InvalidTxnStatus
        }
        Reason::TxnUnknown => ServerError::TransactionNotFound,
        Reason::TxnConflict => ServerError::TransactionConflict,
        // A retry helps only after somebody has acted, and clients would hide the cause behind a timeout.
        Reason::TooManyTopics
        | Reason::TenantLimit
        | Reason::TooManySubscriptions
        | Reason::TooManyTransactions => ServerError::NotAllowedError,
        reason if reason.retry() == Retry::Never => ServerError::NotAllowedError,
        _ => ServerError::ServiceNotReady,
    }
}
