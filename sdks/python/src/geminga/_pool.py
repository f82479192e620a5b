"""The handler pool behind `Consumer.run`: which message may be handled next, and the tasks or threads that do it."""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Generator, Iterator
from contextlib import nullcontext
from time import monotonic
from typing import Any, Generic, TypeVar

from . import _trace
from ._consume_line import ConsumeLine
from ._demand import Waiter
from ._errors import GemingaError, Indeterminate
from ._failures import failures
from ._gathering import BatchLimits, Wait, batch
from ._inbox import Ended, Inbox
from ._jobs import Job, Lane
from ._message import Held
from ._names import LONGEST, positive, seconds
from ._pending import Outcome
from ._suspects import isolation
from ._work_line import WorkLine

H = TypeVar("H", bound=Held)

_PARKED_PER_WORKER = 64  # may wait for their key: this far the pool looks ahead for keys that are free
_UNWIND = 2.0  # for cancelled handlers to run their `finally` blocks
_NO_SPAN = nullcontext()


def _line_of(message: Held) -> ConsumeLine:
    line = message._origin.settler
    assert isinstance(line, ConsumeLine)
    return line


def _lane_of(message: Held) -> Lane | None:
    order = _line_of(message).order
    if order.by_key:
        return message.key
    return message.segment if order.is_promised else None


class Pool(Generic[H]):
    """The state that the workers of one run share. The run ends when the inbox is stopped."""

    def __init__(
        self, inbox: Inbox, kind: type[H], concurrency: int, stop_timeout: float, batches: BatchLimits | None = None
    ) -> None:
        self._inbox, self._kind, self._concurrency = inbox, kind, positive("concurrency", concurrency)
        self._batches, self._spans, self._idle = batches, _trace.spans(), Waiter(concurrency)
        self._stop_timeout = seconds("stop_timeout", stop_timeout)
        self._lock = threading.Lock()
        self._busy: dict[Lane, deque[H]] = {}  # the lanes that a worker has, with the messages parked behind it
        self._parked = 0
        self._space = Outcome()  # a message is parked no more
        self._error: BaseException | None = None
        inbox.reserve_for_pool()
        if batches is None:
            inbox.choose_source("pool")
            inbox.add_waiter(self._idle)

    def _steps(self) -> Generator[H | list[H] | Wait, None, None]:
        """The life of one worker: messages to handle, and events to wait for."""
        try:
            if self._batches is not None:
                yield from self._batch_steps(self._batches)
            elif self._inbox.worker is not None:
                yield from self._job_steps(self._inbox.worker)
            else:
                yield from self._prefetch_steps()
        except Ended:
            pass
        except GemingaError as error:
            self._fail(error)

    def _batch_steps(self, limits: BatchLimits) -> Iterator[list[H] | Wait]:
        while True:
            messages = yield from batch(self._inbox, self._kind, limits, None)
            hold = messages[0]._hold
            assert hold is not None
            isolation.handled.add(hold)
            try:
                yield messages
            finally:
                isolation.handled.discard(hold)

    def _job_steps(self, worker: WorkLine) -> Iterator[H | Wait]:
        while True:
            if isinstance(taken := self._inbox.take(self._kind, self._idle), Outcome):
                yield Wait(taken)
                continue
            job = taken._hold
            assert isinstance(job, Job)
            isolation.handled.add(job)
            try:
                yield taken
            finally:
                isolation.handled.discard(job)
            worker.finish(job, self._idle)

    def _prefetch_steps(self) -> Iterator[H | Wait]:
        while True:
            if isinstance(taken := self._take(), Outcome):
                yield Wait(taken)
                continue
            lane = _lane_of(taken)
            message: H | None = taken
            while message is not None and not self._inbox.stopped.finished:
                hold = message._hold
                assert hold is not None
                while isinstance(begun := _line_of(message).begin(hold), Outcome):
                    yield Wait(begun)
                    if self._inbox.stopped.finished:
                        return
                if begun:  # else it was revoked while it was parked, and comes again
                    isolation.handled.add(hold)
                    try:
                        yield message
                    finally:
                        isolation.handled.discard(hold)
                    # The server revokes the later messages of the key before it answers a release.
                    while lane is not None and (request := hold.request) is not None and not request.finished:
                        if request.ask.verb not in ("release", "give_back"):
                            break
                        yield Wait(request)
                message = None if lane is None else self._next_in(lane)

    def _take(self) -> H | Outcome:
        """A message whose lane is free, and is the caller's from now on."""
        with self._lock:
            while self._parked < self._concurrency * _PARKED_PER_WORKER or self._inbox.stopped.finished:
                taken = self._inbox.take(self._kind, None, self._busy, LONGEST)
                if isinstance(taken, Outcome) or (lane := _lane_of(taken)) is None:
                    return taken
                if lane not in self._busy:
                    self._busy[lane] = deque()
                    return taken
                self._busy[lane].append(taken)
                self._parked += 1
            if self._space.finished:
                self._space = Outcome()
            return self._space

    def _next_in(self, lane: Lane) -> H | None:
        """Without a parked message the lane is free."""
        with self._lock:
            if not self._busy[lane]:
                del self._busy[lane]
                return None
            self._parked -= 1
            self._space.finish()
            return self._busy[lane].popleft()

    def _fail(self, error: BaseException) -> None:
        self._error = self._error or error
        self._inbox.stop()

    def _stop(self) -> None:
        self._inbox.stop()
        with self._lock:
            self._space.finish()

    def _finish(self, job: H | list[H], error: BaseException | None) -> None:
        if isinstance(job, list):
            self._inbox.settle_batch(job, error)
            if isinstance(error, Exception):
                failures.tell(f"a batch of {len(job)} from {job[0]!r}", job[0].attempt, error, with_traceback=True)
        else:
            job._leave_block(error, with_traceback=True)
        if error is not None and not isinstance(error, Exception | asyncio.CancelledError):  # such as sys.exit()
            self._fail(error)

    def _end(self, late: int) -> None:
        if self._error is not None:
            raise self._error
        if late:
            raise Indeterminate(f"{late} handlers did not finish within the stop_timeout of {self._stop_timeout:g} s")

    async def run_tasks(self, handler: Callable[[Any], Awaitable[object]]) -> None:
        cancelling = False

        async def work() -> None:
            for step in self._steps():
                if isinstance(step, Wait):
                    await step.event.wait(step.timeout)
                    continue
                try:
                    with (self._spans and self._spans.around(step)) or _NO_SPAN:
                        if not inspect.isawaitable(handling := handler(step)):
                            self._fail(TypeError("the handler must be `async def`; geminga.sync runs plain functions"))
                            return
                        await handling
                except asyncio.CancelledError as error:
                    await asyncio.sleep(0)  # where all tasks are cancelled, the run must notice that first
                    if cancelling:
                        raise  # unsettled: closing gives the message back uncounted
                    self._finish(step, error)
                except BaseException as error:
                    self._finish(step, error)
                else:
                    self._finish(step, None)
                await asyncio.sleep(0)  # a handler that never waits must not starve the loop

        workers = [asyncio.create_task(work()) for _ in range(self._concurrency)]
        for worker in workers:
            worker.add_done_callback(lambda _: self._inbox.stop())
        try:
            await self._inbox.stopped.wait()
            self._stop()
            _, late = await asyncio.wait(workers, timeout=self._stop_timeout)
        finally:
            cancelling = True
            self._stop()
            if running := [worker for worker in workers if worker.cancel()]:
                await asyncio.wait(running, timeout=_UNWIND)
        self._end(len(late))

    def run_threads(self, handler: Callable[[Any], object]) -> None:
        def work() -> None:
            try:
                for step in self._steps():
                    if isinstance(step, Wait):
                        step.event.block(step.timeout)
                        continue
                    try:
                        with (self._spans and self._spans.around(step)) or _NO_SPAN:
                            handling = handler(step)
                        if inspect.iscoroutine(handling):
                            handling.close()
                            self._fail(TypeError("geminga.sync cannot run an `async def` handler: use geminga.Client"))
                            return
                    except BaseException as error:
                        self._finish(step, error)
                    else:
                        self._finish(step, None)
            finally:
                self._inbox.stop()

        workers: list[threading.Thread] = []
        try:
            for number in range(self._concurrency):
                # A daemon, so that a handler that hangs does not keep the process from exiting.
                worker = threading.Thread(target=work, name=f"geminga-handler-{number}", daemon=True)
                worker.start()
                workers.append(worker)
            self._inbox.stopped.block()
        finally:  # also for Ctrl-C; a second one ends this wait
            self._stop()
            deadline = monotonic() + self._stop_timeout
            for worker in workers:
                worker.join(max(deadline - monotonic(), 0))
        self._end(sum(worker.is_alive() for worker in workers))
