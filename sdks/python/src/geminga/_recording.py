"""Messages that no server has delivered, for the tests of handlers. Their settles and replies are recorded."""

import time
from collections.abc import Coroutine
from dataclasses import dataclass
from math import inf
from typing import Any, TypedDict, Unpack, cast

from ._connections import Connections
from ._holds import Hold
from ._message import Held, Origin
from ._names import positive, topic_name, unsigned
from ._pending import Pending
from ._queues import NO_TTL, SUBJECT_HEADER, checked_priority, long_millis
from ._records import Data, Headers, as_bytes, encode, header_list
from ._request import Reply, from_the_wire, on_the_wire
from ._settles import Ask, Request
from ._wire import fields
from .v1.subscriber_pb2 import Delivery


@dataclass(frozen=True)
class Accepted:
    """By `accept` or `accept_up_to`, or by leaving the message's block."""


@dataclass(frozen=True)
class Released:
    """By `release`, or by an exception that leaves the message's block."""

    delay: float | None = None
    """None: the subscription's backoff."""
    reason: str = ""


@dataclass(frozen=True)
class GivenBack:
    """By `give_back`."""

    delay: float = 0


@dataclass(frozen=True)
class Rejected:
    """By `reject`."""

    reason: str = ""


class Fields(TypedDict, total=False):
    """The attributes of a message that tests seldom need."""

    topic: str
    segment: int
    offset: int
    producer: str
    publish_time_ms: int
    event_time_ms: int
    deliver_at_ms: int
    subject: str
    priority: int
    ttl: float


class _Recording:
    connections = cast(Connections, None)  # of no client, so no transaction takes its message
    subscription = "test"

    def __init__(self) -> None:
        self.replies: list[Reply] = []

    def settle(self, hold: Hold, ask: Ask) -> Pending[None]:
        request = Request(hold, ask, inf)
        request.finish()
        if hold.request is None and ask.verb != "extend":
            hold.request = request
        return request


class Recorded(Held):
    __slots__ = ()

    def _reply(self, value: Data | None, key: Data | None, headers: Headers | None) -> Coroutine[Any, Any, bool]:
        async def taken() -> bool:
            return True

        _recording(self).replies.append(Reply(**vars(from_the_wire(on_the_wire(value, key, headers)))))
        return taken()


def construct[R: Recorded](
    kind: type[R], value: Data | None, key: Data | None, headers: Headers | None, attempt: int, **more: Unpack[Fields]
) -> R:
    if unknown := more.keys() - Fields.__optional_keys__:
        raise TypeError(f"{min(unknown)} is no attribute of a message: expected {', '.join(Fields.__annotations__)}")
    listed = header_list(headers or ())
    if "subject" in more:
        listed = [(SUBJECT_HEADER, more["subject"].encode()), *(one for one in listed if one[0] != SUBJECT_HEADER)]
    batch, _ = encode(
        None if key is None else as_bytes("the key", key),
        None if value is None else as_bytes("the value", value),
        listed,
        more.get("event_time_ms"),
    )
    [(_, record)] = fields(batch)
    assert isinstance(record, bytes)
    offset = unsigned("offset", more.get("offset", 0))
    delivery = Delivery(
        base_offset=offset,
        attempt=positive("attempt", attempt),
        producer_name=more.get("producer", ""),
        publish_time_ms=more.get("publish_time_ms", time.time_ns() // 1_000_000),
        deliver_at_ms=[more.get("deliver_at_ms", 0)],
        priority=[checked_priority("priority", more.get("priority", 0))],
        ttl_ms=[long_millis("ttl", more["ttl"]) if "ttl" in more else NO_TTL],
    )
    origin = Origin(topic_name(more.get("topic", "test")), more.get("segment", 0), delivery, _Recording())
    return kind(origin, offset, record, Hold(offset, b"", 0, inf))


def _recording(message: Held) -> _Recording:
    if not isinstance(message, Recorded):
        raise TypeError("only a message from testing.received is recorded")
    return cast(_Recording, message._origin.settler)


def outcome(message: Held) -> Accepted | Released | GivenBack | Rejected | None:
    """The first settle of a message from `received`, which is the one that a server would apply. None without one."""
    _recording(message)
    if message._hold is None or message._hold.request is None:
        return None
    ask = message._hold.request.ask
    delay = None if ask.ms is None else ask.ms / 1000
    match ask.verb:
        case "release":
            return Released(delay, ask.reason)
        case "give_back":
            return GivenBack(delay or 0)
        case "reject":
            return Rejected(ask.reason)
    return Accepted()


def replies(message: Held) -> list[Reply]:
    """The replies to a message from `received`, in their order."""
    return list(_recording(message).replies)
