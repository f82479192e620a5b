"""The number of jobs that a worker's application could start now. No I/O."""

from math import inf

_POLL_MIN = 1.0
_FREE_MAX = (1 << 31) - 1


class Waiter:
    """A `receive` call that waits, a batch that is being gathered, or a pool."""

    __slots__ = ("places", "is_batch")

    def __init__(self, places: int, is_batch: bool = False) -> None:
        self.places, self.is_batch = places, is_batch


class Demand:
    """A call that ends empty-handed still asks for one job until the next call is due, so that polling works."""

    def __init__(self) -> None:
        self._waiters: dict[Waiter, float] = {}
        self.missed_at = inf
        """When the last call ended empty-handed, unless a job has started since."""
        self._polls_until = 0.0

    def add(self, waiter: Waiter, now: float) -> None:
        self._waiters[waiter] = now + max(_POLL_MIN, 2 * (now - self.missed_at))

    def remove(self, waiter: Waiter, has_missed: bool, now: float) -> None:
        """It needs no lock, since the garbage collector may end a call."""
        until = self._waiters.pop(waiter, 0.0)
        if has_missed:
            self._polls_until = until if self.missed_at == inf else max(until, self._polls_until)
            self.missed_at = now

    def free(self, now: float) -> int:
        places = sum(waiter.places for waiter in list(self._waiters))
        return min(places, _FREE_MAX) or int(self.missed_at != inf and now < self._polls_until)

    @property
    def is_batch(self) -> bool:
        return any(waiter.is_batch for waiter in list(self._waiters))
