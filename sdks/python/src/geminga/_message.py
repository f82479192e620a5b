"""Messages as the application gets them."""

from bisect import bisect_left
from collections.abc import Coroutine
from traceback import format_exception_only
from types import TracebackType
from typing import Any, Protocol, Self

from google.protobuf.message import DecodeError

from ._connections import Connections
from ._errors import Damaged, Undecodable
from ._failures import failures
from ._holds import Hold
from ._names import millis
from ._pending import Pending
from ._queues import NO_TTL, SUBJECT_HEADER
from ._records import Data, Headers, decode_headers, is_text, offsets_of
from ._request import on_the_wire, send_reply
from ._runtime import runtime
from ._settles import ACCEPT, ACCEPT_UP_TO, Ask
from .reasons import InvalidRequest
from .v1.common_pb2 import Record
from .v1.subscriber_pb2 import Delivery

REASON_BYTES_MAX = 256
_parse = Record.FromString


class Settler(Protocol):
    connections: Connections
    subscription: str

    def settle(self, hold: Hold, ask: Ask) -> Pending[None]: ...


class Origin:
    """Data shared by the messages of one delivery."""

    __slots__ = ("topic", "segment", "publish_time_ms", "producer", "attempt", "settler", "base", "sparse", "schedules")

    def __init__(self, topic: str, segment: int, delivery: Delivery, settler: Settler | None) -> None:
        self.topic, self.segment, self.settler = topic, segment, settler
        self.publish_time_ms, self.producer = delivery.publish_time_ms, delivery.producer_name
        self.attempt = max(delivery.attempt, 1)
        self.base = delivery.base_offset
        self.sparse = offsets_of(delivery) if delivery.sparse else None
        """The offsets of the records, if they have gaps."""
        # Copies: the delivery's own arrays would keep its payload in memory.
        self.schedules = tuple(delivery.deliver_at_ms), tuple(delivery.priority), tuple(delivery.ttl_ms)

    def schedule(self, offset: int) -> tuple[int, int, int]:
        """The delivery time, priority and TTL of the message at this offset, as on the wire."""
        place = offset - self.base if self.sparse is None else bisect_left(self.sparse, offset)
        times, priorities, ttls = self.schedules
        return (
            times[place] if place < len(times) else 0,
            priorities[place] if place < len(priorities) else 0,
            ttls[place] if place < len(ttls) else NO_TTL,
        )


class Message:
    """A stored message."""

    __slots__ = ("offset", "value", "is_null", "_encoded", "_record", "_origin", "_hold", "_consumer")
    _consumer: object
    """Keeps the consumer from being closed as garbage until the message is settled."""

    def __init__(self, origin: Origin, offset: int, encoded: bytes, hold: Hold | None = None) -> None:
        try:
            self._record = record = _parse(encoded)
        except DecodeError as error:
            raise Damaged(str(error)) from None
        self._origin, self._encoded, self._hold = origin, encoded, hold
        self.offset = offset
        self.value: bytes = record.value
        """The value; empty if it is null."""
        self.is_null = not self.value and not record.HasField("value")

    @property
    def key(self) -> bytes | None:
        """The key, if it has one."""
        return self._record.key if self._record.HasField("key") else None

    @property
    def headers(self) -> dict[str, str]:
        """The first text value of each header name."""
        texts: dict[str, str] = {}
        for name, value in self.all_headers:
            if name not in texts and is_text(value):
                texts[name] = value.decode()
        return texts

    @property
    def all_headers(self) -> list[tuple[str, bytes]]:
        """Every header, in order."""
        return decode_headers(self._encoded)

    @property
    def subject(self) -> str | None:
        """The subject that filters match."""
        return self._record.headers.get(SUBJECT_HEADER)

    @property
    def event_time_ms(self) -> int | None:
        """The event time that it was sent with."""
        return self._record.event_time_ms if self._record.HasField("event_time_ms") else None

    @property
    def deliver_at_ms(self) -> int | None:
        """The delivery time that it was sent with."""
        return self._origin.schedule(self.offset)[0] or None

    @property
    def priority(self) -> int:
        """The priority that it was sent with; 0 is the lowest."""
        return self._origin.schedule(self.offset)[1]

    @property
    def ttl(self) -> float | None:
        """The time to live that it was sent with, in seconds."""
        ttl_ms = self._origin.schedule(self.offset)[2]
        return None if ttl_ms < 0 else ttl_ms / 1000

    @property
    def topic(self) -> str:
        """The full name of its topic."""
        return self._origin.topic

    @property
    def segment(self) -> int:
        """Its segment, within which `offset` counts."""
        return self._origin.segment

    @property
    def publish_time_ms(self) -> int:
        """The time at which the broker stored it."""
        return self._origin.publish_time_ms

    @property
    def producer(self) -> str:
        """The name of its producer."""
        return self._origin.producer

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.topic} {self.segment}:{self.offset}, {len(self.value)} bytes>"


class Held(Message):
    """A message of a subscription, in both the asyncio and the blocking API."""

    __slots__ = ()

    @property
    def attempt(self) -> int:
        """The number of this delivery, from 1."""
        return self._origin.attempt

    @property
    def is_overdue(self) -> bool:
        """Whether its handler in a pool has outlasted the processing time, and should return: the attempt failed."""
        return self._hold is not None and self._hold.is_overdue

    def _settle(self, ask: Ask) -> Pending[None]:
        assert self._origin.settler is not None and self._hold is not None
        pending = self._origin.settler.settle(self._hold, ask)
        if ask is ACCEPT or ask.verb != "extend":
            self._consumer = None  # closing waits for the answer
        return pending

    def _reply(self, value: Data | None, key: Data | None, headers: Headers | None) -> Coroutine[Any, Any, bool]:
        assert self._origin.settler is not None
        return send_reply(self._origin.settler.connections, self.topic, self.headers, on_the_wire(value, key, headers))

    def _leave_block(self, error: BaseException | None, with_traceback: bool = False) -> None:
        assert self._hold is not None
        if self._hold.request is None:  # else the block has said itself what becomes of it
            self._settle(ACCEPT if error is None else release_failed(error))
        if isinstance(error, Exception):  # not cancellation or Ctrl-C
            failures.tell(repr(self), self.attempt, error, with_traceback)


def held_by[H: Held](consumer: object, messages: list[H]) -> list[H]:
    for message in messages:
        message._consumer = consumer
    return messages


def _shortened(reason: str) -> str:
    return reason[:REASON_BYTES_MAX].encode(errors="replace")[:REASON_BYTES_MAX].decode(errors="ignore")


def release(delay: float | None, reason: str) -> Ask:
    return Ask("release", None if delay is None else millis("delay", delay), _shortened(reason))


def failed_attempt(reason: str) -> Ask:
    return release(None, reason)._replace(backs_off=True)


STILL_HANGS = failed_attempt("the handler of an earlier attempt still hangs")


def release_failed(error: BaseException) -> Ask:
    return failed_attempt("".join(format_exception_only(error)).strip())


def give_back(delay: float) -> Ask:
    return Ask("give_back", millis("delay", delay))


def reject(reason: str) -> Ask:
    if len(reason.encode()) > REASON_BYTES_MAX:
        raise InvalidRequest(f"a reason has {len(reason.encode())} bytes, at most {REASON_BYTES_MAX} are allowed")
    return Ask("reject", None, reason)


def reject_damaged(damage: Damaged) -> Ask:
    return reject(_shortened(f"it cannot be decoded: {damage}"))


def reject_undecodable(error: Undecodable) -> Ask:
    return reject(_shortened(str(error)))


def extend(time: float) -> Ask:
    return Ask("extend", millis("time", time))


class Received(Held):
    """A message that this consumer holds until it settles it.

    Each method sends its request at once. Await the result to wait until it is durable, or skip that to pipeline.
    `async with message` accepts it, or releases it with a backoff if the block raises, and does not wait.
    """

    __slots__ = ()

    def accept(self) -> Pending[None]:
        """Acknowledges the message, so that it is not redelivered."""
        return self._settle(ACCEPT)

    def accept_up_to(self) -> Pending[None]:
        """Acknowledges the message and all before it in its segment (exclusive and failover subscriptions)."""
        return self._settle(ACCEPT_UP_TO)

    def release(self, delay: float | None = None, *, reason: str = "") -> Pending[None]:
        """Nacks the message: it is redelivered after `delay` seconds or the subscription's backoff. Uses an attempt.

        If that was the last attempt, the dead letter carries the first 256 bytes of `reason`.
        """
        return self._settle(release(delay, reason))

    def give_back(self, delay: float = 0) -> Pending[None]:
        """Returns the message without using an attempt: it is redelivered to any consumer after `delay` seconds."""
        return self._settle(give_back(delay))

    def reject(self, reason: str = "") -> Pending[None]:
        """Sends the message to the dead-letter topic."""
        return self._settle(reject(reason))

    def extend(self, time: float = 0) -> Pending[None]:
        """Extends the lease to `time` seconds from now; 0 means the subscription's lease."""
        return self._settle(extend(time))

    async def reply(self, value: Data | None, *, key: Data | None = None, headers: Headers | None = None) -> bool:
        """Replies to a request. Returns False if nobody waits for it any more. It does not settle the message."""
        return await runtime.run(self._reply(value, key, headers))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._leave_block(error)
