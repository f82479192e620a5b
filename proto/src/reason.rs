//! The error reasons: one enum for servers, SDKs, docs and `geminga explain`.
//!
//! It travels as `google.rpc.ErrorInfo{reason, domain = "geminga.io"}` beside the canonical gRPC code.

use tonic::Code;

/// The domain of every `ErrorInfo`.
pub const DOMAIN: &str = "geminga.io";

macro_rules! reasons {
    ($($variant:ident, $text:literal, $code:ident, $retry:ident, $meaning:literal, $advice:literal;)*) => {
        /// Every reason a call can be refused for.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Reason {
            $(#[doc = $meaning] $variant,)*
        }

        impl Reason {
            /// All of them, in the order of the documentation page.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The text on the wire, `UPPER_SNAKE`.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }

            /// The canonical gRPC code it comes with.
            #[must_use]
            pub fn code(self) -> Code {
                match self { $(Self::$variant => Code::$code,)* }
            }

            /// Whether, and how, the same request may be sent again.
            #[must_use]
            pub fn retry(self) -> Retry {
                match self { $(Self::$variant => Retry::$retry,)* }
            }

            /// The reason's meaning, in one sentence.
            #[must_use]
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$variant => $meaning,)* }
            }

            /// The caller's next step, in one sentence.
            #[must_use]
            pub fn advice(self) -> &'static str {
                match self { $(Self::$variant => $advice,)* }
            }
        }
    };
}

/// Whether a refused request may be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// Nothing happened; the same request may be sent again, after a pause.
    Safe,
    /// Nothing happened, and the same request will be refused again.
    Never,
    /// It may have happened; a retry is safe only under the same producer name and sequences.
    SameSequence,
}

reasons! {
    InvalidName, "INVALID_NAME", InvalidArgument, Never,
        "A tenant, namespace, topic, subscription, producer or consumer name is invalid.",
        "Use 1 to 200 characters of A-Z a-z 0-9 . _ ~ - in each part.";
    InvalidRequest, "INVALID_REQUEST", InvalidArgument, Never,
        "A field of the request is missing, out of range, or contradicts another.",
        "Correct the field that the message names.";
    UnexpectedFrame, "UNEXPECTED_FRAME", FailedPrecondition, Never,
        "A stream frame arrived out of order, for example a batch before the open frame was answered.",
        "Open the stream first; use an SDK that follows the protocol.";
    TenantNotFound, "TENANT_NOT_FOUND", NotFound, Never,
        "The tenant does not exist.",
        "Create it: geminga tenant create NAME.";
    NamespaceNotFound, "NAMESPACE_NOT_FOUND", NotFound, Never,
        "The namespace does not exist.",
        "Create it: geminga namespace create TENANT/NAMESPACE.";
    TopicNotFound, "TOPIC_NOT_FOUND", NotFound, Never,
        "The topic does not exist, and its namespace does not create topics on first use.",
        "Create it: geminga topic create TENANT/NAMESPACE/TOPIC.";
    SubscriptionNotFound, "SUBSCRIPTION_NOT_FOUND", NotFound, Never,
        "The subscription does not exist.",
        "Create it: geminga sub create TOPIC NAME.";
    ExchangeNotFound, "EXCHANGE_NOT_FOUND", NotFound, Never,
        "The namespace has no AMQP exchange of this name.",
        "Declare the exchange first, or check the namespace.";
    SegmentNotFound, "SEGMENT_NOT_FOUND", NotFound, Never,
        "The topic has no segment with this number.",
        "Read the layout again: it may have changed.";
    AlreadyExists, "ALREADY_EXISTS", AlreadyExists, Never,
        "A resource with this name already exists with different parameters.",
        "Describe the existing resource and compare its parameters, or choose another name.";
    NotEmpty, "NOT_EMPTY", FailedPrecondition, Never,
        "The resource is not empty, so it was not deleted.",
        "Delete its contents first.";
    LayoutChanged, "LAYOUT_CHANGED", FailedPrecondition, Safe,
        "The topic's layout is newer than the one the request was routed by.",
        "Read the layout again and reopen the stream; route the messages of a refused batch again.";
    OrderAtRisk, "ORDER_AT_RISK", FailedPrecondition, Never,
        "The segment was not split, because the clients that the message names could see the messages of a key out of order.",
        "Upgrade or stop those clients, or accept the risk with --unordered.";
    ClientTooOld, "CLIENT_TOO_OLD", FailedPrecondition, Never,
        "The topic was split, and this client does not know splits: it could lose messages, or see deleted keys again.",
        "Upgrade the client's SDK.";
    NotOwner, "NOT_OWNER", Unavailable, Safe,
        "This broker does not own the segment; the error details name the owner if it is known.",
        "Reconnect to the owner named in the error details.";
    SegmentLoading, "SEGMENT_LOADING", Unavailable, Safe,
        "The segment is being recovered and will be served soon.",
        "Retry after the given delay.";
    SegmentFenced, "SEGMENT_FENCED", Unavailable, SameSequence,
        "Another broker took over the segment, or its ledger could not be closed; the outcome of in-flight requests is unknown.",
        "Reconnect and resume with the same producer; the server reports what was stored.";
    NotEnoughBookies, "NOT_ENOUGH_BOOKIES", Unavailable, Safe,
        "Fewer bookies are writable than a new ledger needs.",
        "Restart bookies or free disk space; the request can be retried.";
    MetadataUnavailable, "METADATA_UNAVAILABLE", Unavailable, Safe,
        "The metadata store is unreachable; metadata changes must wait, but traffic on open ledgers continues.",
        "Retry after the given delay.";
    Standby, "STANDBY", Unavailable, Safe,
        "A mirror copies the namespace, the topic, the group's offsets or the schemas, so nobody else may change them.",
        "Use the mirror's source, or move over: geminga mirror switch, release or promote.";
    OutOfSequence, "OUT_OF_SEQUENCE", FailedPrecondition, Safe,
        "The batch does not follow the last batch accepted from this producer.",
        "Resend in order, starting after the sequence number given in the error.";
    SequenceConflict, "SEQUENCE_CONFLICT", InvalidArgument, Never,
        "The batch overlaps stored or pending sequence numbers, but has different bounds.",
        "Never split or merge a batch on retry: resend it exactly as it was first sent.";
    ProducerFenced, "PRODUCER_FENCED", FailedPrecondition, Never,
        "A newer stream of the same producer was opened.",
        "Close this producer, and give each producer its own name.";
    ProducerExists, "PRODUCER_EXISTS", FailedPrecondition, Safe,
        "Another producer has exclusive access to the segment, or this producer requested exclusive access while another is connected.",
        "Wait until the other producer has closed, or open with the access mode exclusive-with-fencing.";
    UnexpectedOffset, "UNEXPECTED_OFFSET", FailedPrecondition, Never,
        "The batch would not be stored at its expected offset; the error details give the offset that it would get.",
        "Read the messages stored in the meantime, and decide whether to send again.";
    ProducerExpired, "PRODUCER_EXPIRED", FailedPrecondition, Never,
        "The server no longer remembers the producer session to resume; the outcome of in-flight batches is unknown.",
        "Open a new producer, and check the last messages before sending them again.";
    TooManyProducers, "TOO_MANY_PRODUCERS", ResourceExhausted, Safe,
        "The segment has reached its limit of connected or remembered producers.",
        "Close unused producers, wait until idle sessions expire, or change the policy: geminga policy set.";
    MessageTooLarge, "MESSAGE_TOO_LARGE", InvalidArgument, Never,
        "A message or batch exceeds the size limit given in the error details.",
        "Send smaller messages, or put the payload elsewhere and send a reference.";
    CreditExceeded, "CREDIT_EXCEEDED", ResourceExhausted, Never,
        "The client sent more than its flow-control credit allows.",
        "Wait for credit; use an SDK that follows the protocol.";
    Busy, "BUSY", ResourceExhausted, Safe,
        "The server is overloaded: one of its byte or request budgets is exhausted.",
        "Retry after the given delay.";
    BacklogQuota, "BACKLOG_QUOTA", ResourceExhausted, Safe,
        "The backlog of the segment's slowest subscription exceeds its quota; nothing of the batch was stored.",
        "Let the subscription catch up, delete it, or change the policy: geminga sub explain, geminga policy set.";
    SubscriptionFull, "SUBSCRIPTION_FULL", ResourceExhausted, Safe,
        "The batch does not fit within a subscription's length limit; nothing of it was stored, and the error details say how much fits.",
        "Let the subscription catch up, or change its limit: geminga sub explain, geminga sub update.";
    InvalidFilter, "INVALID_FILTER", InvalidArgument, Never,
        "The filter has a syntax error, or is too long; the error details give the position.",
        "Correct the filter at the position that the message names.";
    RateLimited, "RATE_LIMITED", ResourceExhausted, Safe,
        "The publish rate limit of the topic or its tenant is exceeded; nothing of the batch was stored.",
        "Retry after the given delay, publish on a stream (which is throttled instead), or change the policy: geminga policy set.";
    TooManyTopics, "TOO_MANY_TOPICS", ResourceExhausted, Safe,
        "The namespace has reached its limit of topics.",
        "Delete unused topics, or change the policy: geminga policy set.";
    TenantLimit, "TENANT_LIMIT", ResourceExhausted, Safe,
        "The tenant has reached its limit of segments, namespaces, connections or memory for metadata.",
        "Delete or close unused ones, or ask a cluster admin to raise the limit: geminga tenant describe, geminga policy set.";
    StorageQuota, "STORAGE_QUOTA", ResourceExhausted, Safe,
        "The tenant has reached its limit of stored bytes; nothing of the batch was stored.",
        "Delete topics, shorten their retention, or ask a cluster admin to raise the limit: geminga tenant describe, geminga policy set.";
    TooManySubscriptions, "TOO_MANY_SUBSCRIPTIONS", ResourceExhausted, Safe,
        "The topic has reached its limit of subscriptions.",
        "Delete unused subscriptions, or change the policy: geminga policy set.";
    TooManyStreams, "TOO_MANY_STREAMS", ResourceExhausted, Safe,
        "The connection or the server has reached its limit of streams.",
        "Close unused streams.";
    ConsumerExists, "CONSUMER_EXISTS", FailedPrecondition, Safe,
        "The exclusive subscription already has a consumer.",
        "Stop the other consumer, or use another subscription.";
    ConsumerReplaced, "CONSUMER_REPLACED", FailedPrecondition, Never,
        "Another consumer with the same name connected and replaced this one.",
        "Give each consumer its own name, or stop this one.";
    TooManyConsumers, "TOO_MANY_CONSUMERS", ResourceExhausted, Safe,
        "The subscription has reached its limit of consumers on this segment.",
        "Stop some consumers, spread them over the segments with segment affinity (`--crowd`), or change the policy: geminga policy set.";
    InvalidHandle, "INVALID_HANDLE", FailedPrecondition, Never,
        "The delivery handle is unknown or stale: its messages were settled, released or redelivered.",
        "Keep consuming: an unsettled message is redelivered with a new handle.";
    CursorLimit, "CURSOR_LIMIT", ResourceExhausted, Safe,
        "The subscription has reached its limit of gaps between acknowledged messages.",
        "Settle the oldest unsettled messages.";
    NoColdStorage, "NO_COLD_STORAGE", FailedPrecondition, Never,
        "The segment's broker has no object storage, or sees another store than the cluster's.",
        "Start every broker of the cluster with the same tier.url.";
    ReadDamaged, "READ_DAMAGED", DataLoss, Safe,
        "No readable copy of a stored entry was found; the message names its ledger and entry.",
        "Bring back the bookies or the object that hold it; the server keeps retrying.";
    PermissionDenied, "PERMISSION_DENIED", PermissionDenied, Never,
        "The principal is not authorized for this action.",
        "Ask an administrator for the grant that the message names.";
    NewerVersion, "NEWER_VERSION", FailedPrecondition, Safe,
        "The data was stored by a newer server version, and this server cannot read it.",
        "Upgrade every server of the cluster; until then, connect to an upgraded one.";
    StreamSilent, "STREAM_SILENT", Unavailable, Safe,
        "No frame arrived on the stream for three of the heartbeat intervals declared in its open frame.",
        "Reopen the stream: a producer resends batches that have no receipt, and a consumer presents its claims.";
    ShuttingDown, "SHUTTING_DOWN", Unavailable, SameSequence,
        "The server is shutting down; the outcome of in-flight requests is unknown.",
        "Reconnect, to another server if there is one.";
    DeadlineExceeded, "DEADLINE_EXCEEDED", DeadlineExceeded, SameSequence,
        "The request timed out and may still take effect.",
        "Retry under the same producer name and sequences.";
    Internal, "INTERNAL", Internal, SameSequence,
        "The server hit an internal error.",
        "Report it with the server's log.";
    Unauthenticated, "UNAUTHENTICATED", Unauthenticated, Never,
        "Authentication failed: the token or certificate is missing or invalid, or the connection lacks TLS; the message says which.",
        "Correct what the message names: the token, a certificate, the CA or the server's address.";
    AccessEnded, "ACCESS_ENDED", Unavailable, SameSequence,
        "The token or grant used to open the stream expired or was revoked; the outcome of in-flight requests is unknown.",
        "Reopen the stream with the current token: it either resumes, or the error names the missing grant.";
    InboxGone, "INBOX_GONE", NotFound, Never,
        "The inbox has ended: its request was answered or timed out, its client has left, or its broker has stopped.",
        "Drop the message, since nobody waits for it.";
    InboxFull, "INBOX_FULL", ResourceExhausted, Safe,
        "The inbox, or the memory for inboxes, is at its limit; nothing of the batch was stored.",
        "Let the inbox's consumer catch up, or use a topic for a backlog.";
    NoReply, "NO_REPLY", DeadlineExceeded, SameSequence,
        "No reply arrived within the request's timeout; a consumer may have processed the request.",
        "Check that a subscription of the topic has a consumer that replies: geminga sub explain. Repeat the request only if it may be processed twice.";
    TxnNotOpen, "TXN_NOT_OPEN", FailedPrecondition, Never,
        "The transaction has ended or timed out, so the batch or ack was not stored.",
        "Abort the transaction and repeat its work in a new one; if it timed out, ask for a longer timeout.";
    TxnAborted, "TXN_ABORTED", Aborted, Never,
        "The transaction was aborted; none of its messages and acks take effect.",
        "Repeat its work in a new transaction; geminga txn describe gives the cause.";
    TxnCommitted, "TXN_COMMITTED", FailedPrecondition, Never,
        "The transaction is committed, so it cannot be aborted.",
        "Treat its messages as published and its acks as applied.";
    TxnUnknown, "TXN_UNKNOWN", NotFound, Never,
        "The transaction or transactional id is not known; an outcome is forgotten 15 minutes after the transaction ended.",
        "Check the id. Before repeating the work of a forgotten transaction, check whether its messages were published.";
    TxnFenced, "TXN_FENCED", FailedPrecondition, Never,
        "The transactional id has a newer holder.",
        "Stop this instance, and give each running instance its own transactional id.";
    TxnConflict, "TXN_CONFLICT", Aborted, Never,
        "A message is settled already, or an ack of it is pending in a transaction.",
        "Abort the transaction that this ack belongs to, if any; messages that remain unsettled are redelivered.";
    TooManyTransactions, "TOO_MANY_TRANSACTIONS", ResourceExhausted, Safe,
        "The tenant has reached its limit of open transactions.",
        "End transactions sooner, abort abandoned ones, or change the policy: geminga txn ls, geminga policy set.";
    HalfRolledBack, "HALF_ROLLED_BACK", Aborted, Never,
        "The half message was rolled back, so it cannot be committed.",
        "If its local transaction has committed, send the message again, and correct the checker that rolled it back.";
    HalfCommitted, "HALF_COMMITTED", FailedPrecondition, Never,
        "The half message is committed, so it cannot be rolled back.",
        "Treat the message as published.";
    HalfUnknown, "HALF_UNKNOWN", NotFound, Never,
        "The topic has no undecided half message with this id, and no outcome of one; an outcome is kept for an hour.",
        "Check the id and the topic: geminga topic half ls. Before sending the message again, check whether it was published.";
    MirrorNotFound, "MIRROR_NOT_FOUND", NotFound, Never,
        "The mirror does not exist.",
        "List the mirrors: geminga mirror list.";
    MirrorNotReady, "MIRROR_NOT_READY", FailedPrecondition, Never,
        "The mirror cannot take this step now: the source is still in use, the copy is behind, or another step is under way.",
        "Do what the message says, and repeat the command.";
    SourceUnavailable, "SOURCE_UNAVAILABLE", FailedPrecondition, Never,
        "The mirror's source cannot be reached, or has refused a request.",
        "Check the source's address, TLS settings, credentials and ACLs: geminga mirror check.";
    SubjectNotFound, "SUBJECT_NOT_FOUND", NotFound, Never,
        "The subject has no versions in the namespace's schema registry.",
        "List the subjects, or register a schema: geminga schema ls, geminga schema add.";
    SchemaNotFound, "SCHEMA_NOT_FOUND", NotFound, Never,
        "The namespace's registry has no such schema, or the subject has no such version.",
        "Check the namespace, since each has its own ids, and list the versions: geminga schema ls.";
    InvalidSchema, "INVALID_SCHEMA", InvalidArgument, Never,
        "The schema cannot be parsed, exceeds a limit, or refers to a version that does not exist.",
        "Correct what the message names, and register the schemas that it refers to first.";
    IncompatibleSchema, "INCOMPATIBLE_SCHEMA", FailedPrecondition, Never,
        "The schema breaks the subject's compatibility mode; the message says which change breaks which reader.",
        "Change the schema, use another subject, or change the mode: geminga schema config.";
    SchemaInUse, "SCHEMA_IN_USE", FailedPrecondition, Never,
        "Another schema refers to the version, so it was not deleted.",
        "Delete the versions that refer to it first.";
    SchemaChangeRefused, "SCHEMA_CHANGE_REFUSED", FailedPrecondition, Never,
        "The subject's mode or the state of its versions does not allow this change.",
        "Do what the message names first, such as changing the mode: geminga schema config.";
    TooManySchemas, "TOO_MANY_SCHEMAS", ResourceExhausted, Never,
        "The namespace's schema registry has reached its size limit.",
        "Delete unused versions permanently, or use another namespace: geminga schema rm.";
    SchemaViolation, "SCHEMA_VIOLATION", InvalidArgument, Never,
        "The topic validates messages, and a value names no version of its subject or does not match it; nothing of the batch was stored.",
        "Publish with a registered schema, or change the policy: geminga schema add, geminga policy set.";
}

impl Reason {
    /// The reason with this wire text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|reason| reason.as_str() == text)
    }
}

/// The documentation page of all reasons, made from this enum.
#[must_use]
pub fn markdown() -> String {
    let mut page = String::from(
        "# Error reasons\n\n\
         Every refused call carries a canonical gRPC code and `google.rpc.ErrorInfo{reason, domain = \"geminga.io\"}`.\n\
         `geminga explain REASON` prints one of them. This page is made from the code; a test keeps it equal.\n\n\
         | reason | gRPC code | retry | what it means | what to do |\n|---|---|---|---|---|\n",
    );
    for reason in Reason::ALL {
        let retry = match reason.retry() {
            Retry::Safe => "safe: nothing happened",
            Retry::Never => "will be refused again",
            Retry::SameSequence => "only under the same producer name and sequences",
        };
        page += &format!(
            "| `{}` | {:?} | {retry} | {} | {} |\n",
            reason.as_str(),
            reason.code(),
            reason.meaning(),
            reason.advice()
        );
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documentation_page_is_made_from_this_enum() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/errors.md");
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(path, markdown()).expect("the page can be written");
        }
        let page = std::fs::read_to_string(path).expect("docs/reference/errors.md exists");
        assert!(page == markdown(), "run: UPDATE_DOCS=1 cargo test -p geminga-proto");
    }

    #[test]
    fn every_reason_parses_back() {
        for reason in Reason::ALL {
            assert_eq!(Reason::parse(reason.as_str()), Some(*reason));
            assert!(reason.advice().ends_with('.') && reason.meaning().ends_with('.'));
        }
    }
}
