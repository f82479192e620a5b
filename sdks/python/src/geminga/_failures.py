"""Logs handler failures."""

from time import monotonic

from ._errors import printable
from ._runtime import log

_LINES_MAX, _PERIOD = 10, 10.0


class Failures:
    """A message that always fails may come thousands of times a second. No lock: a race only miscounts."""

    def __init__(self) -> None:
        self._period_ends, self._lines, self._left_out = 0.0, 0, 0

    def tell(self, message: str, attempt: int, error: BaseException, with_traceback: bool = False) -> None:
        if (now := monotonic()) >= self._period_ends:
            self._period_ends, self._lines = now + _PERIOD, 0
        if self._lines >= _LINES_MAX:
            self._left_out += 1
            return
        more = f" ({self._left_out} failures before it were not logged)" if self._left_out else ""
        self._lines, self._left_out = self._lines + 1, 0
        facts = attempt, message, printable(repr(error)), more
        log.warning("a handler failed on attempt %d of %s: %s%s", *facts, exc_info=error if with_traceback else None)


failures = Failures()
