"""The jobs of a worker between their arrival and their start (docs/clients/workers.md). No I/O.

    arrived -> waiting -> started
                  |-> parked behind a handler -> waiting
                  `-> returned: too late, revoked, or behind a job that has failed

Returning a job is always safe, so every doubt ends that way. Numbers here continue over all streams of the worker.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from heapq import heappop, heappush
from math import inf
from typing import TYPE_CHECKING

from ._holds import Hold, Holds, runs
from ._pending import Outcome

if TYPE_CHECKING:
    from ._work_line import Run

Lane = int | bytes | tuple[int, int]
"""Jobs that are handled one after the other: those of a segment, of a key (which a split may move), or of a message."""

_FAILED_MAX = 50_000


class Job(Hold):
    __slots__ = ("number", "holds", "return_at", "run", "after", "lane", "message", "is_committed")
    run: Run
    """Deleted at the start, so that a message does not keep its batch in memory."""

    def __init__(self, offset: int, handle: bytes, number: int, holds: Holds, return_at: float) -> None:
        Hold.__init__(self, offset, handle, 0, inf)
        self.number = number
        self.holds = holds
        self.return_at = return_at
        self.after = 0
        self.lane: Lane | None = None
        self.message: tuple[int, int] | None = None
        """In a pool's handler without a lane: its segment and offset."""
        self.is_committed = False


class Jobs:
    def __init__(self) -> None:
        self.is_serial = False
        """A job waits for the handler of the one that it follows."""
        self.base = self.last = 0
        """The last number of the earlier streams, and of all."""
        self.waiting: dict[int, Job] = {}
        """All that are neither started nor returned, in order."""
        self.return_at = inf
        self.started: list[int] = []
        self.returned: list[int] = []
        self._arrived: deque[int] = deque()
        self._freed: list[int] = []  # a heap of those that were parked
        self._followers: dict[int, list[int]] = {}  # of each job that is parked or in a handler
        self._busy: dict[Lane, list[int]] = {}  # the lanes in a handler, with jobs that the server believes to be free
        self._failed: set[int] = set()
        self._forgotten = 0  # up to this number, any job may have failed
        self._stale: dict[Lane, int] = {}  # the last number that would overtake a failed job of the lane
        self._releases: dict[Lane, Outcome] = {}  # until the answer, the server may send more such jobs

    def add(self, jobs: Sequence[Job]) -> None:
        numbers = range(jobs[0].number, jobs[-1].number + 1)
        self.waiting.update(zip(numbers, jobs, strict=True))
        self._arrived.extend(numbers)
        self.last, self.return_at = numbers[-1], min(self.return_at, jobs[0].return_at)
        if self._stale:
            first = next(iter(self.waiting))
            self._releases = {lane: answer for lane, answer in self._releases.items() if not answer.finished}
            self._stale = {lane: last for lane, last in self._stale.items() if last >= first}
            self._stale.update(dict.fromkeys(self._releases, self.last))

    def next(self, now: float) -> Job | None:
        """The first job that may start. Pass it to `start`, `put_back` or `drop`."""
        while self._freed or self._arrived:
            job = self.waiting.get(heappop(self._freed) if self._freed else self._arrived.popleft())
            if job is None:
                continue
            after = job.after
            if job.lost or now >= job.return_at or now >= job.expires_at:
                self.drop(job)
            elif not after:
                return job
            elif after in self._failed or after <= self._forgotten:
                self.drop(job)
            elif after in self._followers:
                self._park(job, self._followers[after])
            else:
                return job
        return None

    def put_back(self, job: Job) -> None:
        heappush(self._freed, job.number)

    def start(self, job: Job, lane: Lane | None, now: float) -> bool:
        """False if its lane does not allow that."""
        if lane is not None:
            if self._stale and job.number <= self._stale.get(lane, 0):
                self.drop(job)
                return False
            if self.is_serial:
                # A handler may go on after its job was accepted or revoked.
                if lane in self._busy:
                    self._park(job, self._busy[lane])
                    return False
                self._busy[lane] = []
            job.lane = lane
        if self.is_serial:
            self._followers.setdefault(job.number, [])
        del self.waiting[job.number]
        self.started.append(job.number)
        job.keep_until = now
        return True

    def _park(self, job: Job, behind: list[int]) -> None:
        behind[:] = [number for number in behind if number in self.waiting] if behind else ()
        behind.append(job.number)
        self._followers.setdefault(job.number, [])

    def claim(self, job: Job, message: tuple[int, int]) -> bool:
        """For a pool's job without a lane. False if a handler still has its message: it waits for that `finish`."""
        if message in self._busy:
            self._busy[message] = [*(number for number in self._busy[message] if number in self.waiting), job.number]
            return False
        self._busy[message] = []
        job.message = message
        return True

    @property
    def blocked(self) -> int:
        """The waiting jobs that use the credit of a handler, which stays idle."""
        return sum(number in self.waiting for parked in self._busy.values() for number in parked)

    def finish(self, job: Job) -> bool:
        """Its handler has returned. True if there may be a job for more than that handler."""
        for number in self._followers.pop(job.number, ()) if self._followers else ():
            heappush(self._freed, number)
        if (lane := job.message or job.lane) is not None:
            for number in self._busy.pop(lane, ()):
                heappush(self._freed, number)
        return len(self._freed) > 1

    def fail(self, job: Job, answer: Outcome | None = None) -> None:
        """The job comes again, so the later ones of its lane that are here, or arrive before `answer`, are returned."""
        if len(self._failed) >= _FAILED_MAX:
            self._forgotten, self._failed = max(self._forgotten, *self._failed), set()
        self._failed.add(job.number)
        if job.lane is not None:
            self._stale[job.lane] = self.last
            if answer is not None:
                self._releases[job.lane] = answer

    def drop(self, job: Job) -> None:
        """Returns a waiting job, and those that are parked behind it."""
        numbers = [job.number]
        while numbers:
            if (one := self.waiting.pop(numbers.pop(), None)) is not None:
                if not one.lost:
                    self.returned.append(one.number)
                    one.holds.lose([one])
                self.fail(one)
                numbers += self._followers.pop(one.number, ())

    def return_late(self, now: float) -> None:
        if now >= self.return_at:
            for job in [job for job in self.waiting.values() if now >= job.return_at]:
                self.drop(job)
            while self._arrived and self._arrived[0] not in self.waiting:
                self._arrived.popleft()
            self.return_at = next((job.return_at for job in self.waiting.values()), inf)

    def report(self) -> tuple[list[list[int]], list[list[int]]]:
        """The started and the returned jobs since the last report, as ranges of the stream's numbers."""
        started, returned = (
            [[first - self.base, last - self.base] for first, last in runs(numbers)]
            for numbers in (self.started, self.returned)
        )
        self.started, self.returned = [], []
        return started, returned

    def on_broken(self) -> None:
        self.return_late(inf)
        self.base, self.started, self.returned = self.last, [], []
        self._failed.clear()
