"""Whether gRPC has shut down. It has no API for that, so this checks its threads."""

import contextlib
import os
import threading
import time

_TASKS = "/proc/self/task"
_NAMES = ("grpc_", "event_engine", "lifeguard", "timer_manager", "default-executo", "resolver-execut")
_END_UNSEEN = 0.1  # where threads cannot be listed


def poller_lives() -> bool:
    """The thread of grpc.aio, which ends with its last channel."""
    return any(thread.name.endswith("(_poll_wrapper)") for thread in threading.enumerate())


def _core_lives() -> bool:
    with contextlib.suppress(OSError):
        for task in os.listdir(_TASKS):
            with contextlib.suppress(OSError), open(f"{_TASKS}/{task}/comm", errors="replace") as name:
                if name.read().startswith(_NAMES):
                    return True
    return False


def has_ended(timeout: float) -> bool:
    """The core shuts down in the background, under a lock that a child forked meanwhile would wait for in vain."""
    if poller_lives():
        return False
    if timeout and not os.path.isdir(_TASKS):
        time.sleep(_END_UNSEEN)
    deadline = time.monotonic() + timeout
    while _core_lives():
        if time.monotonic() >= deadline:
            return False
        time.sleep(0.001)
    return True
