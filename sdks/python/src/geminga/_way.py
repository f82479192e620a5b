"""Chooses the address of a segment's next stream, and decides when the current one is suspect. No I/O."""

from math import inf

_DOUBT_MAX = 0.3


class Way:
    """To the owner that a refusal or the layout names, else to a configured server.

    Where a named owner cannot be dialled, cannot write, or another cluster answers there, the configured
    server is asked to relay.
    """

    def __init__(self) -> None:
        self._named: str | None = None
        self._known: str | None = None
        self._went_to: str | None = None
        self._relay_next = self._relays = self._is_heard = False
        self._direct: bool | None = None  # whether owners can be dialled
        self.doubt_ends = inf
        """When the present attempt is given up, unless its server is heard."""

    def next(self, known: str | None) -> tuple[str | None, bool]:
        """The owner to dial, or None for a configured server, and whether that is to relay."""
        self._known, self.doubt_ends, self._is_heard = known, inf, False
        self._relays, self._relay_next = self._relay_next, False
        self._went_to = None if self._relays else self._named or known
        self._named = None
        return self._went_to, self._relays

    def on_heard(self) -> None:
        self.doubt_ends, self._is_heard = inf, True
        if self._went_to is not None:
            self._direct = True
        elif self._relays and self._direct is None:
            self._direct = False

    def on_broken(self, owner: str | None, unreached: bool) -> bool:
        """True if the next attempt need not wait, since the layout has named another owner meanwhile."""
        moved, self.doubt_ends = self.doubt_ends != inf, inf
        self._named = None if moved else owner
        only_relays = self._direct is False
        # A client that has lost its relay needs another one.
        needs_relay = self._went_to is not None or (only_relays and self._is_heard)
        self._relay_next = only_relays if moved else unreached and needs_relay
        return moved

    def on_interrupted(self) -> None:
        """We ended the stream ourselves: the same way again."""
        self._named, self._relay_next, self.doubt_ends = self._named or self._went_to, self._relays, inf

    def on_go_away(self, owner: str) -> None:
        self._named = owner or None

    def on_layout(self, known: str | None, now: float) -> bool:
        """True if it names a new owner that was not tried. It is a hint, so a server that answers is not left."""
        if known is None or known == self._known:
            return False
        self._known = known
        if known == self._went_to:
            self.doubt_ends = inf
            return False
        self._named, self._relay_next, self.doubt_ends = None, self._direct is False, now + _DOUBT_MAX
        return True
