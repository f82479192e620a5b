"""Fetches the half messages that are due, asks the application about each, and carries out its answer."""

import asyncio
import enum
import inspect
import os
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from dataclasses import dataclass

from ._backoff import Backoff
from ._errors import Closed, GemingaError, printable
from ._half_calls import HalfCalls
from ._names import millis, seconds, unsigned
from ._pending import Outcome
from ._request import Contents, from_the_wire
from ._runtime import log, runtime
from ._status import retry_after
from .reasons import InvalidRequest, TopicNotFound
from .v1 import half_pb2 as wire

_CHECKS_AT_ONCE = 16
_WAIT_MS = 10_000
_IDLE_PAUSE = 0.1  # after an empty answer, which a broker that is stopping gives at once
_INTERVAL_MS_MAX, _CHECKS_MAX = 3_600_000, 1000


class Decision(enum.Enum):
    """The answer of a check."""

    COMMIT = "commit"
    """The local transaction has committed."""
    ROLLBACK = "rollback"
    """The local transaction has not committed, and never will."""
    UNKNOWN = "unknown"
    """Ask again later."""


@dataclass(frozen=True)
class HalfMessage(Contents):
    """An undecided message that a check is asked about."""

    id: str
    """As `prepare` returned it."""
    prepared_at_ms: int
    principal: str
    """The principal that prepared it."""
    checks: int
    """The number of this check, from 1."""


Check = Callable[[HalfMessage], Decision | Awaitable[Decision]]


class Checker:
    """It lives on the SDK's thread, and the application's checks never do."""

    def __init__(self, calls: HalfCalls, check: Check, interval: float, checks_max: int, timeout: float) -> None:
        if not callable(check):
            raise TypeError(f"check is {check!r}: expected a function that returns a geminga.Decision")
        self._calls, self.check, self._timeout = calls, check, seconds("check_timeout", timeout)
        self._request = wire.CheckHalfRequest(
            topic=calls.topic,
            wait_ms=_WAIT_MS,
            check_interval_ms=millis("check_interval", interval),
            checks_max=unsigned("checks_max", checks_max, 32),
        )
        if self._request.check_interval_ms > _INTERVAL_MS_MAX:
            raise InvalidRequest(f"check_interval is {interval!r}: expected at most an hour")
        if checks_max > _CHECKS_MAX:
            raise InvalidRequest(f"checks_max is {checks_max}: expected at most {_CHECKS_MAX}")
        if not timeout:
            raise InvalidRequest(f"check_timeout is {timeout!r}: expected more than 0")
        self.loop: asyncio.AbstractEventLoop | None = None
        """The application's loop, which runs the checks. Without one, each gets a thread."""
        self._fetching: asyncio.Task[None] | None = None
        self._running: dict[str, asyncio.Task[None]] = {}  # a slow check takes one place, however often it is due
        self._pid, self._is_closed = os.getpid(), False

    async def open(self, timeout: float) -> None:
        if not self._is_closed:
            self._pid, self._fetching = os.getpid(), runtime.spawn(self._fetch())

    def expect_open(self) -> None:
        if self._is_closed:
            raise Closed("the producer is closed")
        if self._fetching is None:
            raise Closed("the producer is not open: use `async with` or `await`")

    def on_block_left(self, error: BaseException | None) -> None:
        """Whatever ended the block, undecided messages are left to a checker."""

    def refuse_more(self) -> None:
        self._is_closed = True

    async def close(self) -> None:
        self.abort()

    def abort(self) -> None:
        self._is_closed = True
        if self._fetching is not None and self._pid == os.getpid():  # after a fork, the tasks are the parent's
            for task in (self._fetching, *self._running.values()):
                task.cancel()

    async def _fetch(self) -> None:
        backoff, is_failing = Backoff(), False
        while self.loop is None or not self.loop.is_closed():
            # Each message that is fetched uses up a check, so none is fetched without a free place.
            while len(self._running) >= _CHECKS_AT_ONCE:
                await asyncio.wait(self._running.values(), return_when=asyncio.FIRST_COMPLETED)
            self._request.messages_max = _CHECKS_AT_ONCE - len(self._running)
            try:
                due = await self._calls.due(self._request)
            except GemingaError as error:
                if not is_failing and not isinstance(error, TopicNotFound):  # the first prepare creates the topic
                    words = "the checker of %s cannot fetch half messages, and keeps trying: %s"
                    log.warning(words, self._calls.topic, error)
                    is_failing = True
                await asyncio.sleep(backoff.pause(retry_after(error)))
                continue
            backoff.reset()
            is_failing = False
            if not due:
                await asyncio.sleep(_IDLE_PAUSE)
            for message in due:
                if message.id not in self._running:
                    self._running[message.id] = runtime.spawn(self._resolve(message))
        self._is_closed = True
        log.warning("the producer of half messages of %s is closed, since its event loop is", self._calls.topic)

    async def _resolve(self, due: wire.HalfMessage) -> None:
        contents = vars(from_the_wire(due.message))
        message = HalfMessage(
            **contents, id=due.id, prepared_at_ms=due.prepared_at_ms, principal=due.principal, checks=due.checks
        )
        try:
            decision = await self._ask(message)
            if decision is Decision.COMMIT:
                await self._calls.commit(due.id)
            elif decision is Decision.ROLLBACK:
                await self._calls.rollback(due.id)
        except GemingaError as error:
            log.warning("the decision of a check was not carried out: %s of %s: %s", due.id, self._calls.topic, error)
        finally:
            del self._running[due.id]

    async def _ask(self, message: HalfMessage) -> Decision:
        answer, ended = self._start(message), Outcome()
        answer.add_done_callback(lambda _: ended.finish())
        try:
            in_time = await ended.wait(self._timeout)
        finally:
            answer.cancel()
        if not in_time:
            self._log_failure(message, f"no answer within {self._timeout:g} s")
            await ended.wait()  # a thread cannot be cancelled; it keeps its place, so that such threads do not pile up
            return Decision.UNKNOWN
        if answer.cancelled():
            self._log_failure(message, "it was cancelled")
        elif (error := answer.exception()) is not None:
            self._log_failure(message, repr(error), error)
        elif isinstance(decision := answer.result(), Decision):
            return decision
        else:
            self._log_failure(message, f"it returned {decision!r}: expected a geminga.Decision")
        return Decision.UNKNOWN

    def _start(self, message: HalfMessage) -> Future[object]:
        answer: Future[object] = Future()
        answer.set_running_or_notify_cancel()

        async def on_loop() -> object:
            result = self.check(message)
            return await result if inspect.isawaitable(result) else result

        def in_thread() -> None:
            try:
                answer.set_result(self.check(message))
            except BaseException as error:
                answer.set_exception(error)

        try:
            if self.loop is not None:
                return asyncio.run_coroutine_threadsafe(on_loop(), self.loop)
            # A daemon, so that a check that hangs does not keep the process from exiting.
            threading.Thread(target=in_thread, name="geminga-check", daemon=True).start()
        except RuntimeError as error:  # the loop is closed, or no thread can start
            answer.set_exception(error)
        return answer

    def _log_failure(self, message: HalfMessage, why: str, error: BaseException | None = None) -> None:
        facts = message.id, self._calls.topic, printable(why)
        log.warning("a check failed, and counts as unknown: %s of %s: %s", *facts, exc_info=error)
