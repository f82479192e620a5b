package io.geminga;

/** The reason of a refusal. {@code geminga explain REASON} describes each. */
public enum Reason {
    // Begin of generated constants: scripts/sdks/java generate
    INVALID_NAME(Retry.NEVER, false),
    INVALID_REQUEST(Retry.NEVER, false),
    UNEXPECTED_FRAME(Retry.NEVER, false),
    TENANT_NOT_FOUND(Retry.NEVER, false),
    NAMESPACE_NOT_FOUND(Retry.NEVER, false),
    TOPIC_NOT_FOUND(Retry.NEVER, false),
    SUBSCRIPTION_NOT_FOUND(Retry.NEVER, false),
    EXCHANGE_NOT_FOUND(Retry.NEVER, false),
    SEGMENT_NOT_FOUND(Retry.NEVER, false),
    ALREADY_EXISTS(Retry.NEVER, false),
    NOT_EMPTY(Retry.NEVER, false),
    LAYOUT_CHANGED(Retry.SAFE, false),
    ORDER_AT_RISK(Retry.NEVER, false),
    CLIENT_TOO_OLD(Retry.NEVER, false),
    NOT_OWNER(Retry.SAFE, true),
    SEGMENT_LOADING(Retry.SAFE, true),
    SEGMENT_FENCED(Retry.SAME_SEQUENCE, true),
    NOT_ENOUGH_BOOKIES(Retry.SAFE, true),
    METADATA_UNAVAILABLE(Retry.SAFE, true),
    STANDBY(Retry.SAFE, true),
    OUT_OF_SEQUENCE(Retry.SAFE, false),
    SEQUENCE_CONFLICT(Retry.NEVER, false),
    PRODUCER_FENCED(Retry.NEVER, false),
    PRODUCER_EXISTS(Retry.SAFE, false),
    UNEXPECTED_OFFSET(Retry.NEVER, false),
    PRODUCER_EXPIRED(Retry.NEVER, false),
    TOO_MANY_PRODUCERS(Retry.SAFE, false),
    MESSAGE_TOO_LARGE(Retry.NEVER, false),
    CREDIT_EXCEEDED(Retry.NEVER, false),
    BUSY(Retry.SAFE, false),
    BACKLOG_QUOTA(Retry.SAFE, false),
    SUBSCRIPTION_FULL(Retry.SAFE, false),
    INVALID_FILTER(Retry.NEVER, false),
    RATE_LIMITED(Retry.SAFE, false),
    TOO_MANY_TOPICS(Retry.SAFE, false),
    TENANT_LIMIT(Retry.SAFE, false),
    STORAGE_QUOTA(Retry.SAFE, false),
    TOO_MANY_SUBSCRIPTIONS(Retry.SAFE, false),
    TOO_MANY_STREAMS(Retry.SAFE, false),
    CONSUMER_EXISTS(Retry.SAFE, false),
    CONSUMER_REPLACED(Retry.NEVER, false),
    TOO_MANY_CONSUMERS(Retry.SAFE, false),
    INVALID_HANDLE(Retry.NEVER, false),
    CURSOR_LIMIT(Retry.SAFE, false),
    NO_COLD_STORAGE(Retry.NEVER, false),
    READ_DAMAGED(Retry.SAFE, false),
    PERMISSION_DENIED(Retry.NEVER, false),
    NEWER_VERSION(Retry.SAFE, false),
    STREAM_SILENT(Retry.SAFE, true),
    SHUTTING_DOWN(Retry.SAME_SEQUENCE, true),
    DEADLINE_EXCEEDED(Retry.SAME_SEQUENCE, false),
    INTERNAL(Retry.SAME_SEQUENCE, false),
    UNAUTHENTICATED(Retry.NEVER, false),
    ACCESS_ENDED(Retry.SAME_SEQUENCE, true),
    INBOX_GONE(Retry.NEVER, false),
    INBOX_FULL(Retry.SAFE, false),
    NO_REPLY(Retry.SAME_SEQUENCE, false),
    TXN_NOT_OPEN(Retry.NEVER, false),
    TXN_ABORTED(Retry.NEVER, false),
    TXN_COMMITTED(Retry.NEVER, false),
    TXN_UNKNOWN(Retry.NEVER, false),
    TXN_FENCED(Retry.NEVER, false),
    TXN_CONFLICT(Retry.NEVER, false),
    TOO_MANY_TRANSACTIONS(Retry.SAFE, false),
    HALF_ROLLED_BACK(Retry.NEVER, false),
    HALF_COMMITTED(Retry.NEVER, false),
    HALF_UNKNOWN(Retry.NEVER, false),
    MIRROR_NOT_FOUND(Retry.NEVER, false),
    MIRROR_NOT_READY(Retry.NEVER, false),
    SOURCE_UNAVAILABLE(Retry.NEVER, false),
    SUBJECT_NOT_FOUND(Retry.NEVER, false),
    SCHEMA_NOT_FOUND(Retry.NEVER, false),
    INVALID_SCHEMA(Retry.NEVER, false),
    INCOMPATIBLE_SCHEMA(Retry.NEVER, false),
    SCHEMA_IN_USE(Retry.NEVER, false),
    SCHEMA_CHANGE_REFUSED(Retry.NEVER, false),
    TOO_MANY_SCHEMAS(Retry.NEVER, false),
    SCHEMA_VIOLATION(Retry.NEVER, false),
    // End of generated constants
    /** A reason of a newer server. The exception's message names it. */
    UNRECOGNIZED(Retry.NEVER, false);

    final Retry retry;
    final boolean isUnavailable;

    Reason(Retry retry, boolean isUnavailable) {
        this.retry = retry;
        this.isUnavailable = isUnavailable;
    }

    static Reason parse(String name) {
        try {
            return valueOf(name);
        } catch (IllegalArgumentException newer) {
            return UNRECOGNIZED;
        }
    }
}
