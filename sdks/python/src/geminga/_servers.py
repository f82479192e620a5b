"""Chooses the server for a new connection. No I/O: the caller passes the time."""

from collections.abc import Iterable, Sequence
from math import inf

from ._names import Address

_SHUNNED_FOR = 30.0
_LEFT_EVERY = 1.0  # all servers refuse while the metadata store is down


class Servers:
    """The first configured one, and last those that have failed most recently.

    A server counts as failed from its dial until it answers.
    """

    def __init__(self, configured: Sequence[Address]) -> None:
        self.configured = configured
        self.standby_at = -inf
        """When a server last answered STANDBY."""
        self._failed_at: dict[Address, float] = {}
        self._left_at: dict[Address, float] = {}

    def next(self, owners: Iterable[Address], now: float) -> Address:
        """`owners` are further brokers that are known to be of the same cluster."""
        self._failed_at = {server: at for server, at in self._failed_at.items() if now < at + _SHUNNED_FOR}
        if now < self.standby_at + _SHUNNED_FOR:
            owners = ()  # only a configured address can lead to the other cluster
        chosen = min([*self.configured, *owners], key=lambda server: self._failed_at.get(server, -inf))
        self.shun(chosen, now)
        return chosen

    def shun(self, server: Address, now: float) -> None:
        self._failed_at[server] = now

    def on_answered(self, server: Address) -> None:
        self._failed_at.pop(server, None)

    def leaves(self, server: Address, now: float) -> bool:
        """Decides whether to leave a server that cannot work: at most once a second."""
        self._left_at = {left: at for left, at in self._left_at.items() if now < at + _LEFT_EVERY}
        if server in self._left_at:
            return False
        self._left_at[server] = now
        return True
