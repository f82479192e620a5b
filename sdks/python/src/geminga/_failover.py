"""Leaves a silent server for one that answers. On the SDK's thread.

This is for the connections of watches, calls and relayed streams. A stream at an owner is left only when the layout
names another owner (`_way.py`).

    last heard    probe        late: ask other servers     one answers: it gets      still silent:
        |           |          in turn, on new connections  the watches and new work  close
        +--0.75 s---+---0.5 s--+------------ ... ----------+---------0.7 s-----------+

Any answer from the server ends this sequence. So a connection is closed only after 1.2 s without an answer, when the
other brokers give up a broker too, and never while no other server answers.
"""

from __future__ import annotations

import asyncio
from math import ceil
from time import monotonic
from typing import TYPE_CHECKING

from ._runtime import runtime

if TYPE_CHECKING:
    from ._connections import Connection, Connections

_PROBE_AFTER = 0.75
_LATE_AFTER = 0.5
_CLOSE_AFTER = 0.7
# The time for the first other server to answer. Each further one gets twice as long.
_FIRST_ASK, _LONGEST_ASK = 0.25, 4.0
SLACK_LASTS, _SLACK_MAX = 60.0, 8


class Slack:
    """A factor on the time that a server has to answer.

    It rises for a while with a late answer and with each replacement, so that a client of an overloaded cluster or
    behind a slow link settles down.
    """

    def __init__(self, factor: int) -> None:
        self._factor, self._since = min(factor, _SLACK_MAX), monotonic()

    @property
    def factor(self) -> int:
        return self._factor if monotonic() < self._since + SLACK_LASTS else 1

    def after(self, waited: float) -> Slack:
        """If an answer was late, the next ones may take twice as long."""
        return Slack(max(self.factor, ceil(2 * waited / _LATE_AFTER))) if waited > _LATE_AFTER else self


async def monitor(pool: Connections, connection: Connection) -> None:
    """Runs for as long as the connection is used."""
    since = monotonic()
    while True:
        await asyncio.sleep(since + _PROBE_AFTER - monotonic())
        if not connection.users:
            return
        if connection.heard_at > since:
            since = connection.heard_at
            continue
        sent_at = monotonic()
        steps = [runtime.spawn(connection.ping()), runtime.spawn(_leave(pool, connection, since))]
        try:
            await asyncio.wait(steps, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for step in steps:
                step.cancel()
            await asyncio.wait(steps)
        connection.slack = connection.slack.after(connection.heard_at - sent_at)
        since = monotonic()


async def _leave(pool: Connections, connection: Connection, since: float) -> None:
    slack = connection.slack.factor
    await asyncio.sleep(_LATE_AFTER * slack)
    if connection.heard_at > since:
        return
    limit = _FIRST_ASK
    while connection.heard_at <= since:
        # Each time, so that a server that only missed its short time is asked again before this one.
        pool.servers.shun(connection.to, monotonic())
        until = monotonic() + limit
        if await pool.find_other(limit, 2 * slack, lambda: connection.heard_at <= since):
            connection.on_replaced()
            await asyncio.sleep(_CLOSE_AFTER * slack)
            if connection.heard_at <= since:
                pool.on_lost(connection)
            return
        await asyncio.sleep(until - monotonic())
        limit = min(2 * limit, _LONGEST_ASK)
