"""Messages without a stream: those that were pulled or peeked at."""

from dataclasses import dataclass
from math import inf
from time import monotonic

from . import _metrics
from ._errors import Damaged, GemingaError, NotHeld
from ._holds import RANGES_MAX, Hold, runs
from ._message import Held, Message, Origin, reject_damaged
from ._pending import Pending
from ._records import offsets_of, split
from ._runtime import Job, log, runtime
from ._session import Session
from ._settles import Ask, Request
from .reasons import InvalidHandle
from .v1 import subscriber_pb2 as wire


@dataclass(frozen=True)
class Peeked:
    """The result of a peek."""

    messages: list[Message]
    damaged: list[int]
    """Offsets that cannot be decoded."""
    first_offset: int
    """The oldest one kept."""
    next_offset: int
    """The one that the next message published gets."""
    stable_offset: int = 0
    """The first offset of the oldest open transaction, else `next_offset`. Nothing from there on is returned."""


def _decode[M: Message](origin: Origin, delivery: wire.Delivery, kind: type[M]) -> tuple[list[M], dict[int, Damaged]]:
    offsets = offsets_of(delivery)
    try:
        records = split(delivery)
    except Damaged as damage:
        return [], dict.fromkeys(offsets, damage)
    messages, damaged, handle = [], {}, delivery.handle
    for offset in offsets:
        try:
            messages.append(kind(origin, offset, records[offset - delivery.base_offset], Hold(offset, handle, 0, inf)))
        except Damaged as damage:
            damaged[offset] = damage
    return messages, damaged


def peeked(topic: str, segment: int, answer: wire.PeekResponse) -> Peeked:
    stable_offset = answer.stable_offset if answer.HasField("stable_offset") else answer.next_offset
    found = Peeked([], [], answer.first_offset, answer.next_offset, stable_offset)
    for delivery in answer.deliveries:
        messages, damaged = _decode(Origin(topic, segment, delivery, None), delivery, Message)
        found.messages.extend(messages)
        found.damaged.extend(damaged)
    return found


class Pulled:
    """The source of the messages of one pull, which also settles them."""

    def __init__(self, session: Session, request: wire.PullRequest, answer: wire.PullResponse, client: object) -> None:
        self._session, self._client, self.connections = session, client, session.connections
        self.subscription = request.subscription
        self._timing = _metrics.operation("settle", request.topic, request.subscription)
        self._place = wire.SettleRequest(topic=request.topic, segment=answer.segment, subscription=request.subscription)

    def messages[H: Held](self, answer: wire.PullResponse, kind: type[H]) -> list[H]:
        found = []
        for delivery in answer.deliveries:
            messages, damaged = _decode(Origin(self._place.topic, answer.segment, delivery, self), delivery, kind)
            found += messages
            if damaged:
                damage = next(iter(damaged.values()))
                log.warning("%d messages of %s are rejected: %s", len(damaged), self._place.topic, damage)
                self._ask(reject_damaged(damage), delivery.handle, runs(damaged)[:RANGES_MAX])
        return found

    def settle(self, hold: Hold, ask: Ask) -> Pending[None]:
        if ask.verb != "extend":
            hold.request = Request(hold, ask, inf)  # only so that leaving a block asks nothing else
        return self._ask(ask, hold.handle, [[hold.offset, hold.offset]])

    def _ask(self, ask: Ask, handle: bytes, ranges: list[list[int]]) -> Job[None]:
        session, request = self._session, wire.SettleRequest(settle=ask.frame(0, handle, ranges))
        request.MergeFrom(self._place)

        async def call() -> None:
            try:
                method = "/geminga.v1.Subscriber/Settle"
                await session.connections.call(method, request, wire.SettleResponse, session.open_timeout, settles=True)
            except GemingaError as error:
                if not ask.txn:  # a transaction reports its own failure
                    log.warning("a settle on %s failed: %s", request.topic, error)
                if isinstance(error, InvalidHandle):
                    raise NotHeld("the message is not held by this caller any more") from None
                raise

        job = runtime.submit(call())
        if (timing := self._timing) is not None:
            since = monotonic()
            job.then(lambda: timing.on_ended(since, job.error))
        session.settles.add(job)
        runtime.soon(lambda: job.task.add_done_callback(lambda _: session.settles.discard(job)))
        return job
