"""Subscription settings and positions in a topic."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

from ._names import millis, topic_name, unsigned
from ._queues import checked_priority, long_millis
from .reasons import InvalidRequest
from .v1 import common_pb2 as common
from .v1 import subscriber_pb2 as wire

Start = Literal["earliest", "latest"]
SubscriptionType = Literal["exclusive", "failover", "shared", "key_shared", "key-shared"]

STARTS = {"earliest": wire.SUBSCRIPTION_START_EARLIEST, "latest": wire.SUBSCRIPTION_START_LATEST}
_TYPES = {
    "exclusive": common.SUBSCRIPTION_TYPE_EXCLUSIVE,
    "failover": common.SUBSCRIPTION_TYPE_FAILOVER,
    "shared": common.SUBSCRIPTION_TYPE_SHARED,
    "key_shared": common.SUBSCRIPTION_TYPE_KEY_SHARED,
    "key-shared": common.SUBSCRIPTION_TYPE_KEY_SHARED,  # as the command line has it
}
_EXPIRED = {"drop": common.EXPIRED_ACTION_UNSPECIFIED, "dead_letter": common.EXPIRED_ACTION_DEAD_LETTER}
_OVERFLOW = {"drop_oldest": common.OVERFLOW_UNSPECIFIED, "reject": common.OVERFLOW_REJECT}


def choice[T](what: str, word: str, words: Mapping[str, T]) -> T:
    if word not in words:
        raise InvalidRequest(f"{what} is {word!r}: expected one of {', '.join(words)}")
    return words[word]


@dataclass(frozen=True)
class Settings:
    """The settings of a subscription. Times are in seconds; 0 is the server's default."""

    type: SubscriptionType = "exclusive"
    lease: float = 0
    attempts_max: int = 0
    backoff: float = 0
    backoff_max: float = 0
    dead_letter_topic: str | None = None


def settings_on_the_wire(settings: Settings | None) -> common.SubscriptionSettings | None:
    if settings is None:
        return None
    retry = common.RetryPolicy(
        attempts_max=unsigned("attempts_max", settings.attempts_max, 32),
        backoff_ms=millis("backoff", settings.backoff),
        backoff_ms_max=millis("backoff_max", settings.backoff_max),
        dead_letter_topic=settings.dead_letter_topic and topic_name(settings.dead_letter_topic),
    )
    kind = choice("type", settings.type, _TYPES)
    return common.SubscriptionSettings(type=kind, retry=retry, lease_ms=millis("lease", settings.lease))


@dataclass(frozen=True, kw_only=True)
class QueueSettings:
    """A subscription's filter, priorities, expiry and length limits. Times are in seconds."""

    filter: str = ""
    """A condition such as `subject MATCHES 'order.*.eu' AND amount > 100`. Other messages are never delivered."""
    priority_max: int = 0
    """Above 0, a shared subscription delivers higher priorities first. One above it counts as it."""
    ttl: float | None = None
    """It applies to every message, unless the message's own is shorter."""
    expired: Literal["drop", "dead_letter"] = "drop"
    """The action for messages that expire, or that a length limit removes."""
    backlog_max_messages: int | None = None
    backlog_max_bytes: int | None = None
    """Limits on what waits for a consumer in each segment."""
    overflow: Literal["drop_oldest", "reject"] = "drop_oldest"
    expires: float = 0
    """The subscription is deleted after this long without a consumer or a pull; 0: never."""
    keeps_active: bool = False
    """The longest connected consumer of a failover or shared subscription is the active one, on every segment."""


def queue_on_the_wire(queue: QueueSettings | None) -> common.QueueSettings | None:
    if queue is None:
        return None
    messages_max, bytes_max = queue.backlog_max_messages, queue.backlog_max_bytes
    return common.QueueSettings(
        filter=queue.filter,
        priority_max=checked_priority("priority_max", queue.priority_max),
        ttl_ms=None if queue.ttl is None else long_millis("ttl", queue.ttl),
        expired=choice("expired", queue.expired, _EXPIRED),
        backlog_max_messages=None if messages_max is None else unsigned("backlog_max_messages", messages_max),
        backlog_max_bytes=None if bytes_max is None else unsigned("backlog_max_bytes", bytes_max),
        overflow=choice("overflow", queue.overflow, _OVERFLOW),
        expires_ms=long_millis("expires", queue.expires),
        keeps_active=queue.keeps_active,
    )


@dataclass(frozen=True)
class Offset:
    """This offset of each segment, or the oldest retained offset after it."""

    offset: int


@dataclass(frozen=True)
class TimeMs:
    """The first message published at or after this time, in milliseconds since the Unix epoch."""

    time_ms: int


Position = Start | Offset | TimeMs


def position_on_the_wire(position: Position) -> wire.ReadFrom:
    if isinstance(position, Offset):
        return wire.ReadFrom(offset=unsigned("the offset", position.offset))
    if isinstance(position, TimeMs):
        return wire.ReadFrom(time_ms=unsigned("the time", position.time_ms))
    return wire.ReadFrom(at=choice("the position, if no Offset or TimeMs,", position, STARTS))
