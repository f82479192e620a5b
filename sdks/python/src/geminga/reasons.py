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
    "SegmentNotFound",
    "AlreadyExists",
    "NotEmpty",
    "LayoutChanged",
    "NotOwner",
    "SegmentLoading",
    "SegmentFenced",
    "NotEnoughBookies",
    "MetadataUnavailable",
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
    "RateLimited",
    "TooManyTopics",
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
]


class InvalidName(Refused):
    """A tenant, namespace, topic, subscription, producer or consumer name is not allowed."""

    reason = "INVALID_NAME"
    retry = Retry.NEVER
    meaning = "A tenant, namespace, topic, subscription, producer or consumer name is not allowed."
    advice = "Use 1 to 200 characters of A-Z a-z 0-9 . _ ~ - in each part."


class InvalidRequest(Refused):
    """A field of the request is missing, out of range, or contradicts another."""

    reason = "INVALID_REQUEST"
    retry = Retry.NEVER
    meaning = "A field of the request is missing, out of range, or contradicts another."
    advice = "Correct the field that the message names."


class UnexpectedFrame(Refused):
    """A stream frame came out of turn, for instance a batch before the open frame was answered."""

    reason = "UNEXPECTED_FRAME"
    retry = Retry.NEVER
    meaning = "A stream frame came out of turn, for instance a batch before the open frame was answered."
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


class SegmentNotFound(Refused):
    """The topic has no segment of this number."""

    reason = "SEGMENT_NOT_FOUND"
    retry = Retry.NEVER
    meaning = "The topic has no segment of this number."
    advice = "Read the layout again: it may have changed."


class AlreadyExists(Refused):
    """Something of this name exists with other parameters."""

    reason = "ALREADY_EXISTS"
    retry = Retry.NEVER
    meaning = "Something of this name exists with other parameters."
    advice = "Describe it and compare, or choose another name."


class NotEmpty(Refused):
    """It still contains something and is not deleted."""

    reason = "NOT_EMPTY"
    retry = Retry.NEVER
    meaning = "It still contains something and is not deleted."
    advice = "Delete what is inside first."


class LayoutChanged(Refused):
    """The topic's layout is newer than the one the request was routed by."""

    reason = "LAYOUT_CHANGED"
    retry = Retry.SAFE
    meaning = "The topic's layout is newer than the one the request was routed by."
    advice = "Read the layout again and reopen."


class NotOwner(Refused):
    """This broker does not own the segment; the details carry the owner where it is known."""

    reason = "NOT_OWNER"
    retry = Retry.SAFE
    meaning = "This broker does not own the segment; the details carry the owner where it is known."
    advice = "Reconnect to the owner in the details."


class SegmentLoading(Refused):
    """The segment is being recovered and will be served soon."""

    reason = "SEGMENT_LOADING"
    retry = Retry.SAFE
    meaning = "The segment is being recovered and will be served soon."
    advice = "Retry after the given delay."


class SegmentFenced(Refused):
    """Another owner took the segment, or its ledger could not be closed; what was in flight is of unknown outcome."""

    reason = "SEGMENT_FENCED"
    retry = Retry.SAME_SEQUENCE
    meaning = "Another owner took the segment, or its ledger could not be closed; what was in flight is of unknown outcome."
    advice = "Reconnect and resume with the same producer; the server answers what was stored."


class NotEnoughBookies(Refused):
    """Fewer bookies are writable than a new ledger needs."""

    reason = "NOT_ENOUGH_BOOKIES"
    retry = Retry.SAFE
    meaning = "Fewer bookies are writable than a new ledger needs."
    advice = "Bring bookies back or free disk space; the request can be retried."


class MetadataUnavailable(Refused):
    """The metadata store does not answer; changes wait, traffic on open ledgers goes on."""

    reason = "METADATA_UNAVAILABLE"
    retry = Retry.SAFE
    meaning = "The metadata store does not answer; changes wait, traffic on open ledgers goes on."
    advice = "Retry after the given delay."


class OutOfSequence(Refused):
    """The batch does not follow the last one accepted of this producer."""

    reason = "OUT_OF_SEQUENCE"
    retry = Retry.SAFE
    meaning = "The batch does not follow the last one accepted of this producer."
    advice = "Send again from the sequence after the one given, in order."


class SequenceConflict(Refused):
    """The batch overlaps stored or pending sequences with other bounds."""

    reason = "SEQUENCE_CONFLICT"
    retry = Retry.NEVER
    meaning = "The batch overlaps stored or pending sequences with other bounds."
    advice = "Never re-cut a batch: repeat it as it was first sent."


class ProducerFenced(Refused):
    """A newer stream of the same producer was opened."""

    reason = "PRODUCER_FENCED"
    retry = Retry.NEVER
    meaning = "A newer stream of the same producer was opened."
    advice = "Close this producer; give each its own name."


class ProducerExists(Refused):
    """Another producer has the segment for itself, or is there while this one wants it for itself."""

    reason = "PRODUCER_EXISTS"
    retry = Retry.SAFE
    meaning = "Another producer has the segment for itself, or is there while this one wants it for itself."
    advice = "Wait until it has closed, or open with the access mode exclusive-with-fencing."


class UnexpectedOffset(Refused):
    """The batch would not get the offset it was to be stored at; the details carry the one it would get."""

    reason = "UNEXPECTED_OFFSET"
    retry = Retry.NEVER
    meaning = "The batch would not get the offset it was to be stored at; the details carry the one it would get."
    advice = "Read what was stored meanwhile, and decide again."


class ProducerExpired(Refused):
    """The session producer to resume is no longer remembered; what was in flight is of unknown outcome."""

    reason = "PRODUCER_EXPIRED"
    retry = Retry.NEVER
    meaning = "The session producer to resume is no longer remembered; what was in flight is of unknown outcome."
    advice = "Open a new producer, and check the last messages before sending them again."


class TooManyProducers(Refused):
    """The segment has as many producers as it may, or remembers as many."""

    reason = "TOO_MANY_PRODUCERS"
    retry = Retry.SAFE
    meaning = "The segment has as many producers as it may, or remembers as many."
    advice = "Close unused producers, wait until idle sessions expire, or change the policy: geminga policy set."


class MessageTooLarge(Refused):
    """A message or batch is larger than the limit in the details."""

    reason = "MESSAGE_TOO_LARGE"
    retry = Retry.NEVER
    meaning = "A message or batch is larger than the limit in the details."
    advice = "Send smaller messages, or put the payload elsewhere and send a reference."


class CreditExceeded(Refused):
    """More was sent than the granted totals allow."""

    reason = "CREDIT_EXCEEDED"
    retry = Retry.NEVER
    meaning = "More was sent than the granted totals allow."
    advice = "Wait for credit; use an SDK that follows the protocol."


class Busy(Refused):
    """A byte or request budget of the server is used up."""

    reason = "BUSY"
    retry = Retry.SAFE
    meaning = "A byte or request budget of the server is used up."
    advice = "Retry after the given delay."


class BacklogQuota(Refused):
    """More waits for the slowest subscription of the segment than its quota allows; nothing of the batch was stored."""

    reason = "BACKLOG_QUOTA"
    retry = Retry.SAFE
    meaning = "More waits for the slowest subscription of the segment than its quota allows; nothing of the batch was stored."
    advice = "Let the subscription catch up, delete it, or change the policy: geminga sub explain, geminga policy set."


class RateLimited(Refused):
    """The topic's publish rate is used up; nothing of the batch was stored."""

    reason = "RATE_LIMITED"
    retry = Retry.SAFE
    meaning = "The topic's publish rate is used up; nothing of the batch was stored."
    advice = "Retry after the given delay, publish on a stream (it is slowed instead), or change the policy: geminga policy set."


class TooManyTopics(Refused):
    """The namespace has as many topics as it may."""

    reason = "TOO_MANY_TOPICS"
    retry = Retry.SAFE
    meaning = "The namespace has as many topics as it may."
    advice = "Delete unused topics, or change the policy: geminga policy set."


class TooManySubscriptions(Refused):
    """The topic has as many subscriptions as it may."""

    reason = "TOO_MANY_SUBSCRIPTIONS"
    retry = Retry.SAFE
    meaning = "The topic has as many subscriptions as it may."
    advice = "Delete unused subscriptions, or change the policy: geminga policy set."


class TooManyStreams(Refused):
    """The connection or the server has as many streams as it may."""

    reason = "TOO_MANY_STREAMS"
    retry = Retry.SAFE
    meaning = "The connection or the server has as many streams as it may."
    advice = "Close unused streams."


class ConsumerExists(Refused):
    """An exclusive subscription is already being consumed."""

    reason = "CONSUMER_EXISTS"
    retry = Retry.SAFE
    meaning = "An exclusive subscription is already being consumed."
    advice = "Stop the other consumer, or use another subscription."


class ConsumerReplaced(Refused):
    """Another consumer of the same name attached; it goes on in this one's place."""

    reason = "CONSUMER_REPLACED"
    retry = Retry.NEVER
    meaning = "Another consumer of the same name attached; it goes on in this one's place."
    advice = "Give each consumer its own name, or stop this one."


class TooManyConsumers(Refused):
    """The subscription has as many consumers on the segment as it may."""

    reason = "TOO_MANY_CONSUMERS"
    retry = Retry.SAFE
    meaning = "The subscription has as many consumers on the segment as it may."
    advice = "Stop some of them, spread them over the segments as a crowd, or change the policy: geminga policy set."


class InvalidHandle(Refused):
    """The handle was never given, or its messages are no longer held under it: settled, released, or delivered again."""

    reason = "INVALID_HANDLE"
    retry = Retry.NEVER
    meaning = "The handle was never given, or its messages are no longer held under it: settled, released, or delivered again."
    advice = "Consume again: a message that is not settled is delivered with a new handle."


class CursorLimit(Refused):
    """The subscription has as many holes in its acknowledgements as it may."""

    reason = "CURSOR_LIMIT"
    retry = Retry.SAFE
    meaning = "The subscription has as many holes in its acknowledgements as it may."
    advice = "Settle the oldest unsettled messages."


class NoColdStorage(Refused):
    """The segment's broker has no cold storage to offload to or to read from."""

    reason = "NO_COLD_STORAGE"
    retry = Retry.NEVER
    meaning = "The segment's broker has no cold storage to offload to or to read from."
    advice = "Start every broker of the cluster with the same tier.url."


class ReadDamaged(Refused):
    """No readable copy of a stored entry was found; its ledger and entry are in the message."""

    reason = "READ_DAMAGED"
    retry = Retry.SAFE
    meaning = "No readable copy of a stored entry was found; its ledger and entry are in the message."
    advice = "Bring the bookies that hold it back; the server goes on trying."


class PermissionDenied(Refused):
    """The principal may not do this."""

    reason = "PERMISSION_DENIED"
    retry = Retry.NEVER
    meaning = "The principal may not do this."
    advice = "Ask an administrator for the grant that the message names."


class NewerVersion(Refused):
    """A newer version of the server stored this, and the one that was asked does not know it."""

    reason = "NEWER_VERSION"
    retry = Retry.SAFE
    meaning = "A newer version of the server stored this, and the one that was asked does not know it."
    advice = "Upgrade every server of the cluster; until then ask one that is newer."


class StreamSilent(Refused):
    """Nothing came on the stream for three of the heartbeat intervals that its open frame promised."""

    reason = "STREAM_SILENT"
    retry = Retry.SAFE
    meaning = "Nothing came on the stream for three of the heartbeat intervals that its open frame promised."
    advice = "Open it again: a producer sends again what it has no receipt for, a consumer presents its claims."


class ShuttingDown(Refused):
    """The server is stopping; what was in flight is of unknown outcome."""

    reason = "SHUTTING_DOWN"
    retry = Retry.SAME_SEQUENCE
    meaning = "The server is stopping; what was in flight is of unknown outcome."
    advice = "Reconnect, to another server where there is one."


class DeadlineExceeded(Refused):
    """The request was not finished in time and may still take effect."""

    reason = "DEADLINE_EXCEEDED"
    retry = Retry.SAME_SEQUENCE
    meaning = "The request was not finished in time and may still take effect."
    advice = "Retry under the same producer name and sequences."


class Internal(Refused):
    """The server met a defect in itself."""

    reason = "INTERNAL"
    retry = Retry.SAME_SEQUENCE
    meaning = "The server met a defect in itself."
    advice = "Report it with the server's log."


class Unauthenticated(Refused):
    """No token or certificate was shown, it does not count, or the connection lacks TLS; the message says which."""

    reason = "UNAUTHENTICATED"
    retry = Retry.NEVER
    meaning = "No token or certificate was shown, it does not count, or the connection lacks TLS; the message says which."
    advice = "Correct what the message names: the token, a certificate, the CA or the server's address."


class AccessEnded(Refused):
    """The token or the grant under which the stream was opened has ended; what was in flight is of unknown outcome."""

    reason = "ACCESS_ENDED"
    retry = Retry.SAME_SEQUENCE
    meaning = "The token or the grant under which the stream was opened has ended; what was in flight is of unknown outcome."
    advice = "Open the stream again with the current token: it goes on, or the refusal says what is missing."
