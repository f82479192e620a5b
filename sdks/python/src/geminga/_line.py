"""Stream handling shared by producers and consumers: connect to a segment's owner, keep alive, reconnect."""

import abc
import asyncio
import logging
import threading
from math import inf
from time import monotonic
from typing import TYPE_CHECKING

from google.protobuf.message import Message as Proto

from ._backoff import Backoff
from ._connections import Connections, Interrupted, Moved
from ._errors import GemingaError, Retry, Unavailable
from ._heartbeat import Heartbeat
from ._layout import Layout
from ._pending import Outcome
from ._runtime import runtime
from ._status import owner_of, retry_after
from ._stream import Owner, Stream
from ._way import Way
from .reasons import MetadataUnavailable, Standby, UnexpectedFrame
from .v1.common_pb2 import ROUTE_AUTO, ROUTE_RELAY, Route
from .v1.publisher_pb2 import PublishReply
from .v1.subscriber_pb2 import ConsumeReply
from .v1.workers_pb2 import WorkReply

if TYPE_CHECKING:
    from ._instruments import Operation

FEATURE_LEVEL = 16
_OPEN_TIMEOUT = 20.0  # the server may have to load the segment first
_GOOD_AFTER = 10.0
_END_TIMEOUT = 1.0


class Line[R: (PublishReply, ConsumeReply, WorkReply)](abc.ABC):
    """Runs on the SDK's thread, under the lock that it shares with the application's side."""

    method: str
    reply: type[R]
    operation: Operation | None = None
    """The metrics that count its retries."""
    heartbeat_step = 0.0

    def __init__(
        self, connections: Connections, layout: Layout, segment: int, heartbeat: float, lock: threading.Lock
    ) -> None:
        self.connections, self.layout, self.segment, self.lock = connections, layout, segment, lock
        self.heartbeat_ms = round(heartbeat * 1000)
        self.backoff, self._way = Backoff(), Way()
        self.stream: Stream[R] | None = None
        self.is_open = False
        self.leave_by = inf
        """When the server wants us gone."""
        self.owes_leave = False
        """We have ended a consumer's stream ourselves. Closing waits for the next one, or it would count as a crash."""
        self.ended = Outcome()
        self._pulse = Heartbeat(0, False, 0)
        self._began_at = self._retry_at = 0.0
        self._end_by = inf
        self._timer: asyncio.TimerHandle | None = None
        self._woken = False
        layout.listeners.append(self._on_layout)

    @abc.abstractmethod
    def wants_stream(self) -> bool: ...

    @abc.abstractmethod
    def open_frame(self, route: Route) -> Proto: ...

    @abc.abstractmethod
    def on_opened(self, reply: R, now: float) -> None: ...

    @abc.abstractmethod
    def on_frame(self, kind: str, reply: R, now: float) -> None: ...

    @abc.abstractmethod
    def on_left(self) -> None:
        """The stream is gone, for whatever reason."""

    @abc.abstractmethod
    def on_failed(self, error: GemingaError, was_open: bool, retry_at: float) -> None:
        """It broke or was not opened. Unless this stops the line, it goes on at `retry_at`."""

    @abc.abstractmethod
    def work(self, now: float) -> float:
        """Does what is due, and says when to be called again."""

    @abc.abstractmethod
    def say_ping(self, now: float) -> None: ...

    def wake(self) -> None:
        """From any thread."""
        if not self._woken:
            runtime.soon(self._step)
            self._woken = True  # in this order for Ctrl-C; callers hold the lock, so the step comes after both

    def send(self, frame: Proto, now: float) -> None:
        assert self.stream is not None
        self.stream.send(frame)
        self._pulse.on_said(now)

    @property
    def has_capacity(self) -> bool:
        return self.is_open and self.stream is not None and self.stream.has_capacity and self._end_by == inf

    def _drop_stream(self, blame: GemingaError | None = None) -> None:
        if self.stream is not None:
            self.stream.cancel(blame)
        self.stream, self.is_open, self.leave_by = None, False, inf
        self.on_left()

    def fail(self, error: GemingaError, now: float) -> None:
        """Gives the present stream up."""
        was_open = self.is_open
        self._drop_stream(error)
        self.layout.on_refused(error)
        moved = self._way.on_broken(owner_of(error), isinstance(error, Unavailable | MetadataUnavailable | Standby))
        self._retry_at = now if moved else now + self.backoff.pause(retry_after(error))
        runtime.log(logging.DEBUG, "the stream of segment %d broke: %s", self.segment, error)
        self.on_failed(error, was_open, self._retry_at)
        if self.operation is not None and error.retry is not Retry.NEVER and self.wants_stream():
            self.operation.on_retry(error)

    def move_on(self, now: float) -> None:
        """Leaves because the server asked for it, which is no failure."""
        self._drop_stream()
        if now >= self._began_at + _GOOD_AFTER:
            self.backoff.reset()
        self._retry_at = now + self.backoff.pause_if_repeated()

    def end(self, last: Proto | None, now: float) -> None:
        """In good order: once the server has ended its side too, it has got every frame."""
        if self._end_by != inf:
            return
        if self.stream is None or not self.is_open:
            self.stop()
            return
        if last is not None:
            self.stream.send(last)
        self.stream.end()
        self._end_by = now + _END_TIMEOUT

    def stop(self) -> None:
        self._drop_stream()
        if self._timer is not None:
            self._timer.cancel()
        self.ended.finish()

    def _step(self) -> None:
        with self.lock:
            self._woken = False
            self._advance(monotonic())

    def _on_timer(self) -> None:
        self._timer = None
        self._step()

    def _advance(self, now: float) -> None:
        if now >= self._end_by:
            self.stop()
        if self.ended.finished:
            return
        due = inf
        if self._end_by == inf:
            self._look_alive(now)
            due = self.work(now)
        if self.ended.finished:
            return
        if self.stream is None and self.wants_stream() and now >= self._retry_at:
            self._open(now)
        due = self._end_by if self._end_by != inf else min(due, self._next_due())
        # A timer that comes too early is cheaper than a new one for each frame.
        if due != inf and (self._timer is None or due < self._timer.when()):
            if self._timer is not None:
                self._timer.cancel()
            self._timer = runtime.loop.call_at(due, self._on_timer)

    def _next_due(self) -> float:
        if self.stream is None:
            return self._retry_at if self.wants_stream() else inf
        if not self.is_open:
            return min(self._began_at + _OPEN_TIMEOUT, self._way.doubt_ends)
        return min(self._pulse.ping_at, self._pulse.give_up_at, self.leave_by, self._way.doubt_ends)

    def _look_alive(self, now: float) -> None:
        if self.stream is None:
            return
        if now >= self._way.doubt_ends:
            self.fail(Moved("the server is silent, and the segment has another owner"), now)
        elif not self.is_open:
            if now >= self._began_at + _OPEN_TIMEOUT:
                self.fail(Unavailable("the stream was not opened in time"), now)
        elif now >= self.leave_by:
            self.move_on(now)
        elif now >= self._pulse.give_up_at:
            self.fail(Unavailable("the server is silent"), now)
        elif now >= self._pulse.ping_at:
            self._ping(now)

    def _ping(self, now: float) -> None:
        if self.has_capacity:  # else the server does not read, which the heartbeat notices
            self.say_ping(now)
        self._pulse.on_pinged(now)

    def _open(self, now: float) -> None:
        table = self.layout.table
        address, relay = self._way.next(table.owners.get(self.segment))
        owner = Owner(address, table.cluster) if address else None
        first = self.open_frame(ROUTE_RELAY if relay else ROUTE_AUTO)
        self._began_at = now
        self.stream = Stream(
            self.connections, owner, self.method, first, self.reply, self._on_reply, self._on_end, self._step
        )

    def _on_layout(self) -> None:
        with self.lock:
            now = monotonic()
            if self._way.on_layout(self.layout.table.owners.get(self.segment), now):
                if self.is_open:
                    self._ping(now)
                self._retry_at = now
            self._advance(now)

    def _on_reply(self, reply: R) -> None:
        with self.lock:
            now = monotonic()
            kind = reply.WhichOneof("reply")  # None: a frame of a later version
            self._way.on_heard()
            self._pulse.on_heard(now)
            if kind == "go_away":
                self._way.on_go_away(reply.go_away.owner.address)
                self.leave_by = now + reply.go_away.drain_by_ms / 1000
                if not self.is_open:
                    self.move_on(now)
            elif self.is_open:
                if kind is not None and self._end_by == inf:
                    self.on_frame(kind, reply, now)
            elif kind == "opened":
                self.is_open = True
                is_promised = isinstance(reply, WorkReply) or reply.opened.feature_level >= 2
                self._pulse = Heartbeat(self.heartbeat_ms / 1000, is_promised, now, self.heartbeat_step)
                self.on_opened(reply, now)
            elif kind in ("assigned", "revoked"):
                self.fail(Unavailable("the server did not answer the open"), now)
            elif kind not in (None, "ping", "pong"):
                self.fail(UnexpectedFrame("unexpected response to the request to open a stream"), now)
            self._advance(now)

    def _on_end(self, error: GemingaError | None) -> None:
        with self.lock:
            now = monotonic()
            if self._end_by != inf:
                self.stop()
            elif isinstance(error, Interrupted):
                self._drop_stream()
                self._way.on_interrupted()
            elif error is None and self.leave_by != inf:
                self.move_on(now)
            else:
                self.fail(error or Unavailable("the server ended the stream"), now)
            self._advance(now)
