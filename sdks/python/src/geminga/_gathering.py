"""Waits for one message or gathers a batch, for the asyncio and the blocking API."""

from collections.abc import Generator
from contextlib import closing
from math import inf
from time import monotonic
from typing import NamedTuple

from ._demand import Waiter
from ._inbox import Inbox
from ._message import Held, Message
from ._names import positive, seconds
from ._pending import Outcome


class Wait(NamedTuple):
    event: Outcome
    until: float = inf

    @property
    def timeout(self) -> float | None:
        return None if self.until == inf else self.until - monotonic()


class BatchLimits(NamedTuple):
    messages_max: int
    wait: float

    @staticmethod
    def of(messages_max: int, wait: float) -> BatchLimits:
        return BatchLimits(positive("messages_max", messages_max), seconds("wait", wait))


def one[M: Message](inbox: Inbox, kind: type[M], timeout: float | None) -> Generator[Wait, None, M]:
    waiter, deadline = Waiter(1), inf if timeout is None else monotonic() + timeout
    try:
        inbox.add_waiter(waiter)
        while isinstance(taken := inbox.take(kind, waiter), Outcome):
            yield Wait(taken, deadline)
            if not taken.finished:
                raise TimeoutError(f"no message within {timeout} s")
        return taken
    finally:
        inbox.remove_waiter(waiter, has_missed=bool(waiter.places))


def batch[H: Held](
    inbox: Inbox, kind: type[H], limits: BatchLimits, timeout: float | None
) -> Generator[Wait, None, list[H]]:
    """At least one message. If it ends otherwise, those that it has gathered are given back."""
    deadline = inf if timeout is None else monotonic() + seconds("timeout", timeout)
    inbox.choose_source("batches")
    while True:
        messages: list[H] = []
        waiter = Waiter(limits.messages_max, is_batch=True)
        try:
            inbox.add_waiter(waiter)
            yield from _fill(inbox, kind, waiter, messages, limits, deadline)
        except BaseException:
            inbox.give_back(messages)
            raise
        finally:
            inbox.remove_waiter(waiter, has_missed=not messages)
        if not messages:
            raise TimeoutError(f"no message within {timeout} s")
        if messages := inbox.still_valid(messages):
            return messages


def _fill[H: Held](
    inbox: Inbox, kind: type[H], waiter: Waiter, messages: list[H], limits: BatchLimits, until: float
) -> Generator[Wait]:
    while len(messages) < limits.messages_max:
        taken = inbox.take(kind, waiter)
        if isinstance(taken, Outcome):
            if messages and (inbox.ends_batch or monotonic() >= until):
                return
            yield Wait(taken, until)
            if not taken.finished:
                return
            continue
        # The wait uses at most half of the time that a message has left, to be processed or to live.
        if not messages:
            until = monotonic() + min(limits.wait, inbox.processing_time_max / 2)
        messages.append(taken)
        hold = taken._hold
        assert hold is not None
        if hold.expires_at != inf:
            until = min(until, (monotonic() + hold.expires_at) / 2)
        if hold.suspect is not None and hold.suspect.isolation:
            return


async def awaited[T](steps: Generator[Wait, None, T]) -> T:
    with closing(steps):
        while True:
            try:
                step = next(steps)
            except StopIteration as end:
                result: T = end.value
                return result
            await step.event.wait(step.timeout)


def blocked[T](steps: Generator[Wait, None, T]) -> T:
    with closing(steps):
        while True:
            try:
                step = next(steps)
            except StopIteration as end:
                result: T = end.value
                return result
            step.event.block(step.timeout)
