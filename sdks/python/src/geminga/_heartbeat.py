"""Heartbeats on one open stream. No I/O: the caller passes the time."""

from math import inf

# The default idle time after which the client pings the server. After twice that time it gives up.
_ASK_AFTER = 15.0


class Heartbeat:
    def __init__(self, interval: float, promised: bool, now: float, step: float = 0) -> None:
        """`interval` is what we promised, or 0; `promised`: the server knows heartbeats, and keeps to it too.

        With a `step`, our pings are due at multiples of it, so that those of many streams share a write.
        """
        self._interval, self._step = interval or _ASK_AFTER, step
        self._silence_max = 3 * interval if interval and promised else max(2 * _ASK_AFTER, 3 * interval)
        self._heard_at = self._said_at = now
        self._asked_at = inf

    def on_heard(self, now: float) -> None:
        self._heard_at, self._asked_at = now, inf

    def on_said(self, now: float) -> None:
        self._said_at = now

    def on_pinged(self, now: float) -> None:
        self._said_at, self._asked_at = now, min(self._asked_at, now)

    @property
    def ping_at(self) -> float:
        ours = self._said_at + self._interval * 0.75
        if self._step:
            ours -= ours % self._step
        # A client that sends much and hears nothing asks all the same.
        return min(ours, self._heard_at + self._interval) if self._asked_at == inf else ours

    @property
    def give_up_at(self) -> float:
        # Not before the server was asked: a process that was frozen has perhaps not yet looked at what came.
        return max(self._heard_at + self._silence_max, self._asked_at + self._interval)
