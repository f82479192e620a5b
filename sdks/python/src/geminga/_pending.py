"""Pending results, which any thread and any event loop can wait for."""

import abc
import asyncio
import contextlib
import copy
import os
import sys
import threading
from collections.abc import Callable, Generator
from types import CodeType, FrameType
from typing import Any, Generic, TypeVar

T_co = TypeVar("T_co", covariant=True)

THREAD_NAME = "geminga-streams"

_registering = threading.Lock()


def _renew_lock() -> None:
    global _registering
    _registering = threading.Lock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_renew_lock)


_locking: set[CodeType] = set()


def locking[F: Callable[..., Any]](function: F) -> F:
    """Marks what takes a lock in the application's thread, where a signal handler may run at any point."""
    _locking.add(function.__code__)
    return function


def interrupts_a_lock(depth: int = 1) -> bool:
    """Whether such a function is halted below the caller. Whoever waits for the SDK then, waits for ever."""
    frame: FrameType | None = sys._getframe(depth).f_back
    while frame is not None and frame.f_code in _locking:  # these have made the call: no handler lies between
        frame = frame.f_back
    while frame is not None and frame.f_code not in _locking:
        frame = frame.f_back
    return frame is not None


def refuse_reentry() -> None:
    if interrupts_a_lock(2):
        raise RuntimeError("a signal handler cannot wait for the SDK that it interrupts: it may only close")


def refuse_deadlock() -> None:
    """Raises where a wait would never end. Call it before the work starts, so that a refused call has no effect."""
    if threading.current_thread().name == THREAD_NAME:
        raise RuntimeError("a log handler or token function cannot wait for the SDK that calls it: use enqueue")
    refuse_reentry()


class Outcome:
    """Happens once. It costs no future and no lock until somebody waits."""

    __slots__ = ("finished", "error", "_wakers")

    def __init__(self) -> None:
        self.finished = False
        self.error: BaseException | None = None
        self._wakers: list[Callable[[], object]] | None = None

    def finish(self, error: BaseException | None = None) -> None:
        if self.finished:
            return
        self.error = error
        self.finished = True
        # A waiter first registers and then looks at `finished`, so one of the two sees the other.
        if self._wakers:
            for wake in tuple(self._wakers):
                with contextlib.suppress(RuntimeError):  # its loop is closed
                    wake()

    def check(self) -> None:
        if self.error is not None:
            raise copy.copy(self.error)  # many may wait for one error, and each has a traceback of its own

    @locking
    def _register(self, wake: Callable[[], object]) -> list[Callable[[], object]]:
        with _registering:
            if self._wakers is None:
                self._wakers = []
            self._wakers.append(wake)
            return self._wakers

    def then(self, action: Callable[[], object]) -> None:
        """Runs the action once: now if it has happened, else in the thread that finishes it. It is no waiter."""
        actions = [action]

        def once() -> None:
            with contextlib.suppress(IndexError):  # both threads may see it happen
                actions.pop()()

        Outcome._register(self, once)
        if self.finished:
            once()

    def block(self, timeout: float | None = None) -> bool:
        """Whether it happened in time."""
        if not self.finished:
            refuse_deadlock()
            barrier = threading.Lock()
            barrier.acquire()
            wakers = self._register(barrier.release)
            try:
                if not self.finished:
                    barrier.acquire(timeout=-1 if timeout is None else min(max(timeout, 0), threading.TIMEOUT_MAX))
            finally:
                wakers.remove(barrier.release)
        return self.finished

    async def wait(self, timeout: float | None = None) -> bool:
        """Whether it happened in time."""
        if self.finished:
            return True
        loop = asyncio.get_running_loop()
        woken: asyncio.Future[None] = loop.create_future()

        def arrive() -> None:
            if not woken.done():
                woken.set_result(None)

        def wake() -> None:
            loop.call_soon_threadsafe(arrive)

        wakers = self._register(wake)
        timer = None if timeout is None else loop.call_later(timeout, arrive)
        try:
            if not self.finished:
                await woken
        finally:
            wakers.remove(wake)
            if timer is not None:
                timer.cancel()
        return self.finished


class Pending(abc.ABC, Generic[T_co]):  # noqa: UP046 - the released interface names this base and its variance
    """The answer to something that is on its way: `await` it, or call `result()`.

    The request does not depend on it. To drop it, or to cancel the wait, gives up the answer and nothing else.
    """

    __slots__ = ()

    @abc.abstractmethod
    def _outcome(self) -> Outcome: ...

    @abc.abstractmethod
    def _value(self) -> T_co: ...

    def done(self) -> bool:
        """Whether the answer is there, good or bad."""
        return self._outcome().finished

    def result(self, timeout: float | None = None) -> T_co:
        """Blocks until the answer is there and returns or raises it. Raises TimeoutError after `timeout` seconds."""
        outcome = self._outcome()
        if not outcome.finished and not outcome.block(timeout):
            raise TimeoutError("the response has not arrived yet")
        if outcome.error is not None:
            outcome.check()
        return self._value()

    def __await__(self) -> Generator[Any, None, T_co]:
        outcome = self._outcome()
        if not outcome.finished:
            yield from outcome.wait().__await__()
        if outcome.error is not None:
            outcome.check()
        return self._value()
