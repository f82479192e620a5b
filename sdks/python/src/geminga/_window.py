"""The prefetch window of a segment: how much may be delivered and not handed out. No I/O.

On shared and key-shared subscriptions the default window follows the application's rate, so that a worker with long
jobs leaves the backlog to others. The server cannot see that rate before the first settle.
"""

from typing import NamedTuple

_MESSAGES_DEFAULT = 20_000
_ADAPTIVE_MESSAGES_MIN = 16  # it begins with so many, and never has fewer
_FAST, _SLOW = 1.0, 4.0  # it doubles when half of it was handed out faster, and halves when that took longer


class Window(NamedTuple):
    messages: int
    bytes: int
    is_adaptive: bool

    @staticmethod
    def of(messages: int | None, size: int) -> Window:
        count = _MESSAGES_DEFAULT if messages is None else max(1, min(int(messages), 100_000))
        return Window(count, max(64 * 1024, min(int(size), 1 << 30)), messages is None)

    def at_open(self, shares_work: bool) -> Window:
        """The window of a new stream. `shares_work`: other consumers can take what this one leaves."""
        if self.is_adaptive and shares_work:
            return self._replace(messages=_ADAPTIVE_MESSAGES_MIN)
        return self._replace(is_adaptive=False)

    def after_half(self, took: float) -> Window:
        """The window after half of this one was handed out in so many seconds."""
        if self.is_adaptive and took < _FAST:
            return self._replace(messages=min(self.messages * 2, _MESSAGES_DEFAULT))
        if self.is_adaptive and took > _SLOW:
            return self._replace(messages=max(self.messages // 2, _ADAPTIVE_MESSAGES_MIN))
        return self
