"""One exception for each reason. Generated from docs/reference/errors.md by `scripts/sdks/python generate`."""

from ._errors import Refused, Retry

__all__ = [
    "InvalidName",
    "InvalidRequest",
    "UnexpectedFrame",
    "TenantNotFound",
    "NamespaceNotFound",
    "TopicNotFound",
    "SubscriptionNotFound",
    "ExchangeNotFound",
    "SegmentNotFound",
    "AlreadyExists",
    "NotEmpty",
    "LayoutChanged",
    "OrderAtRisk",
    "ClientTooOld",
    "NotOwner",
    "SegmentLoading",
    "SegmentFenced",
    "NotEnoughBookies",
    "MetadataUnavailable",
    "Standby",
    "OutOfSequence",
    "SequenceConflict",
    "ProducerFenced",
    "ProducerExists",
    "UnexpectedOffset",
    "ProducerExpired",
    "TooManyProducers",
    "MessageTooLarge",
    "CreditExceeded",
    "Busy",
    "BacklogQuota",
    "SubscriptionFull",
    "InvalidFilter",
    "RateLimited",
    "TooManyTopics",
    "TenantLimit",
    "StorageQuota",
    "TooManySubscriptions",
    "TooManyStreams",
    "ConsumerExists",
    "ConsumerReplaced",
    "TooManyConsumers",
    "InvalidHandle",
    "CursorLimit",
    "NoColdStorage",
    "ReadDamaged",
    "PermissionDenied",
    "NewerVersion",
    "StreamSilent",
    "ShuttingDown",
    "DeadlineExceeded",
    "Internal",
    "Unauthenticated",
    "AccessEnded",
    "InboxGone",
    "InboxFull",
    "NoReply",
    "TxnNotOpen",
    "TxnAborted",
    "TxnCommitted",
    "TxnUnknown",
    "TxnFenced",
    "TxnConflict",
    "TooManyTransactions",
    "HalfRolledBack",
    "HalfCommitted",
    "HalfUnknown",
    "MirrorNotFound",
    "MirrorNotReady",
    "SourceUnavailable",
    "SubjectNotFound",
    "SchemaNotFound",
    "InvalidSchema",
    "IncompatibleSchema",
    "SchemaInUse",
    "SchemaChangeRefused",
    "TooManySchemas",
    "SchemaViolation",
]


class InvalidName(Refused):
    """A tenant, namespace, topic, subscription, producer or consumer name is invalid."""

    reason = "INVALID_NAME"
    retry = Retry.NEVER
    meaning = "A tenant, namespace, topic, subscription, producer or consumer name is invalid."
    advice = "Use 1 to 200 characters of A-Z a-z 0-9 . _ ~ - in each part."


class InvalidRequest(Refused):
    """A field of the request is missing, out of range, or contradicts another."""

    reason = "INVALID_REQUEST"
    retry = Retry.NEVER
    meaning = "A field of the request is missing, out of range, or contradicts another."
    advice = "Correct the field that the message names."


class UnexpectedFrame(Refused):
    """A stream frame arrived out of order, for example a batch before the open frame was answered."""

    reason = "UNEXPECTED_FRAME"
    retry = Retry.NEVER
    meaning = "A stream frame arrived out of order, for example a batch before the open frame was answered."
    advice = "Open the stream first; use an SDK that follows the protocol."


class TenantNotFound(Refused):
    """The tenant does not exist."""

    reason = "TENANT_NOT_FOUND"
    retry = Retry.NEVER
    meaning = "The tenant does not exist."
    advice = "Create it: geminga tenant create NAME."


class NamespaceNotFound(Refused):
    """The namespace does not exist."""

    reason = "NAMESPACE_NOT_FOUND"
    retry = Retry.NEVER
    meaning = "The namespace does not exist."
    advice = "Create it: geminga namespace create TENANT/NAMESPACE."


class TopicNotFound(Refused):
    """The topic does not exist, and its namespace does not create topics on first use."""

    reason = "TOPIC_NOT_FOUND"
    retry = Retry.NEVER
    meaning = "The topic does not exist, and its namespace does not create topics on first use."
    advice = "Create it: geminga topic create TENANT/NAMESPACE/TOPIC."


class SubscriptionNotFound(Refused):
    """The subscription does not exist."""

    reason = "SUBSCRIPTION_NOT_FOUND"
    retry = Retry.NEVER
    meaning = "The subscription does not exist."
    advice = "Create it: geminga sub create TOPIC NAME."


class ExchangeNotFound(Refused):
    """The namespace has no AMQP exchange of this name."""

    reason = "EXCHANGE_NOT_FOUND"
    retry = Retry.NEVER
    meaning = "The namespace has no AMQP exchange of this name."
    advice = "Declare the exchange first, or check the namespace."


class SegmentNotFound(Refused):
    """The topic has no segment with this number."""

    reason = "SEGMENT_NOT_FOUND"
    retry = Retry.NEVER
    meaning = "The topic has no segment with this number."
    advice = "Read the layout again: it may have changed."


class AlreadyExists(Refused):
    """A resource with this name already exists with different parameters."""

    reason = "ALREADY_EXISTS"
    retry = Retry.NEVER
    meaning = "A resource with this name already exists with different parameters."
    advice = "Describe the existing resource and compare its parameters, or choose another name."


class NotEmpty(Refused):
    """The resource is not empty, so it was not deleted."""

    reason = "NOT_EMPTY"
    retry = Retry.NEVER
    meaning = "The resource is not empty, so it was not deleted."
    advice = "Delete its contents first."


class LayoutChanged(Refused):
    """The topic's layout is newer than the one the request was routed by."""

    reason = "LAYOUT_CHANGED"
    retry = Retry.SAFE
    meaning = "The topic's layout is newer than the one the request was routed by."
    advice = "Read the layout again and reopen the stream; route the messages of a refused batch again."


class OrderAtRisk(Refused):
    """The segment was not split, because the clients that the message names could see the messages of a key out of order."""

    reason = "ORDER_AT_RISK"
    retry = Retry.NEVER
    meaning = "The segment was not split, because the clients that the message names could see the messages of a key out of order."
    advice = "Upgrade or stop those clients, or accept the risk with --unordered."


class ClientTooOld(Refused):
    """The topic was split, and this client does not know splits: it could lose messages, or see deleted keys again."""

    reason = "CLIENT_TOO_OLD"
    retry = Retry.NEVER
    meaning = "The topic was split, and this client does not know splits: it could lose messages, or see deleted keys again."
    advice = "Upgrade the client's SDK."


class NotOwner(Refused):
    """This broker does not own the segment; the error details name the owner if it is known."""

    reason = "NOT_OWNER"
    retry = Retry.SAFE
    meaning = "This broker does not own the segment; the error details name the owner if it is known."
    advice = "Reconnect to the owner named in the error details."


class SegmentLoading(Refused):
    """The segment is being recovered and will be served soon."""

    reason = "SEGMENT_LOADING"
    retry = Retry.SAFE
    meaning = "The segment is being recovered and will be served soon."
    advice = "Retry after the given delay."


class SegmentFenced(Refused):
    """Another broker took over the segment, or its ledger could not be closed; the outcome of in-flight requests is unknown."""

    reason = "SEGMENT_FENCED"
    retry = Retry.SAME_SEQUENCE
    meaning = "Another broker took over the segment, or its ledger could not be closed; the outcome of in-flight requests is unknown."
    advice = "Reconnect and resume with the same producer; the server reports what was stored."


class NotEnoughBookies(Refused):
    """Fewer bookies are writable than a new ledger needs."""

    reason = "NOT_ENOUGH_BOOKIES"
    retry = Retry.SAFE
    meaning = "Fewer bookies are writable than a new ledger needs."
    advice = "Restart bookies or free disk space; the request can be retried."


class MetadataUnavailable(Refused):
    """The metadata store is unreachable; metadata changes must wait, but traffic on open ledgers continues."""

    reason = "METADATA_UNAVAILABLE"
    retry = Retry.SAFE
    meaning = "The metadata store is unreachable; metadata changes must wait, but traffic on open ledgers continues."
    advice = "Retry after the given delay."


class Standby(Refused):
    """A mirror copies the namespace, the topic, the group's offsets or the schemas, so nobody else may change them."""

    reason = "STANDBY"
    retry = Retry.SAFE
    meaning = "A mirror copies the namespace, the topic, the group's offsets or the schemas, so nobody else may change them."
    advice = "Use the mirror's source, or move over: geminga mirror switch, release or promote."


class OutOfSequence(Refused):
    """The batch does not follow the last batch accepted from this producer."""

    reason = "OUT_OF_SEQUENCE"
    retry = Retry.SAFE
    meaning = "The batch does not follow the last batch accepted from this producer."
    advice = "Resend in order, starting after the sequence number given in the error."


class SequenceConflict(Refused):
    """The batch overlaps stored or pending sequence numbers, but has different bounds."""

    reason = "SEQUENCE_CONFLICT"
    retry = Retry.NEVER
    meaning = "The batch overlaps stored or pending sequence numbers, but has different bounds."
    advice = "Never split or merge a batch on retry: resend it exactly as it was first sent."


class ProducerFenced(Refused):
    """A newer stream of the same producer was opened."""

    reason = "PRODUCER_FENCED"
    retry = Retry.NEVER
    meaning = "A newer stream of the same producer was opened."
    advice = "Close this producer, and give each producer its own name."


class ProducerExists(Refused):
    """Another producer has exclusive access to the segment, or this producer requested exclusive access while another is connected."""

    reason = "PRODUCER_EXISTS"
    retry = Retry.SAFE
    meaning = "Another producer has exclusive access to the segment, or this producer requested exclusive access while another is connected."
    advice = "Wait until the other producer has closed, or open with the access mode exclusive-with-fencing."


class UnexpectedOffset(Refused):
    """The batch would not be stored at its expected offset; the error details give the offset that it would get."""

    reason = "UNEXPECTED_OFFSET"
    retry = Retry.NEVER
    meaning = "The batch would not be stored at its expected offset; the error details give the offset that it would get."
    advice = "Read the messages stored in the meantime, and decide whether to send again."


class ProducerExpired(Refused):
    """The server no longer remembers the producer session to resume; the outcome of in-flight batches is unknown."""

    reason = "PRODUCER_EXPIRED"
    retry = Retry.NEVER
    meaning = "The server no longer remembers the producer session to resume; the outcome of in-flight batches is unknown."
    advice = "Open a new producer, and check the last messages before sending them again."


class TooManyProducers(Refused):
    """The segment has reached its limit of connected or remembered producers."""

    reason = "TOO_MANY_PRODUCERS"
    retry = Retry.SAFE
    meaning = "The segment has reached its limit of connected or remembered producers."
    advice = "Close unused producers, wait until idle sessions expire, or change the policy: geminga policy set."


class MessageTooLarge(Refused):
    """A message or batch exceeds the size limit given in the error details."""

    reason = "MESSAGE_TOO_LARGE"
    retry = Retry.NEVER
    meaning = "A message or batch exceeds the size limit given in the error details."
    advice = "Send smaller messages, or put the payload elsewhere and send a reference."


class CreditExceeded(Refused):
    """The client sent more than its flow-control credit allows."""

    reason = "CREDIT_EXCEEDED"
    retry = Retry.NEVER
    meaning = "The client sent more than its flow-control credit allows."
    advice = "Wait for credit; use an SDK that follows the protocol."


class Busy(Refused):
    """The server is overloaded: one of its byte or request budgets is exhausted."""

    reason = "BUSY"
    retry = Retry.SAFE
    meaning = "The server is overloaded: one of its byte or request budgets is exhausted."
    advice = "Retry after the given delay."


class BacklogQuota(Refused):
    """The backlog of the segment's slowest subscription exceeds its quota; nothing of the batch was stored."""

    reason = "BACKLOG_QUOTA"
    retry = Retry.SAFE
    meaning = "The backlog of the segment's slowest subscription exceeds its quota; nothing of the batch was stored."
    advice = "Let the subscription catch up, delete it, or change the policy: geminga sub explain, geminga policy set."


class SubscriptionFull(Refused):
    """The batch does not fit within a subscription's length limit; nothing of it was stored, and the error details say how much fits."""

    reason = "SUBSCRIPTION_FULL"
    retry = Retry.SAFE
    meaning = "The batch does not fit within a subscription's length limit; nothing of it was stored, and the error details say how much fits."
    advice = "Let the subscription catch up, or change its limit: geminga sub explain, geminga sub update."


class InvalidFilter(Refused):
    """The filter has a syntax error, or is too long; the error details give the position."""

    reason = "INVALID_FILTER"
    retry = Retry.NEVER
    meaning = "The filter has a syntax error, or is too long; the error details give the position."
    advice = "Correct the filter at the position that the message names."


class RateLimited(Refused):
    """The publish rate limit of the topic or its tenant is exceeded; nothing of the batch was stored."""

    reason = "RATE_LIMITED"
    retry = Retry.SAFE
    meaning = "The publish rate limit of the topic or its tenant is exceeded; nothing of the batch was stored."
    advice = "Retry after the given delay, publish on a stream (which is throttled instead), or change the policy: geminga policy set."


class TooManyTopics(Refused):
    """The namespace has reached its limit of topics."""

    reason = "TOO_MANY_TOPICS"
    retry = Retry.SAFE
    meaning = "The namespace has reached its limit of topics."
    advice = "Delete unused topics, or change the policy: geminga policy set."


class TenantLimit(Refused):
    """The tenant has reached its limit of segments, namespaces, connections or memory for metadata."""

    reason = "TENANT_LIMIT"
    retry = Retry.SAFE
    meaning = "The tenant has reached its limit of segments, namespaces, connections or memory for metadata."
    advice = "Delete or close unused ones, or ask a cluster admin to raise the limit: geminga tenant describe, geminga policy set."


class StorageQuota(Refused):
    """The tenant has reached its limit of stored bytes; nothing of the batch was stored."""

    reason = "STORAGE_QUOTA"
    retry = Retry.SAFE
    meaning = "The tenant has reached its limit of stored bytes; nothing of the batch was stored."
    advice = "Delete topics, shorten their retention, or ask a cluster admin to raise the limit: geminga tenant describe, geminga policy set."


class TooManySubscriptions(Refused):
    """The topic has reached its limit of subscriptions."""

    reason = "TOO_MANY_SUBSCRIPTIONS"
    retry = Retry.SAFE
    meaning = "The topic has reached its limit of subscriptions."
    advice = "Delete unused subscriptions, or change the policy: geminga policy set."


class TooManyStreams(Refused):
    """The connection or the server has reached its limit of streams."""

    reason = "TOO_MANY_STREAMS"
    retry = Retry.SAFE
    meaning = "The connection or the server has reached its limit of streams."
    advice = "Close unused streams."


class ConsumerExists(Refused):
    """The exclusive subscription already has a consumer."""

    reason = "CONSUMER_EXISTS"
    retry = Retry.SAFE
    meaning = "The exclusive subscription already has a consumer."
    advice = "Stop the other consumer, or use another subscription."


class ConsumerReplaced(Refused):
    """Another consumer with the same name connected and replaced this one."""

    reason = "CONSUMER_REPLACED"
    retry = Retry.NEVER
    meaning = "Another consumer with the same name connected and replaced this one."
    advice = "Give each consumer its own name, or stop this one."


class TooManyConsumers(Refused):
    """The subscription has reached its limit of consumers on this segment."""

    reason = "TOO_MANY_CONSUMERS"
    retry = Retry.SAFE
    meaning = "The subscription has reached its limit of consumers on this segment."
    advice = "Stop some consumers, spread them over the segments with segment affinity (`--crowd`), or change the policy: geminga policy set."


class InvalidHandle(Refused):
    """The delivery handle is unknown or stale: its messages were settled, released or redelivered."""

    reason = "INVALID_HANDLE"
    retry = Retry.NEVER
    meaning = "The delivery handle is unknown or stale: its messages were settled, released or redelivered."
    advice = "Keep consuming: an unsettled message is redelivered with a new handle."


class CursorLimit(Refused):
    """The subscription has reached its limit of gaps between acknowledged messages."""

    reason = "CURSOR_LIMIT"
    retry = Retry.SAFE
    meaning = "The subscription has reached its limit of gaps between acknowledged messages."
    advice = "Settle the oldest unsettled messages."


class NoColdStorage(Refused):
    """The segment's broker has no object storage, or sees another store than the cluster's."""

    reason = "NO_COLD_STORAGE"
    retry = Retry.NEVER
    meaning = "The segment's broker has no object storage, or sees another store than the cluster's."
    advice = "Start every broker of the cluster with the same tier.url."


class ReadDamaged(Refused):
    """No readable copy of a stored entry was found; the message names its ledger and entry."""

    reason = "READ_DAMAGED"
    retry = Retry.SAFE
    meaning = "No readable copy of a stored entry was found; the message names its ledger and entry."
    advice = "Bring back the bookies or the object that hold it; the server keeps retrying."


class PermissionDenied(Refused):
    """The principal is not authorized for this action."""

    reason = "PERMISSION_DENIED"
    retry = Retry.NEVER
    meaning = "The principal is not authorized for this action."
    advice = "Ask an administrator for the grant that the message names."


class NewerVersion(Refused):
    """The data was stored by a newer server version, and this server cannot read it."""

    reason = "NEWER_VERSION"
    retry = Retry.SAFE
    meaning = "The data was stored by a newer server version, and this server cannot read it."
    advice = "Upgrade every server of the cluster; until then, connect to an upgraded one."


class StreamSilent(Refused):
    """No frame arrived on the stream for three of the heartbeat intervals declared in its open frame."""

    reason = "STREAM_SILENT"
    retry = Retry.SAFE
    meaning = "No frame arrived on the stream for three of the heartbeat intervals declared in its open frame."
    advice = "Reopen the stream: a producer resends batches that have no receipt, and a consumer presents its claims."


class ShuttingDown(Refused):
    """The server is shutting down; the outcome of in-flight requests is unknown."""

    reason = "SHUTTING_DOWN"
    retry = Retry.SAME_SEQUENCE
    meaning = "The server is shutting down; the outcome of in-flight requests is unknown."
    advice = "Reconnect, to another server if there is one."


class DeadlineExceeded(Refused):
    """The request timed out and may still take effect."""

    reason = "DEADLINE_EXCEEDED"
    retry = Retry.SAME_SEQUENCE
    meaning = "The request timed out and may still take effect."
    advice = "Retry under the same producer name and sequences."


class Internal(Refused):
    """The server hit an internal error."""

    reason = "INTERNAL"
    retry = Retry.SAME_SEQUENCE
    meaning = "The server hit an internal error."
    advice = "Report it with the server's log."


class Unauthenticated(Refused):
    """Authentication failed: the token or certificate is missing or invalid, or the connection lacks TLS; the message says which."""

    reason = "UNAUTHENTICATED"
    retry = Retry.NEVER
    meaning = "Authentication failed: the token or certificate is missing or invalid, or the connection lacks TLS; the message says which."
    advice = "Correct what the message names: the token, a certificate, the CA or the server's address."


class AccessEnded(Refused):
    """The token or grant used to open the stream expired or was revoked; the outcome of in-flight requests is unknown."""

    reason = "ACCESS_ENDED"
    retry = Retry.SAME_SEQUENCE
    meaning = "The token or grant used to open the stream expired or was revoked; the outcome of in-flight requests is unknown."
    advice = "Reopen the stream with the current token: it either resumes, or the error names the missing grant."


class InboxGone(Refused):
    """The inbox has ended: its request was answered or timed out, its client has left, or its broker has stopped."""

    reason = "INBOX_GONE"
    retry = Retry.NEVER
    meaning = "The inbox has ended: its request was answered or timed out, its client has left, or its broker has stopped."
    advice = "Drop the message, since nobody waits for it."


class InboxFull(Refused):
    """The inbox, or the memory for inboxes, is at its limit; nothing of the batch was stored."""

    reason = "INBOX_FULL"
    retry = Retry.SAFE
    meaning = "The inbox, or the memory for inboxes, is at its limit; nothing of the batch was stored."
    advice = "Let the inbox's consumer catch up, or use a topic for a backlog."


class NoReply(Refused):
    """No reply arrived within the request's timeout; a consumer may have processed the request."""

    reason = "NO_REPLY"
    retry = Retry.SAME_SEQUENCE
    meaning = "No reply arrived within the request's timeout; a consumer may have processed the request."
    advice = "Check that a subscription of the topic has a consumer that replies: geminga sub explain. Repeat the request only if it may be processed twice."


class TxnNotOpen(Refused):
    """The transaction has ended or timed out, so the batch or ack was not stored."""

    reason = "TXN_NOT_OPEN"
    retry = Retry.NEVER
    meaning = "The transaction has ended or timed out, so the batch or ack was not stored."
    advice = "Abort the transaction and repeat its work in a new one; if it timed out, ask for a longer timeout."


class TxnAborted(Refused):
    """The transaction was aborted; none of its messages and acks take effect."""

    reason = "TXN_ABORTED"
    retry = Retry.NEVER
    meaning = "The transaction was aborted; none of its messages and acks take effect."
    advice = "Repeat its work in a new transaction; geminga txn describe gives the cause."


class TxnCommitted(Refused):
    """The transaction is committed, so it cannot be aborted."""

    reason = "TXN_COMMITTED"
    retry = Retry.NEVER
    meaning = "The transaction is committed, so it cannot be aborted."
    advice = "Treat its messages as published and its acks as applied."


class TxnUnknown(Refused):
    """The transaction or transactional id is not known; an outcome is forgotten 15 minutes after the transaction ended."""

    reason = "TXN_UNKNOWN"
    retry = Retry.NEVER
    meaning = "The transaction or transactional id is not known; an outcome is forgotten 15 minutes after the transaction ended."
    advice = "Check the id. Before repeating the work of a forgotten transaction, check whether its messages were published."


class TxnFenced(Refused):
    """The transactional id has a newer holder."""

    reason = "TXN_FENCED"
    retry = Retry.NEVER
    meaning = "The transactional id has a newer holder."
    advice = "Stop this instance, and give each running instance its own transactional id."


class TxnConflict(Refused):
    """A message is settled already, or an ack of it is pending in a transaction."""

    reason = "TXN_CONFLICT"
    retry = Retry.NEVER
    meaning = "A message is settled already, or an ack of it is pending in a transaction."
    advice = "Abort the transaction that this ack belongs to, if any; messages that remain unsettled are redelivered."


class TooManyTransactions(Refused):
    """The tenant has reached its limit of open transactions."""

    reason = "TOO_MANY_TRANSACTIONS"
    retry = Retry.SAFE
    meaning = "The tenant has reached its limit of open transactions."
    advice = "End transactions sooner, abort abandoned ones, or change the policy: geminga txn ls, geminga policy set."


class HalfRolledBack(Refused):
    """The half message was rolled back, so it cannot be committed."""

    reason = "HALF_ROLLED_BACK"
    retry = Retry.NEVER
    meaning = "The half message was rolled back, so it cannot be committed."
    advice = "If its local transaction has committed, send the message again, and correct the checker that rolled it back."


class HalfCommitted(Refused):
    """The half message is committed, so it cannot be rolled back."""

    reason = "HALF_COMMITTED"
    retry = Retry.NEVER
    meaning = "The half message is committed, so it cannot be rolled back."
    advice = "Treat the message as published."


class HalfUnknown(Refused):
    """The topic has no undecided half message with this id, and no outcome of one; an outcome is kept for an hour."""

    reason = "HALF_UNKNOWN"
    retry = Retry.NEVER
    meaning = "The topic has no undecided half message with this id, and no outcome of one; an outcome is kept for an hour."
    advice = "Check the id and the topic: geminga topic half ls. Before sending the message again, check whether it was published."


class MirrorNotFound(Refused):
    """The mirror does not exist."""

    reason = "MIRROR_NOT_FOUND"
    retry = Retry.NEVER
    meaning = "The mirror does not exist."
    advice = "List the mirrors: geminga mirror list."


class MirrorNotReady(Refused):
    """The mirror cannot take this step now: the source is still in use, the copy is behind, or another step is under way."""

    reason = "MIRROR_NOT_READY"
    retry = Retry.NEVER
    meaning = "The mirror cannot take this step now: the source is still in use, the copy is behind, or another step is under way."
    advice = "Do what the message says, and repeat the command."


class SourceUnavailable(Refused):
    """The mirror's source cannot be reached, or has refused a request."""

    reason = "SOURCE_UNAVAILABLE"
    retry = Retry.NEVER
    meaning = "The mirror's source cannot be reached, or has refused a request."
    advice = "Check the source's address, TLS settings, credentials and ACLs: geminga mirror check."


class SubjectNotFound(Refused):
    """The subject has no versions in the namespace's schema registry."""

    reason = "SUBJECT_NOT_FOUND"
    retry = Retry.NEVER
    meaning = "The subject has no versions in the namespace's schema registry."
    advice = "List the subjects, or register a schema: geminga schema ls, geminga schema add."


class SchemaNotFound(Refused):
    """The namespace's registry has no such schema, or the subject has no such version."""

    reason = "SCHEMA_NOT_FOUND"
    retry = Retry.NEVER
    meaning = "The namespace's registry has no such schema, or the subject has no such version."
    advice = "Check the namespace, since each has its own ids, and list the versions: geminga schema ls."


class InvalidSchema(Refused):
    """The schema cannot be parsed, exceeds a limit, or refers to a version that does not exist."""

    reason = "INVALID_SCHEMA"
    retry = Retry.NEVER
    meaning = "The schema cannot be parsed, exceeds a limit, or refers to a version that does not exist."
    advice = "Correct what the message names, and register the schemas that it refers to first."


class IncompatibleSchema(Refused):
    """The schema breaks the subject's compatibility mode; the message says which change breaks which reader."""

    reason = "INCOMPATIBLE_SCHEMA"
    retry = Retry.NEVER
    meaning = "The schema breaks the subject's compatibility mode; the message says which change breaks which reader."
    advice = "Change the schema, use another subject, or change the mode: geminga schema config."


class SchemaInUse(Refused):
    """Another schema refers to the version, so it was not deleted."""

    reason = "SCHEMA_IN_USE"
    retry = Retry.NEVER
    meaning = "Another schema refers to the version, so it was not deleted."
    advice = "Delete the versions that refer to it first."


class SchemaChangeRefused(Refused):
    """The subject's mode or the state of its versions does not allow this change."""

    reason = "SCHEMA_CHANGE_REFUSED"
    retry = Retry.NEVER
    meaning = "The subject's mode or the state of its versions does not allow this change."
    advice = "Do what the message names first, such as changing the mode: geminga schema config."


class TooManySchemas(Refused):
    """The namespace's schema registry has reached its size limit."""

    reason = "TOO_MANY_SCHEMAS"
    retry = Retry.NEVER
    meaning = "The namespace's schema registry has reached its size limit."
    advice = "Delete unused versions permanently, or use another namespace: geminga schema rm."


class SchemaViolation(Refused):
    """The topic validates messages, and a value names no version of its subject or does not match it; nothing of the batch was stored."""

    reason = "SCHEMA_VIOLATION"
    retry = Retry.NEVER
    meaning = "The topic validates messages, and a value names no version of its subject or does not match it; nothing of the batch was stored."
    advice = "Publish with a registered schema, or change the policy: geminga schema add, geminga policy set."
