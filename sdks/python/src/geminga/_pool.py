"""The handler pool behind `Consumer.run`: which message may be handled next, and the tasks or threads that do it."""

import asyncio
import inspect
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Generator, Iterator
from contextlib import nullcontext, suppress
from time import monotonic
from types import CoroutineType, coroutine
from typing import Any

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
from ._pending import Outcome, locking
from ._settles import ACCEPT
from ._suspects import isolation
from ._watchdog import Call, Watchdog
from ._work_line import WorkLine
from .reasons import DeadlineExceeded

_PARKED_PER_WORKER = 64  # may wait for their key: this far the pool looks ahead for keys that are free
_CONCURRENCY_DEFAULT = 16
_UNWIND = 2.0  # for cancelled handlers to run their `finally` blocks
_NO_SPAN = nullcontext()


class NotAsync(TypeError):
    def __init__(self) -> None:
        super().__init__("the handler must be `async def`; geminga.sync runs plain functions")


def _awaitable(handling: Awaitable[object]) -> Awaitable[object]:
    if not inspect.isawaitable(handling):
        raise NotAsync
    return handling


@coroutine
def _pass_turn() -> Generator[None]:
    """As `asyncio.sleep(0)`, with one frame instead of two."""
    yield


def _line_of(message: Held) -> ConsumeLine:
    line = message._origin.settler
    assert isinstance(line, ConsumeLine)
    return line


def _lane_of(message: Held) -> Lane | None:
    order = _line_of(message).order
    if order.by_key:
        return message.key
    return message.segment if order.is_promised else None


class _Cancellation:
    """Cancels the overdue call of a task, which then goes on with other messages."""

    def __init__(self, loop: asyncio.AbstractEventLoop, task: asyncio.Task[None], call: Call) -> None:
        self._loop, self._task, self._call, self.is_requested = loop, task, call, False

    def __call__(self, job: object, reason: str) -> None:
        """From any thread."""
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._cancel, job, reason)

    def _cancel(self, job: object, reason: str) -> None:
        if self._call.job is job:
            self.is_requested = self._task.cancel(reason)

    def undo(self) -> None:
        """Otherwise `asyncio.timeout` and task groups would believe that the next handler is being cancelled."""
        self._task.uncancel()
        self.is_requested = False


class Pool[H: Held]:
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
        inbox.choose_source("pool" if batches is None else "batch_pool")
        if batches is None:
            inbox.add_waiter(self._idle)
        if concurrency != _CONCURRENCY_DEFAULT:  # a program that has chosen nothing gets no warning
            inbox.check_concurrency(concurrency)
        self._watchdog = Watchdog(inbox, concurrency, self._stop_timeout, self._fail)

    def _steps(self) -> Generator[H | list[H] | Wait]:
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
                # One that has not begun was revoked while it was parked, and comes again.
                if begun and not (lane is None and self._watchdog.passes_over(message)):
                    isolation.handled.add(hold)
                    try:
                        yield message
                    finally:
                        isolation.handled.discard(hold)
                        if lane is None:
                            self._watchdog.on_handled(message)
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

    def _finish(self, call: Call, job: H | list[H], error: BaseException | None) -> None:
        """The result of an overdue handler is ignored: its attempt has failed already."""
        if (processes := self._inbox.processes) is not None:
            is_overdue = (job[0] if isinstance(job, list) else job).is_overdue
            failure = DeadlineExceeded.reason if is_overdue else None if error is None else "handler"
            processes.time(monotonic() - call.started_at, failure)
        if not isinstance(job, list):
            hold = job._hold
            assert hold is not None
            if error is not None:
                if not hold.is_overdue:
                    job._leave_block(error, with_traceback=True)
            elif hold.request is None and not hold.is_overdue:
                job._settle(ACCEPT)
        elif not job[0].is_overdue:
            self._inbox.settle_batch(job, error)
            if isinstance(error, Exception):
                failures.tell(f"a batch of {len(job)} from {job[0]!r}", job[0].attempt, error, with_traceback=True)
        if error is not None and not isinstance(error, Exception | asyncio.CancelledError):  # such as sys.exit()
            self._fail(error)

    @locking
    def _end(self, late: int) -> None:
        with self._inbox.lock:
            self._watchdog.give_up()
        if self._error is not None:
            raise self._error
        if late:
            raise Indeterminate(f"{late} handlers did not finish within the stop_timeout of {self._stop_timeout:g} s")

    async def run_tasks(self, handler: Callable[[Any], Awaitable[object]]) -> None:
        cancelling, loop, calls = False, asyncio.get_running_loop(), self._watchdog.calls

        async def work(call: Call) -> None:
            task = asyncio.current_task()
            assert task is not None
            call.cancel = cancellation = _Cancellation(loop, task, call)
            for step in self._steps():
                if isinstance(step, Wait):
                    await step.event.wait(step.timeout)
                    continue
                try:
                    call.begin(step)
                    try:
                        span = self._spans and self._spans.around(step)
                        if span:
                            with span:
                                await _awaitable(handler(step))
                        else:
                            handling = handler(step)
                            await (handling if type(handling) is CoroutineType else _awaitable(handling))
                    finally:
                        if not loop.is_closed():  # else the garbage collector ends the task, maybe under the lock
                            self._watchdog.end(call)
                            if cancellation.is_requested:
                                cancellation.undo()
                except NotAsync as error:
                    self._fail(TypeError(*error.args))
                    return
                except asyncio.CancelledError as error:
                    await asyncio.sleep(0)  # where all tasks are cancelled, the run must notice that first
                    if cancelling:
                        raise  # unsettled: closing gives the message back uncounted
                    self._finish(call, step, error)
                except BaseException as error:
                    self._finish(call, step, error)
                else:
                    self._finish(call, step, None)
                await _pass_turn()  # a handler that never waits must not starve the loop

        self._watchdog.start()
        workers = {asyncio.create_task(work(call)): call for call in calls}
        for worker in workers:
            worker.add_done_callback(lambda _: self._inbox.stop())
        try:
            await self._inbox.stopped.wait()
            self._stop()
            late = {worker for worker, call in workers.items() if not call.is_hung}
            if late:
                _, late = await asyncio.wait(late, timeout=self._stop_timeout)
        finally:
            cancelling = True
            self._stop()
            self._watchdog.stop()
            if running := [worker for worker, call in workers.items() if worker.cancel() and not call.is_hung]:
                await asyncio.wait(running, timeout=_UNWIND)
        self._end(len(late))

    def run_threads(self, handler: Callable[[Any], object]) -> None:
        def work(call: Call) -> None:
            try:
                for step in self._steps():
                    if isinstance(step, Wait):
                        step.event.block(step.timeout)
                        continue
                    try:
                        call.begin(step)
                        try:
                            with (self._spans and self._spans.around(step)) or _NO_SPAN:
                                handling = handler(step)
                        finally:
                            self._watchdog.end(call)
                        if inspect.iscoroutine(handling):
                            handling.close()
                            self._fail(TypeError("geminga.sync cannot run an `async def` handler: use geminga.Client"))
                            return
                    except BaseException as error:
                        self._finish(call, step, error)
                    else:
                        self._finish(call, step, None)
            finally:
                self._inbox.stop()

        workers: dict[threading.Thread, Call] = {}
        try:
            self._watchdog.start()
            for number, call in enumerate(self._watchdog.calls):
                # A daemon, so that a handler that hangs does not keep the process from exiting.
                worker = threading.Thread(target=work, args=[call], name=f"geminga-handler-{number}", daemon=True)
                worker.start()
                workers[worker] = call
            self._inbox.stopped.block()
        finally:  # also for Ctrl-C; a second one ends this wait
            self._stop()
            deadline = monotonic() + self._stop_timeout
            try:
                for worker, call in workers.items():
                    worker.join(0 if call.is_hung else max(deadline - monotonic(), 0))
            finally:
                self._watchdog.stop()
        self._end(sum(worker.is_alive() for worker in workers))
