"""The wait for unconfirmed sends and settles when a program exits without `close`."""

import contextlib
import sys
from collections import Counter
from collections.abc import Iterable
from time import monotonic
from typing import NamedTuple

from ._pending import Outcome

_WAIT_MAX = 30.0
_WAIT_AFTER_CTRL_C = 2.0


class Unconfirmed(NamedTuple):
    outcome: Outcome
    number: int
    """Of messages or settles; 0 is waited for, and not reported."""
    what: str


def wait_or_report(unconfirmed: Iterable[Unconfirmed]) -> None:
    """Failed and unanswered requests are reported on standard error, since logging may have shut down."""
    awaited = list(unconfirmed)
    interrupted = isinstance(getattr(sys, "last_exc", None), KeyboardInterrupt)
    deadline = monotonic() + (_WAIT_AFTER_CTRL_C if interrupted else _WAIT_MAX)
    with contextlib.suppress(KeyboardInterrupt):
        for one in awaited:
            one.outcome.block(deadline - monotonic())
    lost: Counter[tuple[str, str]] = Counter()
    for outcome, number, what in awaited:
        if number and (outcome.error is not None or not outcome.finished):
            lost[what, str(outcome.error or "the server did not answer in time")] += number
    for (what, why), number in lost.items():
        words = f"geminga: the program exits without close(), and {number} {what} are not confirmed: {why}"
        print(words, file=sys.stderr, flush=True)
