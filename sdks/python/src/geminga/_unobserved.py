"""Failed sends whose receipts nobody has awaited. `flush` and `close` report them once."""

import copy
import threading
from collections import deque

from ._batcher import Batch
from ._errors import GemingaError
from ._pending import locking
from ._runtime import runtime

_BATCHES_MAX = 1_000  # older ones are only counted, so that a producer that never flushes does not grow


class Unobserved:
    def __init__(self) -> None:
        self.is_muted = False
        """An exception is leaving the owner's block. It is not replaced, since the failures are in the log too."""
        self.on_fork()
        runtime.heirs.add(self)

    def on_fork(self) -> None:
        self._lock = threading.Lock()
        self._batches: deque[Batch] = deque()
        self._first: BaseException | None = None
        self._count = 0

    def add(self, batch: Batch) -> None:
        """The batch has its answer, and some of its messages may have failed."""
        with self._lock:
            self._batches.append(batch)
            self._count_down_to(_BATCHES_MAX)

    def _count_down_to(self, batches: int) -> None:
        while len(self._batches) > batches:
            batch = self._batches.popleft()
            for place in sorted(set(range(batch.total)).difference(batch.observed)):
                if isinstance(error := batch.find(place), BaseException):
                    self._first, self._count = self._first or error, self._count + 1

    def move_to(self, other: Unobserved) -> None:
        with self._lock, other._lock:
            if not self.is_muted:
                other._first, other._count = other._first or self._first, other._count + self._count
                other._batches += self._batches
                other._count_down_to(_BATCHES_MAX)
            self._first, self._count, self._batches = None, 0, deque()

    @locking
    def report(self) -> None:
        """Raises the first error with the count, and forgets them."""
        with self._lock:
            self._count_down_to(0)
            first, count = self._first, self._count
            self._first, self._count = None, 0
        if isinstance(first, GemingaError) and not self.is_muted:
            error, sends = copy.copy(first), "1 send" if count == 1 else f"{count} sends"
            error.args = (f"{sends} that nobody awaited failed; the first error: {first.args[0]}",)
            raise error
