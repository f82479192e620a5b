"""The unsettled messages of one segment, whichever kind of stream has delivered them."""

import abc
import logging
import threading
from collections.abc import Iterator
from math import inf
from time import monotonic
from typing import TYPE_CHECKING

from ._connections import Connections
from ._errors import Closed, Forked, GemingaError, Retry
from ._exit import Unconfirmed
from ._holds import Hold, Holds
from ._pending import Outcome, locking
from ._runtime import runtime
from ._settles import ACCEPT, SETTLE_TIMEOUT, Ask, Request, Settles
from ._status import in_stream
from ._suspects import isolation
from .v1.subscriber_pb2 import SettleRefused

if TYPE_CHECKING:
    from ._instruments import Operation

SETTLE_LINGER = 0.003
SWEEP = 5.0


class SegmentSettler(abc.ABC):
    """Its methods need the lock, unless they say otherwise."""

    connections: Connections
    lock: threading.Lock
    timing: Operation | None = None
    """The metrics of the application's settles."""

    def __init__(self, topic: str, subscription: str, tokens: Iterator[int] | None = None) -> None:
        self.topic, self.subscription = topic, subscription
        self.unsettled = Holds()
        self.settles = Settles(self.unsettled, self._on_awaited, tokens)
        self.wants_flush = self.closing = False
        self.over: GemingaError | None = None
        self._warn_at = 0.0
        isolation.add(self)

    @abc.abstractmethod
    def wake(self) -> None: ...

    @abc.abstractmethod
    def on_release(self, hold: Hold, request: Request) -> None:
        """The application has released the message or given it back. The request may have failed already."""

    @locking
    def settle(self, hold: Hold, ask: Ask) -> Request:
        """From any thread, without the lock."""
        with self.lock:
            now = monotonic()
            if ask is not ACCEPT and ask.verb == "extend":
                hold.extended = now, (ask.ms or 0) / 1000
            request = self.request(hold, ask, now + SETTLE_TIMEOUT)
        if self.timing is not None and request.deadline == now + SETTLE_TIMEOUT:  # else it repeats an earlier one
            request.timing = self.timing
            if request.error is not None:
                request.time()
        return request

    @locking
    def _on_awaited(self) -> None:
        with self.lock:
            self.settles.hurry()
            if self.settles.unflushed or self.settles.waiting:
                self.wants_flush = True
                self.wake()

    def request(self, hold: Hold, ask: Ask, deadline: float) -> Request:
        if self.over is not None or self.closing:
            request = Request(hold, ask, deadline)
            request.finish(error := self.over or Closed("the consumer is closed"))
            if not isinstance(error, Forked):  # a child may have no thread to log on
                self.settles.failure = error
                self.warn(monotonic())
        else:
            if not self.settles.waiting:
                self.wake()
            request = self.settles.request(hold, ask, deadline)
        if ask is not ACCEPT and ask.verb in ("release", "give_back"):
            self.on_release(hold, request)
        return request

    def on_settle_refused(self, refused: SettleRefused, now: float) -> bool:
        """True if it is sent again, which needs a pause."""
        error = in_stream(refused.reason, refused.message, refused.retry_safe)
        for hold in self.settles.on_refused(refused.token, error, now):
            if not self.closing:  # as after an abort: nobody else would settle it
                self.request(hold, Ask("release"), inf)
        return error.retry is not Retry.NEVER

    def holds(self, hold: Hold) -> bool:
        """From any thread, without the lock."""
        return self.over is None and self.unsettled.held.get(hold.offset) is hold

    def has_work(self) -> bool:
        """From any thread, without the lock."""
        held = [] if self.over is not None else list(self.unsettled.held.values())
        return any(hold.in_work and hold.request is None for hold in held)

    def report(self, hold: Hold, is_isolated: bool) -> Outcome:
        return self.request(hold, Ask("extend", isolated=is_isolated), monotonic() + SETTLE_TIMEOUT)

    def in_work(self) -> list[Hold]:
        """The messages that the application has received and not settled."""
        if self.over is not None:
            return []
        return [hold for hold in self.unsettled.held.values() if hold.keep_until != inf and hold.request is None]

    def unconfirmed(self) -> list[Unconfirmed]:
        return [Unconfirmed(request, 1, f"settles on {self.topic}") for request in self.settles.unanswered()]

    def warn(self, now: float, last: bool = False) -> None:
        """Seldom: settles fail by the thousand."""
        if self.settles.failure is not None and (last or now >= self._warn_at):
            runtime.log(logging.WARNING, "a settle on %s failed: %s", self.topic, self.settles.failure)
            self.settles.failure, self._warn_at = None, now + SWEEP

    def on_fork(self, lock: threading.Lock, error: Forked) -> None:
        self.lock, self.over = lock, error
        for request in self.settles.unanswered():
            request.finish(error)
