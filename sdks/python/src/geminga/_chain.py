"""The chain of batches of one producer on one segment. No I/O: what happened comes in, what to send comes out.

A batch keeps its sequences [lo, hi] for ever; its `prev` is what stands before it when it is sent. Everything behind a
refused batch is refused too, so nothing is sent until all of that is answered.
"""

from collections import deque
from math import inf

from ._batcher import Batch


class Chain:
    def __init__(self) -> None:
        self._batches: deque[Batch] = deque()  # not stored, in order
        self._unsent: deque[Batch] = deque()  # those of them that go next
        self._flying: set[int] = set()  # the `hi` of each that awaits its answer, also if its time is over
        self._prev = 0
        self._last = 0  # never used again: a batch that was given up may still be on its way to the log
        self._refused = False

    def __bool__(self) -> bool:
        return bool(self._batches)

    @property
    def idle(self) -> bool:
        return not self._flying

    @property
    def wants_more(self) -> bool:
        return not self._unsent and not self._refused

    def push(self, batch: Batch, count: int) -> None:
        """Only on an open stream: a named producer goes on where it stopped."""
        batch.lo, batch.hi = self._last + 1, self._last + count
        self._last = batch.hi
        self._batches.append(batch)
        self._unsent.append(batch)

    @property
    def sendable(self) -> Batch | None:
        return self._unsent[0] if self._unsent and not self._refused else None

    def skip_failed(self) -> Batch | None:
        """Removes the next batch if its transaction has failed. The server would refuse it, and those behind it."""
        if (batch := self.sendable) is None or batch.work is None or batch.work.failure is None:
            return None
        return self.skip()

    def skip(self) -> Batch:
        """Removes the batch that is `sendable`."""
        self._batches.remove(batch := self._unsent.popleft())
        return batch

    def send(self) -> tuple[int, Batch] | None:
        """The next batch and its `prev`; it counts as in flight."""
        if self._refused or not self._unsent:
            return None
        batch = self._unsent.popleft()
        prev, self._prev = self._prev, batch.hi
        self._flying.add(batch.hi)
        return prev, batch

    def on_opened(self, persisted: int) -> list[Batch]:
        """Returns what the server turns out to have."""
        self._prev, self._last = persisted, max(self._last, persisted)
        stored = []
        while self._batches and self._batches[0].hi <= persisted:
            stored.append(self._batches.popleft())
        self._rewind()
        return stored

    def on_broken(self) -> None:
        for batch in self._batches:
            batch.uncertain |= batch.hi in self._flying
        self._flying.clear()
        self._rewind()

    def on_stored(self, hi: int) -> Batch | None:
        """None if it was given up meanwhile, or never sent."""
        if hi not in self._flying:
            return None
        if self._refused:
            self._prev = max(self._prev, hi)
        return self._answered(hi, leaves=True)

    def on_refused(self, hi: int, pushed: int, for_good: bool) -> Batch | None:
        """Returns the batch if it leaves the chain."""
        if hi not in self._flying:
            return None
        self._refused, self._prev = True, pushed
        return self._answered(hi, leaves=for_good)

    @property
    def is_refused(self) -> bool:
        """Whether the batches in flight are behind one that was refused."""
        return self._refused

    def in_flight(self, hi: int) -> Batch | None:
        return next((batch for batch in self._batches if batch.hi == hi), None) if hi in self._flying else None

    def on_stale(self, hi: int) -> None:
        """It was refused as routed by an old layout, so it was never stored. Nor can those behind the first be."""
        if self._batches and self._batches[0].hi == hi:
            for batch in self._batches:
                batch.uncertain = False

    @property
    def is_unstored(self) -> bool:
        """Whether it is certain that none of the batches is stored."""
        return self.idle and not any(batch.uncertain for batch in self._batches)

    def _answered(self, hi: int, leaves: bool) -> Batch | None:
        self._flying.remove(hi)
        batch = next((batch for batch in self._batches if batch.hi == hi), None) if leaves else None
        if batch is not None:
            self._batches.remove(batch)
        if self._refused and not self._flying:
            self._rewind()
        return batch

    def _rewind(self) -> None:
        self._refused, self._unsent = False, deque(self._batches)

    def take_uncertain(self) -> list[Batch]:
        """After a break, for a new session: what may be stored must not be sent there."""
        gone = [batch for batch in self._batches if batch.uncertain]
        self._batches = deque(batch for batch in self._batches if not batch.uncertain)
        self._rewind()
        return gone

    @property
    def deadline(self) -> float:
        return self._batches[0].deadline if self._batches else inf

    def expire(self, now: float) -> list[Batch]:
        expired = []
        while self._batches and self.deadline <= now:
            batch = self._batches.popleft()
            batch.uncertain |= batch.hi in self._flying
            if self._unsent and self._unsent[0] is batch:
                self._unsent.popleft()
            expired.append(batch)
        return expired
