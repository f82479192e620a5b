"""The one thread on which all streams of the process live, and what happens to it at a fork and at exit.

The application's threads and loops only touch queues under locks. So a handler that blocks stops no heartbeat.

grpc.aio does not survive a fork while it has a channel: the child inherits a poller without its thread, and hangs.
So every channel is closed before a fork, which shuts gRPC down, and streams resume afterwards as after any break.
"""

import asyncio
import atexit
import contextlib
import gc
import logging
import os
import selectors
import sys
import threading
import time
import weakref
from collections.abc import Callable, Coroutine
from typing import Any, Protocol

from ._errors import Closed, Forked, Unsupported
from ._exit import Unconfirmed, wait_or_report
from ._grpc_threads import has_ended, poller_lives
from ._pending import THREAD_NAME, Outcome, Pending, interrupts_a_lock, refuse_deadlock

log = logging.getLogger("geminga")

_DRAIN_MAX = 0.5  # for answers in flight before a fork
_PAUSE_MAX = 5.0  # more than the time to connect, for which an abandoned dial keeps gRPC alive
_RESUME_AFTER = 0.02  # a pool forks many times in a row
_CALM = 0.25  # a process that forks without end gives its streams this long each second


class Network(Protocol):
    """Has objects of gRPC."""

    def is_busy(self) -> bool: ...

    async def interrupt(self) -> None: ...


class Heir(Protocol):
    """Has state that a forked child must not go on with."""

    def on_fork(self) -> None: ...


class Sender(Protocol):
    """Has sends or settles that an exit must wait for."""

    def on_exit(self) -> list[Unconfirmed]: ...


def refuse_green_threads() -> None:
    """As a greenlet, gRPC's poller blocks the whole process in native code; a patched `poll` ends the SDK's loop."""
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if gevent is not None and any(map(gevent.is_module_patched, ("threading", "select"))):
        library = "gevent"
    elif eventlet is not None and any(map(eventlet.is_monkey_patched, ("thread", "select"))):
        library = "eventlet"
    else:
        return
    raise Unsupported(
        f"{library} has monkey-patched threading or select, and the SDK needs the real ones: "
        "use thread or process workers (gunicorn -k gthread, celery --pool threads), or the REST API"
    )


class Job[T](Outcome, Pending[T]):
    """A coroutine on the thread."""

    __slots__ = ("value", "task")
    value: T
    task: asyncio.Task[T]

    def _outcome(self) -> Outcome:
        return self

    def _value(self) -> T:
        return self.value


class Runtime:
    def __init__(self) -> None:
        self.heirs: weakref.WeakSet[Heir] = weakref.WeakSet()
        self.senders: weakref.WeakSet[Sender] = weakref.WeakSet()
        self._inherited: list[object] = []
        self._unusable = False
        self._begin()

    def _begin(self) -> None:
        self._lock = threading.RLock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._jobs: set[Job[Any]] = set()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._reopening: asyncio.TimerHandle | None = None
        self._resumed_at = self._calm_at = 0.0
        self._stopped = self._grpc_lives = self._exited = self._used_grpc = self._drained = False
        self.networks: set[Network] = set()
        self.unpaused = asyncio.Event()
        """Clear while gRPC must be left alone."""
        self.unpaused.set()

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        return self._loop or self._first_use()

    def _first_use(self) -> asyncio.AbstractEventLoop:
        if self._unusable:
            raise Forked(
                "gRPC was in use when this process was forked, and would hang here: "
                "close other gRPC channels before the fork, or start processes by spawn or forkserver"
            )
        refuse_green_threads()
        with self._lock:
            if self._loop is None:
                # Not epoll: a child shares that with its parent, and would unregister the parent's sockets.
                self._loop = asyncio.SelectorEventLoop(getattr(selectors, "PollSelector", selectors.SelectSelector)())
                self._start()
            return self._loop

    def _start(self) -> None:
        self._thread = threading.Thread(target=self.loop.run_forever, name=THREAD_NAME, daemon=True)
        self._thread.start()

    def on_dialled(self, network: Network) -> None:
        self.networks.add(network)
        self._used_grpc = True

    def soon(self, callback: Callable[[], object]) -> None:
        """From any thread."""
        loop = self.loop
        if self._exited:
            self._revive()
        loop.call_soon_threadsafe(callback)

    def log(self, level: int, words: str, *facts: object) -> None:
        """For code under a lock: a handler may publish."""
        if log.isEnabledFor(level):
            self.soon(lambda: log.log(level, words, *facts))

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """On the thread; a loop alone does not keep its tasks."""
        task = self.loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def submit[T](self, work: Coroutine[Any, Any, T]) -> Job[T]:
        """From any thread."""
        job: Job[T] = Job()

        def start() -> None:
            job.task = self.spawn(work)
            job.task.add_done_callback(end)

        def end(task: asyncio.Task[T]) -> None:
            self._jobs.discard(job)
            error = Closed("it was given up") if task.cancelled() else task.exception()
            if error is None:
                job.value = task.result()
            job.finish(error)

        self._jobs.add(job)
        try:
            self.soon(start)
        except Forked, Unsupported:
            self._jobs.discard(job)
            work.close()
            raise
        return job

    async def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """From any loop; cancellation reaches the work."""
        job = self.submit(work)
        try:
            return await job
        finally:
            self.abandon(job)

    def block[T](self, work: Coroutine[Any, Any, T]) -> T:
        """From any other thread; Ctrl-C reaches the work."""
        try:
            refuse_deadlock()
        except RuntimeError:
            work.close()
            raise
        job = self.submit(work)
        try:
            return job.result()
        finally:
            self.abandon(job)

    def block_closing(self, closing: Coroutine[Any, Any, None]) -> None:
        """A signal handler that must not wait only begins it."""
        if interrupts_a_lock():
            self.submit(closing)
        else:
            self.block(closing)

    def abandon[T](self, job: Job[T]) -> None:
        if not job.finished:
            self.soon(lambda: job.task.cancel())

    def _stop(self, drain: float) -> None:
        """Closes every channel and ends the thread. The loop keeps its tasks and timers."""
        thread, loop = self._thread, self._loop
        if thread is None or loop is None or thread is threading.current_thread() or self._stopped:
            return
        self._stopped = True
        loop.call_soon_threadsafe(lambda: self.spawn(self._leave_grpc(drain)))
        thread.join(_PAUSE_MAX)

    async def _leave_grpc(self, drain: float) -> None:
        try:
            self.unpaused.clear()
            if self._reopening is not None:
                self._reopening.cancel()
            until = time.monotonic() + drain
            while time.monotonic() < until and any(network.is_busy() for network in self.networks):
                await asyncio.sleep(0.001)
            for network in list(self.networks):
                await network.interrupt()
            # gRPC shuts down when the last of its objects is freed, and some of them stand in cycles.
            for turn in range(1, 40 if self._used_grpc else 0):
                if not poller_lives():
                    break
                await asyncio.sleep(0.001)
                if turn in (3, 6, 20):
                    gc.collect(1 if turn == 3 else 2)
        finally:
            with _deciding:
                if self._stopped:
                    self._thread = None
                    self.loop.stop()
                else:  # it took too long, and the fork went ahead
                    self.unpaused.set()

    def _resume(self) -> None:
        with _deciding:
            was_stopped, self._stopped = self._stopped, False
            ended = self._thread is None
        if was_stopped and ended:
            while self.loop.is_running():  # its last turn
                time.sleep(0.001)
            self._reopening = self.loop.call_later(_RESUME_AFTER, self.unpaused.set)
            self._resumed_at = time.monotonic()
            self._start()

    def before_fork(self) -> None:
        self._lock.acquire()
        if self._loop is not None:
            now = time.monotonic()
            if now - self._resumed_at >= _CALM:
                self._calm_at = now
            elif now - self._calm_at > 1:
                time.sleep(_CALM)
                self._calm_at = time.monotonic()
            self._stop(_DRAIN_MAX)
        # If gRPC outlived the last wait, other code is using it, so later forks wait only briefly.
        timeout = _DRAIN_MAX if self._grpc_lives else _PAUSE_MAX
        self._grpc_lives = not has_ended(timeout if self._used_grpc else 0)
        self._used_grpc = False

    def after_fork_in_parent(self) -> None:
        try:
            self._resume()
        finally:
            self._lock.release()

    def after_fork_in_child(self) -> None:
        global _deciding
        _deciding = threading.Lock()
        self._unusable |= self._grpc_lives
        if self._loop is not None:
            # Kept, so that the parent's coroutines are never wound up here.
            self._loop.set_exception_handler(lambda _loop, _context: None)
            self._inherited += [self._loop, self._tasks, self.networks]
        jobs = self._jobs
        self._begin()
        for job in jobs:
            job.finish(Forked("the answer goes to the parent process"))
        for heir in list(self.heirs):
            heir.on_fork()

    @property
    def caller_must_wait(self) -> bool:
        """Whether the wait at exit is over, so that an exit handler that runs after it has to wait for itself."""
        return self._drained and threading.current_thread() is not self._thread

    def _drain(self) -> None:
        if self._loop is not None and not self._drained:
            wait_or_report(one for sender in list(self.senders) for one in sender.on_exit())
        self._drained = True

    def at_thread_shutdown(self) -> None:
        """A child of multiprocessing ends by `os._exit`, without exit handlers."""
        multiprocessing = sys.modules.get("multiprocessing")
        if multiprocessing is not None and multiprocessing.parent_process() is not None:
            current = threading.current_thread()
            if all(thread.daemon or thread is current for thread in threading.enumerate()):
                self._drain()
            else:  # they may go on sending and consuming
                threading.Thread(target=self._drain_behind_other_threads).start()

    def _drain_behind_other_threads(self) -> None:
        ours = (threading.current_thread(), threading.main_thread())
        while others := [thread for thread in threading.enumerate() if not thread.daemon and thread not in ours]:
            others[0].join()
        self._drain()

    def at_exit(self) -> None:
        """Waits for what is on its way. gRPC's threads must not meet an interpreter that is being taken down."""
        self._drain()
        with self._lock:
            if self._loop is not None:
                self._loop.set_exception_handler(lambda _loop, _context: None)
                self._stop(0)
                self._exited = True

    def _revive(self) -> None:
        """An exit handler that runs after ours still uses the SDK."""
        with self._lock:
            self._exited = False
            try:
                self._resume()
            except RuntimeError:
                self._exited, self._stopped, self._thread = True, True, None
                raise Closed("the interpreter is shutting down") from None

    def when_dropped(self, owner: object, action: Callable[[], object]) -> None:
        """Runs the action on the thread once the owner is garbage."""

        def dropped() -> None:
            if self._loop is not None:  # takes no lock: it may run anywhere
                self._loop.call_soon_threadsafe(action)

        weakref.finalize(owner, dropped).atexit = False


_deciding = threading.Lock()  # whether the thread ends for a fork, or that has gone ahead without waiting for it
runtime = Runtime()
atexit.register(runtime.at_exit)
with contextlib.suppress(AttributeError, RuntimeError):  # private, as concurrent.futures uses it; refused during exit
    threading._register_atexit(runtime.at_thread_shutdown)  # type: ignore[attr-defined]
if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=runtime.before_fork,
        after_in_parent=runtime.after_fork_in_parent,
        after_in_child=runtime.after_fork_in_child,
    )
