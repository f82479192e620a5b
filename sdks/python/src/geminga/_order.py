"""Keeps prefetched messages behind a released message, if the subscription guarantees order. No I/O.

On a key-shared subscription the server revokes the later messages of the key before it answers the release. On an
exclusive or failover one it leaves them with us, and only a new stream brings them in order.
"""

from bisect import insort
from operator import attrgetter

from ._holds import Hold


class Order:
    def __init__(self) -> None:
        self.is_promised = self.by_key = False
        self.returning: list[Hold] = []
        """Released or given back, and not handed out again; the lowest first."""
        self.stalled = False
        """The next message waits for the first of them."""

    def on_release(self, hold: Hold) -> None:
        insort(self.returning, hold, key=attrgetter("offset"))

    def admits(self, offset: int) -> bool:
        """Whether the next message may be handed out now."""
        while self.returning and (first := self.returning[0]).offset <= offset:
            if first.offset < offset and not (self.by_key and _is_answered(first)):
                self.stalled = True
                return False
            del self.returning[0]
        return True

    @property
    def stall_can_end(self) -> bool:
        return self.stalled and _is_answered(self.returning[0])

    def on_new_stream(self) -> None:
        """It delivers in order around all that the server knows of."""
        self.returning = [hold for hold in self.returning if not _is_answered(hold)]
        self.stalled = False


def _is_answered(hold: Hold) -> bool:
    return hold.request is None or hold.request.finished
