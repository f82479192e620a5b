"""Hands out suspects: messages that were held when a consumer was lost.

The server learns of each one before the application gets it, so that a crash counts only for started messages. A
suspect that was in work during a crash is also isolated: it waits until the process has settled its other messages,
and no consumer of the process hands out another until it is settled. Both waits end after the time that the server
names, because the application may be collecting a batch.
"""

import threading
import weakref
from time import monotonic
from typing import Protocol

from ._holds import Hold
from ._pending import Outcome
from ._runtime import runtime

# Longer isolations apply only to consumers with a longer processing time. They would stall one that collects batches.
_ISOLATION_MAX = 300.0
_REPORT_TIMEOUT = 5.0  # the application then gets the suspect without the server's answer
_CHECK_REPORT, CHECK_TURN = 0.002, 0.02  # waits are rare, so other messages pay for no wake-up


class Holder(Protocol):
    """The stream of a segment."""

    def holds(self, hold: Hold) -> bool: ...

    def has_work(self) -> bool: ...

    def report(self, hold: Hold, is_isolated: bool) -> Outcome: ...


class Suspect:
    __slots__ = ("isolation", "report", "report_by")

    def __init__(self, isolation: float, processing_time_max: float) -> None:
        self.isolation = isolation if isolation <= _ISOLATION_MAX or processing_time_max > _ISOLATION_MAX else 0.0
        self.report: Outcome | None = None
        self.report_by = 0.0


class Isolation:
    """Shared by all clients of the process, because a crash ends them all."""

    def __init__(self) -> None:
        self.on_fork()
        runtime.heirs.add(self)

    def on_fork(self) -> None:
        self._lock = threading.Lock()
        self._lines: weakref.WeakSet[Holder] = weakref.WeakSet()
        self.turn: tuple[Holder, Hold, Suspect] | None = None
        """The isolated suspect."""
        self.handled: set[Hold] = set()
        """The messages whose handlers run, even if they are settled or revoked by now."""
        self._until = 0.0
        # An isolation of this length has timed out. For as long again, no shorter or equal one waits for other work.
        self._waived = self._waived_until = 0.0

    def add(self, line: Holder) -> None:
        with self._lock:
            self._lines.add(line)

    def is_taken(self) -> bool:
        """Whether a suspect is isolated now."""
        if self.turn is None:
            return False
        with self._lock:
            return self._isolated(monotonic()) is not None

    def wait_for(self, line: Holder, hold: Hold) -> Outcome | None:
        """None if the application may get the message now; else the event after which to ask again.

        Under the line's lock. Callers may skip it for a message that is no suspect, if they set `in_work` first and
        then find no `turn`.
        """
        with self._lock:
            hold.in_work = False
            pause = self._pause(line, hold, monotonic())
            hold.in_work = not pause
        if not pause:
            return None
        later = Outcome()
        runtime.soon(lambda: runtime.loop.call_later(pause, later.finish))
        return later

    def _pause(self, line: Holder, hold: Hold, now: float) -> float:
        suspect, isolated = hold.suspect, self._isolated(now)
        if isolated is not None and isolated is not suspect:
            return CHECK_TURN
        if suspect is None:
            return 0
        if suspect.report is None:
            is_waived = suspect.isolation <= self._waived and now < self._waived_until
            if isolated is None and suspect.isolation and not (is_waived and self._has_work()):
                self.turn, self._until, isolated = (line, hold, suspect), now + suspect.isolation, suspect
            if isolated is not None:
                if self._has_work():
                    return CHECK_TURN
                self._until = now + _REPORT_TIMEOUT + suspect.isolation
            suspect.report, suspect.report_by = line.report(hold, isolated is not None), now + _REPORT_TIMEOUT
        if not suspect.report.finished and now < suspect.report_by:
            return _CHECK_REPORT
        if isolated is not None:
            self._until = now + suspect.isolation
        return 0

    def _isolated(self, now: float) -> Suspect | None:
        """A turn lasts until the settle is answered: only then does the server know that a later crash is not its."""
        if self.turn is not None:
            line, hold, suspect = self.turn
            if line.holds(hold):
                if now < self._until:
                    return suspect
                self._waived, self._waived_until = suspect.isolation, now + suspect.isolation
            self.turn = None
        return None

    def _has_work(self) -> bool:
        return bool(self.handled) or any(line.has_work() for line in self._lines)


isolation = Isolation()
